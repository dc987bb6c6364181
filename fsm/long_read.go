package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Reads that take long.
//
// A view holds the lock of its slot, or Machine.applying, while it runs. That blocks the applier,
// and with it all other clients. So a handler that is about to look at very many elements says so
// (command.Ctx.TooLong) and returns. Then its keys are copied, which is quick, since pages are
// copied on write; KEYS, and SORT with patterns, get a freeze of all keys. The command runs again,
// on the copy, and holds no lock.
//
// Writes that make a new value of very many elements are prepared in a like way: see prepared.go.
//
// All commands of a read-only transaction run on one copy of their keys. No copy is made for
// scripts, or for transactions that write or that mayCopy rejects.

// tooLong is the result of a view that has to run again on a copy.
const tooLong ViewResult = 255

// keyCopy is the copy that a runner reads instead of the machine's keys.
type keyCopy struct {
	keys    *keyspace.Keyspace // nil until it is needed
	frozen  *keyspace.Frozen   // for commands that read keys which they do not name
	sources []source           // the originals of the copies in keys
	slot    *slotSource        // likewise, if keys has a whole slot
	gates   *gateCopy          // with frozen, for Op.readsGates
}

// gateCopy is the gates of all slots and their epochs, as they were at one moment.
type gateCopy struct {
	gates  [slotmap.SlotCount]Gate
	epochs [slotmap.SlotCount]uint64
}

// maxCopied is the most commands that a transaction may have to run on a copy. Copying many keys
// may take longer than the one long read.
const maxCopied = 100

// mayCopy reports whether an op can be run on a copy.
func mayCopy(op *Op) bool {
	if op.isExec() {
		return len(op.Watch) == 0 && len(op.Queue) <= maxCopied && !op.touches(needsKeyspace)
	}
	return op.Spec != nil && !scripting(op.Spec) && !op.readsAnySlot()
}

// needsKeyspace reports whether copies of its keys are not enough for a command in a transaction.
// It may read keys that its arguments do not name (SORT with BY or GET), or data that a copy lacks
// (OBJECT IDLETIME).
func needsKeyspace(s *command.Spec) bool {
	return scripting(s) || allSlots(s) || s.KeyPattern != nil || s.Container != ""
}

// viewCopy is View for a read that takes long.
func (m *Machine) viewCopy(r *runner, op *Op, w *resp.Writer, now int64) ViewResult {
	// Keys are tracked before they are copied, or a write in between would invalidate nothing. The
	// first attempt may have ended before it reached all commands.
	for i := range op.Queue {
		if reads := op.Queue[i].Reads; reads != nil {
			reads()
		}
	}
	if result := m.copyKeys(r, op, now); result != Served {
		return result
	}
	defer r.useMachineKeys()
	mark := w.Len()
	r.tryOp(op, w)
	return r.viewed(w, mark)
}

// useMachineKeys ends the use of a copy: the runner reads the machine's keys again.
func (r *runner) useMachineKeys() {
	r.ctx.Keys, r.ctx.Frozen = r.m.keys, nil
	r.keyCopy.release()
}

// copyKeys gives the runner copies of an op's keys, as they are at one moment.
func (m *Machine) copyKeys(r *runner, op *Op, now int64) ViewResult {
	if !m.tryLock() {
		return Busy
	}
	defer m.applying.Unlock()
	machine := m.Now()
	r.begin(max(now, machine), machine, r.viewHeader(now))
	r.reseed()
	if !r.admit(op) {
		return max(r.obstacle, NotOwned)
	}
	if op.touches(allSlots) {
		r.keyCopy.frozen = m.keys.Freeze()
		r.ctx.Frozen = r.keyCopy.frozen
		if op.readsGates() {
			r.keyCopy.gates = &gateCopy{m.gates, m.epochs}
		}
		return Served
	}
	if r.keyCopy.keys == nil {
		r.keyCopy.keys = keyspace.New()
	}
	r.ctx.Keys = r.keyCopy.keys
	if !op.isExec() {
		if slot, ok := op.Spec.PatternSlot(op.Args); ok {
			r.keyCopy.copySlot(m.keys, slot, op.Database)
			return Served
		}
	}
	r.eachKey(op, func(q *Op, key []byte) {
		slot := slotmap.KeySlot(key)
		if _, _, twice := r.keyCopy.keys.Slot(slot).In(q.Database).Lookup(key); twice {
			return
		}
		s := m.keys.Slot(slot)
		s.Lock()
		defer s.Unlock()
		state, expire := stateOf(s.In(q.Database), key)
		if v := state.value; v != nil {
			r.keyCopy.keys.Slot(slot).Make(q.Database).Put(key, v.Clone(), expire)
		}
		r.keyCopy.sources = append(r.keyCopy.sources, source{key, state})
	})
	return Served
}

// copySlot copies all keys of a slot: those that the patterns of SORT name are among them.
func (s *keyCopy) copySlot(all *keyspace.Keyspace, slot uint16, database uint32) {
	s.frozen = all.Freeze()
	from := all.Slot(slot)
	from.Lock()
	defer from.Unlock()
	version := s.frozen.CopyDict(s.keys.Slot(slot).Make(database), from.In(database))
	s.slot = &slotSource{slot, version}
}

func (s *keyCopy) release() {
	clear(s.sources)
	s.sources, s.slot, s.gates = s.sources[:0], nil, nil
	if s.frozen != nil {
		s.frozen.Release()
		s.frozen = nil
	}
	if s.keys != nil {
		s.keys.Clear()
	}
}

// viewHeader returns the header that a view runs with, since it has no entry. The time is part
// of the seed, or every process would draw the same numbers from its start on.
func (r *runner) viewHeader(now int64) Header {
	return Header{Level: slotmap.NewestLevel, Seed: mix(uint64(now)) + r.m.status.views.Add(1)}
}

// viewed ends a view whose reply begins at mark.
func (r *runner) viewed(w *resp.Writer, mark int) ViewResult {
	if r.ctx.NeedTick || r.ctx.NeedCopy || r.obstacle != Served {
		w.Truncate(mark)
		r.lookups = lookups{} // the read will run again
	}
	switch {
	case r.obstacle != Served:
		return r.obstacle
	case r.ctx.NeedTick:
		return NeedTick
	case r.ctx.NeedCopy:
		return tooLong
	}
	r.takeLookups()
	return Served
}
