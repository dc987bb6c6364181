package server

import (
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/resp/server/poll"
)

// The event loop: how plain TCP connections are served without a goroutine for each.
//
// A goroutine for each client costs most in being parked and woken, twice for each write: for the
// command, and for the group's log. So one goroutine at a time, the worker, serves all connections
// that have something to do.
//
//  1. A connection is free or taken (loopPart.state). The poller reports it once when it becomes
//     readable; other goroutines report it with Conn.notify and Conn.wake. A free connection is
//     then taken and queued. One that is taken already gets another turn after the present one.
//  2. The worker gives each queued connection a turn (Conn.turn): it reads once, then runs and
//     answers the complete commands (Conn.round). A long pipeline takes several turns
//     (Conn.endsTurn); after the first it queues behind other connections (loop.later).
//  3. If a round ends with writes, no goroutine waits for them. After all turns the worker submits
//     all requests to the group together (submit), so that they become one entry. Their connections
//     stay taken. The callback with the outcome queues each again, and its next turn sends the
//     replies. A later command that needs the outcome, such as INFO, stays in the read buffer until
//     that turn (pipeline.follow). Reads that need a proof of leadership wait in the same way, and
//     those of a pass share it (requestProofs, reads.go). The requests of standalone ports go to
//     the proxy instead, also together (standalone.go).
//  4. Code that may block or take long calls Conn.yieldLoop first: long reads, read-only scripts,
//     a long EXEC, most commands of the frontend, a write to a client that does not read. Another
//     goroutine then becomes the worker, and this one finishes the connection's turn. So the code
//     of a command may block as if the connection had its own goroutine.
//  5. A timer covers code that fails to yield, or that waits long for a lock: if a turn takes
//     longer than turnLimit, another goroutine becomes the worker in the same way (check).
//
// An idle worker waits in the poller, where other goroutines can wake it. A busy worker also polls
// between two passes over the queue, or a client that never stops sending would starve the others.
//
// TLS connections, in-memory connections, and all connections on systems without a poller have
// their own goroutine. Only as many of these run at once as there are processors (resp/processors),
// or thousands of them would delay Raft's heartbeats. Such a connection takes a processor after
// each read. It frees it in yieldLoop, when it sends replies, and at intervals in a long pipeline.
// Connections that have just run many commands queue in a class of their own.

const (
	turnLimit = 10 * time.Millisecond // after a longer turn the worker is replaced
	maxSpare  = 64                    // idle goroutines kept as future workers
	maxDirect = 200                   // commands answered directly in one turn
	maxFirst  = 20                    // from this Conn.direct on, queue as processors.Later
	maxChecks = 10                    // calls of check without a turn before its timer stops
	minSweep  = 50 * time.Millisecond // the minimum interval between sweeps for idle clients
)

// The bits of loopPart.state.
const (
	stateTaken = 1 << iota // the connection is queued, in its turn, or awaits its request
	stateMore              // there is new work: it needs another turn
	stateRest              // read again even after a short read
)

// loop is the event loop of a Server.
type loop struct {
	srv    *Server
	kind   poll.Kind[*Conn]
	opened sync.Once
	closed sync.Once
	poller poll.Poller[*Conn] // nil: there is no loop
	wg     sync.WaitGroup     // the goroutines of the loop

	mu      sync.Mutex // guards what follows
	queue   []*Conn    // taken, and waiting for a turn
	later   []*Conn    // like queue, for connections partway through a long pipeline
	working bool       // the worker will look at both queues before it waits

	worker worker
	ready  []*Conn // connections that the poller reported as readable

	scratches sync.Pool // unused *scratch values

	spare atomic.Int32  // former workers that wait in rest
	works chan struct{} // a send makes a spare goroutine the worker
	ended chan struct{} // closed to end the spare goroutines

	quiet     int         // calls of check since the last turn
	guarded   atomic.Bool // the guard timer is set to call check
	guard     *time.Timer
	othersDue atomic.Bool // see letOthersRun
	idle      *time.Timer // calls sweep
	started   atomic.Bool // the idle timer exists
}

