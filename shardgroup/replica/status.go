package replica

import (
	"context"
	"strconv"
	"time"

	"github.com/hashicorp/raft"
)

// What a member knows of itself and of its group: who leads, who belongs to it, and how far the log
// is stored, committed and applied, here and on the others. Nothing here sends a message.

// LeadingTerm is the term this member leads in, if it leads and has not failed, stalled or
// resigned.
func (r *Replica) LeadingTerm() (term uint64, ok bool) {
	if r.ctx.Err() != nil || r.mute() != nil {
		return 0, false
	}
	return r.electedTerm()
}

// electedTerm is the term in which the library leads, whether or not this member can act on it.
func (r *Replica) electedTerm() (term uint64, ok bool) {
	for {
		term = r.raft.CurrentTerm()
		if r.raft.State() != raft.Leader {
			return 0, false
		}
		if r.raft.CurrentTerm() == term { // a new term begins before leadership in it
			return term, true
		}
	}
}

// staysElected reports whether this member leads in that term, or will when its disk has stopped
// stalling.
func (r *Replica) staysElected(term uint64) bool {
	now, ok := r.electedTerm()
	return ok && now == term && r.ctx.Err() == nil && !r.failed.Load()
}

// Stalled reports whether a write to this member's disk takes too long. The library may stand still
// in that write, as the leader: then Leadership reports no change, even if another member has been
// elected.
func (r *Replica) Stalled() bool { return r.stores.stalledFor() > r.options.DiskStall }

// RecentlyStalled reports whether this follower's disk stalls, or did so at its latest append. That
// is forgotten after a while: an idle group has no later append to show that the disk is well.
func (r *Replica) RecentlyStalled() bool {
	at := r.guarded.stalledAt.Load()
	return r.Stalled() || at != nil && time.Since(*at) < stalledFactor*r.options.election()
}

// MayBeStuck reports whether the disk may keep this member from applying entries: it is stalled,
// the log is being truncated, or a leader's snapshot has yet to be installed. The last two may take
// long on a good disk too, so they are no stalls.
func (r *Replica) MayBeStuck() bool {
	return r.Stalled() || r.stores.truncations.Load() > 0 ||
		r.filter.offered.Load() > r.appliedByRaft()
}

// leadsPeer reports whether this member leads in that term and the peer is in its group.
func (r *Replica) leadsPeer(term uint64, peer string) bool {
	if now, ok := r.LeadingTerm(); !ok || now != term {
		return false
	}
	_, ok := r.Configuration().Find(peer)
	return ok
}

// leadingErr is LeadingTerm as an error.
func (r *Replica) leadingErr() error {
	if r.ctx.Err() != nil {
		return ErrClosed
	}
	if _, ok := r.LeadingTerm(); !ok {
		return ErrNotLeader
	}
	return nil
}

// IsLeader reports whether this member leads.
func (r *Replica) IsLeader() bool {
	_, ok := r.LeadingTerm()
	return ok
}

// Leader is the leader this member knows ("" none) and this member's term. A candidate knows
// none, nor does a member that abstains and whose leader is silent: the library may keep the name
// of a lost one for ever.
func (r *Replica) Leader() (serverID string, term uint64) {
	if r.keepsSilentLeader() || r.isCandidate() {
		return "", r.raft.CurrentTerm()
	}
	_, id := r.raft.LeaderWithID()
	return string(id), r.raft.CurrentTerm()
}

// LeaderSilence is for how long this member has not heard from a leader. The filter sees the
// heartbeats; the library knows when this member has last stopped leading, or has voted.
func (r *Replica) LeaderSilence() time.Duration {
	return min(r.filter.silence(), time.Since(r.raft.LastContact()))
}

// Silences counts how often this member has heard a leader after an election time without one.
func (r *Replica) Silences() uint64 { return r.filter.silences.Load() }

// SilenceEnded delivers a signal to one reader when Silences has grown.
func (r *Replica) SilenceEnded() <-chan struct{} { return r.filter.silenceEnded }

// Term is this member's current term.
func (r *Replica) Term() uint64 { return r.raft.CurrentTerm() }

// State is "Follower", "Candidate", "Leader" or "Shutdown".
func (r *Replica) State() string { return r.raft.State().String() }

// Configuration is the latest configuration in this member's log.
func (r *Replica) Configuration() Configuration {
	return fromRaft(r.raft.GetConfiguration().Configuration())
}

