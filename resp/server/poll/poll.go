// Package poll finds out which TCP connections have something to read, without a goroutine for each
// of them, and lets one read and write them without waiting.
//
// Not its job: who serves a connection, and when. That is the event loop's (resp/server/loop.go).
package poll

import (
	"errors"
	"net"
	"syscall"
)

// ErrNotReady is returned by a Socket that would have to wait.
var ErrNotReady = errors.New("not ready")

// Socket is a connection that can be used without waiting. Read returns ErrNotReady if there is
// nothing, Write waits as usual. Close wakes the connection's owner.
type Socket interface {
	net.Conn
	TryWrite(b []byte) (n int, err error) // ErrNotReady: not all was written
}

// Owner serves a connection, and is told what happens to it.
type Owner interface {
	// Readable records that the connection can be read. It reports whether the connection was free,
	// so that the caller has to serve it. more says that even a short read may leave something
	// unread.
	Readable(more bool) (free bool)
	// HungUp is called before Readable when the peer has closed its side.
	HungUp()
	Wake()
}

// Poller knows which connections can be read.
type Poller[O Owner] interface {
	Socket(nc net.Conn, owner O) (Socket, error) // takes over a connection; see Kind.Serves
	Add(s Socket) error                          // makes Wait report the socket
	Remove(s Socket)
	// Wait appends the owners of connections that have become readable, and are free, to ready. It
	// returns when there is one, after Wake, or sooner; false: the poller is closed.
	Wait(ready []O) (all []O, open bool)
	Look(ready []O) (all []O) // does not wait
	Wake()                    // ends the present call of Wait, or the next one
	Close()                   // once, when no Look is under way or to come
}

// Kind is a way to poll: which connections it can take, and how it begins.
type Kind[O Owner] struct {
	Serves func(nc net.Conn) bool
	Open   func() (Poller[O], error)
}

// HoldOpen keeps the peer of a TCP connection from seeing its end until this process has ended,
// even if nc is closed. It does so by a second descriptor, which is never closed.
func HoldOpen(nc net.Conn) {
	control(nc, func(fd int) { _, _ = syscall.Dup(fd) })
}

// control calls f with the descriptor of nc, if that is an open socket.
func control(nc net.Conn, f func(fd int)) {
	switch s := nc.(type) {
	case interface{ Control(func(fd int)) error }:
		_ = s.Control(f)
	case syscall.Conn:
		if raw, err := s.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}
