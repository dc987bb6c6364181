package nemesis

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The states in which faults strike. What lost writes here was seldom one fault: it was a second
// one that hit a member in a certain role while its group was still busy with the first. Such
// moments are short, and faults at random times miss most of them.
//
// A host's state in a group is its role there and a condition of that group. The nemesis counts
// each fault by the states of the hosts that it strikes, and a campaign lists the combinations that
// it has never reached (Hits). Schedules also have ambushes: faults that wait until some host is in
// a given state, and then strike that host.

// The faults that are counted, and that an ambush can have.
const (
	byKill   = "kill"   // also with the power, or to a new address
	byStop   = "stop"   // SIGTERM
	byWipe   = "wipe"   // the disk is lost
	byCut    = "cut"    // from some hosts or all
	byFreeze = "freeze" // DEBUG SLEEP
	byDisk   = "disk"   // it is slow, full, damaged, or fails
)

// The roles of a host. It has one in each of its groups.
const (
	roleMaster     = "master"
	roleReplica    = "replica"
	roleWitness    = "witness"
	roleLearner    = "learner" // has no vote in its data group, whether it is to keep data or not
	roleMetaLeader = "meta-leader"
	roleMetaVoter  = "meta-voter"
)

// The conditions of a group. Several of them can be true at once.
const (
	whileCalm       = "calm"       // none of the others
	whileLeaderless = "leaderless" // the host knows no leader
	whileShort      = "short"      // another voter is down
	whileDiskLost   = "disk-lost"  // another voter has lost its disk, and is not replaced yet
	whileChanging   = "changing"   // a member comes or goes
	whileReplacing  = "replacing"  // that, while a voter is down or has lost its disk
	whileOldMap     = "old-map"    // another host has a newer map
	whileMigrating  = "migrating"  // slots come or go; for the metadata group, anywhere
	whileRecovered  = "recovered"  // hosts differ on whether the group has been recovered
)

// hostState is a host's role in one of its groups, and one condition of that group.
type hostState struct{ role, condition string }

// hit is a fault that strikes a host in some state.
type hit struct {
	fault string
	hostState
}

func (h hit) String() string { return h.fault + "/" + h.role + "/" + h.condition }

// allHits lists those that a campaign should reach. Ambushes are drawn from the list, so a change
// of it changes the schedules of all seeds.
func allHits() (all []hit) {
	for _, fault := range []string{byKill, byStop, byWipe, byCut, byFreeze, byDisk} {
		for _, role := range []string{roleMaster, roleReplica, roleWitness, roleLearner,
			roleMetaLeader, roleMetaVoter} {
			for _, condition := range []string{whileCalm, whileLeaderless, whileShort,
				whileDiskLost,
				whileChanging, whileReplacing, whileOldMap, whileMigrating, whileRecovered} {
				if h := (hit{fault, hostState{role, condition}}); h.expected() {
					all = append(all, h)
				}
			}
		}
	}
	return all
}

// expected reports whether schedules can bring the hit about.
func (h hit) expected() bool {
	switch h.condition {
	case whileCalm: // a group that has a learner is changing
		return h.role != roleLearner
	case whileLeaderless: // a leader knows one, and canLose needs one to allow a wipe
		return h.role != roleMaster && h.role != roleMetaLeader && h.fault != byWipe
	}
	return true
}

// Hits counts how often each fault has struck in each state.
type Hits map[hit]int

// String says how many of them were reached, and which never.
func (hits Hits) String() string {
	all := allHits()
	var never []string
	for _, h := range all {
		if hits[h] == 0 {
			never = append(never, h.String())
		}
	}
	return fmt.Sprintf("faults have struck in %d states of %d; never in: %s", len(all)-len(never),
		len(all), strings.Join(never, " "))
}

