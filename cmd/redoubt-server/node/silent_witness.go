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
// It does so only if the witness votes. If the map places one there again, that one stays a
// learner, and the former witness keeps its vote: so the role does not move back and forth.

// silentWitnessTimeouts is for how many node time-outs a witness may be silent. By then the
// metadata leader has acted, if it can.
const silentWitnessTimeouts = 15

// witnessSilence is since when the witness of the group that this node leads has been silent.
type witnessSilence struct {
	node  slotmap.NodeID // "": there is no such witness
	since time.Time
}

// replaceSilentWitness moves the witness of this node's group if it has been silent for long.
func (gs *groups) replaceSilentWitness(silence *witnessSilence) {
	m := gs.topology.Map()
	g := m.GroupOf(gs.topology.Self())
	if g == nil || !gs.witnessIsSilent(m.Node(g.Witness)) {
		*silence = witnessSilence{}
		return
	}
	if silence.node != g.Witness {
		*silence = witnessSilence{g.Witness, time.Now()}
	}
	if time.Since(silence.since) < silentWitnessTimeouts*gs.nodeTimeout() {
		return
	}
	*silence = witnessSilence{} // if this attempt fails, the next one follows after as long again
	if to := metaraft.OtherWitness(m, g); to != "" {
		gs.log.Warn("the witness does not answer: moving it", "from", g.Witness, "to", to)
		gs.background(func() {
			ctx, cancel := context.WithTimeout(gs.ctx, adminTimeout)
			defer cancel()
			_, _ = gs.topology.Change(ctx, slotmap.SetWitness(g.ID, to).MadeBy(g.ID, g.Generation))
		})
	}
}

// witnessIsSilent reports whether this node leads its group, and a node that votes there as the
// witness neither answers nor is sent a snapshot.
func (gs *groups) witnessIsSilent(witness *slotmap.Node) bool {
	own := gs.shard.group.Load()
	return own != nil && witness != nil &&
		slices.ContainsFunc(own.Replica().Progress(), func(p replica.Peer) bool {
			return p.ID == witness.WitnessID() && p.Voter &&
				min(time.Since(p.LastContact), time.Since(p.Delivery)) > gs.nodeTimeout()
		})
}
