package replica

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// How a member comes into a group's configuration, and how it leaves. Which configuration is
// wanted, and the order of the steps, is the owner's matter (shardgroup/plan).
//
//  1. The first member writes the first configuration into its empty store (Bootstrap).
//  2. Every other one begins with an empty store, and the leader adds it as a learner (AddLearner).
//  3. It gets a vote when it has caught up (Promote), and loses it by Demote or Remove.
//
// The leader makes one change at a time (change), and changes the voters only when a majority of
// those who vote afterwards answers (Replica.majority, awaitQuickMajority). A server that has no
// vote afterwards is sent the change only when it is committed, and a learner gets no entries from
// a leader that has yet to commit one (delayEntries).
//
// A member that begins with an empty store may have had a vote in the group before, under the same
// name: its node has moved away and back, or a witness was placed elsewhere and here again. What it
// acknowledged then is gone. But the beginning of the log that its leader sends says that it has a
// vote, perhaps the only one, and so does the log of a member that was away all the time. Either of
// them could lead without what was committed in between.
//
// So such a newcomer neither votes nor becomes a candidate until it has all that was committed when
// it came: its log reaches the first commit index that it has heard from a leader, and has a
// committed entry of that leader's own term. The leader promotes it only after that (awaitLearner).
// The newcomer has on disk what it has heard (leaderCommits): if it is restarted just before it
// gets its vote, an idle leader may send nothing but heartbeats, which have no commit index.
//
// Nor does it follow a leader that was deposed before it came (Options.Term). A leader whose
// process was paused may not know that it is deposed, and count the newcomer as the voter that it
// once was: the two would be a majority.

// Server is one member of a group.
type Server struct {
	ID    string
	Voter bool
}

// Configuration is the membership of a group.
type Configuration struct {
	Servers []Server
}

// Find returns the member with that id.
func (c Configuration) Find(id string) (Server, bool) {
	i := slices.IndexFunc(c.Servers, func(s Server) bool { return s.ID == id })
	if i < 0 {
		return Server{}, false
	}
	return c.Servers[i], true
}

// votes reports whether a server is a member with a vote.
func (c Configuration) votes(id string) bool {
	s, _ := c.Find(id)
	return s.Voter
}

// Voters counts the members that vote.
func (c Configuration) Voters() int {
	n := 0
	for _, s := range c.Servers {
		if s.Voter {
			n++
		}
	}
	return n
}