// faultOf returns what a step counts as, "" for nothing.
func (n *Nemesis) faultOf(st Step) string {
	switch st.Kind {
	case KindKill, KindPower, KindMove:
		return byKill
	case KindStop:
		return byStop
	case KindWipe:
		return byWipe
	case KindCut:
		if len(st.Hosts) <= len(st.Peers) { // else it is the peers that are cut off
			return byCut
		}
	case KindSleep:
		return byFreeze
	case KindDisk:
		if st.D > n.schedule.Disk {
			return byDisk
		}
	case KindDiskFail, KindSyncFail, KindDiskFull, KindDamage:
		return byDisk
	}
	return ""
}

// doAndCount does a step. If that is a fault, it counts the states in which its hosts were.
func (n *Nemesis) doAndCount(st Step) string {
	var hits []hit
	if fault := n.faultOf(st); fault != "" {
		for _, h := range st.Hosts {
			for _, s := range n.statesOf(h) {
				hits = append(hits, hit{fault, s})
			}
		}
	}
	how := n.do(st)
	if how == "done" {
		for _, h := range hits {
			n.hits[h]++
		}
	}
	return how
}

// statesOf returns the states in which a host is now: none if it is down, or in another cluster.
func (n *Nemesis) statesOf(h int) (states []hostState) {
	if h == theClient || !n.atHome(h) {
		return nil
	}
	node := n.c.Hosts[h].Node
	for _, g := range node.Groups() {
		if role := roleIn(g, node.ServerID()); role != "" {
			for _, condition := range n.conditionsOf(h, g, role) {
				states = append(states, hostState{role, condition})
			}
		}
	}
	return states
}

// roleIn returns the role of a node in one of its groups, "" for a learner of the metadata group.
// The node's id would not do: after a lost disk its former incarnation may still be a voter.
func roleIn(g cluster.GroupStatus, serverID string) string {
	witness := g.Kind == cluster.GroupWitness
	votes := slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
		return strings.TrimSuffix(m.ServerID, asWitness) == serverID && m.Witness == witness &&
			m.Voter
	})
	switch meta := g.Kind == cluster.GroupMeta; {
	case meta && leads(g):
		return roleMetaLeader
	case meta && votes:
		return roleMetaVoter
	case meta:
		return ""
	case !votes:
		return roleLearner
	case witness:
		return roleWitness
	case leads(g):
		return roleMaster
	}
	return roleReplica
}

// conditionsOf returns the conditions of a group in which a host has a role.
func (n *Nemesis) conditionsOf(h int, g cluster.GroupStatus, role string) (all []string) {
	node, meta := n.c.Hosts[h].Node, g.Kind == cluster.GroupMeta
	note := func(condition string, holds bool) {
		if holds {
			all = append(all, condition)
		}
	}
	lost := n.lostWith()
	down, diskLost := false, false
	// A learner may not have the entry yet that adds it.
	changing := role == roleLearner || node.ChangesMembers(meta, g.ID)
	for _, m := range g.Members {
		down = down || m.Voter && n.hostOf(m.Node) < 0
		diskLost = diskLost || m.Voter && lost(&m)
		changing = changing || !m.Voter && !meta // the metadata group has learners for good
	}
	oldMap, recovered := n.mapsDiffer(node.Map(), g.ID)
	note(whileLeaderless, g.Leader == "")
	note(whileShort, down)
	note(whileDiskLost, diskLost)
	note(whileChanging, changing)
	note(whileReplacing, changing && (down || diskLost))
	note(whileOldMap, oldMap)
	note(whileMigrating, slices.ContainsFunc(node.Map().Migrations(),
		func(m *slotmap.Migration) bool {
			return m.Phase.Active() && (meta || m.From == g.ID || m.To == g.ID)
		}))
	note(whileRecovered, recovered)
	note(whileCalm, len(all) == 0)
	return all
}

