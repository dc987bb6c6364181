package keyspace

import (
	"math"
	"slices"
	"sort"

	"github.com/redoubtdb/redoubt/fsm/keyspace/dense"
)

// ZSet is a sorted set: members, each with a score, in order of score and then of bytes. A member's
// rank is its place in that order, from 0.
//
// A small one is a memberBlock. One that has outgrown the limits of Redis' listpack has, like
// Redis' skiplist, two structures: a dense array with an index, as Set has it, which finds a
// member's score, and a ranking. It stays that way when it shrinks.
//
// Bytes of members that are handed out are valid until the next edit, as those of a String.
type ZSet struct {
	small memberBlock
	large *largeZSet // then small is empty
	undoable
}

var (
	_ Value  = (*ZSet)(nil)
	_ Sticky = (*ZSet)(nil)
)

// NewZSet returns an empty sorted set.
func NewZSet() *ZSet { return &ZSet{} }

// NewZSetFor is NewZSet for n different members that will be added in their order. It starts in the
// encoding that so many need, and ends up as the same set.
func NewZSetFor(n int) *ZSet {
	z := NewZSet()
	if n > blockMembers {
		z.SetSticky()
	}
	return z
}

// Len returns the number of members.
func (z *ZSet) Len() int {
	if z.large != nil {
		return z.large.dense.Len()
	}
	return z.small.count()
}

// Score returns the score of a member.
func (z *ZSet) Score(member []byte) (score float64, ok bool) {
	if z.large != nil {
		if pos := z.large.find(member); pos >= 0 {
			return z.large.dense.At(pos).score, true
		}
		return 0, false
	}
	rank, m := z.small.find(member)
	return m.score, rank >= 0
}

// Rank returns the rank of a member and its score.
func (z *ZSet) Rank(member []byte) (rank int, score float64, ok bool) {
	if z.large == nil {
		rank, m := z.small.find(member)
		return max(rank, 0), m.score, rank >= 0
	}
	pos := z.large.find(member)
	if pos < 0 {
		return 0, 0, false
	}
	m := z.large.dense.At(pos)
	return z.large.ranking.rank(*m), m.score, true
}

// At returns the member of a rank, 0 <= rank < Len().
func (z *ZSet) At(rank int) (member []byte, score float64) {
	m := z.ranked(rank)
	return view(m.member), m.score
}

func (z *ZSet) ranked(rank int) scored {
	if z.large != nil {
		members, at := z.large.ranking.leaf(rank)
		return members[at]
	}
	return z.small.at(rank)
}

// Range calls fn for the members of the ranks from..to-1, upwards, until it returns false.
func (z *ZSet) Range(from, to int, fn func(member []byte, score float64) bool) {
	if z.large == nil {
		z.small.rangeUp(from, to, fn)
		return
	}
	for from < to {
		members, at := z.large.ranking.leaf(from)
		for ; at < len(members) && from < to; at, from = at+1, from+1 {
			if !fn(view(members[at].member), members[at].score) {
				return
			}
		}
	}
}

// RangeBack calls fn for the members of the ranks to-1..from, downwards, until it returns false.
func (z *ZSet) RangeBack(from, to int, fn func(member []byte, score float64) bool) {
	if z.large == nil {
		z.small.rangeDown(from, to, fn)
		return
	}
	for from < to {
		members, at := z.large.ranking.leaf(to - 1)
		for ; at >= 0 && from < to; at, to = at-1, to-1 {
			if !fn(view(members[at].member), members[at].score) {
				return
			}
		}
	}
}

// Scan visits members as Dict.Scan visits keys, but all of a small set at once.
func (z *ZSet) Scan(cursor uint64, count int, fn func(member []byte, score float64)) (next uint64) {
	if z.large == nil {
		z.small.rangeUp(0, z.small.count(), func(member []byte, score float64) bool {
			fn(member, score)
			return true
		})
		return 0
	}
	return scanDown(cursor, z.large.dense.Len(), count, func(pos int) {
		m := z.large.dense.At(pos)
		fn(view(m.member), m.score)
	})
}

// Search is a binary search for the first rank at which reached is true; it returns Len() if there
// is none. The ranks that it probes do not depend on the set's form, so all nodes get the same
// result even if reached is not monotonic.
func (z *ZSet) Search(reached func(member []byte, score float64) bool) (rank int) {
	return sort.Search(z.Len(), func(rank int) bool { return reached(z.At(rank)) })
}

