package network

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// One link is cut, that between the metadata leader and the master of some slots. Every
// group has its majority and every client reaches every node: nothing may be refused.
func TestOneLinkCut(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		leader := -1
		for i := range c.Hosts {
			if c.Node(i).MetaLeader() == c.Node(i).Self() {
				leader = i
			}
		}
		master := c.Master(0)
		for slot := uint16(0); master == leader; slot += 6000 {
			master = c.Master(slot)
		}
		l := sim.StartLoad(c, 6, 1)
		time.Sleep(time.Second)
		for _, oneWay := range []bool{false, true} {
			c.Net.Cut(c.Name(leader), c.Name(master))
			if !oneWay {
				c.Net.Cut(c.Name(master), c.Name(leader))
			}
			time.Sleep(10 * time.Second)
			c.Net.HealAll()
			time.Sleep(3 * time.Second)
		}
		if w := l.Worst(); w > 2*time.Second {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		simtest.Finish(t, c, l)
	})
}

// A new master reports to a metadata leader that has just fallen silent, as when one machine had
// both roles. It reports to the next leader at once: until then clients are sent to the old master.
func TestReportToASilentMetadataLeader(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		c.Isolate(leader)
		defer c.Net.HealAll()
		simtest.Do(t, c, s.Replica, "CLUSTER", "FAILOVER")
		simtest.Await(t, "another node leads", func() bool {
			return slices.ContainsFunc(c.AllBut(leader), c.LeadsMeta)
		})
		if !sim.Until(time.Second, func() bool {
			return c.Node(s.Witness).Map().Group(s.ID).Leader == c.Node(s.Replica).Self()
		}) {
			t.Error("the map names the former master")
		}
	})
}

// A replica that cannot reach the metadata leader becomes the master. All nodes redirect to it.
func TestFailoverBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		c.Net.CutBoth(c.Name(leader), c.Name(s.Replica))
		defer c.Net.HealAll()
		c.Kill(s.Master)
		if !sim.Until(20*time.Second, func() bool {
			return c.Node(leader).Map().Group(s.ID).Leader == c.Node(s.Replica).Self()
		}) {
			t.Error("the map shows the dead master")
		}
	})
}

// A master's large packets are lost, in one direction or both. Its replica takes over.
func TestMasterWithAWrongMTUIsReplaced(t *testing.T) {
	for _, both := range []bool{false, true} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			s, long := simtest.ShardWithoutMetaLeader(t, c), strings.Repeat("x", 20_000)
			setMTU := func(mtu int) {
				for _, h := range c.AllBut(s.Master) {
					c.Net.LoseLarge(c.Name(s.Master), c.Name(h), mtu)
					if both {
						c.Net.LoseLarge(c.Name(h), c.Name(s.Master), mtu)
					}
				}
			}
			setMTU(1400)
			defer setMTU(0)
			simtest.Refused(t, c, s.Master, "INDETERMINATE", "SET", sim.KeyOf(s.Slot), long)
			simtest.Await(t, "the replica takes over", func() bool {
				return c.Master(s.Slot) == s.Replica
			})
			simtest.Do(t, c, s.Replica, "SET", sim.KeyOf(s.Slot), long)
			simtest.Refused(t, c, s.Master, "MOVED", "GET", sim.KeyOf(s.Slot))
		})
	}
}

// A replica cannot reach its master, which serves with its witness. It sends clients there, readers
// too, until the master is marked as failed.
func TestReplicaBehindACutLinkRedirects(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		conn := simtest.Reader(t, c, s.Replica)
		defer conn.Close()
		c.Net.CutBoth(c.Name(s.Master), c.Name(s.Replica))
		defer c.Net.HealAll()
		simtest.Do(t, c, s.Master, "INCR", sim.KeyOf(s.Slot))
		time.Sleep(4 * time.Second) // a dead master would be marked by now
		for _, command := range []string{"GET", "INCR"} {
			began := time.Now()
			r := conn.Do(command, sim.KeyOf(s.Slot))
			if to, _ := client.Moved(r); to != c.Addr(s.Master) || time.Since(began) > 0 {
				t.Errorf("%s: %v after %v", command, r.Err, time.Since(began))
			}
		}
		master := c.Node(s.Master).Self()
		c.Kill(s.Master, s.Witness)
		simtest.AwaitFailed(t, c, master)
		time.Sleep(time.Second) // the replica has that map too
		simtest.Refused(t, c, s.Replica, "CLUSTERDOWN", "INCR", sim.KeyOf(s.Slot))
	})
}

