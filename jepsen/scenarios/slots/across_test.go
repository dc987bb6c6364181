package slots

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// across runs a test on two masters, hosts 0 and 1, with the replicas 2 and 3 and with
// cluster-allow-cross-slot.
func across(t *testing.T, f func(t *testing.T, c *sim.Cluster)) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		f(t, c)
	}, "--cluster-allow-cross-slot", "yes")
}

// send sends a pipeline, whose commands are separated by semicolons, and returns the replies in
// the same way. An error is only its first word. The keys a and d are those of host 1, and b and c
// those of host 0.
func send(conn *client.Conn, lines string) string {
	var commands [][]string
	for line := range strings.SplitSeq(lines, ";") {
		commands = append(commands, strings.Fields(line))
	}
	var replies []string
	for _, r := range conn.Pipeline(commands...) {
		switch {
		case r.Err != nil:
			replies = append(replies, strings.Fields(r.Err.Error())[0])
		case r.Nil():
			replies = append(replies, "nil")
		default:
			replies = append(replies, r.Value.String())
		}
	}
	return strings.Join(replies, ";")
}

func coordinator(c *sim.Cluster) int { return c.MasterOf(c.Node(0).Map().Anchor()) }

func want(t *testing.T, conn *client.Conn, lines, replies string) {
	t.Helper()
	if got := send(conn, lines); got != replies {
		t.Errorf("%s\n got %s\nwant %s", lines, got, replies)
	}
}

// On the cluster port any node takes an op across masters, in the connection's order. Other ops are
// redirected, and commands over all keys mean the node's own.
func TestOpsAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster) {
		const incr = "EVAL return(redis.call('INCR',ARGV[1])) "
		conn, other := simtest.ConnectTo(t, c, 0), simtest.ConnectTo(t, c, 1)
		want(t, conn, "SET b 1;MSET a 2 b 2;INCR b;MGET a b;GET b;RENAME a c;GET c;DEL a b c",
			"OK;OK;3;[2 3];3;OK;2;2")
		want(t, conn, "GET a;MSET a 1 d 1;"+incr+"1 a a;WATCH a", "MOVED;MOVED;MOVED;MOVED")
		want(t, conn, "MULTI;INCR a;PING;INCR b;EXEC;GET b", "OK;QUEUED;QUEUED;QUEUED;[1 PONG 1];1")
		want(t, conn, "MULTI;INCR a;INCR d;EXEC", "OK;QUEUED;QUEUED;MOVED")
		want(t, conn, incr+"1 b a;"+incr+"0 a;"+incr+"2 a b b;GET b", "2;3;2;2")
		want(t, conn, "DBSIZE;KEYS *;MULTI;DBSIZE;INCR b;EXEC", "1;[b];OK;QUEUED;QUEUED;[1 3]")
		want(t, conn, "MULTI;FLUSHDB;INCR a;INCR b;EXEC", "OK;QUEUED;QUEUED;QUEUED;CROSSSLOT")
		want(t, simtest.ConnectTo(t, c, 3), "MSET a 5 b 5;MGET a b;GET a", "OK;[5 5];MOVED")

		for _, watch := range []string{"WATCH b;WATCH a", "WATCH a b;PING"} {
			send(conn, watch)
			want(t, conn, "MULTI;SET b 6;EXEC", "OK;QUEUED;[OK]")
			send(conn, watch)
			want(t, other, "SET a 6", "OK")
			want(t, conn, "MULTI;SET b 7;EXEC;GET b", "OK;QUEUED;nil;6")
		}
		want(t, conn, "WATCH c;MULTI;INCR b;EXEC", "OK;OK;QUEUED;[7]")
		want(t, conn, "WATCH c;MULTI;INCR a;EXEC", "OK;OK;QUEUED;[7]")
		for _, key := range []string{"a", "b"} {
			want(t, conn, "WATCH c;SET c 1;DEL c;MULTI;INCR "+key+";EXEC", "OK;OK;1;OK;QUEUED;nil")
		}
		want(t, conn, "FLUSHDB;MGET a b", "OK;[7 ]")

		want(t, conn, "CONFIG SET slowlog-log-slower-than 0;SLOWLOG RESET;MSET a 1 b 1", "OK;OK;OK")
		if log := send(conn, "SLOWLOG GET"); !strings.Contains(log, "MSET a 1 b 1") {
			t.Errorf("the slow log is %s", log)
		}
		want(t, conn, "CONFIG SET cluster-allow-cross-slot no;MGET a b;MULTI;GET a;DISCARD",
			"OK;CROSSSLOT;OK;MOVED;OK")
		simtest.Verify(t, c)
	})
}

