package shardgroup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a group does about slots where the metadata group was rebuilt from a map that was not the
// latest one (slotmap/rebuild.go). The gates in the groups' logs know of steps that the map does
// not, and they are right.
//
// A gate is open by such a step: the slot is this group's, and the map is told so (ClaimSlots).
//
// A gate was shut by such a step: the slot was on its way to somebody, or to nobody. The group that
// serves it claims it; its nodes may have to be entered in the map again first. If none does, the
// keys are where the last step has left them: with the group that has released the slot, or in the
// stage of the target, since the source deletes them as soon as the map has finished. So both are
// kept. After a while the leader of such a group asks those of all groups. If nobody serves the
// slot, or knows of a later step, its group takes the slot up (RetakeSlots). A stage that is
// complete counts as later than its release. Until then, and as long as one group does not answer,
// the slot is not served. If no group has keys, the target may be one that the map has missed too.
// Then the slot becomes unassigned, and can still be claimed (SeizeSlots).
//
// It must not be given away either. That would give it a newer epoch, so the map would ignore the
// claim, and the group that has the keys would delete them. Its owner by the map can tell by its
// own gate (MayHaveLeft). If that owner is gone, all groups are asked (CheckUnclaimed).
//
// The map may also have missed that the group itself was rebuilt from one member (TAKEOVER). Then
// the leader of the later generation has the map begin one more, which originates from its own node
// (claimGeneration): the older one has ended, as it would have if the metadata group had not been
// rebuilt.

// How long a slot waits for somebody to claim it: node time-outs, since who has lost the metadata
// leader waits for some of them before it asks the others, and a bit more.
const (
	claimTimeouts = 5
	claimTime     = 10 * time.Second
)

// servedMethod is the method that tells which slots a group serves.
const servedMethod = "served"

// servedSlots is the answer of a group's leader.
type servedSlots struct {
	// slotmap.Map.MetaGroup of its map: by an older one it may still open gates
	Meta     uint64          `json:"meta"`
	Slots    []slotmap.Range `json:"slots,omitempty"`
	UnderWay []missedStep    `json:"under_way,omitempty"`
}

// missedStep is a release of slots that the map does not know, and that a group may take up.
type missedStep struct {
	Slots  []slotmap.Range `json:"slots"`
	Epoch  uint64          `json:"epoch"`
	Staged bool            `json:"staged,omitempty"` // it has all keys in a stage, as the target
	// The keys are gone, if there were any, and the map knows of no target: it may lack that group.
	gone bool
}

// after reports whether this step is the later one.
func (s missedStep) after(other missedStep) bool {
	return s.Epoch > other.Epoch || s.Epoch == other.Epoch && s.Staged && !other.Staged
}

// has reports whether the group serves a slot, or knows of a later step with it than this one.
func (a *servedSlots) has(slot uint16, than missedStep) bool {
	return slotmap.Contains(a.Slots, slot) || slices.ContainsFunc(a.UnderWay, func(s missedStep) bool {
		return s.after(than) && slotmap.Contains(s.Slots, slot)
	})
}

// missedSteps lists what a group has released, and what it has staged, by steps that the map does
// not know.
func missedSteps(m *slotmap.Map, machine *fsm.Machine, released []handover) (all []missedStep) {
	for _, h := range released {
		gone := slotKeys(machine, h.slots) == 0 && !m.CalledOff(h.slots[0].Start)
		all = append(all, missedStep{Slots: h.slots, Epoch: h.epoch, gone: gone})
	}
	for _, s := range machine.Stages() {
		if slots := stranded(m, machine, s); len(slots) > 0 {
			all = append(all, missedStep{Slots: slots, Epoch: s.Handoff, Staged: true})
		}
	}
	return all
}

