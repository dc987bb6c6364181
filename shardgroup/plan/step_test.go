package plan

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

func servers(voters []string, learners ...string) replica.Configuration {
	var c replica.Configuration
	for _, id := range voters {
		c.Servers = append(c.Servers, replica.Server{ID: id, Voter: true})
	}
	for _, id := range learners {
		c.Servers = append(c.Servers, replica.Server{ID: id})
	}
	return c
}

func TestNextStep(t *testing.T) {
	up := Peer{Alive: true}
	behind := Peer{Alive: true, Lag: CaughtUpEntries + 1}
	dead := Peer{Dead: true}
	v := func(ids ...string) []string { return ids }
	for _, c := range []struct {
		name  string
		have  replica.Configuration
		want  Wanted
		peers map[string]Peer
		step  Step
	}{
		{"nothing to do alone", servers(v("a")), Wanted{Data: v("a")}, nil, Step{}},
		{"a new member begins as a learner", servers(v("a")), Wanted{Data: v("a", "b")}, nil,
			Step{AddLearner, "b"}},
		{"a learner that lags does not vote", servers(v("a"), "b"), Wanted{Data: v("a", "b")},
			map[string]Peer{"b": behind}, Step{}},
		{"a dead learner does not vote", servers(v("a"), "b"), Wanted{Data: v("a", "b")},
			map[string]Peer{"b": dead}, Step{}},
		{"a caught-up learner votes", servers(v("a"), "b"), Wanted{Data: v("a", "b")},
			map[string]Peer{"b": up}, Step{Promote, "b"}},
		{"the witness waits for an even number of voting data members", servers(v("a"), "b", "w"),
			Wanted{Data: v("a", "b"), Witness: "w"},
			map[string]Peer{"b": behind, "w": up}, Step{}},
		{"then it votes", servers(v("a", "b"), "w"), Wanted{Data: v("a", "b"), Witness: "w"},
			map[string]Peer{"b": up, "w": up}, Step{Promote, "w"}},
		{"complete", servers(v("a", "b", "w")), Wanted{Data: v("a", "b"), Witness: "w"},
			map[string]Peer{"b": up, "w": up}, Step{}},
		{"a dead old incarnation goes before the new one votes", servers(v("a", "b1", "w"), "b2"),
			Wanted{Data: v("a", "b2"), Witness: "w"},
			map[string]Peer{"b1": dead, "b2": up, "w": up}, Step{Remove, "b1"}},
		{"a witness that is no longer wanted stays while a member catches up",
			servers(v("a", "b", "w"), "c"), Wanted{Data: v("a", "b", "c")},
			map[string]Peer{"b": up, "c": behind, "w": up}, Step{}},
		{"and goes afterwards", servers(v("a", "b", "c", "w")), Wanted{Data: v("a", "b", "c")},
			map[string]Peer{"b": up, "c": up, "w": up}, Step{Remove, "w"}},
		{"a node's second vote does not wait for a learner",
			servers(v("a", "b", "c:1~w", "c:1"), "d"), Wanted{Data: v("a", "b", "c:1", "d")},
			map[string]Peer{"b": up, "c:1~w": up, "c:1": up, "d": behind},
			Step{Remove, "c:1~w"}},
		{"it goes before a forgotten member", servers(v("a", "b", "c:1~w", "c:1")),
			Wanted{Data: v("a", "c:1"), leaving: v("b")},
			map[string]Peer{"b": up, "c:1~w": up, "c:1": up}, Step{Remove, "c:1~w"}},
		{"unless that is dead", servers(v("a", "b", "c:1~w", "c:1")),
			Wanted{Data: v("a", "c:1"), leaving: v("b"), nodes: map[string]bool{"b": true, "c:1~w": true}},
			map[string]Peer{"b": dead, "c:1~w": up, "c:1": up}, Step{Remove, "b"}},
		{"a dead one of four voters does not wait for a learner", servers(v("a", "b", "c", "w"), "d"),
			Wanted{Data: v("a", "b", "d"), leaving: v("c"), Witness: "w",
				nodes: map[string]bool{"c": true}},
			map[string]Peer{"b": up, "c": dead, "d": behind, "w": up}, Step{Remove, "c"}},
		{"a dead one of three does", servers(v("a", "c", "w"), "d"),
			Wanted{Data: v("a", "d"), leaving: v("c"), Witness: "w", nodes: map[string]bool{"c": true}},
			map[string]Peer{"c": dead, "d": behind, "w": up}, Step{}},
		{"and so does one of two", servers(v("a", "c"), "d"),
			Wanted{Data: v("a", "d"), leaving: v("c"), nodes: map[string]bool{"c": true}},
			map[string]Peer{"c": dead, "d": behind}, Step{}},
		{"a forgotten member goes before the witness", servers(v("a", "w", "b")),
			Wanted{Data: v("a"), leaving: v("b"), Placed: true},
			map[string]Peer{"b": up, "w": up}, Step{Remove, "b"}},
		{"a witness is replaced before it goes", servers(v("a", "b", "w1"), "w2"),
			Wanted{Data: v("a", "b"), Witness: "w2"},
			map[string]Peer{"b": dead, "w1": up, "w2": {}}, Step{}},
		{"it is replaced", servers(v("a", "b", "w1"), "w2"),
			Wanted{Data: v("a", "b"), Witness: "w2"},
			map[string]Peer{"b": dead, "w1": up, "w2": up}, Step{Promote, "w2"}},
		{"and then goes", servers(v("a", "b", "w1", "w2")),
			Wanted{Data: v("a", "b"), Witness: "w2"},
			map[string]Peer{"b": dead, "w1": up, "w2": up}, Step{Remove, "w1"}},
		{"a witness stays until the member that makes it superfluous votes",
			servers(v("a", "b", "w"), "c"), Wanted{Data: v("a", "b", "c")},
			map[string]Peer{"b": up, "c": {}, "w": up}, Step{}},
		{"a member that moves away stays until the witness votes", servers(v("a", "b", "c"), "w"),
			Wanted{Data: v("a", "b"), Witness: "w"},
			map[string]Peer{"b": up, "c": up, "w": {}}, Step{}},
		{"and until there is one, if there will be", servers(v("a", "b", "c")),
			Wanted{Data: v("a", "b")},
			map[string]Peer{"b": up, "c": up}, Step{}},
		{"it goes if there is no witness", servers(v("a", "b", "c")),
			Wanted{Data: v("a", "b"), Placed: true},
			map[string]Peer{"b": up, "c": up}, Step{Remove, "c"}},
		{"a forgotten member stays until the witness votes", servers(v("a", "b", "c"), "w"),
			Wanted{Data: v("a", "b"), leaving: v("c"), Witness: "w", Placed: true},
			map[string]Peer{"b": up, "c": up, "w": {}}, Step{}},
		{"but does not wait for the dead", servers(v("a", "b", "c"), "d"),
			Wanted{Data: v("a", "b", "d"), leaving: v("c"), Placed: true},
			map[string]Peer{"b": up, "c": up, "d": dead}, Step{Remove, "c"}},
		{"it waits for the witness's copy, which takes long", servers(v("a", "b", "c"), "w"),
			Wanted{Data: v("a", "b"), leaving: v("c"), Witness: "w", Placed: true},
			map[string]Peer{"b": up, "c": up, "w": {Dead: true, Expected: true}}, Step{}},
		{"a live one also waits for a witness without room", servers(v("a", "b", "c"), "w"),
			Wanted{Data: v("a", "b"), leaving: v("c"), Witness: "w", Placed: true},
			map[string]Peer{"b": up, "c": up, "w": {Alive: true, NoSpace: true}}, Step{}},
		{"it waits for the copy of a data member", servers(v("a", "b", "w"), "d"),
			Wanted{Data: v("a", "d"), leaving: v("b"), Witness: "w", Placed: true},
			map[string]Peer{"b": up, "w": up, "d": {Dead: true, Expected: true}}, Step{}},
		{"a witness is replaced while a member is being forgotten",
			servers(v("a", "b", "w1"), "w2"),
			Wanted{Data: v("a"), leaving: v("b"), Witness: "w2", Placed: true},
			map[string]Peer{"b": up, "w1": up, "w2": up}, Step{Promote, "w2"}},
		{"then the old witness goes, or witnesses would be a majority",
			servers(v("a", "b", "o~w", "n~w")),
			Wanted{Data: v("a"), leaving: v("b"), Witness: "n~w", Placed: true},
			map[string]Peer{"b": up, "o~w": up, "n~w": up}, Step{Remove, "o~w"}},
		{"or the new one, if that has died", servers(v("a", "b", "o~w", "n~w")),
			Wanted{Data: v("a"), leaving: v("b"), Witness: "n~w", Placed: true},
			map[string]Peer{"b": up, "o~w": up, "n~w": dead}, Step{Remove, "n~w"}},
		{"and then the forgotten member", servers(v("a", "b", "n~w")),
			Wanted{Data: v("a"), leaving: v("b"), Witness: "n~w", Placed: true},
			map[string]Peer{"b": up, "n~w": up}, Step{Remove, "b"}},
		{"a forgotten witness is replaced in the same way", servers(v("a", "b", "o~w"), "n~w"),
			Wanted{Data: v("a"), leaving: v("b", "o", "o~w"), Witness: "n~w", Placed: true},
			map[string]Peer{"b": up, "o~w": up, "n~w": up}, Step{Promote, "n~w"}},
		{"a witness that is dead now may come back", servers(v("a", "b", "w1")),
			Wanted{Data: v("a", "b"), Witness: "w2", nodes: map[string]bool{"w1": true},
				Placed: true},
			map[string]Peer{"b": up, "w1": dead}, Step{AddLearner, "w2"}},
		{"and goes when the new one votes", servers(v("a", "b", "w1", "w2")),
			Wanted{Data: v("a", "b"), Witness: "w2", nodes: map[string]bool{"w1": true},
				Placed: true},
			map[string]Peer{"b": up, "w1": dead, "w2": up}, Step{Remove, "w1"}},
		{"a new leader does not take for dead what it has not heard yet",
			servers(v("a", "x", "w1"), "b"), Wanted{Data: v("a", "b"), Witness: "w2"},
			map[string]Peer{"x": {}, "w1": up, "b": up}, Step{Promote, "b"}},
		{"but an old incarnation is void when the new one answers",
			servers(v("a", "b:1", "w"), "b:2"), Wanted{Data: v("a", "b:2"), Witness: "w"},
			map[string]Peer{"b:1": {}, "b:2": up, "w": up}, Step{Remove, "b:1"}},
		{"even if it answered a moment ago", servers(v("a", "b:1", "w"), "b:2"),
			Wanted{Data: v("a", "b:2"), Witness: "w"},
			map[string]Peer{"b:1": up, "b:2": up, "w": up}, Step{Remove, "b:1"}},
		{"not before", servers(v("a", "b:1", "w"), "b:2"),
			Wanted{Data: v("a", "b:2"), Witness: "w"},
			map[string]Peer{"b:1": up, "b:2": {}, "w": up}, Step{}},
		{"an old incarnation of the witness is void as well",
			servers(v("a", "b", "w:1~w"), "w:2~w"), Wanted{Data: v("a", "b"), Witness: "w:2~w"},
			map[string]Peer{"b": up, "w:1~w": {}, "w:2~w": up}, Step{Remove, "w:1~w"}},
		{"a witness that becomes a member has lost nothing", servers(v("a", "b", "c:1~w"), "c:1"),
			Wanted{Data: v("a", "b", "c:1")},
			map[string]Peer{"b": up, "c:1~w": up, "c:1": up}, Step{Promote, "c:1"}},
		{"a leader that must go hands over", servers(v("a", "b", "c")), Wanted{Data: v("b", "c")},
			map[string]Peer{"b": up, "c": up}, Step{Kind: Transfer}},
	} {
		if got := Next("a", c.have, c.want, c.peers); got != c.step {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.step)
		}
	}
}

