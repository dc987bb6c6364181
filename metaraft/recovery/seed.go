package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// SeedDeps is what Seeds is made of.
type SeedDeps struct {
	Identity  *identity.Identity
	Storage   persistence.Storage
	Table     *command.Table
	Engine    func() string // of new logs
	FreeSpace func() int64  // see persistence.SpaceReporter

	// ReadSealed seals this node's members of a group, and calls read with their stores, of all
	// generations. It returns shardgroup.ErrNotSealed unless the plan seals the group here. g is
	// from the origin's map, which may be newer than this node's.
	ReadSealed func(
		ctx context.Context, plan string, g *slotmap.Group, read func([]*shardgroup.Sealed) error,
	) error
}

// Seeds builds seeds on this node, and lets other origins read its sealed stores.
type Seeds struct {
	dep SeedDeps
	bus *bus.Bus // set by Handle
}

// NewSeeds returns a Seeds that answers no calls yet.
func NewSeeds(d SeedDeps) *Seeds { return &Seeds{dep: d} }

// Seed is the state with which a group's successor is to begin. It is in memory until Write.
type Seed struct {
	*shardgroup.Seed
	Generation uint64   // the highest one of the map, or of any sealed store
	Lines      []string // for the plan: where the state is from, and what it lacks
	// Lossy says that it is empty, is of an ended generation, or lacks something that a survivor has
	// stored or applied.
	Lossy bool

	seeds *Seeds
	group slotmap.GroupID
	store string
}

// Load builds a seed from the sealed stores that some nodes have of a group. It waits until all of
// them are sealed for the plan.
func (s *Seeds) Load(
	ctx context.Context, plan string, g *slotmap.Group, nodes []*slotmap.Node,
) (*Seed, error) {
	logs, generation, err := s.survey(ctx, plan, g, nodes)
	if err != nil {
		return nil, err
	}
	s.rank(logs)
	seed := &Seed{Generation: max(generation, g.Generation), seeds: s, group: g.ID,
		store: shardgroup.SeedName(g.ID, plan)}
	for i, best := range logs {
		for _, base := range logs[i:] {
			if !base.HasKeys || base.Store.Generation != best.Store.Generation {
				continue
			}
			err := seed.load(ctx, plan, g, base, best, logs)
			if !errors.Is(err, replica.ErrCompacted) && !errors.Is(err, replica.ErrCommitted) {
				seed.leaveOut(logs[:i])
				return seed, err
			}
		}
	}
	seed.Seed, seed.Lossy = shardgroup.EmptySeed(s.dep.Table), true
	seed.Lines = []string{"no survivor has the keys; the group begins empty, and needs a backup"}
	seed.leaveOut(logs)
	return seed, nil
}

// rank sorts logs, the best first. Terms do not order the logs of two generations. Of equal logs it
// prefers one with keys, and then one that need not cross the network.
func (s *Seeds) rank(logs []*sealedLog) {
	self := s.dep.Identity.Record().Node
	cost := func(l *sealedLog) int {
		switch {
		case !l.HasKeys:
			return 3
		case l.node.ID != self:
			return 2
		}
		return 1
	}
	slices.SortStableFunc(logs, func(a, b *sealedLog) int {
		return cmp.Or(cmp.Compare(b.Store.Generation, a.Store.Generation),
			cmp.Compare(b.Last.Term, a.Last.Term), cmp.Compare(b.Last.Index, a.Last.Index),
			cmp.Compare(cost(a), cost(b)))
	})
}

// load copies base into a scratch store, continues it with best, and applies it. The errors
// replica.ErrCompacted and ErrCommitted say that the two do not fit.
func (seed *Seed) load(
	ctx context.Context, plan string, g *slotmap.Group, base, best *sealedLog, all []*sealedLog,
) error {
	s, name := seed.seeds, seed.store+".scratch"
	defer s.remove(name)
	scratch, err := s.create(name)
	if err != nil {
		return err
	}
	defer scratch.Close()
	if base.HasSnapshot {
		if err := s.copySnapshot(ctx, plan, g, base, scratch); err != nil {
			return err
		}
	}
	for _, from := range slices.Compact([]*sealedLog{base, best}) {
		if err := s.copyEntries(ctx, plan, g, from, scratch); err != nil {
			return err
		}
	}
	peers := slices.DeleteFunc(slices.Clone(all), func(l *sealedLog) bool {
		return l.Store.Generation != best.Store.Generation
	})
	givenUp, err := seed.apply(ctx, scratch, g, peers)
	if err != nil {
		return err
	}
	voters, err := replica.ConfigurationOf(scratch)
	loss := "later writes may be lost"
	if best == all[0] && len(givenUp) == 0 && best.Store.Generation == seed.Generation &&
		isMajority(peers, voters) {
		loss = nothingLost
	}
	if g.Seed != "" && best.Store.Generation < g.Generation { // it has yet to be set aside
		seed.Lossy, loss = true, "that is from before the last recovery; "+loss
	}
	from := fmt.Sprintf("from %s, entry %d; %s", best.node.ID, best.Last.Index, loss)
	seed.Lines = append([]string{from}, givenUp...)
	return err
}