// VoterIDs lists the servers that vote.
func (c Configuration) VoterIDs() (ids []string) {
	for _, s := range c.Servers {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func fromRaft(c raft.Configuration) Configuration {
	out := Configuration{Servers: make([]Server, len(c.Servers))}
	for i, s := range c.Servers {
		out.Servers[i] = Server{ID: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return out
}

func toRaft(c Configuration) raft.Configuration {
	var out raft.Configuration
	for _, s := range c.Servers {
		server := raft.Server{ID: raft.ServerID(s.ID), Address: raft.ServerAddress(s.ID),
			Suffrage: raft.Nonvoter}
		if s.Voter {
			server.Suffrage = raft.Voter
		}
		out.Servers = append(out.Servers, server)
	}
	return out
}

// ErrNotEmpty is returned by Bootstrap when the store has taken part already.
var ErrNotEmpty = errors.New("the store is not empty")

// Bootstrap writes the first configuration into an empty store. It may be
// repeated after a crash in between.
func Bootstrap(store *persistence.GroupStore, c Configuration) error {
	if c.Voters() == 0 {
		return fmt.Errorf("bootstrap: %w: no voter", ErrNoMember)
	}
	blank, err := IsBlank(store)
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	term, err := storedNumber(store.Stable, keyTerm())
	if err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	if !blank || term > 1 {
		return ErrNotEmpty
	}
	if err := store.Stable.SetUint64(keyTerm(), 1); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return storeFirst(store, toRaft(c))
}

// IsBlank reports whether a store has neither a log nor a snapshot.
func IsBlank(store *persistence.GroupStore) (bool, error) {
	last, err := store.Log.LastIndex()
	if err != nil || last > 0 {
		return false, err
	}
	snapshots, err := store.Snapshots.List()
	return len(snapshots) == 0, err
}

// storeFirst writes the entry with which the log of a group begins.
func storeFirst(store *persistence.GroupStore, c raft.Configuration) error {
	entry := &raft.Log{Index: 1, Term: 1, Type: raft.LogConfiguration,
		Data: raft.EncodeConfiguration(c)}
	if err := store.Log.StoreLog(entry); err != nil {
		return fmt.Errorf("bootstrap: %w", err)
	}
	return nil
}

// keyTerm is where the library keeps the current term.
func keyTerm() []byte { return []byte("CurrentTerm") }

// AddLearner adds a member that does not vote. If it is one already that is no error; if it has a
// vote, it is.
func (r *Replica) AddLearner(id string) error {
	return r.change(func(c Configuration) error {
		switch s, in := c.Find(id); {
		case s.Voter:
			return fmt.Errorf("%s votes already: %w", id, ErrNoMember)
		case !in: // if it was a member before, it may have deleted its log since
			r.evidence.forgetPeer(id)
		}
		return nil
	}, func() raft.IndexFuture {
		return r.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(id), 0, enqueueLimit)
	})
}

// Promote gives a caught-up learner its vote, once it answers, and with it a majority. By then it
// is no newcomer any more, so it can vote if this leader is lost.
func (r *Replica) Promote(ctx context.Context, id string) error {
	if err := r.awaitLearner(ctx, id); err != nil {
		return notRun(err)
	}
	returned := make(chan struct{})
	defer close(returned)
	r.spawn(func() { r.watchPromotion(id, returned) })
	return r.changeVoters(ctx, voteChange{id: id, votes: true}, func(c Configuration) error {
		if s, ok := c.Find(id); !ok || s.Voter {
			return fmt.Errorf("%s is no learner: %w", id, ErrNoMember)
		}
		return r.caughtUp(id)
	}, func() raft.IndexFuture {
		return r.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(id), 0, enqueueLimit)
	})
}

// watchPromotion appends a barrier whenever the new voter has the whole log and that is not
// committed, at most once in an election time. The library sends the change before it counts the
// new voter, and ignores an answer that comes in between. If the majority needs that voter, only
// its answer to a later entry commits the change.
func (r *Replica) watchPromotion(id string, returned <-chan struct{}) {
	t := time.NewTicker(r.options.election())
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-returned:
			return
		}
		last := r.LastIndex()
		if r.Configuration().votes(id) && r.Matched(id) >= last && r.CommitIndex() < last {
			_ = r.barrier() // Promote reports the outcome
		}
	}
}

// awaitLearner waits until a learner has what ends its time as a newcomer: a commit index of this
// leader's term, and the log up to there. The learner notices that at the next request
// (checkNewcomer), and changeVoters waits until it has answered such a request.
//
// A slow learner gets more than an election time as long as it answers. Under steady writes each
// attempt has a new commit index to wait for, so short attempts would all fail.
func (r *Replica) awaitLearner(ctx context.Context, id string) error {
	term, leads := r.LeadingTerm()
	if _, in := r.Configuration().Find(id); !in || !leads {
		return nil // changeVoters says why it refuses
	}
	learner := func() contact { return r.evidence.contact(id, term) }
	await := func(cond func() bool) bool {
		r.poll(ctx, changeFactor*r.options.election(), func() bool {
			return cond() || r.caughtUp(id) != nil
		})
		return cond()
	}
	if !r.poll(ctx, r.options.election(), func() bool { return r.hasCommittedIn(term) }) {
		return fmt.Errorf("nothing is committed in term %d: %w", term, ErrNotReady)
	}
	commit := r.CommitIndex()
	if !await(func() bool { return learner().commit >= commit }) {
		return fmt.Errorf("%s lacks the commit index %d: %w", id, commit, ErrNotCaughtUp)
	}
	commit = learner().commit // the first commit index that the learner heard may be higher
	if !await(func() bool { return learner().matched >= commit }) {
		return fmt.Errorf("%s lacks entries up to %d: %w", id, commit, ErrNotCaughtUp)
	}
	return nil
}

