package storage

import (
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/slotmap"
)

// All disks are full when cluster-node-timeout is changed, for which the members of all groups are
// restarted. They wait for space, and the nodes run on.
func TestNewTimeoutOnFullDisks(t *testing.T) {
	for _, prefix := range []string{"group-", "meta-"} {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 2, "SET", "a", "1") // slot 15495
			for h := range 3 {
				c.Fill(h, prefix, "open")
				simtest.Do(t, c, h, "CONFIG", "SET", "cluster-node-timeout", "1500")
			}
			time.Sleep(30 * time.Second)
			for h := range 3 {
				simtest.RunsOn(t, c, h)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			if got := simtest.Do(t, c, 2, "GET", "a"); got != "1" {
				t.Errorf("the key is %q", got)
			}
		})
	}
}

// A node whose disk is full is forgotten, or told to join a cluster, or reset: it does not end.
func TestNodesWithFullDisksComeAndGo(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const h = 3
		c.Fill(h, "", "config")
		simtest.Refused(t, c, h, "config file", "CLUSTER", "RESET")
		c.Fill(h, "", "file")
		simtest.Refused(t, c, h, "identity", "CLUSTER", "RESET")
		c.Fill(h, "", "config")
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(c.Node(h).Self()))
		time.Sleep(10 * time.Second)
		simtest.RunsOn(t, c, h)
		simtest.Together(t, c, 1, h)
		c.Fill(h, "meta-", "group")
		simtest.Meet(t, c, h, 0)
		time.Sleep(10 * time.Second)
		simtest.RunsOn(t, c, h)
		simtest.Together(t, c, 4, 0, 1, 2, h)
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
	})
}

// A node with keys joins a cluster, and has no space for a config file with that cluster's map. It
// serves its keys, takes no other slots, and finishes the join when there is space.
func TestJoinWaitsForSpace(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const h = 2
		simtest.Do(t, c, 0, "CLUSTER", "MEET", c.IP(1), "7000")
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTS", "0")
		simtest.Do(t, c, h, "CLUSTER", "ADDSLOTS", "15495")
		simtest.Do(t, c, h, "SET", "a", "1")
		contact, id := c.Node(0), c.Node(h).Self()
		c.Hosts[h].Disk.SetFault(func(what, _ string) error {
			if what == "config" && contact.Map().Node(id) != nil {
				return syscall.ENOSPC
			}
			return nil
		})
		simtest.Meet(t, c, h, 0)
		time.Sleep(30 * time.Second)
		if err := c.Node(h).Err(); err != nil {
			t.Fatalf("the node has ended: %v", err)
		}
		simtest.Do(t, c, h, "INCR", "a")
		simtest.Refused(t, c, h, "is joining", "CLUSTER", "ADDSLOTS", "0")
		simtest.RunsOn(t, c, h)
		simtest.Together(t, c, 3, 0, 1, h)
		simtest.Settled(t, c)
		if got := simtest.Do(t, c, h, "GET", "a"); got != "2" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// startWipedAndCutOff starts a host without its data. It cannot rejoin until the network is healed.
func startWipedAndCutOff(t *testing.T, c *sim.Cluster, h int, forgotten bool) {
	t.Helper()
	id := c.Node(h).Self()
	c.Kill(h)
	c.Wipe(h, false)
	if forgotten {
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(id))
	}
	c.Isolate(h)
	if err := c.Start(h); err != nil {
		t.Fatal(err)
	}
}

// A node has lost its data, and its disk runs full before the cluster answers: that it is taken
// back, or that it was forgotten. It waits for space, and goes on then.
func TestRejoinWaitsForSpace(t *testing.T) {
	for _, tc := range []struct {
		full      string
		forgotten bool
	}{{"config", false}, {"config", true}, {"file", true}, {"group", true}} {
		simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
			const h = 3
			startWipedAndCutOff(t, c, h, tc.forgotten)
			c.Fill(h, "", tc.full)
			c.Net.HealAll()
			time.Sleep(20 * time.Second)
			simtest.RunsOn(t, c, h)
			if tc.forgotten {
				simtest.Together(t, c, 1, h)
				simtest.Meet(t, c, h, 0)
			}
			simtest.Together(t, c, 4, 0, 1, 2, h)
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		})
	}
}

