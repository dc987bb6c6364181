package replica

import (
	"bytes"
	"errors"
	"math"
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// The filter stands between the network and the library: every request of a peer passes it, one at
// a time and in order (run). It decides about votes, answers heartbeats while the library is busy,
// keeps entries from a candidate, and limits how much one request commits. Its part in snapshots is
// in install.go, that in transfers in transfer.go, and rollback.go tells how it notices entries
// that the group has lost.
//
// Votes. The filter decides where the library would decide wrongly (vote, preVote):
//
//   - No vote within ElectionFloor of an AppendEntries that this member may have answered with
//     success, nor of a restart, before which it may have answered one. Leases rest on this rule
//     (suspendVoting). The time counts from the request's arrival, so it never ends too early for
//     the leader, which counts from the sending.
//   - Once the leader has been silent for an election time this member votes as if it knew no
//     leader. The library refuses every candidate until its own timer has run out, up to twice as
//     late: a new leader would have to wait for the last member to notice, not for the first.
//   - The same applies while this member is a candidate. The library remains a candidate when the
//     leader of its term sends it a snapshot, or anything during a transfer. It knows that leader
//     from then on, and if that one were lost it would refuse all other candidates for ever.
//   - A candidate that asks a moment before that time gets its answer a moment later. If it were
//     refused it would try again only an election time later.
//   - A candidate that this member's configuration does not list as a voter gets a vote too, as
//     Raft wants it: the configuration that made it a voter may not have come here. The library
//     refuses, and then two of three voters, one of which was away while the third was replaced,
//     could never elect a leader. Removed members cannot win, since their logs lack entries.
//   - A member without any configuration has no log to compare with, and grants no vote.
//   - A member whose log is torn compares with the logs of all other voters too (torn.go).
//
// Heartbeats. The library stores a leader's entries in the same loop that answers its heartbeats.
// So if a write took half a second on a majority, because of slow disks or a very large entry, the
// leader would get no answers and step down. Its clients would wait for an election, and the
// next leader would do no better.
//
// While the library is busy with a request of a leader it cannot vote, nor follow another leader.
// So the filter answers that leader's heartbeats in its place (answerHeartbeat). It suspends voting
// anew before it checks which leader the library follows, so leases may rely on the answer. The
// exception is a RequestVote that has passed the filter and waits for the library: from then on
// heartbeats wait too. Where a disk takes longer than DiskStall its leader hears nothing, as with
// any other fault.
//
// A peer that gets no answer retries, on a new connection, for as long as the library is busy. A
// disk can hang for hours, and a request may have some megabytes. So the filter keeps only a peer's
// latest request of each kind (answerOrKeep), and fails the earlier ones, for which the peer no
// longer waits.
//
// Commits. The library hands committed entries to the state machine in the loop that answers
// requests for votes, and waits there while the state machine is behind. As a rule that is not for
// long: a request says no more than that its own entries are committed. But a restarted member
// learns from the leader's first request that its whole log is committed, perhaps a million
// entries. If the leader died then, this member could not vote until it had applied them all.
//
// So the filter has the library commit maxCommitAhead entries of such a request (limitCommit). For
// the others it makes requests itself, one after the other, and lets what comes meanwhile pass in
// between. As long as there are any this member does not take over, and waits longer before it
// becomes a candidate: a member that has applied more serves clients sooner. It does take over from
// a leader that has told it no commit index, since it applies nothing under that leader.

// maxCommitAhead is how far the commit index given to the library may exceed its applied index.
const maxCommitAhead = DefaultMaxAppend

var (
	errStaleTransfer = errors.New("transfer of leadership by somebody who does not lead here")
	errUnknownRPC    = errors.New("unknown request")
	errFailed        = errors.New("this member has failed")
	errCandidate     = errors.New("a candidate takes no entries, no snapshot and no transfer")
)

var errGivenUp = errors.New("the same was asked again")

var errBehind = errors.New("this member has yet to apply what is committed")

// filter decides about the requests of peers. One goroutine runs it.
type filter struct {
	in           <-chan raft.RPC // requests of peers
	stop         <-chan struct{} // closed when the filter ends
	entries      chan raft.RPC   // AppendEntries from our own connections: entries.go
	kept         []raft.RPC      // requests that came while the library was busy
	out          chan raft.RPC
	leader       []byte // sender of the library's latest request, if an AppendEntries
	leaderTerm   uint64 // the term of that request
	member       memberView
	silenceLimit time.Duration             // after which a silent leader does not count any more
	heard        atomic.Pointer[time.Time] // the latest request of a leader, or a restart
	heardLate    chan struct{}             // signals the first request of a leader since tellFrom
	tellFrom     atomic.Int64              // ns since began
	silences     atomic.Uint64             // see Replica.Silences
	silenceEnded chan struct{}             // signals that silences has grown; capacity 1
	began        time.Time
	late         chan raft.RPC          // requests for a pre-vote that had to wait
	broken       chan struct{}          // closed when the library may not answer any more
	syncing      func() <-chan struct{} // closed when the log is durable; nil: it is
	exposed      hazards
	offered      atomic.Uint64 // last index of the latest snapshot given to the library
	offeredBy    []byte        // the sender of that snapshot

	// What is committed and not yet told to the library: see limitCommit.
	rest         *raft.AppendEntriesRequest // a request with the full commit index; nil: none is due
	always       chan struct{}              // always closed, for restDue
	leaderCommit atomic.Uint64              // the latest commit index that a leader has told
	sawPreVote   atomic.Bool                // a pre-vote was asked for since a leader was heard
	commitTerm   uint64                     // the term of that leader
}

// memberView is what the filter asks of the rest of the member.
type memberView interface {
	Term() uint64
	// following returns the leader that the library knows ("": none), and whether it is a follower.
	following() (leader string, ok bool)
	// isCandidate reports whether this member asks for votes.
	isCandidate() bool
	// candidateStatus is what our configuration says of a candidate.
	candidateStatus(id string) candidateStatus
	// eligible reports whether our log would let us vote for the candidate.
	eligible(*raft.RequestPreVoteRequest) bool
	// snapshot is our newest one, zero without any.
	snapshot() position
	// appliedByRaft is the last index that the library has queued for the state machine.
	appliedByRaft() uint64
	// installing tells the log that a snapshot is being installed.
	installing(bool)
	// makeSpace may free space for a leader's snapshot of that size.
	makeSpace(bytes uint64)
	// forgetTail corrects the library's last entry after a leader's snapshot is installed.
	forgetTail(*raft.InstallSnapshotRequest)
	// abandonSnapshot ends the wait for the rest of a snapshot, if that has stopped coming.
	abandonSnapshot()
	// termOf is the term of one of our entries, if we still know it.
	termOf(index uint64) (term uint64, ok bool)
	// fail ends this member's part.
	fail(error)
	// rollback fails this member: a leader has another entry there than we have committed.
	rollback(index uint64)
	// witness reports whether that server holds no data.
	witness(id string) bool
	// committed is the last index that we take for committed.
	committed() uint64
	// checkNewcomer tells a newcomer of a leader's request.
	checkNewcomer(*raft.AppendEntriesRequest)
	// Torn reports whether our log may lack entries that we have acknowledged.
	Torn() bool
	// noteLeaderLog tells a member whose log is torn of a leader's request.
	noteLeaderLog(*raft.AppendEntriesRequest) error
	// supports reports whether a log that ends there has all that ours may have lost.
	supports(last Entry) bool
	// answerQuestion returns the answer to a member whose log is torn, nil for any other request.
	answerQuestion(*raft.RequestPreVoteRequest) *raft.RequestPreVoteResponse
	// campaign makes this member a candidate at once, if it follows a leader that is silent.
	campaign()
	// connectToVoters connects to the other voters, and calls done then. It does not wait.
	connectToVoters(done func(error))
	// mute returns an error while this member has failed or resigned, or its disk stalls.
	mute() error
}

// candidateStatus is what a configuration says of a candidate.
type candidateStatus int

const (
	// noConfiguration: this member does not know who is in the group, or is a newcomer, whose
	// configuration may be an old one.
	noConfiguration candidateStatus = iota
	unknownVoter                    // not a voter, as far as this member knows
	knownVoter
)

// position is a place in the log.
type position struct{ index, term uint64 }

func newFilter(b memberView, silenceLimit time.Duration) *filter {
	f := &filter{
		out: make(chan raft.RPC), late: make(chan raft.RPC), entries: make(chan raft.RPC),
		member: b, silenceLimit: silenceLimit, began: time.Now(),
		broken: make(chan struct{}), syncing: func() <-chan struct{} { return nil },
		heardLate: make(chan struct{}, 1), always: make(chan struct{}),
		silenceEnded: make(chan struct{}, 1),
	}
	close(f.always)
	return f
}

// run passes requests on until stop.
func (f *filter) run(in <-chan raft.RPC, stop <-chan struct{}) {
	f.in, f.stop = in, stop
	for {
		for len(f.kept) > 0 {
			rpc := f.kept[0]
			f.kept = f.kept[1:]
			f.take(rpc, stop)
		}
		select {
		case rpc := <-f.entries:
			f.take(rpc, stop)
		case rpc := <-in:
			f.take(rpc, stop)
		case rpc := <-f.late:
			if !f.refuse(&rpc) {
				f.pass(rpc, stop)
			}
		case <-f.restDue():
			f.commitForAWhile(stop)
		case <-stop:
			return
		}
	}
}

// take decides about a request.
func (f *filter) take(rpc raft.RPC, stop <-chan struct{}) {
	if req, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok {
		f.hear(req.Term)
		f.install(&rpc, req, stop)
	} else if !f.answerQuestion(rpc) && !f.delayPreVote(rpc, stop) && !f.refuse(&rpc) {
		f.pass(rpc, stop)
	}
}

// answerQuestion reports whether a request asks where our log ends (torn.go), and answers it.
func (f *filter) answerQuestion(rpc raft.RPC) bool {
	if req, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok {
		if resp := f.member.answerQuestion(req); resp != nil {
			rpc.Respond(resp, nil)
			return true
		}
	}
	return false
}

// refuse answers a request that must not reach the library, or prepares it for
// the library.
func (f *filter) refuse(rpc *raft.RPC) bool {
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if f.leaderLacksCommitted(req) {
			f.hear(req.Term)
			rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header(),
				Term: f.member.Term()}, nil)
			return true
		}
		if f.rolledBack(req) {
			rpc.Respond(nil, errFailed)
			return true
		}
		f.hear(req.Term)
		if len(req.Entries) > 0 && f.staysCandidate(req) {
			rpc.Respond(nil, errCandidate)
			return true
		}
		f.member.checkNewcomer(req)
		if f.member.noteLeaderLog(req) != nil || !f.awaitSync() {
			rpc.Respond(nil, errFailed)
			return true
		}
		rpc.Command = f.limitCommit(f.beginAfterSnapshot(req), req)
		return false
	case *raft.RequestVoteRequest:
		return f.vote(rpc, req)
	case *raft.RequestPreVoteRequest:
		f.sawPreVote.Store(true)
		return f.preVote(rpc, req)
	case *raft.TimeoutNowRequest:
		return f.timeoutNow(*rpc, req)
	}
	rpc.Respond(nil, errUnknownRPC)
	return true
}

