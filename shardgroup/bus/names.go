package bus

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	slowDial    = 100 * time.Millisecond // after this a dial tries all addresses of its name
	lookupLimit = time.Minute            // for a lookup in the background
	answerLife  = 10 * time.Second       // long enough for callers to try again
	peerRefresh = 30 * time.Second       // between two lookups of a peer's name
)

// Names lets a dial reach a host by name in time, and while DNS is down.
//
// Most calls give up after one second. But with a dead first name server each lookup takes five,
// and Go waits two for a silent address before it tries the next. So if a dial is slow, the name is
// also looked up in the background, and all of its addresses are tried at once. The next slow dials
// use that answer too.
//
// A failover needs connections between nodes that may never have called each other. So the names of
// peers are looked up beforehand (expect), and a dial that is slow, or gets no answer from DNS,
// also tries their last addresses. If another node has one of them by now, the handshake fails.
type Names struct {
	lookup  func(ctx context.Context, host string) ([]string, error)
	ctx     context.Context
	stop    context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex // guards what follows, and orders new lookups before Close
	answers map[string]*nameAnswer
	peers   map[string]peerName
}

// peerName is what is known about the name of a peer.
type peerName struct {
	asked time.Time // when expect last had it looked up
	addrs []string  // from the last lookup that DNS has answered
}

// nameAnswer is the result of a lookup in the background.
type nameAnswer struct {
	ready chan struct{} // closed once addrs is set
	addrs []string
}

// NewNames returns a Names that asks the system's resolver. It has to be closed.
func NewNames() *Names {
	n := &Names{
		lookup:  net.DefaultResolver.LookupHost,
		answers: make(map[string]*nameAnswer),
	}
	n.ctx, n.stop = context.WithCancel(context.Background())
	return n
}

// Close ends the lookups, and waits for them.
func (n *Names) Close() {
	n.mu.Lock()
	n.stop()
	n.mu.Unlock()
	n.running.Wait()
}

// expect keeps the addresses of the names among hosts up to date, and forgets those of others.
func (n *Names) expect(hosts []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	peers := make(map[string]peerName)
	for _, host := range hosts {
		if !isName(host) {
			continue
		}
		p := n.peers[host]
		if time.Since(p.asked) >= peerRefresh || p.addrs == nil && time.Since(p.asked) >= answerLife {
			p.asked = time.Now()
			n.startLookup(host)
		}
		peers[host] = p
	}
	n.peers = peers
}

func isName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != ""
}

// isDNSDown reports whether err says that a lookup has failed, though the name may exist.
func isDNSDown(err error) bool {
	dns, ok := errors.AsType[*net.DNSError](err)
	return ok && !dns.IsNotFound
}

// dial returns the first connection to addr, or to one of the addresses of its host. It fails as
// soon as addr itself does, unless DNS is down.
func (n *Names) dial(
	ctx context.Context, addr string, connect func(context.Context, string) (net.Conn, error),
) (net.Conn, error) {
	host, port, _ := net.SplitHostPort(addr) // connect reports a malformed one
	if !isName(host) {
		return connect(ctx, addr)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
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
		n.eachAddr(ctx, host, func(ip string) {
			others.Go(func() { _ = try(net.JoinHostPort(ip, port)) })
		})
	})
	err := try(addr)
	if !isDNSDown(err) {
		cancel()
	}
	others.Wait()
	if len(first) == 0 {
		return nil, err
	}
	return <-first, nil
}

// eachAddr calls f with the last addresses of host, and then with any others that a lookup finds
// before ctx ends. It first waits for slowDial: what is kept may be out of date.
func (n *Names) eachAddr(ctx context.Context, host string, f func(ip string)) {
	select {
	case <-time.After(slowDial):
	case <-ctx.Done():
		return
	}
	n.mu.Lock()
	last, a := n.peers[host].addrs, n.startLookup(host)
	n.mu.Unlock()
	for _, ip := range last {
		f(ip)
	}
	select {
	case <-a.ready:
	case <-ctx.Done():
		return
	}
	for _, ip := range a.addrs {
		if !slices.Contains(last, ip) {
			f(ip)
		}
	}
}

// startLookup looks host up, unless that has begun already. After Close no answer gets ready. The
// caller holds mu.
func (n *Names) startLookup(host string) *nameAnswer {
	if a := n.answers[host]; a != nil {
		return a
	}
	a := &nameAnswer{ready: make(chan struct{})}
	if n.ctx.Err() == nil {
		n.answers[host] = a
		n.running.Go(func() { n.keepAnswer(host, a) })
	}
	return a
}

// keepAnswer looks host up, and keeps the answer for answerLife.
func (n *Names) keepAnswer(host string, a *nameAnswer) {
	ctx, cancel := context.WithTimeout(n.ctx, lookupLimit)
	defer cancel()
	var err error // dials report that of their own lookup
	if a.addrs, err = n.lookup(ctx, host); !isDNSDown(err) {
		n.notePeer(host, a.addrs)
	}
	close(a.ready)
	if len(a.addrs) > 0 {
		select {
		case <-time.After(answerLife):
		case <-n.ctx.Done():
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.answers, host)
}

// notePeer keeps the addresses of host, if it is the name of a peer.
func (n *Names) notePeer(host string, addrs []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p, ok := n.peers[host]; ok {
		n.peers[host] = peerName{asked: p.asked, addrs: addrs}
	}
}
