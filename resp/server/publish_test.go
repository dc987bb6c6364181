package server

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// take returns what was sent to other nodes since the last time.
func (p *fakePeers) take() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := p.sent
	p.sent = nil
	return sent
}

func (p *fakePeers) want(t *testing.T, what string, want ...string) {
	t.Helper()
	if got := p.take(); !slices.Equal(got, want) {
		t.Errorf("%s: other nodes got %q, want %q", what, got, want)
	}
}

// Channels of a shard are where their slots are, on replicas too. Whoever listens to one whose slot
// leaves is told so.
func TestShardedChannels(t *testing.T) {
	const slotOfA = 15495
	bubble(t, func(t *testing.T, f *fixture) {
		c, replica := f.dial(), f.dial()
		c.want("*3|$10|ssubscribe|$1|a|:1|", "SSUBSCRIBE a")
		c.want("*3|$10|ssubscribe|$4|{a}b|:2|", "SSUBSCRIBE {a}b")
		c.want("*3|$10|ssubscribe|$1|b|:3|", "SSUBSCRIBE b")
		follow(f, replica)
		replica.want("*3|$10|ssubscribe|$1|a|:1|", "SSUBSCRIBE a")
		publisher := f.dial()
		publisher.want(":2|", "SPUBLISH a x")
		f.peers.want(t, "SPUBLISH", "true a x")
		if got := c.take(); got != "*3|$8|smessage|$1|a|$1|x|" {
			t.Errorf("got %q", got)
		}
		f.server.SlotsChanged() // none has left
		if got := c.take(); got != "" {
			t.Errorf("got %q", got)
		}
		f.topology.change(t, slotmap.UnassignSlots(groupSelf,
			[]slotmap.Range{{Start: slotOfA, End: slotOfA}}, true))
		f.server.SlotsChanged()
		want := "*3|$12|sunsubscribe|$1|a|:2|*3|$12|sunsubscribe|$4|{a}b|:1|"
		if got := c.take(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		f.topology.change(t, slotmap.AssignSlots(groupOther,
			[]slotmap.Range{{Start: slotOfA, End: slotOfA}}))
		for _, command := range []string{"SSUBSCRIBE a", "SPUBLISH a x", "SUNSUBSCRIBE a"} {
			if got := publisher.do(command); !strings.HasPrefix(got, "-MOVED 15495 ") {
				t.Errorf("%s: %q", command, got)
			}
		}
	})
}

// What a transaction publishes is sent once it has run, and not if it has not.
func TestPublishInTransaction(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, listener := f.dial(), f.dial()
		listener.do("HELLO 3", "SUBSCRIBE a")
		c.want("+OK|+QUEUED|+QUEUED|*2|+OK|:1|", "MULTI", "SET k 1", "PUBLISH a x", "EXEC")
		f.peers.want(t, "EXEC", "false a x")
		listener.want(">3|$7|message|$1|a|$1|x|+PONG|", "PING")
		c.do("WATCH k", "SET k 2")
		c.want("+OK|+QUEUED|*-1|", "MULTI", "PUBLISH a x", "EXEC")
		c.want("+OK|+QUEUED|+OK|", "MULTI", "PUBLISH a x", "DISCARD")
		f.shard.do = func(context.Context, *fsm.Request) error { return ErrIndeterminate }
		c.do("MULTI", "SET k 1", "PUBLISH a x", "EXEC")
		f.peers.want(t, "transactions that have not run, or perhaps not")
		listener.want("+PONG|", "PING")
	})
}

// A replica tells of a key that has expired as Redis' replicas do: only the master says "expired".
func TestEventsOfReplica(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, listener := f.dial(), f.dial()
		f.set("notify-keyspace-events", "EA")
		listener.do("PSUBSCRIBE __keyevent*")
		expires := func(want string) {
			time.Sleep(time.Second)
			f.shard.tick()
			channel := "__keyevent@0__:" + want
			message := fmt.Sprintf("*4|$8|pmessage|$11|__keyevent*|$%d|%s|$1|k|", len(channel),
				channel)
			if got := listener.take(); got != message {
				t.Errorf("got %q, want %q", got, message)
			}
		}
		c.do("SET k 1 PX 10")
		listener.take()
		expires("expired")
		c.do("SET k 1 PX 10")
		listener.take()
		follow(f, c)
		expires("del")
	})
}

