package main

import (
	"errors"
	"slices"

	"github.com/redoubtdb/redoubt/persistence/layout"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// streamBuilder builds a large stream with ordinary commands. These cannot restore the times when
// consumers were last seen, or pending entries that were deleted from the stream.
type streamBuilder struct {
	*builder
	group    []byte
	consumer []byte
	pending  map[[2]uint64]delivery // of the group
}

// delivery is what is known of a pending entry.
type delivery struct{ at, times uint64 }

var errStreamPart = errors.New("a part of the stream makes no sense")

// part takes the next part of the stream.
func (s *streamBuilder) part(e rdb.Element) error {
	part, n, _, ok := layout.ReadPart(e.B)
	if !ok {
		return errStreamPart
	}
	switch part {
	case layout.StreamNode:
		return rdb.StreamEntries(e, s.entry)
	case layout.StreamHead:
		if n[7] == 0 { // Redis before 7.0 did not record the entries ever added
			return s.enqueue("XSETID", s.name, id(n[1], n[2]))
		}
		return s.enqueue("XSETID", s.name, id(n[1], n[2]),
			"ENTRIESADDED", n[7], "MAXDELETEDID", id(n[5], n[6]))
	case layout.StreamGroup:
		s.group, s.pending = slices.Clone(e.A), map[[2]uint64]delivery{}
		words := []any{"XGROUP", "CREATE", s.name, s.group, id(n[0], n[1])}
		if read := int64(n[2]); read >= 0 {
			words = append(words, "ENTRIESREAD", read)
		}
		return s.enqueue(words...)
	case layout.StreamPending:
		s.pending[[2]uint64{n[0], n[1]}] = delivery{n[2], n[3]}
	case layout.StreamConsumer:
		s.consumer = slices.Clone(e.A)
		return s.enqueue("XGROUP", "CREATECONSUMER", s.name, s.group, s.consumer)
	case layout.StreamOwned:
		d := s.pending[[2]uint64{n[0], n[1]}]
		return s.enqueue("XCLAIM", s.name, s.group, s.consumer, 0, id(n[0], n[1]),
			"TIME", d.at, "RETRYCOUNT", d.times, "FORCE", "JUSTID")
	}
	return nil
}

func (s *streamBuilder) entry(e rdb.StreamEntry) error {
	s.length++
	words := []any{"XADD", s.name, id(e.Ms, e.Seq)}
	for _, text := range e.Pairs {
		words = append(words, text)
	}
	return s.enqueue(words...)
}