// A witness is of no use to its master, though other nodes reach it. It is replaced, so the group
// survives its replica.
func TestSilentWitnessIsReplaced(t *testing.T) {
	for _, hangs := range []bool{false, true} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			s := simtest.ShardWithoutMetaLeader(t, c)
			if hangs {
				defer c.Hang(s.Witness)()
			} else {
				c.Net.CutBoth(c.Name(s.Master), c.Name(s.Witness))
				defer c.Net.HealAll()
			}
			simtest.Do(t, c, s.Master, "INCR", sim.KeyOf(s.Slot))
			time.Sleep(time.Minute) // well beyond slotmap.LastingSilence
			c.Kill(s.Replica)
			simtest.Do(t, c, s.Master, "INCR", sim.KeyOf(s.Slot))
		})
	}
}

// The master reaches only one of the nodes that could be its witness.
func TestWitnessMovesWithinReach(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		for h := range c.Hosts {
			if h != s.Master && h != s.Replica && !c.LeadsMeta(h) {
				c.Net.CutBoth(c.Name(s.Master), c.Name(h))
			}
		}
		defer c.Net.HealAll()
		time.Sleep(time.Minute) // well beyond slotmap.LastingSilence
		c.Kill(s.Replica)
		simtest.Do(t, c, s.Master, "INCR", sim.KeyOf(s.Slot))
	})
}

// All other nodes are in the master's zone. The silent witness stays: it can elect the replica.
func TestSilentWitnessStaysInItsZone(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		zones := map[int]string{s.Replica: "b", s.Witness: "c"}
		for h := range c.Hosts {
			simtest.Do(t, c, h, "CONFIG", "SET", "availability-zone", "zone"+zones[h])
		}
		c.Net.CutBoth(c.Name(s.Master), c.Name(s.Witness))
		defer c.Net.HealAll()
		time.Sleep(time.Minute) // well beyond slotmap.LastingSilence
		for h := range c.Hosts {
			if zones[h] == "" {
				c.Kill(h)
			}
		}
		if !sim.Until(simtest.ServiceLimit, func() bool { return c.Master(s.Slot) == s.Replica }) {
			t.Error("the replica is not elected")
		}
	})
}

// The disk of the only node in a third zone hangs. The witness leaves it, stays away under the next
// metadata leader too, and returns when the disk does.
func TestWitnessKeepsOffAHangingDisk(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		zones := map[int]string{s.Replica: "b", s.Witness: "c"}
		for h := range c.Hosts {
			simtest.Do(t, c, h, "CONFIG", "SET", "availability-zone", "zone"+zones[h])
		}
		time.Sleep(20 * time.Second) // voters and witnesses are spread over the zones
		resume := c.Hang(s.Witness)
		defer resume()
		simtest.Do(t, c, s.Master, "ACL", "SETUSER", "something-to-write")
		there := func() bool { return c.WitnessOf(s.Master, s.ID) == s.Witness }
		simtest.Await(t, "the witness leaves", func() bool { return !there() })
		time.Sleep(10 * time.Second) // the move is complete, and the map calm
		if why := c.Node(s.Master).Unsettled(); why != "" {
			t.Errorf("pending: %s", why)
		}
		c.Isolate(sim.MetaLeader(c))
		time.Sleep(3 * time.Second) // another one is elected
		c.Net.HealAll()
		if sim.Until(30*time.Second, there) {
			t.Error("the next leader puts the witness on the hanging disk")
		}
		resume()
		simtest.Await(t, "the witness returns", there)
	})
}