// Demote takes a voter's vote once the others can do without it.
func (r *Replica) Demote(ctx context.Context, id string) error {
	return r.revokeVote(ctx, id, r.raft.DemoteVoter)
}

// Remove takes a member out of the group, on the same conditions as Demote.
func (r *Replica) Remove(ctx context.Context, id string) error {
	return r.revokeVote(ctx, id, r.raft.RemoveServer)
}

// revokeVote makes a request of the library that leaves a member without a vote.
func (r *Replica) revokeVote(
	ctx context.Context, id string,
	request func(raft.ServerID, uint64, time.Duration) raft.IndexFuture,
) error {
	return r.changeVoters(ctx, voteChange{id: id}, func(c Configuration) error {
		return needsAnotherVoter(c, id)
	}, func() raft.IndexFuture {
		return request(raft.ServerID(id), 0, enqueueLimit)
	})
}

func needsAnotherVoter(c Configuration, id string) error {
	s, ok := c.Find(id)
	switch {
	case !ok:
		return fmt.Errorf("%s: %w", id, ErrNoMember)
	case s.Voter && c.Voters() == 1:
		return fmt.Errorf("%s is the last voter: %w", id, ErrNoMember)
	}
	return nil
}

// recentlyCaughtUp reports whether a peer has all that was committed one or two seconds ago.
// On a busy leader it may lack thousands of entries all the same, which are on their way.
func (r *Replica) recentlyCaughtUp(c contact) bool {
	return time.Since(c.caughtUpAt) < min(r.options.rpcLimit(), caughtUpTime)
}

// caughtUp returns nil if a member could take part without delaying others.
func (r *Replica) caughtUp(id string) error {
	term, ok := r.LeadingTerm()
	if !ok {
		return ErrNotLeader
	}
	c, last := r.evidence.contact(id, term), r.raft.LastIndex()
	if c.matched+caughtUpLimit < last && !r.recentlyCaughtUp(c) ||
		time.Since(c.answered) > r.options.election() {
		return fmt.Errorf("%s has %d of %d: %w", id, c.matched, last, ErrNotCaughtUp)
	}
	return nil
}

// changeVoters makes one change of the voters, once a majority of the new voters answers. While it
// waits for them it blocks neither other changes nor a transfer.
func (r *Replica) changeVoters(
	ctx context.Context, v voteChange, check func(Configuration) error,
	request func() raft.IndexFuture,
) error {
	if err := r.leadingErr(); err != nil {
		return notRun(err)
	}
	if err := check(r.Configuration()); err != nil {
		return notRun(err)
	}
	if err := r.awaitQuickMajority(ctx, v); err != nil {
		return notRun(err)
	}
	if err := r.majority(ctx, v); err != nil {
		return notRun(err)
	}
	return r.change(check, request)
}

// change makes one change of the configuration: it returns nil when the new
// one is committed. check sees the configuration that is to be changed.
func (r *Replica) change(check func(Configuration) error, request func() raft.IndexFuture) error {
	if !r.changing.TryLock() {
		return notRun(ErrBusy)
	}
	defer r.changing.Unlock()
	if err := r.leadingErr(); err != nil {
		return notRun(err)
	}
	if err := check(r.Configuration()); err != nil {
		return notRun(err)
	}
	r.feedWitnessesAndWait()
	ctx, cancel := context.WithTimeout(r.ctx, changeFactor*r.options.election())
	defer cancel()
	err := r.await(ctx, request())
	if term, ok := r.LeadingTerm(); ok {
		r.evidence.lead(term) // the majority may be another one now
	}
	return classify(err)
}

// ErrNoMajority is returned when the group would not have a majority any more.
var ErrNoMajority = errors.New("the other voters do not answer")

// pollInterval is how often poll looks.
const pollInterval = 10 * time.Millisecond

// voteChange gives one server a vote, or leaves it without one.
type voteChange struct {
	id    string
	votes bool
}

// votesAfter reports whether a member has a vote afterwards, given whether it has one before.
func (v voteChange) votesAfter(id string, before bool) bool {
	if id == v.id {
		return v.votes
	}
	return before
}

