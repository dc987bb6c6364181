package server

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/resp/server/measure"
)

// Limits of one request to the group.
const (
	maxRequestOps   = 4096
	maxRequestLong  = 256       // ops that are not quick; they delay all clients of the entry
	maxRequestBytes = 512 << 10 // of arguments; a single command may be larger
	maxWriteBytes   = 60 << 20  // of a command or transaction; the log takes no entry much longer
	maxKeptOps      = 1024      // a larger slice of ops is not reused
)

const errWriteTooLarge = "ERR command is too large: a write must fit into one entry of the log, " +
	"which takes 60 MiB"

// pipeline gathers the writes that a client has sent and the commands that follow them, so that all
// of it becomes one request to the group and is answered in order.
//
// Commands are added while they are read (add, answer). The request is run when the client has sent
// no more, when it is full, or when a command needs what the ones before it do: begin prepares it,
// propose gives it to the group and waits, conclude answers it. The event loop does not call
// propose, but submits the requests of many connections at once (loop.go). On a standalone port
// reads are gathered too, and the request goes to the proxy (standalone.go).
//
// A command that may wait for a key begins a new request, which later commands may join
// (joined.go). A WATCH stays in the request if its EXEC comes in time (watch.go).
//
// Commands of the frontend that stand between those of the state machine, be it in the pipeline or
// in a transaction, run when the request is answered: the state machine has noted where each of
// their replies belongs, and insert puts them there.
type pipeline struct {
	c       *Conn
	request *fsm.Request
	bytes   int  // size of the request's arguments
	long    int  // number of its ops that are not quick
	clears  bool // one of its ops covers all slots, as FLUSHALL does
	refuse  func(w *resp.Writer, op *fsm.Op)
	own     []*fsm.Place // of the frontend's commands, in order
	joined  joined       // see joined.go
	watch   heldWatch    // see watch.go

	acknowledged *acknowledgements // the latest among own

	// Set by begin for conclude.
	before []byte    // the output before the request
	errors int       // the writer's error count before the request
	since  time.Time // the start time; zero if the latency monitor is off

	refused []refusedOp // retried or redirected after their slots' hand-overs

	// then is called after the request is answered; known is false if its outcome is unknown. See
	// blocking.run.
	then func(known bool)

	proposes bool          // the request is with the group, which may use this goroutine
	follows  bool          // the next command is run when the request is answered
	writing  atomic.Uint32 // see dismiss
	wrote    atomic.Bool   // there has been a request; see owesReplies

	publisher *fsm.Publisher // from publishAll until endPublishing
}

func (p *pipeline) init(c *Conn) {
	p.c = c
	p.request = &fsm.Request{}
	p.refuse = p.noteRefused
}

func (p *pipeline) empty() bool { return len(p.request.Ops) == 0 }

// forwards reports whether the request, which is not empty, is for the proxy.
func (p *pipeline) forwards() bool { return p.request.Ops[0].Forwarded }

// recycle resets the request for reuse.
func (p *pipeline) recycle() {
	p.request.Reset()
	if cap(p.request.Ops) > maxKeptOps {
		p.request.Ops = nil
	}
	p.forgetOps()
}

func (p *pipeline) forgetOps() {
	p.bytes, p.long, p.clears = 0, 0, false
	p.own, p.refused, p.acknowledged = nil, nil, nil
	p.joined.starts, p.watch = p.joined.starts[:0], heldWatch{}
}

// abandon allocates a new request, because the group may still use the old one.
func (p *pipeline) abandon() {
	p.request = &fsm.Request{}
	p.forgetOps()
}

// add appends an op to the request, and commits the request if it is full.
func (p *pipeline) add(op fsm.Op, bytes int) {
	if r := p.c.srv.reserved.Load(); r != nil {
		r.await(p.c, op)
	}
	p.request.Ops = append(p.request.Ops, op)
	p.bytes += bytes
	if op.Spec != nil && !op.Spec.Quick() {
		p.long++
	}
	p.clears = p.clears || forAllSlots(op) || slices.ContainsFunc(op.Queue, forAllSlots)
	if len(p.request.Ops) >= maxRequestOps || p.bytes >= maxRequestBytes || p.long >= maxRequestLong {
		p.commit()
	}
}

func forAllSlots(op fsm.Op) bool {
	return op.Spec != nil && op.Spec.Flags.Has(command.AllSlots)
}

// answer writes a reply that needs nothing of the state machine, in its place: at once, or when the
// writes that wait before it are answered. f must touch nothing but w.
func (p *pipeline) answer(f func(w *resp.Writer)) {
	if p.empty() {
		f(p.c.out)
		return
	}
	p.addPlace(&fsm.Place{Reply: f})
}

func (p *pipeline) addPlace(place *fsm.Place) {
	p.own = append(p.own, place)
	p.add(fsm.Op{Slot: fsm.NoSlot, Place: place}, 0)
}

// acknowledgements are encoded replies that stand next to each other, and share a Place.
type acknowledgements struct {
	fsm.Place
	text []byte
	room [64]byte // the first memory of text
}

