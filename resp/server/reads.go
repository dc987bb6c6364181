package server

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// Reads share their proof of leadership. Each is answered from the state at hand. Before any of the
// answers leaves, or anything else of this connection takes effect, one proof covers them all: the
// node still leads in the same term, and no other had been elected when they arrived. If there is
// none, they are read again one by one, in their order, each with a proof of its own.
//
// A proof takes a round of messages, unless the node reads by lease. It holds for all the input
// that had been received when the round began, so a pipeline waits once, however long it is. As a
// rule no goroutine waits: the event loop requests one round for all connections of a pass, and
// gives them another turn when it is over (loop.go). Only a command in the midst of a pipeline that
// needs the reads before it to be final makes its goroutine wait (prove).

// Peeker is the part of a Shard that can read first and prove later.
type Peeker interface {
	// Peek answers a quick read from the present state into w, by a clock that said now (ms since
	// 1970). The answer must not leave this node unless the proof holds for the term. A nil proof:
	// nothing was written, and Read has to be used.
	Peek(op *fsm.Op, w *resp.Writer, now int64) (p Proof, term uint64)
	// PeekReplica answers a quick read into w as a replica that need not ask its master, or has done
	// so. False: nothing was written, and Read has to be used.
	PeekReplica(op *fsm.Op, w *resp.Writer, readIndex ReadIndex) bool
	// Prefetch tells of keys that will probably be read next. It never waits.
	Prefetch(database uint32, keys [][]byte)
}

// Proof reports whether this node still leads, for reads that have run already.
type Proof interface {
	// Ticket returns a number that stands for the reads that have arrived by now, and the member
	// for which it is valid (as in ReadIndex).
	Ticket() (ticket, member uint64)
	// Proved reports whether what the reads of a ticket have seen in a term may be sent. It never
	// waits.
	Proved(term, ticket uint64) bool
	// RequestProof calls then once, from any goroutine: as a rule when Proved has become true, and
	// otherwise within a second. then must not block.
	RequestProof(term, ticket uint64, then func())
	// AwaitProof waits until Proved is true, and reports whether it is.
	AwaitProof(ctx context.Context, term, ticket uint64) bool
}

// maxPeeked is how many reads wait for one proof.
const maxPeeked = 256

// minPrefetched is how many keys make it worth while to fetch them together.
const minPrefetched = 3

// reads are the direct reads of a connection, and those of them that wait for a proof.
type reads struct {
	c   *Conn
	one fsm.Op // the current read

	proof  Proof
	term   uint64
	now    int64 // the time of the first peeked read in ms, used for all of them
	peeked []peeked

	// These cover the input received so far.
	ticket, member uint64 // see Proof.Ticket; member is 0 if there is no ticket
	readIndex      ReadIndex

	ahead      [][]byte // scratch memory of prefetch
	prefetched int      // upcoming reads that prefetch has already covered
}

// peeked is a read and where its answer stands in the output.
type peeked struct {
	op       fsm.Op
	from, to int
}

// run answers r.one directly.
func (r *reads) run(replica bool) {
	c := r.c
	r.prepare()
	mark, errorsBefore := c.out.Len(), c.out.Errors()
	if c.dismissed() || replica && !r.glance() || !replica && !r.peek() {
		r.prove()
		mark = c.out.Len()
		if text := r.runProved(&r.one, replica); text != "" {
			c.fail(text)
			return
		}
	}
	if c.call.demoted {
		refuseScriptWrites(c.out, mark)
	}
	switch {
	case c.failedSince(mark):
		c.call.failed = true
		if !r.one.ErrorCounted() {
			c.countFailure(mark)
		}
	case r.one.Queue != nil && c.out.Errors() != errorsBefore && !c.out.Overflowed():
		c.countErrors([]fsm.Op{r.one}, c.out.Bytes()[mark:])
	}
}

// runQuick answers r.one, which is no transaction, if that takes only a peek. It reports whether it
// did.
func (r *reads) runQuick() (answered bool) {
	c := r.c
	r.prepare()
	mark := c.out.Len()
	if c.dismissed() || !r.peek() {
		return false
	}
	c.countFailure(mark)
	return true
}

// prepare is called before r.one is answered.
func (r *reads) prepare() {
	r.prefetch()
	if c := r.c; c.session.known != c.srv.users() { // it may have waited for earlier writes
		c.dismissIfRevoked(r.one)
	}
}

// prefetch tells the shard of the keys of this read and of the next requests in the read buffer,
// which are mostly reads too. It is a guess: one that is wrong costs only time.
func (r *reads) prefetch() {
	c := r.c
	if r.prefetched > 0 {
		r.prefetched--
		return
	}
	if c.in.waiting() == 0 || len(r.one.Args) < 2 {
		return
	}
	if r.ahead == nil {
		r.ahead = make([][]byte, 0, fsm.MaxPrefetched)
	}
	keys := resp.FirstArguments(append(r.ahead, r.one.Args[1]), c.in.buf[c.in.start:c.in.end])
	if r.prefetched = len(keys) - 1; len(keys) >= minPrefetched {
		c.srv.shard.Prefetch(c.session.database, keys)
	}
	clear(keys)
}

