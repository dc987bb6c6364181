package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Damage flips a bit of a string key's value, as faulty memory would, and reports whether the key
// held a non-empty string. Tests use it to check that corruption is detected.
func (m *Machine) Damage(key []byte) bool {
	m.applying.Lock()
	defer m.applying.Unlock()
	s := m.keys.Slot(slotmap.KeySlot(key))
	s.Lock()
	defer s.Unlock()
	str, ok := s.In(0).Edit(key).(*keyspace.String)
	if !ok || str.Len() == 0 {
		return false
	}
	b := append([]byte(nil), str.Bytes()...)
	b[len(b)-1] ^= 1
	str.Set(b)
	return true
}
