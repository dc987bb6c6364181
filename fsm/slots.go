package fsm

import (
	"slices"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Which slots an op touches decides whose gates it has to pass and whose locks it needs.
//
// Most ops touch one slot, which the frontend has found and the entry names. The keys of the others
// stand in several slots of the group: then Op.Slot is ManySlots, and the slots are found from the
// keys, here and by every accessor of command.Ctx. Such an op is one item of an entry like any
// other, so it happens in all of its slots or in none. It runs only if the gates of all of them let
// it.
//
// The applier takes the locks of an op's slots in ascending order and gives them back when the op
// is done; scripts and flushes take more as they go. It needs none to read all keys, since nobody
// else writes. Views of several slots take none: they hold Machine.applying, so that nothing is
// applied meanwhile.

// eachKey calls fn for the keys of an op, or of all commands of a transaction.
func (r *runner) eachKey(op *Op, fn func(q *Op, key []byte)) {
	for i := range op.Queue {
		r.eachKey(&op.Queue[i], fn)
	}
	if op.Spec == nil || op.Place != nil || op.isExec() {
		return
	}
	r.keys, _ = op.Spec.AppendKeyPositions(r.keys[:0], op.Args)
	for _, at := range r.keys {
		fn(op, op.Args[at])
	}
}

// admit reports whether the gates of all of the op's slots let it run, and none is pending.
func (r *runner) admit(op *Op) (ok bool) {
	if r.obstacle = Served; r.m.Intent().holds(op) {
		r.obstacle = Pending
		return false
	}
	if op.Forwarded && op.needsAllSlots() {
		return r.m.servesAll()
	}
	switch op.Slot {
	case NoSlot:
		return true
	case ManySlots:
		ok = true
		r.eachKey(op, func(_ *Op, key []byte) { ok = ok && r.m.serves(slotmap.KeySlot(key)) })
		return ok
	}
	return r.m.serves(uint16(op.Slot))
}

// serves reports whether a slot's gate is open. The keys of a released slot must not change, not
// even by eviction: another group has them, or is about to.
func (m *Machine) serves(slot uint16) bool { return m.gates[slot] == GateOwned }

// mayChange reports whether a slot is served and not pending.
func (m *Machine) mayChange(slot uint16) bool { return m.serves(slot) && !m.Intent().Has(slot) }

// readsGates reports whether a command over all slots was sent to the owner of one of them.
func (op *Op) readsGates() bool { return allSlots(op.Spec) && op.Slot >= 0 }

// needsAllSlots reports whether a forwarded op is right only in a group that has all slots.
func (op *Op) needsAllSlots() bool {
	return op.touches(allSlots) && (op.isExec() || op.Slot < 0) || op.readsAnySlot()
}

// gate is command.Ctx.Gate.
func (r *runner) gate(slot uint16) (epoch uint64, open bool) {
	if c := r.keyCopy.gates; c != nil {
		return c.epochs[slot], c.gates[slot] == GateOwned
	}
	return r.m.epochs[slot], r.m.serves(slot)
}

// servesAll reports whether the gates of all slots are open.
func (m *Machine) servesAll() bool { return m.open == slotmap.SlotCount }

// readsAnySlot reports whether a command of the op may read keys in slots that it does not name.
func (op *Op) readsAnySlot() bool {
	if op.Slot != ManySlots {
		return false
	}
	for i := range op.Queue {
		if op.Queue[i].readsAnySlot() {
			return true
		}
	}
	return op.Spec != nil && op.Spec.ReadsAnySlot(op.Args)
}

// slotLocks are the locks of slots that the applier holds.
type slotLocks struct {
	all  bool
	held []int32
	set  [slotmap.SlotCount / 64]uint64 // held as a bit set
}

func (l *slotLocks) has(slot int32) bool { return l.all || l.set[slot/64]>>(slot%64)&1 == 1 }

// lockSlotsOf takes the locks of the slots that an op is known to change.
func (r *runner) lockSlotsOf(op *Op) {
	switch {
	case op.readsAnySlot():
		r.lockAll()
	case op.Slot == ManySlots:
		var slots []int32
		r.eachKey(op, func(_ *Op, key []byte) {
			slots = append(slots, int32(slotmap.KeySlot(key)))
		})
		for i := range op.Queue {
			if q := &op.Queue[i]; q.Slot >= 0 { // a command without keys may have a slot too
				slots = append(slots, q.Slot)
			}
		}
		slices.Sort(slots)
		for _, slot := range slots {
			r.lock(slot)
		}
	case op.Slot != NoSlot:
		r.lock(op.Slot)
	}
}

func (r *runner) lock(slot int32) {
	l := &r.locks
	if l.has(slot) {
		return
	}
	r.m.keys.Slot(uint16(slot)).Lock()
	l.held = append(l.held, slot)
	l.set[slot/64] |= 1 << (slot % 64)
}

// flushes reports whether a command deletes keys that it does not name.
func flushes(s *command.Spec) bool { return s.Flags.Has(command.AllSlots | command.Write) }

// lockFlushed takes the locks of the slots in which a flush deletes keys. The others do not change.
func (r *runner) lockFlushed(s *command.Spec, database uint32) {
	for _, db := range r.m.keys.DBs() {
		if db.Number() == database || s.Flags.Has(command.AllDatabases) {
			for d := range db.Used() {
				r.lock(int32(d.Slot()))
			}
		}
	}
}

func (r *runner) lockAll() {
	for slot := range int32(slotmap.SlotCount) {
		r.lock(slot)
	}
	r.locks.all = true
}

// unlockSlots gives the locks back.
func (r *runner) unlockSlots() {
	l := &r.locks
	for _, slot := range l.held {
		r.m.keys.Slot(uint16(slot)).Unlock()
		l.set[slot/64] = 0
	}
	l.held, l.all = l.held[:0], false
}
