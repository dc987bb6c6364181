package backup

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/shardgroup/backup"
)

// promisedPause is how long a backup may delay a write.
const promisedPause = 100 * time.Millisecond

// Any node makes a backup that is one moment, over uneven links and disks.
func TestOneMoment(t *testing.T) {
	for _, sync := range []string{"always", "no"} {
		t.Run(sync, func(t *testing.T) {
			simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
				simtest.Slow(c, rand.New(rand.NewPCG(1, 2)))
				w := startWriter(c)
				defer w.stop()
				for i := range 18 {
					time.Sleep(50 * time.Millisecond)
					if b := w.mustBackUp(t, c, i%6); b.Paused <= 0 || b.Paused > backup.DefaultPause {
						t.Errorf("writes are said to have been paused for %v", b.Paused)
					}
				}
				if wait := w.longestWait(); wait >= promisedPause {
					t.Errorf("the writer waited for %v", wait)
				}
			}, "--appendfsync", sync)
		})
	}
}

// Backups follow each other while half of all slots go to and fro. None has a staged key, or one
// that the source has yet to delete.
func TestWhileSlotsMove(t *testing.T) {
	simtest.WithDelays(t, func(t *testing.T, c *sim.Cluster, _ func(int) string) {
		w := startWriter(c)
		defer w.stop()
		during := 0
		for round := range 6 {
			before := simtest.Migrate(t, c)
			time.Sleep(time.Duration(round) * 7 * time.Millisecond)
			for over := false; !over; during++ {
				g := simtest.LatestMigration(c, 0, before)
				over = g.ID != "" && !g.Phase.Active()
				w.mustBackUp(t, c, during%4)
			}
			simtest.Settled(t, c)
		}
		if during <= 6 {
			t.Errorf("no backup began during a migration")
		}
	})
}

// Masters die, are cut off or hand over, at all steps of a backup. It is whole or it fails.
func TestWhileMastersChange(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		w := startWriter(c)
		defer w.stop()
		whole := 0
		for round := range 15 {
			master, coordinator := c.Master(0), c.Master(sim.SlotCount-1)
			replica := replicaOf(c, master)
			var fault sync.WaitGroup
			fault.Go(func() {
				time.Sleep(time.Duration(round) * time.Millisecond)
				switch round % 3 {
				case 0:
					c.Kill(master)
				case 1:
					c.Isolate(master)
				case 2:
					c.Call(replica, "CLUSTER", "FAILOVER")
				}
			})
			if _, err := w.backUp(t, c, coordinator); err == nil {
				whole++
			} else if !strings.Contains(err.Error(), c.Addr(master)) {
				t.Errorf("round %d: the error does not name the lost master: %v", round, err)
			}
			fault.Wait()
			w.mustBackUp(t, c, coordinator) // it waits for the next master
			c.Net.HealAll()
			if round%3 == 0 {
				simtest.Restart(t, c, master)
			}
			simtest.Settled(t, c)
			simtest.DelayLinks(c)
		}
		if whole < 5 {
			t.Errorf("only %d backups have outlasted their fault", whole)
		}
	})
}

// replicaOf returns another host of a master's group that does not lead the metadata group.
func replicaOf(c *sim.Cluster, master int) int {
	others := c.AllBut(master)
	return others[slices.IndexFunc(others, func(h int) bool {
		return sim.GroupOf(c, h) == sim.GroupOf(c, master) && !c.LeadsMeta(h)
	})]
}

