package standalone

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// countExactly has clients of a host count keys up in pipelines of INCR, GET, a script and a
// transaction, and compares each reply. stop returns the longest time that a pipeline has taken.
func countExactly(
	t *testing.T, c *sim.Cluster, host int, keys ...string,
) (stop func() time.Duration) {
	var clients sync.WaitGroup
	var stopped atomic.Bool
	var mu sync.Mutex
	var longest time.Duration
	for id := range 3 {
		p := connect(t, c, host)
		clients.Go(func() {
			for n := 0; !stopped.Load() && !t.Failed(); n += 3 {
				var commands [][]string
				var want []string
				for _, tag := range keys {
					key := "{" + tag + "}" + strconv.Itoa(host) + strconv.Itoa(id)
					commands = append(commands, []string{"INCR", key}, []string{"GET", key},
						[]string{"PING"}, []string{"EVAL", simtest.IncrScript, "1", key},
						[]string{"MULTI"}, []string{"INCR", key}, []string{"ECHO", "e"}, []string{"EXEC"})
					first, last := strconv.Itoa(n+1), "["+strconv.Itoa(n+3)+" e]"
					want = append(want, first, first, "PONG", strconv.Itoa(n+2), "OK", "QUEUED", "QUEUED", last)
				}
				began := time.Now()
				for i, r := range p.Pipeline(commands...) {
					if show(r) != want[i] {
						t.Errorf("%q: got %s, want %s", commands[i], show(r), want[i])
						break
					}
				}
				mu.Lock()
				longest = max(longest, time.Since(began))
				mu.Unlock()
				time.Sleep(time.Duration(1+3*id) * time.Millisecond)
			}
		})
	}
	stop = func() time.Duration {
		stopped.Store(true)
		clients.Wait()
		return longest
	}
	t.Cleanup(func() { stop() })
	return stop
}

// Pipelines over three groups get their exact replies and no error, while tunnels break, replies
// are lost, and masters are killed or cut off.
func TestPipelinesAreExactThroughFaults(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const proxy = 5
		delayAll(c, 5*time.Millisecond)
		stop := countExactly(t, c, proxy, keyAt(c, 0, "k"), keyAt(c, 1, "k"), keyAt(c, 2, "k"))
		for i := range 9 {
			time.Sleep(time.Duration(150+i) * time.Millisecond)
			breakTunnels(t, c, proxy, i%3)
		}
		time.Sleep(200 * time.Millisecond)
		loseReplies(t, c, proxy, 0)
		time.Sleep(1500 * time.Millisecond)
		for _, master := range []int{0, 2} { // the proxy itself succeeds host 2
			c.Kill(master)
			leaderOf(t, c, keyAt(c, master+3, "k"), master)
			simtest.Restart(t, c, master)
			simtest.Settled(t, c)
		}
		c.Isolate(1)
		leaderOf(t, c, keyAt(c, 4, "k"), 1)
		time.Sleep(500 * time.Millisecond)
		stop()
		if n := forwarded(c, proxy, "resolved"); n < 5 {
			t.Errorf("only %d writes were in doubt", n)
		}
	})
}

// The clients of a master's own port wait while it is cut off and deposed, and then go on.
func TestOwnMasterIsDeposed(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		delayAll(c, 5*time.Millisecond)
		stop, waiter := countExactly(t, c, 0, "k"), connect(t, c, 0)
		waiter.begin("BRPOP", "list", "0")
		c.Isolate(0)
		connect(t, c, leaderOf(t, c, "k", 0)).gets("1", "LPUSH", "list", "v")
		time.Sleep(10 * time.Second)
		c.Net.HealAll()
		waiter.hears("[list v]")
		stop()
	})
}

// A master that hands over or stops costs the clients of other nodes milliseconds.
func TestHandOverIsBrief(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		delayAll(c, 100*time.Microsecond)
		stop := countExactly(t, c, 2, "k")
		time.Sleep(50 * time.Millisecond)
		simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
		leaderOf(t, c, "k", 0)
		time.Sleep(50 * time.Millisecond)
		c.Stop(1)
		if longest := stop(); longest > 50*time.Millisecond {
			t.Errorf("a pipeline took %v", longest)
		}
	})
}

// A slot migrates between a lost reply and the question for it. The old group has the receipt, so
// the write runs once.
func TestSlotMigratesBeforeTheReplyIsKnown(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const proxy = 5
		key := keyAt(c, 0, "k")
		p := connect(t, c, proxy)
		p.gets("1", "INCR", key)
		c.Net.Cut(c.Name(0), c.Name(proxy))
		p.begin("INCR", key)
		if got := simtest.Do(t, c, 0, "GET", key); got != "2" {
			t.Fatalf("the write has not arrived: %s", got)
		}
		moveSlot(t, c, key, 0, 1)
		simtest.Await(t, "the end of the tunnel", func() bool {
			return forwarded(c, proxy, "resolved") == 1
		})
		c.Net.HealAll()
		p.hears("2")
		p.gets("3", "INCR", key)
		if got := simtest.Do(t, c, 1, "GET", key); got != "3" {
			t.Errorf("the new master has %s", got)
		}
	})
}

