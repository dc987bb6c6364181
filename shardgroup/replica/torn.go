package replica

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// What a member does whose log is torn (persistence.GroupStore.Torn).
//
// The end that was cut off its log may have been an append that never finished. It may also have
// been damage to entries that this member had acknowledged. If it voted by what is left, it could
// elect a leader that lacks committed entries. So it neither votes nor becomes a candidate, also
// after further restarts, until its log is known to be complete in one of two ways:
//
//   - A leader has caught it up (noteLeaderLog). The log must have an entry of that leader's term,
//     and so all that earlier leaders have committed. It must also reach the entry that the leader
//     has first tried to append to: the leader counts this member for no entry after that one. A
//     commit index would not do, since the leader may still commit by an answer from before the
//     crash.
//   - All other voters have told where their logs end (askVoters), and none ends later than this
//     one. Of each committed entry one of them has a copy. If one does end later, this member votes
//     for logs that are as good as the best, and the new leader catches it up.
//
// Every member tells, even a torn one. So a group whose logs are all torn elects a leader as soon
// as all voters are back, and a lone voter goes on at once. While a voter stays away the others may
// have to wait for it, and name it (Awaited). A recovered group has new stores, which are not torn.
//
// The rule for newcomers (members.go) does not fit: only a leader ends their wait.
//
// The question is a request for a pre-vote in the term questionTerm. Its Addr names the voters that
// are awaited, and the answer's Addr is the last entry. A peer of release 0.2.0 takes the question
// for a pre-vote, which changes nothing there. So it is asked about the last entry of its own
// latest request for a pre-vote: if it grants that, its log ends no later.

// questionTerm is the term of a request for a pre-vote that asks where a log ends.
const questionTerm = math.MaxUint64

// questionAge is for how many election times a question shows that its sender waits. A round of
// questions may take a dial and a request, of two election times each.
const questionAge = 6

// keyTornTarget is where a torn member keeps tornLog.target, if its log does not reach that.
func keyTornTarget() []byte { return []byte("TornTarget") }

// tornLog is what a member knows about its own torn log, and about those of others.
type tornLog struct {
	set   atomic.Bool  // this member's log is torn
	clear func() error // GroupStore.ClearTorn

	mu         sync.Mutex       // guards the rest
	leaderTerm uint64           // of the leader that has set target in this process; 0: none has
	target     Entry            // a log that reaches it is caught up
	told       map[string]Entry // where the logs of other voters end
	candidates map[string]Entry // the same by their requests for pre-votes, which may be old
	wait       Wait             // this member's, or else the latest that another has told of
	waitedAt   time.Time        // when wait was last confirmed
}

// Wait says why a group has no leader: a member whose log is torn waits for other voters.
type Wait struct {
	Torn   string   // the member's server id
	Voters []string // those that have not answered it, or else the one with the best log
}

// Awaited returns the wait of this member, or of one that has just asked it.
func (r *Replica) Awaited() (w Wait, ok bool) {
	t := &r.torn
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.wait, len(t.wait.Voters) > 0 && time.Since(t.waitedAt) < questionAge*r.options.election()
}

// AwaitedVoters returns the voters for which this member itself waits.
func (r *Replica) AwaitedVoters() []string {
	if w, ok := r.Awaited(); ok && w.Torn == r.options.ID {
		return w.Voters
	}
	return nil
}

// Torn reports whether this member's log may lack entries that it has acknowledged.
func (r *Replica) Torn() bool { return r.torn.set.Load() }

// abstains reports whether this member must not become a candidate.
func (r *Replica) abstains() bool { return r.newcomer.Load() || r.Torn() }

// lookForTorn finds out whether this member's log is torn, before the library starts.
func (r *Replica) lookForTorn(d Deps) error {
	if !d.Store.Torn {
		return nil
	}
	t := &r.torn
	t.set.Store(true)
	t.clear, t.told, t.candidates = d.Store.ClearTorn, map[string]Entry{}, map[string]Entry{}
	b, err := r.stable.Get(keyTornTarget())
	if isNotFound(err) {
		return nil
	}
	if err == nil {
		_, err = binary.Decode(b, binary.BigEndian, &t.target)
	}
	return err
}

// awaitCompleteLog runs while the log is torn. It asks the voters whenever no leader is heard.
func (r *Replica) awaitCompleteLog() {
	for !r.poll(r.ctx, r.options.election()/2, r.logIsComplete) {
		if r.ctx.Err() != nil {
			return
		}
		if r.filter.silence() >= r.options.election() {
			r.askVoters()
		}
	}
	if r.stores.over.Load() || r.syncLog != nil && r.stores.check("sync log", r.syncLog()) != nil ||
		r.stores.check("note that the log is complete", r.torn.clear()) != nil {
		return // this member has failed
	}
	r.log.Info("the torn log lacks nothing that another voter has: this member votes again",
		"member", r.options.ID)
	r.torn.noteWait(Wait{})
	r.torn.set.Store(false)
	r.restoreTimeouts()
}

// logIsComplete reports whether a leader has caught this member up, or no voter has a better log.
func (r *Replica) logIsComplete() bool {
	last, t := r.Last(), &r.torn
	t.mu.Lock()
	caughtUp := t.leaderTerm > 0 && !last.Before(t.target)
	t.mu.Unlock()
	return caughtUp || r.supports(last)
}