// The class n counts beside A, although CONFIG GET does not show it there.
func TestNewKeysBesideAllEvents(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, listener := f.dial(), f.dial()
		f.set("notify-keyspace-events", "EAn")
		listener.do("SUBSCRIBE __keyevent@0__:new")
		c.want("*2|$22|notify-keyspace-events|$2|AE|+OK|", "CONFIG GET notify-keyspace-events",
			"SET k 1")
		listener.want("*3|$7|message|$18|__keyevent@0__:new|$1|k|*2|$4|pong|$0||", "PING")
	})
}

func TestPublishInScript(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c, listener := f.dial(), f.dial()
		listener.do("HELLO 3", "PSUBSCRIBE *", "SUBSCRIBE a")
		c.want(":2|", `EVAL "return redis.call('PUBLISH', 'a', 'x')" 0`)
		f.peers.want(t, "a script", "false a x")
		listener.want(">3|$7|message|$1|a|$1|x|>4|$8|pmessage|$1|*|$1|a|$1|x|+PONG|", "PING")
		c.do(`EVAL "redis.call('PUBLISH', 'a', 'x'); redis.call('SET', 'k')" 0`)
		f.peers.want(t, "a script that fails keeps what it has done", "false a x")
		script := `EVAL "redis.call('PUBLISH', 'a', ARGV[1])" 0 `
		c.do("MULTI", script+"1", "PUBLISH a 2", script+"3", script+"4", "PUBLISH a 5", "EXEC")
		f.peers.want(t, "a transaction keeps the order", "false a 1", "false a 2", "false a 3",
			"false a 4", "false a 5")
	})
}

// What a transaction publishes is sent even if its reply is too long for the client.
func TestPublishBeforeTooLongReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t, "--client-output-buffer-limit", "normal", "1kb", "0", "0")
		defer f.close()
		c := f.dial()
		c.do("SETRANGE long 100000 x")
		c.do("MULTI", "PUBLISH a 1", `EVAL "redis.call('PUBLISH', 'a', 2)" 0`, "INCR {long}n",
			"GET long", "GET long")
		c.do("EXEC")
		f.dial().want("$1|1|", "GET {long}n")
		f.peers.want(t, "the transaction", "false a 1", "false a 2")
	})
}

// A subscriber that does not read is dropped at the limit of its class. The others get everything,
// and nobody waits.
func TestSlowSubscriber(t *testing.T) {
	const messages, size = 100, 1000
	bubble(t, func(t *testing.T, f *fixture) {
		near, far := net.Pipe()
		f.listener.conns <- far
		slow := &client{t: t, nc: near}
		slow.send("SUBSCRIBE a\r\n") // and reads nothing
		reader, publisher := f.dial(), f.dial()
		reader.do("SUBSCRIBE a")
		synctest.Wait()
		text := strings.Repeat("x", size)
		for range messages {
			time.Sleep(time.Millisecond) // connections look at the clock
			if got := publisher.do("PUBLISH a " + text); got != ":2|" && got != ":1|" {
				t.Fatalf("got %q", got)
			}
		}
		if got := strings.Count(reader.take(), text); got != messages {
			t.Errorf("%d messages have come, want %d", got, messages)
		}
		publisher.want("*2|$1|a|:1|", "PUBSUB NUMSUB a")
	}, "--client-output-buffer-limit", "pubsub", "20kb", "0", "0")
}

// However many publish meanwhile, nothing comes before a subscription is confirmed, or after its
// end is: a client that speaks RESP2 would take it for a reply.
func TestNoMessageOutsideOfSubscription(t *testing.T) {
	const rounds, publishers = 300, 3
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		var wg sync.WaitGroup
		stop := make(chan struct{})
		for range publishers {
			wg.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
						f.server.Deliver(false, []byte("a"), []byte("x"))
					}
				}
			})
		}
		for range rounds {
			c.send("SUBSCRIBE a\r\n")
			c.send("UNSUBSCRIBE a\r\nPING\r\n")
		}
		close(stop)
		wg.Wait()
		const message = "*3|$7|message|$1|a|$1|x|"
		got := c.take()
		for round := range rounds {
			const began = "*3|$9|subscribe|$1|a|:1|"
			rest, ok := strings.CutPrefix(got, began)
			for ok && strings.HasPrefix(rest, message) {
				rest = rest[len(message):]
			}
			const ended = "*3|$11|unsubscribe|$1|a|:0|+PONG|"
			if got, ok = strings.CutPrefix(rest, ended); !ok {
				t.Fatalf("round %d: %.100q", round, rest)
			}
		}
	})
}