// staysCandidate tries to make a candidate follow the leader of its term, and reports whether that
// has failed. After a TimeoutNow the library goes on with its election, and needs as many votes as
// when that began. If it is still collecting pre-votes, it would then ask the voters of the new
// entries, and could win with a minority of them.
func (f *filter) staysCandidate(req *raft.AppendEntriesRequest) bool {
	campaigns := func() bool { return f.member.isCandidate() && f.member.Term() == req.Term }
	if !campaigns() {
		return false
	}
	f.follow(req.RPCHeader, req.Term, f.stop)
	return campaigns()
}

// follow gives the library a heartbeat in a leader's name, and waits for the answer.
func (f *filter) follow(leader raft.RPCHeader, term uint64, stop <-chan struct{}) {
	f.ownRequest(&raft.AppendEntriesRequest{RPCHeader: leader, Term: term}, stop)
}

// pass gives a request to the library, unless this member has failed.
func (f *filter) pass(rpc raft.RPC, stop <-chan struct{}) bool {
	select {
	case <-f.broken:
		rpc.Respond(nil, errFailed)
		return false
	default:
	}
	return f.give(rpc, stop)
}

func header() raft.RPCHeader { return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax} }

// hear notes a request of a leader, unless its term is stale.
func (f *filter) hear(term uint64) {
	if term < f.member.Term() {
		return
	}
	if f.silence() >= f.silenceLimit {
		f.silences.Add(1)
		select {
		case f.silenceEnded <- struct{}{}:
		default:
		}
	}
	f.suspendVoting()
	f.sawPreVote.Store(false)
	if int64(f.heard.Load().Sub(f.began)) < f.tellFrom.Load() {
		return
	}
	f.tellFrom.Store(math.MaxInt64)
	select {
	case f.heardLate <- struct{}{}:
	default:
	}
}

