package shardgroup

import (
	"context"
	"encoding/json"
	"errors"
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
// A gate was shut by such a step, and the map still gives the slot to this group: it was on its way
// to somebody, or to nobody. The group that has it claims it; its nodes may have to be entered in
// the map again first. If no group does for a while, and the leaders of all other groups say that
// theirs do not serve it, it never arrived anywhere, and this group serves it again (RetakeSlots),
// with its keys. Until then, and as long as one of them does not answer, the slot is not served.
// It must not be given away either (MayHaveLeft). That would give it a newer epoch, so the map
// would ignore the claim, and the group that has the keys would delete them.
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
	Meta  uint64          `json:"meta"`
	Slots []slotmap.Range `json:"slots,omitempty"`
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
		answer = servedSlots{Meta: g.dep.Topology.Map().MetaGroup()}
		machine := g.Machine()
		for s := range slotmap.SlotCount {
			if gate, _ := machine.Gate(uint16(s)); gate != fsm.GateNone {
				answer.Slots = appendSlot(answer.Slots, uint16(s))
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
		if gate, at := machine.Gate(slot); gate == fsm.GateNone && m.Behind(slot, at) {
			return true
		}
	}
	return false
}

// retake takes up slots again that this group has released to nobody who has them.
func (r *leaderTerm) retake(ctx context.Context, m *slotmap.Map, released []handover) {
	if len(released) == 0 {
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
		served, err := r.g.servedElsewhere(ctx, m)
		if err != nil {
			r.g.log.Warn("slots that were on their way are not served until all groups have a leader",
				"error", err)
			return
		}
		for _, h := range released {
			left := slices.Collect(slotmap.SlotsOf(h.slots))
			left = slices.DeleteFunc(left, func(s uint16) bool {
				return slotmap.Contains(served, s)
			})
			if len(left) == 0 {
				continue
			}
			change := slotmap.RetakeSlots(r.g.opt.ID, slotmap.RangesOf(left), h.epoch)
			change = change.MadeBy(r.g.opt.ID, r.g.opt.Generation)
			if _, err := r.g.dep.Topology.Change(ctx, change); err != nil {
				r.g.log.Warn("slots could not be taken up again", "slots", change.Slots,
					"error", err)
			}
		}
	})
}

// servedElsewhere asks the leaders of all other groups which slots theirs serve.
func (g *Group) servedElsewhere(
	ctx context.Context, m *slotmap.Map,
) (all []slotmap.Range, err error) {
	for _, other := range m.Groups() {
		if other.ID == g.opt.ID {
			continue
		}
		leader := m.Node(other.Leader)
		if leader == nil {
			return nil, errors.New("group " + string(other.ID) + " has no leader")
		}
		body, err := g.dep.Bus.Call(ctx, leader.ServerID(), MethodOf(other, servedMethod), nil)
		if err != nil {
			return nil, err
		}
		var answer servedSlots
		if err := json.Unmarshal(body, &answer); err != nil {
			return nil, err
		}
		if answer.Meta != m.MetaGroup() {
			return nil, errors.New("group " + string(other.ID) + " does not have the new map yet")
		}
		all = append(all, answer.Slots...)
	}
	return all, nil
}
