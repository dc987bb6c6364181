package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Cut links between followers, which neither their master nor the metadata leader sees.
//
// The followers of a group, such as a replica and its witness, send each other nothing until the
// master dies. Then they need each other's votes. So each calls the others now and then, and tells
// the operator whom it does not reach (checkLinks). Nothing is moved for that.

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
func (ag *Agent) checkLinks() {
	l := &ag.links
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.checked) < linkCheckInterval {
		return
	}
	failures := make(map[slotmap.NodeID]int)
	for _, n := range otherFollowers(ag.topology.Map(), ag.topology.Self()) {
		failures[n.ID] = l.failures[n.ID]
		ag.Background(func() { ag.checkLink(n) })
	}
	l.checked, l.failures = time.Now(), failures
}

// otherFollowers returns the live nodes that follow a master together with self.
func otherFollowers(m *slotmap.Map, self slotmap.NodeID) (others []*slotmap.Node) {
	for _, g := range m.Groups() {
		if roleOf(m, self, g.ID) == roleNone || g.Master() == self {
			continue
		}
		for _, id := range append(slices.Clone(g.Members), g.Witness) {
			n := m.Node(id)
			if n != nil && id != self && id != g.Master() && !n.Failed && !slices.Contains(others, n) {
				others = append(others, n)
			}
		}
	}
	return others
}

// checkLink calls a node on a new connection, as an election would. A firewall may let the
// connections pass that were made before its rule.
func (ag *Agent) checkLink(n *slotmap.Node) {
	ctx, cancel := context.WithTimeout(ag.Ctx, process.CallTimeout)
	defer cancel()
	id, _ := ag.addresses.NodeAt(ctx, ag.addresses.BusAddr(n))
	ag.links.note(n.ID, id == n.ID)
}

// note records the result of a call.
func (l *followerLinks) note(id slotmap.NodeID, reached bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failures[id]++
	if reached {
		delete(l.failures, id)
	}
}

// IsUnreachable reports whether the latest calls to another follower have failed.
func (ag *Agent) IsUnreachable(id slotmap.NodeID) bool { return ag.links.unreachable(id) }
