package wal

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

func openSmallWAL(t *testing.T, dir string) (raftstore.Engine, error) {
	t.Helper()
	l, err := Open(dir, Options{Size: smallSegmentBytes, Log: slog.New(slog.DiscardHandler)})
	if err == nil {
		t.Cleanup(func() { l.Close() })
	}
	return l, err
}

// newSmallWAL makes a log of small segments.
func newSmallWAL(t *testing.T) (dir string, l raftstore.Engine) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "wal")
	check(t, Create(dir))
	l, err := openSmallWAL(t, dir)
	check(t, err)
	return dir, l
}

// crash copies a log's directory as it stands, as the next process would find it.
func crash(t *testing.T, dir string) string {
	t.Helper()
	copied := filepath.Join(t.TempDir(), "wal")
	check(t, os.CopyFS(copied, os.DirFS(dir)))
	return copied
}

// TestTornTailIsCut has every part of the last append reach the disk or not, at
// every place, and crashes a second time after that.
func TestTornTailIsCut(t *testing.T) {
	dir, l := newSmallWAL(t)
	check(t, l.StoreLogs(entries(1, 3, 1)))
	_, before := onlySegment(t, dir)
	check(t, l.StoreLogs(entries(4, 6, 1)))
	_, after := onlySegment(t, dir)
	from, to := int(usedBytes(before)), int(usedBytes(after))
	for name, tear := range map[string]func(b []byte, i int){
		"end lost":       func(b []byte, i int) { clear(b[i:to]) },
		"beginning lost": func(b []byte, i int) { clear(b[from:i]) },
		"noise at end":   func(b []byte, i int) { copy(b[i:to], strings.Repeat("\x5a", to-i)) },
		"one byte":       func(b []byte, i int) { b[i] ^= 0x10 },
	} {
		for i := from; i < to; i += 3 {
			torn := append([]byte(nil), after...)
			tear(torn, i)
			again := crash(t, dir)
			path, _ := onlySegment(t, again)
			check(t, os.WriteFile(path, torn, 0o600))
			l, err := openSmallWAL(t, again)
			if err != nil {
				t.Fatalf("%s at byte %d: %v", name, i, err)
			}
			last, err := l.LastIndex()
			check(t, err)
			if last != 3 && last != 6 {
				t.Fatalf("%s at byte %d: log ends at %d", name, i, last)
			}
			checkLog(t, l, 1, last)
			check(t, l.StoreLogs(entries(last+1, last+1, 2)))
			l, err = openSmallWAL(t, crash(t, again))
			check(t, err)
			checkLog(t, l, 1, last+1)
			checkTerm(t, l, last+1, 2)
		}
	}
}

// ForgedEntry is what stands in a segment between two appends, as a client could write it: the
// commit of one and an entry of the next, at each alignment.
func ForgedEntry(t *testing.T, index uint64) (value []byte) {
	t.Helper()
	inner := raftstore.AppendEntry(nil, &raft.Log{Index: index, Term: 1, Data: []byte("forged")})
	body := encodeRecord(index, 0, inner)
	for range frameHeaderBytes {
		value = append(value, frameCommit, 0, 0, 0, 1, 2, 3, 4, frameEntry, 0, 0, 0)
		value = binary.LittleEndian.AppendUint32(value, uint32(len(body)))
		value = append(value, body...)
		value = append(value, make([]byte, 2*frameHeaderBytes-len(body)%frameHeaderBytes+1)...)
	}
	return value
}

// TestDamageBeforeTailIsRefused damages appends that others follow: cutting there
// would lose acknowledged entries.
func TestDamageBeforeTailIsRefused(t *testing.T) {
	dir, l := newSmallWAL(t)
	for i := uint64(1); i <= 12; i += 3 {
		check(t, l.StoreLogs(entries(i, i+2, 1)))
	}
	path, whole := onlySegment(t, dir)
	lastAppend := strings.Index(string(whole), "entry 10 of") - 100
	for i := segmentHeaderBytes; i < lastAppend; i++ {
		for _, flip := range []byte{0x01, 0x80} {
			damaged := append([]byte(nil), whole...)
			damaged[i] ^= flip
			again := crash(t, dir)
			copied := filepath.Join(again, filepath.Base(path))
			check(t, os.WriteFile(copied, damaged, 0o600))
			l, err := openSmallWAL(t, again)
			if err == nil {
				checkLog(t, l, 1, 12) // a byte without meaning
				continue
			}
			var held *disk.DamageError
			if !errors.As(err, &held) || held.Path != copied {
				t.Errorf("byte %d: %v", i, err)
			}
		}
	}
}

// TestCutBytesProveNothing crashes twice: what the first crash left behind the
// cut must not pass for entries stored after the second.
func TestCutBytesProveNothing(t *testing.T) {
	dir, l := newSmallWAL(t)
	check(t, l.StoreLogs(entries(1, 3, 1)))
	_, before := onlySegment(t, dir)
	check(t, l.StoreLogs(entries(4, 9, 1)))
	path, after := onlySegment(t, dir)
	end := int(usedBytes(before))
	after[end+1+frameHeaderBytes] ^= 1
	again := crash(t, dir)
	path = filepath.Join(again, filepath.Base(path))
	check(t, os.WriteFile(path, after, 0o600))
	l, err := openSmallWAL(t, again)
	check(t, err)
	checkLog(t, l, 1, 3)
	if _, b := onlySegment(t, again); int(usedBytes(b)) != end {
		t.Errorf("%d bytes, want %d: what was cut is still there", usedBytes(b), end)
	}
}

