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
		s := NewNames()
		defer s.Close()
		var lookups atomic.Int32
		s.lookup = func(context.Context, string) ([]string, error) {
			ip := net.IPv4(192, 0, 2, byte(lookups.Add(1))).String()
			time.Sleep(5 * time.Second) // the first name server is dead
			return []string{ip}, nil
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
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				_, _ = s.dial(ctx, named, connect)
				cancel()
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
		s := NewNames()
		defer s.Close()
		s.lookup = func(context.Context, string) ([]string, error) {
			return []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"}, nil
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

// A peer that was never dialed gets a new address. Later DNS fails for an hour.
func TestPeerIsReachedWhileDNSIsDown(t *testing.T) {
	for _, c := range []struct {
		name  string
		delay time.Duration
		err   *net.DNSError
		hosts []string // expected meanwhile
		want  string
	}{
		{"silent", 10 * time.Second, &net.DNSError{IsTimeout: true}, []string{"peer"}, "192.0.2.2:1"},
		{"refusing", 0, &net.DNSError{IsTemporary: true}, []string{"peer"}, "192.0.2.2:1"},
		{"name removed", time.Second / 2, &net.DNSError{IsNotFound: true}, []string{"peer"}, ""},
		{"peer forgotten", 0, &net.DNSError{IsTemporary: true}, nil, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := NewNames()
			defer s.Close()
			began := time.Now()
			s.lookup = func(ctx context.Context, _ string) ([]string, error) {
				if minute := time.Since(began) / time.Minute; minute < 2 {
					return []string{net.IPv4(192, 0, 2, byte(1+minute)).String()}, nil
				}
				ctx, cancel := context.WithTimeout(ctx, c.delay)
				defer cancel()
				<-ctx.Done()
				return nil, c.err
			}
			expectFor := func(d time.Duration, hosts ...string) {
				for range d / time.Second {
					s.expect(hosts)
					time.Sleep(time.Second) // as a node does
				}
			}
			expectFor(2*time.Minute, "peer")
			expectFor(time.Hour, c.hosts...)

			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			var reached string
			_, err := s.dial(ctx, "peer:1", func(ctx context.Context, addr string) (net.Conn, error) {
				if addr == "peer:1" {
					_, err := s.lookup(ctx, "peer")
					return nil, &net.OpError{Err: err}
				}
				reached = addr
				return new(net.TCPConn), nil
			})
			if reached != c.want || (err == nil) != (c.want != "") || ctx.Err() != nil {
				t.Errorf("%s: reached %q, want %q; error %v, context %v",
					c.name, reached, c.want, err, ctx.Err())
			}
		})
	}
}
