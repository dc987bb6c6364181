package data

import (
	"errors"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Patterns of applications that count on Redis running one command after another, whereas many
// share an entry here.

func connectToMaster(t *testing.T, c *sim.Cluster) *client.Conn {
	t.Helper()
	conn, err := client.Open(t.Context(), c.Dial, c.Addr(c.Master(0)), sim.RequestTimeout)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

func TestRateLimiterByTime(t *testing.T) {
	const limiter = `if redis.call('ZCARD', KEYS[1]) >= 10 then return 0 end
		local now = redis.call('TIME')
		redis.call('ZADD', KEYS[1], now[1], now[1] .. '.' .. now[2])
		return 1`
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		burst, allowed := slices.Repeat([][]string{{"EVAL", limiter, "1", "window"}}, 200), 0
		for _, r := range connectToMaster(t, c).Pipeline(burst...) {
			allowed += r.Value.Integer()
		}
		if allowed != 10 {
			t.Errorf("%d requests were allowed", allowed)
		}
	})
}

func TestScriptsDrawTheirOwnNumbers(t *testing.T) {
	const scripts = 50
	draw := []string{"EVAL", "return math.random() .. math.random()", "1", "k"}
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		drawn := map[string]bool{}
		burst := slices.Repeat([][]string{draw, {"GET", "k"}}, scripts)
		for pair := range slices.Chunk(connectToMaster(t, c).Pipeline(burst...), 2) {
			drawn[pair[0].Value.String()] = true
		}
		if len(drawn) != scripts {
			t.Errorf("%d different numbers", len(drawn))
		}
	})
}

func TestReadsDrawOtherNumbersAfterARestart(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		draw := func() string {
			c.Kill(0)
			if err := errors.Join(c.Start(0), c.Settle(time.Minute)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second) // in virtual time a restart may take none
			return simtest.Do(t, c, 0, "EVAL_RO", "return tostring(math.random())", "1", "k")
		}
		if first, second := draw(), draw(); first == second {
			t.Errorf("both processes draw %s", first)
		}
	})
}

// Each client appends a value to a list and publishes it, in a script or in a transaction.
func TestMessagesKeepTheOrderOfWrites(t *testing.T) {
	const clients, rounds = 12, 20
	const script = `redis.call('RPUSH', KEYS[1], ARGV[1]) redis.call('PUBLISH', 'news', ARGV[1])`
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		subscriber := connectToMaster(t, c)
		subscriber.Do("SUBSCRIBE", "news")
		var wg sync.WaitGroup
		for i := range clients {
			conn := connectToMaster(t, c)
			wg.Go(func() {
				for round := range rounds {
					if v := strconv.Itoa(round*clients + i); i%2 == 0 {
						conn.Do("EVAL", script, "1", "list", v)
					} else {
						conn.Pipeline([]string{"MULTI"}, []string{"RPUSH", "list", v},
							[]string{"PUBLISH", "news", v}, []string{"EXEC"})
					}
				}
			})
		}
		wg.Wait()
		written := c.Call(c.Master(0), "LRANGE", "list", "0", "-1").Value.Array()
		if len(written) != clients*rounds {
			t.Fatalf("%d values were written", len(written))
		}
		for i, want := range written {
			got := subscriber.Next(sim.RequestTimeout)
			if got.Err != nil || got.Value.Array()[2].String() != want.String() {
				t.Fatalf("message %d is %v (%v), and write %[1]d was %[4]v", i, got.Value, got.Err,
					want)
			}
		}
	})
}

// A slow connection is given up, and its last call arrives after newer ones. Published messages
// keep their order then.
func TestMessagesKeepTheirOrderOverASlowLink(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		subscriber := connectToMaster(t, c)
		subscriber.Do("SUBSCRIBE", "news")
		const messages = 100
		for i := 1; i <= messages; i++ {
			switch i {
			case 10: // longer than the bus bears silence, and shorter than a call's time-out
				c.Net.Delay(c.IP(1), c.IP(0), 6*time.Second)
			case 12:
				c.Net.Delay(c.IP(1), c.IP(0), time.Millisecond)
			}
			simtest.Do(t, c, 1, "PUBLISH", "news", strconv.Itoa(i))
			time.Sleep(100 * time.Millisecond) // the messages go on for longer than that delay
		}
		for last := 0; last < messages; {
			got := subscriber.Next(sim.RequestTimeout)
			if got.Err != nil {
				t.Fatalf("after message %d: %v", last, got.Err)
			}
			n := got.Value.Array()[2].Integer()
			if n <= last {
				t.Fatalf("message %d came after %d", n, last)
			}
			last = n
		}
	}, "--cluster-node-timeout", "15000")
}
