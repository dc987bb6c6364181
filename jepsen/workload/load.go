package workload

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Options say how the clients of a workload behave.
type Options struct {
	Dial     client.Dial
	Addrs    []string // of all nodes
	Clients  int
	Rate     int           // operations a second, of all of them
	Timeout  time.Duration // for an answer
	Seed     uint64
	Began    time.Time // of the run: times in the history count from here
	Replicas bool      // a third of the single reads ask any node that has the key, not the master
	Forget   bool      // plant a mistake: hide an acknowledged write from all reads
	Alone    bool      // the only server has all keys, and may lack CLUSTER SLOTS
	AnyClock bool      // the nodes' clocks may jump

	// Standalone, if it is set, is used by every other client, and by those of go-redis.
	Standalone *Standalone

	// Think takes the place of Rate if it is set. It waits until a client's next operation is due,
	// or returns false when stop is closed.
	Think func(r *rand.Rand, stop <-chan struct{}) bool
}

// History is what the clients of a workload were told.
type History struct {
	Workload *Workload
	Options

	library *redis.ClusterClient // takes the place of our own clients: see UsesLibrary

	mu     sync.Mutex // guards what follows
	ops    []check.Op
	open   map[int]check.Op // what each client is doing just now
	wrong  []check.Finding  // answers that make no sense
	hidden *check.Step      // the write that Forget has chosen
}

// refusedPause is how long a client waits after an error, so as not to storm a cluster in trouble.
const refusedPause = 20 * time.Millisecond

// NewHistory returns the history of clients that have not begun yet.
func NewHistory(w *Workload, o Options) *History {
	if w != nil {
		o.Timeout = max(o.Timeout, 2*time.Duration(w.wait)*time.Millisecond)
		if w.crosses && o.Standalone != nil {
			w.spread()
		}
	}
	return &History{Workload: w, Options: o, open: make(map[int]check.Op)}
}

// Run has the clients work until ctx ends, and returns when all have stopped.
func (h *History) Run(ctx context.Context) {
	if UsesLibrary(h.Workload.Name) {
		h.library = newLibrary(h.Options)
		defer func() {
			_ = h.library.Close()
			h.library = nil // the last reads are made by our own clients
		}()
	}
	var clients sync.WaitGroup
	for id := range h.Clients {
		clients.Go(func() { h.client(ctx, id) })
	}
	listening, stop := context.WithCancel(context.WithoutCancel(ctx))
	var listeners sync.WaitGroup
	for id := range h.Workload.listeners {
		listeners.Go(func() { h.listener(listening, listenerIDs+id) })
	}
	clients.Wait()
	stop()
	listeners.Wait()
}

// listenerIDs is the number of the first client that listens.
const listenerIDs = 1000

// client works at its pace, and notes everything.
func (h *History) client(ctx context.Context, id int) {
	r := rand.New(rand.NewPCG(h.Seed, uint64(id)))
	c := client.NewCluster(h.Dial, h.Addrs, h.Timeout)
	if h.isPlain(id) {
		c = h.Standalone.NewClient(r)
	}
	defer c.Close()
	think := h.Think
	if think == nil {
		think = steady(time.Duration(h.Clients) * time.Second / time.Duration(h.Rate))
	}
	for think(r, ctx.Done()) {
		steps, node := h.Workload.Next(r, h.isPlain(id)), ""
		if h.Replicas && !h.isPlain(id) && len(steps) == 1 && !steps[0].Writes() && r.IntN(3) == 0 {
			node = h.Addrs[r.IntN(len(h.Addrs))]
		}
		if !h.operateAndFollow(c, id, node, steps, r) {
			time.Sleep(refusedPause)
		}
	}
}

// isPlain reports whether a client uses the standalone ports. Those that read in the end do so
// only if they have to.
func (h *History) isPlain(id int) bool {
	if id >= h.Clients {
		return h.Workload.readsAcross()
	}
	return h.Standalone != nil && id%2 == 0
}

// operateAndFollow runs an operation and those that follow from it, and reports whether all were
// done.
func (h *History) operateAndFollow(
	c *client.Cluster, id int, node string, steps []check.Step, r *rand.Rand) bool {
	for h.operate(c, id, node, steps) == client.Done {
		s, after, ok := follow(steps[0], r)
		if !ok {
			return true
		}
		time.Sleep(after)
		steps, node = []check.Step{s}, ""
	}
	return false
}

