package plan

import (
	"fmt"
	"slices"
	"testing"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// fate is what the map wants of a server.
type fate int

const (
	stays  fate = iota // it is wanted
	goes               // it is not, but its node stays in the cluster
	leaves             // its node is being forgotten
	left               // likewise, after the map has taken it out of the group
)

// memberState is one server of a case: what Raft has it for, and what the map wants of it.
type memberState struct {
	id            string
	member, voter bool
	fate          fate
}

// TestStepsLeadThere takes every configuration of the leader, two more data members and three
// witnesses, one of them wanted at most, with everybody alive and with every choice of dead. Step
// by step each has to become what is wanted: no two rules may wait for each other. Only for the
// dead, who may come back, is there something to wait for. No step makes witnesses a majority.
func TestStepsLeadThere(t *testing.T) {
	states := [][]memberState{everyState("b", stays, goes, leaves, left),
		everyState("c", stays, goes, leaves, left),
		everyState("u~w", goes, left), everyState("v~w", goes, left), everyState("w~w", stays)}
	cases := 0
	var pick func(chosen []memberState)
	pick = func(chosen []memberState) {
		if len(chosen) < len(states) {
			for _, s := range states[len(chosen)] {
				pick(append(slices.Clip(chosen), s))
			}
			return
		}
		if even(chosen) {
			for dead := range 1 << len(chosen) {
				cases++
				checkConverges(t, chosen, dead)
			}
		}
	}
	pick(nil)
	t.Logf("%d cases", cases)
}

// even reports whether the map wants a witness exactly if it has an even number of members for the
// group.
func even(states []memberState) bool {
	members, witness := 1, false
	for _, s := range states {
		switch isWitness := slotmap.IsWitnessID(s.id); {
		case isWitness:
			witness = witness || s.fate == stays
		case s.fate == stays || s.fate == leaves:
			members++
		}
	}
	return witness == (members%2 == 0)
}

// everyState returns a server in each state that it may be in; one that is not wanted may also be
// absent altogether.
func everyState(id string, fates ...fate) []memberState {
	all := []memberState{{id: id, fate: goes}}
	for _, f := range fates {
		all = append(all, memberState{id, true, true, f}, memberState{id, true, false, f})
		if f == stays || f == leaves {
			all = append(all, memberState{id: id, fate: f})
		}
	}
	return all
}

// checkConverges takes one case; dead is a set of bits.
func checkConverges(t *testing.T, states []memberState, dead int) {
	have, w := servers([]string{"a"}), Wanted{Data: []string{"a"},
		nodes: map[string]bool{"a": true}}
	peers := map[string]Peer{}
	for i, s := range states {
		if s.member {
			have.Servers = append(have.Servers, replica.Server{ID: s.id, Voter: s.voter})
		}
		w.nodes[s.id], peers[s.id] = true, Peer{Alive: dead>>i&1 == 0, Dead: dead>>i&1 != 0}
		switch {
		case s.fate == leaves || s.fate == left:
			w.leaving = append(w.leaving, s.id)
		case s.fate == stays && slotmap.IsWitnessID(s.id):
			w.Witness = s.id
		case s.fate == stays:
			w.Data = append(w.Data, s.id)
		}
	}
	if !hasMajority(have, peers) {
		return // nothing can be done
	}
	var inMap []string // being forgotten, and members in the map until Raft has them no more
	for _, s := range states {
		if s.fate == leaves {
			inMap = append(inMap, s.id)
		}
	}
	w.Placed = true
	began := func() string { return fmt.Sprintf("%+v, dead %05b", states, dead) }
	const enough = 20
	for range enough {
		s, before := Next("a", have, w, peers), witnessesAreMajority(have.VoterIDs())
		switch i := slices.IndexFunc(have.Servers,
			func(x replica.Server) bool { return x.ID == s.Server }); s.Kind {
		case AddLearner:
			have.Servers = append(have.Servers, replica.Server{ID: s.Server})
		case Promote:
			have.Servers[i].Voter = true
		case Remove:
			have.Servers = slices.Delete(have.Servers, i, i+1)
		case None:
			if dropped(&inMap, have, &w) {
				continue
			}
			if why := unfinished(have, w, peers); why != "" {
				t.Fatalf("%s: stops at %+v: %s", began(), have, why)
			}
			return
		default:
			t.Fatalf("%s: %s at %+v", began(), s.Kind, have)
		}
		if !hasMajority(have, peers) {
			t.Fatalf("%s: %s %s leaves no majority: %+v", began(), s.Kind, s.Server, have)
		}
		if !before && witnessesAreMajority(have.VoterIDs()) {
			t.Fatalf("%s: after %s %s witnesses are a majority: %+v", began(), s.Kind, s.Server, have)
		}
	}
	t.Fatalf("%s: no end: %+v", began(), have)
}

// dropped does what the map does next: it drops a forgotten member that is out, and names a witness
// or lets it go.
func dropped(inMap *[]string, have replica.Configuration, w *Wanted) bool {
	for i, id := range *inMap {
		if _, in := have.Find(id); !in {
			*inMap = slices.Delete(*inMap, i, i+1)
			if w.Witness == "" {
				w.Witness = "w~w"
			} else {
				w.Witness = ""
			}
			return true
		}
	}
	return false
}

// unfinished says what a configuration lacks, "" if it is as wanted, as far as it can be: a server
// that is dead gets no vote, and then those that are not forgotten stay for theirs; and nobody goes
// whose vote is needed.
func unfinished(have replica.Configuration, w Wanted, peers map[string]Peer) string {
	if witnessesAreMajority(have.VoterIDs()) {
		return "witnesses are a majority"
	}
	waits := false
	for _, id := range append(slices.Clone(w.Data), w.Witness) {
		switch s, ok := have.Find(id); {
		case id == "" || ok && s.Voter:
		// a witness beside an odd number of votes would be in the way
		case peers[id].Dead, id == w.Witness && waits:
			waits = true
		default:
			return id + " has no vote"
		}
	}
	for _, s := range have.Servers {
		wanted := slices.Contains(w.Data, s.ID) || s.ID == w.Witness
		if needed := s.Voter && !canSpare(have, s.ID, peers); !wanted && !needed &&
			(!waits || slices.Contains(w.leaving, s.ID)) {
			return s.ID + " is still there"
		}
	}
	return ""
}

// hasMajority reports whether enough voters are alive.
func hasMajority(have replica.Configuration, peers map[string]Peer) bool {
	alive := 0
	for _, s := range have.Servers {
		if s.Voter && !peers[s.ID].Dead {
			alive++
		}
	}
	return 2*alive > have.Voters()
}