// worker gives connections their turns. The fields before turning belong to the goroutine that is
// currently the worker.
type worker struct {
	loop             *loop
	turns            []*Conn // the connections of the current pass
	next             int     // index into turns
	local, forwarded batch   // the requests of this pass, for the Shard and for the Proxy
	unproved         []*Conn // whose reads need a proof
	urgent           bool    // submit before the next turn, which may propose by itself (hangups.go)
	standIn          *Conn   // the value of turning during a submit; nil: submit makes one

	// turning is the connection that has its turn. The goroutine that swaps it to nil stays the
	// worker, or appoints the next one (handOn).
	turning atomic.Pointer[Conn]
	turned  atomic.Uint64 // turns so far
	checked uint64        // turned at the last check
}

// batch is requests that are submitted together, and who is told their outcomes.
type batch struct {
	requests []*fsm.Request
	answered []func(err error)
}

// emptied returns the batch's memory for another use.
func (b batch) emptied() batch {
	clear(b.requests)
	clear(b.answered)
	return batch{b.requests[:0], b.answered[:0]}
}

// add adds a request that concerns c to those of this pass.
func (w *worker) add(c *Conn, r *fsm.Request, answered func(err error)) {
	b := &w.local
	if c.forwards(r) {
		b = &w.forwarded
	}
	b.requests, b.answered = append(b.requests, r), append(b.answered, answered)
}

// loopPart is what the loop keeps of a connection that it serves.
type loopPart struct {
	socket    poll.Socket     // nil: the connection has a goroutine
	state     atomic.Uint32   // see the constants
	worker    *worker         // set by its first turn; nil before
	left      bool            // there may be complete commands in the read buffer
	hungUp    bool            // the client has closed its side; only the worker uses it
	submitted bool            // its request is pending, and no goroutine waits for it
	outcome   error           // the result of that request
	answered  func(err error) // stores outcome and queues the connection
	unproved  bool            // its reads need a proof, and no goroutine waits for it
	resume    func()          // queues the connection
	scratch   *scratch        // nil while the connection is idle
}

// take sets stateTaken and the bits of why, and reports whether the connection was free.
func (p *loopPart) take(why uint32) bool { return p.state.Or(stateTaken|why)&stateTaken == 0 }

// tryFree frees the connection; false: there is more to do.
func (p *loopPart) tryFree() bool { return p.state.CompareAndSwap(stateTaken, 0) }

func newEventLoop(s *Server, kind poll.Kind[*Conn]) *loop {
	l := &loop{srv: s, kind: kind, works: make(chan struct{}), ended: make(chan struct{})}
	l.worker = worker{loop: l}
	return l
}

// start begins to serve connections, if that is possible.
func (l *loop) start() {
	p, err := l.kind.Open()
	if err != nil {
		l.srv.log.Warn("clients are served by a goroutine each", "error", err)
		return
	}
	l.poller = p
	l.guard = time.AfterFunc(time.Hour, l.check) // worker.begin resets the timer
	l.idle = time.AfterFunc(time.Hour, l.sweep)
	l.started.Store(true) // before the timer fires: sweep checks started
	l.idle.Reset(minSweep)
	l.working = true
	l.wg.Go(l.run)
}

// close ends the loop when all its connections have ended.
func (l *loop) close() {
	if !l.started.Load() {
		return
	}
	l.closed.Do(func() {
		l.idle.Stop()
		l.poller.Close()
		close(l.ended)
		l.wg.Wait()
		l.guard.Stop()
	})
}

// serves reports whether a new connection is for the loop. The first one starts it.
func (l *loop) serves(nc net.Conn) bool {
	if !l.srv.cfg.Load().Network.EventLoop || !l.kind.Serves(nc) {
		return false
	}
	l.opened.Do(l.start)
	return l.poller != nil
}

