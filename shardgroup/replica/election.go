package replica

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// How a member becomes the leader.
//
//  1. A follower measures for how long its leader has been silent. After an election time, and up
//     to a quarter more at random, it tells the library, hashicorp/raft, to become a candidate
//     (watchLeader, checkLeader). A witness waits twice as long.
//  2. The library runs a pre-vote (Raft thesis, section 9.6). If a majority agrees, it begins a new
//     term and asks for votes. Each voter's filter (filter.go) refuses within ElectionFloor of a
//     leader's request, because leases depend on that. After an election time of silence only term
//     and log decide. Meanwhile the candidate opens the connections that a leader needs
//     (dialAhead).
//  3. A voter whose log is more up to date than the candidate's becomes a candidate itself at once
//     (campaign), since it may be the only one that can win.
//  4. The new leader serves no client before an entry of its own term is applied. A witness hands
//     over to a data member instead (shardgroup/successor.go).
//
// If votes come too late several times in a row, the candidate waits longer for them (candidacies).
//
// Leadership tells the code that runs this member when it begins and ceases to lead.
//
// A leader can also transfer leadership, without a time-out (transfer.go). The reasons are in
// docs/adr/0012 and 0014, and for transfers in 0059. One whose entries the network loses resigns
// (resign.go).

// watchLeader makes this member a candidate when its leader has been silent for candidacyTimeout
// and a random time more, or at once when campaign is called. The library's own timer would fire
// between one and two time-outs later. On a leader this loop sends the heartbeats (see idle.go).
//
// While the leader is heard no timer fires: its requests make this loop replace the timer. (A timer
// that is only reset would still wake the process at its old time.)
func (r *Replica) watchLeader() {
	t := time.NewTimer(r.options.leaderTimeout())
	defer func() { t.Stop() }()
	for {
		now := false
		select {
		case <-t.C:
		case <-r.filter.heardLate:
		case <-r.roleChanged:
		case <-r.campaignNow:
			now = true
		case <-r.ctx.Done():
			return
		}
		t.Stop()
		if r.raft.State() == raft.Leader {
			r.candidacies.reset()
			t = time.NewTimer(r.heartbeat())
			continue
		}
		wait := r.checkLeader(now)
		t = time.NewTimer(wait)
		r.filter.tellAfter(wait - 3*r.options.heartbeatInterval()/2)
	}
}

// checkLeader acts on the leader's silence, and returns when to check again: a moment before the
// time-out, and if the leader is not heard by then, when the time-out has passed. With now an
// election time of silence is enough, also on a witness.
func (r *Replica) checkLeader(now bool) time.Duration {
	limit, silence := r.candidacyTimeout(), r.filter.silence()
	leader, follows := r.following()
	follows = follows && leader != ""
	if silence < limit && !(now && silence >= r.options.election()) {
		if follows {
			r.candidacies.reset()
			r.lengthenTimeouts()
			if d := limit - silence - r.options.heartbeatInterval()/2; d > 0 {
				return d
			}
		}
		return limit + rand.N(limit/jitterPart) - silence
	}
	if follows && r.votes() {
		r.makeLibraryCheck(r.exceededTimeout(silence))
	}
	r.restoreTimeouts()
	return limit / 10
}

// candidacyTimeout is how long this member's leader may be silent before the member becomes a
// candidate. One with much to apply waits longer. If another has asked for a pre-vote, it also
// waits for that one's second try: it hears the leader late, and so may have refused the first.
func (r *Replica) candidacyTimeout() time.Duration {
	switch {
	case !r.filter.behind():
		return r.options.leaderTimeout()
	case r.filter.sawPreVote.Load():
		return 3 * r.options.election()
	}
	return 2 * r.options.election()
}

// exceededTimeout returns leaderTimeout if the silence has lasted that long, and otherwise the
// election time, which suffices after a call of campaign.
func (r *Replica) exceededTimeout(silence time.Duration) time.Duration {
	if limit := r.options.leaderTimeout(); silence >= limit {
		return limit
	}
	return r.options.election()
}

// candidacies counts the terms in which this member has asked for votes since it knew a leader.
// A vote takes three writes in a row. On a slow disk that is longer than a candidate waits, in each
// term anew, so a majority that is up would never elect anybody. Failed pre-votes do not count: a
// member that was cut off must not be slow when it is back.
type candidacies struct {
	mu    sync.Mutex // guards the rest
	count int
	term  uint64    // of the latest
	began time.Time // of the latest
}

const (
	// quickCandidacies is how many elections in a row get the usual time.
	quickCandidacies = 3
	// longElectionFactor is how many election times the later ones get; the library adds up to as
	// much at random.
	longElectionFactor = 4
	// writesPerVote is how many writes a vote takes. The library counts the candidate's own towards
	// the election, so a long election gets their time in addition.
	writesPerVote = 3
)

// note counts a request for a vote in that term.
func (c *candidacies) note(term uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if term > c.term {
		c.count, c.term, c.began = c.count+1, term, time.Now()
	}
}

func (c *candidacies) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count = 0
}

// minElectionTime returns how long an election has to last; 0 if the usual time will do. That is so
// again when two long rounds have passed without a new term: then no majority answers at all.
func (r *Replica) minElectionTime() time.Duration {
	c := &r.candidacies
	c.mu.Lock()
	defer c.mu.Unlock()
	write := min(time.Duration(r.stores.termWrite.Load()), r.options.DiskStall)
	long := longElectionFactor*r.options.election() + writesPerVote*write
	if longestRound := 2 * long; c.count < quickCandidacies || time.Since(c.began) > 2*longestRound {
		return 0
	}
	return long
}

