package shardgroup

import (
	"context"
	"encoding/binary"
	"math"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// How a leader learns, for WAITAOF, which disks have its log. Acknowledgements do not tell: each
// member has its own appendfsync.
//
//  1. RequestSync starts a goroutine for each data member that is not known to have synced an
//     index, the leader included. There is at most one for a member, so clients share syncs, and a
//     member that is down delays no other.
//  2. The goroutine waits until the member has stored the entry, and then asks it to sync.
//  3. The member syncs at once. It answers with the index of its last entry, if that entry is of
//     the leader's term and the member is still in that term after the sync. Then its disk has the
//     leader's log up to there (Log Matching, Raft paper, section 5.3), and it has not voted for a
//     later leader without those entries.
//
// The question for the safe index (safe.go) would not do. Its answer has no term, so it may be
// about the entries of a later leader.

const (
	// syncMethod asks a data member for syncInTerm. Term and answer have eight bytes each.
	syncMethod = "sync"
	// storedPoll is how often a leader checks whether its own append has ended.
	storedPoll = time.Millisecond
)

// syncs is what a leader has asked the members to sync, and what they have answered.
type syncs struct {
	*base
	syncLog func() error // see persistence.GroupStore

	mu       sync.Mutex // guards what follows, and the memberSyncs
	closed   bool
	term     uint64
	members  map[string]*memberSync // in that term, by server id
	advanced chan struct{}          // see SyncAdvanced; nil: nobody waits
}

// memberSync is one member's part of syncs.
type memberSync struct {
	wanted, synced uint64
	asking         bool // syncMember is running
}

// close keeps RequestSync from starting further goroutines.
func (s *syncs) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
}

// forget drops what a member has answered. One that was removed may have deleted its log since.
func (s *syncs) forget(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.members, id)
}

// RequestSync has all data members sync the log up to a committed index, in the background, if this
// member leads. A member that fails to is not asked again before the next call.
func (s *syncs) RequestSync(index uint64) {
	ids := s.dataMembers()
	s.mu.Lock()
	defer s.mu.Unlock()
	term, leads := s.leadingTerm()
	if !leads || s.closed {
		return
	}
	if s.term != term {
		s.term, s.members = term, map[string]*memberSync{}
	}
	for _, id := range ids {
		m := s.members[id]
		if m == nil {
			m = &memberSync{}
			s.members[id] = m
		}
		m.wanted = max(m.wanted, index)
		if !m.asking && m.synced < index {
			m.asking = true
			s.wg.Go(func() { s.syncMember(id, m, term, index) })
		}
	}
}

// syncMember asks a member to sync until it has all that is wanted, or fails.
func (s *syncs) syncMember(id string, m *memberSync, term, index uint64) {
	ctx, cancel := s.untilStop()
	defer cancel()
	for again := true; again; {
		index, again = s.record(m, index, s.askSync(ctx, id, term, index))
	}
}

// record notes a member's answer, and returns the index to ask it for next, if there is one.
func (s *syncs) record(m *memberSync, asked, synced uint64) (next uint64, again bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if synced > m.synced && s.advanced != nil {
		close(s.advanced)
		s.advanced = nil
	}
	m.synced = max(m.synced, synced)
	m.asking = asked <= synced && synced < m.wanted
	return m.wanted, m.asking
}

// askSync waits until a member has stored an entry, and returns its syncInTerm; 0 if that fails.
func (s *syncs) askSync(ctx context.Context, id string, term, index uint64) uint64 {
	ctx, cancel := context.WithTimeout(ctx, durableTimeout)
	defer cancel()
	if id == s.opt.ServerID {
		for s.replica.StoredIndex() < index {
			if !s.pause(ctx, storedPoll) {
				return 0
			}
		}
		return s.syncInTerm(term)
	}
	for next := s.replica.Advanced(); s.replica.Matched(id) < index; next = s.replica.Advanced() {
		select {
		case <-next:
		case <-ctx.Done():
			return 0
		}
	}
	synced, _ := decodeIndex(s.call(ctx, id, syncMethod, binary.BigEndian.AppendUint64(nil, term)))
	return synced
}

// serveSync answers syncMethod.
func (s *syncs) serveSync(_ context.Context, _ bus.Identity, term []byte) ([]byte, error) {
	var index uint64
	if len(term) == 8 {
		index = s.syncInTerm(binary.BigEndian.Uint64(term))
	}
	return binary.BigEndian.AppendUint64(nil, index), nil
}

// syncInTerm syncs this member's log, and returns the index up to which its disk has the log of a
// term's leader; 0 if that is unknown.
func (s *syncs) syncInTerm(term uint64) uint64 {
	last := s.replica.Last()
	index := min(last.Index, s.replica.StoredIndex())
	if s.syncLog != nil && s.syncLog() != nil {
		return 0 // the store reports its failure to the node
	}
	if last.Term != term || s.replica.Term() != term {
		return 0
	}
	return index
}

// Synced returns the index up to which this member's disk is known to have the writes that it has
// acknowledged, and the same for other data members, as far as it has asked them as their leader.
func (s *syncs) Synced() (own uint64, others []uint64) {
	ids := s.dataMembers()
	s.mu.Lock()
	defer s.mu.Unlock()
	term, leads := s.leadingTerm()
	for _, id := range ids {
		switch m := s.members[id]; {
		case m == nil || !leads || term != s.term:
		case id == s.opt.ServerID:
			own = m.synced
		default:
			others = append(others, m.synced)
		}
	}
	if s.syncLog == nil { // it acknowledges nothing before its own sync
		own = math.MaxUint64
	}
	return own, others
}

// SyncAdvanced returns a channel that is closed when a member is next known to have synced more. To
// miss nothing, call it before Synced.
func (s *syncs) SyncAdvanced() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.advanced == nil {
		s.advanced = make(chan struct{})
	}
	return s.advanced
}

// StateID changes when a data member is opened anew or loads a snapshot. Only then can a write that
// it has applied vanish from it: a member fails rather than cut one off (replica/rollback.go).
func (g *Group) StateID() uint64 { return g.Proposer() + g.member.restores.Load() }
