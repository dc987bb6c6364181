package operate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/cmd/form"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// create and add make new groups: the nodes meet the cluster, the replicas join their masters, and
// only when all have their votes do the groups get slots.
//
// So a cluster whose slots all have owners is complete, whatever has become of it since, and create
// leaves it alone. Before that it has no keys, and the same command line gives the same groups.

// Create makes a cluster of nodes that are alone and empty. It returns when every group has all its
// votes, and serves.
func (o *Operator) Create(ctx context.Context, addrs []string, shape Shape) error {
	count, err := shape.groups(len(addrs))
	if err != nil {
		return err
	}
	all, err := o.inspectAll(ctx, addrs, o.Wait)
	if err != nil {
		return err
	}
	contact := chooseContact(all)
	o.use(contact.survey, contact.addr)
	groups, err := planCreate(contact, all, count, shape != Shape{})
	if err != nil {
		return err
	}
	if groups == nil {
		o.say("The nodes are a cluster already: nothing to do")
		return o.awaitServing(ctx, all)
	}
	if err := o.checkAnnounced(ctx, all); err != nil {
		return err
	}
	o.say("Creating a cluster of %s and %s", show.Number(count, "master"),
		show.Number(len(all)-count, "replica"))
	for g, group := range groups {
		o.sayGroup(fmt.Sprintf("slots %s: ", share(g, count)), group)
	}
	if err := o.formGroups(ctx, contact, groups); err != nil {
		return err
	}
	for g, group := range groups {
		if err := o.assign(ctx, group[0].id, share(g, count)); err != nil {
			return err
		}
	}
	return o.awaitServing(ctx, all)
}

// chooseContact returns the node that the others shall meet: the one that knows most nodes, and of
// those one that other machines can call.
func chooseContact(all []*candidate) *candidate {
	rank := func(c *candidate) int {
		if isLoopback(c.host) {
			return 2 * len(c.survey.Nodes)
		}
		return 2*len(c.survey.Nodes) + 1
	}
	return slices.MaxFunc(all, func(a, b *candidate) int { return rank(a) - rank(b) })
}

func share(master, masters int) slotmap.Range {
	first, end := form.Share(master, masters)
	return slotmap.Range{Start: uint16(first), End: uint16(end - 1)}
}