// votes reports whether this member is a voter.
func (r *Replica) votes() bool { return r.Configuration().votes(r.options.ID) }

// makeLibraryCheck makes the library check at once whether it has heard from its leader within a
// time. It does so when its time-out is shortened.
func (r *Replica) makeLibraryCheck(within time.Duration) {
	limit := r.options.leaderTimeout()
	r.timeouts.Lock()
	r.setTimeouts(within-time.Millisecond, limit)
	r.timeouts.Unlock()
	if within < limit { // the library compares with the new time-out
		r.awaitCandidacy()
	}
}

// awaitCandidacy waits until the library is no longer a follower, for candidacyWait at most.
func (r *Replica) awaitCandidacy() {
	t := time.NewTicker(time.Millisecond)
	defer t.Stop()
	for began := time.Now(); time.Since(began) < candidacyWait && r.raft.State() == raft.Follower; {
		select {
		case <-t.C:
		case <-r.ctx.Done():
			return
		}
	}
}

// firstElection lets a group of one, this member, elect its leader at once instead of after a
// time-out: no other server can lead it. It does so by giving the library a TimeoutNow request.
func (r *Replica) firstElection() {
	if !r.newcomer.Load() && r.votes() && r.Configuration().Voters() == 1 {
		r.filter.takeOver(r.ctx.Done())
	}
}

// campaign makes this member a candidate at once, if it follows a leader that is silent: the filter
// has seen a candidate whose log is shorter than ours.
func (r *Replica) campaign() {
	select {
	case r.campaignNow <- struct{}{}:
	default:
	}
}

var _ memberView = (*Replica)(nil)

// following returns the leader that the library knows, and whether it is a follower.
func (r *Replica) following() (leader string, ok bool) {
	_, id := r.raft.LeaderWithID()
	return string(id), r.raft.State() == raft.Follower
}

// isCandidate reports whether this member asks for votes.
func (r *Replica) isCandidate() bool { return r.raft.State() == raft.Candidate }

func (r *Replica) witness(id string) bool {
	return r.options.IsWitness != nil && r.options.IsWitness(id)
}

func (r *Replica) snapshot() position    { return r.snapshots.position() }
func (r *Replica) appliedByRaft() uint64 { return r.raft.AppliedIndex() }

func (r *Replica) installing(yes bool) {
	r.stores.installedAt.Store(new(time.Now()))
	r.stores.installing.Store(yes)
}

// candidateStatus is what our configuration says of a candidate.
func (r *Replica) candidateStatus(id string) candidateStatus {
	c := r.Configuration()
	s, ok := c.Find(id)
	switch {
	case len(c.Servers) == 0, r.newcomer.Load():
		return noConfiguration
	case ok && s.Voter:
		return knownVoter
	}
	return unknownVoter
}

// eligible reports whether the candidate's log is at least as up to date as ours.
func (r *Replica) eligible(req *raft.RequestPreVoteRequest) bool {
	theirs := Entry{Index: req.LastLogIndex, Term: req.LastLogTerm}
	return !theirs.Before(r.Last())
}

// LeaderChange says that this member began or ceased to lead.
type LeaderChange struct {
	Leader bool
	Term   uint64
}

// Leadership delivers the changes of this member's leadership to one reader, in order, without ever
// making the library wait: a late reader gets the present state, but always the end of a term that
// it knew before the next one. Proposals may be refused within a term, while the disk stalls.
func (r *Replica) Leadership() <-chan LeaderChange { return r.leadership }

// followLeadership feeds the channel of Leadership. The library may drop signals on its LeaderCh,
// so a signal only prompts this loop to read the library's role and term.
func (r *Replica) followLeadership() {
	var told, now LeaderChange
	for {
		next, pending := nextChange(told, now)
		out := r.leadership
		if !pending {
			out = nil
		}
		select {
		case out <- next:
			told = next
		case <-r.raft.LeaderCh():
			now = r.observeLeadership(now)
			r.tellRoleChange()
		case <-r.ctx.Done():
			return
		}
	}
}

// observeLeadership reads the library's role and term, and updates the evidence. A disk that stalls
// does not count here: the library gives no signal when that is over.
func (r *Replica) observeLeadership(before LeaderChange) LeaderChange {
	term, ok := r.electedTerm()
	if before.Leader && (!ok || term != before.Term) {
		r.log.Debug("leadership lost", "member", r.options.ID, "term", before.Term)
	}
	if !ok {
		return LeaderChange{Term: before.Term}
	}
	if term != before.Term || !before.Leader {
		r.log.Debug("leadership won", "member", r.options.ID, "term", term)
		r.watchEarlierTransfer(term)
	}
	r.evidence.lead(term)
	return LeaderChange{Leader: true, Term: term}
}

// nextChange is what the reader must be told next.
func nextChange(told, now LeaderChange) (next LeaderChange, pending bool) {
	switch {
	case told.Leader && (!now.Leader || now.Term != told.Term):
		return LeaderChange{Term: told.Term}, true
	case !told.Leader && now.Leader:
		return now, true
	}
	return told, false
}
