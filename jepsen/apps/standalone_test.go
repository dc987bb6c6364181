package apps

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// Applications without cluster support. They all run at once, and so share the cluster's faults.

var (
	hasSidekiq = []string{"sidekiq", "--version"}
	hasCelery  = []string{python, "-c", "import celery, redis"}
	hasRQ      = []string{python, "-c", "import rq"}
)

var frameworks = []application{
	{name: "sidekiq", parts: 2, run: sidekiq.standalone, probe: hasSidekiq},
	{name: "celery", parts: 2, run: celery.standalone, probe: hasCelery},
	{name: "rq", parts: 2, run: rq.standalone, probe: hasRQ},
	{name: "bullmq", parts: 2, run: bullMQ.standalone, probe: hasNode},
}

var nodeRedisSentinel = application{
	name: "node-redis", parts: 2, run: process("node", "node-redis-sentinel.js"), probe: hasNode,
}

var sentinelClients = []application{
	{name: "go-redis", parts: 1, run: goRedisSentinel},
	{name: "ioredis", parts: 1, run: process("node", "ioredis-sentinel.js"), probe: hasNode},
	nodeRedisSentinel,
	{name: "redis-py", parts: 1, run: process(python, "../python/redispy_sentinel.py"),
		probe: hasPython},
	{name: "sidekiq", parts: 2, run: sidekiq.sentinel, probe: hasSidekiq},
	{name: "celery", parts: 2, run: celery.sentinel, probe: hasCelery},
}

// pausedFor stops a node's process for a while. The shortest time-out of the frameworks' clients is
// Sidekiq's, of five seconds.
func pausedFor(d time.Duration) way {
	return way{"is paused for " + d.String(), func(c *proc.Cluster, node int) error {
		if err := c.Pause(node); err != nil {
			return err
		}
		time.Sleep(d)
		return c.Signal(node, syscall.SIGCONT)
	}}
}

// TestFrameworks runs job queues with their default clients on one standalone port of three masters
// with a replica each, while the other nodes fail. Their keys spread over the masters. No worker
// may end or report an error, and each job has to run once.
func TestFrameworks(t *testing.T) {
	const masters = 3
	c := standalone(t, masters, 2*masters)
	ids := make([]string, masters) // group i has the nodes i and i+masters
	for i := range ids {
		ids[i] = c.Call(i, "CLUSTER", "MYSHARDID").Value.String()
	}
	anchor := slices.Index(ids, slices.Min(ids))
	other, third := (anchor+1)%masters, (anchor+2)%masters
	type fault struct {
		group  int
		master bool // else the replica
		way    way
	}
	faults := []fault{
		{anchor, true, dies}, {other, true, dies}, {anchor, true, pausedFor(2 * time.Second)},
	}
	if *rounds > 0 {
		for _, g := range []int{anchor, other, third} {
			faults = append(faults, fault{g, true, pausedFor(300 * time.Millisecond)},
				fault{g, false, pausedFor(2 * time.Second)}, fault{g, true, pausedFor(4 * time.Second)},
				fault{g, false, dies}, fault{g, true, stops}, fault{g, true, dies})
		}
		faults = slices.Repeat(faults, *rounds)
	}
	proxy := third + masters
	all := startAll(t, frameworks, []string{c.StandaloneAddr(proxy)})
	defer all.report(t)
	for _, f := range faults {
		node, partner := f.group, f.group+masters
		if partner != proxy && (c.Role(partner) == "master") == f.master {
			node, partner = partner, node
		}
		if f.master {
			makeMaster(t, c, node)
		} else {
			makeMaster(t, c, partner)
		}
		all.survive(t, c, node, f.way)
	}
}

// TestSentinelClients lets the node go that the Sentinel ports name. Each client has to find
// another one while that is away.
func TestSentinelClients(t *testing.T) {
	c := standalone(t, 1, 3)
	all := startAll(t, sentinelClients,
		[]string{c.SentinelAddr(0), c.SentinelAddr(1), c.SentinelAddr(2)})
	defer all.report(t)
	for _, way := range slices.Repeat([]way{dies, stops}, max(1, 3**rounds)) {
		node := named(t, c)
		makeMaster(t, c, node)
		all.survive(t, c, node, way)
	}
}

