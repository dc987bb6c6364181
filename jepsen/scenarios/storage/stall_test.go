package storage

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Both replicas stall for a second, again and again, under the workers and producers of a job
// queue. Every acknowledged job reaches a worker, and no worker sees an error, unless its master
// has become a replica: then it gets UNBLOCKED, as from Redis.
func TestJobsWhileReplicasStall(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		q, stop := simtest.NewQueues(), make(chan struct{})
		var producers, workers sync.WaitGroup
		errs, drained := make(chan error, 1000), make(chan struct{})
		for i := range 8 {
			workers.Go(func() { q.Work(c, fmt.Sprint("w", i), errs, drained) })
		}
		for i := range 2 {
			producers.Go(func() { q.Enqueue(c, fmt.Sprint("p", i), stop) })
		}
		kept := 0
		for round := range 10 {
			time.Sleep(1003 * time.Millisecond)
			master := c.Master(0)
			c.Net.Partition([]string{c.Name(0)}, []string{c.Name(1)}, []string{c.Name(2)})
			time.Sleep(time.Second)
			// the replicas cannot elect each other, so the master is likely to stay
			if round%2 == 0 {
				c.Net.HealBoth(c.Name(master), c.Name((master+1)%3))
				time.Sleep(2 * time.Second)
			}
			c.Net.HealAll()
			time.Sleep(3 * time.Second)
			same := c.Master(0) == master
			if same {
				kept++
			}
			for len(errs) > 0 {
				if err := <-errs; same || !strings.HasPrefix(err.Error(), "UNBLOCKED ") {
					t.Errorf("same master: %t; a worker gets %v", same, err)
				}
			}
		}
		close(stop)
		producers.Wait()
		time.Sleep(time.Second)
		close(drained)
		workers.Wait()
		for _, w := range q.Check() {
			t.Error(w)
		}
		t.Logf("%d jobs done; the master stayed in %d of 10 stalls", q.Served, kept)
		if q.Served < 1000 || kept == 0 {
			t.Error("the test shows little")
		}
	})
}
