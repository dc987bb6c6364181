package failover

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A replica is away for long, and the master goes on taking writes. What the witness keeps for the
// replica does not grow without end; and it is still all that the replica needs if the master's
// disk is lost then.
func TestWitnessOfALongAbsence(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		simtest.SetKeys(t, c, 0, "b", 0, 50)
		c.Kill(3)
		large := strings.Repeat("x", 1<<20)
		for i := range 80 {
			simtest.Do(t, c, 0, "SET", "{b}large", large+strconv.Itoa(i))
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		if log := c.Node(c.WitnessOf(0, group)).WitnessLog(group); log > 50<<20 {
			t.Errorf("the witness keeps %d MB of log for 1 MB of data", log>>20)
		}
		simtest.SetKeys(t, c, 0, "b", 50, 60)
		witness := c.WitnessOf(0, group)
		c.Kill(witness)
		if err := c.Start(witness); err != nil {
			t.Fatal(err)
		}
		simtest.SetKeys(t, c, 0, "b", 60, 70)
		c.Kill(0)
		c.Wipe(0, false)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool { return c.Master(3300) == 3 }) {
			t.Fatal("the replica and the witness, two voters of three with their disks, have no " +
				"master")
		}
		for i := range 70 {
			if got := simtest.Do(t, c, 3, "GET", "{b}"+strconv.Itoa(i)); got != strconv.Itoa(i) {
				t.Fatalf("key %d is %q", i, got)
			}
		}
		if got := simtest.Do(t, c, 3, "GET", "{b}large"); got != large+"79" {
			t.Error("the large value is another one")
		}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		simtest.Verify(t, c)
	})
}

// One data member loses power, and with it entries that it has acknowledged. The other goes on with
// the witness, which cuts its log, and then dies. The witness still has all that the first lacks.
func TestWitnessKeepsWhatIsNotSynced(t *testing.T) {
	t.Run("on the replica", func(t *testing.T) { testWitnessKeepsWhatIsNotSynced(t, false) })
	t.Run("on the master", func(t *testing.T) { testWitnessKeepsWhatIsNotSynced(t, true) })
}

func testWitnessKeepsWhatIsNotSynced(t *testing.T, leads bool) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const synced, unsynced, writes = 0, 3, 200
		group := c.Node(synced).Map().GroupOf(c.Node(synced).Self()).ID
		c.Stop(unsynced)
		// a snapshot would sync its log
		c.Hosts[unsynced].Args = slices.Concat(c.Hosts[unsynced].Args,
			[]string{"--appendfsync", "everysec", "--raft-snapshot-entries", "9999"})
		simtest.Start(t, c, unsynced)
		awaitMaster := func(h int) {
			t.Helper()
			if !sim.Until(20*time.Second, func() bool { return c.Master(3300) == h }) {
				t.Fatalf("host %d and the witness have no master", h)
			}
		}
		master := synced
		if leads {
			master = unsynced
		}
		for round := range 4 { // how much is lost is random
			if c.Master(3300) != master {
				simtest.Do(t, c, master, "CLUSTER", "FAILOVER")
				awaitMaster(master)
			}
			// With so much data the witness does not exchange its log for a snapshot.
			simtest.Do(t, c, master, "SET", "{b}large", strings.Repeat("x", 1<<20))
			from, witness := 2*writes*round, c.Node(c.WitnessOf(master, group))
			simtest.SetKeys(t, c, master, "b", from, from+writes)
			time.Sleep(3 * time.Second) // virtual: the witness hears what all have
			c.CutPower(unsynced)
			awaitMaster(synced)
			simtest.SetKeys(t, c, synced, "b", from+writes, from+2*writes)
			time.Sleep(2 * time.Second) // virtual: it takes a marker
			if witness.WitnessLog(group) >= 1<<20 {
				t.Fatal("the witness has not cut its log")
			}
			c.Kill(synced)
			if err := c.Start(unsynced); err != nil {
				t.Fatal(err)
			}
			awaitMaster(unsynced)
			if got := simtest.Do(t, c, unsynced, "DBSIZE"); got != strconv.Itoa(from+2*writes+1) {
				t.Fatalf("round %d: %s keys", round, got)
			}
			simtest.Start(t, c, synced)
		}
		simtest.Verify(t, c)
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// The witness gets rid of its log also if the master takes longer for a snapshot than the group for
// the entries between two, as one with millions of keys does.
func TestWitnessWaitsForASlowSnapshot(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 2
		group := c.Node(master).Map().GroupOf(c.Node(master).Self()).ID
		witness := c.Node(c.WitnessOf(master, group))
		c.Kill(replica)
		c.Hosts[master].Disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		defer c.Hosts[master].Disk.SetFault(nil)
		value, before := strings.Repeat("x", 4<<10), witness.WitnessLog(group)
		for began := time.Now(); time.Since(began) < time.Minute; {
			time.Sleep(20 * time.Millisecond)
			simtest.Do(t, c, master, "SET", "{b}k", value)
			now := witness.WitnessLog(group)
			if now+1<<20 < before {
				return
			}
			before = now
		}
		t.Errorf("the witness keeps %d KB of log for 4 KB of data", before>>10)
	}, "--raft-snapshot-entries", "50")
}