// As TestFailoverBehindACutLink, with a replica that has lost its disk and never heard that leader.
func TestRenewedReplicaLeadsBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		c.Net.CutBoth(c.Name(leader), c.Name(s.Replica))
		defer c.Net.HealAll()
		c.Kill(s.Replica)
		c.Wipe(s.Replica, false)
		simtest.Restart(t, c, s.Replica)
		time.Sleep(time.Minute) // it rejoins through another node, and gets its vote
		c.Stop(s.Master)
		simtest.Await(t, "the map shows the new master", func() bool {
			return c.Node(leader).Map().Group(s.ID).Leader == c.Node(s.Replica).Self()
		})
	})
}

// The source of a migration cannot reach the metadata leader, and the target dies during the
// hand-over. The source serves the slots again.
func TestSlotsReturnBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 5, 5, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		from, to := (leader+1)%5, (leader+2)%5
		slot := c.FirstSlot(from)
		simtest.Do(t, c, from, "INCR", sim.KeyOf(slot))
		c.Net.CutBoth(c.Name(leader), c.Name(from))
		defer c.Net.HealAll()
		var handed atomic.Bool
		at := func(s migrate.Step) {
			if s == migrate.StepHanded {
				handed.Store(true)
			}
		}
		c.Probe.OnStep.Store(&at)
		simtest.Do(t, c, to, "CLUSTER", "SETSLOT", strconv.Itoa(int(slot)), "NODE",
			string(c.Node(to).Self()))
		simtest.Await(t, "the hand-over begins", handed.Load)
		c.Kill(to)
		simtest.Await(t, "the source releases the slot", func() bool {
			return !c.Node(from).Serves(slot)
		})
		simtest.Await(t, "the slot returns", func() bool {
			return c.Call(from, "INCR", sim.KeyOf(slot)).Err == nil
		})
	})
}

// The metadata leader gets a firewall, which lets open connections pass. A replica has none: it
// hears that leader, but cannot call it. When it becomes the master all redirect to it.
func TestFailoverWithAFirewallAtTheMetadataLeader(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		simtest.Do(t, c, s.Witness, "ACL", "SETUSER", "bob") // this node has an open connection
		defer c.Net.HealAll()
		for _, h := range c.AllBut(leader) {
			c.Net.DropDials(c.Name(h), c.Name(leader), sim.BusPort)
			if h != s.Witness {
				c.Net.Reset(c.Name(h), c.Name(leader))
			}
		}
		time.Sleep(5 * time.Second) // the leader has its connections again
		c.Kill(s.Master)
		if !sim.Until(time.Minute, func() bool {
			return c.Node(s.Witness).Map().Group(s.ID).Leader == c.Node(s.Replica).Self()
		}) {
			t.Error("clients are still sent to the dead master")
		}
	})
}

// No node has such a connection, so none can relay. The metadata leader has to hand over.
func TestMetadataLeaderThatNobodyCanCall(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		defer c.Net.HealAll()
		blockCallsTo(c, leader)
		c.Kill(s.Master)
		if !sim.Until(40*time.Second, func() bool {
			return c.Node(s.Witness).Map().Group(s.ID).Leader == c.Node(s.Replica).Self()
		}) {
			t.Error("clients are still sent to the dead master")
		}
	})
}

// If the others cannot call each other either, none of them could be elected. The leader stays.
func TestOnlyTheMetadataLeaderCanCall(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		defer c.Net.HealAll()
		blockCallsTo(c, leader)
		others := c.AllBut(leader)
		c.Net.CutBoth(c.Name(others[0]), c.Name(others[1]))
		for range 300 {
			began := time.Now()
			simtest.Do(t, c, leader, "ACL", "SETUSER", "bob", "reset", ">"+began.String())
			if took := time.Since(began); took > 900*time.Millisecond {
				t.Fatalf("a change took %v", took)
			}
			time.Sleep(200 * time.Millisecond) // in all, for several checks of the leader
		}
	})
}

