package poll

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxPolled is how many readable connections the poller takes at once.
const maxPolled = 512

// busyEvents is how many events the loop takes without sleeping before it counts as busy. The two
// system calls of setHidden are cheap beside that many turns.
const busyEvents = 32

// maxWriteBytes is how much is written in one system call.
const maxWriteBytes = 256 << 10

// readOn are the events after which a short read does not mean that the socket is drained: EOF or
// an error follows the data, and a read stops before urgent data.
const readOn = hungUp | unix.EPOLLPRI

const hungUp = unix.EPOLLRDHUP | unix.EPOLLHUP | unix.EPOLLERR

// epoll is the poller of Linux. Go's own poller watches it like any file, so no thread blocks on
// it. It polls, reads and writes by raw system calls, which bypass Go's scheduler: an ordinary call
// may wake the runtime's monitor thread in case it blocks, and none of these blocks.
//
// Go's poller wakes an idle thread for every packet, even while the loop is busy and will find the
// packet itself. It cannot be told to pause. So it watches an outer epoll descriptor, which holds
// only the inner one, and there a busy loop turns the events off until it is about to sleep.
type epoll[O Owner] struct {
	inner  int      // holds the sockets
	outer  int      // holds inner
	file   *os.File // owns outer
	hidden bool     // outer reports nothing
	streak int      // events taken since the loop last slept
	raw    syscall.RawConn
	events [maxPolled]unix.EpollEvent
	polled int                // the number of valid entries in events
	poll   func(uintptr) bool // kept, since RawConn would need a new closure for each call

	mu    sync.Mutex      // guards all below
	socks []*tcpSocket[O] // indexed by EpollEvent.Fd; nil: free
	free  []int32         // free indexes of socks
	added int32           // counts calls of Add; it may wrap
}

// System is epoll.
func System[O Owner]() Kind[O] {
	return Kind[O]{Open: openEpoll[O], Serves: func(nc net.Conn) bool {
		_, ok := nc.(*net.TCPConn)
		return ok
	}}
}

func openEpoll[O Owner]() (Poller[O], error) {
	fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("epoll: %w", err)
	}
	e := &epoll[O]{inner: fd}
	if err := e.openOuter(); err != nil {
		e.Close()
		return nil, fmt.Errorf("epoll: %w", err)
	}
	e.poll = e.takeBeforeSleep
	return e, nil
}

// openOuter creates the outer descriptor and gives it to Go's poller.
func (e *epoll[O]) openOuter() (err error) {
	if e.outer, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return err
	}
	err = cmp.Or(unix.SetNonblock(e.outer, true),
		unix.EpollCtl(e.outer, unix.EPOLL_CTL_ADD, e.inner, &unix.EpollEvent{Events: unix.EPOLLIN}))
	e.file = os.NewFile(uintptr(e.outer), "epoll")
	pollErr := e.file.SetReadDeadline(time.Time{}) // fails unless Go polls the file
	if err = cmp.Or(err, pollErr); err == nil {
		e.raw, err = e.file.SyscallConn()
	}
	return err
}

// setHidden turns the events of the outer descriptor off or on. The kernel may wake nobody for
// those that came while they were off.
func (e *epoll[O]) setHidden(hidden bool) {
	if e.hidden == hidden {
		return
	}
	var event unix.EpollEvent
	if !hidden {
		event.Events = unix.EPOLLIN
	}
	if unix.EpollCtl(e.outer, unix.EPOLL_CTL_MOD, e.inner, &event) == nil {
		e.hidden = hidden
	}
}

// takeBeforeSleep is take for Wait, which sleeps if it returns false.
func (e *epoll[O]) takeBeforeSleep(uintptr) bool { return e.take() || !e.prepareSleep() }

// prepareSleep turns the events on, and reports whether the loop may sleep. It polls the outer
// descriptor last, for two reasons: to find a packet that came just before, and because gVisor
// reports nothing more of a descriptor until a poll has found it empty.
func (e *epoll[O]) prepareSleep() bool {
	e.streak = 0
	e.setHidden(false)
	var one [1]unix.EpollEvent
	return !e.hidden && pending(e.outer, one[:]) == 0
}

