package cross

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestMain(m *testing.M) { simtest.Main(m) }

const (
	hop      = 2 * time.Millisecond // one way, between any two hosts
	patience = time.Minute          // of clients
)

// cluster has three masters with a replica each.
type cluster struct {
	*sim.Cluster
	t *testing.T

	groups  []slotmap.GroupID // the anchor first
	keys    []string          // one of each of groups
	proxy   int               // the replica of the last group
	stop    func()            // ends the workloads
	history []*workload.History
}

// simulate runs f, and returns what is wrong with the histories of the workloads that f has begun.
func simulate(t *testing.T, f func(c *cluster), args ...string) (found []check.Finding) {
	t.Helper()
	c := &cluster{stop: func() {}}
	simtest.Simulate(t, 6, 3, func(t *testing.T, s *sim.Cluster) {
		c.Cluster, c.t = s, t
		defer func() { c.stop() }()
		m := c.Node(0).Map()
		for _, g := range m.Groups() {
			c.groups = append(c.groups, g.ID)
			c.keys = append(c.keys, sim.KeyOf(m.Ranges(g.ID)[0].Start))
		}
		c.proxy = c.leader(2) + 3
		c.MoveAway(2*hop, c.AllBut()...)
		f(c)
		c.finish()
	}, sim.Standalone(args...)...)
	for _, h := range c.history {
		found = append(found, h.Judge()...)
	}
	return found
}

func report(t *testing.T, found []check.Finding) {
	t.Helper()
	for _, f := range found[:min(5, len(found))] {
		t.Errorf("%s (%s): %s\n%s", f.Kind, f.Name, f.Text, strings.Join(f.Cycle, "\n"))
	}
}

// leader returns the host that leads one of the groups.
func (c *cluster) leader(group int) int { return c.MasterOf(c.groups[group]) }

// work begins workloads on both ports, with so many operations a second each.
func (c *cluster) work(rate int, names ...string) {
	var addrs []string
	for h := range c.Hosts {
		addrs = append(addrs, c.StandaloneAddr(h))
	}
	ctx, cancel := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	c.stop = func() { cancel(); clients.Wait() }
	for i, name := range names {
		w, err := workload.New(name, "")
		if err != nil {
			c.t.Fatal(err)
		}
		h := workload.NewHistory(w, workload.Options{
			Dial: c.Dial, Addrs: c.Addrs(), Clients: 6, Rate: rate, Timeout: sim.TrafficTimeout,
			Seed: uint64(i), Began: time.Now(), Replicas: true,
			Standalone: workload.NewStandalone(c.Dial, addrs, patience),
		})
		c.history = append(c.history, h)
		clients.Go(func() { h.Run(ctx) })
	}
	c.awaitBatches(5)
}

// awaitBatches waits for n more batches.
func (c *cluster) awaitBatches(n int) {
	c.t.Helper()
	before := c.Batches()
	simtest.Await(c.t, "batches", func() bool { return c.Batches() >= before+n })
}

// finish reads all keys of the workloads once more, and compares the members of each group.
func (c *cluster) finish() {
	c.Net.HealAll()
	simtest.Settled(c.t, c.Cluster)
	c.stop()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for _, h := range c.history {
		if err := h.Finish(ctx); err != nil {
			c.t.Errorf("%s: %v", h.Workload.Name, err)
		}
	}
	simtest.Verify(c.t, c.Cluster)
}

// connect opens a connection to the standalone port of a host.
func (c *cluster) connect(host int) *client.Conn {
	c.t.Helper()
	conn, err := c.OpenStandalone(host, patience)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(conn.Close)
	return conn
}

// markBytes is the length of what push appends: more than any other message has.
const markBytes = 3000

// push begins a transaction that appends a mark to a new list in each group. await returns EXEC's
// answer.
func (c *cluster) push(mark string) (await func() client.Reply) {
	conn, commands := c.connect(c.proxy), [][]string{{"MULTI"}}
	for _, key := range c.lists(mark) {
		commands = append(commands, []string{"RPUSH", key, fmt.Sprintf("%-*s", markBytes, mark)})
	}
	answer := make(chan client.Reply, 1)
	go func() { answer <- conn.Pipeline(append(commands, []string{"EXEC"})...)[len(commands)] }()
	return func() client.Reply { return <-answer }
}

// lists returns the keys of push.
func (c *cluster) lists(mark string) (keys []string) {
	for _, key := range c.keys {
		keys = append(keys, "{"+key+"}"+strings.ToUpper(mark))
	}
	return keys
}

// lengths returns those of the lists of push, as in "[1 1 1]". It asks the cluster port.
func (c *cluster) lengths(mark string) string {
	c.t.Helper()
	conn := client.NewCluster(c.Dial, c.Addrs(), patience)
	defer conn.Close()
	var all []int
	for _, key := range c.lists(mark) {
		var r client.Reply
		simtest.Await(c.t, "the length of "+key, func() bool {
			r = conn.Do(context.Background(), "LLEN", key)
			return r.Outcome == client.Done
		})
		all = append(all, r.Value.Integer())
	}
	return fmt.Sprint(all)
}

// once is what a push answers, and leaves, if it has run once in each group.
const once = "[1 1 1]"

// ranOnce fails the test unless a push was acknowledged, and has run once.
func (c *cluster) ranOnce(mark string, r client.Reply) {
	c.t.Helper()
	if got := fmt.Sprint(r.Value.Array()); r.Err != nil || got != once {
		c.t.Errorf("%s: EXEC has answered %s, %v", mark, got, r.Err)
	}
	if got := c.lengths(mark); got != once {
		c.t.Errorf("%s: the lists have the lengths %s", mark, got)
	}
}
