package shardgroup

import (
	"context"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// newMover connects package migrate, which moves slots with their keys, to a data member.
func (g *Group) newMover() *migrate.Mover {
	d := migrate.Deps{
		Group: g.opt.ID, Node: slotmap.NodeOf(g.opt.ServerID), Log: g.log, Probe: g.dep.Probe,
		Map: g.topology.Map, Changed: g.topology.Changed,
		Change: func(ctx context.Context, c slotmap.Change) error {
			ctx, cancel := context.WithTimeout(ctx, changeTimeout)
			defer cancel()
			_, err := g.topology.Change(ctx, c.MadeBy(g.opt.ID, g.opt.Generation))
			return err
		},
		Leading: g.Leading, Machine: g.Machine, Now: g.now, SlewParts: slewParts,
		ProposeStage: g.proposeStage, Fetch: g.bus.Fetch,
		MethodOf: func(from *slotmap.Group) string { return MethodOf(from, exportMethod) },
		CheckSpace: func(bytes int) error {
			if g.space.lacksSpace(bytes) {
				return ErrNoSpace
			}
			return nil
		},
		BytesPerSecond: g.opt.MigrationBytes, AwaitGC: g.dep.AwaitGC,
		SettleBatches: g.settleIfLast,
		CheckSteps: func() error {
			if HasMissedSteps(g.topology.Map(), g.opt.ID, g.Machine()) {
				return ErrMissedSteps
			}
			return nil
		},
		MissedStage: func(m *slotmap.Map, s fsm.StageInfo) bool {
			return isMissedStage(m, g.Machine(), s)
		},
	}
	if d.BytesPerSecond == nil {
		d.BytesPerSecond = func() int64 { return 0 }
	}
	if d.AwaitGC == nil {
		d.AwaitGC = func(context.Context) {}
	}
	return migrate.New(d)
}

// exportMethod asks the leader of a migration's source for a piece.
const exportMethod = "export"

// MigrationProgress returns how far a migration to or from this group is, if this member leads it.
func (g *Group) MigrationProgress(id string) (p migrate.Progress, ok bool) {
	if g.mover == nil {
		return p, false
	}
	return g.mover.ProgressOf(id)
}
