package slotmap

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Check returns the first invariant of the package comment that the map breaks, nil if it is sound.
func (m *Map) Check() error {
	for _, check := range []func(*Map) error{
		checkOrder, checkNodes, checkGroups, checkEpochs, checkSlots, checkMigrations, checkLibraries,
		checkUsers, checkRebuilds, checkPauses,
	} {
		if err := check(m); err != nil {
			return fmt.Errorf("map version %d: %w", m.Version, err)
		}
	}
	return nil
}

func checkOrder(m *Map) error {
	switch {
	case len(m.nodes) == 0 || slices.Contains(m.nodes, nil) || slices.Contains(m.groups, nil):
		return errors.New("no nodes, or a blank one")
	case m.Level < LevelFirst:
		return errors.New("no level")
	case !increasing(m.nodes, func(n *Node) string { return string(n.ID) }):
		return errors.New("nodes are not sorted by id")
	case !increasing(m.groups, func(g *Group) string { return string(g.ID) }):
		return errors.New("groups are not sorted by id")
	}
	return nil
}

// increasing reports whether keys are not empty and strictly sorted.
func increasing[T any](items []T, key func(T) string) bool {
	last := ""
	for _, item := range items {
		if strings.Compare(last, key(item)) >= 0 {
			return false
		}
		last = key(item)
	}
	return true
}

func checkNodes(m *Map) error {
	for _, n := range m.nodes {
		g := m.Group(n.Group)
		switch {
		case n.Group == "" && !n.Leaving:
			return fmt.Errorf("node %s stays but is in no group", n.ID)
		case n.Group != "" && g == nil:
			return fmt.Errorf("node %s is in unknown group %s", n.ID, n.Group)
		case g != nil && !slices.Contains(g.Members, n.ID):
			return fmt.Errorf("node %s is not listed by its group %s", n.ID, n.Group)
		}
	}
	return nil
}

func checkGroups(m *Map) error {
	for _, g := range m.groups {
		if len(g.Members) == 0 || !increasing(g.Members, func(id NodeID) string { return string(id) }) {
			return fmt.Errorf("group %s has no members, or they are not sorted", g.ID)
		}
		for _, id := range g.Members {
			if n := m.Node(id); n == nil || n.Group != g.ID {
				return fmt.Errorf("member %s of group %s is unknown or in another group", id, g.ID)
			}
		}
		if g.Leader != "" && !slices.Contains(g.Members, g.Leader) {
			return fmt.Errorf("leader %s of group %s is not a member", g.Leader, g.ID)
		}
		if g.Origin != "" && (g.Generation == 0 || !slices.Contains(g.Members, g.Origin)) {
			return fmt.Errorf("group %s, generation %d, was recovered from %s, which is not a member",
				g.ID, g.Generation, g.Origin)
		}
		if g.Recovery != nil && !slices.Contains(g.Members, g.Recovery.Origin) {
			return fmt.Errorf("group %s is sealed for %s, which is not a member", g.ID, g.Recovery.Origin)
		}
		if !increasing(g.Former, func(id NodeID) string { return string(id) }) ||
			slices.ContainsFunc(g.Former, func(id NodeID) bool { return m.Node(id) == nil }) {
			return fmt.Errorf("former members of group %s are unknown or not sorted", g.ID)
		}
		if n := m.Node(g.Witness); g.Witness != "" && (n == nil || n.Group == g.ID) {
			return fmt.Errorf("witness %s of group %s is unknown or a member", g.Witness, g.ID)
		}
	}
	return nil
}

func checkEpochs(m *Map) error {
	seen := map[uint64]GroupID{}
	for _, g := range m.groups {
		if g.Epoch > m.Epoch {
			return fmt.Errorf("group %s has epoch %d above the cluster's %d", g.ID, g.Epoch, m.Epoch)
		}
		if other, taken := seen[g.Epoch]; taken && g.Epoch != 0 {
			return fmt.Errorf("groups %s and %s share epoch %d", other, g.ID, g.Epoch)
		}
		seen[g.Epoch] = g.ID
	}
	return nil
}

func checkSlots(m *Map) error {
	for s, run := range m.slotRuns() {
		switch i := run.Start; {
		case s.owner != "" && m.Group(s.owner) == nil:
			return fmt.Errorf("slot %d is owned by unknown group %s", i, s.owner)
		case s.epoch > m.Fence || s.handoff > m.Fence:
			return fmt.Errorf("slot %d has an epoch above the fence %d", i, m.Fence)
		case s.since > s.epoch:
			return fmt.Errorf("slot %d changed hands at %d, after its epoch %d", i, s.since, s.epoch)
		case s.owner != "" && s.epoch == 0:
			return fmt.Errorf("slot %d is owned without an epoch", i)
		case s.came > 0 && (s.owner == "" || s.came >= s.since):
			return fmt.Errorf("slot %d came with keys at %d, but changed hands at %d", i, s.came, s.since)
		case s.seized() && (s.owner != "" || s.claimFrom > s.epoch):
			return fmt.Errorf("slot %d can be claimed from %d, but has an owner or is older",
				i, s.claimFrom)
		case s.handoff == 0 && s.to != "":
			return fmt.Errorf("slot %d has a target but no hand-over", i)
		case s.handoff != 0 && (s.owner == "" || s.to == s.owner || s.handoff <= s.epoch):
			return fmt.Errorf("slot %d has a senseless hand-over", i)
		case s.to != "" && m.Group(s.to) == nil:
			return fmt.Errorf("slot %d goes to unknown group %s", i, s.to)
		}
	}
	return nil
}

// maxJoinerCounter bounds the epochs, the fence and the generation that a joiner brings. It is far
// above what SET-CONFIG-EPOCH takes, and far below an overflow.
const maxJoinerCounter = 3 << 62

// CheckJoiner returns an error if the change has a Joiner that no sound node sends. Apply would
// make a map of it that Decode refuses, or use memory without bound. Apply cannot refuse it, since
// a released level never changes its results; so this is checked before the change is proposed.
func (c Change) CheckJoiner() error {
	j := c.Joiner
	if j == nil || c.Node == nil {
		return nil
	}
	if err := checkRanges(j.Slots); err != nil {
		return err
	}
	slots := 0
	for _, r := range j.Slots {
		if slots += r.Len(); slots > SlotCount {
			return fmt.Errorf("%w: the joiner repeats slots", ErrBadChange)
		}
	}
	g := j.Group
	if max(j.Fence, j.Epoch, g.Epoch, g.Generation) > maxJoinerCounter {
		return fmt.Errorf("%w: an epoch or the generation of the joiner is too high", ErrBadChange)
	}
	// The group of a node that returns may have other members.
	if g.Origin != "" && (g.Generation == 0 || c.Kind == KindAddNode && g.Origin != c.Node.ID) {
		return fmt.Errorf("%w: the joiner's group has a wrong origin", ErrBadChange)
	}
	return nil
}
