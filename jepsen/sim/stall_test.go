package sim

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// retrying sends a command as a cluster library does: again, as long as it certainly did not run.
func retrying(conn *client.Cluster, words ...string) client.Reply {
	for began := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		r := conn.Do(context.Background(), words...)
		text := fmt.Sprint(r.Err)
		again := strings.HasPrefix(text, "TRYAGAIN") || strings.HasPrefix(text, "CLUSTERDOWN") ||
			strings.HasPrefix(text, "MOVED")
		if !again || time.Since(began) > 10*time.Second {
			return r
		}
	}
}

// Both replicas stall for a second, again and again, under the workers and producers of a job
// queue. Every acknowledged job reaches a worker, and no worker sees an error, unless its master
// has become a replica: then it gets UNBLOCKED, as from Redis.
func TestJobsWhileReplicasStall(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		q, stop := newQueues(), make(chan struct{})
		var producers, workers sync.WaitGroup
		errs, drained := make(chan error, 1000), make(chan struct{})
		for i := range 8 {
			workers.Go(func() { q.work(c, fmt.Sprint("w", i), errs, drained) })
		}
		for i := range 2 {
			producers.Go(func() { q.enqueue(c, fmt.Sprint("p", i), stop) })
		}
		kept := 0
		for round := range 10 {
			time.Sleep(1003 * time.Millisecond)
			master := c.Master(0)
			c.Net.Partition([]string{c.Name(0)}, []string{c.Name(1)}, []string{c.Name(2)})
			time.Sleep(time.Second)
			if round%2 == 0 { // the replicas cannot elect each other, so the master is likely to stay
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
		for _, w := range q.check() {
			t.Error(w)
		}
		t.Logf("%d jobs done; the master stayed in %d of 10 stalls", q.served, kept)
		if q.served < 1000 || kept == 0 {
			t.Error("the test shows little")
		}
	})
}

// work takes jobs until stop is closed.
func (q *queues) work(c *Cluster, who string, errs chan<- error, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Addrs(), 10*time.Second)
	defer conn.Close()
	for {
		switch r := retrying(conn, "BRPOP", "jobs", "2"); {
		case r.Err != nil:
			conn.Close()
			errs <- r.Err
		case !r.Nil():
			q.take(r.Value.Array()[1].String(), who)
		}
		select {
		case <-stop:
			return
		case <-time.After(100 * time.Millisecond): // the job's time
		}
	}
}

// enqueue pushes jobs in bursts, so that the queue is long at times and empty at others.
func (q *queues) enqueue(c *Cluster, who string, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Addrs(), 10*time.Second)
	defer conn.Close()
	for i := 1; ; i++ {
		job := fmt.Sprintf("jobs:%s.%d", who, i)
		q.push(job, client.Unknown)
		q.push(job, retrying(conn, "LPUSH", "jobs", job).Outcome)
		if i%20 > 0 {
			continue
		}
		select {
		case <-stop:
			return
		case <-time.After(700 * time.Millisecond):
		}
	}
}
