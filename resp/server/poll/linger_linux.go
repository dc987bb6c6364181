package poll

import (
	"net"

	"golang.org/x/sys/unix"
)

// maxDiscardBytes is how much input one call of Linger discards.
const maxDiscardBytes = 256 << 10

// Undelivered reports whether nc is an open TCP connection with output that its peer has not
// acknowledged. It does not wait, and any goroutine may call it.
func Undelivered(nc net.Conn) (some bool) {
	control(nc, func(fd int) {
		n, err := unix.IoctlGetInt(fd, unix.SIOCOUTQ)
		some = err == nil && n > 0
	})
	return some
}

// Linger ends the output of a TCP connection and discards input, without waiting. It reports
// whether more input may come.
func Linger(nc net.Conn) (more bool) {
	control(nc, func(fd int) {
		_ = unix.Shutdown(fd, unix.SHUT_WR)
		var buf [8 << 10]byte
		for range maxDiscardBytes / len(buf) {
			n, err := unix.Read(fd, buf[:])
			if more = n > 0 || err == unix.EAGAIN || err == unix.EINTR; n <= 0 {
				return
			}
		}
	})
	return more
}
