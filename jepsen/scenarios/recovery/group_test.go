package recovery

import (
	"bytes"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recoveries of one data group, while the metadata group has a leader.

// pair is a group of a master, a replica and a witness.
type pair struct {
	id                       slotmap.GroupID
	master, replica, witness int
	slots                    slotmap.Range
}

// pairOf returns one of the three groups of six hosts, whose master and witness no other group
// needs both. The key of its first slot gets the value "kept".
func pairOf(t *testing.T, c *sim.Cluster) (g pair) {
	for master := range 3 {
		g = pair{id: sim.GroupOf(c, master), master: master, replica: master + 3}
		g.witness, g.slots = c.WitnessOf(0, g.id), c.Node(0).Map().Ranges(g.id)[0]
		if c.WitnessOf(0, sim.GroupOf(c, g.witness)) != master {
			break
		}
	}
	simtest.Do(t, c, g.master, "SET", sim.KeyOf(g.slots.Start), "kept")
	return g
}

// withPair runs a scenario with pairOf. Logs are short, so that snapshots play a part.
func withPair(t *testing.T, scenario func(t *testing.T, c *sim.Cluster, g pair)) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) { scenario(t, c, pairOf(t, c)) },
		"--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// lose loses hosts, and waits until they are marked as failed.
func lose(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	simtest.Lose(t, c, hosts...)
	simtest.AwaitFailed(t, c, simtest.IDs(c, hosts...)...)
}

// inMap is the group in the newest map.
func (g pair) inMap(c *sim.Cluster) *slotmap.Group { return simtest.Largest(c).Group(g.id) }

// mustBe waits until the group is not sealed, and checks its generation.
func (g pair) mustBe(t *testing.T, c *sim.Cluster, generation uint64) {
	t.Helper()
	simtest.Await(t, "the seal is gone", func() bool { return g.inMap(c).Recovery == nil })
	if got := g.inMap(c).Generation; got != generation {
		t.Fatalf("the group has generation %d, and should have %d", got, generation)
	}
}

// awaitSetAside waits until a host has set a store aside.
func awaitSetAside(t *testing.T, c *sim.Cluster, host int, store string) {
	t.Helper()
	simtest.Await(t, store+" is set aside", func() bool {
		return slices.Contains(c.Hosts[host].Disk.SetAsideNames(), store)
	})
}

// awaitNoSeeds waits until no running host has a seed or a scratch store.
func awaitNoSeeds(t *testing.T, c *sim.Cluster) {
	t.Helper()
	simtest.Await(t, "the seeds are gone", func() bool {
		return c.All(func(h int) bool { return !hasSeed(c, h) })
	})
}

func hasSeed(c *sim.Cluster, host int) bool {
	names, _ := c.Hosts[host].Disk.GroupNames()
	return slices.ContainsFunc(names, func(s string) bool { return strings.HasPrefix(s, "seed-") })
}

func mustFail(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("the answer is %v; wanted an error with %q", err, text)
	}
}

// The replica takes over from a lost master and witness. Whichever of them returns begins empty,
// also if both do and so have the old majority, and keeps its old store for the operator.
func TestTakeover(t *testing.T) {
	for name, returning := range map[string]func(pair) []int{
		"nobody returns":      func(pair) []int { return nil },
		"the master returns":  func(g pair) []int { return []int{g.master} },
		"the witness returns": func(g pair) []int { return []int{g.witness} },
		"both return":         func(g pair) []int { return []int{g.master, g.witness} },
	} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
				check := simtest.Watch(t, c)
				lose(t, c, g.master, g.witness)
				simtest.TakeOver(t, c, g.replica)
				if h := c.Master(g.slots.Start); h != g.replica {
					t.Errorf("after TAKEOVER host %d is the master", h)
				}
				awaitSetAside(t, c, g.replica, "group-"+string(g.id))
				simtest.Return(t, c, returning(g)...)
				stores := map[int]string{g.master: "group-", g.witness: "witness-"}
				for _, h := range returning(g) {
					awaitSetAside(t, c, h, stores[h]+string(g.id))
				}
				check()
				g.mustBe(t, c, 1)
				simtest.MustKeep(t, c, g.slots.Start)
			})
		})
	}
}

