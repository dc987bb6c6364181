package rdb

import (
	"cmp"
	"encoding/hex"
	"errors"
	"io"
	"math"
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
	Payload []byte // as DUMP gives it; nil if it is too large, or Reader.For has no form for it
	Encoded []byte // as the file has it; nil if that exceeds the limit

	Elements int64 // how many a Handler would receive
	Expanded int64 // their bytes, without compression
	LastMs   int64 // when the key expires, or its last field; math.MaxInt64: never

	FieldsMs int64 // when the last of a hash's fields expires that do; 0: none does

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
	fields  [][]byte // of its template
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
	if r.mends = true; r.Elements != nil {
		r.h = r.Elements
	}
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
	r.src.beginCopy(append(raw.payload[:0], valueType), raw.limit, r.Overflow)
	if err := r.whole(k, valueType); err != nil {
		return err
	}
	payload, whole := r.src.endCopy()
	if err := r.src.copied.err; err != nil {
		return fromHandler(err)
	}
	if r.elements == 0 || r.lacks != "" {
		return r.leaveOut(v)
	}
	v.format = valueFormat{r.version, valueType, r.fields}
	v.Size = r.src.offset() - v.Offset
	v.Elements, v.Expanded, v.FieldsMs = r.elements, r.expanded, r.fieldsMs
	v.LastMs = min(r.lastMs, cmp.Or(k.ExpireMs, math.MaxInt64))
	if whole {
		v.Encoded = payload[1:]
		var err error
		if r.For.takes(v.format) && !r.mended {
			payload = seal(payload, r.For.version(v.format))
			v.Payload = payload
		} else if v.Payload, err = convert(v, r.For, raw.limit); err != nil {
			return err
		}
	}
	if cap(payload) <= maxKeptBytes {
		raw.payload = payload
	}
	return fromHandler(raw.h.Value(v))
}

// leaveOut ends a value that we lack, or an empty collection. Old versions of Redis could write
// those, and Redis skips them too.
func (r *Reader) leaveOut(v Value) error {
	if r.Overflow != nil {
		r.Overflow.Reset()
	}
	if r.lacks == "" {
		return nil
	}
	return r.lack(Lacking{v.DB, v.Name, r.lacks, v.Offset})
}

// ReadElements passes to h the elements of v, which ReadRaw has read from file.
func ReadElements(file io.ReaderAt, v Value, h Handler) error {
	return v.read(newSource(io.NewSectionReader(file, v.Offset, v.Size)), h)
}

func (v Value) read(src *source, h Handler) error {
	src.base = v.Offset
	r := &Reader{
		src: src, h: h, version: v.format.version, fields: v.format.fields,
		longest: maxStringBytes, mends: true,
	}
	return r.located(r.whole(v.Key, v.format.kind))
}

// nopHandler is a Handler that ignores everything.
type nopHandler struct{}

func (nopHandler) Aux(_, _ []byte) error            { return nil }
func (nopHandler) ResizeDB(_ int, _, _ int64) error { return nil }
func (nopHandler) BeginKey(Key) error               { return nil }
func (nopHandler) Element(Element) error            { return nil }
func (nopHandler) EndKey() error                    { return nil }
