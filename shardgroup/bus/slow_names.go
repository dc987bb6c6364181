package bus

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	slowDial    = 100 * time.Millisecond // after this a dial tries all addresses of its name
	lookupLimit = time.Minute            // for a lookup in the background
	answerLife  = 10 * time.Second       // long enough for callers to try again
)

// SlowNames lets a dial reach a host by name in time. Most calls give up after one second. But with
// a dead first name server each lookup takes five, and Go waits two for a silent address before it
// tries the next. So if a dial is slow, the name is also looked up in the background, and all of
// its addresses are tried at once. The next slow dials use that answer too. No other is kept.
type SlowNames struct {
	lookup  func(ctx context.Context, host string) ([]net.IPAddr, error)
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex // guards answers, and orders new lookups before Close
	answers map[string]*nameAnswer
}

// nameAnswer is the result of a lookup in the background.
type nameAnswer struct {
	ready chan struct{} // closed once addrs is set
	addrs []net.IPAddr
}

// NewSlowNames returns a SlowNames that asks the system's resolver. It has to be closed.
func NewSlowNames() *SlowNames {
	s := &SlowNames{
		lookup:  net.DefaultResolver.LookupIPAddr,
		answers: make(map[string]*nameAnswer),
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

// dial returns the first connection to addr, or to one of the addresses of its host. It fails as
// soon as addr itself does.
func (s *SlowNames) dial(
	ctx context.Context, addr string, connect func(context.Context, string) (net.Conn, error),
) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr) // connect reports a malformed one
	if _, err := netip.ParseAddr(host); err == nil {
		return connect(ctx, addr)
	}
	ctx, cancel := context.WithCancel(ctx)
	first := make(chan net.Conn, 1)
	try := func(addr string) error {
		c, err := connect(ctx, addr)
		if err != nil {
			return err
		}
		select {
		case first <- c:
			cancel()
		default:
			_ = c.Close()
		}
		return nil
	}
	var others sync.WaitGroup
	others.Go(func() {
		for _, ip := range s.awaitAddrs(ctx, host) {
			others.Go(func() { _ = try(net.JoinHostPort(ip.String(), port)) })
		}
	})
	err := try(addr)
	cancel()
	others.Wait()
	if len(first) == 0 {
		return nil, err
	}
	return <-first, nil
}

// awaitAddrs returns the addresses of host, or nil if ctx ends first. It waits for slowDial even if
// an answer is kept: that may be out of date.
func (s *SlowNames) awaitAddrs(ctx context.Context, host string) []net.IPAddr {
	select {
	case <-time.After(slowDial):
	case <-ctx.Done():
		return nil
	}
	a := s.startLookup(host)
	select {
	case <-a.ready:
		return a.addrs
	case <-ctx.Done():
		return nil
	}
}

// startLookup looks host up, unless that has begun already. After Close no answer gets ready.
func (s *SlowNames) startLookup(host string) *nameAnswer {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.answers[host]; a != nil {
		return a
	}
	a := &nameAnswer{ready: make(chan struct{})}
	if s.ctx.Err() == nil {
		s.answers[host] = a
		s.running.Go(func() { s.keepAnswer(host, a) })
	}
	return a
}

// keepAnswer looks host up, and keeps the answer for answerLife.
func (s *SlowNames) keepAnswer(host string, a *nameAnswer) {
	ctx, cancel := context.WithTimeout(s.ctx, lookupLimit)
	defer cancel()
	a.addrs, _ = s.lookup(ctx, host) // dials report the error of their own lookup
	close(a.ready)
	if len(a.addrs) > 0 {
		select {
		case <-time.After(answerLife):
		case <-s.ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.answers, host)
}
