package keyspace

import (
	"fmt"
	"sync"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// keysOfOneSlot returns more keys than a Prefetch looks at, and their slot.
func keysOfOneSlot(all *Keyspace) (keys [][]byte, slot *Slot) {
	for i := range 2 * MaxPrefetched {
		keys = append(keys, fmt.Appendf(nil, "{k}%d", i))
	}
	return keys, all.Slot(slotmap.KeySlot(keys[0]))
}

// Prefetch neither waits for a lock nor keeps one, in slots with an index and without.
func TestPrefetchLeavesLocksAlone(t *testing.T) {
	all := New()
	keys, slot := keysOfOneSlot(all)
	for _, key := range keys {
		if !slot.TryLock() {
			t.Fatalf("a slot of %d keys is still locked", slot.Len())
		}
		all.Prefetch(0, keys)
		slot.Make(0).PutString(key, nil, 0)
		slot.Unlock()
		all.Prefetch(0, keys)
		all.Prefetch(1, keys)
	}
}

// For the race detector: what Prefetch reads without a lock, nobody writes.
func TestPrefetchBesideAWriter(t *testing.T) {
	all := New()
	keys, slot := keysOfOneSlot(all)
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		for range 2000 {
			all.Prefetch(0, keys)
		}
	})
	for i := range 2000 {
		slot.Lock()
		if slot.Make(0).PutString(keys[i%len(keys)], nil, 0); i%100 == 0 {
			all.DB(0).Clear()
		}
		slot.Unlock()
	}
}

func TestPrefetchAllocatesNothing(t *testing.T) {
	all := New()
	keys, slot := keysOfOneSlot(all)
	for _, key := range keys {
		slot.Make(0).PutString(key, nil, 0)
	}
	if n := testing.AllocsPerRun(10, func() { all.Prefetch(0, keys) }); n > 0 {
		t.Errorf("%v allocations", n)
	}
}
