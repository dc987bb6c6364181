package keyspace

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
	"github.com/redoubtdb/redoubt/resp/long"
)

// The undo log records how to revert the changes since BeginUndo. It is used after a handler
// panics, and after the leader has evaluated a script.
//
// Every method that changes a dictionary or a value in it notes, as its last step, what was there
// before: one record, one element, the head of a string. So the cost follows the size of the change
// and not that of the value, and a change of a hash of millions of fields notes one of them. Undo
// walks backwards through the notes and makes the opposite change for each, by the same methods;
// positions are then what they were when the note was taken.
//
// Two rules for a new type of value:
//
//   - A method checks its arguments before it changes anything, so that a panic over a bad
//     argument leaves no partial change.
//   - It notes each change once it is complete (see valueChange), and reverts it in takeBack. A
//     method that changes very many elements notes a clone of the value instead (undoLog.whole),
//     which is cheap because clones share their pages.
//
// Dictionaries and values keep separate lists, since neither looks into the other: a dictionary
// finds keys by its records alone. What cannot be observed (spare capacity, generations, how an
// index is laid out) is not restored.
type undoLog struct {
	on     bool
	rev    uint64 // revision counter at BeginUndo
	dicts  []dictChange
	values []valueChange
	rare   rareNotes

	weighs bool  // whether to count made
	made   int64 // bytes, see Keyspace.Made

	plain    hashMore // of all hashes without field times
	smallSet setMore  // of all small sets
}

// Damage is the panic value for a structure in memory that contradicts itself. The fault may be on
// this member only, so undoing the command here would make the members differ.
type Damage = dense.Damage

// rareNotes are those that few commands need.
type rareNotes struct {
	used    bool
	cleared []*cleared
	copies  []Value // of values that were noted as a whole
	bytes   []byte  // what was overwritten in strings
	steps   []func()
}

const undoKept = 1 << 10 // notes whose memory is kept for the next command

// What was done at a position of an array, or to a value.
type changeKind uint8

const (
	changeReplaced changeKind = iota // the entry at pos was replaced
	changeInserted                   // an entry was inserted at pos
	changeRemoved                    // the entry at pos was removed
	changeCleared                    // a database was flushed: see rare.cleared[pos]
	changeGrown                      // a string changed its length or buffer
	changeWhole                      // the old value is rare.copies[pos]
	changeStep                       // rare.steps[pos] undoes the change
)

// dictChange is a note about a dictionary.
type dictChange struct {
	dict *Dict
	old  record
	pos  uint32
	kind changeKind
}

// valueChange is a note about a value: its type knows what the fields mean.
type valueChange struct {
	value Value
	a, b  string
	size  uint64 // the value's count of bytes, or its flags, or both, before
	pos   uint32
	kind  changeKind
}

// cleared is what DB.Clear took away.
type cleared struct {
	db    *DB
	dicts []clearedDict

	expires, timed int // as in DB
	times          timeSum
	bytes          int64
}

type clearedDict struct {
	dict *Dict
	was  Dict
}

// BeginUndo starts to note changes. The caller holds the locks of all slots that will change until
// EndUndo or Undo.
func (all *Keyspace) BeginUndo() { all.undo.on, all.undo.rev, all.undo.made = true, all.rev, 0 }

// EndUndo keeps what was done since BeginUndo.
func (all *Keyspace) EndUndo() {
	u := &all.undo
	u.on = false
	if len(u.dicts) > 0 {
		u.dicts = emptied(u.dicts)
	}
	if len(u.values) > 0 {
		u.values = emptied(u.values)
	}
	if u.rare.used {
		u.rare = rareNotes{bytes: emptied(u.rare.bytes), steps: emptied(u.rare.steps)}
	}
}

// CountMade turns the count that Made returns on or off, and sets it to 0.
func (all *Keyspace) CountMade(on bool) { all.undo.weighs, all.undo.made = on, 0 }

// Made returns the bytes of the values that were put, plus the growth of strings, since the last
// call. All members count the same. The undo log holds on to these bytes even if the values are
// deleted again. Elements added to a collection do not count: they are no longer than the commands
// that added them.
func (all *Keyspace) Made() (bytes int64) {
	bytes, all.undo.made = all.undo.made, 0
	return bytes
}

// emptied forgets notes, and with them the old values.
func emptied[T any](notes []T) []T {
	if cap(notes) > undoKept {
		return nil
	}
	clear(notes)
	return notes[:0]
}

// Undo takes back everything that was done since BeginUndo: keys, values, their order, expiries and
// revisions are as they were.
func (all *Keyspace) Undo() {
	all.UndoTo(UndoMark{rev: all.undo.rev})
	all.EndUndo()
}

// UndoMark is a moment since BeginUndo.
type UndoMark struct {
	dicts, values int // notes
	rev           uint64
}

// UndoMark returns the present moment.
func (all *Keyspace) UndoMark() UndoMark {
	u := &all.undo
	return UndoMark{len(u.dicts), len(u.values), all.rev}
}

