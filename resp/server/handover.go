package server

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How a command waits out a failover or a slot's hand-over.
//
// While a group changes its master, for some milliseconds no node serves its slots: the old master
// takes no writes any more, and the new one is not elected or not ready yet. Client libraries retry
// a refused command three or four times, and may use up all attempts in that gap. So the command
// waits for the master (awaitMaster), as in Redis, whose master holds its clients during a
// failover. It certainly has not run; after the wait it runs here or is redirected (routing.go).
//
// The same holds while a slot is handed over to or from this node's group (awaitSlot). And a
// command that names an unknown user or function waits briefly for a newer map (newMapWait).

const (
	masterLimit   = time.Second      // the longest wait; below client libraries' time-outs
	masterBackoff = 10 * time.Second // how long a connection skips waiting after a time-out
	masterPoll    = 2 * time.Millisecond
)

// sharedWait lets connections wait for the same thing, such as a master: one of them polls, and
// wakes the others.
type sharedWait struct {
	mu   sync.Mutex
	over chan struct{} // closed when the polling connection finishes; nil: none is polling
}

// await returns when known reports true, or ctx ends.
func (m *sharedWait) await(ctx context.Context, known func() bool) bool {
	for !known() {
		m.mu.Lock()
		over := m.over
		if over != nil {
			m.mu.Unlock()
			select {
			case <-over:
				continue
			case <-ctx.Done():
				return false
			}
		}
		over = make(chan struct{})
		m.over = over
		m.mu.Unlock()
		for !known() && sleep(ctx, masterPoll) {
		}
		m.mu.Lock()
		m.over = nil
		m.mu.Unlock()
		close(over)
		if ctx.Err() != nil {
			return false
		}
	}
	return true
}

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// masterKnown reports whether this node serves its group's slots, or knows who does.
func (s *Server) masterKnown() bool {
	leader := s.shard.Leader()
	return s.shard.Leading() || leader != "" && leader != s.topology.Self()
}

// handoverWait lets one connection's commands wait for a master or a slot.
type handoverWait struct {
	c        *Conn
	timedOut time.Time // when a wait last timed out
}

// awaitMaster waits until the master of this node's group is known, and reports whether it is.
func (h *handoverWait) awaitMaster() bool {
	s := h.c.srv
	if s.masterKnown() {
		return true
	}
	if h.gaveUp() {
		return false
	}
	h.c.yieldLoop()
	ctx, cancel := context.WithTimeout(h.c.ctx, masterLimit)
	defer cancel()
	if s.masters.await(ctx, s.masterKnown) {
		return true
	}
	h.timedOut = time.Now()
	return false
}

// gaveUp reports whether a wait of this connection has timed out lately. Then further commands are
// refused at once, or a pipeline would take a second for each of them.
func (h *handoverWait) gaveUp() bool { return time.Since(h.timedOut) < masterBackoff }

// awaitRoute reports whether a command that routing refused with text should be routed once more:
// its slot is this node's group's, which had no master and has one now, or it has gone to another
// group meanwhile.
func (h *handoverWait) awaitRoute(slot uint16, text string) bool {
	if text != resp.ErrTryAgain && text != resp.ErrClusterDown {
		return false
	}
	v := h.c.srv.routes()
	return v.moving.has(slot) && h.awaitSlot(slot) || v.owned.has(slot) && h.awaitMaster()
}

// inHandover reports whether a slot is being handed over from or to this node's group, or the group
// was given it and does not serve it yet.
func (s *Server) inHandover(slot uint16) bool {
	v := s.routes()
	return v.moving.has(slot) || v.owned.has(slot) && !s.shard.Opened(slot)
}

// awaitSlot waits until a slot's hand-over has ended, and reports whether it has.
func (h *handoverWait) awaitSlot(slot uint16) bool {
	for began := time.Now(); h.c.srv.inHandover(slot); {
		h.c.yieldLoop()
		if h.gaveUp() || !sleep(h.c.ctx, masterPoll) {
			return false
		}
		if time.Since(began) >= masterLimit {
			h.timedOut = time.Now()
			return false
		}
	}
	return true
}

