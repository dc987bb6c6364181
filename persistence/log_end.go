package persistence

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// Before the log engine opens the segment that was being written, the segment is
// mended here, for three reasons.
//
// The engine takes whatever ends its walk through the segment for the torn tail
// of a crash. If damage in the middle ended it, entries that were acknowledged
// would vanish without a word. An append is written only when the one before it is
// on disk, so whole entries after a later append's commit prove damage.
//
// Clients could write values that look like a commit and an entry. So each entry has a number, the
// salt, that was chosen at random when the group was made, and that only its directory tells.
//
// What is cut is overwritten with zeros, so that bytes of one crash cannot pass
// for proof at the next.
//
// In a log that was not synced at each append (see lazy.go) nothing is proof: after a
// crash of the machine any page of this segment may be missing.
//
// What is left counts from now on: Raft answers for an entry that it finds and does not
// store it again. A killed process may have written it without a sync, or have ended because
// the sync failed. So the segment is synced and read from the disk (settleFile), before the list
// calls it closed.
//
// A crash may also come when a segment is full and closed on disk, and the list
// of segments does not say so yet. The engine would open the segment and refuse
// every write for ever; so the list is brought up to date.

// The layout of a segment, frames at multiples of eight bytes:
//
//	header:32 (type:1 0:3 size:4 payload padding)...
//
// Entries are followed by a commit, whose size field is instead the CRC-32C of
// all since the commit before, or since the file's beginning.
const (
	segmentHeaderBytes = 32
	frameHeaderBytes   = 8
	frameEntry         = 1
	frameIndex         = 2
	frameCommit        = 3
)

// mendTail mends the segment that was being written.
func mendTail(dir string, meta *walMeta, o walOptions) error {
	state := meta.state()
	if len(state.Segments) == 0 {
		return nil
	}
	tail := state.Segments[len(state.Segments)-1]
	if !tail.SealTime.IsZero() {
		return at(meta.path, errors.New("the last segment is closed"))
	}
	path := filepath.Join(dir, segment.FileName(tail))
	if !o.clean {
		if err := settleFile(path); err != nil {
			return err
		}
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	found := scanSegment(b)
	if err := checkTail(tail, len(b), found); err != nil {
		return at(path, err)
	}
	if !o.unsynced && provesDamage(b[found.end:], o.salt) {
		return at(path,
			fmt.Errorf("bytes after %d are damaged, and entries follow that were stored later", found.end))
	}
	if err := clearTail(path, b, found.end, o.log); err != nil {
		return err
	}
	if err := syncFile(path); err != nil {
		return err
	}
	if found.indexStart == 0 {
		return nil
	}
	return meta.CommitState(rotate(state, found))
}

// checkTail compares the segment with what the list says of it. It was laid out before it was
// listed. Entries that are cut off its beginning were durable before that was noted, and so was
// at least one after them: without any the segment would have been replaced.
func checkTail(tail types.SegmentInfo, size int, found segmentScan) error {
	if size < int(tail.SizeLimit) {
		return fmt.Errorf("%d bytes are left of the %d that were laid out", size, tail.SizeLimit)
	}
	if least := tail.MinIndex - min(tail.BaseIndex, tail.MinIndex); least > 0 &&
		uint64(found.entries) <= least {
		return fmt.Errorf("%d entries are left of at least %d", found.entries, least+1)
	}
	return nil
}

// segmentScan is what a segment holds up to its last good commit.
type segmentScan struct {
	end        int    // just after that commit
	entries    int    // before it
	indexStart uint64 // offset of the index that closes the segment; 0: it is open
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
			seen.entries++
		case frameIndex:
			seen.indexStart = uint64(at + frameHeaderBytes)
		case frameCommit:
			if binary.LittleEndian.Uint32(b[at+4:]) != checksum(b[since:at]) {
				return good
			}
			since = at + size
			seen.end = since
			good = seen
		}
		at += size
	}
}

// frame reads the header of the frame at an offset; ok is false where none can
// be.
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

// provesDamage looks, in what comes after the last good commit, for a commit
// with a whole entry after it. One append may be torn there, but a second one
// was written only after the first was on disk.
func provesDamage(b []byte, salt uint64) bool {
	for at := 0; at+frameHeaderBytes <= len(b); at += frameHeaderBytes {
		if b[at] == frameCommit && wholeEntry(b, at+frameHeaderBytes, salt) {
			return true
		}
	}
	return false
}

