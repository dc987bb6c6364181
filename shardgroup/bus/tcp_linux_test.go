package bus

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"time"

	"golang.org/x/sys/unix"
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

// kernelInfo reads TCP_INFO without the code under test. It is empty if the kernel refuses.
func kernelInfo(c *tcpConn) (info unix.TCPInfo) {
	_ = c.raw.Control(func(fd uintptr) {
		if got, err := unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			info = *got
		}
	})
	return info
}

// reportingPair is a tcpPair of which the kernel reports progress, or skips the test.
func reportingPair(t *testing.T) (a, b *tcpConn) {
	t.Helper()
	x, y := tcpPair(t)
	for _, way := range [][2]net.Conn{{x, y}, {y, x}} { // the answer acknowledges the first byte
		if _, err := way[0].Write([]byte("x")); err != nil {
			t.Fatal(err)
		}
		if _, err := way[1].Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
	}
	if a, b = x.(*tcpConn), y.(*tcpConn); kernelInfo(a).Bytes_acked == 0 {
		t.Skip("this kernel leaves TCP_INFO empty, as emulated ones do")
	}
	return a, b
}

// expectNoProgress waits until one of the kernel's two times is well before the other. The later
// one must not count as progress. ages returns them as milliseconds ago.
func expectNoProgress(t *testing.T, c *tcpConn, ages func(unix.TCPInfo) (older, newer uint32)) {
	t.Helper()
	const gap = 100 // ms; far more than a tick of the kernel
	apart := false
	for began := time.Now(); time.Since(began) < 20*time.Second; time.Sleep(time.Millisecond) {
		asked := time.Now()
		older, newer := ages(kernelInfo(c))
		limit := asked.Add(-time.Duration(newer+gap/2) * time.Millisecond)
		if apart = older > newer+gap; apart && c.WriteProgress().Before(limit) {
			return
		}
	}
	if !apart { // a receiver without memory drops data, and answers each repetition
		t.Skipf("the kernel's two times stay together: %+v", kernelInfo(c))
	}
	t.Errorf("progress %v ago with %+v", time.Since(c.WriteProgress()), kernelInfo(c))
}

// The kernel reports progress, and none while the peer does not read, so the Write times out. The
// answers to the kernel's probes are no progress, and no packet is lost.
func TestTCPWriteProgress(t *testing.T) {
	a, _ := reportingPair(t)
	c := &patientConn{a, func() time.Duration { return 50 * time.Millisecond }}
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
	expectNoProgress(t, a, func(i unix.TCPInfo) (uint32, uint32) {
		return i.Last_data_sent, i.Last_ack_recv
	})
	if a.Unacknowledged() {
		t.Error("bytes that wait for the reader count as unacknowledged")
	}
}

// Packets that are lost stay unacknowledged, and sending them again is no progress.
func TestTCPLostPackets(t *testing.T) {
	a, b := reportingPair(t)
	dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K}}
	var err error
	_ = b.raw.Control(func(fd uintptr) {
		err = unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll)
	})
	if err != nil {
		t.Skipf("this kernel attaches no filter to a socket: %v", err)
	}
	if _, err := a.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	expectNoProgress(t, a, func(i unix.TCPInfo) (uint32, uint32) {
		return i.Last_ack_recv, i.Last_data_sent
	})
	if !a.Unacknowledged() {
		t.Error("a lost packet counts as acknowledged")
	}
}

// Only a privileged test could have the kernel drop its own packets.
func TestCannotSend(t *testing.T) {
	for info, want := range map[unix.TCPInfo]bool{
		{Snd_mss: 1448, Snd_wnd: 64000, Notsent_bytes: 2000}: true,
		{Snd_mss: 1448, Snd_wnd: 100, Notsent_bytes: 2000}:   false,
		{Snd_mss: 1448, Snd_wnd: 64000}:                      false,
	} {
		if cannotSend(&info) != want {
			t.Errorf("%d bytes, a window of %d: want %v", info.Notsent_bytes, info.Snd_wnd, want)
		}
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

// A node is known by the address from which it calls, so that should not be a temporary one.
func TestCallsFromAStableAddress(t *testing.T) {
	l, err := ListenTCP("[::1]:0")
	if err != nil {
		t.Skip("no IPv6:", err)
	}
	defer l.Close()
	c, err := TCPNetwork{}.Dial(t.Context(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	var flags int
	_ = c.(*tcpConn).raw.Control(func(fd uintptr) {
		flags, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES)
	})
	if err != nil {
		t.Skip("the kernel has no such option:", err)
	}
	if flags&preferPublic == 0 {
		t.Errorf("the preferences are %#x", flags)
	}
}
