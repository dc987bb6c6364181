package recovery

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// In a cluster of four hosts and three masters these are the master that has a replica, that
// replica, and a master that has none.
const (
	pairedMaster = 0
	itsReplica   = 3
	loneMaster   = 1
)

// isCopy is in the error with which a copy ends.
const isCopy = "files are a copy"

// twoCounts is long enough for a node that writes to raise its count, and its peers to save that.
const twoCounts = 25 * time.Second

// addCopy adds a host with these files. It is no part of the cluster, and does not run yet.
func addCopy(c *sim.Cluster, files *memstore.Memory) int {
	i := len(c.Hosts)
	c.AddHost(i, c.Hosts[0].Args)
	c.Hosts[i].Spare, c.Hosts[i].Disk = true, files
	c.Hosts[i].Lost.Store(true)
	return i
}

// writeOn sets a key of a host's group, and returns it.
func writeOn(t *testing.T, c *sim.Cluster, host int, value string) string {
	t.Helper()
	key := sim.KeyOf(c.FirstSlot(host))
	simtest.Await(t, "a write", func() bool {
		return c.Call(c.MasterSoon(key), "SET", key, value).Err == nil
	})
	return key
}

// runOn fails the test if the node of one of the hosts has ended.
func runOn(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	for _, h := range hosts {
		if err := c.Node(h).Err(); err != nil {
			t.Fatalf("the node of host %d has ended: %v", h, err)
		}
	}
}

// A node's files are put back from a backup of the stopped node, or a snapshot of the running one.
// The node does not start on them, even with no peer in reach, and does on its newest files.
func TestOldCopyIsRefused(t *testing.T) {
	for _, how := range []struct {
		host int
		hot  bool
	}{{loneMaster, false}, {loneMaster, true}, {itsReplica, false}, {pairedMaster, true}} {
		t.Run(fmt.Sprintf("%+v", how), func(t *testing.T) {
			simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
				writeOn(t, c, how.host, "old")
				if !how.hot {
					c.Stop(how.host)
				}
				old := c.Hosts[how.host].Disk.Copy()
				if !how.hot {
					simtest.Restart(t, c, how.host)
				}
				key := writeOn(t, c, how.host, "new")
				time.Sleep(twoCounts)
				c.KillAll() // the peers have their records from their files
				newest := c.Hosts[how.host].Disk
				c.Hosts[how.host].Disk = old
				simtest.Restart(t, c, c.AllBut(how.host)...)
				simtest.Exits(t, c, how.host, isCopy)
				c.Isolate(how.host)
				simtest.Exits(t, c, how.host, isCopy)

				c.Net.HealAll()
				c.Hosts[how.host].Disk = newest
				simtest.Return(t, c, how.host)
				simtest.Settled(t, c)
				simtest.AwaitOnAnyHost(t, c, key, "new")
			})
		})
	}
}

// An old copy of a master without replicas starts before its network does. It could lead alone.
func TestCopyServesNothingBeforeAHandshake(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		key := writeOn(t, c, loneMaster, "old")
		copied := addCopy(c, c.Hosts[loneMaster].Disk.Copy())
		writeOn(t, c, loneMaster, "new")
		c.Stop(loneMaster)
		c.Isolate(copied)
		simtest.Restart(t, c, copied)
		if sim.Until(20*time.Second, func() bool {
			return c.Call(copied, "GET", key).Err == nil || c.Call(copied, "DEL", key).Err == nil
		}) {
			t.Error("the copy serves its keys")
		}
		if !c.PendingHas(copied, "reached no peer") {
			t.Error("the copy does not say what it waits for")
		}
		c.Net.HealAll()
		simtest.Exits(t, c, copied, isCopy)
		simtest.Restart(t, c, loneMaster)
		simtest.AwaitOnAnyHost(t, c, key, "new")
	}, "--cluster-require-full-coverage", "no")
}

