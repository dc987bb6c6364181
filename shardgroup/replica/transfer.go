package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// How a leader transfers leadership (Raft thesis, section 3.10). Writes go on during the first two
// steps.
//
//  1. The leader announces the transfer (announceTransfer). The successor connects to the other
//     voters (connectToVoters): a new connection takes up to four round trips. One that has
//     failed to connect refuses: it could only depose the leader, at each attempt anew.
//  2. The successor has to get the entries that the log had when the leader began to wait for it.
//     So one to which no entries get through never stops the writes.
//  3. The leader refuses proposals from here on, and waits until the successor has the whole log.
//     It gives the library a moment to notice that (libraryLag).
//  4. The leader's lease ends for the rest of the term (endLease), and the library sends
//     TimeoutNow. The successor begins an election at once.
//  5. The successor has three writes to make before it can lead. Meanwhile the old leader neither
//     takes proposals nor asks for votes (awaitsSuccessor): either would cost the successor the
//     election.
//
// Each wait ends after transferLimit, and the first three also when the successor falls silent.
//
// The library would do step 3 itself, but allows one election time for it, and may hang there if it
// has to wait. That is still possible for a proposal that has slipped in. Then the member fails
// (watchTransfer).

// transferLimit bounds each wait of a transfer. It leaves a slow disk three writes, but clients
// wait too: so it exceeds five seconds only if one election time does.
func (o Options) transferLimit() time.Duration {
	return max(o.election(), min(4*o.election(), 5*time.Second))
}

// transferState is a member's state of transfers, as leader and as successor.
type transferState struct {
	refusing atomic.Bool               // proposals are refused
	count    atomic.Uint64             // how many transfers the library was asked for
	lastTerm atomic.Uint64             // the term of the latest one
	repeated atomic.Bool               // a term had two: only then can one hang
	noLease  atomic.Uint64             // the term whose lease a transfer took away
	pending  atomic.Bool               // TimeoutNow waits for its answer
	accepted atomic.Pointer[time.Time] // when the latest TimeoutNow was sent that a peer accepted

	unconnected atomic.Bool // of a successor: connectToVoters has not reached a majority
}

// Transfer passes leadership to a caught-up voter, after the change of the configuration that is
// under way, if there is one. It returns nil when this member does not lead any more, ErrNotRun
// when the voter was not asked to take over, and otherwise an error after which this member leads
// on. If it has sent TimeoutNow it has no lease for the rest of the term: an unanswered request may
// still arrive.
func (r *Replica) Transfer(ctx context.Context, id string) error {
	return r.TransferAfter(ctx, id, r.raft.LastIndex())
}

// TransferAfter is Transfer for a caller that has itself just waited for the voter to reach an
// index. Step 2 asks for no more than that: a slow voter takes seconds for each such wait.
func (r *Replica) TransferAfter(ctx context.Context, id string, index uint64) error {
	term, ok := r.LeadingTerm()
	if !ok {
		return notRun(ErrNotLeader)
	}
	t := transfer{leader: r, to: id, term: term}
	if err := t.announce(ctx); err != nil {
		return notRun(err)
	}
	if err := t.awaitEntry(ctx, index); err != nil {
		return notRun(err)
	}
	if !r.poll(ctx, r.options.election(), r.changing.TryLock) {
		return notRun(ErrBusy)
	}
	defer r.changing.Unlock()
	r.feedWitnessesAndWait()
	r.transfer.refusing.Store(true)
	defer r.transfer.refusing.Store(false)
	if err := t.awaitWholeLog(ctx); err != nil {
		return notRun(err)
	}
	return t.elect(ctx)
}

// transfer is one attempt of the leader of a term to transfer leadership.
type transfer struct {
	leader *Replica
	to     string // the successor
	term   uint64
}