// RankOf returns the first rank with a score >= score, or > score if above is set.
func (z *ZSet) RankOf(score float64, above bool) (rank int) {
	if z.large != nil {
		return z.large.ranking.rankOf(score, above)
	}
	z.small.rangeUp(0, z.small.count(), func(_ []byte, other float64) bool {
		if other > score || other == score && !above {
			return false
		}
		rank++
		return true
	})
	return rank
}

// Set sets a member's score and reports whether the member is new; a new one is copied. A score of
// -0 is stored as 0.
func (z *ZSet) Set(member []byte, score float64) (added bool) {
	if score == 0 {
		score = 0 // it may have been -0
	}
	if z.large == nil {
		if rank, _ := z.small.find(member); rank >= 0 {
			z.rescore(rank, score)
			return false
		}
		if !z.small.fits(member) {
			z.undo.whole(z, func() { z.outgrow(); z.large.insert(own(member), score) })
			return true
		}
		rank := z.small.insert(scored{lend(member), score})
		z.undo.note(z, changeInserted, rank, 0, "", "")
		return true
	}
	if pos := z.large.find(member); pos >= 0 {
		z.rescore(pos, score)
		return false
	}
	z.large.insert(own(member), score)
	z.undo.note(z, changeInserted, z.large.dense.Len()-1, 0, "", "")
	return true
}

// Remove takes a member out and reports whether it was there. member may be what At returned.
func (z *ZSet) Remove(member []byte) bool {
	pos := z.position(member)
	if pos >= 0 {
		z.removeAt(pos)
	}
	return pos >= 0
}

// RemoveRange takes out the members of the ranks from..to-1.
func (z *ZSet) RemoveRange(from, to int) {
	remove := func() {
		for range to - from {
			z.Remove(view(z.ranked(from).member))
		}
	}
	const few = 8 // undo notes are cheaper than a clone if at most 1/few of the set is removed
	switch n := to - from; {
	case z.RebuildsToRemove(n):
		z.undo.whole(z, func() { z.large = z.without(from, to) })
	case z.large == nil || n <= max(chunkMax, z.Len()/few):
		remove()
	default:
		z.undo.whole(z, remove)
	}
}

// RebuildsToRemove reports whether RemoveRange of n members copies the others instead. That leaves
// them in another order, so the threshold can change only with a level.
func (z *ZSet) RebuildsToRemove(n int) bool {
	const many = 3 // to copy the others is cheaper if more than 1/many is removed
	return z.large != nil && n > max(chunkMax, z.Len()/many)
}

// ReplaceWith gives the set the members of another one, which must not be used afterwards.
func (z *ZSet) ReplaceWith(other *ZSet) {
	z.undo.whole(z, func() { z.small, z.large = other.small, other.large })
}

// without returns a large set's members but those of the ranks from..to-1. None moves up in the
// array, so a scan that is under way misses none.
func (z *ZSet) without(from, to int) *largeZSet {
	rest := &largeZSet{ranking: newRanking()}
	first, last := z.ranked(from), z.ranked(to-1)
	left := z.Len() - (to - from)
	z.large.dense.Pages(func(members []scored) bool {
		for _, m := range members {
			if m.compare(first) < 0 || m.compare(last) > 0 {
				dense.Append(&rest.dense, &rest.index, m, rest.nameAt)
				rest.bytes += int64(len(m.member))
			}
		}
		return rest.dense.Len() < left
	})
	rank := func(member []byte, score float64) bool {
		rest.ranking.insert(scored{lend(member), score}) // a large set's members never change
		return true
	}
	z.Range(0, from, rank)
	z.Range(to, z.Len(), rank)
	return rest
}

// The methods below address members by position: the index in the dense array of a large set, or
// the rank in a small one. Undo notes do too; their size field holds the bits of the former score.

func (z *ZSet) position(member []byte) (pos int) {
	if z.large != nil {
		return z.large.find(member)
	}
	pos, _ = z.small.find(member)
	return pos
}

// rescore changes the score of the member at a position.
func (z *ZSet) rescore(pos int, score float64) {
	var old float64
	if z.large != nil {
		old = z.large.rescore(pos, score)
	} else {
		old, pos = z.small.rescore(pos, score)
	}
	z.undo.note(z, changeReplaced, pos, math.Float64bits(old), "", "")
}