// acknowledge is answer for a reply that is encoded already, such as QUEUED.
func (p *pipeline) acknowledge(reply string) {
	ops, a := p.request.Ops, p.acknowledged
	switch {
	case len(ops) == 0:
		p.c.out.Raw([]byte(reply))
	case a != nil && ops[len(ops)-1].Place == &a.Place:
		a.text = append(a.text, reply...)
	default:
		a := &acknowledgements{}
		a.text, a.Reply = append(a.room[:0], reply...), func(w *resp.Writer) { w.Raw(a.text) }
		p.acknowledged = a
		p.addPlace(&a.Place)
	}
}

// commit runs the request and answers all of it.
func (p *pipeline) commit() {
	if p.begin() {
		p.conclude(p.propose(p.request))
	}
}

// begin prepares the request for the group; false: there is nothing to run.
func (p *pipeline) begin() bool {
	c := p.c
	c.reads.prove()
	if p.empty() {
		return false
	}
	c.dismissIfRevoked(p.request.Ops...)
	if c.out.Overflowed() || !p.writing.CompareAndSwap(writesNothing, writesNow) && c.dismissed() {
		c.closing = true
		c.out.SetMute(true) // the client would match later replies to the dropped commands
		for i := range p.request.Ops {
			c.unwatch(p.request.Ops[i].Watch)
		}
		p.recycle()
		return false
	}
	p.splitAtWatch()
	if !p.wrote.Load() {
		p.wrote.Store(true)
	}
	c.srv.hangups.withdraw(c)
	c.srv.stats.Requests.Add(1)
	p.before, p.errors, p.since = c.out.Bytes(), c.out.Errors(), time.Time{}
	if c.srv.cfg.Load().Process.LatencyThreshold > 0 {
		p.since = time.Now()
	}
	p.request.W, p.request.Client, p.request.Refuse = c.out, c.id, p.refuse
	if p.forwards() {
		c.prepareForwarded(p.request)
		c.written.addPipeline(c.srv.topology.Map(), p.request.Ops)
	} else if p.request.Evaluates() {
		p.prepareScripted()
	}
	return true
}

// conclude answers the request once the group has returned it. A request that certainly did not run
// is retried first, for a limited time (handoverWait.repeat).
func (p *pipeline) conclude(err error) {
	c, before := p.c, p.before
	p.before = nil
	if errors.Is(err, ErrNotRun) {
		err = c.handover.repeat(err, func() error {
			c.out.Truncate(len(before))
			p.request.Requeue()
			if c.dismissIfRevoked(p.request.Ops...) {
				return ErrDismissed
			}
			return p.propose(p.request)
		})
	}
	threshold := c.srv.cfg.Load().Process.LatencyThreshold
	if threshold > 0 && !p.since.IsZero() {
		if took := time.Since(p.since); took >= threshold {
			c.srv.history.Latency.Add(measure.EventCommit, took)
		}
	}
	if err == nil {
		if p.mayWait() {
			p.takeBackSkipped()
		}
		p.noteReplies(len(before), p.errors)
	}
	request, watch := p.request, p.watch
	p.answerAll(before, err)
	watch.run(c)
	if then := p.then; then != nil {
		p.then = nil
		then(p.request == request)
	}
	if c.dismissed() {
		c.closing = true
	}
}

// propose hands a request to the group and waits. The group may build an entry for many clients on
// this goroutine, so Conn.guarded must not recover from a panic here.
func (p *pipeline) propose(r *fsm.Request) error {
	c := p.c
	c.yieldLoop()
	p.proposes = true
	err := c.do(r)
	p.proposes = false
	return err
}

// follow puts the current command back into the read buffer until the request is answered.
func (p *pipeline) follow() {
	p.c.in.unread()
	p.follows = true
	p.c.srv.stats.Commands.Add(-1)
}

// Values of pipeline.writing.
const (
	writesNothing = iota
	writesNow     // a request is under way or waits for a key, or its replies have not been sent
	writesNoMore  // the connection was dismissed, or cut by Server.Close
)

// dismiss closes the connection on demand, as for CLIENT KILL. Writes that are under way, or have
// run, are answered first: a client that only loses its connection may send them again. All other
// waits of its commands end.
func (c *Conn) dismiss() {
	if c.pipeline.writing.Swap(writesNoMore) == writesNothing && !c.owesReplies() {
		c.kill()
	} else {
		c.cancel()
		c.notify() // a connection that waits for a key withdraws its waiter, then closes
	}
}

func (c *Conn) dismissed() bool { return c.pipeline.writing.Load() == writesNoMore }

// answerAll writes the replies that the group has not written, according to the request's outcome
// err. before is the output that preceded the request.
func (p *pipeline) answerAll(before []byte, err error) {
	c, s := p.c, p.c.srv
	switch {
	case err == nil:
		p.noteScriptedRefusals()
		own, refused := p.own, p.refused
		c.publishAll(p.request)
		p.recycle()
		p.insert(own, refused...)
		c.endPublishing()
	case errors.Is(err, ErrNotRun):
		p.answerNotRun(len(before), func(op *fsm.Op) { c.out.Error(s.redirect(op, c.asker())) })
	case errors.Is(err, ErrDismissed):
		p.answerNotRun(len(before), func(*fsm.Op) { c.out.Error(errKilled) })
	case errors.Is(err, ErrBusy):
		p.answerNotRun(len(before), func(*fsm.Op) { c.out.Error(s.busyText()) })
	case errors.Is(err, ErrNoSpace):
		p.answerNotRun(len(before), p.answerNoSpace)
	default:
		s.stats.Unknown.Add(1)
		p.answerUnknown(before)
	}
}

