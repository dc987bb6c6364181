package slots

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Slots go to another master with all their keys while they are written to, and come back.
func TestSlotsMoveWithTheirKeys(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		c.Pace.Set(time.Millisecond)
		l := sim.StartLedger(c, 10, 1)
		time.Sleep(2 * time.Second)
		l.Worst()
		for range 4 {
			if g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c)); g.Phase !=
				slotmap.MigrationDone {
				t.Fatalf("the migration ended as %s: %s", g.Phase, g.Why)
			}
			time.Sleep(time.Second)
		}
		if w := l.Worst(); w > 200*time.Millisecond {
			t.Errorf("a client waited %v for its next answer", w)
		} else {
			t.Log("the longest wait:", w)
		}
		if all := l.Refused(); len(all) > 0 {
			t.Errorf("%d commands were refused, the first with %s", len(all), all[0])
		}
		checkLedger(t, c, l)
	})
}

// Both masters are emptied when the source has counted its keys, and the target has not heard of
// that: the slots are empty then, wherever they are, and the migration comes to its end.
func TestFlushDuringAMigration(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const key = "06S" // its slot is 0
		for _, targetFirst := range []bool{false, true} {
			from, to := c.Master(simtest.MovingSlots().Start), simtest.OtherMaster(c)
			simtest.Do(t, c, from, "SET", key, "x")
			var flushed atomic.Bool
			at := func(s migrate.Step) {
				if s != migrate.StepCounted || !flushed.CompareAndSwap(false, true) {
					return
				}
				order := []int{from, to}
				if targetFirst {
					slices.Reverse(order)
				}
				for _, host := range order {
					if r := c.Call(host, "FLUSHALL"); r.Err != nil {
						t.Error(r.Err)
					}
				}
			}
			c.Probe.OnStep.Store(&at)
			g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
			if g.Phase != slotmap.MigrationDone || !flushed.Load() {
				t.Errorf("the migration ended as %s: %s", g.Phase, g.Why)
			}
			c.Probe.OnStep.Store(nil)
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			if got := simtest.Do(t, c, c.Master(simtest.MovingSlots().Start), "GET", key); got !=
				"" {
				t.Errorf("the target first: %v: the key is %q", targetFirst, got)
			}
		}
	})
}

// checkLedger looks whether all keys are as their writers know them, and whether there are others:
// each member has to have just as many as its group's share.
func checkLedger(t *testing.T, c *sim.Cluster, l *sim.Ledger) {
	t.Helper()
	if err := c.Settle(time.Minute); err != nil {
		t.Error(err)
	}
	wrong, keys := l.Check()
	t.Logf("%d commands acknowledged, %d keys, %d faults", l.Acked(), keys, len(wrong))
	for _, w := range wrong[:min(10, len(wrong))] {
		t.Error(w)
	}
	if l.Acked() == 0 || keys == 0 {
		t.Error("there is nothing to check: the test shows nothing")
	}
	var sizes string
	if !sim.Until(20*time.Second, func() bool {
		sizes = unequalSizes(c, keys)
		return sizes == ""
	}) {
		t.Errorf("%d keys were written; %s", keys, sizes)
	}
	simtest.Verify(t, c)
}

// unequalSizes says how many keys the members have, if these are not all the same for a group, or
// not keys for all groups together.
func unequalSizes(c *sim.Cluster, keys int) string {
	sizes, total, equal := make(map[slotmap.GroupID]string), 0, true
	for i, h := range c.Hosts {
		g := h.Node.Map().GroupOf(h.Node.Self())
		size := c.Call(i, "DBSIZE").Value.String()
		if sizes[g.ID] == "" {
			n, _ := strconv.Atoi(size)
			total += n
			sizes[g.ID] = size
		}
		equal = equal && sizes[g.ID] == size
	}
	if equal && total == keys {
		return ""
	}
	return fmt.Sprint("the groups have ", sizes, ", all members the same: ", equal)
}

