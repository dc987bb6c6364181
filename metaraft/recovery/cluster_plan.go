package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The steps of PREPARE for the whole cluster, as the coordinator takes them. cluster.go lists them.

// electionTimeouts is for how many node time-outs PREPARE waits until a group whose majority
// survives has a master. After that it is sealed like the others, which loses nothing.
const electionTimeouts = 10

// findSurvivors is step 1. The first survivor is this node. Nodes that have come back without their
// data are lost, whether they are named or not.
func (c *Cluster) findSurvivors(
	ctx context.Context, named []slotmap.NodeID, force bool,
) (survivors []*slotmap.Node, lost []slotmap.NodeID, err error) {
	known, answers, err := c.askEverybody(ctx)
	if err != nil {
		return nil, nil, err
	}
	for _, id := range named {
		if known[id] == nil {
			return nil, nil, fmt.Errorf("unknown node %s", id)
		}
	}
	var silent []slotmap.NodeID
	lost = slices.Clone(named)
	for _, n := range currentNodes(answers) {
		switch a, answered := answers[n.ID]; {
		case answered && a.Leader != "" && !force:
			return nil, nil, fmt.Errorf("node %s knows a metadata leader: try again", n.ID)
		case answered && !a.Empty && a.Server == n.ServerID():
			if slices.Contains(named, n.ID) {
				return nil, nil, fmt.Errorf("node %s is not lost: it answers", n.ID)
			}
			survivor := *known[n.ID] // which has its newest address
			survivor.Incarnation = n.Incarnation
			survivors = append(survivors, &survivor)
		case answered:
			lost = append(lost, n.ID)
		case !slices.Contains(named, n.ID):
			silent = append(silent, n.ID)
		}
	}
	self := slices.IndexFunc(survivors, func(n *slotmap.Node) bool { return n.ID == c.self() })
	switch {
	case self < 0:
		return nil, nil, errNoSurvivor
	case !force && c.mayElect(ctx):
		return nil, nil, errors.New("a majority of the metadata group answers, and should " +
			"elect a leader: try again. If it does not, add METADATA")
	case len(silent) > 0:
		return nil, nil, silentError(silent)
	}
	survivors[0], survivors[self] = survivors[self], survivors[0]
	slices.Sort(lost)
	lost = slices.Compact(lost)
	return survivors, lost, c.checkLost(ctx, survivors, "", lost)
}

