package recovery

import (
	"bytes"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recoveries of the whole cluster: what is lost, and what becomes of lost nodes.

const namedLost = "named lost by recovery"

// metaMajority returns the given hosts, and as many more as it takes to end the metadata group's
// majority. Each group keeps a member, and the spared hosts stay.
func metaMajority(t *testing.T, c *sim.Cluster, hosts []int, spared ...int) []int {
	t.Helper()
	voters, m := c.MetaVoters(), c.Node(c.Running()[0]).Map()
	left := func() (n int) {
		for _, h := range voters {
			if !slices.Contains(hosts, h) {
				n++
			}
		}
		return n
	}
	for _, h := range voters {
		othersStay := slices.ContainsFunc(m.GroupOf(c.ID(h)).Members, func(id slotmap.NodeID) bool {
			return id != c.ID(h) && !slices.Contains(hosts, c.HostOf(id))
		})
		if 2*left() > len(voters) && othersStay &&
			!slices.Contains(slices.Concat(hosts, spared), h) {
			hosts = append(hosts, h)
		}
	}
	if 2*left() > len(voters) {
		t.Fatalf("hosts %v leave a majority of the voters %v", hosts, voters)
	}
	return hosts
}

// loseMajority loses a majority of the metadata group, and returns when the others know no leader.
func loseMajority(t *testing.T, c *sim.Cluster) (lost, left []int) {
	t.Helper()
	lost = metaMajority(t, c, nil)
	simtest.Lose(t, c, lost...)
	time.Sleep(5 * time.Second)
	return lost, c.AllBut(lost...)
}

func clusterOf(c *sim.Cluster, host int) string { return c.Node(host).Map().ClusterID }

func TestClusterIsRecovered(t *testing.T) {
	for name, size := range map[string]struct{ hosts, masters int }{
		"one of two": {2, 1}, "two of three": {3, 1}, "three of six": {6, 3},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, size.hosts, size.masters, func(t *testing.T, c *sim.Cluster) {
				check, old := simtest.Watch(t, c), clusterOf(c, 0)
				simtest.Sees(t, c, 0, "before", c.AllBut()...)
				lost := metaMajority(t, c, nil)
				simtest.Lose(t, c, lost...)
				left := c.AllBut(lost...)
				p := simtest.Recover(t, c, left[0], lost...)
				simtest.MustSay(t, p, string(c.ID(lost[0])), "can return only empty")
				for _, h := range left {
					if now := clusterOf(c, h); now == old || now != p.ID {
						t.Errorf("host %d is in cluster %s", h, now)
					}
					simtest.Do(t, c, h, "ACL", "GETUSER", "before")
				}
				for _, id := range simtest.IDs(c, lost...) {
					simtest.Do(t, c, left[len(left)-1], "CLUSTER", "FORGET", string(id))
				}
				check()
			})
		})
	}
}

// A master with a majority answers all the time, from before PREPARE until after COMMIT.
func TestHealthyGroupServesThroughARecovery(t *testing.T) {
	simtest.Simulate(t, 8, 2, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		master, odd := 0, 0 // of the group with fewer of the five metadata voters
		for _, h := range c.MetaVoters() {
			odd += h % 2
		}
		if odd < 3 {
			master = 1
		}
		lost := metaMajority(t, c, nil, master, master+2, master+4, master+6)
		simtest.Lose(t, c, lost...)
		time.Sleep(5 * time.Second)
		key, slowest := sim.KeyOf(c.FirstSlot(master)), make(chan time.Duration)
		stop := make(chan struct{})
		go func() {
			var worst time.Duration
			for {
				began := time.Now()
				if err := c.Call(master, "SET", key, "v").Err; err != nil {
					t.Errorf("a write is refused: %v", err)
				}
				worst = max(worst, time.Since(began))
				select {
				case <-time.After(5 * time.Millisecond):
				case <-stop:
					slowest <- worst
					return
				}
			}
		}()
		p := simtest.Prepare(t, c, master+2, lost...)
		simtest.MustSay(t, p, "master "+string(c.ID(master)), "nothing is lost")
		time.Sleep(10 * time.Second)
		simtest.Commit(t, c, p)
		time.Sleep(3 * time.Second)
		close(stop)
		if worst := <-slowest; worst > 100*time.Millisecond {
			t.Errorf("a write has waited for %v", worst)
		}
		check()
	})
}

