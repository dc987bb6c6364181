package data

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// blocked starts a command that waits at host i. Its reply comes from the channel.
func blocked(
	t *testing.T, c *sim.Cluster, i int, words ...string,
) (*client.Conn, <-chan client.Reply) {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(i), time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	reply := make(chan client.Reply, 1)
	before := c.Info(i, "blocked_clients", "INFO", "clients")
	go func() {
		reply <- conn.Do(words...)
		conn.Close()
	}()
	if !sim.Until(time.Second, func() bool {
		return c.Info(i, "blocked_clients", "INFO", "clients") != before
	}) {
		t.Fatalf("%s does not wait", words)
	}
	return conn, reply
}

// A client that waits is served by a push, answered when its time is over, and told when the master
// changes or the slot goes to another group. One that has gone takes nothing with it.
func TestClientsWaitForKeys(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 2
		key := sim.KeyOf(0)
		_, reply := blocked(t, c, master, "BLPOP", key, "0")
		simtest.Do(t, c, master, "RPUSH", key, "a")
		if r := <-reply; len(r.Value.Array()) != 2 || r.Value.Array()[1].String() != "a" {
			t.Errorf("served with %s, %v", r.Value, r.Err)
		}

		began := time.Now()
		_, reply = blocked(t, c, master, "BRPOP", key, "1.5")
		if r := <-reply; !r.Nil() || time.Since(began) > 1600*time.Millisecond {
			t.Errorf("%s, %v, after %v", r.Value, r.Err, time.Since(began))
		}

		conn, _ := blocked(t, c, master, "BLPOP", key, "0")
		conn.Close()
		if !sim.Until(time.Second, func() bool {
			return c.Info(master, "blocked_clients", "INFO", "clients") == "0"
		}) {
			t.Fatal("the master does not notice that the client has gone")
		}
		simtest.Do(t, c, master, "RPUSH", key, "b")
		if got := simtest.Do(t, c, master, "LPOP", key); got != "b" {
			t.Errorf("somebody who had gone has taken b: %q", got)
		}

		_, reply = blocked(t, c, master, "BLPOP", key, "0")
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
		if r := <-reply; !strings.HasPrefix(fmt.Sprint(r.Err), "UNBLOCKED ") {
			t.Errorf("after a failover: %s, %v", r.Value, r.Err)
		}
	})
}

// A master's disk hangs with one entry in its sync and a second one behind it, so that its Raft
// stands still as the leader. Another master serves. Clients that cache what they have read at the
// old one hear of that at once. Those that wait there learn their fate when the disk goes on.
func TestClientsOfAMasterWhoseDiskHangs(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const old = 0
		list, cached := sim.KeyOf(0), sim.KeyOf(1)
		conn, invalidations := caching(t, c, old)
		defer conn.Close()
		conn.Do("GET", cached)
		waits, reply := blocked(t, c, old, "BLPOP", list, "0")
		defer waits.Close()
		simtest.Do(t, c, old, "SET", sim.KeyOf(2), "its expiry is the second entry", "PX", "200")
		freed, free := context.WithCancel(context.Background())
		defer free()
		c.Hosts[old].Disk.SetFault(func(string, string) error { <-freed.Done(); return nil })
		c.Call(old, "SET", sim.KeyOf(3), "the first entry")

		var next int
		if !sim.Until(10*time.Second, func() bool { next = c.Master(0); return next > old }) {
			t.Fatal("no other master")
		}
		simtest.Do(t, c, next, "SET", cached, "new")
		invalidations.want(t, "the client that caches", "message __redis__:invalidate ")
		time.Sleep(20 * time.Second)
		free()
		select {
		case r := <-reply:
			if !strings.HasPrefix(fmt.Sprint(r.Err), "UNBLOCKED ") {
				t.Errorf("the client that waits gets %s, %v", r.Value, r.Err)
			}
		case <-time.After(10 * time.Second):
			t.Error("the client still waits")
		}
	})
}

// Each element that is pushed while masters die, and clients come and go, is taken once at most,
// and none is lost but by those whose outcome is unknown.
func TestQueuesWhileMastersDie(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testQueues(t, seed, func(c *sim.Cluster, rng *rand.Rand) {
				time.Sleep(time.Duration(1000+rng.IntN(3000)) * time.Millisecond)
				master := c.Master(uint16(rng.IntN(2) * (sim.SlotCount - 1)))
				if master < 0 {
					return
				}
				if rng.IntN(3) == 0 {
					c.Isolate(master)
					time.Sleep(4 * time.Second)
					c.Net.HealAll()
					return
				}
				c.Kill(master)
				time.Sleep(3 * time.Second)
				if err := c.Start(master); err != nil {
					t.Fatal(err)
				}
			})
		})
	}
}

