package raftstore

import (
	"cmp"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// DumpReader reads a dump and checks it: the last bytes come only when the
// checksum is right.
type DumpReader struct {
	File io.ReadCloser
	Name string
	Left int64
	sum  uint32
	Want uint32
	Done func() // called by Close
}

// Read implements io.Reader.
func (r *DumpReader) Read(b []byte) (int, error) {
	if r.Left == 0 {
		return 0, io.EOF
	}
	n, err := r.File.Read(b[:min(int64(len(b)), r.Left)])
	r.sum = disk.UpdateChecksum(r.sum, b[:n])
	r.Left -= int64(n)
	switch {
	case err == io.EOF && r.Left > 0:
		return 0, io.ErrUnexpectedEOF
	case r.Left == 0 && r.sum != r.Want:
		return 0, fmt.Errorf("%s: %w", r.Name, disk.ErrChecksum)
	case err == io.EOF:
		err = nil
	}
	return n, err
}

// Close closes the file.
func (r *DumpReader) Close() error {
	err := r.File.Close()
	if err == nil {
		r.Done()
	}
	return err
}

// NewMeta makes the description of a snapshot about to be written.
func NewMeta(version raft.SnapshotVersion, index, term uint64, configuration raft.Configuration,
	configurationIndex uint64) (raft.SnapshotMeta, error) {
	if version != 1 {
		return raft.SnapshotMeta{}, fmt.Errorf("create snapshot: unknown version %d", version)
	}
	return raft.SnapshotMeta{
		Version:            version,
		ID:                 fmt.Sprintf("%d-%d-%d", term, index, time.Now().UnixMilli()),
		Index:              index,
		Term:               term,
		Configuration:      configuration.Clone(),
		ConfigurationIndex: configurationIndex,
	}, nil
}

// ParseID takes a snapshot's id, "term-index-milliseconds", apart.
func ParseID(id string) (term, index, ms uint64, ok bool) {
	parts := strings.Split(id, "-")
	if len(parts) != 3 {
		return 0, 0, 0, false
	}
	var n [3]uint64
	for i, p := range parts {
		var err error
		if n[i], err = strconv.ParseUint(p, 10, 64); err != nil {
			return 0, 0, 0, false
		}
	}
	return n[0], n[1], n[2], true
}

// NextID returns the id a millisecond later, for when one is taken.
func NextID(id string) string {
	term, index, ms, _ := ParseID(id)
	return fmt.Sprintf("%d-%d-%d", term, index, ms+1)
}

// CompareIDs orders snapshots newest first, as Raft expects them.
func CompareIDs(a, b string) int {
	termA, indexA, timeA, _ := ParseID(a)
	termB, indexB, timeB, _ := ParseID(b)
	return cmp.Or(cmp.Compare(termB, termA), cmp.Compare(indexB, indexA), cmp.Compare(timeB, timeA))
}