// Somebody copies a node's files, or just its config file, to make another node. The copy lacks
// nothing that a peer has seen, but the original still answers.
func TestCloneBesideItsOriginal(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		for _, host := range []int{pairedMaster, itsReplica, loneMaster} {
			for _, whole := range []bool{true, false} {
				name := c.Node(host).ServerID()
				clone := &sim.Host{Name: "10.255.0.1", Disk: c.Hosts[host].Disk.Copy()}
				if !whole {
					c.WipeHost(clone, false)
				}
				err := c.StartOn(clone, host)
				if err == nil {
					clone.Node.Kill()
				}
				if err == nil || !strings.Contains(err.Error(), "another process") {
					t.Errorf("whole %t: the start of a clone of host %d: %v", whole, host, err)
				}
				n := c.Node(2).Map().ByServerID(name)
				if n == nil || n.Host != c.IP(host) {
					t.Errorf("whole %t: the clone has taken the place of host %d", whole, host)
				}
			}
		}
		runOn(t, c, 0, 1, 2, 3)
		check()
	})
}

// A peer that was down accepts an old copy, which the others refuse. That must not make it refuse
// the original.
func TestPeerThatKnowsNoBetter(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		const stale = 2
		c.Stop(stale)
		c.Stop(loneMaster)
		copied := addCopy(c, c.Hosts[loneMaster].Disk.Copy())
		simtest.Restart(t, c, loneMaster)
		c.Stop(loneMaster)
		simtest.Restart(t, c, stale)
		simtest.Exits(t, c, copied, isCopy)
		simtest.Restart(t, c, loneMaster)
		simtest.Settled(t, c)
		runOn(t, c, 0, 1, 2, 3)
	})
}

// A master and its replica are both put back from old snapshots. They accept each other, and are a
// majority of their group, but end when they reach a third node.
func TestCopiesOfSeveralNodes(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		pair := []int{pairedMaster, itsReplica}
		writeOn(t, c, pairedMaster, "old")
		var old, newest []*memstore.Memory
		for _, h := range pair {
			old, newest = append(old, c.Hosts[h].Disk.Copy()), append(newest, c.Hosts[h].Disk)
		}
		key := writeOn(t, c, pairedMaster, "new")
		time.Sleep(twoCounts)
		c.Kill(pair...)
		for i, h := range pair {
			c.Hosts[h].Disk = old[i]
			for _, other := range c.AllBut(pair...) {
				c.Net.CutBoth(c.Name(h), c.Name(other))
			}
		}
		simtest.Restart(t, c, pair...)
		time.Sleep(twoCounts) // their counts pass those of the originals
		c.Net.HealAll()
		for i, h := range pair {
			simtest.Exits(t, c, h, isCopy)
			c.Hosts[h].Disk = newest[i]
		}
		runOn(t, c, c.AllBut(pair...)...)
		simtest.Return(t, c, pair...)
		simtest.Settled(t, c)
		simtest.AwaitOnAnyHost(t, c, key, "new")
	})
}

// A node has lost its disk and rejoined elsewhere. Then its former machine starts again.
func TestReplacedMachineEnds(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		c.Kill(itsReplica)
		former := addCopy(c, c.Hosts[itsReplica].Disk)
		c.Wipe(itsReplica, false)
		simtest.Restart(t, c, itsReplica)
		simtest.Settled(t, c)
		simtest.Exits(t, c, former, isCopy)
		runOn(t, c, 0, 1, 2, 3)
	})
}

// The files of the nodes were copied while each was alone, as in the image of a machine. MEET
// refuses such a copy, of the founder or of a node that has joined, until it is a new node.
func TestCopyFromBeforeTheCluster(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTS", "0") // so the others join host 0
		copies := []int{addCopy(c, c.Hosts[0].Disk.Copy()), addCopy(c, c.Hosts[1].Disk.Copy())}
		simtest.Meet(t, c, 1, 0)
		simtest.Meet(t, c, 2, 0)
		simtest.Together(t, c, 3, 0, 1, 2)
		for original, copied := range copies {
			simtest.Restart(t, c, copied)
			for _, pair := range [][2]int{{copied, original}, {copied, 2}, {2, copied}} {
				simtest.Refused(t, c, pair[0], "copied", "CLUSTER", "MEET", c.IP(pair[1]), "7000")
			}
			c.Stop(original)
			simtest.Refused(t, c, 2, "copied", "CLUSTER", "MEET", c.IP(copied), "7000")
			simtest.Restart(t, c, original)
		}
		simtest.Do(t, c, copies[1], "CLUSTER", "RESET", "HARD")
		simtest.Meet(t, c, copies[1], 2)
		simtest.Together(t, c, 4, 0, 1, 2, copies[1])
	})
}

