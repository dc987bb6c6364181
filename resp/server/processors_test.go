package server

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/processors"
)

// Commands that compute wait for a processor. If their clients are killed they do not all run at
// once.
func TestKilledClientsComputeNothing(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		for range max(runtime.GOMAXPROCS(0), 2) {
			f.server.computing.Take(t.Context(), nil)
			defer f.server.computing.Free()
		}
		f.dial().want("", "COMMAND LIST")
		f.dial().want("", "ACL CAT string")
		f.dial().want(":2|", "CLIENT KILL TYPE normal")
		stats := f.server.history.CommandStats()
		if stats["command|list"].Failed != 1 || stats["acl|cat"].Failed != 1 {
			t.Errorf("they have run: %+v", stats)
		}
	})
}

// A long transaction waits for a processor, both to prepare its commands and to run those of the
// frontend. A short one does not, and holders that block delay nobody for long.
func TestLongTransactionsTakeAProcessor(t *testing.T) {
	for command, n := range map[string]int{"GET k": maxDirect, "CLIENT ID": maxDirect / 2} {
		bubble(t, func(t *testing.T, f *fixture) {
			for range max(runtime.GOMAXPROCS(0), 2) {
				f.server.executing.Take(t.Context(), processors.First)
			}
			c := f.dial()
			for _, length := range []int{n - 1, n - 1, n} {
				c.do("MULTI")
				c.do(slices.Repeat([]string{command}, length)...)
				if waits := c.do("EXEC") == ""; waits != (length == n) {
					t.Errorf("%d of %s: waits: %v", length, command, waits)
				}
			}
			time.Sleep(time.Second) // until the holders no longer count
			if got := c.take(); !strings.HasPrefix(got, fmt.Sprintf("*%d|", n)) {
				t.Errorf("%s: got %.40q", command, got)
			}
		})
	}
}

// Later messages wait for those of a transaction, but only for maxPublishWait. So it queues for a
// processor only when they wait no more.
func TestAwaitedMessagesTakeNoProcessor(t *testing.T) {
	for _, awaited := range []bool{true, false} {
		bubble(t, func(t *testing.T, f *fixture) {
			for range max(runtime.GOMAXPROCS(0), 2) {
				f.server.executing.Take(t.Context(), processors.First)
			}
			echo := f.server.fronts[f.server.table.Named([][]byte{[]byte("ECHO")})]
			echo.run = func(s *Server, _ *Conn, _ [][]byte, w *resp.Writer) {
				if !awaited {
					s.events.LastPublisher().End() // as a later message does that gives up
				}
				w.OK()
			}
			c := f.dial()
			c.do("MULTI", "SET k v", "ECHO x")
			c.do(slices.Repeat([]string{"PUBLISH c x"}, maxDirect/2)...)
			if got := c.do("EXEC"); strings.HasPrefix(got, "*") != awaited {
				t.Errorf("awaited: %v; got %.40q", awaited, got)
			}
		})
	}
}

// A client that is killed while EXEC compiles its scripts is soon gone, with its memory. No part of
// its transaction runs.
func TestKilledTransactionCompilesNoMore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &busyEngine{}
		f := newFixtureOf(t, dataSpecs(), e)
		defer f.close()
		c, listener := f.dial(), f.dial()
		listener.do("SUBSCRIBE c")
		c.do("MULTI", "PUBLISH c x", "EVAL_RO a 0", "SCRIPT LOAD b", "EVAL_RO c 0", "SET k v")
		c.want("", "EXEC")
		f.dial().do("CLIENT KILL TYPE normal")
		time.Sleep(time.Minute) // enough to compile all scripts
		if got := listener.take(); got != "" || e.done != 1 || f.server.clientCount() != 2 {
			t.Errorf("published %q, %d scripts, %d clients", got, e.done, f.server.clientCount())
		}
	})
}

// A stranger's pipeline runs in its turn of the loop, or with a processor, also after a password
// has made it wait. Otherwise thousands would run at once, and delay Raft's heartbeats.
func TestStrangersRunInTheirTurn(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner() // a wrong password waits for a newer map
		var inTurn atomic.Int32
		f.server.checks = append(f.server.checks, check{"counts", func(c *Conn, _ *call) string {
			if c.hasTurn() || c.processor.held() {
				inTurn.Add(1)
			}
			return ""
		}})
		c := f.dial()
		c.do("RESET", "HELLO", "AUTH a b c", "AUTH wrong", "HELLO 2 AUTH a b", "RESET", "AUTH x")
		f.checkProcessors()
		time.Sleep(3 * newMapWait) // until the wrong passwords have waited
		if got := c.take(); inTurn.Load() != 7 || !strings.HasSuffix(got, "|+RESET|+OK|") {
			t.Errorf("%d commands ran in their turn; got %q", inTurn.Load(), got)
		}
	}, "--requirepass", "x")
}

// Otherwise a pass over a thousand strangers would parse tens of megabytes.
func TestLongRequestsEndAStrangersTurn(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		const requests = 20
		f.set("requirepass", "x")
		var last atomic.Uint64
		var turns atomic.Int32
		f.server.checks = slices.Insert(f.server.checks, 0, check{"turns", func(*Conn, *call) string {
			if now := f.server.loop.worker.turned.Load(); last.Swap(now) != now {
				turns.Add(1)
			}
			return ""
		}})
		got := f.dial().do(slices.Repeat([]string{"ECHO " + strings.Repeat("x", 4000)}, requests)...)
		if strings.Count(got, "NOAUTH") != requests || turns.Load() != requests {
			t.Errorf("%d turns for %d requests; got %q", turns.Load(), requests, got)
		}
	})
}

// A pass over thousands of connections takes seconds, so other goroutines do not wait for its end.
func TestOthersRunWithinAPass(t *testing.T) {
	looped(t, func(t *testing.T, f *fixture) {
		var missed atomic.Int32
		gate := make(chan struct{})
		f.server.checks = append(f.server.checks, check{"due", func(*Conn, *call) string {
			<-gate // until all clients have sent
			if f.server.loop.othersDue.Swap(true) {
				missed.Add(1)
			}
			return ""
		}})
		for range 5 {
			f.dial().want("", "PING")
		}
		close(gate)
		synctest.Wait()
		if missed.Load() > 0 {
			t.Errorf("%d turns began while others were due", missed.Load())
		}
	})
}

// A pattern can make PUBSUB CHANNELS take an hour, so it shares no processors with INFO.
func TestChannelsAreListedOnOtherProcessors(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		for _, busy := range []*processors.Long{&f.server.computing, &f.server.matching} {
			f.dial().want("*0|*0|", "PUBSUB CHANNELS a*", "PUBSUB SHARDCHANNELS a*")
			for range max(runtime.GOMAXPROCS(0), 2) {
				busy.Take(t.Context(), nil)
				defer busy.Free()
			}
		}
		f.dial().want("", "PUBSUB CHANNELS a*")
	})
}
