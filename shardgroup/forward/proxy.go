// Package forward runs the commands of a standalone port at the masters of their keys, exactly once
// and through failovers. Every node has a Proxy. It serves the node's own clients, and is the other
// end for the proxies that reach this node as a leader. Checks of clients are the frontend's job,
// frames are package tunnel's, and tickets and receipts are those of shardgroup and fsm.
//
// # The way of a request
//
//  1. Submit makes a job of each request. Its next ops that one group can run together are a piece
//     (route.go). A job has one piece under way at a time, so its ops take effect in their order.
//  2. The piece goes into the link to that group's leader (link.go): a tunnel, or calls in memory
//     if this node leads. A link lasts for one term at most. Submit writes once to each tunnel.
//  3. The leader's end of a link is a session (session.go). It gives the writes that have arrived
//     together to the group at once, with tickets. Quick reads run on the spot and share one proof
//     of leadership; slow ones go to a few goroutines (reads.go).
//  4. The outcome says how many of the ops have run, and has their replies. The proxy appends those
//     to the client's writer (job.go). The other ops certainly did not run: a gate has refused the
//     first of them, or the leader could not commit. They are routed again, by the newest map.
//  5. A job without a link, or whose piece did not run, is stalled. One goroutine tries the stalled
//     jobs again, at once when a link comes up, until standalone-timeout is over.
//
// # When a link ends
//
// Reads are sent again. A write without an outcome may have run, so the proxy asks the present
// leader of the same group for its receipt (resolve.go). After that the old link can run nothing.
// With a receipt the client gets its reply. Without one the write is routed again, if the receipts
// are known to be complete; otherwise the answer is INDETERMINATE. So a piece is sent again only
// after an outcome or a resolution has said that it did not run.
//
// The proxy finds a leader by asking the group's members, who answer as soon as they lead
// (leaders.go). It also asks when a link has gone silent. Neither needs the metadata group.
//
// A blocking command stays a job for as long as its client waits, and is renewed wherever its keys
// are (waits.go). A WATCH lives in the session that has answered it, and fails once that has ended
// (watch.go).
//
// # Across groups
//
// An op that needs several groups is a piece for the anchor's leader, whose coordinator runs it
// (crossing.go; package cross tells how). So is one whose script has reached for the keys of
// another group (reaching.go), and a pipeline that would be many pieces. The coordinator uses this
// node's links to run its parts (parts.go). Ops of the cluster port come here too if they may cross
// (resp/server/across.go).
//
// # Memory
//
// A link carries maxUnansweredBytes of pieces; further jobs are held, and cost only what their
// clients have sent. A proxy takes every reply at once, so a client that does not read delays no
// other. The leader cuts a reply at the client's output limit, and neither begins nor answers a
// slow read while the tunnel is full.
//
// # Locks
//
// Proxy.mu guards all links and lists of jobs. Whoever takes a job out of them owns it, and touches
// its request without the lock. No callback of a client, and nothing of a group, is called under
// it. Outcomes may come under a group's locks, so they submit nothing: the next piece is left to
// the goroutine of the stalled jobs. A waiter's lock comes before Proxy.mu, and that before
// session.mu. An open part takes session.mu to judge a watch, so nothing waits for a slot's lock
// under it.
package forward

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/cross"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Frontend is what a leader needs of its own frontend to run the scripts of other nodes' clients.
type Frontend interface {
	ForwardedCaller(name, rules string) command.Caller
	ForwardedCall(fsm.FrontCall)
	BusyText() string
}

// Deps is what a Proxy needs from its node.
type Deps struct {
	Bus    *bus.Bus
	Table  *command.Table
	Events *fsm.Events
	Logger *slog.Logger

	Map  func() *slotmap.Map
	Self func() slotmap.NodeID
	// Member returns this node's member of its data group, nil while it may serve no keys.
	Member func() *shardgroup.Group
	// Frontend may be called whenever Member returns a group.
	Frontend func() Frontend

	NodeTimeout func() time.Duration
	Timeout     func() time.Duration // standalone-timeout
}

