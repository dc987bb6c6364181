package differential

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/differential/gen"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

const (
	serveTimeout = 20 * time.Second
	defaultSeed  = 1
)

// servers are the two that are compared, each with all slots.
type servers struct {
	redis, ours string // addresses
	seed        uint64
	called      map[string]bool // commands that redis-server has run: see noteCalls
	standalone  bool            // ours is a replica's standalone port
}

// newNodes prepares ours, with the directives that make them like a real one. They are stopped when
// the test ends.
func newNodes(t *testing.T, n int, directives ...string) *proc.Cluster {
	t.Helper()
	binary := tier.Server(t, proc.Build)
	directives = append(directives, "--slowlog-log-slower-than", "-1", "--save", "")
	ours, err := proc.New(binary, t.TempDir(), n, directives...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("the end of Redoubt's log:\n%s", ours.LogTail(0))
		}
		ours.Close()
	})
	return ours
}

// startServers starts one of ours beside a real one.
func startServers(t *testing.T, real *redis.Server, directives ...string) *servers {
	t.Helper()
	ours := newNodes(t, 1, directives...)
	if err := ours.Start(0); err != nil {
		t.Fatal(err)
	}
	if !proc.Until(serveTimeout, func() bool { return proc.Serve(ours.Addr(0)) }) {
		t.Fatal("Redoubt does not serve")
	}
	return &servers{redis: real.Addr, ours: ours.Addr(0), called: map[string]bool{},
		seed: tier.Seed(defaultSeed)}
}

// TestAgainstRedisAlone compares with a server that is in no cluster: it has databases, and does
// not mind keys of several slots.
func TestAgainstRedisAlone(t *testing.T) {
	s := startServers(t, redis.Redis7.StartAlone(t), "--databases", "16", "--cluster-allow-cross-slot",
		"yes")
	for i, f := range []gen.Family{gen.All(), gen.Scripts()} {
		t.Run(f.Name, func(t *testing.T) { compareFamily(t, s, f, 2, s.seed*1000+uint64(i)) })
	}
	t.Run("short", func(t *testing.T) { compareShortAlone(t, s) })
}

// TestAgainstRedis is one test, so that the processes are started once.
func TestAgainstRedis(t *testing.T) {
	s := startServers(t, redis.Redis7.StartCluster(t))
	parts := []struct {
		name    string
		compare func(*testing.T, *servers)
	}{
		{"data", compareData},
		{"short", compareShort},
		{"once failed", compareOnceFailed},
		{"expiry", compareExpiry},
		{"lookups", compareLookups},
		{"random lookups", compareRandomLookups},
		{"script errors", compareScriptErrors},
		{"queued errors", compareQueuedErrors},
		{"transactions", compareTransactions},
		{"pubsub", comparePubSub},
		{"tracking", compareTracking},
		{"functions", compareFunctions},
		{"raw", compareRaw},
		{"texts", compareTexts},
		{"descriptions", compareDescriptions},
		{"rest", compareRest},
	}
	ran := 0
	for _, part := range parts {
		t.Run(part.name, func(t *testing.T) {
			ran++
			part.compare(t, s)
		})
	}
	t.Run("coverage", func(t *testing.T) {
		if ran < len(parts) {
			t.Skip("not all comparisons have run")
		}
		checkCoverage(t, s)
	})
}
