package collector

import "runtime/metrics"

const (
	// growthPart is the part of the live heap by which it may grow during a job without notice.
	growthPart = 32
	// The heap is tight if it may grow by less than 1/tightPart before the next collection.
	tightPart = 2
)

// Growth watches the live heap during a job that keeps memory from being freed. It learns of a
// change with each collection. One goroutine may use it.
type Growth struct {
	began uint64 // the live heap at the start of the job
}

// NewGrowth begins to watch.
func NewGrowth() *Growth {
	live, _ := readHeap()
	return &Growth{began: live}
}

// IsCostly reports whether the live heap has grown since the start, and has little room left.
func (g *Growth) IsCostly() bool { return g.isCostly(readHeap()) }

func (g *Growth) isCostly(live, goal uint64) bool {
	return live > g.began+g.began/growthPart && goal < live+live/tightPart
}

// readHeap returns the bytes that lived at the last collection, and at how many the next ends.
func readHeap() (live, goal uint64) {
	s := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/heap/goal:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64(), s[1].Value.Uint64()
}