// join attaches a connection to the loop. No other goroutine may have access to c yet.
func (l *loop) join(c *Conn) {
	s, err := l.poller.Socket(c.nc, c)
	if err != nil {
		return // it is served by a goroutine
	}
	c.loop.socket, c.nc, c.box.nc = s, s, s
	c.loop.state.Store(stateTaken) // until add
	c.loop.resume = func() { l.post(c) }
	c.loop.answered = func(err error) {
		c.loop.outcome = err
		l.post(c)
	}
}

// add begins to serve a connection.
func (l *loop) add(c *Conn) {
	if err := l.poller.Add(c.loop.socket); err != nil {
		l.wg.Go(func() { c.end(err) })
		return
	}
	if !c.loop.tryFree() {
		l.post(c)
	}
}

// notice gives the connection a turn. Any goroutine may call it.
func (l *loop) notice(c *Conn) {
	if c.loop.take(stateMore) {
		l.post(c)
	}
}

// Readable implements poll.Owner.
func (c *Conn) Readable(more bool) (free bool) {
	if more {
		return c.loop.take(stateMore | stateRest)
	}
	return c.loop.take(stateMore)
}

// Wake implements poll.Owner.
func (c *Conn) Wake() { c.wake() }

// post puts a connection that is taken into its queue, and wakes the worker if it waits.
func (l *loop) post(c *Conn) {
	l.mu.Lock()
	if c.loop.left && !c.loop.submitted && !c.loop.unproved {
		l.later = append(l.later, c)
	} else {
		l.queue = append(l.queue, c)
	}
	waits := !l.working
	l.working = true
	l.mu.Unlock()
	if waits {
		l.poller.Wake()
	}
}

// run alternates between being the worker and being a spare, until the poller is closed. Goroutines
// are reused because a new one must first grow its stack, which takes longer than a read.
func (l *loop) run() {
	for l.serve(); l.rest(); {
		l.serve()
	}
}

// rest waits as a spare until this goroutine becomes the worker. It returns false if the goroutine
// should exit.
func (l *loop) rest() bool {
	defer l.spare.Add(-1)
	if l.spare.Add(1) > maxSpare {
		return false
	}
	select {
	case <-l.works:
		return true
	case <-l.ended:
		return false
	}
}

// serve acts as the worker until another goroutine takes over or the poller is closed.
func (l *loop) serve() {
	for open := true; open && l.work(); {
		l.ready, open = l.poller.Wait(l.ready[:0])
		l.mu.Lock()
		l.queue = append(l.queue, l.ready...)
		l.working = true
		l.mu.Unlock()
		clear(l.ready)
	}
}

// work gives turns until there is nothing to do. False: another goroutine is the worker now.
func (l *loop) work() (done bool) {
	for l.worker.work() {
		if !l.refill() {
			return true
		}
	}
	return false
}

// letOthersRun puts the worker behind all runnable goroutines, once after each check. The runtime
// prefers a goroutine that was woken by the running one, as each worker is by the one before. On
// one processor such a chain can keep the answers to Raft's heartbeats unread for most of a second.
func (l *loop) letOthersRun() {
	if l.othersDue.Load() {
		l.othersDue.Store(false)
		runtime.Gosched()
	}
}

// work gives the remaining turns of the pass, and submits the resulting requests. False: another
// goroutine is the worker now.
func (w *worker) work() (works bool) {
	for w.next < len(w.turns) {
		w.loop.letOthersRun()
		if w.urgent && !w.submit() {
			return false
		}
		c := w.turns[w.next]
		w.turns[w.next] = nil
		w.next++
		if !w.turn(c) {
			return false
		}
	}
	w.requestProofs()
	return w.submit()
}

// requestProofs asks for the proofs that the reads of this pass need. They have all arrived, so one
// round covers them.
func (w *worker) requestProofs() {
	for _, c := range w.unproved {
		c.reads.requestProof()
	}
	clear(w.unproved)
	w.unproved = w.unproved[:0]
}

