package shardgroup

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The safe index: up to there every data member has the log on its disk, so a witness may delete it
// (witness.go). Raft's acknowledgements do not prove that. With appendfsync everysec or no, a
// member acknowledges entries that a power failure may take from it. Each has its own setting.
//
//  1. When all data members have acknowledged enough (nextSafe), the leader asks them in the
//     background, itself too, how much they have on disk. A group without a witness asks nothing.
//  2. A member whose log is always synced answers at once. Any other syncs its log first, at most
//     once in syncPause. Appends go on meanwhile.
//  3. If all answer, the next tick carries the lowest answer. If not, the leader asks again after
//     durableTimeout at the latest.
//
// A learner counts: once it votes, it and the witness may be all that is left. It was not asked
// before it was added, so it gets no vote until it has that part of the log on disk (hasSafe).

const (
	// durableMethod asks a data member for durableIndex. The answer has eight bytes.
	durableMethod = "durable"
	// syncPause is the shortest time between two syncs for the safe index.
	syncPause = time.Second
	// durableTimeout is how long a leader waits for the answers. A member may have much to sync.
	durableTimeout = 10 * time.Second
)

// truncation finds out how much of its log a witness may do without.
type truncation struct {
	*base
	syncLog  func() error              // see persistence.GroupStore
	syncedAt atomic.Pointer[time.Time] // when durableIndex last synced the log
}

// safeIndex is what a leader knows of the safe index in its term.
type safeIndex struct {
	index    atomic.Uint64
	asking   busy
	asked    uint64 // acknowledgedByAll when the members were last asked
	askedAt  time.Time
	required uint64 // the log's last index when the leader last saw a new server
}

// advanceSafe asks the data members how much they have on disk, if that is due.
func (r *leaderTerm) advanceSafe(ctx context.Context) {
	g, s := r.g, &r.safe
	if time.Since(s.askedAt) > durableTimeout {
		s.asked = s.index.Load() // lower if a member has not answered
	}
	due := g.truncation.nextSafe(max(s.asked, g.Machine().SafeIndex()))
	if g.replica.LastIndex() < due || !g.truncation.hasWitness() {
		return
	}
	data, acknowledged := g.truncation.acknowledgedByAll()
	if acknowledged < due || !s.asking.start() {
		return
	}
	s.asked, s.askedAt = acknowledged, time.Now()
	g.wg.Go(func() { // the end of the term must not wait for a sync
		defer s.asking.finish()
		// Beyond what it has acknowledged, a member may have entries of another leader.
		s.index.Store(max(s.index.Load(), min(acknowledged, g.truncation.durableOnAll(ctx, data))))
	})
}

// nextSafe returns the next safe index that is worth a tick: tickLagEntries later, or just after a
// large snapshot. A witness that was sent that snapshot must keep it until then, and a group that
// is idle or refuses writes adds hardly any entries.
func (t *truncation) nextSafe(safe uint64) uint64 {
	if end := t.replica.SnapshotIndex(); safe <= end && t.replica.SnapshotBytes() >= compactBytes {
		return min(safe+tickLagEntries, end+1)
	}
	return safe + tickLagEntries
}

// hasWitness reports whether the map gives the group a witness, and the configuration has one. That
// is added after the map's data members (plan.Next), so after a recovery they all count by then.
func (t *truncation) hasWitness() bool {
	group := t.topology.Map().Group(t.opt.ID)
	isWitness := func(s replica.Server) bool { return slotmap.IsWitnessID(s.ID) }
	return group != nil && group.Witness != "" &&
		slices.ContainsFunc(t.replica.Configuration().Servers, isWitness)
}

// acknowledgedByAll returns the other data members, and the last index that all have acknowledged.
func (t *truncation) acknowledgedByAll() (others []string, index uint64) {
	index = t.replica.LastIndex() // read first: a member that is added later lies beyond it
	for _, s := range t.replica.Configuration().Servers {
		if s.ID != t.opt.ServerID && !slotmap.IsWitnessID(s.ID) {
			others, index = append(others, s.ID), min(index, t.replica.Matched(s.ID))
		}
	}
	return others, index
}

// durableOnAll returns the lowest durableIndex of this member and the others, 0 if one is unknown.
func (t *truncation) durableOnAll(ctx context.Context, others []string) uint64 {
	ctx, cancel := context.WithTimeout(ctx, durableTimeout)
	defer cancel()
	answers := make([]uint64, len(others))
	var wg sync.WaitGroup
	for i, id := range others {
		wg.Go(func() { answers[i] = t.askDurable(ctx, id) })
	}
	lowest := t.durableIndex(ctx)
	wg.Wait()
	for _, index := range answers {
		lowest = min(lowest, index)
	}
	return lowest
}

// askDurable returns another member's durableIndex, 0 if it does not answer.
func (t *truncation) askDurable(ctx context.Context, id string) uint64 {
	index, _ := decodeIndex(t.call(ctx, id, durableMethod, nil))
	return index
}

// serveDurable answers durableMethod.
func (t *truncation) serveDurable(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	return binary.BigEndian.AppendUint64(nil, t.durableIndex(ctx)), nil
}

// durableIndex syncs this member's log if need be, and returns the index up to which it survives a
// power failure; 0 if that is unknown.
func (t *truncation) durableIndex(ctx context.Context) uint64 {
	if t.syncLog == nil {
		return t.replica.StoredIndex()
	}
	if last := t.syncedAt.Load(); last != nil && !t.pause(ctx, syncPause-time.Since(*last)) {
		return 0
	}
	now, index := time.Now(), t.replica.StoredIndex()
	t.syncedAt.Store(&now)
	if t.syncLog() != nil { // the store reports its failure to the node
		return 0
	}
	return index
}

// hasSafe reports whether a learner has on disk every safe index for which it was not asked. None
// of those is beyond the entry that added it, and such an entry is synced with any appendfsync.
func (r *leaderTerm) hasSafe(server string) bool {
	return r.g.replica.Matched(server) >= r.safe.required
}
