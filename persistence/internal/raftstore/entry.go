package raftstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/resp/long"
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
	b = AppendEntryHead(long.Grow(b, int(EntrySize(e))), e)
	return AppendEntryEnd(long.Append(b, e.Data), e)
}

// AppendEntryHead appends the bytes of an entry that come before its Data.
func AppendEntryHead(b []byte, e *raft.Log) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, e.Index)
	b = binary.LittleEndian.AppendUint64(b, e.Term)
	b = append(b, byte(e.Type))
	appended := int64(noTime)
	if !e.AppendedAt.IsZero() {
		appended = e.AppendedAt.UnixNano()
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(appended))
	b = binary.LittleEndian.AppendUint32(b, uint32(len(e.Data)))
	sum := disk.UpdateChecksum(disk.Checksum(b[start+4:]), e.Data)
	sum = disk.UpdateChecksum(sum, AppendEntryEnd(b[len(b):], e))
	binary.LittleEndian.PutUint32(b[start:], sum)
	return b
}

// AppendEntryEnd appends the bytes of an entry that come after its Data.
func AppendEntryEnd(b []byte, e *raft.Log) []byte {
	return append(binary.LittleEndian.AppendUint32(b, uint32(len(e.Extensions))), e.Extensions...)
}

// DecodeEntry checks what AppendEntry wrote, and sets e to it. e refers to b.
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

// cutPart returns the length-prefixed field at the start of b, and the bytes after it.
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
	return b[:n:n], b[n:], true
}

// EntryError is an error about one entry.
type EntryError struct {
	Index uint64
	Err   error
}

func (e *EntryError) Error() string { return fmt.Sprintf("entry %d: %v", e.Index, e.Err) }

func (e *EntryError) Unwrap() error { return e.Err }