// take fetches pending events without blocking, and reports whether there were any.
func (e *epoll[O]) take() bool {
	e.polled = pending(e.inner, e.events[:])
	if e.streak += e.polled; e.streak >= busyEvents {
		e.setHidden(true)
	}
	return e.polled > 0
}

// pending fetches the events of an epoll descriptor without blocking, and returns their number.
func pending(fd int, events []unix.EpollEvent) int {
	n, _, errno := syscall.RawSyscall6(unix.SYS_EPOLL_PWAIT, uintptr(fd),
		uintptr(unsafe.Pointer(&events[0])), uintptr(len(events)), 0, 0, 0)
	if errno != 0 {
		return 0
	}
	return int(n)
}

func (e *epoll[O]) Wait(ready []O) (all []O, open bool) {
	switch err := e.raw.Read(e.poll); {
	case errors.Is(err, os.ErrDeadlineExceeded):
		_ = e.file.SetReadDeadline(time.Time{})
		return ready, true
	case err != nil:
		return nil, false
	}
	return e.told(ready), true
}

func (e *epoll[O]) Look(ready []O) (all []O) {
	if !e.take() {
		return ready
	}
	return e.told(ready)
}

// told handles the fetched events. It wakes blocked writers, and appends the owners of readable
// connections that were free.
func (e *epoll[O]) told(ready []O) (all []O) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i := range e.events[:e.polled] {
		event := &e.events[i]
		s := e.socks[event.Fd]
		if s == nil || s.serial != event.Pad {
			continue
		}
		if event.Events&unix.EPOLLOUT != 0 && s.full.Load() {
			s.tellRoom()
		}
		if event.Events&hungUp != 0 {
			s.owner.HungUp()
		}
		if event.Events != unix.EPOLLOUT && s.owner.Readable(event.Events&readOn != 0) {
			ready = append(ready, s.owner)
		}
	}
	return ready
}

// Wake interrupts Wait by setting a deadline, which takes no system call.
func (e *epoll[O]) Wake() { _ = e.file.SetReadDeadline(time.Unix(1, 0)) }

func (e *epoll[O]) Close() {
	_ = e.file.Close() // first: it returns when Wait has stopped using inner
	_ = unix.Close(e.inner)
}

// Add may be called once for a connection. Its socket leaves the poller when it is closed.
func (e *epoll[O]) Add(added Socket) error {
	s := added.(*tcpSocket[O])
	e.mu.Lock()
	if len(e.free) == 0 {
		e.free = append(e.free, int32(len(e.socks)))
		e.socks = append(e.socks, nil)
	}
	last := len(e.free) - 1
	e.added++
	s.place, s.serial = e.free[last], e.added
	e.free = e.free[:last]
	e.socks[s.place] = s
	e.mu.Unlock()
	event := unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLOUT | readOn | unix.EPOLLET,
		Fd: s.place, Pad: s.serial}
	s.mu.RLock()
	err := net.ErrClosed
	if !s.closed {
		err = unix.EpollCtl(e.inner, unix.EPOLL_CTL_ADD, s.fd, &event)
	}
	s.mu.RUnlock()
	if err != nil {
		return fmt.Errorf("epoll: %w", err)
	}
	return nil
}

// Remove frees the connection's index. An event that was fetched before does not reach the next
// connection at that index, whose serial differs.
func (e *epoll[O]) Remove(s Socket) {
	e.mu.Lock()
	defer e.mu.Unlock()
	place := s.(*tcpSocket[O]).place
	e.socks[place] = nil
	e.free = append(e.free, place)
}

