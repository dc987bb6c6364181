package wal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// mendTail checks and repairs the last segment, which was being written, before the log opens
// it.
//
// The first unreadable frame may be the torn tail of a crash. But if it is damage in the middle of
// the segment, cutting there would drop acknowledged entries silently. An append is written only
// when the previous one is on disk. So if a commit frame and then an intact entry follow the
// unreadable bytes, those bytes had been synced, and the segment is damaged. Damage with nothing
// intact behind it is found by last_sync.go, unless a loss of power has left an old note.
//
// So what is cut off as a torn append may have been acknowledged. The flag raftstore.TornName says
// so, and is durable before the bytes are gone. The member then relies on the logs of the other
// voters (shardgroup/replica/torn.go).
//
// Clients could write values that look like a commit frame and an entry. So each entry carries the
// salt, a random number that is chosen when the group is created and never leaves its directory.
//
// A torn tail is overwritten with zeros, so that its bytes are not mistaken for proof of damage
// after the next crash.
//
// In a log that was not synced at each append (see persistence/lazy.go) damage cannot be proved
// this way: after a crash of the machine any page of the segment may be missing. Such a log gets no
// flag: it loses acknowledged entries without a trace as well, and its group has to go on without
// them.
//
// The remaining entries must be durable, because Raft acknowledges an entry that it finds in the
// log without storing it again. The previous process may have been killed before the sync, or have
// exited because the sync failed. So the segment is synced and read from the disk (disk.SettleFile)
// before it is used or listed as closed.

// mendTail mends the segment that was being written, and returns what it holds then.
func mendTail(dir string, tail types.SegmentInfo, o Options) (found segmentScan, err error) {
	if !tail.SealTime.IsZero() {
		return found, disk.Damaged(filepath.Join(dir, listName),
			errors.New("the last segment is closed"))
	}
	name := segment.FileName(tail)
	path := filepath.Join(dir, name)
	if !o.Clean {
		if err := disk.SettleFile(path); err != nil {
			return found, err
		}
	}
	b, size, err := readWritten(path)
	if err != nil {
		return found, err
	}
	found = scanSegment(b)
	if err := cmp.Or(checkHeader(tail, b[:found.end]), checkTail(tail, size, found)); err != nil {
		return found, disk.Damaged(path, err)
	}
	if err := truncateTornAppend(path, b, found.end, o); err != nil {
		return found, err
	}
	if err := disk.SyncPath(path); err != nil {
		return found, err
	}
	o.LastSync.note(name, int64(found.end))
	return found, nil
}

// checkHeader checks that the committed bytes of a file, if it has any, are the listed segment's.
func checkHeader(tail types.SegmentInfo, committed []byte) error {
	if len(committed) > 0 && !bytes.HasPrefix(committed, appendSegmentHeader(nil, tail)) {
		return fmt.Errorf("%w: the header is that of another segment", types.ErrCorrupt)
	}
	return nil
}

// zeroBlockBytes is the size of the blocks that readWritten leaves out: a multiple of eight.
const zeroBlockBytes = 64 << 10

// readWritten returns the bytes of a segment without the blocks of zeros at its end, and the size
// of its file. Most of a last segment is unused, and a node has one for each of its groups. No
// complete append loses bytes by this: its commit frame is eight aligned bytes, not all zero.
func readWritten(path string) (b []byte, size int64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, 0, err
	}
	defer f.Close()
	if size, err = f.Seek(0, io.SeekEnd); err != nil {
		return nil, 0, err
	}
	end, buf := size, make([]byte, zeroBlockBytes)
	for end > 0 {
		start := (end - 1) / zeroBlockBytes * zeroBlockBytes
		block := buf[:end-start]
		if _, err := f.ReadAt(block, start); err != nil {
			return nil, 0, err
		}
		if bytes.Count(block, []byte{0}) < len(block) {
			break
		}
		end = start
	}
	b = make([]byte, end)
	_, err = f.ReadAt(b, 0)
	return b, size, err
}