// A migration that is cancelled at whichever step leaves the slots where they were, with all keys,
// or it was done already.
func TestCancelledMigrations(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		ends := make(map[slotmap.MigrationPhase]int)
		for _, step := range migrationSteps(0, 1) {
			before := simtest.Strike(t, c, step, nil)
			r := c.Call(c.MasterOf(simtest.LatestMigration(c, 0, before).From), "CLUSTER",
				"CANCELSLOTMIGRATIONS")
			g := simtest.AwaitMigration(t, c, before)
			ends[g.Phase]++
			t.Logf("%s: %s, %v", step, g.Phase, r.Err)
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("%s: %v", step, err)
			}
		}
		if ends[slotmap.MigrationCancelled] < 4 || ends[slotmap.MigrationDone] < 2 {
			t.Errorf("the migrations ended as %v", ends)
		}
		checkLedger(t, c, l)
	})
}

// What the source and the target tell each other may come late, after it was given up and sent
// again.
func TestLateMessagesOfMigrations(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		for i, step := range migrationSteps(1, 3) {
			before := simtest.Strike(t, c, step, nil)
			g := simtest.LatestMigration(c, 0, before)
			from, to := c.Name(c.MasterOf(g.From)), c.Name(c.MasterOf(g.To))
			if i%2 == 0 {
				from, to = to, from
			}
			c.Net.Delay(from, to, 4*time.Second)
			time.Sleep(5 * time.Second)
			c.Net.Delay(from, to, time.Millisecond)
			if g := simtest.AwaitMigration(t, c, before); g.Phase != slotmap.MigrationDone {
				t.Errorf("%s: the migration ended as %s: %s", step, g.Phase, g.Why)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("%s: %v", step, err)
			}
		}
		// until what was late has come, and broken connections are renewed
		time.Sleep(5 * time.Second)
		checkLedger(t, c, l)
	})
}

// A migration that somebody has paused sends nothing until it is let go on, and the limit of its
// bandwidth may change while it runs.
func TestPausedMigration(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		from, to := c.Master(simtest.MovingSlots().Start), simtest.OtherMaster(c)
		const padding = 4000 // bytes of each value: enough for several pieces
		conn := client.NewCluster(c.Dial, c.Formed(), sim.RequestTimeout)
		defer conn.Close()
		for i := range 300 {
			name := fmt.Sprint("padding:", i)
			value := strings.Repeat("x", padding)
			if r := conn.Do(t.Context(), "SET", name, value, "PX", "600000"); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1")
		before := simtest.Migrate(t, c)
		status := func(field string) int { return simtest.TaskField(c, to, field) }
		if !sim.Until(10*time.Second, func() bool { return status("keys") > 0 }) {
			t.Fatal("the migration does not begin")
		}
		if got := simtest.Do(t, c, from, "CLUSTER", "MIGRATION", "PAUSE", "ALL"); got != "1" {
			t.Fatalf("%s migrations were paused", got)
		}
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "0")
		time.Sleep(time.Second)
		keys := status("keys")
		c.Pace.Set(500 * time.Millisecond)
		time.Sleep(35 * time.Second) // for longer than a copying lives that nobody asks for
		c.Pace.Set(20 * time.Millisecond)
		if g := simtest.LatestMigration(c, 0, before); g.Phase != slotmap.MigrationCopying ||
			status("keys") != keys {
			t.Errorf("the migration went on: %+v, %d keys and then %d", g, keys, status("keys"))
		}
		simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "RESUME", "ALL")
		began := time.Now()
		if g := simtest.AwaitMigration(t, c, before); g.Phase != slotmap.MigrationDone ||
			g.Returns > 0 {
			t.Errorf("the migration ended as %+v", g)
		}
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the rest took %v", took)
		}
		for i := range 300 {
			conn.Do(t.Context(), "DEL", fmt.Sprint("padding:", i))
		}
		checkLedger(t, c, l)
	})
}

// The target of a migration has no slots yet and a dead replica, and is told to leave its group.
// The slots must not end up with the dead replica alone. If the death is known the target has to
// stay; otherwise the migration fails.
func TestTargetLeavesItsDeadReplica(t *testing.T) {
	for _, how := range []string{"REPLICATE", "FORGET"} {
		for _, known := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s,known=%v", how, known), func(t *testing.T) {
				simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
					leaveDeadReplica(t, c, how, known)
				})
			})
		}
	}
}

