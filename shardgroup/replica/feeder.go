package replica

import (
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A master and its replica are two voters of three: what both have is committed, whatever the
// witness has. If the witness got every entry at once it would cost as much as the replica, for a
// copy that no commit waits for. So a leader delays the entries for a witness, for maxDelay at
// most, and sends them together: one message and one sync in place of many (docs/adr/0050).
//
// To Raft the witness is a member with a slow network. An entry counts for it when it has the entry
// on its disk, as before, so nothing is acknowledged earlier than it was. What could go wrong is
// that a commit has to wait for the witness, so the witness gets everything at once as soon as it
// may be needed:
//
//   - The data members that keep up are no majority by themselves (dispensable). That is the case
//     when a replica is down or far behind, and while four members vote because one takes another's
//     place.
//   - A data member keeps up no longer. The leader checks every lagCheckInterval whether the data
//     members have what its log had two checks ago. (One check ago is too strict: on a busy machine
//     every replica is that late now and then, and witnesses that get more messages make it
//     busier.) So a write waits for three times lagCheckInterval at most, and only the first one:
//     then nothing is delayed for promptTime. The same happens when a connection breaks. If they
//     are late the next time too, that time is twice as long, and so on (backOff): some replica
//     always takes longer.
//   - The leader transfers leadership, or the configuration changes (feedWitnessesAndWait).
//   - The witness is a learner, or has more to catch up on than MaxAppend entries.
//
// The library's goroutine that sends to the witness blocks in feeder.delayAndFill with the first
// entry. Before the request is sent, fill adds the entries that were appended meanwhile, and the
// library continues after them. Heartbeats have a goroutine of their own, so leases and elections
// do not know of all this.
//
// Requests to data members are not delayed, but filled too: the library does not look at the size
// of entries, and 64 of the largest would take 4 GB, here and where they go. So it puts only
// libraryEntries into a request, and fill adds others, up to fillBytes and entryLimit.

const (
	// maxDelay is how long an entry may wait for the next request to a witness.
	maxDelay = 50 * time.Millisecond
	// lagCheckInterval is how often a leader checks meanwhile whether the data members keep up.
	lagCheckInterval = 8 * time.Millisecond
	// promptTime is how long witnesses get everything at once after they have been needed.
	promptTime = 100 * time.Millisecond
	// maxPromptTime bounds that time, which doubles while the data members are late every time.
	maxPromptTime = 3 * time.Second
	// inFlight is how many entries a data member that keeps up may seem to lack: its answers are on
	// their way.
	inFlight = 8
	// fillBytes is how large a request may get by what is added to it.
	fillBytes = 4 << 20
	// fillEntries is how many entries a request that is not delayed may grow to.
	fillEntries = 4096
)

// feeder delays entries for witnesses, and fills the requests to all members.
type feeder struct {
	member *Replica

	mu      sync.Mutex        // guards what follows
	prompt  time.Time         // until then no request is delayed
	lates   int               // how often in a row the data members did not keep up
	delayed map[string]uint64 // PrevLogEntry of each witness's delayed request
	sendNow chan struct{}     // closed to end all delays; nil until a request is delayed
}

// delayAndFill delays a request if it is for a witness that is not needed now, and then fills it.
func (f *feeder) delayAndFill(peer string, req *raft.AppendEntriesRequest) {
	if len(req.Entries) == 0 {
		return
	}
	sendNow, ok := f.begin(peer, req)
	if !ok {
		f.fill(req, f.entryLimit(peer, req.Term))
		return
	}
	f.await(req, sendNow)
	f.fill(req, math.MaxInt)
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.delayed, peer)
}

