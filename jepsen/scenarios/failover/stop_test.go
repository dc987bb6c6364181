package failover

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
)

// The nodes of a cluster are restarted one after the other, and too fast: a master is stopped when
// its only replica has just been started, and has not caught up. The master stays until it can hand
// over, so writes hardly pause; and it does not wait for a replica that is not there.
func TestStopWaitsForAReplicaThatComesBack(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		for i := range 4 {
			for j := range 4 {
				c.Net.Delay(c.Name(i), c.Name(j), 5*time.Millisecond)
			}
		}
		master, replica := 0, 2
		if m := c.Node(0).Map(); m.GroupOf(c.Node(0).Self()) != m.GroupOf(c.Node(2).Self()) {
			replica = 3
		}
		group := c.Node(master).Map().GroupOf(c.Node(master).Self()).ID
		l := sim.StartLoad(c, 4, 12)
		for range 5 {
			c.Kill(replica)
			time.Sleep(5 * time.Second) // it is not alive any more for its master
			if err := c.Start(replica); err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			c.Stop(master)
			if took := time.Since(began); took > 2*time.Second {
				t.Errorf("the stop took %v", took)
			}
			g := c.Node(replica).Map().Group(group)
			if !sim.Until(300*time.Millisecond, func() bool {
				return c.LeadsGroup(replica, group)
			}) {
				t.Errorf("the replica does not lead after its master has been stopped: %+v", g)
			}
			time.Sleep(3 * time.Second)
			if err := c.Start(master); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			master, replica = replica, master
		}
		c.Kill(replica)
		time.Sleep(5 * time.Second)
		began := time.Now()
		c.Stop(master)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the stop of a master without a replica took %v", took)
		}
		for _, h := range []int{master, replica} {
			if err := c.Start(h); err != nil {
				t.Fatal(err)
			}
		}
		simtest.Finish(t, c, l)
	})
}

// A master of three is stopped while one of its replicas has just been started, and has a slow disk
// and much to catch up: what is left could take no writes until it had. The master stays until
// then.
func TestStopLeavesAMajority(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const late = 2
		l := sim.StartLoad(c, 6, 13)
		c.Pace.Set(2 * time.Millisecond)
		c.Kill(late)
		time.Sleep(10 * time.Second)
		c.Pace.Set(sim.UsualPace)
		c.Hosts[late].Disk.SetFault(func(string, string) error {
			time.Sleep(5 * time.Millisecond)
			return nil
		})
		if err := c.Start(late); err != nil {
			t.Fatal(err)
		}
		pause := make(chan time.Duration)
		stopped := make(chan struct{})
		go func() { pause <- longestPause(l, stopped) }()
		began := time.Now()
		c.Stop(c.Master(0))
		t.Logf("the stop took %v", time.Since(began))
		time.Sleep(2 * time.Second)
		close(stopped)
		if worst := <-pause; worst > 300*time.Millisecond {
			t.Errorf("no write was acknowledged for %v", worst)
		}
		c.Hosts[late].Disk.SetFault(nil)
		simtest.Finish(t, c, l)
	})
}

// All nodes are stopped, one after the other, as `redoubt-cluster down` does. The later ones find
// nobody to hand over to, who was there a moment ago: they do not wait for them.
func TestStopOfTheWholeCluster(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLoad(c, 4, 14)
		for range 5 {
			for i := range 6 {
				began := time.Now()
				c.Stop(i)
				if took := time.Since(began); took > 3*time.Second {
					t.Errorf("the stop of node %d took %v", i, took)
				}
			}
			for i := range 6 {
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

// longestPause is the longest time between two acknowledged writes until stopped is closed.
func longestPause(l *sim.Load, stopped <-chan struct{}) (worst time.Duration) {
	acked, at := l.Acked(), time.Now()
	for {
		select {
		case <-stopped:
			return max(worst, time.Since(at))
		case <-time.After(time.Millisecond):
		}
		worst = max(worst, time.Since(at))
		if now := l.Acked(); now != acked {
			acked, at = now, time.Now()
		}
	}
}

// A master is stopped because its disk stalls, and so does that of a replica. A write that is under
// way then is answered before its connection is closed: it may be applied later, and a client that
// only loses its connection would send it again.
func TestStopAnswersWrites(t *testing.T) {
	for _, patience := range []time.Duration{0, 5 * time.Second} {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			master := c.Master(0)
			conn, err := client.Open(context.Background(), c.Dial, c.Addr(master), time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			const stall = 4 * time.Second
			slow := []*memstore.Memory{c.Hosts[master].Disk, c.Hosts[(master+1)%3].Disk}
			for _, disk := range slow {
				disk.SetFault(func(string, string) error { time.Sleep(stall); return nil })
			}
			time.AfterFunc(100*time.Millisecond, func() {
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				defer cancel()
				c.Hosts[master].Node.Stop(ctx)
			})
			if r := conn.Do("INCR", sim.KeyOf(0)); client.Broken(r) {
				t.Errorf("no answer when the node is stopped within %v: %v", patience, r.Err)
			}
			for _, disk := range slow {
				disk.SetFault(nil)
			}
			time.Sleep(time.Minute)
			c.Hosts[master].Node = nil
		})
	}
}

// As TestStopLeavesAMajority, but the late replica needs seconds to catch up. The first request
// that it answers is as old as its absence, and brings all that was committed then.
func TestStopWaitsForAVoterThatIsFarBehind(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		c.Kill(2)
		simtest.Do(t, c, 0, "INCR", "b")
		time.Sleep(10 * time.Second) // the absence
		for range 500 {
			simtest.Do(t, c, 0, "SET", "long", strings.Repeat("x", 100<<10))
		}
		c.MoveAway(40*time.Millisecond, 2)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		c.Node(0).Stop(ctx)
		c.Hosts[0].Node = nil
		began := time.Now()
		simtest.Await(t, "a write", func() bool {
			return c.Call(1, "INCR", "b").Err == nil || c.Call(2, "INCR", "b").Err == nil
		})
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("no write for %v", took)
		}
	})
}

func TestShutdownSaveWaitsForASave(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "a", "1")
		c.SlowDisk(0, 100*time.Millisecond)
		simtest.Do(t, c, 0, "BGSAVE")
		r := c.Call(0, "SHUTDOWN", "SAVE")
		select {
		case <-c.Node(0).Done():
		case <-time.After(time.Minute):
			t.Errorf("the node runs on: %v", r.Err)
		}
	})
}
