package tuning

import (
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

func TestGCPercent(t *testing.T) {
	for _, c := range []struct {
		live uint64
		want int
	}{
		{0, 800}, {1, 800}, {8 << 20, 800}, {16 << 20, 400}, {40 << 20, 160}, {63 << 20, 101},
		{64 << 20, 150}, {1 << 40, 150},
	} {
		if got := (heap{live: c.live, scanned: c.live / 4}).gcPercent(math.MaxUint64); got != c.want {
			t.Errorf("%d bytes live: %d %%, want %d", c.live, got, c.want)
		}
	}
}

// A heap of long strings is collected cheaply, and so gets less room.
func TestGCPercentOfLongStrings(t *testing.T) {
	for _, c := range []struct {
		live, scanned uint64
		want          int
	}{{128 << 20, 0, 50}, {1 << 30, 0, 25}, {1 << 30, 16 << 20, 50}, {1 << 30, 64 << 20, 150}} {
		if got := (heap{live: c.live, scanned: c.scanned}).gcPercent(math.MaxUint64); got != c.want {
			t.Errorf("%d bytes live, %d scanned: %d %%, want %d", c.live, c.scanned, got, c.want)
		}
	}
}

// The heap does not outgrow maxmemory by much, unless what lives does.
func TestGCPercentWithMaxmemory(t *testing.T) {
	const limit = 1 << 30
	for _, c := range []struct {
		live uint64
		want int
	}{{8 << 20, 800}, {limit / 4, 150}, {limit / 2, 150}, {limit * 3 / 4, 75}, {limit, 31},
		{2 * limit, 10}} {
		h := heap{live: c.live, scanned: c.live / 4}
		if got := h.gcPercent(mostHeapBytes(&config.Memory{Max: limit})); got != c.want {
			t.Errorf("%d bytes live: %d %%, want %d", c.live, got, c.want)
		}
	}
}

// The node collects a large heap where Go's rule would, unless the runtime may have begun.
func TestCollectionIsDue(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		name                       string
		live, goal, since, objects uint64
		due, soon                  bool
	}{
		{"early", 100, 250, 80, 180, false, false},
		{"in time", 100, 250, 91, 191, true, false},
		{"a burst", 100, 250, 110, 210, false, true},
		{"near maxmemory", 100, 150, 40, 140, false, true},
		{"garbage that is not swept yet", 100, 250, 1, 195, false, false},
		{"a small heap", 10, 80, 60, 70, false, false},
	} {
		h := heap{live: c.live * mib, goal: c.goal * mib, objects: c.objects * mib,
			allocated: (1000 + c.since) * mib}
		due := h.isDue(heap{allocated: 1000 * mib}, gcDuePercent)
		if due != c.due || h.collectsSoon() != c.soon {
			t.Errorf("%s: due %v, soon %v", c.name, due, h.collectsSoon())
		}
	}
}

// Members that allocate alike do not collect at the same point, and none leaves it to the runtime.
func TestCollectionsAreSpread(t *testing.T) {
	seen := map[uint64]bool{}
	for range 1000 {
		percent := newGCPace(config.MemoryLimit{}).percent
		if seen[percent] = true; 100*percent >= gcSoonPercent*gcLargePercent {
			t.Fatalf("at %d %% the runtime may have begun", percent)
		}
	}
	if len(seen) < gcDueSpread {
		t.Errorf("they collect at %v", seen)
	}
}

// The runtime knows the number that the pace is made of.
func TestLiveHeapIsKnown(t *testing.T) {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	if metrics.Read(live); live[0].Value.Kind() != metrics.KindUint64 {
		t.Errorf("%s is of kind %d", live[0].Name, live[0].Value.Kind())
	}
}

// A heap gives memory back when it is calm and holds much that does not live.
func TestCalmHeapGivesBack(t *testing.T) {
	const mib = 1 << 20
	before := heap{live: 100 * mib, retained: 200 * mib, allocated: 1000 * mib}
	busy := heap{live: 100 * mib, retained: 200 * mib, allocated: 1001 * mib}
	if busy.isCalm(before) {
		t.Error("a heap that is written to is calm")
	}
	now := heap{live: 100 * mib, retained: 200 * mib, allocated: 1000*mib + mib/4}
	if !now.isCalm(before) || !now.wastes() {
		t.Error("a heap that is half empty keeps it")
	}
	if now := (heap{live: 100 * mib, retained: 120 * mib}); now.wastes() {
		t.Error("a fifth is worth a collection")
	}
	if now := (heap{live: mib, retained: 10 * mib}); now.wastes() {
		t.Error("ten MiB are worth a collection")
	}
	if now := readHeap(); now.live == 0 && now.retained == 0 || now.allocated == 0 {
		t.Errorf("the runtime tells nothing: %+v", now)
	}
}

// When memory was given back nothing is left to give back, though there are gaps between the
// objects that live. Otherwise an idle node would collect its garbage once a second.
func TestGapsAreNoWaste(t *testing.T) {
	const objects, size, kept = 1 << 20, 128, 8 // one of eight lives
	all := make([]*[size]byte, objects)
	for i := range all {
		all[i] = new([size]byte)
	}
	for i := range all {
		if i%kept != 0 {
			all[i] = nil
		}
	}
	if now := readHeap(); now.retained < objects*size {
		t.Fatalf("the heap does not show its objects: %+v", now)
	}
	debug.FreeOSMemory()
	if now := readHeap(); now.wastes() {
		t.Errorf("there is still waste: %+v", now)
	}
	runtime.KeepAlive(all)
}

// Each garbage collection is noticed, not only the first.
func TestCollectionsAreNoticed(t *testing.T) {
	collected, stop := make(chan struct{}, 1), make(chan struct{})
	defer close(stop)
	notifyCollection(collected, stop)
	for i := range 3 {
		runtime.GC()
		select {
		case <-collected:
		case <-time.After(20 * time.Second):
			t.Fatalf("collection %d was not noticed", i+1)
		}
	}
}

// Replicas that have collected at the same moment do not again when the runtime's period is over.
func TestCollectionsByAge(t *testing.T) {
	const runtimePeriod = 2 * time.Minute
	ageOf := func(live uint64) (age time.Duration) {
		g, now := newGCPace(config.MemoryLimit{}), time.Now()
		h := heap{live: live, objects: live, goal: 2 * live, cycles: 1}
		for age < runtimePeriod && !g.isDue(h, now.Add(age)) {
			age += time.Second
		}
		return age
	}
	ages := map[time.Duration]bool{}
	for range 200 {
		ages[ageOf(largeHeapBytes)] = true
	}
	if len(ages) < 20 || ages[0] || ages[runtimePeriod] {
		t.Errorf("large heaps are collected after %v", ages)
	}
	if age := ageOf(largeHeapBytes / 2); age != runtimePeriod {
		t.Errorf("a small heap is collected after %v", age)
	}
}
