package metaraft

import (
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// planServers plans the next change of the metadata group's configuration. In order of urgency:
// remove servers that the map does not list, add new nodes as learners, adjust the voters, and
// transfer leadership if this node is leaving.
func (p *planner) planServers() {
	for _, try := range []func() bool{
		p.removeUnlisted, p.addLearner, p.addVoter, p.dropVoter, p.swapVoter, p.transfer,
	} {
		if try() {
			return
		}
	}
}

// answersLeader reports whether a node's vote is of use to this leader. That others reach it is not
// enough.
func (p *planner) answersLeader(n *slotmap.Node) bool {
	return p.alive(n) && !p.Health[n.ID].OutOfContact
}

// removeUnlisted removes a server that is not in the map: a node that left, or an old incarnation.
func (p *planner) removeUnlisted() bool {
	for _, s := range p.Config.Servers {
		if s.ID != p.Self && p.Map.ByServerID(s.ID) == nil && p.majorityWithout(s) {
			p.serverAction(ActRemove, s.ID)
			return true
		}
	}
	return false
}

// majorityWithout reports whether the live voters are still a majority once gone has lost its vote.
// Servers that have left the map count as live while they answer: they keep running until they are
// removed, and if most voters leave at once, no removal could commit without them.
func (p *planner) majorityWithout(gone replica.Server) bool {
	alive, voters := 0, 0
	for _, s := range p.Config.Servers {
		if !s.Voter || s.ID == gone.ID {
			continue
		}
		voters++
		n := p.Map.ByServerID(s.ID)
		if s.ID == p.Self || n != nil && p.answersLeader(n) || n == nil && p.Ready(s.ID) {
			alive++
		}
	}
	return !gone.Voter || 2*alive > voters
}

// addLearner adds a node that is not in the Raft configuration. After a recovery this includes
// leaving nodes: otherwise the leader could not detect their failure, and they would not learn of
// their removal.
func (p *planner) addLearner() bool {
	for _, n := range p.Map.Nodes() {
		if _, in := p.Config.Find(n.ServerID()); !in && !p.mayGo(n) {
			p.serverAction(ActLearn, n.ServerID())
			return true
		}
	}
	return false
}

// electorate returns the voters that may stay voters.
func (p *planner) electorate() (out []*slotmap.Node) {
	for _, s := range p.Config.Servers {
		if n := p.Map.ByServerID(s.ID); s.Voter && n != nil && !n.Leaving {
			out = append(out, n)
		}
	}
	return out
}

// candidates returns the learners that may become voters.
func (p *planner) candidates() (out []*slotmap.Node) {
	for _, s := range p.Config.Servers {
		if n := p.Map.ByServerID(s.ID); !s.Voter && n != nil && !n.Leaving &&
			p.answersLeader(n) && p.Ready(s.ID) {
			out = append(out, n)
		}
	}
	return out
}

// wanted is the number of voters the cluster should have: odd, MaxVoters at most. Nodes that failed
// count: a cluster does not give up the voters it would need when they return.
func (p *planner) wanted() int {
	staying := 0
	for _, n := range p.Map.Nodes() {
		if !n.Leaving {
			staying++
		}
	}
	return votersAmong(staying)
}

// votersAmong returns the number of voters for a cluster of this many nodes.
func votersAmong(nodes int) int { return min(MaxVoters, nodes-(nodes+1)%2) }

// missingVoters returns how many more of the nodes that are neither failed nor leaving should vote.
// Until they do, the group may have a single point of failure.
func missingVoters(m *slotmap.Map, c replica.Configuration) int {
	well, voting := 0, 0
	for _, n := range m.Nodes() {
		if n.Failed || n.Leaving {
			continue
		}
		well++
		if s, _ := c.Find(n.ServerID()); s.Voter {
			voting++
		}
	}
	return max(0, votersAmong(well)-voting)
}

// addVoter promotes the candidate that spreads the voters best, if there are too few. An even
// number of voters survives no more failures than one less, so an odd one grows only if two
// candidates are at hand. The second one may be slow: no majority will need it.
func (p *planner) addVoter() bool {
	voters, candidates := p.electorate(), p.candidates()
	if len(voters) >= p.wanted() || len(voters)%2 == 1 && len(candidates)+p.SlowLearners < 2 {
		return false
	}
	best := p.best(candidates, func(n *slotmap.Node) cost {
		return p.cost(append(slices.Clone(voters), n))
	})
	if best == nil {
		return false
	}
	p.serverAction(ActPromote, best.ServerID())
	return true
}

// dropVoter demotes a voter of a node that is leaving or, if there are too many voters, the worst.
func (p *planner) dropVoter() bool {
	for _, s := range p.Config.Servers {
		if n := p.Map.ByServerID(s.ID); s.Voter && s.ID != p.Self && n != nil && n.Leaving &&
			p.majorityWithout(s) {
			p.serverAction(ActDemote, s.ID)
			return true
		}
	}
	voters := p.electorate()
	if !p.tooMany(voters) {
		return false
	}
	worst := p.best(p.demotable(voters), func(n *slotmap.Node) cost {
		return p.cost(without(voters, n))
	})
	if worst == nil {
		return false
	}
	p.serverAction(ActDemote, worst.ServerID())
	return true
}

// tooMany reports whether the group should have fewer voters: it has more than are wanted, or it
// would tolerate one more failure without failed voters that cannot be replaced. Three live voters
// are better than five of which two have failed, but two are not better than three.
func (p *planner) tooMany(voters []*slotmap.Node) bool {
	if len(voters) > p.wanted() {
		return true
	}
	failed := p.cost(voters).failed
	return len(p.candidates()) == 0 && failed > (len(voters)%2)
}

// demotable returns those of the voters that the group can do without; never the leader.
func (p *planner) demotable(voters []*slotmap.Node) []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(voters), func(n *slotmap.Node) bool {
		return p.isSelf(n) || !p.majorityWithout(replica.Server{ID: n.ServerID(), Voter: true})
	})
}

