package storetest

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// UsedBytes is a file's size without the zeros at its end.
func UsedBytes(b []byte) int64 {
	n := len(b)
	for n > 0 && b[n-1] == 0 {
		n--
	}
	return int64(n)
}

// SmallSegmentBytes is a size of segments that a few dozen entries fill.
const SmallSegmentBytes = 4096

// OnlySegment reads the log's one segment.
func OnlySegment(t *testing.T, dir string) (path string, b []byte) {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	Check(t, err)
	if len(paths) != 1 {
		t.Fatalf("segments %q", paths)
	}
	b, err = os.ReadFile(paths[0])
	Check(t, err)
	return paths[0], b
}

// CheckTerm checks the term of an entry.
func CheckTerm(t *testing.T, log raft.LogStore, index, term uint64) {
	t.Helper()
	var e raft.Log
	if err := log.GetLog(index, &e); err != nil || e.Term != term {
		t.Errorf("entry %d: term %d, %v; want term %d", index, e.Term, err, term)
	}
}

// Eventually waits until ok returns true, or fails the test.
func Eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !ok(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within 30 seconds: %s", what)
		}
	}
}

// Check fails the test on an error.
func Check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Entry makes a command.
func Entry(index, term uint64, data string) *raft.Log {
	return &raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: []byte(data)}
}

// Entries makes those from first to last.
func Entries(first, last, term uint64) []*raft.Log {
	var all []*raft.Log
	for i := first; i <= last; i++ {
		all = append(all, Entry(i, term, fmt.Sprintf("entry %d of term %d", i, term)))
	}
	return all
}

// CheckLog checks a log's bounds, and that every entry can be read.
func CheckLog(t *testing.T, log raft.LogStore, first, last uint64) {
	t.Helper()
	gotFirst, err := log.FirstIndex()
	Check(t, err)
	gotLast, err := log.LastIndex()
	if err != nil || gotFirst != first || gotLast != last {
		t.Fatalf("log from %d to %d (%v), want %d to %d", gotFirst, gotLast, err, first, last)
	}
	if err := log.GetLog(0, new(raft.Log)); err != raft.ErrLogNotFound {
		t.Errorf("entry 0: %v", err)
	}
	if last == 0 {
		return
	}
	for i := first; i <= last; i++ {
		var e raft.Log
		if err := log.GetLog(i, &e); err != nil || e.Index != i {
			t.Fatalf("entry %d: %v, index %d", i, err, e.Index)
		}
	}
	for _, i := range []uint64{first - 1, last + 1} {
		if err := log.GetLog(i, new(raft.Log)); err != raft.ErrLogNotFound {
			t.Errorf("entry %d beyond the end: %v", i, err)
		}
	}
}

// AddSnapshot writes a whole snapshot.
func AddSnapshot(t *testing.T, s raft.SnapshotStore, index, term uint64, data string) string {
	t.Helper()
	sink := BeginSnapshot(t, s, index, term)
	_, err := io.Copy(sink, strings.NewReader(data))
	Check(t, err)
	Check(t, sink.Close())
	return sink.ID()
}

// BeginSnapshot creates a snapshot with Configuration.
func BeginSnapshot(t *testing.T, s raft.SnapshotStore, index, term uint64) raft.SnapshotSink {
	t.Helper()
	sink, err := s.Create(1, index, term, Configuration(), index-1, nil)
	Check(t, err)
	return sink
}

// Configuration has a voter and a nonvoter.
func Configuration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{
		{Suffrage: raft.Voter, ID: "n1:i1", Address: "n1:i1"},
		{Suffrage: raft.Nonvoter, ID: "n2:i2", Address: "n2:i2"},
	}}
}

// ReadSnapshot reads a snapshot whole.
func ReadSnapshot(s raft.SnapshotStore, id string) (*raft.SnapshotMeta, string, error) {
	meta, r, err := s.Open(id)
	if err != nil {
		return nil, "", err
	}
	defer r.Close()
	var buf bytes.Buffer
	_, err = buf.ReadFrom(r)
	return meta, buf.String(), err
}

// SnapshotIDs lists the snapshots, newest first.
func SnapshotIDs(t *testing.T, s raft.SnapshotStore) []string {
	t.Helper()
	metas, err := s.List()
	Check(t, err)
	all := []string{}
	for _, m := range metas {
		all = append(all, m.ID)
	}
	return all
}
