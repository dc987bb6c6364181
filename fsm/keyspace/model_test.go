package keyspace

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// model is a keyspace as simple as it can be: per slot and database a slice of keys in dense order.
type model struct {
	dicts map[place][]modelKey
	rev   uint64
}

// place names a dictionary.
type place struct {
	database uint32
	slot     uint16
}

func (a place) compare(b place) int {
	return cmp.Or(cmp.Compare(a.database, b.database), cmp.Compare(a.slot, b.slot))
}

type modelKey struct {
	key    string
	val    string // rendered
	expire int64
	rev    uint64
}

func (m *model) at(at place, key string) *modelKey {
	keys := m.dicts[at]
	if i := slices.IndexFunc(keys, func(k modelKey) bool { return k.key == key }); i >= 0 {
		return &keys[i]
	}
	return nil
}

func (m *model) put(at place, key, val string, expire int64) {
	m.rev++
	if k := m.at(at, key); k != nil {
		k.val, k.expire, k.rev = val, expire, m.rev
		return
	}
	m.dicts[at] = append(m.dicts[at], modelKey{key, val, expire, m.rev})
}

func (m *model) delete(at place, key string) bool {
	keys := m.dicts[at]
	i := slices.IndexFunc(keys, func(k modelKey) bool { return k.key == key })
	if i < 0 {
		return false
	}
	last := len(keys) - 1
	keys[i] = keys[last]
	m.dicts[at] = keys[:last]
	return true
}

func (m *model) clone() *model {
	c := &model{dicts: map[place][]modelKey{}, rev: m.rev}
	for s, keys := range m.dicts {
		c.dicts[s] = slices.Clone(keys)
	}
	return c
}

// due is when the key or the first of its fields expires, 0: never.
func (k *modelKey) due() (at int64) {
	at = k.expire
	if !strings.HasPrefix(k.val, "hash") {
		return at
	}
	for _, part := range strings.Split(k.val, "@")[1:] {
		field, err := strconv.ParseInt(strings.Fields(part)[0], 10, 64)
		if err != nil {
			panic(err)
		}
		if at == 0 || field < at {
			at = field
		}
	}
	return at
}

// due returns the keys that expired before now, or a field of them, in the order in which they must
// go.
func (m *model) due(now int64) (due []string) {
	type item struct {
		at   int64
		dict place
		key  string
	}
	var items []item
	for s, keys := range m.dicts {
		for _, k := range keys {
			if at := k.due(); at != 0 && at < now {
				items = append(items, item{at, s, k.key})
			}
		}
	}
	slices.SortFunc(items, func(a, b item) int {
		return cmp.Or(cmp.Compare(a.at, b.at), a.dict.compare(b.dict), cmp.Compare(a.key, b.key))
	})
	for _, it := range items {
		due = append(due, fmt.Sprintf("%v/%s", it.dict, it.key))
	}
	return due
}

// render shows the content of a value.
func render(v Value) string {
	switch v := v.(type) {
	case *String:
		return fmt.Sprintf("%q", v.Bytes())
	case *List:
		out := "list"
		v.Range(0, v.Len()-1, func(_ int, e []byte) bool { out += fmt.Sprintf(" %q", e); return true })
		return out
	case *Set:
		out := "set"
		v.Each(func(m []byte) bool { out += fmt.Sprintf(" %q", m); return true })
		return out
	case *Hash:
		out := "hash"
		v.Elements(0, v.Count(), func(e Element) bool {
			if out += fmt.Sprintf(" %q=%q", e.A, e.B); e.Expire != 0 {
				out += fmt.Sprintf("@%d", e.Expire)
			}
			return true
		})
		return out
	case *ZSet:
		out := "zset"
		v.Elements(0, v.Count(), func(e Element) bool {
			out += fmt.Sprintf(" %q=%v", e.A, e.Score)
			return true
		})
		return out
	case *Stream:
		return renderStream(v)
	}
	return "?"
}

// same compares the keyspace with the model.
func same(t *rapid.T, all *Keyspace, m *model) {
	sizes := map[uint32]int{}
	for at, keys := range m.dicts {
		sizes[at.database] += len(keys)
		i, d := 0, all.Slot(at.slot).In(at.database)
		d.Each(func(key []byte, v Value, expire int64) bool {
			rev, _ := d.Rev(key)
			if got := (modelKey{string(key), render(v), expire, rev}); i >= len(keys) || got != keys[i] {
				t.Fatalf("%v position %d: %+v, want %+v", at, i, got, keys)
			}
			i++
			return true
		})
		if i != len(keys) || d.Len() != i {
			t.Fatalf("%v has %d keys, want %d", at, i, len(keys))
		}
	}
	total := 0
	for number, n := range sizes {
		if got := all.DB(number).Len(); got != n {
			t.Fatalf("database %d has %d keys, want %d", number, got, n)
		}
		total += n
	}
	if all.Len() != total || all.Rev() != m.rev {
		t.Fatalf("%d keys, revision %d; want %d, %d", all.Len(), all.Rev(), total, m.rev)
	}
}