// A master is deposed while its freeze is on the way, and its successor takes writes. The old one
// still thinks that it leads, and has applied nothing since: only the proof tells.
func TestDeposedMaster(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		old := replicaOf(c, c.Master(0))
		simtest.LeadWithLongTimeout(t, c, old)
		coordinator := c.Master(sim.SlotCount - 1)
		// Otherwise the coordinator's own group would go on, and fail the attempt first.
		simtest.Do(t, c, coordinator, "CLUSTER", "DELSLOTSRANGE", "8192", "16383")
		key := sim.KeyOf(0)
		mustBegin(t, c, coordinator).conn.Close() // the bus has its connections from here on
		c.Net.Delay(c.Name(old), c.Name(coordinator), 1800*time.Millisecond)
		var b *begun
		var err error
		var making sync.WaitGroup
		making.Go(func() { b, err = begin(c, coordinator) })
		time.Sleep(100 * time.Millisecond) // it has answered the probe
		for _, h := range c.AllBut(old, coordinator) {
			c.Net.CutBoth(c.Name(old), c.Name(h))
		}
		began := time.Now()
		simtest.Await(t, "a write at the next master", func() bool {
			return slices.ContainsFunc(c.AllBut(old), func(h int) bool {
				return c.Call(h, "SET", key, "v").Err == nil
			})
		})
		if took := time.Since(began); took > 3*time.Second {
			t.Fatalf("the write came after %v, which is not before the moment", took)
		}
		if making.Wait(); err != nil {
			t.Fatal(err)
		}
		defer b.conn.Close()
		c.Net.HealAll()
		simtest.DelayLinks(c)
		if keys, err := b.keys(t); err != nil || len(keys) != 1 {
			t.Errorf("the backup has %v (%v), and not the write before its moment", keys, err)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The call to one master is so late that the other has gone on. That is never taken for a moment,
// and costs the writer little. With a longer pause, or without writes, the backup succeeds.
func TestLateMaster(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		coordinator := replicaOf(c, c.Master(0))
		c.Net.Delay(c.Name(coordinator), c.Name(c.Master(sim.SlotCount-1)), 200*time.Millisecond)
		w := startWriter(c)
		defer w.stop()
		w.longestWait()
		if _, err := w.backUp(t, c, coordinator); err == nil ||
			!strings.Contains(err.Error(), "longest pause") {
			t.Errorf("the error is %v", err)
		}
		if wait := w.longestWait(); wait >= promisedPause {
			t.Errorf("the writer waited for %v", wait)
		}
		w.mustBackUp(t, c, coordinator, "1000")
		w.stop()
		w.mustBackUp(t, c, coordinator)
	})
}

// The coordinator dies at each step. The masters go on by themselves, and reads never wait.
func TestCoordinatorDies(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		w := startWriter(c)
		defer w.stop()
		var longest time.Duration
		for after, answered := time.Duration(0), false; !answered; after += 10 * time.Millisecond {
			master := c.Master(0)
			coordinator := replicaOf(c, master)
			c.MoveAway(10*time.Millisecond, coordinator)
			// The freezes of the dead coordinators may fill a master's limit until their leases end.
			var err error
			sim.Until(time.Minute, func() bool {
				_, err = w.backUp(t, c, coordinator)
				return err == nil || !strings.Contains(err.Error(), "other backups")
			})
			if err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
			w.longestWait()
			var making sync.WaitGroup
			making.Go(func() {
				if b, err := begin(c, coordinator); err == nil {
					answered = true
					b.conn.Close()
				}
			})
			time.Sleep(after)
			c.Kill(coordinator)
			began := time.Now()
			if simtest.Do(t, c, master, "GET", sim.KeyOf(0)); time.Since(began) > 30*time.Millisecond {
				t.Errorf("a read waited for %v", time.Since(began))
			}
			making.Wait()
			time.Sleep(300 * time.Millisecond)
			longest = max(longest, w.longestWait())
			simtest.Start(t, c, coordinator)
		}
		if longest < backup.DefaultPause/2 || longest >= promisedPause {
			t.Errorf("the writer's longest wait was %v", longest)
		}
	})
}

// Backups that begin together at different nodes all succeed, and their pauses do not add up.
func TestBackupsAtOnce(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Slow(c, rand.New(rand.NewPCG(3, 4)))
		w := startWriter(c)
		defer w.stop()
		var all sync.WaitGroup
		for host := range 3 {
			all.Go(func() {
				for range 4 {
					if _, err := w.backUp(t, c, host); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		if wait := w.longestWait(); wait >= promisedPause {
			t.Errorf("the writer waited for %v", wait)
		}
	})
}
