package bus

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// tcpConn reads and writes its socket with raw system calls. An ordinary system call notifies Go's
// scheduler in case it blocks, which wakes the runtime's monitor thread (sysmon). These sockets
// never block, and that thread accounted for a sixth of an idle node's CPU time.
type tcpConn struct {
	*net.TCPConn
	raw     syscall.RawConn
	in, out transfer
}

// transfer is the state of one direction. It is reused, to avoid allocating a closure for RawConn
// at each call.
type transfer struct {
	mu   sync.Mutex // held during a call
	trap uintptr    // SYS_READ or SYS_WRITE
	b    []byte
	n    int
	err  error
	step func(fd uintptr) (done bool)
	try  func(fd uintptr) (done bool) // a step after which RawConn does not wait
}

// preferPublic is IPV6_PREFER_SRC_PUBLIC of RFC 5014.
const preferPublic = 0x2

// preferStableSource keeps a socket from calling from a temporary IPv6 address. A node is known by
// the address from which it calls, and a temporary one does not come back after a link was down.
func preferStableSource(network, _ string, c syscall.RawConn) error {
	if network != "tcp6" {
		return nil
	}
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic)
	})
}

// quietConn makes a tcpConn of a TCP connection.
func quietConn(c net.Conn) net.Conn {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return c
	}
	q := &tcpConn{TCPConn: tcp, raw: raw}
	q.in.trap, q.out.trap = syscall.SYS_READ, syscall.SYS_WRITE
	q.in.step, q.out.step = q.in.once, q.out.once
	q.out.try = func(fd uintptr) bool { q.out.once(fd); return true }
	return q
}

// once makes one system call; false means that the socket is not ready.
func (t *transfer) once(fd uintptr) (done bool) {
	for {
		at, size := unsafe.Pointer(unsafe.SliceData(t.b)), uintptr(len(t.b))
		n, _, errno := syscall.RawSyscall(t.trap, fd, uintptr(at), size)
		switch errno {
		case 0:
			t.n, t.err = int(n), nil
			return true
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			t.n, t.err = 0, errno
			return true
		}
	}
}

// Read reads what is there, or waits for it.
func (c *tcpConn) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	t := &c.in
	t.mu.Lock()
	defer t.mu.Unlock()
	t.b, t.n, t.err = b, 0, nil
	err := c.raw.Read(t.step)
	t.b = nil
	switch {
	case err != nil:
		return 0, err
	case t.err != nil:
		return 0, c.failed("read", t.err)
	case t.n == 0:
		return 0, io.EOF
	}
	return t.n, nil
}

// Write writes everything, or fails.
func (c *tcpConn) Write(b []byte) (written int, err error) {
	t := &c.out
	t.mu.Lock()
	defer t.mu.Unlock()
	for written < len(b) {
		t.b, t.n, t.err = b[written:], 0, nil
		err := c.raw.Write(t.step)
		t.b = nil
		if err != nil {
			return written, err
		}
		if t.err != nil {
			return written, c.failed("write", t.err)
		}
		written += t.n
	}
	return written, nil
}

// WriteSome implements QuickWriter.
func (c *tcpConn) WriteSome(b []byte) int {
	t := &c.out
	t.mu.Lock()
	defer t.mu.Unlock()
	t.b, t.n = b, 0
	_ = c.raw.Write(t.try)
	t.b = nil
	return t.n
}

// WriteProgress returns when the kernel last sent data or got an acknowledgement, whichever was
// earlier; zero if it does not say. Neither is enough alone: data is repeated over a dead link, and
// the machine of a stopped process acknowledges probes.
func (c *tcpConn) WriteProgress() time.Time {
	info := c.info()
	if info == nil {
		return time.Time{}
	}
	ms := max(info.Last_data_sent, info.Last_ack_recv)
	return time.Now().Add(-time.Duration(ms) * time.Millisecond)
}

// Unacknowledged reports whether the peer's machine has yet to acknowledge written bytes.
// Bytes that wait because the peer does not read do not count.
func (c *tcpConn) Unacknowledged() bool {
	info := c.info()
	return info != nil && (info.Unacked > 0 || cannotSend(info))
}

// cannotSend reports whether bytes wait although the peer has room for them. A packet that this
// machine drops itself, as at a container's link with a wrong MTU, does not count as sent.
func cannotSend(info *unix.TCPInfo) bool {
	return info.Notsent_bytes > 0 && info.Snd_wnd >= info.Snd_mss
}

// info returns the kernel's state of the connection, or nil.
func (c *tcpConn) info() (info *unix.TCPInfo) {
	_ = c.raw.Control(func(fd uintptr) {
		got, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil && got.Bytes_acked > 0 { // an emulated kernel may leave the fields at zero
			info = got
		}
	})
	return info
}

// failed wraps err as package net would.
func (c *tcpConn) failed(op string, err error) error {
	return &net.OpError{
		Op: op, Net: "tcp", Source: c.LocalAddr(), Addr: c.RemoteAddr(), Err: os.NewSyscallError(op, err),
	}
}
