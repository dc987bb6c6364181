package memstore

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// Memory is a Storage without files, for tests: it has the semantics of persistence.Dir, starts no
// goroutine, and outlives the node that uses it. After Close (a clean stop) it may be used again at
// once, as a disk is by the next process; after Crash or PowerCut it answers ErrClosed until
// Reopen, so that what is left of the old node cannot write. The comment above maxUnsynced
// describes what survives a crash; Damage flips bits.
type Memory struct {
	mu         sync.Mutex // guards what follows, including the contents of groups
	down       bool
	fault      Fault
	standstill func()
	config     []byte // nil: there is none
	files      map[string][]byte
	groups     map[string]*memoryGroup
	setAside   []*memoryGroup // oldest first
	unfinished []*unfinished
	rng        *rand.Rand
	trusting   bool // see TrustLeftovers

	snapshotFaults *SnapshotFaults // of the groups with faultyPrefix
	faultyPrefix   string
}

// Fault is a hook for tests, called before each write with what it does ("config", "file", "group"
// to make one, "open" for one that is there, "log", "stable", "snapshot") and the group's or file's
// name. It may sleep, as a slow disk would, and its error fails the write.
type Fault func(what, name string) error

var _ persistence.Storage = (*Memory)(nil)

// New returns an empty Memory.
func New() *Memory {
	return &Memory{files: map[string][]byte{}, groups: map[string]*memoryGroup{},
		rng: rand.New(rand.NewPCG(1, 1))}
}

// SetFault sets the hook, or takes it away (nil).
func (m *Memory) SetFault(f Fault) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = f
}

// SetStandstill sets a hook that is called before each write of Marks, or takes it away (nil).
// Fault does not see these writes: they are not synced, so only a stalled disk delays them.
func (m *Memory) SetStandstill(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.standstill = f
}

// Crash cuts off the node that uses the Memory, at once: everything it has open, and
// the Memory itself, fails with ErrClosed from now on. What was acknowledged stays.
// Snapshots being written are lost.
func (m *Memory) Crash() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.crash()
}

func (m *Memory) crash() {
	m.settleWrites(nil)
	m.closeGroups()
	m.down = true
}

// Reopen makes a crashed Memory usable again.
func (m *Memory) Reopen() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.down = false
}

// Copy returns a copy of the disk as it is now, for another node.
func (m *Memory) Copy() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := New()
	c.config, c.files = slices.Clone(m.config), maps.Clone(m.files)
	for name, g := range m.groups {
		c.groups[name] = g.clone(name)
	}
	c.setAside = slices.Clone(m.setAside)
	return c
}

// clone returns a closed copy of a group, under a name.
func (g *memoryGroup) clone(name string) *memoryGroup {
	return &memoryGroup{
		name: name, first: g.first, entries: slices.Clone(g.entries), stable: maps.Clone(g.stable),
		snapshots: slices.Clone(g.snapshots), marks: slices.Clone(g.marks),
		synced: slices.Clone(g.synced), damaged: g.damaged, torn: g.torn,
	}
}

// Close closes all groups.
func (m *Memory) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.settleWrites(nil)
	m.closeGroups()
	return nil
}

func (m *Memory) closeGroups() {
	for _, g := range m.groups {
		g.closeMarks()
		g.session = nil
	}
}

// LoadConfig returns the configuration file.
func (m *Memory) LoadConfig() ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, persistence.ErrClosed
	}
	if m.config == nil {
		return nil, fmt.Errorf("configuration file: %w", fs.ErrNotExist)
	}
	return bytes.Clone(m.config), nil
}

// SaveConfig replaces the configuration file.
func (m *Memory) SaveConfig(b []byte) error {
	return m.write("config", "", func() { m.config = append([]byte{}, b...) })
}

// RemoveFile removes a file of the data directory, as an operator would, and reports whether there
// was one.
func (m *Memory) RemoveFile(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, found := m.files[name]
	delete(m.files, name)
	return found
}

// ReadFile returns a file of the data directory.
func (m *Memory) ReadFile(name string) ([]byte, error) {
	if err := disk.CheckName(name); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, persistence.ErrClosed
	}
	b, ok := m.files[name]
	if !ok {
		return nil, fmt.Errorf("%s: %w", name, fs.ErrNotExist)
	}
	return bytes.Clone(b), nil
}

