package poll

import (
	"net"

	"golang.org/x/sys/unix"
)

// HasHungUp reports whether the peer of a TCP connection has ended its output. It does not wait.
func HasHungUp(nc net.Conn) (has bool) {
	control(nc, func(fd int) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		has = err == nil && n > 0
	})
	return has
}

// Hangups tells which TCP connections were closed by their peers, without reading from them. The
// zero value is ready. It is not safe for concurrent use.
type Hangups struct {
	fd     int
	events []unix.EpollEvent // nil: fd is not open
}

// Watch lets Take report a connection once, by the given id, unless this side closes it first. It
// reports false if the connection cannot be watched.
func (h *Hangups) Watch(nc net.Conn, id int64) (watched bool) {
	const eventsAtOnce = 64
	control(nc, func(socket int) {
		if h.events == nil {
			fd, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
			if err != nil {
				return
			}
			h.fd, h.events = fd, make([]unix.EpollEvent, eventsAtOnce)
		}
		e := unix.EpollEvent{Events: hungUp | unix.EPOLLONESHOT, Fd: int32(id), Pad: int32(id >> 32)}
		watched = unix.EpollCtl(h.fd, unix.EPOLL_CTL_ADD, socket, &e) == nil
	})
	return watched
}

// Take returns the connections that have hung up since the last call. It does not wait.
func (h *Hangups) Take() (ids []int64) {
	for more := h.events != nil; more; {
		n, err := unix.EpollWait(h.fd, h.events, 0)
		for _, e := range h.events[:max(n, 0)] {
			ids = append(ids, int64(e.Pad)<<32|int64(uint32(e.Fd)))
		}
		more = n == len(h.events) || err == unix.EINTR
	}
	return ids
}

// Close ends all watching.
func (h *Hangups) Close() {
	if h.events != nil {
		_ = unix.Close(h.fd)
		h.events = nil
	}
}
