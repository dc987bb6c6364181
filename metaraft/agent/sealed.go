package agent

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a recovery (metaraft/recovery) does to the members of data groups here. While a group is
// sealed none of its members runs, and an origin may read their stores. If the recovery is
// cancelled they run again. Otherwise their stores are set aside (dropOlder), and on the origin the
// seed becomes the store of the next generation.

// sealedGroup has this node's stores of a sealed group, once an origin has asked for them.
type sealedGroup struct {
	plan   string
	stores []*shardgroup.Sealed
}

// sealOf returns the plan for which a group is sealed on this node, "" if there is none.
func (ag *Agent) sealOf(m *slotmap.Map, id slotmap.GroupID) string {
	if seal := ag.identity.Record().Seal; seal.Closes(id) {
		return seal.Plan
	}
	if g := m.Group(id); g != nil && g.Recovery != nil {
		return g.Recovery.Plan
	}
	return ""
}

// ReadSealed implements recovery.SeedDeps.ReadSealed.
func (ag *Agent) ReadSealed(
	ctx context.Context, plan string, g *slotmap.Group, read func([]*shardgroup.Sealed) error,
) error {
	if !ag.mu.LockBefore(ctx) { // it is held for long while another member loads its keys
		return ctx.Err()
	}
	defer ag.mu.Unlock()
	m, id := ag.topology.Map(), g.ID
	if ag.closing || plan == "" || ag.sealOf(m, id) != plan || ag.identity.Resetting() ||
		ag.awaitsNewerMap(m) {
		return shardgroup.ErrNotSealed
	}
	if ag.sealed[id].plan != plan {
		if err := ag.seal(plan, g); err != nil {
			ag.unseal(id)
			return err
		}
	}
	return read(ag.sealed[id].stores)
}

// seal closes a group's members so that they stay closed after a restart, and opens all its stores.
// The seed of g's generation is one of them, if this node has yet to take it: the stores from which
// it was made may be set aside. The caller holds mu.
func (ag *Agent) seal(plan string, g *slotmap.Group) error {
	id := g.ID
	ag.unseal(id)
	for s := range ag.open {
		if s.group == id {
			ag.stopGroup(s)
			ag.formerStarted = false
		}
	}
	if err := ag.noteMapLocked(); err != nil {
		return err
	}
	names, err := ag.Deps.Storage.GroupNames()
	sealed := sealedGroup{plan: plan}
	defer func() { ag.sealed[id] = sealed }()
	for _, name := range names {
		var store *persistence.GroupStore
		s, ok := memberOfStore(name)
		switch {
		case ok && s.group == id:
			store, err = ag.openStore(s)
		case name == shardgroup.SeedName(id, g.Seed):
			s = memberKey{id, roleData, g.Generation}
			store, err = ag.Deps.Storage.OpenGroup(name, persistence.GroupOptions{})
		default:
			continue
		}
		if err != nil {
			return err
		}
		sealed.stores = append(sealed.stores, shardgroup.NewSealed(s.storeName(), store))
	}
	return err
}

// unseal closes what seal has opened. The caller holds mu.
func (ag *Agent) unseal(id slotmap.GroupID) {
	for _, store := range ag.sealed[id].stores {
		if err := store.Close(); err != nil {
			ag.Log.Warn("closing a sealed store", "store", store.Name, "error", err)
		}
	}
	delete(ag.sealed, id)
}

// unsealAll is unseal for all groups. The caller holds mu.
func (ag *Agent) unsealAll() {
	for id := range ag.sealed {
		ag.unseal(id)
	}
}

// followSeals closes the members of sealed groups, and lets go of the stores of all others. It
// reports whether a group is sealed. The caller holds mu.
func (ag *Agent) followSeals(m *slotmap.Map) bool {
	for id, sealed := range ag.sealed {
		if ag.sealOf(m, id) != sealed.plan {
			ag.unseal(id)
		}
	}
	for s := range ag.open {
		if plan := ag.sealOf(m, s.group); plan != "" {
			ag.Log.Warn("a member is closed for a recovery", "group", s.group, "plan", plan)
			ag.stopGroup(s)
		}
	}
	return ag.identity.Record().Seal != nil ||
		slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool { return g.Recovery != nil })
}

// takeSeed is called before a member opens. If the map has founded it from a seed that is here,
// that becomes its store. All other seeds of the group are of plans that are over. The caller holds
// mu.
func (ag *Agent) takeSeed(m *slotmap.Map, s memberKey) error {
	names, err := ag.Deps.Storage.GroupNames()
	g, founding := m.Group(s.group), ""
	if g != nil && g.Origin == ag.identity.Record().Node && g.Seed != "" {
		founding = shardgroup.SeedName(g.ID, g.Seed)
	}
	for _, name := range names {
		switch {
		case name == founding && s == memberKey{g.ID, roleData, g.Generation}:
			if err := ag.Deps.Storage.RenameGroup(name, s.store()); err != nil {
				return fmt.Errorf("taking the seed: %w", err)
			}
		case name != founding && strings.HasPrefix(name, shardgroup.SeedName(s.group, "")):
			if err := ag.identity.RemoveStore(name, identity.Proof{Confirmed: true}); err != nil {
				ag.Log.Warn("removing the seed of a cancelled plan", "store", name, "error", err)
			}
		}
	}
	return err
}
