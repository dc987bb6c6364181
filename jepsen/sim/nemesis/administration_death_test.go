package nemesis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Administrative commands by chance, some at the same time, while one node dies for good, or is cut
// off. Afterwards an operator who does what docs/runbook.md says gets a cluster without it, in
// which all slots are served. Then the node comes back, and does no harm.
func TestAdministrationAndADeath(t *testing.T) {
	tier.Seeds(t, 8, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 11))
		hosts := 4 + rng.IntN(4)
		simtest.Simulate(t, hosts, 1+rng.IntN(hosts/2), func(t *testing.T, c *sim.Cluster) {
			n := NewNemesis(c, &Schedule{})
			home := c.Node(0).Map().ClusterID
			var keys []string
			if rng.IntN(2) == 0 {
				keys = c.ServiceKeys()
			}
			for _, key := range keys {
				master := c.MasterSoon(key)
				simtest.Do(t, c, master, "SET", key, "1")
				simtest.Do(t, c, master, "WAIT", "1", "100")
			}
			victim, cut, onlyCopy := n.administrateAroundADeath(rng)
			if err := c.AddSpares(1); err != nil {
				t.Fatal(err)
			}
			if cut {
				c.Isolate(victim) // from the spare node, too
			}
			o := operator{n: n, home: home, spare: hosts, lost: victim, lostSlots: onlyCopy}
			if !sim.Until(3*time.Minute, o.repaired) {
				t.Errorf("seed %d: %s\n%s", seed, o.why, n.Diary())
				return
			}
			for _, key := range keys {
				if got := c.Call(c.MasterSoon(key), "GET", key); !o.mayLose(key) &&
					got.Value.String() != "1" {
					t.Errorf("seed %d: %s is %q %v\n%s", seed, key, got.Value.String(), got.Err,
						n.Diary())
				}
			}
			c.Net.HealAll()
			n.restart(victim)
			n.note("host %d is back", victim)
			if c.NewestMap(o.home) == nil || !n.atHome(victim) {
				return
			}
			if !n.awaitAlone(victim) {
				t.Errorf("seed %d: host %d is not alone\n%s", seed, victim, n.Diary())
			}
			time.Sleep(10 * time.Second)
			// No slot may become free by that, but by a change of unknown outcome that is made
			// late.
			unknown := strings.Contains(n.Diary(), metaraft.ErrUnknownOutcome.Error())
			given := strings.Count(n.Diary(), "ADDSLOTSRANGE")
			if !sim.Until(time.Minute, o.repaired) ||
				strings.Count(n.Diary(), "ADDSLOTSRANGE") > given && !unknown {
				t.Errorf("seed %d: host %d has done harm: %s\n%s", seed, victim, o.why, n.Diary())
			}
		}, "--cluster-require-full-coverage", "no")
	})
}

// administrateAroundADeath sends a few commands. Before one of them, or behind the last, a host
// dies or is cut off. onlyCopy is its slotsWithOnlyCopy at that moment.
func (n *Nemesis) administrateAroundADeath(
	rng *rand.Rand,
) (victim int, cut bool, onlyCopy []slotmap.Range) {
	hosts := len(n.c.Hosts)
	victim, count := rng.IntN(hosts), 1+rng.IntN(6)
	death, cut, pause := rng.IntN(count+1), rng.IntN(3) == 0, []int{50, 500, 1500}[rng.IntN(3)]
	for i := range count + 1 {
		if i == death {
			onlyCopy = slotsWithOnlyCopy(n.c, victim)
		}
		switch {
		case i == death && cut:
			n.note("host %d is cut off", victim)
			n.c.Isolate(victim)
		case i == death:
			n.kill([]int{victim})
		}
		if h := rng.IntN(hosts); i < count && n.c.Hosts[h].Node != nil {
			n.Command(h, n.anyAtHome(rng)...)
		}
		time.Sleep(time.Duration(rng.IntN(pause)) * time.Millisecond)
	}
	n.Commands.Wait()
	return victim, cut, onlyCopy
}

// slotsWithOnlyCopy returns the slots of the groups whose only voter is a host. A replica that such
// a group gets at about the time of its death may take over without the keys.
func slotsWithOnlyCopy(c *sim.Cluster, host int) (slots []slotmap.Range) {
	n := c.Node(host)
	otherVoter := func(m cluster.MemberStatus) bool { return m.Voter && m.Node != n.Self() }
	for _, g := range n.Groups() {
		if len(g.Members) > 0 && !slices.ContainsFunc(g.Members, otherVoter) {
			slots = append(slots, n.Map().Ranges(g.ID)...)
		}
	}
	return slots
}

// anyAtHome makes up a command for the cluster.
func (n *Nemesis) anyAtHome(rng *rand.Rand) []string {
	m := n.c.NewestMap(n.home)
	if m == nil {
		return []string{"PING"} // all have left
	}
	id := string(m.Nodes()[rng.IntN(len(m.Nodes()))].ID)
	slot := strconv.Itoa(rng.IntN(sim.SlotCount))
	commands := [][]string{
		{"REPLICATE", id}, {"REPLICATE", id}, {"FORGET", id}, {"FORGET", id}, {"RESET"},
		{"FAILOVER"},
		{"REBALANCE", "USE-EMPTY-MASTERS"}, {"REBALANCE", "WEIGHT", id + "=0"}, {"DELSLOTS", slot},
		{"FAILOVER", "FORCE"}, {"FLUSHSLOTS"},
	}
	return append([]string{"CLUSTER"}, commands[rng.IntN(len(commands))]...)
}

