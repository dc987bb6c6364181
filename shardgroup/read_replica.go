package shardgroup

import (
	"context"
	"encoding/binary"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// How a replica reads. It asks the leader for a read index (Raft thesis, section 6.4) and waits
// until it has applied that entry, unless stale reads are configured (ReadStale). A read index is
// valid for all reads that arrived before it was requested:
//
//   - One call is in flight at a time. Reads that arrive meanwhile share the next call.
//   - Only the first read of a pipeline asks.

// ReadReplica runs one read-only command on a member that need not lead. index covers all that was
// acknowledged before the read had come; 0: the leader is asked, and its answer returned.
func (r *reader) ReadReplica(
	ctx context.Context, op *fsm.Op, w *resp.Writer, index uint64,
) (uint64, error) {
	index, err := r.awaitAcknowledged(ctx, index)
	if err != nil {
		return 0, err
	}
	return index, r.ReadStale(ctx, op, w)
}

// CatchUp returns when this member has applied all that was acknowledged before the call.
func (r *reader) CatchUp(ctx context.Context) error {
	_, err := r.awaitAcknowledged(ctx, 0)
	return err
}

// HasCaughtUp reports whether this member has applied all that was acknowledged before it was
// opened. Its own log cannot tell what it has missed.
func (r *reader) HasCaughtUp() bool { return r.hasCaughtUp.Load() || r.Leading() }

// MissesWrites reports whether this member has yet to catch up after an election time in which it
// heard no leader. Lag alone does not count: a busy replica always lacks the latest writes.
func (r *reader) MissesWrites() bool {
	return r.caughtUpAfter.Load() != r.replica.Silences() && !r.Leading()
}

// watchCatchingUp keeps HasCaughtUp and MissesWrites up to date while a data member is open.
func (r *reader) watchCatchingUp() {
	ctx, cancel := r.untilStop()
	defer cancel()
	for {
		silences := r.replica.Silences() // read first: the index may not cover a later one
		// The first try may come before Raft knows the leader that was heard.
		for wait := time.Millisecond; !r.reachLeadersIndex(ctx); wait = min(2*wait, loopInterval) {
			if !r.pause(ctx, wait) {
				return
			}
		}
		trySignal(r.clock.ask) // this member may be new, or have been paused
		r.caughtUpAfter.Store(silences)
		r.hasCaughtUp.Store(true)
		select {
		case <-r.replica.SilenceEnded():
		case <-r.stop:
			return
		}
	}
}

// lagInterval is how often a replica asks what its leader has applied. Heartbeats do not tell.
const lagInterval = 3 * time.Second

// Lags reports whether this member lacks what its leader had applied one or two lagIntervals ago.
func (r *reader) Lags() bool { return r.replica.AppliedIndex() < r.dueIndex.Load() && !r.Leading() }

// watchLag keeps Lags up to date while a data member is open.
func (r *reader) watchLag() {
	ctx, cancel := r.untilStop()
	defer cancel()
	var latest uint64
	for r.pause(ctx, replica.UntilAligned(lagInterval)) {
		r.dueIndex.Store(latest)
		leader, _ := r.replica.Leader()
		if leader == "" || leader == r.opt.ServerID {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, lagInterval/2)
		if applied, err := r.appliedBy(asking, leader, ""); err == nil {
			latest = applied
		}
		cancel()
	}
}

// reachLeadersIndex waits until this member has applied all that was acknowledged before the call.
// It returns false if no leader answers, or the member stops.
func (r *reader) reachLeadersIndex(ctx context.Context) bool {
	index, err := r.askLeadersIndex(ctx)
	return err == nil && r.member.waitApplied(index, r.stop)
}

// awaitAcknowledged waits until this member has applied index, and returns it. If index is 0 it
// asks the leader for a read index first.
func (r *reader) awaitAcknowledged(ctx context.Context, index uint64) (uint64, error) {
	if !r.HasState() {
		return 0, ErrNotOwned
	}
	ctx, cancel := context.WithTimeout(ctx, r.opt.RequestTimeout)
	defer cancel()
	if index == 0 {
		var err error
		if index, err = r.askReadIndex(ctx); err != nil {
			return 0, err
		}
	}
	if !r.member.waitApplied(index, ctx.Done()) {
		return 0, ErrNoQuorum
	}
	return index, nil
}

// ReadStale runs one read-only command on what this member has.
func (r *reader) ReadStale(ctx context.Context, op *fsm.Op, w *resp.Writer) error {
	if !r.HasState() {
		return ErrNotOwned
	}
	p := &readProcessors{r: r, ctx: ctx}
	return errorOf(r.whenSettled(ctx, func() fsm.ViewResult {
		return r.viewReplica(w, func(m *fsm.Machine, now int64) fsm.ViewResult {
			return m.ViewOn(p, op, w, now)
		})
	}))
}

// PeekReplica runs a quick read-only command on what this member has, if it has applied index,
// for a caller that must not block. False: nothing was written.
func (r *reader) PeekReplica(op *fsm.Op, w *resp.Writer, index uint64) bool {
	if !r.HasState() {
		return false
	}
	start := w.Len()
	if r.viewReplica(w, func(m *fsm.Machine, now int64) fsm.ViewResult {
		if m.Applied() < index {
			return fsm.Busy
		}
		return m.QuickView(op, w, now)
	}) != fsm.Served {
		w.Truncate(start)
		return false
	}
	return true
}

// viewReplica runs view at the trusted time. If that meets an expired key, it runs view again at
// the time of the last applied entry: only the leader lets keys expire.
func (r *reader) viewReplica(
	w *resp.Writer, view func(m *fsm.Machine, now int64) fsm.ViewResult,
) fsm.ViewResult {
	machine, start := r.member.machine.Load(), w.Len()
	if machine.Applied() == 0 { // a snapshot is about to be loaded
		return fsm.NotOwned
	}
	res := view(machine, r.clock.trusted())
	if res == fsm.NeedTick {
		w.Truncate(start)
		res = view(machine, machine.Now())
	}
	return res
}

// readIndexes lets concurrent reads on a replica share calls for the read index.
type readIndexes struct {
	mu     sync.Mutex
	next   *readIndex // the call that new reads join; nil: none has yet
	asking bool       // a call is in flight, or may begin
}

// readIndex is one such call, and its result.
type readIndex struct {
	turn     chan struct{} // delivers once: the receiver makes the call
	answered chan struct{}
	index    uint64
	err      error
}

// askReadIndex returns an index that covers everything acknowledged before the call.
func (r *reader) askReadIndex(ctx context.Context) (uint64, error) {
	if r.Leading() {
		return r.readIndex(ctx)
	}
	q := r.readIndexes.join()
	select {
	case <-q.turn:
		r.readIndexes.sent()
		q.index, q.err = r.askLeadersIndex(context.WithoutCancel(ctx))
		close(q.answered)
		r.readIndexes.goOn()
	case <-q.answered:
	case <-ctx.Done():
		return 0, ErrNoQuorum
	}
	return q.index, q.err
}

// join returns the next call.
func (r *readIndexes) join() *readIndex {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next = &readIndex{turn: make(chan struct{}, 1), answered: make(chan struct{})}
		if !r.asking {
			r.asking = true
			r.next.turn <- struct{}{}
		}
	}
	return r.next
}