// begin reports whether a request may be delayed, and notes that it is.
func (f *feeder) begin(peer string, req *raft.AppendEntriesRequest) (<-chan struct{}, bool) {
	if !f.member.witness(peer) {
		return nil, false
	}
	prev := req.PrevLogEntry
	more := f.member.raft.LastIndex()-prev > uint64(f.member.options.MaxAppend)
	to, _ := f.member.Configuration().Find(peer)
	if more || !to.Voter || !f.dispensable(req.Term, prev-min(prev, inFlight)) {
		return nil, false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if time.Now().Before(f.prompt) {
		return nil, false
	}
	if f.sendNow == nil {
		f.sendNow = make(chan struct{})
	}
	if f.delayed == nil {
		f.delayed = make(map[string]uint64)
	}
	f.delayed[peer] = prev
	return f.sendNow, true
}

// await waits for as long as the data members keep up, maxDelay at most.
func (f *feeder) await(req *raft.AppendEntriesRequest, sendNow <-chan struct{}) {
	t := time.NewTicker(lagCheckInterval)
	defer t.Stop()
	before, there := req.PrevLogEntry, req.PrevLogEntry+1 // last index two checks, one check ago
	for began := time.Now(); time.Since(began)+lagCheckInterval <= maxDelay; {
		select {
		case <-t.C:
		case <-sendNow:
			return
		case <-f.member.ctx.Done():
			return
		}
		if !f.dispensable(req.Term, before) {
			f.backOff()
			return
		}
		before, there = there, f.member.raft.LastIndex()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lates = 0
}

// backOff ends the delays because the data members lag, for twice as long as the last time.
func (f *feeder) backOff() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.send(min(promptTime<<f.lates, maxPromptTime))
	if promptTime<<f.lates < maxPromptTime {
		f.lates++
	}
}

// dispensable reports whether the data members that have the log up to an index are a majority by
// themselves.
func (f *feeder) dispensable(term, index uint64) bool {
	c, have := f.member.Configuration(), 0
	for _, s := range c.Servers {
		if s.Voter && !f.member.witness(s.ID) && (s.ID == f.member.options.ID ||
			f.member.evidence.contact(s.ID, term).matched >= index) {
			have++
		}
	}
	return 2*have > c.Voters()
}

// entryLimit returns how many entries a request to a peer may have. A peer that is far away, or has
// a slow disk, takes few requests a second, and keeps up only if they are long. But while the
// library looks for the place where two logs match, it sends one request for each entry. So
// requests begin short in each term, and double as the peer accepts them.
func (f *feeder) entryLimit(peer string, term uint64) int {
	accepted := f.member.evidence.contact(peer, term).entries
	return max(f.member.options.MaxAppend, min(2*accepted, fillEntries))
}

// shorten cuts a request that has failed back to MaxAppend entries, and lets the next ones begin
// short again. Over a narrow link it might miss its deadline each time.
func (f *feeder) shorten(peer string, req *raft.AppendEntriesRequest) {
	if most := f.member.options.MaxAppend; len(req.Entries) > most {
		req.Entries = req.Entries[:most]
		f.member.evidence.forgetEntries(peer)
	}
}

// fill appends the following entries of the log to a request, up to most in all, and updates its
// commit index. It does so only if this member still leads in the request's term: then the library
// would send just these entries next.
func (f *feeder) fill(req *raft.AppendEntriesRequest, most int) {
	r := f.member
	commit, last := r.raft.CommitIndex(), r.raft.LastIndex()
	entries, bytes := req.Entries, requestBytes(req)
	next := entries[len(entries)-1].Index + 1
	for i := next; i <= last && bytes < fillBytes && len(entries) < most; i++ {
		e := new(raft.Log)
		if err := r.entries.GetLog(i, e); err != nil {
			break
		}
		entries, bytes = append(entries, e), bytes+len(e.Data)
	}
	if term, ok := r.LeadingTerm(); ok && term == req.Term && !r.stores.over.Load() {
		req.Entries, req.LeaderCommitIndex = entries, max(commit, req.LeaderCommitIndex)
	}
}

// hurry sends the delayed requests, and delays none for promptTime. It reports whether there were
// any.
func (f *feeder) hurry() (delayed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.send(promptTime)
	return len(f.delayed) > 0
}

// send sends the delayed requests, and delays none for the given time. f.mu is held.
func (f *feeder) send(prompt time.Duration) {
	if until := time.Now().Add(prompt); until.After(f.prompt) {
		f.prompt = until
	}
	if f.sendNow != nil {
		close(f.sendNow)
		f.sendNow = nil
	}
}

// lack returns how many entries at the end of the log the delayed requests need, including their
// PrevLogEntry.
func (f *feeder) lack(last uint64) (entries uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, prev := range f.delayed {
		entries = max(entries, last+1-min(last, prev))
	}
	return entries
}

// FeedWitnesses lets witnesses have everything at once for a while.
func (r *Replica) FeedWitnesses() { r.feeder.hurry() }

// feedWitnessesAndWait sends the delayed requests and waits until they have arrived, for maxDelay
// at most: a witness may be away.
func (r *Replica) feedWitnessesAndWait() {
	last := r.raft.LastIndex()
	if !r.feeder.hurry() {
		return
	}
	limit := time.NewTimer(maxDelay)
	defer limit.Stop()
	for {
		advanced := r.Advanced()
		if r.witnessesHave(last) {
			return
		}
		select {
		case <-advanced:
		case <-limit.C:
			return
		case <-r.ctx.Done():
			return
		}
	}
}

// witnessesHave reports whether the witnesses that vote have the log up to an index.
func (r *Replica) witnessesHave(index uint64) bool {
	for _, p := range r.Progress() {
		if p.Voter && r.witness(p.ID) && p.Matched < index {
			return false
		}
	}
	return true
}