// refill prepares the next pass: the queued and the newly readable connections, then up to the same
// number (at least one) from l.later. If both queues are empty it clears l.working, so that post
// wakes the worker.
func (l *loop) refill() (more bool) {
	w := &l.worker
	l.mu.Lock()
	w.turns, l.queue, w.next = l.queue, w.turns[:0], 0
	long := len(l.later) > 0
	more = long || len(w.turns) > 0
	l.working = more
	l.mu.Unlock()
	if more {
		w.turns = l.poller.Look(w.turns)
	}
	if long {
		l.mu.Lock()
		n := min(len(l.later), max(len(w.turns), 1))
		w.turns = append(w.turns, l.later[:n]...)
		clear(l.later[:n])
		l.later = l.later[n:]
		l.mu.Unlock()
	}
	return more
}

// submit gives the group the requests of this pass. Submit does not wait for the commit, but a
// hanging disk can block it, so it is timed like a turn. False: another goroutine is the worker
// now.
func (w *worker) submit() (works bool) {
	if len(w.local.requests)+len(w.forwarded.requests) == 0 {
		return true
	}
	// A worker that is replaced meanwhile keeps these. If its successor used the same stand-in, the
	// swap below could succeed in the successor's place.
	s, local, forwarded, standIn := w.loop.srv, w.local, w.forwarded, w.standIn
	w.local, w.forwarded, w.standIn, w.urgent = batch{}, batch{}, nil, false
	if standIn == nil {
		standIn = new(Conn)
	}
	w.begin(standIn)
	if len(forwarded.requests) > 0 {
		s.proxy.Submit(forwarded.requests, forwarded.answered)
	}
	if len(local.requests) > 0 {
		s.shard.Submit(s.ctx, local.requests, local.answered)
	}
	if !w.turning.CompareAndSwap(standIn, nil) {
		return false
	}
	w.local, w.forwarded, w.standIn = local.emptied(), forwarded.emptied(), standIn
	return true
}

// begin records the start of c's turn and starts the guard timer if needed.
func (w *worker) begin(c *Conn) {
	w.turned.Add(1)
	w.turning.Store(c)
	if l := w.loop; !l.guarded.Load() && l.guarded.CompareAndSwap(false, true) {
		l.guard.Reset(turnLimit)
	}
}

// turn serves one connection. False: another goroutine is the worker now.
func (w *worker) turn(c *Conn) (works bool) {
	l := w.loop
	c.loop.worker = w
	w.begin(c)
	err := c.guarded(c.turn)
	works = w.turning.CompareAndSwap(c, nil)
	switch {
	case err == nil && c.loop.unproved && works:
		w.unproved = append(w.unproved, c)
	case err == nil && c.loop.unproved:
		c.reads.requestProof()
	case err == nil && c.loop.submitted && works:
		w.add(c, c.pipeline.request, c.loop.answered)
		if c.loop.hungUp {
			w.withdraw(c)
		}
	case err == nil && c.loop.submitted:
		c.submit(c.pipeline.request, c.loop.answered)
	case err == nil && !c.over():
		l.takeBack(c)
		if !c.loop.tryFree() {
			l.post(c)
		}
	case works: // Conn.end may block, so the worker must not run it
		l.wg.Go(func() { c.end(err) })
	default:
		c.end(err)
	}
	return works
}

// yieldLoop is called by the goroutine that serves the connection, before it waits for something or
// does something that may take long. Others are served meanwhile.
func (c *Conn) yieldLoop() {
	if c.loop.worker != nil {
		c.loop.worker.handOn(c)
	}
	c.freeProcessor()
}

// useUpTurn makes the present command the last one of the connection's turn.
func (c *Conn) useUpTurn() { c.direct = maxDirect }

// endsTurn reports whether the connection has run enough commands for one turn; the rest of its
// pipeline waits for the next. A connection with its own goroutine queues for a processor again
// instead, and goes on.
func (c *Conn) endsTurn() bool {
	if c.direct < maxDirect {
		return false
	}
	if c.loop.socket == nil {
		c.direct = maxFirst // queue as processors.Later
		c.freeProcessor()
		c.takeProcessor()
		return false
	}
	c.direct = 0
	c.loop.left = true
	c.loop.state.Or(stateMore)
	return true
}

