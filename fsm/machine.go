package fsm

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Options are what a machine is made from.
type Options struct {
	Table  *command.Table // all commands that may stand in entries
	Stats  *Stats         // nil: one of the machine's own
	Events *Events        // receives key events; may be nil
	// Proposer is Header.Proposer of this member's own entries. Stats counts only the keys that
	// expire or are evicted in those; 0: in all entries.
	Proposer uint64
	// Databases returns how many databases reads and scripts may use; nil: no limit. The limit does
	// not apply to committed entries.
	Databases func() int
	// Compact returns the limits by which OBJECT ENCODING tells how Redis would keep a value; nil:
	// the defaults.
	Compact func() keyspace.CompactLimits
	// Memory returns the rules for maxmemory, the same pointer until they change; nil: no limit.
	Memory func() *MemoryRules
	// Clock returns monotonic nanoseconds. It is used only to time commands, and never affects
	// their results; nil: all durations are 0.
	Clock func() int64
	// Panicked, if set, is called when a command panics, on the stack of the panic. Several
	// goroutines may call it at once.
	Panicked func(command string, value any)
	// Scripts, if set, is called when an evaluation begins, and the function that it returns when
	// the evaluation ends. Several may run at once.
	Scripts func(e *Evaluation) (ended func())
}

// Machine is the state of one data group. Apply is called by one goroutine at a time; everything
// else may be called by any goroutine at any time.
type Machine struct {
	table    *command.Table
	stats    *Stats
	proposer uint64
	panicked func(command string, value any)
	scripts  func(e *Evaluation) (ended func())
	limit    func() int // Options.Databases
	compact  func() keyspace.CompactLimits
	events   *Events
	clock    func() int64

	applying applyLock // see the package comment; guards what follows
	keys     *keyspace.Keyspace
	term     uint64
	stages   []*stage            // in the order in which they have begun
	exports  []*keyspace.Changes // of all Exports
	items    items
	waiters  waiters
	over     []ended      // waits that the last entry ended: see TellClients
	run      runner       // the applier's
	muted    *resp.Writer // discards the replies of commands without a local client
	client   int64        // Request.Client of the request being applied; 0: unknown
	told     []KeyEvent   // events of the current entry, queued for the listener
	past     bool         // see SetPast
	undone   bool         // effects of the current entry were undone: see evaluate.go

	receiptReply resp.Writer // the applier's: see receiptWriter
	receipts     ring

	cross crossState

	// An element changes under both its slot's lock and gateMu, and may be read under either. The
	// arrays are separate because every command reads a gate, while epochs are rarely read.
	gateMu sync.RWMutex
	gates  [slotmap.SlotCount]Gate
	epochs [slotmap.SlotCount]uint64 // of each gate's last change
	open   int                       // gates that are GateOwned; guarded by applying

	views    sync.Pool   // of *runner
	running  evaluations // running scripts, which may block other clients
	prepared preparations
	memory   memory

	estimates command.Estimates

	status status
}

// status is what may be read without a lock. The applier publishes it after each entry.
type status struct {
	now     atomic.Int64
	level   atomic.Uint32
	pause   atomic.Uint64 // see Pause.number
	applied atomic.Uint64
	begun   atomic.Uint64 // see VisibleIndex
	safe    atomic.Uint64
	changes atomic.Uint64
	edits   atomic.Uint64
	flushes atomic.Uint64 // see Flushes
	keys    atomic.Int64
	expires atomic.Int64
	mean    atomic.Int64 // DatabaseSize.MeanExpiry of database 0
	timed   atomic.Int64 // and its TimedHashes
	bytes   atomic.Int64 // that the keys take
	next    atomic.Int64 // when the next key or wait expires, 0: none does
	waiters atomic.Int64
	clients atomic.Int64                     // waiters whose client is in this process
	views   atomic.Uint64                    // views so far; seeds each view's random numbers
	gates   [slotmap.SlotPages]atomic.Uint64 // number of changes of gates, by the slots' pages

	stages    atomic.Pointer[[]StageInfo]
	databases atomic.Pointer[[]DatabaseSize] // nil: only database 0 has had keys

	mu        sync.Mutex // guards what follows
	hash      uint64     // of all entries up to hashIndex
	hashIndex uint64
}

