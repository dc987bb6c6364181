package shardgroup

import (
	"errors"
	"io"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Whether a member's store has no keys, and so may be deleted although no leader has removed the
// member. Only a running member knows its keys, and it gets entries until it is closed. So it is
// asked first (EmptyAt), and its closed store is then searched for anything later (StaysEmpty).

// EmptyAt reports whether this is a data member without keys, and the index up to which it had
// applied its log by then. Keys that remain of slots which another group has taken over do not
// count: the leader is deleting them (gates.go, step 5). An intent counts: it may bring keys.
func (g *Group) EmptyAt() (index uint64, empty bool) {
	index = g.replica.AppliedIndex() // first, so that the keys are no older
	m, machine := g.topology.Map(), g.Machine()
	if !g.HasState() || HasCompleteStage(machine) || machine.Intent() != nil {
		return 0, false
	}
	for slot := range uint16(slotmap.SlotCount) {
		gate, at := machine.Gate(slot)
		moved := gate == fsm.GateNone && m.CameBy(slot) != 0 && at <= m.OwnedSince(slot)
		if !moved && machine.SlotLen(slot) > 0 {
			return 0, false
		}
	}
	return index, true
}

var errMayHaveKeys = errors.New("the store may have keys")

// StaysEmpty reports whether the store of a closed data member has nothing after an index that may
// bring keys: no snapshot, and no such entry, committed or not. It is false if that cannot be read.
func StaysEmpty(store *persistence.GroupStore, index uint64) bool {
	snapshots, err := store.Snapshots.List()
	if err != nil || len(snapshots) > 0 && snapshots[0].Index > index {
		return false
	}
	skip := func(io.Reader) error { return nil }
	return replica.ReadStore(store, skip, func(e replica.Entry, data []byte) error {
		h, err := fsm.DecodeHeader(data)
		bringsKeys := err != nil || h.Kind == fsm.KindCommands || h.Kind == fsm.KindStage
		if e.Index > index && bringsKeys {
			return errMayHaveKeys
		}
		return nil
	}) == nil
}
