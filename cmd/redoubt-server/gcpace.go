package main

import (
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// How much garbage may pile up between two collections. Go's default, GOGC=100, collects a small
// heap all the time. Here a heap may grow by a fixed amount while it is small. The live heap is
// known after each collection. With maxmemory the heap keeps to a quarter more than that, and the
// fixed amount, as long as the collector need not run all the time for it.
//
// The runtime begins a collection just in time for what was allocated lately. If a command then
// allocates tens of megabytes, all goroutines have to help until the collection is over, a tenth of
// a second and more on a large heap. So a large heap may grow by 150 %, and the node itself begins
// the collection at about 90 %, where Go's rule would (isDue). The rest is for such commands.
//
// The replicas of a group allocate alike, and would all collect at the same moment. A write needs
// only one of them, so each draws the exact point at random.
const (
	gcRoomBytes    = 64 << 20
	gcMinPercent   = 100
	gcLargePercent = 150 // of a heap of largeHeapBytes or more
	gcDuePercent   = 90  // of what lives: after so much the node begins to collect such a heap
	gcDueSpread    = 10  // or so much more or less
	gcMaxPercent   = 800
	gcLowPercent   = 25 // near maxmemory
)

// gcPercent is the collector's setting for a heap of which so much lives; maxmemory 0: there is no
// limit.
func gcPercent(liveBytes, maxmemory uint64) int {
	if liveBytes == 0 {
		return gcMaxPercent
	}
	percent := min(max(100*gcRoomBytes/liveBytes, gcMinPercent), gcMaxPercent)
	if liveBytes >= largeHeapBytes {
		percent = gcLargePercent
	}
	if most := maxmemory + maxmemory/4 + gcRoomBytes; maxmemory > 0 {
		percent = min(percent, max(100*(most-min(most, liveBytes))/liveBytes, gcLowPercent))
	}
	return int(percent)
}

// gcPace decides when garbage is collected.
type gcPace struct {
	off bool // GOGC is set: the runtime alone decides

	// Only forecast uses these.
	collected heap   // soon after the last collection
	percent   uint64 // by which it grows until the next one is due
}

func newGCPace() *gcPace { return &gcPace{off: os.Getenv("GOGC") != "", percent: drawDuePercent()} }

func drawDuePercent() uint64 { return gcDuePercent - gcDueSpread + rand.Uint64N(2*gcDueSpread+1) }

// forecast reports whether the runtime may soon begin a long collection, and whether the node is to
// begin one itself. One goroutine calls it, many times a second.
func (g *gcPace) forecast() (soon, due bool) {
	h := readHeap()
	if h.cycles != g.collected.cycles {
		g.collected, g.percent = h, drawDuePercent()
	}
	return h.collectsSoon(), !g.off && h.isDue(g.collected, g.percent)
}

// collect runs a collection that is due, to its end. The caller takes the processors for it first:
// their number cannot change meanwhile.
func (*gcPace) collect() { runtime.GC() }

// run keeps the collector's setting fit for the heap and for maxmemory until stop.
func (g *gcPace) run(cfg *config.Live, stop <-chan struct{}) {
	if g.off {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	collected := make(chan struct{}, 1)
	notifyCollection(collected, stop)
	calm := time.NewTimer(calmTime)
	defer calm.Stop()
	set, before := 0, heap{}
	for {
		metrics.Read(live)
		now := gcPercent(live[0].Value.Uint64(), cfg.Load().Memory.Max)
		if max(now-set, set-now) > set/10 { // each change stops the world for a moment
			debug.SetGCPercent(now)
			set = now
		}
		select {
		case <-collected:
			calm.Reset(calmTime)
		case <-calm.C:
			now := readHeap()
			switch {
			case !now.isCalm(before):
				calm.Reset(calmTime)
			case now.wastes():
				debug.FreeOSMemory()
			}
			before = now
		case <-stop:
			return
		}
	}
}

// What a burst of writes leaves behind stays until the next collection, which a node that is idle
// then may not have for minutes. So it gives the memory back when it has been calm for a moment,
// once after a collection: an idle node does not wake for it. A node with many keys that serves a
// few thousand writes a second is not calm: it would collect its garbage twice as often.
const (
	calmTime   = time.Second
	calmBytes  = 512 << 10 // a heap that grows by less in calmTime is calm
	wasteShare = 4         // of what lives: less waste is worth no collection
	wasteBytes = 16 << 20  // nor is less than this
)

// heap is what the runtime knows of its memory, in bytes. held does not count the gaps between
// objects: no collection gives them back, and one after another would be made in vain for them.
type heap struct {
	live      uint64 // after the last collection
	goal      uint64 // the size at which the next collection should end
	objects   uint64 // now, garbage included
	held      uint64
	allocated uint64 // since the start
	cycles    uint64 // collections that have ended
}

func readHeap() heap {
	s := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/goal:bytes"}, {Name: "/gc/heap/allocs:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(s)
	at := func(i int) uint64 { return s[i].Value.Uint64() }
	return heap{
		live: at(0), goal: at(1), allocated: at(2), objects: at(3), held: at(3) + at(4), cycles: at(5),
	}
}

// largeHeapBytes is how much has to live for a collection to delay clients.
const largeHeapBytes = 64 << 20

// gcSoonPercent is a point on the way from what lives to the heap's goal, a little before the seven
// tenths from where on the runtime may begin a collection.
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

// wastes reports whether the heap holds much more than lives.
func (h heap) wastes() bool {
	return h.held > h.live+max(h.live/wasteShare, wasteBytes)
}

// notifyCollection signals each garbage collection until stop: it leaves something behind that the
// next one finds.
func notifyCollection(collected chan<- struct{}, stop <-chan struct{}) {
	runtime.AddCleanup(&garbage{}, func(struct{}) {
		select {
		case <-stop:
			return
		default:
		}
		select {
		case collected <- struct{}{}:
		default:
		}
		notifyCollection(collected, stop)
	}, struct{}{})
}

// garbage is too large, and has a pointer, so that it shares its memory with nothing else.
type garbage struct {
	_ *garbage
	_ [32]byte
}
