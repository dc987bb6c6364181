package rdb

import "encoding/binary"

// zipmap is the packed hash of Redis before 2.6:
//
//	count:1 (length field length free:1 value free-bytes)... 0xFF
//
// A length is one byte, or 254 and four bytes.
type zipmap struct {
	rest  []byte
	value bool // the next element is one
}

func newZipmap(b []byte) (*zipmap, error) {
	if len(b) < 2 {
		return nil, corrupt("zipmap of %d bytes", len(b))
	}
	return &zipmap{rest: b[1:]}, nil
}

func (z *zipmap) next([]byte) ([]byte, bool, error) {
	const longLength = 254
	b := z.rest
	if len(b) == 1 && b[0] == packedEnd {
		return nil, false, nil
	}
	if len(b) < 2 || b[0] == packedEnd || b[0] == longLength && len(b) < 6 {
		return nil, false, corrupt("zipmap does not end where it should")
	}
	var free uint64
	size := uint64(b[0])
	if b = b[1:]; size == longLength {
		size, b = uint64(binary.LittleEndian.Uint32(b)), b[4:]
	}
	if z.value {
		free, b = uint64(b[0]), b[1:]
	}
	if size+free > uint64(len(b)) {
		return nil, false, corrupt("zipmap: element of %d bytes, %d left", size, len(b))
	}
	z.rest, z.value = b[size+free:], !z.value
	return b[:size], true, nil
}
