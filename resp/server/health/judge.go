package health

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// One function judges a cluster, however much is known of it. A survey gives it the reports of all
// nodes that answer. A node that judges alone gives it only its own. A node of release 0.2.0 never
// gives one. For a group of which no member has reported, the map stands in: its members count as
// voters, and its master as the leader, if they are up.
//
// Where reports and the map differ, the reports win. Without a metadata leader the map does not
// change, so its masters and its marks may be hours old.

// Observation is what a node has learned of the cluster.
type Observation struct {
	Map      *slotmap.Map
	Observer slotmap.NodeID
	Time     time.Time
	Reports  map[slotmap.NodeID]*Report // the observer's at least
	Silent   []slotmap.NodeID           // the nodes that do not answer
	Behind   []slotmap.NodeID           // those that hold the cluster's level back

	Forgotten []*slotmap.Node // see Survey.Forgotten
}

// judge has a survey while it is made.
type judge struct {
	Observation
	s Survey
}

// Judge makes a survey of an observation, which it does not change.
func Judge(o Observation) *Survey {
	m := o.Map
	j := &judge{o, Survey{
		Cluster: m.ClusterID, Level: m.Level, MapVersion: m.Version, Observer: o.Observer,
		Time: o.Time, Findings: []Finding{},
	}}
	j.addGroups()
	j.addNodes()
	j.addMigrations()
	j.findOutages()
	j.findWeakGroups()
	j.findCutLinks()
	j.findPending()
	j.findFaults()
	j.findRefusals()
	j.findSettings()
	j.addAcross()
	j.conclude()
	return &j.s
}

func (j *judge) isUp(id slotmap.NodeID) bool {
	return j.Map.Node(id) != nil && !slices.Contains(j.Silent, id)
}

// view is one node's member of a group.
type view struct {
	node slotmap.NodeID
	*Replica
}

// views returns the reported members of each group. The best informed one is first: it knows a
// leader, has the latest term, and leads.
func (j *judge) views() map[slotmap.GroupID][]view {
	all := map[slotmap.GroupID][]view{}
	for _, n := range j.Map.Nodes() {
		if r := j.Reports[n.ID]; r != nil {
			for i := range r.Replicas {
				all[r.Replicas[i].Group] = append(all[r.Replicas[i].Group], view{n.ID, &r.Replicas[i]})
			}
		}
	}
	for _, views := range all {
		slices.SortStableFunc(views, func(a, b view) int {
			return cmp.Or(trueFirst(a.knowsLeader(), b.knowsLeader()), cmp.Compare(b.Term, a.Term),
				trueFirst(a.Leading, b.Leading))
		})
	}
	return all
}

// knowsLeader reports whether the member's leader counts. One whose disk hangs hears of no other.
func (v view) knowsLeader() bool { return v.Leader != "" && !v.Stalled }

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

func (j *judge) addGroups() {
	views := j.views()
	j.s.Metadata = j.group(&slotmap.Group{}, views[""])
	for _, g := range j.Map.Groups() {
		j.s.Groups = append(j.s.Groups, j.group(g, views[g.ID]))
	}
	firstSlot := func(g Group) int {
		if len(g.Slots) == 0 {
			return slotmap.SlotCount
		}
		return int(g.Slots[0].Start)
	}
	slices.SortStableFunc(j.s.Groups, func(a, b Group) int { return firstSlot(a) - firstSlot(b) })
}

// group describes a group of the map. The metadata group is one without an id.
func (j *judge) group(listed *slotmap.Group, views []view) Group {
	g := Group{ID: listed.ID, Term: listed.Term, Members: j.members(listed, views)}
	if g.ID != "" {
		g.Slots, g.SlotCount = j.Map.Ranges(g.ID), j.Map.Count(g.ID)
	}
	for _, m := range g.Members {
		if m.Voter {
			g.Voters++
		}
	}
	g.VotersUp = g.votersUp(func(Member) bool { return true })
	if len(views) > 0 {
		g.Term = views[0].Term
	}
	if listed.Recovery == nil {
		g.Leader = j.leader(&g, listed.Leader, views)
	}
	if r := j.Reports[g.Leader]; r != nil && g.ID != "" {
		g.Keys = r.Usage.Keys
	}
	slices.SortStableFunc(g.Members, func(a, b Member) int {
		return cmp.Or(trueFirst(a.Node == g.Leader, b.Node == g.Leader),
			trueFirst(!a.Witness, !b.Witness), strings.Compare(a.Addr, b.Addr))
	})
	return g
}

// members returns a group's members as the best informed one of them has them, or else the map.
func (j *judge) members(listed *slotmap.Group, views []view) (members []Member) {
	byLeader := false
	if i := slices.IndexFunc(views, func(v view) bool { return len(v.Members) > 0 }); i >= 0 {
		members, byLeader = slices.Clone(views[i].Members), views[i].Leading
	} else {
		for _, id := range listed.Members {
			members = append(members, Member{Node: id, Voter: true})
		}
		if listed.Witness != "" {
			members = append(members, Member{Node: listed.Witness, Voter: true, Witness: true})
		}
	}
	for i := range members {
		m := &members[i]
		if !byLeader {
			r := j.Reports[m.Node]
			m.Up, m.CaughtUp, m.Lag = true, r == nil || r.Ready, -1
		}
		if n := j.Map.Node(m.Node); n != nil {
			m.Addr = n.ClientAddr()
		}
		m.Up = m.Up && !m.Lost && j.isUp(m.Node)
		m.CaughtUp, m.Unreachable = m.CaughtUp && m.Up, false
	}
	return members
}

