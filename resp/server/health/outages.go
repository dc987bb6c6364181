package health

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The findings about groups: which do not serve, which would not after one more failure, and which
// are not yet as the map wants them.

// minZones is from how many zones on a cluster can be laid out to survive the loss of one.
const minZones = 3

const startOrRecover = "Start the nodes that are down: that loses nothing. If they are gone for " +
	"good, recover the cluster"

// down returns the nodes that are not up.
func (j *judge) down() (ids []slotmap.NodeID) {
	for _, n := range j.s.Nodes {
		if !n.Up {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// findOutages finds what does not serve, and counts the slots.
func (j *judge) findOutages() {
	var leaderless, stale []*Group
	for i := range j.s.Groups {
		g := &j.s.Groups[i]
		if g.Leader == "" {
			g.Verdict = Degraded
			j.unsettled("%s has no master", j.name(g))
		}
		mayElect := g.Leader != "" || g.VotersUp >= g.majority()
		switch {
		case g.SlotCount == 0:
		case j.s.Metadata.Leader == "" && mayElect && !j.isUp(j.Map.Group(g.ID).Leader):
			g.Verdict, stale = Down, append(stale, g)
		case g.Leader == "":
			g.Verdict, leaderless = Down, append(leaderless, g)
		default:
			j.s.Slots.Served += g.SlotCount
		}
	}
	j.s.Slots.Unassigned = slotmap.SlotCount - j.Map.Assigned()
	j.s.Slots.Down = j.Map.Assigned() - j.s.Slots.Served
	j.findLeaderless(leaderless)
	j.findStale(stale)
	j.findUnassigned()
	j.findNoMetadataLeader()
	j.findDown()
}

// silence returns a sentence that names the nodes that are down, to follow another one.
func (j *judge) silence() string {
	if down := j.down(); len(down) > 0 {
		return ". No answer from " + j.addrs(down)
	}
	return ""
}

func (j *judge) findLeaderless(groups []*Group) {
	if len(groups) == 0 {
		return
	}
	f := Finding{Code: SlotsDown, Nodes: j.down()}
	f.Text = slotsOf(groups) + " are down: "
	if slices.ContainsFunc(groups, func(g *Group) bool { return g.VotersUp < g.majority() }) {
		f.Text += "no majority is left to elect a master"
		f.Next, f.Command = startOrRecover, j.command("recover")
	} else {
		f.Text += "no master is elected"
		f.Next = "An election takes a second or two. If this lasts, mend the network between the members"
	}
	f.Text += j.silence()
	for _, g := range groups {
		f.Next = j.withAdvice(f.Next, g)
	}
	j.add(f)
}

// withAdvice adds what a member of a group says that an operator must do.
func (j *judge) withAdvice(next string, g *Group) string {
	for _, n := range j.s.Nodes {
		if n.Report == nil {
			continue
		}
		if r := n.Report.Replica(g.ID); r != nil && r.Advice != "" {
			return fmt.Sprintf("%s. %s says: %s", next, n.Addr, r.Advice)
		}
	}
	return next
}

func (j *judge) findStale(groups []*Group) {
	if len(groups) > 0 {
		j.add(Finding{
			Code: StaleMaster, Nodes: j.down(), Next: startOrRecover, Command: j.command("recover"),
			Text: slotsOf(groups) + " are down: clients are sent to a dead master, since the metadata " +
				"group has no leader to record the new one" + j.silence(),
		})
	}
}

func (j *judge) findUnassigned() {
	switch n := j.s.Slots.Unassigned; n {
	case 0:
	case slotmap.SlotCount:
		j.add(Finding{
			Code: SlotsUnassigned, Text: "No slot has an owner",
			Next:    "Create the cluster, or add this node to one",
			Command: j.command("create", "HOST:PORT..."),
		})
	default:
		j.add(Finding{
			Code: SlotsUnassigned, Text: fmt.Sprintf("Slots without an owner: %d", n),
			Next: "Give them to a master with CLUSTER ADDSLOTSRANGE",
		})
	}
}

func (j *judge) findNoMetadataLeader() {
	g := &j.s.Metadata
	if g.Leader != "" {
		return
	}
	g.Verdict = Down
	j.unsettled("the metadata group has no leader")
	f := Finding{Code: NoMetadataLeader, Nodes: j.down()}
	if g.VotersUp < g.majority() && g.Voters > 0 {
		f.Text = fmt.Sprintf("The metadata group has no majority (%d of %d voters are up)", g.VotersUp,
			g.Voters)
		f.Next, f.Command = startOrRecover, j.command("recover")
	} else {
		f.Text = j.addr(j.Observer) + " knows no leader of the metadata group"
		f.Next = "An election takes a second or two. If this lasts, mend the network between the nodes"
	}
	f.Text += ": clients are not told of failovers, and the cluster cannot be changed" + j.silence()
	f.Next = j.withAdvice(f.Next, g)
	j.add(f)
}

func (j *judge) findDown() {
	down := j.down()
	if len(down) == 0 {
		return
	}
	j.unsettled("no answer from %s", j.addrs(down))
	f := Finding{
		Code: NodeDown, Nodes: down,
		Text: fmt.Sprintf("No answer from %s, as seen by %s", j.addrs(down), j.addr(j.Observer)),
		Next: "Start what is down. If it runs, mend the network",
	}
	if j.s.Slots.Down == 0 && j.s.Metadata.Leader != "" { // otherwise no node can be replaced
		f.Next += ". If it is gone for good, replace it"
		f.Command = j.command("replace", j.replacement(down[0])...)
	}
	j.add(f)
}

// replacement returns the arguments of replace for a node that is down, or for its machine if that
// has several nodes and none is up.
func (j *judge) replacement(id slotmap.NodeID) []string {
	machine := j.s.Node(id).Machine
	args, dead := []string{machine}, machine != ""
	for _, n := range j.s.Nodes {
		if n.Machine == machine {
			args, dead = append(args, "NEW-HOST:PORT"), dead && !n.Up && !n.Leaving
		}
	}
	if dead && len(args) > 2 {
		return args
	}
	return []string{j.addr(id), "NEW-HOST:PORT"}
}

// Survives reports whether a group goes on without some of its members: a majority must be left,
// and in it a member with the data.
func (g *Group) Survives(fails func(Member) bool) bool {
	return g.votersUp(func(m Member) bool { return !fails(m) }) >= g.majority() &&
		g.votersUp(func(m Member) bool { return !fails(m) && !m.Witness }) > 0
}

// weakSpot returns a place whose failure would stop a group, or "". A place is a node, a machine or
// a zone.
func (j *judge) weakSpot(g *Group, place func(*slotmap.Node) string) string {
	of := func(m Member) string { return place(j.Map.Node(m.Node)) }
	for _, m := range g.Members {
		if !m.Voter || !m.Up {
			continue
		}
		if at := of(m); at != "" && !g.Survives(func(o Member) bool { return of(o) == at }) {
			return at
		}
	}
	return ""
}

func nodeOf(n *slotmap.Node) string    { return string(n.ID) }
func machineOf(n *slotmap.Node) string { return n.ClientHost() }
func zoneOf(n *slotmap.Node) string    { return n.Zone }

// count returns how many places the cluster spans.
func (j *judge) count(place func(*slotmap.Node) string) int {
	places := map[string]bool{}
	for _, n := range j.Map.Nodes() {
		if at := place(n); at != "" && !n.Leaving {
			places[at] = true
		}
	}
	return len(places)
}

// isSingle reports whether the cluster is one server with cluster-enabled no.
func (j *judge) isSingle() bool {
	own := j.Reports[j.Observer]
	return own != nil && own.Settings.Single
}

// findWeakGroups finds the groups that serve, and cannot lose a node, a machine or a zone.
func (j *judge) findWeakGroups() {
	if j.isSingle() {
		j.add(Finding{Code: SingleServer,
			Text: "This is a single server: no other node has its keys, or takes over"})
		return
	}
	machines, zones := j.count(machineOf), j.count(zoneOf)
	var noSpare []*Group
	var crowded []string
	for _, g := range j.allGroups() {
		if g.Verdict != Healthy || g.ID != "" && g.SlotCount == 0 {
			continue
		}
		machine, zone := j.weakSpot(g, machineOf), j.weakSpot(g, zoneOf)
		switch {
		case j.weakSpot(g, nodeOf) != "":
			noSpare = append(noSpare, g)
		case machines > 1 && machine != "":
			crowded = append(crowded, fmt.Sprintf("%s (machine %s)", j.name(g), machine))
		case zones >= minZones && zone != "":
			crowded = append(crowded, fmt.Sprintf("%s (zone %q)", j.name(g), zone))
		case g.VotersUp == g.Voters:
			continue
		}
		g.Verdict = Degraded
	}
	j.findNoSpare(noSpare)
	j.findCrowded(crowded, machines)
	if machines == 1 && len(j.s.Nodes) > 1 {
		j.add(Finding{Code: OneMachine, Text: "All nodes are on one machine, and fail with it"})
	}
}

func (j *judge) findCrowded(groups []string, machines int) {
	if len(groups) == 0 || len(j.Silent) > 0 { // votes have moved away from the nodes that are down
		return
	}
	f := Finding{
		Code: NoSpareMachine, Text: "The loss of one machine or zone would stop " + list(groups, ", "),
		Next:    "Replace a member there by a node elsewhere",
		Command: j.command("replace", "OLD-HOST:PORT", "NEW-HOST:PORT"),
	}
	if machines == 2 {
		f.Next = "Replace a member there by a node on a third machine"
	}
	j.add(f)
}

func (j *judge) findNoSpare(groups []*Group) {
	if len(groups) == 0 || j.Map.Assigned() == 0 {
		return
	}
	var names []string
	for _, g := range groups {
		names = append(names, fmt.Sprintf("%s (%d of %d voters up)", j.name(g), g.VotersUp, g.Voters))
	}
	f := Finding{Code: NoSpareNode, Text: "One more failure would stop " + list(names, ", ")}
	switch g := groups[0]; {
	case g.VotersUp < g.Voters:
		f.Next = "Stop no other node until all members are back"
	case g.ID != "" && len(j.Map.Group(g.ID).Members) == 1:
		f.Next = "Add a replica"
		f.Command = j.command("add", "NEW-HOST:PORT", "--replica-of", j.addr(g.Leader))
	case len(j.s.Nodes) < 3:
		f.Next = "Add a third node"
		f.Command = j.command("add", "NEW-HOST:PORT", "--replica-of", j.addr(j.master(&j.s.Groups[0])))
	default:
		f.Next, f.Command = "Wait until all members have their votes", j.command("wait")
	}
	j.add(f)
}

// findCutLinks finds nodes that are up, and that another one does not reach.
func (j *judge) findCutLinks() {
	var cuts []string
	var nodes []slotmap.NodeID
	cut := func(from, to slotmap.NodeID) {
		text := fmt.Sprintf("%s does not reach %s", j.addr(from), j.addr(to))
		if j.isUp(to) && !slices.Contains(cuts, text) {
			cuts, nodes = append(cuts, text), append(nodes, to)
			j.unsettled("%s", text)
		}
	}
	for _, n := range j.s.Nodes {
		if n.Failed && j.s.Metadata.Leader != "" {
			cut(j.s.Metadata.Leader, n.ID)
		}
		for _, r := range cmp.Or(j.Reports[n.ID], &Report{}).Replicas {
			for _, m := range r.Members {
				if m.Unreachable || r.Leading && !m.Up && !m.Lost {
					cut(n.ID, m.Node)
				}
			}
		}
	}
	if len(cuts) > 0 {
		j.add(Finding{Code: LinkCut, Text: list(cuts, "; "), Nodes: nodes,
			Next: "Unless a node has just started, mend the network: a failover may need those votes"})
	}
}

// findPending finds members that are behind or lack their votes, in groups that have a leader.
func (j *judge) findPending() {
	var texts []string
	var nodes []slotmap.NodeID
	pending := func(id slotmap.NodeID, why string) {
		if why != "" && !slices.Contains(nodes, id) {
			texts, nodes = append(texts, j.addr(id)+": "+j.withAddrs(why)), append(nodes, id)
			j.unsettled("%s", texts[len(texts)-1])
		}
	}
	for _, n := range j.s.Nodes {
		if n.Leaving {
			pending(n.ID, "it is being removed")
		}
		if n.Report == nil {
			continue
		}
		for _, r := range n.Report.Replicas {
			if g := cmp.Or(j.s.Group(r.Group), &j.s.Metadata); g.Leader != "" {
				pending(n.ID, r.Pending)
			}
		}
		if g := j.s.Group(n.Group); g == nil || g.Leader != "" {
			pending(n.ID, n.Report.NotReady)
		}
	}
	for _, g := range j.allGroups() {
		for _, m := range g.Members {
			if m.Up && !m.CaughtUp && m.Lag > 0 {
				pending(m.Node, fmt.Sprintf("it is %d entries behind in %s", m.Lag, j.name(g)))
			}
		}
	}
	if len(texts) > 0 {
		j.add(Finding{Code: GroupPending, Text: list(texts, "; "), Nodes: nodes,
			Next:    "Wait for it. If this lasts for minutes, check that node's log, disk and link",
			Command: j.command("wait")})
	}
}
