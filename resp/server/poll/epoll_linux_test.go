package poll

import (
	"net"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// alwaysFree is an Owner that wants to hear of every event.
type alwaysFree struct{}

func (alwaysFree) Readable(bool) bool { return true }
func (alwaysFree) HungUp()            {}
func (alwaysFree) Wake()              {}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// connect returns a poller with one connection, and a function that makes it report an event.
func connect(t *testing.T) (e *epoll[alwaysFree], send func()) {
	p, err := openEpoll[alwaysFree]()
	must(t, err)
	t.Cleanup(p.Close)
	e = p.(*epoll[alwaysFree])
	client := addClient(t, p)
	p.Look(nil) // a new socket is writable
	return e, func() {
		_, err := client.Write([]byte("x"))
		must(t, err)
		if !readable(e.inner, 10*time.Second) {
			t.Fatal("the byte does not arrive")
		}
	}
}

// addClient adds a connection to the poller, and returns the client's end.
func addClient(t *testing.T, p Poller[alwaysFree]) net.Conn {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	must(t, err)
	t.Cleanup(func() { _ = client.Close() })
	nc, err := l.Accept()
	must(t, err)
	s, err := p.Socket(nc, alwaysFree{})
	must(t, err)
	t.Cleanup(func() { _ = s.Close() })
	must(t, p.Add(s))
	return client
}

func readable(fd int, within time.Duration) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}},
			int(within.Milliseconds()))
		if err != unix.EINTR {
			return n > 0
		}
	}
}

func TestBusyLoopWakesNoThread(t *testing.T) {
	e, send := connect(t)
	for range busyEvents {
		send()
		e.Look(nil)
	}
	if send(); readable(e.outer, 0) {
		t.Error("Go's poller hears of a packet while the loop is busy")
	}
	if ready, _ := e.Wait(nil); len(ready) != 1 {
		t.Errorf("the busy loop finds %d connections", len(ready))
	}
	if send(); e.prepareSleep() {
		t.Fatal("the loop sleeps over a packet that came while it was busy")
	}
	if e.Look(nil); !e.prepareSleep() {
		t.Fatal("the loop does not go to sleep")
	}
	if send(); !readable(e.outer, 10*time.Second) {
		t.Error("Go's poller hears of no packet while the loop sleeps")
	}
}

// A connection ends, and another gets its index, after its last event was fetched. If that event is
// a hang-up, the new connection must not be taken for closed.
func TestStaleEventReachesNobody(t *testing.T) {
	e, send := connect(t)
	if send(); !e.take() {
		t.Fatal("no event")
	}
	e.Remove(e.socks[0])
	addClient(t, e)
	if len(e.told(nil)) > 0 {
		t.Error("the new connection hears of the old one's event")
	}
}
