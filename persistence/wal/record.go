package wal

import (
	"encoding/binary"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// A record is an entry as a segment holds it. The numbers are unsigned varints:
//
//	index term type length data recordEnd
//
// This is raft-wal's encoding of an entry that has the type 0, no extensions and no time. That is
// enough for the outer entries of raftstore.CheckedLog.
const (
	recordCodec = 1 // names this encoding in the list and in the header of a segment
	// recordEnd is the length of the extensions, and the zero time as MarshalBinary writes it.
	recordEnd = "\x00" + "\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff"
	// maxRecordExtraBytes bounds what a record adds to its data.
	maxRecordExtraBytes = 3*binary.MaxVarintLen64 + 1 + len(recordEnd)
)

// encodeRecords returns the records of entries.
func encodeRecords(entries []*raft.Log) []types.LogEntry {
	size := 0
	for _, e := range entries {
		size += len(e.Data) + maxRecordExtraBytes
	}
	b, records := make([]byte, 0, size), make([]types.LogEntry, len(entries))
	for i, e := range entries {
		start := len(b)
		for _, n := range [...]uint64{e.Index, e.Term, 0, uint64(len(e.Data))} {
			b = binary.AppendUvarint(b, n)
		}
		b = append(append(b, e.Data...), recordEnd...)
		records[i] = types.LogEntry{Index: e.Index, Data: b[start:]}
	}
	return records
}

// decodeRecord sets e to the entry of a record. Its Data is a part of b.
func decodeRecord(b []byte, e *raft.Log) error {
	var numbers [4]uint64
	for i := range numbers {
		n, size := binary.Uvarint(b)
		if size <= 0 {
			return raftstore.ErrEntryDamaged
		}
		numbers[i], b = n, b[size:]
	}
	length := numbers[3]
	if length > uint64(len(b)) || string(b[length:]) != recordEnd {
		return raftstore.ErrEntryDamaged
	}
	*e = raft.Log{Index: numbers[0], Term: numbers[1], Data: b[:length]}
	return nil
}
