package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// How damage to the end of a log is told from a torn append.
//
// After a crash both look alike: bytes that cannot be read, and nothing intact behind them. But a
// torn append was never synced. So after each sync of a segment, the file last_sync notes how far
// it went. A segment that ends earlier at the next start has lost entries that were acknowledged.
//
// A note stays true for ever. Segments only grow, and their names are not used again: to delete the
// last entries, the engine begins a new segment. So the note need not be synced, which would double
// the cost of an append. A loss of power may leave an old one, which proves less. One that is
// missing or has a wrong checksum proves nothing.
//
//	checksum:4 end:8 name of the segment
const (
	lastSyncName      = "last_sync"
	lastSyncHeadBytes = 4 + 8
)

// lastSync is the open file. If it is nil, nothing is noted or checked.
type lastSync struct {
	*os.File
	found []byte // the note of the previous process
}

// OpenLastSync opens the file in a group's directory, or creates it.
func OpenLastSync(dir string) (*lastSync, error) {
	f, err := os.OpenFile(filepath.Join(dir, lastSyncName), os.O_RDWR|os.O_CREATE, disk.FileMode)
	if err != nil {
		return nil, err
	}
	found, err := io.ReadAll(f)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &lastSync{f, found}, nil
}

// note records that a segment is durable up to an offset.
func (s *lastSync) note(segment string, end int64) {
	if s == nil {
		return
	}
	b := binary.LittleEndian.AppendUint64(make([]byte, 4, 64), uint64(end))
	b = append(b, segment...)
	binary.LittleEndian.PutUint32(b, disk.Checksum(b[4:]))
	_, _ = s.WriteAt(b, 0) // a failure leaves an old note, or one that proves nothing
}

// check returns an error if a segment, which is intact up to end, had been synced further.
func (s *lastSync) check(segment string, end int64) error {
	size := lastSyncHeadBytes + len(segment)
	if s == nil || len(s.found) < size {
		return nil
	}
	b := s.found[:size]
	if binary.LittleEndian.Uint32(b) != disk.Checksum(b[4:]) ||
		string(b[lastSyncHeadBytes:]) != segment {
		return nil
	}
	if synced := int64(binary.LittleEndian.Uint64(b[4:])); end < synced {
		return fmt.Errorf("%d bytes are intact, but %s says that %d were synced", end, s.Name(), synced)
	}
	return nil
}
