package replica

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// How a member installs its leader's snapshot. The library installs any snapshot whose term is not
// stale, without a look at its own log or role. So the filter adds the rules of the Raft paper
// (figure 13) around it:
//
//  1. It waits until the entries of the request before are stored (awaitAppend), and makes this
//     member a follower in the sender's term.
//  2. If this member has the snapshot's last entry, the snapshot is discarded (hasContentOf,
//     decline). It would take the place of later entries, which were acknowledged.
//  3. Otherwise the library stores and loads it, unless this member is a candidate
//     (incomingSnapshot). A snapshot that is stored and not loaded fails the member.
//  4. The log is emptied (logStore.DeleteRange). The library goes on believing that it ends where
//     it ended before, until forgetTail corrects that.
//  5. The library looks for the entry before a request's first one in its log only, and so would
//     refuse for ever a request that begins within the snapshot. What a snapshot holds is
//     committed, and every later leader has the same. So beginAfterSnapshot cuts that part off.

// install lets the library install a snapshot, unless we have what is in it already. It sets
// stores.installing meanwhile, on which logStore.DeleteRange depends.
func (f *filter) install(rpc *raft.RPC, req *raft.InstallSnapshotRequest, stop <-chan struct{}) {
	if !f.awaitAppend(stop) {
		rpc.Respond(nil, errFailed)
		return
	}
	// A heartbeat in the sender's name makes this member its follower. A candidate cannot read the
	// snapshot (incomingSnapshot), and decline answers in the sender's term.
	if f.member.isCandidate() || req.Term > f.member.Term() {
		f.follow(req.RPCHeader, req.Term, stop)
	}
	if f.hasContentOf(req) && !f.exposed.has(hazardInstall) {
		f.decline(rpc, req)
		return
	}
	answer := make(chan raft.RPCResponse, 1)
	original := *rpc
	makeSpace := sync.OnceFunc(func() { f.member.makeSpace(uint64(req.Size)) })
	rpc.RespChan, rpc.Reader = answer, incomingSnapshot{rpc.Reader, f.member, makeSpace}
	f.offered.Store(req.LastLogIndex)
	f.offeredBy = req.ID
	f.member.installing(true)
	defer f.member.installing(false)
	if !f.pass(*rpc, stop) {
		original.Respond(nil, errFailed)
		return
	}
	a, ok := waitFor(f, answer, stop) // even if this member fails: the library may be reading
	if !ok {
		return
	}
	if r, ok := a.Response.(*raft.InstallSnapshotResponse); ok && r.Success {
		f.hear(req.Term) // the time of the installation does not count as silence
		f.member.forgetTail(req)
	}
	if a.Error != nil && !f.exposed.has(hazardRestore) {
		f.failIfNotLoaded(req.LastLogIndex, a.Error)
	}
	original.Respond(a.Response, a.Error)
}

// incomingSnapshot is the data of a leader's snapshot, which a candidate cannot read. The library
// would go on with its election: it would ask the snapshot's voters, but need only as many votes as
// before.
//
// A refusal wastes the whole snapshot, so install ends a candidacy first. But the library's timer
// may begin one just after install has looked, and a candidate by transfer stays one until its
// election times out. So the role is checked again while the library reads.
type incomingSnapshot struct {
	data      io.Reader
	member    memberView
	makeSpace func() // Read calls it, since the filter must not wait for the disk
}

// Read implements io.Reader.
func (s incomingSnapshot) Read(b []byte) (int, error) {
	if s.member.isCandidate() {
		_, _ = io.Copy(io.Discard, s.data) // or it would be taken for the connection's next request
		return 0, errCandidate
	}
	s.makeSpace()
	return s.data.Read(b)
}

// makeSpace calls Deps.MakeSpace, unless the storage may be closed.
func (r *Replica) makeSpace(bytes uint64) {
	if r.freeSpace != nil && !r.stores.over.Load() {
		r.freeSpace(bytes, r.LogBytes())
	}
}

// awaitAppend waits until the library is done with the AppendEntries that it took last, whose
// entries may make a snapshot redundant. It is done when it takes the next request: one without a
// term, which it ignores. false: this member has failed, or stops.
func (f *filter) awaitAppend(stop <-chan struct{}) bool {
	leader, term := f.leader, f.leaderTerm
	if term == noTerm {
		return true
	}
	ignored := &raft.AppendEntriesRequest{RPCHeader: header()}
	taken := f.pass(raft.RPC{Command: ignored, RespChan: make(chan raft.RPCResponse, 1)}, stop)
	f.leader, f.leaderTerm = leader, term // its heartbeats are still answered
	return taken
}

// forgetTail is called by the filter when a snapshot is installed. If the log was emptied and had
// reached the snapshot's index, the library still takes its end for this member's last entry. It
// would vote by that entry, and refuse new ones up to its index. Only an AppendEntries that
// replaces entries changes that. So it gets one with the snapshot's last entry, which libraryLog
// lets conflict and does not store.
func (r *Replica) forgetTail(s *raft.InstallSnapshotRequest) {
	believed, _ := r.ends()
	if last, err := r.entries.LastIndex(); err != nil || last > 0 || believed.Index < s.LastLogIndex {
		return
	}
	r.libraryLog.placeholder.Store(s.LastLogIndex)
	end := []*raft.Log{{Index: s.LastLogIndex, Term: s.LastLogTerm, Type: raft.LogNoop}}
	for from, term := s.RPCHeader, s.Term; ; {
		req := &raft.AppendEntriesRequest{RPCHeader: from, Term: term, Entries: end}
		resp := r.filter.ownRequest(req, r.ctx.Done())
		if resp == nil || resp.Term == term {
			return
		}
		from, term = header(), resp.Term // a candidate has learned of a term, and not of its leader
	}
}