// tellAfter has heardLate signal the first request of a leader that comes after d, once.
func (f *filter) tellAfter(d time.Duration) {
	f.tellFrom.Store(int64(time.Since(f.began) + d))
}

// suspendVoting keeps this member from voting for ElectionFloor, and restarts the count of silence.
func (f *filter) suspendVoting() {
	now := time.Now()
	f.heard.Store(&now)
}

// votingSuspended reports whether suspendVoting was called within ElectionFloor.
func (f *filter) votingSuspended() bool {
	heard := f.heard.Load()
	return heard != nil && time.Since(*heard) < ElectionFloor
}

// silence is how long no leader has been heard of.
func (f *filter) silence() time.Duration {
	if heard := f.heard.Load(); heard != nil {
		return time.Since(*heard)
	}
	return time.Since(f.began)
}

// vote handles RequestVote. A request caused by a leadership transfer passes even while voting is
// suspended: the leader has given up its lease.
func (f *filter) vote(rpc *raft.RPC, req *raft.RequestVoteRequest) (refused bool) {
	known := f.member.candidateStatus(string(req.ID))
	if known == noConfiguration || f.votingSuspended() && !req.LeadershipTransfer ||
		!f.member.supports(Entry{Index: req.LastLogIndex, Term: req.LastLogTerm}) {
		rpc.Respond(&raft.RequestVoteResponse{RPCHeader: header(), Term: f.member.Term()}, nil)
		return true
	}
	free := *req
	if known == unknownVoter {
		free.ID = nil // without an id the library does not check that the candidate is a voter
	}
	if f.leaderSilent() {
		free.LeadershipTransfer = true // makes the library vote although it knows a leader
	}
	rpc.Command = &free
	return false
}