// check returns why the transfer cannot go on, or nil.
func (t transfer) check() error {
	r := t.leader
	switch {
	case !r.staysElected(t.term):
		return ErrNotLeader
	case t.to == r.options.ID || !r.Configuration().votes(t.to):
		return fmt.Errorf("%s: %w", t.to, ErrNoMember)
	}
	return r.caughtUp(t.to)
}

// await waits until a channel is closed. It fails if check does, or ctx ends.
func (t transfer) await(ctx context.Context, done <-chan struct{}) error {
	poll := time.NewTicker(pollInterval)
	defer poll.Stop()
	for {
		if err := t.check(); err != nil {
			return err
		}
		select {
		case <-done:
			return nil
		case <-poll.C:
		case <-ctx.Done():
			return fmt.Errorf("%s takes too long: %w", t.to, ErrNotCaughtUp)
		}
	}
}

// announce tells the successor of the transfer, and waits until it has its connections.
func (t transfer) announce(ctx context.Context) error {
	if err := t.check(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, t.leader.options.transferLimit())
	defer cancel()
	var answer error
	answered := make(chan struct{})
	t.leader.spawn(func() {
		defer close(answered)
		answer = t.leader.transport.announceTransfer(t.to)
	})
	switch err := t.await(ctx, answered); {
	case err != nil:
		return err
	case hasTextOf(answer, errBehind), hasTextOf(answer, errCandidate):
		return fmt.Errorf("%s: %w", t.to, ErrNotCaughtUp)
	case answer != nil:
		return fmt.Errorf("%s: %w: %w", t.to, ErrUnreachable, answer)
	}
	return nil
}

// awaitEntry waits until the successor has the log up to an index.
func (t transfer) awaitEntry(ctx context.Context, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, t.leader.options.transferLimit())
	defer cancel()
	for {
		advanced := t.leader.Advanced()
		if t.leader.Matched(t.to) >= index {
			return t.check()
		}
		if err := t.await(ctx, advanced); err != nil {
			return err
		}
	}
}

// libraryLag is the time that the library gets to process the successor's last answer. The
// transport sees an answer first, and the library does not tell when it is done with one. If it is
// asked too early it sends further requests, and may time out on a slow successor. On a very busy
// machine that can still happen; then the transfer fails.
const libraryLag = time.Millisecond

// awaitWholeLog waits until the successor has the whole log, and the library knows that. Proposals
// that were accepted before step 3 may still reach the log meanwhile.
func (t transfer) awaitWholeLog(ctx context.Context) error {
	r := t.leader
	ctx, cancel := context.WithTimeout(ctx, r.options.transferLimit())
	defer cancel()
	for {
		last := r.raft.LastIndex()
		if err := t.awaitEntry(ctx, last); err != nil {
			return err
		}
		if !r.transport.pause(libraryLag) {
			return ErrClosed
		}
		if r.raft.LastIndex() == last {
			return nil
		}
	}
}

// elect has the library send TimeoutNow, and waits until the term is over.
func (t transfer) elect(ctx context.Context) error {
	r := t.leader
	nth := r.transfer.count.Add(1)
	if r.transfer.lastTerm.Swap(t.term) == t.term {
		r.transfer.repeated.Store(true)
	}
	r.restoreTimeouts()
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, transferFactor*r.options.transferLimit())
	defer cancel()
	err := r.await(ctx, r.raft.LeadershipTransferToServer(raft.ServerID(t.to),
		raft.ServerAddress(t.to)))
	r.poll(ctx, r.options.transferLimit(), func() bool {
		return !r.staysElected(t.term) || !r.awaitsSuccessor()
	})
	if !r.staysElected(t.term) {
		return nil
	}
	if errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		r.transfer.count.Store(nth - 1) // the earlier transfer remains the one that is watched
	} else {
		r.spawn(func() { r.watchTransfer(t.term, nth, began) })
	}
	if hasTextOf(err, errBehind) {
		err = ErrNotCaughtUp
	}
	return fmt.Errorf("transfer to %s: %w", t.to, errors.Join(err, ErrUnknown))
}

