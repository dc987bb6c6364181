package acl

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// ruleError is what is wrong with a rule, in Redis' words.
type ruleError string

func (e ruleError) Error() string { return string(e) }

const (
	errSyntax  ruleError = "Syntax error"
	errUnknown ruleError = "Unknown command or category name in ACL"
	errAllKeys ruleError = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not " +
		"valid and does not have any effect. Try 'resetkeys' to start with an empty list of " +
		"patterns"
	errAllChannels ruleError = "Adding a pattern after the * pattern (or the 'allchannels' flag) " +
		"is not valid and does not have any effect. Try 'resetchannels' to start with an empty " +
		"list of channels"
	errNoPassword ruleError = "The password you are trying to remove from the user does not exist"
	errHash       ruleError = "The password hash must be exactly 64 characters and contain only " +
		"lowercase hexadecimal characters"
	errSubArg    ruleError = "Allowing first-arg of a subcommand is not supported"
	errUTF8      ruleError = "Only UTF-8 is supported"
	errDatabases ruleError = "Users cannot be limited to databases here: use key patterns instead"
)

// selector is a set of commands together with the keys and channels that they may use. A user has
// one of its own, the root, and may have others.
type selector struct {
	commands *Commands

	allowed   commandSet
	all       bool          // every command, and nothing has been taken away since
	future    bool          // commands of later versions are allowed too
	firstArgs map[int]words // of commands that are not allowed otherwise
	// rules about commands, by the command or category; those that others have overruled are gone
	rules map[string]words
	given int // counter for word.number

	allKeys     bool
	keys        []keyPattern
	keyAt       map[string]int // where a pattern stands in keys
	allChannels bool
	channels    []string
	hasChannel  map[string]bool
}

// words are rules about commands, or first arguments, by their lower case. A user may have many
// thousands of them.
type words map[string]word

type word struct {
	text    string // as given
	number  int    // in the order in which the selector got them
	foreign bool   // see foreign.go
}

// inOrder returns the original texts of the words, in the order in which they were given.
func inOrder(all ...words) (texts []string) {
	var sorted []word
	for _, some := range all {
		sorted = slices.AppendSeq(sorted, maps.Values(some))
	}
	slices.SortFunc(sorted, func(a, b word) int { return cmp.Compare(a.number, b.number) })
	for _, w := range sorted {
		texts = append(texts, w.text)
	}
	return texts
}

type keyPattern struct {
	pattern     string
	read, write bool
}

func newSelector(c *Commands, allChannels bool) *selector {
	return &selector{commands: c, allowed: c.none(), allChannels: allChannels,
		firstArgs: map[int]words{}, rules: map[string]words{},
		keyAt: map[string]int{}, hasChannel: map[string]bool{}}
}

func (s *selector) clone() *selector {
	c := *s
	c.allowed = slices.Clone(s.allowed)
	c.keys, c.keyAt = slices.Clone(s.keys), maps.Clone(s.keyAt)
	c.channels, c.hasChannel = slices.Clone(s.channels), maps.Clone(s.hasChannel)
	c.firstArgs, c.rules = cloneWords(s.firstArgs), cloneWords(s.rules)
	return &c
}

func cloneWords[K comparable](all map[K]words) map[K]words {
	c := make(map[K]words, len(all))
	for about, some := range all {
		c[about] = maps.Clone(some)
	}
	return c
}

// apply carries out one rule.
func (s *selector) apply(rule string) error {
	switch strings.ToLower(rule) {
	case "allkeys", "~*":
		s.setAllKeys(true)
	case "resetkeys":
		s.setAllKeys(false)
	case "allchannels", "&*":
		s.setAllChannels(true)
	case "resetchannels":
		s.setAllChannels(false)
	case "allcommands", "+@all":
		s.applyAll(true)
	case "nocommands", "-@all":
		s.applyAll(false)
	case "alldbs": // Valkey's; it always holds
	case "resetdbs":
		return errDatabases
	default:
		return s.applyOther(rule)
	}
	return nil
}

func (s *selector) applyOther(rule string) error {
	switch {
	case rule[0] == '~' || rule[0] == '%':
		return s.addKeys(rule)
	case rule[0] == '&':
		return s.addChannels(rule[1:])
	case strings.HasPrefix(rule, "+@"), strings.HasPrefix(rule, "-@"):
		return s.applyCategory(rule)
	case rule[0] == '-':
		id := s.commands.find(rule[1:])
		if id < 0 {
			return s.keepForeign(rule)
		}
		s.allow(id, false)
		s.noteRule(rule, false)
		return nil
	case rule[0] == '+':
		return s.addCommand(rule)
	case strings.HasPrefix(strings.ToLower(rule), "db="):
		return errDatabases
	}
	return errSyntax
}