// answerNotRun answers a request of which certainly nothing ran. from is where its replies begin,
// and answer writes the reply to an op of the state machine.
func (p *pipeline) answerNotRun(from int, answer func(op *fsm.Op)) {
	c := p.c
	c.srv.stats.NotRun.Add(1)
	c.out.Truncate(from)
	for i := range p.request.Ops {
		if op := &p.request.Ops[i]; op.Place != nil {
			op.Place.Reply(c.out)
		} else {
			answer(op)
		}
	}
	p.recycle()
}

// answerNoSpace refuses a write for which the disk has no room. Reads in the request still run.
func (p *pipeline) answerNoSpace(op *fsm.Op) {
	if op.IsWrite() {
		p.c.out.Error(resp.ErrDiskFull)
		return
	}
	p.c.reads.runOrFail(op)
}

// answerUnknown answers a request whose outcome is unknown. The group may still use the request,
// the writer and the read buffer, so all three are replaced. before is the output that preceded the
// request.
func (p *pipeline) answerUnknown(before []byte) {
	c := p.c
	w := c.newWriter()
	w.Raw(before)
	for i := range p.request.Ops {
		if place := p.request.Ops[i].Place; place != nil {
			place.Reply(w)
		} else {
			w.Error(resp.ErrIndeterminate)
		}
	}
	c.out = w
	p.abandon()
	c.in.abandon()
}

// noteRefused answers an op that the gate of its slot did not let through. It is called while the
// request is applied, and w is c.out.
func (p *pipeline) noteRefused(w *resp.Writer, op *fsm.Op) {
	from, text := w.Len(), p.c.srv.redirect(op, p.c.asker())
	w.Error(text)
	slot := slotOfOp(op)
	if slot < 0 || text != resp.ErrTryAgain || !p.mayRunLater(op) {
		return
	}
	again := refusedOp{from: from, to: w.Len(), slot: uint16(slot), op: *op}
	again.final = p.watch.dropped && op.Queue != nil
	if op.Waits {
		again.waiting = p.request.Waiting
	}
	p.refused = append(p.refused, again)
}

// mayRunLater reports whether a refused op may be retried after the rest of its request has run.
// Unless the op is the last, this could reorder accesses to a key in two cases: the op spans
// several slots, or some op of the request covers all slots.
func (p *pipeline) mayRunLater(op *fsm.Op) bool {
	last := op == &p.request.Ops[len(p.request.Ops)-1]
	return last || op.Slot != fsm.ManySlots && !p.clears
}

// piece is a part of the replies that is written when the request is answered.
type piece struct {
	from, to int
	place    *fsm.Place // nil: it is refused
	refused  *refusedOp
}

// insert runs commands of the frontend and puts their replies where they belong. It also retries
// the refused ops, and replaces their error replies with the results.
func (p *pipeline) insert(own []*fsm.Place, refused ...refusedOp) {
	c := p.c
	if len(own)+len(refused) == 0 {
		return
	}
	if c.out.Overflowed() { // the client gets no reply, but its transactions have been committed
		for _, place := range own {
			if place.At != fsm.NoPlace {
				place.Reply(c.out)
			}
		}
		return
	}
	pieces := make([]piece, 0, len(own)+len(refused))
	for _, place := range own {
		if place.At != fsm.NoPlace {
			pieces = append(pieces, piece{place.At, place.At, place, nil})
		}
	}
	for i := range refused {
		op := &refused[i]
		pieces = append(pieces, piece{op.from, op.to, nil, op})
	}
	slices.SortStableFunc(pieces, func(a, b piece) int {
		return cmp.Or(cmp.Compare(a.from, b.from), cmp.Compare(a.to, b.to))
	})
	p.rewrite(len(pieces),
		func(i int) (from, to int) { return pieces[i].from, pieces[i].to },
		func(i int) { p.write(&pieces[i]) })
}

func (p *pipeline) write(part *piece) {
	if part.place != nil {
		part.place.Reply(p.c.out)
	} else {
		p.answerRefused(part.refused)
	}
}

// rewrite replaces n ranges of the unsent replies. piece returns the offsets of the i-th range, and
// write appends its replacement; write may call rewrite on what it has appended.
func (p *pipeline) rewrite(n int, piece func(i int) (from, to int), write func(i int)) {
	c := p.c
	if n == 0 || c.out.Overflowed() {
		return
	}
	first, _ := piece(0)
	rest, at := long.Append(nil, c.out.Bytes()[first:]), first
	c.out.Truncate(first)
	for i := range n {
		from, to := piece(i)
		c.out.Raw(rest[at-first : from-first])
		at = to
		write(i)
	}
	c.out.Raw(rest[at-first:])
}
