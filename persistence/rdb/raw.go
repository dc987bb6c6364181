package rdb

import (
	"cmp"
	"encoding/hex"
	"errors"
	"io"
	"math"

	"github.com/redoubtdb/redoubt/resp/long"
)

// A program that loads keys from a file into a server need not decode values: a value's bytes in
// the file, with its type and a footer, are a RESTORE payload. ReadRaw yields that payload and the
// key's metadata. It still parses every element, to detect malformed values.

// RawHandler receives the contents of a file, in order. Slices are valid until the method returns.
// An error ends ReadRaw, which returns it as it is.
type RawHandler interface {
	// Function receives the code of a library of functions.
	Function(code []byte) error
	// Value receives a key and its value.
	Value(v Value) error
}

// Value is a key with all that belongs to it.
type Value struct {
	Key
	Usage
	Payload []byte // as DUMP gives it; nil if it exceeds the limit of ReadRaw
	Encoded []byte // as the file has it; nil if that exceeds the limit

	Elements int64 // how many a Handler would receive
	Expanded int64 // their bytes, without compression
	LastMs   int64 // when the key expires, or its last field; math.MaxInt64: never

	Offset int64 // of the value in the file
	Size   int64 // of the value in the file
	format valueFormat
}

// Usage is a key's LRU or LFU information. A file has at most one of the two.
type Usage struct {
	Idle      int64 // seconds since it was last used; -1: unknown
	Frequency int   // Redis' logarithmic counter; -1: unknown
}

func unknownUsage() Usage { return Usage{Idle: -1, Frequency: -1} }

// valueFormat is the file version and the type byte, which are needed to decode a value.
type valueFormat struct {
	version int
	kind    byte
}

// rawReader is the part of a Reader that gives whole values.
type rawReader struct {
	h       RawHandler
	limit   int
	payload []byte // kept from key to key
	aofBase bool   // Redis has marked the file as the beginning of an append-only file
}

// ReadRaw reads the file to its end and passes the keys to h. Payloads of values that take more
// than limit bytes are left out: ReadElements gives their elements. If more data belong to the file
// than its keys, that is an error after the last key.
func (r *Reader) ReadRaw(h RawHandler, limit int) error {
	r.h, r.raw = nopHandler{}, &rawReader{h: h, limit: limit}
	if err := r.read(); err != nil || r.head {
		return err
	}
	return r.located(r.checkEnd())
}

// eofMarkBytes is the length of the mark that ends a file on a replication link. redis-cli --rdb
// leaves it in what it writes to standard output.
const eofMarkBytes = 40

// checkEnd looks at what follows the file's last byte.
func (r *Reader) checkEnd() error {
	var rest []byte
	for len(rest) <= eofMarkBytes {
		b, err := r.src.byte()
		if errors.Is(err, ErrTruncated) {
			break
		}
		if err != nil {
			return err
		}
		rest = append(rest, b)
	}
	_, notHex := hex.DecodeString(string(rest))
	switch {
	case len(rest) == 0 && r.raw.aofBase, len(rest) > 0 && (rest[0] == '*' || rest[0] == '#'):
		return ErrAppendOnly
	case len(rest) == 0, len(rest) == eofMarkBytes && notHex == nil:
		return nil
	}
	return corrupt("more bytes follow the end of the file")
}

func (r *Reader) function() (err error) {
	if r.raw == nil {
		return unsupported("function library")
	}
	if r.a, err = r.string(r.a); err != nil {
		return err
	}
	return fromHandler(r.raw.h.Function(r.a))
}

func (r *Reader) rawKey(k Key, usage Usage, valueType byte) error {
	raw := r.raw
	v := Value{Key: k, Usage: usage, Offset: r.src.offset()}
	v.format = valueFormat{r.version, valueType}
	newer := valueType >= typeHashMeta
	var all collected
	if newer {
		all.limit, r.h = raw.limit, &all
	}
	r.src.beginCopy(append(raw.payload[:0], valueType), raw.limit, r.Overflow)
	if err := r.whole(k, valueType); err != nil {
		return err
	}
	r.h = nopHandler{}
	v.Size = r.src.offset() - v.Offset
	v.Elements, v.Expanded = r.elements, r.expanded
	v.LastMs = min(r.lastMs, cmp.Or(k.ExpireMs, math.MaxInt64))
	payload, whole := r.src.endCopy()
	if err := r.src.copied.err; err != nil {
		return fromHandler(err)
	}
	if whole {
		v.Encoded = payload[1:]
	}
	switch {
	case whole && newer && !all.over:
		v.Payload = all.dump(k.Kind)
	case whole && !newer:
		version := uint16(min(r.version, versionCommon))
		if valueType == typeHashTimed {
			version = VersionValkey
		}
		payload = seal(payload, version)
		v.Payload = payload
	}
	if cap(payload) <= maxKeptBytes {
		raw.payload = payload
	}
	return fromHandler(raw.h.Value(v))
}

// ReadElements passes to h the elements of v, which ReadRaw has read from file.
func ReadElements(file io.ReaderAt, v Value, h Handler) error {
	r := NewReader(io.NewSectionReader(file, v.Offset, v.Size))
	r.src.base, r.version, r.h = v.Offset, v.format.version, h
	return r.located(r.whole(v.Key, v.format.kind))
}

// collected gathers the elements of a value whose encoding is too new for RESTORE.
type collected struct {
	nopHandler
	elements []Element
	timed    bool // some of them expire
	limit    int  // how many more bytes may be gathered
	over     bool // the limit was exceeded
}

func (c *collected) Element(e Element) error {
	c.limit -= len(e.A) + len(e.B)
	if c.over = c.over || c.limit < 0; c.over {
		c.elements = nil
		return nil
	}
	c.timed = c.timed || e.Expire != 0
	e.A, e.B = long.Append(e.A[:0:0], e.A), long.Append(e.B[:0:0], e.B)
	c.elements = append(c.elements, e)
	return nil
}

// dump encodes the elements as a payload that RESTORE accepts.
func (c *collected) dump(k Kind) []byte {
	if c.timed {
		k = TimedHash
	}
	return Dump(k, len(c.elements), func(put func(Element)) {
		for _, e := range c.elements {
			put(e)
		}
	})
}

// nopHandler is a Handler that ignores everything.
type nopHandler struct{}

func (nopHandler) Aux(_, _ []byte) error            { return nil }
func (nopHandler) ResizeDB(_ int, _, _ int64) error { return nil }
func (nopHandler) BeginKey(Key) error               { return nil }
func (nopHandler) Element(Element) error            { return nil }
func (nopHandler) EndKey() error                    { return nil }
