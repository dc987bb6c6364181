package shardgroup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/processors"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How reads are answered, so that each sees every write that was acknowledged before it arrived.
//
// The leader's state has all of those writes, unless a later leader has been elected. So before a
// reply leaves, the leader proves that there was none when the read arrived. By default a majority
// has to confirm its term in a round of messages that began after that (replica/round.go), which
// rests on no clock. With ReadLease a recent round will do (replica/lease.go). Either proof must
// be of the term in which the leader read: one that was deposed and elected again in between has
// missed writes.
//
//   - A quick read runs at once (Peek), and its reply is held back until it is Proved. All reads
//     that have arrived by the start of a round share it, and nobody has to wait for it
//     (RequestProof). The frontend's side of this is in resp/server/reads.go.
//   - Other reads, WATCH and the read index wait for their proof (proved).
//   - A read that comes after writes in a pipeline runs with their entry, at its place.
//   - A read that meets a key which has expired by the trusted time, but not by the time of the
//     entries applied so far, runs with the next entry (readByTick).
//   - A read of a pending slot waits for the settlement (whenSettled).
//   - A replica asks the leader for a read index (Raft thesis, section 6.4), waits until it has
//     applied that, and then runs the read (ReadReplica).
//   - So clients may know from a replica what the leader has committed, but not applied yet. The
//     leader applies that before it reads (caughtUp).

// ReadConsistency says how a leader proves that it still leads when it reads.
type ReadConsistency uint8

const (
	// ReadQuorum asks a majority after the read has arrived; no clock is trusted.
	ReadQuorum ReadConsistency = iota
	// ReadLease trusts a majority's recent answers, by the monotonic clock.
	ReadLease
)

// With a lease the leader reads first and checks the lease afterwards, so that a process that was
// paused in between cannot return stale data. A round may come before the read or after it. In
// proved it comes before, so that a long read is not wasted.

// reader answers reads, on the leader and on a replica (read_replica.go).
type reader struct {
	*base
	proposer   uint64 // see Group.Proposer
	clock      *clock
	do         func(*fsm.Request) error // committer.Do
	expireKept func(context.Context)    // Group.expireKept
	busy       func() bool              // scripts.Busy
	countLong  func(more int)           // see Deps.CountLong; never nil

	processors  [fsm.Lengths]processors.Long
	readIndexes readIndexes

	hasCaughtUp   atomic.Bool   // see HasCaughtUp
	caughtUpAfter atomic.Uint64 // Replica.Silences when it last caught up: see MissesWrites
	dueIndex      atomic.Uint64 // what its leader had applied a while ago: see Lags
}

// proved calls look, which reads the state, once or twice. It returns nil if the last call saw
// every write that was acknowledged before proved began. look returns false if its result needs no
// proof.
func (r *reader) proved(ctx context.Context, look func() bool) error {
	term, ok := r.leadingTerm()
	if !ok {
		return ErrNotLeading
	}
	if !r.caughtUp(ctx) {
		return ErrNoQuorum
	}
	if r.opt.Reads() == ReadLease && (!look() || r.LeaseValid(term)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, r.opt.RequestTimeout)
	defer cancel()
	// This proof comes first: a majority has followed this leader since the call began, and it had
	// applied all that earlier leaders acknowledged. Its state goes back only if it is deposed and
	// drops the machine to load a snapshot.
	machine := r.Machine()
	if err := r.replica.Confirm(ctx); err != nil || !r.Leading() {
		return ErrNoQuorum
	}
	if look() && r.Machine() != machine {
		return ErrNoQuorum
	}
	return nil
}

// caughtUp waits until this leader has applied every entry that it has announced as committed,
// since a client may have read that entry's writes on a replica. Usually there is no wait: a commit
// is announced with the next entry, which is made after the previous one is applied. But a stalled
// disk can delay the applying.
func (r *reader) caughtUp(ctx context.Context) bool {
	index := r.replica.UnappliedCommit()
	if index == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, r.opt.RequestTimeout)
	defer cancel()
	return r.member.waitApplied(index, ctx.Done())
}

