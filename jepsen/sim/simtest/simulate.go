package simtest

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Level is what host i says of the cluster's level, and of whom it waits for.
func Level(c *sim.Cluster, i int) (is slotmap.Level, waits string) {
	n, _ := strconv.Atoi(c.Info(i, "cluster_level", "CLUSTER", "INFO"))
	return slotmap.Level(n), c.Info(i, "cluster_level_waits_for", "CLUSTER", "INFO")
}

// UntilLevel waits until every node that runs sees a level.
func UntilLevel(t *testing.T, c *sim.Cluster, want slotmap.Level) {
	t.Helper()
	if !sim.Until(30*time.Second, func() bool {
		return c.All(func(i int) bool { is, _ := Level(c, i); return is == want })
	}) {
		is, waits := Level(c, 0)
		t.Fatalf("the level is %d, not %d, and waits for %q", is, want, waits)
	}
}

// RestartAs stops a node in good order and starts one that knows the levels up to newest.
func RestartAs(t *testing.T, c *sim.Cluster, i int, newest slotmap.Level) {
	t.Helper()
	c.Stop(i)
	c.Hosts[i].Newest = newest
	if err := c.Start(i); err != nil {
		t.Fatal(err)
	}
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
}

const (
	// ServiceLimit is how long after everything healed service may take to come back.
	ServiceLimit = 10 * time.Second
	// SettleLimit is how long all repairs may take then.
	SettleLimit = time.Minute
)

// LogBuffer collects the nodes' log lines; a failing test prints the end of them.
type LogBuffer struct {
	Mu sync.Mutex // guards B
	B  bytes.Buffer
}

func (l *LogBuffer) Write(p []byte) (int, error) {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.B.Write(p)
}

// All returns what has been written: the nodes may still run.
func (l *LogBuffer) All() []byte {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	return l.B.Bytes()
}

// maxLogLines is how much of the log a failing test prints.
const maxLogLines = 150

// Tail returns the last lines.
func (l *LogBuffer) Tail() string {
	l.Mu.Lock()
	defer l.Mu.Unlock()
	lines := strings.Split(l.B.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-maxLogLines):], "\n")
}

// Simulate runs f on a formed cluster in virtual time and checks afterwards that the
// members of each group have the same state.
func Simulate(
	t *testing.T, hosts, masters int, f func(t *testing.T, c *sim.Cluster), args ...string,
) {
	t.Helper()
	SimulateAs(t, 0, hosts, masters, f, args...)
}

// SimulateAs is Simulate with nodes of a build that knows the levels up to newest; 0: all.
func SimulateAs(
	t *testing.T, newest slotmap.Level, hosts, masters int,
	f func(t *testing.T, c *sim.Cluster), args ...string,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		logs := &LogBuffer{}
		c := sim.New(hosts, logs, args...)
		for _, h := range c.Hosts {
			h.Newest = newest
		}
		defer c.Close()
		defer func() {
			missed := bytes.Count(logs.All(), []byte("THE KEYS OF A MIGRATION ARE NOT ALL THERE"))
			if missed != int(c.Probe.Robbed.Load()) {
				t.Errorf("migrations have missed keys, and begun again, %d times", missed)
			}
			if t.Failed() {
				_, _ = tier.Log().Write(logs.All())
				t.Logf("the end of the nodes' logs:\n%s", logs.Tail())
			}
		}()
		if err := c.Form(masters); err != nil {
			t.Fatal(err)
		}
		// or a test might cut somebody off before
		if newest == 0 && !sim.Until(time.Minute, func() bool {
			return c.All(func(i int) bool { return c.Node(i).Map().Level == slotmap.NewestLevel })
		}) {
			t.Fatalf("the cluster stays at level %d", c.Level())
		}
		f(t, c)
	})
}

// Finish heals, lets the cluster settle, and checks the load's accounts and the digests.
func Finish(t *testing.T, c *sim.Cluster, l *sim.Load) {
	t.Helper()
	c.Net.HealAll()
	for i := range c.Hosts {
		if c.Hosts[i].Node == nil && !c.Hosts[i].Lost.Load() {
			if err := c.Start(i); err != nil {
				t.Fatalf("restarting host %d: %v", i, err)
			}
		}
	}
	if err := c.Settle(time.Minute); err != nil {
		t.Error(err)
	}
	before := l.Acked()
	if !sim.Until(10*time.Second, func() bool { return l.Acked() > before+10 }) {
		t.Error("no service within ten seconds after everything healed")
	}
	l.Stop()
	a := l.Check()
	t.Log(a)
	if a.Acked == 0 {
		t.Error("nothing was acknowledged: the test shows nothing")
	}
	for _, w := range a.Wrong[:min(10, len(a.Wrong))] {
		t.Error(w)
	}
	Verify(t, c)
	hasReplica := func(g *slotmap.Group) bool { return len(g.Members) > 1 }
	if slices.ContainsFunc(Largest(c).Groups(), hasReplica) &&
		!sim.Until(10*time.Second, func() bool { return StatesCompared(t, c) }) {
		t.Error("no states were compared while the cluster was working")
	}
}

// Verify compares the digests of all members. A group that is just changing its master has none.
func Verify(t *testing.T, c *sim.Cluster) {
	t.Helper()
	var results []cluster.VerifyResult
	var err error
	sim.Until(10*time.Second, func() bool {
		results, err = c.Node(c.Running()[0]).Verify(t.Context())
		return err == nil && !slices.ContainsFunc(results,
			func(r cluster.VerifyResult) bool { return r.Err != "" })
	})
	if err != nil {
		t.Errorf("verifying: %v", err)
	}
	sums := make(map[string]uint64)
	for _, r := range results {
		if r.Err != "" {
			t.Errorf("no digest of group %s from node %s: %s", r.Group, r.Node, r.Err)
			continue
		}
		if sum, ok := sums[string(r.Group)]; ok && sum != r.Digest {
			t.Errorf("the members of group %s differ at entry %d", r.Group, r.Index)
		}
		sums[string(r.Group)] = r.Digest
	}
	if len(sums) == 0 {
		t.Error("no digests were compared")
	}
	StatesCompared(t, c)
}

// StatesCompared checks that the members, which compare their states all the time, have found no
// difference. It returns whether they did compare.
func StatesCompared(t *testing.T, c *sim.Cluster) (compared bool) {
	t.Helper()
	for i, h := range c.Hosts {
		if h.Node == nil {
			continue
		}
		for _, g := range h.Node.Groups() {
			compared = compared || g.Compared > 0
			if g.Mismatches > 0 {
				t.Errorf("host %d has found %d times that members of its group %s differ", i,
					g.Mismatches, g.ID)
			}
		}
	}
	return compared
}
