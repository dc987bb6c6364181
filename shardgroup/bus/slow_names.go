package bus

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	lookupLimit = time.Minute      // for a lookup that no dial waits for
	answerLife  = 10 * time.Second // how long its answer is used: enough for callers to try again
)

// SlowNames lets a dial reach a host whose lookup takes longer than the dial may. With a dead first
// name server each lookup takes five seconds, and most calls give up after one. So after a time-out
// the name is looked up in the background, and the next dials use that answer. No other is kept.
type SlowNames struct {
	lookup  func(ctx context.Context, host string) ([]net.IPAddr, error)
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex              // guards answers, and orders new lookups before Close
	answers map[string][]net.IPAddr // addresses by name; nil while the lookup runs
}

// NewSlowNames returns a SlowNames that asks the system's resolver. It has to be closed.
func NewSlowNames() *SlowNames {
	s := &SlowNames{
		lookup:  net.DefaultResolver.LookupIPAddr,
		answers: make(map[string][]net.IPAddr),
	}
	s.ctx, s.stop = context.WithCancel(context.Background())
	return s
}

// Close ends the lookups, and waits for them.
func (s *SlowNames) Close() {
	s.mu.Lock()
	s.stop()
	s.mu.Unlock()
	s.running.Wait()
}

// dial connects to addr, or to the addresses that are kept for its host.
func (s *SlowNames) dial(
	ctx context.Context, addr string, connect func(context.Context, string) (net.Conn, error),
) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr) // connect reports a malformed one
	s.mu.Lock()
	kept := s.answers[host]
	s.mu.Unlock()
	for _, ip := range kept {
		c, err := connect(ctx, net.JoinHostPort(ip.String(), port))
		if err == nil || ctx.Err() != nil {
			return c, err
		}
	}
	c, err := connect(ctx, addr)
	if dns := (*net.DNSError)(nil); errors.As(err, &dns) && dns.IsTimeout {
		s.startLookup(host)
	}
	return c, err
}

func (s *SlowNames) startLookup(host string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, started := s.answers[host]; !started && s.ctx.Err() == nil {
		s.answers[host] = nil
		s.running.Go(func() { s.keepAnswer(host) })
	}
}

// keepAnswer looks host up, and keeps the answer for answerLife.
func (s *SlowNames) keepAnswer(host string) {
	ctx, cancel := context.WithTimeout(s.ctx, lookupLimit)
	defer cancel()
	if found, err := s.lookup(ctx, host); err == nil {
		s.mu.Lock()
		s.answers[host] = found
		s.mu.Unlock()
		select {
		case <-time.After(answerLife):
		case <-s.ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.answers, host)
}
