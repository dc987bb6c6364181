package tuning

import (
	"errors"
	"log/slog"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/redoubtdb/redoubt/resp/server/config"
)

// How a node stays within the memory that its process may have: GOMEMLIMIT if that is set, else the
// limit of its cgroup.
//
//  1. The keys may take only a part of it (config.Memory.KeysMax). Usually that is enough.
//  2. Garbage is collected before the heap reaches heapPercent of it. This goes by GOGC, which
//     always leaves some room. The runtime's own limit, at runtimePercent, is only the last resort:
//     near it the collector runs without pause.
//  3. Snapshots, backups, clients and gaps between objects take memory too. If the live heap alone
//     exceeds heapPercent, or what no collection can free exceeds heldPercent, the node is short of
//     memory. It then refuses the writes that may grow the keys, as above maxmemory.
//  4. Only a collection shows that memory is back, and refused writes cause none. So a node that is
//     short collects by itself, with at most 1/retryFactor of a processor.
//
// The percentages are of the limit without codeBytes. The runtime aims 3 % below its own limit, and
// heldPercent is above that aim. So gaps that new values can fill never make a node short.
const (
	codeBytes      = 16 << 20 // the pages of the program, which the runtime does not count
	heapPercent    = 80
	heldPercent    = 94
	runtimePercent = 96

	retryTime   = time.Second
	retryFactor = 10
	// limitEvery is how often the limit is read: a container can be resized while it runs.
	limitEvery = 10 * time.Second
)

// limitWatch keeps config.Memory.Limit up to date. One goroutine uses it.
type limitWatch struct {
	cfg  *config.Live
	log  *slog.Logger
	read func() (uint64, error)

	failed bool // an error of read was logged
}

// newLimitWatch reads the limit for the first time.
func newLimitWatch(cfg *config.Live, log *slog.Logger) *limitWatch {
	w := &limitWatch{cfg: cfg, log: log, read: memlimit.FromCgroup}
	if os.Getenv("GOMEMLIMIT") != "" {
		w.read = memlimit.Limit(uint64(debug.SetMemoryLimit(-1)))
	}
	w.update()
	return w
}

func (w *limitWatch) limit() config.MemoryLimit { return w.cfg.Load().Memory.Limit }

// update reads the limit, and acts if it has changed.
func (w *limitWatch) update() {
	bytes, ok := w.readBytes()
	if !ok || bytes == w.limit().Bytes {
		return
	}
	debug.SetMemoryLimit(int64(shareOf(bytes, runtimePercent)))
	w.cfg.SetMemoryLimit(config.MemoryLimit{Bytes: bytes, Short: readHeap().isShort(bytes)})
	keys, _ := w.cfg.Load().Memory.KeysMax()
	w.log.Info("the memory limit of the process", "bytes", bytes, "bytes-for-keys", keys)
}

// readBytes returns the limit, 0 if there is none, and reports whether it is known.
func (w *limitWatch) readBytes() (bytes uint64, ok bool) {
	bytes, err := w.read()
	switch {
	case bytes == math.MaxInt64, errors.Is(err, memlimit.ErrNoLimit), // the first is GOMEMLIMIT=off
		errors.Is(err, memlimit.ErrNoCgroup), errors.Is(err, memlimit.ErrCgroupsNotSupported):
		return 0, true
	case err != nil && !w.failed:
		w.failed = true
		w.log.Info("a container's memory limit cannot be read: if there is one, set GOMEMLIMIT",
			"error", err)
	}
	return bytes, err == nil
}

// judge decides by the heap after a collection whether the node is short of memory, and reports
// that.
func (w *limitWatch) judge(h heap) bool {
	limit := w.limit()
	if short := h.isShort(limit.Bytes); short != limit.Short {
		limit.Short = short
		w.cfg.SetMemoryLimit(limit)
	}
	return limit.Short
}

func (h heap) isShort(limit uint64) bool {
	return h.live > shareOf(limit, heapPercent) || h.held > shareOf(limit, heldPercent)
}

// shareOf returns a percentage of what a limit leaves to the runtime. Of no limit that is MaxInt64.
func shareOf(limit, percent uint64) uint64 {
	if limit == 0 {
		return math.MaxInt64
	}
	return (limit - min(limit/2, codeBytes)) / 100 * percent
}

// freeMemory collects garbage, and returns how long to wait before doing so again.
func freeMemory() time.Duration {
	before := processorTime()
	debug.FreeOSMemory()
	return max(retryFactor*(processorTime()-before), retryTime)
}