// A firewall closes a master's bus port. It is marked as failed, but serves. go-redis has to use
// it, and has to be told when it dies: only then does it keep looking for a new master.
func TestMasterWithClosedBusPortGetsClients(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		master := (leader + 1) % 3
		key := sim.KeyOf(c.FirstSlot(master))
		write := func() error {
			library := redis.NewClusterClient(&redis.ClusterOptions{
				Addrs: []string{c.Addr(leader)}, MaxRedirects: -1,
				Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
					return c.Dial(ctx, addr)
				},
			})
			defer library.Close()
			return library.Set(t.Context(), key, "value", 0).Err()
		}
		defer c.Net.HealAll()
		blockCallsTo(c, master)
		simtest.Await(t, "the master is marked", func() bool {
			return c.Node(leader).Map().Node(c.Node(master).Self()).Failed
		})
		time.Sleep(2 * time.Second) // its client port is dialed once a second
		if err := write(); err != nil {
			t.Errorf("while the master serves: %v", err)
		}
		c.Kill(master)
		time.Sleep(3 * time.Second) // a dial of its client port has failed
		if err := write(); !errors.Is(err, redis.ErrClusterTopologyUnhealthy) {
			t.Errorf("after its death: %v", err)
		}
	})
}

// Nobody can call a master at any port, as when its bind has an address that the machine has lost.
// Its own calls work, so it could lead for ever. It has to hand over, unless its clients reach it,
// or its replica could not be elected, or could take no writes.
func TestMasterThatNobodyCanCall(t *testing.T) {
	for name, tc := range map[string]struct {
		clientsReachIt, witnessIsCutOff, replicaIsFull, handsOver bool
	}{
		"all ports are closed":    {handsOver: true},
		"its client port is open": {clientsReachIt: true},
		"no other majority":       {witnessIsCutOff: true},
		"its replica is full":     {replicaIsFull: true},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
				group := func() *slotmap.Group { return c.Node(leader).Map().Group(s.ID) }
				before := group().Term
				simtest.Do(t, c, s.Master, "SET", sim.KeyOf(s.Slot), "kept")
				defer c.Net.HealAll()
				c.Hosts[s.Replica].Full.Store(tc.replicaIsFull)
				if tc.witnessIsCutOff {
					for _, h := range c.AllBut(s.Master, s.Replica, leader) {
						c.Net.CutBoth(c.Name(s.Replica), c.Name(h))
					}
				}
				if tc.clientsReachIt {
					blockCallsTo(c, s.Master)
				} else {
					blockCallsTo(c, s.Master, sim.ClientPort)
				}
				changed := sim.Until(15*time.Second, func() bool { return group().Term != before })
				if !c.Node(leader).Map().Node(c.Node(s.Master).Self()).Failed ||
					changed != tc.handsOver {
					t.Fatalf("the master is not marked, or the term has changed: %v", changed)
				}
				if tc.handsOver && simtest.Do(t, c, s.Replica, "GET", sim.KeyOf(s.Slot)) != "kept" {
					t.Error("the replica lacks the key")
				}
			})
		})
	}
}

// The replica that answers such a master first has much left to apply. The other one takes over.
func TestUncalledMasterPassesOverASlowReplica(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, slow, far = 0, 1, 2
		c.SlowApply(slow, "costly", 200*time.Millisecond)
		defer c.SlowApply(slow, "costly", 0)
		// It gets the entries in a few large appends. Many small ones may fill Raft's queue to the
		// state machine: it then stores no more, and is no use to the next master's majority.
		c.Net.CutBoth(c.Name(master), c.Name(slow))
		for range 1000 {
			simtest.Do(t, c, master, "SET", "key", "costly")
		}
		c.Net.HealAll()
		simtest.Await(t, "the slow replica has the log", func() bool {
			last := func(h int) string { return c.Info(h, "raft_last_index", "INFO", "raft") }
			return last(slow) == last(master)
		})
		c.MoveAway(10*time.Millisecond, far)
		blockCallsTo(c, master, sim.ClientPort)
		defer c.Net.HealAll()
		if !sim.Until(time.Minute, func() bool {
			return c.Call(far, "SET", "key", "new").Err == nil
		}) {
			t.Error("the replica that is ready has not taken over")
		}
	})
}

// blockCallsTo closes a host's bus port, and more. It keeps the connections that it makes itself.
func blockCallsTo(c *sim.Cluster, host int, more ...int) {
	for _, h := range c.AllBut(host) {
		c.Net.DropDials(c.Name(h), c.Name(host), append(more, sim.BusPort)...)
		c.Net.Reset(c.Name(h), c.Name(host))
	}
	time.Sleep(2 * time.Second) // it has connected again
}