func (s *selector) applyAll(in bool) {
	s.commands.putAll(s.allowed, in)
	s.all, s.future = in, in
	clear(s.firstArgs)
	clear(s.rules)
}

// allow allows or forbids a command with its subcommands.
func (s *selector) allow(id int, in bool) {
	s.commands.putTree(s.allowed, id, in)
	s.all = s.all && in
	delete(s.firstArgs, id)
}

func (s *selector) applyCategory(rule string) error {
	bit := category(rule[2:])
	if bit == 0 {
		return s.keepForeign(rule)
	}
	s.commands.inCategory(bit, func(id int) { s.allow(id, rule[0] == '+') })
	s.noteRule(rule, false)
	return nil
}

// addCommand allows a command, a subcommand, or a command with a certain first argument.
func (s *selector) addCommand(rule string) error {
	name := rule[1:]
	bar := strings.LastIndexByte(name, '|')
	if id := s.commands.find(name); id >= 0 {
		s.allow(id, true)
		s.noteRule(rule, false)
		return nil
	}
	if bar < 0 {
		return s.keepForeign(rule)
	}
	id, arg := s.commands.find(name[:bar]), name[bar+1:]
	switch {
	case id < 0:
		return s.keepForeign(rule)
	case s.commands.all[id].sub:
		return errSubArg
	case arg == "":
		return errSyntax
	case len(s.commands.all[id].subs) > 0:
		return s.keepForeign(rule)
	}
	if err := checkPattern(arg); err != nil {
		return err
	}
	folded := string(resp.Lower(arg))
	if _, known := s.firstArgs[id][folded]; !known {
		if s.firstArgs[id] == nil {
			s.firstArgs[id] = words{}
		}
		s.firstArgs[id][folded] = s.newWord(arg, false)
		s.noteRule(rule, false)
	}
	return nil
}

// noteRule records a command rule and drops the rules that it overrides: an earlier rule for the
// same name and, for a whole command, all rules for its subcommands and first arguments.
func (s *selector) noteRule(rule string, foreign bool) {
	about := string(resp.Lower(rule[1:]))
	whole, _, part := strings.Cut(about, "|")
	if !part || s.rules[whole] == nil {
		s.rules[whole] = words{}
	}
	s.rules[whole][about] = s.newWord(rule, foreign)
}

func (s *selector) newWord(text string, foreign bool) word {
	s.given++
	return word{text, s.given, foreign}
}

// addKeys reads "~pattern", "%R~pattern", "%W~pattern" or "%RW~pattern".
func (s *selector) addKeys(rule string) error {
	if s.allKeys {
		return errAllKeys
	}
	p := keyPattern{pattern: rule[1:], read: true, write: true}
	if rule[0] == '%' {
		letters, pattern, _ := strings.Cut(rule[1:], "~")
		p = keyPattern{pattern: pattern}
		for _, letter := range strings.ToUpper(letters) {
			switch {
			case letter == 'R' && !p.read:
				p.read = true
			case letter == 'W' && !p.write:
				p.write = true
			default:
				return errSyntax
			}
		}
		if !p.read && !p.write {
			return errSyntax
		}
	}
	if err := checkPattern(p.pattern); err != nil {
		return err
	}
	i, known := s.keyAt[p.pattern]
	if !known {
		s.keyAt[p.pattern] = len(s.keys)
		s.keys = append(s.keys, p)
		return nil
	}
	s.keys[i].read, s.keys[i].write = s.keys[i].read || p.read, s.keys[i].write || p.write
	return nil
}

func (s *selector) addChannels(pattern string) error {
	if s.allChannels {
		return errAllChannels
	}
	if err := checkPattern(pattern); err != nil {
		return err
	}
	if !s.hasChannel[pattern] {
		s.hasChannel[pattern] = true
		s.channels = append(s.channels, pattern)
	}
	return nil
}

// setAllKeys allows all keys, or none, and forgets patterns.
func (s *selector) setAllKeys(in bool) {
	s.allKeys, s.keys = in, nil
	clear(s.keyAt)
}

func (s *selector) setAllChannels(in bool) {
	s.allChannels, s.channels = in, nil
	clear(s.hasChannel)
}

// checkPattern refuses patterns that cannot be stored in a line of rules.
func checkPattern(pattern string) error {
	switch {
	case HasSpaces(pattern):
		return errSyntax
	case !utf8.ValidString(pattern):
		return errUTF8
	}
	return nil
}

