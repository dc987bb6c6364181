package storage

import (
	"errors"
	"slices"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
)

// With appendfsync no a loss of power takes acknowledged writes along. That is what the
// operator chose; here it shows that the accounts see a loss. What is left must be the
// same on all members, and take writes again.
func TestLossIsFound(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 9)
		for range 8 { // about one in fifty leaves a member with more than the others
			time.Sleep(time.Second)
			c.PowerCut()
			for i := range c.Hosts {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		before := l.Acked()
		if !sim.Until(10*time.Second, func() bool { return l.Acked() > before+10 }) {
			t.Error("no service after the loss of power")
		}
		l.Stop()
		a := l.Check()
		t.Log(a)
		if len(a.Wrong) == 0 {
			t.Error("acknowledged writes were lost, and the accounts did not see it")
		}
		simtest.Verify(t, c)
	}, "--appendfsync", "no", "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// With appendfsync always a loss of power takes nothing along.
func TestPowerCuts(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 6, 10)
		for range 3 {
			time.Sleep(2 * time.Second)
			c.PowerCut()
			for i := range c.Hosts {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		simtest.Finish(t, c, l)
	})
}

// The power fails everywhere as soon as a cluster is there. With appendfsync everysec the last
// writes may be lost, but never who is in which group: else nobody could be elected any more.
func TestPowerFailsAfterForming(t *testing.T) {
	for seed := range uint64(12) {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			c.KillAll()
			c.Reseed(seed)
			if err := c.Form(2); err != nil {
				t.Fatal(err)
			}
			c.PowerCut()
			for i := range c.Hosts {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			simtest.Do(t, c, c.Master(3300), "SET", "b", "1")
		}, "--appendfsync", "everysec")
	}
}

// The power fails everywhere, and a witness comes back with one data member, and only later with
// the other. Its log may begin behind what either of them has kept. Then what only the witness has
// is of no use to anybody, and must not keep the two from going on with what they have.
func TestPowerFailsBehindAWitness(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		l := sim.StartLoad(c, 12, 11)
		for round := range 20 {
			time.Sleep(300 * time.Millisecond)
			witness := c.WitnessOf(0, group)
			c.PowerCut()
			for _, i := range []int{witness, 2, (witness + 2) % 4, 0} {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}
			if err := c.Settle(20 * time.Second); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		}
		l.Stop()
		simtest.Verify(t, c)
	}, "--appendfsync", "everysec", "--raft-snapshot-entries", "64",
		"--raft-trailing-entries", "16")
}

// The same just when a third data member has become a learner, in the witness's log alone. It is
// away, and the witness could not hand over to it anyway.
func TestPowerFailsBehindAWitnessAndALearner(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
		for _, h := range []int{0, 3} { // no snapshot keeps what their logs lose
			c.Stop(h)
			c.Hosts[h].Args = slices.Concat(c.Hosts[h].Args,
				[]string{"--raft-snapshot-entries", "9999"})
			simtest.Start(t, c, h)
		}
		master, witness, learner := c.Master(3300), c.WitnessOf(0, group), 4
		if witness == learner {
			learner = 5
		}
		simtest.SetKeys(t, c, master, "b", 0, 10)
		raft := func() (status cluster.GroupStatus) {
			all := c.Node(master).Groups()
			return all[slices.IndexFunc(all, func(g cluster.GroupStatus) bool {
				return g.ID == group
			})]
		}
		kept := raft().AppliedIndex
		for round := range 3 {
			simtest.SetKeys(t, c, master, "b", 100*round, 100*round+100)
			time.Sleep(2 * time.Second) // the witness hears what all have, and cuts its log
		}
		c.Hosts[learner].Disk.SetFault(func(what, _ string) error {
			if what == "group" { // so it stays a learner
				return syscall.ENOSPC
			}
			return nil
		})
		go c.Call(learner, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
		if !sim.Until(10*time.Second, func() bool { return len(raft().Members) == 4 }) {
			t.Fatal("the group has no learner")
		}
		time.Sleep(time.Second) // the witness has the entry
		c.PowerCut()
		for _, h := range []int{0, 3} {
			c.Hosts[h].Disk.Reopen()
			store, err := c.Hosts[h].Disk.OpenGroup("group-"+string(group),
				persistence.GroupOptions{})
			if err != nil {
				t.Fatal(err)
			}
			last, err := store.Log.LastIndex()
			if err := errors.Join(err, store.Log.DeleteRange(kept+1, last), store.Close()); err !=
				nil {
				t.Fatal(err)
			}
		}
		others := slices.DeleteFunc([]int{1, 2, 4, 5}, func(h int) bool { return h == learner })
		for _, h := range append(others, 3, 0) {
			if err := c.Start(h); err != nil {
				t.Fatal(err)
			}
			time.Sleep(3 * time.Second) // the witness is elected before the last one is back
		}
		if !sim.Until(time.Minute, func() bool { return c.Master(3300) >= 0 }) {
			t.Fatalf("nobody serves: %s", c.Unsettled())
		}
	}, "--appendfsync", "everysec", "--raft-snapshot-entries", "64",
		"--raft-trailing-entries", "16", "--cluster-require-full-coverage", "no")
}

