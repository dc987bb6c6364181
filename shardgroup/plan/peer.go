package plan

import (
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// CaughtUpEntries is the lag that always counts as caught up. See Peer.within.
const CaughtUpEntries = 512

// Peer is what the leader knows of one server.
type Peer struct {
	Lag   uint64
	Alive bool // it has answered within the node time-out
	Dead  bool // not alive, and known to this leader for a node time-out at least
	// Unreachable says that requests to it fail. It may still count as alive.
	Unreachable bool
	// Copying says that it is sent a snapshot, which may take minutes. It answers nothing meanwhile.
	Copying          bool
	NoSpace          bool // see replica.Peer
	RecentlyCaughtUp bool // see replica.Peer
	TooSlow          bool // see replica.Peer
	Unfit            bool // if it is a learner, it is too slow, or has to store or apply more first
	Expected         bool // if it is a dead learner, it is worth waiting for all the same
}

// Heard reports whether the server answers, or takes a snapshot.
func (p Peer) Heard() bool { return p.Alive || p.Copying }

// GivenUp reports whether a learner is not waited for any more.
func (p Peer) GivenUp() bool { return p.Dead && !p.Expected }

// Within reports whether the server answers, and lacks at most so many entries or only the latest.
func (p Peer) Within(entries uint64) bool {
	return p.Alive && (p.Lag <= entries || p.RecentlyCaughtUp)
}

// Peers summarizes the leader's Progress. since has the time at which this leader first saw
// each server in its configuration; a server that is not in since never counts as dead.
func Peers(
	peers []replica.Peer, last uint64, since map[string]time.Time, now time.Time,
	limit time.Duration,
) map[string]Peer {
	states := make(map[string]Peer, len(peers))
	for _, p := range peers {
		var lag uint64
		if last > p.Matched {
			lag = last - p.Matched
		}
		silent := now.Sub(p.LastContact) >= limit
		known, ok := since[p.ID]
		states[p.ID] = Peer{Lag: lag, Alive: !silent, Dead: silent && ok && now.Sub(known) >= limit,
			Copying: now.Sub(p.Delivery) < limit, RecentlyCaughtUp: p.RecentlyCaughtUp,
			NoSpace: p.NoSpace, Unreachable: p.Unreachable, TooSlow: p.TooSlow}
	}
	return states
}