// cutFromMetaLeader cuts the link between a host and the metadata leader, and waits until the
// host's changes are relayed.
func cutFromMetaLeader(c *sim.Cluster, host int) {
	c.Net.CutBoth(c.Name(sim.MetaLeader(c)), c.Name(host))
	time.Sleep(3 * time.Second) // more than two node time-outs
}

// A slot moves to a master that cannot reach the metadata leader, and back again.
func TestSlotsMoveBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		other, cut := (leader+1)%3, (leader+2)%3
		slot := c.FirstSlot(other)
		simtest.Do(t, c, other, "SET", sim.KeyOf(slot), "value")
		cutFromMetaLeader(c, cut)
		defer c.Net.HealAll()
		for _, to := range []int{cut, other} {
			simtest.Do(t, c, to, "CLUSTER", "SETSLOT", strconv.Itoa(int(slot)), "NODE",
				string(c.Node(to).Self()))
			simtest.Await(t, "the slot moves", func() bool { return c.Node(to).Serves(slot) })
			if got := simtest.Do(t, c, to, "GET", sim.KeyOf(slot)); got != "value" {
				t.Errorf("the key is %q", got)
			}
		}
	})
}

// The replica of a master that cannot reach the metadata leader is forgotten. It may be the witness
// of the metadata leader's own group, and that role may go to the other end of the cut link. Only
// then does FORGET outlast its answer: the vote stays until the witness has moved once more.
func TestForgetBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s, leader := simtest.ShardWithoutMetaLeader(t, c), sim.MetaLeader(c)
		cutFromMetaLeader(c, s.Master)
		defer c.Net.HealAll()
		group, id := sim.GroupOf(c, leader), c.Node(s.Replica).Self()
		err := c.Call(leader, "CLUSTER", "FORGET", string(id)).Err
		if err != nil && c.WitnessOf(leader, group) != s.Master {
			t.Fatal(err)
		}
		simtest.Await(t, "the replica is forgotten", func() bool {
			return c.Node(leader).Map().Node(id) == nil
		})
	})
}

// A relayed change holds on its node when it is answered. Without a node that can relay it, the
// client is told that it has not run.
func TestUsersChangeBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		cut := (leader + 1) % 3
		cutFromMetaLeader(c, cut)
		defer c.Net.HealAll()
		simtest.Do(t, c, leader, "ACL", "SETUSER", "bob") // the other one's map is stale now
		simtest.Do(t, c, cut, "ACL", "SETUSER", "alice", "on", ">secret")
		simtest.Do(t, c, cut, "AUTH", "alice", "secret")
		c.Isolate(cut)
		simtest.Refused(t, c, cut, "was not run", "ACL", "DELUSER", "alice")
	})
}

// The only nodes that can relay have joined after the link was cut.
func TestNewNodeRelays(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		other, cut := (leader+1)%3, (leader+2)%3
		cutFromMetaLeader(c, cut)
		defer c.Net.HealAll()
		if err := c.AddSpares(2); err != nil {
			t.Fatal(err)
		}
		simtest.Meet(t, c, 3, leader)
		simtest.Meet(t, c, 4, leader)
		simtest.Await(t, "the new nodes vote, and are known", func() bool {
			return len(c.Node(leader).MetaVoters()) == 5 && len(c.Node(cut).Map().Nodes()) == 5
		})
		c.Kill(other)
		simtest.Do(t, c, cut, "CLUSTER", "BUMPEPOCH")
	})
}

// The metadata leader does not hear a voter, and a learner is at hand. Later the third voter dies.
func TestVoterBehindACutLinkIsReplaced(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		leader, voters := sim.MetaLeader(c), slices.DeleteFunc(c.MetaVoters(), c.LeadsMeta)
		c.Net.CutBoth(c.Name(leader), c.Name(voters[0]))
		defer c.Net.HealAll()
		time.Sleep(time.Minute) // well beyond slotmap.LastingSilence
		c.Kill(voters[1])
		simtest.Do(t, c, leader, "ACL", "SETUSER", "after")
	})
}