// wholeEntry reports whether an entry of the log with that salt, 0 if it has none, stands at an
// offset.
func wholeEntry(b []byte, at int, salt uint64) (whole bool) {
	kind, _, ok := frame(b, at)
	if !ok || kind != frameEntry {
		return false
	}
	defer func() {
		if recover() != nil { // the engine's decoder, of bytes that are none
			whole = false
		}
	}()
	start := at + frameHeaderBytes
	n := int(binary.LittleEndian.Uint32(b[at+4:]))
	var wrapped, e raft.Log
	err := new(wal.BinaryCodec).Decode(b[start:start+n], &wrapped)
	return err == nil && (salt == 0 || wrapped.Term == salt) && decodeEntry(wrapped.Data, &e) == nil
}

// clearTail overwrites what comes after the last good commit with zeros.
func clearTail(path string, b []byte, end int, log *slog.Logger) error {
	last := len(b)
	for last > end && b[last-1] == 0 {
		last--
	}
	if last == end {
		return nil
	}
	log.Warn("log ends in the middle of an append, as after a crash: cut", "path", path, "offset", end,
		"bytes", last-end)
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(make([]byte, last-end), int64(end))
	return errors.Join(err, f.Close())
}

// rotate is the list of segments with its last closed and a new one after it.
func rotate(state types.PersistentState, found segmentScan) types.PersistentState {
	now := time.Now()
	segments := append([]types.SegmentInfo(nil), state.Segments...)
	full := &segments[len(segments)-1]
	full.SealTime = now
	full.IndexStart = found.indexStart
	full.MaxIndex = full.BaseIndex + uint64(found.entries) - 1
	next := types.SegmentInfo{
		ID:         state.NextSegmentID,
		BaseIndex:  full.MaxIndex + 1,
		MinIndex:   full.MaxIndex + 1,
		Codec:      full.Codec,
		SizeLimit:  full.SizeLimit,
		CreateTime: now,
	}
	return types.PersistentState{NextSegmentID: state.NextSegmentID + 1,
		Segments: append(segments, next)}
}

// closed.json exists in a group's directory while the group is closed after a clean stop. It tells
// where the log ended: entries at the end that are damaged then cannot pass for those that a crash
// tore. Of a bolt file it has the checksum: bolt has none, and must not be let near a damaged file,
// in which it may panic, or loop until memory is full.
const closedName = "closed.json"

// closedInfo is closed.json.
type closedInfo struct {
	Last uint64  `json:"last"`                    // the log's last index
	Bolt *uint32 `json:"log_db_crc32c,omitempty"` // of log.db
}

// markEnd writes the file, after the log was closed.
func markEnd(dir string, last uint64) error {
	info := closedInfo{Last: last}
	sum, err := sumFile(filepath.Join(dir, boltLogName))
	if err == nil {
		info.Bolt = &sum
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	body, err := json.Marshal(info)
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(dir, closedName), seal(body), dataFileMode)
}

// forgetSum takes the checksum out of the file, before the bolt file is opened: to open it
// changes it, and if the process ended then, the checksum would speak of a file that is no
// more. Where the log ended stays true until checkEnd has looked.
func forgetSum(dir string, info *closedInfo) error {
	if info == nil || info.Bolt == nil {
		return nil
	}
	body, err := json.Marshal(closedInfo{Last: info.Last})
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(dir, closedName), seal(body), dataFileMode)
}

// readEnd reads the file, before the log is opened, and compares what can be
// compared then. After a crash there is none, and info is nil.
func readEnd(dir string) (info *closedInfo, err error) {
	path := filepath.Join(dir, closedName)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	body, err := unseal(b)
	if err == nil {
		err = json.Unmarshal(body, &info)
	}
	if err != nil {
		return nil, at(path, err)
	}
	if info.Bolt == nil {
		return info, nil
	}
	log := filepath.Join(dir, boltLogName)
	sum, err := sumFile(log)
	if err == nil && sum != *info.Bolt {
		err = at(log, errSeal)
	}
	return info, err
}

// checkEnd compares the rest, when the log is open, and removes the file.
func checkEnd(dir string, info *closedInfo, last uint64) error {
	if info == nil {
		return nil
	}
	if last < info.Last {
		return at(dir,
			fmt.Errorf("the log ended at index %d when it was closed, and ends at %d now", info.Last, last))
	}
	if err := os.Remove(filepath.Join(dir, closedName)); err != nil {
		return err
	}
	return syncDir(dir)
}

// sumFile returns a file's checksum.
func sumFile(path string) (sum uint32, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	_, err = io.Copy(summer{&sum}, f)
	return sum, err
}

// summer adds what is written to a checksum.
type summer struct{ sum *uint32 }

// Write adds b.
func (s summer) Write(b []byte) (int, error) {
	*s.sum = updateChecksum(*s.sum, b)
	return len(b), nil
}