// WriteFile replaces a file of the data directory.
func (m *Memory) WriteFile(name string, b []byte) error {
	if err := disk.CheckName(name); err != nil {
		return err
	}
	return m.write("file", name, func() { m.files[name] = append([]byte{}, b...) })
}

// write calls the Fault hook, then applies change. If the hook fails or the node crashes meanwhile,
// the change may or may not be applied.
func (m *Memory) write(what, name string, change func()) error {
	u := m.beginWrite(nil, allOrNothing(change))
	err := m.callFault(what, name)
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case !m.endWrite(u):
		return persistence.ErrClosed
	case err != nil:
		u.part(m.rng)
		return err
	}
	change()
	return nil
}

// callFault calls the Fault hook without holding mu, since the hook may sleep.
func (m *Memory) callFault(what, name string) error {
	m.mu.Lock()
	fault := m.fault
	m.mu.Unlock()
	if fault == nil {
		return nil
	}
	return fault(what, name)
}

// OpenGroup opens a group.
func (m *Memory) OpenGroup(
	name string, o persistence.GroupOptions,
) (*persistence.GroupStore, error) {
	if err := disk.CheckName(name); err != nil {
		return nil, err
	}
	o, err := o.WithDefaults()
	if err != nil {
		return nil, err
	}
	what := "group"
	if m.hasGroup(name) {
		what = "open" // Dir also writes when it opens an existing group
	}
	if err := m.callFault(what, name); err != nil {
		return nil, fmt.Errorf("open group %s: %w", name, err)
	}
	s, err := m.begin(name, o)
	if err != nil {
		return nil, fmt.Errorf("open group %s: %w", name, err)
	}
	g := &raftstore.Guard{OnFailure: o.OnFailure}
	store := &persistence.GroupStore{
		Log:       &raftstore.GuardedLog{LogStore: &memoryLog{s}, Guard: g},
		Stable:    &raftstore.GuardedStable{StableStore: &memoryStable{s}, Guard: g},
		Snapshots: &memorySnapshots{s},
		Marks:     s.marks(),
		Close:     s.close,
		Torn:      s.torn,
		ClearTorn: s.clearTorn,

		KeepNewestSnapshot: s.keepNewestSnapshot,
	}
	if o.NoSync {
		store.SyncLog = s.syncLog
	}
	if err := raftstore.Reconcile(&memoryLog{s}, store.Snapshots, 0); err != nil {
		s.close()
		return nil, fmt.Errorf("open group %s: %w", name, err)
	}
	return store, nil
}

func (m *Memory) hasGroup(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.groups[name] != nil
}

// begin makes the group if need be and starts a session of it.
func (m *Memory) begin(name string, o persistence.GroupOptions) (*memorySession, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, persistence.ErrClosed
	}
	g := m.groups[name]
	if g == nil {
		g = &memoryGroup{name: name, stable: map[string][]byte{}}
		m.groups[name] = g
	}
	if g.session != nil {
		return nil, persistence.ErrGroupOpen
	}
	if err := g.skipDamage(); err != nil {
		return nil, &persistence.CorruptError{Path: name, DataDir: "the data directory", Err: err}
	}
	if !m.trusting {
		g.unsynced = 0 // Dir syncs the log when it opens a group
	}
	g.session = &memorySession{memory: m, group: g, options: o, torn: g.torn}
	g.lazy = o.NoSync && o.Engine != persistence.EngineBolt
	return g.session, nil
}

// RemoveGroup deletes a group.
func (m *Memory) RemoveGroup(name string) error { return m.remove(name, false) }

// RenameGroup gives a group that is not open a name that no other has.
func (m *Memory) RenameGroup(name, to string) error {
	if err := disk.CheckName(to); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	var err error
	switch g := m.groups[name]; {
	case m.down:
		return persistence.ErrClosed
	case g == nil:
		err = fs.ErrNotExist
	case g.session != nil:
		err = persistence.ErrGroupOpen
	case m.groups[to] != nil:
		err = fs.ErrExist
	default:
		m.groups[to] = g
		delete(m.groups, name)
		return nil
	}
	return fmt.Errorf("rename group %s: %w", name, err)
}

// SetAsideGroup takes a group out of use, and keeps it for SetAside.
func (m *Memory) SetAsideGroup(name string) error { return m.remove(name, true) }

