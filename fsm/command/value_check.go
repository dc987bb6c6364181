package command

import (
	"errors"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// checkedStreamBytes is how much of a stream a ValueCheck builds.
// Of the rest it checks the entries.
const checkedStreamBytes = 64 << 20

// ValueCheck tells, in bounded memory, why RESTORE would refuse a value. It runs RESTORE's own
// code, with two exceptions. It allows a value of any size, since that can be sent in parts. And it
// keeps no members of sets, hashes and sorted sets: the caller looks for those that stand twice.
type ValueCheck struct {
	restorer restorer
	stream   keyspace.StreamCheck
	kind     rdb.Kind
}

// hollow is a value that takes every element, and keeps none.
type hollow struct{ keyspace.Value }

func (hollow) Take(keyspace.Element) bool { return true }
func (hollow) Kind() keyspace.Kind        { return keyspace.KindList }

// Begin begins a collection.
func (c *ValueCheck) Begin(k rdb.Key) {
	*c = ValueCheck{kind: k.Kind, restorer: restorer{level: slotmap.NewestLevel, value: hollow{}}}
	if k.Kind == rdb.Stream {
		c.restorer.err = c.restorer.BeginKey(k)
	}
}

// Element takes its next element.
func (c *ValueCheck) Element(e rdb.Element) {
	r := &c.restorer
	if r.err != nil {
		return
	}
	if c.kind != rdb.Stream || r.bytes > checkedStreamBytes {
		r.value, r.bytes = hollow{}, 0
	}
	r.err = r.Element(e)
	if r.err == nil && c.kind == rdb.Stream && !c.stream.Take(keyspace.Element(e)) {
		r.err = errTwice
	}
}

// Problem says what is wrong with the elements so far, as words that follow the type; or "".
func (c *ValueCheck) Problem() string {
	switch err := c.restorer.err; {
	case err == nil:
		return ""
	case errors.Is(err, errTooLarge):
		return "with an element that is too large"
	case errors.Is(err, errTooFar):
		return "with a field that expires too late"
	}
	return "whose parts contradict each other"
}