// The target leaves its group, and has all keys long before its replica's death could be marked.
// If the replica lives, it finishes the migration.
func TestTargetLeavesJustBeforeTheEnd(t *testing.T) {
	for _, dead := range []bool{true, false} {
		t.Run(fmt.Sprint("dead=", dead), func(t *testing.T) {
			simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
				target, replica := beginSlowMigration(t, c)
				want, owner := slotmap.MigrationDone, replica
				if dead {
					want, owner = slotmap.MigrationFailed, 0
					c.Kill(replica)
				}
				simtest.Do(t, c, target, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
				endSlowMigration(t, c, target, want, owner)
			}, "--cluster-node-timeout", "5000")
		})
	}
}

const slowMigrationKeys = 300 // enough for several pieces

// beginSlowMigration lets a slot of host 0 begin to move to a master that has a replica and no
// slots. The copying hardly gets on until endSlowMigration.
func beginSlowMigration(t *testing.T, c *sim.Cluster) (target, replica int) {
	t.Helper()
	const source = 0
	simtest.MasterAndSpares(t, c)
	others := slices.DeleteFunc([]int{1, 2, 3}, c.LeadsMeta)
	target, replica = others[0], others[1]
	targetID := string(c.Node(target).Self())
	simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", targetID)
	simtest.Settled(t, c)
	for i := range slowMigrationKeys {
		simtest.Do(t, c, source, "SET", fmt.Sprint("{b}", i), strings.Repeat("x", 4000))
	}
	simtest.Do(t, c, target, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1")
	simtest.Do(t, c, source, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "3300", "3300", "NODE",
		targetID)
	if !sim.Until(10*time.Second, func() bool { return simtest.TaskField(c, target, "keys") > 0 }) {
		t.Fatal("the migration does not begin")
	}
	return target, replica
}

func leaveDeadReplica(t *testing.T, c *sim.Cluster, how string, known bool) {
	const source = 0
	target, replica := beginSlowMigration(t, c)
	targetID, replicaID := string(c.Node(target).Self()), c.Node(replica).Self()
	host, leave := target, []string{"CLUSTER", how, string(c.Node(source).Self())}
	if how == "FORGET" {
		host, leave[2] = source, targetID
	}
	c.Kill(replica)
	want, owner := slotmap.MigrationFailed, source
	if known {
		want, owner = slotmap.MigrationDone, target
		simtest.AwaitFailed(t, c, replicaID)
		simtest.Refused(t, c, host, "have failed", leave...)
	} else {
		c.Call(host, leave...) // FORGET times out, and goes on
		simtest.AwaitFailed(t, c, replicaID)
	}
	endSlowMigration(t, c, target, want, owner)
}

// endSlowMigration lifts the limit of bandwidth, and checks how the migration ends.
func endSlowMigration(
	t *testing.T, c *sim.Cluster, target int, want slotmap.MigrationPhase, owner int,
) {
	t.Helper()
	simtest.Do(t, c, target, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "0")
	if g := simtest.AwaitMigration(t, c, nil); g.Phase != want {
		t.Fatalf("the migration ended as %s, want %s", g.Phase, want)
	}
	if !sim.Until(10*time.Second, func() bool { return c.Master(3300) == owner }) {
		t.Fatalf("host %d does not serve the slot", owner)
	}
	if got := simtest.Do(t, c, owner, "DBSIZE"); got != strconv.Itoa(slowMigrationKeys) {
		t.Errorf("%s keys are left of %d", got, slowMigrationKeys)
	}
}

// By the limit of bandwidth one piece takes longer than the source waits for a request.
func TestVerySlowMigrationEnds(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		for i := range 200 {
			simtest.Do(t, c, 0, "SET", fmt.Sprint("{b}", i), strings.Repeat("x", 4000))
		}
		simtest.Do(t, c, 1, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "8kb")
		simtest.Do(t, c, 1, "CLUSTER", "MIGRATION", "IMPORT", "3300", "3300")
		if !sim.Until(3*time.Minute, func() bool { return c.Master(3300) == 1 }) {
			t.Error("the slot stays")
		}
	})
}

const narrowRate = 32 << 10 // bytes a second

