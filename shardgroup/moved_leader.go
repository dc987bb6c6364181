package shardgroup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a leader that has moved to another group makes way. A member keeps its vote until it is
// removed, so it may be elected after its move. It serves no client then. So, unlike any other
// leader that must go:
//
//   - it does not wait for a map from after its election, which takes a metadata leader;
//   - nor for a promotion, which may wait for its learner for as long as a copy takes;
//   - it also hands over to a member that is being forgotten, which can serve meanwhile;
//   - if it hears none of those candidates, but the map shows one without a fault, their link may
//     be cut. Then it hands over to any other voter, once in a node time-out (detour). That one
//     passes the leadership on. A witness takes care not to give it back at once (leadAsWitness).
//
// While it hears no candidate, and all have a fault, it goes on leading: a new member can get the
// keys only from it.

// hasMoved reports whether the map no longer has a server among the group's data members.
func (w *wanted) hasMoved(id string) bool {
	return !slices.Contains(w.data, id) && !slices.Contains(w.leavingMembers, id)
}

// candidates lists the members to which a leader that has moved may hand over.
func (w *wanted) candidates() []string { return slices.Concat(w.data, w.leavingMembers) }

// stepIfMoved says how a leader hands over if it has moved, and can do so now.
func (w *wanted) stepIfMoved(
	m *slotmap.Map, self string, have replica.Configuration, peers map[string]peerState,
) step {
	if !w.hasMoved(self) {
		return step{}
	}
	heard := func(id string) bool { return peers[id].heard() }
	cutOff := func(id string) bool {
		s, _ := have.Find(id)
		return s.Voter && peers[id].dead && !m.Node(nodeOf(id)).HasFault()
	}
	switch candidates := w.candidates(); {
	case slices.ContainsFunc(candidates, heard):
		return step{kind: stepTransfer}
	case slices.ContainsFunc(candidates, cutOff):
		return step{kind: stepDetour}
	}
	return step{}
}

// detour hands over to a voter that serves no client either. The caller has started r.handingOver.
func (r *leaderTerm) detour(ctx context.Context) {
	g, began := r.g, time.Now()
	if began.Sub(r.lastDetour) < g.opt.NodeTimeout {
		return
	}
	err := g.transfer(ctx, causeAnyone, g.replica.Configuration().VoterIDs())
	if !errors.Is(err, errNoSuccessor) {
		r.lastDetour = began
		g.log.Info("this node has left its group, and hears no member: tried another voter",
			"error", err)
	}
}
