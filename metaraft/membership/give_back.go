package membership

import (
	"context"
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// GiveBack unassigns slots that this node's group owns in m, for DELSLOTS and RESET. The group
// releases them first, all or none, if they are empty, and then the map follows. The errors are for
// the client.
func (ms *Membership) GiveBack(ctx context.Context, m *slotmap.Map, ranges []slotmap.Range) error {
	mine := ms.topology.MyGroup(m)
	if ms.own.HasMissedSteps(ctx, mine) {
		return errMissedSteps
	}
	begun, err := ms.ChangeForClient(ctx, m.GiveBack(mine, ranges))
	if errors.Is(err, process.ErrChanging) {
		return ms.JoiningError()
	} else if err != nil {
		return process.ClientError(err)
	}
	for s := range slotmap.SlotsOf(ranges) {
		if owner := begun.Owner(s); owner != "" && owner != mine { // this node's map was old
			return OthersSlot(s)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, process.AdminTimeout)
	defer cancel()
	if !ms.Until(ctx, func() bool { return handoversEnded(begun, ms.topology.Map(), ranges) }) {
		return process.ErrTimedOut
	}
	for s := range slotmap.SlotsOf(ranges) { // some may have been in an earlier hand-over
		if ms.topology.Map().Owner(s) == mine {
			return ErrSlotsInUse
		}
	}
	return nil
}

// OthersSlot is the answer to DELSLOTS of a slot that this node's group does not own.
func OthersSlot(slot uint16) error {
	return fmt.Errorf("ERR Slot %d is owned by another node: send CLUSTER DELSLOTS to it", slot)
}

// handoversEnded reports whether none of the hand-overs in the first map is still under way in the
// second.
func handoversEnded(begun, now *slotmap.Map, ranges []slotmap.Range) bool {
	for s := range slotmap.SlotsOf(ranges) {
		if h := begun.HandoffEpoch(s); h != 0 && now.HandoffEpoch(s) == h {
			return false
		}
	}
	return true
}

// Refusals of GiveBack.
var (
	ErrSlotsInUse  = process.ReplyError("ERR some of these slots have keys: delete them first")
	errMissedSteps = process.ReplyError("ERR " + shardgroup.ErrMissedSteps.Error())
)
