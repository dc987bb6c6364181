package rdb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/redoubtdb/redoubt/persistence/layout"
)

const idBytes = 16

// The form of streams that Redis 7.0 loads has no place for the active times of consumers. So each
// follows the value as an auxiliary field, which Redis skips in a file, and does not look at in a
// payload. Reader takes these fields as a part of the value. They hold the time, the position of
// the group and the consumer's name.
const (
	auxActive  = "redoubt-active"
	activeHead = "\xfa\x0e" + auxActive // opAux, and the name's length
)

// IsOwnStream reports whether a payload has a stream in the form that Dump gives it.
func IsOwnStream(payload []byte) bool { return len(payload) > 0 && payload[0] == typeStream2 }

// streamPart writes a part of a stream.
func (w *Writer) streamPart(e Element) {
	part, n, count, _ := layout.ReadPart(e.B)
	switch part {
	case layout.StreamNode:
		w.length(idBytes)
		w.id(n[0], n[1])
		w.string(e.A)
	case layout.StreamPending:
		w.id(n[0], n[1])
		w.fixed(n[2])
		w.length(n[3])
	case layout.StreamConsumer:
		w.string(e.A)
		w.fixed(n[0])
		w.length(n[1])
	case layout.StreamOwned:
		w.id(n[0], n[1])
	case layout.StreamActive:
		w.bytes([]byte(activeHead))
		w.length(uint64(idBytes + len(e.A)))
		w.id(n[0], n[1])
		w.bytes(e.A)
	case layout.StreamNodes, layout.StreamHead, layout.StreamGroup, layout.StreamConsumers:
		if part == layout.StreamGroup {
			w.string(e.A)
		}
		for _, number := range n[:count] {
			w.length(number)
		}
	default:
		panic(fmt.Sprintf("rdb: part %d of a stream", part))
	}
}

func (w *Writer) id(ms, seq uint64) {
	w.makeRoom(idBytes)
	w.buf = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(w.buf, ms), seq)
}

// stream reads a stream.
func (r *Reader) stream(k Key, valueType byte) error {
	if err := fromHandler(r.h.BeginKey(k)); err != nil {
		return err
	}
	s := streamReader{Reader: r, valueType: valueType}
	s.times(s.count(layout.StreamNodes), s.node)
	var head [layout.StreamNumbers]uint64
	for i := range head {
		if newer := i >= 3 && i < layout.StreamNumbers-1; !newer || valueType != typeStream {
			head[i] = s.length()
		}
	}
	if r.mends && head[0] != s.live { // Redis 5.0 could count wrongly, and no loader minds
		head[0], r.mended = s.live, true
	}
	s.emit(layout.StreamHead, nil, head[:]...)
	s.times(head[layout.StreamNumbers-1], s.group)
	if valueType >= typeStream4 {
		s.skipProducers()
	}
	for _, a := range s.active {
		s.emit(layout.StreamActive, []byte(a.name), a.at, a.group)
	}
	for valueType == typeStream2 && s.follows(activeHead) {
		s.activeField()
	}
	return s.err
}

// follows takes the next bytes if they are those of head.
func (s *streamReader) follows(head string) bool {
	if s.err != nil {
		return false
	}
	for i := range len(head) { // no further than needed: a replica's link may pause behind a file
		if err := s.src.need(i + 1); err != nil {
			if !errors.Is(err, ErrTruncated) {
				s.err = err
			}
			return false
		}
		if s.src.buf[s.src.pos+i] != head[i] {
			return false
		}
	}
	s.src.pos += len(head)
	return true
}

// activeField reads the value of an auxActive field.
func (s *streamReader) activeField() {
	s.fail(s.readText())
	if s.err == nil && len(s.a) < idBytes {
		s.err = corrupt("a consumer's active time has %d bytes", len(s.a))
	}
	if s.err == nil {
		at, group := binary.BigEndian.Uint64(s.a), binary.BigEndian.Uint64(s.a[8:])
		s.emit(layout.StreamActive, s.a[idBytes:], at, group)
	}
}

// skipProducers skips the state with which Redis 8.6 detects duplicate entries from producers.
func (s *streamReader) skipProducers() {
	s.length() // how long ids are remembered
	s.length() // how many ids are remembered
	s.times(s.length(), func() {
		s.fail(s.skipString())
		s.times(s.length(), func() {
			s.fail(s.skipString())
			s.length()
			s.length()
		})
	})
	s.length() // entries added
	s.length() // duplicates detected
}