// A group says what it lacks and what to send, before a recovery and while it is sealed. Commands
// with a mistake change nothing.
func TestRecoverAdvisesAndRefuses(t *testing.T) {
	withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
		prepare := func(host int, lost ...slotmap.NodeID) error {
			_, err := c.Prepare(host, lost)
			return err
		}
		logs := &simtest.LogBuffer{}
		c.Log = slog.New(slog.NewTextHandler(logs, nil))
		simtest.RestartAs(t, c, g.replica, 0)
		pending := func(text string) {
			simtest.Await(t, text, func() bool {
				return strings.Contains(c.Info(g.replica, "raft_pending", "INFO"), text) &&
					strings.Contains(simtest.Do(t, c, g.replica, "CLUSTER", "GROUPS"), text)
			})
		}
		check := simtest.Watch(t, c)
		mustFail(t, prepare(g.replica), "needs no recovery")
		lose(t, c, g.master, g.witness)
		lost := simtest.IDs(c, g.master, g.witness)
		other := c.AllBut(g.master, g.replica, g.witness, (g.witness+3)%6)[0]
		pending("CLUSTER RECOVER PREPARE LOST")
		simtest.Await(t, "the log's advice", func() bool {
			return bytes.Contains(logs.All(), []byte("redoubt-cluster recover --addr "+c.Addr(g.replica)))
		})
		mustFail(t, prepare(other, lost...), "send node "+string(c.ID(g.replica)))
		mustFail(t, prepare(g.replica), "name them after LOST")
		mustFail(t, prepare(g.replica, lost[0]), "no answer from "+string(lost[1]))
		mustFail(t, prepare(g.replica, append(lost, "f00")...), "unknown node f00")
		mustFail(t, prepare(g.replica, append(lost, c.ID(other))...), "is not lost")
		mustFail(t, c.Commit(sim.Plan{Host: g.replica, ID: "f00"}), "unknown plan")
		g.mustBe(t, c, 0)

		first := simtest.Prepare(t, c, g.replica, g.master, g.witness)
		simtest.MustSay(t, first, g.slots.String(), "from "+string(c.ID(g.replica)), "may be lost")
		pending("sealed for plan " + first.ID)
		simtest.Await(t, "the plan in another node's map", func() bool {
			return c.Node(other).Map().Group(g.id).Recovery != nil
		})
		mustFail(t, c.Commit(sim.Plan{Host: other, ID: first.ID}), "send node")
		simtest.Cancel(t, c, sim.Plan{Host: other, ID: first.ID})
		awaitNoSeeds(t, c)
		mustFail(t, c.Commit(first), "unknown plan")

		second := simtest.Prepare(t, c, g.replica, g.master, g.witness)
		third := simtest.Prepare(t, c, g.replica, g.master, g.witness)
		mustFail(t, c.Commit(second), "unknown plan")
		simtest.Commit(t, c, third)
		simtest.Commit(t, c, third)
		mustFail(t, c.Cancel(third), "too late")
		check()
		g.mustBe(t, c, 1)
		awaitNoSeeds(t, c)
	})
}

// leaveLogToWitness lets the master acknowledge writes with the witness alone, and loses it. The
// replica is back with an empty disk, so nobody can be elected.
func leaveLogToWitness(t *testing.T, c *sim.Cluster, g pair) {
	c.Kill(g.replica)
	c.Wipe(g.replica, false)
	simtest.SetKeys(t, c, g.master, sim.KeyOf(g.slots.Start), 0, 10)
	lose(t, c, g.master)
	before := simtest.Largest(c).Node(c.ID(g.replica)).Incarnation
	simtest.Restart(t, c, g.replica)
	simtest.Await(t, "the replica is back", func() bool {
		n := c.Node(g.replica).Map().Node(c.ID(g.replica))
		return n.Incarnation != before && !n.Failed &&
			strings.Contains(c.Info(g.replica, "raft_pending", "INFO"), "no leader")
	})
}

// Only the witness has the log, from its first entry on.
func TestBestLogIsOnTheWitness(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		g := pairOf(t, c)
		check := simtest.Watch(t, c)
		leaveLogToWitness(t, c, g)
		p := simtest.Recover(t, c, g.replica, g.master)
		simtest.MustSay(t, p, "from "+string(c.ID(g.witness)))
		check()
	})
}

