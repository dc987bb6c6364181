package shardgroup

import (
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a leader that has moved to another group makes way. A member keeps its vote until it is
// removed, so it may be elected after its move. It serves no client then. So, unlike any other
// leader that must go:
//
//   - it does not wait for a map from after its election, which takes a metadata leader;
//   - it also hands over to a member that is being forgotten, which can serve meanwhile (heirs);
//   - if it hears no heir, but the map shows one without a fault, their link may be cut. Then it
//     hands over to any other voter, such as the witness, which passes the leadership on (detour).
//     If that one does not reach the heir either, the next attempt comes a node time-out later.
//
// While all heirs have a fault it goes on leading: a new member can get the keys only from it.

// hasMoved reports whether the map no longer has a server among the group's data members.
func (w *wanted) hasMoved(id string) bool {
	return !slices.Contains(w.data, id) && !slices.Contains(w.listed, id)
}

// heirs lists the members to which a leader that must go may hand over, those that stay first.
func (w *wanted) heirs(self string) []string {
	if w.hasMoved(self) {
		return slices.Concat(w.data, w.listed)
	}
	return w.data
}

// stepIfMoved is what a leader does that has no change of the configuration to make, or may not
// make it yet.
func (w *wanted) stepIfMoved(
	m *slotmap.Map, self string, have replica.Configuration, peers map[string]peerState,
) step {
	if !w.hasMoved(self) {
		return step{}
	}
	in := make(map[string]bool)
	for _, s := range have.Servers {
		in[s.ID] = s.Voter && s.ID != self
	}
	heirs := w.heirs(self)
	if slices.ContainsFunc(heirs, func(id string) bool { return peers[id].heard() }) {
		return handOver(in, heirs, peers)
	}
	cutOff := slices.ContainsFunc(heirs, func(id string) bool {
		return in[id] && peers[id].dead && !m.Node(nodeOf(id)).HasFault()
	})
	if to := handOver(in, have.VoterIDs(), peers).server; cutOff && to != "" {
		return step{stepDetour, to}
	}
	return step{}
}

// detour hands over to a voter that serves no client either.
func (g *Group) detour(ctx context.Context, to string) {
	g.log.Info("this node has left its group, and hears no member: handing over", "to", to)
	if err := g.replica.Transfer(ctx, to); err != nil {
		g.log.Warn("handing over failed", "to", to, "error", err)
	}
}
