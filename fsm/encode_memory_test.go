package fsm

import (
	"runtime"
	"testing"
)

// An entry takes one allocation of its size, be it one large value or a full batch.
func TestEntryIsAllocatedOnce(t *testing.T) {
	for size, commands := range map[int]int{100 << 10: 11, 8 << 20: 1} {
		op := &Op{Args: [][]byte{[]byte("SET"), []byte("k"), make([]byte, size), []byte("NX")}}
		var e Encoder
		var before, after runtime.MemStats
		for range 2 { // the first one grows the encoder
			runtime.ReadMemStats(&before)
			e.Begin(Header{Kind: KindCommands})
			for range commands {
				e.addCommand(op)
			}
			e.Finish()
			runtime.ReadMemStats(&after)
		}
		if got := after.TotalAlloc - before.TotalAlloc; got > uint64(size*commands*3/2) {
			t.Errorf("%d values of %d bytes: %d bytes were allocated", commands, size, got)
		}
	}
}
