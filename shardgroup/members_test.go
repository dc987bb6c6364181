package shardgroup

import (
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
	up := peerState{alive: true}
	behind := peerState{alive: true, lag: caughtUpEntries + 1}
	dead := peerState{dead: true}
	v := func(ids ...string) []string { return ids }
	for _, c := range []struct {
		name  string
		have  replica.Configuration
		want  wanted
		peers map[string]peerState
		step  step
	}{
		{"nothing to do alone", servers(v("a")), wanted{data: v("a")}, nil, step{}},
		{"a new member begins as a learner", servers(v("a")), wanted{data: v("a", "b")}, nil,
			step{stepLearner, "b"}},
		{"a learner that lags does not vote", servers(v("a"), "b"), wanted{data: v("a", "b")},
			map[string]peerState{"b": behind}, step{}},
		{"a dead learner does not vote", servers(v("a"), "b"), wanted{data: v("a", "b")},
			map[string]peerState{"b": dead}, step{}},
		{"a caught-up learner votes", servers(v("a"), "b"), wanted{data: v("a", "b")},
			map[string]peerState{"b": up}, step{stepPromote, "b"}},
		{"the witness waits for an even number of voting data members", servers(v("a"), "b", "w"),
			wanted{data: v("a", "b"), witness: "w"},
			map[string]peerState{"b": behind, "w": up}, step{}},
		{"then it votes", servers(v("a", "b"), "w"), wanted{data: v("a", "b"), witness: "w"},
			map[string]peerState{"b": up, "w": up}, step{stepPromote, "w"}},
		{"complete", servers(v("a", "b", "w")), wanted{data: v("a", "b"), witness: "w"},
			map[string]peerState{"b": up, "w": up}, step{}},
		{"a dead old incarnation goes before the new one votes", servers(v("a", "b1", "w"), "b2"),
			wanted{data: v("a", "b2"), witness: "w"},
			map[string]peerState{"b1": dead, "b2": up, "w": up}, step{stepRemove, "b1"}},
		{"a witness that is no longer wanted stays while a member catches up",
			servers(v("a", "b", "w"), "c"), wanted{data: v("a", "b", "c")},
			map[string]peerState{"b": up, "c": behind, "w": up}, step{}},
		{"and goes afterwards", servers(v("a", "b", "c", "w")), wanted{data: v("a", "b", "c")},
			map[string]peerState{"b": up, "c": up, "w": up}, step{stepRemove, "w"}},
		{"a node's second vote does not wait for a learner",
			servers(v("a", "b", "c:1~w", "c:1"), "d"), wanted{data: v("a", "b", "c:1", "d")},
			map[string]peerState{"b": up, "c:1~w": up, "c:1": up, "d": behind},
			step{stepRemove, "c:1~w"}},
		{"it goes before a forgotten member", servers(v("a", "b", "c:1~w", "c:1")),
			wanted{data: v("a", "c:1"), leaving: v("b")},
			map[string]peerState{"b": up, "c:1~w": up, "c:1": up}, step{stepRemove, "c:1~w"}},
		{"unless that is dead", servers(v("a", "b", "c:1~w", "c:1")),
			wanted{data: v("a", "c:1"), leaving: v("b"), nodes: map[string]bool{"b": true, "c:1~w": true}},
			map[string]peerState{"b": dead, "c:1~w": up, "c:1": up}, step{stepRemove, "b"}},
		{"a dead one of four voters does not wait for a learner", servers(v("a", "b", "c", "w"), "d"),
			wanted{data: v("a", "b", "d"), leaving: v("c"), witness: "w",
				nodes: map[string]bool{"c": true}},
			map[string]peerState{"b": up, "c": dead, "d": behind, "w": up}, step{stepRemove, "c"}},
		{"a dead one of three does", servers(v("a", "c", "w"), "d"),
			wanted{data: v("a", "d"), leaving: v("c"), witness: "w", nodes: map[string]bool{"c": true}},
			map[string]peerState{"c": dead, "d": behind, "w": up}, step{}},
		{"and so does one of two", servers(v("a", "c"), "d"),
			wanted{data: v("a", "d"), leaving: v("c"), nodes: map[string]bool{"c": true}},
			map[string]peerState{"c": dead, "d": behind}, step{}},
		{"a forgotten member goes before the witness", servers(v("a", "w", "b")),
			wanted{data: v("a"), leaving: v("b"), placed: true},
			map[string]peerState{"b": up, "w": up}, step{stepRemove, "b"}},
		{"a witness is replaced before it goes", servers(v("a", "b", "w1"), "w2"),
			wanted{data: v("a", "b"), witness: "w2"},
			map[string]peerState{"b": dead, "w1": up, "w2": {}}, step{}},
		{"it is replaced", servers(v("a", "b", "w1"), "w2"),
			wanted{data: v("a", "b"), witness: "w2"},
			map[string]peerState{"b": dead, "w1": up, "w2": up}, step{stepPromote, "w2"}},
		{"and then goes", servers(v("a", "b", "w1", "w2")),
			wanted{data: v("a", "b"), witness: "w2"},
			map[string]peerState{"b": dead, "w1": up, "w2": up}, step{stepRemove, "w1"}},
		{"a witness stays until the member that makes it superfluous votes",
			servers(v("a", "b", "w"), "c"), wanted{data: v("a", "b", "c")},
			map[string]peerState{"b": up, "c": {}, "w": up}, step{}},
		{"a member that moves away stays until the witness votes", servers(v("a", "b", "c"), "w"),
			wanted{data: v("a", "b"), witness: "w"},
			map[string]peerState{"b": up, "c": up, "w": {}}, step{}},
		{"and until there is one, if there will be", servers(v("a", "b", "c")),
			wanted{data: v("a", "b")},
			map[string]peerState{"b": up, "c": up}, step{}},
		{"it goes if there is no witness", servers(v("a", "b", "c")),
			wanted{data: v("a", "b"), placed: true},
			map[string]peerState{"b": up, "c": up}, step{stepRemove, "c"}},
		{"a forgotten member stays until the witness votes", servers(v("a", "b", "c"), "w"),
			wanted{data: v("a", "b"), leaving: v("c"), witness: "w", placed: true},
			map[string]peerState{"b": up, "c": up, "w": {}}, step{}},
		{"but does not wait for the dead", servers(v("a", "b", "c"), "d"),
			wanted{data: v("a", "b", "d"), leaving: v("c"), placed: true},
			map[string]peerState{"b": up, "c": up, "d": dead}, step{stepRemove, "c"}},
		{"it waits for the witness's copy, which takes long", servers(v("a", "b", "c"), "w"),
			wanted{data: v("a", "b"), leaving: v("c"), witness: "w", placed: true},
			map[string]peerState{"b": up, "c": up, "w": {dead: true, expected: true}}, step{}},
		{"a live one also waits for a witness without room", servers(v("a", "b", "c"), "w"),
			wanted{data: v("a", "b"), leaving: v("c"), witness: "w", placed: true},
			map[string]peerState{"b": up, "c": up, "w": {alive: true, noRoom: true}}, step{}},
		{"it waits for the copy of a data member", servers(v("a", "b", "w"), "d"),
			wanted{data: v("a", "d"), leaving: v("b"), witness: "w", placed: true},
			map[string]peerState{"b": up, "w": up, "d": {dead: true, expected: true}}, step{}},
		{"a witness is replaced while a member is being forgotten",
			servers(v("a", "b", "w1"), "w2"),
			wanted{data: v("a"), leaving: v("b"), witness: "w2", placed: true},
			map[string]peerState{"b": up, "w1": up, "w2": up}, step{stepPromote, "w2"}},
		{"then the old witness goes, or witnesses would be a majority",
			servers(v("a", "b", "o~w", "n~w")),
			wanted{data: v("a"), leaving: v("b"), witness: "n~w", placed: true},
			map[string]peerState{"b": up, "o~w": up, "n~w": up}, step{stepRemove, "o~w"}},
		{"or the new one, if that has died", servers(v("a", "b", "o~w", "n~w")),
			wanted{data: v("a"), leaving: v("b"), witness: "n~w", placed: true},
			map[string]peerState{"b": up, "o~w": up, "n~w": dead}, step{stepRemove, "n~w"}},
		{"and then the forgotten member", servers(v("a", "b", "n~w")),
			wanted{data: v("a"), leaving: v("b"), witness: "n~w", placed: true},
			map[string]peerState{"b": up, "n~w": up}, step{stepRemove, "b"}},
		{"a forgotten witness is replaced in the same way", servers(v("a", "b", "o~w"), "n~w"),
			wanted{data: v("a"), leaving: v("b", "o", "o~w"), witness: "n~w", placed: true},
			map[string]peerState{"b": up, "o~w": up, "n~w": up}, step{stepPromote, "n~w"}},
		{"a witness that is dead now may come back", servers(v("a", "b", "w1")),
			wanted{data: v("a", "b"), witness: "w2", nodes: map[string]bool{"w1": true},
				placed: true},
			map[string]peerState{"b": up, "w1": dead}, step{stepLearner, "w2"}},
		{"and goes when the new one votes", servers(v("a", "b", "w1", "w2")),
			wanted{data: v("a", "b"), witness: "w2", nodes: map[string]bool{"w1": true},
				placed: true},
			map[string]peerState{"b": up, "w1": dead, "w2": up}, step{stepRemove, "w1"}},
		{"a new leader does not take for dead what it has not heard yet",
			servers(v("a", "x", "w1"), "b"), wanted{data: v("a", "b"), witness: "w2"},
			map[string]peerState{"x": {}, "w1": up, "b": up}, step{stepPromote, "b"}},
		{"but an old incarnation is void when the new one answers",
			servers(v("a", "b:1", "w"), "b:2"), wanted{data: v("a", "b:2"), witness: "w"},
			map[string]peerState{"b:1": {}, "b:2": up, "w": up}, step{stepRemove, "b:1"}},
		{"even if it answered a moment ago", servers(v("a", "b:1", "w"), "b:2"),
			wanted{data: v("a", "b:2"), witness: "w"},
			map[string]peerState{"b:1": up, "b:2": up, "w": up}, step{stepRemove, "b:1"}},
		{"not before", servers(v("a", "b:1", "w"), "b:2"),
			wanted{data: v("a", "b:2"), witness: "w"},
			map[string]peerState{"b:1": up, "b:2": {}, "w": up}, step{}},
		{"an old incarnation of the witness is void as well",
			servers(v("a", "b", "w:1~w"), "w:2~w"), wanted{data: v("a", "b"), witness: "w:2~w"},
			map[string]peerState{"b": up, "w:1~w": {}, "w:2~w": up}, step{stepRemove, "w:1~w"}},
		{"a witness that becomes a member has lost nothing", servers(v("a", "b", "c:1~w"), "c:1"),
			wanted{data: v("a", "b", "c:1")},
			map[string]peerState{"b": up, "c:1~w": up, "c:1": up}, step{stepPromote, "c:1"}},
		{"a leader that must go hands over", servers(v("a", "b", "c")), wanted{data: v("b", "c")},
			map[string]peerState{"b": up, "c": up}, step{kind: stepTransfer}},
	} {
		if got := nextStep("a", c.have, c.want, c.peers); got != c.step {
			t.Errorf("%s: got %+v, want %+v", c.name, got, c.step)
		}
	}
}

