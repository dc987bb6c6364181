package data

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Only the master counts a key that expires or is evicted, and not again when it replays its log.
func TestRemovedKeysCountOnce(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		expect := func(i int, want string) {
			t.Helper()
			for _, field := range []string{"expired_keys", "evicted_keys"} {
				if got := c.Info(i, field, "INFO", "stats"); got != want {
					t.Errorf("node %d: %s is %s, want %s", i, field, got, want)
				}
			}
		}
		awaitKeys := func(n int) {
			t.Helper()
			want := fmt.Sprintf("keys=%d,expires=0,avg_ttl=0,subexpiry=0", n)
			has := func(i int) bool { return c.Info(i, "db0", "INFO", "keyspace") == want }
			if !sim.Until(time.Minute, func() bool { return c.All(has) }) {
				t.Fatalf("not all nodes have %s", want)
			}
		}
		master := c.Master(0)
		simtest.Do(t, c, master, "SET", "expires", "x", "PX", "10")
		simtest.Do(t, c, master, "SET", "first", "x")
		awaitKeys(1)
		simtest.Do(t, c, master, "SET", "evicted", "x", "EX", "10000")
		simtest.Do(t, c, master, "SET", "second", "x")
		simtest.Do(t, c, master, "CONFIG", "SET", "maxmemory", "1")
		awaitKeys(2)
		expect(master, "1")
		expect((master+1)%3, "0")
		expect((master+2)%3, "0")

		c.Kill(master)
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		awaitKeys(2)
		expect(master, "0")
	}, "--maxmemory-policy", "volatile-random")
}

// A replica that is cut off counts the seconds since it has heard its master.
func TestSecondsOfMasterLink(t *testing.T) {
	const lastIO, downSince = "master_last_io_seconds_ago", "master_link_down_since_seconds"
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		replica := (c.Master(0) + 1) % 3
		await := func(field string, seconds int) {
			t.Helper()
			got := func() string { return c.Info(replica, field, "INFO", "replication") }
			if !sim.Until(time.Minute, func() bool { return got() == strconv.Itoa(seconds) }) {
				t.Fatalf("%s is %q, want %d", field, got(), seconds)
			}
		}
		await(lastIO, 0)
		c.Isolate(replica)
		cut := time.Now()
		await(downSince, 30)
		if took := time.Since(cut); (took - 30*time.Second).Abs() > time.Second {
			t.Errorf("the link is down for 30 seconds after %v", took)
		}
		await(lastIO, -1)

		c.Kill(replica)
		if err := c.Start(replica); err != nil {
			t.Fatal(err)
		}
		await(downSince, -1) // it was never up
		c.Net.HealAll()
		await(lastIO, 0)
	})
}
