package simtest

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
)

// SetClocks makes the clocks of slot 0's data members wrong, and waits until its master follows.
func SetClocks(t *testing.T, c *sim.Cluster, by time.Duration) {
	t.Helper()
	master := c.Master(0)
	for _, id := range c.Node(master).Map().GroupOf(c.Node(master).Self()).Members {
		c.SetClock(c.HostOf(id), by)
	}
	if !sim.Until(time.Minute, func() bool {
		return TimeError(c, master, by).Abs() < 2*time.Second
	}) {
		t.Fatalf("the master does not go by clocks that are off by %v", by)
	}
}

// TimeError is how far TIME on a host is from a clock that is wrong by that much.
func TimeError(c *sim.Cluster, host int, wrong time.Duration) time.Duration {
	seconds := c.Call(host, "TIME").Value.Array()[0].Integer()
	return time.Until(time.Unix(int64(seconds), 0)) - wrong
}

// PutAhead lets most clocks of slot 0's group be wrong for one write. All are right after it.
func PutAhead(t *testing.T, c *sim.Cluster, by time.Duration) (master, replica int) {
	t.Helper()
	master = c.Master(0)
	SetClocks(t, c, by)
	Do(t, c, master, "SET", "{06S}any", "x")
	SetClocks(t, c, 0)
	for _, id := range c.Node(master).Map().GroupOf(c.Node(master).Self()).Members {
		if h := c.HostOf(id); h != master {
			replica = h
		}
	}
	return master, replica
}
