package shardgroup

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a leader has a witness replaced that it does not hear.
//
// The metadata leader replaces a witness whose node has failed. But a witness may be silent towards
// its master alone: the link between the two is cut, or its disk hangs while the metadata group has
// nothing to write. The group would not survive another failure, so after slotmap.LastingSilence
// the master moves the role to a node that it reaches. Until that move has had its time, no vote is
// given up for want of a witness (learners.go). Each leader counts anew, also one that is held.
//
// Once the new witness votes (plan.FormerMember), the metadata leader may move the role back, to a
// safer zone or to spread the witnesses. There it stays a learner for as long as it is silent, and
// the former witness keeps its vote. The master leaves it at that, so the role does not move back
// and forth. That ends when the former witness is silent too, or its node is forgotten, becomes a
// member of the group, or has a full disk.

const (
	// moveTimeouts is how many node time-outs a move may take. The metadata group may have to elect
	// a leader first.
	moveTimeouts = 5
	// witnessTimeouts is within how many a silent witness is moved, if it can be.
	witnessTimeouts = slotmap.LastingSilence + moveTimeouts
)

// witnessSilence is the time in which a leader hears neither the witness nor a former one. The zero
// value says that it hears one, or that the group has no witness.
type witnessSilence struct {
	witness string    // the server that the map names
	since   time.Time // when the silence began
	tried   time.Time // when the move was last tried; at first the same as since
}

// awaitsMove reports whether the witness is silent, and the time for the first move is not over.
func (s witnessSilence) awaitsMove(nodeTimeout time.Duration) bool {
	return s.witness != "" && time.Since(s.since) < witnessTimeouts*nodeTimeout
}

// replaceSilentWitness times the silence, and tries a move after each LastingSilence of it.
func (r *leaderTerm) replaceSilentWitness(
	ctx context.Context, m *slotmap.Map, peers map[string]plan.Peer,
) {
	witness, s := r.want(m).Witness, &r.witnessSilence
	switch {
	case witness == "" || peers[witness].Heard() || hearsFormerWitness(m, r.g.opt.ID, peers):
		*s = witnessSilence{}
	case s.witness != witness:
		*s = witnessSilence{witness: witness, since: time.Now(), tried: time.Now()}
	case time.Since(s.tried) >= slotmap.LastingSilence*r.g.opt.NodeTimeout:
		s.tried = time.Now()
		r.wg.Go(func() { r.g.moveWitness(ctx, m) })
	}
}

// hearsFormerWitness reports whether a witness is heard whose node can keep that role for good.
func hearsFormerWitness(m *slotmap.Map, group slotmap.GroupID, peers map[string]plan.Peer) bool {
	for id, p := range peers {
		n := m.ByServerID(id)
		if slotmap.IsWitnessID(id) && p.Heard() && n != nil && n.MayWitness(group) && !n.DiskFull {
			return true
		}
	}
	return false
}

// moveWitness gives the role of m's witness to another node, unless it has moved meanwhile.
func (g *Group) moveWitness(ctx context.Context, m *slotmap.Map) {
	ctx, cancel := context.WithTimeout(ctx, moveTimeouts*g.opt.NodeTimeout)
	defer cancel()
	group := m.Group(g.opt.ID)
	to := g.topology.ReachableWitness(ctx, m, group)
	now := g.topology.Map().Group(group.ID)
	if to == "" || now == nil || now.Witness != group.Witness {
		return
	}
	g.log.Warn("the witness does not answer: moving it", "from", group.Witness, "to", to)
	change := slotmap.SetWitness(group.ID, to).MadeBy(group.ID, g.opt.Generation)
	if _, err := g.topology.Change(ctx, change); err != nil {
		g.logNotTaken(ctx, change, err)
	}
}
