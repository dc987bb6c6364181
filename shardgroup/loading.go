package shardgroup

import (
	"sync/atomic"
	"time"
)

// When a data member counts as loading, so that its node answers LOADING. Short work does not
// count: commands wait for it, and clients see no error.
const (
	longReplayBytes = 4 << 20     // of log after the snapshot, when the member is opened
	longRestore     = time.Second // for a snapshot that the leader has sent

	// Only a leader can tell how much of the log is committed. After so many node time-outs without
	// one, the member's trouble is a lost majority, which LOADING would hide.
	leaderWaitTimeouts = 2
)

// loading follows the two ways in which an open member loads keys.
type loading struct {
	replays   atomic.Bool               // the log at the start was long, and may not be applied yet
	restoring atomic.Pointer[time.Time] // since when Restore runs; nil: it does not
}

// noteReplay looks at the log of a data member that has just been opened.
func (b *base) noteReplay() {
	_, bytes := b.replica.LogAfter(b.replica.SnapshotIndex())
	b.member.loading.replays.Store(bytes >= longReplayBytes)
}

// Loads reports whether this data member is busy with a long log that it had at its start, or with
// a large snapshot.
func (g *Group) Loads() bool {
	l, r := &g.member.loading, g.replica
	if since := l.restoring.Load(); since != nil && time.Since(*since) >= longRestore {
		return true
	}
	if !l.replays.Load() {
		return false
	}
	if r.Restored() {
		l.replays.Store(false)
		return false
	}
	return g.Held() == 0 &&
		(r.IsLeader() || r.LeaderSilence() < leaderWaitTimeouts*g.opt.NodeTimeout)
}
