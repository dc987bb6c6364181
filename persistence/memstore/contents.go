package memstore

// Contents returns the data of the entries and snapshots of each group, by its name. It also works
// after a crash. The caller must not change them.
func (m *Memory) Contents() map[string][][]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := make(map[string][][]byte)
	for name, g := range m.groups {
		all[name] = g.contents()
	}
	return all
}

func (g *memoryGroup) contents() (data [][]byte) {
	for _, e := range g.entries {
		data = append(data, e.Data)
	}
	for _, s := range g.snapshots {
		data = append(data, s.data)
	}
	return data
}
