package fsm

import (
	"slices"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a group's state has of batches across groups. Package shardgroup/cross tells the protocol,
// part.go how the writes are found, and records.go how they are logged.
//
// A group has at most one intent: the writes of its part in a batch that may or may not commit. The
// slots that the part has read or written are pending until a settlement names the batch:
//
//   - No op runs in them (admit), and a script that reaches one is undone. The leader keeps such
//     requests out of the log until then, and reads wait (Pending).
//   - Their keys neither expire nor are evicted, and their gates do not change.
//   - A waiter whose command has a key in one is passed over, and served at the settlement.
//
// So the slots are still as the part has found them. A commit runs the writes again, with the
// part's time and seed, and they do what they did in the evaluation.
//
// The anchor has no intent of its own batch: its writes run with the decision. It keeps, for each
// other group, the last batch that it has committed. That is enough, since no group logs an intent
// before it has settled the one before.

// Batch names a batch across groups.
type Batch struct {
	Anchor slotmap.GroupID
	Fence  uint64 // of a map that has the anchor
	Number uint64 // not 0; no other batch of any anchor has the same
}

// Intent is the writes of a part. It never changes. The methods take nil for an intent of no slots.
type Intent struct {
	Batch
	header  Header // of the evaluation: level, time, seed and limits
	paused  bool   // expiry was paused
	all     bool   // the part has looked at all keys, so no slot may come or go either
	slots   []uint16
	writes  []byte // their number, and the writes as in effects
	encoded []byte // all of it
}

// Has reports whether a slot is pending.
func (in *Intent) Has(slot uint16) bool {
	if in == nil {
		return false
	}
	_, found := slices.BinarySearch(in.slots, slot)
	return found || in.all
}

// Slots returns how many slots are pending.
func (in *Intent) Slots() int {
	switch {
	case in == nil:
		return 0
	case in.all:
		return slotmap.SlotCount
	}
	return len(in.slots)
}

// Time returns the log time of the part, in ms since 1970.
func (in *Intent) Time() int64 { return in.header.Now }

// Holds reports whether a request is known to need a pending slot. A script may yet reach one.
func (in *Intent) Holds(r *Request) bool {
	for i := range r.Ops {
		if in.holds(&r.Ops[i]) {
			return true
		}
	}
	return false
}

func (in *Intent) holds(op *Op) bool { return in != nil && in.meets(op) }

func (in *Intent) meets(op *Op) bool {
	for i := range op.Watch {
		if in.Has(slotmap.KeySlot(op.Watch[i].Key)) {
			return true
		}
	}
	for i := range op.Queue {
		if in.meets(&op.Queue[i]) {
			return true
		}
	}
	switch {
	case op.Slot >= 0 && in.Has(uint16(op.Slot)):
		return true
	case op.Spec == nil || op.Place != nil || op.isExec():
		return false
	case allSlots(op.Spec):
		return true
	case op.Slot != ManySlots:
		return false
	}
	return op.Spec.ReadsAnySlot(op.Args) || in.hasKeyOf(op.Spec, op.Args)
}

func (in *Intent) hasKeyOf(s *command.Spec, args [][]byte) bool {
	keys, _ := s.KeyPositions(args)
	return slices.ContainsFunc(keys, func(at int) bool { return in.Has(slotmap.KeySlot(args[at])) })
}

// Commitment is the last batch that an anchor has committed with a group.
type Commitment struct {
	Group  slotmap.GroupID
	Number uint64
}

// crossState is a machine's part in batches. Only the applier changes what is replicated.
type crossState struct {
	intent     atomic.Pointer[Intent]
	committed  atomic.Pointer[[]Commitment] // never changed in place
	passedOver bool                         // a waiter was, since the intent began
	replaying  bool                         // the writes of a part are being run

	alarms atomic.Pointer[Alarms] // not replicated
}

// Intent returns the group's intent, or nil.
func (m *Machine) Intent() *Intent { return m.cross.intent.Load() }

// Intent returns the intent of the frozen state, or nil. The keys lack its writes.
func (f *Frozen) Intent() *Intent { return f.state.cross.intent }

// Commitments returns what this group has committed as an anchor. The caller must not change it.
func (m *Machine) Commitments() []Commitment {
	if all := m.cross.committed.Load(); all != nil {
		return *all
	}
	return nil
}

// Committed reports whether this group has committed a batch of which another still has an intent.
func (m *Machine) Committed(with slotmap.GroupID, number uint64) bool {
	return slices.Contains(m.Commitments(), Commitment{with, number})
}

// commit notes a decision.
func (m *Machine) commit(number uint64, groups []slotmap.GroupID) {
	all := slices.DeleteFunc(slices.Clone(m.Commitments()), func(c Commitment) bool {
		return slices.Contains(groups, c.Group)
	})
	for _, group := range groups {
		all = append(all, Commitment{group, number})
	}
	m.cross.committed.Store(&all)
}

// crossOp is what only the ops of batches have: a command its loans, a settlement the rest.
type crossOp struct {
	loans []command.Loan
	lacks func(key []byte) bool // in a part: notes a key of another group that is not among them

	settles *Intent
	commits bool
}

// finish ends an intent, or runs the anchor's writes.
func (m *Machine) finish(in *Intent, commit bool) error {
	r := &m.run
	r.noClient = true
	op := Op{Slot: NoSlot, effects: true, cross: &crossOp{settles: in, commits: commit}}
	_, _, err := r.runUndoable(&op, m.muted)
	r.noClient, r.lookups = false, lookups{}
	r.unlockSlots()
	return err
}

// settle runs the writes of a part if it commits, and frees its slots. Its caller serves the
// waiters.
func (r *runner) settle(op *crossOp) {
	c, in := &r.m.cross, op.settles
	passedOver := c.passedOver
	defer c.intent.Store(nil)
	if c.passedOver = false; op.commits {
		r.replay(in)
	}
	if !passedOver {
		return
	}
	r.m.waiters.all.Ascend(func(w *waiter) bool {
		if in.hasKeyOf(w.spec, w.args) {
			for _, key := range w.keys {
				r.changed(w.database, key)
			}
		}
		return true
	})
}

// replay runs the writes of a part as if their entry were that of the evaluation.
func (r *runner) replay(in *Intent) {
	entry := Header{Level: r.ctx.Level, Seed: r.seed, Proposer: r.proposer, Nodes: r.ctx.Nodes}
	defer func() {
		r.begin(r.m.Now(), r.m.Now(), entry)
		r.m.cross.replaying = false
	}()
	r.begin(in.header.Now, in.header.Now, in.header)
	r.ctx.ExpiryPaused, r.m.cross.replaying, r.m.items.writes = in.paused, true, in.writes
	r.runWrites()
}

// passesOver reports whether a waiter has to stay until the settlement.
func (r *runner) passesOver(w *waiter) bool {
	in := r.m.Intent()
	if in == nil || !in.hasKeyOf(w.spec, w.args) {
		return false
	}
	if r.recording == nil { // an evaluation may never reach the log
		r.m.cross.passedOver = true
	}
	return true
}