// All members of a group are lost. Its slots become unassigned, so that they can be forgotten.
func TestGroupWithoutSurvivors(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		slot := c.FirstSlot(0)
		simtest.Do(t, c, 0, "SET", sim.KeyOf(slot), "kept")
		simtest.LoseNow(c, 1, 2)
		p := simtest.Recover(t, c, 0, 1, 2)
		simtest.MustSay(t, p, "-16383", "need a backup")
		for _, id := range simtest.IDs(c, 1, 2) {
			simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(id))
		}
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "5461", "16383")
		simtest.MustKeep(t, c, slot)
		simtest.Settled(t, c)
	})
}

// Both members of a group are lost, and its witness has the whole log. The group is left for later,
// and a node that rejoins it empty recovers the keys.
func TestGroupIsLeftForLater(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		simtest.Lose(t, c, 0, 2)
		p, err := c.Prepare(1, simtest.IDs(c, 0, 2), "METADATA")
		if err != nil {
			t.Fatal(err)
		}
		simtest.MustSay(t, p, "0-", "left for later")
		simtest.Commit(t, c, p)
		simtest.Rejoin(t, c, 0)
		simtest.Recover(t, c, 0, 2)
		check()
	})
}

// The log names the command when the majority has been away for a while, and not before.
func TestLogNamesTheRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := &simtest.LogBuffer{}
		c := sim.New(3, logs)
		defer c.Close()
		if err := c.Form(1); err != nil {
			t.Fatal(err)
		}
		named := func() bool {
			return bytes.Contains(logs.All(), []byte("redoubt-cluster recover"))
		}
		c.Kill(0)
		if sim.Until(20*time.Second, named) {
			t.Error("it is named although a majority is left")
		}
		c.Kill(1)
		simtest.Await(t, "the log names the command", named)
	})
}

// A lost node exits, again and again, and its data do not change. Without them it rejoins.
func TestLostNodeExitsAndRejoinsEmpty(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		lost, left := loseMajority(t, c)
		p := simtest.Recover(t, c, left[0], lost...)
		forgotten := lost[0]
		simtest.Do(t, c, left[0], "CLUSTER", "FORGET", string(c.ID(forgotten)))
		for _, h := range lost {
			before := slices.Sorted(maps.Keys(c.Hosts[h].Disk.Contents()))
			simtest.Exits(t, c, h, namedLost+" "+p.ID)
			mustFail(t, c.Start(h), "aside to rejoin")
			after := slices.Sorted(maps.Keys(c.Hosts[h].Disk.Contents()))
			if len(before) == 0 || !slices.Equal(before, after) {
				t.Errorf("host %d had the stores %v, and has %v", h, before, after)
			}
		}
		simtest.Rejoin(t, c, lost...)
		simtest.Await(t, "the forgotten node begins anew", func() bool {
			return len(c.Node(forgotten).Map().Nodes()) == 1
		})
		simtest.Meet(t, c, left[0], forgotten)
		simtest.Together(t, c, 6, c.AllBut()...)
		check()
	})
}

// A node that is back with an empty disk need not be named, and rejoins by itself.
func TestEmptiedNodesRejoinAfterARecovery(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		simtest.Lose(t, c, 0, 1)
		simtest.Rejoin(t, c, 0, 1)
		simtest.MustSay(t, simtest.Recover(t, c, 2), string(c.ID(1)), "can return only empty")
		simtest.Await(t, "they rejoin", func() bool {
			return c.All(func(h int) bool { return clusterOf(c, h) == clusterOf(c, 2) })
		})
		check()
	})
}

// Each refusal names its reason, and the cluster goes on when its nodes are back.
func TestBadRecoveriesChangeNothing(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		check, old := simtest.Watch(t, c), clusterOf(c, 0)
		lost, left := loseMajority(t, c)
		prepare := func(hosts ...int) error {
			_, err := c.Prepare(left[0], simtest.IDs(c, hosts...))
			return err
		}
		mustFail(t, prepare(lost[1:]...), "no answer from "+string(c.ID(lost[0]))+": start them")
		mustFail(t, prepare(append(lost, left[1])...), string(c.ID(left[1]))+" is not lost")
		_, err := c.Prepare(left[0], append(simtest.IDs(c, lost...), slotmap.NodeID(old)))
		mustFail(t, err, "nknown node "+old)

		p := simtest.Prepare(t, c, left[0], lost...)
		mustFail(t, prepare(lost...), "is under way")
		mustFail(t, c.Commit(sim.Plan{Host: left[0], ID: old}), "plan")
		mustFail(t, c.Commit(sim.Plan{Host: left[1], ID: p.ID}), string(c.ID(left[0])))
		mustFail(t, c.Call(left[1], "CLUSTER", "BUMPEPOCH").Err, "is under way")
		mustFail(t, c.Call(left[1], "CLUSTER", "FORGET", string(c.ID(left[0]))).Err, "is under way")

		for _, h := range []int{left[0], left[2]} { // only another survivor reaches it
			c.Net.Cut(c.Name(h), c.Name(lost[0]))
		}
		simtest.Return(t, c, lost[0])
		mustFail(t, c.Commit(p), "is not lost: it answers node "+string(c.ID(left[1])))
		simtest.Cancel(t, c, p)
		mustFail(t, c.Commit(p), "plan")
		simtest.Return(t, c, lost[1:]...)
		check()
		if !c.All(func(h int) bool { return clusterOf(c, h) == old }) {
			t.Error("a node has left the cluster")
		}
	})
}

