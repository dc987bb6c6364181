package replica

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// What is committed stays, as long as a majority keeps what it acknowledged. With a log that is not
// synced (appendfsync everysec or no), or a disk that lies, a majority may lose the end of its logs
// together and elect a leader without it. A member that kept more has then applied entries that the
// group does not have. The library would truncate its log, take the leader's entries, and skip
// them, as their indexes are applied: the member's state would differ from the group's for ever. So
// the member fails, with ErrRolledBack, as soon as it sees that: when it is told to cut off what is
// committed (checkRollback), or when a leader has other entries than its snapshot holds
// (rolledBack, rolledBackBy). What to do about it is its owner's decision: docs/adr/0021.
//
// The leader with the other entries may be a witness. It has no data to replace what this member
// would discard, and may not even have the log to bring another member up to date. So this member
// keeps what it has, and takes nothing from that leader, until a data member leads. The filter
// refuses such requests (leaderLacksCommitted). But the library may commit more before it takes a
// request that has passed, so the log refuses too (checkRollback).

// leaderLacksCommitted reports whether a leader that has no data lacks entries that this member
// knows to be committed.
func (f *filter) leaderLacksCommitted(req *raft.AppendEntriesRequest) bool {
	if isHeartbeat(req) || req.Term < f.member.Term() || !f.member.witness(string(req.ID)) {
		return false
	}
	committed := f.member.committed()
	differs := func(index, term uint64) bool {
		ours, known := f.member.termOf(index)
		return 0 < index && index <= committed && known && ours != term
	}
	return f.contradicts(theirEntry(req, f.member.snapshot().index)) ||
		differs(req.PrevLogEntry, req.PrevLogTerm) ||
		slices.ContainsFunc(req.Entries, func(e *raft.Log) bool { return differs(e.Index, e.Term) })
}

// committed is the last index that this member takes for committed.
func (r *Replica) committed() uint64 {
	index := r.snapshots.position().index
	if r.started.Load() {
		index = max(index, r.raft.CommitIndex())
	}
	return index
}

// failUnlessWitnessLeads is called while the library handles a request that contradicts committed
// entries. The leader that it knows then is the sender.
func (r *Replica) failUnlessWitnessLeads(err error) {
	if leader, _ := r.following(); !r.witness(leader) {
		r.fail(err)
	}
}

// checkRollback returns an error, and tells rolledBack, if cutting off the log from an index on
// would delete committed entries. The library refuses the request then.
func (l *logStore) checkRollback(from uint64) error {
	if l.committed == nil || l.stores.installing.Load() {
		return nil
	}
	if committed := l.committed(); from <= committed {
		err := fmt.Errorf("%w: up to index %d, the leader has others from %d on",
			ErrRolledBack, committed, from)
		l.rolledBack(err)
		return err
	}
	return nil
}

// rolledBack reports whether a leader's entries contradict our snapshot, which fails this member.
func (f *filter) rolledBack(req *raft.AppendEntriesRequest) bool {
	if req.PrevLogEntry == 0 && len(req.Entries) == 0 || req.Term < f.member.Term() ||
		f.exposed.has(hazardRollback) {
		return false
	}
	return f.failIfContradicted(theirEntry(req, f.member.snapshot().index))
}

// theirEntry is the entry of a leader's request that is at an index, or the last one before it.
func theirEntry(req *raft.AppendEntriesRequest, index uint64) position {
	if index > req.PrevLogEntry && len(req.Entries) > 0 {
		e := req.Entries[min(index-req.PrevLogEntry, uint64(len(req.Entries)))-1]
		return position{e.Index, e.Term}
	}
	return position{req.PrevLogEntry, req.PrevLogTerm}
}

// rolledBackBy reports whether a leader's snapshot, which is not newer than our state, contradicts
// our snapshot or our log. That fails this member, unless the leader is a witness.
func (f *filter) rolledBackBy(req *raft.InstallSnapshotRequest) bool {
	if f.exposed.has(hazardRollback) {
		return false
	}
	if f.member.witness(string(req.ID)) {
		ours, ok := f.member.termOf(req.LastLogIndex)
		return ok && ours != req.LastLogTerm ||
			f.contradicts(position{req.LastLogIndex, req.LastLogTerm})
	}
	if ours, ok := f.member.termOf(req.LastLogIndex); ok && ours != req.LastLogTerm {
		f.member.rollback(req.LastLogIndex)
		return true
	}
	return f.failIfContradicted(position{req.LastLogIndex, req.LastLogTerm})
}

// failIfContradicted fails this member if a leader's entry contradicts its snapshot.
func (f *filter) failIfContradicted(theirs position) bool {
	if !f.contradicts(theirs) {
		return false
	}
	f.member.rollback(theirs.index)
	return true
}

// contradicts reports whether a leader with that entry cannot have the entry at which our snapshot
// ends, since terms only grow along a log.
func (f *filter) contradicts(theirs position) bool {
	s := f.member.snapshot()
	return theirs.index <= s.index && theirs.term != s.term &&
		(theirs.term > s.term || theirs.index == s.index)
}

// termOf is the term of an entry of our snapshot's end or our log, if that is known.
func (r *Replica) termOf(index uint64) (term uint64, ok bool) {
	if s := r.snapshots.position(); s.index == index {
		return s.term, true
	}
	var e raft.Log
	if err := r.entries.GetLog(index, &e); err != nil || r.stores.over.Load() {
		return 0, false
	}
	return e.Term, true
}

func (r *Replica) rollback(index uint64) {
	r.fail(fmt.Errorf("%w: the leader has another one at index %d", ErrRolledBack, index))
}

// Discard removes the log and the snapshots of a closed member that was rolled back. It makes the
// member a newcomer first, so that a crash halfway leaves no voter that has forgotten entries.
func Discard(store *persistence.GroupStore) error {
	none := make([]byte, binary.Size(leaderCommits{}))
	if err := store.Stable.Set(keyLeaderCommits(), none); err != nil {
		return err
	}
	if err := store.Stable.SetUint64(keyNewcomer(), 1); err != nil {
		return err
	}
	return store.Reset()
}