// apply loads the scratch store, without the entries that the group has skipped. It gives up one at
// which a member is held, unless this node has got past it, and returns a line for each of those.
func (seed *Seed) apply(
	ctx context.Context, scratch *persistence.GroupStore, g *slotmap.Group, peers []*sealedLog,
) (givenUp []string, err error) {
	self := seed.seeds.dep.Identity.Record().Node
	skipped := shardgroup.SkippedEntries(g, peers[0].Store.Generation)
	for _, l := range peers {
		skipped = append(skipped, l.Skipped...)
	}
	leftOut := func(e replica.Entry) bool {
		if slices.Contains(skipped, e) {
			return true
		}
		if !slices.ContainsFunc(peers, func(l *sealedLog) bool { return l.Held == e }) {
			return false
		}
		line, applied := fmt.Sprintf("entry %d, at which processes die, is given up", e.Index), false
		for _, l := range peers {
			if l.Store.Witness || l.Applied < e.Index {
				continue
			}
			if l.node.ID == self && l.Held != e {
				return false
			}
			line, applied = line+fmt.Sprintf("; node %s has applied it", l.node.ID), true
		}
		seed.Lossy = seed.Lossy || applied
		givenUp = append(givenUp, line)
		return true
	}
	seed.Seed, err = shardgroup.LoadSeed(ctx, scratch, seed.seeds.dep.Table, leftOut)
	return givenUp, err
}

// nothingLost ends a plan's line about a log that has all acknowledged entries.
const nothingLost = "nothing is lost"

// batchLines returns what a plan says about batches across groups, given its lines about groups. A
// batch is torn if its decision is lost, or an intent, while another group has run its writes.
func batchLines(m *slotmap.Map, groupLines []string) []string {
	loses := func(line string) bool { return !strings.HasSuffix(line, nothingLost) }
	if m.Count(m.Anchor()) == m.Assigned() || !slices.ContainsFunc(groupLines, loses) {
		return nil
	}
	return []string{"across masters: commands, transactions and scripts in lost entries may be " +
		"partly applied"}
}

// isMajority reports whether a majority of the voters have whole logs among these.
func isMajority(logs []*sealedLog, c replica.Configuration) bool {
	n := 0
	for _, l := range logs {
		if server, _ := c.Find(l.serverID()); server.Voter && !l.Torn {
			n++
		}
	}
	return n > c.Voters()/2
}

// leaveOut adds a line for each log that is better than the seed's, and could not be used.
func (seed *Seed) leaveOut(logs []*sealedLog) {
	for _, l := range logs {
		seed.Lossy = true
		seed.Lines = append(seed.Lines, fmt.Sprintf("the log of witness %s, up to entry %d, is left "+
			"out: no survivor has the keys that it continues; only a backup may have those writes",
			l.node.ID, l.Last.Index))
	}
}

// Write stores the seed, with the slots that a map gives its group, and syncs it. The node makes
// it the store of its member when a map names the plan as the group's Seed. It removes it when the
// group runs here in any other way.
func (seed *Seed) Write(m *slotmap.Map) error {
	s := seed.seeds
	store, err := s.create(seed.store)
	if err == nil {
		err = seed.Found(store, s.dep.Identity.Record().ServerID(), m, seed.group)
		err = errors.Join(err, store.Close())
	}
	if err != nil {
		s.remove(seed.store)
		return fmt.Errorf("the seed cannot be written: %w", err)
	}
	return nil
}

// create opens a blank store.
func (s *Seeds) create(name string) (*persistence.GroupStore, error) {
	s.remove(name)
	if err := s.checkSpace(1); err != nil {
		return nil, err
	}
	return s.dep.Storage.OpenGroup(name, persistence.GroupOptions{
		Engine: s.dep.Engine(), CheckSnapshot: shardgroup.CheckDataSnapshot,
	})
}

// remove deletes a store that is only a copy. If that fails, the node does it later: see Write.
func (s *Seeds) remove(name string) {
	_ = s.dep.Identity.RemoveStore(name, identity.Proof{Confirmed: true})
}

// checkSpace fails if the disk cannot take some bytes. A log would wait for space instead.
func (s *Seeds) checkSpace(bytes int) error {
	if s.dep.FreeSpace() < int64(bytes) {
		return fmt.Errorf("this node's disk is full: %w", syscall.ENOSPC)
	}
	return nil
}
