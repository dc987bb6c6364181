package proc

import (
	"fmt"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// The load on all types of values. A client is the only writer of a list, a hash, a set, a sorted
// set and a stream, and adds each element once. In the end an acknowledged element must be there
// once, one with an unknown outcome once at most, and no other at all. Lists and streams must have
// the acknowledged elements in their order, each at the place that its answer has named.

// writePause is the time between two writes of such a client. It keeps long runs small.
const writePause = 4 * time.Millisecond

// valueType is how elements are added to one type of value, and read back.
type valueType struct {
	name    string
	add     func(key, element string) []string
	read    func(key string) []string
	parse   func(all client.Reply) []entry
	ordered bool
}

// entry is an element as it is read back, with what the command that added it must have answered:
// its place in a list, its ID in a stream, and otherwise 1.
type entry struct{ element, answer string }

// valueTypes are the collections. Hashes and sorted sets are written by increments, so that a write
// that runs twice leaves a 2.
func valueTypes() []valueType {
	return []valueType{{
		name: "list", ordered: true, parse: listEntries,
		add:  func(k, e string) []string { return []string{"RPUSH", k, e} },
		read: func(k string) []string { return []string{"LRANGE", k, "0", "-1"} },
	}, {
		name: "hash", parse: pairEntries,
		add:  func(k, e string) []string { return []string{"HINCRBY", k, e, "1"} },
		read: func(k string) []string { return []string{"HGETALL", k} },
	}, {
		name: "set", parse: setEntries,
		add:  func(k, e string) []string { return []string{"SADD", k, e} },
		read: func(k string) []string { return []string{"SMEMBERS", k} },
	}, {
		name: "zset", parse: pairEntries,
		add:  func(k, e string) []string { return []string{"ZINCRBY", k, "1", e} },
		read: func(k string) []string { return []string{"ZRANGE", k, "0", "-1", "WITHSCORES"} },
	}, {
		name: "stream", ordered: true, parse: streamEntries,
		add:  func(k, e string) []string { return []string{"XADD", k, "*", "element", e} },
		read: func(k string) []string { return []string{"XRANGE", k, "-", "+"} },
	}}
}

func listEntries(all client.Reply) (out []entry) {
	for i, v := range all.Value.Array() {
		out = append(out, entry{v.String(), strconv.Itoa(i + 1)})
	}
	return out
}

func pairEntries(all client.Reply) (out []entry) {
	for rest := all.Value.Array(); len(rest) >= 2; rest = rest[2:] {
		out = append(out, entry{rest[0].String(), rest[1].String()})
	}
	return out
}

func setEntries(all client.Reply) (out []entry) {
	for _, v := range all.Value.Array() {
		out = append(out, entry{v.String(), "1"})
	}
	return out
}

func streamEntries(all client.Reply) (out []entry) {
	for _, v := range all.Value.Array() {
		id, fields := v.Array()[0], v.Array()[1].Array()
		out = append(out, entry{fields[len(fields)-1].String(), id.String()})
	}
	return out
}

// collection is the account of one key.
type collection struct {
	valueType
	key     string
	acked   []entry // in the order of their answers
	unknown map[string]bool
}

// AddAllTypes starts a client for each prefix, which writes to values of all types whose keys begin
// with it. A hash tag in the prefix chooses their slot.
func (l *Load) AddAllTypes(prefixes ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, prefix := range prefixes {
		w := &writer{counter: prefix + "counter", prefix: prefix + "key:", pause: writePause}
		for _, t := range valueTypes() {
			w.collections = append(w.collections,
				&collection{valueType: t, key: prefix + t.name, unknown: map[string]bool{}})
		}
		l.writers = append(l.writers, w)
		l.wg.Go(func() { l.run(w) })
	}
}

// note enters the outcome of one addition into the account.
func (k *collection) note(element string, r client.Reply) {
	switch r.Outcome {
	case client.Done:
		k.acked = append(k.acked, entry{element, r.Value.String()})
	case client.Unknown:
		k.unknown[element] = true
	}
}

// check reads the key back, and adds what it finds to a.
func (k *collection) check(c *client.Cluster, a *Accounts) {
	a.Acked += len(k.acked)
	a.Unknown += len(k.unknown)
	r := readPatiently(c, k.read(k.key)...)
	if r.Outcome != client.Done {
		a.Wrong = append(a.Wrong, fmt.Sprintf("%s is unreadable: %v", k.key, r.Err))
		return
	}
	found := k.parse(r)
	a.Keys += min(len(found), 1)
	a.Wrong = append(a.Wrong, k.compare(found)...)
}

// compare says what is wrong with the entries that were read back.
func (k *collection) compare(found []entry) (wrong []string) {
	report := func(element, what string) {
		wrong = append(wrong, fmt.Sprintf("%s: element %s %s", k.key, element, what))
	}
	places, acked := map[string]int{}, map[string]bool{}
	for i, e := range found {
		if _, twice := places[e.element]; twice || !k.ordered && e.answer != "1" {
			report(e.element, "was added more than once")
		}
		places[e.element] = i
	}
	last := -1
	for _, e := range k.acked {
		acked[e.element] = true
		place, there := places[e.element]
		switch {
		case !there:
			report(e.element, "was acknowledged and is lost")
			continue
		case k.ordered && place < last:
			report(e.element, "stands before one that was acknowledged earlier")
		case found[place].answer != e.answer:
			report(e.element, fmt.Sprintf("was answered with %s and has %s",
				e.answer, found[place].answer))
		}
		last = place
	}
	for _, e := range found {
		if !acked[e.element] && !k.unknown[e.element] {
			report(e.element, "was refused or never sent, and is there")
		}
	}
	return wrong
}
