package shardgroup

import (
	"fmt"
	"io"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// member is a data member's state machine: it applies committed entries to the
// current fsm.Machine and answers the batches that this process proposed.
type member struct {
	proposer  uint64
	inflight  *inflight
	requeue   func([]*pending)     // takes requests that have to be evaluated anew
	resubmit  func([]*fsm.Request) // takes the commands of clients that go on waiting in a new term
	fail      func(error)          // stops the node: the state can no longer be trusted
	digests   verify.Digests
	samples   verify.Samples
	saved     savedChanges
	panics    panics
	options   fsm.Options        // of its machines
	newest    slotmap.Level      // the highest level that this node knows
	applying  func(entry []byte) // a hook for tests; may be nil
	onApplied func(index uint64) // nil, or called after each entry, before its clients are answered
	machine   atomic.Pointer[fsm.Machine]
	halted    error         // why an entry could not be applied; only the applier uses it
	term      uint64        // of the latest entry; only the applier uses it
	broken    atomic.Bool   // the state is wrong, and must not be read
	dropped   atomic.Bool   // there is no state: during Restore, and after Close
	termSeen  atomic.Uint64 // term of the latest applied NewTerm entry of this process
	restores  atomic.Uint64 // how many snapshots were loaded
	changed   atomic.Uint64 // see Group.LastChange
	growth    logGrowth
	loading   loading

	savedKeyBytes atomic.Uint64      // keyBytesOf the state that was last written or loaded
	makeSpace     func(bytes uint64) // diskSpace.makeSpaceToCompact

	mu      sync.Mutex // guards waiters
	waiters map[chan struct{}]uint64

	replica atomic.Pointer[replica.Replica] // nil until it has started
}

var (
	_ replica.StateMachine = (*member)(nil)
	_ replica.Halter       = (*member)(nil)
	_ replica.Answerer     = (*member)(nil)
)

func newMember(proposer uint64, f *inflight, o fsm.Options, fail func(error)) *member {
	m := &member{
		proposer: proposer, inflight: f, options: o, fail: fail, newest: slotmap.NewestLevel,
		waiters: make(map[chan struct{}]uint64), growth: newLogGrowth(),
	}
	m.options.Panicked, m.options.Proposer = m.panics.report, proposer
	m.machine.Store(fsm.New(m.options))
	return m
}

// OnApplied is a part of replica.Answerer.
func (m *member) OnApplied(f func(index uint64)) { m.onApplied = f }

// Apply runs one committed entry. It is called by one goroutine, in log order.
func (m *member) Apply(index, term uint64, data []byte) {
	if m.applying != nil {
		m.applying(data)
	}
	h, err := decodeHeader(data, m.newest)
	if err != nil {
		m.halt(fmt.Errorf("entry %d of term %d cannot be decoded: %w", index, term, err))
		return
	}
	machine := m.machine.Load()
	if m.dropped.Load() { // Close has stopped waiting for this entry, and dropped the state
		return
	}
	if term != m.term {
		m.term = term
		m.inflight.reach(term)
	}
	mine := h.Proposer == m.proposer
	if mine && h.Kind == fsm.KindNewTerm {
		if waits := machine.TakeWaits(h.Now); len(waits) > 0 {
			defer m.resubmit(waits) // deferred: by then this member serves
		}
	}
	var b *batch
	var requests []*fsm.Request
	if mine {
		if b = m.inflight.take(h.Seq); b != nil {
			requests = b.requests
		}
	}
	r := m.replica.Load()
	machine.SetPast(!mine && (r == nil || r.IsPast(index)))
	before := machine.Now()
	if h.Kind != fsm.KindTick {
		m.changed.Store(index)
	}
	if h.Kind == fsm.KindDigest {
		m.digests.Announce(index)
	}
	if err := machine.Apply(index, term, data, requests); err != nil {
		m.halt(fmt.Errorf("entry %d of term %d cannot be applied: %w", index, term, err))
		b.giveUp()
		return
	}
	switch h.Kind {
	case fsm.KindNewTerm:
		if mine {
			m.termSeen.Store(term)
		}
	case fsm.KindDigest:
		m.digests.Start(index, machine.Freeze())
	}
	if m.onApplied != nil {
		m.inflight.ran(b)
		m.onApplied(index)
		m.inflight.ran(nil)
		if b != nil {
			machine.Disown(b.expired)
		}
	}
	machine.TellClients()
	m.answer(b)
	m.inflight.tunnels.told.Store(index)
	if m.growth.add(len(data)) {
		trySignal(m.growth.deletable)
	}
	m.wakeWaiters(index)
	m.samples.TakeIfDue(machine, index, before)
}

// decodeHeader is fsm.DecodeHeader for a node that knows the levels up to newest.
func decodeHeader(entry []byte, newest slotmap.Level) (fsm.Header, error) {
	h, err := fsm.DecodeHeader(entry)
	if err == nil {
		err = slotmap.CheckLevel(h.Level, newest)
	}
	return h, err
}

// halt stops the member at an entry that it cannot apply. Otherwise it would apply the next entries
// to a wrong state, and answer clients from it until the node has stopped.
func (m *member) halt(err error) {
	m.inflight.tunnels.endAll()
	m.halted = err
	m.broken.Store(true)
	m.fail(err)
}

// Halted makes the replica give this member no entry after the one it halted at.
func (m *member) Halted() error { return m.halted }

// answer finishes the requests that the machine has run, and requeues those whose scripts were
// evaluated on a stale state.
func (m *member) answer(b *batch) {
	if b == nil {
		return
	}
	var stale []*pending
	for _, p := range b.pendings {
		switch {
		case !p.req.Claimed():
		case p.req.Stale():
			stale = append(stale, p)
		default:
			p.finish(nil)
		}
	}
	if len(stale) > 0 {
		m.requeue(stale)
	}
}

// Snapshot freezes the state in constant time; writing it out happens later.
func (m *member) Snapshot() (replica.Snapshot, error) {
	machine := m.machine.Load()
	f := machine.Freeze()
	m.saved.begin(snapshotPoint{f.Index(), f.Changes()})
	return frozenSnapshot{f: f, member: m, keyBytes: keyBytesOf(machine)}, nil
}

// Restore replaces the state by a snapshot. There may not be memory for two states, so the old one
// is dropped first. Reads are refused until the new state is loaded. An error ends this member.
func (m *member) Restore(r io.Reader) error {
	m.loading.restoring.Store(new(time.Now()))
	defer m.loading.restoring.Store(nil)
	m.drop()
	machine, err := fsm.Load(r, m.options)
	if err == nil {
		err = slotmap.CheckLevel(machine.Level(), m.newest)
	}
	if err != nil {
		return fmt.Errorf("loading the snapshot: %w", err)
	}
	m.restores.Add(1)
	m.machine.Store(machine)
	m.dropped.Store(false)
	m.options.Events.Replaced()
	m.samples.Forget()
	m.saved.restored(machine.Changes())
	m.savedKeyBytes.Store(keyBytesOf(machine))
	index, _ := machine.LogHash()
	m.inflight.tunnels.told.Store(index)
	m.wakeWaiters(index)
	return nil
}

// drop replaces the state by an empty one, so that its memory can be collected.
func (m *member) drop() {
	m.dropped.Store(true)
	m.inflight.giveUp()
	m.machine.Swap(fsm.New(m.options)).Abandon()
}

// waitApplied returns once the entry at index is applied here, or when done closes.
func (m *member) waitApplied(index uint64, done <-chan struct{}) bool {
	ch := make(chan struct{})
	m.mu.Lock()
	if m.machine.Load().Applied() >= index {
		m.mu.Unlock()
		return true
	}
	m.waiters[ch] = index
	m.mu.Unlock()
	select {
	case <-ch:
		return true
	case <-done:
		m.mu.Lock()
		delete(m.waiters, ch)
		m.mu.Unlock()
		return false
	}
}

func (m *member) wakeWaiters(index uint64) {
	m.mu.Lock()
	for ch, want := range m.waiters {
		if want <= index {
			close(ch)
			delete(m.waiters, ch)
		}
	}
	m.mu.Unlock()
}

// frozenSnapshot adapts a frozen machine to the replica.
type frozenSnapshot struct {
	f        *fsm.Frozen
	member   *member
	keyBytes uint64
}

func (s frozenSnapshot) Write(w io.Writer) error {
	size := s.member.estimateSnapshot(s.keyBytes)
	if r := s.member.replica.Load(); r != nil && r.Compacting() {
		s.member.makeSpace(size)
	}
	if sink, ok := w.(persistence.SizedSink); ok {
		sink.Expect(int64(size))
	}
	err := s.f.WriteAndRelease(w)
	if err == nil {
		s.member.savedKeyBytes.Store(s.keyBytes)
	}
	return err
}

func (s frozenSnapshot) Release() { s.f.Release() }

// savedChanges tells how many changes of keys the newest snapshot does not have.
type savedChanges struct {
	mu      sync.Mutex // guards what follows
	saved   uint64     // changes in the newest snapshot known to be on disk
	writing snapshotPoint
}

// snapshotPoint is the applied index and the count of changes at which a snapshot was begun.
type snapshotPoint struct{ index, changes uint64 }

// begin notes that a snapshot is being taken.
func (s *savedChanges) begin(m snapshotPoint) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writing = m
}