// The disk runs full in the middle of a RESET. The answer says so, and the reset is finished later.
func TestResetWaitsForSpace(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const h = 3
		id := c.Node(h).Self()
		var probed atomic.Bool // RESET writes both files once before it begins
		c.Hosts[h].Disk.SetFault(func(what, _ string) error {
			if what == "file" && probed.Swap(true) || what == "config" && probed.Load() {
				return syscall.ENOSPC
			}
			return nil
		})
		simtest.Refused(t, c, h, "the reset has begun", "CLUSTER", "RESET", "HARD")
		time.Sleep(10 * time.Second) // it tries again in vain
		simtest.RunsOn(t, c, h)
		if !sim.Until(time.Minute, func() bool { return c.Node(h).Self() != id }) {
			t.Fatal("the node keeps its id")
		}
		simtest.Together(t, c, 1, h)
		if names := c.Hosts[h].Disk.SetAsideNames(); len(names) > 0 {
			t.Errorf("%q fill the disk, though their leaders have confirmed the removal", names)
		}
	})
}

// The disk of an idle master runs full. INFO says so, and the master hands over some three seconds
// after it has refused a write, whenever it had last looked at its disk.
func TestIdleMasterWithAFullDisk(t *testing.T) {
	for _, idle := range []time.Duration{10 * time.Second, 13 * time.Second, 16 * time.Second} {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			status := func() string {
				return c.Info(0, "aof_last_write_status", "INFO", "persistence")
			}
			time.Sleep(idle)
			c.Hosts[0].Full.Store(true)
			simtest.Refused(t, c, 0, "MISCONF", "SET", "a", "1")
			follows := func() bool { return c.Info(0, "raft_state", "INFO", "raft") != "leader" }
			if !sim.Until(5*time.Second, follows) {
				t.Errorf("idle for %v: the master has not handed over", idle)
			}
			if got := status(); got != "err" {
				t.Errorf("aof_last_write_status is %q", got)
			}
			c.Hosts[0].Full.Store(false)
			if got := status(); got != "ok" {
				t.Errorf("with room aof_last_write_status is %q", got)
			}
		})
	}
}

// All nodes but one that could have a group's witness have full disks. Wherever the witness is, it
// goes to that one, although the map changes every second, and the group can lose its master.
func TestWitnessGoesWhereThereIsRoom(t *testing.T) {
	for name, witnessDies := range map[string]bool{"it is full": false, "it dies": true} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				m := c.Node(0).Map()
				group, roomy := m.GroupOf(c.Node(0).Self()), slotmap.NodeID("")
				for _, n := range m.Nodes() {
					switch h := c.HostOf(n.ID); {
					case n.Group == group.ID:
					case roomy == "" && n.ID != group.Witness &&
						n.ID != metaraft.OtherWitness(m, group):
						roomy = n.ID
					default:
						c.Hosts[h].Full.Store(true)
						c.Fill(h, "witness-", "group", "open")
					}
				}
				if witnessDies {
					c.Kill(c.HostOf(group.Witness))
				}
				if !sim.Until(time.Minute, func() bool {
					c.Call(0, "ACL", "SETUSER", "busy", "reset",
						">"+time.Now().Format(time.RFC3339))
					return c.Node(0).Map().Group(group.ID).Witness == roomy &&
						c.Node(0).Unsettled() == ""
				}) {
					t.Fatalf("the witness is not where there is room: %s", c.Node(0).Unsettled())
				}
				c.Kill(0)
				if !sim.Until(10*time.Second, func() bool {
					return c.Call(3, "SET", sim.KeyOf(0), "1").Err == nil
				}) {
					t.Error("the replica takes no writes")
				}
				for _, h := range c.Hosts {
					h.Full.Store(false)
					h.Disk.SetFault(nil)
				}
				if !sim.Until(10*time.Second, func() bool {
					return c.All(func(h int) bool {
						return !c.Node(3).Map().Node(c.Node(h).Self()).DiskFull
					})
				}) {
					t.Error("disks that have room again are shown as full")
				}
			})
		})
	}
}

