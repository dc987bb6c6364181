package operate

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which losses a cluster survives. Each machine is taken away in thought, then each pair of them,
// and each zone. The worst case counts.
//
// A loss stops the cluster if a group with slots, or the metadata group, is left without a
// majority. That costs nothing once the nodes are back. If their disks are gone, a recovery may
// lose the latest writes, and a group that had all its data members there has no keys left.

// losses returns the sentences that say so.
func losses(s *health.Survey) (lines []string) {
	kind, place := "machine", func(n *health.Node) string { return n.Machine }
	if len(placesIn(s, place)) == 1 {
		lines = append(lines, loss{true, slotmap.SlotCount}.describe("its one machine"))
		kind, place = "node", func(n *health.Node) string { return string(n.ID) }
	}
	if len(s.Nodes) == 1 {
		return lines
	}
	switch one, two := worstLoss(s, place, 1), worstLoss(s, place, 2); {
	case one.stops:
		lines = append(lines, one.describe("one "+kind))
	case two.stops:
		lines = append(lines, one.describe("one "+kind), two.describe("two "+kind+"s"))
	default:
		lines = append(lines, two.describe("two "+kind+"s"))
	}
	zone := func(n *health.Node) string { return n.Zone }
	if zones := placesIn(s, zone); len(zones) > 1 && !slices.Contains(zones, "") {
		lines = append(lines, worstLoss(s, zone, 1).describe("one zone"))
	}
	return lines
}

func placesIn(s *health.Survey, place func(*health.Node) string) []string {
	places := map[string]bool{}
	for i := range s.Nodes {
		places[place(&s.Nodes[i])] = true
	}
	return slices.Collect(maps.Keys(places))
}

// loss is what happens without some nodes.
type loss struct {
	stops bool
	slots int // whose keys no other node has
}

// worstLoss tries the loss of each place, or with count 2 of each pair too.
func worstLoss(s *health.Survey, place func(*health.Node) string, count int) (worst loss) {
	at := map[slotmap.NodeID]string{}
	for i := range s.Nodes {
		at[s.Nodes[i].ID] = place(&s.Nodes[i])
	}
	places := placesIn(s, place)
	for i, first := range places {
		seconds := places[i:]
		if count == 1 {
			seconds = seconds[:1]
		}
		for _, second := range seconds {
			fails := func(m health.Member) bool { return at[m.Node] == first || at[m.Node] == second }
			l := lossOf(s, fails)
			worst = loss{worst.stops || l.stops, max(worst.slots, l.slots)}
		}
	}
	return worst
}

func lossOf(s *health.Survey, fails func(health.Member) bool) loss {
	l := loss{stops: !s.Metadata.Survives(fails)}
	keeps := func(m health.Member) bool { return !m.Witness && !m.Lost && !fails(m) }
	for _, g := range s.Groups {
		l.stops = l.stops || g.SlotCount > 0 && !g.Survives(fails)
		if !slices.ContainsFunc(g.Members, keeps) {
			l.slots += g.SlotCount
		}
	}
	return l
}

// describe makes a sentence of the loss of what, as "two machines".
func (l loss) describe(what string) string {
	if !l.stops {
		return fmt.Sprintf("It survives the loss of any %s.", what)
	}
	taken := "the latest writes"
	if l.slots == slotmap.SlotCount {
		taken = "all keys"
	} else if l.slots > 0 {
		percent := math.Round(100 * float64(l.slots) / slotmap.SlotCount)
		taken = fmt.Sprintf("%.0f %% of the keys", max(percent, 1))
	}
	return fmt.Sprintf("The loss of %s can stop it, and if the disks are gone, take %s.", what, taken)
}
