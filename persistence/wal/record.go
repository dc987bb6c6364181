package wal

import (
	"encoding/binary"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// A record is an entry as a segment holds it. The numbers are unsigned varints:
//
//	index term type length data recordEnd
//
// This is raft-wal's encoding of an entry that has the type 0, no extensions and no time. The term
// is the group's salt (log_end.go), and the data is the real entry with its checksum, as raftstore
// encodes it.
const (
	recordCodec = 1 // names this encoding in the list and in the header of a segment
	// recordEnd is the length of the extensions, and the zero time as MarshalBinary writes it.
	recordEnd = "\x00" + "\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff"
	// maxRecordHeadBytes bounds what comes before the data.
	maxRecordHeadBytes = 3*binary.MaxVarintLen64 + 1
)

// appendRecordHead appends what comes before a record's data, which has size bytes.
func appendRecordHead(b []byte, index, term uint64, size int) []byte {
	for _, n := range [...]uint64{index, term, 0, uint64(size)} {
		b = binary.AppendUvarint(b, n)
	}
	return b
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
