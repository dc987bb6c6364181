package standalone

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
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