// The leader is a. Members b and c stay, l is being forgotten, f is marked as failed.
func TestStepIfMoved(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "b", Incarnation: "1"}, slotmap.Group{ID: "of b"})
	for _, id := range []slotmap.NodeID{"c", "f", "l"} {
		m = applied(t, m, slotmap.AddNode(slotmap.Node{ID: id, Incarnation: "1"},
			slotmap.Group{ID: slotmap.GroupID("of " + id)}, nil, 0, 0))
	}
	m = applied(t, m, slotmap.SetHealth("f", true))
	up, dead := Peer{Alive: true}, Peer{Dead: true}
	v := func(ids ...string) []string { return ids }
	type peers = map[string]Peer
	for _, c := range []struct {
		name  string
		have  replica.Configuration
		want  Wanted
		peers peers
		step  Step
	}{
		{"to a member", servers(v("a", "b")), Wanted{Data: v("b")}, peers{"b": up},
			Step{Kind: Transfer}},
		{"to a forgotten one", servers(v("a", "l"), "c"), Wanted{Data: v("c"), leavingMembers: v("l")},
			peers{"l": up, "c": up}, Step{Kind: Transfer}},
		{"not if it is being forgotten itself", servers(v("a", "l"), "c"),
			Wanted{Data: v("c"), leavingMembers: v("a", "l")}, peers{"l": up, "c": up}, Step{}},
		{"by way of the witness", servers(v("a", "b", "w")), Wanted{Data: v("b")},
			peers{"b": dead, "w": up}, Step{Kind: Detour}},
		{"not before the member is dead", servers(v("a", "b", "w")), Wanted{Data: v("b")},
			peers{"w": up}, Step{}},
		{"not for a failed member", servers(v("a", "f", "w")), Wanted{Data: v("f")},
			peers{"f": dead, "w": up}, Step{}},
		{"no detour during a copy", servers(v("a", "b", "w"), "c"), Wanted{Data: v("b", "c")},
			peers{"b": dead, "c": {Copying: true}, "w": up}, Step{Kind: Transfer}},
	} {
		if got := c.want.StepIfMoved(m, "a", c.have, c.peers); got != c.step {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.step)
		}
	}
}

