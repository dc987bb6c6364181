package bus

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"
)

// A request can hang in a broken connection, or wait for a process that is stopped, and arrive when
// its caller has given up and somebody has done something else. It must not begin then: what it
// asks for may be a change of the map that undoes a newer one.
//
// So a request carries its deadline in the callee's clock, which is the time since the callee
// accepted the connection. Each pong carries a reading of that clock. The caller treats it as taken
// when the pong arrived. The converted deadline is therefore early by the pong's travel time, and
// never late. The first pong comes with the connection. A clock seen long ago may have drifted:
// before a call the caller then asks again, which costs a round trip now and then. It also does so
// if a pong was slow, and the callee therefore refuses requests that are in time.

// clockAge is for how long a pong tells the peer's time.
const clockAge = 10 * time.Second

// peerClock is the callee's clock as its last pong showed it.
type peerClock struct {
	mu    sync.Mutex // guards the rest
	shown time.Duration
	at    time.Time  // when it was shown; zero: never
	none  bool       // the peer is of a build that shows no clock
	next  chan frame // closed when the next pong has come
}

func newPeerClock() *peerClock { return &peerClock{next: make(chan frame)} }

// set takes the clock from a pong.
func (p *peerClock) set(pong []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := decoder{b: pong}
	p.shown, p.at = time.Duration(d.uint64()), time.Now()
	p.none = d.err != nil
	close(p.next)
	p.next = make(chan frame)
}

// forget has the peer asked before the next call.
func (p *peerClock) forget() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.at = time.Time{}
}

// old tells whether the peer has to be asked for its clock, and returns what is closed when it
// answers.
func (p *peerClock) old() (old bool, next chan frame) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.at.IsZero() || time.Since(p.at) > clockAge, p.next
}

// when is a moment of ours by the peer's clock, if it has one.
func (p *peerClock) when(t time.Time) (time.Duration, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shown + t.Sub(p.at), !p.none
}

// timed makes the frame of a request whose handler does not begin after the context's deadline.
func (c *caller) timed(ctx context.Context, id uint64, r *request) (frame, error) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return frame{kind: frameRequest, id: id, payload: r.encode(nil)}, nil
	}
	if err := c.askClock(ctx); err != nil {
		return frame{}, err
	}
	r.timeout = max(time.Until(deadline), time.Millisecond)
	until, ok := c.clock.when(deadline)
	if !ok {
		return frame{kind: frameRequest, id: id, payload: r.encode(nil)}, nil
	}
	moment := binary.BigEndian.AppendUint64(nil, uint64(max(until, 0)))
	return frame{kind: frameTimed, id: id, payload: r.encode(moment)}, nil
}

// askClock asks the peer for its clock, if what is known of it is old, and waits for it.
func (c *caller) askClock(ctx context.Context) error {
	old, pong := c.clock.old()
	if !old {
		return nil
	}
	if _, err := c.out.write(ctx, frame{kind: framePing}); err != nil {
		return err
	}
	c.ask()
	_, err := c.await(ctx, 0, pong)
	return err
}

// pong shows our clock to the caller, when it connects and when it asks.
func (c *callee) pong(id uint64) frame {
	clock := binary.BigEndian.AppendUint64(nil, uint64(time.Since(c.accepted)))
	return frame{kind: framePong, id: id, payload: clock}
}

// timeLeft takes the moment at which its caller gives up off a timed request, and tells how long
// that is from now.
func (c *callee) timeLeft(f *frame) time.Duration {
	d := decoder{b: f.payload}
	until := min(d.uint64(), math.MaxInt64)
	f.payload = d.b
	return time.Duration(until) - time.Since(c.accepted)
}
