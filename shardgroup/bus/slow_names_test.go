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