// preVote handles RequestPreVote.
func (f *filter) preVote(rpc *raft.RPC, req *raft.RequestPreVoteRequest) (answered bool) {
	resp := &raft.RequestPreVoteResponse{RPCHeader: header(), Term: f.member.Term()}
	known := f.member.candidateStatus(string(req.ID))
	switch {
	case known == noConfiguration || f.votingSuspended():
	case !f.member.supports(Entry{Index: req.LastLogIndex, Term: req.LastLogTerm}):
	case f.leaderSilent() || known == unknownVoter && f.knowsNoLeader():
		switch {
		case req.Term < resp.Term:
		case f.member.eligible(req):
			resp.Granted, resp.Term = true, req.Term
		case f.leaderSilent(): // our log is more up to date: perhaps only we can win
			f.member.campaign()
		}
	default:
		return false
	}
	rpc.Respond(resp, nil)
	return true
}

// delayPreVote lets a request for a pre-vote wait until the leader has been silent for an election
// time, if that is soon.
func (f *filter) delayPreVote(rpc raft.RPC, stop <-chan struct{}) bool {
	if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); !ok {
		return false
	}
	left, known := f.leaderTimeLeft()
	if !known || left <= 0 || left > f.silenceLimit/jitterPart {
		return false
	}
	time.AfterFunc(left, func() {
		select {
		case f.late <- rpc:
		case <-stop:
		}
	})
	return true
}

