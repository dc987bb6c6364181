package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// remove takes nodes out of the cluster. A master's slots move away first, and the master is the
// last of its group to go, so that a repeated command still finds the group by that name.

// maxMetadataVoters is the most voters that the metadata group has.
const maxMetadataVoters = 5

// removal is the plan of remove.
type removal struct {
	group slotmap.GroupID
	out   []*health.Node // a master comes last
	whole bool           // the group ends
	// substitute is a replica of another master that takes the place of a group's last replica.
	substitute *health.Node
}

// Remove takes a replica out of the cluster, or a master with its group. With alone a master hands
// over, and its group stays.
func (o *Operator) Remove(ctx context.Context, text string, alone bool) error {
	name := parseName(ctx, text, false)
	err := o.begin(ctx)
	if errors.Is(err, errNoCluster) && o.isNamed(name, o.survey) {
		return o.removedAlready(ctx, o.addr(o.observer()))
	}
	if err != nil {
		return err
	}
	found := name.among(o.survey.Nodes)
	if len(found) == 0 {
		if addr := o.findRemoved(ctx, name); addr != "" {
			if err := o.settle(ctx); err != nil { // an interrupted run may not have waited
				return err
			}
			return o.removedAlready(ctx, addr)
		}
	}
	victim, err := name.one(found)
	if len(found) == 0 {
		return fmt.Errorf("%w. If it was removed a while ago, nothing is left to do", err)
	} else if err != nil {
		return err
	}
	plan, err := planRemoval(o.survey, victim, alone)
	if err != nil {
		return err
	}
	if err := o.willLeave(ctx, plan.out); err != nil {
		return err
	}
	o.sayRemoval(plan)
	if plan.substitute != nil {
		if err := o.joinGroup(ctx, plan.substitute.ID, plan.group); err != nil {
			return err
		}
	}
	if plan.whole {
		if _, err := o.drain(ctx, plan.group); err != nil {
			return err
		}
	}
	if err := o.forget(ctx, plan.out, nil); err != nil {
		return err
	}
	return o.finish(ctx)
}

// isNamed reports whether a name is that of the node which has made a survey.
func (o *Operator) isNamed(name nodeName, s *health.Survey) bool {
	return name.fits(s.Node(s.Observer)) ||
		name.fits(&health.Node{ID: s.Observer, Addr: o.named[s.Observer]})
}

// findRemoved returns the address of a node that is not in the cluster, if the name is not likely
// to be mistyped: the cluster has lately forgotten such a node, or it answers, alone and empty.
func (o *Operator) findRemoved(ctx context.Context, name nodeName) string {
	if found := name.among(o.survey.Forgotten); len(found) > 0 {
		return o.Access.AddrOf(found[0])
	}
	addrs := slices.DeleteFunc(slices.Clone(o.Access.Addrs), func(addr string) bool {
		return !name.fits(&health.Node{Addr: addr})
	})
	if name.hosts != nil && name.port != "" {
		addrs = []string{name.addr()}
	}
	for _, addr := range addrs {
		if s, err := o.Access.SurveyAt(ctx, addr); err == nil && isBlank(s) {
			return addr
		}
	}
	return ""
}

func (o *Operator) removedAlready(ctx context.Context, addr string) error {
	o.say("The node at %s is out of the cluster already: nothing to do", addr)
	_, err := o.discard(ctx, addr)
	return err
}

// planRemoval returns what has to be done to take a node out, or why it has to stay.
func planRemoval(s *health.Survey, victim *health.Node, alone bool) (removal, error) {
	group := groupOf(s, victim)
	plan := removal{group: group.ID, out: []*health.Node{victim}}
	all := members(s, group.ID)
	if plan.whole = len(all) > 0 && all[0] == victim && !alone && !victim.Leaving; plan.whole {
		plan.out = append(all[1:], victim)
		takesSlots := func(g health.Group) bool { return g.ID != group.ID && g.SlotCount > 0 }
		if hasOrGetsSlots(s, group) && !slices.ContainsFunc(s.Groups, takesSlots) {
			return plan, fmt.Errorf("%s is the only master with slots, so its group has to stay. "+
				"With --alone it hands over to a replica, and leaves alone", victim.Addr)
		}
	}
	if err := checkWithout(s, plan); err != nil {
		return plan, err
	}
	if !plan.whole && len(all) == 2 && group.SlotCount > 0 && !victim.Leaving {
		staying := all[1-slices.Index(all, victim)]
		plan.substitute = chooseSubstitute(s, staying, victim)
	}
	return plan, nil
}

