package standalone

import (
	"bytes"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
)

// All nodes and clients of a simulated cluster share one heap. So these tests bound the sum, with
// clients that ask for at least twice the bound.

const mib = 1 << 20

// liveBytes returns what the process keeps after a collection, with its stacks.
func liveBytes() int {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc + m.StackInuse)
}

// grewAtMost fails the test if liveBytes is more than limit above before.
func grewAtMost(t *testing.T, before, limit int) {
	t.Helper()
	grown := liveBytes() - before
	if t.Logf("%d KiB more", grown>>10); grown > limit {
		t.Errorf("the memory has grown by %d KiB, and may by %d KiB", grown>>10, limit>>10)
	}
}

// A client asks for 400 MiB and reads nothing. Other clients of its node are answered as quickly as
// before, and its output limit bounds the memory.
func TestClientThatDoesNotReadDelaysNobody(t *testing.T) {
	for name, words := range map[string][]string{
		"reads": {"GET", "large"}, "writes": {"SET", "large", "", "NX", "GET"},
	} {
		t.Run(name, func(t *testing.T) {
			oneGroup(t, func(t *testing.T, c *sim.Cluster) {
				simtest.DelayLinks(c)
				other, deaf := connect(t, c, 1), connect(t, c, 1)
				other.must("SET", "large", strings.Repeat("x", 2*mib))
				before := liveBytes()
				deaf.send(200, words...)
				for n := range 20 {
					began := time.Now()
					other.gets(strconv.Itoa(n+1), "INCR", "n")
					if took := time.Since(began); took > 100*time.Millisecond {
						t.Errorf("another client has waited for %v", took)
					}
					if n%5 == 0 {
						grewAtMost(t, before, 100*mib)
					}
				}
				time.Sleep(5 * time.Second)
				grewAtMost(t, before, 40*mib)
			}, "--client-output-buffer-limit", "normal 16mb 0 0")
		})
	}
}

// A hundred clients ask for 2 MiB each, while the master's replies pass slowly or not at all. The
// master makes 32 of them at once, not all, and serves its other clients.
func TestRepliesDoNotPileUpBehindASlowLink(t *testing.T) {
	for name, hinder := range map[string]func(*testing.T, *sim.Cluster){
		"stalled": func(t *testing.T, c *sim.Cluster) { loseReplies(t, c, 1, 0) },
		"narrow":  func(_ *testing.T, c *sim.Cluster) { c.Net.Narrow(c.Name(0), c.Name(1), mib) },
	} {
		t.Run(name, func(t *testing.T) {
			oneGroup(t, func(t *testing.T, c *sim.Cluster) {
				p, value := connect(t, c, 1), strings.Repeat("x", 2*mib)
				p.must("SET", "large", value)
				before := liveBytes()
				simtest.DelayLinks(c)
				hinder(t, c)
				var readers []plain
				for range 100 {
					readers = append(readers, connect(t, c, 1))
					readers[len(readers)-1].send(1, "GET", "large")
				}
				time.Sleep(300 * time.Millisecond)
				grewAtMost(t, before, 100*mib)
				connect(t, c, 2).gets("1", "INCR", "n")
				for _, r := range readers[1:] {
					r.Close()
				}
				c.Net.Narrow(c.Name(0), c.Name(1), 0)
				if got := readers[0].next(); got != value {
					t.Errorf("a reader got %.200s", got)
				}
				p.gets("2", "INCR", "n")
				time.Sleep(5 * time.Second)
				grewAtMost(t, before, 40*mib)
			})
		})
	}
}

// Replies that are made at the same time exceed what a tunnel may queue. They wait for their turn:
// otherwise the tunnel would end, and the reads would be sent again for ever.
func TestLargeRepliesDoNotEndTheTunnel(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		const clients = 32 // as many slow reads run at once
		p := connect(t, c, 1)
		p.must("SETRANGE", "large", strconv.Itoa(tunnel.MaxQueuedBytes/(clients-4)), "x")
		delayAll(c, time.Millisecond)
		for range clients {
			connect(t, c, 1).send(1, "GET", "large")
		}
		c.Net.Narrow(c.Name(0), c.Name(1), 200*mib)
		time.Sleep(500 * time.Millisecond)
		if n := forwarded(c, 1, "repeated"); n != 0 {
			t.Errorf("%d reads were sent again", n)
		}
		c.Kill(1) // it need not fetch them all
		c.Net.Narrow(c.Name(0), c.Name(1), 0)
		simtest.Start(t, c, 1)
	})
}

// Clients write without a pause while their node reaches no master. It stops reading from them.
func TestRequestsDoNotPileUpWithoutAMaster(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		connect(t, c, 1).must("SET", "n", "0")
		set := client.AppendCommand(nil, "SET", "key", strings.Repeat("x", 10_000))
		requests := bytes.Repeat(set, 5000)
		before := liveBytes()
		c.Isolate(1)
		for range 10 {
			if r := connect(t, c, 1).Send(requests, time.Second); r.Err == nil {
				t.Error("the node has read 50 MB from one client")
			}
		}
		grewAtMost(t, before, 40*mib)
		runtime.KeepAlive(requests)
	})
}

// Thousands of clients wait for a list through one replica, and the master dies. Each costs little,
// those that have gone take nothing, and each of the others gets one element.
func TestThousandsOfBlockedClients(t *testing.T) {
	const clients, bytesEach = 3000, 64 << 10 // with the test's own end of the connection
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 1)
		p.must("SET", "n", "0")
		before := liveBytes()
		var waiters []plain
		for i := range clients {
			waiters = append(waiters, connect(t, c, 1))
			if waiters[i].send(1, "BLPOP", "jobs", "0"); i%50 == 0 {
				time.Sleep(time.Millisecond) // the listener's backlog is short
			}
		}
		time.Sleep(time.Second)
		grewAtMost(t, before, clients*bytesEach)
		c.Kill(0)
		p.gets("1", "INCR", "n")
		for _, gone := range waiters[clients/2:] {
			gone.Close()
		}
		time.Sleep(time.Second)
		grewAtMost(t, before, clients*bytesEach)
		push := []string{"RPUSH", "jobs"}
		for i := range clients {
			push = append(push, strconv.Itoa(i))
		}
		p.must(push...)
		taken := make(map[string]bool)
		for _, w := range waiters[:clients/2] {
			got := w.next()
			if taken[got] || !strings.HasPrefix(got, "[jobs ") {
				t.Fatalf("a client got %s; another one too: %t", got, taken[got])
			}
			taken[got] = true
		}
		p.gets(strconv.Itoa(clients/2), "LLEN", "jobs")
	})
}