// CommittedConfiguration is the latest one that this member knows to be committed, nil before it
// knows any. Raft acts on a configuration as soon as it is in the log, but until it is committed it
// may be taken back.
func (r *Replica) CommittedConfiguration() *Configuration { return r.machine.config.Load() }

// HasLeft reports whether a server is out of the group for good. If it threw its log away earlier,
// the group might still need it. Only a leader reports true.
//
// CommittedConfiguration is the state machine's, and may be from before the server came. So either
// the configuration in use has to be committed, or the machine has to have all those that are.
func (r *Replica) HasLeft(id string) bool {
	term, elected := r.electedTerm()
	applied := r.AppliedIndex() // read first, so that the machine's configuration is no older
	if !elected || !hasLeft(id, r.CommittedConfiguration(), r.Configuration()) {
		return false
	}
	return r.ChangesCommitted(term) ||
		r.hasCommittedIn(term) && r.sameMembers(applied, r.CommitIndex()) && r.staysElected(term)
}

// ChangesCommitted reports whether this member still leads in a term, and knows every configuration
// in its log to be committed.
func (r *Replica) ChangesCommitted(term uint64) bool {
	return r.hasCommittedIn(term) && r.sameMembers(r.CommitIndex(), r.LastIndex()) &&
		r.staysElected(term)
}

// sameMembers reports whether the log has no configuration after one index, up to another.
func (r *Replica) sameMembers(after, last uint64) bool {
	for i := after + 1; i <= last; i++ {
		var e raft.Log
		if err := r.entries.GetLog(i, &e); err != nil || e.Type == raft.LogConfiguration {
			return false
		}
	}
	return true
}

// hasLeft reports whether neither the committed configuration nor the one in use has a server.
func hasLeft(id string, committed *Configuration, used Configuration) bool {
	if committed == nil {
		return false
	}
	_, in := committed.Find(id)
	_, stays := used.Find(id)
	return !in && !stays
}

// AppliedIndex is the index of the last entry, configuration or snapshot that
// the state machine got. Entries of Raft's own (no-ops) do not count: the
// index may stay below CommitIndex for ever.
func (r *Replica) AppliedIndex() uint64 { return r.machine.applied.Load() }

// CommitIndex is the highest index this member knows to be committed.
func (r *Replica) CommitIndex() uint64 { return max(r.raft.CommitIndex(), r.SnapshotIndex()) }

// LastIndex is the last index in this member's log or snapshot.
func (r *Replica) LastIndex() uint64 { return r.raft.LastIndex() }

// StoredIndex is LastIndex without the entries whose sync is under way.
func (r *Replica) StoredIndex() uint64 {
	return min(r.LastIndex(), max(r.flusher.durable.Load(), r.SnapshotIndex()))
}

// Last returns where this member's log, or else its newest snapshot, ends: zeros if it has nothing.
// Of two members the one whose log ends later (Entry.Before) has every committed entry that the
// other one has. It does not read the disk, which may hang.
func (r *Replica) Last() Entry {
	log, snapshot := r.ends()
	if log.Index > snapshot.Index {
		return log
	}
	return snapshot
}

// LastStored is Last, but a leader's snapshot counts as soon as it is stored. The library counts it
// only when it is loaded, which may take minutes.
func (r *Replica) LastStored() Entry {
	last, snapshot := r.Last(), r.snapshots.position()
	if stored := (Entry{Index: snapshot.index, Term: snapshot.term}); last.Before(stored) {
		return stored
	}
	return last
}

// ends returns what the library takes for the last entries of the log and of the newest snapshot.
func (r *Replica) ends() (log, snapshot Entry) {
	stats := r.raft.Stats() // the library tells the terms nowhere else
	end := func(of string) (e Entry) {
		e.Index, _ = strconv.ParseUint(stats[of+"_index"], 10, 64)
		e.Term, _ = strconv.ParseUint(stats[of+"_term"], 10, 64)
		return e
	}
	return end("last_log"), end("last_snapshot")
}

// HasAfter reports whether an entry that f accepts is in this member's log after an index.
func (r *Replica) HasAfter(index uint64, f func(data []byte) bool) bool {
	for i := index + 1; i <= r.LastIndex(); i++ {
		var e raft.Log
		if err := r.entries.GetLog(i, &e); err == nil && e.Type == raft.LogCommand && f(e.Data) {
			return true
		}
	}
	return false
}

