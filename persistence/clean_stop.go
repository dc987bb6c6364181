package persistence

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// closed.json exists in a group's directory from a clean stop until the next opening. It records
// the log's last index, so that damage to the last entries is not mistaken for a torn tail. With
// bolt it also records the checksum of log.db: bolt has no checksums, and on a damaged file it may
// panic, or loop until memory is full.
//
// It also shows that an old copy was unpacked over the group's files. That brings back the old log
// and the old closed.json, but leaves newer snapshots in place.
const closedName = "closed.json"

// closedInfo is closed.json.
type closedInfo struct {
	Last uint64  `json:"last"`                    // the log's last index
	Bolt *uint32 `json:"log_db_crc32c,omitempty"` // the checksum of log.db

	// Highest is the highest index of the log and the snapshots; 0: not known, as to older builds.
	Highest uint64 `json:"highest,omitempty"`
}

var errMixedFiles = errors.New("this snapshot is newer than the other files, as when an old copy " +
	"is unpacked over them: restore copies into empty directories, with all nodes stopped")

// markEnd writes closed.json, after the log and the snapshots were closed.
func markEnd(dir string, last uint64) error {
	info := closedInfo{Last: last}
	// Without the sync a removed snapshot may come back. After an error the rest is still of use.
	if disk.SyncDir(filepath.Join(dir, snapshotsName)) == nil {
		if _, index, err := highestSnapshot(dir); err == nil {
			info.Highest = max(last, index)
		}
	}
	log := filepath.Join(dir, boltLogName)
	// The checksum covers free pages too, which a transaction on a full disk leaves unsynced.
	if err := disk.IfExists(disk.SyncPath(log)); err != nil {
		return err
	}
	sum, err := sumFile(log)
	if err == nil {
		info.Bolt = &sum
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	body, err := json.Marshal(info)
	if err != nil {
		return err
	}
	return disk.ReplaceFile(filepath.Join(dir, closedName), disk.Seal(body), disk.FileMode)
}

// forgetSum removes the checksum from closed.json before the bolt file is opened. Opening changes
// the bolt file, so after a crash at that point the old checksum would falsely show damage. The
// last index stays recorded until checkEnd has verified it.
func forgetSum(dir string, info *closedInfo) error {
	if info == nil || info.Bolt == nil {
		return nil
	}
	body, err := json.Marshal(closedInfo{Last: info.Last, Highest: info.Highest})
	if err != nil {
		return err
	}
	return disk.ReplaceFile(filepath.Join(dir, closedName), disk.Seal(body), disk.FileMode)
}

// readEnd reads closed.json before the log is opened, and compares the snapshots and the bolt file
// with it. After a crash there is no closed.json, and info is nil.
func readEnd(dir string) (info *closedInfo, err error) {
	path := filepath.Join(dir, closedName)
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	body, err := disk.Unseal(b)
	if err == nil {
		err = json.Unmarshal(body, &info)
	}
	if err != nil {
		return nil, disk.Damaged(path, err)
	}
	snapshot, index, err := highestSnapshot(dir)
	if err != nil {
		return nil, err
	}
	if info.Highest > 0 && index > info.Highest {
		return nil, disk.Damaged(snapshot, errMixedFiles)
	}
	if info.Bolt == nil {
		return info, nil
	}
	log := filepath.Join(dir, boltLogName)
	sum, err := sumFile(log)
	if err == nil && sum != *info.Bolt {
		err = disk.Damaged(log, disk.ErrChecksum)
	}
	return info, err
}

// highestSnapshot returns the group's snapshot with the highest index, be it intact or not.
func highestSnapshot(dir string) (path string, highest uint64, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, snapshotsName))
	for _, e := range entries {
		if _, index, _, _ := raftstore.ParseID(e.Name()); index > highest {
			path, highest = filepath.Join(dir, snapshotsName, e.Name()), index
		}
	}
	return path, highest, err
}

// checkEnd verifies that the opened log reaches the recorded index, and removes closed.json.
func checkEnd(dir string, info *closedInfo, last uint64) error {
	if info == nil {
		return nil
	}
	if last < info.Last {
		return disk.Damaged(dir,
			fmt.Errorf("the log ended at index %d when it was closed, and ends at %d now", info.Last, last))
	}
	if err := os.Remove(filepath.Join(dir, closedName)); err != nil {
		return err
	}
	return disk.SyncDir(dir)
}

// sumFile returns a file's checksum.
func sumFile(path string) (sum uint32, err error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer f.Close()
	_, err = io.Copy(checksumWriter{&sum}, f)
	return sum, err
}

// checksumWriter adds what is written to a checksum.
type checksumWriter struct{ sum *uint32 }

// Write adds b.
func (s checksumWriter) Write(b []byte) (int, error) {
	*s.sum = disk.UpdateChecksum(*s.sum, b)
	return len(b), nil
}