// knowsNoLeader reports whether this member knows no leader.
func (f *filter) knowsNoLeader() bool {
	leader, _ := f.member.following()
	return leader == ""
}

// leaderSilent reports whether this member knows a leader that has been silent for an election
// time.
func (f *filter) leaderSilent() bool {
	left, known := f.leaderTimeLeft()
	return known && left <= 0
}

// leaderTimeLeft is how long this member's leader may still be silent. known reports whether it has
// one, as a follower or as a candidate.
func (f *filter) leaderTimeLeft() (left time.Duration, known bool) {
	leader, follows := f.member.following()
	return f.silenceLimit - f.silence(), leader != "" && (follows || f.member.isCandidate())
}

// takeOver makes the library begin an election at once.
func (f *filter) takeOver(stop <-chan struct{}) {
	answer := make(chan raft.RPCResponse, 1)
	select {
	case f.out <- raft.RPC{Command: &raft.TimeoutNowRequest{RPCHeader: header()}, RespChan: answer}:
	case <-stop:
	}
}

// give waits until the library takes a request, and reports whether it did. If the library is busy,
// the filter may answer a heartbeat itself. Requests that arrive meanwhile go to answerOrKeep.
func (f *filter) give(rpc raft.RPC, stop <-chan struct{}) (taken bool) {
	select {
	case f.out <- rpc:
		f.noteTaken(rpc)
		return true
	default:
		if f.answerHeartbeat(&rpc) {
			return false
		}
	}
	if _, vote := rpc.Command.(*raft.RequestVoteRequest); vote {
		f.noteTaken(rpc) // no heartbeat is answered from now on
	}
	for {
		select {
		case f.out <- rpc:
			f.noteTaken(rpc)
			return true
		case next := <-f.in:
			f.answerOrKeep(next)
		case next := <-f.entries:
			f.answerOrKeep(next)
		case <-f.broken:
			rpc.Respond(nil, errFailed)
			return false
		case <-stop:
			return false
		}
	}
}

// awaitSync waits until the log is durable; false: this member stops.
func (f *filter) awaitSync() bool {
	busy := f.syncing()
	if busy == nil {
		return true
	}
	_, ok := waitFor(f, busy, f.stop)
	return ok
}

// waitFor waits for a signal, and answers or keeps what comes meanwhile. false: stop came first.
func waitFor[T any](f *filter, signal <-chan T, stop <-chan struct{}) (v T, ok bool) {
	for {
		select {
		case v = <-signal:
			return v, true
		case next := <-f.in:
			f.answerOrKeep(next)
		case next := <-f.entries:
			f.answerOrKeep(next)
		case <-stop:
			return v, false
		}
	}
}

func (f *filter) answerOrKeep(rpc raft.RPC) {
	if f.answerHeartbeat(&rpc) {
		return
	}
	f.kept = slices.DeleteFunc(f.kept, func(old raft.RPC) bool {
		again := kindOf(old) == kindOf(rpc)
		if again {
			old.Respond(nil, errGivenUp)
		}
		return again
	})
	f.kept = append(f.kept, rpc)
	if _, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok && f.silence() > f.silenceLimit &&
		!f.senderCampaigns() {
		f.member.abandonSnapshot()
	}
}

// requestKind is the sender and the type of a request.
type requestKind struct {
	from      string
	command   reflect.Type
	heartbeat bool
}

func kindOf(rpc raft.RPC) requestKind {
	k := requestKind{command: reflect.TypeOf(rpc.Command)}
	if c, ok := rpc.Command.(raft.WithRPCHeader); ok {
		k.from = string(c.GetRPCHeader().ID)
	}
	if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		k.heartbeat = isHeartbeat(req)
	}
	return k
}

