package keyspace

import (
	"fmt"
	"unsafe"

	"github.com/redoubtdb/redoubt/resp/long"
)

// Kind is the type of a value as TYPE reports it. The numbers are part of the state digest.
type Kind uint8

const (
	KindString Kind = 1
	KindList   Kind = 2
	KindSet    Kind = 3
	KindZSet   Kind = 4
	KindHash   Kind = 5
	KindStream Kind = 6
)

// String returns the name TYPE replies with.
func (k Kind) String() string {
	switch k {
	case KindString:
		return "string"
	case KindList:
		return "list"
	case KindSet:
		return "set"
	case KindZSet:
		return "zset"
	case KindHash:
		return "hash"
	case KindStream:
		return "stream"
	}
	return "none"
}

// Value is what a key holds.
//
// Every type must follow these rules, and those of undoLog: Clone returns a value that later
// changes of the original cannot reach (elements, being immutable, may be shared); Size and
// Encoding depend on the content and on flags that a snapshot carries, never on spare capacity;
// elements are copied in.
type Value interface {
	Kind() Kind
	Clone() Value
	Size() int64      // approximate bytes in memory, without the key
	Encoding() string // as OBJECT ENCODING prints it
	elements

	noteIn(log *undoLog)     // from now on changes are noted there; see undoLog
	takeBack(c *valueChange) // undoes a change that the value noted
}

// Sticky is implemented by values whose encoding depends on their history: once a hash has outgrown
// the compact form, Redis never converts it back. The flag is part of the state and of snapshots.
// When rebuilding a value from elements, set the flag first: their order may depend on it.
type Sticky interface {
	Sticky() bool
	SetSticky()
}

// view returns a string's bytes without copying. The caller must not write to them.
func view(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// lend returns b as a string without copying. b must not change while the string is in use.
func lend(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// own returns a copy of b, which may be very long.
func own(b []byte) string {
	if len(b) < long.MinBytes {
		return string(b)
	}
	return lend(long.Append(nil, b))
}

// isInt reports whether b is the canonical decimal form of an int64.
func isInt(b []byte) bool {
	const maxDigits = 19
	digits := b
	if len(digits) > 0 && digits[0] == '-' {
		digits = digits[1:]
	}
	switch {
	case len(digits) == 0 || len(digits) > maxDigits:
		return false
	case digits[0] == '0':
		return len(b) == 1
	}
	for _, c := range digits {
		if c < '0' || c > '9' {
			return false
		}
	}
	return len(digits) < maxDigits || fitsInt64(digits, len(b) > len(digits))
}

// fitsInt64 compares nineteen digits with the largest magnitude an int64 has.
func fitsInt64(digits []byte, negative bool) bool {
	limit := "9223372036854775807"
	if negative {
		limit = "9223372036854775808"
	}
	return lend(digits) <= limit
}

// A value goes to other places as a sequence of elements: into snapshots and the payload of DUMP,
// into the digest by which members compare their states, and in pieces to another group. This is
// the one way of looking into a value whatever its type. A new type needs these methods and a case
// in NewValue. It also needs cases wherever Redis has a format for each type, such as in
// persistence/rdb, DEBUG DIGEST and redoubt-cluster's import: search for ZSet to find them.

// Element is a part of a value: a string's content, a list's element, a set's member, a hash's
// field, its value and when it expires (ms, 0 never), a sorted set's member and its score, a part
// of a stream (see layout.StreamPart).
type Element struct {
	A, B   []byte
	Score  float64
	Expire int64
}

// elements is what every Value can do with its elements.
type elements interface {
	// Count returns the number of elements, 1 for a string.
	Count() int
	// Elements calls fn for the elements from to to-1, in the order that is part of the state,
	// until it returns false. What they hold must not be written to.
	Elements(from, to int, fn func(e Element) bool)
	// Take appends a copy of an element, as Elements gave it. It returns false for a duplicate or
	// invalid element.
	Take(e Element) bool
}

// NewValue returns an empty value to Take elements.
func NewValue(k Kind) (Value, error) {
	switch k {
	case KindString:
		return NewString(nil), nil
	case KindList:
		return NewList(), nil
	case KindSet:
		return NewSet(), nil
	case KindZSet:
		return NewZSet(), nil
	case KindHash:
		return NewHash(), nil
	case KindStream:
		return NewStream(), nil
	}
	return nil, fmt.Errorf("keyspace: there is no %s yet", k)
}

func (s *String) Count() int { return 1 }

func (s *String) Elements(from, to int, fn func(e Element) bool) {
	if from < to {
		fn(Element{A: s.Bytes()})
	}
}

func (s *String) Take(e Element) bool {
	fresh := s.Len() == 0
	s.Set(long.Append(nil, e.A))
	return fresh
}

func (l *List) Count() int { return l.Len() }

func (l *List) Elements(from, to int, fn func(e Element) bool) {
	l.Range(from, to-1, func(_ int, e []byte) bool { return fn(Element{A: e}) })
}

func (l *List) Take(e Element) bool {
	l.PushBack(e.A)
	return true
}

func (s *Set) Count() int { return s.Len() }

func (s *Set) Elements(from, to int, fn func(e Element) bool) {
	s.rangeOver(from, to, func(m []byte) bool { return fn(Element{A: m}) })
}

func (s *Set) Take(e Element) bool { return s.Add(e.A) }

func (h *Hash) Count() int { return h.Len() }

func (h *Hash) Elements(from, to int, fn func(e Element) bool) {
	h.rangeOver(from, to, func(field, value []byte) bool {
		return fn(Element{A: field, B: value, Expire: h.ExpireAt(field)})
	})
}

func (h *Hash) Take(e Element) bool {
	fresh := h.Set(e.A, e.B)
	if e.Expire != 0 {
		h.SetExpire(e.A, e.Expire)
	}
	return fresh
}

func (z *ZSet) Count() int { return z.Len() }

func (z *ZSet) Elements(from, to int, fn func(e Element) bool) {
	if z.large == nil {
		z.small.rangeUp(from, to, func(member []byte, score float64) bool {
			return fn(Element{A: member, Score: score})
		})
		return
	}
	for ; from < to; from++ {
		if m := z.large.dense.At(from); !fn(Element{A: view(m.member), Score: m.score}) {
			return
		}
	}
}

func (z *ZSet) Take(e Element) bool { return z.position(e.A) < 0 && z.Set(e.A, e.Score) }
