package sim

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// One node is cut off while an operator reshapes the cluster: nodes join, leave, change groups and
// take each other's slots, and some are killed. Then that node rebuilds the metadata group from its
// old map. The others return in any order, and the operator goes on. No disk is lost and no group
// is taken over, so whatever was acknowledged stays, and is served.
func TestAdministrationThatARebuildMisses(t *testing.T) {
	first := uint64(number(t, "SIM_SEED", 0))
	for seed := first; seed < first+uint64(number(t, "SIM_RUNS", 4)); seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 13))
			hosts := 3 + rng.IntN(3)
			simulate(t, hosts, 1+rng.IntN(hosts), func(t *testing.T, c *Cluster) {
				if err := c.addSpares(1 + rng.IntN(3)); err != nil {
					t.Fatal(err)
				}
				r := reshaper{NewNemesis(c, &Schedule{}), rng, rng.IntN(hosts)}
				r.play(t, seed)
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// reshaper is an operator who sends each node what it is likely to accept.
type reshaper struct {
	*Nemesis
	rng  *rand.Rand
	away int // the host that is cut off, and rebuilds
}

func (r reshaper) play(t *testing.T, seed uint64) {
	checkKeys := writeKeys(r.c)
	r.delay(r.hosts(), r.hosts(), r.upTo(20*time.Millisecond))
	r.pass(time.Now().Add(time.Second)) // so that each key is written
	r.note("host %d is cut off", r.away)
	r.c.Isolate(r.away)
	r.reshape(20+r.rng.IntN(40), r.c.allBut(r.away))
	r.commands.Wait()
	r.repeatRebuild(takeoverLimit, r.away, "FORCE")
	r.returnOneByOne()
	r.reshape(r.rng.IntN(10), r.hosts())
	r.commands.Wait()
	if !Until(time.Minute, r.forgetStrangers) {
		t.Error("nodes that have left cannot be forgotten")
	}
	if !Until(time.Minute, r.ownersHaveMasters) {
		t.Error("a group with slots has no master")
	}
	checkKeys(t, r.home, seed)
	for _, w := range r.Wrong() {
		t.Error(w)
	}
	if t.Failed() {
		t.Logf("seed %d:\n%s", seed, r.Diary())
	}
}

func (r reshaper) upTo(d time.Duration) time.Duration {
	return time.Duration(r.rng.Int64N(int64(d))).Round(time.Millisecond)
}

// reshape sends commands to some hosts, and restarts one of them now and then.
func (r reshaper) reshape(steps int, hosts []int) {
	for range steps {
		h, other := r.pick(hosts)
		if other < 0 || r.rng.IntN(12) == 0 {
			r.kill([]int{h})
			r.pass(time.Now().Add(r.upTo(3 * time.Second)))
			r.restart(h)
		} else if words := r.commandFor(h, other); words != nil {
			r.command(h, append([]string{"CLUSTER"}, words...)...)
		}
		r.pass(time.Now().Add(r.upTo(800 * time.Millisecond)))
	}
}

// pick draws a host, and another one that is in the cluster; -1 if there is none.
func (r reshaper) pick(hosts []int) (h, other int) {
	order := r.rng.Perm(len(hosts))
	for _, i := range order[1:] {
		if r.c.Node(hosts[i]).Map().ClusterID == r.home {
			return hosts[order[0]], hosts[i]
		}
	}
	return hosts[order[0]], -1
}

// commandFor makes up a command for the host h, about the host other; nil if there is none.
func (r reshaper) commandFor(h, other int) []string {
	a, b := r.c.Node(h), r.c.Node(other)
	m := a.Map()
	if m.ClusterID != r.home {
		return []string{"MEET", r.c.IP(other), strconv.Itoa(clientPort)}
	}
	own, theirs := m.GroupOf(a.Self()), m.GroupOf(b.Self())
	if own == nil || theirs == nil {
		return nil
	}
	slot := strconv.Itoa(int(slotmap.KeySlot([]byte("k" + strconv.Itoa(r.rng.IntN(6))))))
	replicate := []string{"REPLICATE", string(theirs.Leader)}
	fetch := []string{"MIGRATION", "IMPORT", slot, slot}
	fetchAll := []string{"MIGRATION", "IMPORT"}
	for _, slots := range m.Ranges(theirs.ID) {
		fetchAll = append(fetchAll, strconv.Itoa(int(slots.Start)), strconv.Itoa(int(slots.End)))
	}
	if m.Count(theirs.ID) == 0 {
		fetchAll = fetch
	}
	var commands [][]string
	switch {
	case r.rng.IntN(8) == 0:
		commands = [][]string{{"RESET"}, {"FORGET", string(b.Self())}}
	case own.Leader != a.Self():
		commands = [][]string{{"FAILOVER"}, replicate}
	case m.Count(own.ID) == 0:
		commands = [][]string{replicate, fetch, fetchAll}
	default:
		commands = [][]string{fetch, fetchAll}
	}
	return commands[r.rng.IntN(len(commands))]
}

// returnOneByOne lets the hosts hear of the rebuild, each while the rest is still apart.
func (r reshaper) returnOneByOne() {
	heard := []int{r.away}
	for _, h := range r.rng.Perm(len(r.c.hosts)) {
		if slices.Contains(heard, h) {
			continue
		}
		heard = append(heard, h)
		r.note("host %d comes back", h)
		r.c.Net.HealAll()
		r.c.Net.Partition(r.c.names(heard), r.c.names(r.c.allBut(heard...)))
		r.pass(time.Now().Add(r.upTo(4 * time.Second)))
	}
}

// forgetStrangers sends FORGET for the nodes that have left the cluster and are still listed. It
// reports whether there are none.
func (r reshaper) forgetStrangers() (none bool) {
	r.pass(time.Now().Add(time.Second))
	m := r.c.newestMap(r.home)
	var strangers []slotmap.NodeID
	var members []int
	for _, n := range m.Nodes() {
		if h := r.c.hostOf(n.ID); h >= 0 && r.c.Node(h).Map().ClusterID == r.home {
			members = append(members, h)
		} else {
			strangers = append(strangers, n.ID)
		}
	}
	for _, id := range strangers {
		member := members[r.rng.IntN(len(members))] // a replica does not forget its master
		r.note("FORGET %s: %v", id, r.c.Call(member, "CLUSTER", "FORGET", string(id)).Err)
	}
	return strangers == nil
}

// ownersHaveMasters reports whether all members of the groups with slots know a leader.
func (r reshaper) ownersHaveMasters() bool {
	m := r.c.newestMap(r.home)
	return !slices.ContainsFunc(m.Nodes(), func(n *slotmap.Node) bool {
		h := r.c.hostOf(n.ID)
		return m.Count(n.Group) > 0 && (h < 0 || r.c.Node(h).Leaderless())
	})
}
