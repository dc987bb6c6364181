// Package tuning fits Go's runtime to a node: the number of processors, the pace of garbage
// collections, the limit on memory, and the monitor thread. A node is correct without it. See
// DESIGN.md.
package tuning

import (
	"log/slog"
	"sync"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// Tuner adjusts the runtime of this process, which has at most one.
type Tuner struct {
	long    *longCommands
	stop    chan struct{}
	running sync.WaitGroup
}

// Start tunes the runtime until Stop. It must be called before the node uses its disk, and
// before anything asks for signals: that takes a thread which would stay slow.
func Start(live *config.Live, log *slog.Logger) *Tuner {
	if live.Load().Raft.LogEngine == persistence.EngineWAL { // bolt's syncs need a quick sysmon
		if err := slowSysmon(); err != nil {
			log.Info("writes take more processor time than they need: "+
				"build with CGO_ENABLED=0, and allow prctl", "error", err)
		}
	}
	limits := newLimitWatch(live, log)
	t, gc := &Tuner{long: newLongCommands(), stop: make(chan struct{})}, newGCPace(limits.limit())
	t.running.Go(func() { gc.run(limits, t.stop) })
	t.running.Go(func() { paceProcs(t.long, gc, t.stop) })
	return t
}

// CountLong is called with 1 before a long command, and with -1 after it. The node has more
// processors meanwhile.
func (t *Tuner) CountLong(more int) { t.long.count(more) }

// Stop ends the Tuner's goroutines and waits for them.
func (t *Tuner) Stop() {
	close(t.stop)
	t.running.Wait()
}
