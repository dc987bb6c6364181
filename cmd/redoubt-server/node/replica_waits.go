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

// WAIT counts the replicas that hold all that was committed before it, and returns when they are
// enough.
//
// Thousands of clients may be waiting, typically for a replica that is down, and they must not all
// wake whenever another replica stores an entry. So one goroutine watches the replicas' progress
// (look), and wakes only the clients that now have enough replicas. Each of these counts again
// itself.

// waitLook is how often that goroutine looks without having been called: the group's member may
// have been closed and opened anew.
const waitLook = 100 * time.Millisecond

// replicaWaits are the commands that wait.
type replicaWaits struct {
	mu     sync.Mutex // guards what follows
	all    map[*replicaWait]struct{}
	looked bool // a goroutine looks after them
}

// replicaWait is one of them. It is woken once.
type replicaWait struct {
	index uint64 // of the last entry that replicas have to hold
	want  int    // replicas
	woken chan struct{}
}

// begin adds a wait, and reports whether the caller has to see to it that somebody looks after all.
func (ws *replicaWaits) begin(w *replicaWait) (look bool) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.all == nil {
		ws.all = make(map[*replicaWait]struct{})
	}
	ws.all[w] = struct{}{}
	look, ws.looked = !ws.looked, true
	return look
}

func (ws *replicaWaits) end(w *replicaWait) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	delete(ws.all, w)
}

// wake wakes those who have waited long enough: all if this node is no master any more. held is
// what each replica holds. If nobody is left, nobody looks any longer.
func (ws *replicaWaits) wake(held []uint64, master bool) (left bool) {
	slices.Sort(held)
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for w := range ws.all {
		if !master || w.want <= len(held) && held[len(held)-w.want] >= w.index {
			delete(ws.all, w)
			close(w.woken)
		}
	}
	ws.looked = len(ws.all) > 0
	return ws.looked
}

// WaitReplicas counts the replicas that hold everything committed before the call, and waits until
// there are so many. Once another node leads, nobody here hears what they hold.
func (d dataInspector) WaitReplicas(ctx context.Context, want int) (int, error) {
	g := d.shard.group.Load()
	if g == nil {
		return 0, nil
	}
	index := g.Replica().CommitIndex()
	have, err := d.holders(index, want)
	for have < want && err == nil && ctx.Err() == nil && d.ctx.Err() == nil {
		w := &replicaWait{index: index, want: want, woken: make(chan struct{})}
		if d.waits.begin(w) {
			d.background(d.lookAfterWaits)
		}
		if have, err = d.holders(index, want); have < want && err == nil { // there may have been news
			select {
			case <-w.woken:
			case <-ctx.Done():
			case <-d.ctx.Done():
			}
			have, err = d.holders(index, want)
		}
		d.waits.end(w)
	}
	return have, err
}

// lookAfterWaits wakes those who wait for replicas, until nobody does.
func (d dataInspector) lookAfterWaits() {
	look := time.NewTicker(waitLook)
	defer look.Stop()
	for {
		g, advanced := d.shard.group.Load(), (<-chan struct{})(nil)
		if g != nil {
			advanced = g.Replica().Advanced() // before the look, or news would be missed
		}
		if !d.waits.wake(heldByReplicas(g), !d.deposed()) {
			return
		}
		select {
		case <-advanced:
		case <-look.C:
		case <-d.ctx.Done():
			return
		}
	}
}

// holders counts the replicas that are known to have the log up to an index. ErrNotMaster: they are
// fewer than wanted, and another node leads.
func (d dataInspector) holders(index uint64, want int) (n int, err error) {
	for _, held := range heldByReplicas(d.shard.group.Load()) {
		if held >= index {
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
	leader := d.shard.Leader()
	return leader != "" && leader != d.topology.Self()
}

// heldByReplicas returns up to which entry each replica is known to have the log, nothing if this
// node does not lead. g is nil while the node changes groups.
func heldByReplicas(g *shardgroup.Group) (held []uint64) {
	if g == nil || !g.Leading() {
		return nil
	}
	for _, p := range g.Replica().Progress() {
		if !slotmap.IsWitnessID(p.ID) {
			held = append(held, p.Matched)
		}
	}
	return held
}
