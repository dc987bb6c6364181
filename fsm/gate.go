package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Gate says whether commands of a slot may run in this group. The numbers are on disk.
type Gate uint8

// The gates a slot can have. No build has written another number.
const (
	GateNone  Gate = 0 // not ours
	GateOwned Gate = 1

	gateLast = GateOwned
)

// GateChange sets the gate of slots From..To. A change whose epoch is older than a slot's is
// ignored there, and so is one that would open a gate that was shut with the same epoch.
type GateChange struct {
	From, To uint16
	Gate     Gate
	Epoch    uint64
	IfEmpty  bool // an entry makes all such changes, or none if one of their slots has a key
	// Came, if it is not 0, gives the slot the keys that are staged for the hand-over of this epoch.
	// The gate may stay shut. It does not change while the slot has other keys.
	Came uint64
	Drop bool // deletes the keys of slots shut with exactly this epoch; see dropMaxKeys
}

func (c *GateChange) valid() bool {
	drops := !c.Drop || c.Gate == GateNone && !c.IfEmpty && c.Came == 0
	return c.From <= c.To && c.To < slotmap.SlotCount && c.Gate <= gateLast && drops
}

// dropMaxKeys is how many keys of shut slots one entry deletes at LevelFirst; the rest takes
// further entries. From LevelSecond on one entry deletes all, in a time that does not depend on
// their number.
const dropMaxKeys = 10_000

func (m *Machine) applyGates(body []byte) error {
	changes, err := decodeGates(body)
	if err != nil {
		return err
	}
	m.changeGates(changes, m.Intent())
	return nil
}

// ChangeGates changes gates outside of any entry. It is for a machine whose state is about to
// become the first one of a group.
func (m *Machine) ChangeGates(changes []GateChange) {
	m.applying.Lock()
	defer m.applying.Unlock()
	m.changeGates(changes, nil)
}

// changeGates leaves the slots of an intent as they are. The leader repeats their changes.
func (m *Machine) changeGates(changes []GateChange, pending *Intent) {
	empty, left := m.emptyWhereAsked(changes, pending), dropMaxKeys
	for i := range changes {
		switch c := &changes[i]; {
		case c.Drop:
			left -= m.drop(c, left)
		case !c.IfEmpty || empty:
			shut := false
			for slot := int(c.From); slot <= int(c.To); slot++ {
				shut = !pending.Has(uint16(slot)) && m.changeGate(uint16(slot), c) || shut
			}
			if shut {
				m.replaced(c.From, c.To)
				m.cross.alarms.Load().ringAll()
			}
		}
	}
	m.publishStages()
	m.endWaits(EndMoved, func(w *waiter) bool {
		return w.touches(func(slot uint16) bool { return m.gates[slot] == GateNone })
	})
	for i := range changes { // only after all gates have changed: see GateVersion
		for page := slotmap.PageOf(changes[i].From); page <= slotmap.PageOf(changes[i].To); page++ {
			m.status.gates[page].Add(1)
		}
	}
}

// emptyWhereAsked reports whether the slots of all changes with IfEmpty are empty.
func (m *Machine) emptyWhereAsked(changes []GateChange, pending *Intent) bool {
	for i := range changes {
		c := &changes[i]
		for slot := int(c.From); slot <= int(c.To) && c.IfEmpty; slot++ {
			// No lock is needed: only the applier adds keys.
			if m.keys.Slot(uint16(slot)).Len() > 0 || pending.Has(uint16(slot)) {
				return false
			}
		}
	}
	return true
}

// changeGate applies a change unless its epoch is stale, and reports whether it shut an open gate.
// A slot that was released with an epoch can be opened again only with a newer one: a leader that
// still has the older map must not take the slot back.
func (m *Machine) changeGate(slot uint16, c *GateChange) (shut bool) {
	s, gate, epoch := m.keys.Slot(slot), &m.gates[slot], &m.epochs[slot]
	s.Lock()
	defer s.Unlock()
	reopens := c.Epoch == *epoch && *gate == GateNone && c.Gate != GateNone
	if c.Epoch < *epoch || reopens || c.Came != 0 && s.Len() > 0 {
		return false
	}
	if c.Came != 0 && c.Epoch > *epoch {
		m.attach(slot, c.Came)
	}
	shut = *gate != GateNone && c.Gate != GateOwned
	m.gateMu.Lock()
	defer m.gateMu.Unlock()
	m.storeGate(slot, c.Gate, c.Epoch)
	return shut
}

func (m *Machine) storeGate(slot uint16, gate Gate, epoch uint64) {
	if m.serves(slot) {
		m.open--
	}
	if m.gates[slot], m.epochs[slot] = gate, epoch; m.serves(slot) {
		m.open++
	}
}

// drop deletes keys, up to a limit, and returns how many.
func (m *Machine) drop(c *GateChange, limit int) (n int) {
	if m.Level() >= slotmap.LevelSecond {
		m.dropAll(c)
		return 0
	}
	for slot := int(c.From); slot <= int(c.To) && n < limit; slot++ {
		if m.gates[slot] == GateNone && m.epochs[slot] == c.Epoch {
			n += dropKeys(m.keys.Slot(uint16(slot)), limit-n)
		}
	}
	return n
}

func (m *Machine) dropAll(c *GateChange) {
	for slot := int(c.From); slot <= int(c.To); slot++ {
		if m.gates[slot] != GateNone || m.epochs[slot] != c.Epoch {
			continue
		}
		s := m.keys.Slot(uint16(slot))
		s.Lock()
		for d := range s.Dicts() {
			d.Abandon()
		}
		s.Unlock()
	}
}

func dropKeys(s *keyspace.Slot, limit int) (n int) {
	s.Lock()
	defer s.Unlock()
	for d := range s.Dicts() {
		for ; n < limit && d.Len() > 0; n++ {
			key, _, _, _ := d.At(d.Len() - 1)
			d.Delete(key)
		}
	}
	return n
}
