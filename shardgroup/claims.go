package shardgroup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How groups and map agree again on who owns a slot, after the metadata group was rebuilt from a
// stale map (slotmap/rebuild.go). Such a map may have missed steps of a hand-over (gates.go) that
// are committed in the groups' logs. Map.Missed recognizes these steps by their epochs.
//
// The invariant: a slot belongs to the group whose log has the latest step for it, because that
// group has the slot's acknowledged writes. So where the map has missed a step, the map is
// corrected to match the logs. Until then no gate of the slot changes, none of its keys are
// deleted, and the slot is not given away. Steps are ordered by epoch; the target's complete stage
// comes after the source's release of the same epoch. The rules below follow from that; the one
// exception is told at planRetaking.
//
// An open gate with a missed epoch: the group has acquired the slot and not released it, so no
// later step exists. The group goes on serving, and its leader corrects the map (ClaimSlots).
//
// A shut gate or a complete stage with a missed epoch: the slot was in transit, and another group
// may have a later step. The source keeps its keys. The target keeps its stage, since the source
// may have deleted the keys already. The leader first leaves other groups time to claim the slot;
// their nodes may have to return to the map for that. Then it asks the leaders of all groups
// (retake), and waits for as long as one of them does not answer:
//
//   - If another group serves the slot or has a later step, the slot is left to that group.
//   - Otherwise this group has the latest keys, and takes the slot (RetakeSlots).
//   - But if it has no keys, they may be in a group that the map lacks: the map knows no target of
//     this release, or the target has passed the slot on. Then the slot becomes unassigned, and
//     that group can still claim it (SeizeSlots).
//
// A TAKEOVER may lose the source's release. So if a migration was under way when the metadata group
// was rebuilt, the new generation treats its slots as released (assumeRelease). It serves its other
// slots at once, even though the map may have missed a whole migration: otherwise one lost group
// would block the recovery of all others.
//
// Giving a slot in transit away would give it a newer epoch: the map would then ignore the claim,
// and the group that has the keys would delete them. So the slot's owner according to the map first
// checks its own gate (MayHaveLeft). If that owner is gone, all groups are asked (CheckUnclaimed).
// Ending the group would delete the keys too, so FORGET of its last member asks it (HasSlots).
// Without a leader, the members that are leaving or have moved away are asked (KeysMethod).
// A join gives all slots of a lone node new epochs, so that node asks its group (HasMissedSteps).
//
// The map may also have missed that a group was rebuilt from one member (TAKEOVER). Then the leader
// of the missed generation has it entered into the map (claimGeneration), and the group goes on
// with its members and its log. A further TAKEOVER from that leader would not do: it may have lost
// its majority just then, and the others may have a successor.
//
// Or it may have missed that a node votes in a group, as a former member or a witness. FORGET and
// RESET would then delete a copy that counts. So the leader has that node listed (claimVoter).
//
// Or it may have missed that the group has skipped an entry (hold.go). A witness may still have the
// entry, and give it to a node that joins later. So the leader has it listed (claimSkipped).

// A leader leaves other groups claimTimeouts node time-outs plus claimTime to claim a slot. A node
// that has lost the metadata leader waits several node time-outs before it asks other nodes.
const (
	claimTimeouts = 5
	claimTime     = 10 * time.Second
)

// servedMethod is the method that tells which slots a group serves.
const servedMethod = "served"

// servedSlots is the answer of a group's leader.
type servedSlots struct {
	// Meta is Map.MetaGroup of the leader's map. A leader that still follows an older metadata
	// group may open more gates, so its answer does not count.
	Meta     uint64          `json:"meta"`
	Slots    []slotmap.Range `json:"slots,omitempty"`
	UnderWay []missedRelease `json:"under_way,omitempty"`
	// Released has all missed releases, also of slots of which nothing is left in the group. Older
	// builds leave it out.
	Released []missedRelease `json:"released,omitempty"`
}

// missedRelease is a release of slots that the map has missed, as its source or target knows it.
type missedRelease struct {
	Slots  []slotmap.Range `json:"slots"`
	Epoch  uint64          `json:"epoch"`
	Staged bool            `json:"staged,omitempty"` // the group is the target, with a complete stage
	empty  bool            // the group is the source, and has no keys in the slots
}

// after reports whether s is a later step than other.
func (s missedRelease) after(other missedRelease) bool {
	return s.Epoch > other.Epoch || s.Epoch == other.Epoch && s.Staged && !other.Staged
}