// awaitHandover is awaitSlot, but reports false if there is no slot or it is not in a hand-over.
func (h *handoverWait) awaitHandover(slot int32) bool {
	return slot >= 0 && h.c.srv.inHandover(uint16(slot)) && h.awaitSlot(uint16(slot))
}

// awaitOwner waits until the map names the new owner of a slot that has left this group, and
// returns the redirection, or the error of afterMove if the slots now have different owners. A
// group releases a slot before the map names the next owner.
func (h *handoverWait) awaitOwner(slots []uint16) (text string) {
	c := h.c
	for began := time.Now(); ; {
		m := c.srv.routes().m
		apart := slices.ContainsFunc(slots, func(s uint16) bool {
			return m.Owner(s) != m.Owner(slots[0])
		})
		where, text := c.srv.route(routeQuery{
			asker: c.asker(), slot: slots[0], write: true, cross: apart,
		})
		if where == elsewhere && text != resp.ErrTryAgain {
			return c.srv.afterMove(text)
		}
		c.yieldLoop()
		if time.Since(began) >= masterLimit || !sleep(c.ctx, masterPoll) {
			return resp.ErrTryAgain
		}
	}
}

// awaitKeys waits until the group has no slot in a hand-over and has deleted the keys of its former
// slots. Otherwise DBSIZE, KEYS and SCAN would show keys that the new master shows too, or that
// neither does.
func (h *handoverWait) awaitKeys() {
	srv := h.c.srv
	if srv.routes().settled.Load() || h.gaveUp() {
		return
	}
	h.c.yieldLoop() // settled takes the locks of slots
	ctx, cancel := context.WithTimeout(h.c.ctx, masterLimit)
	defer cancel()
	if !srv.settling.await(ctx, srv.settled) {
		h.timedOut = time.Now()
	}
}

// movesLimit is how long a flush, a backup or a shutdown waits for slots that redis-cli has sent.
const movesLimit = 5 * time.Second

// AwaitMoves waits for the slots that redis-cli has sent from or to this node's group.
func (s *Server) AwaitMoves(ctx context.Context) error {
	return s.cluster.AwaitMoves(ctx, movesLimit)
}

// beforeBackup waits until the keys are where redis-cli has said. If that takes too long the backup
// is made all the same, as during any other migration.
func (h *handoverWait) beforeBackup() {
	_ = h.c.srv.AwaitMoves(h.c.Context())
	h.awaitKeys()
}

// repeat retries run while it fails with ErrNotRun and this node leads, for up to masterLimit: a
// master that hands over refuses everything until it is a replica. err is the first attempt's
// error.
func (h *handoverWait) repeat(err error, run func() error) error {
	h.c.yieldLoop()
	for began := time.Now(); errors.Is(err, ErrNotRun) && !h.gaveUp(); err = run() {
		if time.Since(began) >= masterLimit {
			h.timedOut = time.Now()
			return err
		}
		if !sleep(h.c.ctx, masterPoll) || !h.awaitMaster() || !h.c.srv.shard.Leading() {
			return err
		}
	}
	return err
}

// settled reports whether this node's group has the keys of its slots, and no others. Once that is
// so it stays so until the map changes.
func (s *Server) settled() bool {
	v := s.routes()
	if v.settled.Load() {
		return true
	}
	for slot := range uint16(slotmap.SlotCount) {
		if v.moving.has(slot) || v.owned.has(slot) && !s.shard.Opened(slot) ||
			!v.owned.has(slot) && !s.shard.Empty(slot) {
			return false
		}
	}
	v.settled.Store(true)
	return true
}

// refusedOp is an op that was refused during its slot's hand-over, and is retried afterwards.
type refusedOp struct {
	from, to int // the offsets of the error reply in the output
	slot     uint16
	op       fsm.Op
	waiting  *fsm.Waiting // of a command that may wait for a key, nil for others
	final    bool         // it is only redirected: see noteScriptedRefusals and dropWatch
}

