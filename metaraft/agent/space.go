package agent

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A full disk does not end a node. A member that cannot be started for lack of space is tried again
// by Reconcile, while the others run. The node has the map record that its disk is full, and the
// metadata leader then moves its witnesses elsewhere. What a running member does on a full disk is
// in shardgroup/space.go.

// failUnlessFull ends the node because of err, unless err is a full disk: then Reconcile tries
// again. The caller holds mu.
func (ag *Agent) failUnlessFull(err error) {
	if !persistence.IsDiskFull(err) {
		ag.Fail(err)
		return
	}
	if !ag.lacksSpace {
		ag.Log.Error("this node waits for space on the disk", "error", err)
	}
	ag.lacksSpace = true
}

// retryTimes holds the earliest time at which each member may be started again.
type retryTimes map[memberKey]time.Time

const maxRetryDelay = time.Minute

// retryDelay returns how long to wait after a start that found the disk full: four times as long as
// the start took. A start may work for long before it fills the disk, and holds mu meanwhile.
func retryDelay(took time.Duration) time.Duration { return min(4*took, maxRetryDelay) }

// How long a disk that has run full again must have free space before the map says so.
const (
	minFreeTime = time.Minute
	maxFreeTime = time.Hour
)

// spaceHistory delays the report that a full disk has free space again. If a witness fills the
// disk, there is free space as soon as the witness has moved away, and it would be moved back at
// once. So the delay doubles each time the disk runs full again.
type spaceHistory struct {
	full     bool // the latest result of countsAsFull
	lastFull time.Time
	freeTime time.Duration
}

// countsAsFull records whether the disk is full now, and reports whether the map should show it as
// full.
func (h *spaceHistory) countsAsFull(full bool, now time.Time) bool {
	switch {
	case now.Sub(h.lastFull) > 2*maxFreeTime:
		h.freeTime = 0
	case full && !h.full:
		h.freeTime = min(max(2*h.freeTime, minFreeTime), maxFreeTime)
	}
	if full {
		h.lastFull = now
	}
	h.full = full || now.Sub(h.lastFull) < h.freeTime
	return h.full
}

// reportDiskFull records in the map whether this node's disk is full, so that witnesses go
// elsewhere.
func (ag *Agent) reportDiskFull(space *spaceHistory) {
	m, own := ag.topology.Map(), ag.Own.Member()
	me := m.Node(ag.topology.Self())
	if me == nil {
		return
	}
	ag.mu.Lock()
	full := ag.lacksSpace
	ag.mu.Unlock()
	if space.full { // the member's last check may be from before the disk ran full
		full = full || ag.FreeSpace() < 0
	}
	full = space.countsAsFull(full || own != nil && own.DiskIsFull(), time.Now())
	if full == me.DiskFull || !ag.reporting.Start() {
		return
	}
	ag.Background(func() {
		defer ag.reporting.Finish()
		ctx, cancel := context.WithTimeout(ag.Ctx, process.AdminTimeout)
		defer cancel()
		_, _ = ag.topology.Change(ctx, slotmap.SetDiskFull(me.ID, full)) // repeated until the map has it
	})
}
