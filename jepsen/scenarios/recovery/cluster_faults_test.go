package recovery

import (
	"fmt"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// Faults in the midst of a recovery of the whole cluster.

// The coordinator is lost with its plan open. The others stay sealed, also over a restart and the
// cancellation of a second plan, until a plan that names it is committed.
func TestCoordinatorIsLostBeforeCommit(t *testing.T) {
	simtest.Simulate(t, 6, 1, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		lost, left := loseMajority(t, c)
		first := simtest.Prepare(t, c, left[0], lost...)
		_, err := c.Prepare(left[1], simtest.IDs(c, lost...))
		mustFail(t, err, first.ID)
		simtest.Lose(t, c, left[0])
		lost = append(lost, left[0])
		c.Kill(left[2])
		simtest.Restart(t, c, left[2])
		simtest.Cancel(t, c, simtest.Prepare(t, c, left[1], lost...))
		mustFail(t, c.Call(left[2], "CLUSTER", "BUMPEPOCH").Err, first.ID)
		simtest.Recover(t, c, left[2], lost...)
		simtest.Exits(t, c, left[0], namedLost)
		check()
	})
}

// The lost coordinator was the last member of a group, whose witness it has sealed. The next plan
// still finds the witness's copy.
func TestSealedWitnessHasTheLastCopy(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", sim.KeyOf(0), "kept")
		simtest.Await(t, "the witness has it", func() bool { return c.OnlyOn(0, 2) == nil })
		witness := c.WitnessOf(0, sim.GroupOf(c, 0))
		c.Fill(witness, "witness-", "stable") // no master is elected, so the group is sealed
		simtest.LoseNow(c, 0)
		p, err := c.Prepare(2, simtest.IDs(c, 0), "METADATA")
		if err != nil || !p.Says("0-8191: from") {
			t.Fatal(p, err)
		}
		c.Hosts[witness].Disk.SetFault(nil)
		simtest.LoseNow(c, 2)
		simtest.MustSay(t, simtest.Recover(t, c, 1, 0, 2), "0-8191", "left for later")
		simtest.Rejoin(t, c, 0)
		simtest.Recover(t, c, 0, 2)
		simtest.MustKeep(t, c, 0)
	})
}

// commitAlone has the coordinator commit, and kills it at its next write. No survivor hears of it.
func commitAlone(t *testing.T, c *sim.Cluster, p sim.Plan) {
	t.Helper()
	var committed atomic.Bool
	c.Hosts[p.Host].Disk.SetFault(func(what, _ string) error {
		if committed.Load() {
			c.Crash(p.Host)
		} else if what == "config" {
			committed.Store(true)
			c.Isolate(p.Host)
		}
		return nil
	})
	if err := c.Commit(p); err == nil || !committed.Load() {
		t.Fatalf("COMMIT: %v; the config file is written: %t", err, committed.Load())
	}
	c.Hosts[p.Host].Disk.SetFault(nil)
	c.Kill(p.Host)
	c.Net.HealAll()
}

// The coordinator commits, and dies before anybody knows.
func TestCoordinatorIsLostAfterCommit(t *testing.T) {
	for name, then := range map[string]func(*testing.T, *sim.Cluster, sim.Plan, []int, []int){
		"it returns": func(t *testing.T, c *sim.Cluster, p sim.Plan, _, _ []int) {
			simtest.Restart(t, c, p.Host)
			simtest.Commit(t, c, p) // tells the operator the outcome
		},
		"it is replaced": func(t *testing.T, c *sim.Cluster, p sim.Plan, lost, left []int) {
			c.Hosts[p.Host].Lost.Store(true)
			simtest.Recover(t, c, left[1], append(lost, p.Host)...)
			simtest.Exits(t, c, p.Host, namedLost)
		},
		"it returns during a second plan": func(
			t *testing.T, c *sim.Cluster, p sim.Plan, lost, left []int,
		) {
			second := simtest.Prepare(t, c, left[1], append(lost, p.Host)...)
			simtest.Restart(t, c, p.Host)
			mustFail(t, c.Commit(second), "is not lost")
			simtest.Cancel(t, c, second)
			simtest.Await(t, "the first plan is followed", func() bool {
				return clusterOf(c, left[1]) == p.ID && clusterOf(c, left[2]) == p.ID
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 6, 1, func(t *testing.T, c *sim.Cluster) {
				check := simtest.Watch(t, c)
				lost, left := loseMajority(t, c)
				p := simtest.Prepare(t, c, left[0], lost...)
				commitAlone(t, c, p)
				time.Sleep(5 * time.Second)
				if clusterOf(c, left[1]) == p.ID {
					t.Fatal("a survivor has heard of the COMMIT")
				}
				then(t, c, p, lost, left)
				check()
			})
		})
	}
}