// truncateTornAppend clears what follows the last good commit, at end, unless it proves damage.
func truncateTornAppend(path string, b []byte, end int, o Options) error {
	if !o.Unsynced && provesDamage(b[end:], o.Salt) {
		return disk.Damaged(path,
			fmt.Errorf("bytes after %d are damaged, and entries follow that were stored later", end))
	}
	if err := o.LastSync.check(filepath.Base(path), int64(end)); err != nil {
		return disk.Damaged(path, err)
	}
	return clearTail(path, b, end, o)
}

// checkTail compares the last segment with its record in the list of segments. The file must have
// its full size, since it was preallocated before it was listed. If a prefix of its entries was
// deleted, the file must hold that prefix and at least one more entry: they were durable before the
// deletion was recorded, and a segment with no entries left would have been replaced.
func checkTail(tail types.SegmentInfo, size int64, found segmentScan) error {
	if size < int64(tail.SizeLimit) {
		return fmt.Errorf("%d bytes are left of the %d that were laid out", size, tail.SizeLimit)
	}
	if least := tail.MinIndex - min(tail.BaseIndex, tail.MinIndex); least > 0 &&
		uint64(len(found.offsets)) <= least {
		return fmt.Errorf("%d entries are left of at least %d", len(found.offsets), least+1)
	}
	return nil
}

// segmentScan is what a segment holds up to its last good commit.
type segmentScan struct {
	end        int      // the offset just after that commit
	offsets    []uint32 // of the frames of its entries
	indexStart uint64   // the offset of its index; 0: it is not sealed
}

// scanSegment walks frames as long as they and their commits are good.
func scanSegment(b []byte) (good segmentScan) {
	at, since := segmentHeaderBytes, 0
	seen := segmentScan{}
	for {
		kind, size, ok := frame(b, at)
		if !ok {
			return good
		}
		switch kind {
		case frameEntry:
			seen.offsets = append(seen.offsets, uint32(at))
		case frameIndex:
			seen.indexStart = uint64(at + frameHeaderBytes)
		case frameCommit:
			if binary.LittleEndian.Uint32(b[at+4:]) != disk.Checksum(b[since:at]) {
				return good
			}
			since = at + size
			seen.end = since
			good = seen
		}
		at += size
	}
}

// provesDamage reports whether b, the bytes after the last good commit, contains a commit frame
// followed by an intact entry. A crash can tear one append, but a second append is written only
// after the first is on disk.
func provesDamage(b []byte, salt uint64) bool {
	for at := 0; at+frameHeaderBytes <= len(b); at += frameHeaderBytes {
		if b[at] == frameCommit && wholeEntry(b, at+frameHeaderBytes, salt) {
			return true
		}
	}
	return false
}

// wholeEntry reports whether an intact entry with the given salt starts at an offset. Salt 0
// matches every entry.
func wholeEntry(b []byte, at int, salt uint64) bool {
	kind, _, ok := frame(b, at)
	if !ok || kind != frameEntry {
		return false
	}
	var wrapped, e raft.Log
	err := decodeRecord(payload(b, at), &wrapped)
	return err == nil && (salt == 0 || wrapped.Term == salt) &&
		raftstore.DecodeEntry(wrapped.Data, &e) == nil
}

// clearTail overwrites what comes after the last good commit with zeros.
func clearTail(path string, b []byte, end int, o Options) error {
	last := len(b)
	for last > end && b[last-1] == 0 {
		last--
	}
	if last == end {
		return nil
	}
	if group := filepath.Dir(filepath.Dir(path)); !o.Unsynced {
		if err := disk.SetFlag(group, raftstore.TornName, true); err != nil {
			return err
		}
	}
	o.Log.Warn("log ends in the middle of an append, as after a crash: cut", "path", path,
		"offset", end, "bytes", last-end)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, last-end), int64(end))
	return errors.Join(err, f.Close())
}