// BenchmarkDeliver shows what a message costs for each of many subscribers.
func BenchmarkDeliver(b *testing.B) {
	const subscribers = 10_000
	c := newLoop(b, "")
	for i := range subscribers {
		c.srv.hub.Subscribe(newConn(c.srv, c.nc, int64(i)), 0, "a")
	}
	for i := 0; b.Loop(); i++ {
		c.srv.Deliver(false, []byte("a"), fmt.Append(nil, i))
	}
}

// What many other nodes send at once leaves processors for everything else, too.
func TestDeliveryIsLimited(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		patterns := ""
		for i := range fewListeners {
			patterns += fmt.Sprint(" ", i)
		}
		c := f.dial()
		c.do("PSUBSCRIBE" + patterns + " news")
		busy := &f.server.publishing
		for range max(runtime.GOMAXPROCS(0), 2) {
			busy.Take(context.Background(), nil)
			defer busy.Free()
		}
		go f.server.Deliver(false, []byte("news"), []byte("x"))
		if got := c.take(); got != "" {
			t.Errorf("delivered while others have all processors: %q", got)
		}
		busy.Free()
		if got := c.take(); got != "*4|$8|pmessage|$4|news|$4|news|$1|x|" {
			t.Errorf("got %q", got)
		}
		busy.Take(context.Background(), nil)
	})
}

// Many who publish at once, where thousands listen, leave processors for everything else.
func TestPublishingIsLimited(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		const clients = 50
		var running, most, sent atomic.Int32
		f.peers.sending = func() {
			if n := running.Add(1); n > most.Load() {
				most.Store(n)
			}
			time.Sleep(time.Second)
			running.Add(-1)
			sent.Add(1)
		}
		patterns := ""
		for i := range fewListeners + 1 {
			patterns += fmt.Sprint(" ", i)
		}
		f.dial().do("PSUBSCRIBE" + patterns)
		for range clients {
			f.dial().send("PUBLISH news x\r\n")
		}
		time.Sleep(2 * clients * time.Second)
		if limit := int32(max(runtime.GOMAXPROCS(0), 2)); most.Load() > limit || sent.Load() != clients {
			t.Errorf("%d messages were sent, %d at a time", sent.Load(), most.Load())
		}
	})
}

// A client that has seen a write publishes after the messages that go with that write.
func TestPublishWaitsForMessagesOfCommittedWrites(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		answer := make(chan struct{})
		f.shard.do = func(_ context.Context, r *fsm.Request) error {
			err := f.shard.apply(r)
			<-answer
			return err
		}
		listener, writer, c := f.dial(), f.dial(), f.dial()
		listener.do("SUBSCRIBE a")
		writer.do("MULTI", "SET k v", "PUBLISH a 1", "EXEC")
		c.want("$1|v|", "GET k")
		c.do("PUBLISH a 2")
		close(answer)
		if got := listener.take(); got != "*3|$7|message|$1|a|$1|1|*3|$7|message|$1|a|$1|2|" {
			t.Errorf("got %q", got)
		}
	})
}

// A client that is dropped during its own PUBLISH keeps its patterns until that ends. Other
// publishers would wait while the message is copied for each of them.
func TestNoMessageIsMadeForDroppedClient(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("client-output-buffer-limit", "pubsub 1000 0 0")
		c := newConn(f.server, f.stalled(), 0) // nothing serves it, so it stays subscribed
		f.server.hub.Subscribe(c, pubsub.Pattern, "*")
		made := 0
		for range 3 {
			f.server.sendTo(allPorts, subscription{pubsub.Pattern, "*"}, func(w *resp.Writer) {
				made++
				w.Bulk(make([]byte, 1000))
			})
		}
		if made != 2 {
			t.Errorf("a message was encoded %d times, want once for each protocol", made)
		}
	})
}