// heldProcessor is the processor that a connection holds. The zero value means none.
type heldProcessor struct {
	from  *processors.Short // Server.rounds or Server.executing
	token processors.Taken
}

func (p heldProcessor) held() bool { return p.from != nil }

// takeProcessor waits for a processor, if the connection has a goroutine and no processor yet.
func (c *Conn) takeProcessor() {
	if c.loop.socket != nil || c.processor.held() {
		return
	}
	class := processors.First
	if c.direct >= maxFirst {
		class = processors.Later
	}
	if token, ok := c.srv.rounds.Take(c.ctx, class); ok {
		c.processor = heldProcessor{&c.srv.rounds, token}
	}
}

// paceExec limits how many long transactions run at once. EXEC calls it before it prepares a queued
// command, and before it runs one of the frontend. Once in maxDirect calls the connection frees its
// processor and queues for a new one. A short transaction never gets that far.
//
// The processors are those of Server.executing. A queued command may block while it holds one, and
// with Server.rounds that would delay clients that run no transaction.
func (c *Conn) paceExec() {
	c.execSteps++
	if c.execSteps%maxDirect != 0 {
		return
	}
	if isAwaited(c.pipeline.publisher) {
		// Other clients' messages wait for this transaction's, and would overtake them after
		// maxPublishWait. That wait already lets only one such transaction run at a time.
		return
	}
	c.freeProcessor()
	// Not c.ctx: after a CLIENT KILL, all killed transactions would leave the queue at once.
	if token, ok := c.srv.executing.Take(c.srv.ctx, processors.First); ok {
		c.processor = heldProcessor{&c.srv.executing, token}
	}
}

// freeProcessor is called before the connection waits for anything.
func (c *Conn) freeProcessor() {
	if c.processor.held() {
		c.processor.from.Free(c.processor.token)
		c.processor = heldProcessor{}
	}
}

// handOn makes another goroutine the worker, if it is still the turn of c.
func (w *worker) handOn(c *Conn) {
	if !w.turning.CompareAndSwap(c, nil) {
		return
	}
	select {
	case w.loop.works <- struct{}{}:
	default:
		w.loop.wg.Go(w.loop.run)
	}
}

// check makes another goroutine the worker if the same turn has been running since the last check.
// Its timer keeps running for a while when the loop is idle, since restarting it wakes a thread.
func (l *loop) check() {
	w := &l.worker
	c, turned := w.turning.Load(), w.turned.Load()
	l.othersDue.Store(true)
	l.quiet++
	if turned != w.checked {
		l.quiet = 0
	} else if c != nil {
		w.handOn(c)
		l.quiet = 0
	}
	w.checked = turned
	if l.quiet > maxChecks {
		l.quiet = 0
		l.guarded.Store(false)
		if w.turning.Load() == nil || !l.guarded.CompareAndSwap(false, true) {
			return
		}
	}
	l.guard.Reset(turnLimit)
}

// sweep queues the connections that have exceeded the idle time-out. Their turn closes them.
func (l *loop) sweep() {
	limit := l.srv.cfg.Load().Network.IdleTimeout
	if limit == 0 || !l.started.Load() || l.srv.clients.closing.Load() {
		return
	}
	pause := limit
	for _, c := range l.srv.allClients() {
		if c.loop.socket == nil || c.shared.has(flagBlocked|flagMonitor|flagPubSub) {
			continue
		}
		left := limit - c.shared.idle()
		if left <= 0 {
			l.notice(c)
			continue
		}
		pause = min(pause, left)
	}
	l.idle.Reset(max(pause, minSweep))
}

