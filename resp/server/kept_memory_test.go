package server

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/measure"
)

// bulkRequest encodes a command, which may be too long to be sent inline.
func bulkRequest(head string, more ...string) string {
	args := append(strings.Fields(head), more...)
	var b strings.Builder
	fmt.Fprintf(&b, "*%d\r\n", len(args))
	for _, arg := range args {
		fmt.Fprintf(&b, "$%d\r\n%s\r\n", len(arg), arg)
	}
	return b.String()
}

func namesInSlot(tag, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("{%d}%d", tag, i))
	}
	return names
}

// Clients that may only read, and are idle now, keep nothing that maxmemory-clients does not count.
func TestIdleReadersKeepNothing(t *testing.T) {
	const long = 8 << 20
	for name, request := range map[string]func() string{
		"wrong option": func() string {
			return bulkRequest("EXPIRE k 1", strings.Repeat("x", long)) // answered by NOPERM
		},
		"key positions": func() string { return bulkRequest("EXISTS", make([]string, 500_000)...) },
		"failed watch": func() string {
			return bulkRequest("WATCH", namesInSlot(0, maxWatchedKeys+1)...)
		},
		"subscriptions": func() string {
			names := namesInSlot(0, 100_000)
			return bulkRequest("SUBSCRIBE", names...) + bulkRequest("UNSUBSCRIBE", names[1:]...)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, f *fixture) {
				f.dial().want("+OK|", "ACL SETUSER reader on nopass ~* &* +@all -@write -@admin")
				use := func() {
					c := f.dial()
					c.want("+OK|", "AUTH reader x")
					c.send(request())
					c.take()
					time.Sleep(10 * idleMemoryTime) // until idle clients have given up their buffers
				}
				for range 4 { // until the maps that all clients share have stopped growing
					use()
				}
				before := f.uncountedMemory()
				for range 4 {
					use()
				}
				if held := f.uncountedMemory() - before; held > 6<<20 { // the pipes of the loop take 4 MB
					t.Errorf("four idle clients hold %d bytes that are not counted", held)
				}
			})
		})
	}
}

// One client caches a key of each slot. Others read many keys of one slot, and leave.
func TestSweptSlotsKeepNoMemory(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		stays := f.dial()
		stays.want("+OK|", "CLIENT TRACKING ON")
		before := f.uncountedMemory()
		for tag := range 10 {
			stays.do(fmt.Sprintf("GET {%d}", tag))
			c := f.dial()
			c.send("CLIENT TRACKING ON\r\n" + bulkRequest("EXISTS", namesInSlot(tag, 95_000)...))
			c.do("QUIT")
			c = f.dial() // its end sweeps the one before
			c.send("CLIENT TRACKING ON\r\n" + bulkRequest("EXISTS", namesInSlot(-1, 5000)...))
			c.do("QUIT")
		}
		keys, _, _ := f.server.tracked.Sizes()
		if held := f.uncountedMemory() - before; held > 2<<20+200*int64(keys) {
			t.Errorf("%d tracked keys hold %d bytes", keys, held)
		}
	})
}

// A command that waits for many short keys takes many times their bytes.
func TestWaitingKeysAreCounted(t *testing.T) {
	waiters(t, func(f *fixture, c, _ *client) {
		c.send(bulkRequest("BLPOP", append(namesInSlot(0, 4000), "0")...))
		c.take()
		if counted := f.server.clientMemory.Load(); counted < 4000*100 {
			t.Errorf("%d bytes are counted for 4000 keys", counted)
		}
	})
}

// The statistics keep the code of an error, and not the text that it is a part of.
func TestErrorTextsAreNotKept(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		var history measure.History
		before := f.uncountedMemory()
		for range 2 {
			history.Failed("CODE " + strings.Repeat("x", 8<<20))
		}
		if held := f.uncountedMemory() - before; held > 2<<20 {
			t.Errorf("one code holds %d bytes", held)
		}
		runtime.KeepAlive(&history)
	})
}

// Any number of transactions may run at once. So a queue counts until its EXEC is over, and a
// client that is evicted meanwhile only publishes. SELECT has had its effect, so it is not refused.
func TestRunningTransactionIsCounted(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const queued = 4000
		f.addPartner() // a wrong password waits for a newer map
		c := f.dial()
		c.do("MULTI", "SET k v", "AUTH nobody x", "PUBLISH c x", "SELECT 0", "SET k w")
		c.do(slices.Repeat([]string{"COMMAND COUNT"}, queued)...)
		c.want("", "EXEC")
		if held := f.server.clientMemory.Load(); held < queued*queuedBytes {
			t.Errorf("during EXEC %d bytes are counted", held)
		}
		f.set("maxmemory-clients", "500kb")
		f.dial().want("+PONG|", "PING") // its buffer causes the eviction
		time.Sleep(2 * newMapWait)
		got := c.take()
		if !strings.Contains(got, "|+OK|") || !strings.Contains(got, "|:0|+OK|+OK|") ||
			strings.Count(got, errKilled) != queued {
			t.Errorf("%.200s", got)
		}
	})
}