// Two nodes could have a group's witness, and each has room only while it has none: the reserve
// grows with every group. The witness does not go back and forth all the time.
func TestWitnessThatFillsEachDisk(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		moves, last := 0, slotmap.NodeID("")
		for range 300 {
			witness := c.Node(0).Map().Group(sim.GroupOf(c, 0)).Witness
			if witness != last {
				moves, last = moves+1, witness
			}
			for i, h := range c.Hosts {
				h.Full.Store(c.Node(i).Self() == witness)
			}
			time.Sleep(time.Second) // one look each virtual second
		}
		if moves > 12 {
			t.Errorf("the witness has moved %d times in five minutes", moves)
		}
	})
}

// A witness dies, and only the attempt to start the next one shows that its disk is full. The dead
// one keeps its vote until another one has one, so the witness must not wait for that to move on.
func TestWitnessMovesOnFromAFullDisk(t *testing.T) {
	simtest.Simulate(t, 5, 4, func(t *testing.T, c *sim.Cluster) {
		m := c.Node(0).Map()
		group := m.GroupOf(c.Node(0).Self())
		c.Fill(c.HostOf(metaraft.OtherWitness(m, group)), "witness-", "group", "open")
		c.Kill(c.HostOf(group.Witness))
		if !sim.Until(time.Minute, func() bool {
			now := c.Node(0).Map().Group(group.ID)
			return now.Witness != group.Witness && len(now.Former) == 0
		}) {
			t.Errorf("the dead witness is not replaced: %s", c.Node(0).Unsettled())
		}
	}, "--cluster-require-full-coverage", "no")
}

// A replica's metadata log waits for the disk, with an entry or with a new term. The node still
// hears that a user is deleted, and answers a command that changes users.
func TestUsersChangeWhileTheLogWaits(t *testing.T) {
	for name, election := range map[string]bool{"entry": false, "term": true} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.UntilLevel(t, c, slotmap.NewestLevel)
				leader := sim.MetaLeader(c)
				h, by := 3+(leader+1)%3, (leader+2)%3
				simtest.Sees(t, c, by, "bob", h)
				defer c.Hang(h)()
				if election {
					c.Kill(leader)
				}
				simtest.Sees(t, c, by, "alice", by)
				simtest.Do(t, c, by, "ACL", "DELUSER", "bob")
				if !sim.Until(5*time.Second, func() bool {
					return c.Call(h, "AUTH", "bob", "x").Err != nil
				}) {
					t.Error("the deleted user still logs in")
				}
				if got := simtest.Do(t, c, h, "CLUSTER", "GROUPS"); !strings.Contains(got,
					"this node's disk") {
					t.Errorf("CLUSTER GROUPS does not name the disk:\n%s", got)
				}
				err := c.Call(h, "ACL", "SETUSER", "carol").Err
				relayed := election && err == nil && c.Node(h).Map().User("carol") != nil
				if !relayed && (err == nil || !strings.Contains(err.Error(), "metadata change")) {
					t.Errorf("ACL SETUSER: %v", err)
				}
			})
		})
	}
}

