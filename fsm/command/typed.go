package command

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// The typed getters return the value of key as one type. A missing key gives nil
// and true. A value of another type gives nil and false, and the WRONGTYPE error
// is already written: the handler just returns. Get... is for reading; Edit...
// is for changing in place, as Ctx.Edit.

// getString returns the string at key to read from.
func getString(c *Ctx, key []byte) (*keyspace.String, bool) {
	return typed[*keyspace.String](c, c.Get(key))
}

// editString returns the string at key to change in place.
func editString(c *Ctx, key []byte) (*keyspace.String, bool) {
	return edit[*keyspace.String](c, key)
}

// getList returns the list at key to read from.
func getList(c *Ctx, key []byte) (*keyspace.List, bool) {
	return typed[*keyspace.List](c, c.Get(key))
}

// editList returns the list at key to change in place.
func editList(c *Ctx, key []byte) (*keyspace.List, bool) {
	return edit[*keyspace.List](c, key)
}

// getHash returns the hash at key to read from.
func getHash(c *Ctx, key []byte) (*keyspace.Hash, bool) {
	return typed[*keyspace.Hash](c, c.Get(key))
}

// editHash returns the hash at key to change in place.
func editHash(c *Ctx, key []byte) (*keyspace.Hash, bool) {
	return edit[*keyspace.Hash](c, key)
}

// getSet returns the set at key to read from.
func getSet(c *Ctx, key []byte) (*keyspace.Set, bool) {
	return typed[*keyspace.Set](c, c.Get(key))
}

// editSet returns the set at key to change in place.
func editSet(c *Ctx, key []byte) (*keyspace.Set, bool) {
	return edit[*keyspace.Set](c, key)
}

// getZSet returns the sorted set at key to read from.
func getZSet(c *Ctx, key []byte) (*keyspace.ZSet, bool) {
	return typed[*keyspace.ZSet](c, c.Get(key))
}

// editZSet returns the sorted set at key to change in place.
func editZSet(c *Ctx, key []byte) (*keyspace.ZSet, bool) {
	return edit[*keyspace.ZSet](c, key)
}

// getStream returns the stream at key to read from.
func getStream(c *Ctx, key []byte) (*keyspace.Stream, bool) {
	return typed[*keyspace.Stream](c, c.Get(key))
}

// editStream returns the stream at key to change in place.
func editStream(c *Ctx, key []byte) (*keyspace.Stream, bool) {
	return edit[*keyspace.Stream](c, key)
}

func typed[T keyspace.Value](c *Ctx, v keyspace.Value) (T, bool) {
	var none T
	if v == nil {
		return none, true
	}
	t, ok := v.(T)
	if !ok {
		c.W.Error(resp.ErrWrongType)
	}
	return t, ok
}

// read is getString and the like by Ctx.Read.
func read[T keyspace.Value](c *Ctx, key []byte) (T, bool) { return typed[T](c, c.Read(key)) }

// readToEdit is edit by Ctx.Read.
func readToEdit[T keyspace.Value](c *Ctx, key []byte) (T, bool) {
	old := c.Read(key)
	if v, ok := typed[T](c, old); !ok || old == nil {
		return v, ok
	}
	return c.editThere(key).(T), true
}

func edit[T keyspace.Value](c *Ctx, key []byte) (T, bool) {
	v, _, ok := editFound[T](c, key)
	return v, ok
}

// editFound looks before it edits, so that a value of the wrong type is not cloned.
func editFound[T keyspace.Value](c *Ctx, key []byte) (v T, found, ok bool) {
	old := c.Get(key)
	if v, ok = typed[T](c, old); !ok || old == nil {
		return v, false, ok
	}
	return c.editThere(key).(T), true, true
}

// container is a value that may become empty and is then deleted.
type container interface {
	keyspace.Value
	Len() int
}

// finishChange ends a change of the container at key: an empty one is deleted, a new one enters the
// key space, one that was there before is marked as changed.
func finishChange(c *Ctx, key []byte, v container, created bool, e Event) {
	switch {
	case v.Len() == 0 && created:
	case v.Len() == 0:
		c.Notify(e, key)
		c.Del(key, EventDel)
	case created:
		c.Put(key, v, e)
	default:
		c.Touched(key, e)
	}
}

// editOrNew returns the container of type T at key to change in place, or a new
// one. If the key holds another type ok is false and the error is written.
func editOrNew[T keyspace.Value](c *Ctx, key []byte, fresh func() T) (v T, created, ok bool) {
	v, found, ok := editFound[T](c, key)
	if ok && !found {
		return fresh(), true, true
	}
	return v, false, ok
}