// The witness has no keys, and has the end of the log that the replica lacks. It cannot be elected,
// since its disk takes no vote. The seed is made from both.
func TestWitnessContinuesTheLogOfAReplica(t *testing.T) {
	withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
		check := simtest.Watch(t, c)
		simtest.Await(t, "the witness has truncated its log", func() bool {
			disk := c.Hosts[g.witness].Disk.Copy()
			store, err := disk.OpenGroup("witness-"+string(g.id), persistence.GroupOptions{})
			if err != nil {
				t.Fatal(err)
			}
			hasKeys, _ := shardgroup.HasKeys(store)
			return !hasKeys
		})
		c.Kill(g.replica)
		simtest.SetKeys(t, c, g.master, sim.KeyOf(g.slots.Start), 0, 10)
		c.Fill(g.witness, "witness-", "stable")
		lose(t, c, g.master)
		simtest.Restart(t, c, g.replica)
		p := simtest.Recover(t, c, g.replica, g.master)
		c.Hosts[g.witness].Disk.SetFault(nil)
		simtest.MustSay(t, p, "from "+string(c.ID(g.witness)), "nothing is lost")
		check()
	})
}

// In a group of five the origin lags. The best log is on another replica, or on one that has moved
// to another group since. TAKEOVER loses nothing of it.
func TestBestLogIsOnAnotherNode(t *testing.T) {
	for name, moved := range map[string]bool{"replica": false, "former member": true} {
		t.Run(name, func(t *testing.T) {
			withFive(t, func(t *testing.T, c *sim.Cluster, lost []int, origin, best, outsider int) {
				check := simtest.Watch(t, c)
				c.Kill(origin)
				time.Sleep(time.Second)
				lose(t, c, lost...)
				simtest.Restart(t, c, origin)
				if moved {
					simtest.ReplicateSoon(t, c, best, outsider)
				}
				p := simtest.Prepare(t, c, origin, lost...)
				simtest.MustSay(t, p, "from "+string(c.ID(best)))
				simtest.Cancel(t, c, p)
				simtest.TakeOver(t, c, origin)
				check()
			})
		})
	}
}

// withFive runs a scenario on a group of five data members. The loss of three of them, the master
// among them, leaves the metadata group a majority. outsider is the master of another group.
func withFive(
	t *testing.T, scenario func(t *testing.T, c *sim.Cluster, lost []int, a, b, outsider int),
) {
	simtest.Simulate(t, 10, 2, func(t *testing.T, c *sim.Cluster) {
		master, voters := c.Master(0), c.MetaVoters()
		var members, learners []int
		for h := master % 2; h < 10; h += 2 {
			if h != master && slices.Contains(voters, h) {
				members = append(members, h)
			} else if h != master {
				learners = append(learners, h)
			}
		}
		members = append(members, learners...)
		scenario(t, c, append(members[2:], master), members[1], members[0], c.Master(sim.SlotCount-1))
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// Two members take over at once. One successor comes of it.
func TestTwoTakeoversAtOnce(t *testing.T) {
	withFive(t, func(t *testing.T, c *sim.Cluster, lost []int, a, b, _ int) {
		check := simtest.Watch(t, c)
		lose(t, c, lost...)
		answers := make(chan error)
		for _, h := range []int{a, b} {
			go func() { answers <- c.Call(h, "CLUSTER", "FAILOVER", "TAKEOVER").Err }()
		}
		if first, second := <-answers, <-answers; first != nil && second != nil {
			t.Errorf("both are refused: %v; %v", first, second)
		}
		check()
		if g := c.Node(a).Map().GroupOf(c.ID(a)); g.Generation != 1 {
			t.Errorf("the group has generation %d", g.Generation)
		}
	})
}

// With a master, or a majority that elects one, TAKEOVER is an ordinary failover.
func TestTakeoverOfAHealthyGroup(t *testing.T) {
	withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
		check := simtest.Watch(t, c)
		simtest.Refused(t, c, g.master, "to a replica", "CLUSTER", "FAILOVER", "TAKEOVER")
		simtest.Do(t, c, g.replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		if h := c.Master(g.slots.Start); h != g.replica {
			t.Errorf("after TAKEOVER host %d is the master", h)
		}
		simtest.Settled(t, c)
		c.Kill(g.replica)
		simtest.Do(t, c, g.master, "CLUSTER", "FAILOVER", "TAKEOVER")
		check()
		g.mustBe(t, c, 0)
	})
}

// Both data members are lost, and the witness has truncated its log. Another group's replica
// becomes a member. TAKEOVER refuses to begin empty; RECOVER says so, and does.
func TestNoLogFits(t *testing.T) {
	withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
		check := simtest.Watch(t, c)
		time.Sleep(5 * time.Second)
		end := c.Losses.Excuse(g.slots)
		simtest.LoseNow(c, g.master, g.replica)
		simtest.AwaitFailed(t, c, simtest.IDs(c, g.master, g.replica)...)
		spare := c.AllBut(g.master, g.replica, g.witness, (g.witness+3)%6)[1]
		_, err := c.Prepare(spare, simtest.IDs(c, g.master, g.replica))
		mustFail(t, err, "CLUSTER REPLICATE "+string(c.ID(g.master)))
		simtest.Do(t, c, spare, "CLUSTER", "REPLICATE", string(c.ID(g.master)))
		simtest.Refused(t, c, spare, "use CLUSTER RECOVER", "CLUSTER", "FAILOVER", "TAKEOVER")
		g.mustBe(t, c, 0)
		p := simtest.Recover(t, c, spare, g.master, g.replica)
		end()
		simtest.MustSay(t, p, g.slots.String(), "begins empty", "backup")
		simtest.MustSay(t, p, string(c.ID(g.witness)), "left out")
		awaitSetAside(t, c, g.witness, "witness-"+string(g.id))
		check()
	})
}

