package data

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

func wantWithinTwice(t *testing.T, c *sim.Cluster, limit int) {
	t.Helper()
	if used, _ := strconv.Atoi(c.Info(0, "used_memory", "INFO", "memory")); used > 2*limit {
		t.Errorf("the keys take %d bytes, maxmemory is %d", used, limit)
	}
}

// Each request adds to a lasting key, and then renews a key with a TTL.
func TestVolatilePolicyBoundsMixedRequests(t *testing.T) {
	const limit = 5 << 20
	value := strings.Repeat("x", 20_000)
	for name, request := range map[string][][]string{
		"pipeline": {{"RPUSH", "{q}", value}, {"SET", "{q}beat", "1", "EX", "60"}},
		"transaction": {
			{"MULTI"}, {"RPUSH", "{q}", value}, {"SET", "{q}beat", "1", "EX", "60"}, {"EXEC"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				simtest.DelayLinks(c)
				conn := simtest.ConnectTo(t, c, 0)
				for range 1500 {
					conn.Pipeline(request...)
				}
				wantWithinTwice(t, c, limit)
			}, "--maxmemory", strconv.Itoa(limit), "--maxmemory-policy", "volatile-lru")
		})
	}
}

// An entry may make more keys than maxVictims.
func TestEvictionKeepsUpWithSmallKeys(t *testing.T) {
	const limit = 5 << 20
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		var wg sync.WaitGroup
		for n := range 100 {
			conn := simtest.ConnectTo(t, c, 0)
			wg.Go(func() {
				for round := range 6 {
					words := []string{"MSET"}
					for i := range 1000 {
						words = append(words, fmt.Sprintf("{%d.%d}%d", n, round, i), "v")
					}
					conn.Do(words...)
				}
			})
		}
		wg.Wait()
		wantWithinTwice(t, c, limit)
	}, "--maxmemory", strconv.Itoa(limit), "--maxmemory-policy", "allkeys-lru")
}