func (m *Memory) remove(name string, keep bool) error {
	if err := disk.CheckName(name); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	switch g := m.groups[name]; {
	case m.down:
		return persistence.ErrClosed
	case g != nil && g.session != nil:
		return fmt.Errorf("remove group %s: %w", name, persistence.ErrGroupOpen)
	case g != nil && keep:
		m.setAside = append(m.setAside, g)
	}
	delete(m.groups, name)
	return nil
}

// SetAsideSize counts the groups that are set aside, and the bytes of their entries and snapshots.
func (m *Memory) SetAsideSize() (groups int, bytes int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.setAside {
		for _, e := range g.entries {
			bytes += int64(len(e.Data))
		}
		for _, s := range g.snapshots {
			bytes += int64(len(s.data))
		}
	}
	return len(m.setAside), bytes
}

// SetAsideNames returns the names that the groups had which are set aside, oldest first. It also
// works after a crash.
func (m *Memory) SetAsideNames() (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.setAside {
		names = append(names, g.name)
	}
	return names
}

// SetAside returns a disk with copies of the groups that are set aside. Each is named NAME.I, where
// I is its index in SetAsideNames.
func (m *Memory) SetAside() *Memory {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := New()
	for i, g := range m.setAside {
		name := fmt.Sprintf("%s.%d", g.name, i)
		c.groups[name] = g.clone(name)
	}
	return c
}

// GroupNames lists the groups.
func (m *Memory) GroupNames() ([]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.down {
		return nil, persistence.ErrClosed
	}
	return sortedNames(m.groups), nil
}

func sortedNames(groups map[string]*memoryGroup) []string {
	return slices.Sorted(maps.Keys(groups))
}

// When the process or the machine dies, a write in progress may have reached the disk completely,
// in part, or not at all. So Memory tracks such writes, and at a crash chooses at random what
// survives. Of an append, a prefix of the entries survives (Dir truncates the torn tail when it
// opens the log). All other writes are atomic, since Dir does them by rename. The outcome of a
// failed write is chosen in the same way; for a write to a group, when its session ends.
//
// Acknowledged writes survive, with one exception: with NoSync the end of the log is only in the
// page cache, which survives Crash but not PowerCut. The same is true of entries that a killed
// process had written and not synced: the next process finds them, and syncs them when it opens the
// log.

// maxUnsynced is the most entries that PowerCut can lose. The operating system is assumed to have
// written older ones back.
const maxUnsynced = 100

// unfinished is a write under way, or one that failed.
type unfinished struct {
	session *memorySession       // nil: the write is not to a group
	part    func(rng *rand.Rand) // applies none, some or all of the write, at random
}

// Seed seeds the choice of what survives a crash. The default seed is fixed.
func (m *Memory) Seed(seed uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rng = rand.New(rand.NewPCG(seed, 1))
}

// PowerCut is Crash of the whole machine: entries that were stored with NoSync may be
// lost from the log's end, although they were acknowledged. Any other log that loses entries is
// torn (GroupStore.Torn).
func (m *Memory) PowerCut() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.crash()
	for _, name := range sortedNames(m.groups) {
		g := m.groups[name]
		if lost := m.rng.IntN(g.unsynced + 1); lost > 0 {
			g.tear(lost)
		}
		g.unsynced = 0
		g.cutPower(m.rng)
	}
}

// Tear lets the logs of a node that is down end in bytes that cannot be read. With lost 0 those are
// of an append that never finished. Otherwise they are damage to so many entries of each log, which
// may have been acknowledged.
func (m *Memory) Tear(lost int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.groups {
		g.tear(min(lost, len(g.entries)))
	}
}

// ForgetTorn is what an operator does who removes the file torn from each group of a stopped node.
func (m *Memory) ForgetTorn() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.groups {
		g.torn = false
	}
}

// tear removes the last entries, as Dir does with those that it cannot read.
func (g *memoryGroup) tear(lost int) {
	g.entries = slices.Clone(g.entries[:len(g.entries)-lost])
	g.unsynced = max(0, g.unsynced-lost)
	g.torn = g.torn || !g.lazy
	if g.damaged > g.lastIndex() {
		g.damaged = 0
	}
}

// Holds reports whether a group's entry at index would survive a power failure now. term is the
// entry's term if it is in the log, and 0 if only a snapshot covers it.
func (m *Memory) Holds(group string, index uint64) (term uint64, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	g := m.groups[group]
	switch {
	case g == nil:
		return 0, false
	case len(g.entries) > 0 && g.first <= index && index+uint64(g.unsynced) <= g.lastIndex():
		return g.entries[index-g.first].Term, true
	}
	return 0, slices.ContainsFunc(g.snapshots, func(s *memorySnapshot) bool {
		return s.meta.Index >= index
	})
}