// streamReader reads the parts of a stream and passes them to the Handler. After the first error it
// reads zeros.
type streamReader struct {
	*Reader
	valueType byte
	live      uint64 // entries, as the nodes so far say; counted only if the Reader mends
	err       error
	part      [layout.StreamPartBytes]byte

	groups uint64       // read so far
	active []activeTime // for the StreamActive parts
}

type activeTime struct {
	name      string
	at, group uint64
}

func (s *streamReader) node() {
	s.fail(s.readText())
	if s.err == nil && len(s.a) != idBytes {
		s.err = corrupt("a stream's node has an id of %d bytes", len(s.a))
	}
	if s.err != nil {
		return
	}
	ms, seq := binary.BigEndian.Uint64(s.a), binary.BigEndian.Uint64(s.a[8:])
	s.fail(s.readText())
	if s.mends && s.err == nil {
		s.countEntries()
	}
	s.emit(layout.StreamNode, padLengths(s.a), ms, seq)
}

// countEntries adds the first number of the node in s.a.
func (s *streamReader) countEntries() {
	list, err := newListpack(s.a)
	node := nodeReader{list, err}
	s.live += uint64(node.number())
	s.fail(node.err)
}

// skipGivenBack skips the ids of a group's pending entries that have no consumer.
func (s *streamReader) skipGivenBack() (n uint64) {
	if n = s.length(); n == 0 || s.err != nil {
		return 0
	}
	if s.lacks = givenBack; s.raw == nil { // the Handler has a part of the value already
		s.err = unsupported(givenBack)
	}
	s.times(n, func() { s.id() })
	return n
}

func (s *streamReader) group() {
	s.fail(s.readText())
	ms, seq := s.length(), s.length()
	read := uint64(math.MaxUint64 - 1)
	if s.valueType != typeStream {
		read = s.length()
	}
	pending := s.length()
	s.emit(layout.StreamGroup, s.a, ms, seq, read, pending)
	s.times(pending, func() {
		ms, seq := s.id()
		s.emit(layout.StreamPending, nil, ms, seq, s.fixed(), s.length())
	})
	s.times(s.count(layout.StreamConsumers), func() { pending -= s.consumer() })
	if s.valueType == typeStream5 {
		pending -= s.skipGivenBack()
	}
	if s.err == nil && pending != 0 {
		s.err = corrupt("pending entries of a stream without a consumer")
	}
	s.groups++
}

func (s *streamReader) consumer() (owned uint64) {
	s.fail(s.readText())
	seen := s.fixed()
	if s.valueType >= typeStream3 {
		if at := s.fixed(); at != seen && s.err == nil {
			s.active = append(s.active, activeTime{string(s.a), at, s.groups})
		}
	}
	owned = s.length()
	s.emit(layout.StreamConsumer, s.a, seen, owned)
	s.times(owned, func() {
		ms, seq := s.id()
		s.emit(layout.StreamOwned, nil, ms, seq)
	})
	return owned
}

// times reads n things, fewer if there is an error.
func (s *streamReader) times(n uint64, read func()) {
	for ; n > 0 && s.err == nil; n-- {
		read()
	}
}

func (s *streamReader) fail(err error) {
	if s.err == nil {
		s.err = err
	}
}

// readText reads a string into s.a.
func (s *streamReader) readText() (err error) {
	if s.err == nil {
		s.a, err = s.string(s.a)
	}
	return err
}

// count reads how many parts follow, and emits that number as a part.
func (s *streamReader) count(part layout.StreamPart) uint64 {
	n := s.length()
	s.emit(part, nil, n)
	return n
}

// length reads a number that is written as lengths are.
func (s *streamReader) length() (n uint64) {
	if s.err != nil {
		return 0
	}
	n, encoded, err := s.src.length()
	if s.err = err; err == nil && encoded {
		s.err = corrupt("not a number")
	}
	return n
}

func (s *streamReader) fixed() (n uint64) {
	if s.err == nil {
		n, s.err = s.src.uint64()
	}
	return n
}

func (s *streamReader) id() (ms, seq uint64) {
	if s.err != nil {
		return 0, 0
	}
	b, err := s.src.take(idBytes)
	if err != nil {
		s.err = err
		return 0, 0
	}
	return binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])
}

// emit passes a part to the Handler.
func (s *streamReader) emit(part layout.StreamPart, text []byte, numbers ...uint64) {
	if s.err != nil {
		return
	}
	b := layout.AppendPart(s.part[:0], part, numbers...)
	s.err = s.Reader.emit(Element{A: text, B: b})
}