// HasSpaces reports whether a name has bytes that no name may have.
func HasSpaces(name string) bool { return strings.ContainsAny(name, " \t\n\v\f\r\x00") }

func (p keyPattern) String() string {
	switch {
	case p.read && p.write:
		return "~" + p.pattern
	case p.read:
		return "%R~" + p.pattern
	}
	return "%W~" + p.pattern
}

// describeKeys, describeChannels and describeCommands are for ACL GETUSER.
func (s *selector) describeKeys() string {
	if s.allKeys {
		return "~*"
	}
	words := make([]string, len(s.keys))
	for i, p := range s.keys {
		words[i] = p.String()
	}
	return strings.Join(words, " ")
}

func (s *selector) describeChannels() string {
	if s.allChannels {
		return "&*"
	}
	words := make([]string, len(s.channels))
	for i, pattern := range s.channels {
		words[i] = "&" + pattern
	}
	return strings.Join(words, " ")
}

func (s *selector) describeCommands() string {
	ours := s.commands.describe(s.allowed, s.future, s.firstArgs)
	return strings.Join(append([]string{ours}, s.foreignRules()...), " ")
}

// text is the selector in one line, with the given rules about keys and commands.
func (s *selector) text(keys, commands string) string {
	var words []string
	if keys != "" {
		words = append(words, keys)
	}
	if !s.allChannels {
		words = append(words, "resetchannels")
	}
	if channels := s.describeChannels(); channels != "" {
		words = append(words, channels)
	}
	return strings.Join(append(words, commands), " ")
}

// keysText is describeKeys in a form that can be read again. "~*" would be read as allkeys, after
// which no pattern is allowed.
func (s *selector) keysText() string {
	words := strings.Split(s.describeKeys(), " ")
	if i := slices.Index(words, "~*"); i >= 0 && !s.allKeys {
		words[i] = "%RW~*"
	}
	return strings.Join(words, " ")
}

// rulesText returns the selector's command rules as they were given.
func (s *selector) rulesText() string {
	from := "-@all"
	if s.future {
		from = "+@all"
	}
	rules := inOrder(slices.Collect(maps.Values(s.rules))...)
	return strings.Join(append([]string{from}, rules...), " ")
}

// check decides about a command. at is the argument that is refused.
func (s *selector) check(q *query) (d Denial, at int) {
	if !s.allowsCommand(q) {
		return DeniedCommand, 0
	}
	if !s.allKeys {
		for _, use := range q.keyUses() {
			if !s.allowsKey(q.args[use.At], use) {
				return DeniedKey, use.At
			}
		}
		if q.spec.KeyPattern != nil && !s.readsAll() {
			if at := q.spec.KeyPattern(q.args); at > 0 {
				return DeniedKey, at
			}
		}
	}
	if !s.allChannels {
		for _, use := range channelUses(q.spec.Channels, q.args) {
			if !s.allowsChannel(q.args[use.at], use.pattern) {
				return DeniedChannel, use.at
			}
		}
	}
	return Allowed, 0
}

// readsAll reports whether all keys may be read.
func (s *selector) readsAll() bool {
	return s.allKeys || slices.ContainsFunc(s.keys, func(p keyPattern) bool {
		return p.read && p.pattern == "*"
	})
}

func (s *selector) allowsCommand(q *query) bool {
	if s.all || q.spec.Flags.Has(command.NoAuth) {
		return true
	}
	id, known := s.commands.ids[q.spec.Name]
	if !known {
		return false
	}
	if s.allowed.has(id) {
		return true
	}
	if len(q.args) < 2 || len(s.firstArgs[id]) == 0 {
		return false
	}
	_, allowed := s.firstArgs[id][string(resp.Lower(q.args[1]))]
	return allowed
}

func (s *selector) allowsKey(key []byte, use command.KeyUse) bool {
	return slices.ContainsFunc(s.keys, func(p keyPattern) bool {
		return (p.read || !use.Read) && (p.write || !use.Write) && resp.Glob([]byte(p.pattern), key)
	})
}

// allowsChannel reports whether a channel is allowed. A PSUBSCRIBE pattern must equal one of the
// selector's patterns.
func (s *selector) allowsChannel(name []byte, pattern bool) bool {
	return s.allChannels || slices.ContainsFunc(s.channels, func(p string) bool {
		return pattern && p == string(name) || !pattern && resp.Glob([]byte(p), name)
	})
}