// The power fails while slots change hands. With appendfsync everysec that may take the last writes
// along, but neither the keys that have come with the slots, which their old master deletes, nor
// that it has released them: it would serve them again, beside the new one.
func TestPowerFailsDuringMigrations(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const keys, later = 20, 150 // later: writes behind them, so that the disks have them
		slot := simtest.MovingSlots().Start
		write := func(key string) { simtest.Do(t, c, c.Master(slot), "SET", "{06S}"+key, "x") }
		for i := range keys {
			write(strconv.Itoa(i))
		}
		masters := &sim.Owners{Leaders: make(map[node.Leadership]string)}
		steps := []migrate.Step{migrate.StepDeleted, migrate.StepOpened}
		for round := range 10 {
			for range later {
				write("filler")
			}
			simtest.Strike(t, c, steps[round%len(steps)], nil)
			c.PowerCut()
			for i := range c.Hosts {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			for began := time.Now(); time.Since(began) < 5*
				time.Second; time.Sleep(time.Millisecond) {
				masters.Slot(c, slot)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			for i := range keys {
				key := "{06S}" + strconv.Itoa(i)
				if got := simtest.Do(t, c, c.Master(slot), "GET", key); got != "x" {
					t.Fatalf("round %d: %s is %q", round, key, got)
				}
			}
		}
		for _, w := range masters.Wrong {
			t.Error(w)
		}
		simtest.Verify(t, c)
	}, "--appendfsync", "everysec")
}

// Hosts 0 and 2 lose entries that their witness has. That is no reason to end its node, which syncs
// its logs and has the only copy of the other shard.
func TestLossSparesTheNodeOfTheWitness(t *testing.T) {
	simtest.Simulate(t, 3, 2, func(t *testing.T, c *sim.Cluster) {
		c.Stop(1)
		c.Hosts[1].Args = slices.Concat(c.Hosts[1].Args, []string{"--appendfsync", "always"})
		simtest.Start(t, c, 1)
		for range 30 {
			simtest.Do(t, c, 0, "INCR", sim.KeyOf(0))
		}
		time.Sleep(200 * time.Millisecond) // the witness gets its portion
		c.Isolate(1)
		c.CutPower(0, 2)
		simtest.Restart(t, c, 0, 2)
		simtest.Await(t, "the group has a master", func() bool { return c.Master(0) >= 0 })
		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		simtest.RunsOn(t, c, 1)
		simtest.Start(t, c)
	}, "--appendfsync", "no")
}

// Host 0 discards its log, with writes that WAITAOF has confirmed, and fetches it anew. When it
// votes again they are on its disk again.
func TestConfirmedWritesOutlastADiscardedLog(t *testing.T) {
	for seed := range uint64(8) {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			key, conn := sim.KeyOf(0), simtest.ConnectTo(t, c, 0)
			simtest.SetKeys(t, c, 0, key, 0, 300)
			time.Sleep(3 * time.Second)
			c.Kill(1)
			for range seed { // each draws from the random numbers of its disk
				c.Hosts[1].Disk.PowerCut()
			}
			for range 30 {
				conn.Do("INCR", key)
			}
			if got := waitAOF(conn, "1 1 0"); got != "1 1" {
				t.Fatalf("WAITAOF answers %s", got)
			}
			simtest.SetKeys(t, c, 0, key, 0, 10)
			c.Isolate(0)
			c.CutPower(2)
			simtest.Restart(t, c, 1, 2)
			simtest.Await(t, "host 2 serves", func() bool { return c.Node(2).Serves(0) })
			c.Net.HealAll()
			time.Sleep(10 * time.Second)
			c.PowerCut()
			simtest.Restart(t, c, 0, 1)
			simtest.Await(t, "a master", func() bool { return c.Master(0) >= 0 })
			if got := simtest.Do(t, c, c.Master(0), "GET", key); got != "30" {
				t.Errorf("seed %d: the counter is %q", seed, got)
			}
		}, "--appendfsync", "no")
	}
}
