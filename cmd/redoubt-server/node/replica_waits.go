package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// WAIT counts the replicas that have stored all entries committed before it, and returns when there
// are enough.
//
// Thousands of clients may be waiting, typically for a replica that is down, and they must not all
// wake whenever another replica stores an entry. So one goroutine watches the replicas' progress
// (watchReplicas), and wakes only the clients that now have enough replicas. Each of these clients
// then counts again.
//
// WAITAOF waits in the same way, first for the disks of the replicas and then for this node's
// (shardgroup/synced.go).

// measure is what a wait counts.
type measure int

const (
	storedByReplicas measure = iota
	syncedByReplicas
	syncedByMaster
	measures
)

// indexes returns how far each member that counts has got. g is nil while the node changes groups.
func (m measure) indexes(g *shardgroup.Group) []uint64 {
	if g == nil || m == storedByReplicas {
		return matchIndexes(g)
	}
	own, others := g.Synced()
	if m == syncedByMaster {
		return []uint64{own}
	}
	return others
}

// advanced returns a channel that is closed when one of the indexes grows.
func (m measure) advanced(g *shardgroup.Group) <-chan struct{} {
	if m == storedByReplicas {
		return g.Replica().Advanced()
	}
	return g.SyncAdvanced()
}

// syncRetryInterval is how often a blocked WAITAOF repeats its request: a member may have come
// back, or the term may have changed.
const syncRetryInterval = time.Second

// waitPollInterval is how often watchReplicas checks without being signalled: the group's member
// may have been closed and reopened.
const waitPollInterval = 100 * time.Millisecond

// replicaWaits are the WAIT commands that are blocked.
type replicaWaits struct {
	mu      sync.Mutex // guards what follows
	all     map[*replicaWait]struct{}
	watched bool // watchReplicas is running
}

// replicaWait is one blocked WAIT. It is woken once.
type replicaWait struct {
	index uint64 // of the last entry that replicas must have stored
	want  int    // replicas
	woken chan struct{}
}

// begin adds a wait, and reports whether the caller must start watchReplicas.
func (ws *replicaWaits) begin(w *replicaWait) (start bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.all == nil {
		ws.all = make(map[*replicaWait]struct{})
	}
	ws.all[w] = struct{}{}
	start, ws.watched = !ws.watched, true
	return start
}

func (ws *replicaWaits) end(w *replicaWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.all, w)
}

// wake ends the waits that have enough replicas, or all waits if this node is no longer the master.
// matched has each replica's match index. It reports whether waits are left; if not, watchReplicas
// must end.
func (ws *replicaWaits) wake(matched []uint64, master bool) (left bool) {
	slices.Sort(matched)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for w := range ws.all {
		if !master || w.want <= len(matched) && matched[len(matched)-w.want] >= w.index {
			delete(ws.all, w)
			close(w.woken)
		}
	}
	ws.watched = len(ws.all) > 0
	return ws.watched
}

// WaitReplicas waits until want replicas have stored everything committed before the call, and
// returns how many have. It fails if another node leads, since only the leader knows their
// progress.
func (d dataInspector) WaitReplicas(ctx context.Context, want int) (int, error) {
	g := d.shard.Member()
	if g == nil {
		return 0, nil
	}
	return d.awaitIndex(ctx, storedByReplicas, acknowledgedIndex(g), want)
}

// acknowledgedIndex returns an index that covers all writes that this member has acknowledged. One
// that was opened anew knows what is committed only when it leads again.
func acknowledgedIndex(g *shardgroup.Group) uint64 {
	if g.Leading() {
		return g.Replica().CommitIndex()
	}
	return g.Replica().LastIndex()
}

// StateID implements server.SyncWaiter.
func (d dataInspector) StateID() uint64 {
	if g := d.shard.Member(); g != nil {
		return g.StateID()
	}
	return 0
}

// WaitSynced implements server.SyncWaiter.
func (d dataInspector) WaitSynced(
	ctx context.Context, state uint64, want server.Copies,
) (have server.Copies, err error) {
	g := d.shard.Member()
	if g == nil || g.StateID() != state {
		return have, server.ErrNotMaster
	}
	index := acknowledgedIndex(g)
	for {
		g.RequestSync(index)
		have, err = d.awaitSyncs(ctx, index, want)
		if d.StateID() != state {
			return server.Copies{}, server.ErrNotMaster
		}
		if have.Covers(want) || err != nil || ctx.Err() != nil || d.Ctx.Err() != nil {
			return have, err
		}
	}
}

// awaitSyncs waits for disks to have the log up to an index, for syncRetryInterval at most.
func (d dataInspector) awaitSyncs(
	ctx context.Context, index uint64, want server.Copies,
) (have server.Copies, err error) {
	ctx, cancel := context.WithTimeout(ctx, syncRetryInterval)
	defer cancel()
	have.Replicas, err = d.awaitIndex(ctx, syncedByReplicas, index, want.Replicas)
	if err == nil {
		have.Local, err = d.awaitIndex(ctx, syncedByMaster, index, want.Local)
	}
	return have, err
}

// awaitIndex waits until want members have reached an index, and returns how many have.
func (d dataInspector) awaitIndex(
	ctx context.Context, m measure, index uint64, want int,
) (int, error) {
	have, err := d.countReplicas(m, index, want)
	for have < want && err == nil && ctx.Err() == nil && d.Ctx.Err() == nil {
		w := &replicaWait{index: index, want: want, woken: make(chan struct{})}
		if d.waits[m].begin(w) {
			d.Background(func() { d.watchReplicas(m) })
		}
		// Count again: a replica may have advanced before the wait was registered.
		if have, err = d.countReplicas(m, index, want); have < want && err == nil {
			select {
			case <-w.woken:
			case <-ctx.Done():
			case <-d.Ctx.Done():
			}
			have, err = d.countReplicas(m, index, want)
		}
		d.waits[m].end(w)
	}
	return have, err
}

// watchReplicas wakes waits as the replicas advance, until no wait is left.
func (d dataInspector) watchReplicas(m measure) {
	poll := time.NewTicker(waitPollInterval)
	defer poll.Stop()
	for {
		g, advanced := d.shard.Member(), (<-chan struct{})(nil)
		if g != nil {
			advanced = m.advanced(g) // before reading the progress, so as to miss none
		}
		if !d.waits[m].wake(m.indexes(g), !d.deposed()) {
			return
		}
		select {
		case <-advanced:
		case <-poll.C:
		case <-d.Ctx.Done():
			return
		}
	}
}

// countReplicas counts the replicas that are known to have the log up to an index. It returns
// ErrNotMaster if they are fewer than want and another node leads.
func (d dataInspector) countReplicas(m measure, index uint64, want int) (n int, err error) {
	for _, matched := range m.indexes(d.shard.Member()) {
		if matched >= index {
			n++
		}
	}
	if n < want && d.deposed() {
		return 0, server.ErrNotMaster
	}
	return n, nil
}

// deposed reports whether another node leads this node's group.
func (d dataInspector) deposed() bool {
	leader := d.shard.KnownLeader()
	return leader != "" && leader != d.topology.Self()
}

// matchIndexes returns the match index of each replica, nil if this node does not lead. g is nil
// while the node changes groups.
func matchIndexes(g *shardgroup.Group) (matched []uint64) {
	if g == nil || !g.Leading() {
		return nil
	}
	for _, p := range g.Replica().Progress() {
		if !slotmap.IsWitnessID(p.ID) {
			matched = append(matched, p.Matched)
		}
	}
	return matched
}