// Stats are a proxy's counters, for INFO.
type Stats struct {
	Tunnels       int    // open links to leaders, that to this node included
	Sessions      int    // open links of proxies to this node
	Forwarded     uint64 // pieces sent
	Resolved      uint64 // writes whose outcome was asked for, since their link had ended
	Repeated      uint64 // pieces that did not run, and were routed again
	Indeterminate uint64 // pieces that were answered INDETERMINATE

	// Of this node as the coordinator: see cross.Stats.
	Batches, Ops, Aborts uint64
	Waiters              int
}

// Proxy forwards a node's requests, and runs those that are forwarded to it.
type Proxy struct {
	dep      Deps
	endpoint *tunnel.Endpoint
	ctx      context.Context // ends at Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup
	wake     chan struct{} // for retryLoop; capacity 1
	handlers sync.Map      // of handler, by name

	front func(fsm.FrontCall) // fsm.Op.Front of the scripts that run here

	coordinator *cross.Coordinator
	reaching    reachingScripts

	sessions                                     sync.Map // a set of *session
	forwarded, resolved, repeated, indeterminate atomic.Uint64

	mu        sync.Mutex // guards what follows, and the links
	closed    bool
	links     map[slotmap.GroupID]*link // nil: it is being made
	linked    chan struct{}             // closed and replaced when an attempt to make one ends
	ready     []*job                    // to be routed at once
	stalled   []*job                    // to be routed after a pause
	waits     map[*fsm.Waiting]*job
	watches   map[uint64]*link
	lastWatch uint64
}

// Open starts a proxy. From now on other nodes may forward to this one.
func Open(d Deps) (*Proxy, error) {
	p := &Proxy{
		dep: d, wake: make(chan struct{}, 1), linked: make(chan struct{}),
		links: map[slotmap.GroupID]*link{}, waits: map[*fsm.Waiting]*job{}, watches: map[uint64]*link{},
	}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.front = func(c fsm.FrontCall) { d.Frontend().ForwardedCall(c) }
	p.handlers.Store(callResolve, handler(serveResolve))
	p.handlers.Store(callWatch, handler(serveWatch))
	p.lastWatch = rand.Uint64() >> 1
	p.openCoordinator()
	var err error
	p.endpoint, err = tunnel.Open(tunnel.Deps{Bus: d.Bus, Timeout: d.NodeTimeout, Serve: p.serve})
	if err != nil {
		p.cancel()
		return nil, fmt.Errorf("forward: %w", err)
	}
	d.Bus.Handle(methodLeads, p.serveLeads)
	p.wg.Go(p.retryLoop)
	p.wg.Go(func() { p.coordinator.Run(p.ctx) })
	p.wg.Go(p.watchIntents)
	return p, nil
}

// Close answers all requests, and those that are yet to come, with errors. It may be repeated.
func (p *Proxy) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cancel()
	p.endpoint.Close()
	p.wg.Wait()
}

// Stats returns the counters.
func (p *Proxy) Stats() Stats {
	s := Stats{
		Forwarded: p.forwarded.Load(), Resolved: p.resolved.Load(), Repeated: p.repeated.Load(),
		Indeterminate: p.indeterminate.Load(),
	}
	c := p.coordinator.Stats()
	s.Batches, s.Ops, s.Aborts, s.Waiters = c.Batches, c.Ops, c.Aborts, c.Waiters
	for range p.sessions.Range {
		s.Sessions++
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		if l != nil {
			s.Tunnels++
		}
	}
	return s
}

// Submit answers every op of each request into its writer, sets the offsets of its places, and then
// calls tell[i](nil), from any goroutine. What goes wrong is an error reply in the op's place.
func (p *Proxy) Submit(requests []*fsm.Request, tell []func(err error)) {
	s := p.beginPass()
	for i, r := range requests {
		if len(r.Ops) > 0 {
			if client, yes := r.Ops[0].Withdraws(); yes {
				s.withdraw(client, withdrawal{r, tell[i]})
				continue
			}
		}
		s.advance(p.newJob(r, tell[i], s.now))
	}
	s.end()
}

