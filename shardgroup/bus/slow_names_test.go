package bus

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Each lookup takes five seconds, and each dial has one. The host has a new address at each lookup.
func TestSlowNameIsReached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSlowNames()
		defer s.Close()
		var lookups atomic.Int32
		s.lookup = func(context.Context, string) ([]net.IPAddr, error) {
			ip := net.IPv4(192, 0, 2, byte(lookups.Add(1)))
			time.Sleep(5 * time.Second) // the first name server is dead
			return []net.IPAddr{{IP: ip}}, nil
		}
		const named = "peer.example:17000"
		var reached string
		connect := func(_ context.Context, addr string) (net.Conn, error) {
			if addr == named {
				time.Sleep(time.Second) // the dial's limit
				return nil, &net.OpError{Err: &net.DNSError{IsTimeout: true}}
			}
			reached = addr
			return new(net.TCPConn), nil
		}
		for _, want := range []string{"192.0.2.1:17000", "192.0.2.2:17000"} {
			for range 8 {
				_, _ = s.dial(t.Context(), named, connect)
			}
			if reached != want {
				t.Fatalf("reached %q, want %q", reached, want)
			}
			time.Sleep(answerLife + time.Second) // the answer is dropped
		}
	})
}

// countedConn is a connection that counts as open until it is closed.
type countedConn struct {
	net.Conn
	open *atomic.Int32
}

func (c countedConn) Close() error {
	c.open.Add(-1)
	return nil
}

// A name has three addresses. The first is silent, and Go's dialer would wait two seconds for it.
func TestSilentFirstAddressIsSkipped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSlowNames()
		defer s.Close()
		s.lookup = func(context.Context, string) ([]net.IPAddr, error) {
			return []net.IPAddr{
				{IP: net.IPv4(192, 0, 2, 1)}, {IP: net.IPv4(192, 0, 2, 2)}, {IP: net.IPv4(192, 0, 2, 3)},
			}, nil
		}
		const named = "peer.example:17000"
		var open atomic.Int32
		connect := func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == named || addr == "192.0.2.1:17000" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			open.Add(1)
			return countedConn{open: &open}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := s.dial(ctx, named, connect); err != nil || ctx.Err() != nil || open.Load() != 1 {
			t.Errorf("error %v, context %v, %d connections are open", err, ctx.Err(), open.Load())
		}
	})
}