// turn sends the replies that the group has given, or reads what the client has sent and runs it.
func (c *Conn) turn() error {
	c.srv.loop.lend(c)
	if c.loop.unproved {
		return c.runAll()
	}
	if c.loop.submitted {
		c.loop.submitted = false
		c.pipeline.conclude(c.srv.shard.Outcome(c.loop.outcome))
		if c.pipeline.follows {
			return c.runAll()
		}
		return c.flush()
	}
	if c.over() {
		return nil
	}
	if c.loop.left {
		c.loop.left = false
		return c.round()
	}
	hasWork, err := c.look()
	if err != nil || !hasWork {
		return err
	}
	return c.round()
}

// hasTurn reports whether the connection still has its turn, so that the worker can take its
// request.
func (c *Conn) hasTurn() bool {
	w := c.loop.worker
	return w != nil && w.turning.Load() == c
}

// look reads once, and reports whether there is anything to do. It enforces the same limits as
// fill.
func (c *Conn) look() (hasWork bool, err error) {
	why := c.loop.state.And(^uint32(stateMore | stateRest))
	cfg := c.srv.cfg.Load()
	if int64(c.in.waiting()) > cfg.Clients.QueryLimit {
		c.srv.stats.QueryClosed.Add(1)
		return false, errQueryLimit
	}
	notified := c.notified.Load()
	if !notified && c.blocking.throttled() {
		c.yieldLoop()
		if notified, err = c.awaitNotice(); notified || err != nil {
			c.loop.state.Or(why | stateMore) // the socket has not been read yet
			return true, err
		}
	}
	err = c.receive()
	switch {
	case errors.Is(err, poll.ErrNotReady):
		idle := cfg.Network.IdleTimeout
		if idle > 0 && !notified && !c.listens() && c.shared.idle() >= idle {
			return false, errIdle
		}
		return notified, nil
	case err != nil && notified: // the next read returns the error again
		c.loop.state.Or(why | stateMore)
		return true, nil
	case err != nil:
		return false, err
	}
	if why&stateRest != 0 || c.in.full() {
		c.loop.state.Or(why | stateMore)
	}
	c.shared.touch()
	return true, nil
}

// maxLentBytes is the largest read buffer that returns to the pool. A larger one stays with its
// connection for a while, since the next request may be as large: see shrinkWhenIdle.
const maxLentBytes = 512 << 10

// scratch is the memory that a connection of the loop needs while it has something to do. An idle
// one has none, so that thousands of them cost little.
type scratch struct {
	in     []byte
	parser *resp.Parser
	out    []byte
	req    *fsm.Request
	reads  []peeked
}

// lend gives a connection its scratch memory, if it has none.
func (l *loop) lend(c *Conn) {
	if c.loop.scratch != nil {
		return
	}
	d, _ := l.scratches.Get().(*scratch)
	if d == nil {
		d = &scratch{parser: &resp.Parser{}, req: &fsm.Request{}}
	}
	c.loop.scratch = d
	c.in.buf, c.in.parser, c.pipeline.request, c.reads.peeked = d.in, d.parser, d.req, d.reads
	c.out.Detach(d.out)
}

// takeBack returns a connection's scratch memory to the pool, unless input or output is pending.
func (l *loop) takeBack(c *Conn) {
	if c.loop.scratch == nil {
		return
	}
	c.shrinkWhenIdle()
	if c.in.waiting() > 0 || len(c.in.buf) > maxLentBytes || c.out.Len() > 0 {
		return
	}
	d := c.loop.scratch
	c.loop.scratch = nil
	d.in, d.parser, d.req, d.reads = c.in.buf, c.in.parser, c.pipeline.request, c.reads.peeked
	d.out = c.out.Detach(nil)
	c.in.buf, c.in.start, c.in.end = nil, 0, 0
	c.in.parser, c.pipeline.request, c.reads.peeked = nil, nil, nil
	// An idle connection is counted as minReadBufferBytes, roughly its own size.
	if more := minReadBufferBytes - c.readBuffer; more != 0 {
		c.addMemory(int64(more))
		c.readBuffer = minReadBufferBytes
	}
	l.scratches.Put(d)
}