// planCreate returns the groups of the new cluster; nil if the cluster is complete. exact says that
// the user has asked for count groups.
func planCreate(
	contact *candidate, all []*candidate, count int, exact bool,
) ([][]*candidate, error) {
	s := contact.survey
	if err := checkJoiners(contact, all); err != nil {
		return nil, err
	}
	outside := slices.IndexFunc(all, func(c *candidate) bool { return !c.isMember(s) })
	if complete := s.Slots.Unassigned == 0; complete && outside >= 0 {
		return nil, fmt.Errorf("the node at %s serves a cluster already, with %s, and %s is not in "+
			"it: redoubt-cluster add or replace takes a node into a cluster", contact.addr,
			show.Number(countKeys(s), "key"), all[outside].addr)
	} else if complete && exact && len(s.Nodes) == len(all) && len(s.Groups) != count {
		return nil, fmt.Errorf("the nodes are a cluster already, with %s and not %d",
			show.Number(len(s.Groups), "master"), count)
	} else if complete {
		return nil, nil
	}
	for _, n := range s.Nodes {
		if !slices.Contains(idsOf(all), n.ID) {
			return nil, fmt.Errorf("the node at %s belongs to another cluster, with the node at %s",
				contact.addr, n.Addr)
		}
	}
	groups, err := planGroups(s, all, count)
	for g, group := range groups {
		n := s.Node(group[0].id)
		if n == nil {
			continue
		}
		has := groupOf(s, n).Slots
		if len(has) > 0 && !slices.Equal(has, []slotmap.Range{share(g, count)}) {
			err = fmt.Errorf("the node at %s has other slots than this shape gives it", group[0].addr)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("%w. If a create was interrupted, repeat it as it was; to begin anew, "+
			"send each node CLUSTER RESET", err)
	}
	return groups, nil
}

func countKeys(s *health.Survey) (keys int) {
	for _, g := range s.Groups {
		keys += g.Keys
	}
	return keys
}

// planGroups divides the candidates into groups, each with its master first. Those that are in the
// cluster already have to stand where the plan puts them, or be spare.
func planGroups(s *health.Survey, all []*candidate, count int) (groups [][]*candidate, err error) {
	for _, indexes := range deal(placesOf(all), count) {
		var group []*candidate
		for _, i := range indexes {
			group = append(group, all[i])
		}
		for _, c := range group {
			n := s.Node(c.id)
			if n == nil || isSpare(s, n) {
				continue
			}
			var has []slotmap.NodeID
			for _, m := range members(s, n.Group) {
				has = append(has, m.ID)
			}
			stranger := func(id slotmap.NodeID) bool { return !slices.Contains(idsOf(group), id) }
			if slices.ContainsFunc(has, stranger) || !slices.Contains(has, group[0].id) {
				return nil, errInGroup(s, n)
			}
		}
		groups = append(groups, group)
	}
	return groups, nil
}

// isSpare reports whether a node is a master without slots and replicas, as one that has just met
// the cluster.
func isSpare(s *health.Survey, n *health.Node) bool {
	return len(members(s, n.Group)) == 1 && !hasOrGetsSlots(s, groupOf(s, n))
}

func errInGroup(s *health.Survey, n *health.Node) error {
	return fmt.Errorf("the node at %s is in the cluster already, as a %s in %s", n.Addr, n.Role,
		describe(s, groupOf(s, n)))
}

// sayGroup prints a new group's line of a plan.
func (o *Operator) sayGroup(prefix string, group []*candidate) {
	names := make([]string, len(group))
	for i, c := range group {
		names[i] = c.addr
		if c.place.zone != "" {
			names[i] += " (" + c.place.zone + ")"
		}
	}
	replicas := "no replica"
	if len(group) == 2 {
		replicas = "replica " + names[1]
	} else if len(group) > 2 {
		replicas = "replicas " + strings.Join(names[1:], ", ")
	}
	o.say("  %smaster %s, %s", prefix, names[0], replicas)
	o.sayCrowding(placesOf(group))
}

func (o *Operator) sayCrowding(group []place) {
	if text := crowding(group); text != "" {
		o.say("    note: %s, and fail together with it", text)
	}
}

// formGroups takes the nodes into the cluster, and returns when they are groups with all votes.
func (o *Operator) formGroups(
	ctx context.Context, contact *candidate, groups [][]*candidate,
) error {
	all := slices.Concat(groups...)
	if err := o.meet(ctx, contact, all); err != nil {
		return err
	}
	for _, group := range groups {
		master := o.survey.Node(group[0].id)
		if master == nil {
			return errChanged
		}
		for _, c := range group[1:] {
			if err := o.replicate(ctx, c.id, master.Group); err != nil {
				return err
			}
		}
	}
	if err := o.awaitVotes(ctx, idsOf(all)...); err != nil {
		return err
	}
	return o.settle(ctx)
}

// assign gives slots to the group of a node.
func (o *Operator) assign(ctx context.Context, id slotmap.NodeID, slots slotmap.Range) error {
	return o.await(ctx, func(s *health.Survey) error {
		n := s.Node(id)
		if n == nil || n.Group == "" {
			return errChanged
		}
		if groupOf(s, n).SlotCount > 0 {
			return nil
		}
		return o.send(ctx, members(s, n.Group)[0], "CLUSTER", "ADDSLOTSRANGE",
			strconv.Itoa(int(slots.Start)), strconv.Itoa(int(slots.End)))
	})
}

// awaitServing ends create: it waits until each of the nodes is up, and all slots are served. It
// then says which losses the cluster survives.
func (o *Operator) awaitServing(ctx context.Context, all []*candidate) error {
	err := o.await(ctx, func(s *health.Survey) error {
		for _, c := range all {
			if n := s.Node(c.id); n == nil || !n.Up {
				return waiting("the node at %s does not answer at its bus port", c.addr)
			}
		}
		if s.Slots.Served < slotmap.SlotCount {
			return waiting("%s", s.Summary)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := o.finish(ctx); err != nil {
		return err
	}
	for _, line := range losses(o.survey) {
		o.say("%s", line)
	}
	return nil
}

// AddMasters makes new groups of the nodes, one unless shape says otherwise, and gives them their
// share of the slots.
func (o *Operator) AddMasters(ctx context.Context, addrs []string, shape Shape) error {
	if shape == (Shape{}) {
		shape.Masters = 1
	}
	count, err := shape.groups(len(addrs))
	if err != nil {
		return err
	}
	if err := o.begin(ctx); err != nil {
		return err
	}
	if o.survey.Slots.Unassigned == slotmap.SlotCount {
		return errors.New("the cluster has no slots yet: redoubt-cluster create finishes it")
	}
	contact, all, err := o.admit(ctx, addrs)
	if err != nil {
		return err
	}
	groups, err := planGroups(o.survey, all, count)
	if err != nil {
		return err
	}
	joined := true
	for _, group := range groups {
		if joined = joined && isGroup(o.survey, group); !joined {
			o.say("Adding a master with %s", show.Number(len(group)-1, "replica"))
			o.sayGroup("", group)
		}
	}
	if err := o.formGroups(ctx, contact, groups); err != nil {
		return err
	}
	moved, err := o.move(ctx, toNewGroups(o.survey, idsOf(all)))
	if err != nil {
		return err
	}
	if joined && !moved {
		o.say("The nodes are in the cluster already, and have their slots: nothing to do")
	}
	return o.finish(ctx)
}

// isGroup reports whether the candidates are members of one group.
func isGroup(s *health.Survey, group []*candidate) bool {
	first := s.Node(group[0].id)
	return first != nil && len(members(s, first.Group)) == len(group)
}

// toNewGroups is the spread that gives the groups of some nodes their share. Other masters without
// slots, such as drained ones, stay so.
func toNewGroups(s *health.Survey, ids []slotmap.NodeID) spread {
	isNew := map[slotmap.GroupID]bool{}
	for _, n := range s.Nodes {
		isNew[n.Group] = isNew[n.Group] || slices.Contains(ids, n.ID)
	}
	weights := map[slotmap.GroupID]float64{}
	for _, g := range s.Groups {
		if isNew[g.ID] {
			weights[g.ID] = 1 // or it would be left out while it elects a leader
		} else if !hasOrGetsSlots(s, &g) {
			weights[g.ID] = 0
		}
	}
	needs := func(m slotMove) bool { return isNew[m.to] }
	return spread{weights: weights, useEmpty: true, needs: needs}
}

// AddReplicas makes the nodes replicas in the group of the node that is named.
func (o *Operator) AddReplicas(ctx context.Context, addrs []string, of string) error {
	if err := o.begin(ctx); err != nil {
		return err
	}
	named, err := o.find(ctx, of)
	if err != nil {
		return err
	}
	contact, all, err := o.admit(ctx, addrs)
	if err != nil {
		return err
	}
	s := o.survey
	group := groupOf(s, named)
	if group.Leader == "" {
		return fmt.Errorf("the node at %s is in no group that has a master", named.Addr)
	}
	var places []place
	for _, n := range members(s, group.ID) {
		places = append(places, placeOf(n))
	}
	var missing []string
	for _, c := range all {
		switch n := s.Node(c.id); {
		case c.id == named.ID:
			return fmt.Errorf("the node at %s cannot be its own replica", c.addr)
		case n == nil || n.Group != group.ID && isSpare(s, n):
			missing, places = append(missing, c.addr), append(places, c.place)
		case n.Group != group.ID:
			return errInGroup(s, n)
		}
	}
	if len(missing) == 0 {
		o.say("The nodes are in %s already", describe(s, group))
	} else {
		o.say("Adding %s to %s: %s", show.Number(len(missing), "replica"), describe(s, group),
			strings.Join(missing, ", "))
		o.sayCrowding(places)
	}
	if err := o.meet(ctx, contact, all); err != nil {
		return err
	}
	for _, c := range all {
		if err := o.joinGroup(ctx, c.id, group.ID); err != nil {
			return err
		}
	}
	return o.finish(ctx)
}

// joinGroup moves a node into a group, and waits until it has the data and a vote.
func (o *Operator) joinGroup(ctx context.Context, id slotmap.NodeID, group slotmap.GroupID) error {
	if err := o.replicate(ctx, id, group); err != nil {
		return err
	}
	return o.awaitVotes(ctx, id)
}
