package replica

import (
	"sync"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// Activity returns what this member has done since it was opened, but for the commits: the owner
// of the member times those. It waits for nothing.
func (r *Replica) Activity() timing.Activity {
	return timing.Activity{
		LogSyncs:  r.flusher.syncs.Counts(),
		Snapshots: r.snapshots.written.Counts(), LeaderChanges: r.leaders.count(),
	}
}

// leaderChanges counts how often one leader follows another. A leader that was silent for a while,
// or is elected again, is no change.
type leaderChanges struct {
	mu      sync.Mutex // guards all below
	last    raft.ServerID
	changes uint64
}

// follow begins to count.
func (l *leaderChanges) follow(library *raft.Raft) {
	library.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if seen, ok := o.Data.(raft.LeaderObservation); ok {
			l.note(seen.LeaderID)
		}
		return false
	}))
	_, leader := library.LeaderWithID()
	l.note(leader)
}

func (l *leaderChanges) note(leader raft.ServerID) {
	if leader == "" {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.last != "" && l.last != leader {
		l.changes++
	}
	l.last = leader
}

func (l *leaderChanges) count() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changes
}
