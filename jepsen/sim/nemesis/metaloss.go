package nemesis

import (
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The metadata group loses its majority, and an operator rebuilds it with one of the nodes that are
// left (CLUSTER REBUILD-METADATA). The lost nodes come back with their disks, or, where they are
// lost for good, with empty ones. In that case a data group may have lost its majority too. Then
// the operator has a member that is left take it over, and what the others had may be gone.

// metaLosses adds such events to one schedule in three.
func (c *chance) metaLosses(length time.Duration) {
	c.drawFrom(streamMetaLosses)
	if !c.one(3) {
		return
	}
	for range 1 + c.IntN(2) {
		at := time.Duration(c.Int64N(int64(length))).Round(time.Millisecond)
		c.rebuild(at, time.Duration(min(c.IntN(4), 1)))
	}
}

// rebuild lets the metadata group lose its majority, for good if d is not 0, and be rebuilt. The
// lost nodes come back while that goes on, or later.
func (c *chance) rebuild(at, d time.Duration) {
	c.add(at, KindRebuild, []int{c.IntN(c.Hosts)}, nil, d)
	at += c.between(500, 12000)
	for _, h := range c.Perm(c.Hosts + c.Spares) {
		at += c.between(0, 1000)
		c.add(at, KindStart, []int{h}, nil, 0)
	}
}

// loseMetaMajority kills a majority of the metadata group, and lets an operator rebuild it with a
// host. No data may be lost by that: their groups only wait for those who are down.
func (n *Nemesis) loseMetaMajority(h int) string {
	if n.c.Hosts[h].Node == nil {
		return "it is down"
	}
	if n.isForgotten(h) {
		return "it is forgotten, and would be a second cluster"
	}
	victims := n.metaMajority(h, func([]int) bool { return true })
	if victims == nil {
		return "not enough of the others run"
	}
	n.kill(victims)
	n.Commands.Go(func() { n.repeatRebuild(takeoverLimit, h) })
	return "killed " + numbers(victims)
}

// isForgotten reports whether a running host has yet to learn that its cluster has forgotten it.
func (n *Nemesis) isForgotten(h int) bool {
	self, own := n.c.Node(h).Self(), n.c.Node(h).Map()
	return slices.ContainsFunc(n.c.Hosts, func(other *sim.Host) bool {
		if other.Node == nil {
			return false
		}
		m := other.Node.Map()
		later := m.ClusterID == own.ClusterID && m.Version > own.Version &&
			!m.LacksVersion(own.Version)
		return later && m.Node(self) == nil
	})
}

// repeatRebuild is an operator who repeats a REBUILD-METADATA that is refused: the lost nodes are
// not missed at once. If it is told for takeoverLimit that the group has a leader, it gives up.
func (n *Nemesis) repeatRebuild(limit time.Duration, h int, options ...string) {
	words := append([]string{"CLUSTER", "REBUILD-METADATA"}, options...)
	var r client.Reply
	needed := time.Now() // the latest moment at which nobody said that it is needless
	sim.Until(limit, func() bool {
		r = n.c.Call(h, words...)
		if !sim.Answered(r, node.ErrMetaHasLeader) {
			needed = time.Now()
		}
		return r.Err == nil || time.Since(needed) > takeoverLimit
	})
	n.note("host %d answered %s with %q %v", h, strings.Join(words, " "), r.Value.String(), r.Err)
}

// metaMajority chooses a majority of the metadata group's voters among the running hosts other
// than h, nil if there is none. It adds a host only if may allows the victims with that one.
func (n *Nemesis) metaMajority(h int, may func(victims []int) bool) (victims []int) {
	voters := n.c.Hosts[h].Node.MetaVoters()
	for _, id := range voters {
		if i := n.hostOf(id); i >= 0 && i != h && may(append(slices.Clone(victims), i)) {
			if victims = append(victims, i); len(victims) > len(voters)/2 {
				return victims
			}
		}
	}
	return nil
}

// lostGroup is a data group that has lost its majority for good, and the hosts that can take it
// over.
type lostGroup struct {
	id        slotmap.GroupID
	survivors []int
	loss      *sim.Loss
}

// calmLimit is how long the metadata group's loss waits for a moment at which it can be borne.
const calmLimit = 5 * time.Second

// rebuildLimit is how long the operator repeats the command where nothing else helps: until the
// last fault is over, or another host has been cut off from all others.
const rebuildLimit = 5 * time.Minute

// loseMetaForGood is loseMetaMajority, and the disks of the victims are lost. Other faults may be
// under way, so that nobody can tell yet what the data groups can bear.
func (n *Nemesis) loseMetaForGood(h int) (how string) {
	for began := time.Now(); time.Since(began) < calmLimit; n.pass(time.Now().Add(watchInterval)) {
		victims := []int(nil)
		if victims, how = n.tryToLoseMeta(h); victims != nil {
			break
		}
	}
	return how
}

func (n *Nemesis) tryToLoseMeta(h int) (victims []int, how string) {
	if n.c.Hosts[h].Node == nil {
		return nil, "it is down"
	}
	m := n.c.Hosts[h].Node.Map()
	if !n.staysHome(h) {
		return nil, "it is not in the cluster, or may be leaving"
	}
	var groups []lostGroup
	victims = n.metaMajority(h, func(victims []int) (ok bool) {
		found, ok := n.groupsLostBy(m, victims)
		if ok {
			groups = found
		}
		return ok
	})
	if victims == nil {
		return nil, "no majority can go: a data group would keep nobody, or is in doubt"
	}
	for i, g := range groups {
		groups[i].loss = n.expectLoss(m.Group(g.id))
	}
	n.kill(victims)
	for _, v := range victims {
		n.emptyDisk(v)
	}
	var options []string
	if len(victims) == len(m.Nodes())-1 {
		// they may come back under addresses that the host does not know
		options = []string{"FORCE"}
	}
	n.Commands.Go(func() { n.repeatRebuild(rebuildLimit, h, options...) })
	for _, g := range groups {
		n.Commands.Go(func() { n.takeOverLost(g) })
	}
	return victims, "the disks are lost of " + numbers(victims)
}

// takeOverLost lets one of a group's survivors take it over, whichever may, as soon as they run and
// the metadata group is rebuilt. One that has been moved meanwhile is sent back, if it says so.
// The operator does not give up while faults go on: they may be why the command is refused.
func (n *Nemesis) takeOverLost(g lostGroup) {
	answer, done := "", false
	possible := time.Now() // at the earliest
	sim.Until(rebuildLimit, func() bool {
		done = n.c.Losses.IsOver(g.loss) || slices.ContainsFunc(g.survivors, func(h int) bool {
			r := n.c.Call(h, "CLUSTER", "FAILOVER", "TAKEOVER")
			if r.Err == nil {
				return true
			}
			answer = r.Err.Error()
			if master, ok := strings.CutPrefix(answer, node.ErrMovedAway.Error()); ok {
				n.c.Call(h, "CLUSTER", "REPLICATE", master)
			}
			if !n.healed.Load() || !strings.HasPrefix(answer, "ERR ") ||
				strings.Contains(answer, "REBUILD-METADATA") {
				possible = time.Now() // faults go on, or the host is down, or the metadata group
			}
			return false
		})
		return done || time.Since(possible) > 2*takeoverLimit
	})
	n.note("hosts %v were told to take over: %v %s", g.survivors, done, answer)
}

// groupsLostBy lists the data groups that lose the majority of their disks with those of some
// hosts. ok is false if such a group would have no running data member left, if it would still
// have its witness, or if nobody can tell.
func (n *Nemesis) groupsLostBy(m *slotmap.Map, victims []int) (groups []lostGroup, ok bool) {
	lost, whole := n.lostWith(victims...), n.whole()
	for _, g := range m.Groups() {
		leader := n.leaderOf(m.ClusterID, false, g.ID)
		if leader == nil {
			return nil, false
		}
		// A learner, or a member that is down, may have more of the log than the voters that run.
		// TAKEOVER is then refused by these, and names it.
		var survivors, others []int
		witness := n.runsWitness(g.ID, victims) // is left
		for _, member := range leader.Members {
			witness = witness || member.Witness && member.Voter && !lost(&member)
			switch i := whole[member.ServerID]; {
			case !slices.Contains(g.Members, member.Node) || member.Witness || lost(&member):
			case member.Voter && n.c.Hosts[i].Node != nil:
				survivors = append(survivors, i)
			default:
				others = append(others, i)
			}
		}
		switch majority, sure := count(leader.Members, g, lost).majority(); {
		case !sure:
			return nil, false
		case majority:
		case len(survivors) == 0:
			return nil, false
		case witness:
			// it may have more of the log: TAKEOVER waits until it is stopped, too
			return nil, false
		default:
			groups = append(groups, lostGroup{id: g.ID, survivors: append(survivors, others...)})
		}
	}
	return groups, true
}

// runsWitness reports whether a host other than some runs a witness of a group. One that the leader
// has just removed may still have more of the log than the others.
func (n *Nemesis) runsWitness(id slotmap.GroupID, but []int) bool {
	witness := func(g cluster.GroupStatus) bool {
		return g.ID == id && g.Kind == cluster.GroupWitness
	}
	return slices.ContainsFunc(n.Hosts(), func(h int) bool {
		up := n.c.Hosts[h].Node
		return up != nil && !slices.Contains(but, h) && slices.ContainsFunc(up.Groups(), witness)
	})
}

// expectLoss notes that a group is about to lose what its remaining members have not. All hosts may
// have had a part in it.
func (n *Nemesis) expectLoss(g *slotmap.Group) *sim.Loss {
	one := &sim.Loss{Group: g.ID, Generation: g.Generation, Slots: slotsOf(n.c, g.ID),
		Unaware: n.Hosts()}
	n.c.Losses.Add(one)
	return one
}