// awaitsSuccessor reports whether a successor has accepted TimeoutNow within transferLimit, and no
// leader has been heard since that was sent.
func (r *Replica) awaitsSuccessor() bool {
	sent := r.transfer.accepted.Load()
	return sent != nil && time.Since(*sent) < min(r.options.transferLimit(), r.filter.silence())
}

// noTerm in a TimeoutNow makes it the announcement of a transfer. No leader has that term.
const noTerm = 0

// TimeoutNow asks a member to take over.
func (t *transport) TimeoutNow(
	id raft.ServerID, _ raft.ServerAddress, _ *raft.TimeoutNowRequest, _ *raft.TimeoutNowResponse,
) error {
	t.transfer.pending.Store(true)
	defer t.transfer.pending.Store(false)
	sent := time.Now()
	if err := t.sendTimeoutNow(string(id), t.transfer.endLease()); err != nil {
		return err
	}
	t.transfer.accepted.Store(&sent)
	return nil
}

// announceTransfer has a follower of this member connect to the voters. Any other peer does
// nothing, and a candidate says so. The library has a connection to the peer afterwards.
func (t *transport) announceTransfer(peer string) error {
	if err := t.sendTimeoutNow(peer, noTerm); !hasTextOf(err, errStaleTransfer) {
		return err
	}
	return nil
}

// sendTimeoutNow sends the request. It has no term of its own; one that is delivered late could
// depose, despite its lease, a leader that never agreed to be replaced. So the term whose lease has
// ended for it goes where the sender's address would stand, and the receiver's filter compares it.
func (t *transport) sendTimeoutNow(peer string, term uint64) error {
	req := &raft.TimeoutNowRequest{RPCHeader: header()}
	req.ID, req.Addr = []byte(t.streams.self), binary.BigEndian.AppendUint64(nil, term)
	return t.retry(func() error {
		return t.NetworkTransport.TimeoutNow(raft.ServerID(peer), raft.ServerAddress(peer), req,
			new(raft.TimeoutNowResponse))
	})
}

// timeoutNow handles TimeoutNow. It passes only if it comes from the leader of our own term, who
// gave up its lease for the rest of it. The library may be busy with the request of a newer leader,
// and not show that term yet.
func (f *filter) timeoutNow(rpc raft.RPC, req *raft.TimeoutNowRequest) (answered bool) {
	answer := func(err error) { rpc.Respond(&raft.TimeoutNowResponse{RPCHeader: header()}, err) }
	// The leader ignores errStaleTransfer at an announcement, so a candidate needs an error of its
	// own.
	if f.member.isCandidate() {
		answer(errCandidate)
		return true
	}
	leader, follows := f.member.following()
	if !follows || string(req.ID) != leader || len(req.Addr) != 8 {
		answer(errStaleTransfer)
		return true
	}
	switch term := binary.BigEndian.Uint64(req.Addr); {
	case term != noTerm && term != max(f.member.Term(), f.leaderTerm):
		answer(errStaleTransfer)
	case f.tooFarBehind(term), f.member.Torn():
		answer(errBehind)
	case term == noTerm:
		f.member.connectToVoters(answer)
	default:
		return false
	}
	return true
}

// tooFarBehind reports whether this member has too much left to apply for a TimeoutNow with that
// term. At the announcement writes still go on, so the latest requests may be left.
func (f *filter) tooFarBehind(term uint64) bool {
	if term == noTerm && f.leaderCommit.Load() <= f.member.appliedByRaft()+pipelined*fillEntries {
		return false
	}
	return f.behind() && f.commitTerm >= f.member.Term()
}

// errUnconnected refuses the announcement of a transfer.
var errUnconnected = errors.New("this member cannot connect to a majority of the voters")