// Restored reports whether the state machine has again what this member had stored when it was
// started, and a newcomer what the group had. Until a leader has said how much of the log is
// committed, it has only the newest snapshot.
func (r *Replica) Restored() bool {
	heard := max(r.raft.CommitIndex(), r.filter.leaderCommit.Load())
	if heard == 0 || r.newcomer.Load() {
		return false
	}
	r.restoring.CompareAndSwap(0, heard)
	for i := r.restoring.Load(); i > r.AppliedIndex(); i-- {
		var e raft.Log
		if err := r.entries.GetLog(i, &e); err == nil && reachesMachine(e.Type) {
			return false
		}
	}
	return true
}

// Installing reports whether a leader's snapshot is being received or loaded.
func (r *Replica) Installing() bool { return r.stores.installing.Load() }

// RecentlyInstalling reports whether Installing is true, or was within a node time-out. The leader
// may not have heard this member since.
func (r *Replica) RecentlyInstalling() bool {
	if r.Installing() {
		return true
	}
	at := r.stores.installedAt.Load()
	return at != nil && time.Since(*at) < r.options.NodeTimeout
}

// IsPast reports whether an entry was in the log when this member started, or was copied while it
// was a newcomer.
func (r *Replica) IsPast(index uint64) bool { return r.newcomer.Load() || index <= r.past.Load() }

// Replaying reports whether this member knows a leader, and is not Restored within a moment. One
// that is held does not count: to wait for it would be in vain.
func (r *Replica) Replaying(ctx context.Context) bool {
	leader, _ := r.Leader()
	_, held := r.Held()
	return leader != "" && !held && !r.poll(ctx, r.options.election()/5, r.Restored)
}

// UnappliedCommit returns the last entry of a command that other members may have applied, since
// this leader has told them that it is committed, and that has not reached its own state machine; 0
// if there is none.
func (r *Replica) UnappliedCommit() uint64 {
	for i := r.flusher.told.Load(); i > r.AppliedIndex(); i-- {
		var e raft.Log
		if err := r.entries.GetLog(i, &e); err == nil && e.Type == raft.LogCommand {
			return i
		}
	}
	return 0
}

// reachesMachine reports whether AppliedIndex counts entries of a type.
func reachesMachine(t raft.LogType) bool {
	return t == raft.LogCommand || t == raft.LogConfiguration
}

// SnapshotIndex is the index of this member's newest snapshot, 0 without one.
func (r *Replica) SnapshotIndex() uint64 { return r.snapshots.position().index }

// Peer is what a leader knows of another member.
type Peer struct {
	ID    string
	Voter bool
	// LastContact is when the latest AppendEntries was started that the peer
	// answered with success; zero if there is none in this term.
	LastContact time.Time
	// Unreachable says that an AppendEntries has failed repeatedly since the peer last answered.
	Unreachable bool
	// Delivery is when it was sent a snapshot last, now if that is under way: meanwhile it answers
	// nothing. Zero if there was none, or it failed.
	Delivery time.Time
	// NoSpace says that its disk was too full for the latest snapshot, which it still needs.
	NoSpace bool
	// Matched is the highest index known to be in the peer's log.
	Matched uint64
	// RecentlyCaughtUp says that it has all that was committed one or two seconds ago.
	RecentlyCaughtUp bool
	// TooSlow says that Promote has just found it too slow. Other learners should go first.
	TooSlow bool
}

// Progress is what this leader knows of the others; empty if it does not lead.
func (r *Replica) Progress() []Peer {
	term, ok := r.LeadingTerm()
	if !ok {
		return nil
	}
	var peers []Peer
	for _, s := range r.Configuration().Servers {
		if s.ID == r.options.ID {
			continue
		}
		c := r.evidence.contact(s.ID, term)
		peers = append(peers, Peer{ID: s.ID, Voter: s.Voter, LastContact: c.at, Matched: c.matched,
			RecentlyCaughtUp: r.recentlyCaughtUp(c), Delivery: r.transport.deliveries.time(s.ID),
			Unreachable: c.unreachable, NoSpace: r.transport.deliveries.noSpace(s.ID, c.matched),
			TooSlow: time.Since(c.tooSlowAt) < tooSlowFactor*r.options.election()})
	}
	return peers
}

// Advanced returns a channel that is closed when another member is next known to hold more of the
// log. To miss nothing, call it before Progress, and wait on the channel afterwards.
func (r *Replica) Advanced() <-chan struct{} { return r.evidence.advance() }

// Matched is the highest index known to be in that member's log, 0 if this
// member does not lead.
func (r *Replica) Matched(id string) uint64 {
	term, ok := r.LeadingTerm()
	switch {
	case !ok:
		return 0
	case id == r.options.ID:
		return r.raft.LastIndex()
	}
	return r.evidence.contact(id, term).matched
}
