package membership

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// A slot goes to nobody only when it is empty, and what was deleted at one owner does not come back
// when the slot returns to another, who had the key too.
func TestSlotComesBackWithoutOldKeys(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Meet(t, c, 0, 1)
		simtest.Together(t, c, 2, 0, 1)
		const slot = "15495" // of the key "a"
		pass := func(from, to int) {
			t.Helper()
			simtest.Do(t, c, from, "SET", "a", "old")
			simtest.Refused(t, c, from, "have keys", "CLUSTER", "DELSLOTS", slot)
			if got := simtest.Do(t, c, from, "GET", "a"); got != "old" {
				t.Errorf("after a refused DELSLOTS the key is %q", got)
			}
			simtest.Do(t, c, from, "DEL", "a")
			simtest.Do(t, c, from, "CLUSTER", "DELSLOTS", slot)
			simtest.Do(t, c, to, "CLUSTER", "ADDSLOTS", slot)
			if r := c.Call(to, "GET", "a"); r.Err != nil || !r.Nil() {
				t.Errorf("host %d took the slot up with %q, %v", to, r.Value.String(), r.Err)
			}
		}
		simtest.Do(t, c, 0, "SET", "a", "1")
		// all or none
		simtest.Refused(t, c, 0, "have keys", "CLUSTER", "DELSLOTS", "1", slot, "16000")
		if n := c.Node(0).Map().Assigned(); n != 16384 {
			t.Errorf("%d slots are left after a refused DELSLOTS", n)
		}
		for range 3 {
			pass(0, 1)
			pass(1, 0)
		}
	})
}

// writer sets and deletes one key on one host, and knows what was acknowledged last. Its pauses
// are random: in step with the node it would always have the key when the node looks.
type writer struct {
	stop chan struct{}
	done chan struct{}
	last string // "" for a key that was deleted
	sets int
}

func write(c *sim.Cluster, host int, key string) *writer {
	// virtual time: the same in each run
	dice := rand.New(rand.NewPCG(uint64(time.Now().UnixNano()), 0))
	pause := func() { time.Sleep(time.Duration(dice.Int64N(int64(4 * time.Millisecond)))) }
	w := &writer{stop: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(w.done)
		for n := 0; ; n++ {
			select {
			case <-w.stop:
				return
			default:
			}
			value := fmt.Sprint(n)
			if c.Call(host, "SET", key, value).Outcome == client.Done {
				w.last = value
				w.sets++
			}
			pause()
			if c.Call(host, "DEL", key).Outcome == client.Done {
				w.last = ""
			}
			pause()
		}
	}()
	return w
}

// end stops the writer.
func (w *writer) end() {
	close(w.stop)
	<-w.done
}

// A master that is being written to is reset: either that is refused, or nothing is lost, since its
// slots were shut while they were empty. That is so at about one moment in twenty, so later moments
// are played until it has happened a few times.
func TestResetLosesNothing(t *testing.T) {
	const moments, enough = 40, 3
	resets, at := 0, 0
	for ; at < moments || resets < enough && at < 10*moments; at++ {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Meet(t, c, 0, 1)
			simtest.Together(t, c, 2, 0, 1)
			c.SlowDisk(0, time.Millisecond)
			w := write(c, 0, "a")
			time.Sleep(100*time.Millisecond + time.Duration(at)*310*time.Microsecond)
			r := c.Call(0, "CLUSTER", "RESET")
			time.Sleep(10 * time.Millisecond)
			w.end()
			switch {
			case w.sets == 0:
				t.Error("nothing was written")
			case r.Err == nil:
				resets++
				if w.last != "" {
					t.Errorf("RESET answered OK, and %s, which was acknowledged, is gone", w.last)
				}
			default:
				if got := simtest.Do(t, c, 0, "GET", "a"); got != w.last {
					t.Errorf("after %v the key is %q, not %q", r.Err, got, w.last)
				}
			}
		})
	}
	if resets < enough || resets == at {
		t.Errorf("%d of %d resets were carried out: the test shows nothing", resets, at)
	}
}

// A node that is being written to joins a cluster that owns its slots: either it gives them up, or
// it stays alone with what was acknowledged.
func TestJoinLosesNothing(t *testing.T) {
	joined := 0
	for at := range 40 {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Meet(t, c, 0, 1)
			simtest.Together(t, c, 2, 0, 1)
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			c.SlowDisk(2, time.Millisecond)
			w := write(c, 2, "a")
			time.Sleep(100*time.Millisecond + time.Duration(at)*310*time.Microsecond)
			simtest.Meet(t, c, 2, 0)
			time.Sleep(10 * time.Second)
			w.end()
			if len(c.Node(2).Map().Nodes()) > 1 {
				joined++
				if w.last != "" {
					t.Errorf("the node joined, and %s, which was acknowledged, is gone", w.last)
				}
			} else if got := simtest.Do(t, c, 2, "GET", "a"); got != w.last {
				t.Errorf("the node stayed alone, and the key is %q, not %q", got, w.last)
			}
		})
	}
	if joined == 0 || joined == 40 {
		t.Errorf("%d of 40 nodes joined: the test shows nothing", joined)
	}
}

