package data

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// avg_ttl is the mean time that keys with an expiry have left, on master and replica.
func TestAverageTTL(t *testing.T) {
	simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
		expect := func(want time.Duration) {
			t.Helper()
			for host := range 2 {
				_, text, _ := strings.Cut(c.Info(host, "db0", "INFO", "keyspace"), "avg_ttl=")
				text, _, _ = strings.Cut(text, ",")
				got, err := time.ParseDuration(text + "ms")
				if err != nil || (got-want).Abs() > want/100 {
					t.Errorf("host %d: avg_ttl is %q, want %v", host, text, want)
				}
			}
		}
		simtest.Do(t, c, 0, "SET", "stays", "1")
		simtest.Do(t, c, 0, "SET", "a", "1", "EX", "100")
		simtest.Do(t, c, 0, "SET", "b", "1", "EX", "300")
		time.Sleep(10 * time.Second) // the mean of 200 seconds has to fall as time passes
		expect(190 * time.Second)
		simtest.Do(t, c, 0, "PERSIST", "a")
		simtest.Do(t, c, 0, "DEL", "b")
		time.Sleep(time.Second) // the replica applies both
		expect(0)
	})
}

// aof_rewrites counts BGREWRITEAOF and no other snapshot, until CONFIG RESETSTAT.
// rdb_last_load_keys_loaded is the keys of the snapshot that a start has loaded, without the log's.
func TestInfoCountsRewritesAndLoadedKeys(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		field := func(name string) string { return c.Info(0, name, "INFO", "persistence") }
		expect := func(when, rewrites, loaded string) {
			t.Helper()
			r, l := field("aof_rewrites"), field("rdb_last_load_keys_loaded")
			if r != rewrites || l != loaded {
				t.Errorf("%s: %q rewrites and %q keys loaded, want %s and %s", when, r, l, rewrites,
					loaded)
			}
		}
		rewrite := func() {
			t.Helper()
			simtest.Do(t, c, 0, "BGREWRITEAOF")
			if !sim.Until(time.Minute, func() bool {
				return field("aof_rewrite_in_progress") == "0"
			}) {
				t.Fatal("BGREWRITEAOF does not end")
			}
		}
		simtest.Do(t, c, 0, "SET", "a", "1")
		simtest.Do(t, c, 0, "SAVE")
		expect("after SAVE", "0", "0")
		for _, key := range []string{"b", "c"} {
			simtest.Do(t, c, 0, "SET", key, "1")
			rewrite()
		}
		expect("after two rewrites", "2", "0")

		simtest.Do(t, c, 0, "SET", "only in the log", "1")
		c.Kill(0)
		if err := errors.Join(c.Start(0), c.Settle(time.Minute)); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 0, "SET", "later", "1")
		expect("after a start", "0", "3")
		rewrite()
		expect("after another rewrite", "1", "3")
		simtest.Do(t, c, 0, "CONFIG", "RESETSTAT")
		expect("after CONFIG RESETSTAT", "0", "3")
	})
}

// INFO says how large the log is, that a snapshot has failed, and that one has worked since.
// BGREWRITEAOF makes the log short.
func TestInfoOfTheDisk(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		const writes = 40
		value := strings.Repeat("x", 100<<10)
		for range writes {
			if r := c.Call(0, "SET", "key", value); r.Outcome != client.Done {
				t.Fatal(r.Err)
			}
		}
		logBytes := func() int {
			n, _ := strconv.Atoi(c.Info(0, "raft_log_bytes", "INFO", "raft"))
			return n
		}
		if n := logBytes(); n < writes*100<<10 {
			t.Errorf("raft_log_bytes is %d", n)
		}
		status := func(want string) {
			t.Helper()
			if !sim.Until(10*time.Second, func() bool {
				return c.Info(0, "rdb_last_bgsave_status", "INFO", "persistence") == want
			}) {
				t.Errorf("rdb_last_bgsave_status is not %q", want)
			}
		}
		status("ok")
		c.Hosts[0].Disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				return errors.New("no space")
			}
			return nil
		})
		c.Call(0, "BGSAVE")
		status("err")
		c.Hosts[0].Disk.SetFault(nil)
		c.Call(0, "BGREWRITEAOF")
		status("ok")
		if n := logBytes(); n > 1<<20+200<<10 {
			t.Errorf("raft_log_bytes is %d after BGREWRITEAOF", n)
		}
	})
}