// No tolerated fault makes a node look like a copy.
func TestRestartsAreNoCopies(t *testing.T) {
	all := []int{0, 1, 2, 3}
	for name, restart := range map[string]func(t *testing.T, c *sim.Cluster){
		"all lose power": func(t *testing.T, c *sim.Cluster) {
			c.PowerCut()
			simtest.Restart(t, c, all...)
		},
		"all stop": func(t *testing.T, c *sim.Cluster) {
			for _, h := range all {
				c.Stop(h)
			}
			simtest.Restart(t, c, all...)
		},
		"a new address": func(t *testing.T, c *sim.Cluster) {
			c.SilenceDeadHosts()
			simtest.MoveAll(t, c, pairedMaster)
		},
		"an empty disk": func(t *testing.T, c *sim.Cluster) { simtest.Rejoin(t, c, itsReplica) },
		"a crash loop that a peer misses": func(t *testing.T, c *sim.Cluster) {
			c.Net.CutBoth(c.Name(itsReplica), c.Name(2))
			for range 70 { // more runs than a node remembers
				c.CutPower(itsReplica)
				simtest.Restart(t, c, itsReplica)
			}
		},
		"a full disk": func(t *testing.T, c *sim.Cluster) {
			c.Hosts[itsReplica].Full.Store(true)
			for range 2 {
				c.CutPower(itsReplica)
				simtest.Restart(t, c, itsReplica)
				time.Sleep(time.Second)
			}
			c.Hosts[itsReplica].Full.Store(false)
		},
		"stamps cannot be written": func(t *testing.T, c *sim.Cluster) {
			c.Hosts[itsReplica].Disk.SetFault(func(_, name string) error {
				if name == "stamps" {
					return syscall.ENOSPC
				}
				return nil
			})
			for range 2 {
				c.Stop(itsReplica)
				simtest.Restart(t, c, itsReplica)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
				check := simtest.Watch(t, c)
				restart(t, c)
				check()
				runOn(t, c, all...)
			})
		})
	}
}

// withoutStamps returns a copy of a node's files from which an operator has removed the stamps.
func withoutStamps(t *testing.T, files *memstore.Memory) *memstore.Memory {
	t.Helper()
	files = files.Copy()
	if !files.RemoveFile("stamps") {
		t.Fatal("there is no such file")
	}
	return files
}

// A whole cluster is restored from snapshots that were taken one after the other.
func TestRestoreOfAWholeCluster(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		key := writeOn(t, c, pairedMaster, "saved")
		time.Sleep(time.Second) // all voters have it
		var snapshots []*memstore.Memory
		for _, h := range c.Hosts {
			snapshots = append(snapshots, h.Disk.Copy())
			c.Stop(loneMaster)
			simtest.Restart(t, c, loneMaster)
			time.Sleep(twoCounts)
		}
		writeOn(t, c, pairedMaster, "later")

		c.KillAll()
		for h, files := range snapshots {
			c.Hosts[h].Disk = files.Copy()
		}
		simtest.Restart(t, c, itsReplica)
		simtest.Exits(t, c, loneMaster, isCopy)

		c.KillAll()
		for h, files := range snapshots {
			c.Hosts[h].Disk = withoutStamps(t, files)
		}
		simtest.Return(t, c, c.AllBut()...)
		simtest.Settled(t, c)
		simtest.AwaitOnAnyHost(t, c, key, "saved")
		runOn(t, c, c.AllBut()...)
	})
}

func TestIdleNodesWriteNoStamps(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		writeOn(t, c, pairedMaster, "v")
		time.Sleep(time.Minute)
		var writes atomic.Int32
		for _, h := range c.Hosts {
			h.Disk.SetFault(func(_, name string) error {
				if name == "stamps" {
					writes.Add(1)
				}
				return nil
			})
		}
		if time.Sleep(2 * time.Minute); writes.Load() > 0 {
			t.Errorf("%d writes", writes.Load())
		}
		writeOn(t, c, pairedMaster, "w")
		if time.Sleep(twoCounts); writes.Load() == 0 {
			t.Error("no count has risen after a write")
		}
	})
}
