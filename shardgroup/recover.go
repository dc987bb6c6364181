package shardgroup

import (
	"log/slog"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recover fills the fresh store of a group that is rebuilt from this member alone with all that its
// old store has; see replica.Recover. It is the operator's last resort when the group's majority is
// gone for good; acknowledged writes that only the others had are lost. One of them may have been
// the release of a slot, so slots that have left the group, or may have, are shut (planLost). A
// fresh store that has been filled already is left as it is.
func Recover(
	old, fresh *persistence.GroupStore, serverID string, id slotmap.GroupID, m *slotmap.Map,
	t *command.Table, log *slog.Logger,
) error {
	var failure error
	fail := func(err error) { failure = err }
	left := &lastMember{newMember(0, &inflight{}, fsm.Options{Table: t}, fail), id, m}
	g := m.Group(id)
	err := replica.Recover(old, fresh, serverID, g.Term, SkippedEntries(g, g.Generation), left, log)
	if err != nil {
		return err
	}
	return failure
}

// lastMember is the member that a group is rebuilt from.
type lastMember struct {
	*member
	id slotmap.GroupID
	m  *slotmap.Map
}

// Snapshot implements replica.StateMachine. It is called after all entries are applied.
func (l *lastMember) Snapshot() (replica.Snapshot, error) {
	machine := l.machine.Load()
	machine.ChangeGates(planLost(l.m, l.id, machine))
	return l.member.Snapshot()
}

// planLost shuts the open gates of slots that have left the group according to the map: their
// release was lost with the end of the log. That includes slots that have migrated back since,
// because the keys from before they left are stale.
func planLost(
	m *slotmap.Map, id slotmap.GroupID, machine gateView,
) (changes []fsm.GateChange) {
	for s := range slotmap.SlotCount {
		slot := uint16(s)
		gate, at := machine.Gate(slot)
		mine, back := m.Owner(slot) == id, at < m.OwnedSince(slot) && m.CameBy(slot) != 0
		switch {
		case gate == fsm.GateNone:
		case m.Missed(slot, at): // see missed_steps.go
		case !mine:
			changes = appendChange(changes, slot, shutLost(m, slot, at))
		case back:
			changes = appendChange(changes, slot, fsm.GateChange{Epoch: at})
		}
	}
	return changes
}