// sent is called just before the next call is made. Reads that arrive later need another one.
func (r *readIndexes) sent() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.next = nil
}

// goOn lets the next call be made, if there is one.
func (r *readIndexes) goOn() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.asking = r.next != nil; r.asking {
		r.next.turn <- struct{}{}
	}
}

// askLeadersIndex asks the leader. Who leads is looked up again when no answer has come within a
// node time-out: the machine may be gone, and the group have a new leader.
func (r *reader) askLeadersIndex(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, r.opt.RequestTimeout)
	defer cancel()
	for {
		if r.Leading() {
			return r.readIndex(ctx)
		}
		leader, _ := r.replica.Leader()
		if leader == "" || leader == r.opt.ServerID { // elected, but not ready to lead
			return 0, ErrNoQuorum
		}
		attempt, cancel := context.WithTimeout(ctx, r.opt.NodeTimeout)
		body, err := r.call(attempt, leader, readIndexMethod, nil)
		late := attempt.Err() != nil && ctx.Err() == nil
		cancel()
		switch {
		case err == nil && len(body) == 8:
			return binary.BigEndian.Uint64(body), nil
		case !late:
			return 0, ErrNoQuorum
		}
	}
}

// readIndex is the leader's answer to askReadIndex. The entry that is being applied counts: clients
// may have read some of it here, and must not find less on a replica.
func (r *reader) readIndex(ctx context.Context) (index uint64, err error) {
	err = r.proved(ctx, func() bool {
		index = r.member.machine.Load().VisibleIndex()
		return true
	})
	return index, err
}

// serveReadIndex answers with eight bytes: an index that covers every acknowledged write.
func (r *reader) serveReadIndex(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	index, err := r.readIndex(ctx)
	if err != nil {
		return nil, err
	}
	return binary.BigEndian.AppendUint64(nil, index), nil
}

const readIndexMethod = "readindex"
