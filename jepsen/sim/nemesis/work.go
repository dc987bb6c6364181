package nemesis

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The workloads that redoubt-jepsen plays against real processes are played in the schedules too,
// by the same clients and with the same checkers (packages workload and check). Each schedule has
// two of them, and the slots of their keys go from group to group meanwhile.

const (
	workloadsPerSchedule = 2
	workClients          = 3 // of each workload
	// lastReadsLimit is how long the reads of all keys may take in the end.
	lastReadsLimit = time.Minute
)

// workloadNames lists all but those of go-redis, which are left to real processes: a library that
// waits for a mutex would stop virtual time.
func workloadNames() []string {
	return slices.DeleteFunc(workload.Names(), workload.UsesLibrary)
}

// workloads adds the steps that begin two workloads and move their slots.
func (c *chance) workloads(length time.Duration) {
	c.drawFrom(streamWorkloads)
	names := workloadNames()
	for _, i := range c.Perm(len(names))[:workloadsPerSchedule] {
		c.Steps = append(c.Steps, Step{Kind: KindWork, What: names[i]})
	}
	if c.Masters == 1 || c.one(3) {
		return
	}
	for at := c.between(500, 5000); at < length; at += c.between(1000, 10000) {
		c.Steps = append(c.Steps, Step{At: at, Kind: KindMigrate, Hosts: c.some(1),
			What: workload.Tag(c.IntN(workload.Tags))})
		if c.one(2) {
			c.burst(at)
		}
	}
}

// Work is the clients of some workloads.
type Work struct {
	cluster   *sim.Cluster
	seed      uint64
	histories []*workload.History
	ctx       context.Context
	stop      context.CancelFunc
	clients   sync.WaitGroup
}

// newWork returns work that has no clients yet.
func newWork(c *sim.Cluster, seed uint64) *Work {
	w := &Work{cluster: c, seed: seed}
	w.ctx, w.stop = context.WithCancel(context.Background())
	c.Loads = append(c.Loads, w)
	return w
}

// Begin starts the clients of a workload. anyClock says that clocks will jump. ports may be nil.
func (w *Work) Begin(name string, anyClock bool, ports *workload.Standalone) error {
	kind, err := workload.New(name, "")
	if err != nil {
		return err
	}
	h := workload.NewHistory(kind, workload.Options{
		Dial: w.cluster.Dial, Addrs: w.cluster.Formed(), Clients: workClients,
		Timeout: sim.TrafficTimeout, Seed: w.seed, Began: time.Now(), Replicas: true,
		Think: w.cluster.Pace.Think, AnyClock: anyClock, Standalone: ports,
	})
	w.histories = append(w.histories, h)
	w.clients.Go(func() { h.Run(w.ctx) })
	return nil
}

// Stop ends the clients, and waits for their last operations.
func (w *Work) Stop() {
	w.stop()
	w.clients.Wait()
}

// ReadBack reads every key once more, when the cluster is whole.
func (w *Work) ReadBack() error {
	ctx, cancel := context.WithTimeout(context.Background(), lastReadsLimit)
	defer cancel()
	for _, h := range w.histories {
		if err := h.Finish(ctx); err != nil {
			return fmt.Errorf("workload %s: %w", h.Workload.Name, err)
		}
	}
	return nil
}

// Judge returns what is wrong with the histories, and how many operations were done in each. That
// may take real time.
func (w *Work) Judge() (wrong []string, done map[string]int) {
	done = make(map[string]int)
	for _, h := range w.histories {
		ops, name := w.judged(h), h.Workload.Name
		if h.Workload.Across() {
			name += " across"
		}
		for _, f := range append(check.All(ops), h.Wrong()...) {
			wrong = append(wrong, fmt.Sprintf("workload %s, %s (%s): %s", h.Workload.Name, f.Kind,
				f.Name, strings.Join(append([]string{f.Text}, f.Cycle...), "\n")))
		}
		for _, o := range ops {
			if o.Outcome == client.Done {
				done[name]++
			}
		}
	}
	return wrong, done
}

// Print writes the operations that are judged, one in a line.
func (w *Work) Print(to io.Writer) {
	for _, h := range w.histories {
		for _, o := range w.judged(h) {
			fmt.Fprintf(to, "workload %s: %v: %v %s\n", h.Workload.Name, o, o.Outcome, o.Err)
		}
	}
}

// judged returns the operations of a history, but for those on slots of which a recovery may have
// lost something. Published messages are not stored, so a recovery excuses nothing about them. The
// lost entries of any group may have decided operations across masters.
func (w *Work) judged(h *workload.History) []check.Op {
	if h.Workload.Across() && w.cluster.Losses.CoverAny(h.Began) {
		return nil
	}
	return slices.DeleteFunc(h.Ops(), func(o check.Op) bool {
		s := o.Steps[0]
		return s.Do != check.Publish && s.Do != check.Hear && w.cluster.Losses.Cover(s.Key, h.Began)
	})
}

// slotOf is the slot that a step moves: that of a workload's hash tag, if it names one.
func slotOf(st Step) uint16 {
	if st.What == "" {
		return MovedSlot()
	}
	return slotmap.KeySlot([]byte(st.What))
}
