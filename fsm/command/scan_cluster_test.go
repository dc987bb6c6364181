package command

import (
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// FuzzClusterCursor checks that any number is a cursor of its slot, and that a cursor of ours keeps
// its position only while the slot keeps its epoch.
func FuzzClusterCursor(f *testing.F) {
	f.Add(uint64(0), uint64(0))
	f.Add(uint64(5<<cursorSlotBits|77), uint64(9))
	f.Add(uint64(1<<(cursorSlotBits+maxCursorWidth)-1), uint64(1<<40))
	f.Add(uint64(1<<64-1), uint64(1<<64-1))
	f.Fuzz(func(t *testing.T, cursor, epoch uint64) {
		slot := cursor % slotmap.SlotCount
		if own := keyspaceCursor(cursor, epoch); own%slotmap.SlotCount != slot {
			t.Errorf("the client's cursor %d becomes %d, of another slot", cursor, own)
		}
		told, want := clusterCursor(cursor, epoch), cursor
		if cursor>>(cursorSlotBits+maxCursorWidth) != 0 {
			want = slot
		}
		if back := keyspaceCursor(told, epoch); told >= 1<<53 || back != want {
			t.Errorf("%d is told as %d, and comes back as %d", cursor, told, back)
		}
		if moved := keyspaceCursor(told, epoch+1); moved != slot {
			t.Errorf("after a migration %d goes on at %d", told, moved)
		}
	})
}
