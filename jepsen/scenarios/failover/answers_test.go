package failover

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
)

// Client libraries send a write again if its connection was closed, or if the answer tells them to
// go elsewhere or to try later. As long as no process dies, such a write has not run and never
// will, whatever nodes, operators and disks do.
func TestWhatClientsRepeatDidNotRun(t *testing.T) {
	for seed := range uint64(6) {
		timeout := []string{"1000", "3000", "15000"}[seed%3]
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			var w repeated
			stop := make(chan struct{})
			var all sync.WaitGroup
			for i := range 4 {
				all.Go(func() { w.write(c, i, rand.New(rand.NewPCG(seed, uint64(i))), stop) })
			}
			disturb(t, c, rand.New(rand.NewPCG(seed, 4)))
			close(stop)
			all.Wait()
			if err := c.Settle(2 * time.Minute); err != nil {
				t.Fatal(err)
			}
			conn, err := client.Open(context.Background(), c.Dial, c.Addr(c.Master(0)), time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			for key, answer := range w.keys {
				if r := conn.Do("GET", key); !r.Nil() {
					t.Errorf("seed %d: the write of %s ran; its client heard %v", seed, key, answer)
				}
			}
		}, "--cluster-node-timeout", timeout)
	}
}

// repeated is the writes that client libraries would repeat.
type repeated struct {
	mu   sync.Mutex
	keys map[string]error // each is written once
}

// write sends writes one after the other, to any node that takes them.
func (w *repeated) write(c *sim.Cluster, id int, chance *rand.Rand, stop <-chan struct{}) {
	var conn *client.Conn
	for i := 0; ; i++ {
		time.Sleep(time.Duration(chance.IntN(20)) * time.Millisecond)
		select {
		case <-stop:
			if conn != nil {
				conn.Close()
			}
			return
		default:
		}
		if conn == nil {
			addr := c.Addr(chance.IntN(3))
			opened, err := client.Open(context.Background(), c.Dial, addr, 5*time.Minute)
			if err != nil {
				continue
			}
			conn = opened
		}
		key := fmt.Sprintf("%d-%d", id, i)
		r := conn.Do("SET", key, "v")
		if r.Err == nil || strings.HasPrefix(r.Err.Error(), "INDETERMINATE ") {
			continue
		}
		w.mu.Lock()
		if w.keys == nil {
			w.keys = map[string]error{}
		}
		w.keys[key] = r.Err
		w.mu.Unlock()
		conn.Close()
		conn = nil
	}
}

// disturb does what ends connections or makes writes wait, but kills no node.
func disturb(t *testing.T, c *sim.Cluster, chance *rand.Rand) {
	t.Helper()
	upTo := func(d time.Duration) time.Duration { return time.Duration(chance.Int64N(int64(d))) }
	for range 12 {
		time.Sleep(upTo(1500 * time.Millisecond))
		i := c.Master(0)
		if i < 0 || chance.IntN(3) == 0 {
			i = chance.IntN(3)
		}
		disk := c.Hosts[i].Disk
		switch chance.IntN(8) {
		case 0, 1:
			ctx, cancel := context.WithTimeout(context.Background(), upTo(3*time.Second))
			c.Hosts[i].Node.Stop(ctx)
			cancel()
			c.Hosts[i].Node = nil
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		case 2, 3:
			stall := upTo(3 * time.Second)
			disk.SetFault(func(string, string) error { time.Sleep(stall); return nil })
			time.AfterFunc(upTo(5*time.Second), func() { disk.SetFault(nil) })
		case 4:
			c.Isolate(i)
			time.AfterFunc(upTo(5*time.Second), c.Net.HealAll)
		case 5:
			c.Call(i, "CLIENT", "KILL", "TYPE", "normal")
		case 6:
			c.Call(i, "CLUSTER", "FAILOVER")
		case 7:
			c.Call(i, "CLIENT", "PAUSE", "300", "WRITE")
		}
	}
	time.Sleep(10 * time.Second)
}

// The disk of a master stands still, as one that is full. Another node takes over, of which no log
// tells the old master; it sends clients there all the same.
func TestMasterWithoutADiskKnowsTheNext(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const key, slot = "a", 15495
		old := c.Master(slot)
		simtest.Do(t, c, old, "SET", key, "1")
		c.SlowDisk(old, time.Minute)
		var r client.Reply
		if !sim.Until(30*time.Second, func() bool {
			r = c.Call(old, "GET", key)
			return r.Err != nil && strings.HasPrefix(r.Err.Error(), "MOVED ")
		}) {
			t.Errorf("it answers %q, %v", r.Value, r.Err)
		}
		if r.Err != nil && !strings.HasSuffix(r.Err.Error(), c.Addr(c.Master(slot))) {
			t.Errorf("it answers %v, and the master is %s", r.Err, c.Addr(c.Master(slot)))
		}
		c.Hosts[old].Disk.SetFault(nil)
	}, "--cluster-require-full-coverage", "no")
}

// A transaction that only reads meets a key that has just expired, and so runs with an entry. The
// replies to the frontend's commands in it stand in their places all the same.
func TestTransactionReadsAnExpiredKey(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		conn, err := client.Open(t.Context(), c.Dial, c.Addr(0), 30*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for range 3 {
			simtest.Do(t, c, 0, "SET", "k", "v", "PX", "1")
			time.Sleep(2 * time.Millisecond) // in virtual time: the key has just expired
			var got []string
			for _, r := range conn.Pipeline([]string{"MULTI"}, []string{"EXISTS", "k"},
				[]string{"PUBLISH", "news", "x"}, []string{"TTL", "k"}, []string{"EXEC"}) {
				if r.Err != nil {
					t.Fatalf("%v, behind %q", r.Err, got)
				}
				got = append(got, r.Value.String())
			}
			if want := "[OK QUEUED QUEUED QUEUED [0 0 -2]]"; fmt.Sprint(got) != want {
				t.Fatalf("%q, wanted %s", got, want)
			}
		}
	})
}
