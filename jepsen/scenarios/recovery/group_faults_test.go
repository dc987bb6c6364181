package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/datadir"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// Faults in the midst of the recovery of one group.

// originSteps tell the steps of a recovery by the origin's writes (memstore.Fault).
var originSteps = map[string]func(what, name string) bool{
	"sealing": func(what, name string) bool {
		return what == "open" && strings.HasPrefix(name, "group-")
	},
	"copying": func(what, name string) bool {
		return what == "log" && strings.HasSuffix(name, ".scratch")
	},
	"writing the seed": func(what, name string) bool {
		return what == "snapshot" && strings.HasPrefix(name, "seed-")
	},
	"prepared": func(string, string) bool { return false },
	"finished": opensSuccessor,
}

func opensSuccessor(what, name string) bool {
	return what == "open" && strings.HasPrefix(name, "group-") && strings.HasSuffix(name, ".1")
}

// The origin, or the witness whose log it needs, is killed, cut off or out of space at each step.
// When that is over the operator repeats the commands if need be, and no write is lost.
func TestFaultAtEachStepOfAGroupRecovery(t *testing.T) {
	for step := range originSteps {
		for _, fault := range []string{"killed", "cut off", "out of space"} {
			for _, victim := range []string{"origin", "witness"} {
				t.Run(step+"/"+victim+" "+fault, func(t *testing.T) {
					simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
						faultAtStep(t, c, step, fault, victim == "origin")
					})
				})
			}
		}
	}
}

func faultAtStep(t *testing.T, c *sim.Cluster, step, fault string, atOrigin bool) {
	g := pairOf(t, c)
	check := simtest.Watch(t, c)
	leaveLogToWitness(t, c, g)
	victim := g.witness
	if atOrigin {
		victim = g.replica
	}
	var struck, full atomic.Bool
	strike := sync.OnceFunc(func() {
		struck.Store(true)
		switch fault {
		case "killed":
			c.Crash(victim)
		case "cut off":
			c.Isolate(victim)
		default:
			full.Store(true)
		}
	})
	for _, h := range []int{g.replica, g.witness} {
		c.Hosts[h].Disk.SetFault(func(what, name string) error {
			if h == g.replica && originSteps[step](what, name) {
				strike()
			}
			// A log waits for space and does not fail, so members that run are spared.
			runs := !strings.HasPrefix(name, "seed-") && (what == "log" || what == "stable")
			if h == victim && full.Load() && !runs && what != "open" {
				return syscall.ENOSPC
			}
			return nil
		})
	}
	p, err := c.Prepare(g.replica, simtest.IDs(c, g.master))
	if step == "prepared" {
		strike()
	}
	if err == nil {
		err = c.Commit(p)
	}
	t.Logf("the commands have ended with %v", err)
	if !struck.Load() {
		t.Fatal("the step was not reached")
	}
	if fault == "killed" {
		c.Kill(victim)
	}
	time.Sleep(3 * time.Second)
	full.Store(false)
	c.Net.HealAll()
	if fault == "killed" {
		simtest.Restart(t, c, victim)
	}
	simtest.Await(t, "the successor", func() bool {
		if g.inMap(c).Generation == 0 && c.Commit(p) != nil {
			p, _ = c.Prepare(g.replica, simtest.IDs(c, g.master))
		}
		return g.inMap(c).Generation > 0
	})
	check()
	g.mustBe(t, c, 1)
	awaitNoSeeds(t, c)
}

// The metadata group commits BeginRecovery or FinishRecovery after the command has timed out. A
// plan without a command is cancelled, and a repeated COMMIT learns the outcome.
func TestChangeOfARecoveryComesLate(t *testing.T) {
	withPair(t, func(t *testing.T, c *sim.Cluster, g pair) {
		lose(t, c, g.master, g.witness)
		c.SilenceDeadHosts() // a command asks them for three seconds, and then sends its change
		late := func(command func() error) {
			over := make(chan struct{})
			time.AfterFunc(time.Second, func() {
				for _, h := range c.Hosts {
					h.Disk.SetFault(func(what, name string) error {
						if what == "log" && strings.HasPrefix(name, "meta-") {
							<-over
						}
						return nil
					})
				}
			})
			err := command()
			close(over)
			mustFail(t, err, "has not confirmed")
			time.Sleep(5 * time.Second)
		}
		late(func() error {
			_, err := c.Prepare(g.replica, simtest.IDs(c, g.master, g.witness))
			return err
		})
		g.mustBe(t, c, 0)
		p := simtest.Prepare(t, c, g.replica, g.master, g.witness)
		late(func() error { return c.Commit(p) })
		simtest.Commit(t, c, p)
		g.mustBe(t, c, 1)
		simtest.MustKeep(t, c, g.slots.Start)
		simtest.Watch(t, c)()
	})
}

