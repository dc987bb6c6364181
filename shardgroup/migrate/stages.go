package migrate

import (
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// stage returns the stage of a migration.
func (mv *Mover) stage(id string) (s fsm.StageInfo, ok bool) {
	all := mv.Machine().Stages()
	i := slices.IndexFunc(all, func(s fsm.StageInfo) bool { return s.Migration == id })
	if i < 0 {
		return s, false
	}
	return all[i], true
}

// SalvageStages completes stages whose end was lost with the rest of the log, when the group was
// founded anew by a recovery. The slots are the group's, and their source has deleted the
// keys: what has come is all there is. That may be a stage for an earlier hand-over, which was
// taken back. Until this is done no gate may be opened: it would leave these keys behind.
func (mv *Mover) SalvageStages(ctx context.Context, m *slotmap.Map) (done bool) {
	for _, s := range mv.Machine().Stages() {
		mig := m.Migration(s.Migration)
		if mig == nil || mig.Phase != slotmap.MigrationDone || mig.To != mv.Group ||
			s.Handoff >= mig.Handoff || !awaitsAcquire(m, mv.Group, mv.Machine(), s.Slots) {
			continue
		}
		mv.Log.Error("KEYS OF SLOTS THAT HAVE JUST COME MAY BE LOST, since the end of the log is: the "+
			"others are served", "migration", s.Migration, "others", s.Keys)
		err := mv.ProposeStage(ctx, &fsm.StageChange{
			Step: fsm.StageSalvage, Migration: s.Migration, Copying: s.Copying, Handoff: mig.Handoff,
		})
		if err != nil {
			return false
		}
	}
	return true
}

// dropStages drops the stages that are no longer needed.
func (mv *Mover) dropStages(ctx context.Context, m *slotmap.Map) {
	for _, s := range mv.Machine().Stages() {
		if mv.stageIsOver(m, s) {
			_ = mv.ProposeStage(ctx, &fsm.StageChange{
				Step: fsm.StageDrop, Migration: s.Migration, Copying: s.Copying,
			})
		}
	}
}

// stageIsOver reports whether a stage's keys have moved into their slots, or never will.
func (mv *Mover) stageIsOver(m *slotmap.Map, s fsm.StageInfo) bool {
	mig, id, machine := m.Migration(s.Migration), mv.Group, mv.Machine()
	if m.Version < s.Version || mig != nil && mig.Phase.Active() && mig.To == id {
		return false
	}
	return s.Handoff == 0 ||
		!awaitsAcquire(m, id, machine, s.Slots) && !mv.MissedStage(m, s)
}

// awaitsAcquire reports whether a migration has given one of the slots to the group, and the group
// has yet to acquire it with its staged keys.
func awaitsAcquire(
	m *slotmap.Map, id slotmap.GroupID, machine gateEpochs, slots []slotmap.Range,
) bool {
	for slot := range slotmap.SlotsOf(slots) {
		if m.Owner(slot) != id || m.CameBy(slot) == 0 {
			continue
		}
		if _, at := machine.Gate(slot); at < m.OwnedSince(slot) {
			return true
		}
	}
	return false
}

// gateEpochs is what awaitsAcquire needs of a machine.
type gateEpochs interface {
	Gate(slot uint16) (fsm.Gate, uint64)
}