// pass sends the pieces of several jobs, with one write to each tunnel.
type pass struct {
	*Proxy
	now     time.Time
	slots   *slotmap.Map
	touched []touched
	buf     []byte // of one message
}

// touched is a link that a pass has sent something into.
type touched struct {
	link  *link
	batch *batch // nil unless it leads to this node
}

var passes = sync.Pool{New: func() any { return &pass{} }}

// keptBytes is the largest buffer that a pool keeps.
const keptBytes = 64 << 10

// reusable returns a buffer emptied, or nil if it is too large to keep.
func reusable(b []byte) []byte {
	if cap(b) > keptBytes {
		return nil
	}
	return b[:0]
}

func (p *Proxy) beginPass() *pass {
	s := passes.Get().(*pass)
	s.Proxy, s.now, s.slots = p, time.Now(), p.dep.Map()
	return s
}

// send puts s.buf into a link, whose failure is left to its owner. Proxy.mu is held.
func (s *pass) send(l *link, kind byte) {
	i := 0
	for i < len(s.touched) && s.touched[i].link != l {
		i++
	}
	if i == len(s.touched) {
		s.touched = append(s.touched, touched{link: l})
	}
	t := &s.touched[i]
	if l.session != nil && t.batch == nil {
		t.batch = batches.Get().(*batch)
	}
	l.send(t.batch, kind, s.buf)
}

// end lets go what the pass has sent.
func (s *pass) end() {
	for _, t := range s.touched {
		if t.batch == nil {
			t.link.tunnel.Flush()
			continue
		}
		t.link.session.run(t.batch)
		batches.Put(t.batch)
	}
	clear(s.touched)
	*s = pass{touched: s.touched[:0], buf: reusable(s.buf)}
	passes.Put(s)
}

// The pause before stalled jobs are tried again doubles between these, while there are any.
const (
	minRetryPause = time.Millisecond
	maxRetryPause = 16 * time.Millisecond
)

// retryLoop routes the jobs that Submit could not finish with one piece.
func (p *Proxy) retryLoop() {
	var due <-chan time.Time // nil: no job was stalled at the last look
	var jobs []*job
	for pause := minRetryPause; ; {
		retry := false
		select {
		case <-p.wake:
		case <-due:
			retry, due, pause = true, nil, min(2*pause, maxRetryPause)
		case <-p.ctx.Done():
			retry = true
		}
		p.mu.Lock()
		closed := p.closed
		if retry || closed {
			p.retryStalled()
		}
		jobs, p.ready = p.ready, jobs[:0]
		switch {
		case len(p.stalled) > 0 && due == nil:
			due = time.After(pause)
		case len(jobs) == 0 && retry:
			pause = minRetryPause
		case retry: // to see whether they stall again
			due = time.After(pause)
		}
		p.mu.Unlock()
		s := p.beginPass()
		for _, j := range jobs {
			s.advance(j)
		}
		s.end()
		if clear(jobs); closed {
			return
		}
	}
}

// retryStalled makes the stalled jobs ready. Proxy.mu is held.
func (p *Proxy) retryStalled() {
	p.ready, p.stalled = append(p.stalled, p.ready...), nil
}

func (p *Proxy) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// later gives a job to retryLoop, in the list p.ready or p.stalled.
func (p *Proxy) later(j *job, list *[]*job) {
	p.mu.Lock()
	closed := p.closed
	if !closed {
		*list = append(*list, j)
	}
	first := len(*list) == 1
	p.mu.Unlock()
	switch {
	case closed:
		j.giveUp(resp.ErrStopping)
	case first:
		p.signal()
	}
}

// again has a job routed again whose piece certainly did not run, and never will.
func (p *Proxy) again(j *job) {
	p.repeated.Add(1)
	p.later(j, &p.ready)
}

// sleep waits for d, and reports false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
