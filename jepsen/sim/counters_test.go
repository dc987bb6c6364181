package sim

import (
	"fmt"
	"testing"
	"time"
)

// Only the master counts a key that expires or is evicted, and not again when it replays its log.
func TestRemovedKeysCountOnce(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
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
			want := fmt.Sprintf("keys=%d,expires=0,avg_ttl=0", n)
			has := func(i int) bool { return c.Info(i, "db0", "INFO", "keyspace") == want }
			if !Until(time.Minute, func() bool { return c.all(has) }) {
				t.Fatalf("not all nodes have %s", want)
			}
		}
		master := c.Master(0)
		do(t, c, master, "SET", "expires", "x", "PX", "10")
		do(t, c, master, "SET", "first", "x")
		awaitKeys(1)
		do(t, c, master, "SET", "evicted", "x", "EX", "10000")
		do(t, c, master, "SET", "second", "x")
		do(t, c, master, "CONFIG", "SET", "maxmemory", "1")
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