// answerRefused waits for the end of the hand-over, then runs the op here or redirects the client.
func (p *pipeline) answerRefused(r *refusedOp) {
	c := p.c
	c.endPublishing()
	text := resp.ErrTryAgain
	if c.handover.awaitSlot(r.slot) {
		text = c.srv.redirect(&r.op, c.asker())
	}
	switch {
	case text != resp.ErrTryAgain || r.final:
		c.out.Error(text)
	case r.op.IsWrite():
		p.runRefused(r)
	default:
		c.reads.runOrFail(&r.op)
	}
}

// runRefused retries a refused write as a request of its own.
func (p *pipeline) runRefused(r *refusedOp) {
	c := p.c
	w := c.newWriter()
	request := &fsm.Request{
		Ops: []fsm.Op{r.op}, W: w, Client: c.id, Waiting: r.waiting,
		Refuse: func(w *resp.Writer, op *fsm.Op) {
			w.Error(c.srv.redirect(op, c.asker()))
		},
	}
	err := p.propose(request)
	switch {
	case err == nil:
		c.publishAll(request)
		r.op.MovePlaces(c.out.Len())
		c.out.Append(w)
		p.insert(places(r.op.Queue))
		c.endPublishing()
	case errors.Is(err, ErrNotRun):
		c.out.Error(c.srv.redirect(&r.op, c.asker()))
	case errors.Is(err, ErrBusy):
		c.out.Error(c.srv.busyText())
	case errors.Is(err, ErrNoSpace):
		c.out.Error(resp.ErrDiskFull)
	default:
		c.srv.stats.Unknown.Add(1)
		c.out.Error(resp.ErrIndeterminate)
		c.in.abandon() // Do may still look at the arguments
		if r.waiting != nil {
			p.abandon() // blocking.run then sees that the outcome is unknown
		}
	}
}

// prepareScripted waits for hand-overs of the slots of a request with a script. The replies
// to such a request are written before its entry is made, possibly after the connection has
// abandoned it, so Refuse must not touch the connection.
func (p *pipeline) prepareScripted() {
	r := p.request
	for i := range r.Ops {
		p.c.handover.awaitHandover(slotOfOp(&r.Ops[i]))
	}
	r.Dismissed = p.c.dismissed
	s, by := p.c.srv, p.c.asker()
	r.Refuse = func(w *resp.Writer, op *fsm.Op) { w.Error(s.redirect(op, by)) }
}

// noteScriptedRefusals lets the refused ops of an answered request with a script wait for their
// slots' next owners. They are not retried here: a script behind them may have touched any key.
func (p *pipeline) noteScriptedRefusals() {
	for _, r := range p.request.Refusals() {
		if slot := slotOfOp(r.Op); slot >= 0 {
			p.refused = append(p.refused,
				refusedOp{from: r.From, to: r.To, slot: uint16(slot), op: *r.Op, final: true})
		}
	}
}

// newMapWait is how long FCALL and AUTH wait for a newer map if the local one lacks the function or
// user, which another node may just have created. Followers learn of a change within a heartbeat.
const newMapWait = 500 * time.Millisecond

// mapDeadline returns the deadline for waits for a newer map, shared by all commands read so far.
// By then this node has learned of changes made before they were sent. With a deadline for each
// command, a transaction could run hours after its user's permissions were checked.
func (c *Conn) mapDeadline() time.Time {
	if c.mapDue.IsZero() {
		c.mapDue = time.Now().Add(newMapWait)
	}
	return c.mapDue
}

// awaitNewerMap waits until newer is closed, at most until mapDeadline, and reports whether it was.
func (c *Conn) awaitNewerMap(newer <-chan struct{}) bool {
	ctx, cancel := context.WithDeadline(c.ctx, c.mapDeadline())
	defer cancel()
	if ctx.Err() != nil {
		return false
	}
	c.yieldLoop()
	return closesWithin(ctx, newer)
}

// closesWithin waits until a channel is closed or ctx ends, and reports whether it was closed.
func closesWithin(ctx context.Context, c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}