// MembersChanged returns the index of the last configuration entry in a group's log, 0 for none.
func (m *Memory) MembersChanged(group string) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if g := m.groups[group]; g != nil {
		for i, e := range slices.Backward(g.entries) {
			if e.Type == raft.LogConfiguration {
				return g.first + uint64(i)
			}
		}
	}
	return 0
}

// TrustLeftovers makes Memory faulty, so that a test can show that it finds the fault: entries that
// a killed process left behind without a sync are taken for durable when a group is opened.
func (m *Memory) TrustLeftovers() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.trusting = true
}

// beginWrite registers a write as unfinished, before it changes anything.
func (m *Memory) beginWrite(s *memorySession, part func(rng *rand.Rand)) *unfinished {
	m.mu.Lock()
	defer m.mu.Unlock()
	u := &unfinished{s, part}
	if !m.down && (s == nil || s.group.session == s) {
		m.unfinished = append(m.unfinished, u)
	}
	return u
}

// endWrite unregisters u. It returns false if a crash or a close came first, so that the caller
// must not apply the write. The caller holds mu.
func (m *Memory) endWrite(u *unfinished) bool {
	i := slices.Index(m.unfinished, u)
	if i < 0 {
		return false
	}
	m.unfinished = slices.Delete(m.unfinished, i, i+1)
	return true
}

// settleWrites chooses what survives of the unfinished writes of s, or of all unfinished writes if
// s is nil. The caller holds mu.
func (m *Memory) settleWrites(s *memorySession) {
	var left []*unfinished
	for _, u := range m.unfinished {
		if s != nil && u.session != s {
			left = append(left, u)
		} else {
			u.part(m.rng)
		}
	}
	m.unfinished = left
}

// allOrNothing returns an unfinished.part that runs the atomic write f half of the time.
func allOrNothing(f func()) func(*rand.Rand) {
	return func(rng *rand.Rand) {
		if rng.IntN(2) == 0 {
			f()
		}
	}
}

// Damage flips a bit in each group that has data: in its newest snapshot, or in one entry of its
// log. Reading the damaged data fails, as with Dir.
func (m *Memory) Damage() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, name := range sortedNames(m.groups) {
		g := m.groups[name]
		switch {
		case len(g.snapshots) > 0 && len(g.snapshots[0].data) > 0 && m.rng.IntN(3) > 0:
			g.snapshots[0] = g.snapshots[0].withWrongBit(m.rng)
		case len(g.entries) > 0:
			g.damaged = g.first + m.rng.Uint64N(uint64(len(g.entries)))
		}
	}
}

// withWrongBit returns a damaged copy: readers, and copies of the disk, share the snapshot.
func (s *memorySnapshot) withWrongBit(rng *rand.Rand) *memorySnapshot {
	if s.whole != nil {
		return s
	}
	data := bytes.Clone(s.data)
	data[rng.IntN(len(data))] ^= 1 << rng.IntN(8)
	return &memorySnapshot{meta: s.meta, data: data, whole: s.data}
}

// Repair undoes Damage, and reports whether any damaged data was still stored.
func (m *Memory) Repair() (damaged bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, g := range m.groups {
		damaged = damaged || g.damaged != 0
		g.damaged = 0
		for i, s := range g.snapshots {
			if s.whole != nil {
				damaged = true
				g.snapshots[i] = &memorySnapshot{meta: s.meta, data: s.whole}
			}
		}
	}
	return damaged
}

// skipDamage treats damage as Dir does when it opens a group: it refuses a damaged log, and skips
// damaged snapshots if an older snapshot and the log cover their entries.
func (g *memoryGroup) skipDamage() error {
	if g.damaged != 0 {
		return &raftstore.EntryError{Index: g.damaged, Err: raftstore.ErrEntryDamaged}
	}
	rest := g.snapshots
	for len(rest) > 0 && rest[0].whole != nil {
		rest = rest[1:]
	}
	if len(rest) == len(g.snapshots) {
		return nil
	}
	var index uint64
	if len(rest) > 0 {
		index = rest[0].meta.Index
	}
	err := raftstore.CheckContinuity(g.first, g.lastIndex(), index, g.snapshots[0].meta.Index)
	if err != nil {
		return err
	}
	g.snapshots = rest
	return nil
}