// mayWeaken reports whether a group may need a follower afterwards that it can do without now. That
// happens only on the way to an even number of voters, and not if a silent one goes.
func (v voteChange) mayWeaken(c Configuration, silent bool) bool {
	return c.votes(v.id) != v.votes && c.Voters()%2 == 1 && (v.votes || !silent)
}

// awaitQuickMajority returns an error if a change would make the group depend on a slow follower.
// One that is too distant, or whose disk hangs, still answers heartbeats, but a leader that needed
// it would step down. A quick one stores a new entry in time, and answers within leaderLease.
//
// A quick learner passes in any case: its vote may be the repair of a group with slow voters.
func (r *Replica) awaitQuickMajority(ctx context.Context, v voteChange) error {
	c, term := r.Configuration(), r.Term()
	silent := time.Since(r.evidence.contact(v.id, term).answered) > r.options.rpcLimit()
	if !v.mayWeaken(c, silent) {
		return nil
	}
	var slow []string
	for _, s := range c.Servers {
		if v.votesAfter(s.ID, s.Voter) {
			slow = append(slow, s.ID)
		}
	}
	voters, before := len(slow), r.LastIndex()
	isQuick := func(id string) bool {
		peer := r.evidence.contact(id, term)
		return id == r.options.ID || peer.matched > before && peer.roundTrip < r.options.leaderLease()
	}
	if r.transfer.refusing.Load() { // the successor would lack the barrier
		return ErrBusy
	}
	r.FeedWitnesses()
	_ = r.barrier() // its result says nothing about the new voters
	if r.pollWhileStoring(ctx, v, func() bool {
		slow = slices.DeleteFunc(slow, isQuick)
		return 2*len(slow) < voters || v.votes && !slices.Contains(slow, v.id)
	}) {
		return nil
	}
	if v.votes {
		r.evidence.noteTooSlow(v.id, term)
	}
	return fmt.Errorf("%w in time: %s", ErrNoMajority, strings.Join(slow, ", "))
}

// pollWhileStoring polls for the time that one request may take. That time starts again when the
// learner that v promotes stores entries: under load a new entry waits behind a full pipeline, and
// behind the request that the library has prepared.
func (r *Replica) pollWhileStoring(ctx context.Context, v voteChange, cond func() bool) bool {
	for range pipelined + 3 { // the last two: the entry's own request, and a heartbeat
		matched := r.Matched(v.id)
		if !r.poll(ctx, r.options.rpcLimit(), func() bool {
			return cond() || v.votes && r.Matched(v.id) > matched
		}) {
			return false
		}
	}
	return cond()
}

// majority returns nil once a majority of those who have a vote after a change, this leader among
// them, has answered something that was sent after the call. It waits for two of the longest round
// trips that a leader tolerates: a heartbeat is not sent before the previous one is answered.
//
// Every change of the voters asks this first, since a configuration counts from the moment it is in
// the log. A group that takes out one of three voters while another one is down has no majority,
// and cannot even take the change back. Nor has one that gives the fourth vote to a server that has
// just died while one of the three is down too.
func (r *Replica) majority(ctx context.Context, v voteChange) error {
	began := time.Now()
	_ = r.raft.VerifyLeader() // sends heartbeats
	var deposed error
	decided := r.poll(ctx, 2*r.options.leaderLease(), func() bool {
		if r.Configuration().Voters() == 1 { // then VerifyLeader sends nothing
			r.newEntries.fire()
		}
		deposed = r.leadingErr()
		return deposed != nil || r.answered(v, began)
	})
	switch {
	case decided:
		return deposed
	case r.ctx.Err() != nil:
		return ErrClosed
	}
	return ErrNoMajority
}

// StillLeads reports whether a majority follows this leader in a term after the call has begun.
// Unlike Confirm it needs no applied entry of that term, which a member that is held lacks.
func (r *Replica) StillLeads(ctx context.Context, term uint64) bool {
	return r.majority(ctx, voteChange{}) == nil && r.staysElected(term)
}

// poll waits until cond is true. It returns false after limit, or when ctx ends or this member
// stops.
func (r *Replica) poll(ctx context.Context, limit time.Duration, cond func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	for !cond() {
		select {
		case <-t.C:
		case <-ctx.Done():
			return false
		case <-r.ctx.Done():
			return false
		}
	}
	return true
}

