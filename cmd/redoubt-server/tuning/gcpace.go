package tuning

import (
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// How much garbage may accumulate between two collections. Go's default, GOGC=100, collects a small
// heap all the time, so here a small heap may grow by a fixed amount (gcRoomBytes). The setting is
// recomputed from the live heap after each collection. A collection costs by the bytes that hold
// pointers, so a heap of long strings is collected cheaply, and gets less room (gcScanFactor). With
// maxmemory the heap is kept within 1.25 times maxmemory plus gcRoomBytes, and in any case within a
// part of the process's limit (limit.go). It may always grow by gcLowPercent, or the collector
// would run all the time.
//
// The runtime begins a collection just in time for the recent rate of allocation. If a command then
// allocates tens of megabytes, all goroutines have to assist until the collection is over, a tenth
// of a second and more on a large heap. So a large heap may grow by 150 %, and the node itself
// begins the collection at about 90 % growth, as Go's default would (isDue). The rest is a reserve
// for such commands.
//
// The replicas of a group allocate alike, and would all collect at the same moment. A write needs
// only one of them, so each draws the exact point at random. The runtime also collects two minutes
// after the last collection, which would keep replicas in step once they are. So a busy node
// collects a large heap before that, at a random age.
const (
	gcRoomBytes    = 64 << 20
	gcLargePercent = 150 // of a heap of largeHeapBytes or more
	gcDuePercent   = 90  // growth of such a heap at which the node begins a collection
	gcDueSpread    = 10  // random deviation from gcDuePercent, in either direction
	gcMaxPercent   = 800
	gcScanFactor   = 32 // bytes of room for each byte that a collection scans
	gcCheapPercent = 25 // however little it scans
	gcLowPercent   = 10 // near maxmemory

	gcMinAge = 80 * time.Second
	gcMaxAge = 115 * time.Second
)

// gcPercent returns the GOGC value for a heap that is to stay within most bytes.
func (h heap) gcPercent(most uint64) int {
	if h.live == 0 {
		return gcMaxPercent
	}
	percentOf := func(bytes uint64) float64 { return 100 * float64(bytes) / float64(h.live) }
	percent := min(percentOf(gcRoomBytes), gcMaxPercent)
	if h.live >= largeHeapBytes {
		percent = min(max(percent, gcScanFactor*percentOf(h.scanned), gcCheapPercent), gcLargePercent)
	}
	return int(max(min(percent, percentOf(most-min(most, h.live))), gcLowPercent))
}

// mostHeapBytes returns the size within which the heap is to stay, garbage included.
func mostHeapBytes(m *config.Memory) uint64 {
	most := shareOf(m.Limit.Bytes, heapPercent)
	if m.Max == 0 || m.Max > most {
		return most
	}
	return min(most, m.Max+m.Max/4+gcRoomBytes)
}

// gcPace decides when garbage is collected.
type gcPace struct {
	off bool // GOGC is set, and the process has no limit: the runtime alone decides

	// Only forecast uses these.
	collected heap      // soon after the last collection
	percent   uint64    // growth of the heap at which the next collection is due
	deadline  time.Time // when it is due without that growth
}

func newGCPace(limit config.MemoryLimit) *gcPace {
	g := &gcPace{off: os.Getenv("GOGC") != "" && limit.Bytes == 0}
	g.plan(heap{}, time.Now())
	return g
}

// plan draws when the next collection is due. collected is the heap soon after the last one.
func (g *gcPace) plan(collected heap, now time.Time) {
	g.collected, g.percent = collected, drawDuePercent()
	g.deadline = now.Add(gcMinAge + rand.N(gcMaxAge-gcMinAge))
}

func drawDuePercent() uint64 { return gcDuePercent - gcDueSpread + rand.Uint64N(2*gcDueSpread+1) }

// forecast reports whether the runtime may soon begin a long collection, and whether the node is to
// begin one itself. One goroutine calls it, many times a second.
func (g *gcPace) forecast() (soon, due bool) {
	h := readHeap()
	return h.collectsSoon(), !g.off && g.isDue(h, time.Now())
}

func (g *gcPace) isDue(h heap, now time.Time) bool {
	if h.cycles != g.collected.cycles {
		g.plan(h, now)
	}
	if now.After(g.deadline) {
		return h.isDue(g.collected, 0)
	}
	return h.isDue(g.collected, g.percent)
}

// collect runs a collection and waits for its end. The caller raises GOMAXPROCS first, since that
// cannot change during a collection.
func (*gcPace) collect() { runtime.GC() }

// run adjusts GOGC to the live heap, to maxmemory and to the process's limit, until stop.
func (g *gcPace) run(limits *limitWatch, stop <-chan struct{}) {
	if g.off {
		return
	}
	collected := make(chan struct{}, 1)
	notifyCollection(collected, stop)
	calm, reread := time.NewTimer(calmTime), time.NewTicker(limitEvery)
	var retry <-chan time.Time // set while the node is short of memory
	set, before, pause := 0, heap{}, retryTime
	for {
		h := readHeap()
		set = setGCPercent(set, h.gcPercent(mostHeapBytes(&limits.cfg.Load().Memory)))
		if !limits.judge(h) {
			retry = nil
		} else if retry == nil {
			retry = time.After(pause)
		}
		select {
		case <-collected:
			calm.Reset(calmTime)
		case <-calm.C:
			before = freeIfCalm(before, calm)
		case <-retry:
			retry, pause = nil, freeMemory()
		case <-reread.C:
			limits.update()
		case <-stop:
			return
		}
	}
}

// setGCPercent sets GOGC unless it is near the wanted value already, since each change stops the
// world for a moment. It returns the value that holds.
func setGCPercent(set, wanted int) int {
	if max(wanted-set, set-wanted) <= set/10 {
		return set
	}
	debug.SetGCPercent(wanted)
	return wanted
}

// freeIfCalm returns wasted memory if the heap has been calm since before, else it sets the timer
// again. It returns the heap that it has seen.
func freeIfCalm(before heap, calm *time.Timer) heap {
	now := readHeap()
	switch {
	case !now.isCalm(before):
		calm.Reset(calmTime)
	case now.wastes():
		debug.FreeOSMemory()
	}
	return now
}

// The garbage of a burst of writes stays until the next collection, which may be minutes away if
// the node then goes idle. So once allocation has been calm for calmTime, the node returns wasted
// memory to the system. It checks only after a collection, so an idle node does not keep waking.
// calmBytes is low enough that a few thousand writes a second are not calm: a node with many keys
// would otherwise collect twice as often.
const (
	calmTime   = time.Second
	calmBytes  = 512 << 10 // a heap that grows by less in calmTime is calm
	wasteShare = 4         // waste up to the live heap divided by this is not worth a collection
	wasteBytes = 16 << 20  // nor is waste up to this size
)

// heap is the runtime's memory statistics, in bytes. retained is objects plus the free memory not
// yet returned to the system. It excludes the gaps between objects: no collection frees those, so
// counting them would trigger one useless collection after another.
type heap struct {
	live      uint64 // after the last collection
	scanned   uint64 // the part of live that holds pointers
	goal      uint64 // the size at which the next collection should end
	objects   uint64 // now, garbage included
	retained  uint64
	held      uint64 // all that the runtime has from the system, but for garbage and free memory
	allocated uint64 // since the start
	cycles    uint64 // collections that have ended
}

func readHeap() heap {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/scan/total:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(s)
	at := func(i int) uint64 { return s[i].Value.Uint64() }
	return heap{
		live: at(0), goal: at(1), allocated: at(2), objects: at(3),
		retained: at(3) + at(4), cycles: at(5), scanned: at(6),
		held: at(7) - at(8) - at(4) - at(3) + min(at(0), at(3)),
	}
}

// largeHeapBytes is the size of the live heap from which a collection delays clients.
const largeHeapBytes = 64 << 20

// gcSoonPercent is a percentage of the distance from the live heap to the heap's goal. It is just
// below the 70 % from which the runtime may begin a collection.
const gcSoonPercent = 68

// collectsSoon reports whether the heap is large, and has reached gcSoonPercent.
func (h heap) collectsSoon() bool {
	return h.live >= largeHeapBytes &&
		100*h.objects >= (100-gcSoonPercent)*h.live+gcSoonPercent*h.goal
}

// isDue reports whether the node should begin a collection, since the runtime has not yet.
// collected is the heap as it was soon after the last one.
func (h heap) isDue(collected heap, percent uint64) bool {
	return h.live >= largeHeapBytes && !h.collectsSoon() &&
		100*(h.allocated-collected.allocated) >= percent*h.live
}

// isCalm reports whether hardly anything was allocated since before.
func (h heap) isCalm(before heap) bool {
	return h.allocated-before.allocated <= calmBytes
}

// wastes reports whether much more memory is retained than is live.
func (h heap) wastes() bool {
	return h.retained > h.live+max(h.live/wasteShare, wasteBytes)
}

// notifyCollection signals each garbage collection until stop. It attaches a cleanup to an
// unreachable object, and the cleanup does the same again.
func notifyCollection(collected chan<- struct{}, stop <-chan struct{}) {
	runtime.AddCleanup(&garbage{}, func(struct{}) {
		select {
		case <-stop:
			return
		default:
		}
		notifyCollection(collected, stop) // first: the signal may cause the next collection
		select {
		case collected <- struct{}{}:
		default:
		}
	}, struct{}{})
}

// garbage has a pointer and is large enough that the runtime does not combine it with other tiny
// objects, which could keep it alive.
type garbage struct {
	_ *garbage
	_ [32]byte
}
