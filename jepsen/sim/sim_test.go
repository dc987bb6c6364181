package sim

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// logBuffer collects the nodes' log lines; a failing test prints the end of them.
type logBuffer struct {
	mu sync.Mutex // guards b
	b  bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// all returns what has been written: the nodes may still run.
func (l *logBuffer) all() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Bytes()
}

// maxLogLines is how much of the log a failing test prints.
const maxLogLines = 150

func (l *logBuffer) tail() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	lines := strings.Split(l.b.String(), "\n")
	return strings.Join(lines[max(0, len(lines)-maxLogLines):], "\n")
}

// simulate runs f on a formed cluster in virtual time and checks afterwards that the
// members of each group have the same state.
func simulate(t *testing.T, hosts, masters int, f func(t *testing.T, c *Cluster), args ...string) {
	t.Helper()
	simulateAs(t, 0, hosts, masters, f, args...)
}

// simulateAs is simulate with nodes of a build that knows the levels up to newest; 0: all.
func simulateAs(
	t *testing.T, newest slotmap.Level, hosts, masters int,
	f func(t *testing.T, c *Cluster), args ...string,
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		logs := &logBuffer{}
		c := New(hosts, logs, args...)
		for _, h := range c.hosts {
			h.newest = newest
		}
		defer c.Close()
		defer func() {
			missed := bytes.Count(logs.all(), []byte("THE KEYS OF A MIGRATION ARE NOT ALL THERE"))
			if missed != int(c.probe.robbed.Load()) {
				t.Errorf("migrations have missed keys, and begun again, %d times", missed)
			}
			if t.Failed() {
				_, _ = tier.Log().Write(logs.all())
				t.Logf("the end of the nodes' logs:\n%s", logs.tail())
			}
		}()
		if err := c.Form(masters); err != nil {
			t.Fatal(err)
		}
		if newest == 0 && !Until(time.Minute, func() bool { // or a test might cut somebody off before
			return c.all(func(i int) bool { return c.Node(i).Map().Level == slotmap.NewestLevel })
		}) {
			t.Fatalf("the cluster stays at level %d", c.level())
		}
		f(t, c)
	})
}

// finish heals, lets the cluster settle, and checks the load's accounts and the digests.
func finish(t *testing.T, c *Cluster, l *Load) {
	t.Helper()
	c.Net.HealAll()
	for i := range c.hosts {
		if c.hosts[i].node == nil {
			if err := c.Start(i); err != nil {
				t.Fatalf("restarting host %d: %v", i, err)
			}
		}
	}
	if err := c.Settle(time.Minute); err != nil {
		t.Error(err)
	}
	before := l.Acked()
	if !Until(10*time.Second, func() bool { return l.Acked() > before+10 }) {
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
	verify(t, c)
	if !Until(10*time.Second, func() bool { return statesCompared(t, c) }) {
		t.Error("no states were compared while the cluster was working")
	}
}

// verify compares the digests of all members. A group that is just changing its master has none.
func verify(t *testing.T, c *Cluster) {
	t.Helper()
	var results []cluster.VerifyResult
	var err error
	Until(10*time.Second, func() bool {
		results, err = c.hosts[0].node.Verify(t.Context())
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
	statesCompared(t, c)
}

// statesCompared checks that the members, which compare their states all the time, have found no
// difference. It returns whether they did compare.
func statesCompared(t *testing.T, c *Cluster) (compared bool) {
	t.Helper()
	for i, h := range c.hosts {
		if h.node == nil {
			continue
		}
		for _, g := range h.node.Groups() {
			compared = compared || g.Compared > 0
			if g.Mismatches > 0 {
				t.Errorf("host %d has found %d times that members of its group %s differ", i,
					g.Mismatches, g.ID)
			}
		}
	}
	return compared
}

func TestForm(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 4, 1)
		time.Sleep(5 * time.Second)
		finish(t, c, l)
	})
}

// Tests cut a node off when the cluster has settled, and rely on what it knows then. One that has
// missed both a DELSLOTS and an ADDSLOTS sees nothing wrong with its map.
func TestSettleWaitsForLateMaps(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		taker, late := (leader+1)%5, (leader+2)%5
		slot := c.firstSlot(leader)
		c.Net.Delay(c.Name(leader), c.Name(late), 300*time.Millisecond)
		do(t, c, leader, "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		do(t, c, taker, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		if c.Node(late).Map().Owner(slot) != groupOf(c, taker) {
			t.Error("the cluster has settled, and a node does not know whose the slot is")
		}
	})
}

// Killing any one node of three masters with a replica each stops no slot for longer
// than a failover and loses nothing, whatever the node's roles are.
func TestKillAnyNode(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 2)
		for i := range 6 {
			time.Sleep(3 * time.Second)
			c.Kill(i)
			time.Sleep(6 * time.Second)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("after killing host %d: %v", i, err)
			}
		}
		if w := l.Worst(); w > 5*time.Second {
			t.Errorf("a client waited %v for its next acknowledged write", w)
		}
		finish(t, c, l)
	})
}

func TestWipeAnyNode(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 4, 3)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			before := c.hosts[i].node.Self()
			c.Kill(i)
			c.Wipe(i, false)
			time.Sleep(3 * time.Second)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if got := c.hosts[i].node.Self(); got != before {
				t.Fatalf("host %d came back as %s, it was %s", i, got, before)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatalf("after wiping host %d: %v", i, err)
			}
		}
		finish(t, c, l)
	})
}

