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
	p.Look(nil) // a new socket is writable
	e = p.(*epoll[alwaysFree])
	return e, func() {
		_, err := client.Write([]byte("x"))
		must(t, err)
		if !readable(e.inner, 10*time.Second) {
			t.Fatal("the byte does not arrive")
		}
	}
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