// With METADATA a cluster that is well gets a new id, and loses nothing.
func TestHealthyClusterIsRecovered(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		p, err := c.Prepare(4, nil, "METADATA")
		if err != nil || p.Says("may be lost") {
			t.Fatal(p, err)
		}
		simtest.Commit(t, c, p)
		if !c.All(func(h int) bool { return clusterOf(c, h) == p.ID }) {
			t.Error("a node has stayed behind")
		}
		check()
	})
}

// A node that is cut off takes all others for lost. They stop when they meet it, with their data as
// they were. When it is stopped and their notes are removed, they go on.
func TestRecoveryOnACutOffNode(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		c.Isolate(2)
		c.Net.Cut(sim.ClientHost, c.Name(2))
		c.Hosts[2].Lost.Store(true)
		time.Sleep(5 * time.Second)
		recoverFrom(t, c, 2, 0, 1)
		c.Net.HealBoth(c.Name(2), c.Name(0))
		c.Net.HealBoth(c.Name(2), c.Name(1))
		for h := range 2 {
			simtest.Exits(t, c, h, namedLost)
		}
		c.Kill(2)
		for h := range 2 {
			c.Hosts[h].Disk.RemoveFile("lost.json")
		}
		simtest.Return(t, c, 0, 1)
		check()
	})
}

// recoverFrom is simtest.Recover by an operator on the host itself, which clients may not reach.
func recoverFrom(t *testing.T, c *sim.Cluster, host int, lost ...int) {
	t.Helper()
	words := []string{"CLUSTER", "RECOVER", "PREPARE", "LOST"}
	for _, id := range simtest.IDs(c, lost...) {
		words = append(words, string(id))
	}
	r := c.CallFrom(c.Name(host), host, words...)
	if r.Err == nil {
		id := strings.TrimSuffix(strings.Fields(r.Value.Array()[0].String())[1], ":")
		r = c.CallFrom(c.Name(host), host, "CLUSTER", "RECOVER", "COMMIT", id)
	}
	if r.Err != nil {
		t.Fatal(r.Err)
	}
}

// A node that was forgotten while it was down is recovered alone. The cluster takes no notice.
func TestRecoveryOnAForgottenNode(t *testing.T) {
	simtest.Simulate(t, 4, 1, func(t *testing.T, c *sim.Cluster) {
		check, old := simtest.Watch(t, c), clusterOf(c, 0)
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(simtest.KillUntilFailed(t, c, 3)))
		c.Hosts[3].Lost.Store(true)
		c.Isolate(3)
		c.Net.Cut(sim.ClientHost, c.Name(3))
		simtest.Restart(t, c, 3)
		recoverFrom(t, c, 3, 0, 1, 2)
		for h := range 3 {
			c.Net.HealBoth(c.Name(3), c.Name(h))
		}
		time.Sleep(15 * time.Second)
		for h := range 3 {
			if err := c.Node(h).Err(); err != nil || clusterOf(c, h) != old {
				t.Errorf("host %d is in cluster %s: %v", h, clusterOf(c, h), err)
			}
		}
		c.Kill(3)
		check()
	})
}

// Both halves are recovered. They are two clusters for good, and each keeps its own writes.
func TestRecoveryOnBothHalves(t *testing.T) {
	simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "both", "kept")
		c.Isolate(1)
		for h := range 2 {
			p, err := c.Prepare(h, simtest.IDs(c, 1-h), "METADATA")
			if err != nil {
				t.Fatal(err)
			}
			simtest.Commit(t, c, p)
			simtest.Await(t, "it serves", func() bool {
				return c.Call(h, "SET", "own", c.Name(h)).Err == nil
			})
		}
		c.Net.HealAll()
		time.Sleep(15 * time.Second)
		for h := range 2 {
			both, own := simtest.Do(t, c, h, "GET", "both"), simtest.Do(t, c, h, "GET", "own")
			if both != "kept" || own != c.Name(h) {
				t.Errorf("host %d has %q and %q", h, both, own)
			}
		}
		simtest.LoseNow(c, 1)
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(c.ID(1)))
	})
}
