package shardgroup

import (
	"errors"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A map that release 0.2.0 has rebuilt may lack steps of a hand-over that are in a group's log
// (slotmap/legacy.go). The gate of such a slot does not change, its keys and its stage stay, and it
// is not given away, until a recovery of the whole cluster settles it.

// ErrMissedSteps refuses to give away the slots of a group of which HasMissedSteps is true.
var ErrMissedSteps = errors.New("the rebuilt metadata group has missed that slots of this group " +
	"were moved: settle them with redoubt-cluster recover --metadata")

// HasMissedSteps reports whether a group has acquired, staged or released a slot by a step that the
// map does not know. The machine of a member may be behind its group's log: see CatchUp.
func HasMissedSteps(m *slotmap.Map, id slotmap.GroupID, machine *fsm.Machine) bool {
	if m.MetaGroup() == 0 { // never rebuilt
		return false
	}
	for slot := range uint16(slotmap.SlotCount) {
		gate, at := machine.Gate(slot)
		if m.Missed(slot, at) &&
			(gate != fsm.GateNone || m.Owner(slot) == id || machine.SlotLen(slot) > 0) {
			return true
		}
	}
	for _, s := range machine.Stages() {
		if isMissedStage(m, machine, s) {
			return true
		}
	}
	return false
}

// isMissedStage reports whether a stage is complete for a hand-over that the map has missed, and
// the group has not acquired its slots.
func isMissedStage(m *slotmap.Map, machine gateView, s fsm.StageInfo) bool {
	for slot := range slotmap.SlotsOf(s.Slots) {
		if _, at := machine.Gate(slot); at < s.Handoff && m.Missed(slot, s.Handoff) {
			return true
		}
	}
	return false
}