// beginNarrowMigration lets slot 3300 begin to move from host 0 to host 1 at 256 kbit/s, at which
// a full piece takes eight seconds. write sets one of its keys to 4 KB.
func beginNarrowMigration(t *testing.T, c *sim.Cluster) (write func(i int)) {
	t.Helper()
	write = func(i int) {
		c.Call(0, "SET", fmt.Sprint("{b}", i%slowMigrationKeys), strings.Repeat("x", 4000))
	}
	for i := range slowMigrationKeys {
		write(i)
	}
	c.Net.Narrow(c.Name(0), c.Name(1), narrowRate)
	simtest.Do(t, c, 1, "CLUSTER", "MIGRATION", "IMPORT", "3300", "3300")
	return write
}

// Writes take a quarter of the link. The keys that change during the first pass are few, but too
// many to be sent while clients wait.
func TestMigrationOverANarrowLink(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		write := beginNarrowMigration(t, c)
		var worst time.Duration
		pace := time.Tick(500 * time.Millisecond)
		for i := 0; c.Master(3300) != 1; i++ {
			if i == 240 {
				t.Fatalf("the slot stays: %+v", simtest.LatestMigration(c, 1, nil))
			}
			began := <-pace
			write(i)
			worst = max(worst, time.Since(began))
		}
		if returns := simtest.LatestMigration(c, 1, nil).Returns; returns > 0 ||
			worst >= time.Second {
			t.Errorf("%d releases in vain, and a write waited %v", returns, worst)
		}
		endSlowMigration(t, c, 1, slotmap.MigrationDone, 1)
	})
}

// The target's links to its own members are as narrow. It takes writes all the time.
func TestMigrationToAGroupWithNarrowLinks(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		for _, h := range c.AllBut(1) {
			c.Net.Narrow(c.Name(1), c.Name(h), narrowRate)
		}
		beginNarrowMigration(t, c)
		pace := time.Tick(500 * time.Millisecond)
		if !sim.Until(2*time.Minute, func() bool {
			began := <-pace
			simtest.Do(t, c, 1, "INCR", "a")
			if waited := time.Since(began); waited > time.Second {
				t.Fatalf("a write waited %v", waited)
			}
			return c.Master(3300) == 1
		}) {
			t.Error("the slot stays")
		}
	})
}

// The target's next leader has not seen that the link is narrow. It asks for no full piece: in the
// middle of a copying that one would not be dropped, and writes would wait behind it.
func TestNextLeaderAsksForSmallPieces(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const replica = 3
		c.Net.Narrow(c.Name(0), c.Name(replica), narrowRate)
		var small, full atomic.Int32
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			answer, err := send(ctx)
			if len(answer) > 4*narrowRate {
				full.Add(1)
			} else if len(answer) > 4000 {
				small.Add(1)
			}
			return answer, err
		})
		c.Probe.OnTransfer.Store(&send)
		beginNarrowMigration(t, c)
		if !sim.Until(time.Minute, func() bool { return small.Load() >= 3 }) {
			t.Fatal("the pieces do not get small")
		}
		full.Store(0)
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
		if !sim.Until(2*time.Minute, func() bool { return c.Master(3300) == replica }) {
			t.Fatal("the slot stays")
		}
		if n := full.Load(); n > 0 {
			t.Errorf("%d full pieces", n)
		}
	})
}

// beginWithSlowPiece lets slot 3300 begin to move from host 0 to host 1. The link is narrow for the
// first piece, and has the given rate afterwards.
func beginWithSlowPiece(t *testing.T, c *sim.Cluster, rate int) {
	t.Helper()
	var slow atomic.Bool
	send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
		answer, err := send(ctx)
		slow.CompareAndSwap(false, len(answer) > 4*narrowRate)
		return answer, err
	})
	c.Probe.OnTransfer.Store(&send)
	beginNarrowMigration(t, c)
	if !sim.Until(time.Minute, slow.Load) {
		t.Fatal("no piece arrives")
	}
	c.Net.Narrow(c.Name(0), c.Name(1), rate)
}

