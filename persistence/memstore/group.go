package memstore

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// memoryGroup is the simulated disk state of a group. Memory.mu guards it.
type memoryGroup struct {
	name      string
	first     uint64 // index of entries[0]
	entries   []raft.Log
	stable    map[string][]byte
	snapshots []*memorySnapshot
	session   *memorySession // nil: the group is not open
	marks     []uint64       // the marks as of the last Flush
	synced    []uint64       // the marks as of the last Sync
	endMarks  func()         // closes the Marks of the open session
	powerCut  bool           // the power was cut since marks were last written
	unsynced  int            // how many entries at the end only the operating system has, see PowerCut
	damaged   uint64         // index of the entry that has a wrong bit, 0 for none; see Damage
	lazy      bool           // the latest session did not sync each append
	torn      bool           // see GroupStore.Torn
}

// memorySession is one opening of a group. Its stores return ErrClosed once it has ended.
type memorySession struct {
	memory  *Memory
	group   *memoryGroup
	options persistence.GroupOptions
	torn    bool        // the group's, when the session began
	closed  atomic.Bool // by its user; a crash ends the session without that
}

// marks returns the group's Marks, which are valid until the session ends.
func (s *memorySession) marks() *persistence.Marks {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	if s.group.marks == nil {
		s.group.marks = make([]uint64, persistence.MarkWords)
	}
	write := func(from int, words []uint64) error {
		var standstill func() // stays nil after a crash: a dead process does not wait for its disk
		_ = s.read(func(*memoryGroup) error { standstill = s.memory.standstill; return nil })
		if standstill != nil {
			standstill()
		}
		return s.read(func(g *memoryGroup) error {
			copy(g.marks[from:], words)
			g.powerCut = false
			return nil
		})
	}
	sync := func() error {
		return s.read(func(g *memoryGroup) error { g.synced = slices.Clone(g.marks); return nil })
	}
	live, end := persistence.NewMarks(slices.Clone(s.group.marks), !s.group.powerCut, write, sync)
	s.group.endMarks = end
	return live
}

// cutPower leaves the marks as they were at some moment since the last Sync.
func (g *memoryGroup) cutPower(rng *rand.Rand) {
	g.powerCut = true
	if rng.IntN(2) == 0 {
		g.marks = slices.Clone(g.synced)
	}
}

// closeMarks ends the session's use of the marks. The caller holds the memory's lock.
func (g *memoryGroup) closeMarks() {
	if g.endMarks != nil {
		g.endMarks()
	}
	g.endMarks = nil
}

func (s *memorySession) close() error {
	s.closed.Store(true)
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	if s.group.session == s {
		s.memory.settleWrites(s)
		s.group.closeMarks()
		s.group.session = nil
	}
	return nil
}

func (s *memorySession) syncLog() error {
	return s.read(func(g *memoryGroup) error { g.unsynced = 0; return nil })
}

// clearTorn needs no space, so Fault does not see it.
func (s *memorySession) clearTorn() error {
	return s.read(func(g *memoryGroup) error { g.torn = false; return nil })
}

// read runs f with the group locked, if the session is still open.
func (s *memorySession) read(f func(g *memoryGroup) error) error {
	s.memory.mu.Lock()
	defer s.memory.mu.Unlock()
	if s.group.session != s {
		return persistence.ErrClosed
	}
	return f(s.group)
}

// write calls the Fault hook, then runs f with the group locked, as an atomic write.
func (s *memorySession) write(what string, f func(g *memoryGroup) error) error {
	return s.writePart(what, f, allOrNothing(func() { _ = f(s.group) }))
}

// writePart is like write, but if the write fails or is interrupted, part applies what survives.
func (s *memorySession) writePart(
	what string, f func(g *memoryGroup) error, part func(rng *rand.Rand),
) error {
	u := s.memory.beginWrite(s, part)
	if err := s.memory.callFault(what, s.group.name); err != nil {
		return err
	}
	return s.read(func(g *memoryGroup) error {
		if !s.memory.endWrite(u) {
			return persistence.ErrClosed
		}
		return f(g)
	})
}

// memoryLog is the log of a session.
type memoryLog struct{ s *memorySession }

