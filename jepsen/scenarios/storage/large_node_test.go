package storage

import (
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What large nodes meet, scaled down. The sleeps here set the pace of the writes.

// slowSnapshots lets a host take so long for each snapshot of a data group, and counts them.
func slowSnapshots(c *sim.Cluster, host int, d time.Duration) (count *atomic.Int64, end func()) {
	count, over := new(atomic.Int64), make(chan struct{})
	c.Hosts[host].Disk.SetFault(func(what, name string) error {
		if what == "snapshot" && strings.HasPrefix(name, "group-") {
			count.Add(1)
			select {
			case <-time.After(d):
			case <-over:
			}
		}
		return nil
	})
	return count, func() { close(over) }
}

// The witness gets rid of its log also if the master's snapshots take minutes.
func TestWitnessWaitsForASnapshotOfMinutes(t *testing.T) {
	const takes = 4 * time.Minute
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 2
		group := c.Node(master).Map().GroupOf(c.Node(master).Self()).ID
		witness := c.Node(c.WitnessOf(master, group))
		c.Kill(replica)
		_, end := slowSnapshots(c, master, takes)
		defer end()
		value, before := strings.Repeat("x", 4<<10), witness.WitnessLog(group)
		for began := time.Now(); time.Since(began) < time.Hour; {
			time.Sleep(time.Second)
			simtest.Do(t, c, master, "SET", "{b}k", value)
			now := witness.WitnessLog(group)
			if now+100<<10 < before {
				t.Log("exchanged after", time.Since(began))
				return
			}
			before = now
		}
		t.Errorf("after an hour the witness keeps %d KB of log for 4 KB of data", before>>10)
	}, "--raft-snapshot-entries", "50")
}

// A replica catches up although more than the data's size is written while it gets the snapshot.
// 5 MB stand for 50 GB, 12 s for 20 minutes, and so 10 KB/s for 1 MB/s.
func TestReplicaCatchesUpUnderOverwrites(t *testing.T) {
	const rate = 50
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 2
		c.Kill(replica)
		value := strings.Repeat("x", 10_000)
		for i := range 500 {
			simtest.Do(t, c, master, "SET", fmt.Sprint("{b}", i), value)
		}
		simtest.Do(t, c, master, "SAVE")
		_, end := slowSnapshots(c, master, 12*time.Second)
		defer end()
		write := func() {
			for range rate {
				simtest.Do(t, c, master, "SET", "{b}0", value)
				time.Sleep(time.Second / time.Duration(rate))
			}
		}
		for range 30 {
			write()
		}
		got, end := slowSnapshots(c, replica, 12*time.Second)
		defer end()
		simtest.Restart(t, c, replica)
		applied := func(h int) int {
			n, _ := strconv.Atoi(c.Info(h, "raft_applied_index", "INFO", "raft"))
			return n
		}
		for i := range 300 {
			if write(); applied(replica)+5 > applied(master) {
				t.Log("caught up after", i, "s at", applied(replica))
				return
			}
		}
		t.Errorf("%d of %d entries after %d snapshots", applied(replica), applied(master),
			got.Load())
	}, "--raft-snapshot-entries", "50", "--raft-trailing-entries", "16")
}

// moveUnder moves the slot of {b} to host 1 while write is called again and again.
func moveUnder(t *testing.T, c *sim.Cluster, limit time.Duration, write func(i int)) {
	simtest.Do(t, c, 1, "CLUSTER", "MIGRATION", "IMPORT", "3300", "3300")
	var closed time.Duration
	began, i := time.Now(), 0
	for ; simtest.LatestMigration(c, 1, nil).Phase.Active() && time.Since(began) < limit; i++ {
		at := time.Now()
		if write(i); time.Since(at) > 500*time.Millisecond {
			closed += time.Since(at)
		}
	}
	g := simtest.LatestMigration(c, 1, nil)
	t.Logf("%s %q after %v, %d writes, %d returns; clients waited %v", g.Phase, g.Why,
		time.Since(began), i, g.Returns, closed)
	// Any hand-over takes several writes of the slow disks.
	if g.Phase != slotmap.MigrationDone || g.Returns > 0 || closed > 3*time.Second {
		t.Error("the slot has not moved smoothly")
	}
}

// Both masters have equal disks. Clients overwrite strings of 10 KB, in half-full entries.
func TestMigrationUnderOverwrites(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		const keys, batch = 6000, 50
		value := strings.Repeat("x", 10_000)
		write := func(i int) {
			words := []string{"MSET"}
			for j := range batch {
				words = append(words, fmt.Sprint("{b}", (i*batch+j)%keys), value)
			}
			if c.Call(0, words...).Err != nil {
				time.Sleep(501 * time.Millisecond) // counts as waiting
			}
		}
		for i := range keys / batch {
			write(i)
		}
		c.SlowDisk(0, 200*time.Millisecond)
		c.SlowDisk(1, 200*time.Millisecond)
		moveUnder(t, c, 15*time.Minute, write)
	}, "--raft-snapshot-entries", "100", "--raft-trailing-entries", "16")
}