// Read runs one read-only command on the leader and appends its reply to w.
func (r *reader) Read(ctx context.Context, op *fsm.Op, w *resp.Writer) error {
	return r.readBy(ctx, op, w, r.view(ctx))
}

// view returns the function that runs a read. A long read that meets an expired key must not run
// with an entry (readByTick), where it would hold up all writes. It runs again behind an empty
// entry, at the log time, by which no key is uncertain.
func (r *reader) view(ctx context.Context) func(op *fsm.Op, w *resp.Writer) fsm.ViewResult {
	p := &readProcessors{r: r, ctx: ctx}
	return func(op *fsm.Op, w *resp.Writer) fsm.ViewResult {
		return r.whenSettled(ctx, func() fsm.ViewResult {
			result := r.Machine().ViewOn(p, op, w, r.clock.trusted())
			if result == fsm.NeedTick && p.long && r.do(&fsm.Request{W: w.Fresh()}) == nil {
				result = r.Machine().ViewOn(p, op, w, r.Machine().Now())
			}
			return result
		})
	}
}

// readProcessors limits how many reads run at once. A read stops waiting for a processor when ctx
// has ended, or while a script has been running for too long.
type readProcessors struct {
	r    *reader
	ctx  context.Context
	long bool // the read has turned out to be long
}

// Take implements fsm.Processors.
func (p *readProcessors) Take(n fsm.Length) bool {
	ok := p.r.processors[n].Take(p.ctx, p.r.busy)
	if ok && n == fsm.LongRead {
		p.long = true
		p.r.countLong(1)
	}
	return ok
}

// Free implements fsm.Processors.
func (p *readProcessors) Free(n fsm.Length) {
	if n == fsm.LongRead {
		p.r.countLong(-1)
	}
	p.r.processors[n].Free()
}

// readBy is Read with the function that runs the command as a parameter.
func (r *reader) readBy(
	ctx context.Context, op *fsm.Op, w *resp.Writer,
	view func(*fsm.Op, *resp.Writer) fsm.ViewResult,
) error {
	start, seen := w.Len(), fsm.Served
	err := r.proved(ctx, func() bool {
		w.Truncate(start)
		seen = view(op, w)
		return seen == fsm.Served
	})
	switch {
	case err != nil:
		w.Truncate(start)
		return err
	case seen == fsm.NeedTick:
		return r.readByTick(ctx, op, w)
	}
	return errorOf(seen)
}

// errorOf returns why a view has written no reply, or nil.
func errorOf(result fsm.ViewResult) error {
	switch result {
	case fsm.NotOwned:
		return ErrNotOwned
	case fsm.Busy:
		return ErrBusy
	case fsm.Pending:
		return ErrPending
	case fsm.Crosses:
		return ErrCrosses
	}
	return nil
}

// Peek runs one read-only command on the present state, at the time now (ms since 1970), if this
// node leads and the command is quick. The caller may send the answer only if Proved reports true
// afterwards for the same term. False: nothing was written.
func (r *reader) Peek(op *fsm.Op, w *resp.Writer, now int64) (term uint64, ok bool) {
	term, ok = r.leadingTerm()
	if !ok || r.replica.UnappliedCommit() != 0 {
		return 0, false
	}
	start := w.Len()
	if r.member.machine.Load().QuickView(op, w, r.clock.correct(now)) != fsm.Served {
		w.Truncate(start)
		return 0, false
	}
	return term, true
}

// Ticket returns a number that stands for the reads that have arrived by now, and the Proposer
// of this member, for which alone it is valid.
func (r *reader) Ticket() (ticket, member uint64) { return r.replica.Ticket(), r.proposer }

// Proved reports whether what the reads of a ticket have seen in a term may be sent.
func (r *reader) Proved(term, ticket uint64) bool {
	return r.opt.Reads() == ReadLease && r.LeaseValid(term) ||
		r.replica.Confirmed(term, ticket) && r.leadsIn(term)
}