// sameFrozen compares a freeze with the model as it was then.
func sameFrozen(t *rapid.T, p frozenPair) {
	f, m, total := p.f, p.m, 0
	for _, db := range f.DBs() {
		for i := range db.Dicts {
			d := &db.Dicts[i]
			if d.Slot < p.passed {
				total += d.Len()
				continue
			}
			at, n := place{db.Number, d.Slot}, 0
			keys := m.dicts[at]
			d.Each(func(key []byte, v Value, expire int64, rev uint64) bool {
				if got := (modelKey{string(key), render(v), expire, rev}); n >= len(keys) || got != keys[n] {
					t.Fatalf("frozen %v position %d: %+v, want %+v", at, n, got, keys)
				}
				n++
				return true
			})
			if n != len(keys) || d.Len() != n {
				t.Fatalf("frozen %v has %d keys, want %d", at, n, len(keys))
			}
			total += n
		}
	}
	want := 0
	for _, keys := range m.dicts {
		want += len(keys)
	}
	if f.Len() != want || total != want || f.Rev() != m.rev {
		t.Fatalf("frozen: %d of %d keys, revision %d; want %d, %d", total, f.Len(), f.Rev(), want, m.rev)
	}
}

// frozenPair is a freeze and what it must show for ever.
type frozenPair struct {
	f      *Frozen
	m      *model
	passed uint16 // the slots below are released
}

// world is the state machine of the property test.
type world struct {
	db     *Keyspace
	model  *model
	frozen []frozenPair
}

func (w *world) key(t *rapid.T) (at place, key string) {
	at.slot = rapid.SampledFrom([]uint16{0, 1, 127, 128, 16383}).Draw(t, "slot")
	at.database = rapid.SampledFrom([]uint32{0, 0, 0, 1, 9, 1000}).Draw(t, "database")
	if n := rapid.IntRange(-1, 400).Draw(t, "key"); n >= 0 {
		return at, fmt.Sprintf("k%d", n)
	}
	return at, ""
}

// drawText draws a string's content, also none, or more than is copied when it gets another key.
func drawText(t *rapid.T) []byte {
	n := rapid.SampledFrom([]int{0, 1, 5, 6, 7, 32, repackMax, repackMax + 1}).Draw(t, "length")
	return bytes.Repeat([]byte{byte('a' + rapid.IntRange(0, 25).Draw(t, "letter"))}, n)
}

func drawExpiry(t *rapid.T) int64 { return rapid.Int64Range(0, 20).Draw(t, "expire") }

func (w *world) dict(at place) *Dict { return w.db.Slot(at.slot).Make(at.database) }

func (w *world) Put(t *rapid.T) {
	at, key := w.key(t)
	expire := drawExpiry(t)
	v := drawValue(t)
	w.dict(at).Put([]byte(key), v, expire)
	w.model.put(at, key, render(v), expire)
}

func (w *world) PutString(t *rapid.T) {
	at, key := w.key(t)
	expire, text := drawExpiry(t), drawText(t)
	w.dict(at).PutString([]byte(key), text, expire)
	w.model.put(at, key, fmt.Sprintf("%q", text), expire)
}

// Restore adds a key with a revision of its own.
func (w *world) Restore(t *rapid.T) {
	at, key := w.key(t)
	expire, rev := drawExpiry(t), uint64(rapid.IntRange(1, revMask).Draw(t, "revision"))
	var ok bool
	var val string
	if s := w.dict(at); rapid.Bool().Draw(t, "string") {
		text := drawText(t)
		val, ok = fmt.Sprintf("%q", text), s.RestoreString([]byte(key), text, expire, rev)
	} else {
		v := drawValue(t)
		val, ok = render(v), s.Restore([]byte(key), v, expire, rev)
	}
	if absent := w.model.at(at, key) == nil; ok != absent {
		t.Fatalf("restoring %s: %v", key, ok)
	}
	if ok {
		w.model.dicts[at] = append(w.model.dicts[at], modelKey{key, val, expire, rev})
	}
}

// Fill adds many keys at once, so that pages and indexes are met at their limits.
func (w *world) Fill(t *rapid.T) {
	at, _ := w.key(t)
	from, n := rapid.IntRange(0, 400).Draw(t, "from"), rapid.IntRange(1, 400).Draw(t, "n")
	for i := from; i < from+n; i++ {
		key := fmt.Sprintf("k%d", i)
		w.dict(at).PutString([]byte(key), []byte(key), 0)
		w.model.put(at, key, fmt.Sprintf("%q", key), 0)
	}
}

func (w *world) Drain(t *rapid.T) {
	at, _ := w.key(t)
	from, n := rapid.IntRange(0, 400).Draw(t, "from"), rapid.IntRange(1, 400).Draw(t, "n")
	for i := from; i < from+n; i++ {
		w.delete(t, at, fmt.Sprintf("k%d", i))
	}
}

func (w *world) delete(t *rapid.T, at place, key string) {
	if got, want := w.dict(at).Delete([]byte(key)), w.model.delete(at, key); got != want {
		t.Fatalf("deleting %s: %v", key, got)
	}
}

