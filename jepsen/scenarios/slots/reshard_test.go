package slots

import (
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/nemesis"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// redis-cli moves slots one by one. Whoever dies meanwhile: when redis-cli is started again it
// brings all of them to their place, and no key is lost, doubled or brought back.
func TestReshardMeetsDeaths(t *testing.T) {
	for name, victims := range map[string]func(c *sim.Cluster, from, to int) []int{
		"source":   func(_ *sim.Cluster, from, _ int) []int { return []int{from} },
		"target":   func(_ *sim.Cluster, _, to int) []int { return []int{to} },
		"metadata": func(c *sim.Cluster, _, _ int) []int { return []int{sim.MetaLeader(c)} },
		"all":      func(*sim.Cluster, int, int) []int { return []int{0, 1, 2, 3, 4, 5} },
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
				simtest.DelayLinks(c)
				l := sim.StartLedger(c, 6, 1)
				time.Sleep(2 * time.Second)
				rng := rand.New(rand.NewPCG(7, 7))
				for range 4 {
					from, to, slots := reshardable(c)
					target := sim.GroupOf(c, to)
					reshardAndKill(t, c, rng, slots, from, to, victims(c, from, to))
					again(t, c, slots, target)
				}
				checkLedger(t, c, l)
			})
		})
	}
}

// reshardable returns slots with keys, whose they are, and to whom they may go.
func reshardable(c *sim.Cluster) (from, to int, slots []uint16) {
	from, to = c.Master(simtest.MovingSlots().Start), simtest.OtherMaster(c)
	slots = sim.SlotsOfLedger(c.Node(from).Map(), sim.GroupOf(c, from), 6, 12)
	if len(slots) < 10 { // they have gone there before
		from, to = to, from
		slots = sim.SlotsOfLedger(c.Node(from).Map(), sim.GroupOf(c, from), 6, 12)
	}
	return from, to, slots
}

// redis-cli may die too, at any step of the migrations that it has caused.
func TestClientDiesDuringMigrations(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		for _, step := range migrationSteps(0, 2) {
			from, to, slots := reshardable(c)
			target := sim.GroupOf(c, to)
			var dead atomic.Bool
			at := func(s migrate.Step) {
				if s == step {
					dead.Store(true)
				}
			}
			c.Probe.OnStep.Store(&at)
			lives := func() bool { return !dead.Load() }
			err := reshardAll(c, slots, from, to, lives)
			if err != nil && !errors.Is(err, sim.ErrClientDied) {
				t.Errorf("%s: %v", step, err)
			}
			if !sim.Until(10*time.Second, dead.Load) {
				t.Fatalf("the step did not come: %s", step)
			}
			c.Probe.OnStep.Store(nil)
			again(t, c, slots, target)
		}
		checkLedger(t, c, l)
	})
}

// reshardAndKill moves slots, kills hosts meanwhile, and starts them again.
func reshardAndKill(
	t *testing.T, c *sim.Cluster, rng *rand.Rand, slots []uint16, from, to int, victims []int,
) {
	t.Helper()
	at := time.Duration(rng.IntN(400)) * time.Millisecond
	var killer sync.WaitGroup
	killer.Go(func() {
		time.Sleep(at)
		c.Kill(victims...)
	})
	_ = reshardAll(c, slots, from, to, simtest.Always)
	killer.Wait()
	time.Sleep(time.Second)
	for _, i := range victims {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
}

// reshardAll moves slots one after another, up to the first error.
func reshardAll(c *sim.Cluster, slots []uint16, from, to int, lives func() bool) error {
	for _, slot := range slots {
		if err := c.Reshard(slot, from, to, lives); err != nil {
			return err
		}
	}
	return nil
}

// again moves what is left, until all slots are the target's.
func again(t *testing.T, c *sim.Cluster, slots []uint16, target slotmap.GroupID) {
	t.Helper()
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	if !sim.Until(time.Minute, func() bool {
		c.Call(0, "CLUSTER", "NODES") // as redis-cli does first
		m := c.Node(0).Map()
		left := slices.DeleteFunc(slices.Clone(slots),
			func(s uint16) bool { return m.Owner(s) == target })
		if len(left) == 0 {
			return true
		}
		from, to := c.Master(left[0]), c.MasterOf(target)
		if from >= 0 && to >= 0 {
			_ = reshardAll(c, left, from, to, simtest.Always)
		}
		return false
	}) {
		t.Fatalf("the slots do not arrive: %+v", c.Node(0).Map().Migrations())
	}
	version := c.Node(0).Map().Version
	sim.Until(time.Minute, func() bool { // the next round asks others
		return !slices.ContainsFunc(c.Hosts, func(h *sim.Host) bool {
			return h.Node.Map().Version < version
		})
	})
}

// MIGRATE to an address that no host has goes to the simulated network, and nowhere else.
func TestMigrateToNobody(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "a", "1")
		simtest.Refused(t, c, 0, "IOERR error or timeout writing to target instance",
			"MIGRATE", "127.0.0.1", "1", "a", "0", "1000")
		listener, err := c.Net.Host("elsewhere").Listen("10.9.9.9:6379")
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() {
			if conn, err := listener.Accept(); err == nil {
				_, _ = conn.Write([]byte("*0\r\n+OK\r\n")) // to HELLO and to the key
				_, _ = io.Copy(io.Discard, conn)
				_ = conn.Close()
			}
		})
		simtest.Do(t, c, 0, "MIGRATE", "10.9.9.9", "6379", "a", "0", "1000")
		if got := simtest.Do(t, c, 0, "EXISTS", "a"); got != "0" {
			t.Error("the key is still here")
		}
	})
}

