package bus

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"
)

// bulkBody is the size from which a call goes over the second connection to
// its peer, so that small calls do not wait behind it.
const bulkBody = 64 << 10 // bytes

// route names an outgoing call connection: each peer has up to two.
type route struct {
	serverID string
	bulk     bool
}

// callers holds the outgoing call connections.
type callers struct {
	bus *Bus

	mu     sync.Mutex // guards routes; not held while dialing
	routes map[route]*routeConn
}

// routeConn holds the current connection of a route. A goroutine must put a token into dialLock
// before it dials.
type routeConn struct {
	dialLock chan struct{}

	mu      sync.Mutex // guards current
	current *caller
}

func newCallers(b *Bus) *callers {
	return &callers{bus: b, routes: make(map[route]*routeConn)}
}

// Call runs a method on a member: exactly that node in that incarnation. If
// the error is ErrNotSent the handler did not run; if it is a *RemoteError the
// handler answered it; after any other error the outcome is unknown.
func (b *Bus) Call(ctx context.Context, serverID, name string, body []byte) ([]byte, error) {
	if len(body) > MaxBody {
		return nil, notSent(ErrTooLarge)
	}
	for first := true; ; first = false {
		c, err := b.callers.get(ctx, route{serverID: serverID, bulk: len(body) >= bulkBody})
		if err != nil {
			return nil, notSent(err)
		}
		answer, err := c.call(ctx, name, body)
		// A machine that is back after a loss of power resets an old connection at the first ping.
		reset := errors.Is(err, ErrNotSent) && errors.Is(err, ErrConnectionLost) && !c.silent()
		if !first || !reset {
			return answer, err
		}
	}
}

// IsConnected reports whether an earlier Call has left an open connection with a member.
func (b *Bus) IsConnected(serverID string) bool {
	b.callers.mu.Lock()
	rc := b.callers.routes[route{serverID: serverID}]
	b.callers.mu.Unlock()
	return rc != nil && rc.live() != nil
}

// Fetch is Call for a method that only reads, and whose answer may be long. It gives up after
// limit, unless an answer is arriving then: its own, or an earlier one that its own waits behind.
// In that case it waits as long again. Small calls use another connection.
func (b *Bus) Fetch(
	ctx context.Context, serverID, name string, body []byte, limit time.Duration,
) ([]byte, error) {
	return b.fetch(ctx, route{serverID: serverID, bulk: true}, name, body, limit)
}

// FetchSmall is Fetch for a method whose answer is seldom long. It uses the connection of small
// calls, so that asking all members does not open a second connection to each.
func (b *Bus) FetchSmall(
	ctx context.Context, serverID, name string, body []byte, limit time.Duration,
) ([]byte, error) {
	return b.fetch(ctx, route{serverID: serverID}, name, body, limit)
}

