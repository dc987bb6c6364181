package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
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

// errNoBatch is returned when a run was to go across masters and has not.
var errNoBatch = errors.New("no batch across masters was committed")

// awaitBatch waits until some node has counted a batch, if a workload goes across masters. A node
// that has just started has counted none yet.
func awaitBatch(ctx context.Context, c *proc.Cluster, all []*workload.History) error {
	across := slices.ContainsFunc(all, func(h *workload.History) bool { return h.Workload.Across() })
	if across && staysFalse(ctx, settleTimeout, func() bool {
		for i := range c.Len() {
			if n, _ := strconv.Atoi(c.Info(i, "cross_batches", "INFO", "everything")); n > 0 {
				return true
			}
		}
		return false
	}) {
		return errNoBatch
	}
	return nil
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
