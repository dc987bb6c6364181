package fsm

import (
	"bytes"
	"math"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Long writes.
//
// SUNIONSTORE, SORT with STORE, RESTORE, ZREMRANGEBYSCORE and the like make a value of very many
// elements. A million of them take every member a second, and until they have done it no other
// write is applied. So the value is made before the entry:
//
//  1. TakesLong tells whether a write is one of these. The handler says from how many elements it
//     will make the value (inAdvance in command/ctx.go), and stops there.
//  2. Prepare copies the keys, as a long read does (long_read.go), and runs the command on the copy
//     without any lock. Its value is noted, with the sources: the objects and revisions of the keys
//     that it was made of. The leader asks all data members to do that, and then writes the entry
//     (shardgroup/prepare.go).
//  3. If sources were written to meanwhile, the leader's frontend lets further writes to them wait
//     (resp/server/long_write.go), and the value is made again.
//  4. When the entry is applied, and the sources have neither changed nor expired, the value that
//     was noted is stored. Otherwise the command makes it anew, at its place.
//
// The value is the same either way, so the state does not depend on which members have prepared it.

// source is a key that a value was computed from, with its state at that time.
type source struct {
	key []byte
	keyState
}

type keyState struct {
	value keyspace.Value // nil: there is no such key
	rev   uint64
}

// stateOf returns a key's current state and its expiry.
func stateOf(d *keyspace.Dict, key []byte) (s keyState, expire int64) {
	if v, at, ok := d.Lookup(key); ok {
		s.value, expire = v, at
		s.rev, _ = d.Rev(key)
	}
	return s, expire
}

// slotSource is a source that stands for all keys of a slot.
type slotSource struct {
	slot    uint16
	version keyspace.DictVersion
}

// prepared is the value that a write will store.
type prepared struct {
	number   uint64 // see preparations.add
	args     [][]byte
	database uint32
	sources  []source
	slot     *slotSource   // nil: the command names all keys that it reads
	level    slotmap.Level // at which it was made
	until    int64         // ms: then the first key or field that was read expires
	value    any           // of the type that the handler expects
}

// maxPrepared is how many values may wait for their entries. The leader prepares one write at a
// time and proposes it at once, so values pile up only if their clients have gone or this member
// lags. Each may take as much memory as all its source keys.
const maxPrepared = 4

// preparations are values that no entry has asked for yet, the oldest first.
type preparations struct {
	mu    sync.Mutex
	all   []*prepared
	added uint64
}

// add returns a function that removes p. That may be kept long after take, so it holds only a
// number, and not the value.
func (ps *preparations) add(p *prepared) (remove func()) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if len(ps.all) >= maxPrepared {
		ps.all = slices.Delete(ps.all, 0, len(ps.all)-maxPrepared+1)
	}
	ps.added++
	number := ps.added
	p.number, ps.all = number, append(ps.all, p)
	return func() {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		ps.all = slices.DeleteFunc(ps.all, func(p *prepared) bool { return p.number == number })
	}
}

// take removes and returns the oldest value prepared for a command that satisfies right, or nil. It
// also drops the command's values that right has rejected.
func (ps *preparations) take(
	args [][]byte, database uint32, right func(p *prepared) bool,
) (found *prepared) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.all = slices.DeleteFunc(ps.all, func(p *prepared) bool {
		if found != nil || p.database != database || !slices.EqualFunc(p.args, args, bytes.Equal) {
			return false
		}
		if right(p) {
			found = p
		}
		return true
	})
	return found
}

// Prepared returns how many values wait for their entry.
func (m *Machine) Prepared() int {
	m.prepared.mu.Lock()
	defer m.prepared.mu.Unlock()
	return len(m.prepared.all)
}

