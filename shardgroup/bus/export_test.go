package bus

// Routes returns how many routes the bus remembers.
func (b *Bus) Routes() int {
	b.callers.mu.Lock()
	defer b.callers.mu.Unlock()
	return len(b.callers.routes)
}