// runIfAny tries a blocking read-only command as a plain read, which avoids the log. If the reply
// is null it discards the reply and returns false.
func (r *reads) runIfAny(op fsm.Op) (answered bool) {
	c := r.c
	mark := c.out.Len()
	r.one = op
	r.run(false)
	r.prove()
	if reply := string(c.out.Bytes()[mark:]); reply != "*-1\r\n" && reply != "_\r\n" {
		return true
	}
	c.out.Truncate(mark)
	return false
}

// peek answers r.one from the present state, if the shard can do that.
func (r *reads) peek() bool {
	c := r.c
	from := c.out.Len()
	if len(r.peeked) == 0 {
		r.now = time.Now().UnixMilli()
	}
	proof, term := c.srv.shard.Peek(&r.one, c.out, r.now)
	if proof == nil {
		return false
	}
	if len(r.peeked) > 0 && (proof != r.proof || term != r.term) {
		c.out.Truncate(from)
		return false
	}
	if len(r.peeked) == 0 {
		r.proof, r.term = proof, term
		if ticket, member := proof.Ticket(); member != r.member {
			r.ticket, r.member = ticket, member
		}
	}
	n := len(r.peeked)
	r.peeked = slices.Grow(r.peeked, 1)[:n+1] // append would copy the op twice
	r.peeked[n].op = r.one
	r.peeked[n].from, r.peeked[n].to = from, c.out.Len()
	if len(r.peeked) >= maxPeeked {
		r.prove()
	}
	return true
}

// glance answers r.one on a replica, if no read index is needed or this pipeline already has one.
func (r *reads) glance() bool {
	return r.c.srv.shard.PeekReplica(&r.one, r.c.out, r.readIndex)
}

// forgetProofs is called before more input is received, for which they would not hold.
func (r *reads) forgetProofs() { r.member, r.readIndex = 0, ReadIndex{} }

// tryProve reports whether all peeked reads are proved, without waiting.
func (r *reads) tryProve() bool {
	if len(r.peeked) > 0 && r.proof.Proved(r.term, r.ticket) {
		r.forgetPeeked()
	}
	return len(r.peeked) == 0
}

// requestProof has the event loop give the connection a turn when the proof is likely to be there.
func (r *reads) requestProof() { r.proof.RequestProof(r.term, r.ticket, r.c.loop.resume) }

// prove confirms leadership for all peeked reads, or runs them again.
func (r *reads) prove() {
	if r.tryProve() {
		return
	}
	r.c.yieldLoop()
	if !r.proof.AwaitProof(r.c.ctx, r.term, r.ticket) {
		r.runAgain(r.peeked)
	}
	r.forgetPeeked()
}

func (r *reads) forgetPeeked() {
	clear(r.peeked)
	r.peeked, r.proof = r.peeked[:0], nil
}

// runAgain repeats the peeked reads, each with its own proof, and replaces their replies in place.
func (r *reads) runAgain(all []peeked) {
	r.c.pipeline.rewrite(len(all),
		func(i int) (from, to int) { return all[i].from, all[i].to },
		func(i int) { r.runOrFail(&all[i].op) })
}

// runOrFail runs a read and appends its reply or error directly to the output, even if a request is
// pending.
func (r *reads) runOrFail(op *fsm.Op) {
	if text := r.runProved(op, false); text != "" {
		r.c.srv.history.Failed(text)
		r.c.out.Error(text)
	}
}

// runProved appends the answer to a read, with its own proof; otherwise it returns the error.
func (r *reads) runProved(op *fsm.Op, replica bool) (text string) {
	c := r.c
	if c.dismissed() { // while the read waited for the client's earlier writes
		op.SetPlace(fsm.NoPlace)
		return errKilled
	}
	c.yieldLoop()
	if c.standalone || op.Forwarded {
		c.forwardOne(op)
		return ""
	}
	mark, options := c.out.Len(), ReadOptions{Replica: replica, ReadIndex: &r.readIndex}
	err := c.srv.shard.Read(c.ctx, op, c.out, options)
	if errors.Is(err, ErrNotOwned) && c.handover.awaitHandover(slotOfOp(op)) {
		c.out.Truncate(mark)
		err = c.srv.shard.Read(c.ctx, op, c.out, options)
	}
	if errors.Is(err, ErrNotRun) && !replica {
		err = c.handover.repeat(err, func() error {
			c.out.Truncate(mark)
			return c.srv.shard.Read(c.ctx, op, c.out, ReadOptions{})
		})
	}
	if err == nil && !c.dismissIfRevoked(*op) && !c.dismissed() {
		return ""
	}
	c.out.Truncate(mark)
	op.SetPlace(fsm.NoPlace)
	if c.dismissed() { // the read may have waited until long after the client's user was deleted
		return errKilled
	}
	if errors.Is(err, ErrBusy) {
		return c.srv.busyText()
	}
	return c.srv.redirect(op, c.asker())
}