// answered reports whether a majority of the voters after a change, including every server that
// gains a vote, has answered a request that was started after since.
func (r *Replica) answered(v voteChange, since time.Time) bool {
	voters, heard := 0, 0
	if me, ok := r.Configuration().Find(r.options.ID); ok && v.votesAfter(me.ID, me.Voter) {
		voters, heard = 1, 1
	}
	for _, p := range r.Progress() {
		if !v.votesAfter(p.ID, p.Voter) {
			continue
		}
		voters++
		switch {
		case p.LastContact.After(since):
			heard++
		case !p.Voter:
			return false
		}
	}
	return 2*heard > voters
}

// delayEntries delays a request for as long as it could give the best log to a peer without a vote.
// If the leader were lost then, that peer would never be a candidate, and would refuse its vote to
// the others. They may need that vote, since their configurations may be other ones:
//
//   - They lack the entry that takes the peer's vote. So such an entry waits until it is committed.
//   - One of them has an entry of an earlier leader that promotes the peer. So a learner gets no
//     entries until one of this term is committed: then a majority has a better log than that
//     member.
//
// The wait cannot block the commit, which needs only the voters of the latest configuration.
// Heartbeats carry no entries, so leases do not wait either.
func (r *Replica) delayEntries(peer string, req *raft.AppendEntriesRequest) error {
	for r.tooEarlyFor(peer, req) {
		if !r.staysElected(req.Term) || !r.transport.pause(pollInterval) {
			return ErrNotLeader
		}
	}
	return nil
}

// tooEarlyFor reports whether a request has to wait: see delayEntries.
func (r *Replica) tooEarlyFor(peer string, req *raft.AppendEntriesRequest) bool {
	if len(req.Entries) > 0 && !r.hasCommittedIn(req.Term) && !r.Configuration().votes(peer) {
		return true
	}
	return slices.ContainsFunc(req.Entries, func(e *raft.Log) bool {
		if e.Type != raft.LogConfiguration || e.Index <= r.CommitIndex() ||
			fromRaft(raft.DecodeConfiguration(e.Data)).votes(peer) {
			return false
		}
		// A new leader may not know yet that an old entry is committed, and the peer may have got a
		// vote since. For an entry of this term Configuration is of no use: the library begins to
		// send the entry before it adopts it.
		return e.Term == req.Term || !r.Configuration().votes(peer)
	})
}

// cutAtRemoval shortens a request to a removed peer, so that it ends with the entry that removed
// the peer. It returns ErrNoMember if no entry is left. The library may send such a peer a few more
// requests, and the peer's build may be unable to decode what was written after it had left.
func (r *Replica) cutAtRemoval(peer string, req *raft.AppendEntriesRequest) error {
	committed := r.CommittedConfiguration()
	if len(req.Entries) == 0 || committed == nil {
		return nil
	}
	// A member is found without a call of Configuration, which allocates.
	if _, in := committed.Find(peer); in || !hasLeft(peer, committed, r.Configuration()) {
		return nil
	}
	last, first := r.machine.removedAt(peer), req.Entries[0].Index
	if first > last {
		return ErrNoMember
	}
	req.Entries = req.Entries[:min(uint64(len(req.Entries)), last-first+1)]
	return nil
}

// hasCommittedIn reports whether this member knows an entry of a term to be committed.
func (r *Replica) hasCommittedIn(term uint64) bool {
	if r.machine.term.Load() == term { // the usual case, which needs no read of the log
		return true
	}
	latest, _ := r.termOf(r.CommitIndex())
	return latest == term
}

// neverElects is a time-out of the library that does not end.
const neverElects = 100 * 365 * 24 * time.Hour

// keyNewcomer is where a member notes that it is a newcomer, 1, or no longer, 0.
func keyNewcomer() []byte { return []byte("Newcomer") }

// leaderCommits is what a newcomer knows of its leader's commit index.
type leaderCommits struct {
	Term  uint64 // of that leader; 0: none has told a commit index
	First uint64 // the first commit index heard in that term
	Last  uint64 // the highest one; only requests that reach First advance it
}