// TestCrashBetweenFullSegmentAndList closes a full segment on disk, but dies
// before the list of segments says so. The log must take writes after that.
func TestCrashBetweenFullSegmentAndList(t *testing.T) {
	dir, l := newSmallWAL(t)
	list, err := os.ReadFile(filepath.Join(dir, listName))
	check(t, err)
	last := uint64(0)
	for segments := 1; segments == 1; {
		check(t, l.StoreLogs(entries(last+1, last+3, 1)))
		last += 3
		paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
		check(t, err)
		segments = len(paths)
		if last > 1000 {
			t.Fatal("no second segment")
		}
	}
	check(t, l.Close())
	again := crash(t, dir)
	paths, err := filepath.Glob(filepath.Join(again, "*.wal"))
	check(t, err)
	// The second segment may hold entries already; go back to before it was made.
	check(t, os.Remove(paths[1]))
	check(t, os.WriteFile(filepath.Join(again, listName), list, 0o600))
	for range 2 {
		l, err := openSmallWAL(t, again)
		check(t, err)
		first, last, err := raftstore.LogRange(l)
		check(t, err)
		if first != 1 || last < 3 {
			t.Fatalf("log from %d to %d", first, last)
		}
		check(t, l.StoreLogs(entries(last+1, last+2, 2)))
		check(t, l.DeleteRange(last+2, last+2))
		check(t, l.StoreLogs(entries(last+2, last+2, 3)))
		checkLog(t, l, 1, last+2)
		check(t, l.Close())
	}
}

// TestEveryCrashPoint crashes after each of many operations, and checks that
// what the log then holds is what it held.
func TestEveryCrashPoint(t *testing.T) {
	dir, l := newSmallWAL(t)
	first, last, term := uint64(1), uint64(0), uint64(1)
	for step := range 120 {
		switch {
		case step%17 == 16: // a conflicting suffix
			check(t, l.DeleteRange(last-4, last))
			last, term = last-5, term+1
		case step%23 == 22: // compaction
			check(t, l.DeleteRange(first, last-10))
			first = last - 9
		case step%61 == 60: // a snapshot was installed
			check(t, l.DeleteRange(first, last))
			first, last = last+1001, last+1000
			fallthrough
		default:
			n := uint64(step%5 + 1)
			check(t, l.StoreLogs(entries(last+1, last+n, term)))
			last += n
		}
		again, err := openSmallWAL(t, crash(t, dir))
		if err != nil {
			t.Fatalf("step %d: %v", step, err)
		}
		checkLog(t, again, first, last)
		check(t, again.StoreLogs(entries(last+1, last+1, term)))
		check(t, again.Close())
	}
}

func TestMissingSegmentIsRefused(t *testing.T) {
	dir, l := newSmallWAL(t)
	check(t, l.StoreLogs(entries(1, 200, 1)))
	check(t, l.StoreLogs(entries(201, 203, 1)))
	check(t, l.Close())
	paths, err := filepath.Glob(filepath.Join(dir, "*.wal"))
	check(t, err)
	check(t, os.Remove(paths[0]))
	if _, err := openSmallWAL(t, dir); !errors.Is(err, os.ErrNotExist) {
		t.Error(err)
	}
}

// TestUnusedPartOfASegmentTakesNoMemory opens a nearly empty log of the usual size. Fresh memory
// is what made the start of a node slow when all nodes of a machine started together.
func TestUnusedPartOfASegmentTakesNoMemory(t *testing.T) {
	dir, o := crashedWithLargeSegment(t, entries(1, 3, 1))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	l, err := Open(dir, o)
	runtime.ReadMemStats(&after)
	check(t, err)
	defer l.Close()
	checkLog(t, l, 1, 3)
	if n := after.TotalAlloc - before.TotalAlloc; n > disk.MaxSegmentBytes/4 {
		t.Errorf("opening allocated %d bytes", n)
	}
}

// TestZerosInTheMiddleAreNotTheEnd has whole blocks of a segment read as zeros, as after a lost
// write, with entries behind them.
func TestZerosInTheMiddleAreNotTheEnd(t *testing.T) {
	logs := entries(1, 3, 1)
	logs[1].Data = []byte(strings.Repeat("x", 4*zeroBlockBytes))
	dir, o := crashedWithLargeSegment(t, logs)
	path, b := onlySegment(t, dir)
	clear(b[zeroBlockBytes : 3*zeroBlockBytes])
	check(t, os.WriteFile(path, b, 0o600))
	var damage *disk.DamageError
	if _, err := Open(dir, o); !errors.As(err, &damage) || damage.Path != path {
		t.Errorf("opening: %v", err)
	}
}

// crashedWithLargeSegment returns what a crash leaves of a log with one append for each entry.
func crashedWithLargeSegment(t *testing.T, logs []*raft.Log) (dir string, o Options) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "wal")
	o = Options{Size: disk.MaxSegmentBytes, Log: slog.New(slog.DiscardHandler)}
	check(t, Create(dir))
	l, err := Open(dir, o)
	check(t, err)
	defer l.Close()
	for _, e := range logs {
		check(t, l.StoreLog(e))
	}
	return crash(t, dir), o
}
