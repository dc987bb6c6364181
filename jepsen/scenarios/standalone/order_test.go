package standalone

import (
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// The first write of a pipeline is held up on the way to its master. The second one, whose master
// could be reached, waits for it.
func TestSecondWriteWaitsForTheFirst(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const proxy = 5
		first, second := keyAt(c, 0, "first"), keyAt(c, 1, "second")
		p := connect(t, c, proxy)
		p.must("SET", first, "old")
		p.must("SET", second, "old")
		c.Net.CutBoth(c.Name(proxy), c.Name(0))
		var writer sync.WaitGroup
		writer.Go(func() {
			for _, r := range p.Pipeline([]string{"SET", first, "new"}, []string{"SET", second, "new"}) {
				if r.Err != nil {
					t.Error(r.Err)
				}
			}
		})
		if sim.Until(5*time.Second, func() bool {
			return simtest.Do(t, c, 1, "GET", second) == "new" &&
				simtest.Do(t, c, 0, "GET", first) == "old"
		}) {
			t.Error("the second write is there without the first")
		}
		c.Net.HealAll()
		writer.Wait()
		p.gets("new", "GET", first)
		p.gets("new", "GET", second)
	})
}

// Pipelines count up a key of each group, in the same order each time, and other pipelines read
// them in the opposite order. No reader finds a later key ahead of an earlier one, though the way
// to the first master is the longest, tunnels break and masters die.
func TestPipelinesKeepTheirOrderAcrossGroups(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		keys := keysOfAllGroups(c, 3)
		c.MoveAway(20*time.Millisecond, 0, 3)
		stop := keepCounting(t, connect(t, c, 5), keys)
		var done atomic.Bool
		var readers sync.WaitGroup
		for _, host := range []int{3, 4, 5} {
			p := connect(t, c, host)
			readers.Go(func() {
				for ; !done.Load() && !t.Failed(); time.Sleep(7 * time.Millisecond) {
					read := p.Pipeline([]string{"GET", keys[2]}, []string{"GET", keys[1]},
						[]string{"GET", keys[0]})
					for i, r := range read {
						if r.Err != nil || i > 0 && r.Value.Integer() < read[i-1].Value.Integer() {
							t.Errorf("the last key first: %s, %s, %s", show(read[0]), show(read[1]),
								show(read[2]))
						}
					}
				}
			})
		}
		for master := range 3 {
			time.Sleep(time.Second)
			loseReplies(t, c, 5, master)
			time.Sleep(100 * time.Millisecond)
			c.Kill(master)
			time.Sleep(3 * time.Second)
			simtest.Start(t, c, master)
		}
		done.Store(true)
		readers.Wait()
		stop()
	})
}

// All other nodes are stopped and started, one after the other. A connection that counts gets each
// number once and no error, and one that waits for an element is still waiting afterwards.
func TestRollingRestartUnderOneConnection(t *testing.T) {
	restart := func(masters int) func(*testing.T, *sim.Cluster) {
		return func(t *testing.T, c *sim.Cluster) {
			proxy, jobs := len(c.Hosts)-1, keyAt(c, 0, "jobs")
			simtest.DelayLinks(c)
			waiter := connect(t, c, proxy)
			waiter.begin("BLPOP", jobs, "0")
			stop := keepCounting(t, connect(t, c, proxy), keysOfAllGroups(c, masters))
			for _, host := range c.AllBut(proxy) {
				c.Stop(host)
				time.Sleep(time.Second)
				simtest.Start(t, c, host)
			}
			stop()
			connect(t, c, 0).gets("1", "RPUSH", jobs, "job")
			if got := waiter.next(); got != "["+jobs+" job]" {
				t.Errorf("the client that waits got %s", got)
			}
		}
	}
	t.Run("one group", func(t *testing.T) { oneGroup(t, restart(1)) })
	t.Run("three groups", func(t *testing.T) { threeGroups(t, restart(3)) })
}

// keysOfAllGroups returns a key of each master.
func keysOfAllGroups(c *sim.Cluster, masters int) (keys []string) {
	for master := range masters {
		keys = append(keys, keyAt(c, master, "count"))
	}
	return keys
}

// keepCounting sends pipelines that count up all keys, and demands exact replies. stop waits for
// one more of them, and ends that.
func keepCounting(t *testing.T, p plain, keys []string) (stop func()) {
	var commands [][]string
	for _, key := range keys {
		commands = append(commands, []string{"INCR", key})
	}
	var done atomic.Bool
	var counter sync.WaitGroup
	counter.Go(func() {
		for n, last := 1, false; !last; n++ {
			time.Sleep(10 * time.Millisecond)
			last = done.Load()
			for i, r := range p.Pipeline(commands...) {
				if show(r) != strconv.Itoa(n) {
					t.Errorf("INCR %s, for the time number %d: %s", keys[i], n, show(r))
					return
				}
			}
		}
	})
	return func() { done.Store(true); counter.Wait() }
}