// Small writes keep changing the same keys, so the rounds do not shrink. Those keys fill several
// pieces, but there is time to send them during a hand-over.
func TestMigrationOfBusyKeysOverANarrowLink(t *testing.T) {
	for rate, busy := range map[int]int{narrowRate: 12, 4 * narrowRate: 50} {
		simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
			beginWithSlowPiece(t, c, rate)
			pace := time.Tick(400 * time.Millisecond)
			if !sim.Until(90*time.Second, func() bool {
				<-pace
				for i := range busy {
					c.Call(0, "SETRANGE", fmt.Sprint("{b}", i), "0", "y")
				}
				return c.Master(3300) == 1
			}) {
				t.Fatalf("the slot stays at %d bytes a second", rate)
			}
			if returns := simtest.LatestMigration(c, 1, nil).Returns; returns > 0 {
				t.Errorf("%d releases in vain at %d bytes a second", returns, rate)
			}
			endSlowMigration(t, c, 1, slotmap.MigrationDone, 1)
		})
	}
}

// The source is so far away that no piece comes quickly. Pieces grow again all the same.
func TestDistantLinkOfAMigrationRecovers(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		c.Net.Delay(c.Name(0), c.Name(1), 300*time.Millisecond)
		c.Net.Delay(c.Name(1), c.Name(0), 300*time.Millisecond)
		beginWithSlowPiece(t, c, 0)
		began := time.Now()
		endSlowMigration(t, c, 1, slotmap.MigrationDone, 1)
		if took := time.Since(began); took > 20*time.Second {
			t.Errorf("the migration took %v", took)
		}
	}, "--cluster-node-timeout", "5000")
}

// The link goes silent in the middle of a piece. The target gives that piece up in a few seconds.
func TestNarrowLinkOfAMigrationBreaks(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		var failed atomic.Bool
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			answer, err := send(ctx)
			failed.CompareAndSwap(false, err != nil)
			return answer, err
		})
		c.Probe.OnTransfer.Store(&send)
		beginNarrowMigration(t, c)
		if sim.Until(4*time.Second, failed.Load) {
			t.Fatal("a piece is given up while it arrives")
		}
		c.Isolate(0)
		if !sim.Until(5*time.Second, failed.Load) {
			t.Error("the target still waits for the piece")
		}
		c.Net.HealAll()
		endSlowMigration(t, c, 1, slotmap.MigrationDone, 1)
	})
}

// Fields expire faster than their hashes can be sent again: all the time, or in bursts. The first
// release is enough.
func TestMigrationWhileFieldsExpire(t *testing.T) {
	const fill = `for i = 1, 100 do
		redis.call('HSETEX', KEYS[1], 'PX', ARGV[1] + ARGV[2]*i, 'FIELDS', 1, i, ('v'):rep(400))
	end`
	for _, apart := range []struct{ hashes, fields int }{{3, 300}, {0, 1000}} { // in ms
		simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
			for i := range 100 {
				simtest.Do(t, c, 0, "EVAL", fill, "1", fmt.Sprint("{b}", i),
					strconv.Itoa(apart.hashes*i),
					strconv.Itoa(apart.fields))
			}
			c.SlowDisk(1, 80*time.Millisecond)
			simtest.Do(t, c, 1, "CLUSTER", "MIGRATION", "IMPORT", "3300", "3300")
			moved := sim.Until(time.Minute, func() bool { return c.Master(3300) == 1 })
			if returns := simtest.LatestMigration(c, 1, nil).Returns; !moved || returns > 0 {
				t.Errorf("%+v: moved: %v, after %d releases in vain", apart, moved, returns)
			}
		})
	}
}

// A master that gets slots from many others at once, as after REBALANCE, does not let a script wait
// for a piece from each. Its ticks need the same lock.
func TestManySourcesHoldUpNoScript(t *testing.T) {
	const hosts, commit = 10, 20 * time.Millisecond
	simtest.Simulate(t, hosts, hosts, func(t *testing.T, c *sim.Cluster) {
		drain := []string{"CLUSTER", "REBALANCE", "WEIGHT"}
		for _, i := range c.AllBut(0) {
			simtest.Do(t, c, i, "SETRANGE", sim.KeyOf(c.FirstSlot(i)), "4000000", "x")
			drain = append(drain, string(c.Node(i).Self())+"=0")
		}
		c.SlowDisk(0, commit)
		simtest.Do(t, c, 0, drain...)
		time.Sleep(time.Second) // all are copying
		began := time.Now()
		simtest.Do(t, c, 0, "EVAL", "return redis.call('INCR', KEYS[1])", "1", sim.KeyOf(0))
		if took := time.Since(began); took > 5*commit {
			t.Errorf("the script took %v", took)
		}
		if keys := simtest.Do(t, c, 0, "DBSIZE"); keys != "1" {
			t.Errorf("%s keys are there already: the test shows nothing", keys)
		}
	})
}

