package standalone

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Ops of all kinds get the same replies at a master, which forwards to itself, and at a replica.
func TestForwardedOps(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		for host := range 2 {
			p := connect(t, c, host)
			p.gets("OK", "FLUSHALL")
			p.gets("OK", "MSET", "a", "1", "b", "2")
			p.gets("[1 2 nil]", "MGET", "a", "b", "c")
			p.gets("[a]", "KEYS", "a*")
			p.gets("embstr", "EVAL", "redis.call('SET','c','x') return 'embstr'", "0")
			p.gets("embstr", "OBJECT", "ENCODING", "c")
			p.gets("x", "EVAL", "#!lua flags=no-writes\nreturn redis.call('GET','c')", "0")
			p.refused("WRONGTYPE", "LPUSH", "a", "x")
			for _, words := range []string{"MULTI", "INCR a", "PING", "SELECT 1", "INCR a", "ECHO e"} {
				p.must(strings.Fields(words)...)
			}
			p.gets("[2 PONG OK 1 e]", "EXEC")
			p.gets("1", "GET", "a")
			long := strings.Repeat("x", 3<<20)
			p.gets("OK", "SET", "long", long)
			p.gets(long, "GET", "long")
			p.gets("nil", "BLPOP", "list", "0.1")
			p.begin("BLPOP", "list", "0")
			connect(t, c, 2).gets("OK", "EVAL",
				"redis.call('SELECT',1) redis.call('RPUSH','list','v') return 'OK'", "0")
			if got := p.next(); got != "[list v]" {
				t.Errorf("BLPOP at host %d: %s", host, got)
			}
		}
	})
}

// The frontend of the client hears of what a forwarded script has done: it sends the messages, in
// order with the client's own, and shows and counts the calls.
func TestForwardedScriptsAreHeard(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p, subscriber, monitor := connect(t, c, 1), connect(t, c, 2), connect(t, c, 1)
		subscriber.must("SUBSCRIBE", "ch")
		p.must("MULTI")
		p.must("EVAL", "redis.call('PUBLISH','ch','1')", "0")
		p.must("PUBLISH", "ch", "2")
		p.must("EVAL", "redis.call('PUBLISH','ch','3')", "0")
		p.must("EXEC")
		p.must("PUBLISH", "ch", "4")
		for _, text := range []string{"1", "2", "3", "4"} {
			subscriber.hears("[message ch " + text + "]")
		}
		monitor.must("MONITOR")
		p.must("EVAL", "return redis.call('SETNX','k','v')", "0")
		if seen := monitor.next() + monitor.next(); !strings.Contains(seen, `lua] "SETNX" "k" "v"`) {
			t.Errorf("MONITOR shows %s", seen)
		}
		if stats := p.must("INFO", "commandstats"); !strings.Contains(stats, "setnx:calls=1,") {
			t.Errorf("the call is not counted: %s", stats)
		}
	})
}

// The master's memory decides, and an op that is refused for it stops no other.
func TestForwardedWritesMeetMaxmemory(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		key, p := keyAt(c, 0, "k"), connect(t, c, 5)
		p.gets("OK", "SET", key, strings.Repeat("x", 5<<20))
		simtest.Do(t, c, 0, "CONFIG", "SET", "maxmemory", "4mb")
		simtest.Await(t, "OOM", func() bool { return c.Call(0, "APPEND", key, "").Err != nil })
		replies := p.Pipeline([]string{"APPEND", key, "x"}, []string{"STRLEN", key},
			[]string{"DEL", key}, []string{"SET", key, "v"})
		for i, want := range []string{"-OOM", "5242880", "1", "OK"} {
			if got := show(replies[i]); !strings.HasPrefix(got, want) {
				t.Errorf("reply %d is %s, want %s", i, got, want)
			}
		}
	})
}

// A reply beyond the client's output limit closes that client, and no tunnel.
func TestOutputLimitHoldsAtTheMaster(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 1)
		p.must("SADD", "set", strings.Repeat("x", 1000))
		p.must("CONFIG", "SET", "client-output-buffer-limit", "normal 1mb 0 0")
		if r := p.Do("SRANDMEMBER", "set", "-1000000"); r.Err == nil {
			t.Error("the client has got a gigabyte")
		}
		connect(t, c, 1).gets("1", "SCARD", "set")
		if n := forwarded(c, 1, "repeated"); n != 0 {
			t.Errorf("%d pieces were repeated", n)
		}
	})
}
