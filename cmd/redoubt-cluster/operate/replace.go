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

// replace puts new nodes into the groups of old ones, and forgets the old ones only when all new
// ones have their data and votes. A new node may have an old one's address, so the two are told
// apart by their ids.
//
// A repeated command finds some new nodes in groups already. Each of those stands for one old node
// of its group, or for one that has been forgotten. Nothing tells it from a node that has been a
// member all along, and was named by mistake: see checkShrinking.

// swap is one line of the plan of replace.
type swap struct {
	old   *health.Node
	new   *candidate      // nil: old has left its group already
	group slotmap.GroupID // that new has to join; "": it stays a master without slots, as old is
}

// Replace puts new nodes in the place of a node, or of all nodes of a machine.
func (o *Operator) Replace(ctx context.Context, old string, addrs []string) error {
	name := parseName(ctx, old, true)
	err := o.begin(ctx)
	if errors.Is(err, errNoCluster) && o.isNamed(name, o.survey) {
		// --addr names an old node, which an earlier run has forgotten. The new ones are members then.
		if s, _ := o.Access.SurveyAt(ctx, addrs[0]); s != nil && len(s.Nodes) > 1 {
			o.use(s, addrs[0])
			err = o.await(ctx, checkLeaders)
		}
	}
	if err != nil {
		return err
	}
	contact, all, err := o.admit(ctx, addrs)
	if err != nil {
		return err
	}
	plan, err := planReplacement(o.survey, name, all)
	if err != nil {
		return err
	}
	if len(plan) == 0 {
		o.say("The new nodes are in the cluster, and no other one is %s: nothing to do", old)
		return o.finish(ctx)
	}
	o.sayReplacement(plan)
	if err := o.meet(ctx, contact, all); err != nil {
		return err
	}
	var out []*health.Node
	for _, s := range plan {
		if out = append(out, s.old); s.new == nil || s.group == "" {
			continue
		}
		if err := o.replicate(ctx, s.new.id, s.group); err != nil {
			return err
		}
	}
	if err := o.awaitVotes(ctx, idsOf(all)...); err != nil {
		return err
	}
	o.say("The new nodes have their data, and vote")
	if err := o.willLeave(ctx, out); err != nil {
		return err
	}
	if err := o.forget(ctx, out, idsOf(all)); err != nil {
		return err
	}
	if err := o.finish(ctx); err != nil {
		return err
	}
	if len(planMasters(o.survey, nil)) > 0 {
		o.say("This would spread the masters more evenly:")
		o.say("  redoubt-cluster rebalance --only masters %s", o.Access.FlagsFor(o.addr(o.observer())))
	}
	return nil
}

// planReplacement pairs the old nodes that are still in the cluster with new ones. The plan is
// empty if all is done.
func planReplacement(s *health.Survey, name nodeName, all []*candidate) (plan []swap, err error) {
	olds := slices.DeleteFunc(name.among(s.Nodes), func(n *health.Node) bool {
		return slices.Contains(idsOf(all), n.ID)
	})
	fresh := slices.ContainsFunc(all, func(c *candidate) bool { return !c.isMember(s) })
	if len(olds) == 0 && fresh || len(olds) > 1 && !name.isMachine() {
		_, err := name.one(olds)
		return nil, err
	}
	var free []*candidate
	for _, c := range all {
		n := s.Node(c.id)
		if n == nil || isSpare(s, n) {
			free = append(free, c)
			continue
		}
		i := slices.IndexFunc(olds, func(old *health.Node) bool { return old.Group == n.Group })
		if i >= 0 {
			plan = append(plan, swap{olds[i], c, n.Group})
			olds = slices.Delete(olds, i, i+1)
		}
	}
	var vacant []*health.Node
	for _, old := range olds {
		if old.Group == "" {
			plan = append(plan, swap{old: old})
		} else {
			vacant = append(vacant, old)
		}
	}
	if !fresh && len(free) > len(vacant) { // the others have replaced spare nodes
		free = free[:len(vacant)]
	}
	if len(vacant) != len(free) {
		return nil, fmt.Errorf("%s stands for %s to replace, and the command line has %s that no "+
			"group has yet", name.text, show.Number(len(vacant), "node"),
			show.Number(len(free), "new node"))
	}
	if err := checkShrinking(s, plan); err != nil {
		return nil, err
	}
	more, err := pair(s, vacant, free)
	return append(plan, more...), err
}

// shrinks reports whether the new node votes in the old one's group already, so that all that is
// left to do is a removal.
func (w swap) shrinks(s *health.Survey) bool {
	if w.new == nil || w.old.Leaving {
		return false
	}
	n := s.Node(w.new.id)
	return n != nil && n.Group == w.group && memberOf(s, n).Voter
}

// checkShrinking refuses such removals where remove would, or one copy of the keys would be left.
func checkShrinking(s *health.Survey, plan []swap) error {
	var out []*health.Node
	for _, w := range plan {
		if !w.shrinks(s) {
			continue
		}
		if len(members(s, w.group)) == 2 && s.Group(w.group).SlotCount > 0 {
			return fmt.Errorf("the node at %s is in the group of %s already, and would be the only "+
				"one with its keys. If that is meant, as after an interrupted replace, run "+
				"redoubt-cluster remove --alone %s", w.new.addr, w.old.Addr, w.old.ID)
		}
		out = append(out, w.old)
	}
	if out == nil {
		return nil
	}
	return checkWithout(s, removal{out: out})
}

// pair gives each old node one of the new ones, so that the groups stay spread.
func pair(s *health.Survey, olds []*health.Node, free []*candidate) (plan []swap, err error) {
	vacancies := make([]vacancy, len(olds))
	for i, old := range olds {
		vacancies[i].group = string(old.Group)
		for _, n := range members(s, old.Group) {
			if !slices.Contains(olds, n) {
				vacancies[i].staying = append(vacancies[i].staying, placeOf(n))
			}
		}
	}
	for i, taker := range fill(vacancies, placesOf(free)) {
		next := swap{olds[i], free[taker], olds[i].Group}
		if g := groupOf(s, next.old); isSpare(s, next.old) {
			next.group = ""
		} else if g.Leader == "" {
			return nil, fmt.Errorf("%s has neither slots nor a master: take it out with "+
				"redoubt-cluster remove, and add the new nodes", describe(s, g))
		}
		plan = append(plan, next)
	}
	return plan, nil
}

func (o *Operator) sayReplacement(plan []swap) {
	o.say("Replacing %s", show.Number(len(plan), "node"))
	for _, s := range plan {
		state := "down"
		if s.old.Up {
			state = "up"
		}
		if s.new == nil {
			o.say("  %s (%s) is leaving already", s.old.Addr, state)
			continue
		}
		o.say("  %s takes the place of %s (%s) in %s", s.new.addr, s.old.Addr, state,
			describe(o.survey, groupOf(o.survey, s.old)))
		if s.shrinks(o.survey) {
			o.say("    note: it is a member already, so the group gets smaller")
		}
		places := []place{s.new.place}
		for _, n := range members(o.survey, s.group) {
			if !slices.ContainsFunc(plan, func(t swap) bool { return t.old == n }) && n.ID != s.new.id {
				places = append(places, placeOf(n))
			}
		}
		o.sayCrowding(places)
	}
}