// The metadata leader's zone loses its links to one of the two others, and later fails altogether.
func TestZoneFailsAfterACutLink(t *testing.T) {
	simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		hosts := append([]int{leader}, c.AllBut(leader)...)
		for i, zone := range []string{"a", "a", "b", "c", "c"} {
			simtest.Do(t, c, hosts[i], "CONFIG", "SET", "availability-zone", zone)
		}
		time.Sleep(5 * time.Second) // the map has the zones
		c.Net.Partition(c.Names(hosts[:2]), c.Names(hosts[3:]))
		time.Sleep(time.Minute) // well beyond slotmap.LastingSilence
		c.Kill(hosts[:2]...)
		c.Net.HealAll()
		simtest.Sees(t, c, hosts[2], "after", hosts[2:]...)
	})
}

// The same with more nodes than the leader asks to ping a silent one. Only the node with the
// highest id reaches both sides.
func TestLargeZoneFailsAfterACutLink(t *testing.T) {
	simtest.Simulate(t, 7, 7, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		hosts := append([]int{leader}, c.AllBut(leader)...)
		slices.SortFunc(hosts[1:], func(x, y int) int {
			return cmp.Compare(c.Node(x).Self(), c.Node(y).Self())
		})
		for i, zone := range "aaaabbc" {
			simtest.Do(t, c, hosts[i], "CONFIG", "SET", "availability-zone", string(zone))
		}
		simtest.Await(t, "zone a has two votes of five", func() bool {
			voters := c.MetaVoters()
			return len(voters) == 5 &&
				!slices.ContainsFunc(hosts[4:], func(h int) bool {
					return !slices.Contains(voters, h)
				})
		})
		c.Net.Partition(c.Names(hosts[:4]), c.Names(hosts[4:6]))
		if sim.Until(5*time.Second, func() bool {
			return c.Node(leader).Map().Node(c.Node(hosts[4]).Self()).Failed
		}) {
			t.Error("a node that zone c reaches is marked as failed")
		}
		c.Kill(hosts[:4]...)
		c.Net.HealAll()
		simtest.Sees(t, c, hosts[4], "after", hosts[4:]...)
	})
}

// Three of five nodes die together, the master among them. Nobody can mark it as failed.
func TestNoRedirectionToADeadMaster(t *testing.T) {
	simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
		c.Kill(0, 1, 2)
		time.Sleep(10 * time.Second) // the other two have compared their maps
		simtest.Refused(t, c, 4, "CLUSTERDOWN", "INCR", "b")
	})
}

// RESET reaches the metadata leader through another node.
func TestResetBehindACutLink(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		cutFromMetaLeader(c, s.Replica)
		defer c.Net.HealAll()
		simtest.Do(t, c, s.Replica, "CLUSTER", "RESET")
		simtest.Together(t, c, 5, c.AllBut(s.Replica)...)
	})
}

// A replica and its witness do not reach each other. Both say so, for as long as it lasts.
func TestCutLinkToTheWitnessIsShown(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		shows := func(h int) string { return c.Info(h, "raft_unreachable", "INFO", "raft") }
		c.Net.CutBoth(c.Name(s.Replica), c.Name(s.Witness))
		defer c.Net.HealAll()
		if !sim.Until(time.Minute, func() bool {
			return shows(s.Replica) == string(c.Node(s.Witness).Self()) &&
				shows(s.Witness) == string(c.Node(s.Replica).Self())
		}) {
			t.Fatalf("the replica shows %q, the witness %q", shows(s.Replica), shows(s.Witness))
		}
		for h := range c.Hosts {
			if h != s.Replica && h != s.Witness && shows(h) != "" {
				t.Errorf("host %d shows %s", h, shows(h))
			}
		}
		want := c.Addr(s.Witness) + " witness vote=yes reachable=no"
		if got := simtest.Do(t, c, s.Replica, "CLUSTER", "GROUPS"); !strings.Contains(got, want) {
			t.Errorf("CLUSTER GROUPS: %s", got)
		}
		c.Net.HealAll()
		simtest.Await(t, "the alarm ends", func() bool {
			return shows(s.Replica)+shows(s.Witness) == ""
		})
	})
}