// The master's machine vanishes while it sends a snapshot. The election needs the receiver's vote.
func TestMasterVanishesInASnapshot(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, other, receiver = 0, 1, 2
		c.Kill(receiver)
		for i := range 300 {
			simtest.Do(t, c, master, "SET", strconv.Itoa(i), strings.Repeat("v", 50_000))
		}
		simtest.Do(t, c, master, "SAVE")
		c.Net.Delay(c.Name(master), c.Name(receiver), 100*time.Millisecond) // 2.5 MB a second
		simtest.Restart(t, c, receiver)
		time.Sleep(3 * time.Second) // about half of the snapshot
		c.Isolate(master)
		defer c.Net.HealAll()
		if !sim.Until(4*time.Second, func() bool { return c.Node(other).Serves(0) }) {
			t.Error("no new master after four seconds")
		}
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// The master has no majority while it sends a snapshot, and asks the receiver for its vote. The
// snapshot must go on, although each encrypted record takes longer than a node time-out.
func TestSlowSnapshotOutlastsAnElection(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, other, receiver = 0, 1, 2
		c.Kill(receiver)
		simtest.SetKilobytes(t, c, master, 200) // more than the request that is being repeated
		simtest.Do(t, c, master, "SAVE")
		c.Kill(other)
		c.Net.Narrow(c.Name(master), c.Name(receiver), 32<<10)
		simtest.Restart(t, c, receiver)
		simtest.Await(t, "a write", func() bool {
			return c.Call(master, "SET", "a", "1").Err == nil
		})
		if simtest.SnapshotIndex(c, receiver) == 0 {
			t.Error("the receiver has needed no snapshot")
		}
	}, "--raft-trailing-entries", "16")
}

// The same holds if the snapshot pauses now and then for more than a node time-out, as when the
// master's disk is slow. Otherwise each attempt would end at its first pause.
func TestPausingSnapshotOutlastsAnElection(t *testing.T) {
	for _, hosts := range []int{3, 5} { // of five, a third voter asks for votes too
		t.Run(strconv.Itoa(hosts), func(t *testing.T) {
			simtest.Simulate(t, hosts, 1, func(t *testing.T, c *sim.Cluster) {
				const master, receiver = 0, 1
				c.Kill(receiver)
				for i := range 500 {
					simtest.Do(t, c, master, "SET", strconv.Itoa(i), strings.Repeat("v", 2000))
				}
				for _, h := range c.AllBut(receiver) {
					simtest.Do(t, c, h, "SAVE")
					c.Hosts[h].Snapshots.ReadTime.Store(int64(10 * time.Second))
				}
				c.Kill(c.AllBut(master, receiver)[:hosts/2]...)
				simtest.Restart(t, c, receiver)
				simtest.Await(t, "a write", func() bool {
					return c.Master(0) >= 0 && c.Call(c.Master(0), "SET", "a", "1").Err == nil
				})
				if simtest.SnapshotIndex(c, receiver) == 0 {
					t.Error("the receiver has needed no snapshot")
				}
			}, "--raft-trailing-entries", "16")
		})
	}
}