// libraryLog is the log as the library sees it: it begins at wholePrefix, and during forgetTail it
// has one entry more.
type libraryLog struct {
	*recentEntries
	placeholder atomic.Uint64   // the index of that entry; 0: there is none
	read        func(*raft.Log) // Replica.paceReading
}

// FirstIndex returns wholePrefix, not the first entry's index. The library (v1.8.0) uses it only as
// the start of the range that a compaction deletes, and for a metric.
func (l *libraryLog) FirstIndex() (uint64, error) { return wholePrefix, nil }

// GetLog reads an entry. The placeholder has no term, so it conflicts with every entry.
func (l *libraryLog) GetLog(index uint64, e *raft.Log) error {
	if index == 0 || index != l.placeholder.Load() {
		err := l.recentEntries.GetLog(index, e)
		if err == nil {
			l.read(e)
		}
		return err
	}
	*e = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// StoreLogs stores entries, except the one that replaces the placeholder.
func (l *libraryLog) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 1 && l.placeholder.CompareAndSwap(entries[0].Index, 0) {
		return nil
	}
	return l.recentEntries.StoreLogs(entries)
}

// abandonSnapshot is called when a candidate asks for our vote and the leader is silent. The
// library cannot vote while it waits for the rest of a snapshot, and a leader whose machine has
// vanished does not close the connection.
func (r *Replica) abandonSnapshot() {
	if r.stores.installing.Load() {
		r.transport.streams.closeSilent()
	}
}

// senderCampaigns reports whether the sender of the snapshot waits for our pre-vote. Then it has
// not vanished: it has stepped down, since its majority needs this member. That majority commits
// nothing before the snapshot is through, so a pause must not make it begin again.
func (f *filter) senderCampaigns() bool {
	return slices.ContainsFunc(f.kept, func(rpc raft.RPC) bool {
		req, ok := rpc.Command.(*raft.RequestPreVoteRequest)
		return ok && bytes.Equal(req.ID, f.offeredBy)
	})
}

// failIfNotLoaded fails this member if an installation has ended after the snapshot was stored. The
// filter and the log take a stored snapshot for a part of the state, so the member would accept the
// entries after it without having those before. The next start loads the snapshot.
func (f *filter) failIfNotLoaded(index uint64, err error) {
	if f.member.snapshot().index == index && f.member.appliedByRaft() < index {
		f.member.fail(fmt.Errorf("%w: load the leader's snapshot: %w", ErrStore, err))
	}
}

// hasContentOf reports whether a leader's snapshot is redundant: we have applied its last entry, or
// have that entry in our log. If the library installed it, it would adopt the snapshot's
// configuration and lose later ones in our log, since it reads them only from new entries.
func (f *filter) hasContentOf(req *raft.InstallSnapshotRequest) bool {
	if req.Term < f.member.Term() {
		return false
	}
	ours, known := f.member.termOf(req.LastLogIndex)
	return req.LastLogIndex <= f.member.appliedByRaft() ||
		known && ours == req.LastLogTerm && req.Term == f.member.Term()
}

// decline discards a redundant snapshot and answers with success, unless it shows a rollback.
// Other requests do not wait for its data. To Raft the answer is one that the network has delayed.
func (f *filter) decline(rpc *raft.RPC, req *raft.InstallSnapshotRequest) {
	if f.rolledBackBy(req) {
		rpc.Respond(nil, errFailed)
		return
	}
	if !f.awaitSync() { // what we have may not be durable yet, if we led until now
		rpc.Respond(nil, errFailed)
		return
	}
	success := &raft.InstallSnapshotResponse{RPCHeader: header(), Term: req.Term, Success: true}
	go func() { // it ends with the connection
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(success, nil)
	}()
}

// beginAfterSnapshot makes a request that begins at or before our snapshot begin after it. It also
// limits the commit index to what the request itself covers: what may follow in our log is not
// known to be the leader's. A leader that was started again names no commit index before it has
// committed an entry, so a commit index of 0 alone does not identify a heartbeat.
func (f *filter) beginAfterSnapshot(req *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if isHeartbeat(req) || f.exposed.has(hazardBegin) {
		return req
	}
	out := *req
	out.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	s := f.member.snapshot()
	if s.index == 0 || req.PrevLogEntry > s.index || req.Term < f.member.Term() {
		return &out
	}
	covered := s.index - req.PrevLogEntry // entries of the request that the snapshot holds
	switch {
	case covered == 0:
		if req.PrevLogTerm != s.term {
			return &out
		}
	case covered <= uint64(len(req.Entries)):
		if e := req.Entries[covered-1]; e.Index != s.index || e.Term != s.term {
			return &out
		}
		out.Entries = req.Entries[covered:]
	default:
		out.Entries = nil
	}
	out.PrevLogEntry, out.PrevLogTerm = 0, 0 // makes the library skip its consistency check
	return &out
}
