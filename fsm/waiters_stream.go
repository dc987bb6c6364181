package fsm

import (
	"bytes"
	"cmp"
	"math"

	"github.com/google/btree"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// Clients that wait for a stream.
//
// A list that is there has an element for the next waiter. A stream may have nothing for most of
// its waiters: one consumer of a group gets the new entry, and XREAD may wait for later ids. So
// these waiters are also sorted by their cursors (command.Cursor), and only the commands of those
// that will get an answer run, the oldest waiter's first. A new entry then costs what it
// serves, and one look at each group with waiters.
//
// Below slotmap.LevelThird all commands run. The same waiters are served, but the others count as
// work of the entry, which decides whether its later writes are refused.

// reader is a waiter's cursor in one stream.
type reader struct {
	database uint32
	key      []byte
	command.Cursor
	number uint64
	w      *waiter
}

// before sorts the readers of a stream: those of XREAD by id, then those of each group by age.
func (p *reader) before(q *reader) bool {
	if order := p.compareStream(q); order != 0 {
		return order < 0
	}
	return cmp.Or(p.Compare(&q.Cursor), cmp.Compare(p.number, q.number)) < 0
}

func (p *reader) compareStream(q *reader) int {
	return cmp.Or(cmp.Compare(p.database, q.database), bytes.Compare(p.key, q.key))
}

// findReaders sets the readers of a new waiter. They follow from its command.
func (w *waiter) findReaders() {
	if w.kind != keyspace.KindStream {
		return
	}
	for key, cursor := range command.Cursors(w.args) {
		w.readers = append(w.readers, reader{w.database, key, cursor, w.Number, w})
	}
}

// readers are those of all waiters.
type readers struct {
	all   *btree.BTreeG[*reader]
	due   *btree.BTreeG[*reader] // by age: those that serveReaders is about to serve
	pivot reader                 // reusable search key
}

func (rs *readers) init() {
	rs.all = btree.NewG(waitersDegree, (*reader).before)
	rs.due = btree.NewG(waitersDegree, func(p, q *reader) bool { return p.number < q.number })
}

// next returns the first reader of p's stream that is sorted behind p's cursor with a number, or
// nil.
func (rs *readers) next(p *reader, number uint64) (found *reader) {
	rs.pivot = reader{database: p.database, key: p.key, Cursor: p.Cursor, number: number}
	rs.all.AscendGreaterOrEqual(&rs.pivot, func(q *reader) bool {
		if q.compareStream(p) != 0 {
			return false
		}
		if rs.pivot.before(q) {
			found = q
		}
		return found == nil
	})
	rs.pivot = reader{}
	return found
}

// findDue notes who gets an answer from a stream: readers of XREAD, and the first reader of each
// group. start is sorted before them all. It returns how many groups have readers.
func (rs *readers) findDue(start *reader, head command.StreamHead) (groups int) {
	rs.all.AscendGreaterOrEqual(start, func(p *reader) bool {
		due := p.compareStream(start) == 0 && !p.InGroup && head.Answers(&p.Cursor)
		if due {
			rs.due.ReplaceOrInsert(p)
		}
		return due
	})
	start.Cursor = command.Cursor{InGroup: true}
	for p := rs.next(start, 0); p != nil; p = rs.next(p, math.MaxUint64) {
		if groups++; head.Answers(&p.Cursor) {
			rs.due.ReplaceOrInsert(p)
		}
	}
	return groups
}

// serveReaders is serveQueue for those who wait for a stream.
func (r *runner) serveReaders(database uint32, key []byte, limit int) {
	rs := &r.m.waiters.readers
	s, ok := r.valueOf(database, key).(*keyspace.Stream)
	if !ok {
		return
	}
	head := r.ctx.HeadOf(s)
	r.ctx.Looked += command.CompareSteps(rs.findDue(&reader{database: database, key: key}, head))
	for rs.due.Len() > 0 {
		p, _ := rs.due.DeleteMin()
		r.serve(p.w, key, limit)
		head.Stream = r.valueOf(database, key).(*keyspace.Stream) // an edit may have copied it
		if !p.InGroup || !head.Answers(&p.Cursor) {
			continue
		}
		if q := rs.next(p, p.number); q != nil && q.Compare(&p.Cursor) == 0 {
			rs.due.ReplaceOrInsert(q)
		}
	}
}
