package operate

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

func TestShapes(t *testing.T) {
	for _, c := range []struct {
		nodes  int
		shape  Shape
		groups int
		err    string
	}{
		{nodes: 1, groups: 1},
		{nodes: 2, groups: 1},
		{nodes: 3, groups: 1},
		{nodes: 6, groups: 3},
		{nodes: 7, groups: 3},
		{nodes: 3, shape: Shape{Replicas: new(0)}, groups: 3},
		{nodes: 10, shape: Shape{Replicas: new(2)}, groups: 3},
		{nodes: 5, shape: Shape{Masters: 1}, groups: 1},
		{nodes: 6, shape: Shape{2, new(2)}, groups: 2},
		{nodes: 7, shape: Shape{2, new(2)}, err: "are 6 nodes, but the command line names 7"},
		{nodes: 2, shape: Shape{Masters: 3}, err: "3 masters cannot be made of 2 nodes"},
		{nodes: 2, shape: Shape{Replicas: new(2)}, err: "cannot be made of 2 nodes"},
		{nodes: 2, shape: Shape{Replicas: new(-1)}, err: "negative"},
	} {
		groups, err := c.shape.groups(c.nodes)
		if groups != c.groups || !fits(err, c.err) {
			t.Errorf("%+v: %d groups, %v", c, groups, err)
		}
	}
}

// fits reports whether err has a text; or is nil, if the text is empty.
func fits(err error, text string) bool {
	return err == nil && text == "" || err != nil && text != "" && strings.Contains(err.Error(), text)
}

func randomPlaces(r *rand.Rand, n int) (places []place) {
	machines, zones := 1+r.IntN(6), 1+r.IntN(3)
	for range n {
		m := r.IntN(machines)
		places = append(places, place{fmt.Sprint("m", m), fmt.Sprint("z", m%zones)})
	}
	return places
}

// No group has more members on a machine, or in a zone, than cannot be avoided.
func TestDealSpreadsMembers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		nodes := randomPlaces(r, 1+r.IntN(18))
		count := 1 + r.IntN(len(nodes))
		groups := deal(nodes, count)
		dealt := slices.Sorted(slices.Values(slices.Concat(groups...)))
		if len(groups) != count || len(dealt) != len(nodes) ||
			len(slices.Compact(dealt)) != len(nodes) {
			t.Fatalf("%v: groups %v", nodes, groups)
		}
		all, each := map[string]int{}, make([]map[string]int, count)
		for g, group := range groups {
			each[g] = map[string]int{}
			for _, i := range group {
				for _, key := range []string{nodes[i].machine, nodes[i].zone, "size"} {
					all[key]++
					each[g][key]++
				}
			}
		}
		for key, total := range all {
			for g := range groups {
				if n := each[g][key]; n < total/count || n > (total+count-1)/count {
					t.Fatalf("%v: of %d in %s group %v has %d", nodes, total, key, groups[g], n)
				}
			}
		}
	}
}

func TestUsualLayouts(t *testing.T) {
	for layout, want := range map[string]string{
		"a a a a a a":                   "[[0 3] [1 4] [2 5]]", // as `up` has always had it
		"a b c a b c":                   "masters on 3 machines, in 1 zones",
		"a a b b c c":                   "masters on 3 machines, in 1 zones",
		"a/x b/x c/y d/y e/z f/z":       "masters on 3 machines, in 3 zones",
		"a/x a/x b/y b/y c/z c/z":       "masters on 3 machines, in 3 zones",
		"a/x b/y c/z d/x e/y f/z g/x h": "masters on 3 machines, in 3 zones",
	} {
		var nodes []place
		for word := range strings.FieldsSeq(layout) {
			machine, zone, _ := strings.Cut(word, "/")
			nodes = append(nodes, place{machine, zone})
		}
		groups := deal(nodes, 3)
		machines, zones := map[string]bool{}, map[string]bool{}
		for _, g := range groups {
			machines[nodes[g[0]].machine], zones[nodes[g[0]].zone] = true, true
		}
		got := fmt.Sprintf("%v masters on %d machines, in %d zones", groups, len(machines), len(zones))
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s", layout, got)
		}
	}
}

// The masters are spread as evenly as by the best of all choices, and a second run changes nothing.
func TestMastersAreSpreadBest(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 1000 {
		pool := randomPlaces(r, 18)
		groups := make([][]place, 1+r.IntN(6))
		for g := range groups {
			groups[g] = pool[3*g:][:1+r.IntN(3)]
		}
		masters := chooseMasters(groups)
		if got, best := unevenness(groups, masters), leastUnevenness(groups, nil); got != best {
			t.Fatalf("%v: masters %v have %d, the best %d", groups, masters, got, best)
		}
		for g, m := range masters {
			groups[g][0], groups[g][m] = groups[g][m], groups[g][0]
		}
		if again := chooseMasters(groups); slices.Max(again) > 0 {
			t.Fatalf("%v: a second run changes to %v", groups, again)
		}
	}
}

// unevenness is the sum of the squares of the machines' numbers of masters.
func unevenness(groups [][]place, masters []int) (total int) {
	load := map[string]int{}
	for g, m := range masters {
		load[groups[g][m].machine]++
	}
	for n := range maps.Values(load) {
		total += n * n
	}
	return total
}

func leastUnevenness(groups [][]place, chosen []int) int {
	if len(chosen) == len(groups) {
		return unevenness(groups, chosen)
	}
	var all []int
	for m := range groups[len(chosen)] {
		all = append(all, leastUnevenness(groups, append(slices.Clip(chosen), m)))
	}
	return slices.Min(all)
}

func TestFillKeepsGroupsApart(t *testing.T) {
	a, b, c := place{"a", "x"}, place{"b", "y"}, place{"c", "x"}
	for _, test := range []struct {
		vacancies []vacancy
		nodes     []place
		want      []int
	}{
		{[]vacancy{{"1", []place{a}}, {"2", []place{b}}}, []place{c, c}, []int{0, 1}},
		{[]vacancy{{"1", []place{a}}, {"2", []place{b}}}, []place{a, b}, []int{1, 0}},
		{[]vacancy{{"1", []place{a}}, {"2", []place{b}}}, []place{c, {"d", "z"}}, []int{1, 0}},
		{[]vacancy{{"1", nil}, {"1", nil}, {"2", nil}}, []place{a, a, b}, []int{2, 1, 0}},
	} {
		if got := fill(test.vacancies, test.nodes); !slices.Equal(got, test.want) {
			t.Errorf("%v: %v", test, got)
		}
	}
}
