package replica

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// What becomes of an entry at which processes die (adr/0027).
//
// Some faults end a process whatever it does: a stack or a memory that is exhausted, a fault in
// native code. If an entry causes one, each member dies when it applies it, again at every restart,
// and the group is gone for good. So a member marks, in numbers that outlive the process
// (persistence.Marks), where it is. A start that finds that processes have died at the same entry
// three times in a row holds there: the state machine gets neither this entry nor any after it,
// takes no snapshot, and shows nothing, while Raft goes on: the member votes and keeps its log.
//
// Writing a mark is a system call, and each entry would need two: one before it is applied, and one
// after. The mark after is needed before a client hears of the entry. The mark before is normally
// left out: entries are applied in order, so a process that dies has died at the entry after
// markApplied (unnamed), or at none. These entries get both marks (markBeforeUpTo):
//
//   - Those that the log had when the process started: some of them were applied before.
//   - carefulEntries after a place where a process has died.
//   - All up to an entry at which the member is held.
//
// No member gives an entry up: another one may have applied and acknowledged it. A hold ends when
// a snapshot leads past the entry (shardgroup/hold.go), when a recovery ends the group, or when the
// node is started again and survives the entry. Each such start makes one attempt.
//
// Up to release 0.2.0 a group could skip an entry, which the map then lists (Options.Skipped). A
// member notes these in its marks before it applies anything, since its map may be older for a
// while after a restart. It sends a no-op in their place (hideSkipped), since the map of a new
// member may lack one.

// ErrHeld is what an entry is answered with that a member does not apply.
var ErrHeld = errors.New("the state machine is held before an entry at which the process has died")

// ErrSkipped is what an entry is answered with that no member applies.
var ErrSkipped = errors.New("the entry is skipped by all members")

const (
	// deadlyStarts is how often in a row a process has to die at an entry before the entry is held.
	deadlyStarts = 3
	// wasHeld, in place of the number of deaths, says that a start has held there since the last.
	wasHeld = deadlyStarts + 1
	// carefulEntries is how many entries are marked twice after one at which a process has died.
	carefulEntries = 1000
	// unnamed, in place of an index, means the state machine's first entry after markApplied.
	unnamed = math.MaxUint64
)

// The numbers of persistence.Marks.
const (
	markApplying     = iota // the entry that is being applied, 0 between entries, or unnamed
	markApplyingTerm        // and its term
	markApplied             // the highest entry that was ever applied
	markSuspect             // the entry at which the last process died
	markSuspectTerm         // and its term
	markDeaths              // how many processes in a row died there, or wasHeld
	markSkipped             // unused; the indexes and terms of the skipped entries follow
)

// Entry names an entry of the log.
type Entry struct{ Index, Term uint64 }

// Before reports whether a log that ends at e is less up to date than one that ends at other, by
// Raft's rule for elections.
func (e Entry) Before(other Entry) bool {
	return e.Term < other.Term || e.Term == other.Term && e.Index < other.Index
}

// suspects decides for each entry whether it may be applied. The state machine's goroutine uses it.
type suspects struct {
	marks          *persistence.Marks
	skipped        []Entry // fixed once a member runs, so any goroutine may read it
	heldBefore     bool    // an earlier opening has held at the suspect, and no process has died since
	died           uint64  // the entry at which the last process died; 0 once it is applied
	markBeforeUpTo uint64  // entries up to this index are marked before they are applied, too
	fail           func(error)
	writing        *stopwatch    // nil, or runs while the marks are written
	begun          chan struct{} // signals that a hold has begun

	mu      sync.Mutex // guards hold, and writes of suspect
	hold    Entry      // Index 0: not held
	suspect Entry      // not to be applied; Index 0: none
}

// newSuspects reads the marks that the last process left. last is the log's last index, skipped is
// Options.Skipped. fail is called if the marks cannot be written.
func newSuspects(
	marks *persistence.Marks, last uint64, skipped []Entry, fail func(error),
) (*suspects, error) {
	s := &suspects{
		marks: marks, markBeforeUpTo: math.MaxUint64, fail: fail, begun: make(chan struct{}, 1),
	}
	s.learn(skipped)
	durable := marks.Load(markDeaths) == 0 && len(s.skipped) == 0
	suspect, deaths := s.deaths(last)
	switch {
	case marks.Kept() || suspect.Index == unnamed:
	case deaths > 0:
		s.noteApplied(suspect.Index - 1)
	default:
		s.noteApplied(last)
	}
	s.died = suspect.Index
	s.markBeforeUpTo = max(last, marks.Load(markApplied))
	if deaths > 0 {
		s.markBeforeUpTo += carefulEntries
	}
	if deaths >= deadlyStarts && !slices.Contains(s.skipped, suspect) {
		s.heldBefore = marks.Load(markDeaths) >= wasHeld
		s.suspect, deaths = suspect, wasHeld
		s.markBeforeUpTo = max(s.markBeforeUpTo, suspect.Index) // or an unnamed death ends the hold
	}
	marks.Store(markSuspect, suspect.Index)
	marks.Store(markSuspectTerm, suspect.Term)
	marks.Store(markDeaths, deaths)
	marks.Store(markApplying, 0)
	if durable && deaths == 0 {
		return s, marks.Flush()
	}
	return s, marks.Sync()
}

