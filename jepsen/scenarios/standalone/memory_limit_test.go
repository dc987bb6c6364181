package standalone

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// smallLimit leaves the keys 4 MiB, of which an empty node takes three.
const smallLimit = 16 * mib

func limitMemory(c *sim.Cluster, limit config.MemoryLimit) {
	for i := range c.Hosts {
		c.Node(i).Config.SetMemoryLimit(limit)
	}
}

// fillLimit writes more than smallLimit has room for, and returns the last error.
func fillLimit(c *sim.Cluster) (err error) {
	for i := range 20 {
		err = c.Call(c.Master(0), "SET", fmt.Sprint("{k}", i), strings.Repeat("x", 100<<10)).Err
	}
	return err
}

func awaitAlarm(t *testing.T, c *sim.Cluster, want bool) {
	t.Helper()
	simtest.Await(t, fmt.Sprint("the alarm is ", want), func() bool {
		survey := simtest.Do(t, c, c.Master(0), "CLUSTER", "HEALTH")
		return strings.Contains(survey, `"memory-limit"`) == want
	})
}

// refusesGrowth checks that each way to add to the keys is refused, and that reads go on.
func refusesGrowth(t *testing.T, c *sim.Cluster) {
	t.Helper()
	master := c.Master(0)
	simtest.Refused(t, c, master, resp.ErrOOMLimit, "SET", "{k}0", "1")
	simtest.Refused(t, c, master, resp.ErrOOMLimit,
		"EVAL", "return redis.call('SET', KEYS[1], 1)", "1", "{k}0")
	forwarded := connect(t, c, (master+1)%len(c.Hosts))
	if err := forwarded.Do("SET", "{k}0", "1").Err; !strings.Contains(fmt.Sprint(err),
		resp.ErrOOMLimit) {
		t.Errorf("a forwarded write: %v", err)
	}
	forwarded.must("GET", "{k}0")
	awaitAlarm(t, c, true)
}

// Without maxmemory nothing is evicted for the process's limit, whatever the policy.
func TestKeysStayWithinTheMemoryLimit(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, c.Master(0), "CONFIG", "SET", "maxmemory-policy", "allkeys-lru")
		limitMemory(c, config.MemoryLimit{Bytes: smallLimit})
		if fillLimit(c) == nil {
			t.Fatal("nothing was refused")
		}
		refusesGrowth(t, c)
		simtest.Do(t, c, c.Master(0), "FLUSHALL")
		simtest.Do(t, c, c.Master(0), "SET", "{k}0", "1")
		awaitAlarm(t, c, false)
		simtest.Verify(t, c)
	})
}

// A cache whose maxmemory does not fit into the limit goes on, with fewer keys and an alarm.
func TestCacheEvictsAtTheMemoryLimit(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, c.Master(0), "CONFIG", "SET", "maxmemory-policy", "allkeys-lru",
			"maxmemory", "1gb")
		limitMemory(c, config.MemoryLimit{Bytes: smallLimit})
		err := fillLimit(c)
		if keys, _ := strconv.Atoi(simtest.Do(t, c, c.Master(0), "DBSIZE")); err != nil || keys > 11 {
			t.Errorf("%d keys, %v", keys, err)
		}
		awaitAlarm(t, c, true)
	})
}

// A process that is short of memory refuses writes however few its keys are, but not DEL.
func TestShortOfMemory(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, c.Master(0), "SET", "{k}1", "1")
		limitMemory(c, config.MemoryLimit{Bytes: 1024 * mib, Short: true})
		refusesGrowth(t, c)
		simtest.Do(t, c, c.Master(0), "DEL", "{k}1")
		limitMemory(c, config.MemoryLimit{Bytes: 1024 * mib})
		simtest.Do(t, c, c.Master(0), "SET", "{k}0", "1")
		awaitAlarm(t, c, false)
		simtest.Verify(t, c)
	})
}
