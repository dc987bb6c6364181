package rdb

import (
	"bytes"
	"math"

	"github.com/redoubtdb/redoubt/resp/long"
)

// Server is a kind of server that payloads are made for: the newest version that its RESTORE takes.
type Server int

// The kinds of servers.
const (
	Redoubt Server = 0 // of any level
	Redis70 Server = Version
	Redis72 Server = versionCommon     // also Valkey 7 and 8
	Redis74 Server = versionCommon + 1 // and later ones
	Valkey9 Server = VersionValkey
)

// LatestFieldMs returns the latest time at which a field of a hash can expire there; 0 if none can.
func (s Server) LatestFieldMs() int64 {
	switch s {
	case Redis70, Redis72:
		return 0
	case Redis74:
		return 1<<48 - 1
	}
	return math.MaxInt64
}

// takes reports whether a server can be given a value as it is encoded.
func (s Server) takes(f valueFormat) bool {
	switch f.kind {
	case typeZipmap:
		return false
	case typeSetListpack, typeStream3:
		return s != Redis70
	case typeHashTimed:
		return f.version >= VersionValkey && (s == Redoubt || s == Valkey9)
	case typeHashMeta, typeHashPackMeta:
		return s == Redis74
	}
	return f.kind <= typeStream2
}

// version returns the version for a payload that the server takes.
func (s Server) version(f valueFormat) uint16 {
	switch {
	case f.kind == typeHashTimed:
		return VersionValkey
	case f.kind > typeHashTimed:
		return uint16(Redis74)
	case s == Redis70:
		return uint16(min(f.version, Version))
	}
	return uint16(min(f.version, versionCommon))
}

// convert encodes a value anew, for a server. It returns nil if the value has more than limit
// bytes, or fields that cannot expire there.
func convert(v Value, s Server, limit int) ([]byte, error) {
	if v.Expanded > int64(limit) || v.FieldsMs > s.LatestFieldMs() {
		return nil, nil
	}
	var all collected
	if err := v.read(newBytesSource(v.Encoded), &all); err != nil {
		return nil, err
	}
	kind := v.Kind
	if v.FieldsMs != 0 && s == Redis74 {
		return all.dumpMeta(), nil
	} else if v.FieldsMs != 0 {
		kind = TimedHash
	}
	return Dump(kind, len(all.elements), func(put func(Element)) {
		for _, e := range all.elements {
			put(e)
		}
	}), nil
}

// collected gathers the elements of a value.
type collected struct {
	nopHandler
	elements []Element
}

func (c *collected) Element(e Element) error {
	e.A, e.B = long.Append(e.A[:0:0], e.A), long.Append(e.B[:0:0], e.B)
	c.elements = append(c.elements, e)
	return nil
}

// dumpMeta returns the payload of a hash in the form that hashMeta reads.
func (c *collected) dumpMeta() []byte {
	first := int64(math.MaxInt64)
	for _, e := range c.elements {
		if e.Expire != 0 {
			first = min(first, e.Expire)
		}
	}
	var out bytes.Buffer
	w := newWriter(&out, payloadBufferBytes)
	w.op(typeHashMeta)
	w.fixed(uint64(first))
	w.length(uint64(len(c.elements)))
	for _, e := range c.elements {
		w.length(uint64(max(e.Expire-first+1, 0)))
		w.string(e.A)
		w.string(e.B)
	}
	w.flush()
	return seal(out.Bytes(), uint16(Redis74))
}
