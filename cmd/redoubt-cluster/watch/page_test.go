package watch

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// someSurvey has each kind of row, and a zone that would clear the screen.
func someSurvey() *health.Survey {
	report := &health.Report{Version: "0.3.0",
		Usage: health.Usage{Keys: 1200, MemoryBytes: 3 << 20, MaxMemoryBytes: 12 << 20}}
	node := func(id slotmap.NodeID, group slotmap.GroupID, role health.Role) health.Node {
		return health.Node{ID: id, Addr: string(id) + ":7000", Group: group, Role: role, Up: true,
			Report: report}
	}
	member := func(id slotmap.NodeID) health.Member {
		return health.Member{Node: id, Voter: true, Up: true, CaughtUp: true}
	}
	s := &health.Survey{
		Verdict: health.Down, Summary: "384 slots are down", Observer: "a",
		Nodes: []health.Node{node("a", "one", "master"), node("b", "one", "replica"),
			node("c", "two", "master"), node("d", "one", "replica"), node("e", "", "master")},
		Groups: []health.Group{
			{ID: "one", SlotCount: 16000, Leader: "a", Voters: 3, VotersUp: 2, Members: []health.Member{
				member("a"), {Node: "b", Up: true, Lag: 57}, {Node: "c", Witness: true, Lag: -1}}},
			{ID: "two", SlotCount: 384, Voters: 1, Members: []health.Member{{Node: "c", Lag: -1}}},
		},
		Metadata: health.Group{Leader: "b", Voters: 3, VotersUp: 2},
		Across:   health.Across{Batches: 70, Aborts: 1, PendingSlots: 2},
		Migrations: []health.Migration{{From: "two", To: "one", Keys: 1, TotalKeys: 9,
			Slots: []slotmap.Range{{Start: 5, End: 9}}}},
		Findings: []health.Finding{{Level: health.Critical, Text: "c:7000 in \x1b[2J is down.",
			Next: "Start it, or:", Command: "redoubt-cluster recover --addr a:7000"}},
	}
	s.Nodes[2].Up, s.Nodes[2].Report, s.Nodes[2].Zone = false, nil, "\x1b[2J"
	s.Nodes[4].Leaving, s.Nodes[4].Report = true, nil
	return s
}

const somePage = `DOWN: 384 slots are down

SLOTS  VOTES  NODE    ID  ZONE     RELEASE  ROLE     KEYS         MEMORY  LAG  STATE
16000    2/3  a:7000  a            0.3.0    master   1200  3.0 MiB (25%)       ok
              b:7000  b            0.3.0    replica  1200  3.0 MiB (25%)   57  catching up
              c:7000  c   \x1b[2J           witness                            down
              d:7000  d            0.3.0    replica  1200  3.0 MiB (25%)       joining
  384    0/1  c:7000  c   \x1b[2J           master                             down
              e:7000  e            older    master                             leaving

Metadata: leader b:7000, votes 2/3
Across masters: batches 70, aborts 1, slots that wait 2
Moving: slots 5-9 from c:7000 to a:7000, 1 of 9 keys

What to do
critical: c:7000 in \x1b[2J is down.
  Start it, or:
    redoubt-cluster recover --addr a:7000 --user 'the admin'
`

func TestPage(t *testing.T) {
	p := page{Survey: someSurvey(), access: &access.Access{User: "the admin", Password: "secret"}}
	if got := p.String(); got != somePage {
		t.Errorf("got\n%s", got)
	}
	p.colour = true
	if got := p.String(); !strings.HasPrefix(got, "\x1b[1;31mDOWN\x1b[0m") ||
		strings.Contains(got, "\x1b[2J") {
		t.Errorf("on a terminal: %q", got)
	}
}