// retry lets the entry be applied at which an earlier opening was held. Until that has succeeded
// the marks say that the member is held, so one more death renews the hold.
func (s *suspects) retry() {
	if s.heldBefore {
		s.suspect = Entry{}
		s.marks.Store(markDeaths, deadlyStarts)
		s.write(s.marks.Sync)
	}
}

// deaths returns the entry at which processes have died in a row until now, and how many. An entry
// that is held stays so, even if the process is killed while it applies what comes before. If the
// log ends at markApplied, no entry can have caused the death.
func (s *suspects) deaths(last uint64) (e Entry, deaths uint64) {
	e, deaths = s.entry(markSuspect), s.marks.Load(markDeaths)
	now := s.entry(markApplying)
	switch {
	case !s.marks.Kept(): // markApplying may be stale, so no new death is counted
		if deaths > 0 {
			return e, deaths
		}
	case now.Index == unnamed:
		if last == 0 || last > s.marks.Load(markApplied) {
			return Entry{Index: unnamed}, 1
		}
	case now.Index != 0 && now == e:
		return e, deaths + 1
	case deaths >= deadlyStarts && now.Index < e.Index:
		return e, deaths
	case now.Index != 0:
		return now, 1
	}
	return Entry{}, 0
}

// entry reads an index and the term after it.
func (s *suspects) entry(at int) Entry { return Entry{s.marks.Load(at), s.marks.Load(at + 1)} }

// skippedPlaces returns how many skipped entries fit into marks.
func skippedPlaces(marks *persistence.Marks) int { return (marks.Len() - markSkipped - 1) / 2 }

// AppendSkipped appends the skipped entries in a data member's marks that known lacks. It reads all
// places, of which the unused ones are zero, since their count may be damaged.
func AppendSkipped(known []Entry, marks *persistence.Marks) []Entry {
	for i := range skippedPlaces(marks) {
		at := markSkipped + 1 + 2*i
		if e := (Entry{marks.Load(at), marks.Load(at + 1)}); e.Index != 0 && !slices.Contains(known, e) {
			known = append(known, e)
		}
	}
	return known
}

// HeldAt returns the entry at which a closed data member is held, zero if there is none, and the
// highest index that it has ever applied.
func HeldAt(marks *persistence.Marks) (held Entry, applied uint64) {
	if marks.Load(markDeaths) >= deadlyStarts {
		held = Entry{marks.Load(markSuspect), marks.Load(markSuspectTerm)}
	}
	return held, marks.Load(markApplied)
}

// learn merges the given skipped entries with those in the marks, and stores as many as fit.
func (s *suspects) learn(known []Entry) {
	s.skipped = AppendSkipped(slices.Clone(known), s.marks)
	n := min(len(s.skipped), skippedPlaces(s.marks))
	for i, e := range s.skipped[:n] {
		s.marks.Store(markSkipped+1+2*i, e.Index)
		s.marks.Store(markSkipped+2+2*i, e.Term)
	}
}

// decision is what to do with an entry.
type decision uint8

const (
	applyEntry decision = iota
	skipEntry
	holdEntry
)

// decide is asked before each entry. After applyEntry, noteApplied must follow.
func (s *suspects) decide(e Entry) decision {
	if len(s.skipped) > 0 && slices.Contains(s.skipped, e) {
		return skipEntry
	}
	if s.suspect.Index != 0 && e.Index >= s.suspect.Index && s.holds(e) {
		return holdEntry
	}
	if !s.marksOnlyAfter() {
		s.markBefore(e)
	}
	return applyEntry
}