// leader returns who leads a group, or "". A node's own report decides whether it does. The word of
// a follower or of the map counts only while a majority is up.
func (j *judge) leader(g *Group, listed slotmap.NodeID, views []view) slotmap.NodeID {
	leader, followed := listed, len(views) > 0 && views[0].knowsLeader()
	if followed {
		leader = views[0].Leader
	}
	if r := j.Reports[leader]; r != nil {
		if own := r.Replica(g.ID); own == nil || !own.Leading {
			return ""
		}
		return leader
	}
	if g.VotersUp < g.majority() || !followed && !j.isUp(leader) {
		return ""
	}
	return leader
}

func (g *Group) majority() int { return g.Voters/2 + 1 }

// votersUp counts the voters that are up and pass a test.
func (g *Group) votersUp(counts func(Member) bool) (n int) {
	for _, m := range g.Members {
		if m.Voter && m.Up && counts(m) {
			n++
		}
	}
	return n
}

// allGroups returns the data groups, and then the metadata group.
func (j *judge) allGroups() (all []*Group) {
	for i := range j.s.Groups {
		all = append(all, &j.s.Groups[i])
	}
	return append(all, &j.s.Metadata)
}

// master returns the leader of a data group, or else the master in the map, or else a member.
func (j *judge) master(g *Group) slotmap.NodeID {
	listed := j.Map.Group(g.ID)
	if master := cmp.Or(g.Leader, listed.Leader); master != "" || len(listed.Members) == 0 {
		return master
	}
	return listed.Members[0]
}

func (j *judge) addNodes() {
	nodes := slices.Clone(j.Map.Nodes())
	slices.SortStableFunc(nodes, func(a, b *slotmap.Node) int {
		return cmp.Or(strings.Compare(a.Zone, b.Zone), strings.Compare(a.ClientHost(), b.ClientHost()),
			a.ClientPort()-b.ClientPort())
	})
	for _, n := range nodes {
		node := describe(n)
		node.Up, node.Report = j.isUp(n.ID), shortened(j.Reports[n.ID])
		if g := j.s.Group(n.Group); g != nil && j.master(g) == n.ID {
			node.Role = RoleMaster
		}
		j.s.Nodes = append(j.s.Nodes, node)
	}
	for _, n := range j.Forgotten {
		if j.Map.Node(n.ID) == nil { // it may have joined again
			j.s.Forgotten = append(j.s.Forgotten, describe(n))
		}
	}
}

// describe returns what the map says of a node.
func describe(n *slotmap.Node) Node {
	node := Node{
		ID: n.ID, Addr: n.ClientAddr(), BusPort: n.ClientBusPort(), Hostname: n.Hostname,
		Machine: n.ClientHost(), Zone: n.Zone, Group: n.Group, Role: RoleReplica,
		Failed: n.Failed, Leaving: n.Leaving,
	}
	if n.TLSPort != 0 {
		node.TLSAddr = net.JoinHostPort(n.ClientHost(), strconv.Itoa(n.TLSPort))
	}
	return node
}

// shortened returns a report without what a survey has elsewhere, or only compares.
func shortened(r *Report) *Report {
	if r == nil {
		return nil
	}
	short := *r
	short.Replicas, short.Migrations, short.Findings = slices.Clone(r.Replicas), nil, nil
	short.Settings.Keys, short.Settings.PasswordTag = nil, ""
	for i := range short.Replicas {
		short.Replicas[i].Members = nil
	}
	return &short
}

func (j *judge) addMigrations() {
	for _, listed := range j.Map.Migrations() {
		if !listed.Phase.Active() {
			continue
		}
		m := Migration{ID: listed.ID}
		for _, group := range []slotmap.GroupID{listed.From, listed.To} { // the target knows more
			if g := j.s.Group(group); g != nil && j.Reports[g.Leader] != nil {
				known := j.Reports[g.Leader].Migrations
				if i := slices.IndexFunc(known, func(k Migration) bool { return k.ID == m.ID }); i >= 0 {
					m = known[i]
				}
			}
		}
		m.Slots, m.From, m.To = listed.Slots, listed.From, listed.To
		m.Phase, m.Paused = listed.Phase, listed.Paused
		j.s.Migrations = append(j.s.Migrations, m)
	}
}

// conclude puts the findings in order, and draws the verdict and the summary from them.
func (j *judge) conclude() {
	s := &j.s
	slices.SortStableFunc(s.Findings, func(a, b Finding) int { return a.Code.rank() - b.Code.rank() })
	s.Settled = len(s.Unsettled) == 0
	if len(s.Findings) > 0 {
		s.Verdict = s.Findings[0].Level.Verdict()
	}
	served := fmt.Sprintf("All %d slots are served", slotmap.SlotCount)
	if missing := s.Slots.Down + s.Slots.Unassigned; missing > 0 {
		served = fmt.Sprintf("%d of %d slots are not served", missing, slotmap.SlotCount)
	}
	s.Summary = fmt.Sprintf("%s; %d of %d nodes are up", served, len(s.Nodes)-len(j.down()),
		len(s.Nodes))
	if s.Verdict == Degraded && s.Findings[0].Code != NodeDown {
		s.Summary += ", but " + s.Findings[0].Code.rule().Meaning
	}
	s.Summary += "."
}
