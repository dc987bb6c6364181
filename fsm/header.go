package fsm

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Kind says what an entry is. The numbers are on disk and are never reused.
type Kind uint8

// The kinds of entries.
const (
	KindCommands Kind = 1 // clients' commands
	KindNewTerm  Kind = 2 // a new leader's first entry
	KindTick     Kind = 3 // time goes on
	KindGates    Kind = 4 // slots are acquired and released
	KindDigest   Kind = 5 // members compare their states after this entry
	KindStage    Kind = 6 // keys come from another group

	kindLast = KindStage
)

// Header begins every entry.
type Header struct {
	Kind     Kind
	Level    slotmap.Level // of the cluster when the entry was made; 0 means the first
	Now      int64         // the log time, ms since 1970
	Seed     uint64        // of everything random in the entry
	Proposer uint64        // which process made the entry...
	Seq      uint64        // ...and which of its entries it is

	Nodes keyspace.NodeLimits // of streams; others than the defaults need LevelSecond
}

// The layout of an entry, integers in little-endian order:
//
//	0  level         1 byte
//	1  kind          1
//	2  checksum      4   CRC-32C of all bytes but these four
//	6  now           8
//	14 seed          8
//	22 proposer      8
//	30 seq           8
//	38 limits        8   entries and bytes of streams' nodes, if the kind has a flag that says so
//	   body
const (
	crcOffset   = 2
	crcEnd      = crcOffset + 4
	headerBytes = 38
	limitsFlag  = 1 << 7 // of the kind
	limitsBytes = 8
)

// appendHeader starts an entry; seal finishes it.
func appendHeader(b []byte, h Header) []byte {
	start := len(b)
	b = append(b, byte(max(h.Level, slotmap.LevelFirst)), byte(h.Kind), 0, 0, 0, 0)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.Now))
	b = binary.LittleEndian.AppendUint64(b, h.Seed)
	b = binary.LittleEndian.AppendUint64(b, h.Proposer)
	b = binary.LittleEndian.AppendUint64(b, h.Seq)
	if h.Nodes == (keyspace.NodeLimits{}) || h.Level < slotmap.LevelSecond {
		return b
	}
	b[start+1] |= limitsFlag
	b = binary.LittleEndian.AppendUint32(b, h.Nodes.Entries)
	return binary.LittleEndian.AppendUint32(b, h.Nodes.Bytes)
}

// seal writes the checksum of a whole entry.
func seal(entry []byte) []byte {
	binary.LittleEndian.PutUint32(entry[crcOffset:], checksum(entry))
	return entry
}

func checksum(entry []byte) uint32 {
	table := crc32.MakeTable(crc32.Castagnoli) // hash/crc32 caches this table
	return crc32.Update(crc32.Checksum(entry[:crcOffset], table), table, entry[crcEnd:])
}

// DecodeHeader checks an entry's checksum and level and returns its header.
func DecodeHeader(entry []byte) (Header, error) {
	h, _, err := splitEntry(entry)
	return h, err
}

// NeedsSync reports whether an entry changes gates, completes a stage, or has an intent, a decision
// or a barrier. Other groups and the map act on such an entry, so no member may lose it: the log is
// synced after it, whatever appendfsync says.
func NeedsSync(entry []byte) bool {
	if len(entry) < headerBytes {
		return false
	}
	switch Kind(entry[1] &^ limitsFlag) {
	case KindGates:
		return true
	case KindCommands:
		d := decoder{rest: entry[headerBytes:]}
		if entry[1]&limitsFlag != 0 {
			d.fixed64()
		}
		if d.takes(itemRoom) {
			d.number()
		}
		return d.isRecord() && !d.takes(itemSettlement)
	case KindStage:
		_, body, err := splitEntry(entry)
		return err == nil && len(body) > 0 && StageStep(body[0]) == StageComplete
	}
	return false
}

func splitEntry(entry []byte) (h Header, body []byte, err error) {
	switch {
	case len(entry) < headerBytes:
		return h, nil, fmt.Errorf("%w: %d bytes", ErrCorrupt, len(entry))
	case binary.LittleEndian.Uint32(entry[crcOffset:]) != checksum(entry):
		return h, nil, fmt.Errorf("%w: wrong checksum", ErrCorrupt)
	case entry[0] < byte(slotmap.LevelFirst) || entry[0] > byte(slotmap.NewestLevel):
		return h, nil, fmt.Errorf("%w: level %d of an entry, this build knows %d",
			ErrVersion, entry[0], slotmap.NewestLevel)
	}
	h = Header{
		Kind:     Kind(entry[1] &^ limitsFlag),
		Level:    slotmap.Level(entry[0]),
		Now:      int64(binary.LittleEndian.Uint64(entry[6:])),
		Seed:     binary.LittleEndian.Uint64(entry[14:]),
		Proposer: binary.LittleEndian.Uint64(entry[22:]),
		Seq:      binary.LittleEndian.Uint64(entry[30:]),
	}
	if h.Kind < KindCommands || h.Kind > kindLast {
		return h, nil, fmt.Errorf("%w: kind %d of an entry", ErrVersion, h.Kind)
	}
	body = entry[headerBytes:]
	if entry[1]&limitsFlag != 0 {
		if len(body) < limitsBytes {
			return h, nil, fmt.Errorf("%w: %d bytes", ErrCorrupt, len(entry))
		}
		h.Nodes.Entries = binary.LittleEndian.Uint32(body)
		h.Nodes.Bytes = binary.LittleEndian.Uint32(body[4:])
		body = body[limitsBytes:]
	}
	return h, body, nil
}
