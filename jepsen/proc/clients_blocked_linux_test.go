package proc

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// blockedRounds is how often each race is tried.
const blockedRounds = 30

// A client that has closed its connection takes no element, however soon that is pushed, and
// whether or not its own command was committed by then.
func TestPushRightAfterAClose(t *testing.T) {
	for _, loop := range []string{"yes", "no"} {
		t.Run("event-loop "+loop, func(t *testing.T) {
			pushAfterClose(t, loneWithBlocking(t, "--event-loop", loop), loop == "yes")
		})
	}
}

// pushAfterClose closes before the commit only if early is set: without the loop, no client can
// tell when a command has reached the group.
func pushAfterClose(t *testing.T, c *Cluster, early bool) {
	pusher, _ := openWithSocket(t, c)
	observer, _ := openWithSocket(t, c)
	for _, push := range [][][]string{
		{{"RPUSH", "k", "v"}},
		{{"MULTI"}, {"RPUSH", "k", "v"}, {"EXEC"}},
		{{"EVAL", "redis.call('RPUSH', 'k', 'v')", "1", "k"}},
	} {
		for round := range blockedRounds {
			shown := "flags=b" // the command is committed
			if early && round%2 == 0 {
				shown = "cmd=blpop"
			}
			gone, _ := beginToBlock(t, c, observer, shown)
			gone.Close()
			if err := pusher.Pipeline(push...)[len(push)-1].Err; err != nil {
				t.Fatal(err)
			}
			if r := observer.Do("LPOP", "k"); r.Value.String() != "v" {
				t.Fatalf("%q, after %s: LPOP answers %q, %v", push, shown, r.Value, r.Err)
			}
		}
	}
}

// CLIENT UNBLOCK finds a client whose command the server has read.
func TestUnblockAtOnce(t *testing.T) {
	c := loneWithBlocking(t)
	other, _ := openWithSocket(t, c)
	for range blockedRounds {
		blocked, id := beginToBlock(t, c, other, "cmd=blpop")
		if r := other.Do("CLIENT", "UNBLOCK", id); r.Value.String() != "1" {
			t.Fatalf("CLIENT UNBLOCK answers %q, %v", r.Value, r.Err)
		}
		if r := blocked.Next(time.Minute); r.Err != nil || !r.Value.IsNull() {
			t.Fatalf("BLPOP answers %q, %v", r.Value, r.Err)
		}
	}
}

// loneWithBlocking starts a node, and waits until its level allows BLPOP.
func loneWithBlocking(t *testing.T, args ...string) *Cluster {
	server := serverBinary(t)
	// With more, a thread that the kernel sets aside for 10 ms loses its turn to another, and what
	// it has read is overtaken.
	t.Setenv("GOMAXPROCS", "1")
	c := lone(t, server, args...)
	eventually(t, "BLPOP works", func() bool { return c.Call(0, "BLPOP", "k", "0.01").Err == nil })
	return c
}

// beginToBlock sends BLPOP on a new connection, and returns when CLIENT LIST shows a text for it.
func beginToBlock(
	t *testing.T, c *Cluster, observer *client.Conn, shown string,
) (conn *client.Conn, id string) {
	conn, socket := openWithSocket(t, c)
	id = conn.Do("CLIENT", "ID").Value.String()
	if _, err := socket.Write([]byte("BLPOP k 0\r\n")); err != nil {
		t.Fatal(err)
	}
	for began := time.Now(); time.Since(began) < time.Minute; { // no pause: the commit is quick
		if strings.Contains(observer.Do("CLIENT", "LIST", "ID", id).Value.String(), shown) {
			return conn, id
		}
	}
	t.Fatalf("CLIENT LIST does not show %s", shown)
	return nil, ""
}

func openWithSocket(t *testing.T, c *Cluster) (*client.Conn, net.Conn) {
	var socket net.Conn
	dial := func(_ context.Context, addr string) (_ net.Conn, err error) {
		socket, err = net.Dial("tcp", addr)
		return socket, err
	}
	conn, err := client.Open(t.Context(), dial, c.Addr(0), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn, socket
}