// noteTaken notes whose request the library is busy with.
func (f *filter) noteTaken(rpc raft.RPC) {
	f.leader, f.leaderTerm = nil, 0
	if req, ok := rpc.Command.(*raft.AppendEntriesRequest); ok {
		f.leader, f.leaderTerm = req.ID, req.Term
	}
}

// answerHeartbeat answers a heartbeat of the leader whose request the library took last.
func (f *filter) answerHeartbeat(rpc *raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(req) || req.Term != f.leaderTerm || !bytes.Equal(req.ID, f.leader) {
		return false
	}
	f.hear(req.Term)
	if leader, follows := f.member.following(); !follows || leader != string(req.ID) ||
		f.member.Term() != req.Term || f.member.mute() != nil {
		return false
	}
	f.member.checkNewcomer(req) // before the answer, on which Promote relies
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header(), Term: req.Term,
		Success: true}, nil)
	return true
}

// isHeartbeat reports whether a leader's request says only that it leads.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return len(req.Entries) == 0 && req.PrevLogEntry == 0 && req.LeaderCommitIndex == 0
}

// limitCommit caps a request's commit index at maxCommitAhead past the applied index, and keeps the
// full one in f.rest. sent is the request as it arrived, before beginAfterSnapshot.
func (f *filter) limitCommit(req, sent *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	commit := req.LeaderCommitIndex
	if commit == 0 || req.Term < f.member.Term() {
		return req
	}
	f.leaderCommit.Store(commit)
	f.commitTerm = req.Term
	if !f.behind() {
		return req
	}
	if f.rest == nil || f.rest.Term < req.Term || f.rest.LeaderCommitIndex < commit {
		rest, last := *sent, theirEntry(sent, math.MaxUint64)
		// A log that has the last entry of the request has the leader's entries up to there.
		rest.PrevLogEntry, rest.PrevLogTerm = last.index, last.term
		rest.LeaderCommitIndex, rest.Entries = commit, nil
		f.rest = &rest
	}
	limited := *req
	limited.LeaderCommitIndex = min(commit, f.member.appliedByRaft()+maxCommitAhead)
	return &limited
}

// behind reports whether much is committed that this member has not applied.
func (f *filter) behind() bool {
	return f.leaderCommit.Load() > f.member.appliedByRaft()+maxCommitAhead
}

// restDue returns a closed channel if commitMore has work, and otherwise nil. It also returns nil
// while the leader is silent, since the library would count our request as contact with the leader.
func (f *filter) restDue() <-chan struct{} {
	if f.rest == nil || f.silence() >= f.silenceLimit {
		return nil
	}
	return f.always
}

// commitTurn is how long the filter goes on committing before it takes the next request.
const commitTurn = 5 * time.Millisecond

// commitForAWhile calls commitMore repeatedly. With one call for each request of the leader, a
// member that gets long requests would store more entries than it applies.
func (f *filter) commitForAWhile(stop <-chan struct{}) {
	for began := time.Now(); f.restDue() != nil && time.Since(began) < commitTurn; {
		f.commitMore(stop)
	}
}

// commitMore advances the library's commit index towards that of f.rest.
func (f *filter) commitMore(stop <-chan struct{}) {
	req := *f.rest
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, f.member.appliedByRaft()+maxCommitAhead)
	resp := f.ownRequest(&req, stop)
	done := req.LeaderCommitIndex == f.rest.LeaderCommitIndex
	if resp == nil || !resp.Success || f.member.appliedByRaft() < req.LeaderCommitIndex || done {
		f.rest = nil // done, or entries are missing: the leader sends its commit index with them
	}
}

// ownRequest gives the library a request that no peer has sent, and returns its answer; nil if this
// member has failed, or stops.
func (f *filter) ownRequest(
	req *raft.AppendEntriesRequest, stop <-chan struct{},
) *raft.AppendEntriesResponse {
	answer := make(chan raft.RPCResponse, 1)
	f.pass(raft.RPC{Command: req, RespChan: answer}, stop)
	a, _ := waitFor(f, answer, stop)
	resp, _ := a.Response.(*raft.AppendEntriesResponse)
	return resp
}
