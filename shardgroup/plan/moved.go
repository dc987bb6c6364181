package plan

import (
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a leader that has moved to another group makes way. A member keeps its vote until it is
// removed, so it may be elected after its move. It serves no client then. So, unlike any other
// leader that must go:
//
//   - it does not wait for a map from after its election, which takes a metadata leader;
//   - nor for a promotion, which may wait for its learner for as long as a copy takes;
//   - it also transfers leadership to a member that is being forgotten, which can serve meanwhile;
//   - if it hears none of those candidates, but the map shows one without a fault, their link may
//     be cut. Then it transfers leadership to any other voter, once in a node time-out (detour).
//     That one passes the leadership on. A witness takes care not to give it back at once
//     (leadAsWitness).
//
// While it hears no candidate, and all have a fault, it goes on leading: a new member can get the
// keys only from it.

// HasMoved reports whether the map no longer has a server among the group's data members.
func (w *Wanted) HasMoved(id string) bool {
	return !slices.Contains(w.Data, id) && !slices.Contains(w.leavingMembers, id)
}

// Candidates lists the members to which a leader that has moved may transfer leadership.
func (w *Wanted) Candidates() []string { return slices.Concat(w.Data, w.leavingMembers) }

// StepIfMoved says how a leader transfers leadership if it has moved, and can do so now.
func (w *Wanted) StepIfMoved(
	m *slotmap.Map, self string, have replica.Configuration, peers map[string]Peer,
) Step {
	if !w.HasMoved(self) {
		return Step{}
	}
	heard := func(id string) bool { return peers[id].Heard() }
	cutOff := func(id string) bool {
		s, _ := have.Find(id)
		return s.Voter && peers[id].Dead && !m.Node(slotmap.NodeOf(id)).HasFault()
	}
	switch candidates := w.Candidates(); {
	case slices.ContainsFunc(candidates, heard):
		return Step{Kind: Transfer}
	case slices.ContainsFunc(candidates, cutOff):
		return Step{Kind: Detour}
	}
	return Step{}
}