var (
	_ persistence.DeferringLog = (*memoryLog)(nil)
	_ persistence.SizedLog     = (*memoryLog)(nil)
	_ raft.StableStore         = (*memoryStable)(nil)
	_ raft.SnapshotStore       = (*memorySnapshots)(nil)
)

func (l *memoryLog) FirstIndex() (first uint64, err error) {
	err = l.s.read(func(g *memoryGroup) error {
		if len(g.entries) > 0 {
			first = g.first
		}
		return nil
	})
	return first, err
}

func (l *memoryLog) LastIndex() (last uint64, err error) {
	err = l.s.read(func(g *memoryGroup) error {
		last = g.lastIndex()
		return nil
	})
	return last, err
}

func (g *memoryGroup) lastIndex() uint64 {
	if len(g.entries) == 0 {
		return 0
	}
	return g.first + uint64(len(g.entries)) - 1
}

func (l *memoryLog) GetLog(index uint64, e *raft.Log) error {
	return l.s.read(func(g *memoryGroup) error {
		if index < max(g.first, 1) || index > g.lastIndex() {
			return raft.ErrLogNotFound
		}
		if index == g.damaged {
			return raftstore.ErrEntryDamaged
		}
		*e = copyEntry(&g.entries[index-g.first])
		return nil
	})
}