// swapVoter promotes a candidate if replacing a voter by it lowers the cost; dropVoter demotes the
// surplus voter in a later round. Unless the group has exactly the wanted number of voters, only a
// failed voter is replaced: addVoter and dropVoter will improve the spread anyway.
func (p *planner) swapVoter() bool {
	voters := p.electorate()
	best := p.best(p.candidates(), func(n *slotmap.Node) cost { return p.costInstead(voters, n) })
	if best == nil {
		return false
	}
	now, then := p.cost(voters), p.costInstead(voters, best)
	if then.failed >= now.failed && (then.compare(now) >= 0 || len(voters) != p.wanted()) {
		return false
	}
	p.serverAction(ActPromote, best.ServerID())
	return true
}

// costInstead returns the lowest cost that replacing one of the voters by n can reach.
func (p *planner) costInstead(voters []*slotmap.Node, n *slotmap.Node) cost {
	all := append(slices.Clone(voters), n)
	out := p.best(p.demotable(voters), func(v *slotmap.Node) cost { return p.cost(without(all, v)) })
	if out == nil {
		return p.cost(all)
	}
	return p.cost(without(all, out))
}

// transfer gives leadership to another voter if this node is being forgotten, or the map does not
// have it any more, or only in another incarnation. It tries the voters in turn: one that answers
// may still be too slow to take over, or unable to call the others.
func (p *planner) transfer() bool {
	if self := p.Map.ByServerID(p.Self); self != nil && !self.Leaving {
		return false
	}
	successors := slices.DeleteFunc(p.electorate(), func(n *slotmap.Node) bool {
		return p.isSelf(n) || !p.answersLeader(n) || !p.Ready(n.ServerID())
	})
	if len(successors) == 0 {
		return false
	}
	last := slices.Index(successors, p.Map.ByServerID(p.LastSuccessor))
	p.serverAction(ActTransfer, successors[(last+1)%len(successors)].ServerID())
	return true
}

// cost says how bad a set of voters is; smaller is better, the first difference decides.
type cost struct {
	failed    int // voters that do not answer
	zones     int // crowding in availability zones: a sum of squares, least for an even spread
	announced int // the same for announced hosts: see planner.risks
	hosts     int // the same for the hosts that nodes listen on
	cutOff    int // voters that only others reach; they may still elect the next leader
	groups    int // crowding in data groups
}

func (c cost) compare(o cost) int {
	return slices.Compare([]int{c.failed, c.zones, c.announced, c.hosts, c.cutOff, c.groups},
		[]int{o.failed, o.zones, o.announced, o.hosts, o.cutOff, o.groups})
}

func (p *planner) cost(voters []*slotmap.Node) (c cost) {
	groups := map[slotmap.GroupID]int{}
	zones, announced, hosts := map[string]int{}, map[string]int{}, map[string]int{}
	for _, n := range voters {
		if !p.alive(n) {
			c.failed++
		} else if !p.answersLeader(n) {
			c.cutOff++
		}
		// (k+1)² - k² = 2k+1: adding up in this way needs no walk over the maps.
		c.groups += 2*groups[n.Group] + 1
		c.zones += 2*zones[n.Zone] + 1
		c.announced += 2*announced[n.ClientHost()] + 1
		c.hosts += 2*hosts[n.Host] + 1
		groups[n.Group]++
		zones[n.Zone]++
		announced[n.ClientHost()]++
		hosts[n.Host]++
	}
	return c
}

// best returns the node of least cost; among equals the first.
func (p *planner) best(nodes []*slotmap.Node, of func(*slotmap.Node) cost) *slotmap.Node {
	if len(nodes) == 0 {
		return nil
	}
	return slices.MinFunc(nodes, func(a, b *slotmap.Node) int { return of(a).compare(of(b)) })
}

func without(nodes []*slotmap.Node, gone *slotmap.Node) []*slotmap.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *slotmap.Node) bool {
		return n.ID == gone.ID
	})
}
