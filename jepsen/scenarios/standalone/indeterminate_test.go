package standalone

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
)

// A write has run and its reply is lost. If the master cannot tell that reply any more, the client
// gets INDETERMINATE. The write is not repeated, and the connection goes on.
func TestLostReceiptIsIndeterminate(t *testing.T) {
	const count = "redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[2])"
	for _, tc := range []struct {
		name         string
		reply, later int // bytes of the lost reply; later replies of 1 MB
		told         bool
	}{
		{name: "the receipt is there", reply: 1_000_000, later: 10, told: true},
		{name: "the reply is too long", reply: 1<<20 + 1},
		{name: "the ring is too short", reply: 10, later: 70},
	} {
		t.Run(tc.name, func(t *testing.T) {
			oneGroup(t, func(t *testing.T, c *sim.Cluster) {
				p, other, value := connect(t, c, 1), connect(t, c, 2), strings.Repeat("v", tc.reply)
				p.must("SET", "value", value)
				other.must("SET", "large", strings.Repeat("x", 1_000_000))
				loseReplies(t, c, 1, 0)
				p.begin("EVAL", count, "2", "count", "value")
				other.gets("1", "GET", "count")
				for range tc.later {
					other.must("SET", "large", "", "NX", "GET")
				}
				breakTunnels(t, c, 1, 0)
				if got := p.next(); tc.told && got != value ||
					!tc.told && !strings.HasPrefix(got, "-INDETERMINATE") {
					t.Errorf("the client got %.200s", got)
				}
				p.gets("2", "INCR", "count")
			})
		})
	}
}