// mapsDiffer reports whether some host of the cluster has a newer map than m, and whether one has
// another generation of a group, "" for the metadata group.
func (n *Nemesis) mapsDiffer(m *slotmap.Map, group slotmap.GroupID) (newer, recovered bool) {
	for h := range n.c.Hosts {
		if !n.atHome(h) {
			continue
		}
		other := n.c.Hosts[h].Node.Map()
		newer = newer || other.Version > m.Version
		if group == "" {
			recovered = recovered || other.ClusterID != m.ClusterID
		} else if ours, theirs := m.Group(group), other.Group(group); ours != nil && theirs != nil {
			recovered = recovered || ours.Generation != theirs.Generation
		}
	}
	return newer, recovered
}

// ambushWait is how long an ambush waits for its state, unless the last step comes before.
const ambushWait = 40 * time.Second

// ambushes adds some to two schedules of three. Each state is as likely to be waited for as any
// other, however rare it is.
func (c *chance) ambushes(length time.Duration) {
	c.drawFrom(streamAmbushes)
	if c.one(3) {
		return
	}
	rare := slices.DeleteFunc(allHits(), func(h hit) bool { return h.condition == whileCalm })
	for at := c.between(0, 2000); at < length; at += c.between(0, 8000) {
		c.Steps = append(c.Steps,
			Step{At: at, Kind: KindAmbush, D: ambushWait, What: rare[c.IntN(len(rare))].String()})
	}
}

// ambush is a fault that waits for its state.
type ambush struct {
	hit
	until time.Time
}

// addAmbush lets the ambush of a step begin to wait.
func (n *Nemesis) addAmbush(st Step) string {
	all := allHits()
	i := slices.IndexFunc(all, func(h hit) bool { return h.String() == st.What })
	if i < 0 {
		n.complain("there is no state %q", st.What)
		return "failed"
	}
	n.ambushes = append(n.ambushes, ambush{all[i], time.Now().Add(st.D)})
	return "it waits"
}

// takeDueAmbush removes an ambush whose state some host is in, and returns the steps of its fault;
// nil if there is none.
func (n *Nemesis) takeDueAmbush() []Step {
	n.ambushes = slices.DeleteFunc(n.ambushes, func(a ambush) bool {
		return time.Now().After(a.until)
	})
	if len(n.ambushes) == 0 {
		return nil
	}
	for h := range n.c.Hosts {
		for _, now := range n.statesOf(h) {
			i := slices.IndexFunc(n.ambushes, func(a ambush) bool {
				return a.hostState == now && (a.fault != byWipe || n.canLose(h))
			})
			if i >= 0 {
				a := n.ambushes[i]
				n.ambushes = slices.Delete(n.ambushes, i, i+1)
				n.note("host %d is in the state of the ambush %v", h, a.hit)
				return n.stepsOf(a.fault, h)
			}
		}
	}
	return nil
}

// ambushFaultTime is how long the fault of an ambush lasts: longer than an election.
const ambushFaultTime = 3 * time.Second

// stepsOf returns the steps of a fault that strikes a host now, and of its end.
func (n *Nemesis) stepsOf(fault string, h int) []Step {
	c := chance{Hosts: len(n.c.Hosts)}
	at, one := time.Since(n.began), []int{h}
	switch end := at + ambushFaultTime; fault {
	case byCut:
		others := c.everybody(false, h)
		c.add(at, KindCut, one, others, 0)
		c.add(at, KindCut, others, one, 0)
		c.add(end, KindHeal, one, others, 0)
		c.add(end, KindHeal, others, one, 0)
	case byFreeze:
		c.add(at, KindSleep, one, nil, ambushFaultTime)
	case byDisk:
		c.add(at, KindDisk, one, nil, ambushFaultTime)
		c.add(end, KindDisk, one, nil, n.schedule.Disk)
	default: // these faults are named as their steps
		c.add(at, Kind(fault), one, nil, 0)
		c.add(end, KindStart, one, nil, 0)
	}
	return c.Steps
}
