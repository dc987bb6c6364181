package node

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Cut links within a data group, which the metadata leader does not see.
//
// The metadata leader replaces a witness whose node has failed. But a witness may be silent towards
// its master alone: the link between the two is cut, or its disk hangs while the metadata group has
// nothing to write. The group would not survive another failure, so the master has it replaced.
//
// Once the new witness votes (shardgroup.formerMember), the metadata leader may move the role back,
// to a safer zone or to spread the witnesses. There it stays a learner for as long as it is silent,
// and the former witness keeps its vote. The master leaves it at that, so the role does not move
// back and forth. That ends when the former witness's node is forgotten, or its disk is full.
//
// The followers of a group, such as a replica and its witness, send each other nothing until the
// master dies. Then they need each other's votes. So each calls the others now and then, and tells
// the operator whom it does not reach (checkLinks). Nothing is moved for that.

// witnessSilence is since when the witness of the group that this node leads has been silent.
type witnessSilence struct {
	node  slotmap.NodeID // the map's witness
	since time.Time      // zero: no witness is silent
}

// replaceSilentWitness moves the witness of this node's group if it has been silent for long.
func (gs *groups) replaceSilentWitness(silence *witnessSilence) {
	m := gs.topology.Map()
	g := m.GroupOf(gs.topology.Self())
	if g == nil || g.Witness == "" || !gs.needsOtherWitness(m, g) {
		*silence = witnessSilence{}
		return
	}
	if silence.since.IsZero() || silence.node != g.Witness {
		*silence = witnessSilence{g.Witness, time.Now()}
	}
	if time.Since(silence.since) < slotmap.LastingSilence*gs.nodeTimeout() {
		return
	}
	*silence = witnessSilence{} // if this attempt fails, the next one follows after as long again
	meta := gs.topology.metaMember()
	if meta == nil {
		return
	}
	gs.background(func() {
		to := meta.ReachableWitness(gs.ctx, m, g, gs.topology.Self())
		if now := gs.topology.Map().Group(g.ID); to == "" || now == nil || now.Witness != g.Witness {
			return
		}
		gs.log.Warn("the witness does not answer: moving it", "from", g.Witness, "to", to)
		ctx, cancel := context.WithTimeout(gs.ctx, adminTimeout)
		defer cancel()
		_, _ = gs.topology.Change(ctx, slotmap.SetWitness(g.ID, to).MadeBy(g.ID, g.Generation))
	})
}

// needsOtherWitness reports whether this node leads the group g, and no witness that can keep a
// vote answers or is sent a snapshot.
func (gs *groups) needsOtherWitness(m *slotmap.Map, g *slotmap.Group) bool {
	own := gs.shard.group.Load()
	return own != nil && own.Leading() &&
		!slices.ContainsFunc(own.Replica().Progress(), func(p replica.Peer) bool {
			return slotmap.IsWitnessID(p.ID) && keepsWitnessVote(m.ByServerID(p.ID), g) &&
				min(time.Since(p.LastContact), time.Since(p.Delivery)) < gs.nodeTimeout()
		})
}

// keepsWitnessVote reports whether n is the witness of g, or can vote in its place for good. n may
// be nil.
func keepsWitnessVote(n *slotmap.Node, g *slotmap.Group) bool {
	return n != nil && (n.ID == g.Witness || n.MayWitness(g.ID) && !n.DiskFull)
}

const (
	// linkCheckInterval is how often a follower calls the other followers of its groups.
	linkCheckInterval = 15 * time.Second
	// linkFailures is how many calls in a row have to fail before that is reported.
	linkFailures = 2
)

// followerLinks is what checkLinks has found.
type followerLinks struct {
	mu       sync.Mutex // guards what follows
	checked  time.Time
	failures map[slotmap.NodeID]int // calls in a row
}

// unreachable reports whether the latest calls to a node have failed.
func (l *followerLinks) unreachable(id slotmap.NodeID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.failures[id] >= linkFailures
}

// checkLinks calls the other followers in the background, if that is due.
func (gs *groups) checkLinks() {
	l := &gs.links
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checked) < linkCheckInterval {
		return
	}
	failures := make(map[slotmap.NodeID]int)
	for _, n := range otherFollowers(gs.topology.Map(), gs.topology.Self()) {
		failures[n.ID] = l.failures[n.ID]
		gs.background(func() { gs.checkLink(n) })
	}
	l.checked, l.failures = time.Now(), failures
}

// otherFollowers returns the live nodes that follow a master together with self.
func otherFollowers(m *slotmap.Map, self slotmap.NodeID) (others []*slotmap.Node) {
	for _, g := range m.Groups() {
		if roleOf(m, self, g.ID) == roleNone || masterOf(g) == self {
			continue
		}
		for _, id := range append(slices.Clone(g.Members), g.Witness) {
			n := m.Node(id)
			if n != nil && id != self && id != masterOf(g) && !n.Failed && !slices.Contains(others, n) {
				others = append(others, n)
			}
		}
	}
	return others
}

// checkLink calls a node on a new connection, as an election would. A firewall may let the
// connections pass that were made before its rule.
func (gs *groups) checkLink(n *slotmap.Node) {
	ctx, cancel := context.WithTimeout(gs.ctx, joinCallTimeout)
	defer cancel()
	addr := gs.addresses.busAddr(n)
	them, err := callForInfo(ctx, gs.bus.CallMember, addr, methodNodeInfo)
	reached := them.Node == n.ID
	switch before := gs.links.note(n.ID, reached); {
	case reached && before >= linkFailures:
		gs.log.Info("the other follower is reached again", "peer", n.ID)
	case !reached && before+1 == linkFailures:
		gs.log.Warn("another follower is not reached: if their master dies, none may be elected",
			"peer", n.ID, "address", addr, "error", err)
	}
}

// note records the result of a call, and returns how many had failed in a row before it.
func (l *followerLinks) note(id slotmap.NodeID, reached bool) (before int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before = l.failures[id]
	l.failures[id]++
	if reached {
		delete(l.failures, id)
	}
	return before
}