func (l *memoryLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries. If it fails or is interrupted, a prefix of them may survive, as in a
// file whose torn tail is truncated.
func (l *memoryLog) StoreLogs(entries []*raft.Log) error {
	return l.s.writePart("log", func(g *memoryGroup) error {
		return g.store(entries, &l.s.options, l.s.options.NoSync)
	}, func(rng *rand.Rand) {
		there := entries[:min(rng.IntN(len(entries)+2), len(entries))]
		_ = l.s.group.store(there, &l.s.options, true)
	})
}

// StoreUnsynced stores entries that a power cut may take away until Sync has returned.
func (l *memoryLog) StoreUnsynced(entries []*raft.Log) error {
	return l.s.read(func(g *memoryGroup) error { return g.store(entries, &l.s.options, true) })
}

// Sync makes what was stored durable, unless the group is one that never syncs.
func (l *memoryLog) Sync() error {
	return l.s.writePart("log", func(g *memoryGroup) error {
		if !l.s.options.NoSync {
			g.unsynced = 0
		}
		return nil
	}, func(*rand.Rand) {})
}

// store appends entries. If they are synced, all earlier entries become durable too.
func (g *memoryGroup) store(entries []*raft.Log, o *persistence.GroupOptions, noSync bool) error {
	if err := raftstore.CheckEntries(entries, g.lastIndex()); err != nil {
		return err
	}
	if len(g.entries) == 0 && len(entries) > 0 {
		g.first = entries[0].Index
	}
	for _, e := range entries {
		g.entries = append(g.entries, copyEntry(e))
	}
	if !noSync || raftstore.MustSync(entries, o.SyncEntry) {
		g.unsynced = 0
		return nil
	}
	g.unsynced = min(g.unsynced+len(entries), maxUnsynced)
	return nil
}

func (l *memoryLog) DeleteRange(from, to uint64) error {
	return l.s.write("log", func(g *memoryGroup) error {
		if from <= g.damaged && g.damaged <= to {
			g.damaged = 0
		}
		last := g.lastIndex()
		switch {
		case last == 0 || from > to || to < g.first || from > last:
			return nil
		case from <= g.first:
			n := min(to, last) - g.first + 1
			g.entries = slices.Clone(g.entries[n:])
			g.first += n
			g.unsynced = min(g.unsynced, len(g.entries))
			return nil
		case to >= last:
			g.entries = slices.Clone(g.entries[:from-g.first])
			g.unsynced = max(0, g.unsynced-int(last-from+1))
			return nil
		}
		return fmt.Errorf("delete %d to %d of %d to %d: not a prefix or suffix", from, to, g.first, last)
	})
}

func copyEntry(e *raft.Log) raft.Log {
	c := *e
	c.Data, c.Extensions = bytes.Clone(e.Data), bytes.Clone(e.Extensions)
	return c
}

// memoryStable is the stable store of a session.
type memoryStable struct{ s *memorySession }

func (t *memoryStable) Set(key, value []byte) error {
	return t.s.write("stable", func(g *memoryGroup) error {
		g.stable[string(key)] = append([]byte{}, value...)
		return nil
	})
}

func (t *memoryStable) Get(key []byte) (value []byte, err error) {
	err = t.s.read(func(g *memoryGroup) error {
		v, ok := g.stable[string(key)]
		if !ok {
			return persistence.ErrKeyNotFound
		}
		value = bytes.Clone(v)
		return nil
	})
	return value, err
}

func (t *memoryStable) SetUint64(key []byte, n uint64) error {
	return t.Set(key, binary.BigEndian.AppendUint64(nil, n))
}

func (t *memoryStable) GetUint64(key []byte) (uint64, error) {
	v, err := t.Get(key)
	if err != nil {
		return 0, err
	}
	return raftstore.ParseUint64(key, v)
}

// memorySnapshot is a complete snapshot.
type memorySnapshot struct {
	meta  raft.SnapshotMeta
	data  []byte
	whole []byte // data as it was before Damage; nil if it is intact
}

// open returns a reader of the snapshot. As with Dir, damage is detected only at the end.
func (s *memorySnapshot) open() io.ReadCloser {
	r := io.NopCloser(bytes.NewReader(s.data))
	if s.whole == nil {
		return r
	}
	return &raftstore.DumpReader{File: r, Name: s.meta.ID, Left: s.meta.Size,
		Want: disk.Checksum(s.whole), Done: func() {}}
}

// memorySnapshots is the snapshot store of a session.
type memorySnapshots struct{ s *memorySession }

func (st *memorySnapshots) Create(
	version raft.SnapshotVersion, index, term uint64,
	configuration raft.Configuration, configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	meta, err := raftstore.NewMeta(version, index, term, configuration, configurationIndex)
	if err != nil {
		return nil, err
	}
	err = st.s.read(func(g *memoryGroup) error {
		for g.snapshot(meta.ID) != nil {
			meta.ID = raftstore.NextID(meta.ID)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("create snapshot: %w", err)
	}
	return &memorySink{s: st.s, meta: meta}, nil
}

func (st *memorySnapshots) List() (metas []*raft.SnapshotMeta, err error) {
	err = st.s.read(func(g *memoryGroup) error {
		for _, snap := range g.snapshots {
			meta := snap.meta
			metas = append(metas, &meta)
		}
		if faults := st.faults(); faults != nil {
			metas = faults.withoutMissing(metas)
		}
		return nil
	})
	return metas, err
}

func (st *memorySnapshots) Open(id string) (meta *raft.SnapshotMeta, r io.ReadCloser, err error) {
	err = st.s.read(func(g *memoryGroup) error {
		snap := g.snapshot(id)
		if snap == nil {
			return fmt.Errorf("open snapshot %s: %w", id, persistence.ErrNoSnapshot)
		}
		copied := snap.meta
		meta, r = &copied, snap.open()
		if faults := st.faults(); faults != nil {
			r = &slowSnapshot{ReadCloser: r, s: st.s, faults: faults, part: len(snap.data)/slowParts + 1}
		}
		return nil
	})
	return meta, r, err
}

func (g *memoryGroup) snapshot(id string) *memorySnapshot {
	i := slices.IndexFunc(g.snapshots, func(s *memorySnapshot) bool { return s.meta.ID == id })
	if i < 0 {
		return nil
	}
	return g.snapshots[i]
}

func (st *memorySnapshots) RemoveAll() error {
	return st.s.write("snapshot", func(g *memoryGroup) error {
		g.snapshots = nil
		return nil
	})
}

// keepNewestSnapshot needs no space, so Fault does not see it.
func (s *memorySession) keepNewestSnapshot() error {
	return s.read(func(g *memoryGroup) error {
		g.snapshots = slices.Clone(g.snapshots[:min(len(g.snapshots), 1)])
		return nil
	})
}

// memorySink is a snapshot being written.
type memorySink struct {
	s    *memorySession
	meta raft.SnapshotMeta
	buf  bytes.Buffer
	done bool
	err  error // the result of Close
}

func (k *memorySink) ID() string { return k.meta.ID }

func (k *memorySink) Write(b []byte) (int, error) {
	if k.done {
		return 0, persistence.ErrClosed
	}
	return k.buf.Write(b)
}

func (k *memorySink) Cancel() error {
	k.done = true
	return nil
}

func (k *memorySink) Close() error {
	if !k.done {
		k.done = true
		k.err = k.commit()
	}
	return k.err
}

func (k *memorySink) commit() error {
	data := k.buf.Bytes()
	if check := k.s.options.CheckSnapshot; check != nil {
		if err := check(bytes.NewReader(data)); err != nil {
			return fmt.Errorf("%w: %w", persistence.ErrSnapshotRefused, err)
		}
	}
	k.meta.Size = int64(len(data))
	return k.s.write("snapshot", func(g *memoryGroup) error {
		if k.s.options.NoSync {
			g.unsynced = 0 // see snapshotSink.publish
		}
		g.snapshots = append(g.snapshots, &memorySnapshot{meta: k.meta, data: data})
		slices.SortFunc(g.snapshots, func(a, b *memorySnapshot) int {
			return raftstore.CompareIDs(a.meta.ID, b.meta.ID)
		})
		keep := min(len(g.snapshots), k.s.options.RetainSnapshots)
		g.snapshots = slices.Clone(g.snapshots[:keep])
		return nil
	})
}

// SnapshotFaults disturbs the reading of snapshots in a Memory. The zero value disturbs nothing.
type SnapshotFaults struct {
	ReadTime atomic.Int64  // how many nanoseconds it takes to read a snapshot
	Missing  atomic.Uint64 // the index of a snapshot that is not listed, 0 for none
	ReadLate atomic.Bool   // the Memory sets it if reading goes on after the group was closed
	LastRead atomic.Int64  // the Memory sets it to the Unix time of each read, in nanoseconds
}

// SetSnapshotFaults applies f to the groups whose names begin with prefix.
func (m *Memory) SetSnapshotFaults(prefix string, f *SnapshotFaults) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.faultyPrefix, m.snapshotFaults = prefix, f
}

// faults returns those of this group, nil for none. The caller holds the memory's lock.
func (st *memorySnapshots) faults() *SnapshotFaults {
	if !strings.HasPrefix(st.s.group.name, st.s.memory.faultyPrefix) {
		return nil
	}
	return st.s.memory.snapshotFaults
}

// withoutMissing leaves out the oldest snapshot of that index: its replacement may have the same.
func (f *SnapshotFaults) withoutMissing(metas []*raft.SnapshotMeta) []*raft.SnapshotMeta {
	missing := f.Missing.Load()
	for i, m := range slices.Backward(metas) {
		if missing > 0 && m.Index == missing {
			return slices.Delete(metas, i, i+1)
		}
	}
	return metas
}

// slowParts is in how many parts a snapshot is read while that is slow.
const slowParts = 16

// slowSnapshot is an opened snapshot that takes SnapshotFaults.ReadTime to be read.
type slowSnapshot struct {
	io.ReadCloser
	s      *memorySession
	faults *SnapshotFaults
	part   int  // bytes
	late   bool // a Read has come after the closing; the first one may have been on its way
}

func (r *slowSnapshot) Read(b []byte) (int, error) {
	if r.late {
		r.faults.ReadLate.Store(true)
	}
	r.late = r.s.closed.Load()
	r.faults.LastRead.Store(time.Now().UnixNano())
	if d := time.Duration(r.faults.ReadTime.Load()); d > 0 {
		b = b[:min(len(b), r.part)]
		time.Sleep(d / slowParts * time.Duration(len(b)) / time.Duration(r.part))
	}
	return r.ReadCloser.Read(b)
}

// Bytes implements SizedLog.
func (l *memoryLog) Bytes() (bytes uint64) {
	_ = l.s.read(func(g *memoryGroup) error {
		for i := range g.entries {
			bytes += raftstore.EntrySize(&g.entries[i])
		}
		return nil
	})
	return bytes
}

// Last implements SizedLog. By default it assumes the smallest segment size.
func (l *memoryLog) Last(bytes uint64) (entries uint64) {
	bytes = max(bytes, uint64(cmp.Or(l.s.options.SegmentBytes, disk.MinSegmentBytes)))
	_ = l.s.read(func(g *memoryGroup) error {
		for i := len(g.entries) - 1; i >= 0 && raftstore.EntrySize(&g.entries[i]) <= bytes; i-- {
			bytes -= raftstore.EntrySize(&g.entries[i])
			entries++
		}
		return nil
	})
	return entries
}