// The leader is a. Members b and c stay, l is being forgotten, f is marked as failed.
func TestStepIfMoved(t *testing.T) {
	m := mustApply(t, mapOf(t, []string{"b", "c", "f", "l"}), slotmap.SetHealth("f", true))
	up, dead := peerState{alive: true}, peerState{dead: true}
	v := func(ids ...string) []string { return ids }
	type peers = map[string]peerState
	for _, c := range []struct {
		name  string
		have  replica.Configuration
		want  wanted
		peers peers
		step  step
	}{
		{"to a member", servers(v("a", "b")), wanted{data: v("b")}, peers{"b": up},
			step{kind: stepTransfer}},
		{"to a forgotten one", servers(v("a", "l"), "c"), wanted{data: v("c"), leavingMembers: v("l")},
			peers{"l": up, "c": up}, step{kind: stepTransfer}},
		{"not if it is being forgotten itself", servers(v("a", "l"), "c"),
			wanted{data: v("c"), leavingMembers: v("a", "l")}, peers{"l": up, "c": up}, step{}},
		{"by way of the witness", servers(v("a", "b", "w")), wanted{data: v("b")},
			peers{"b": dead, "w": up}, step{kind: stepDetour}},
		{"not before the member is dead", servers(v("a", "b", "w")), wanted{data: v("b")},
			peers{"w": up}, step{}},
		{"not for a failed member", servers(v("a", "f", "w")), wanted{data: v("f")},
			peers{"f": dead, "w": up}, step{}},
		{"no detour during a copy", servers(v("a", "b", "w"), "c"), wanted{data: v("b", "c")},
			peers{"b": dead, "c": {copying: true}, "w": up}, step{kind: stepTransfer}},
	} {
		if got := c.want.stepIfMoved(m, "a", c.have, c.peers); got != c.step {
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
	for i, want := range []peerState{{dead: true}, {}, {}, {dead: true, copying: true}} {
		if got := peerStates(peers[i:i+1], 0, since, now, limit)[peers[i].ID]; got != want {
			t.Errorf("%s: %+v, want %+v", peers[i].ID, got, want)
		}
	}
}

// A server that was taken out and comes back in the same term is as new as any other.
func TestMeetAgain(t *testing.T) {
	r := &leaderTerm{since: map[string]time.Time{"a": {}, "b": {}}}
	r.firstSeen(servers([]string{"a"}), 5)
	since := r.firstSeen(servers([]string{"a"}, "b"), 6)
	if r.firstSeen(servers([]string{"a"}, "b"), 7); r.safe.required != 6 {
		t.Errorf("a learner needs entry %d", r.safe.required)
	}
	if !since["a"].IsZero() || since["b"].IsZero() {
		t.Errorf("the servers are known since %v", since)
	}
}
