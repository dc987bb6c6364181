package server

import (
	"bytes"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// fullListener fails to accept for want of file descriptors until it is relieved.
type fullListener struct {
	*pipeListener
	full  atomic.Bool
	tries atomic.Int64
}

func (l *fullListener) Accept() (net.Conn, error) {
	l.tries.Add(1)
	if l.full.Load() {
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: syscall.EMFILE}
	}
	return l.pipeListener.Accept()
}

// A server that cannot accept tries again, without spinning and without filling the log, and serves
// those it has.
func TestAcceptFails(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		var lines bytes.Buffer
		f.server.log = slog.New(slog.NewTextHandler(&lines, nil))
		connected := f.dial()
		l := &fullListener{pipeListener: newPipeListener()}
		l.full.Store(true)
		served := make(chan error, 1)
		go func() { served <- f.server.Serve(l) }()
		for range 60 {
			time.Sleep(time.Second)
			connected.want("+PONG|", "PING")
		}
		if n := l.tries.Load(); n < 60 || n > 60*1000/acceptRetryMilli+1 {
			t.Errorf("%d attempts in a minute", n)
		}
		l.full.Store(false)
		near, far := net.Pipe()
		l.conns <- far
		newcomer := &client{t: t, nc: near}
		go newcomer.collect()
		newcomer.want("+PONG|", "PING")
		f.server.Close()
		if err := <-served; err != ErrClosed {
			t.Errorf("Serve returned %v", err)
		}
		if n := strings.Count(lines.String(), "accept failed"); n < 1 || n > 60/acceptLogSeconds+1 {
			t.Errorf("%d lines in the log", n)
		}
	})
}

// A client with TLS cannot read why it is turned away, so the log says it.
func TestRefusalOnTheTLSPortIsLogged(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		var lines bytes.Buffer
		f.server.log = slog.New(slog.NewTextHandler(&lines, nil))
		for range 3 {
			_, far := net.Pipe()
			remote := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
			f.server.admitClient(&addressed{far, remote}, portKind{tls: &tls.Config{}})
		}
		if n := strings.Count(lines.String(), "DENIED"); n != 1 {
			t.Errorf("%d lines in the log", n)
		}
	})
}

// Protected mode, DEBUG and protected directives let in whom redis-server 7.0.15 lets in.
func TestLocal(t *testing.T) {
	for addr, want := range map[string]bool{
		"127.0.0.1": true, "::1": true, "::ffff:127.0.0.1": true,
		"127.0.0.2": false, "127.1.2.3": false, "10.0.0.1": false, "::ffff:127.0.0.2": false,
		"fe80::1": false,
	} {
		if got := isLocal(&net.TCPAddr{IP: net.ParseIP(addr), Port: 1}); got != want {
			t.Errorf("%s is local: %v", addr, got)
		}
	}
	if !isLocal(&net.UnixAddr{}) {
		t.Error("a unix socket is not local")
	}
}
