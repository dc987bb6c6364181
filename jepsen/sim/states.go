package sim

import (
	"fmt"
	"math/rand/v2"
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
// So the nemesis notes, for each host that it strikes, the host's roles and what is going on in
// their groups. A campaign adds that up and says which combinations it has never reached (Hits).
// And schedules have ambushes: a fault that waits until some host is in a given state, and strikes
// that one.

// The faults that are counted, and that can wait in ambush.
const (
	byKill   = "kill"   // also with the power, or to a new address
	byStop   = "stop"   // SIGTERM
	byWipe   = "wipe"   // the disk is lost
	byCut    = "cut"    // from some hosts or all
	byFreeze = "freeze" // DEBUG SLEEP
	byDisk   = "disk"   // it is slow, full, or fails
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

// What may be going on in a group. Several of them can be true at once.
const (
	whileCalm       = "calm"       // none of the others
	whileLeaderless = "leaderless" // the host knows no leader
	whileShort      = "short"      // another voter is down
	whileDiskLost   = "disk-lost"  // another voter has lost its disk, and is not replaced yet
	whileChanging   = "changing"   // a member comes or goes
	whileReplacing  = "replacing"  // that, while a voter is down or has lost its disk
	whileOldMap     = "old-map"    // another host has a newer map
	whileMigrating  = "migrating"  // slots come or go; for the metadata group, anywhere
	whileRebuilt    = "rebuilt"    // hosts differ on whether the group has been rebuilt
)

// hit is a fault that strikes a host in some role, while something is going on in that group.
type hit struct{ fault, role, during string }

func (h hit) String() string { return h.fault + "/" + h.role + "/" + h.during }

// allHits lists those that can happen.
func allHits() (all []hit) {
	for _, fault := range []string{byKill, byStop, byWipe, byCut, byFreeze, byDisk} {
		for _, role := range []string{roleMaster, roleReplica, roleWitness, roleLearner,
			roleMetaLeader, roleMetaVoter} {
			for _, during := range []string{whileCalm, whileLeaderless, whileShort, whileDiskLost,
				whileChanging, whileReplacing, whileOldMap, whileMigrating, whileRebuilt} {
				if h := (hit{fault, role, during}); h.possible() {
					all = append(all, h)
				}
			}
		}
	}
	return all
}

func (h hit) possible() bool {
	switch h.during {
	case whileCalm:
		return h.role != roleLearner
	case whileLeaderless: // without a leader nobody can tell whether a disk may be lost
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
	case KindDiskFail, KindDiskFull:
		return byDisk
	}
	return ""
}

// strike does a step, and counts the states in which it finds its hosts.
func (n *Nemesis) strike(st Step) string {
	var hits []hit
	if fault := n.faultOf(st); fault != "" {
		for _, h := range st.Hosts {
			hits = append(hits, n.hitsOn(h, fault)...)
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

// hitsOn returns what a fault would be for a host at this moment.
func (n *Nemesis) hitsOn(h int, fault string) (hits []hit) {
	if h == theClient || !n.atHome(h) {
		return nil
	}
	node := n.c.hosts[h].node
	for _, g := range node.Groups() {
		if role := roleIn(g, node.Self()); role != "" {
			for _, during := range n.goingOn(h, g) {
				hits = append(hits, hit{fault, role, during})
			}
		}
	}
	return hits
}

// roleIn returns the role of a node in one of its groups, "" for none that counts.
func roleIn(g cluster.GroupStatus, self slotmap.NodeID) string {
	witness := g.Kind == cluster.GroupWitness
	votes := slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
		return m.Node == self && m.Witness == witness && m.Voter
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

// goingOn returns what is going on in a group of a host.
func (n *Nemesis) goingOn(h int, g cluster.GroupStatus) (during []string) {
	node, meta := n.c.hosts[h].node, g.Kind == cluster.GroupMeta
	note := func(what string, is bool) {
		if is {
			during = append(during, what)
		}
	}
	lost := n.lostWith()
	down, diskLost, changing := false, false, node.ChangesMembers(meta, g.ID)
	for _, m := range g.Members {
		down = down || m.Voter && n.hostOf(m.Node) < 0
		diskLost = diskLost || m.Voter && lost(&m)
		changing = changing || !m.Voter && !meta // the metadata group has learners for good
	}
	oldMap, rebuilt := n.mapsDiffer(node.Map(), g.ID)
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
	note(whileRebuilt, rebuilt)
	note(whileCalm, len(during) == 0)
	return during
}

// mapsDiffer reports whether some host of the cluster has a newer map than m, and whether one has
// another generation of a group, "" for the metadata group.
func (n *Nemesis) mapsDiffer(m *slotmap.Map, group slotmap.GroupID) (newer, rebuilt bool) {
	for h := range n.c.hosts {
		if !n.atHome(h) {
			continue
		}
		other := n.c.hosts[h].node.Map()
		newer = newer || other.Version > m.Version
		if group == "" {
			rebuilt = rebuilt || other.MetaGroup() != m.MetaGroup()
		} else if ours, theirs := m.Group(group), other.Group(group); ours != nil && theirs != nil {
			rebuilt = rebuilt || ours.Generation != theirs.Generation
		}
	}
	return newer, rebuilt
}

// ambushTime is how long an ambush waits for its state.
const ambushTime = 40 * time.Second

// ambushes adds some to two schedules of three, by a chance of its own. Each state is as likely to
// be waited for as any other, however rare it is.
func (c *chance) ambushes(length time.Duration) {
	c.Rand = rand.New(rand.NewPCG(c.Seed, 20))
	if c.one(3) {
		return
	}
	rare := slices.DeleteFunc(allHits(), func(h hit) bool { return h.during == whileCalm })
	for at := c.between(0, 2000); at < length; at += c.between(0, 8000) {
		c.Steps = append(c.Steps,
			Step{At: at, Kind: KindAmbush, D: ambushTime, What: rare[c.IntN(len(rare))].String()})
	}
}

// ambush is a fault that waits for its state.
type ambush struct {
	hit
	until time.Time
}

// lieInWait begins the ambush of a step.
func (n *Nemesis) lieInWait(st Step) string {
	all := allHits()
	i := slices.IndexFunc(all, func(h hit) bool { return h.String() == st.What })
	if i < 0 {
		n.complain("there is no state %q", st.What)
		return "failed"
	}
	n.ambushes = append(n.ambushes, ambush{all[i], time.Now().Add(st.D)})
	return "it waits"
}

// spring returns the steps of the first ambush whose state has come, and ends it.
func (n *Nemesis) spring() []Step {
	n.ambushes = slices.DeleteFunc(n.ambushes, func(a ambush) bool {
		return time.Now().After(a.until)
	})
	if len(n.ambushes) == 0 {
		return nil
	}
	for h := range n.c.hosts {
		for _, now := range n.hitsOn(h, "") {
			i := slices.IndexFunc(n.ambushes, func(a ambush) bool {
				return a.role == now.role && a.during == now.during &&
					(a.fault != byWipe || n.canLose(h))
			})
			if i >= 0 {
				a := n.ambushes[i]
				n.ambushes = slices.Delete(n.ambushes, i, i+1)
				n.note("host %d falls into the ambush %v", h, a.hit)
				return n.stepsOf(a.fault, h)
			}
		}
	}
	return nil
}

// ambushLasts is how long the fault of an ambush lasts: longer than any election.
const ambushLasts = 3 * time.Second

// stepsOf returns the steps of a fault that strikes a host now, and of its end.
func (n *Nemesis) stepsOf(fault string, h int) []Step {
	c := chance{Schedule: Schedule{Hosts: len(n.c.hosts)}}
	at, one := time.Since(n.began), []int{h}
	switch end := at + ambushLasts; fault {
	case byCut:
		others := c.everybody(false, h)
		c.add(at, KindCut, one, others, 0)
		c.add(at, KindCut, others, one, 0)
		c.add(end, KindHeal, one, others, 0)
		c.add(end, KindHeal, others, one, 0)
	case byFreeze:
		c.add(at, KindSleep, one, nil, ambushLasts)
	case byDisk:
		c.add(at, KindDisk, one, nil, ambushLasts)
		c.add(end, KindDisk, one, nil, n.schedule.Disk)
	default: // these faults are named as their steps
		c.add(at, Kind(fault), one, nil, 0)
		c.add(end, KindStart, one, nil, 0)
	}
	return c.Steps
}