// awaitAlone waits until a forgotten node has left the cluster. If a recovery has shut it out, it
// does that after its data were moved aside.
func (n *Nemesis) awaitAlone(h int) bool {
	return sim.Until(time.Minute, func() bool {
		if up := n.c.Node(h); up != nil && up.Err() != nil {
			n.kill([]int{h})
			if n.foundLost(h, up.Err()) {
				n.restart(h)
			}
		}
		return n.c.Node(h) != nil && !n.atHome(h)
	})
}

// operatorPause is how long an operator looks at what has come of a step.
const operatorPause = time.Second

// operator puts a cluster right that has lost a node for good.
type operator struct {
	n     *Nemesis
	home  string // the cluster
	spare int    // a host that is alone
	lost  int    // a host that is dead or cut off
	why   string // it is not right yet

	before    string          // why it was not right before
	lostSlots []slotmap.Range // their group has lost its only copy
}

// mayLose reports whether a key is in one of the lost slots.
func (o *operator) mayLose(key string) bool {
	slot := slotmap.KeySlot([]byte(key))
	return slices.ContainsFunc(o.lostSlots, func(r slotmap.Range) bool {
		return r.Start <= slot && slot <= r.End
	})
}

// repaired takes one step. It reports whether there was nothing to do.
func (o *operator) repaired() bool {
	c := o.n.c
	m := c.NewestMap(o.home, o.lost)
	if m == nil {
		return true
	}
	if o.why != "" {
		time.Sleep(operatorPause)
	}
	o.before, o.why = o.why, ""
	var contact int
	for _, node := range m.Nodes() {
		if h := o.host(node.ID); h >= 0 {
			contact = h
		}
	}
	if !sim.Until(5*time.Second, func() bool { return c.Node(contact).MetaLeader() != "" }) {
		o.recover(m, contact)
		return false
	}
	for _, g := range m.Groups() {
		o.repairGroup(m, g, contact)
	}
	for _, node := range m.Nodes() {
		if o.host(node.ID) < 0 {
			o.do(contact, "FORGET", string(node.ID))
		} else if node.Leaving {
			o.why += fmt.Sprintf("%s is leaving; ", node.ID)
		}
	}
	if o.why != "" {
		return false
	}
	for _, r := range freeSlots(m) {
		o.do(contact, "ADDSLOTSRANGE", strconv.Itoa(int(r.Start)), strconv.Itoa(int(r.End)))
	}
	for s := range sim.SlotCount {
		if c.Master(uint16(s)) < 0 {
			o.why += fmt.Sprintf("slot %d is not served; ", s)
			break
		}
	}
	return o.why == ""
}

// repairGroup recovers a group that has lost its majority. If it has lost all members that stay,
// the spare host becomes one first.
func (o *operator) repairGroup(m *slotmap.Map, g *slotmap.Group, contact int) {
	living := slices.DeleteFunc(slices.Clone(g.Members), func(id slotmap.NodeID) bool {
		return o.host(id) < 0
	})
	staying := slices.ContainsFunc(living, func(id slotmap.NodeID) bool {
		return !m.Node(id).Leaving
	})
	switch {
	case len(living) > 0 && !slices.ContainsFunc(living, func(id slotmap.NodeID) bool {
		return !o.n.c.Node(o.host(id)).Leaderless()
	}):
		o.recover(m, o.host(living[0]))
	case !staying && m.Count(g.ID) > 0:
		if spare := o.n.c.Node(o.spare); spare.Map().ClusterID != o.home {
			o.do(o.spare, "MEET", o.n.c.IP(contact), strconv.Itoa(sim.ClientPort))
			return
		}
		master := g.Members[0]
		if g.Leader != "" {
			master = g.Leader
		}
		o.do(o.spare, "REPLICATE", string(master))
		if len(living) == 0 {
			o.lostSlots = append(o.lostSlots, m.Ranges(g.ID)...)
		}
	}
}

// recover has a host recover its group, or the whole cluster if that has no metadata leader. The
// nodes that are dead or gone are named lost.
func (o *operator) recover(m *slotmap.Map, host int) {
	var lost []slotmap.NodeID
	for _, node := range m.Nodes() {
		if o.host(node.ID) < 0 {
			lost = append(lost, node.ID)
		}
	}
	plan, err := o.n.c.Prepare(host, lost)
	if err == nil {
		err = o.n.c.Commit(plan)
	}
	o.tell(fmt.Sprintf("host %d: RECOVER %q: %v; ", host, plan.Lines, err))
	if err == nil {
		o.home = o.n.c.Node(host).Map().ClusterID
		o.lostSlots = append(o.lostSlots, plan.Loses()...)
	}
}

func (o *operator) do(host int, words ...string) client.Reply {
	r := o.n.c.Call(host, append([]string{"CLUSTER"}, words...)...)
	o.tell(fmt.Sprintf("host %d: %s: %v; ", host, strings.Join(words, " "), r.Err))
	return r
}

// tell notes a step, unless the round before had it too.
func (o *operator) tell(did string) {
	if !strings.Contains(o.before, did) {
		o.n.note("operator: %s", did)
	}
	o.why += did
}

// host is where a node of the cluster lives, -1 if it is dead or gone.
func (o *operator) host(id slotmap.NodeID) int {
	h := o.n.c.HostOf(id)
	if h == o.lost || h >= 0 && !o.n.atHome(h) {
		return -1
	}
	return h
}

func freeSlots(m *slotmap.Map) []slotmap.Range {
	var free []uint16
	for s := range sim.SlotCount {
		if m.Owner(uint16(s)) == "" {
			free = append(free, uint16(s))
		}
	}
	return slotmap.RangesOf(free)
}