// An empty plan tells the operator that a master can be removed. A node whose map comes late must
// not give one while slots are on their way to that master, nor refuse when they have arrived.
func TestRebalanceByALateMap(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		from := sim.MetaLeader(c)
		to, late, slot := (from+1)%3, (from+2)%3, c.FirstSlot(from)
		simtest.Do(t, c, from, "SETRANGE", sim.KeyOf(slot), "1000000", "x")
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1kb")
		c.Net.Delay(c.IP(from), c.IP(late), 100*time.Millisecond)
		simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", fmt.Sprint(slot), fmt.Sprint(slot))
		simtest.Refused(t, c, late, "being moved", "CLUSTER", "REBALANCE", "DRYRUN")

		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "0")
		simtest.Await(t, "the slot arrives", func() bool {
			return c.Node(from).Map().MigrationOf(slot) == nil
		})
		simtest.Do(t, c, late, "CLUSTER", "REBALANCE", "DRYRUN")
	})
}

// A node whose map comes late cancels or pauses a migration that another node has just begun.
func TestCancelByALateMap(t *testing.T) {
	for _, words := range [][]string{
		{"MIGRATION", "CANCEL", "ALL"}, {"MIGRATION", "PAUSE", "ALL"}, {"CANCELSLOTMIGRATIONS"},
	} {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			to := sim.MetaLeader(c)
			late := (to + 1) % 3
			slot := c.FirstSlot(late)
			simtest.Do(t, c, late, "SETRANGE", sim.KeyOf(slot), "1000000", "x")
			simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1kb")
			c.Net.Delay(c.IP(to), c.IP(late), 100*time.Millisecond)
			simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", fmt.Sprint(slot),
				fmt.Sprint(slot))
			simtest.Do(t, c, late, append([]string{"CLUSTER"}, words...)...)
			if g := c.Node(to).Map().MigrationOf(slot); g != nil && !g.Paused {
				t.Errorf("the migration goes on after %s", words)
			}
		})
	}
}

// A node whose disk hangs gets no newer map. It still has the migrations cancelled that it knows.
func TestCancelOnAHangingDisk(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		from := sim.MetaLeader(c)
		to, slot := (from+1)%3, c.FirstSlot(from)
		simtest.Do(t, c, from, "SETRANGE", sim.KeyOf(slot), "1000000", "x")
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1kb")
		simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", fmt.Sprint(slot), fmt.Sprint(slot))
		defer c.Hang(to)()
		c.Call(to, "CLUSTER", "MIGRATION", "CANCEL", "ALL") // it may not hear the outcome
		if g := c.Node(from).Map().MigrationOf(slot); g != nil {
			t.Errorf("the migration goes on: %+v", g)
		}
	})
}

// By a late map, one migration still runs and the next has not begun. CANCEL ALL is too late for
// the first, and cancels the second all the same.
func TestCancelBetweenTwoMigrations(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		to := sim.MetaLeader(c)
		late := (to + 1) % 3
		first, second := c.FirstSlot(late), c.FirstSlot(late)+1
		simtest.Do(t, c, late, "SETRANGE", sim.KeyOf(second), "1000000", "x")
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1kb")
		c.Net.Delay(c.IP(to), c.IP(late), 100*time.Millisecond)
		simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", fmt.Sprint(first), fmt.Sprint(first))
		simtest.Await(t, "the slot arrives", func() bool {
			return c.Node(to).Map().MigrationOf(first) == nil
		})
		simtest.Do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", fmt.Sprint(second),
			fmt.Sprint(second))
		simtest.Refused(t, c, late, "too late", "CLUSTER", "MIGRATION", "CANCEL", "ALL")
		if c.Node(to).Map().MigrationOf(second) != nil {
			t.Error("the second migration goes on")
		}
	})
}