// Probes and scripts stop the next node when they see master_link_status:up or state=online. As in
// Redis, a new replica has the data by then.
func TestReplicaIsUpWhenItHasTheData(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		const keys = 500
		for i := range keys {
			simtest.Do(t, c, 0, "SET", strconv.Itoa(i), "1")
		}
		written, _ := strconv.Atoi(c.Info(0, "master_repl_offset", "INFO", "replication"))
		if err := c.AddSpares(1); err != nil {
			t.Fatal(err)
		}
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
		c.Net.Delay(c.Name(0), c.Name(1), 30*time.Millisecond)
		c.Call(1, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
		if !sim.Until(time.Minute, func() bool {
			up := c.Info(1, "master_link_status", "INFO", "replication") == "up"
			online := strings.Contains(c.Info(0, "slave0", "INFO", "replication"), "state=online")
			has, _ := strconv.Atoi(c.Info(1, "raft_last_index", "INFO", "raft"))
			if (up || online) && has < written {
				t.Fatalf("up: %v, online: %v, with %d of %d entries", up, online, has, written)
			}
			return up && online
		}) {
			t.Error("the replica is never up")
		}
	})
}

// A failover changes the map, and the old master hangs in writing it to its config file. Clients
// still ask that node who the new master is.
func TestNodeWhoseDiskHangsShowsTheCluster(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		free := make(chan struct{})
		defer close(free)
		var hangs atomic.Bool
		c.Hosts[0].Disk.SetFault(func(what, _ string) error {
			if what == "config" {
				hangs.Store(true)
				<-free
			}
			return nil
		})
		simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
		if !sim.Until(time.Minute, hangs.Load) {
			t.Fatal("the config file is not written")
		}
		simtest.Do(t, c, 0, "INFO")
		for _, what := range []string{"INFO", "SLOTS", "SHARDS", "NODES", "GROUPS"} {
			simtest.Do(t, c, 0, "CLUSTER", what)
		}
	})
}

// INFO latencystats and LATENCY HISTOGRAM show how long commands took: 98 of them a millisecond,
// one 10 ms and one 100 ms.
func TestLatencyOfKnownCommands(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		for range 98 {
			simtest.Do(t, c, 0, "DEBUG", "SLEEP", "0.001")
		}
		simtest.Do(t, c, 0, "DEBUG", "SLEEP", "0.01")
		simtest.Do(t, c, 0, "DEBUG", "SLEEP", "0.1")

		line := c.Info(0, "latency_percentiles_usec_debug", "INFO", "latencystats")
		var got [3]float64
		_, err := fmt.Sscanf(line, "p50=%f,p99=%f,p99.9=%f", &got[0], &got[1], &got[2])
		for i, want := range []float64{1000, 10_000, 100_000} {
			if err != nil || got[i] < want || got[i] > want*1.01 {
				t.Errorf("%q (%v): want %v in place %d", line, err, want, i+1)
			}
		}
		// The bounds are 2^20, 2^24 and 2^27 ns, and a 128th more.
		const want = "[debug [calls 100 histogram_usec [1056 98 16908 99 135266 100]]]"
		if got := simtest.Do(t, c, 0, "LATENCY", "HISTOGRAM", "debug"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}, "--enable-debug-command", "yes")
}

// The link is the only sign of a hanging disk that redis_exporter passes on. On a former master the
// Raft library stands still, and names that node as the leader.
func TestFormerMasterShowsThatItsDiskHangs(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		old := c.Master(0)
		simtest.Do(t, c, old, "SET", sim.KeyOf(1), "Raft waits for the disk when this expires",
			"PX", "200")
		defer c.Hang(old)()
		c.Call(old, "SET", sim.KeyOf(0), "hangs")
		simtest.Await(t, "a replica", func() bool { return c.Info(old, "role", "INFO") == "slave" })
		link := c.Info(old, "master_link_status", "INFO")
		pending := c.Info(old, "raft_pending", "INFO", "raft")
		if link != "down" || !strings.Contains(pending, "disk") {
			t.Errorf("its link is %s, and raft_pending is %q", link, pending)
		}
	})
}
