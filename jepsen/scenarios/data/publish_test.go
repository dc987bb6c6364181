package data

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// subscriber is a RESP2 client that writes down what it is told.
type subscriber struct {
	mu   sync.Mutex
	got  []string
	gone bool
}

// subscribe connects to host i and sends a command. The subscriber ends with its connection.
func subscribe(t *testing.T, c *sim.Cluster, i int, command string) *subscriber {
	t.Helper()
	nc, err := c.Dial(context.Background(), c.Addr(i))
	if err != nil {
		t.Fatal(err)
	}
	s := &subscriber{}
	go func() {
		defer nc.Close()
		read, brackets := resp.NewReader(nc), strings.NewReplacer("[", "", "]", "")
		for {
			v, _, err := read.ReadValue()
			s.mu.Lock()
			if s.gone = err != nil; s.gone {
				s.mu.Unlock()
				return
			}
			s.got = append(s.got, brackets.Replace(fmt.Sprint(v)))
			s.mu.Unlock()
		}
	}()
	if _, err := fmt.Fprintf(nc, "%s\r\n", command); err != nil {
		t.Fatal(err)
	}
	time.Sleep(100 * time.Millisecond)
	s.take()
	return s
}

// take returns what has come since the last time.
func (s *subscriber) take() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	got := s.got
	s.got = nil
	return got
}

func (s *subscriber) want(t *testing.T, what string, want ...string) {
	t.Helper()
	var got []string
	sim.Until(time.Second, func() bool {
		got = append(got, s.take()...)
		return len(got) >= len(want)
	})
	if got = append(got, s.take()...); !slices.Equal(got, want) {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// Who listens on one node gets what is published on another one: each message once, and in order,
// while a third node dies and comes back, and again when the two have been restarted themselves.
func TestPublishAcrossNodes(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		const publisher, other, each = 1, 2, 50
		next := 0
		publish := func() (want []string) {
			for range each {
				next++
				simtest.Do(t, c, publisher, "PUBLISH", "news", strconv.Itoa(next))
				want = append(want, fmt.Sprintf("message news %d", next))
			}
			return want
		}
		restart := func(i int) {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		s := subscribe(t, c, 0, "SUBSCRIBE news")
		s.want(t, "at first", publish()...)
		c.Kill(other)
		s.want(t, "while another node is down", publish()...)
		restart(other)
		s.want(t, "when it is back", publish()...)
		third := subscribe(t, c, other, "PSUBSCRIBE n*")
		c.Kill(publisher)
		restart(publisher)
		want := publish()
		s.want(t, "when the publisher's node has been restarted", want...)
		for i := range want {
			want[i] = strings.Replace(want[i], "message", "pmessage n*", 1)
		}
		third.want(t, "on the node that was down", want...)
		c.Kill(0)
		restart(0)
		s = subscribe(t, c, 0, "SUBSCRIBE news")
		s.want(t, "when its own node has been restarted", publish()...)
	})
}

// What a script publishes is heard once on every node, although all members of its group apply its
// entry, and apply it again when they restart.
func TestScriptPublishesOnce(t *testing.T) {
	const hosts, master, replica = 6, 0, 2
	const script = "redis.call('PUBLISH', 'news', redis.call('INCR', KEYS[1]))"
	simtest.Simulate(t, hosts, 2, func(t *testing.T, c *sim.Cluster) {
		var subscribers [hosts]*subscriber
		for i := range subscribers {
			subscribers[i] = subscribe(t, c, i, "SUBSCRIBE news")
		}
		sent := 0
		publish := func(when string) {
			simtest.Do(t, c, c.Master(0), "EVAL", script, "1", sim.KeyOf(0))
			sent++
			for i, s := range subscribers {
				s.want(t, fmt.Sprintf("%s, host %d", when, i), fmt.Sprint("message news ", sent))
			}
		}
		publish("at first")
		for _, i := range []int{replica, master} {
			c.Kill(i)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			subscribers[i] = subscribe(t, c, i, "SUBSCRIBE news")
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			publish(fmt.Sprint("after the restart of host ", i))
		}
		heard := func(s *subscriber) bool { return len(s.take()) > 0 }
		if sim.Until(5*time.Second, func() bool {
			return slices.ContainsFunc(subscribers[:], heard)
		}) {
			t.Error("a message has come again")
		}
	})
}

// Channels of a shard reach the members of its group only, and end when their slot leaves. A
// replica notifies its own clients of what happens to keys.
func TestShardChannelsAndNotifications(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const master, replica, foreign = 0, 2, 1
		channel := sim.KeyOf(1)
		simtest.Refused(t, c, foreign, "MOVED 1 ", "SPUBLISH", channel, "x")
		onMaster := subscribe(t, c, master, "SSUBSCRIBE "+channel)
		onReplica := subscribe(t, c, replica, "SSUBSCRIBE "+channel)
		simtest.Do(t, c, master, "SPUBLISH", channel, "x")
		onMaster.want(t, "the master's client", "smessage "+channel+" x")
		onReplica.want(t, "the replica's client", "smessage "+channel+" x")
		simtest.Do(t, c, replica, "CONFIG", "SET", "notify-keyspace-events", "KEA")
		events := subscribe(t, c, replica, "PSUBSCRIBE __keyspace*")
		simtest.Do(t, c, master, "SET", channel, "v")
		simtest.Do(t, c, master, "DEL", channel)
		from := "pmessage __keyspace* __keyspace@0__:" + channel
		events.want(t, "a replica's events", from+" set", from+" del")
		simtest.Do(t, c, master, "CLUSTER", "DELSLOTS", "1")
		onMaster.want(t, "when the slot has left, the master's client",
			"sunsubscribe "+channel+" 0")
		onReplica.want(t, "when the slot has left, the replica's client",
			"sunsubscribe "+channel+" 0")
	}, "--cluster-require-full-coverage", "no")
}

// caching connects a client that caches what it reads from host i, and one that gets its
// invalidations.
func caching(t *testing.T, c *sim.Cluster, i int) (*client.Conn, *subscriber) {
	t.Helper()
	invalidations := subscribe(t, c, i, "CLIENT ID\r\nSUBSCRIBE __redis__:invalidate")
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(i), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	id := ""
	for line := range strings.Lines(simtest.Do(t, c, i, "CLIENT", "LIST", "TYPE", "pubsub")) {
		id, _, _ = strings.Cut(strings.TrimPrefix(line, "id="), " ")
	}
	if r := conn.Do("CLIENT", "TRACKING", "ON", "REDIRECT", id); r.Err != nil {
		t.Fatal(r.Err)
	}
	return conn, invalidations
}

// A client that caches is told to forget everything when the master it has read from does not lead
// any more.
func TestFailoverInvalidates(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 1
		conn, invalidations := caching(t, c, master)
		defer conn.Close()
		key := sim.KeyOf(slotmap.SlotCount - 1)
		conn.Do("GET", key)
		simtest.Do(t, c, master, "SET", key, "1")
		invalidations.want(t, "a write", "message __redis__:invalidate "+key)
		conn.Do("GET", key)
		simtest.Do(t, c, replica, "CLUSTER", "FAILOVER")
		invalidations.want(t, "a failover", "message __redis__:invalidate ")
	})
}