// Pipelines are exact while their slot moves from group to group.
func TestPipelinesAreExactThroughMigrations(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		delayAll(c, time.Millisecond)
		key := keyAt(c, 0, "k")
		stop := countExactly(t, c, 1, key, keyAt(c, 0, "stays"))
		for from := range 3 {
			time.Sleep(100 * time.Millisecond)
			moveSlot(t, c, key, from, (from+1)%3)
		}
		stop()
		if forwarded(c, 1, "repeated") == 0 {
			t.Error("no gate has refused a piece")
		}
	})
}

// BRPOP and XREAD $ outlast a broken tunnel, a failover and a migration. XREAD gets the entry that
// was added while it had no waiter anywhere, and a time-out keeps its end.
func TestBlockedClientsGoOnWaiting(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const proxy, replica = 5, 3
		tag := keyAt(c, 0, "k")
		list, stream, other := "{"+tag+"}list", "{"+tag+"}stream", "{"+tag+"}other"
		first, second, reader, timed := connect(t, c, proxy), connect(t, c, proxy),
			connect(t, c, proxy), connect(t, c, proxy)
		reader.must("XADD", stream, "1-0", "f", "old")
		first.begin("BRPOP", list, "0")
		second.begin("BRPOP", list, "0")
		reader.begin("XREAD", "BLOCK", "0", "STREAMS", stream, "$")
		began := time.Now()
		timed.begin("BRPOP", other, "25")

		breakTunnels(t, c, proxy, 0)
		time.Sleep(time.Second)
		c.Kill(0)
		leaderOf(t, c, tag, 0)
		simtest.Restart(t, c, 0)
		simtest.Settled(t, c)
		c.Net.CutBoth(c.Name(proxy), c.Name(1))
		moveSlot(t, c, tag, replica, 1)
		simtest.Do(t, c, 1, "XADD", stream, "2-0", "f", "new")
		c.Net.HealAll()
		reader.hears("[[" + stream + " [[2-0 [f new]]]]]")

		reader.gets("3", "LPUSH", list, "a", "b", "c")
		first.hears("[" + list + " a]")
		second.hears("[" + list + " b]")
		reader.gets("[c]", "LRANGE", list, "0", "-1")
		timed.hears("nil")
		if took := time.Since(began); took < 25*time.Second || took > 25500*time.Millisecond {
			t.Errorf("a time-out of 25 s has ended after %v", took)
		}
	})
}

// An element that was popped for a client reaches it, although the reply is lost and the master
// dies. It is not popped twice.
func TestServedElementSurvivesItsMaster(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 1)
		p.begin("BLPOP", "list", "0")
		loseReplies(t, c, 1, 0)
		simtest.Do(t, c, 0, "RPUSH", "list", "a", "b")
		c.Kill(0)
		p.hears("[list a]")
		p.gets("[b]", "LRANGE", "list", "0", "-1")
	})
}

// A client that hangs up or is unblocked takes no element, also if it had no master at that time.
func TestWithdrawals(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		for _, fault := range []func(){func() {}, func() { c.Kill(0) }} {
			gone, unblocked, other := connect(t, c, 1), connect(t, c, 1), connect(t, c, 1)
			id := unblocked.must("CLIENT", "ID")
			gone.begin("BLPOP", "list", "0")
			unblocked.begin("BLPOP", "list", "0")
			fault()
			gone.Close()
			other.gets("1", "CLIENT", "UNBLOCK", id)
			unblocked.hears("nil")
			other.gets("0", "CLIENT", "UNBLOCK", id)
			simtest.Await(t, "the end of the waits", func() bool {
				return strings.Contains(other.must("INFO", "clients"), "blocked_clients:0")
			})
			other.gets("1", "RPUSH", "list", "a")
			other.gets("a", "LPOP", "list")
		}
	})
}

// The waiters of a proxy that has died are withdrawn.
func TestWaitersEndWithTheirProxy(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		connect(t, c, 1).begin("BLPOP", "list", "0")
		c.Isolate(1)
		simtest.Await(t, "the end of the tunnel", func() bool {
			return forwarded(c, 0, "tunnels_in") == 0
		})
		p := connect(t, c, 2)
		p.gets("1", "RPUSH", "list", "a")
		p.gets("1", "LLEN", "list")
	})
}

