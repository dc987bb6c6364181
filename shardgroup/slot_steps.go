package shardgroup

import (
	"context"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// ReportLog returns what a recovery of the whole cluster needs of a group that goes on. It fails
// unless this member leads. It commits an entry first: what is not in the report then was never
// committed, and no later leader has it.
func ReportLog(ctx context.Context, g *Group) (*slotmap.GroupLog, error) {
	term, ok := g.leadingTerm()
	if !ok {
		return nil, ErrNotLeading
	}
	if err := g.proposeGates(ctx, nil); err != nil {
		return nil, err
	}
	log := &slotmap.GroupLog{Generation: g.opt.Generation, Steps: SlotSteps(g.Machine()),
		Voters: g.replica.Configuration().VoterIDs()}
	for _, e := range g.replica.Skipped() {
		log.Skipped = append(log.Skipped, slotmap.LogEntry(e))
	}
	if now, ok := g.leadingTerm(); !ok || now != term { // it may have dropped its machine
		return nil, ErrNotLeading
	}
	return log, nil
}

// SlotSteps lists a machine's gates and complete stages.
func SlotSteps(machine *fsm.Machine) (steps []slotmap.SlotStep) {
	for _, s := range machine.Stages() {
		if s.Handoff != 0 {
			steps = append(steps,
				slotmap.SlotStep{Slots: s.Slots, Epoch: s.Handoff, State: slotmap.SlotStaged})
		}
	}
	for slot := range uint16(slotmap.SlotCount) {
		gate, epoch := machine.Gate(slot)
		if epoch == 0 {
			continue
		}
		state := slotmap.SlotEmpty
		if gate != fsm.GateNone {
			state = slotmap.SlotOpen
		} else if machine.SlotLen(slot) > 0 {
			state = slotmap.SlotKept
		}
		if n := len(steps); n == 0 || steps[n-1].Epoch != epoch || steps[n-1].State != state {
			steps = append(steps, slotmap.SlotStep{Epoch: epoch, State: state})
		}
		last := &steps[len(steps)-1]
		last.Slots = appendSlot(last.Slots, slot)
	}
	return steps
}

// HasCompleteStage reports whether the machine has a complete stage: all keys of slots that the
// group owns or is about to own, which it may not serve yet.
func HasCompleteStage(m *fsm.Machine) bool {
	return slices.ContainsFunc(m.Stages(), func(s fsm.StageInfo) bool { return s.Handoff != 0 })
}