// redis-cli calls the node that it was started with by the name that it was given, such as
// localhost, which the map does not have. Slots go to that node all the same. Keys of such a slot
// still go to a server outside, be it at the same port.
func TestMigrateToAnotherName(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		slot, port := strconv.Itoa(int(nemesis.MovedSlot())), strconv.Itoa(sim.ClientPort)
		stays, leaves := nemesis.MovedKey(0), nemesis.MovedKey(1)
		simtest.Do(t, c, 0, "MSET", stays, "1", leaves, "2")
		simtest.Do(t, c, 1, "CLUSTER", "SETSLOT", slot, "IMPORTING", string(c.Node(0).Self()))
		simtest.Do(t, c, 0, "CLUSTER", "SETSLOT", slot, "MIGRATING", string(c.Node(1).Self()))

		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		awaitValue := func(host int, key, want string) {
			t.Helper()
			var got string
			if !sim.Until(10*time.Second, func() bool {
				got = c.Call(host, "GET", key).Value.String()
				return got == want
			}) {
				t.Fatalf("%s on host %d is %q, not %q", key, host, got, want)
			}
		}
		awaitValue(2, leaves, "")
		simtest.Do(t, c, 0, "MIGRATE", c.Name(2)+sim.Domain, port, leaves, "0", "1000")
		awaitValue(2, leaves, "2")

		simtest.Do(t, c, 0, "MIGRATE", c.Name(1)+sim.Domain, port, "", "0", "1000", "KEYS", stays)
		awaitValue(1, stays, "1")
		awaitValue(1, leaves, "")
		// redis-cli may have heard of keys just before the slot has left.
		got := simtest.Do(t, c, 0, "MIGRATE", c.Name(1)+sim.Domain, port, "", "0", "1000", "KEYS",
			stays)
		if got != "NOKEY" {
			t.Errorf("MIGRATE of a slot that has left answers %q", got)
		}
	})
}

// A node that is sent keys by itself, under a name that the map does not have, would replace what
// clients write meanwhile with what it has read before.
func TestMigrateToItself(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		master := c.HostOf(c.Node(0).Map().Group(c.Node(0).Map().Owner(0)).Leader)
		for i := range 3 {
			c.Net.Delay(c.IP(master), c.IP(i), time.Millisecond)
		}
		simtest.Do(t, c, master, "SET", "n", "0")
		const writes = 100
		var writer sync.WaitGroup
		writer.Go(func() {
			for range writes {
				if r := c.Call(master, "INCR", "n"); r.Err != nil {
					t.Error(r.Err)
				}
			}
		})
		simtest.Refused(t, c, master, "of the same cluster", "MIGRATE", c.Name(master)+sim.Domain,
			strconv.Itoa(sim.ClientPort), "n", "0", "1000", "REPLACE")
		writer.Wait()
		if got := simtest.Do(t, c, master, "GET", "n"); got != strconv.Itoa(writes) {
			t.Errorf("%d increments were acknowledged, and the key has %q", writes, got)
		}
	})
}

// With cluster-allow-cross-slot the keys of one MIGRATE may stand in several slots. All of them go.
func TestMigrateKeysOfSeveralSlots(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		keys := []string{"{b}1", "{c}1", "{b}2"}
		simtest.Do(t, c, 0, "MSET", keys[0], "v", keys[1], "v", keys[2], "v")
		for _, key := range keys[:2] {
			slot := simtest.Do(t, c, 0, "CLUSTER", "KEYSLOT", key)
			simtest.Do(t, c, 1, "CLUSTER", "SETSLOT", slot, "IMPORTING", string(c.Node(0).Self()))
			simtest.Do(t, c, 0, "CLUSTER", "SETSLOT", slot, "MIGRATING", string(c.Node(1).Self()))
		}
		simtest.Do(t, c, 0,
			append([]string{"MIGRATE", c.IP(1), strconv.Itoa(sim.ClientPort), "", "0", "5000",
				"KEYS"}, keys...)...)
		for _, key := range keys {
			if !sim.Until(10*time.Second, func() bool {
				return c.Call(1, "GET", key).Value.String() == "v"
			}) {
				t.Errorf("%s has not arrived: %v", key, c.Call(1, "GET", key).Err)
			}
		}
	}, "--cluster-allow-cross-slot", "yes")
}

// The metadata leader's disk hangs during a reshard, of which redis-cli tells all masters. A later
// reshard is not stopped by what went wrong then.
func TestOldRefusalsStopNoReshard(t *testing.T) {
	const hosts = 6
	simtest.Simulate(t, hosts, hosts, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		from, to := (leader+1)%hosts, (leader+2)%hosts
		move := func(slot uint16) {
			if err := c.Reshard(slot, from, to, simtest.Always); err != nil {
				t.Fatal(err)
			}
			for _, i := range c.AllBut(from, to) {
				simtest.Do(t, c, i, "CLUSTER", "SETSLOT", strconv.Itoa(int(slot)), "NODE",
					string(c.Node(to).Self()))
			}
		}
		slot := c.FirstSlot(from)
		move(slot)
		resume := c.Hang(leader)
		time.Sleep(15 * time.Second) // the length of the fault
		resume()
		simtest.Settled(t, c)
		time.Sleep(time.Minute) // until the operator tries again
		move(slot + 1)
	})
}