// UndoTo takes back everything that was done since the mark. Changes go on to be noted.
func (all *Keyspace) UndoTo(m UndoMark) {
	u := &all.undo
	u.on = false // what follows is not noted
	for i := len(u.values) - 1; i >= m.values; i-- {
		u.values[i].value.takeBack(&u.values[i])
	}
	for i := len(u.dicts) - 1; i >= m.dicts; i-- {
		all.takeBack(&u.dicts[i])
	}
	clear(u.values[m.values:])
	clear(u.dicts[m.dicts:])
	u.values, u.dicts = u.values[:m.values], u.dicts[:m.dicts]
	all.rev, u.on = m.rev, true
}

func (all *Keyspace) takeBack(c *dictChange) {
	pos := int(c.pos)
	switch c.kind {
	case changeReplaced:
		r := c.dict.writable(pos)
		before, counted := r.listed(), r.counted()
		*r = c.old
		c.dict.recount(r, counted)
		c.dict.reschedule(r, before)
	case changeInserted:
		c.dict.remove(pos)
	case changeRemoved:
		c.dict.reinsert(pos, c.old)
	case changeCleared:
		all.undo.rare.cleared[pos].restore()
	}
}

// reinsert puts a record back to the position from which remove took it.
func (d *Dict) reinsert(pos int, r record) {
	d.insert(r)
	if last := d.dense.Len() - 1; pos != last {
		d.index.Exchange(pos, last, d.nameAt)
		a, b := d.writable(pos), d.writable(last)
		*a, *b = *b, *a
		if u := d.usage; u != nil {
			u.marks[pos], u.marks[last] = u.marks[last], u.marks[pos]
		}
	}
}

// restore gives a database all its keys back.
func (c *cleared) restore() {
	c.db.expires, c.db.timed = c.expires, c.timed
	c.db.bytes, c.db.times = c.bytes, c.times
	for i := range c.dicts {
		d, was := c.dicts[i].dict, &c.dicts[i].was
		d.dense, d.index, d.expiry = was.dense, was.index, was.expiry
		d.usage, d.units = was.usage, was.units
		c.db.grew(d.slot, d.Len(), d.Len())
		if d.expiry != nil && d.expiry.tree.Len() > 0 {
			d.expiry.place = -1
			d.all.expiring.move(d)
		}
	}
}

// noteDict notes a change of the record at pos of a dictionary.
func (u *undoLog) noteDict(d *Dict, kind changeKind, pos int, old record) {
	if u.on {
		u.dicts = append(u.dicts, dictChange{d, old, uint32(pos), kind})
	}
}

// removedUnshared reports whether the last change has removed a key with this value, and no Frozen
// needs the value. Then it need not be copied under its new key either. The log keeps all copies,
// so a transaction that alternates renames and edits would otherwise hold one copy per rename.
func (u *undoLog) removedUnshared(v Value) bool {
	if len(u.dicts) == 0 {
		return false
	}
	last := &u.dicts[len(u.dicts)-1]
	return last.kind == changeRemoved && last.old.mark&sharedBit == 0 && last.old.value() == v
}

// noteClear notes the state that DB.Clear is about to take away.
func (u *undoLog) noteClear(db *DB) {
	if !u.on {
		return
	}
	c := &cleared{db: db, expires: db.expires, timed: db.timed, times: db.times, bytes: db.bytes}
	c.dicts = make([]clearedDict, 0, min(db.keys, len(db.dicts)))
	for d := range db.Used() {
		c.dicts = append(c.dicts, clearedDict{d, *d})
	}
	u.dicts = append(u.dicts, dictChange{kind: changeCleared, pos: uint32(len(u.rare.cleared))})
	u.rare.cleared, u.rare.used = append(u.rare.cleared, c), true
}

// undoable is embedded in every value but Hash and Set: see hashMore and setMore.
type undoable struct {
	undo *undoLog // nil until Dict.Edit returns the value
}

func (u *undoable) noteIn(log *undoLog) {
	if u.undo != log {
		u.undo = log
	}
}

// note notes a change of a value, when it is done.
func (u *undoLog) note(v Value, kind changeKind, pos int, size uint64, a, b string) {
	if u != nil && u.on {
		u.values = append(u.values, valueChange{v, a, b, size, uint32(pos), kind})
	}
}

// whole notes a copy of the value, then lets change do its many steps without notes of their own.
func (u *undoLog) whole(v Value, change func()) {
	if u == nil || !u.on {
		change()
		return
	}
	u.note(v, changeWhole, len(u.rare.copies), 0, "", "")
	u.rare.copies, u.rare.used = append(u.rare.copies, v.Clone()), true
	u.on = false
	change()
	u.on = true
}

// step notes a change of a value as a function that undoes it. back sees the value as it was after
// the change, but pointers into the value may be stale by then.
func (u *undoLog) step(v Value, back func()) {
	if u != nil && u.on {
		u.note(v, changeStep, len(u.rare.steps), 0, "", "")
		u.rare.steps, u.rare.used = append(u.rare.steps, back), true
	}
}

// keep returns a copy of bytes that are about to be overwritten.
func (u *undoLog) keep(b []byte) string {
	if u == nil || !u.on {
		return ""
	}
	from := len(u.rare.bytes)
	u.rare.bytes, u.rare.used = long.Append(u.rare.bytes, b), true
	return lend(u.rare.bytes[from:])
}
