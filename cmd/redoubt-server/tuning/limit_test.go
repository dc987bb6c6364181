package tuning

import (
	"errors"
	"log/slog"
	"math"
	"runtime"
	"runtime/debug"
	"sync"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// watchOf returns a limitWatch that has not read its limit yet.
func watchOf(t *testing.T, read func() (uint64, error)) *limitWatch {
	cfg, _, err := config.Parse(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	limit, percent := debug.SetMemoryLimit(-1), debug.SetGCPercent(100)
	t.Cleanup(func() { debug.SetMemoryLimit(limit); debug.SetGCPercent(percent) })
	return &limitWatch{cfg: config.NewLive(cfg), log: slog.New(slog.DiscardHandler), read: read}
}

// The node and the runtime follow a limit that changes, and keep it while it cannot be read.
func TestLimitIsFollowed(t *testing.T) {
	w := watchOf(t, nil)
	for i, c := range []struct {
		read uint64
		err  error
		want uint64
	}{
		{8 << 30, nil, 8 << 30}, {0, errors.New("no files"), 8 << 30}, {4 << 30, nil, 4 << 30},
		{0, memlimit.ErrNoLimit, 0}, {4 << 30, nil, 4 << 30}, {math.MaxInt64, nil, 0},
	} {
		w.read = func() (uint64, error) { return c.read, c.err }
		w.update()
		got, runtimes := w.limit().Bytes, uint64(debug.SetMemoryLimit(-1))
		if got != c.want || runtimes != shareOf(c.want, runtimePercent) {
			t.Errorf("step %d: the limit is %d, and the runtime's %d", i, got, runtimes)
		}
	}
}

// Garbage stays within the limit, and yet the collector always has room.
func TestGCPercentWithLimit(t *testing.T) {
	m := &config.Memory{Max: 1 << 40, Limit: config.MemoryLimit{Bytes: 1000<<20 + codeBytes}}
	for live, want := range map[uint64]int{100 << 20: 150, 400 << 20: 100, 640 << 20: 25,
		800 << 20: gcLowPercent, 2000 << 20: gcLowPercent} {
		if got := (heap{live: live, scanned: live}).gcPercent(mostHeapBytes(m)); got != want {
			t.Errorf("%d MiB live: %d %%, want %d", live>>20, got, want)
		}
	}
}

// Gaps between objects fill the limit as objects do.
func TestGapsMakeShort(t *testing.T) {
	const limit = 1000<<20 + codeBytes
	if (heap{live: 600 << 20, held: 930 << 20}).isShort(limit) {
		t.Error("a full cache is short of memory")
	}
	if !(heap{live: 600 << 20, held: 950 << 20}).isShort(limit) {
		t.Error("gaps do not count")
	}
}

// A node is short while its heap nearly fills the limit. That ends although nothing is allocated.
func TestShortEndsByItself(t *testing.T) {
	debug.FreeOSMemory()
	room := 2*readHeap().held + 64<<20
	w := watchOf(t, memlimit.Limit(room+codeBytes))
	w.update()
	short, stop := make(chan bool, 100), make(chan struct{})
	w.cfg.Subscribe(func(_, now *config.Config) { short <- now.Memory.Limit.Short })
	ballast := make([]byte, room/100*(heapPercent+1))
	runtime.GC()
	var running sync.WaitGroup
	defer running.Wait()
	defer close(stop)
	running.Go(func() { (&gcPace{}).run(w, stop) })
	if !<-short {
		t.Fatal("it is not short")
	}
	runtime.KeepAlive(ballast)
	if <-short {
		t.Fatal("it is still short")
	}
}
