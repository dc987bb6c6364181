package wal

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"github.com/redoubtdb/redoubt/resp/long"
)

// recorder is a file that notes what is done to it.
type recorder struct {
	*os.File
	writes []span
}

type span struct{ from, to int64 }

func (r *recorder) WriteAt(b []byte, off int64) (int, error) {
	r.writes = append(r.writes, span{off, off + int64(len(b))})
	return r.File.WriteAt(b, off)
}

// newRecorded makes a segment file of the given size over a recorder.
func newRecorded(t *testing.T, size int64) (*segmentFile, *recorder) {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "segment"))
	check(t, err)
	t.Cleanup(func() { file.Close() })
	check(t, file.Truncate(size))
	r := &recorder{File: file}
	f, err := (&walLog{zeros: make([]byte, 1000)}).newSegmentFile(file)
	check(t, err)
	f.WritableFile = r
	return f, r
}

func TestZerosAreWrittenAheadOfTheLog(t *testing.T) {
	f, r := newRecorded(t, 2500)
	content := make([]byte, 2500)
	at := int64(0)
	write := func(n int) {
		t.Helper()
		b := bytes.Repeat([]byte{byte('a' + len(r.writes))}, n)
		copy(content[at:], b)
		check(t, f.write(&long.Parts{End: b}, at))
		at += int64(n)
	}
	for _, n := range []int{100, 200, 800, 10, 1300, 90} { // to the very end
		write(n)
	}
	want := []span{
		{0, 100}, {100, 1100}, // zeros ahead
		{100, 300},                 // over them
		{300, 1100},                // up to their end
		{1100, 1110}, {1110, 2110}, // and again
		{1110, 2410}, {2410, 2500}, // no further than the file
		{2410, 2500},
	}
	if len(r.writes) != len(want) {
		t.Fatalf("writes %v, want %v", r.writes, want)
	}
	for i := range want {
		if r.writes[i] != want[i] {
			t.Errorf("write %d: %v, want %v", i, r.writes[i], want[i])
		}
	}
	got, err := os.ReadFile(r.Name())
	check(t, err)
	if !bytes.Equal(got, content) {
		t.Error("the file does not hold what was written")
	}
}

func TestNoZerosAreWrittenForLargeWrites(t *testing.T) {
	f, r := newRecorded(t, 1<<20)
	check(t, f.write(&long.Parts{End: make([]byte, zeroForBytes+1)}, 0))
	if len(r.writes) != 1 {
		t.Errorf("writes %v", r.writes)
	}
}

// A crash between laying out a segment and listing it leaves a file that the next start lays out
// again, under the same name: it must not be taken for a leftover once entries are in it.
func TestSegmentLaidOutAndNotListed(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	check(t, Create(dir))
	open := func() raftstore.Engine {
		log, err := Open(dir, Options{Size: smallSegmentBytes,
			Log: slog.New(slog.DiscardHandler)})
		check(t, err)
		return log
	}
	for _, left := range []types.SegmentInfo{{BaseIndex: 1, ID: 0}, {BaseIndex: 1, ID: 1},
		{BaseIndex: 7, ID: 1}} {
		check(t, os.WriteFile(filepath.Join(dir, segment.FileName(left)),
			make([]byte, smallSegmentBytes/2), disk.FileMode))
		log := open()
		_, last, err := raftstore.LogRange(log)
		check(t, err)
		check(t, log.StoreLogs(entries(last+1, last+3, 1)))
		check(t, log.Close())
		log = open()
		checkLog(t, log, 1, last+3)
		check(t, log.Close())
	}
}

// What a crash left of a list that was being written is gone when the log has been opened.
func TestListBeingWrittenIsRemoved(t *testing.T) {
	dir := t.TempDir()
	if err := createList(dir); err != nil {
		t.Fatal(err)
	}
	left := filepath.Join(dir, listName+disk.TempSuffix)
	if err := os.WriteFile(left, []byte("half"), disk.FileMode); err != nil {
		t.Fatal(err)
	}
	if _, err := readList(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("it is still there: %v", err)
	}
}

// interruptedFile calls beforeRead before each read.
type interruptedFile struct {
	types.WritableFile
	beforeRead func()
}

func (f interruptedFile) ReadAt(b []byte, at int64) (int, error) {
	f.beforeRead()
	return f.WritableFile.ReadAt(b, at)
}