// has reports whether the group serves a slot, or has a later step for it than the given one.
func (a *servedSlots) has(slot uint16, than missedRelease) bool {
	return slotmap.Contains(a.Slots, slot) ||
		slices.ContainsFunc(a.UnderWay, func(s missedRelease) bool {
			return s.after(than) && slotmap.Contains(s.Slots, slot)
		})
}

// passedOn reports whether the group has released a slot after the given step.
func (a *servedSlots) passedOn(slot uint16, after missedRelease) bool {
	return slices.ContainsFunc(a.Released, func(s missedRelease) bool {
		return s.Epoch > after.Epoch && slotmap.Contains(s.Slots, slot)
	})
}

// shutByMissedStep reports whether a step that the map does not know has shut the slot's gate, and
// returns the gate's epoch.
func shutByMissedStep(m *slotmap.Map, machine gateView, slot uint16) (epoch uint64, ok bool) {
	gate, epoch := machine.Gate(slot)
	return epoch, gate == fsm.GateNone && m.Missed(slot, epoch)
}

// allMissedReleases lists the gates that were shut by steps that the map does not know.
func allMissedReleases(m *slotmap.Map, machine gateView) (all []missedRelease) {
	var plan gatesPlan
	for slot := range uint16(slotmap.SlotCount) {
		if epoch, ok := shutByMissedStep(m, machine, slot); ok {
			plan.release(slot, "", epoch)
		}
	}
	for _, h := range plan.released {
		all = append(all, missedRelease{Slots: h.slots, Epoch: h.epoch})
	}
	return all
}

// missedReleases lists what a group has released, and what it has staged, by steps that the map
// does not know.
func missedReleases(
	m *slotmap.Map, machine *fsm.Machine, released []handover,
) (all []missedRelease) {
	for _, h := range released {
		empty := slotKeys(machine, h.slots) == 0
		all = append(all, missedRelease{Slots: h.slots, Epoch: h.epoch, empty: empty})
	}
	for _, s := range machine.Stages() {
		if slots := strandedSlots(m, machine, s); len(slots) > 0 {
			all = append(all, missedRelease{Slots: slots, Epoch: s.Handoff, Staged: true})
		}
	}
	return all
}

// assumeRelease returns a change that shuts the gate as if the map had missed a release after the
// step with the epoch last. It uses the lowest epoch that such a release can have, so the target's
// stage or open gate wins.
func assumeRelease(last uint64) fsm.GateChange { return fsm.GateChange{Epoch: last + 1} }

// strandedSlots returns the slots of a complete stage whose hand-over the map has missed, and which
// the group has not acquired.
func strandedSlots(m *slotmap.Map, machine gateView, s fsm.StageInfo) []slotmap.Range {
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

// claimGeneration reports whether the map has missed this generation of the group, and if so claims
// it, even on a node that the map lists in another group.
func (r *leaderTerm) claimGeneration(ctx context.Context, m *slotmap.Map) bool {
	group := m.Group(r.g.opt.ID)
	if group == nil || group.Generation >= r.g.opt.Generation {
		return false
	}
	r.change(ctx, &r.calls.report, slotmap.ClaimGeneration(group.ID, r.g.opt.Node, r.term))
	return true
}

// claimVoter has the map list a voter of this group, if there is one that it has missed.
func (r *leaderTerm) claimVoter(ctx context.Context, m *slotmap.Map) {
	group := m.Group(r.g.opt.ID)
	if group == nil || m.MetaGroup() == 0 || !r.upToDate(m) {
		return
	}
	for _, voter := range r.g.replica.Configuration().VoterIDs() {
		if n := m.ByServerID(voter); n != nil && !group.Lists(n.ID) {
			r.change(ctx, &r.calls.removals, slotmap.ClaimVoter(group.ID, n.ID))
			return
		}
	}
}

// claimSkipped has the map list a skipped entry, if there is one that it has missed.
func (r *leaderTerm) claimSkipped(ctx context.Context, m *slotmap.Map) {
	group := m.Group(r.g.opt.ID)
	if group == nil || m.MetaGroup() == 0 {
		return
	}
	for _, e := range r.g.replica.Skipped() {
		if e := slotmap.LogEntry(e); !slices.Contains(group.Skipped, e) {
			r.change(ctx, &r.calls.skipped, slotmap.ClaimSkipped(group.ID, e))
			return
		}
	}
}

// serveServed answers with servedSlots. It reads the gates with a proof of leadership, so no newer
// leader can have opened others.
func (g *Group) serveServed(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
	var answer servedSlots
	err := g.proved(ctx, func() bool {
		answer = servedSlots{Meta: g.follows.Load()}
		m, machine := g.dep.Topology.Map(), g.Machine()
		var plan gatesPlan
		for s := range uint16(slotmap.SlotCount) {
			plan.slot(m, g.opt.ID, machine, s)
		}
		answer.UnderWay = missedReleases(m, machine, plan.underWay)
		answer.Released = allMissedReleases(m, machine)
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

// MayHaveLeft reports whether a group has released one of the slots by a step that the map does not
// know. The machine of a member may be behind its group's log: see CatchUp.
func MayHaveLeft(m *slotmap.Map, machine *fsm.Machine, slots []slotmap.Range) bool {
	if m.MetaGroup() == 0 { // never rebuilt
		return false
	}
	for slot := range slotmap.SlotsOf(slots) {
		if _, ok := shutByMissedStep(m, machine, slot); ok {
			return true
		}
	}
	return false
}

// HasMissedSteps reports whether the map has yet to be corrected by what this member has applied.
func (g *Group) HasMissedSteps() bool {
	m, machine := g.dep.Topology.Map(), g.Machine()
	var plan gatesPlan
	for s := range uint16(slotmap.SlotCount) {
		plan.slot(m, g.opt.ID, machine, s)
	}
	return len(plan.claimed) > 0 || len(missedReleases(m, machine, plan.underWay)) > 0
}

// CheckUnclaimed returns an error unless the leaders of all groups say that their groups neither
// serve one of the slots nor have it in transit.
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
			if a.has(slot, missedRelease{}) {
				return fmt.Errorf("another group has slot %d, by steps that the rebuilt metadata "+
					"group has missed: the map is about to show it", slot)
			}
		}
	}
	return nil
}

// HasSlots asks the leader of a group of m whether its log has slots, served or in transit.
func (g *Group) HasSlots(ctx context.Context, m *slotmap.Map, group *slotmap.Group) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, dutyTimeout)
	defer cancel()
	answer, err := g.askServed(ctx, m, group)
	return err == nil && len(answer.Slots)+len(answer.UnderWay) > 0, err
}

