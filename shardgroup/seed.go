package shardgroup

import (
	"cmp"
	"context"
	"io"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Seed is the state with which a recovery founds a group's successor (metaraft/recovery).
type Seed struct {
	machine *fsm.Machine
	last    replica.Entry // of the log that it is made from; zero if there is none
}

// EmptySeed returns a seed without keys.
func EmptySeed(t *command.Table) *Seed { return &Seed{machine: fsm.New(fsm.Options{Table: t})} }

// LoadSeed loads the snapshot of a closed store, and applies its whole log, committed or not. It
// omits the entries for which leftOut is true.
func LoadSeed(
	ctx context.Context, store *persistence.GroupStore, t *command.Table,
	leftOut func(replica.Entry) bool,
) (_ *Seed, err error) {
	s := EmptySeed(t)
	if s.last, err = replica.LastOf(store); err != nil {
		return nil, err
	}
	return s, replica.ReadStore(store, func(snapshot io.Reader) (err error) {
		s.machine, err = fsm.Load(snapshot, fsm.Options{Table: t})
		return err
	}, func(e replica.Entry, data []byte) error {
		if leftOut(e) {
			return nil
		}
		return cmp.Or(ctx.Err(), s.machine.Apply(e.Index, e.Term, data, nil))
	})
}

// Machine is the seed's state.
func (s *Seed) Machine() *fsm.Machine { return s.machine }

// Found writes the seed into a blank store, for a group whose only member is serverID. The lost end
// of the log may have released slots, so those that have left the group by the map are shut.
func (s *Seed) Found(
	store *persistence.GroupStore, serverID string, m *slotmap.Map, id slotmap.GroupID,
) error {
	s.machine.ChangeGates(planLost(m, id, s.machine))
	return replica.Found(store, serverID, lastTerm(m, id), s.last, func(w io.Writer) error {
		return s.machine.Freeze().WriteAndRelease(w)
	})
}

// planLost shuts the open gates of slots that have left the group according to the map: their
// release was lost with the end of the log. That includes slots that have migrated back since,
// because the keys from before they left are stale.
func planLost(
	m *slotmap.Map, id slotmap.GroupID, machine gateView,
) (changes []fsm.GateChange) {
	for s := range slotmap.SlotCount {
		slot := uint16(s)
		gate, at := machine.Gate(slot)
		mine, back := m.Owner(slot) == id, at < m.OwnedSince(slot) && m.CameBy(slot) != 0
		switch {
		case gate == fsm.GateNone:
		case m.Missed(slot, at): // missed_steps.go
		case !mine:
			changes = appendChange(changes, slot, shutLost(m, slot, at))
		case back:
			changes = appendChange(changes, slot, fsm.GateChange{Epoch: at})
		}
	}
	return changes
}