func TestKillAllUnderLoad(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 4)
		for range 3 {
			time.Sleep(5 * time.Second)
			c.KillAll()
			for i := range 6 {
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Settle(30 * time.Second); err != nil {
				t.Fatal(err)
			}
		}
		finish(t, c, l)
	})
}

func TestIsolateMasters(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 5)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			c.Isolate(i)
			time.Sleep(5 * time.Second)
			c.Net.HealAll()
		}
		finish(t, c, l)
	})
}

func TestFreezeMasters(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 6)
		for i := range 6 {
			time.Sleep(2 * time.Second)
			if r := c.Call(i, "DEBUG", "SLEEP", "4"); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		finish(t, c, l)
	})
}

// Without the metadata group's majority the data groups that have theirs go on serving.
func TestMetadataMinority(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		var voters []slotmap.NodeID
		if !Until(5*time.Second, func() bool {
			voters = c.hosts[0].node.MetaVoters()
			return len(voters) == 5
		}) {
			t.Fatalf("nine nodes have %d metadata voters, want 5", len(voters))
		}
		l := StartLoad(c, 4, 7)
		time.Sleep(2 * time.Second)
		down := 0
		for i := 8; i >= 3 && down < 3; i-- { // replicas: their groups keep two of three
			for _, v := range voters {
				if c.hosts[i].node != nil && v == c.hosts[i].node.Self() {
					c.Kill(i)
					down++
				}
			}
		}
		before := l.Acked()
		time.Sleep(5 * time.Second)
		if got := l.Acked() - before; got < 100 {
			t.Errorf("%d writes acknowledged in five seconds with %d metadata voters down", got,
				down)
		}
		finish(t, c, l)
	})
}

// A replica that was away longer than the log reaches catches up by snapshot.
func TestCatchUpBySnapshot(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 6, 8)
		time.Sleep(time.Second)
		c.Kill(3)
		time.Sleep(30 * time.Second)
		finish(t, c, l)
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// firstSlot is the lowest slot of a host's group.
func (c *Cluster) firstSlot(host int) uint16 {
	return c.Node(host).Map().Ranges(groupOf(c, host))[0].Start
}

// mustKeep waits until keyOf(slot) is served with the value "kept".
func mustKeep(t *testing.T, c *Cluster, slot uint16) {
	t.Helper()
	if !Until(time.Minute, func() bool {
		h := c.Master(slot)
		return h >= 0 && c.Call(h, "GET", keyOf(slot)).Value.String() == "kept"
	}) {
		t.Errorf("the slot is served by host %d", c.Master(slot))
	}
}

// isolateUntilFailed cuts a host off, and waits until another one has it as failed. So the metadata
// group has a leader again.
func isolateUntilFailed(t *testing.T, c *Cluster, h, other int) {
	t.Helper()
	c.Isolate(h)
	await(t, "the failure", func() bool { return c.Node(other).Map().Node(c.Node(h).Self()).Failed })
}

// replicateSoon repeats REPLICATE until it is accepted.
func replicateSoon(t *testing.T, c *Cluster, h, master int) {
	t.Helper()
	await(t, "REPLICATE", func() bool {
		return c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(master).Self())).Err == nil
	})
}

func (c *Cluster) names(hosts []int) (names []string) {
	for _, h := range hosts {
		names = append(names, c.Name(h))
	}
	return names
}

const rebuildMetadata = "REBUILD-METADATA"

// metaVoters lists the hosts that vote in the metadata group.
func (c *Cluster) metaVoters() (hosts []int) {
	for _, id := range c.Node(metaLeader(c)).MetaVoters() {
		hosts = append(hosts, c.hostOf(id))
	}
	return hosts
}

// rebuildMeta lets an operator rebuild the metadata group with a host, which may be the only one
// that is left.
func (c *Cluster) rebuildMeta(t *testing.T, host int) {
	t.Helper()
	var err error
	if !Until(20*time.Second, func() bool {
		r := c.Call(host, "CLUSTER", rebuildMetadata)
		if answered(r, node.ErrCutOff) {
			r = c.Call(host, "CLUSTER", rebuildMetadata, "FORCE")
		}
		err = r.Err
		return err == nil
	}) {
		t.Fatalf("%s is refused: %v", rebuildMetadata, err)
	}
}

// sees waits until hosts agree on a new user of the cluster: it can change again, and all hear of
// it.
func sees(t *testing.T, c *Cluster, by int, name string, hosts ...int) {
	t.Helper()
	var err error
	if !Until(20*time.Second, func() bool {
		err = c.Call(by, "ACL", "SETUSER", name, "on", "nopass", "~*", "+@all").Err
		return err == nil
	}) {
		t.Errorf("the cluster does not change: %v", err)
	}
	if !Until(20*time.Second, func() bool {
		return !slices.ContainsFunc(hosts, func(h int) bool {
			return c.Call(h, "ACL", "GETUSER", name).Value.String() == ""
		})
	}) {
		t.Errorf("hosts %v have not all heard of a change", hosts)
	}
}

func takeOver(t *testing.T, c *Cluster, host int) {
	t.Helper()
	var err error
	if !Until(20*time.Second, func() bool {
		err = c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER").Err
		return err == nil
	}) {
		t.Fatalf("TAKEOVER is refused: %v", err)
	}
}

// await waits up to a minute for something to happen.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	if !Until(time.Minute, done) {
		t.Fatalf("%s: not within a minute", what)
	}
}

// start brings hosts up and waits until all is well.
func start(t *testing.T, c *Cluster, hosts ...int) {
	t.Helper()
	back(t, c, hosts...)
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	verify(t, c)
}