// While an entry is read the log gets a new segment, and loses the entry's. The read must not fail
// as if the disk had, which would end the node.
func TestEntryIsDeletedWhileItIsRead(t *testing.T) {
	_, l := newSmallWAL(t)
	w := l.(raftstore.CheckedLog).Engine.(*walLog)
	check(t, l.StoreLogs(entries(1, 1, 1)))
	deleted := make(chan error, 1)
	tail := w.Tail.file.Load()
	tail.WritableFile = interruptedFile{tail.WritableFile, func() {
		go func() { deleted <- l.DeleteRange(1, 1) }()
		eventually(t, "the truncation waits for the read", func() bool {
			free := w.mu.TryRLock()
			if free {
				w.mu.RUnlock()
			}
			return !free
		})
	}}
	check(t, l.GetLog(1, &raft.Log{}))
	check(t, <-deleted)
	if err := l.GetLog(1, &raft.Log{}); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("the next read ends with %v", err)
	}
}

// The bytes of a record are stored data: they never change.
func TestRecordBytes(t *testing.T) {
	const want = "\xac\x02\x07\x00\x04data\x00" +
		"\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\xff\xff"
	got := encodeRecord(300, 7, []byte("data"))
	if string(got) != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// An entry decodes to the same, and not without its last byte.
func FuzzRecord(f *testing.F) {
	f.Add(uint64(300), uint64(7), []byte("data"))
	f.Add(uint64(1), uint64(1<<63), []byte("\x01\x00\x00\x00"+recordEnd))
	f.Fuzz(func(t *testing.T, index, term uint64, data []byte) {
		var e raft.Log
		_ = decodeRecord(data, &e) // must not panic
		record := encodeRecord(index, term, data)
		check(t, decodeRecord(record, &e))
		if e.Index != index || e.Term != term || !bytes.Equal(e.Data, data) {
			t.Errorf("entry %d of term %d with %q is decoded as %v", index, term, data, e)
		}
		if decodeRecord(record[:len(record)-1], &e) == nil {
			t.Error("a record without its last byte is decoded")
		}
	})
}

// A store may be closed while another goroutine reads its log. That must not end the node.
func TestLogIsClosedWhileItIsRead(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	check(t, Create(dir))
	for index := range uint64(100) {
		l, err := Open(dir, Options{Size: 64 << 10, Log: slog.New(slog.DiscardHandler)})
		check(t, err)
		check(t, l.StoreLog(&raft.Log{Index: index + 1}))
		var begun, readers sync.WaitGroup
		for _, read := range []func() (uint64, error){
			l.FirstIndex, l.LastIndex, func() (uint64, error) { return 1, l.GetLog(1, &raft.Log{}) },
		} {
			begun.Add(1)
			readers.Go(func() {
				begun.Done()
				for got, err := read(); err == nil; got, err = read() {
					if got == 0 {
						t.Error("the log seems empty")
					}
				}
			})
		}
		begun.Wait()
		check(t, l.Close())
		readers.Wait()
	}
}

// Entries stored without a sync can be read at once, over the ends of segments too; the list of
// segments is written only behind their content, and what was synced is there after reopening.
func TestStoreUnsynced(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "wal")
	check(t, Create(dir))
	open := func() raftstore.DeferringLog {
		log, err := Open(dir, Options{Size: 1024, Log: slog.New(slog.DiscardHandler)})
		check(t, err)
		return log.(raftstore.DeferringLog)
	}
	log := open()
	for i := uint64(1); i <= 300; i++ {
		e := &raft.Log{Index: i, Term: 1, Data: fmt.Appendf(nil, "entry %d", i)}
		check(t, log.StoreUnsynced([]*raft.Log{e}))
		var got raft.Log
		check(t, log.GetLog(i, &got))
		if string(got.Data) != string(e.Data) {
			t.Fatalf("entry %d reads %q", i, got.Data)
		}
		if i%3 != 0 { // the rest is synced by closing
			check(t, log.Sync())
		}
	}
	segments := len(log.(raftstore.CheckedLog).Engine.(*walLog).list.Segments)
	if segments < 5 {
		t.Errorf("%d segments: the test shows nothing", segments)
	}
	check(t, log.(raftstore.Engine).Close())
	log = open()
	checkLog(t, log, 1, 300)
	check(t, log.(raftstore.Engine).Close())
}
