package nemesis

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Nodes change groups, leave and return while each copy of a group's keys takes seconds, so that
// the commands meet members that are half way. No node fails. A group that could lose any one node
// stays so while it has two members, and whatever was acknowledged stays.
func TestAdministrationWithSlowCopies(t *testing.T) {
	tier.Seeds(t, 3, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 15))
		timeout := []string{"500", "5000"}[rng.IntN(2)]
		simtest.Simulate(t, 4+rng.IntN(4), 2, func(t *testing.T, c *sim.Cluster) {
			for i := range 600 {
				key := "filler" + strconv.Itoa(i)
				simtest.Do(t, c, c.Master(slotmap.KeySlot([]byte(key))), "SET", key,
					strings.Repeat("x", 4000))
			}
			if err := c.AddSpares(rng.IntN(3)); err != nil {
				t.Fatal(err)
			}
			s := slowCopies{
				reshaper{Nemesis: NewNemesis(c, &Schedule{}), rng: rng, writers: writeKeys(c)},
				make(map[slotmap.GroupID]time.Time), make(map[slotmap.GroupID][]slotmap.NodeID),
			}
			s.play(t, seed)
		}, "--cluster-node-timeout", timeout,
			"--raft-snapshot-entries", "200", "--raft-trailing-entries", "50")
	})
}

// slowCopies is an operator who does not wait for copies.
type slowCopies struct {
	reshaper
	safeAt  map[slotmap.GroupID]time.Time        // when a group could last lose any one node
	members map[slotmap.GroupID][]slotmap.NodeID // at the last look, except those that were leaving
}

func (s slowCopies) play(t *testing.T, seed uint64) {
	s.pass(time.Now().Add(time.Second)) // so that each key is written
	s.writers.pause()                   // the copies alone fill the links
	for _, to := range s.Hosts() {
		rate := []int{60_000, 100_000, 200_000, 600_000}[s.rng.IntN(4)]
		s.note("host %d receives %d bytes a second from each other", to, rate)
		for _, from := range s.c.AllBut(to) {
			s.c.Net.Narrow(s.c.Name(from), s.c.Name(to), rate)
		}
	}
	for range 25 {
		if h, other := s.pick(s.Hosts()); other >= 0 {
			s.Command(h, append([]string{"CLUSTER"}, s.changeOfMembers(h, other)...)...)
		}
		s.watchVotes(s.upTo(5 * time.Second))
	}
	s.watchVotes(40 * time.Second)
	s.Commands.Wait()
	s.writers.resume()
	for _, h := range s.Hosts() {
		settled := func() bool { return s.c.Node(h).Unsettled() == "" }
		if s.c.Node(h).Map().ClusterID == s.home && !sim.Until(200*time.Second, settled) {
			t.Errorf("host %d: %s", h, s.c.Node(h).Unsettled())
		}
	}
	s.writers.check(t, s.home, seed)
	for _, w := range s.Wrong() {
		t.Error(w)
	}
	if t.Failed() {
		t.Logf("seed %d:\n%s", seed, s.Diary())
	}
}

// changeOfMembers makes up a command for the host h. Most send it to a group that has keys.
func (s slowCopies) changeOfMembers(h, other int) []string {
	master := s.c.Master(uint16(s.rng.IntN(slotmap.SlotCount)))
	switch n := s.rng.IntN(8); {
	case s.c.Node(h).Map().ClusterID != s.home:
		return []string{"MEET", s.c.IP(other), strconv.Itoa(sim.ClientPort)}
	case n == 0:
		return []string{"FORGET", string(s.c.Node(other).Self())}
	case n == 1:
		return []string{"RESET"}
	case n == 2 || master < 0:
		return []string{"FAILOVER"}
	default:
		return []string{"REPLICATE", string(s.c.Node(master).Self())}
	}
}

// watchVotes lets time pass, and complains of a group that has come to depend on one node for
// longer than a few changes of its configuration take.
func (s slowCopies) watchVotes(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		for _, h := range s.Hosts() {
			m := s.c.Node(h).Map()
			for _, g := range s.c.Node(h).Groups() {
				switch safeAt, wasSafe := s.safeAt[g.ID]; {
				case g.Kind != cluster.GroupData || !g.LeaseValid || m.Count(g.ID) == 0:
				case !s.keptTwoMembers(m, g.ID):
					delete(s.safeAt, g.ID)
				case canLoseAnyNode(g):
					s.safeAt[g.ID] = time.Now()
				case wasSafe && time.Since(safeAt) > 3*time.Second:
					s.complain("the group of host %d depends on one node: %+v", h, g.Members)
					delete(s.safeAt, g.ID)
				}
			}
		}
		s.pass(time.Now().Add(100 * time.Millisecond))
	}
}

// keptTwoMembers reports whether two members have stayed in a group since the last look. It is not
// enough that it has two now: its only replica may have left a moment before the next one came.
func (s slowCopies) keptTwoMembers(m *slotmap.Map, id slotmap.GroupID) bool {
	before, kept := s.members[id], 0
	s.members[id] = nil
	for _, member := range m.Group(id).Members {
		if !m.Node(member).Leaving {
			s.members[id] = append(s.members[id], member)
			if slices.Contains(before, member) {
				kept++
			}
		}
	}
	return kept >= 2
}

// canLoseAnyNode reports whether a group keeps a majority and a voter with its keys, whichever node
// is lost.
func canLoseAnyNode(g cluster.GroupStatus) bool {
	for _, lost := range g.Members {
		if !canServeWith(g, func(n slotmap.NodeID) bool { return n != lost.Node }) {
			return false
		}
	}
	return len(g.Members) > 0
}

// canServeWith reports whether the nodes that are left have a majority of a group, and its keys.
func canServeWith(g cluster.GroupStatus, isLeft func(slotmap.NodeID) bool) bool {
	all, left, keys := 0, 0, false
	for _, m := range g.Members {
		if m.Voter {
			all++
			if isLeft(m.Node) {
				left, keys = left+1, keys || !m.Witness
			}
		}
	}
	return 2*left > all && keys
}
