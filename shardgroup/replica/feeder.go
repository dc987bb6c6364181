package replica

import (
	"math"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A master and its replica are two voters of three: what both have is committed, whatever the
// witness has. If the witness got every entry at once it would cost as much as the replica, for a
// copy that nobody waits for. So a leader holds the entries for a witness back, for holdLimit at
// most, and sends them together: one message and one sync in place of many (docs/adr/0050).
//
// To Raft the witness is a member with a slow network. An entry counts for it when it has the entry
// on its disk, as before, so nothing is acknowledged earlier than it was. What could go wrong is
// that somebody has to wait for the witness, so it gets everything at once as soon as it may be
// needed:
//
//   - The data members that keep up are no majority by themselves (dispensable). That is the case
//     when a replica is down or far behind, and while four members vote because one takes another's
//     place.
//   - A data member keeps up no longer. The leader looks every lookInterval whether they have what
//     was there two looks ago. (One look ago is too strict: on a busy machine every replica is that
//     late now and then, and witnesses that get more messages make it busier.) So a write waits for
//     three times lookInterval at most, and only the first one: then nothing is held back for
//     promptTime. The same happens when a connection breaks. If they are late the next time too,
//     that time is twice as long, and so on (late): some replica always takes longer.
//   - The leader hands over, or the configuration changes (feedWitnessesAndWait).
//   - The witness is a learner, or has more to catch up on than one request holds.
//
// The library's goroutine that sends to the witness blocks in feeder.holdBack with the first entry.
// Before the request is sent, fill adds the entries that were appended meanwhile, and the library
// continues after them. Heartbeats have a goroutine of their own, so leases and elections do not
// know of all this.
//
// Requests to data members are not held back, but filled too: the library does not look at the size
// of entries, and 64 of the largest would take 4 GB, here and where they go. So it puts only
// libraryEntries into a request, and fill adds others as long as there is room.

const (
	// holdLimit is how long an entry may wait for the next request to a witness.
	holdLimit = 50 * time.Millisecond
	// lookInterval is how often a leader looks meanwhile whether the data members keep up.
	lookInterval = 8 * time.Millisecond
	// promptTime is how long witnesses get everything at once after they have been needed.
	promptTime = 100 * time.Millisecond
	// maxPromptTime is how long at most, where the data members are late every time.
	maxPromptTime = 3 * time.Second
	// inFlight is how many entries a data member that keeps up may seem to lack: its answers are on
	// their way.
	inFlight = 8
	// fillBytes is how large a request may get by what is added to it.
	fillBytes = 4 << 20
)

// feeder holds back entries for witnesses, and fills the requests to all members.
type feeder struct {
	member *Replica

	mu      sync.Mutex        // guards what follows
	prompt  time.Time         // until then nothing is held back
	lates   int               // how often in a row the data members did not keep up
	held    map[string]uint64 // for each witness that waits the index before the first entry it lacks
	release chan struct{}     // closed when they are to be sent; nil: nobody waits for that
}

// holdBack returns when a request is to be sent, and fills it.
func (f *feeder) holdBack(peer string, req *raft.AppendEntriesRequest) {
	if len(req.Entries) == 0 {
		return
	}
	release, ok := f.begin(peer, req)
	if !ok {
		f.fill(req, f.member.options.MaxAppend)
		return
	}
	f.await(req, release)
	f.fill(req, math.MaxInt)
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.held, peer)
}

// begin reports whether a request may be held back, and notes that it is.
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
	if f.release == nil {
		f.release = make(chan struct{})
	}
	if f.held == nil {
		f.held = make(map[string]uint64)
	}
	f.held[peer] = prev
	return f.release, true
}

// await waits for as long as the data members keep up, holdLimit at most.
func (f *feeder) await(req *raft.AppendEntriesRequest, release <-chan struct{}) {
	t := time.NewTicker(lookInterval)
	defer t.Stop()
	before, there := req.PrevLogEntry, req.PrevLogEntry+1 // two looks ago, and at the last one
	for began := time.Now(); time.Since(began)+lookInterval <= holdLimit; {
		select {
		case <-t.C:
		case <-release:
			return
		case <-f.member.ctx.Done():
			return
		}
		if !f.dispensable(req.Term, before) {
			f.late()
			return
		}
		before, there = there, f.member.raft.LastIndex()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lates = 0
}

// late sends what is held back since the data members do not keep up.
func (f *feeder) late() {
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

// fill adds to a request the entries after it, up to so many in all, and what is committed by now.
// If this member has led in the request's term all the time, that is what the library would send
// next.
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

// hurry sends what is held back, and holds back nothing for promptTime. It reports whether there
// was anything.
func (f *feeder) hurry() (held bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.send(promptTime)
	return len(f.held) > 0
}

// send sends what is held back, and holds back nothing for some time. The lock is held.
func (f *feeder) send(prompt time.Duration) {
	if until := time.Now().Add(prompt); until.After(f.prompt) {
		f.prompt = until
	}
	if f.release != nil {
		close(f.release)
		f.release = nil
	}
}

// lack is how many entries at the end of the log witnesses wait for. The one before the first of
// them counts too: AppendEntries names it.
func (f *feeder) lack(last uint64) (entries uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, prev := range f.held {
		entries = max(entries, last+1-min(last, prev))
	}
	return entries
}

// FeedWitnesses lets witnesses have everything at once for a while.
func (r *Replica) FeedWitnesses() { r.feeder.hurry() }

// feedWitnessesAndWait sends what is held back and waits until it has arrived, for holdLimit at
// most: a witness may be away.
func (r *Replica) feedWitnessesAndWait() {
	last := r.raft.LastIndex()
	if !r.feeder.hurry() {
		return
	}
	limit := time.NewTimer(holdLimit)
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