func (b *Bus) fetch(
	ctx context.Context, r route, name string, body []byte, limit time.Duration,
) ([]byte, error) {
	if len(body) > MaxBody {
		return nil, notSent(ErrTooLarge)
	}
	check := time.NewTicker(limit)
	defer check.Stop()
	dialing, endDial := context.WithTimeout(ctx, limit)
	defer endDial()
	c, err := b.callers.get(dialing, r)
	if err != nil {
		return nil, notSent(err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.spawn(func() {
		c.awaitIdle(ctx, check.C)
		cancel(context.DeadlineExceeded)
	})
	answer, err := c.call(ctx, name, body)
	if errors.Is(err, context.Canceled) {
		err = cmp.Or(context.Cause(ctx), err)
	}
	return answer, err
}

// CallAddr runs a method of HandleOpen on the node that listens at addr.
func (b *Bus) CallAddr(ctx context.Context, addr, name string, body []byte) ([]byte, error) {
	if len(body) > maxOpenBody {
		return nil, notSent(ErrTooLarge)
	}
	return b.callOnce(ctx, addr, flagNonMember, name, body)
}

// CallMember runs a method of HandleReturning on the member of our cluster that listens at addr,
// whatever its id.
func (b *Bus) CallMember(ctx context.Context, addr, name string, body []byte) ([]byte, error) {
	if len(body) > MaxBody {
		return nil, notSent(ErrTooLarge)
	}
	return b.callOnce(ctx, addr, flagReturning, name, body)
}

// IsForeign reports whether a node without our cluster's key listens at addr, in place of the
// member serverID, and does not call itself harmless. It proves only the key, which unlike the
// password cannot be guessed from the proof. After an error it is unknown who listens there.
func (b *Bus) IsForeign(ctx context.Context, addr, serverID string) (bool, error) {
	err := b.probe(ctx, addr, serverID)
	if refusal, ok := errors.AsType[*AuthError](err); ok {
		return !refusal.Harmless, nil
	}
	return false, err
}

// HasLeft reports whether the node at addr lacks our cluster's key, and says that it is or was the
// member serverID. As in IsForeign it proves nothing, and learns nothing of the password.
func (b *Bus) HasLeft(ctx context.Context, addr, serverID string) bool {
	refusal, ok := errors.AsType[*AuthError](b.probe(ctx, addr, serverID))
	return ok && refusal.HasLeft
}

// probe makes a handshake with the cluster's key, and no call.
func (b *Bus) probe(ctx context.Context, addr, serverID string) error {
	to, _ := splitServerID(serverID)
	h := &preamble{flags: flagReturning, from: b.deps.Self(), to: to, channel: Channel{Kind: KindRPC}}
	conn, err := b.dial(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = b.greetWithin(ctx, conn, h)
	return err
}

// ConnectsToMajority reports whether new connections can be made to most of these members, as an
// election needs them. A firewall may let only the open ones pass. This node counts if it is named.
func (b *Bus) ConnectsToMajority(ctx context.Context, serverIDs []string) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var missing atomic.Int64
	missing.Store(int64(len(serverIDs)/2 + 1))
	var wg sync.WaitGroup
	for _, id := range serverIDs {
		wg.Go(func() {
			if (id == b.deps.Self().ServerID() || b.connects(ctx, id)) && missing.Add(-1) == 0 {
				cancel()
			}
		})
	}
	wg.Wait()
	return missing.Load() <= 0
}

func (b *Bus) connects(ctx context.Context, serverID string) bool {
	conn, err := b.dialChannel(ctx, Channel{Kind: KindRPC}, serverID)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// callOnce makes a call on a connection of its own.
func (b *Bus) callOnce(
	ctx context.Context, addr string, flags byte, name string, body []byte,
) ([]byte, error) {
	self := b.deps.Self()
	h := &preamble{flags: flags, from: self, channel: Channel{Kind: KindRPC}}
	conn, err := b.dial(ctx, addr)
	if err == nil {
		err = b.handshake(ctx, conn, h)
	}
	if err != nil {
		return nil, notSent(err)
	}
	c, err := newCaller(b, conn, self)
	if err != nil {
		return nil, notSent(err)
	}
	defer c.end()
	return c.call(ctx, name, body)
}

// get returns a live connection for a route, dialing if there is none.
func (cs *callers) get(ctx context.Context, r route) (*caller, error) {
	if c := cs.routeConn(r).live(); c != nil {
		return c, nil
	}
	rc, err := cs.claim(ctx, r)
	if err != nil {
		return nil, err
	}
	var c *caller
	dialed := make(chan error, 1)
	if !cs.bus.spawn(func() {
		defer func() { <-rc.dialLock }()
		var err error
		c, err = cs.dial(ctx, r, rc)
		dialed <- err
	}) {
		<-rc.dialLock
		return nil, ErrClosed
	}
	select {
	case err := <-dialed:
		return c, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// dial gives a route a live connection. The handshake goes on when ctx has ended, for later calls:
// a call whose time is enough for one round trip, but not for three, would otherwise fail for ever.
// The caller holds the dialLock.
func (cs *callers) dial(ctx context.Context, r route, rc *routeConn) (*caller, error) {
	if c := rc.live(); c != nil {
		return c, nil
	}
	conn, h, err := cs.bus.dialMember(ctx, r.serverID, Channel{Kind: KindRPC})
	if err == nil {
		err = cs.bus.handshake(cs.bus.ctx, conn, h)
	}
	if err != nil {
		cs.drop(r, rc)
		return nil, err
	}
	c, err := newCaller(cs.bus, conn, h.from)
	if err != nil {
		return nil, err
	}
	rc.replace(c)
	return c, nil
}

// claim returns a route's routeConn with its dialLock held. It starts over if the routeConn was
// dropped while it waited, since later calls would not find a connection stored there.
func (cs *callers) claim(ctx context.Context, r route) (*routeConn, error) {
	for {
		rc := cs.routeConn(r)
		select {
		case rc.dialLock <- struct{}{}:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if cs.routeConn(r) == rc {
			return rc, nil
		}
		<-rc.dialLock
	}
}

func (cs *callers) routeConn(r route) *routeConn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	rc := cs.routes[r]
	if rc == nil {
		rc = &routeConn{dialLock: make(chan struct{}, 1)}
		cs.routes[r] = rc
	}
	return rc
}

// dropEnded forgets the routes that have no live connection and are not being dialed. Nobody dials
// a node that has left the cluster, so no failed dial drops its routes.
func (cs *callers) dropEnded() {
	cs.mu.Lock()
	routes := maps.Clone(cs.routes)
	cs.mu.Unlock()
	for r, rc := range routes {
		select {
		case rc.dialLock <- struct{}{}:
			if rc.live() == nil {
				cs.drop(r, rc)
			}
			<-rc.dialLock
		default:
		}
	}
}

// drop forgets a route without a live connection, so that routes to departed nodes do not
// accumulate. The caller holds the dialLock.
func (cs *callers) drop(r route, rc *routeConn) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.routes[r] == rc {
		delete(cs.routes, r)
	}
}

func (rc *routeConn) live() *caller {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if rc.current != nil && rc.current.usable() {
		return rc.current
	}
	return nil
}

// replace makes c the route's connection, and closes the previous one.
func (rc *routeConn) replace(c *caller) {
	rc.mu.Lock()
	old := rc.current
	rc.current = c
	rc.mu.Unlock()
	if old != nil {
		old.end()
	}
}