// supports reports whether a log that ends at an entry has all that this member may have lost.
func (r *Replica) supports(last Entry) bool { return !r.Torn() || len(r.votersAhead(last)) == 0 }

// votersAhead returns the other voters that have not told where their logs end. If all have, it
// returns the one with the best log, provided that this ends later than last.
func (r *Replica) votersAhead(last Entry) []string {
	voters, t := r.otherVoters(), &r.torn
	t.mu.Lock()
	defer t.mu.Unlock()
	var silent, best []string
	for _, id := range voters {
		if end, ok := t.told[id]; !ok {
			silent = append(silent, id)
		} else if last.Before(end) {
			last, best = end, []string{id}
		}
	}
	if len(silent) > 0 {
		return silent
	}
	return best
}

func (r *Replica) otherVoters() []string {
	self := func(id string) bool { return id == r.options.ID }
	return slices.DeleteFunc(r.Configuration().VoterIDs(), self)
}

// noteLeaderLog sets the target at the first request of a leader that is no heartbeat. If this
// member lacks the entry, its refusal makes the leader go back. So the target is stored before.
func (r *Replica) noteLeaderLog(req *raft.AppendEntriesRequest) error {
	if !r.Torn() || isHeartbeat(req) || req.Term < r.Term() {
		return nil
	}
	t := &r.torn
	t.mu.Lock()
	known, target := req.Term <= t.leaderTerm, t.target
	t.mu.Unlock()
	if known {
		return nil
	}
	if next := (Entry{Index: req.PrevLogEntry, Term: req.Term}); target.Before(next) {
		target = next
	}
	if target.Index > 0 && r.Last().Before(target) {
		if err := r.stable.Set(keyTornTarget(), encodeEntry(target)); err != nil {
			return r.stores.check("store "+string(keyTornTarget()), err)
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leaderTerm, t.target = req.Term, target
	return nil
}

// askVoters asks all other voters where their logs end, and notes for whom this member still waits.
// Those that have told are asked again: a log can get shorter.
func (r *Replica) askVoters() {
	before := r.AwaitedVoters()
	var questions sync.WaitGroup
	for _, id := range r.otherVoters() {
		questions.Go(func() { r.askVoter(id, before) })
	}
	questions.Wait()
	now := Wait{Torn: r.options.ID, Voters: r.votersAhead(r.Last())}
	r.torn.noteWait(now)
	if len(now.Voters) > 0 && !slices.Equal(now.Voters, before) {
		r.log.Warn("this member's log is torn, and may lack acknowledged writes: it waits for a "+
			"leader, or for these voters. Start them; if they are gone for good, see the runbook",
			"member", r.options.ID, "voters", strings.Join(now.Voters, ","))
	}
}

// askVoter asks one voter, and tells it which ones are awaited.
func (r *Replica) askVoter(id string, awaited []string) {
	t := &r.torn
	t.mu.Lock()
	end := t.candidates[id]
	t.mu.Unlock()
	req := &raft.RequestPreVoteRequest{
		RPCHeader: header(), Term: questionTerm, LastLogIndex: end.Index, LastLogTerm: end.Term,
	}
	req.ID, req.Addr = []byte(r.options.ID), []byte(strings.Join(awaited, " "))
	var resp raft.RequestPreVoteResponse
	err := r.transport.retry(func() error {
		return r.transport.NetworkTransport.RequestPreVote(
			raft.ServerID(id), raft.ServerAddress(id), req, &resp)
	})
	if err != nil || !resp.Granted {
		return
	}
	if len(resp.ID) == 0 && len(resp.Addr) > 0 { // the library's own answers have an id
		if _, err := binary.Decode(resp.Addr, binary.BigEndian, &end); err != nil {
			return
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.told[id] = end
}

// answerQuestion is called at each request for a pre-vote. It returns the answer if that is the
// question of a torn member, and otherwise nil.
func (r *Replica) answerQuestion(req *raft.RequestPreVoteRequest) *raft.RequestPreVoteResponse {
	t, from := &r.torn, string(req.ID)
	if req.Term != questionTerm {
		if r.Torn() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.candidates[from] = Entry{Index: req.LastLogIndex, Term: req.LastLogTerm}
		}
		return nil
	}
	if !r.Torn() && len(req.Addr) > 0 {
		t.noteWait(Wait{Torn: from, Voters: strings.Fields(string(req.Addr))})
	}
	resp := &raft.RequestPreVoteResponse{RPCHeader: header(), Term: r.Term(), Granted: true}
	resp.Addr = encodeEntry(r.LastStored())
	return resp
}

func (t *tornLog) noteWait(w Wait) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.wait, t.waitedAt = w, time.Now()
}

func encodeEntry(e Entry) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, e.Index), e.Term)
}

// Describe returns the wait as a part of a sentence. name gives what to call a server.
func (w Wait) Describe(name func(serverID string) string) string {
	var names []string
	for _, id := range w.Voters {
		names = append(names, name(id))
	}
	return fmt.Sprintf("a log on %s is torn, so it waits for %s", name(w.Torn),
		strings.Join(names, " and "))
}