// The same while the slots go from master to master, and these hand over or die now and then.
func TestQueuesWhileSlotsMove(t *testing.T) {
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testQueues(t, seed, func(c *sim.Cluster, rng *rand.Rand) {
				before := simtest.Migrate(t, c)
				victim := -1
				time.Sleep(time.Duration(rng.IntN(300)) * time.Millisecond)
				switch rng.IntN(6) {
				case 0:
					if victim = c.Master(uint16(rng.IntN(2) * (sim.SlotCount - 1))); victim >= 0 {
						c.Kill(victim)
					}
				case 1:
					c.Call(rng.IntN(6), "CLUSTER", "FAILOVER")
				}
				time.Sleep(time.Second)
				if victim >= 0 {
					if err := c.Start(victim); err != nil {
						t.Fatal(err)
					}
				}
				simtest.AwaitMigration(t, c, before)
			})
		})
	}
}

func testQueues(t *testing.T, seed uint64, trouble func(c *sim.Cluster, rng *rand.Rand)) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		q, rng := simtest.NewQueues(), rand.New(rand.NewPCG(1, seed))
		stopPushing, stopTaking := make(chan struct{}), make(chan struct{})
		var producers, consumers sync.WaitGroup
		tags := []string{sim.KeyOf(0), sim.KeyOf(sim.SlotCount - 1)}
		for i := range 12 {
			tag, own := tags[i%2], rand.New(rand.NewPCG(seed, uint64(i)))
			if i < 4 {
				producers.Go(func() { q.Produce(c, tag, fmt.Sprint("p", i), own, stopPushing) })
			} else {
				consumers.Go(func() { q.Consume(c, tag, fmt.Sprint("c", i), own, stopTaking) })
			}
		}
		for range 12 {
			trouble(c, rng)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		close(stopPushing)
		producers.Wait()
		time.Sleep(5 * time.Second)
		close(stopTaking)
		consumers.Wait()
		for _, tag := range tags {
			conn := client.NewCluster(c.Dial, c.Addrs(), time.Second)
			for _, key := range []string{"{" + tag + "}1", "{" + tag + "}2"} {
				r := conn.Do(context.Background(), "LRANGE", key, "0", "-1")
				if r.Err != nil {
					t.Fatal(r.Err)
				}
				for _, v := range r.Value.Array() {
					q.Take(v.String(), "the list")
				}
			}
			conn.Close()
		}
		for _, w := range q.Check() {
			t.Error(w)
		}
		t.Logf("%d elements pushed, %d taken, %d lost, unknown %v", len(q.Pushed), q.Served, q.Lost,
			q.Unknown)
		if q.Served < 100 {
			t.Errorf("only %d elements were taken: the test shows little", q.Served)
		}
		simtest.Verify(t, c)
	})
}

// A client waits for keys in two slots, and one of these leaves its master: it is told at once to
// try again, and then waits at both masters.
func TestSlotsPartWhileAClientWaits(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		first, second := "06S", "" // the first's slot is 0
		for i := 0; second == ""; i++ {
			if key := fmt.Sprint(i); slotmap.KeySlot([]byte(key)) == 5000 {
				second = key
			}
		}
		_, reply := blocked(t, c, 0, "BLPOP", first, second, "0")
		simtest.Do(t, c, 0, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "5000", "5000", "NODE",
			string(c.Node(1).Self()))
		select {
		case r := <-reply:
			if r.Err == nil || !strings.Contains(r.Err.Error(), "TRYAGAIN") {
				t.Errorf("answered with %s, %v", r.Value, r.Err)
			}
		case <-time.After(900 * time.Millisecond):
			t.Errorf("not answered: %v", (<-reply).Err)
		}
		_, reply = blocked(t, c, 0, "BLPOP", first, second, "0")
		simtest.Do(t, c, 1, "RPUSH", second, "x")
		if r := <-reply; r.Err != nil || len(r.Value.Array()) != 2 {
			t.Errorf("the second wait ended with %s, %v", r.Value, r.Err)
		}
	}, "--cluster-allow-cross-slot", "yes")
}
