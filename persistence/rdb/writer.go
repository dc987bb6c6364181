package rdb

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math"
)

// Writer writes a dump file: Header, any number of Aux, SelectDB, ResizeDB,
// then the keys, then Footer. A key is begun with its number of elements, which
// must follow at once.
//
// The first error of the underlying writer sticks: what is called after it does
// nothing, and Footer returns it. Calls in a wrong order are bugs, and panic.
type Writer struct {
	w    io.Writer
	buf  []byte
	crc  uint64
	n    int64 // bytes handed to w
	kind Kind  // of the present key
	left int64 // elements of the present key that must still follow
	err  error
}

// noExpire stands for the time of a field that does not expire.
const noExpire = -1

const writeBufferBytes = 64 << 10

// NewWriter returns a Writer to w, which it buffers.
func NewWriter(w io.Writer) *Writer { return newWriter(w, writeBufferBytes) }

func newWriter(w io.Writer, buffer int) *Writer {
	return &Writer{w: w, buf: make([]byte, 0, buffer)}
}

// Header begins the file. version must be VersionValkey if the file will contain a TimedHash.
func (w *Writer) Header(version int) {
	magic := magicRedis
	if version >= VersionValkey {
		magic = magicValkey
	}
	w.bytes(fmt.Appendf(nil, "%s%0*d", magic, headerBytes-len(magic), version))
}

// SetVersion changes the version of a finished file of some size, for a writer that learns only at
// the end that it has a TimedHash. The file has no checksum afterwards.
func SetVersion(file io.WriterAt, size int64, version int) error {
	w := NewWriter(io.NewOffsetWriter(file, 0))
	w.Header(version)
	w.flush()
	_, err := file.WriteAt(make([]byte, checksumBytes), size-checksumBytes)
	return cmp.Or(w.err, err)
}

// Aux writes an auxiliary field.
func (w *Writer) Aux(name string, value []byte) {
	w.op(opAux)
	w.string([]byte(name))
	w.string(value)
}

// SelectDB says which database the next keys are in.
func (w *Writer) SelectDB(n int) {
	w.op(opSelectDB)
	w.length(uint64(n))
}

// ResizeDB writes how many keys there are, and how many of them expire.
func (w *Writer) ResizeDB(keys, expires int) {
	w.op(opResizeDB)
	w.length(uint64(keys))
	w.length(uint64(expires))
}

// Expire gives the next key a time to expire, in Unix milliseconds.
func (w *Writer) Expire(ms int64) {
	w.op(opExpireMs)
	w.fixed(uint64(ms))
}

// Element writes the next element of the key.
func (w *Writer) Element(e Element) {
	if w.left == 0 {
		panic("rdb: more elements than the key was begun with")
	}
	w.left--
	if w.kind == Stream {
		w.streamPart(e)
		return
	}
	w.string(e.A)
	switch w.kind {
	case Hash:
		w.string(e.B)
	case TimedHash:
		w.string(e.B)
		w.fixed(uint64(cmp.Or(e.Expire, noExpire)))
	case ZSet:
		w.fixed(math.Float64bits(e.Score))
	}
}

// Footer ends the file and returns the first error of all.
func (w *Writer) Footer() error {
	w.op(opEOF)
	w.flush()
	w.fixed(w.crc)
	w.flush()
	return w.err
}

// Err returns the first error so far, so that the caller can stop writing a large file early.
func (w *Writer) Err() error { return w.err }

// Written returns how many bytes the underlying writer was given.
func (w *Writer) Written() int64 { return w.n }

// Begin begins a key of n elements, which follow by Element. There are no empty
// collections, as in Redis, and a string is one element.
func (w *Writer) Begin(k Kind, key []byte, n int) { w.begin(k, key, n, true) }

// begin writes the head of a value, with or without a key.
func (w *Writer) begin(k Kind, key []byte, n int, named bool) {
	if n <= 0 || k == String && n != 1 {
		panic(fmt.Sprintf("rdb: %s of %d elements", k, n))
	}
	w.op(typeOf(k))
	if named {
		w.string(key)
	}
	if k != String && k != Stream { // a stream's parts include their own counts
		w.length(uint64(n))
	}
	w.kind, w.left = k, int64(n)
}

// typeOf returns the type of value that a kind is written as: the plain one.
func typeOf(k Kind) byte {
	switch k {
	case String:
		return typeString
	case List:
		return typeList
	case Set:
		return typeSet
	case Hash:
		return typeHash
	case TimedHash:
		return typeHashTimed
	case ZSet:
		return typeZSet
	case Stream:
		return typeStream2
	}
	panic(fmt.Sprintf("rdb: kind %d", k))
}

// op writes an opcode or a type.
func (w *Writer) op(b byte) {
	if w.left != 0 {
		panic(fmt.Sprintf("rdb: key ends %d elements early", w.left))
	}
	w.makeRoom(1)
	w.buf = append(w.buf, b)
}

func (w *Writer) length(n uint64) {
	w.makeRoom(9)
	w.buf = appendLength(w.buf, n)
}

func appendLength(b []byte, n uint64) []byte {
	switch {
	case n < 1<<6:
		return append(b, byte(n))
	case n < 1<<14:
		return append(b, 1<<6|byte(n>>8), byte(n))
	case n <= math.MaxUint32:
		return binary.BigEndian.AppendUint32(append(b, length32), uint32(n))
	}
	return binary.BigEndian.AppendUint64(append(b, length64), n)
}

func (w *Writer) fixed(n uint64) {
	w.makeRoom(8)
	w.buf = binary.LittleEndian.AppendUint64(w.buf, n)
}

func (w *Writer) string(b []byte) {
	w.length(uint64(len(b)))
	w.bytes(b)
}

func (w *Writer) bytes(b []byte) {
	for len(b) > 0 {
		w.makeRoom(1)
		n := copy(w.buf[len(w.buf):cap(w.buf)], b)
		w.buf = w.buf[:len(w.buf)+n]
		b = b[n:]
	}
}

// makeRoom makes sure that n bytes fit into the buffer.
func (w *Writer) makeRoom(n int) {
	if cap(w.buf)-len(w.buf) < n {
		w.flush()
	}
}

func (w *Writer) flush() {
	if w.err == nil && len(w.buf) > 0 {
		var n int
		n, w.err = w.w.Write(w.buf)
		w.n += int64(n)
		w.crc = updateCRC(w.crc, w.buf)
	}
	w.buf = w.buf[:0]
}
