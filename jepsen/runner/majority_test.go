package runner

import (
	"strings"
	"testing"
)

func TestWhoKeepsAMajority(t *testing.T) {
	groups := ledGroups(strings.Split(`meta state=leader term=2 last=9
  a leader vote=yes lag=0
  b voter vote=yes lag=0
  c voter vote=yes lag=0
  d voter vote=yes lag=0
  e voter vote=yes lag=0
  f learner vote=no lag=0
data 1 state=follower term=2 last=9
  a leader vote=yes lag=0`, "\n"))
	if len(groups) != 1 || len(groups[0]) != 5 {
		t.Fatalf("the voters are %q", groups)
	}
	groups = append(groups, []string{"a", "d", "b"}, []string{"b", "e", "c"}, []string{"c", "f", "a"})
	for _, c := range []struct {
		hit  []string
		want bool
	}{{[]string{"a", "e"}, true}, {[]string{"a", "b"}, false}, {[]string{"d", "e", "f"}, true}} {
		if got := leavesMajorities(groups, c.hit); got != c.want {
			t.Errorf("without %q: %v", c.hit, got)
		}
	}
}

// Whether faults that happen together leave a majority is not for the first of them to say.
func TestSeveralFaultsAreNoKind(t *testing.T) {
	if k, known := faultNamed("kill:meta+torn"); known || k.is(sparesMajority) {
		t.Errorf("it is taken for %s", k.name)
	}
}

func TestWhoIsInTheMinority(t *testing.T) {
	// Nodes 0 and 1 have answered for the first slot, node 2 for the second one.
	answered := [][]bool{{true, false}, {true, false}, {false, true}, {false, false}}
	for _, c := range []struct {
		cutOff []int
		want   bool
	}{{[]int{3}, false}, {[]int{2}, true}, {[]int{0, 1}, false}, {[]int{0, 2}, true}} {
		if _, _, got := inMinority(answered, c.cutOff); got != c.want {
			t.Errorf("%v are cut off: %v", c.cutOff, got)
		}
	}
}

func TestWhichFaultsOverlap(t *testing.T) {
	for pair, can := range map[[2]string]bool{
		{"leave", "wipe"}: false, {"wipe", "power"}: false, {"pause", "power"}: true,
		{"kill", "pause"}: true, {"leave", "kill"}: true, {"pause", "failover"}: false,
		{"kill-all", "pause"}: false, {"disk-stall", "power"}: false, {"kill", "kill"}: false,
		{"damage", "wipe"}: false, {"damage", "pause"}: true, {"kill", "upgrade"}: false,
		{"wipe:replica", "damage"}: false, {"kill:meta", "pause"}: true, {"pause", "kill:meta"}: false,
	} {
		if mayOverlap(pair[0], pair[1]) != can {
			t.Errorf("%q can happen together: %t, want %t", pair, !can, can)
		}
	}
}
