package command

import "github.com/redoubtdb/redoubt/fsm/keyspace"

// Commands do not see the expired fields of a hash, nor a hash whose fields have all expired, just
// as they do not see expired keys (Ctx). The fields are still stored: ticks delete them, some
// thousands at a time (fsm/apply.go). A write deletes those that it names. Deleting all of them
// before each write would be simpler, but would stall all members for a second after a million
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

// storedFields returns the number of fields in h, which may be nil, including expired ones. It is
// the cost of iterating over the live fields.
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
		if !past || !isPast(c, h, field) {
			fn(field, value)
		}
		return true
	})
}

// isPast reports whether a field that a walk over h has met has expired. That hashes its name.
func isPast(c *Ctx, h *keyspace.Hash, field []byte) bool {
	c.alsoLooks(len(field) / stepBytes)
	return c.Expired(h.ExpireAt(field))
}

// places are the positions of a hash's unexpired fields; nil: no field has expired.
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
		if field, _ := h.At(i); !isPast(c, h, field) {
			p = append(p, i)
		}
	}
	return p
}

// pastFields returns how many fields of h have expired.
func pastFields(c *Ctx, h *keyspace.Hash) int {
	if !h.Timed() {
		return 0
	}
	n, last := h.Expired(c.ExpiryNow())
	c.Expired(last) // sets NeedTick if necessary
	return n
}

// emptied reports whether v is a hash whose fields have all expired.
func (c *Ctx) emptied(v keyspace.Value) bool {
	h, ok := v.(*keyspace.Hash)
	return ok && h.Timed() && c.allPast(h)
}

func (c *Ctx) allPast(h *keyspace.Hash) bool {
	n, last := h.Expired(c.ExpiryNow())
	return n == h.Len() && c.Expired(last)
}

// dropPast deletes the expired fields among fields[0], fields[step], and so on. h is the hash at
// key, to be changed in place.
func dropPast(c *Ctx, key []byte, h *keyspace.Hash, fields [][]byte, step int) {
	if !h.Timed() {
		return
	}
	before := h.Len()
	for i := 0; i < len(fields); i += step {
		if c.Expired(h.ExpireAt(fields[i])) {
			h.Delete(fields[i])
		}
	}
	if dropped := before - h.Len(); dropped > 0 {
		if c.OnFieldsExpired != nil {
			c.OnFieldsExpired(dropped)
		}
		c.Notify(EventHExpired, key)
	}
}