// currentNodes returns the nodes of the newest map, and those that the best log has added.
func currentNodes(answers map[slotmap.NodeID]knownNodes) []*slotmap.Node {
	var newest, best knownNodes
	for _, a := range answers {
		if a.Version > newest.Version {
			newest = a
		}
		if best.Last.Before(a.Last) {
			best = a
		}
	}
	nodes := newest.Nodes
	for _, n := range best.Logged {
		if !hasNode(nodes, n.ID) && !hasNode(best.Nodes, n.ID) {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

func hasNode(nodes []*slotmap.Node, id slotmap.NodeID) bool {
	return slices.ContainsFunc(nodes, func(n *slotmap.Node) bool { return n.ID == id })
}

var errNoSurvivor = errors.New("this node has lost its data, or is being forgotten: " +
	"send the command to another one")

// askEverybody asks this node, and each node that an answer names. It returns all that were asked,
// with their newest addresses.
func (c *Cluster) askEverybody(ctx context.Context) (
	known map[slotmap.NodeID]*slotmap.Node, answers map[slotmap.NodeID]knownNodes, err error,
) {
	known, answers = make(map[slotmap.NodeID]*slotmap.Node), make(map[slotmap.NodeID]knownNodes)
	for due := []*slotmap.Node{{ID: c.self()}}; len(due) > 0; {
		all, errs := askEach[knownNodes](ctx, c, due, methodNodes, request{})
		newer := make(map[slotmap.NodeID]*slotmap.Node)
		for i, a := range all {
			switch id, err := due[i].ID, errs[i]; {
			case ctx.Err() != nil: // the calls were cut short, so silence proves nothing
				return nil, nil, ctx.Err()
			case errors.Is(err, bus.ErrNoMethod):
				return nil, nil, fmt.Errorf("node %s runs an older release: upgrade it first", id)
			case errors.Is(err, bus.ErrRecovered):
				return nil, nil, fmt.Errorf("node %s is in a recovered cluster already", id)
			case err != nil && id == c.self():
				return nil, nil, err
			case err == nil:
				answers[id] = a
			}
			for _, n := range slices.Concat(a.Nodes, a.Logged) {
				if old := known[n.ID]; old == nil || old.Moved < n.Moved {
					known[n.ID], newer[n.ID] = n, n
				}
			}
		}
		maps.DeleteFunc(newer, func(id slotmap.NodeID, _ *slotmap.Node) bool {
			return answers[id].Server != ""
		})
		due = slices.Collect(maps.Values(newer))
	}
	return known, answers, nil
}

// checkLost returns an error unless all survivors answer, and none reaches a lost node. They must
// be sealed for the plan, if one is given.
func (c *Cluster) checkLost(
	ctx context.Context, survivors []*slotmap.Node, plan string, lost []slotmap.NodeID,
) error {
	r := request{Plan: plan, Lost: lost}
	all, err := askAll[[]slotmap.NodeID](ctx, c, survivors, methodReach, r)
	for i, reached := range all {
		if len(reached) > 0 {
			return fmt.Errorf("node %s is not lost: it answers node %s",
				reached[0], survivors[i].ID)
		}
	}
	return err
}

// planning is what PREPARE has gathered.
type planning struct {
	*Cluster
	seal   identity.Seal
	survey slotmap.Survey

	committed, latest *slotmap.Map
	metaLine          string
	groupLines        map[slotmap.GroupID][]string
	origins           []*slotmap.Node
}

// build takes steps 2 to 5, and returns the plan's lines.
func (c *Cluster) build(ctx context.Context, plan *clusterPlan) ([]string, error) {
	p := &planning{
		Cluster: c, seal: plan.seal, groupLines: make(map[slotmap.GroupID][]string),
		survey: slotmap.Survey{Cluster: plan.seal.Plan, Lost: plan.lost,
			Logs: make(map[slotmap.GroupID]*slotmap.GroupLog)},
	}
	for _, step := range []func(context.Context) error{p.sealAll, p.readMaps, p.readGroups} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	first, released := p.latest.Recovered(p.committed, p.survey)
	if me := first.Node(c.self()); me == nil || me.Leaving {
		return nil, errNoSurvivor
	}
	raw, err := first.MarshalJSON()
	if p.seal.First = raw; err == nil {
		err = first.Check()
	}
	if err == nil {
		err = p.sealAll(ctx)
	}
	if err == nil {
		_, err = askAll[struct{}](ctx, c, p.origins, methodWrite, request{Plan: p.seal.Plan})
	}
	return p.lines(first, released), err
}

// sealAll has the survivors store the seal as it is now. The coordinator comes first: a survivor
// takes the plan for cancelled if the coordinator does not have it.
func (p *planning) sealAll(ctx context.Context) error {
	r := request{Cluster: p.dep.Identity.Record().Cluster, Seal: &p.seal}
	for _, nodes := range [][]*slotmap.Node{p.seal.Survivors[:1], p.seal.Survivors[1:]} {
		replaced, err := askAll[[]string](ctx, p.Cluster, nodes, methodSeal, r)
		if err != nil {
			return err
		}
		all := slices.Concat(append(replaced, p.survey.Replaced)...)
		p.survey.Replaced = slices.Compact(slices.Sorted(slices.Values(all)))
	}
	return nil
}

// readMaps is step 3. Logs are ranked as in an election: a former leader may have many changes that
// were never committed.
func (p *planning) readMaps(ctx context.Context) error {
	r := request{Plan: p.seal.Plan}
	logs, err := askAll[metaLog](ctx, p.Cluster, p.seal.Survivors, methodMetaLog, r)
	if err != nil {
		return err
	}
	best := 0
	for i, l := range logs {
		if r.Map == nil || l.Committed.Version > r.Map.Version {
			r.Map = l.Committed
		}
		if b := logs[best]; cmp.Or(cmp.Compare(l.Committed.MetaGroup(), b.Committed.MetaGroup()),
			cmp.Compare(l.Last.Term, b.Last.Term), cmp.Compare(l.Last.Index, b.Last.Index)) > 0 {
			best = i
		}
	}
	from := p.seal.Survivors[best]
	latest, err := askNode[*slotmap.Map](ctx, p.Cluster, from, methodContinue, r)
	if err != nil {
		return fmt.Errorf("node %s: %w", from.ID, err)
	}
	p.committed, p.latest = r.Map, latest
	loss := "later changes, also of users, may be lost"
	if len(p.survey.Lost) == 0 {
		loss = nothingLost
	}
	p.metaLine = fmt.Sprintf("metadata: from %s, entry %d; %s",
		from.ID, logs[best].Last.Index, loss)
	var silent []slotmap.NodeID // that the last entries have added, or given a new incarnation
	for _, n := range latest.Nodes() {
		if p.seal.Excludes(n.ServerID()) && !slices.Contains(p.survey.Lost, n.ID) {
			silent = append(silent, n.ID)
		}
	}
	if len(silent) > 0 {
		return silentError(silent)
	}
	return nil
}

// groupState sums up what the survivors run of a group.
type groupState struct {
	generation uint64            // the highest one known
	master     slotmap.NodeID    // of that generation
	log        *slotmap.GroupLog // that the master has reported
	electable  bool
}

// askGroups asks the survivors for their members, until each group that can elect a master has one.
func (p *planning) askGroups(ctx context.Context) (map[slotmap.GroupID]groupState, error) {
	groups := make(map[slotmap.GroupID]groupState)
	for _, g := range p.latest.Groups() {
		groups[g.ID] = groupState{generation: g.Generation}
	}
	r, deadline := request{Plan: p.seal.Plan}, time.Now().Add(electionTimeouts*p.dep.NodeTimeout())
	for {
		all, err := askAll[[]memberState](ctx, p.Cluster, p.seal.Survivors, methodGroups, r)
		if err != nil {
			return nil, err
		}
		for i, members := range all {
			for _, m := range members {
				groups[m.Group] = groups[m.Group].with(p.seal.Survivors[i].ID, m)
			}
		}
		electing := false
		for _, g := range groups {
			electing = electing || g.electable && g.log == nil
		}
		if !electing || time.Now().After(deadline) || !process.Sleep(ctx, followInterval) {
			return groups, ctx.Err()
		}
	}
}

// with adds a node's member.
func (g groupState) with(node slotmap.NodeID, m memberState) groupState {
	if m.Generation > g.generation {
		g = groupState{generation: m.Generation}
	}
	if m.Generation == g.generation {
		g.electable = g.electable || m.Electable
		if m.Log != nil {
			g.master, g.log = node, m.Log
		}
	}
	return g
}

// readGroups is step 4.
func (p *planning) readGroups(ctx context.Context) error {
	groups, err := p.askGroups(ctx)
	if err != nil {
		return err
	}
	var seeded, memberless []*slotmap.Group
	for _, g := range p.latest.Groups() {
		switch state, origin := groups[g.ID], p.originOf(g); {
		case state.log != nil:
			p.survey.Logs[g.ID] = state.log
			p.groupLines[g.ID] = []string{
				fmt.Sprintf("master %s has a majority; %s", state.master, nothingLost)}
			continue
		case origin != nil:
			seeded, p.origins = append(seeded, g), append(p.origins, origin)
		default:
			memberless = append(memberless, g)
		}
		p.seal.Groups = append(p.seal.Groups, g.ID)
	}
	if len(p.seal.Groups) == 0 {
		return nil
	}
	if err := p.sealAll(ctx); err != nil {
		return err
	}
	for _, g := range memberless {
		if err := p.findCopy(ctx, g); err != nil {
			return err
		}
	}
	r := request{Plan: p.seal.Plan, Map: p.latest}
	seeds, err := askAll[loadedSeed](ctx, p.Cluster, p.origins, methodLoad, r)
	for i, seed := range seeds {
		id := seeded[i].ID
		seed.Log.Generation = max(seed.Log.Generation, groups[id].generation) + 1
		p.survey.Logs[id], p.groupLines[id] = &seed.Log, seed.Lines
	}
	return err
}

// findCopy decides about a sealed group of which no member survives.
func (p *planning) findCopy(ctx context.Context, g *slotmap.Group) error {
	logs, _, err := p.dep.Seeds.survey(ctx, p.seal.Plan, g, p.seal.Survivors)
	line := "no copy survives; the slots become unassigned, and need a backup"
	if i := slices.IndexFunc(logs, func(l *sealedLog) bool { return l.HasKeys }); i >= 0 {
		line = fmt.Sprintf("no member survives, but %s has a copy; it is left for later: "+
			"a spare node needs CLUSTER REPLICATE %s, and a plan of its own",
			logs[i].node.ID, cmp.Or(g.Leader, g.Members[0]))
	} else {
		p.survey.Gone = append(p.survey.Gone, g.ID)
	}
	p.groupLines[g.ID] = []string{line}
	return err
}

// originOf returns the surviving member of a group that is to build its seed, nil if there is none.
// The last leader is likely to have the best log.
func (p *planning) originOf(g *slotmap.Group) *slotmap.Node {
	for _, id := range append([]slotmap.NodeID{g.Leader}, g.Members...) {
		for _, n := range p.seal.Survivors {
			if n.ID == id {
				return n
			}
		}
	}
	return nil
}

// lines words the plan. released are the slots whose latest known step is a release.
func (p *planning) lines(first *slotmap.Map, released []slotmap.Range) []string {
	var survivors []slotmap.NodeID
	for _, n := range p.seal.Survivors {
		survivors = append(survivors, n.ID)
	}
	head := fmt.Sprintf("plan %s: a new cluster of %s", p.seal.Plan, joinIDs(survivors))
	if len(p.survey.Lost) > 0 {
		head += fmt.Sprintf("; %s can return only empty", joinIDs(p.survey.Lost))
	}
	var lines []string
	for _, g := range first.Groups() {
		slots := first.Ranges(g.ID)
		if slices.Contains(p.survey.Gone, g.ID) {
			slots = slotsWhere(func(s uint16) bool {
				return p.committed.Owner(s) == g.ID && first.Owner(s) == ""
			})
		}
		name := cmp.Or(slotmap.FormatRanges(slots), "no slots")
		for _, line := range p.groupLines[g.ID] {
			lines = append(lines, name+": "+line)
		}
	}
	return slices.Concat([]string{head, p.metaLine}, lines, p.slotLines(first, released),
		batchLines(p.committed, lines))
}

// slotLines says what becomes of the slots that were moving.
func (p *planning) slotLines(first *slotmap.Map, released []slotmap.Range) (lines []string) {
	doubt := slices.ContainsFunc(first.Groups(), func(g *slotmap.Group) bool {
		return p.survey.Logs[g.ID] == nil || p.survey.Logs[g.ID].Origin != ""
	})
	fates := make(map[string][]uint16)
	for s := range uint16(slotmap.SlotCount) {
		before, now := p.committed.Owner(s), first.Group(first.Owner(s))
		fate := ""
		switch {
		case first.SlotEpoch(s) != first.Fence && p.committed.MigrationOf(s) == nil,
			now == nil && slices.Contains(p.survey.Gone, before):
			continue
		case now == nil:
			fate = "their group has left the cluster; they become unassigned, and need a backup"
		case now.ID == before:
			fate = "were moving; they stay with " + string(p.nameOf(now))
		default:
			fate = "were moving; they go to " + string(p.nameOf(now))
		}
		if now != nil && doubt && slotmap.Contains(released, s) {
			fate += "; keys that had reached a lost node may be lost, and need a backup"
		}
		fates[fate] = append(fates[fate], s)
	}
	for _, fate := range slices.Sorted(maps.Keys(fates)) {
		slots := slotmap.FormatRanges(slotmap.RangesOf(fates[fate]))
		lines = append(lines, fmt.Sprintf("slots %s: %s", slots, fate))
	}
	return lines
}

// nameOf returns a member by which an operator knows a group.
func (p *planning) nameOf(g *slotmap.Group) slotmap.NodeID {
	if n := p.originOf(g); n != nil {
		return n.ID
	}
	return g.Members[0]
}

func slotsWhere(keep func(uint16) bool) []slotmap.Range {
	var slots []uint16
	for s := range uint16(slotmap.SlotCount) {
		if keep(s) {
			slots = append(slots, s)
		}
	}
	return slotmap.RangesOf(slots)
}
