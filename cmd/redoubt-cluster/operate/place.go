package operate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
)

// Where the members and the masters of groups stand. These functions are pure, and know a node only
// by its place and by its index in a list.

// place is what fails together.
type place struct{ machine, zone string }

// Shape says how many groups some nodes make. The zero value gives each master a replica, and makes
// one group of up to three nodes.
type Shape struct {
	Masters  int  // 0: as many as Replicas allows
	Replicas *int // of each master; nil: the nodes that are no masters
}

// groups returns the number of groups. Nodes that are left over become further replicas.
func (s Shape) groups(nodes int) (int, error) {
	switch {
	case s.Masters < 0 || s.Replicas != nil && *s.Replicas < 0:
		return 0, fmt.Errorf("--masters and --replicas cannot be negative")
	case s.Masters > nodes:
		return 0, fmt.Errorf("%d masters cannot be made of %s", s.Masters, show.Number(nodes, "node"))
	case s.Replicas == nil:
		return cmp.Or(s.Masters, nodes/2, 1), nil
	case *s.Replicas >= nodes:
		return 0, fmt.Errorf("a master with %s cannot be made of %s",
			show.Number(*s.Replicas, "replica"), show.Number(nodes, "node"))
	case s.Masters > 0 && s.Masters*(1+*s.Replicas) != nodes:
		return 0, fmt.Errorf("%s with %s each are %d nodes, but the command line names %d",
			show.Number(s.Masters, "master"), show.Number(*s.Replicas, "replica"),
			s.Masters*(1+*s.Replicas), nodes)
	}
	return nodes / (1 + *s.Replicas), nil
}

// deal divides nodes into groups, and returns the indexes of each group's nodes, its master first.
// It lines the nodes up by zone and machine, and deals them out in turn. So no two groups differ by
// more than one in how many members they have on any machine, or in any zone.
//
// The order is that of first mention, and not of names: a command that is repeated must come to the
// same groups, even if the machines have other addresses by then.
func deal(nodes []place, count int) [][]int {
	order := make([]int, len(nodes))
	for i := range order {
		order[i] = i
	}
	zone := func(i int) int {
		return slices.IndexFunc(nodes, func(p place) bool { return p.zone == nodes[i].zone })
	}
	slices.SortStableFunc(order, func(a, b int) int {
		return cmp.Or(zone(a)-zone(b), slices.Index(nodes, nodes[a])-slices.Index(nodes, nodes[b]))
	})
	groups, places := make([][]int, count), make([][]place, count)
	for turn, i := range order {
		g := turn % count
		groups[g], places[g] = append(groups[g], i), append(places[g], nodes[i])
	}
	for g, master := range chooseMasters(places) {
		groups[g][0], groups[g][master] = groups[g][master], groups[g][0]
	}
	slices.SortFunc(groups, func(a, b []int) int { return a[0] - b[0] })
	return groups
}

// chooseMasters returns for each group the index of the member that shall be its master. At first
// that is member 0. Masters change only if that spreads them more evenly over the machines, or as
// evenly over the machines and more evenly over the zones.
func chooseMasters(groups [][]place) []int {
	masters := make([]int, len(groups))
	for improveMasters(groups, masters) {
	}
	return masters
}

// failover makes a member the master of its group.
type failover struct{ group, member int }

// improveMasters applies the shortest chain of failovers that improves the spread, and reports
// whether there is one. A chain takes a master from one machine and gives one to another; each
// machine between them gets one and gives one. If no chain helps, no choice of masters is more even
// over the machines.
func improveMasters(groups [][]place, masters []int) bool {
	onMachine, inZone := map[string]int{}, map[string]int{}
	for g, members := range groups {
		onMachine[members[masters[g]].machine]++
		inZone[members[masters[g]].zone]++
	}
	var best []failover
	for g, members := range groups {
		from := members[masters[g]]
		for _, chain := range chainsFrom(from, groups, masters) {
			last := chain[len(chain)-1]
			to := groups[last.group][last.member]
			gain := onMachine[from.machine] - onMachine[to.machine] - 1
			helps := gain > 0 || gain == 0 && inZone[from.zone]-inZone[to.zone] > 1
			if helps && (best == nil || len(chain) < len(best)) {
				best = chain
			}
		}
	}
	for _, f := range best {
		masters[f.group] = f.member
	}
	return best != nil
}

// chainsFrom returns a shortest chain of failovers to each place to which one can shift a master.
func chainsFrom(start place, groups [][]place, masters []int) [][]failover {
	reached, chains := []place{start}, [][]failover{nil}
	for i := 0; i < len(reached); i++ {
		for g, members := range groups {
			for m, to := range members {
				if members[masters[g]] == reached[i] && !slices.Contains(reached, to) {
					reached = append(reached, to)
					chains = append(chains, append(slices.Clone(chains[i]), failover{g, m}))
				}
			}
		}
	}
	return chains[1:]
}

// vacancy is a member that a group is to get.
type vacancy struct {
	group   string
	staying []place // the group's other members
}

// fill returns for each vacancy the index of the node that takes it; there are as many nodes as
// vacancies. It begins with the order in which the nodes are given, and swaps two of them as long
// as that puts fewer members of a group on one machine, or else in one zone.
func fill(vacancies []vacancy, nodes []place) []int {
	takers := make([]int, len(nodes))
	for i := range takers {
		takers[i] = i
	}
	shared := func() []int {
		pairs := make([]int, 2)
		for v, vacancy := range vacancies {
			others := slices.Clone(vacancy.staying)
			for w := range v {
				if vacancies[w].group == vacancy.group {
					others = append(others, nodes[takers[w]])
				}
			}
			for _, other := range others {
				if other.machine == nodes[takers[v]].machine {
					pairs[0]++
				}
				if other.zone == nodes[takers[v]].zone {
					pairs[1]++
				}
			}
		}
		return pairs
	}
	for best, improved := shared(), true; improved; {
		improved = false
		for v := range takers {
			for w := range v {
				takers[v], takers[w] = takers[w], takers[v]
				if now := shared(); slices.Compare(now, best) < 0 {
					best, improved = now, true
				} else {
					takers[v], takers[w] = takers[w], takers[v]
				}
			}
		}
	}
	return takers
}

// crowding says where a group has several members on one machine, or else in one zone; "" if it has
// not.
func crowding(members []place) string {
	onMachine, inZone := map[string]int{}, map[string]int{}
	for _, p := range members {
		onMachine[p.machine]++
		inZone[p.zone]++
	}
	for _, machine := range slices.Sorted(maps.Keys(onMachine)) {
		if n := onMachine[machine]; n > 1 {
			return fmt.Sprintf("%d members share the machine %s", n, machine)
		}
	}
	for _, zone := range slices.Sorted(maps.Keys(inZone)) {
		if n := inZone[zone]; n > 1 && zone != "" {
			return fmt.Sprintf("%d members share the zone %q", n, zone)
		}
	}
	return ""
}
