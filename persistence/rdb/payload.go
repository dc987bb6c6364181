package rdb

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// A payload is one value by itself, as DUMP gives it and RESTORE takes it:
//
//	type value version(2 bytes) crc64(8 bytes, of all before it)
//
// both numbers little-endian.
const payloadFooterBytes = 2 + 8

// payloadBufferBytes is the buffer of a Writer that makes a payload: most are small.
const payloadBufferBytes = 512

// versionCommon is the newest version that Redis and Valkey have in common: that of Redis 7.2.
const versionCommon = 11

// ErrPayload is returned for a payload whose version is too new or whose checksum is wrong.
var ErrPayload = errors.New("rdb: version or checksum of a payload are wrong")

// Dump returns the payload of a value of n elements. each gives all of them to put, in order.
func Dump(k Kind, n int, each func(put func(e Element))) []byte {
	var out bytes.Buffer
	w := newWriter(&out, payloadBufferBytes)
	w.begin(k, nil, n, false)
	each(w.Element)
	w.flush()
	version := uint16(Version)
	if k == TimedHash {
		version = VersionValkey
	}
	return seal(out.Bytes(), version)
}

// seal ends a payload.
func seal(b []byte, version uint16) []byte {
	b = binary.LittleEndian.AppendUint16(b, version)
	return binary.LittleEndian.AppendUint64(b, updateCRC(0, b))
}

// DumpFunctions returns the payload of libraries of functions, given by their codes.
func DumpFunctions(codes []string) []byte {
	var out bytes.Buffer
	w := newWriter(&out, payloadBufferBytes)
	for _, code := range codes {
		w.Function([]byte(code))
	}
	w.flush()
	return seal(out.Bytes(), Version)
}

// RestoreFunctions reads what DumpFunctions, Redis or Valkey have made. It returns ErrTooLarge for
// more than maxCodes libraries, or more than maxBytes of decompressed code in all.
func RestoreFunctions(payload []byte, maxCodes, maxBytes int) (codes []string, err error) {
	r, footer, err := openPayload(payload, newestRedis, newestValkey)
	if err != nil {
		return nil, err
	}
	r.longest = int64(maxBytes)
	for size := 0; r.src.offset() < int64(footer); {
		op, err := r.src.byte()
		if err != nil {
			return nil, err
		}
		if op != opFunction2 {
			return nil, corrupt("a function library begins with %d", op)
		}
		if r.a, err = r.string(r.a); err != nil {
			return nil, err
		}
		if size += len(r.a); size > maxBytes || len(codes) == maxCodes {
			return nil, ErrTooLarge
		}
		codes = append(codes, string(r.a))
	}
	return codes, nil
}

// Restore reads a payload and passes its value to h, as a key without a name.
func Restore(payload []byte, h Handler) error {
	r, footer, err := openPayload(payload, newestRedis, newestValkey)
	if err != nil {
		return err
	}
	return r.restore(footer, h)
}

// RestoreAtSecond is Restore for the versions and encodings that the second level knows.
func RestoreAtSecond(payload []byte, h Handler) error {
	r, footer, err := openPayload(payload, newestAtSecond, VersionValkey)
	if err != nil {
		return err
	}
	r.frozen = true
	return r.restore(footer, h)
}

// RestoreUnbounded is RestoreAtSecond up to versionCommon, but allows strings as long as a file may
// have.
func RestoreUnbounded(payload []byte, h Handler) error {
	r, footer, err := openPayload(payload, versionCommon, 0)
	if err != nil {
		return err
	}
	r.frozen = true
	r.longest = maxStringBytes
	return r.restore(footer, h)
}

// restore passes to h the value that ends at the footer.
func (r *Reader) restore(footer int, h Handler) error {
	r.h = h
	err := r.payload()
	if err == nil && r.src.offset() != int64(footer) {
		err = corrupt("%d bytes behind the value", int64(footer)-r.src.offset())
	}
	return r.located(err)
}

// openPayload checks the footer of a payload, and returns a reader of the bytes before it. It
// refuses versions above the given ones of Redis and Valkey.
func openPayload(payload []byte, redis, valkey uint16) (r *Reader, footer int, err error) {
	footer = len(payload) - payloadFooterBytes
	if footer < 0 {
		return nil, 0, ErrPayload
	}
	version := binary.LittleEndian.Uint16(payload[footer:])
	sum := binary.LittleEndian.Uint64(payload[footer+2:])
	known := version <= redis || version >= VersionValkey && version <= valkey
	if !known || sum != updateCRC(0, payload[:footer+2]) {
		return nil, 0, ErrPayload
	}
	src := newBytesSource(payload[:footer])
	r = &Reader{src: src, version: int(version), longest: maxPayloadString}
	return r, footer, nil
}

func (r *Reader) payload() error {
	valueType, err := r.src.byte()
	for err == nil && !r.frozen && r.isNewerRedis() &&
		(valueType == opKeyMeta || valueType == opNoEvict) {
		if err = r.dialectRecord(valueType); err == nil {
			valueType, err = r.src.byte()
		}
	}
	if err != nil {
		return err
	}
	kind, err := r.kindOf(valueType)
	if err != nil {
		return err
	}
	return r.whole(Key{Kind: kind}, valueType)
}
