package apps

import (
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

var lasting = flag.Duration("lasting", time.Second, "how long TestJobRates counts each time")

const (
	floodProducers = 4
	floodJobs      = 64 // that were given to a producer and have not run
)

// TestJobRates prints how many jobs a second one worker process gets done on three masters with a
// replica each, and on one master with two. Its clients use the standalone port of a replica.
// Each job has to run once.
func TestJobRates(t *testing.T) {
	for _, a := range []application{
		{name: "sidekiq", parts: 2, run: sidekiq.flood, probe: hasSidekiq},
		{name: "celery", parts: 2, run: celery.flood, probe: hasCelery},
	} {
		t.Run(a.name, func(t *testing.T) {
			a.need(t)
			one, three := jobRate(t, a, 1, 3), jobRate(t, a, 3, 6)
			t.Logf("jobs a second: one master %.0f, three %.0f, ratio %.2f", one, three, three/one)
		})
	}
}

func jobRate(t *testing.T, a application, masters, nodes int) (rate float64) {
	t.Run(fmt.Sprintf("masters=%d", masters), func(t *testing.T) {
		c := standalone(t, masters, nodes)
		w := startWork(a.run, []string{c.StandaloneAddr(masters)})
		defer w.report(t)
		if !proc.Until(patience, func() bool { return w.progress()["worker"] > floodJobs }) {
			t.Fatalf("it does not get going: %v", w.progress())
		}
		before, began := w.progress()["worker"], time.Now()
		time.Sleep(*lasting)
		rate = float64(w.progress()["worker"]-before) / time.Since(began).Seconds()
	})
	return rate
}

// flood is standalone with several producers that do not pause. No job has a delay, and nobody
// waits for a result.
func (f framework) flood(nodes []string, w *work) {
	j := &jobs{w: w, exact: true, env: []string{"REDIS_URL=redis://" + nodes[0]},
		open: map[int]bool{}, runs: map[int]int{}}
	worker, err := j.start(f.worker)
	defer worker.kill()
	var producers []*child
	for range floodProducers {
		producer, failure := j.start(f.producer)
		defer producer.kill()
		producers, err = append(producers, producer), errors.Join(err, failure)
	}
	if err != nil {
		w.complain("%v", err)
		return
	}
	given := 0
	for ; !w.over(); time.Sleep(jobPause) {
		for ran := w.progress()["worker"]; given < ran+floodJobs; given++ {
			_, _ = fmt.Fprintln(producers[given%floodProducers].in, 10*given+1+given%2)
		}
	}
	if !proc.Until(patience/2, func() bool {
		done := w.progress()
		return done["producer"] == given && done["worker"] >= given
	}) {
		w.complain("of %d jobs were done: %v", given, w.progress())
	}
	if wrong := j.ran(func(runs int) bool { return runs != 1 }); len(wrong) > 0 {
		w.complain("lost or doubled: %v", wrong)
	}
}
