package shardgroup

import (
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A group's part in CLUSTER RESET (cmd/redoubt-server/node/reset.go). Before a node deletes its
// data it asks each of its members whether its vote (AskToLeave) or acknowledged writes would be
// lost (OnlyCopy, MayHaveKeys, MayHaveWrites). The last data member of a group also shuts all gates
// by one entry, which has no effect if a slot has keys (GiveUp). Any other master has to hand over
// first (MayServe). So no write is acknowledged after the check.

// AskToLeave asks whether the leader has removed this member, and if not, whether its vote is still
// needed. Both are false if nobody answers. The vote is needed if
//
//   - the leader counts it;
//   - others answer, and have elected no leader within a node time-out; or
//   - this member leads, and has yet to hand over to a data voter that answers.
func (g *Group) AskToLeave(ctx context.Context) (removed, voteNeeded bool) {
	asking, cancel := context.WithTimeout(ctx, g.opt.NodeTimeout)
	defer cancel()
	for !g.replica.IsLeader() {
		if answer := g.askLeader(asking); answer != "" {
			return answer == "no", answer == "yes" // "yes": it is still a member
		}
		if !g.pause(asking, catchUpPoll) {
			break
		}
	}
	leads := g.replica.IsLeader()
	return false, slices.ContainsFunc(g.replica.Configuration().Servers, func(s replica.Server) bool {
		if s.ID == g.opt.ServerID || leads && (!s.Voter || slotmap.IsWitnessID(s.ID)) {
			return false
		}
		return g.askReady(ctx, s.ID).answers
	})
}

// OnlyDataVoter reports whether this member is the only voter that holds the group's data.
func (g *Group) OnlyDataVoter() bool {
	only := false
	for _, s := range g.replica.Configuration().Servers {
		switch {
		case !s.Voter || slotmap.IsWitnessID(s.ID):
		case s.ID != g.opt.ServerID:
			return false
		default:
			only = true
		}
	}
	return only
}

// OnlyCopy reports whether this data member has keys, and no other data member confirms that it has
// them too: the others may have lost their disks, and be catching up, or not answer. It is false if
// the map lacks the group.
func (g *Group) OnlyCopy(ctx context.Context) bool {
	w, ok := want(g.dep.Topology.Map(), g.opt.ID)
	if !ok || !g.MayHaveKeys() {
		return false
	}
	return !slices.ContainsFunc(without(w.data, g.opt.ServerID), func(id string) bool {
		return g.askReady(ctx, id).ready
	})
}

// MayHaveKeys reports whether this data member has keys, or is loading them, or has commands in its
// log that it has not applied: without a leader it does not know what is committed.
func (g *Group) MayHaveKeys() bool {
	inside := !g.HasState() || g.Machine().Keys() > 0 || HasCompleteStage(g.Machine())
	return inside || !g.Leading() && g.replica.HasUnapplied(bringsKeys)
}

// KeysMethod asks a data member for MayHaveKeys. The answer is "yes" or "no".
const KeysMethod = "keys"

func (g *Group) serveKeys(context.Context, bus.Identity, []byte) ([]byte, error) {
	if g.witness == nil && g.MayHaveKeys() {
		return []byte("yes"), nil
	}
	return []byte("no"), nil
}

// MayServe reports whether this data member may acknowledge a write at any moment: it is elected,
// and its group has slots that it has not given up.
func (g *Group) MayServe() bool {
	return g.replica.IsLeader() && !g.gaveUp.Load() && g.dep.Topology.Map().Count(g.opt.ID) > 0
}

// MayHaveWrites reports whether this witness has writes that some data member may lack: in its log,
// or in a snapshot of data that it has in place of the log.
func (g *Group) MayHaveWrites() bool {
	if g.witness == nil {
		return false
	}
	safe := g.witness.safe.Load()
	return g.replica.SnapshotIndex() > safe && g.replica.SnapshotBytes() != markerBytes ||
		g.replica.HasAfter(safe, bringsKeys)
}

// bringsKeys reports whether an entry may bring keys.
func bringsKeys(data []byte) bool {
	h, err := fsm.DecodeHeader(data)
	return err != nil || h.Kind == fsm.KindCommands || h.Kind == fsm.KindStage
}

// GiveUp shuts the slots of this member's group for good, as its node is about to be reset:
// whatever is acknowledged until then is in this log, and nothing is afterwards. If slots have keys
// none is shut, the group goes on serving, and the error is ErrSlotsNotEmpty. The member has to
// lead its group.
func (g *Group) GiveUp(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case g.giveUps <- done:
	case <-ctx.Done():
		return ErrNotLeading
	case <-g.stop:
		return ErrClosed
	}
	select {
	case err := <-done:
		return err
	case <-g.stop:
		return ErrClosed
	}
}

// CancelGiveUp takes GiveUp back, as the node is not reset after all. The gates stay shut: the
// leader follows the map again, and gives back the slots that are still the group's there, so that
// they can be assigned again.
func (g *Group) CancelGiveUp() { g.gaveUp.Store(false) }

// giveUp is GiveUp on the leadership loop. From then on this leader does not follow the map any
// more, which may still give slots to the group.
func (g *Group) giveUp(ctx context.Context) error {
	machine := g.Machine()
	g.arrivals.settle <- struct{}{}
	defer func() { <-g.arrivals.settle }()
	if HasCompleteStage(machine) {
		return ErrSlotsNotEmpty
	}
	changes := planGivingUp(g.dep.Topology.Map(), g.opt.ID, machine)
	if err := g.proposeGates(ctx, changes); err != nil {
		return err
	}
	for _, c := range changes {
		for slot := range slotmap.SlotsOf([]slotmap.Range{{Start: c.From, End: c.To}}) {
			// A slot that is released for a migration was shut before the entry, and has its keys.
			gate, at := machine.Gate(slot)
			if gate != fsm.GateNone || at < c.Epoch || machine.SlotLen(slot) > 0 {
				return ErrSlotsNotEmpty
			}
		}
	}
	g.gaveUp.Store(true)
	return nil
}

// planGivingUp shuts every slot that the group serves, or would by this map. Should the node be
// started again before it is reset, the leader finds these gates shut with the epoch of their
// assignment, and gives the slots back to the metadata group.
func planGivingUp(m *slotmap.Map, id slotmap.GroupID, machine gateView) (changes []fsm.GateChange) {
	for s := range slotmap.SlotCount {
		slot := uint16(s)
		gate, at := machine.Gate(slot)
		if gate != fsm.GateNone || m.Owner(slot) == id {
			epoch := max(at, m.SlotEpoch(slot), m.HandoffEpoch(slot))
			changes = appendChange(changes, slot, fsm.GateChange{Epoch: epoch, IfEmpty: true})
		}
	}
	return changes
}