func (w *world) Delete(t *rapid.T) {
	at, key := w.key(t)
	w.delete(t, at, key)
}

// Copy gives a key's value to another key, too, and Rename instead, perhaps in another slot or
// database.
func (w *world) Copy(t *rapid.T)   { w.give(t, true) }
func (w *world) Rename(t *rapid.T) { w.give(t, false) }

func (w *world) give(t *rapid.T, keep bool) {
	at, from := w.key(t)
	other, to := w.key(t)
	v, expire, ok := w.dict(at).Lookup([]byte(from))
	if !ok || at == other && from == to {
		return
	}
	if keep {
		v = v.Clone()
	} else {
		w.delete(t, at, from)
	}
	w.dict(other).Put([]byte(to), v, expire)
	w.model.put(other, to, render(v), expire)
}

func (w *world) Edit(t *rapid.T) {
	at, key := w.key(t)
	s := w.dict(at)
	v := s.Edit([]byte(key))
	k := w.model.at(at, key)
	if (v == nil) != (k == nil) {
		t.Fatalf("editing %s: %v", key, v)
	}
	if v == nil {
		return
	}
	mutate(t, v)
	s.Touch([]byte(key))
	w.model.rev++
	k.rev, k.val = w.model.rev, render(v)
}

func (w *world) SetExpire(t *rapid.T) {
	at, key := w.key(t)
	expire := drawExpiry(t)
	k := w.model.at(at, key)
	if ok := w.dict(at).SetExpire([]byte(key), expire); ok != (k != nil) {
		t.Fatalf("setting the expiry of %s: %v", key, ok)
	}
	if k != nil {
		w.model.rev++
		k.rev, k.expire = w.model.rev, expire
	}
}

func (w *world) Expire(t *rapid.T) {
	now := drawExpiry(t)
	for _, want := range w.model.due(now) {
		d, key, ok := w.db.Due(now)
		if !ok {
			t.Fatalf("nothing is due, want %s", want)
		}
		at := place{d.Database(), d.Slot()}
		if got := fmt.Sprintf("%v/%s", at, key); got != want {
			t.Fatalf("%s is due, want %s", got, want)
		}
		name := string(key)
		d.Delete(key)
		w.model.delete(at, name)
	}
	if _, key, ok := w.db.Due(now); ok {
		t.Fatalf("%s is due too soon", key)
	}
}

func (w *world) Freeze(t *rapid.T) {
	if len(w.frozen) < 3 {
		w.frozen = append(w.frozen, frozenPair{w.db.Freeze(), w.model.clone(), 0})
	}
}

func (w *world) Release(t *rapid.T) {
	if len(w.frozen) == 0 {
		return
	}
	i := rapid.IntRange(0, len(w.frozen)-1).Draw(t, "freeze")
	sameFrozen(t, w.frozen[i])
	w.frozen[i].f.Release()
	w.frozen = slices.Delete(w.frozen, i, i+1)
}

func (w *world) ReleaseBelow(t *rapid.T) {
	if len(w.frozen) == 0 {
		return
	}
	p := &w.frozen[rapid.IntRange(0, len(w.frozen)-1).Draw(t, "freeze")]
	at, _ := w.key(t)
	p.passed = max(p.passed, at.slot)
	p.f.ReleaseBelow(p.passed)
}

func (w *world) Clear(t *rapid.T) {
	switch rapid.IntRange(0, 9).Draw(t, "one in ten") {
	case 0:
		w.db.Clear()
		w.model.dicts = map[place][]modelKey{}
	case 1:
		at, _ := w.key(t)
		w.db.DB(at.database).Clear()
		maps.DeleteFunc(w.model.dicts, func(p place, _ []modelKey) bool {
			return p.database == at.database
		})
	}
}

func (w *world) Check(t *rapid.T) {
	same(t, w.db, w.model)
	for _, p := range w.frozen {
		sameFrozen(t, p)
	}
	at, key := w.key(t)
	v, expire, ok := w.dict(at).Lookup([]byte(key))
	k := w.model.at(at, key)
	if ok != (k != nil) || ok && (render(v) != k.val || expire != k.expire) {
		t.Fatalf("looking up %s: %v %d %v", key, v, expire, ok)
	}
	w.checkNextExpiry(t)
	w.checkBytes(t)
}

func (w *world) checkNextExpiry(t *rapid.T) {
	want, expires := int64(0), 0
	for _, keys := range w.model.dicts {
		for _, k := range keys {
			if k.expire != 0 {
				expires++
			}
			if at := k.due(); at != 0 && (want == 0 || at < want) {
				want = at
			}
		}
	}
	if got, ok := w.db.NextExpiry(); got != want || ok != (want != 0) || w.db.Expires() != expires {
		t.Fatalf("next expiry %d %v of %d, want %d of %d", got, ok, w.db.Expires(), want, expires)
	}
}

func TestKeyspaceAgainstModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := &world{db: New(), model: &model{dicts: map[place][]modelKey{}}}
		w.db.Track(&Usage{Frequency: rapid.Bool().Draw(t, "frequencies")})
		t.Repeat(rapid.StateMachineActions(w))
	})
}
