package failover

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// restartSlowly restarts a host that takes long to read its files, and returns in the midst of
// that. The returned function waits until it has started.
func restartSlowly(t *testing.T, c *sim.Cluster, host int) (await func()) {
	simtest.HasManyKeys(c, host)
	c.Kill(host)
	started := make(chan error, 1)
	go func() { started <- c.Start(host) }()
	time.Sleep(simtest.LoadingTime / 2)
	return func() {
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		c.Hosts[host].Disk.SetFault(nil)
	}
}

func wantLoading(t *testing.T, c *sim.Cluster, host int, want string) {
	t.Helper()
	if got := c.Info(host, "loading", "INFO", "persistence"); got != want {
		t.Errorf("INFO says loading:%s", got)
	}
}

// A former master that reads its files answers LOADING, and shows its clients the way to the keys.
func TestNodeThatStartsAnswersLoading(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "1")
		await := restartSlowly(t, c, 0)
		simtest.Refused(t, c, 0, "LOADING", "PING")
		simtest.Refused(t, c, 0, "LOADING", "DBSIZE")
		simtest.Refused(t, c, 0, "LOADING", "CLUSTER", "RESET")
		simtest.Refused(t, c, 0, "MOVED 3300 "+c.IP(3), "GET", "b")
		simtest.Refused(t, c, 0, "MOVED 3300 "+c.IP(3), "WATCH", "b")
		wantLoading(t, c, 0, "1")
		if nodes := simtest.Do(t, c, 0, "CLUSTER", "NODES"); strings.Count(nodes, "\n") != 6 {
			t.Errorf("CLUSTER NODES: %s", nodes)
		}

		conn, err := c.OpenStandalone(0, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if got, err := conn.Text("INCR", "b"); got != "2" {
			t.Errorf("the standalone port answers %q, %v", got, err)
		}
		// ioredis sends nothing else while INFO says loading:1.
		if got, err := conn.Text("INFO"); !strings.Contains(got, "\nloading:0") ||
			!strings.Contains(got, "db0:keys=1,") {
			t.Errorf("its INFO is %s, %v", got, err)
		}

		await()
		simtest.Do(t, c, 0, "PING")
		wantLoading(t, c, 0, "0")
	}, sim.Standalone()...)
}

// Nobody can serve for a lone node, so its standalone port answers LOADING too. A library sends a
// pipeline again at that word, which therefore stands only if none of it has run.
func TestLoneNodeAnswersLoading(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "1")
		await := restartSlowly(t, c, 0)
		conn, err := c.OpenStandalone(0, 5*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if err := conn.Do("WATCH", "b").Err; !strings.HasPrefix(fmt.Sprint(err), "LOADING") {
			t.Errorf("WATCH: %v", err)
		}
		incr, publish := []string{"INCR", "b"}, []string{"PUBLISH", "news", "once"}
		if err := conn.Pipeline(incr, incr)[0].Err; !strings.HasPrefix(fmt.Sprint(err), "LOADING") {
			t.Errorf("nothing has run: %v", err)
		}
		if err := conn.Pipeline(incr, publish)[0].Err; !strings.HasPrefix(fmt.Sprint(err), "NOTRUN") {
			t.Errorf("a part has run: %v", err)
		}
		await()
		if got, err := conn.Text(incr...); got != "2" {
			t.Errorf("the same connection then gets %q, %v", got, err)
		}
	}, sim.Standalone()...)
}

// Tools that move slots would take a master's slot for empty.
func TestNodeThatStartsCountsNoKeys(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "b", "1")
		defer restartSlowly(t, c, 0)()
		simtest.Refused(t, c, 0, "LOADING", "CLUSTER", "COUNTKEYSINSLOT", "3300")
		simtest.Refused(t, c, 0, "LOADING", "CLUSTER", "GETKEYSINSLOT", "3300", "1")
		simtest.Refused(t, c, 0, "LOADING", "CLUSTER", "SLOT-STATS", "ORDERBY", "key-count")
	})
}

// A node says PONG only once it has applied a long log. Without a majority it cannot, and then
// tells that in place of LOADING.
func TestNodeThatReplaysAnswersLoading(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const entries = 10
		start := func(host int) {
			if err := c.Start(host); err != nil {
				t.Fatal(err)
			}
		}
		for range entries {
			simtest.Do(t, c, 0, "SET", "b", strings.Repeat("costly", 100_000))
		}
		simtest.Do(t, c, 0, "WAIT", "2", "5000")
		c.Kill(0, 1, 2)
		c.SlowApply(2, "costly", time.Second)
		start(2)
		simtest.Refused(t, c, 2, "LOADING", "PING")
		time.Sleep(10 * time.Second)
		simtest.Refused(t, c, 2, "CLUSTERDOWN", "GET", "b")

		start(0)
		start(1)
		time.Sleep(entries * time.Second / 2)
		simtest.Refused(t, c, 2, "LOADING", "PING")
		wantLoading(t, c, 2, "1")
		simtest.Do(t, c, 2, "CLUSTER", "GROUPS")
		if !sim.Until(entries*time.Second, func() bool { return c.Call(2, "PING").Err == nil }) {
			t.Fatal("it still loads")
		}
		if got := simtest.Do(t, c, 2, "DBSIZE"); got != "1" {
			t.Errorf("it has %s keys", got)
		}
	})
}