// A node is killed while RESET writes its config file. Whether that was written or not, it is a
// node that can be used afterwards.
func TestKilledWhileResetting(t *testing.T) {
	for try := range 24 {
		write := 1 + try%6
		simtest.Bare(t, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			time.Sleep(2 * time.Second) // the map is in the config file
			left, disk := write, c.Hosts[0].Disk
			disk.Seed(uint64(try)) // decides whether the write under way is there afterwards
			disk.SetFault(func(what, _ string) error {
				if what != "config" && what != "file" {
					return nil
				}
				if left--; left == 0 {
					disk.Crash()
				}
				if left <= 0 {
					return errors.New("killed")
				}
				return nil
			})
			c.Call(0, "CLUSTER", "RESET")
			c.Kill(0)
			disk.SetFault(nil)
			if err := c.Start(0); err != nil {
				t.Fatalf("killed at write %d: %v", write, err)
			}
			if !sim.Until(20*time.Second, func() bool {
				c.Call(0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383") // refused if it has them
				return c.Call(0, "SET", "a", "1").Err == nil
			}) {
				t.Errorf("killed at write %d: %v", write, c.Call(0, "SET", "a", "1").Err)
			}
		})
	}
}

// CONFIG SET cluster-node-timeout restarts the node's members; a meeting waits for that.
func TestMeetWhileTimeoutChanges(t *testing.T) {
	for after := range 30 {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			time.Sleep(time.Second)
			for i := range 2 {
				c.SlowDisk(i, 5*time.Millisecond)
				simtest.Do(t, c, i, "CONFIG", "SET", "cluster-node-timeout", "2000")
			}
			time.Sleep(time.Duration(after) * time.Millisecond)
			simtest.Meet(t, c, 0, 1)
			simtest.Together(t, c, 2, 0, 1)
		}, "--bind", "*") // so that they have to find out their own addresses
	}
}

// A master that was started again applies nothing before its group has a leader, so it shows no
// keys. They are in its log, and it is not reset.
func TestResetOfMasterWithoutMajority(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "1") // slot 3300
		witness := c.WitnessOf(0, c.Node(0).Map().GroupOf(c.Node(0).Self()).ID)
		c.Kill(0, 3, witness)
		c.Wipe(3, true) // the only other copy is gone for good
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		simtest.Refused(t, c, 0, unconfirmed, "CLUSTER", "RESET")
		if err := c.Start(witness); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool {
			return c.Call(0, "GET", "b").Value.String() == "1"
		}) {
			t.Errorf("the key is gone: %v", c.Call(0, "GET", "b").Err)
		}
	})
}

// In a cluster of two the replica is reset while its master is away, or was just started. The
// master needs the replica's votes to serve again: whatever RESET answers, the key can be read
// afterwards, if need be after a TAKEOVER.
func TestResetOfReplicaInClusterOfTwo(t *testing.T) {
	for at := -200 * time.Millisecond; at <= 600*time.Millisecond; at += 100 * time.Millisecond {
		for master := range 2 { // either may have the only vote in the metadata group
			simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
				replica := 1 - master
				simtest.Do(t, c, master, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				simtest.Meet(t, c, 1, 0)
				simtest.Together(t, c, 2, 0, 1)
				simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
				if err := c.Settle(time.Minute); err != nil {
					t.Fatal(err)
				}
				simtest.Do(t, c, master, "SET", "a", "1")
				c.Kill(master)
				time.Sleep(2 * time.Second)
				if at < -100*time.Millisecond { // it has not heard its master since its own start
					c.Kill(replica)
					if err := c.Start(replica); err != nil {
						t.Fatal(err)
					}
					time.Sleep(2 * time.Second)
				}
				if at < 0 {
					c.Call(replica, "CLUSTER", "RESET")
				}
				if err := c.Start(master); err != nil {
					t.Fatal(err)
				}
				if at >= 0 {
					time.Sleep(at)
					c.Call(replica, "CLUSTER", "RESET")
				}
				read := func(i int) bool { return c.Call(i, "GET", "a").Value.String() == "1" }
				there := func() bool { return read(master) || read(replica) }
				if !sim.Until(10*time.Second, there) && at < 0 {
					sim.Until(30*time.Second, func() bool {
						return c.Call(master, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
					})
				}
				if !there() {
					t.Errorf("the replica was reset %v after the start of its master: %v",
						at, c.Call(master, "GET", "a").Err)
				}
			})
		}
	}
}