// A node has missed so much of the metadata log that it is sent a snapshot, which its disk does not
// take. It still hears of new users.
func TestUsersChangeWhileASnapshotWaits(t *testing.T) {
	for name, hangs := range map[string]bool{"full": false, "hangs": true} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				leader := sim.MetaLeader(c)
				h := (leader + 1) % 3
				c.Kill(h)
				for range 650 { // two entries each
					simtest.Do(t, c, leader, "FUNCTION", "FLUSH")
				}
				time.Sleep(5 * time.Second) // the leader takes a snapshot
				var sent atomic.Bool
				over := make(chan struct{})
				defer close(over)
				c.Hosts[h].Disk.SetFault(func(what, name string) error {
					if what != "snapshot" || !strings.HasPrefix(name, "meta") {
						return nil
					}
					if sent.Store(true); hangs {
						<-over
					}
					return syscall.ENOSPC
				})
				simtest.Restart(t, c, h)
				simtest.Await(t, "a snapshot is sent", sent.Load)
				simtest.Sees(t, c, leader, "alice", h)
			})
		})
	}
}

// The logs of a master that leads the metadata group wait for the disk, so Raft never tells it of
// its successors. It redirects clients all the same.
func TestMetadataLeaderWhoseLogWaits(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		h := sim.MetaLeader(c)
		if c.Master(0) != h {
			simtest.Do(t, c, h, "CLUSTER", "FAILOVER")
		}
		if err := c.Settle(time.Minute); err != nil || c.Master(0) != h || !c.LeadsMeta(h) {
			t.Fatalf("host %d does not lead both groups: %v", h, err)
		}
		var writes sync.WaitGroup
		defer writes.Wait()
		defer c.Hang(h)()
		for i := range 3 { // Raft stands still in the first write that it has to wait for
			writes.Go(func() { c.Call(h, "SET", "a", "1") })
			writes.Go(func() { c.Call(i, "ACL", "SETUSER", "bob") })
		}
		var err error
		if !sim.Until(20*time.Second, func() bool {
			err = c.Call(h, "GET", "b").Err
			return err != nil && strings.HasPrefix(err.Error(), "MOVED")
		}) {
			t.Errorf("the former master answers %v", err)
		}
	})
}

// A former master waits for space to store its successor's term. SAVE fails, whether it comes at
// the start of that wait or later, and works again when there is room.
func TestSaveWhileTheLogWaitsForSpace(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		status := func() string {
			return c.Info(0, "rdb_last_bgsave_status", "INFO", "persistence")
		}
		simtest.Do(t, c, 0, "SET", "a", "1")
		c.Hosts[0].Full.Store(true)
		var waits atomic.Bool
		c.Hosts[0].Disk.SetFault(func(what, name string) error {
			if what == "stable" && strings.HasPrefix(name, "group-") {
				waits.Store(true)
				sim.Until(time.Hour, func() bool { return !c.Hosts[0].Full.Load() })
			}
			return nil
		})
		simtest.Refused(t, c, 0, "MISCONF", "SET", "a", "2")
		if !sim.Until(10*time.Second, waits.Load) {
			t.Error("the master has not handed over")
		}
		for range 2 {
			simtest.Refused(t, c, 0, "no space left", "SAVE")
			if got := status(); got != "err" {
				t.Errorf("rdb_last_bgsave_status is %q", got)
			}
		}
		c.Hosts[0].Full.Store(false)
		simtest.Do(t, c, 0, "SAVE")
		if got := status(); got != "ok" {
			t.Errorf("with room rdb_last_bgsave_status is %q", got)
		}
	})
}

// The replica is dead, and the witness's disk fills with the log that it keeps for it. Writes are
// refused before they use up the witness's reserve, which reads and FORGET need.
func TestFullWitnessBesideADeadReplica(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		witness, replica := c.WitnessOf(0, sim.GroupOf(c, 0)), c.Node(3).Self()
		writes := func() bool { return c.Call(0, "SET", "b", "v").Err == nil }
		c.Kill(3)
		simtest.AwaitFailed(t, c, replica)
		c.Hosts[witness].Full.Store(true)
		if !sim.Until(30*time.Second, func() bool { return !writes() }) {
			t.Fatal("writes go on")
		}
		simtest.Refused(t, c, 0, "MISCONF", "SET", "b", "v")
		simtest.Do(t, c, 0, "GET", "b")
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(replica))
		if !sim.Until(30*time.Second, writes) {
			t.Error("writes do not come back")
		}
	})
}
