package standalone

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

func TestSubscribersOfAllNodesCount(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, a, b := connect(t, c, 3), connect(t, c, 1), connect(t, c, 5)
		p.gets("0", "PUBLISH", "news", "to nobody")
		time.Sleep(50 * time.Millisecond) // or the message may reach the next subscriber
		a.must("SUBSCRIBE", "news")
		p.gets("1", "PUBLISH", "news", "first")
		time.Sleep(50 * time.Millisecond)
		b.must("PSUBSCRIBE", "n*")
		p.gets("2", "PUBLISH", "news", "second")
		a.hears("[message news first]", "[message news second]")
		b.hears("[pmessage n* news second]")
		a.must("PSUBSCRIBE", "n*")
		b.must("SUBSCRIBE", "news")
		connect(t, c, 3).must("SUBSCRIBE", "local")
		onClusterPort(t, c, 2).must("SUBSCRIBE", "news")

		p.gets("[news 3 local 1 none 0]", "PUBSUB", "NUMSUB", "news", "local", "none")
		p.gets("1", "PUBSUB", "NUMPAT")
		p.gets("[local news]", "PUBSUB", "CHANNELS")
		p.gets("[news]", "PUBSUB", "CHANNELS", "n*")
		p.gets("[]", "PUBSUB", "CHANNELS", "")
		cluster := onClusterPort(t, c, 3)
		cluster.gets("[news 0]", "PUBSUB", "NUMSUB", "news")
		cluster.gets("0", "PUBLISH", "other", "x")

		p.gets("2", "PUBLISH", "new", "x")
		b.hears("[pmessage n* new x]")
		b.must("PUNSUBSCRIBE")
		p.gets("1", "PUBLISH", "new", "x")
		a.Close()
		time.Sleep(50 * time.Millisecond)
		p.gets("0", "PUBLISH", "new", "x")
	})
}

// PUBLISH waits for no other node while the subscriptions there stay as they are. A silent node
// costs one short wait.
func TestCountsCostFewRoundTrips(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const roundTrip = 20 * time.Millisecond
		c.MoveAway(roundTrip, 5)
		p := connect(t, c, 3)
		p.must("PUBSUB", "NUMPAT") // it opens the connections
		takesAtMost(t, 3*roundTrip, func() {
			for i := range 50 {
				p.gets("0", "PUBLISH", "channel"+strconv.Itoa(i), "x")
			}
		})
		connect(t, c, 5).must("SUBSCRIBE", "news")
		connect(t, c, 4).must("SUBSCRIBE", "news")
		takesAtMost(t, 3*roundTrip, func() {
			for range 50 {
				p.gets("2", "PUBLISH", "news", "x")
			}
		})
		c.Isolate(5)
		takesAtMost(t, time.Second, func() {
			for range 50 {
				p.gets("[news 1]", "PUBSUB", "NUMSUB", "news")
			}
		})
		c.Net.HealAll()
		simtest.Await(t, "the node counts again", func() bool {
			return p.must("PUBSUB", "NUMSUB", "news") == "[news 2]"
		})
	})
}

// A shard channel is like any other, whichever ports its publishers and subscribers use.
func TestShardChannels(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		channel := keyAt(c, 0, "channel")
		p, far, own := connect(t, c, 1), connect(t, c, 5), onClusterPort(t, c, 3)
		far.must("SSUBSCRIBE", channel)
		own.must("SSUBSCRIBE", channel)
		p.gets("["+channel+"]", "PUBSUB", "SHARDCHANNELS")
		p.gets("["+channel+" 2]", "PUBSUB", "SHARDNUMSUB", channel)
		for _, pause := range []time.Duration{0, 11 * time.Second} {
			time.Sleep(pause)
			p.gets("2", "SPUBLISH", channel, "a")
			far.hears("[smessage " + channel + " a]")
			own.hears("[smessage " + channel + " a]")
			simtest.Do(t, c, 0, "SPUBLISH", channel, "b")
			far.hears("[smessage " + channel + " b]")
			own.hears("[smessage " + channel + " b]")
		}
		far.hearsNothing()
	})
}

// What scripts and transactions publish comes once, in order with the client's other messages.
func TestMessagesOfScriptsAndTransactions(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const script = "redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'news', ARGV[1])"
		key := keyAt(c, 0, "key")
		subscribers := []plain{connect(t, c, 0), connect(t, c, 4), onClusterPort(t, c, 2)}
		for _, s := range subscribers {
			s.must("SUBSCRIBE", "news")
		}
		for _, host := range []int{4, 0} {
			takesAtMost(t, 500*time.Millisecond, func() {
				for _, r := range connect(t, c, host).Pipeline(
					[]string{"PUBLISH", "news", "1"}, []string{"EVAL", script, "1", key, "2"},
					[]string{"PUBLISH", "news", "3"}, []string{"MULTI"},
					[]string{"EVAL", script, "1", key, "4"}, []string{"PUBLISH", "news", "5"},
					[]string{"EVAL", script, "1", key, "6"}, []string{"EXEC"},
					[]string{"PUBLISH", "news", "7"},
				) {
					if r.Err != nil {
						t.Fatal(r.Err)
					}
				}
				simtest.Do(t, c, 0, "PUBLISH", "other", "waits for no forwarded message")
			})
			for _, s := range subscribers {
				for i := 1; i <= 7; i++ {
					s.hears(fmt.Sprintf("[message news %d]", i))
				}
				s.hearsNothing()
			}
		}
	})
}
