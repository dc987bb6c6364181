package shardgroup

import (
	"context"
	crand "crypto/rand"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Forwarded writes run exactly once, since their proxy asks before it repeats one (adr/0062).
//
//  1. The leader opens a Tunnel for a proxy, and draws its id. It lasts for one term at most. Each
//     request that comes by it gets a ticket, for which every data member keeps a receipt when it
//     applies the request (fsm/tickets.go).
//  2. With the outcomes the proxy is sent Tunnel.Told: an index up to which it has them all.
//  3. When the tunnel ends, the proxy calls Resolve with that index, at whichever member leads.
//  4. Resolve ends the tunnel if it is open here, commits a barrier and a request that withdraws
//     its waiters, and then reads the receipts. The barrier is synced, so that no loss of power
//     brings back an entry of the tunnel that an earlier leader has.
//
// After that commit no request of the tunnel can run. If the tunnel is of an earlier term, an entry
// of that term is either applied or lost for good, and members skip its requests in all others. If
// it is of this term, this process has opened it: propose refuses what is still queued, and what
// it has let pass stands in an earlier entry. So nothing has to be kept of a tunnel that has ended,
// and Resolve may be repeated, at any later leader.
//
// Told must never pass an outcome that the proxy is not told. So a ticketed request does not expire
// while it is in flight, and before the member gives one up, it ends all tunnels.

// Tunnel is the leader's record of a proxy that forwards requests to it.
type Tunnel struct {
	ID   uint64 // random, and never 0
	Term uint64

	c         *committer
	ended     atomic.Bool
	done      chan struct{}
	hasWaiter atomic.Bool // a command that may wait has come since the last Close
}

// tunnels are those that are open on a member.
type tunnels struct {
	told atomic.Uint64 // the last entry whose clients were all answered

	mu   sync.Mutex // guards open
	open map[uint64]*Tunnel
}

// OpenTunnel opens a tunnel for the present term. The caller closes it.
func (c *committer) OpenTunnel() (*Tunnel, error) {
	all := &c.inflight.tunnels
	all.mu.Lock() // before the checks, or endAll could come between them and the insertion
	defer all.mu.Unlock()
	term, ok := c.leadingTerm()
	switch {
	case c.queue.isClosed():
		return nil, ErrClosed
	case !ok:
		return nil, ErrNotLeading
	case c.level() < slotmap.LevelThird:
		return nil, ErrLevel
	}
	var id [8]byte
	_, _ = crand.Read(id[:]) // it never fails
	t := &Tunnel{ID: binary.LittleEndian.Uint64(id[:]) | 1, Term: term, c: c,
		done: make(chan struct{})}
	if all.open == nil {
		all.open = make(map[uint64]*Tunnel)
	}
	all.open[t.ID] = t
	return t, nil
}

// end ends a tunnel, if it is open.
func (ts *tunnels) end(id uint64) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.endLocked(id)
}

func (ts *tunnels) endAll() {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for id := range ts.open {
		ts.endLocked(id)
	}
}

func (ts *tunnels) endLocked(id uint64) {
	if t := ts.open[id]; t != nil {
		delete(ts.open, id)
		t.ended.Store(true)
		close(t.done)
	}
}

// Submit is Group.Submit for forwarded requests. The caller sets Ticket.Number of each, and reads
// its Receipt after tell(nil). After ErrIndeterminate, or a wait's EndUnknown, the tunnel has
// ended, and the outcome is left to Resolve.
func (t *Tunnel) Submit(requests []*fsm.Request, tell []func(err error)) {
	for _, r := range requests {
		r.Ticket.Tunnel, r.Ticket.Term = t.ID, t.Term
		if r.Waiting != nil {
			t.hasWaiter.Store(true)
		}
	}
	if t.ended.Load() {
		tellAll(tell, ErrTunnelEnded)
		return
	}
	t.c.submit(t, requests, tell)
}

// Told returns an index up to which all outcomes of the tunnel's requests were told: their
// callbacks, and Waiting.End of their waits, have returned. It is 0 once the tunnel has ended.
func (t *Tunnel) Told() uint64 {
	index := t.c.inflight.tunnels.told.Load()
	if t.ended.Load() { // checked second: the tunnel ends before the index passes a lost outcome
		return 0
	}
	return index
}

// Done is closed when the tunnel has ended: by Close, by Resolve, or with the term.
func (t *Tunnel) Done() <-chan struct{} { return t.done }

// Close ends the tunnel and has its waiters withdrawn. It does not wait, and may be repeated.
func (t *Tunnel) Close() {
	t.c.inflight.tunnels.end(t.ID)
	if t.hasWaiter.Swap(false) {
		t.withdrawWaiters()
	}
}

// withdrawWaiters tries until it succeeds, or until the term ends, which ends all waits.
func (t *Tunnel) withdrawWaiters() {
	if term, ok := t.c.leadingTerm(); !ok || term != t.Term {
		return
	}
	t.c.Submit([]*fsm.Request{t.c.withdrawalOf(t.ID)}, []func(error){func(err error) {
		if err != nil && !t.c.queue.isClosed() {
			time.AfterFunc(loopInterval, t.withdrawWaiters)
		}
	}})
}

// withdrawalOf returns a request that ends the waits of a tunnel. Below LevelThird there are none,
// and it is empty.
func (c *committer) withdrawalOf(tunnel uint64) *fsm.Request {
	r := &fsm.Request{W: &resp.Writer{}}
	if tunnel != 0 && c.level() >= slotmap.LevelThird {
		r.Ops = []fsm.Op{fsm.WithdrawTunnel(tunnel)}
	}
	return r
}

// refuseEnded fails the requests whose tunnel has ended or is not of this term, and returns the
// others.
func refuseEnded(taken []*pending, term uint64) []*pending {
	return slices.DeleteFunc(taken, func(p *pending) bool {
		if t := p.tunnel; t == nil || t.Term == term && !t.ended.Load() {
			return false
		}
		p.finish(ErrTunnelEnded)
		return true
	})
}

// Resolve ends a tunnel of this group for good, and returns its receipts of the entries after
// index, which is a value of Tunnel.Told. If they are complete, a request without one did not run
// and never will. Nothing is known of a tunnel of an earlier generation, since a recovery may have
// kept its writes or lost them. After an error the caller asks again, at the leader.
func (c *committer) Resolve(
	ctx context.Context, generation, tunnel, index uint64,
) (fsm.Resolution, error) {
	switch {
	case generation < c.opt.Generation:
		return fsm.Resolution{}, nil
	case generation > c.opt.Generation || !c.Leading():
		return fsm.Resolution{}, ErrNotLeading
	}
	c.inflight.tunnels.end(tunnel)
	machine, told := c.Machine(), make(chan error, 1)
	if err := c.Sync(ctx); err != nil && !errors.Is(err, ErrLevel) {
		return fsm.Resolution{}, err
	}
	c.Submit([]*fsm.Request{c.withdrawalOf(tunnel)}, []func(error){func(err error) { told <- err }})
	select {
	case <-ctx.Done():
		return fsm.Resolution{}, ctx.Err()
	case err := <-told:
		if err != nil {
			return fsm.Resolution{}, err
		}
	}
	if c.Machine() != machine { // it was dropped, and may lack the entries before the request
		return fsm.Resolution{}, ErrNotLeading
	}
	return machine.Receipts(tunnel, index), nil
}