// New returns an empty machine that owns no slots.
func New(o Options) *Machine {
	m := &Machine{
		table: o.Table, stats: o.Stats, panicked: o.Panicked, scripts: o.Scripts,
		limit: o.Databases, compact: o.Compact, clock: o.Clock, events: o.Events, keys: keyspace.New(),
		muted: &resp.Writer{}, proposer: o.Proposer,
		applying: applyLock{turn: make(chan struct{}, 1)},
	}
	if m.clock == nil {
		m.clock = func() int64 { return 0 }
	}
	if m.stats == nil {
		m.stats = &Stats{}
	}
	m.keys.ReportTo(o.Events.Absent())
	m.memory.rules = o.Memory
	m.status.bytes.Store(m.keys.Bytes())
	m.status.level.Store(uint32(slotmap.LevelFirst))
	m.muted.SetMute(true)
	m.items.table = o.Table
	m.waiters.init()
	if m.events != nil {
		m.run.ctx.OnEvent = m.tell
	}
	m.run.init(m, true)
	m.views.New = func() any {
		r := &runner{}
		r.init(m, false)
		return r
	}
	return m
}

// Applied returns the index of the last entry applied.
func (m *Machine) Applied() uint64 { return m.status.applied.Load() }

// VisibleIndex returns the index of the last entry whose writes a read may have seen. It can be
// ahead of Applied, since the applier unlocks slots after each op and not at the end of the entry.
func (m *Machine) VisibleIndex() uint64 { return max(m.status.begun.Load(), m.Applied()) }

// Now returns the machine's time, ms since 1970.
func (m *Machine) Now() int64 { return m.status.now.Load() }

// Level returns the highest level of any applied entry. It never decreases, and a snapshot of the
// machine needs no higher level.
func (m *Machine) Level() slotmap.Level { return slotmap.Level(m.status.level.Load()) }

// SafeIndex returns the highest index up to which, by a tick, every data member has the log.
func (m *Machine) SafeIndex() uint64 { return m.status.safe.Load() }

// Keys returns the number of keys.
func (m *Machine) Keys() int { return int(m.status.keys.Load()) }

// Expires returns the number of keys that have an expiry.
func (m *Machine) Expires() int { return int(m.status.expires.Load()) }

// DatabaseSize says how many keys a database has, and how many of them expire.
type DatabaseSize struct {
	Database      uint32
	Keys, Expires int
	MeanExpiry    int64 // mean expiry time, ms since 1970; 0: no key expires
	TimedHashes   int   // of which fields expire
}

// Databases returns the sizes of the databases that have keys, by number.
func (m *Machine) Databases() []DatabaseSize {
	if sizes := m.status.databases.Load(); sizes != nil {
		return *sizes
	}
	if m.Keys() == 0 {
		return nil
	}
	return []DatabaseSize{{Keys: m.Keys(), Expires: m.Expires(), MeanExpiry: m.status.mean.Load(),
		TimedHashes: int(m.status.timed.Load())}}
}

// NextExpiry returns the earliest time after which a key expires or a waiter times out.
func (m *Machine) NextExpiry() (ms int64, ok bool) {
	ms = m.status.next.Load()
	return ms, ms != 0
}

// LogHash returns a hash of all entries applied and the index of the last of them. Members that
// applied the same entries have the same.
func (m *Machine) LogHash() (index, hash uint64) {
	m.status.mu.Lock()
	defer m.status.mu.Unlock()
	return m.status.hashIndex, m.status.hash
}

// Gate returns a slot's gate and the epoch of its last change. It does not wait for the slot's
// lock, which a script may hold for ever.
func (m *Machine) Gate(slot uint16) (Gate, uint64) {
	m.gateMu.RLock()
	defer m.gateMu.RUnlock()
	return m.gates[slot], m.epochs[slot]
}

// GateVersion returns a number that changes with each change of a gate in a page of slots. A caller
// that reads the version before the gates can cache them until the version changes.
func (m *Machine) GateVersion(page int) uint64 { return m.status.gates[page].Load() }

