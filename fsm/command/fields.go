package command

import "github.com/redoubtdb/redoubt/fsm/keyspace"

// Commands do not see the fields of a hash that are past their time, nor a hash that has no others,
// just as they do not see keys that are (Ctx). The fields are still there: ticks delete them, some
// thousands at a time (fsm/apply.go). A write deletes those that it names. To delete all of them
// before each write would be simpler, and would stop all members for a second after a million
// fields have expired.
//
// For a hash without field times all this costs one check (Timed).

// fieldOf returns the value of a field of h, which may be nil.
func fieldOf(c *Ctx, h *keyspace.Hash, field []byte) (value []byte, ok bool) {
	if h == nil {
		return nil, false
	}
	if value, ok = h.Get(field); !ok || h.Timed() && c.Expired(h.ExpireAt(field)) {
		return nil, false
	}
	return value, true
}

// storedFields returns how many fields h has, which may be nil, with those that are past their
// time. Whoever looks for the others looks at all of them.
func storedFields(h *keyspace.Hash) int {
	if h == nil {
		return 0
	}
	return h.Len()
}

// fieldsOf returns how many fields h has, which may be nil.
func fieldsOf(c *Ctx, h *keyspace.Hash) int {
	if h == nil {
		return 0
	}
	return h.Len() - pastFields(c, h)
}

// eachField calls fn for the fields of h, which may be nil.
func eachField(c *Ctx, h *keyspace.Hash, fn func(field, value []byte)) {
	if h == nil {
		return
	}
	past := pastFields(c, h) > 0
	h.Each(func(field, value []byte) bool {
		if !past || !c.Expired(h.ExpireAt(field)) {
			fn(field, value)
		}
		return true
	})
}

// places are the positions of a hash's fields; nil: all of them.
type places []int

func (p places) at(i int) int {
	if p == nil {
		return i
	}
	return p[i]
}

// placesOf returns the positions of the fields of h, which may be nil.
func placesOf(c *Ctx, h *keyspace.Hash) (p places) {
	if h == nil || pastFields(c, h) == 0 {
		return nil
	}
	for i := range h.Len() {
		if field, _ := h.At(i); !c.Expired(h.ExpireAt(field)) {
			p = append(p, i)
		}
	}
	return p
}

// pastFields returns how many fields of h are past their time.
func pastFields(c *Ctx, h *keyspace.Hash) int {
	if !h.Timed() {
		return 0
	}
	n, last := h.Past(c.Now)
	c.Expired(last) // the members may have to agree on it first
	return n
}

// emptied reports whether v is a hash of which all fields are past their time.
func (c *Ctx) emptied(v keyspace.Value) bool {
	h, ok := v.(*keyspace.Hash)
	return ok && h.Timed() && c.allPast(h)
}

func (c *Ctx) allPast(h *keyspace.Hash) bool {
	n, last := h.Past(c.Now)
	return n == h.Len() && c.Expired(last)
}

// dropPast deletes those of the named fields, one of which stands at every step, that are past
// their time. h is the hash at key, to be changed in place.
func dropPast(c *Ctx, key []byte, h *keyspace.Hash, fields [][]byte, step int) {
	if !h.Timed() {
		return
	}
	dropped := false
	for i := 0; i < len(fields); i += step {
		if c.Expired(h.ExpireAt(fields[i])) {
			dropped = h.Delete(fields[i]) || dropped
		}
	}
	if dropped {
		c.Notify(EventHExpired, key)
	}
}
