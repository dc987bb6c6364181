package sim

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

// A replica is away for long, and the master goes on taking writes. What the witness keeps for the
// replica does not grow without end; and it is still all that the replica needs if the master's
// disk is lost then.
func TestWitnessOfALongAbsence(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		set(t, c, 0, "b", 0, 50)
		c.Kill(3)
		large := strings.Repeat("x", 1<<20)
		for i := range 80 {
			do(t, c, 0, "SET", "{b}large", large+strconv.Itoa(i))
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		if log := c.Node(c.witnessOf(0, group)).WitnessLog(group); log > 50<<20 {
			t.Errorf("the witness keeps %d MB of log for 1 MB of data", log>>20)
		}
		set(t, c, 0, "b", 50, 60)
		witness := c.witnessOf(0, group)
		c.Kill(witness)
		if err := c.Start(witness); err != nil {
			t.Fatal(err)
		}
		set(t, c, 0, "b", 60, 70)
		c.Kill(0)
		c.Wipe(0, false)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if !Until(20*time.Second, func() bool { return c.Master(3300) == 3 }) {
			t.Fatal("the replica and the witness, two voters of three with their disks, have no " +
				"master")
		}
		for i := range 70 {
			if got := do(t, c, 3, "GET", "{b}"+strconv.Itoa(i)); got != strconv.Itoa(i) {
				t.Fatalf("key %d is %q", i, got)
			}
		}
		if got := do(t, c, 3, "GET", "{b}large"); got != large+"79" {
			t.Error("the large value is another one")
		}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		verify(t, c)
	})
}

// The witness gets rid of its log also if the master takes longer for a snapshot than the group for
// the entries between two, as one with millions of keys does.
func TestWitnessWaitsForASlowSnapshot(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		const master, replica = 0, 2
		group := c.Node(master).Map().GroupOf(c.Node(master).Self()).ID
		witness := c.Node(c.witnessOf(master, group))
		c.Kill(replica)
		c.hosts[master].disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				time.Sleep(3 * time.Second)
			}
			return nil
		})
		defer c.hosts[master].disk.SetFault(nil)
		value, before := strings.Repeat("x", 4<<10), witness.WitnessLog(group)
		for began := time.Now(); time.Since(began) < time.Minute; {
			time.Sleep(20 * time.Millisecond)
			do(t, c, master, "SET", "{b}k", value)
			now := witness.WitnessLog(group)
			if now+1<<20 < before {
				return
			}
			before = now
		}
		t.Errorf("the witness keeps %d KB of log for 4 KB of data", before>>10)
	}, "--raft-snapshot-entries", "50")
}