// keyLeaderCommits is where a newcomer keeps its leaderCommits.
func keyLeaderCommits() []byte { return []byte("LeaderCommits") }

// after returns what is known after a request. It stays the same while the newcomer copies the log,
// so that costs no extra syncs.
func (h leaderCommits) after(req *raft.AppendEntriesRequest) leaderCommits {
	switch commit := req.LeaderCommitIndex; {
	case commit > 0 && req.Term > h.Term:
		return leaderCommits{Term: req.Term, First: commit, Last: commit}
	case req.PrevLogEntry+uint64(len(req.Entries)) >= h.First:
		h.Last = max(h.Last, commit)
	}
	return h
}

func (r *Replica) loadLeaderCommits() error {
	b, err := r.stable.Get(keyLeaderCommits())
	if isNotFound(err) {
		return nil
	}
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, &r.commits)
	}
	return err
}

func (r *Replica) storeLeaderCommits(h leaderCommits) error {
	if h == r.commits || r.stores.over.Load() {
		return nil
	}
	b, err := binary.Append(nil, binary.BigEndian, h)
	if err != nil {
		return err
	}
	if err := r.stable.Set(keyLeaderCommits(), b); err != nil {
		return err
	}
	r.commits = h
	return nil
}

// lookForNewcomer finds out whether this member is a newcomer, before the library starts.
func (r *Replica) lookForNewcomer(d Deps) error {
	blank, err := IsBlank(d.Store)
	if err := errors.Join(err, r.loadLeaderCommits()); err != nil {
		return err
	}
	if blank { // the log may have been emptied, so commit indexes heard earlier no longer count
		r.newcomer.Store(true)
		return errors.Join(r.storeLeaderCommits(leaderCommits{}),
			d.Store.Stable.SetUint64(keyNewcomer(), 1), r.adoptGroupTerm(d))
	}
	n, err := storedNumber(d.Store.Stable, keyNewcomer())
	if err != nil {
		return err
	}
	r.newcomer.Store(n == 1)
	return nil
}

// adoptGroupTerm lets a newcomer begin in a term that the group has reached.
func (r *Replica) adoptGroupTerm(d Deps) error {
	own, err := storedNumber(d.Store.Stable, keyTerm())
	if err != nil || own >= r.options.Term {
		return err
	}
	return d.Store.Stable.SetUint64(keyTerm(), r.options.Term)
}

// checkNewcomer is called at each request of a leader, and finds out whether this newcomer has
// caught up by the requests before.
func (r *Replica) checkNewcomer(req *raft.AppendEntriesRequest) {
	if !r.newcomer.Load() || req.Term < r.Term() {
		return
	}
	committed := max(min(r.commits.Last, r.LastIndex()), r.SnapshotIndex())
	if r.commits.First > 0 && committed >= r.commits.First {
		if term, _ := r.termOf(committed); term == r.commits.Term {
			r.endNewcomer()
			return
		}
	}
	if err := r.storeLeaderCommits(r.commits.after(req)); err != nil {
		r.fail(fmt.Errorf("%w: store %s: %w", ErrStore, keyLeaderCommits(), err))
	}
}

// keepsSilentLeader reports whether this member abstains, and its leader is silent. The library
// forgets a leader when it begins an election, which such a member does not.
func (r *Replica) keepsSilentLeader() bool {
	return r.abstains() && r.filter.silence() > 2*r.options.leaderTimeout()
}

// endNewcomer lets this member vote. Its log is synced first, with any appendfsync: a voter whose
// store was reset may have reported those entries as durable before.
func (r *Replica) endNewcomer() {
	if r.stores.over.Load() {
		return
	}
	if r.syncLog != nil {
		if err := r.syncLog(); err != nil {
			r.fail(fmt.Errorf("%w: sync the log: %w", ErrStore, err))
			return
		}
	}
	if err := r.stable.SetUint64(keyNewcomer(), 0); err != nil {
		r.fail(fmt.Errorf("%w: store %s: %w", ErrStore, keyNewcomer(), err))
		return
	}
	r.past.Store(r.LastIndex())
	r.newcomer.Store(false)
	r.restoreTimeouts()
}
