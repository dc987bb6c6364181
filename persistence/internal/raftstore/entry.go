package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// An entry's bytes:
//
//	checksum:4 index:8 term:8 type:1 appended:8 data:4+n extensions:4+n
//
// The checksum (CRC-32C) covers all that follows. Appended is in Unix nanoseconds, or noTime if it
// is not set.
const (
	entryHeadBytes  = 4 + 8 + 8 + 1 + 8
	entryFixedBytes = entryHeadBytes + 4 + 4
	noTime          = -1 << 63
)

// ErrEntryDamaged is returned for an entry that cannot be decoded.
var ErrEntryDamaged = errors.New("log entry is damaged")

// AppendEntry appends an entry's bytes.
func AppendEntry(b []byte, e *raft.Log) []byte {
	start := len(b)
	b = append(slices.Grow(b, entryFixedBytes+len(e.Data)+len(e.Extensions)), 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, e.Index)
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	b = append(b, byte(e.Type))
	appended := int64(noTime)
	if !e.AppendedAt.IsZero() {
		appended = e.AppendedAt.UnixNano()
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(appended))
	for _, part := range [][]byte{e.Data, e.Extensions} {
		b = binary.LittleEndian.AppendUint32(b, uint32(len(part)))
		b = append(b, part...)
	}
	binary.LittleEndian.PutUint32(b[start:], disk.Checksum(b[start+4:]))
	return b
}

// DecodeEntry checks what AppendEntry wrote, and sets e to a copy of it.
func DecodeEntry(b []byte, e *raft.Log) error {
	if len(b) < entryFixedBytes || binary.LittleEndian.Uint32(b) != disk.Checksum(b[4:]) {
		return ErrEntryDamaged
	}
	e.Index = binary.LittleEndian.Uint64(b[4:])
	e.Term = binary.LittleEndian.Uint64(b[12:])
	e.Type = raft.LogType(b[20])
	e.AppendedAt = time.Time{}
	if appended := int64(binary.LittleEndian.Uint64(b[21:])); appended != noTime {
		e.AppendedAt = time.Unix(0, appended)
	}
	rest := b[entryHeadBytes:]
	var ok bool
	if e.Data, rest, ok = cutPart(rest); !ok {
		return ErrEntryDamaged
	}
	if e.Extensions, rest, ok = cutPart(rest); !ok || len(rest) != 0 {
		return ErrEntryDamaged
	}
	return nil
}

// cutPart returns a copy of the length-prefixed field at the start of b, and the bytes after it.
func cutPart(b []byte) (part, rest []byte, ok bool) {
	if len(b) < 4 {
		return nil, nil, false
	}
	n := uint64(binary.LittleEndian.Uint32(b))
	b = b[4:]
	if n > uint64(len(b)) {
		return nil, nil, false
	}
	if n == 0 {
		return nil, b, true
	}
	return append([]byte(nil), b[:n]...), b[n:], true
}

// EntryError is an error about one entry.
type EntryError struct {
	Index uint64
	Err   error
}

func (e *EntryError) Error() string { return fmt.Sprintf("entry %d: %v", e.Index, e.Err) }

func (e *EntryError) Unwrap() error { return e.Err }
