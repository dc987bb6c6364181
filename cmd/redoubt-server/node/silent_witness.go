package node

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The metadata leader replaces a witness whose node has failed. But a witness may be silent towards
// its master alone: the link between the two is cut, or its disk hangs while the metadata group has
// nothing to write. The group would not survive another failure, so the master has it replaced.
//
// The metadata leader may later move the witness back, to a safer zone. There it stays a learner
// for as long as it is silent, and the former witness keeps its vote. The master leaves it at that,
// so the role does not move back and forth.

// witnessSilence is since when the witness of the group that this node leads has been silent.
type witnessSilence struct {
	node  slotmap.NodeID // the map's witness
	since time.Time      // zero: no witness is silent
}

// replaceSilentWitness moves the witness of this node's group if it has been silent for long.
func (gs *groups) replaceSilentWitness(silence *witnessSilence) {
	m := gs.topology.Map()
	g := m.GroupOf(gs.topology.Self())
	if g == nil || g.Witness == "" || !gs.witnessesAreSilent() {
		*silence = witnessSilence{}
		return
	}
	if silence.since.IsZero() || silence.node != g.Witness {
		*silence = witnessSilence{g.Witness, time.Now()}
	}
	if time.Since(silence.since) < metaraft.LastingSilence*gs.nodeTimeout() {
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

// witnessesAreSilent reports whether this node leads its group, and no witness in Raft's
// configuration answers or is sent a snapshot.
func (gs *groups) witnessesAreSilent() bool {
	own := gs.shard.group.Load()
	return own != nil && own.Leading() &&
		!slices.ContainsFunc(own.Replica().Progress(), func(p replica.Peer) bool {
			return slotmap.IsWitnessID(p.ID) &&
				min(time.Since(p.LastContact), time.Since(p.Delivery)) < gs.nodeTimeout()
		})
}