// A server that has just come in has not answered yet, and is not dead.
func TestPeerStates(t *testing.T) {
	const limit = time.Second
	now := time.Now()
	since := map[string]time.Time{"old": now.Add(-limit), "new": now.Add(-limit / 2)}
	peers := []replica.Peer{{ID: "old"}, {ID: "new"}, {ID: "unseen"}, {ID: "old", Delivery: now}}
	for i, want := range []Peer{{Dead: true}, {}, {}, {Dead: true, Copying: true}} {
		if got := Peers(peers[i:i+1], 0, since, now, limit)[peers[i].ID]; got != want {
			t.Errorf("%s: %+v, want %+v", peers[i].ID, got, want)
		}
	}
}

// A node that moved away is let go once neither configuration has a server of it, but for
// the one that it is now wanted as.
func TestFormer(t *testing.T) {
	a, b := slotmap.NodeID(strings.Repeat("a", 40)), slotmap.NodeID(strings.Repeat("b", 40))
	ga, gb := slotmap.GroupID(strings.Repeat("1", 40)), slotmap.GroupID(strings.Repeat("2", 40))
	m := slotmap.NewMap("c", slotmap.Node{ID: a, Incarnation: "i"}, slotmap.Group{ID: ga})
	m = applied(t, m, slotmap.AddNode(slotmap.Node{ID: b, Incarnation: "i"},
		slotmap.Group{ID: gb}, nil, 0, 0))
	m = applied(t, m, slotmap.SetWitness(ga, b))
	witnessed := m
	m = applied(t, m, slotmap.SetWitness(ga, ""))
	server := func(id slotmap.NodeID) replica.Server {
		return replica.Server{ID: slotmap.ServerID(id, "i"), Voter: true}
	}
	as := replica.Server{ID: slotmap.WitnessID(b, "i"), Voter: true}
	alone, both := replica.Configuration{Servers: []replica.Server{server(a)}},
		replica.Configuration{Servers: []replica.Server{server(a), as}}
	w, _ := Want(m, ga)
	for _, c := range []struct {
		committed, latest replica.Configuration
		out               bool
	}{{both, both, false}, {both, alone, false}, {alone, both, false}, {alone, alone, true}} {
		if got := FormerMember(m, ga, w, c.committed, c.latest); (got == b) != c.out {
			t.Errorf("committed %v, latest %v: %q may be forgotten", c.committed, c.latest, got)
		}
	}
	again := applied(t, m, slotmap.SetWitness(ga, b))
	w, _ = Want(again, ga)
	if got := FormerMember(again, ga, w, both, both); got != b {
		t.Error("it is the witness again: there is nothing to wait for")
	}
	if got := FormerMember(witnessed, ga, w, both, both); got != "" {
		t.Errorf("nobody has gone, but %q", got)
	}
}

func applied(t *testing.T, m *slotmap.Map, c slotmap.Change) *slotmap.Map {
	t.Helper()
	next, err := m.Apply(c)
	if err != nil {
		t.Fatalf("%s: %v", c.Kind, err)
	}
	return next
}