// RequestProof calls then once, as a rule when Proved has become true. then must not block.
func (r *reader) RequestProof(term, ticket uint64, then func()) {
	r.replica.RequestRound(term, ticket, then)
}

// AwaitProof waits until Proved is true, and reports whether it is.
func (r *reader) AwaitProof(ctx context.Context, term, ticket uint64) bool {
	ctx, cancel := context.WithTimeout(ctx, r.opt.RequestTimeout)
	defer cancel()
	return r.replica.AwaitRound(ctx, term, ticket) == nil && r.leadsIn(term)
}

// LeaseValid reports whether this node leads in the term and its lease is good: then what it has
// read since it began to lead in that term was, at that time, all that had been acknowledged.
func (r *reader) LeaseValid(term uint64) bool { return r.replica.LeaseValid() && r.leadsIn(term) }

func (r *reader) leadsIn(term uint64) bool {
	now, ok := r.leadingTerm()
	return ok && now == term
}

// readByTick serves a read that met an expired key: the read runs with the next entry, whose time
// lets the key expire on every member alike.
func (r *reader) readByTick(ctx context.Context, op *fsm.Op, w *resp.Writer) error {
	r.expireKept(ctx)
	// The applier may still look at the request after Do has given up, when the connection has
	// reused its buffers. So the request gets its own writer and arguments. The commands of a
	// transaction are copies already.
	scratch, own := w.Fresh(), *op
	own.Args = fsm.CloneArgs(op.Args)
	refused := false
	err := r.do(&fsm.Request{Ops: []fsm.Op{own}, W: scratch,
		Refuse: func(*resp.Writer, *fsm.Op) { refused = true }})
	switch {
	case errors.Is(err, ErrIndeterminate):
		return ErrNoQuorum // it was only a read
	case err != nil:
		return err
	case refused:
		return ErrNotOwned
	}
	op.MovePlaces(w.Len())
	w.Append(scratch)
	return nil
}

// Watch notes the state of a key for WATCH, as linearizable as Read.
func (r *reader) Watch(
	ctx context.Context, database uint32, key []byte,
) (note fsm.Watch, err error) {
	return r.watch(ctx, key, func(m *fsm.Machine) fsm.Watch {
		return m.WatchKey(database, key, r.clock.trusted())
	})
}

// WatchWhole is Watch for a caller who must not miss any change: see fsm.Machine.WatchWhole.
func (r *reader) WatchWhole(
	ctx context.Context, database uint32, key []byte,
) (note fsm.Watch, err error) {
	return r.watch(ctx, key, func(m *fsm.Machine) fsm.Watch {
		return m.WatchWhole(database, key, r.clock.trusted())
	})
}

func (r *reader) watch(
	ctx context.Context, key []byte, look func(*fsm.Machine) fsm.Watch,
) (note fsm.Watch, err error) {
	seen, slot := fsm.Served, slotmap.KeySlot(key)
	err = r.proved(ctx, func() bool {
		seen = r.whenSettled(ctx, func() fsm.ViewResult {
			machine := r.Machine()
			if gate, _ := machine.Gate(slot); gate == fsm.GateNone {
				return fsm.NotOwned
			} else if machine.Intent().Has(slot) {
				return fsm.Pending
			}
			note = look(machine)
			return fsm.Served
		})
		return seen == fsm.Served
	})
	return note, cmp.Or(err, errorOf(seen))
}

// WriteData writes this member's data as an RDB file: all that was acknowledged before the call, as
// of one moment.
func (r *reader) WriteData(ctx context.Context, w io.Writer) error {
	index, err := r.awaitAcknowledged(ctx, 0)
	if err != nil {
		return err
	}
	machine := r.Machine()
	if machine.Applied() < index { // a snapshot is about to be loaded
		return ErrNotOwned
	}
	if err := r.AwaitSettlement(ctx, machine.Intent()); err != nil { // it may be acknowledged
		return err
	}
	return machine.Freeze().WriteAndRelease(w)
}
