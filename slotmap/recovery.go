package slotmap

import (
	"fmt"
	"slices"
)

// Recovery is a plan to end a group and found its successor; package metaraft/recovery tells the
// whole story. While a group has one it is sealed: none of its members runs.
//
//	BeginRecovery ──► sealed ──FinishRecovery──► the next generation
//	                     └─────CancelRecovery──► the same generation runs again
//
// A change of the map that outdates the plan cancels it too (cancelOutdated).
type Recovery struct {
	Plan   string   `json:"plan"`           // chosen by the origin, and never reused
	Origin NodeID   `json:"origin"`         // the data member that builds the seed
	Lost   []NodeID `json:"lost,omitempty"` // whose logs are given up
}

// BeginRecovery seals a group, and ends its migrations. The map must still have the given version,
// or else ErrVersion: so a change that is sent twice cannot bring a cancelled plan back. Other
// errors: ErrNoGroup, ErrNotMember, ErrNotFailed, ErrBadChange if the group is sealed already or
// the origin is marked as failed, and ErrLevel below LevelThird.
func BeginRecovery(group GroupID, r Recovery, version uint64) Change {
	return Change{Kind: KindBeginRecovery, Group: group, Plan: r.Plan, ID: r.Origin, Lost: r.Lost,
		Version: version}
}

// FinishRecovery begins the group's next generation, from the origin's seed. seen is the highest
// generation of any sealed store. It has no effect unless the group is sealed for that plan.
func FinishRecovery(group GroupID, plan string, seen uint64) Change {
	return Change{Kind: KindFinishRecovery, Group: group, Plan: plan, Term: seen}
}

// CancelRecovery lets the group's members run again. It has no effect unless the group is sealed
// for that plan.
func CancelRecovery(group GroupID, plan string) Change {
	return Change{Kind: KindCancelRecovery, Group: group, Plan: plan}
}

// SealedFor reports whether the group is sealed for a plan. g may be nil.
func (g *Group) SealedFor(plan string) bool {
	return g != nil && g.Recovery != nil && g.Recovery.Plan == plan
}

func applyBeginRecovery(d *draft, c Change) error {
	g := d.Group(c.Group)
	switch {
	case !d.Allows(LevelThird):
		return ErrLevel
	case g == nil:
		return ErrNoGroup
	case g.SealedFor(c.Plan):
		return nil
	case c.Version != d.Version:
		return ErrVersion
	case !slices.Contains(g.Members, c.ID):
		return ErrNotMember
	case c.Plan == "" || g.Recovery != nil || d.Node(c.ID).Failed:
		return ErrBadChange
	}
	if i := slices.IndexFunc(c.Lost, d.isLive); i >= 0 {
		return fmt.Errorf("%w: %s", ErrNotFailed, c.Lost[i])
	}
	d.editGroup(g.ID).Recovery = &Recovery{Plan: c.Plan, Origin: c.ID, Lost: slices.Clone(c.Lost)}
	d.endMigrationsOf(g.ID)
	return nil
}

// isLive reports whether the map has a node, and has not marked it as failed.
func (m *Map) isLive(id NodeID) bool {
	n := m.Node(id)
	return n != nil && !n.Failed
}

func applyFinishRecovery(d *draft, c Change) error {
	g := d.Group(c.Group)
	if !g.SealedFor(c.Plan) {
		return nil
	}
	generation := max(g.Generation+1, c.Term+1, d.firstGeneration())
	d.beginGeneration(g.ID, g.Recovery.Origin, c.Plan, generation)
	d.editNode(g.Recovery.Origin).Leaving = false
	d.endMigrationsOf(g.ID)
	return nil
}

// beginGeneration founds a group's successor. Its members stay, and all but the origin begin empty.
func (d *draft) beginGeneration(id GroupID, origin NodeID, plan string, generation uint64) {
	g := d.editGroup(id)
	g.Leader, g.Witness, g.AsksWitness = "", "", false
	g.Former, g.OlderWitnesses, g.Skipped, g.Recovery = nil, nil, nil, nil
	g.Generation, g.Origin, g.Seed = generation, origin, plan
}

func applyCancelRecovery(d *draft, c Change) error {
	if d.Group(c.Group).SealedFor(c.Plan) {
		d.editGroup(c.Group).Recovery = nil
	}
	return nil
}

// cancelOutdated cancels the recoveries that the change under way has outdated: a lost node is
// back, the origin has failed or lost its place or its disk, the group has reported a leader, or
// its slots are not those for which the seed is made. The index must be up to date.
func (d *draft) cancelOutdated() {
	for _, g := range d.groups {
		r, before := g.Recovery, d.from.Group(g.ID)
		if r == nil || before == nil {
			continue
		}
		origin := d.ByServerID(d.from.Node(r.Origin).ServerID())
		if origin == nil || origin.Failed || origin.Group != g.ID ||
			slices.ContainsFunc(r.Lost, d.isLive) ||
			g.Term != before.Term || g.Leader != "" && g.Leader != before.Leader ||
			d.slotDirty && !slices.Equal(d.Ranges(g.ID), d.from.Ranges(g.ID)) {
			d.editGroup(g.ID).Recovery = nil
		}
	}
}
