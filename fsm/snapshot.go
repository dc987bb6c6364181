package fsm

import (
	"encoding/binary"
	"fmt"
	"io"
	"iter"
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A snapshot is an RDB file that redis-server or Valkey loads (see fileVersion). What Redis has no
// place for stands in auxiliary fields, which it skips: the state besides the keys at the file's
// head, in decimal digits; and before each run of keys of one slot, which stand in dense order, a
// field
//
//	slot, number of keys, then for each key: revision<<1 | sticky
//
// in unsigned varints; and at the end a digest of all that, which Load compares with what it made.
const (
	runKeys = 256 // maximum number of keys in a run

	auxLevel   = "redoubt-format" // the machine's level, which determines the snapshot's format
	auxIndex   = "redoubt-index"
	auxTerm    = "redoubt-term"
	auxNow     = "redoubt-now"
	auxRev     = "redoubt-rev"
	auxSafe    = "redoubt-safe"
	auxLogHash = "redoubt-loghash"
	auxGates   = "redoubt-gates" // as the body of a KindGates entry
	auxWaiters = "redoubt-waiters"
	auxPause   = "redoubt-pause" // see Pause.number
	auxCross   = "redoubt-cross" // see frozenCross
	auxRun     = "redoubt-keys"
	auxDigest  = "redoubt-digest"
)

// WriteTo writes the snapshot and returns its size. Equal states give equal bytes.
func (f *Frozen) WriteTo(w io.Writer) (int64, error) { return f.write(w, f.keys.Read) }

// WriteAndRelease writes the snapshot, and releases each slot as soon as it is written.
func (f *Frozen) WriteAndRelease(w io.Writer) error {
	defer f.Release()
	_, err := f.write(w, f.keys.Consume)
	return err
}

// write writes the snapshot. dicts yields the dictionaries of a database.
func (f *Frozen) write(
	w io.Writer, dicts func(*keyspace.FrozenDB) iter.Seq[*keyspace.FrozenDict],
) (int64, error) {
	out := rdb.NewWriter(w)
	out.Header(f.fileVersion())
	f.writeState(out)
	stages := f.writeStages(out)
	run := newRunBuffer(out)
	run.digest.state(&f.state)
	run.digest.stages(stages)
	for _, db := range f.databases() {
		run.database(&db, dicts(&db))
	}
	err := out.Err()
	if err == nil {
		auxNumber(out, auxDigest, f.state.seal(run.digest.sum))
		err = out.Footer()
	}
	if err != nil {
		err = fmt.Errorf("writing a snapshot: %w", err)
	}
	return out.Written(), err
}

// fileVersion returns the version of the snapshot's format. redis-server 7.0 does not load one in
// which fields of hashes expire; Valkey 9 does.
func (f *Frozen) fileVersion() int {
	for _, db := range f.keys.DBs() {
		if db.Timed > 0 {
			return rdb.VersionValkey
		}
	}
	return rdb.Version
}

// databases returns database 0, and the others that have keys.
func (f *Frozen) databases() []keyspace.FrozenDB {
	return slices.DeleteFunc(slices.Clone(f.keys.DBs()), func(db keyspace.FrozenDB) bool {
		return db.Number != 0 && db.Keys == 0
	})
}

// seal extends the state's digest by the term and the log's hash, which Frozen.Digest leaves out.
func (s *frozenState) seal(sum uint64) uint64 {
	d := digest{sum: sum}
	d.number(s.term)
	d.number(s.logHash)
	return d.sum
}

func (f *Frozen) writeState(out *rdb.Writer) {
	s := &f.state
	auxNumber(out, auxLevel, uint64(s.level))
	auxNumber(out, auxIndex, s.index)
	auxNumber(out, auxTerm, s.term)
	auxNumber(out, auxNow, uint64(s.now))
	auxNumber(out, auxRev, s.rev)
	auxNumber(out, auxSafe, s.safe)
	auxNumber(out, auxLogHash, s.logHash)
	out.Aux(auxGates, appendGates(nil, s.gates))
	if s.pause != 0 {
		auxNumber(out, auxPause, s.pause)
	}
	if waiters := s.waiters.encode(); waiters != nil {
		out.Aux(auxWaiters, waiters)
	}
	if cross := s.cross.encode(); cross != nil {
		out.Aux(auxCross, cross)
	}
}

func auxNumber(out *rdb.Writer, name string, n uint64) {
	out.Aux(name, strconv.AppendUint(nil, n, 10))
}

// database writes a database with its dictionaries.
func (b *runBuffer) database(db *keyspace.FrozenDB, dicts iter.Seq[*keyspace.FrozenDict]) {
	b.out.SelectDB(int(db.Number))
	b.out.ResizeDB(db.Keys, db.Expires)
	b.digest.database(db.Number)
	for d := range dicts {
		if b.slot(d); b.out.Err() != nil {
			return
		}
	}
}

// slot writes a slot's keys in runs.
func (b *runBuffer) slot(d *keyspace.FrozenDict) {
	n := d.Len()
	d.Each(func(key []byte, v keyspace.Value, expire int64, rev uint64) bool {
		b.add(key, v, expire, rev)
		if b.n == min(runKeys, n) {
			b.write(d.Slot)
			n -= runKeys
		}
		return b.out.Err() == nil
	})
}

// runBuffer collects the keys of a run, since their marks go before them.
type runBuffer struct {
	out    *rdb.Writer
	digest digest
	n      int
	marks  []byte
	head   []byte // buffer for the auxRun field
	keys   [runKeys]frozenKey

	// element writes an element and adds it to the digest. The closure is allocated once: one per
	// key would make enough garbage to trigger a collection.
	element func(e keyspace.Element) bool
}

func newRunBuffer(out *rdb.Writer) *runBuffer {
	b := &runBuffer{out: out}
	b.element = func(e keyspace.Element) bool {
		b.out.Element(rdb.Element(e))
		b.digest.element(e)
		return true
	}
	return b
}

type frozenKey struct {
	key    []byte
	value  keyspace.Value
	expire int64
	rev    uint64
}

func (b *runBuffer) add(key []byte, v keyspace.Value, expire int64, rev uint64) {
	mark := rev << 1
	if isSticky(v) {
		mark |= 1
	}
	b.marks = binary.AppendUvarint(b.marks, mark)
	b.keys[b.n] = frozenKey{key, v, expire, rev}
	b.n++
}

func (b *runBuffer) write(slot uint16) {
	head := binary.AppendUvarint(b.head[:0], uint64(slot))
	head = binary.AppendUvarint(head, uint64(b.n))
	b.head = append(head, b.marks...)
	b.out.Aux(auxRun, b.head)
	for i := range b.n {
		b.writeKey(&b.keys[i])
	}
	clear(b.keys[:b.n])
	b.n, b.marks = 0, b.marks[:0]
}

// writeKey writes a key, and adds to the digest what digest.whole would.
func (b *runBuffer) writeKey(k *frozenKey) {
	if k.expire != 0 {
		b.out.Expire(k.expire)
	}
	n := k.value.Count()
	b.out.Begin(command.DumpKind(k.value), k.key, n)
	b.digest.key(k.key, k.value.Kind(), isSticky(k.value), k.expire, k.rev)
	k.value.Elements(0, n, b.element)
	b.digest.end()
}

// Frozen is a machine's state as it was after one entry. It may be read while the machine goes on.
// Release it: as long as one is held, the machine clones what it changes.
type Frozen struct {
	keys   *keyspace.Frozen
	state  frozenState
	stages []frozenStage
}

// frozenState is what a machine's state consists of besides the keys.
type frozenState struct {
	index, term uint64
	level       slotmap.Level
	now         int64
	rev         uint64
	safe        uint64
	pause       uint64 // see Pause.number
	logHash     uint64
	gates       []GateChange // runs of slots with the same gate and epoch; unset gates are omitted
	waiters     frozenWaiters
	cross       frozenCross
}

// Freeze takes the present state in constant time. It waits for the entry that is being applied.
func (m *Machine) Freeze() *Frozen {
	m.applying.Lock()
	defer m.applying.Unlock()
	f := &Frozen{keys: m.keys.Freeze()}
	f.stages = m.freezeStages()
	f.state = frozenState{term: m.term, now: m.Now(), rev: m.keys.Rev(), safe: m.SafeIndex(),
		pause: m.status.pause.Load(), gates: m.gateRuns()}
	f.state.index, f.state.level = m.Applied(), m.Level()
	_, f.state.logHash = m.LogHash()
	f.state.waiters, f.state.cross = m.waiters.freeze(), m.cross.freeze()
	return f
}

// gateRuns returns all gates that were ever set.
func (m *Machine) gateRuns() []GateChange {
	var runs []GateChange
	for i := range m.gates {
		gate, epoch, slot := m.gates[i], m.epochs[i], uint16(i)
		if gate == GateNone && epoch == 0 {
			continue
		}
		if n := len(runs); n > 0 && runs[n-1].To+1 == slot && runs[n-1].Gate == gate &&
			runs[n-1].Epoch == epoch {
			runs[n-1].To = slot
			continue
		}
		runs = append(runs, GateChange{From: slot, To: slot, Gate: gate, Epoch: epoch})
	}
	return runs
}

// Index returns the index of the last entry in the state.
func (f *Frozen) Index() uint64 { return f.state.index }

// Changes returns the value of Machine.Changes at the freeze.
func (f *Frozen) Changes() uint64 { return f.state.rev }

// Changes counts the changes of keys since the group began.
func (m *Machine) Changes() uint64 { return m.status.changes.Load() }

// Edits returns keyspace.Keyspace.Edits as of the last entry.
func (m *Machine) Edits() uint64 { return m.status.edits.Load() }

// Flushes counts how often this machine has run FLUSHALL. It is no part of the replicated state.
func (m *Machine) Flushes() uint64 { return m.status.flushes.Load() }

// Keys returns the number of keys.
func (f *Frozen) Keys() int { return f.keys.Len() }

// Release ends the freeze. Calling it again does nothing.
func (f *Frozen) Release() { f.keys.Release() }
