package fsm

import (
	"sync"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
)

// ViewResult says what became of a view.
type ViewResult uint8

// The results of View.
const (
	Served ViewResult = iota // the reply is written
	// For the others nothing is written.
	NotOwned // the slot's gate does not let the command run
	Busy     // a script has been running for too long
	NeedTick // a key has expired by the caller's clock, but not yet by the log time
	Pending  // it needs a slot of the intent, and has to wait for a later entry
	Crosses  // a forwarded script needs the keys of another group
)

// View runs a read-only op on the present state and appends its reply to w. now is the caller's
// clock in ms. A key that expired by now but not by the machine's time makes the answer uncertain:
// see NeedTick.
func (m *Machine) View(op *Op, w *resp.Writer, now int64) ViewResult {
	return m.ViewOn(unlimited{}, op, w, now)
}

// Length says how long a read takes.
type Length uint8

// The lengths of reads.
const (
	ShortRead  Length = iota // some milliseconds at most
	LongRead                 // of very many elements, without a lock
	ScriptRead               // a script that only reads: it may take any time

	Lengths
)

// Processors limits how many reads of each Length run at once (see resp/processors).
type Processors interface {
	Take(n Length) bool // waits for a processor; false: the read was cancelled
	Free(n Length)
}

// unlimited is a Processors without a limit.
type unlimited struct{}

func (unlimited) Take(Length) bool { return true }
func (unlimited) Free(Length)      {}

// ViewOn is View that first takes a processor from p. It returns Busy if p.Take fails.
func (m *Machine) ViewOn(p Processors, op *Op, w *resp.Writer, now int64) ViewResult {
	if op.IsWrite() {
		panic("fsm: a view must not write")
	}
	r := m.views.Get().(*runner)
	defer m.views.Put(r)
	length, lock := ShortRead, m.lockFor(op)
	if op.touches(scripting) {
		length = ScriptRead
	}
	if !m.tryReadLock(lock) { // wait for the lock before holding a processor
		return Busy
	}
	lock.RUnlock()
	result := viewOn(p, length, func() ViewResult {
		return m.viewUpTo(command.LongRead, r, op, w, now)
	})
	if result == tooLong {
		return viewOn(p, LongRead, func() ViewResult { return m.viewCopy(r, op, w, now) })
	}
	return result
}

func viewOn(p Processors, n Length, view func() ViewResult) ViewResult {
	if !p.Take(n) {
		return Busy
	}
	defer p.Free(n)
	return view()
}

// lockFor returns the lock that a view of an op needs.
func (m *Machine) lockFor(op *Op) *sync.RWMutex {
	if op.manySlots() {
		return &m.applying.shared
	}
	return &m.keys.Slot(uint16(op.Slot)).RWMutex
}

// QuickView is View for a caller that must not run for long, such as the event loop. It serves only
// reads of up to command.QuickRead elements. Any result but Served means that nothing was written.
func (m *Machine) QuickView(op *Op, w *resp.Writer, now int64) ViewResult {
	if !mayCopy(op) { // view would run it to its end, however long that takes
		return tooLong
	}
	r := m.views.Get().(*runner)
	defer m.views.Put(r)
	return m.viewUpTo(command.QuickRead, r, op, w, now)
}

// MaxPrefetched is how many keys one Prefetch looks at.
const MaxPrefetched = keyspace.MaxPrefetched

// Prefetch loads keys that are about to be read into the processor's cache. It never waits.
func (m *Machine) Prefetch(database uint32, keys [][]byte) { m.keys.Prefetch(database, keys) }

// viewUpTo is view with a limit: a read that wants more than most elements returns tooLong.
func (m *Machine) viewUpTo(most int, r *runner, op *Op, w *resp.Writer, now int64) ViewResult {
	if mayCopy(op) {
		r.ctx.MaxElements = most
	}
	result := m.view(r, op, w, now)
	r.ctx.MaxElements = 0
	return result
}

func (m *Machine) view(r *runner, op *Op, w *resp.Writer, now int64) ViewResult {
	lock := m.lockFor(op)
	if !lock.TryRLock() && !m.awaitLock(r, lock) {
		return Busy
	}
	defer lock.RUnlock()
	machine := m.Now() // under the lock, so that it is not older than the keys
	r.begin(max(now, machine), machine, r.viewHeader(now))
	r.reseed()
	if !r.admit(op) {
		return max(r.obstacle, NotOwned)
	}
	mark := w.Len()
	if op.touches(scripting) {
		e, ended := m.beginScripts(false)
		defer ended()
		r.ctx.Stopped, r.evaluation = &e.stop, e
		defer func() { r.ctx.Stopped, r.evaluation = nil, nil }()
	}
	r.tryOp(op, w)
	return r.viewed(w, mark)
}

// awaitLock is tryReadLock for a view. A QuickView gives up at once while a script runs.
func (m *Machine) awaitLock(r *runner, lock *sync.RWMutex) bool {
	quick := r.ctx.MaxElements == command.QuickRead
	return !(quick && m.running.oldest() != nil) && m.tryReadLock(lock)
}

// tryReadLock takes a lock for reading. It gives up when a script that has the lock has been
// running for too long.
func (m *Machine) tryReadLock(lock *sync.RWMutex) bool {
	return lock.TryRLock() || m.tryToLock(lock.TryRLock, lock.RLock)
}

// tryLock locks Machine.applying exclusively. It gives up as tryReadLock does.
func (m *Machine) tryLock() bool { return m.tryToLock(m.applying.TryLock, m.applying.Lock) }

func (m *Machine) tryToLock(try func() bool, wait func()) bool {
	for !try() {
		e := m.running.oldest()
		if e == nil {
			wait()
			return true
		}
		select {
		case <-e.done:
		case <-e.busy:
			return false
		}
	}
	return true
}