// A master without replicas is lost. A new node gets its slots, empty.
func TestNoLogIsLeft(t *testing.T) {
	simtest.Simulate(t, 5, 3, func(t *testing.T, c *sim.Cluster) {
		const master, spare = 2, 5
		check := simtest.Watch(t, c)
		end := c.Losses.Excuse(c.Node(0).Map().Ranges(sim.GroupOf(c, master))...)
		simtest.LoseNow(c, master)
		simtest.AwaitFailed(t, c, c.ID(master))
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, spare, "CLUSTER", "MEET", c.IP(1), strconv.Itoa(sim.ClientPort))
		simtest.Await(t, "REPLICATE", func() bool {
			return c.Call(spare, "CLUSTER", "REPLICATE", string(c.ID(master))).Err == nil
		})
		simtest.Refused(t, c, spare, "use CLUSTER RECOVER", "CLUSTER", "FAILOVER", "TAKEOVER")
		simtest.MustSay(t, simtest.Recover(t, c, spare, master), "-16383", "begins empty", "backup")
		end()
		check()
	})
}

// Nodes of the last release are lost in the midst of an upgrade. They keep the level from rising,
// so PREPARE raises it, as soon as all others know it.
func TestRecoveryRaisesTheLevel(t *testing.T) {
	simtest.SimulateAs(t, slotmap.BaseLevel, 6, 3, func(t *testing.T, c *sim.Cluster) {
		g := pairOf(t, c)
		lose(t, c, g.master, g.witness)
		for _, h := range append([]int{g.replica}, c.AllBut(g.master, g.replica, g.witness)...) {
			c.Stop(h)
			c.Hosts[h].Newest = 0
			simtest.Restart(t, c, h)
			if h == g.replica {
				simtest.Await(t, "the refusal", func() bool {
					_, err := c.Prepare(h, simtest.IDs(c, g.master, g.witness))
					return err != nil && strings.Contains(err.Error(), "upgrade it first")
				})
			}
		}
		simtest.Await(t, "TAKEOVER", func() bool {
			return c.Call(g.replica, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		})
		simtest.UntilLevel(t, c, slotmap.LevelThird)
		simtest.MustKeep(t, c, g.slots.Start)
		simtest.Watch(t, c)()
	})
}

// A lost node returns before COMMIT. The plan is void, and the old group goes on.
func TestLostNodeReturnsBeforeCommit(t *testing.T) {
	for name, wait := range map[string]time.Duration{"just": 0, "long": 10 * time.Second} {
		t.Run(name, func(t *testing.T) {
			withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
				check := simtest.Watch(t, c)
				simtest.LoseNow(c, g.master, g.witness)
				p := simtest.Prepare(t, c, g.replica, g.master, g.witness)
				simtest.Return(t, c, g.master)
				time.Sleep(wait)
				mustFail(t, c.Commit(p), "out of date")
				check()
				g.mustBe(t, c, 0)
				awaitNoSeeds(t, c)
			})
		})
	}
}