// Socket takes the connection away from Go's poller, which would wake a thread for everything that
// comes from the client.
func (*epoll[O]) Socket(nc net.Conn, owner O) (Socket, error) {
	raw, err := nc.(*net.TCPConn).SyscallConn()
	if err != nil {
		return nil, err
	}
	fd, problem := 0, error(nil)
	err = raw.Control(func(old uintptr) {
		fd, problem = unix.FcntlInt(old, unix.F_DUPFD_CLOEXEC, 0)
	})
	if err = cmp.Or(err, problem); err != nil {
		return nil, err
	}
	_ = nc.Close()
	return &tcpSocket[O]{Conn: nc, owner: owner, fd: fd, room: make(chan struct{}, 1),
		gone: make(chan struct{})}, nil
}

// tcpSocket is a TCP connection of the loop.
type tcpSocket[O Owner] struct {
	net.Conn // closed; for its addresses
	owner    O
	place    int32         // in epoll.socks
	serial   int32         // in EpollEvent.Pad, the second half of the user data
	full     atomic.Bool   // Write may be waiting for the socket to become writable
	room     chan struct{} // signals that the socket may be writable; capacity 1
	gone     chan struct{} // closed with the socket
	deadline time.Time     // of Write

	mu     sync.RWMutex // read-locked while fd is used, so that fd cannot be closed and reused
	fd     int
	closed bool
}

// Control calls f with the descriptor, which stays open meanwhile.
func (s *tcpSocket[O]) Control(f func(fd int)) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.closed {
		return net.ErrClosed
	}
	f(s.fd)
	return nil
}

// call makes one system call: recvfrom or sendto, which skip the file layer of read and write.
func (s *tcpSocket[O]) call(trap uintptr, b []byte) (int, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for !s.closed {
		at, size := unsafe.Pointer(unsafe.SliceData(b)), uintptr(len(b))
		n, _, errno := syscall.RawSyscall6(trap, uintptr(s.fd), uintptr(at), size, 0, 0, 0)
		switch errno {
		case 0:
			return int(n), nil
		case syscall.EINTR:
		case syscall.EAGAIN:
			return 0, ErrNotReady
		default:
			return 0, errno
		}
	}
	return 0, net.ErrClosed
}

func (s *tcpSocket[O]) Read(b []byte) (int, error) {
	n, err := s.call(unix.SYS_RECVFROM, b)
	if n == 0 && err == nil && len(b) > 0 {
		return 0, io.EOF
	}
	return n, err
}

func (s *tcpSocket[O]) TryWrite(b []byte) (sent int, err error) {
	for sent < len(b) && err == nil {
		n := 0
		n, err = s.call(unix.SYS_SENDTO, b[sent:min(len(b), sent+maxWriteBytes)])
		sent += n
	}
	return sent, err
}

// Write waits until the client has taken everything, or for the deadline.
func (s *tcpSocket[O]) Write(b []byte) (sent int, err error) {
	var late <-chan time.Time
	if !s.deadline.IsZero() {
		t := time.NewTimer(time.Until(s.deadline))
		defer t.Stop()
		late = t.C
	}
	s.full.Store(true)
	defer s.full.Store(false)
	for {
		n, err := s.TryWrite(b[sent:])
		sent += n
		if !errors.Is(err, ErrNotReady) {
			return sent, err
		}
		select {
		case <-s.room:
		case <-late:
			return sent, os.ErrDeadlineExceeded
		case <-s.gone:
			return sent, net.ErrClosed
		}
	}
}

// tellRoom ends the wait of Write.
func (s *tcpSocket[O]) tellRoom() {
	select {
	case s.room <- struct{}{}:
	default:
	}
}

// SetWriteDeadline counts for the next Write.
func (s *tcpSocket[O]) SetWriteDeadline(t time.Time) error {
	s.deadline = t
	return nil
}

// Close lets the loop see that the connection is gone.
func (s *tcpSocket[O]) Close() error {
	s.mu.Lock()
	was := s.closed
	s.closed = true
	if !was {
		close(s.gone)
		_ = unix.Close(s.fd)
	}
	s.mu.Unlock()
	if was {
		return net.ErrClosed
	}
	s.owner.Wake()
	return nil
}
