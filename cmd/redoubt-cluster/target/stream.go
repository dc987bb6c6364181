package target

import (
	"errors"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/persistence/layout"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// streamBuilder builds a large stream with ordinary commands. These cannot restore the times when
// consumers were last seen.
//
// An entry stays pending when it is deleted, but XCLAIM makes only existing entries pending. So a
// placeholder stands for each deleted one until the groups are built.
type streamBuilder struct {
	*builder
	group    []byte
	consumer []byte
	pending  map[streamID]delivery // of the group

	needed []streamID // pending in any group, and not added yet; ascending
	inner  []streamID // placeholders behind the first entry
	setID  []any      // the last command
}

// streamID is the ms and the sequence number of an entry.
type streamID [2]uint64

func (a streamID) compare(b streamID) int { return slices.Compare(a[:], b[:]) }

func buildStream(b *builder) error {
	s := &streamBuilder{builder: b}
	if err := rdb.ReadElements(b.file, b.value, pendingIDs{s}); err != nil {
		return err
	}
	slices.SortFunc(s.needed, streamID.compare)
	s.needed = slices.Compact(s.needed)
	return rdb.ReadElements(b.file, b.value, s)
}

// pendingIDs is the first pass over a stream: the file has the groups after the entries.
type pendingIDs struct{ *streamBuilder }

func (pendingIDs) EndKey() error { return nil }

func (p pendingIDs) Element(e rdb.Element) error {
	if part, n, _, ok := layout.ReadPart(e.B); ok && part == layout.StreamPending {
		p.needed = append(p.needed, streamID{n[0], n[1]})
	}
	return nil
}

// delivery is what is known of a pending entry.
type delivery struct{ at, times uint64 }

var errStreamPart = errors.New("a part of the stream makes no sense")

// Element takes the next part of the stream.
func (s *streamBuilder) Element(e rdb.Element) error {
	part, n, _, ok := layout.ReadPart(e.B)
	if !ok {
		return errStreamPart
	}
	switch part {
	case layout.StreamNode:
		return rdb.StreamEntries(e, s.entry)
	case layout.StreamHead:
		if err := s.addPlaceholders(streamID{n[1], n[2]}, false); err != nil {
			return err
		}
		if n[7] == 0 { // Redis before 7.0 did not record the entries ever added
			n[7] = uint64(s.length)
		}
		setID := func(added uint64) []any {
			return []any{"XSETID", s.name, id(n[1], n[2]),
				"ENTRIESADDED", added, "MAXDELETEDID", id(n[5], n[6])}
		}
		s.setID = setID(n[7])
		return s.enqueue(setID(math.MaxInt64)...) // room for the placeholders
	case layout.StreamGroup:
		s.group, s.pending = slices.Clone(e.A), map[streamID]delivery{}
		words := []any{"XGROUP", "CREATE", s.name, s.group, id(n[0], n[1])}
		if read := int64(n[2]); read >= 0 {
			words = append(words, "ENTRIESREAD", read)
		}
		return s.enqueue(words...)
	case layout.StreamPending:
		s.pending[streamID{n[0], n[1]}] = delivery{n[2], n[3]}
	case layout.StreamConsumer:
		s.consumer = slices.Clone(e.A)
		return s.enqueue("XGROUP", "CREATECONSUMER", s.name, s.group, s.consumer)
	case layout.StreamOwned:
		d := s.pending[streamID{n[0], n[1]}]
		return s.enqueue("XCLAIM", s.name, s.group, s.consumer, 0, id(n[0], n[1]),
			"TIME", d.at, "RETRYCOUNT", d.times, "FORCE", "JUSTID")
	}
	return nil
}

func (s *streamBuilder) entry(e rdb.StreamEntry) error {
	if err := s.addPlaceholders(streamID{e.Ms, e.Seq}, true); err != nil {
		return err
	}
	s.length++
	words := []any{"XADD", s.name, id(e.Ms, e.Seq)}
	for _, text := range e.Pairs {
		words = append(words, text)
	}
	return s.enqueue(words...)
}

// addPlaceholders adds the needed ids up to last, but not last itself if that entry exists.
func (s *streamBuilder) addPlaceholders(last streamID, exists bool) error {
	for ; len(s.needed) > 0 && s.needed[0].compare(last) <= 0; s.needed = s.needed[1:] {
		p := s.needed[0]
		if p == last && exists {
			continue
		}
		if s.length > 0 {
			s.inner = append(s.inner, p)
		}
		if err := s.enqueue("XADD", s.name, id(p[0], p[1]), "", ""); err != nil {
			return err
		}
	}
	return nil
}

// EndKey removes the placeholders. The leading ones are trimmed: XDEL might raise the highest
// deleted id.
func (s *streamBuilder) EndKey() error {
	for _, p := range s.inner {
		if err := s.enqueue("XDEL", s.name, id(p[0], p[1])); err != nil {
			return err
		}
	}
	if err := s.enqueue("XTRIM", s.name, "MAXLEN", s.length); err != nil {
		return err
	}
	return s.enqueue(s.setID...)
}
