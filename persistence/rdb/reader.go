package rdb

import (
	"bytes"
	"errors"
	"io"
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
	// Reset drops those of a value that the handler will not get.
	Overflow interface {
		io.Writer
		Reset()
	}
	// Skip, if set, is told of each key of a type that Redoubt lacks, and the reading goes on.
	// Otherwise such a key is an ErrUnsupported.
	Skip func(Lacking) error
	// Elements, if set, receives the elements of each collection before the handler of ReadRaw gets
	// its key. It may also see values that the handler does not get.
	Elements Handler
	// For is the server that ReadRaw makes payloads for.
	For Server

	frozen bool   // it reads a payload as the second level does, to which nothing may be added
	mends  bool   // it reads a foreign file, and corrects what Redis' own loader overlooks
	mended bool   // it has done so in the value at hand
	lacks  string // the type of the value at hand, if that turns out to be one that we lack

	templates map[int64][][]byte // the fields of hashes, by id
	fields    [][]byte           // of the template at hand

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
	fieldsMs int64 // the same, of those that do; 0: none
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
	r.h, r.mends = h, r.Skip != nil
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
		r.expireMs = r.expiry(int64(ms))
		return true, err
	case opExpireSecond:
		s, err := r.src.uint32()
		r.expireMs = r.expiry(int64(int32(s)) * 1000)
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
	if op >= firstOpcode {
		return true, r.dialectRecord(op)
	}
	return true, r.key(op)
}

// expiry returns a key's ExpireMs for a time in the file, where -1 means never, and 0 long ago.
func (r *Reader) expiry(ms int64) int64 {
	switch {
	case !r.mends || ms > 0:
		return ms
	case ms == noExpire:
		return 0
	}
	return 1
}

// isNewerRedis reports whether the version is one of Redis since Valkey went its own way.
func (r *Reader) isNewerRedis() bool {
	return r.version > versionCommon && r.version < VersionValkey
}

// dialectRecord reads a record whose opcode means one thing to Redis, and another to Valkey.
func (r *Reader) dialectRecord(op byte) error {
	switch redis := r.isNewerRedis(); {
	case r.version <= versionCommon:
		return corrupt("type %d", op)
	case redis && op == opNoEvict:
		return nil
	case redis && op == opTemplate:
		return r.template()
	case redis && op == opKeyMeta:
		return r.skipKeyMeta()
	case op == opKeyMeta:
		return r.skipSlotImport()
	case op == opTemplate:
		return unsupported("a command amid the keys, which only a replica of Valkey is sent")
	}
	return unsupported("record %d of version %d", op, r.version)
}

func (r *Reader) skipCounts(n int) error {
	for range n {
		if _, err := r.src.count(); err != nil {
			return err
		}
	}
	return nil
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
