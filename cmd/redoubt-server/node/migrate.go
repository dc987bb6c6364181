package node

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

var errNoMigration = process.ReplyError("ERR No such slot migration")

// StartMigrations implements cluster.MigrationAdmin.
func (ad *admin) StartMigrations(
	ctx context.Context, list []slotmap.Migration,
) (ids []string, err error) {
	m := ad.topology.Map()
	now := time.Now().UnixMilli()
	begin := make([]slotmap.Migration, len(list))
	for i, g := range list {
		if len(g.Slots) == 0 {
			return nil, process.ReplyError("ERR no slots to move")
		}
		g.ID, g.From, g.Began = identity.NewID(), m.Owner(g.Slots[0].Start), now
		begin[i], ids = g, append(ids, g.ID)
	}
	if _, err := ad.change(ctx, slotmap.BeginMigrations(begin...)); err != nil {
		return nil, err
	}
	return ids, nil
}

// QueueSlots implements cluster.MigrationAdmin.
func (ad *admin) QueueSlots(ctx context.Context, g slotmap.Migration, version uint64) error {
	m := ad.topology.Map()
	g.ID, g.From, g.Began = identity.NewID(), m.Owner(g.Slots[0].Start), time.Now().UnixMilli()
	c := slotmap.QueueSlots(g)
	c.Version = version
	_, err := ad.change(ctx, c)
	return err
}

// CancelMigrations implements cluster.MigrationAdmin.
func (ad *admin) CancelMigrations(ctx context.Context, ids []string) error {
	for i, id := range ids {
		m, err := ad.change(ctx, slotmap.EndMigration(id, "", time.Now().UnixMilli()))
		if err != nil {
			return err
		}
		if i == len(ids)-1 { // not earlier: the other migrations would go on meanwhile
			ad.awaitEverywhere(ctx, m)
		}
	}
	return nil
}

// PauseMigrations implements cluster.MigrationAdmin.
func (ad *admin) PauseMigrations(ctx context.Context, ids []string, paused bool) error {
	for _, id := range ids {
		_, err := ad.change(ctx, slotmap.PauseMigration(id, paused, time.Now().UnixMilli()))
		if err != nil {
			return err
		}
	}
	return nil
}

// AwaitMigration implements cluster.MigrationAdmin.
func (ad *admin) AwaitMigration(ctx context.Context, id string) (slotmap.Migration, error) {
	for {
		changed := ad.topology.Changed()
		switch g := ad.topology.Map().Migration(id); {
		case g == nil:
			return slotmap.Migration{}, errNoMigration
		case !g.Phase.Active():
			return *g, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return slotmap.Migration{}, process.ErrTimedOut
		}
	}
}

// MigrationProgress implements cluster.MigrationAdmin.
func (ad *admin) MigrationProgress(id string) (p cluster.MigrationProgress, ok bool) {
	g := ad.shard.Member()
	if g == nil {
		return p, false
	}
	now, ok := g.MigrationProgress(id)
	return cluster.MigrationProgress(now), ok
}