// restored notes that the state is now that of a snapshot.
func (s *savedChanges) restored(changes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saved, s.writing = changes, snapshotPoint{}
}

// since returns how many of the machine's changes the newest stored snapshot lacks, which ends at
// snapshotIndex. The snapshot that was begun last counts as stored once snapshotIndex reaches it.
func (s *savedChanges) since(changes, snapshotIndex uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.writing.index > 0 && snapshotIndex >= s.writing.index {
		s.saved, s.writing = s.writing.changes, snapshotPoint{}
	}
	return changes - min(s.saved, changes)
}

// ChangesSinceSnapshot counts the changes of keys that are in the log only, 0 on a witness.
func (g *Group) ChangesSinceSnapshot() uint64 {
	if g.member == nil {
		return 0
	}
	return g.member.saved.since(g.Machine().Changes(), g.replica.SnapshotIndex())
}

// loggedPanics is how many panics of commands a member logs: a client that repeats one must not
// fill the disk.
const loggedPanics = 100

// panics counts the commands that panicked here. The state machine has undone them and answered
// their clients.
type panics struct {
	log   *slog.Logger // nil: nothing is logged
	count atomic.Uint64
}

// report is called on the stack of the panic.
func (p *panics) report(command string, value any) {
	if n := p.count.Add(1); p.log != nil && n <= loggedPanics {
		p.log.Error("A COMMAND PANICKED AND WAS UNDONE: please report this",
			"command", command, "panic", value, "stack", string(debug.Stack()))
	}
}

// Panics returns the number of commands that panicked since the member was opened.
func (g *Group) Panics() uint64 {
	if g.member == nil {
		return 0
	}
	return g.member.panics.count.Load()
}