// checkWithout returns what the cluster would lack without the nodes of a plan.
func checkWithout(s *health.Survey, plan removal) error {
	var staying []*health.Node
	for i := range s.Nodes {
		if n := &s.Nodes[i]; !n.Leaving && !slices.Contains(plan.out, n) {
			staying = append(staying, n)
		}
	}
	const advice = "start the nodes that are down, or replace or remove them first"
	for _, g := range s.Groups {
		if !hasOrGetsSlots(s, &g) || plan.whole && g.ID == plan.group {
			continue
		}
		voters, up, copies, witness := 0, 0, 0, false
		for _, n := range staying {
			if n.Group != g.ID {
				witness = witness || n.Up
				continue
			}
			if voters++; n.Up {
				up++
			}
			if n.Up && memberOf(s, n).Voter {
				copies++
			}
		}
		if voters%2 == 0 && witness {
			voters, up = voters+1, up+1
		}
		switch {
		case copies == 0:
			return fmt.Errorf("no other node that is up has the keys of %s: add a replica first, "+
				"or remove the master with its group, which moves the keys away", describe(s, &g))
		case 2*up <= voters && slices.ContainsFunc(plan.out, isUp):
			return fmt.Errorf("%s would have no majority: %s", describe(s, &g), advice)
		}
	}
	up := len(slices.DeleteFunc(slices.Clone(staying), func(n *health.Node) bool { return !n.Up }))
	if 2*up <= min(len(staying), maxMetadataVoters) && slices.ContainsFunc(plan.out, isUp) {
		return fmt.Errorf("the metadata group would have no majority: %s", advice)
	}
	return nil
}

func isUp(n *health.Node) bool { return n.Up }

// chooseSubstitute returns a replica for a master that loses its last one, from the whole group
// that has the most; nil if none has two. It shares the master's machine only if the lost one did.
func chooseSubstitute(s *health.Survey, master, lost *health.Node) (best *health.Node) {
	most := 2
	for _, g := range s.Groups {
		all := members(s, g.ID)
		if len(all) <= most ||
			slices.ContainsFunc(all, func(n *health.Node) bool { return !canLead(s, n) }) {
			continue
		}
		for _, n := range all[1:] {
			if n.Machine != master.Machine || lost.Machine == master.Machine {
				best, most = n, len(all)
			}
		}
	}
	return best
}

func (o *Operator) sayRemoval(plan removal) {
	s := o.survey
	if plan.whole {
		o.say("Removing the master %s with %s", plan.out[len(plan.out)-1].Addr,
			show.Number(len(plan.out)-1, "replica"))
		return
	}
	o.say("Removing the node at %s", plan.out[0].Addr)
	if n := plan.substitute; n != nil {
		o.say("  first the replica %s leaves %s, and goes to the master that would have none",
			n.Addr, describe(s, groupOf(s, n)))
	} else if len(members(s, plan.group)) == 2 && s.Group(plan.group).SlotCount > 0 {
		o.say("  note: one node is left with the keys of its group")
	}
}

// willLeave makes sure that the command can go on without the nodes.
func (o *Operator) willLeave(ctx context.Context, out []*health.Node) error {
	for _, n := range out {
		o.leaving = append(o.leaving, n.ID)
	}
	return o.look(ctx)
}

// forget takes nodes out of the cluster, replicas before masters. A master whose group stays hands
// over first, to one of successors if it can.
func (o *Operator) forget(
	ctx context.Context, out []*health.Node, successors []slotmap.NodeID,
) error {
	out = slices.Clone(out)
	return o.await(ctx, func(s *health.Survey) error {
		var next *health.Node
		for _, was := range slices.Clone(out) {
			if n := s.Node(was.ID); n == nil {
				out = slices.DeleteFunc(out, func(n *health.Node) bool { return n == was })
				if err := o.sayForgotten(ctx, was); err != nil {
					return err
				}
			} else if next == nil || forgetRank(s, n) < forgetRank(s, next) {
				next = n
			}
		}
		if next == nil {
			return nil
		}
		if successor := o.chooseSuccessor(next, successors); successor != nil {
			return o.send(ctx, successor, "CLUSTER", "FAILOVER")
		}
		return o.send(ctx, o.observer(), "CLUSTER", "FORGET", string(next.ID))
	})
}

// forgetRank orders the nodes that are to be forgotten. One that is leaving already does not hold
// up the other replicas: a group without a leader ends only when all its members are leaving.
func forgetRank(s *health.Survey, n *health.Node) int {
	switch {
	case groupOf(s, n).Leader == n.ID:
		return 2
	case n.Leaving:
		return 1
	}
	return 0
}

// chooseSuccessor returns the member to which a node has to hand over before it is forgotten; nil
// if it does not lead, or its group ends with it.
func (o *Operator) chooseSuccessor(n *health.Node, preferred []slotmap.NodeID) (best *health.Node) {
	if groupOf(o.survey, n).Leader != n.ID {
		return nil
	}
	for _, m := range members(o.survey, n.Group) {
		if o.stays(m) && canLead(o.survey, m) && (best == nil || slices.Contains(preferred, m.ID)) {
			best = m
		}
	}
	return best
}

func (o *Operator) sayForgotten(ctx context.Context, n *health.Node) error {
	switch ended, err := o.discard(ctx, o.addr(n)); {
	case err != nil:
		return err
	case ended:
		o.say("Removed the node at %s, stopped it, and deleted its files", n.Addr)
	case n.Up:
		o.say("Removed the node at %s: it is empty now, and should be stopped", n.Addr)
	default:
		o.say("Removed the node at %s, which was down (id %.8s)", n.Addr, n.ID)
	}
	return nil
}

// discard ends the node at addr, unless that address is a member's by now.
func (o *Operator) discard(ctx context.Context, addr string) (ended bool, err error) {
	isThere := func(n health.Node) bool { return o.addr(&n) == addr || o.Access.AddrOf(&n) == addr }
	if o.Discard == nil || !isBlank(o.survey) && slices.ContainsFunc(o.survey.Nodes, isThere) {
		return false, nil
	}
	return o.Discard(ctx, addr)
}
