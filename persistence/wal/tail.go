package wal

import (
	"encoding/binary"
	"fmt"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"github.com/redoubtdb/redoubt/resp/long"
)

// How the last segment is encoded. The bytes are those that raft-wal's writer would make
// (TestSameBytesAsTheLibrary). That writer is not used, since it copies each append into a buffer
// with one call: a large entry would take twice its memory, and stop the heartbeats meanwhile.
//
// The layout of a segment, frames at multiples of eight bytes, numbers in little-endian order:
//
//	segment  header frame...
//	header   magic:8 baseIndex:8 id:8 codec:8
//	frame    type:1 0:3 size:4 payload padding
//
// An append has a frame with a record (record.go) for each entry, and then a commit frame. That has
// no payload: its size field holds the CRC-32C of all bytes since the previous commit frame, or
// since the start of the file. The append that seals a segment has an index frame before its
// commit, with the offset of each entry's frame in four bytes.
const (
	segmentMagic       = 0x58eb6b0d
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8
	frameEntry         = 1
	frameIndex         = 2
	frameCommit        = 3
	offsetBytes        = 4
)

// keptBytes is how much memory a tailWriter keeps between two appends.
const keptBytes = 1 << 20

// tailWriter appends to the last segment, and reads it. An append that fails leaves it as it was.
// Only read may run beside other calls.
type tailWriter struct {
	info types.SegmentInfo
	file *segmentFile
	salt uint64
	out  long.Parts // the append that is being encoded

	mu      sync.Mutex // guards written against read
	written segmentScan
}

// lastIndex returns the index of the last entry, or the one before the segment if it is empty.
func (w *tailWriter) lastIndex() uint64 {
	return w.info.BaseIndex + uint64(len(w.written.offsets)) - 1
}

func (w *tailWriter) sealed() bool { return w.written.indexStart != 0 }

// append writes entries, and seals the segment if they fill it. It does not sync.
func (w *tailWriter) append(entries []*raft.Log) error {
	defer w.out.Reset(keptBytes)
	next := w.written
	if next.end == 0 {
		w.out.End = appendSegmentHeader(w.out.End, w.info)
	}
	for _, e := range entries {
		if want := w.info.BaseIndex + uint64(len(next.offsets)); e.Index != want || w.sealed() {
			return fmt.Errorf("entry %d does not continue the segment, which ends before %d",
				e.Index, want)
		}
		next.offsets = append(next.offsets, uint32(next.end+w.out.Len()))
		w.addEntry(e)
	}
	index := frameHeaderBytes + padded(offsetBytes*len(next.offsets))
	if next.end+w.out.Len()+index > int(w.info.SizeLimit) {
		next.indexStart = w.addIndex(next.offsets)
	}
	return w.commit(next)
}

// seal writes the index of a segment that has entries, unless it has one, and returns its offset.
func (w *tailWriter) seal() (indexStart uint64, err error) {
	defer w.out.Reset(keptBytes)
	next := w.written
	if !w.sealed() {
		next.indexStart = w.addIndex(next.offsets)
		err = w.commit(next)
	}
	return next.indexStart, err
}

func (w *tailWriter) addEntry(e *raft.Log) {
	var buf [maxRecordHeadBytes]byte
	size := int(raftstore.EntrySize(e))
	head := appendRecordHead(buf[:0], e.Index, w.salt, size)
	w.addFrameHeader(frameEntry, uint32(len(head)+size+len(recordEnd)))
	w.out.End = raftstore.AppendEntryHead(append(w.out.End, head...), e)
	w.out.Add(e.Data)
	w.out.End = append(raftstore.AppendEntryEnd(w.out.End, e), recordEnd...)
	w.pad()
}

// addIndex adds an index frame, and returns the offset of its payload in the file.
func (w *tailWriter) addIndex(offsets []uint32) (start uint64) {
	w.addFrameHeader(frameIndex, uint32(offsetBytes*len(offsets)))
	start = uint64(w.written.end + w.out.Len())
	for _, offset := range offsets {
		w.out.End = binary.LittleEndian.AppendUint32(w.out.End, offset)
	}
	w.pad()
	return start
}

func (w *tailWriter) addFrameHeader(kind byte, size uint32) {
	w.out.End = binary.LittleEndian.AppendUint32(append(w.out.End, kind, 0, 0, 0), size)
}

func (w *tailWriter) pad() {
	w.out.End = append(w.out.End, make([]byte, padded(w.out.Len())-w.out.Len())...)
}

func padded(size int) int { return (size + frameHeaderBytes - 1) &^ (frameHeaderBytes - 1) }

// commit finishes an append and writes it. next is what the segment holds then, except for its end.
func (w *tailWriter) commit(next segmentScan) error {
	var sum uint32
	for part := range w.out.All {
		sum = disk.UpdateChecksum(sum, part)
	}
	w.addFrameHeader(frameCommit, sum)
	if err := w.file.write(&w.out, int64(next.end)); err != nil {
		return err
	}
	next.end += w.out.Len()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.written = next
	return nil
}

// read returns the record of an entry that the segment holds.
func (w *tailWriter) read(index uint64) ([]byte, error) {
	from, to := w.span(int(index - w.info.BaseIndex))
	b := make([]byte, to-from)
	if _, err := w.file.ReadAt(b, int64(from)); err != nil {
		return nil, err
	}
	if kind, _, ok := frame(b, 0); !ok || kind != frameEntry {
		return nil, raftstore.ErrEntryDamaged
	}
	return payload(b, 0), nil
}

// span returns where the frame of the segment's entry n begins, and where the next one may.
func (w *tailWriter) span(n int) (from, to int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	offsets, to := w.written.offsets, w.written.end
	if n+1 < len(offsets) {
		to = int(offsets[n+1])
	}
	return int(offsets[n]), to
}

func appendSegmentHeader(b []byte, info types.SegmentInfo) []byte {
	for _, n := range [...]uint64{segmentMagic, info.BaseIndex, info.ID, info.Codec} {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	return b
}

// frame reads the header of the frame at an offset; ok is false if no valid frame starts there.
func frame(b []byte, at int) (kind byte, size int, ok bool) {
	if at+frameHeaderBytes > len(b) {
		return 0, 0, false
	}
	kind = b[at]
	switch kind {
	case frameCommit:
		return kind, frameHeaderBytes, true
	case frameEntry, frameIndex:
		n := uint64(binary.LittleEndian.Uint32(b[at+4:]))
		size := frameHeaderBytes + (n+7)&^7
		return kind, int(size), size <= uint64(len(b)-at)
	}
	return 0, 0, false
}

// payload returns the payload of the valid frame of an entry at an offset.
func payload(b []byte, at int) []byte {
	return b[at+frameHeaderBytes:][:binary.LittleEndian.Uint32(b[at+4:])]
}