// The origin is lost before anybody has a copy of the successor. The next recovery begins empty,
// and an import finds all keys in the store that the other survivor has set aside.
func TestOriginIsLostAfterCommit(t *testing.T) {
	withFive(t, func(t *testing.T, c *sim.Cluster, lost []int, origin, other, _ int) {
		const keys = 100 // more than the log keeps
		id, tag := sim.GroupOf(c, origin), sim.KeyOf(0)
		simtest.SetKeys(t, c, c.Master(0), tag, 0, keys)
		lose(t, c, lost...)
		p := simtest.Prepare(t, c, origin, lost...)
		c.Hosts[origin].Disk.SetFault(func(what, name string) error {
			if opensSuccessor(what, name) {
				c.Crash(origin)
			}
			return nil
		})
		_ = c.Commit(p)
		simtest.LoseNow(c, origin)
		awaitSetAside(t, c, other, "group-"+string(id))
		simtest.MustSay(t, simtest.Recover(t, c, other, append(lost, origin)...), "needs a backup")

		imported := importSetAside(t, c.Hosts[other], "group-"+string(id))
		for i := range keys {
			if key := fmt.Sprintf("{%s}%d", tag, i); !bytes.Contains(imported, []byte(key)) {
				t.Errorf("the import lacks %s", key)
			}
		}
		simtest.Watch(t, c)()
	})
}

// importSetAside copies a store that a host has set aside into real files, and returns the RDB file
// that an import makes of them.
func importSetAside(t *testing.T, h *sim.Host, name string) []byte {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := slices.Index(h.Disk.SetAsideNames(), name)
	from, err := h.Disk.SetAside().OpenGroup(fmt.Sprint(name, ".", at), persistence.GroupOptions{})
	must(err)
	path := t.TempDir()
	dir, err := persistence.OpenDir(path, "nodes.conf", slog.New(slog.DiscardHandler))
	must(err)
	to, err := dir.OpenGroup(name, persistence.GroupOptions{})
	must(err)
	about, snapshot, err := replica.OpenNewest(from)
	must(err)
	must(errors.Join(replica.StoreCopy(to, about, snapshot), snapshot.Close(),
		replica.Continue(to, func(e replica.Entry) ([]byte, error) {
			return replica.EntriesAfter(from, e)
		}), to.Close(), dir.SetAsideGroup(name), dir.Close()))
	read, err := datadir.Read(t.Context(),
		[]string{filepath.Join(path, "nodes.data", persistence.SetAsideName)},
		datadir.Options{Scratch: t.TempDir(), Salvage: true})
	must(err)
	file, err := os.ReadFile(read.Groups[0].File)
	must(err)
	return file
}

// The origin's disk is full at COMMIT, so it cannot begin with its seed. The best log, from which
// that is made, is set aside by then. A second recovery must use the seed, and not the origin's old
// store.
func TestSecondRecoveryFindsTheSeed(t *testing.T) {
	withFive(t, func(t *testing.T, c *sim.Cluster, lost []int, origin, best, _ int) {
		check, id := simtest.Watch(t, c), sim.GroupOf(c, origin)
		c.Kill(origin)
		time.Sleep(time.Second)
		lose(t, c, lost...)
		simtest.Restart(t, c, origin)
		p, node := simtest.Prepare(t, c, origin, lost...), c.Node(origin)
		c.Hosts[origin].Disk.SetFault(func(what, _ string) error {
			if g := node.Map().Group(id); g.Seed == p.ID && g.Recovery == nil && what != "log" {
				return syscall.ENOSPC
			}
			return nil
		})
		simtest.Commit(t, c, p)
		awaitSetAside(t, c, best, "group-"+string(id))
		simtest.TakeOver(t, c, best)
		check()
		awaitNoSeeds(t, c)
	})
}

// The successor has taken writes, and is lost. A node returns whose full disk keeps it from setting
// its store of the ended group aside. TAKEOVER must not go back to that store.
func TestTakeoverRefusesAnEndedGeneration(t *testing.T) {
	simtest.Simulate(t, 10, 5, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 5
		id, key := sim.GroupOf(c, master), sim.KeyOf(c.FirstSlot(master))
		witness := c.WitnessOf(0, id)
		simtest.Do(t, c, master, "SET", key, "old")
		lose(t, c, master, witness)
		simtest.TakeOver(t, c, replica)
		simtest.Do(t, c, replica, "SET", key, "new")
		simtest.LoseNow(c, replica)
		simtest.AwaitFailed(t, c, c.ID(replica))
		simtest.Return(t, c, master)
		node := c.Node(master)
		c.Hosts[master].Disk.SetFault(func(what, _ string) error {
			if g := node.Map().Group(id); g.Generation > 0 && g.Recovery == nil && what == "file" {
				return syscall.ENOSPC
			}
			return nil
		})
		simtest.Await(t, "the master is back", func() bool {
			return node.Map().Group(id).Generation > 0 && !node.Map().Node(c.ID(master)).Failed
		})
		err := c.Call(master, "CLUSTER", "FAILOVER", "TAKEOVER").Err
		mustFail(t, err, "from before the last recovery")
	})
}