// EXEC runs only if the leader can tell that no watched key has changed.
func TestWatchThroughFaults(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		key := keyAt(c, 0, "k")
		p, other := connect(t, c, 5), connect(t, c, 4)
		try := func(what, want string, meanwhile func()) {
			t.Helper()
			p.must("WATCH", key)
			meanwhile()
			p.must("MULTI")
			p.must("SET", "{"+key+"}result", what)
			if got := show(p.Do("EXEC")); got != want {
				t.Errorf("%s: EXEC gives %s, want %s", what, got, want)
			}
		}
		try("absent", "[OK]", func() { other.must("SET", "{"+key+"}neighbour", "1") })
		try("came and went", "nil", func() {
			other.must("SET", key, "1")
			other.must("DEL", key)
		})
		try("came and went without a tunnel", "nil", func() {
			breakTunnels(t, c, 5, 0)
			other.must("SET", key, "1")
			other.must("DEL", key)
		})
		other.must("SET", key, "1")
		try("unchanged", "[OK]", func() {})
		try("changed", "nil", func() { other.must("INCR", key) })
		try("changed elsewhere", "nil", func() {
			moveSlot(t, c, key, 0, 1)
			other.must("INCR", key)
			moveSlot(t, c, key, 1, 0)
		})
		try("changed under the next master", "nil", func() {
			c.Kill(0)
			other.must("INCR", key)
		})
		try("unchanged afterwards", "[OK]", func() {})
	})
}

// Without a master a client waits for standalone-timeout. It is told INDETERMINATE only of a write
// that was sent, and nothing behind that runs.
func TestTimeOutSaysWhatMayHaveRun(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		lost, kept := keyAt(c, 0, "k"), keyAt(c, 1, "k")
		p := connect(t, c, 5)
		p.must("SET", lost, "0")
		c.Isolate(0)
		c.Isolate(3)
		for _, want := range []string{"-INDETERMINATE", "-NOTRUN"} {
			began := time.Now()
			replies := p.Pipeline([]string{"INCR", lost}, []string{"PING"}, []string{"INCR", kept})
			for i, want := range []string{want, "PONG", "-NOTRUN"} {
				if got := show(replies[i]); !strings.HasPrefix(got, want) {
					t.Errorf("reply %d is %s, want %s", i, got, want)
				}
			}
			if took := time.Since(began); took < 5*time.Second || took > 5200*time.Millisecond {
				t.Errorf("%s came after %v", want, took)
			}
		}
		p.gets("1", "INCR", kept)
	}, "--standalone-timeout", "5000")
}

// A master that is reached, but has released the slot, does not keep clients beyond
// standalone-timeout either.
func TestTimeOutWhileASlotIsBetweenMasters(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		key, p := keyAt(c, 0, "k"), connect(t, c, 5)
		slot := slotmap.KeySlot([]byte(key))
		p.must("SET", key, "1")
		delayAll(c, 5*time.Millisecond)
		simtest.Do(t, c, 0, "CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", strconv.Itoa(int(slot)),
			strconv.Itoa(int(slot)), "NODE", string(c.ID(1)))
		for end := time.Now().Add(10 * time.Second); c.Node(0).Serves(slot); {
			if time.Sleep(time.Millisecond); time.Now().After(end) {
				t.Fatal("the slot is not released")
			}
		}
		for _, host := range []int{1, 2, 4} {
			c.Isolate(host)
		}
		for _, words := range [][]string{{"GET", key}, {"BLPOP", key, "0"}} {
			began := time.Now()
			p.refused("NOTRUN", words...)
			if took := time.Since(began); took < time.Second || took > 1100*time.Millisecond {
				t.Errorf("%s has taken %v", words[0], took)
			}
		}
	}, "--standalone-timeout", "1000")
}

// A data group fails over, and its proxies follow, while the metadata group has no majority.
func TestFailoverWithoutMetadata(t *testing.T) {
	simtest.Simulate(t, 9, 3, func(t *testing.T, c *sim.Cluster) {
		voters := c.MetaVoters()
		spare := c.AllBut(voters...)
		for master := range 3 {
			members := []int{master, master + 3, master + 6}
			proxy := slices.IndexFunc(spare, func(h int) bool { return h%3 != master })
			p, key := connect(t, c, spare[proxy]), keyAt(c, master, "k")
			victims := slices.DeleteFunc(slices.Clone(voters), func(h int) bool {
				return h != master && slices.Contains(members, h)
			})
			if len(victims) < 3 {
				continue
			}
			p.gets("1", "INCR", key)
			if !slices.Contains(victims, master) {
				victims = append(victims, master)
			}
			leader := c.ID(master)
			c.Kill(victims...)
			p.gets("2", "INCR", key)
			if m := c.Node(spare[proxy]).Map(); m.Group(m.Owner(slotmap.KeySlot([]byte(key)))).Leader !=
				leader {
				t.Error("the map has changed")
			}
			return
		}
		t.Fatal("no group has so few voters of the metadata group")
	}, sim.Standalone()...)
}
