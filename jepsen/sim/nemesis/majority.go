package nemesis

import (
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// asWitness ends the name of a node's server that is a witness.
const asWitness = "~w"

// canLose reports whether the disk of a running host may be lost: each group in which it has
// a vote or is about to, as the group's leader sees it, must keep a majority of voters whose
// disks are whole. Without a leader nobody can tell.
func (n *Nemesis) canLose(h int) bool { return n.canSpare(h, "") }

// canReset is canLose for CLUSTER RESET. The data of a group that this host has alone are not in
// danger: it refuses then, or nothing is there.
func (n *Nemesis) canReset(h int) bool {
	node := n.c.Hosts[h].Node
	if g := node.Map().GroupOf(node.Self()); g != nil && len(g.Members) == 1 {
		return n.canSpare(h, g.ID)
	}
	return n.canLose(h)
}

// canSpare is canLose without one of the groups.
func (n *Nemesis) canSpare(h int, but slotmap.GroupID) bool {
	node := n.c.Hosts[h].Node
	lost, groups := n.lostWith(h), node.Groups()
	if n.incident != nil { // a recovery leaves a group one voter, which may be any member
		return false
	}
	if !runsAllMembers(node.Map(), node.ServerID(), groups) {
		return false
	}
	for _, g := range groups {
		meta := g.Kind == cluster.GroupMeta
		if !meta && g.ID == but {
			continue
		}
		leader := n.leaderOf(node.Map().ClusterID, meta, g.ID)
		if leader == nil {
			return false
		}
		var wanted *slotmap.Group
		if !meta {
			wanted = node.Map().Group(g.ID)
		}
		if majority, sure := count(leader.Members, wanted, lost).majority(); !majority || !sure {
			return false
		}
	}
	return true
}

// runsAllMembers reports whether a node runs a member for each data group in which its map has it.
// One that is being restarted, as for a new cluster-node-timeout, has its vote all the same.
func runsAllMembers(m *slotmap.Map, server string, running []cluster.GroupStatus) bool {
	self := m.ByServerID(server)
	return self == nil || !slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		runs := func(s cluster.GroupStatus) bool { return s.ID == g.ID }
		return (g.ID == self.Group || g.Witness == self.ID) && !slices.ContainsFunc(running, runs)
	})
}

// lostWith reports which members have no disk any more when some hosts lose theirs. A vote under an
// incarnation that no disk has any more is lost.
func (n *Nemesis) lostWith(victims ...int) func(*cluster.MemberStatus) bool {
	whole := n.whole()
	return func(m *cluster.MemberStatus) bool {
		i, there := whole[strings.TrimSuffix(m.ServerID, asWitness)]
		return !there || slices.Contains(victims, i)
	}
}

// votes are those of a group, and how many of them are left when some disks are lost.
type votes struct {
	all, left int
	changes   []votes // what each change of members that may be under way would add
}

// count counts votes. wanted is the group in the map, nil for the metadata group, of which no map
// says who is to vote.
func count(
	members []cluster.MemberStatus, wanted *slotmap.Group, lost func(*cluster.MemberStatus) bool,
) (v votes) {
	for i := range members {
		m, one := &members[i], votes{all: 1, left: 1}
		if lost(m) {
			one.left = 0
		}
		switch {
		case !m.Voter:
			if !slices.ContainsFunc(members, func(o cluster.MemberStatus) bool {
				return o.Voter && o.Node == m.Node && o.Witness == m.Witness
			}) { // else that one, whose disk is lost, must go first
				v.changes = append(v.changes, one)
			}
			continue
		case wanted == nil:
		case m.Witness && m.Node != wanted.Witness,
			!m.Witness && !slices.Contains(wanted.Members, m.Node):
			v.changes = append(v.changes, votes{all: -1, left: -one.left})
		}
		v.all, v.left = v.all+1, v.left+one.left
	}
	return v
}

// majority reports whether a majority is left. sure is false if a change of members that may be
// under way would turn the answer.
func (v votes) majority() (yes, sure bool) {
	yes = 2*v.left > v.all
	return yes, !slices.ContainsFunc(v.changes, func(c votes) bool {
		return 2*(v.left+c.left) > v.all+c.all != yes
	})
}

// leaderOf is a group as its latest leader sees it, nil if there is none among the nodes that run,
// if another member knows a later term, or if it may have to take back its latest change of the
// members. Every cluster has a metadata group, that of a spare alone too.
func (n *Nemesis) leaderOf(
	clusterID string, meta bool, id slotmap.GroupID,
) (best *cluster.GroupStatus) {
	changes, term := false, uint64(0)
	for _, host := range n.c.Hosts {
		if host.Node == nil || host.Node.Map().ClusterID != clusterID {
			continue
		}
		for _, g := range host.Node.Groups() {
			if (g.Kind == cluster.GroupMeta) != meta || g.ID != id {
				continue
			}
			term = max(term, g.Term)
			if leads(g) && (best == nil || g.Term > best.Term) {
				best, changes = &g, host.Node.ChangesMembers(meta, id)
			}
		}
	}
	if changes || best != nil && best.Term < term {
		return nil
	}
	return best
}

func leads(g cluster.GroupStatus) bool { return strings.EqualFold(g.State, "leader") }