// connectToVoters opens, in the background, the connections for an election and for the term after
// it. It calls done when that attempt has ended, or after an election time, and well before the
// leader gives up. Distant voters may take longer, so done gets an error only if the latest attempt
// that has ended was a failure.
func (r *Replica) connectToVoters(done func(error)) {
	ctx, cancel := context.WithTimeout(r.ctx, min(r.options.election(), r.options.transferLimit()/2))
	r.spawn(func() {
		defer cancel()
		r.transfer.unconnected.Store(!r.connectToMajority())
	})
	r.spawn(func() {
		<-ctx.Done()
		if r.transfer.unconnected.Load() {
			done(errUnconnected)
			return
		}
		done(nil)
	})
}

// connectToMajority dials all other voters. It returns true as soon as it has reached a majority,
// counting this member, and false when all dials have ended without that.
func (r *Replica) connectToMajority() bool {
	voters := r.Configuration().VoterIDs()
	missing := len(voters) / 2
	others := slices.DeleteFunc(voters, func(id string) bool { return id == r.options.ID })
	reached := make(chan bool, len(others))
	for _, id := range others {
		r.spawn(func() {
			var dials sync.WaitGroup
			dials.Go(func() { r.transport.dialAhead(id) })
			err := r.transport.announceTransfer(id) // only for the connection
			dials.Wait()
			reached <- err == nil || hasTextOf(err, errCandidate)
		})
	}
	for open := len(others); open > 0 && missing > 0; open-- {
		select {
		case ok := <-reached:
			if ok {
				missing--
			}
		case <-r.ctx.Done():
			return false
		}
	}
	return missing == 0
}

// endLease ends the lease of the term in which a transfer was begun, and returns that term. It is
// called before the first byte of TimeoutNow is sent.
func (s *transferState) endLease() (term uint64) {
	term = s.lastTerm.Load()
	for last := s.noLease.Load(); last < term; last = s.noLease.Load() {
		s.noLease.CompareAndSwap(last, term)
	}
	return term
}

// watchEarlierTransfer is called when a term begins. A transfer that hangs outlasts its own term,
// which may end before watchTransfer has checked. The library then refuses all proposals in later
// terms too.
func (r *Replica) watchEarlierTransfer(term uint64) {
	if r.transfer.repeated.Load() {
		nth, began := r.transfer.count.Load(), time.Now()
		r.spawn(func() { r.watchTransfer(term, nth, began) })
	}
}

// watchTransfer fails this member if, three of the library's time-outs after a transfer began (on a
// witness they are twice as long), the library still refuses everything because of it: such a
// transfer may never end (hashicorp/raft #696). A barrier is refused then; otherwise it does no
// harm. If another transfer has begun since, that one is watched.
//
// While the disk stalls the barrier proves nothing, and the library may begin the transfer only
// after the stall. So the check is repeated, and the first refusal after a stall does not count. It
// is also repeated while TimeoutNow waits for its answer, which has a deadline of its own.
func (r *Replica) watchTransfer(term, nth uint64, began time.Time) {
	limit := transferFactor * r.options.leaderTimeout()
	t := time.NewTimer(time.Until(began.Add(limit)))
	defer t.Stop()
	watched := func() bool { return r.staysElected(term) && r.transfer.count.Load() == nth }
	for stalled := r.mute() != nil; ; t.Reset(limit) {
		select {
		case <-t.C:
		case <-r.ctx.Done():
			return
		}
		if !watched() {
			return
		}
		if r.transfer.pending.Load() {
			continue
		}
		err := r.barrier()
		if err == nil {
			return
		}
		refused := errors.Is(err, raft.ErrLeadershipTransferInProgress)
		if refused && !stalled && watched() {
			r.fail(ErrTransferStuck)
			return
		}
		stalled = !refused
	}
}

// barrier has the library commit an entry without content, and waits an election time at most.
func (r *Replica) barrier() error {
	if err := r.mute(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(r.ctx, r.options.election())
	defer cancel()
	return r.await(ctx, r.raft.Barrier(enqueueLimit))
}
