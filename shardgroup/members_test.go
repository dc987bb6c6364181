package shardgroup

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A leader whose map does not know that it leads may have an old one, in which somebody is a member
// who has been forgotten since. It takes nobody in by that map.
func TestOldMapTakesNobodyIn(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		g.cutOff.Store(true)
		old, heir := g.leader(), g.followers()[0]
		if err := old.replica.Transfer(t.Context(), slotmap.ServerID(heir.node, "1")); err != nil {
			t.Fatal(err)
		}
		g.until("another leader", func() bool { return g.leader() == heir })
		g.mu.Lock()
		m := mustApply(t, g.topology, slotmap.AddNode(slotmap.Node{ID: "c", Incarnation: "1"},
			slotmap.Group{ID: "of c"}, nil, 0, 0))
		g.topology = mustApply(t, m, slotmap.MoveNode("c", testGroup))
		g.mu.Unlock()
		g.open("c", false)
		time.Sleep(5 * time.Second)
		if c := heir.replica.Configuration(); len(c.Servers) != 2 {
			t.Errorf("it has taken somebody in: %+v", c.Servers)
		}
		g.cutOff.Store(false)
		g.until("c votes", func() bool { return heir.replica.Configuration().Voters() == 3 })
	})
}

// Nor does it take anybody out: by a newer map that node may be a member, and the only other copy.
func TestOldMapTakesNobodyOut(t *testing.T) {
	inBubble(t, "a b c d", func(t *testing.T, g *trio) {
		heir, moves := g.followers()[0], g.followers()[1]
		g.cutOff.Store(true)
		if err := g.leader().replica.Transfer(t.Context(), slotmap.ServerID(heir.node, "1")); err != nil {
			t.Fatal(err)
		}
		g.until("another leader", func() bool { return g.leader() == heir })
		synctest.Wait() // the leader before it looks at the map no more
		g.mu.Lock()
		m := mustApply(t, g.topology, slotmap.AddNode(slotmap.Node{ID: "e", Incarnation: "1"},
			slotmap.Group{ID: "of e"}, nil, 0, 0))
		g.topology = mustApply(t, m, slotmap.MoveNode(moves.node, "of e"))
		g.mu.Unlock()
		time.Sleep(5 * time.Second) // virtual: the leader loop runs many times by the old map
		if c := heir.replica.Configuration(); c.Voters() != 4 {
			t.Errorf("it has taken somebody out: %+v", c.Servers)
		}
		g.cutOff.Store(false)
		g.until("the node is out", func() bool { return heir.replica.Configuration().Voters() == 3 })
	})
}

// By a new leader's old map a node that had left the group is a member again. It has moved away
// once more since, and still has a vote. The leader does not tell the metadata group that it may be
// forgotten.
func TestOldMapLetsNobodyGo(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		heir, moves := g.followers()[0], g.followers()[1]
		g.cutOff.Store(true)
		if err := g.leader().replica.Transfer(t.Context(), slotmap.ServerID(heir.node, "1")); err != nil {
			t.Fatal(err)
		}
		g.until("another leader", func() bool { return g.leader() == heir })
		synctest.Wait() // the leader before it looks at the map no more
		g.staysFormer(moves.node)
	})
}

// The same for a leader that the map knows, and that cannot tell that its map lags. It does tell
// the metadata group, which sees by which map it went.
func TestLaggingMapLetsNobodyGo(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.staysFormer(g.followers()[0].node)
	})
}

// staysFormer moves a node out of the group, back, and out again; the members' map lacks the last
// move. It checks that the metadata group goes on waiting for the node's vote to be taken away.
func (g *trio) staysFormer(moves slotmap.NodeID) {
	t := g.t
	t.Helper()
	add := slotmap.AddNode(slotmap.Node{ID: "d", Incarnation: "1"}, slotmap.Group{ID: "of d"},
		nil, 0, 0)
	m := mustApply(t, g.Map(), add)
	m = mustApply(t, m, slotmap.MoveNode(moves, "of d"))
	m = mustApply(t, m, slotmap.MoveNode(moves, testGroup))
	g.old.Store(m)
	m = mustApply(t, m, slotmap.MoveNode(moves, "of d"))
	g.mu.Lock()
	g.topology = m
	g.mu.Unlock()
	g.cutOff.Store(false)
	time.Sleep(5 * time.Second) // virtual: the leader loop runs many times by the old map
	if g.leader().replica.Configuration().Voters() != 3 {
		t.Fatal("it has no vote any more: the test shows nothing")
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if !slices.Contains(g.topology.Group(testGroup).Former, moves) {
		t.Error("it may be forgotten, and has a vote")
	}
}

// A server that was taken out and comes back in the same term is as new as any other.
func TestMeetAgain(t *testing.T) {
	one := replica.Configuration{Servers: []replica.Server{{ID: "a", Voter: true}}}
	two := replica.Configuration{Servers: []replica.Server{{ID: "a", Voter: true}, {ID: "b"}}}
	r := &leaderTerm{since: map[string]time.Time{"a": {}, "b": {}}}
	r.firstSeen(one, 5)
	since := r.firstSeen(two, 6)
	if r.firstSeen(two, 7); r.safe.required != 6 {
		t.Errorf("a learner needs entry %d", r.safe.required)
	}
	if !since["a"].IsZero() || since["b"].IsZero() {
		t.Errorf("the servers are known since %v", since)
	}
}
