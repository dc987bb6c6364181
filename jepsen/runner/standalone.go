package runner

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// standaloneTimeout is how long clients of the standalone ports wait for an answer. They sit out a
// failover, or they would never see what the port makes of it.
const standaloneTimeout = serviceLimit

// standalonePorts returns the way to those of a cluster, nil if it has none.
func standalonePorts(c *proc.Cluster) *workload.Standalone {
	if !c.Standalone {
		return nil
	}
	var addrs []string
	for i := range c.Len() {
		addrs = append(addrs, c.StandaloneAddr(i))
	}
	return workload.NewStandalone(proc.Dial, addrs, standaloneTimeout)
}

// redirections finds the errors that a standalone port must never give.
func redirections(ports *workload.Standalone, began time.Time) (found []check.Finding) {
	if ports == nil {
		return nil
	}
	for _, t := range ports.TakeTroubles() {
		if t.Forbidden() {
			found = append(found, check.Finding{Kind: check.Impossible, Name: "the cluster shows",
				At: t.Came.Sub(began), Count: 1,
				Text: fmt.Sprintf("the standalone port %s has answered %q", t.Addr, t.Text)})
		}
	}
	return found
}