// GatesVersion is GateVersion for all pages together.
func (m *Machine) GatesVersion() (sum uint64) {
	for i := range slotmap.SlotPages {
		sum += m.GateVersion(i)
	}
	return sum
}

// Owned returns the slots that are served here.
func (m *Machine) Owned() []slotmap.Range {
	var slots []uint16
	for i := range uint16(slotmap.SlotCount) {
		if g, _ := m.Gate(i); g == GateOwned {
			slots = append(slots, i)
		}
	}
	return slotmap.RangesOf(slots)
}

// SlotLen returns the number of keys in a slot, in all databases.
func (m *Machine) SlotLen(slot uint16) int {
	s := m.keys.Slot(slot)
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	return s.Len()
}

// SlotBytes returns about how many bytes the keys of a slot take.
func (m *Machine) SlotBytes(slot uint16) int64 {
	s := m.keys.Slot(slot)
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	return s.Bytes()
}

// CountKeys returns the number of keys in a slot of a database.
func (m *Machine) CountKeys(database uint32, slot uint16) int {
	s := m.keys.Slot(slot)
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	return s.In(database).Len()
}

// SlotKeys returns up to n keys of a slot of a database. They are not copied, since the bytes of a
// key never change; the caller must not write to them.
func (m *Machine) SlotKeys(database uint32, slot uint16, n int) [][]byte {
	const spare = 1024 // for keys that are added before the lock is taken
	keys := make([][]byte, 0, min(n, m.CountKeys(database, slot)+spare))
	s := m.keys.Slot(slot)
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	return appendKeys(keys, s.In(database), n)
}

// WatchKey returns the state of a key for WATCH, which EXEC compares later. now is the caller's
// clock in ms. A key that has expired by now counts as missing, so that EXEC does not take its
// deletion for a change.
func (m *Machine) WatchKey(database uint32, key []byte, now int64) Watch {
	s := m.keys.Slot(slotmap.KeySlot(key))
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	return m.watch(s, database, key, now)
}

// WatchWhole is WatchKey for a caller who has to see every change, also those that WATCH ignores
// (of consumer groups).
func (m *Machine) WatchWhole(database uint32, key []byte, now int64) Watch {
	s := m.keys.Slot(slotmap.KeySlot(key))
	m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	w := m.watch(s, database, key, now)
	w.Digest = streamDigest(s, database, key)
	return w
}

// watch is observe for a caller with the clock now, who has locked the slot.
func (m *Machine) watch(s *keyspace.Slot, database uint32, key []byte, now int64) Watch {
	now = max(now, m.Now())
	return observe(s, database, bytes.Clone(key), m.Pause().expiryTime(now))
}

// streamDigest returns a digest of a stream with its groups, 0 for any other value.
func streamDigest(s *keyspace.Slot, database uint32, key []byte) uint64 {
	v, _, ok := s.In(database).Lookup(key)
	if !ok || v.Kind() != keyspace.KindStream {
		return 0
	}
	var d digest
	d.whole(nil, v, 0, 0)
	return d.sum | 1
}

// observe returns a key's current state. An expired key counts as missing.
func observe(s *keyspace.Slot, database uint32, key []byte, now int64) Watch {
	w, d := Watch{Key: key, Database: database}, s.In(database)
	if v, expire, ok := d.Lookup(key); ok && !gone(v, expire, now) {
		w.Exists = true
		w.Rev, _ = d.Rev(key)
	}
	return w
}

func expired(expire, now int64) bool { return expire != 0 && now > expire }

// gone reports whether a key has expired, or is a hash whose fields have all expired.
func gone(v keyspace.Value, expire, now int64) bool {
	return expired(expire, now) || emptied(v, now)
}

func emptied(v keyspace.Value, now int64) bool {
	n := pastFields(v, now)
	return n > 0 && n == v.Count()
}

// pastFields returns the number of expired fields of a hash, and 0 for other values.
func pastFields(v keyspace.Value, now int64) (n int) {
	if h, ok := v.(*keyspace.Hash); ok {
		n, _ = h.Expired(now)
	}
	return n
}