// TakesLong reports whether a write would block the applier for long, and can be prepared.
func (m *Machine) TakesLong(op *Op, now int64) bool {
	if op.Spec == nil || !op.Spec.Flags.Has(command.Builds) || op.Spec.StoresNothing(op.Args) {
		return false
	}
	alone := Op{Spec: op.Spec, Args: op.Args, Slot: op.Slot, Database: op.Database, NoTouch: true}
	if lock := m.lockFor(&alone); lock.TryRLock() {
		lock.RUnlock()
	} else if m.running.oldest() != nil {
		return true // the event loop must not wait for a script or a part; Prepare may
	}
	r := m.views.Get().(*runner)
	defer m.views.Put(r)
	r.ctx.Lookups = nil // lookups and uses are counted when the write is applied
	result := m.viewUpTo(command.LongRead, r, &alone, mutedWriter(), now)
	r.ctx.Lookups = &r.lookups.Lookups
	return result == tooLong
}

// Prepare makes the value that a write will store. It is forgotten when the write is applied, or
// when forget is called. current reports whether the write could use it now. Both are nil if there
// is nothing to prepare.
func (m *Machine) Prepare(op *Op, now int64) (forget func(), current func() bool) {
	r := m.views.Get().(*runner)
	defer m.views.Put(r)
	alone := Op{Spec: op.Spec, Args: CloneArgs(op.Args), Slot: op.Slot, Database: op.Database}
	if m.copyKeys(r, &alone, now) != Served {
		return nil, nil
	}
	defer r.useMachineKeys()
	p := &prepared{
		args: alone.Args, database: op.Database, level: m.Level(),
		sources: slices.Clone(r.keyCopy.sources), slot: r.keyCopy.slot,
	}
	r.ctx.Level, r.ctx.ValidUntil, r.ctx.Lookups = p.level, math.MaxInt64, nil
	r.ctx.OnBuilt = func(v any) { p.value, p.until = v, r.ctx.ValidUntil }
	r.tryOp(&alone, mutedWriter())
	r.ctx.OnBuilt, r.ctx.Lookups = nil, &r.lookups.Lookups
	if p.value == nil || r.ctx.NeedTick {
		return nil, nil
	}
	return m.prepared.add(p), func() bool {
		m.applying.RLock()
		defer m.applying.RUnlock()
		return m.unchanged(p)
	}
}

func mutedWriter() *resp.Writer {
	w := &resp.Writer{}
	w.SetMute(true)
	return w
}

// unchanged reports whether the sources of a value are what they were. The caller holds
// Machine.applying, or applies an entry.
func (m *Machine) unchanged(p *prepared) bool {
	if p.slot != nil {
		return m.keys.Slot(p.slot.slot).In(p.database).Version() == p.slot.version
	}
	return !slices.ContainsFunc(p.sources, func(s source) bool {
		now, _ := stateOf(m.keys.Slot(slotmap.KeySlot(s.key)).In(p.database), s.key)
		return now != s.keyState
	})
}

// preparedValue returns the value that a write is about to store, if it was prepared and its
// sources have not changed. It is the applier's command.Ctx.Prepared.
func (r *runner) preparedValue(c *command.Ctx) (v any, ok bool) {
	if r.recording != nil { // an evaluation: keep the value for when the entry is applied
		return nil, false
	}
	right := func(p *prepared) bool {
		return c.Level == p.level && c.ExpiryNow() <= p.until && r.m.unchanged(p)
	}
	if p := r.m.prepared.take(c.Args, c.Database, right); p != nil {
		return p.value, true
	}
	return nil, false
}

// EncodeWrite makes an entry of one write, with which the leader asks other members to prepare it.
func EncodeWrite(op *Op) []byte {
	var e Encoder
	e.Begin(Header{Kind: KindCommands, Level: slotmap.LevelFirst})
	e.AddOp(op)
	return e.Finish()
}

// DecodeWrite returns the write that EncodeWrite was given.
func (m *Machine) DecodeWrite(entry []byte) (*Op, error) {
	_, body, err := splitEntry(entry)
	if err != nil {
		return nil, err
	}
	it := &items{table: m.table}
	it.reset(body)
	op, err := it.next()
	if err == nil && (op.isExec() || op.effects) {
		err = ErrCorrupt
	}
	return op, err
}
