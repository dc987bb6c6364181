package datadir

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Several groups may have keys in one slot: a migration was under way, or a former owner had not
// deleted them yet. The latest epoch wins. A source that has released a slot keeps all its keys
// until the target has it, and a complete stage ranks just after that release.

// claim is what a group's log says of one slot. The zero value: it has never had the slot.
type claim struct {
	epoch uint64
	open  bool // the group serves the slot, or has a complete stage of it
}

func (c claim) after(other claim) bool {
	return c.epoch > other.epoch || c.epoch == other.epoch && c.open && !other.open
}

// claimsOf returns a group's claims. It first gives the keys of complete stages to their slots, as
// the group's leader would have done.
func claimsOf(machine *fsm.Machine) (claims [slotmap.SlotCount]claim) {
	var changes []fsm.GateChange
	for _, stage := range machine.Stages() {
		for slot := range slotmap.SlotsOf(stage.Slots) {
			if _, epoch := machine.Gate(slot); epoch < stage.Handoff {
				changes = append(changes,
					fsm.GateChange{From: slot, To: slot, Epoch: epoch, Drop: true},
					fsm.GateChange{From: slot, To: slot, Epoch: stage.Handoff, Gate: fsm.GateOwned,
						Came: stage.Handoff})
			}
		}
	}
	machine.ChangeGates(changes)
	for slot := range claims {
		gate, epoch := machine.Gate(uint16(slot))
		claims[slot] = claim{epoch, gate == fsm.GateOwned}
	}
	return claims
}

// settle returns the groups that have the wanted slots.
func (r *reader) settle(groups []*replayed) (taken []Group, err error) {
	wanted := r.Slots
	if wanted == nil {
		wanted = []slotmap.Range{{End: slotmap.SlotCount - 1}}
	}
	slots := map[*replayed][]uint16{}
	for slot := range slotmap.SlotsOf(wanted) {
		g, missing := holder(r.m, groups, slot)
		if r.setAside {
			missing = false
			if g, err = r.setAsideHolder(groups, slot); err != nil {
				return nil, err
			}
		}
		if g != nil || missing {
			slots[g] = append(slots[g], slot)
		}
	}
	var gaps []string
	if missing := slotmap.RangesOf(slots[nil]); len(missing) > 0 {
		gaps = append(gaps, fmt.Sprintf("slots %s are missing: no directory has their keys",
			slotmap.FormatRanges(missing)))
	}
	for _, g := range groups {
		if g.Slots = slotmap.RangesOf(slots[g]); len(g.Slots) == 0 {
			continue
		}
		taken = append(taken, g.Group)
		if g.gap != "" {
			gaps = append(gaps, fmt.Sprintf("slots %s may lack writes: %s",
				slotmap.FormatRanges(g.Slots), g.gap))
		}
	}
	slices.SortFunc(taken, func(a, b Group) int {
		return cmp.Compare(a.Slots[0].Start, b.Slots[0].Start)
	})
	if len(gaps) > 0 {
		err = r.salvage(errors.New(strings.Join(gaps, "; ")),
			"loads what is there, if you have no more directories; --slots leaves slots out")
	}
	return taken, err
}

// holder returns the group that has a slot's keys. If there is none, the keys are missing, or the
// slot had none.
func holder(m *slotmap.Map, groups []*replayed, slot uint16) (g *replayed, missing bool) {
	var best claim
	for _, other := range groups {
		if other.claims[slot].after(best) {
			g, best = other, other.claims[slot]
		}
	}
	if m == nil || m.Owner(slot) == "" {
		if best.open {
			return g, false
		}
		return nil, m == nil
	}
	owner, came := m.Owner(slot), m.CameBy(slot)
	owners := g != nil && g.id == owner
	switch {
	case best.open && best.epoch >= m.SlotEpoch(slot): // the map may be older than the log
		return g, false
	case owners && (best.epoch >= m.OwnedSince(slot) || best.open && best.epoch >= came):
		return g, false
	}
	// A slot that came without keys has none until its owner has opened the gate.
	read := slices.ContainsFunc(groups, func(g *replayed) bool { return g.id == owner })
	return nil, !read || came != 0 || best.epoch > m.OwnedSince(slot)
}
