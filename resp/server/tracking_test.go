package server

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
)

// What a client has cached is to be forgotten where nobody could tell what has changed: after a
// failover, and when a slot leaves.
func TestTrackingForgets(t *testing.T) {
	const all, one = ">2|$10|invalidate|_|", ">2|$10|invalidate|*1|$1|a|"
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("HELLO 3", "CLIENT TRACKING ON", "GET a", "GET b")
		f.shard.events.Replaced()
		if got := c.take(); got != all {
			t.Errorf("after a failover: %q", got)
		}
		c.do("GET a", "GET b")
		f.shard.gate(t, fsm.GateChange{From: 15495, To: 15495, Gate: fsm.GateNone, Epoch: 2})
		if got := c.take(); got != one {
			t.Errorf("after a slot has left: %q", got)
		}
		c.want("+OK|", "CLIENT TRACKING OFF")
		f.shard.events.Replaced()
		c.want("+PONG|", "PING")
	})
}

// CLIENT CACHING holds for all keys of a transaction, and for nothing behind it.
func TestTrackingInTransaction(t *testing.T) {
	const one, two = ">2|$10|invalidate|*1|$4|{a}1|", ">2|$10|invalidate|*1|$4|{a}2|"
	bubble(t, func(t *testing.T, f *fixture) {
		c, writer := f.dial(), f.dial()
		c.do("HELLO 3", "CLIENT TRACKING ON OPTIN", "CLIENT CACHING YES")
		c.do("MULTI", "GET {a}1", "GET {a}2", "EXEC", "GET {a}3")
		writer.do("SET {a}1 x", "SET {a}2 x", "SET {a}3 x")
		if got := c.take(); got != one+two {
			t.Errorf("got %q", got)
		}
	})
}

// Inside a transaction it holds for the commands behind it, as in Redis.
func TestCachingInsideTransaction(t *testing.T) {
	const two, three = ">2|$10|invalidate|*1|$4|{a}2|", ">2|$10|invalidate|*1|$4|{a}3|"
	bubble(t, func(t *testing.T, f *fixture) {
		c, writer := f.dial(), f.dial()
		c.do("HELLO 3", "CLIENT TRACKING ON OPTIN")
		c.do("MULTI", "GET {a}1", "CLIENT CACHING YES", "GET {a}2", "GET {a}3")
		c.want("*4|_|+OK|_|_|_|", "EXEC", "GET {a}4")
		writer.do("SET {a}1 x", "SET {a}2 x", "SET {a}3 x", "SET {a}4 x")
		if got := c.take(); got != two+three {
			t.Errorf("got %q", got)
		}
	})
}

// Another client may get the invalidations: a RESP2 client can, since it listens to channels.
func TestTrackingRedirect(t *testing.T) {
	const published = "*3|$7|message|$20|__redis__:invalidate|*1|$1|a|"
	bubble(t, func(t *testing.T, f *fixture) {
		c, to, writer := f.dial(), f.dial(), f.dial()
		c.want("+OK|", "CLIENT TRACKING ON REDIRECT 2")
		c.want(":2|", "CLIENT GETREDIR")
		c.do("GET a")
		writer.do("SET a 1")
		to.want("+PONG|", "PING") // it does not listen
		to.do("SUBSCRIBE __redis__:invalidate")
		c.do("GET a")
		writer.do("SET a 1", "SET a 2")
		to.want(published+"*2|$4|pong|$0||", "PING")
		c.do("GET a")
		to.do("QUIT")
		writer.do("SET a 1")
		c.want("+PONG|", "PING")
		c.do("HELLO 3", "GET a")
		writer.do("SET a 1")
		c.want(">2|$21|tracking-redir-broken|:2|+PONG|", "PING")
	})
}

// Where too many keys are tracked some are given up, and whoever has them is told.
func TestTrackingLimit(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.do("HELLO 3", "CLIENT TRACKING ON")
		c.want("_|", "GET a")
		c.want("_|>2|$10|invalidate|*1|$1|a|", "GET b")
		f.set("tracking-table-max-keys", "10")
		c.want("_|", "GET a")
		f.set("tracking-table-max-keys", "1")
		if got := c.take(); !strings.HasPrefix(got, ">2|$10|invalidate|*1|") {
			t.Errorf("with a lower limit: %q", got)
		}
	}, "--tracking-table-max-keys", "1")
}

// Whoever reads a key while it changes has the newest value then, or an invalidation behind it.
func TestTrackingMissesNothing(t *testing.T) {
	const rounds, invalidation = 300, ">2|$10|invalidate|*1|$1|a|"
	bubble(t, func(t *testing.T, f *fixture) {
		c, writer := f.dial(), f.dial()
		c.do("HELLO 3", "CLIENT TRACKING ON")
		for round := range rounds {
			go func() { _, _ = io.WriteString(writer.nc, "INCR a\r\n") }()
			c.send("GET a\r\n")
			got, newest := c.take(), fmt.Sprintf("|%d|", round+1)
			if !strings.Contains(got, newest) && !strings.HasSuffix(got, invalidation) {
				t.Fatalf("round %d: %q", round, got)
			}
		}
	})
}

// The empty prefix overlaps all others, also where a third one stands between them in the alphabet.
// The error names the first given prefix that overlaps.
func TestTrackingOverlap(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const on = "CLIENT TRACKING ON BCAST"
		c := f.dial()
		c.want("-"+fmt.Sprintf(errOverlapF, "b", "another provided", "bc")+"|",
			on+" PREFIX b PREFIX a PREFIX ab PREFIX bc")
		c.want("+OK|+OK|", on+" PREFIX a", on)
		c.want("-"+fmt.Sprintf(errOverlapF, "b", "an existing", "")+"|", on+" PREFIX b")
	})
}

// NOLOOP keeps no key for a client with BCAST: it has read that in an earlier mode.
func TestTrackingAfterBroadcast(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, other := f.dial(), f.dial()
		other.do("CLIENT TRACKING ON") // or the table is cleared when c stops tracking
		c.do("HELLO 3", "CLIENT TRACKING ON", "GET a", "CLIENT TRACKING OFF")
		c.do("CLIENT TRACKING ON BCAST NOLOOP", "SET a 1")
		c.do("CLIENT TRACKING OFF", "CLIENT TRACKING ON")
		other.do("SET a 2")
		c.want("+PONG|", "PING")
	})
}
