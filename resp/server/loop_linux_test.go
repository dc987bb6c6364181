package server

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A read ends before urgent data, however much there is behind it. That is served too.
func TestUrgentData(t *testing.T) {
	const clients = 20 // one read takes it all now and then
	t.Parallel()
	f := newFixture(t)
	t.Cleanup(f.close)
	addr := f.listen()
	for range clients {
		nc := dialReal(t, addr)
		sendUrgent(t, nc.(*net.TCPConn), "PING\r\nx", "ECHO behind\r\n")
		const want = "+PONG\r\n$6\r\nbehind\r\n"
		got := make([]byte, len(want))
		_ = nc.SetReadDeadline(time.Now().Add(replyTimeout))
		if n, err := io.ReadFull(nc, got); string(got) != want {
			t.Fatalf("%q, %v", got[:n], err)
		}
	}
}

// sendUrgent sends one packet. The last byte of first is urgent.
func sendUrgent(t *testing.T, nc *net.TCPConn, first, rest string) {
	t.Helper()
	raw, err := nc.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		cork := func(on int) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, on) }
		cork(1)
		_ = unix.Send(int(fd), []byte(first), unix.MSG_OOB)
		_, _ = unix.Write(int(fd), []byte(rest))
		cork(0)
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Replies to writes that are still in the kernel's send queue outlive the end of the connection,
// even if the client sends more. A client that never reads them is closed all the same.
func TestKillAnswersWritesThatHaveRunOverTCP(t *testing.T) {
	for _, kind := range []string{"loop", "goroutine", "tls"} {
		for _, how := range []string{"kill", "stop", "unread"} {
			t.Run(kind+"/"+how, func(t *testing.T) {
				t.Parallel()
				f := newFixture(t)
				t.Cleanup(f.close)
				nc := f.dialTCP(kind)
				c := f.leaveRepliesUnread(nc)
				if how == "stop" {
					f.server.clients.close()
				} else {
					c.dismiss()
				}
				if how == "unread" {
					f.pollUntil(func() bool { return f.server.clientCount() == 0 })
					return
				}
				f.pollUntil(func() bool { return !established(c.box.nc) })
				_, _ = io.WriteString(nc, "PING\r\n")
				if got, err := io.ReadAll(nc); !strings.HasSuffix(string(got), ":1\r\n") {
					t.Errorf("no reply to INCR in %d bytes: %v", len(got), err)
				}
			})
		}
	}
}

// leavingConn ends its output instead of waiting for an answer.
type leavingConn struct{ *net.TCPConn }

func (c leavingConn) Read([]byte) (int, error) {
	_ = c.CloseWrite()
	return 0, io.EOF
}

func TestNoHandshakeForClientThatHasLeft(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	t.Cleanup(f.close)
	f.holdHandshakes()
	nc := f.dialTCP("tls").(*tls.Conn).NetConn().(*net.TCPConn)
	_ = tls.Client(leavingConn{nc}, &tls.Config{InsecureSkipVerify: true}).Handshake()
	f.pollUntil(func() bool {
		c := f.server.client(1)
		return c != nil && !established(c.box.nc)
	})
	f.server.handshakes.Free()
	_ = nc.SetReadDeadline(time.Now().Add(replyTimeout))
	if got, _ := io.ReadAll(nc); len(got) > 0 { // unread input makes the close a reset
		t.Errorf("the server has made %d bytes of a handshake", len(got))
	}
	f.pollUntil(func() bool { return f.server.clientCount() == 0 })
}

// dialTCP returns a connection that is served by the "loop", by a "goroutine", or with "tls".
func (f *fixture) dialTCP(kind string) net.Conn {
	if kind == "goroutine" {
		f.server.loop.kind.Serves = func(net.Conn) bool { return false }
	}
	if kind != "tls" {
		return dialReal(f.t, f.listen())
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		f.t.Fatal(err)
	}
	f.server.certificates.Use(certificate(f.t), nil)
	go func() { _ = f.server.ServeTLS(ln) }()
	return tls.Client(dialReal(f.t, ln.Addr().String()), &tls.Config{InsecureSkipVerify: true})
}

// leaveRepliesUnread has INCR answered behind more than the client's kernel takes. It returns the
// server's side of nc.
func (f *fixture) leaveRepliesUnread(nc net.Conn) *Conn {
	const replyBytes = len(":400000\r\n$400000\r\n\r\n:1\r\n") + 400_000
	_ = nc.SetDeadline(time.Now().Add(replyTimeout))
	_, _ = io.WriteString(nc, "SETRANGE big 399999 x\r\nGET big\r\nINCR n\r\n")
	f.pollUntil(func() bool { return f.server.stats.BytesOut.Load() == int64(replyBytes) })
	c := f.server.client(1)
	f.pollUntil(func() bool { return c.pipeline.writing.Load() == writesNothing })
	if c.box.stalled() {
		f.t.Skip("the kernel's send buffer is too small")
	}
	return c
}

func (f *fixture) pollUntil(done func() bool) {
	f.t.Helper()
	for end := time.Now().Add(replyTimeout); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			f.t.Fatal("timed out")
		}
	}
}

// established reports whether a socket of the server is neither closed nor shut down.
func established(nc net.Conn) (is bool) {
	look := func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		is = err == nil && info.State == unix.BPF_TCP_ESTABLISHED
	}
	if s, ok := nc.(controlled); ok {
		_ = s.Control(look)
	} else if raw, err := nc.(*net.TCPConn).SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { look(int(fd)) })
	}
	return is
}

// Users are changed on another node. The check of all subscriptions, which may take minutes, does
// not delay the end of a deleted user's connections.
func TestDeletionBehindALongCheckOfChannels(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	t.Cleanup(f.close)
	nc := f.dialTCP("goroutine")
	_ = nc.SetDeadline(time.Now().Add(replyTimeout))
	_, _ = nc.Write([]byte("ACL SETUSER me on nopass +@all &*\r\nAUTH me x\r\nSUBSCRIBE c\r\n"))
	f.pollUntil(func() bool { return f.server.hub.Count(pubsub.Channel, "c") == 1 })
	all := func(string) bool { return true }
	f.server.hub.Drop(pubsub.Channel, all, nil, func(*Conn, string, int) { // it holds up each check
		off := []*slotmap.User{{Name: "me", Rules: "off"}}
		f.topology.change(t, slotmap.ChangeUsers(off, nil, f.topology.Map().Version))
		f.pollUntil(func() bool { return f.server.accounts.known.Load().m == f.topology.Map() })
		f.topology.change(t, slotmap.ChangeUsers(nil, []string{"me"}, f.topology.Map().Version))
		if _, err := io.ReadAll(nc); err != nil {
			t.Errorf("the connection is not closed: %v", err)
		}
	})
}

// A client sends more behind its BLPOP than the kernel's buffers take, and leaves. Its hang-up
// arrives only when all of that has been read.
func TestHangUpBehindMuchInput(t *testing.T) {
	for _, kind := range []string{"loop", "goroutine"} {
		t.Run(kind, func(t *testing.T) {
			f := newFixture(t)
			defer f.close()
			nc := f.dialTCP(kind)
			_, _ = io.WriteString(nc, "BLPOP k 0\r\n")
			f.pollUntil(func() bool { return f.shard.machine.Waiters() == 1 })
			_ = nc.SetWriteDeadline(time.Now().Add(2 * time.Second))
			_, _ = io.WriteString(nc, strings.Repeat("PING\r\n", 3<<20))
			_ = nc.Close()
			f.pollUntil(func() bool { return f.shard.machine.Waiters() == 0 })
		})
	}
}