// TestFrozenSentinelMaster stops the process of the named node, whose connections stay open.
// node-redis listens to the first Sentinel port of its list. If that is another node's, only an
// event moves it; otherwise the time-out of that connection does.
func TestFrozenSentinelMaster(t *testing.T) {
	c := standalone(t, 1, 3)
	node := named(t, c)
	own, other, third := c.SentinelAddr(node), c.SentinelAddr((node+1)%3), c.SentinelAddr((node+2)%3)
	app := []application{nodeRedisSentinel}
	all := slices.Concat(startAll(t, app, []string{other, third, own}),
		startAll(t, app, []string{own, other, third}))
	defer all.report(t)
	all.getOn(t)
	if err := c.Pause(node); err != nil {
		t.Fatal(err)
	}
	all.getOn(t)
	if err := c.Signal(node, syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	restore(t, c)
	all.getOn(t)
}

// standalone forms a cluster whose nodes have standalone and Sentinel ports.
func standalone(t *testing.T, masters, nodes int) *proc.Cluster {
	t.Helper()
	c := prepare(t, nodes)
	c.Standalone, c.Sentinel = true, true
	if err := c.FormGroups(masters); err != nil {
		t.Fatal(err)
	}
	named(t, c) // there is none until the level has risen
	return c
}

// named returns the node that the Sentinel port of node 0 names.
func named(t *testing.T, c *proc.Cluster) (node int) {
	t.Helper()
	sentinel := redis.NewSentinelClient(&redis.Options{Addr: c.SentinelAddr(0)})
	defer sentinel.Close()
	if !proc.Until(patience, func() bool {
		addr, err := sentinel.GetMasterAddrByName(context.Background(), "mymaster").Result()
		for node = 0; err == nil && node < c.Len(); node++ {
			if c.StandaloneAddr(node) == net.JoinHostPort(addr[0], addr[1]) {
				return true
			}
		}
		return false
	}) {
		t.Fatal("the Sentinel port names no node")
	}
	return node
}

func makeMaster(t *testing.T, c *proc.Cluster, node int) {
	t.Helper()
	if !proc.Until(patience, func() bool {
		if c.Role(node) != "master" {
			c.Call(node, "CLUSTER", "FAILOVER") // refused while it catches up
		}
		return c.Role(node) == "master"
	}) {
		t.Fatalf("node %d does not become the master", node)
	}
}

// team is applications that run at the same time.
type team []member

type member struct {
	application
	*work
}

// startAll starts those that have what they need. The others are skipped.
func startAll(t *testing.T, apps []application, nodes []string) (all team) {
	for _, a := range apps {
		t.Run("start-"+a.name, func(t *testing.T) {
			a.need(t)
			all = append(all, member{a, startWork(a.run, nodes)})
		})
	}
	return all
}

// survive lets a node fail while all applications work. It comes back when all have got on.
func (all team) survive(t *testing.T, c *proc.Cluster, node int, way way) {
	t.Helper()
	all.getOn(t)
	began, role := time.Now(), c.Role(node)
	if err := way.change(c, node); err != nil {
		t.Fatal(err)
	}
	t.Logf("%s node %d, a %s, %s", began.Format("05.000"), node, role, way.name)
	all.getOn(t)
	t.Logf("%v later all have got on", time.Since(began).Round(time.Millisecond))
	restore(t, c)
}

func (all team) getOn(t *testing.T) {
	t.Helper()
	var waits sync.WaitGroup
	for _, m := range all {
		waits.Go(func() {
			if err := m.getOn(m.parts); err != nil {
				t.Errorf("%s: %v", m.name, err)
			}
		})
	}
	if waits.Wait(); t.Failed() {
		t.FailNow()
	}
}

func (all team) report(t *testing.T) {
	var reports sync.WaitGroup
	for _, m := range all {
		reports.Go(func() { t.Run(m.name, m.report) })
	}
	reports.Wait()
}

// goRedisSentinel counts with go-redis' Sentinel client. The library repeats a command whose node
// has died, so the count may be too high.
func goRedisSentinel(nodes []string, w *work) {
	db := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName: "mymaster", SentinelAddrs: slices.Clone(nodes),
	})
	defer db.Close()
	ctx, acked := context.Background(), 0
	for ; !w.over(); time.Sleep(jobPause) {
		if w.ok("counter", db.Incr(ctx, "go-redis").Err()) {
			acked++
		}
	}
	if n := last(w, "GET", func() (int, error) { return db.Get(ctx, "go-redis").Int() }); n < acked {
		w.complain("the counter is %d, %d were acknowledged", n, acked)
	}
}
