package wal

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sort"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// The list of a log's segments is a small checksummed file, which is replaced as a whole. It is in
// the order of the indexes. The file of a segment begins with the entry BaseIndex. Of its entries,
// MinIndex to MaxIndex belong to the log. The tail has no MaxIndex, IndexStart or SealTime.
const (
	listName      = "segments.json"
	segmentSuffix = ".wal"
)

func encodeList(list types.PersistentState) ([]byte, error) {
	body, err := json.Marshal(list)
	return disk.Seal(body), err
}

// createList makes the list of a log without segments.
func createList(dir string) error {
	b, err := encodeList(types.PersistentState{})
	if err != nil {
		return err
	}
	return disk.ReplaceFile(filepath.Join(dir, listName), b, disk.FileMode)
}

func readList(dir string) (list types.PersistentState, err error) {
	path := filepath.Join(dir, listName)
	b, err := os.ReadFile(path)
	if err != nil {
		return list, err
	}
	body, err := disk.Unseal(b)
	if err == nil {
		err = json.Unmarshal(body, &list)
	}
	if err != nil {
		return list, disk.Damaged(path, err)
	}
	_ = os.Remove(path + disk.TempSuffix) // left by a crash; harmless if it stays
	return list, nil
}

// saveList replaces the list's file, in a step of write. After an error the old list is in place,
// unless l.failed is set: then a later process may find either.
func (l *walLog) saveList(list types.PersistentState) error {
	b, err := encodeList(list)
	if err != nil {
		return err
	}
	path := filepath.Join(l.dir, listName)
	if err = disk.WriteSynced(path+disk.TempSuffix, b, disk.FileMode); err == nil {
		if err = os.Rename(path+disk.TempSuffix, path); err == nil {
			err = disk.SyncDir(l.dir)
			l.failed = err
		} else if !disk.IsDiskFull(err) {
			l.failed = err
		}
	}
	if err != nil {
		_ = os.Remove(path + disk.TempSuffix)
		return fmt.Errorf("save list of segments: %w", err)
	}
	return nil
}

// position returns the place in the list of the last segment that begins at or before index, or -1.
// The caller holds l.mu or l.writing.
func (l *walLog) position(index uint64) int {
	segments := l.list.Segments
	return sort.Search(len(segments), func(i int) bool { return segments[i].BaseIndex > index }) - 1
}

// damagedFile names the segment that holds the entry an error is about.
func (l *walLog) damagedFile(err error) string {
	if e, ok := errors.AsType[*raftstore.EntryError](err); ok {
		return l.path(l.list.Segments[l.position(e.Index)])
	}
	return l.dir
}

// removeUnlisted removes segment files that are not in the list, which a crash can leave.
func removeUnlisted(dir string, list types.PersistentState) error {
	files, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	listed := make(map[string]bool)
	for _, s := range list.Segments {
		listed[segment.FileName(s)] = true
	}
	for _, f := range files {
		if filepath.Ext(f.Name()) == segmentSuffix && !listed[f.Name()] {
			if err := os.Remove(filepath.Join(dir, f.Name())); err != nil {
				return err
			}
		}
	}
	return nil
}