// steady is an Options.Think for one client, whose operations begin so far apart on average.
func steady(pace time.Duration) func(*rand.Rand, <-chan struct{}) bool {
	next := time.Now()
	return func(r *rand.Rand, stop <-chan struct{}) bool {
		next = later(next.Add(time.Duration(r.Int64N(int64(2*pace)))), time.Now())
		select {
		case <-stop:
			return false
		case <-time.After(time.Until(next)):
			return true
		}
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// operate runs one operation to its end: clients are not interrupted, so every answer counts.
func (h *History) operate(
	c *client.Cluster, id int, node string, steps []check.Step) client.Outcome {
	o := check.Op{Client: id, Steps: steps, Began: time.Since(h.Began), AnyClock: h.AnyClock,
		Standalone: h.isPlain(id)}
	if h.library != nil && h.Workload.Name == Pipelines {
		return h.sendPipeline(o)
	}
	h.begin(o)
	var r client.Reply
	var wrong error
	if h.library != nil {
		r = askLibrary(context.Background(), h.library, &steps[0])
	} else {
		r, wrong = h.Workload.do(context.Background(), c, node, steps)
	}
	o.Ended, o.Outcome, o.Node = time.Since(h.Began), r.Outcome, c.At()
	if steps[0].ByReplica {
		o.Node = node
	}
	if r.Err != nil {
		o.Err = r.Err.Error()
	}
	if r.Outcome != client.Unknown {
		h.Workload.noteKnown(steps[0])
	}
	h.note(o, wrong)
	return r.Outcome
}

// begin notes what a client is about to do.
func (h *History) begin(o check.Op) {
	o.Steps, o.Outcome = slices.Clone(o.Steps), client.Unknown
	h.mu.Lock()
	defer h.mu.Unlock()
	h.open[o.Client] = o
}

// note adds an operation to the history. wrong is an answer that makes no sense.
func (h *History) note(o check.Op, wrong error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.open, o.Client)
	if wrong != nil {
		h.wrong = append(h.wrong, check.Finding{
			Kind: check.Impossible, Name: "wrong answer", Text: wrong.Error(),
			At: o.Ended, Count: 1,
		})
	}
	h.add(o)
}

// add appends an operation to the history. h.mu is held.
func (h *History) add(o check.Op) {
	if h.Forget {
		h.forget(&o)
	}
	h.ops = append(h.ops, o)
}

// Finish reads every key once more. Each read is repeated until it is answered, or ctx ends.
func (h *History) Finish(ctx context.Context) error {
	return each(ctx, h, h.Workload.Last(),
		func(c *client.Cluster, id int, read check.Step) client.Outcome {
			return h.operate(c, h.Clients+id, "", []check.Step{read})
		})
}

// Remove deletes every key.
func (h *History) Remove(ctx context.Context) error {
	return each(ctx, h, h.Workload.Keys(),
		func(c *client.Cluster, _ int, key string) client.Outcome {
			return c.Do(ctx, "DEL", key).Outcome
		})
}

// errUnanswered is returned when a key could not be read or deleted in time.
var errUnanswered = errors.New("some keys could not be reached in the end")

// each does something with each of all, until that is done or ctx ends.
func each[T any](ctx context.Context, h *History, all []T,
	do func(c *client.Cluster, id int, one T) client.Outcome) error {
	work := make(chan T)
	var clients sync.WaitGroup
	var failed atomic.Bool
	for id := range h.Clients {
		clients.Go(func() {
			c := client.NewCluster(h.Dial, h.Addrs, h.Timeout)
			if h.isPlain(h.Clients + id) {
				c = client.NewCluster(h.Standalone.dial, h.Standalone.Addrs, h.Timeout)
			}
			defer c.Close()
			for one := range work {
				for do(c, id, one) != client.Done {
					if ctx.Err() != nil {
						failed.Store(true)
						break
					}
					time.Sleep(refusedPause)
				}
			}
		})
	}
	for _, one := range all {
		work <- one
	}
	close(work)
	clients.Wait()
	if failed.Load() {
		return errUnanswered
	}
	return nil
}

// Ops is all that was done so far. Of what is going on nobody knows the outcome.
func (h *History) Ops() []check.Op {
	h.mu.Lock()
	defer h.mu.Unlock()
	ops := slices.Clone(h.ops)
	for _, o := range h.open {
		o.Ended = time.Since(h.Began)
		ops = append(ops, o)
	}
	return ops
}

// Wrong is the answers that no such command can have.
func (h *History) Wrong() []check.Finding {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.wrong)
}

// Judge returns what is wrong with it, also while clients work.
func (h *History) Judge() []check.Finding { return append(check.All(h.Ops()), h.Wrong()...) }