// hideSkipped replaces the skipped entries of a request by no-ops of the same index and term.
func (s *suspects) hideSkipped(req *raft.AppendEntriesRequest) {
	if s == nil || len(s.skipped) == 0 {
		return
	}
	for i, e := range req.Entries {
		if slices.Contains(s.skipped, Entry{e.Index, e.Term}) {
			req.Entries[i] = &raft.Log{Index: e.Index, Term: e.Term, Type: raft.LogNoop}
		}
	}
}

// marksOnlyAfter reports whether the mark before each entry is being left out.
func (s *suspects) marksOnlyAfter() bool { return s.marks.Load(markApplying) == unnamed }

// markBefore marks the entry that is about to be applied.
func (s *suspects) markBefore(e Entry) {
	if s.died == unnamed && e.Index > s.marks.Load(markApplied) { // the last process died here
		s.died = e.Index
		s.marks.Store(markSuspect, e.Index)
		s.marks.Store(markSuspectTerm, e.Term)
	}
	s.marks.Store(markApplyingTerm, e.Term)
	s.marks.Store(markApplying, e.Index)
	s.write(s.marks.Flush)
}

// halted marks the entry at which the state machine has halted, which counts as a death there.
func (s *suspects) halted(e Entry) {
	if s != nil {
		s.markBefore(e)
	}
}

// close marks a clean shutdown, so that the next start counts no death. No entry may follow it.
func (s *suspects) close() {
	if s != nil && s.marksOnlyAfter() {
		s.marks.Store(markApplying, 0)
		s.write(s.marks.Flush)
	}
}

// holds reports whether the member is held at or before e. It begins the hold if e is the suspect.
func (s *suspects) holds(e Entry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.hold.Index != 0:
	case e == s.suspect:
		s.hold = e
		s.begun <- struct{}{}
	default:
		s.suspect = Entry{} // the log has another entry there by now
	}
	return s.hold.Index != 0
}

// noteApplied notes that everything up to an index was applied, and that nothing is being applied.
// It is called before the entry's clients are answered.
func (s *suspects) noteApplied(index uint64) {
	next := uint64(0)
	if index >= s.markBeforeUpTo {
		next = unnamed
	}
	s.marks.Store(markApplying, next)
	if index > s.marks.Load(markApplied) {
		s.marks.Store(markApplied, index)
		if s.died == unnamed { // a snapshot has led past the entry
			s.died = index
		}
	}
	if s.died == 0 || index < s.died {
		s.write(s.marks.Flush)
		return
	}
	s.died = 0
	s.marks.Store(markDeaths, 0)
	s.write(s.marks.Sync)
}

// write writes the marks, and ends this member if that fails.
func (s *suspects) write(marks func() error) {
	if s.writing != nil {
		s.writing.start()
		defer s.writing.stop()
	}
	if err := marks(); err != nil {
		s.fail(fmt.Errorf("%w: marks: %w", ErrStore, err))
	}
}

// restored says that a snapshot has taken the state to an index.
func (s *suspects) restored(index uint64) {
	s.noteApplied(index)
	if s.suspect.Index != 0 && index >= s.suspect.Index {
		s.endHold()
	}
}

func (s *suspects) endHold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.suspect, s.hold = Entry{}, Entry{}
}

// held returns the entry before which the member is held.
func (s *suspects) held() (e Entry, ok bool) {
	if s == nil {
		return Entry{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hold, s.hold.Index != 0
}

// Skipped returns the entries that this member skips: Options.Skipped of this and earlier starts,
// and any that release 0.2.0 has given up in this store. The caller must not change them.
func (r *Replica) Skipped() []Entry {
	if r.machine.suspects == nil {
		return nil
	}
	return r.machine.suspects.skipped
}

// Held returns where this member is held, if it is.
func (r *Replica) Held() (Entry, bool) { return r.machine.suspects.held() }

// HoldBegun delivers a signal when this member is held.
func (r *Replica) HoldBegun() <-chan struct{} {
	if r.machine.suspects == nil {
		return nil
	}
	return r.machine.suspects.begun
}

// watchDeaths sets up the machine's suspects, if Options.MayHold is set.
func (r *Replica) watchDeaths(d Deps) error {
	if !r.options.MayHold {
		return nil
	}
	last, err := d.Store.Log.LastIndex()
	if err != nil {
		return err
	}
	r.machine.suspects, err = newSuspects(d.Store.Marks, last, r.options.Skipped, r.Fail)
	if err != nil {
		return err
	}
	if r.options.RetryHeld {
		r.machine.suspects.retry()
	}
	r.machine.suspects.writing = &r.stores.marking
	if a, ok := d.FSM.(Answerer); ok {
		a.OnApplied(r.machine.suspects.noteApplied)
	}
	return nil
}
