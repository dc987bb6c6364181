package rdb

import (
	"bytes"
	"errors"
	"io"
	"strconv"
)

// Handler receives the contents of a file, in order. Slices are valid until the method returns. An
// error ends Read, which returns it as it is.
type Handler interface {
	// Aux receives an auxiliary field.
	Aux(name, value []byte) error
	// ResizeDB receives how many keys a database has, and how many expire. Both are only hints.
	ResizeDB(db int, keys, expires int64) error
	// BeginKey starts a key. Its elements follow, then EndKey.
	BeginKey(k Key) error
	// Element receives one element of the key.
	Element(e Element) error
	// EndKey is called when the key is complete.
	EndKey() error
}

// Key is the head of a key.
type Key struct {
	DB       int
	Kind     Kind
	Name     []byte
	ExpireMs int64 // Unix time; 0: it does not expire
	Len      int64 // elements announced, 0 if the file does not say: a hint
}

// Element is a part of a key's value: a string's value, a list's element, a
// set's member, a hash's field and value, a sorted set's member and score, a
// part of a stream (see layout.StreamPart).
type Element struct {
	A      []byte  // string: the value; hash: the field; else the element
	B      []byte  // hash: the value; stream: which part, and its numbers
	Score  float64 // sorted set
	Expire int64   // hash: when the field expires, in Unix milliseconds; 0: never
}

// Reader reads a dump file.
type Reader struct {
	// Overflow, if set, receives the bytes of each value that exceeds the limit of ReadRaw, before
	// the handler gets its key. For ReadElements they are a file with the value at Offset 0.
	Overflow io.Writer

	head bool // other data follow the file
	src  *source
	h    Handler
	raw  *rawReader // set by ReadRaw only

	version  int
	db       int
	expireMs int64 // of the next key
	usage    Usage // of the next key
	elements int64 // of the key at hand
	expanded int64 // bytes of those elements
	lastMs   int64 // when the last of them expires
	longest  int64 // the longest string allowed, in bytes

	name, a, b, blob, packed []byte // kept from key to key
	digits                   [2][20]byte
}

// NewReader returns a Reader of r, which it buffers: it may take more from r
// than the file.
func NewReader(r io.Reader) *Reader {
	return &Reader{src: newSource(r), usage: unknownUsage(), longest: maxStringBytes}
}

// NewHeadReader is NewReader for a file that other data follow, as on a replication link or in an
// append-only file. It waits for no byte beyond the file.
func NewHeadReader(r io.Reader) *Reader {
	reader := NewReader(r)
	reader.head = true
	return reader
}

// Rest returns what follows the file, once that is read.
func (r *Reader) Rest() io.Reader {
	return io.MultiReader(bytes.NewReader(r.src.buf[r.src.pos:r.src.end]), r.src.r)
}

// Read reads the file to its end and passes its contents to h. A problem with the file is returned
// as an *Error; h has then seen part of the file, possibly including damaged data.
func (r *Reader) Read(h Handler) error {
	r.h = h
	return r.read()
}

func (r *Reader) read() error {
	if err := r.header(); err != nil {
		return r.located(err)
	}
	for {
		more, err := r.record()
		if err != nil {
			return r.located(err)
		}
		if !more {
			break
		}
	}
	if r.version < firstVersionWithChecksum {
		return nil
	}
	return r.located(r.footer())
}

// Offset returns how many bytes of the file were read.
func (r *Reader) Offset() int64 { return r.src.offset() }

const firstVersionWithChecksum = 5

// located adds the offset to errors about the file.
func (r *Reader) located(err error) error {
	var h *handlerError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &h):
		return h.err
	}
	return &Error{r.src.offset(), err}
}

// handlerError marks an error of the Handler on its way up.
type handlerError struct{ err error }

func (e *handlerError) Error() string { return e.err.Error() }

func fromHandler(err error) error {
	if err == nil {
		return nil
	}
	return &handlerError{err}
}

func (r *Reader) header() error {
	b, err := r.src.take(headerBytes)
	if err != nil {
		return err
	}
	oldest, newest := 1, newestVersion
	digits, ok := bytes.CutPrefix(b, []byte(magicRedis))
	if !ok {
		oldest, newest = VersionValkey, VersionValkey
		if digits, ok = bytes.CutPrefix(b, []byte(magicValkey)); !ok {
			return corrupt("no dump file: it begins with %q", b)
		}
	}
	r.version, err = strconv.Atoi(string(digits))
	if err != nil || r.version < oldest {
		return corrupt("version %q", digits)
	}
	if r.version > newest {
		return unsupported("version %d", r.version)
	}
	return nil
}

// footer compares the checksum. Zero means that the writer made none.
func (r *Reader) footer() error {
	want := r.src.checksum()
	got, err := r.src.uint64()
	if err != nil {
		return err
	}
	if got != 0 && got != want {
		return ErrChecksum
	}
	return nil
}

// record reads an opcode and what belongs to it; more is false at the end.
func (r *Reader) record() (more bool, err error) {
	op, err := r.src.byte()
	if err != nil {
		return false, err
	}
	switch op {
	case opEOF:
		return false, nil
	case opSelectDB:
		n, err := r.src.count()
		r.db = int(n)
		return true, err
	case opResizeDB:
		return true, r.resize()
	case opAux:
		return true, r.aux()
	case opExpireMs:
		ms, err := r.src.uint64()
		r.expireMs = int64(ms)
		return true, err
	case opExpireSecond:
		s, err := r.src.uint32()
		r.expireMs = int64(int32(s)) * 1000
		return true, err
	case opFreq:
		n, err := r.src.byte()
		r.usage.Frequency = int(n)
		return true, err
	case opIdle:
		n, err := r.src.count()
		r.usage.Idle = n
		return true, err
	case opSlotInfo: // a slot, its keys, and how many of them expire
		return true, r.skipCounts(3)
	case opFunction2:
		return true, r.function()
	case opFunction:
		return false, unsupported("function library of a release candidate of Redis 7.0")
	case opModuleAux:
		return true, r.skipModuleAux()
	}
	return true, r.key(op)
}

func (r *Reader) skipCounts(n int) error {
	for range n {
		if _, err := r.src.count(); err != nil {
			return err
		}
	}
	return nil
}

// skipModuleAux skips what a module keeps besides keys: its id, and parts.
func (r *Reader) skipModuleAux() error {
	if _, _, err := r.src.length(); err != nil {
		return err
	}
	for {
		part, err := r.src.count()
		if err != nil || part == moduleEnd {
			return err
		}
		switch part {
		case moduleSigned, moduleUnsigned:
			_, _, err = r.src.length()
		case moduleFloat:
			_, err = r.src.uint32()
		case moduleDouble:
			_, err = r.src.uint64()
		case moduleString:
			r.blob, err = r.string(r.blob)
		default:
			err = corrupt("part %d of a module's data", part)
		}
		if err != nil {
			return err
		}
	}
}

func (r *Reader) resize() error {
	keys, err := r.src.count()
	if err != nil {
		return err
	}
	expires, err := r.src.count()
	if err != nil {
		return err
	}
	return fromHandler(r.h.ResizeDB(r.db, keys, expires))
}

func (r *Reader) aux() (err error) {
	if r.name, err = r.string(r.name); err != nil {
		return err
	}
	if r.a, err = r.string(r.a); err != nil {
		return err
	}
	if r.raw != nil && string(r.name) == "aof-base" {
		r.raw.aofBase = string(r.a) == "1"
	}
	return fromHandler(r.h.Aux(r.name, r.a))
}
