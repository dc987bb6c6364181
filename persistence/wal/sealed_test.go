package wal

import (
	"log/slog"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
)

// A segment that is full must not keep the buffer in which it was written.
func TestFullSegmentsKeepNoMemory(t *testing.T) {
	const total = 128 << 20
	alive := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	for _, size := range []int{1 << 20, 16 << 20} {
		dir := filepath.Join(t.TempDir(), "log")
		check(t, Create(dir))
		l, err := Open(dir, Options{Size: disk.MaxSegmentBytes, Log: slog.New(slog.DiscardHandler)})
		check(t, err)
		before := alive()
		for i := range total / size {
			check(t, l.StoreLog(&raft.Log{Index: uint64(i + 1), Term: 1, Data: make([]byte, size)}))
		}
		if kept := alive() - before; kept > 4*size {
			t.Errorf("%d MB in entries of %d MB keep %d MB", total>>20, size>>20, kept>>20)
		}
		for i := range total / size {
			check(t, l.GetLog(uint64(i+1), new(raft.Log)))
		}
		check(t, l.Close())
	}
}