// A client waits for the keys of two masters. It is counted, served, unblocked and killed as others
// are, and takes nothing when it has gone.
func TestWaitAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster) {
		admin, other := simtest.ConnectTo(t, c, 0), simtest.ConnectTo(t, c, 1)
		blocked := func(n string) {
			simtest.Await(t, n+" blocked clients", func() bool {
				return c.Info(0, "blocked_clients", "INFO", "clients") == n &&
					c.Info(coordinator(c), "cross_blocked_clients", "INFO", "forwarding") == n
			})
		}
		wait := func(end func(conn *client.Conn, id string)) string {
			conn, reply := simtest.ConnectTo(t, c, 0), make(chan string, 1)
			id := send(conn, "CLIENT ID")
			go func() { reply <- send(conn, "BLPOP b a 0;INCR c") }()
			blocked("1")
			end(conn, id)
			defer blocked("0")
			return <-reply
		}
		if got := wait(func(*client.Conn, string) { send(other, "RPUSH a x") }); got != "[a x];1" {
			t.Errorf("after a push: %s", got)
		}
		got := wait(func(_ *client.Conn, id string) { want(t, admin, "CLIENT UNBLOCK "+id, "1") })
		if got != "nil;2" {
			t.Errorf("after CLIENT UNBLOCK: %s", got)
		}
		wait(func(_ *client.Conn, id string) { want(t, admin, "CLIENT KILL ID "+id, "1") })
		wait(func(conn *client.Conn, _ string) { conn.Close() })
		want(t, other, "RPUSH a y;LLEN a", "1;1")
		want(t, admin, "XREAD BLOCK 10 STREAMS d b 0 0;GET c", "nil;2")
	})
}

// A tracking client does not keep another master's key, of whose changes its node hears nothing.
func TestTrackingAcrossMasters(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster) {
		reader, listener := simtest.ConnectTo(t, c, 0), simtest.ConnectTo(t, c, 0)
		id := send(listener, "CLIENT ID")
		send(listener, "SUBSCRIBE __redis__:invalidate")
		told := func(key string) {
			t.Helper()
			if r := listener.Next(time.Second); !strings.HasSuffix(r.Value.String(), "["+key+"]]") {
				t.Errorf("%s is not invalidated: %v, %v", key, r.Value, r.Err)
			}
		}
		send(reader, "CLIENT TRACKING ON REDIRECT "+id+";MGET a b")
		told("a")
		simtest.Do(t, c, 1, "MSET", "a", "1", "b", "1")
		told("b")
	})
}

// WAIT counts the replicas of all masters that a write may have needed.
func TestWaitCountsAllMastersOfAWrite(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		simtest.KillUntilFailed(t, c, 3)
		const reaches = "EVAL return(redis.call('INCR','a')) 1 b"
		for _, writes := range []string{"MSET b 1 a 1", reaches} {
			conn := simtest.ConnectTo(t, c, 0)
			send(conn, writes)
			want(t, conn, "WAIT 1 100;WAITAOF 1 1 100", "0;[1 0]")
			conn, err := c.OpenStandalone(0, time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			want(t, conn, "SET b 1;WAIT 1 100", "OK;1")
			send(conn, writes)
			want(t, conn, "WAIT 1 100", "0")
			conn.Close()
		}
		want(t, simtest.ConnectTo(t, c, 0), "MSET b 1 c 1;WAIT 1 100", "OK;1")
	}, sim.Standalone("--cluster-allow-cross-slot", "yes")...)
}

// While the anchor is lost a slot stays pending. Its clients are refused in words on which they may
// retry only if nothing has run, the other slots are served, and the node says what is wrong.
func TestSlotStaysPending(t *testing.T) {
	across(t, func(t *testing.T, c *sim.Cluster) {
		anchor := coordinator(c)
		host := 1 - anchor
		pending, free := []string{"b", "a"}[host], []string{"c", "d"}[host]
		simtest.DelayLinks(c)
		writer, written := simtest.ConnectTo(t, c, anchor), make(chan string, 1)
		go func() { written <- send(writer, "MSET a 1 b 1") }()
		for began := time.Now(); c.Node(host).PendingSlots() == 0; time.Sleep(100 * time.Microsecond) {
			if time.Since(began) > time.Second {
				t.Fatalf("no intent was seen; the write has got %s", <-written)
			}
		}
		c.Kill(anchor, anchor+2)
		<-written
		open := func() *client.Conn {
			conn, err := client.Open(t.Context(), c.Dial, c.Addr(host), time.Hour)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(conn.Close)
			return conn
		}
		want(t, open(), "INCR "+pending, "TRYAGAIN")
		want(t, open(), "GET "+pending, "TRYAGAIN")
		want(t, open(), "INCR "+free+";CLIENT GETNAME;INCR "+pending, "1;nil;NOTRUN")
		if got := c.Info(host, "cross_pending_slots", "INFO", "forwarding"); got != "1" {
			t.Errorf("%s slots are pending", got)
		}
		simtest.Await(t, "the finding", func() bool {
			return strings.Contains(c.Call(host, "CLUSTER", "HEALTH").Value.String(), `"slots-pending"`)
		})
		simtest.Start(t, c, anchor, anchor+2)
		simtest.Settled(t, c)
		want(t, open(), "MGET a b", "[ ]")
	})
}
