package bus

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"
)

// tcpPair is the two ends of a connection of TCPNetwork.
func tcpPair(t *testing.T) (a, b net.Conn) {
	t.Helper()
	l, err := TCPNetwork{}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if a, err = (TCPNetwork{}).Dial(t.Context(), l.Addr().String()); err != nil {
		t.Fatal(err)
	}
	if b, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = a.Close(), b.Close() })
	for _, c := range []net.Conn{a, b} {
		if _, ok := c.(*tcpConn); !ok {
			t.Fatalf("a connection is a %T", c)
		}
	}
	return a, b
}

// A connection behaves as one of package net: everything arrives, and each way to end has its
// error.
func TestTCPConn(t *testing.T) {
	a, b := tcpPair(t)
	sent := bytes.Repeat([]byte("0123456789abcdef"), 1<<18) // more than the sockets hold
	written := make(chan error, 1)
	go func() {
		_, err := a.Write(sent)
		written <- err
	}()
	got := make([]byte, len(sent))
	if _, err := io.ReadFull(b, got); err != nil || !bytes.Equal(got, sent) {
		t.Errorf("%v, or other bytes", err)
	}
	if err := <-written; err != nil {
		t.Error(err)
	}

	_ = b.SetReadDeadline(time.Now().Add(time.Millisecond))
	if _, err := b.Read(got); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("after the deadline: %v", err)
	}
	_ = b.SetReadDeadline(time.Time{})
	_ = a.Close()
	if _, err := b.Read(got); err != io.EOF {
		t.Errorf("after the end: %v", err)
	}
	if _, err := a.Read(got); !errors.Is(err, net.ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
	for err := error(nil); err == nil; { // the first write after the end may still find room
		if _, err = b.Write(sent); err != nil && errors.Is(err, net.ErrClosed) {
			t.Errorf("to a peer that is gone: %v", err)
		}
	}
}

// The kernel reports progress, and none while the peer does not read, so the Write times out.
func TestTCPWriteProgress(t *testing.T) {
	a, _ := tcpPair(t)
	c := &patientConn{a.(progressConn), func() time.Duration { return 50 * time.Millisecond }}
	began := time.Now()
	_, err := c.Write([]byte("x"))
	for _ = c.SetWriteDeadline(began); err == nil; {
		_, err = c.Write(make([]byte, 1<<20))
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error(err)
	}
	if at := c.WriteProgress(); at.Before(began.Add(-time.Second)) { // the kernel counts in ticks
		t.Errorf("the last progress was at %v", at)
	}
}

// Close ends a Read that waits.
func TestTCPConnClosedWhileReading(t *testing.T) {
	a, _ := tcpPair(t)
	ended := make(chan error, 1)
	go func() {
		_, err := a.Read(make([]byte, 1))
		ended <- err
	}()
	_ = a.Close()
	if err := <-ended; !errors.Is(err, net.ErrClosed) {
		t.Error(err)
	}
}

// Nodes dial from the address that bind-source-addr names, or from any if they cannot have it.
func TestSource(t *testing.T) {
	l, err := TCPNetwork{}.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	for source, want := range map[string]string{
		"127.1.2.3": "127.1.2.3",
		"":          "127.0.0.1",
		"192.0.2.1": "127.0.0.1", // which nobody has
		"::1":       "127.0.0.1", // from which no such address can be reached
	} {
		n := TCPNetwork{Source: func() string { return source }}
		c, err := n.Dial(t.Context(), l.Addr().String())
		if err != nil {
			t.Errorf("%q: %v", source, err)
			continue
		}
		if got, _, _ := net.SplitHostPort(c.LocalAddr().String()); got != want {
			t.Errorf("%q: dialed from %s, want %s", source, got, want)
		}
		_ = c.Close()
	}
}