// retake resolves the releases that the map has missed, once other groups have had time to claim
// the slots. It asks all groups and changes the map in the background.
func (r *leaderTerm) retake(ctx context.Context, m *slotmap.Map, released []handover) {
	steps := missedReleases(m, r.g.Machine(), released)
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

// planRetaking returns the changes of the map that resolve the missed releases of group id.
//
// There is one exception to the rule that the latest step wins. The slot's owner according to the
// map may have lost its release in a TAKEOVER, and serve the slot again. It may have taken writes
// since, so the slot is claimed for that owner, with the epoch of the release.
func planRetaking(
	m *slotmap.Map, id slotmap.GroupID, steps []missedRelease,
	answers map[slotmap.GroupID]*servedSlots,
) (changes []slotmap.Change) {
	for _, step := range steps {
		var left, gone []uint16
		noTarget := !m.KnowsTarget(step.Slots[0].Start, step.Epoch)
		kept := make(map[slotmap.GroupID][]uint16)
		for slot := range slotmap.SlotsOf(step.Slots) {
			elsewhere, passedOn := false, false
			for _, a := range answers {
				elsewhere = elsewhere || a.has(slot, step)
				passedOn = passedOn || a.passedOn(slot, step)
			}
			switch owner := m.Owner(slot); {
			case !elsewhere && step.empty && (noTarget || passedOn):
				gone = append(gone, slot)
			case !elsewhere:
				left = append(left, slot)
			case owner != "" && slotmap.Contains(answers[owner].Slots, slot):
				kept[owner] = append(kept[owner], slot)
			}
		}
		if len(gone) > 0 {
			changes = append(changes, slotmap.SeizeSlots(slotmap.RangesOf(gone), step.Epoch))
		}
		if len(left) > 0 {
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

// askAllGroups asks the leader of every group, including this one, for its servedSlots.
func (g *Group) askAllGroups(
	ctx context.Context, m *slotmap.Map,
) (map[slotmap.GroupID]*servedSlots, error) {
	groups := m.Groups()
	served, errs := make([]*servedSlots, len(groups)), make([]error, len(groups))
	var wg sync.WaitGroup
	for i, group := range groups { // all at once: there may be many, and they share ctx
		wg.Go(func() { served[i], errs[i] = g.askServed(ctx, m, group) })
	}
	wg.Wait()
	answers := make(map[slotmap.GroupID]*servedSlots)
	for i, group := range groups {
		if err := errs[i]; err != nil {
			return nil, fmt.Errorf("the group of node %s has no master that answers (%w)",
				group.Members[0], err)
		}
		answers[group.ID] = served[i]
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
