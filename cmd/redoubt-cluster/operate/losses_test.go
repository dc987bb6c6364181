package operate

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestLosses(t *testing.T) {
	const (
		one  = "It survives the loss of any one machine. "
		stop = " can stop it, and if the disks are gone, take "
	)
	for _, c := range []struct {
		groups    string // as for surveyOf
		witnesses string // one for each group
		metadata  string
		zones     string // the zone of machine a, b, ...
		want      string
	}{
		{"a1 b1 c1", "", "a1 b1 c1", "", one + "The loss of two machines" + stop + "the latest writes."},
		{"a1 b2 | b1 c2 | c1 a2", "c1 a1 b1", "a1 b1 c1 a2 b2", "",
			one + "The loss of two machines" + stop + "33 % of the keys."},
		{"a1 | b1 | c1", "", "a1 b1 c1", "", "The loss of one machine" + stop + "33 % of the keys."},
		{"a1 b1 c1 d1 e1", "", "a1 b1 c1 d1 e1", "", "It survives the loss of any two machines."},
		{"a1 b1 c1 d1 e1", "", "a1 b1 c1", "xxxyz",
			one + "The loss of two machines" + stop + "the latest writes. " +
				"The loss of one zone" + stop + "the latest writes."},
		{"a1 a2 a3", "", "a1 a2 a3", "", "The loss of its one machine" + stop + "all keys. " +
			"It survives the loss of any one node. The loss of two nodes" + stop + "the latest writes."},
		{"a1", "", "a1", "", "The loss of its one machine" + stop + "all keys."},
	} {
		s := surveyOf(c.groups)
		s.Metadata = surveyOf(c.metadata).Groups[0]
		for i := range s.Groups {
			g := &s.Groups[i]
			g.SlotCount = slotmap.SlotCount / len(s.Groups)
			if witnesses := strings.Fields(c.witnesses); len(witnesses) > 0 {
				g.Voters++
				g.Members = append(g.Members,
					health.Member{Node: slotmap.NodeID(witnesses[i]), Voter: true, Witness: true, Up: true})
			}
		}
		for i, zone := range c.zones {
			s.Nodes[i].Zone = string(zone)
		}
		if got := strings.Join(losses(s), " "); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.groups, got, c.want)
		}
	}
}
