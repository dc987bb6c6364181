package replica

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// The cost of an idle group is the number of wake-ups: each takes about 50 µs of processor time,
// however little it does. Left alone the library wakes all the time: a leader sends each follower
// its commit index every 20 to 40 ms and a heartbeat every 50 to 100, each at a moment of its own.
// Here (cmd/redoubt-server/tuning/DESIGN.md has the reasons):
//
//   - A leader sends its heartbeats to all followers together, three within the time after which it
//     would step down for lack of answers, and often enough for the read lease. All leaders do so
//     at the same moments, multiples of the interval by the wall clock. So a process wakes once for
//     all of its groups, and still each group speaks for itself: one that hangs is not reported
//     alive by its node, and delays no other group's heartbeat.
//   - The library's own time-outs are longTimeoutFactor times as long while this member leads, or
//     hears its leader: its timers do not fire. If its main loop is blocked by the disk, and with
//     it the heartbeats requested here, the library's own heartbeats still come before a follower
//     gives up.
//   - A follower puts its timer off whenever it hears its leader (watchLeader).
//   - Where the library would tell a follower a commit index that it knows, its sender waits until
//     there is something to say (pipeline.AppendEntries).

const (
	// maxHeartbeatInterval leaves an answer a quarter of the read lease to arrive in.
	maxHeartbeatInterval = 3 * Lease / 4
	// heartbeatsPerLease is how many heartbeats are sent within Options.leaderLease.
	heartbeatsPerLease = 3
	// longTimeoutFactor makes the library send a heartbeat, on its own, after 0.4 to 0.8 of the
	// time that a follower waits.
	longTimeoutFactor = 4
	// quietLimit is how long a connection to a follower may be quiet: it must not look abandoned.
	quietLimit = entriesIdle / 2
)

// heartbeatInterval is the time between two heartbeats.
func (o Options) heartbeatInterval() time.Duration {
	return min(o.leaderLease()/heartbeatsPerLease, maxHeartbeatInterval)
}

// UntilAligned returns how long a task with a period of about every should sleep. It then wakes at
// a moment at which leaders send heartbeats, and costs an idle process no extra wake-up.
func UntilAligned(every time.Duration) time.Duration {
	heartbeats := (every + maxHeartbeatInterval - 1) / maxHeartbeatInterval
	return untilCommon(time.Now(), heartbeats*maxHeartbeatInterval)
}

// untilCommon is the time until the next multiple of the interval by the wall clock. It skips a
// multiple that is less than an eighth of the interval away.
func untilCommon(now time.Time, interval time.Duration) time.Duration {
	wait := now.Truncate(interval).Add(interval).Sub(now.Round(0))
	if wait < interval/8 {
		wait += interval
	}
	return wait
}

// heartbeat makes the library send heartbeats to all followers, and returns when the next are due.
func (r *Replica) heartbeat() time.Duration {
	r.lengthenTimeouts()
	interval := r.options.heartbeatInterval()
	if len(r.Configuration().Servers) == 1 {
		return untilCommon(time.Now(), longTimeoutFactor*interval)
	}
	_ = r.raft.VerifyLeader()
	return untilCommon(time.Now(), interval)
}

// tellRoleChange tells watchLeader that this member leads, or no longer.
func (r *Replica) tellRoleChange() {
	r.newEntries.fire()
	select {
	case r.roleChanged <- struct{}{}:
	default:
	}
}

// lengthenTimeouts makes the library's time-outs long, except in a term in which this member has
// begun a transfer: a transfer may last one such time-out, and proposals are refused meanwhile.
func (r *Replica) lengthenTimeouts() {
	r.timeouts.Lock()
	defer r.timeouts.Unlock()
	if r.lengthened || r.transfer.lastTerm.Load() == r.raft.CurrentTerm() {
		return
	}
	long := longTimeoutFactor * r.options.leaderTimeout()
	r.setTimeouts(long, long)
	r.lengthened = true
}

// restoreTimeouts makes the library's time-outs those of the options, unless elections have to
// last longer (candidacies).
func (r *Replica) restoreTimeouts() {
	r.timeouts.Lock()
	defer r.timeouts.Unlock()
	r.lengthened = false
	limit := r.options.leaderTimeout()
	r.setTimeouts(limit, max(limit, r.minElectionTime()))
}

// setTimeouts changes the library's time-outs. When heartbeat gets shorter a follower checks at
// once whether it has heard from its leader within that time.
func (r *Replica) setTimeouts(heartbeat, election time.Duration) {
	if r.abstains() {
		return
	}
	c := r.raft.ReloadableConfig()
	if c.HeartbeatTimeout == heartbeat && c.ElectionTimeout == election {
		return
	}
	c.HeartbeatTimeout, c.ElectionTimeout = heartbeat, election
	if err := r.raft.ReloadConfig(c); err != nil {
		r.log.Warn("cannot reload the configuration", "member", r.options.ID, "error", err)
	}
}

// entrySignal wakes the goroutines that wait for new entries to send to their followers.
type entrySignal struct {
	last atomic.Uint64 // index of the entry that was stored last

	mu      sync.Mutex // guards waiting
	waiting chan struct{}
	waiters atomic.Int32
}

// next returns a channel that the next fire closes.
func (n *entrySignal) next() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting == nil {
		n.waiting = make(chan struct{})
	}
	return n.waiting
}

func (n *entrySignal) fire() {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.waiting != nil {
		close(n.waiting)
		n.waiting = nil
	}
}

// stored notes entries that were stored.
func (n *entrySignal) stored(last uint64) {
	n.last.Store(last)
	if n.waiters.Load() > 0 {
		n.fire()
	}
}

// awaitEntries delays a request that tells a peer nothing new, until newEntries fires, the
// connection breaks (broken) or quietLimit has passed. It reports whether to send the request after
// all. That is so if there are still no new entries: sending detects a dead connection, and a peer
// that has restarted needs the commit index again.
func (t *transport) awaitEntries(
	peer string, req *raft.AppendEntriesRequest, broken <-chan struct{},
) (send bool) {
	t.newEntries.waiters.Add(1)
	defer t.newEntries.waiters.Add(-1)
	happened := t.newEntries.next()
	if t.newEntries.last.Load() > req.PrevLogEntry {
		return false
	}
	limit := time.NewTimer(quietLimit)
	defer limit.Stop()
	select {
	case <-happened:
	case <-broken:
	case <-limit.C:
	case <-t.done:
		return false
	}
	return t.newEntries.last.Load() <= req.PrevLogEntry && t.leads(req.Term, peer)
}
