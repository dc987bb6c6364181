package acl

import (
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
)

// Commands are all commands that rules can name, numbered, with their categories.
type Commands struct {
	all []entry
	ids map[string]int // by name, "config|get"
}

type entry struct {
	name       string
	categories uint32 // bits, in the order of Categories
	subs       []int
	sub        bool
}

// Categories returns the names of all categories, in Redis' order.
func Categories() []string {
	return []string{
		"keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap",
		"hyperloglog", "geo", "stream", "pubsub", "admin", "fast", "slow", "blocking", "dangerous",
		"connection", "transaction", "scripting",
	}
}

// NewCommands numbers the commands of a table.
func NewCommands(t *command.Table) *Commands {
	c := &Commands{ids: map[string]int{}}
	for _, spec := range t.All() {
		id := c.add(spec.Name, spec.Categories(), false)
		for _, sub := range spec.Subs {
			subID := c.add(sub.Name, sub.Categories(), true)
			c.all[id].subs = append(c.all[id].subs, subID)
		}
	}
	return c
}

func (c *Commands) add(name string, categories []string, sub bool) (id int) {
	e := entry{name: name, sub: sub}
	for i, category := range Categories() {
		if slices.Contains(categories, category) {
			e.categories |= 1 << i
		}
	}
	c.all = append(c.all, e)
	c.ids[name] = len(c.all) - 1
	return len(c.all) - 1
}

// find returns a command by its name, in whatever case, or -1.
func (c *Commands) find(name string) int {
	if id, ok := c.ids[strings.ToLower(name)]; ok {
		return id
	}
	return -1
}

// category returns the bit of a category, 0 for an unknown one.
func category(name string) uint32 {
	i := slices.Index(Categories(), strings.ToLower(name))
	if i < 0 {
		return 0
	}
	return 1 << i
}

// commandSet is a set of commands, by number.
type commandSet []uint64

func (c *Commands) none() commandSet { return make(commandSet, (len(c.all)+63)/64) }

func (s commandSet) has(id int) bool { return s[id/64]>>(id%64)&1 == 1 }

func (s commandSet) put(id int, in bool) {
	if in {
		s[id/64] |= 1 << (id % 64)
	} else {
		s[id/64] &^= 1 << (id % 64)
	}
}

// putAll puts all commands in, or takes all out.
func (c *Commands) putAll(s commandSet, in bool) {
	for id := range c.all {
		s.put(id, in)
	}
}

// putTree puts a command in or takes it out, and its subcommands with it.
func (c *Commands) putTree(s commandSet, id int, in bool) {
	s.put(id, in)
	for _, sub := range c.all[id].subs {
		s.put(sub, in)
	}
}

// inCategory calls f for the commands of a category, a container before its subcommands.
func (c *Commands) inCategory(bit uint32, f func(id int)) {
	for id := range c.all {
		if c.all[id].categories&bit != 0 {
			f(id)
		}
	}
}

// describe returns rules that produce the set want, as Redis prints them: -@all or +@all, then the
// best-fitting categories, then single commands. whole selects +@all, which includes commands of
// later versions.
func (c *Commands) describe(want commandSet, whole bool, firstArgs map[int]words) string {
	sign, word := "+", "-@all"
	if whole {
		sign, word = "-", "+@all"
	}
	rules := []string{word}
	made, left := c.none(), slices.Clone(want)
	c.putAll(made, whole)
	applied := uint32(0)
	for {
		best := c.bestCategory(left, whole, applied)
		if best < 0 {
			break
		}
		applied |= 1 << best
		rules = append(rules, sign+"@"+Categories()[best])
		c.inCategory(1<<best, func(id int) {
			c.putTree(made, id, !whole)
			c.putTree(left, id, whole)
		})
	}
	for id := range c.all {
		if in := want.has(id); in != made.has(id) {
			rules = append(rules, map[bool]string{true: "+", false: "-"}[in]+c.all[id].name)
			c.putTree(made, id, in)
		}
		if want.has(id) {
			continue
		}
		for _, arg := range inOrder(firstArgs[id]) {
			rules = append(rules, "+"+c.all[id].name+"|"+arg)
		}
	}
	return strings.Join(rules, " ")
}

// bestCategory returns the unused category that best matches the commands still to be described, or
// -1 if no category has more matches than mismatches.
func (c *Commands) bestCategory(left commandSet, whole bool, applied uint32) (best int) {
	best = -1
	fewest, most := len(c.all)+1, 0
	for i := range Categories() {
		if applied>>i&1 == 1 {
			continue
		}
		same, other := 0, 0
		c.inCategory(1<<i, func(id int) {
			if left.has(id) != whole {
				same++
			} else {
				other++
			}
		})
		if same > other && (other < fewest || other == fewest && same > most) {
			best, fewest, most = i, other, same
		}
	}
	return best
}