func (z *ZSet) removeAt(pos int) {
	if z.large != nil {
		m := z.large.remove(pos)
		z.undo.note(z, changeRemoved, pos, math.Float64bits(m.score), m.member, "")
		return
	}
	m := z.small.at(pos)
	member := z.undo.keep(view(m.member))
	z.small.remove(pos)
	z.undo.note(z, changeRemoved, pos, math.Float64bits(m.score), member, "")
}

func (z *ZSet) takeBack(c *valueChange) {
	pos, score := int(c.pos), math.Float64frombits(c.size)
	switch {
	case c.kind == changeWhole:
		old := z.undo.rare.copies[pos].(*ZSet)
		z.small, z.large = old.small, old.large
	case c.kind == changeInserted:
		z.removeAt(pos)
	case c.kind == changeReplaced:
		z.rescore(pos, score)
	case z.large != nil:
		z.large.reinsert(pos, scored{c.a, score})
	default:
		z.small.insert(scored{c.a, score})
	}
}

func (z *ZSet) Kind() Kind { return KindZSet }

// Clone copies a small set, and shares pages and nodes of a large one until one of the two writes.
func (z *ZSet) Clone() Value {
	if l := z.large; l != nil {
		c := &largeZSet{l.dense.Clone(), l.index.Clone(), l.ranking.clone(), l.bytes}
		return &ZSet{large: c}
	}
	c := NewZSet()
	c.small.set(slices.Clone(z.small.bytes()), z.small.count())
	return c
}

func (z *ZSet) Size() int64 {
	const (
		header = 32
		member = 24 + 32 // in the dense array and in the ranking, without its bytes
	)
	if z.large == nil {
		return header + int64(z.small.len)
	}
	n := z.large.dense.Len()
	return header + containerSize + z.large.bytes + int64(n)*member + dense.IndexBytes(n)
}

func (z *ZSet) Encoding() string {
	if z.large != nil {
		return "skiplist"
	}
	return "listpack"
}

// Sticky reports whether the set has outgrown Redis' listpack.
func (z *ZSet) Sticky() bool { return z.large != nil }

// SetSticky gives the set the form of one that has outgrown the listpack. It is called before the
// first member is there, since it does not keep the order of elements.
func (z *ZSet) SetSticky() {
	if z.large == nil {
		z.outgrow()
	}
}

// outgrow makes a large set of a small one.
func (z *ZSet) outgrow() {
	large := &largeZSet{ranking: newRanking()}
	z.Range(0, z.Len(), func(member []byte, score float64) bool {
		large.insert(string(member), score)
		return true
	})
	z.small, z.large = memberBlock{}, large
}

// largeZSet is a sorted set that has outgrown a memberBlock. Its members stand in an array, in the
// order that is part of the state, and by their scores in a ranking.
type largeZSet struct {
	dense   dense.Array[scored]
	index   dense.Index
	ranking ranking
	bytes   int64 // of all members
}

func (l *largeZSet) find(member []byte) int {
	return dense.Find(&l.dense, &l.index, member, func(e *scored) string { return e.member })
}

// insert adds a member that is not there yet.
func (l *largeZSet) insert(member string, score float64) {
	m := scored{member, score}
	dense.Append(&l.dense, &l.index, m, l.nameAt)
	l.ranking.insert(m)
	l.bytes += int64(len(member))
}

func (l *largeZSet) remove(pos int) scored {
	m := *l.dense.At(pos)
	dense.Remove(&l.dense, &l.index, pos, l.nameAt)
	l.ranking.remove(m)
	l.bytes -= int64(len(m.member))
	return m
}

// reinsert puts a member back to the position from which remove took it.
func (l *largeZSet) reinsert(pos int, m scored) {
	dense.Reinsert(&l.dense, &l.index, pos, m, l.nameAt)
	l.ranking.insert(m)
	l.bytes += int64(len(m.member))
}

// rescore changes the score of the member at a position and returns what it was.
func (l *largeZSet) rescore(pos int, score float64) (old float64) {
	m, _ := l.dense.Own(pos)
	l.ranking.remove(*m)
	old, m.score = m.score, score
	l.ranking.insert(*m)
	return old
}

func (l *largeZSet) nameAt(pos int) string { return l.dense.At(pos).member }