// stranded returns the slots whose keys a stage has for a hand-over that the map does not know.
func stranded(m *slotmap.Map, machine gateView, s fsm.StageInfo) []slotmap.Range {
	if s.Handoff == 0 || m.MetaGroup() == 0 {
		return nil
	}
	var slots []uint16
	for slot := range slotmap.SlotsOf(s.Slots) {
		if _, at := machine.Gate(slot); at < s.Handoff && m.Missed(slot, s.Handoff) {
			slots = append(slots, slot)
		}
	}
	return slotmap.RangesOf(slots)
}

// claimGeneration tells a map that has missed this generation of the group. It reports whether that
// is so. A node that came to the group later, by changes that the map has missed too, does nothing.
func (r *leaderTerm) claimGeneration(ctx context.Context, m *slotmap.Map) bool {
	group := m.Group(r.g.opt.ID)
	if group == nil || group.Generation >= r.g.opt.Generation ||
		!slices.Contains(group.Members, r.g.opt.Node) {
		return false
	}
	r.changeOf(ctx, group.Generation,
		slotmap.Takeover(group.ID, r.g.opt.Node, r.g.opt.Generation+1))
	return true
}

// serveServed answers as the group's leader, which proves that nobody else has opened more gates.
func (g *Group) serveServed(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	var answer servedSlots
	err := g.proved(ctx, func() bool {
		answer = servedSlots{Meta: g.follows.Load()}
		m, machine := g.dep.Topology.Map(), g.Machine()
		var plan gatesPlan
		for s := range uint16(slotmap.SlotCount) {
			plan.slot(m, g.opt.ID, machine, s)
		}
		answer.UnderWay = missedSteps(m, machine, plan.underWay)
		for s := range uint16(slotmap.SlotCount) { // last: a gate may be opened meanwhile
			if gate, _ := machine.Gate(s); gate != fsm.GateNone {
				answer.Slots = appendSlot(answer.Slots, s)
			}
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	return json.Marshal(answer)
}

// ErrMayHaveLeft refuses to give away slots of which MayHaveLeft is true.
var ErrMayHaveLeft = errors.New("some of these slots may have been on their way when the " +
	"metadata group was rebuilt, and another group may have them: " +
	"try again when all groups have a master")

// MayHaveLeft reports whether the group has released one of the slots by a step that the map does
// not know. It looks at what this member has applied, which may be behind: see CatchUp.
func (g *Group) MayHaveLeft(slots []slotmap.Range) bool {
	m, machine := g.dep.Topology.Map(), g.Machine()
	for slot := range slotmap.SlotsOf(slots) {
		if gate, at := machine.Gate(slot); gate == fsm.GateNone && m.Missed(slot, at) {
			return true
		}
	}
	return false
}

// CheckUnclaimed returns an error unless the leaders of all groups say that theirs has none of the
// slots, be it served or on its way.
func (g *Group) CheckUnclaimed(ctx context.Context, slots []slotmap.Range) error {
	ctx, cancel := context.WithTimeout(ctx, dutyTimeout)
	defer cancel()
	answers, err := g.askAllGroups(ctx, g.dep.Topology.Map())
	if err != nil { // not wrapped: a time-out would be answered as a change that may still happen
		return fmt.Errorf("the metadata group was rebuilt, and any group may have these slots: %v. "+
			"Try again when it has one: start its nodes, or send TAKEOVER, or FORGET them", err)
	}
	for slot := range slotmap.SlotsOf(slots) {
		for _, a := range answers {
			if a.has(slot, missedStep{}) {
				return fmt.Errorf("another group has slot %d, by steps that the rebuilt metadata "+
					"group has missed: the map is about to show it", slot)
			}
		}
	}
	return nil
}

// retake takes up slots that were on their way, and whose keys this group had last.
func (r *leaderTerm) retake(ctx context.Context, m *slotmap.Map, released []handover) {
	steps := missedSteps(m, r.g.Machine(), released)
	if len(steps) == 0 {
		r.unclaimed = time.Time{}
		return
	}
	if r.unclaimed.IsZero() {
		r.unclaimed = time.Now()
	}
	limit := claimTimeouts*r.g.opt.NodeTimeout + claimTime
	if time.Since(r.unclaimed) < limit || !r.retaking.start() {
		return
	}
	r.wg.Go(func() {
		defer r.retaking.finish()
		ctx, cancel := context.WithTimeout(ctx, dutyTimeout)
		defer cancel()
		answers, err := r.g.askAllGroups(ctx, m)
		if err != nil {
			if time.Since(r.warned) >= warnPause {
				r.warned = time.Now()
				r.g.log.Warn("slots that were on their way are not served until all groups have a leader",
					"error", err)
			}
			return
		}
		for _, change := range planRetaking(m, r.g.opt.ID, steps, answers) {
			if change.Kind == slotmap.KindSeizeSlots {
				r.g.log.Warn("slots that were given away become unassigned: start the node that has "+
					"them, or, if there is none, send ADDSLOTS", "slots", change.Slots)
			}
			change = change.MadeBy(r.g.opt.ID, r.g.opt.Generation)
			if _, err := r.g.dep.Topology.Change(ctx, change); err != nil {
				r.g.log.Warn("slots could not be taken up again", "slots", change.Slots,
					"error", err)
			}
		}
	})
}

// planRetaking says what becomes of the slots of a group's steps. Their owner by the map may serve
// them as if it had never released them, since it has lost that with a TAKEOVER. It has been
// written to since, so it keeps them, and the step ends for all.
func planRetaking(
	m *slotmap.Map, id slotmap.GroupID, steps []missedStep,
	answers map[slotmap.GroupID]*servedSlots,
) (changes []slotmap.Change) {
	for _, step := range steps {
		var left []uint16
		kept := make(map[slotmap.GroupID][]uint16)
		for slot := range slotmap.SlotsOf(step.Slots) {
			elsewhere := false
			for _, a := range answers {
				elsewhere = elsewhere || a.has(slot, step)
			}
			switch owner := m.Owner(slot); {
			case !elsewhere:
				left = append(left, slot)
			case owner != "" && slotmap.Contains(answers[owner].Slots, slot):
				kept[owner] = append(kept[owner], slot)
			}
		}
		switch {
		case len(left) == 0:
		case step.gone:
			changes = append(changes, slotmap.SeizeSlots(slotmap.RangesOf(left), step.Epoch))
		default:
			changes = append(changes,
				slotmap.RetakeSlots(id, slotmap.RangesOf(left), step.Epoch, step.Staged))
		}
		for _, owner := range slices.Sorted(maps.Keys(kept)) {
			changes = append(changes,
				slotmap.ClaimSlots(owner, slotmap.RangesOf(kept[owner]), step.Epoch))
		}
	}
	return changes
}

// askAllGroups asks the leaders of all groups, this one too, which slots theirs have.
func (g *Group) askAllGroups(
	ctx context.Context, m *slotmap.Map,
) (map[slotmap.GroupID]*servedSlots, error) {
	answers := make(map[slotmap.GroupID]*servedSlots)
	for _, group := range m.Groups() {
		answer, err := g.askServed(ctx, m, group)
		if err != nil {
			return nil, fmt.Errorf("the group of node %s has no master that answers (%w)",
				group.Members[0], err)
		}
		answers[group.ID] = answer
	}
	return answers, nil
}

func (g *Group) askServed(
	ctx context.Context, m *slotmap.Map, group *slotmap.Group,
) (answer *servedSlots, err error) {
	var body []byte
	switch leader := m.Node(group.Leader); {
	case group.ID == g.opt.ID && g.Leading():
		body, err = g.serveServed(ctx, bus.Identity{}, nil)
	case leader == nil:
		err = errors.New("none is known")
	default:
		body, err = g.dep.Bus.Call(ctx, leader.ServerID(), MethodOf(group, servedMethod), nil)
	}
	if err != nil {
		return nil, err
	}
	answer = &servedSlots{}
	if err := json.Unmarshal(body, answer); err != nil {
		return nil, err
	}
	if answer.Meta != m.MetaGroup() {
		return nil, errors.New("it does not have the new map yet")
	}
	return answer, nil
}