// One survivor has heard of the COMMIT when the coordinator is lost, and the other one follows it.
// Then the new cluster needs a recovery in turn.
func TestSurvivorsTellEachOtherTheOutcome(t *testing.T) {
	simtest.Simulate(t, 6, 1, func(t *testing.T, c *sim.Cluster) {
		check := simtest.Watch(t, c)
		lost, left := loseMajority(t, c)
		p := simtest.Prepare(t, c, left[0], lost...)
		commitAlone(t, c, p)
		c.Kill(left[2])
		simtest.Restart(t, c, left[0])
		simtest.Await(t, "one follows", func() bool { return clusterOf(c, left[1]) == p.ID })
		simtest.Lose(t, c, left[0])
		simtest.Restart(t, c, left[2])
		simtest.Await(t, "so does the other", func() bool { return clusterOf(c, left[2]) == p.ID })
		lost = append(lost, left[0])
		simtest.Recover(t, c, left[2], lost...)
		simtest.Exits(t, c, lost[0], namedLost)
		check()
	})
}

// Two PREPAREs run at once. At most one gets a plan, and the other one leaves no seal behind.
func TestTwoPreparesRace(t *testing.T) {
	for _, lead := range []time.Duration{0, 3 * time.Millisecond, 20 * time.Millisecond} {
		simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
			check := simtest.Watch(t, c)
			lost, left := loseMajority(t, c)
			simtest.DelayLinks(c)
			plans := make(chan sim.Plan, 2)
			for i, h := range left[:2] {
				time.AfterFunc(time.Duration(i)*lead, func() {
					p, _ := c.Prepare(h, simtest.IDs(c, lost...))
					plans <- p
				})
			}
			a, b := <-plans, <-plans
			switch {
			case a.ID != "" && b.ID != "":
				t.Fatalf("both have a plan:\n%v\n%v", a, b)
			case a.ID != "":
				simtest.Commit(t, c, a)
			case b.ID != "":
				simtest.Commit(t, c, b)
			default:
				simtest.Recover(t, c, left[2], lost...)
			}
			check()
		})
	}
}

// The coordinator, or another survivor, is killed, cut off or out of space at one of the writes
// that PREPARE and COMMIT make on its disk. Once that is mended, the operator finishes the work.
func TestFaultAtEachStepOfAClusterRecovery(t *testing.T) {
	const writes = 24 // more than a survivor makes until it has followed the COMMIT
	for i, fault := range []string{"killed", "cut off", "full"} {
		for victim := range 2 {
			for at := range writes {
				if !tier.Long() && (at+2*i+victim)%6 != 0 {
					continue
				}
				name := fmt.Sprintf("%s/survivor %d/write %d", fault, victim, at)
				t.Run(name, func(t *testing.T) {
					simtest.Simulate(t, 5, 1, func(t *testing.T, c *sim.Cluster) {
						recoverWithFault(t, c, fault, victim, at)
					})
				})
			}
		}
	}
}

func recoverWithFault(t *testing.T, c *sim.Cluster, fault string, victim, at int) {
	check := simtest.Watch(t, c)
	lost, left := loseMajority(t, c)
	h, before := left[victim], clusterOf(c, left[0])
	var seen atomic.Int32
	mended := make(chan struct{})
	c.Hosts[h].Disk.SetFault(func(what, _ string) error {
		if what == "stable" { // votes of elections that cannot succeed
			return nil
		}
		switch n := int(seen.Add(1)) - 1; {
		case n >= at && fault == "full" && what == "log": // a log waits for space
			<-mended
		case n >= at && fault == "full":
			return syscall.ENOSPC
		case n == at && fault == "killed":
			c.Crash(h)
		case n == at:
			c.Isolate(h)
		}
		return nil
	})
	p, err := c.Prepare(left[0], simtest.IDs(c, lost...))
	if err == nil {
		err = c.Commit(p)
	}
	t.Log(seen.Load(), "writes:", err)
	time.Sleep(5 * time.Second)
	c.Hosts[h].Disk.SetFault(nil)
	close(mended)
	c.Net.HealAll()
	if fault == "killed" {
		c.Kill(h)
		simtest.Restart(t, c, h)
	}
	old := func(h int) bool { return clusterOf(c, h) == before }
	simtest.Await(t, "the operator has recovered the cluster", func() bool {
		if old(left[0]) && (p.ID == "" || c.Commit(p) != nil) {
			_ = c.Cancel(sim.Plan{Host: left[0], ID: p.ID})
			p, _ = c.Prepare(left[0], simtest.IDs(c, lost...))
		}
		return !slices.ContainsFunc(left, old)
	})
	check()
}
