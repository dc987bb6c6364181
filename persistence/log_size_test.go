package persistence

import (
	"math/rand/v2"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
)

// The sizes follow whatever happens to a log, and a restart: what they say is never too small, and
// at most as much too large as two steps of small entries.
func TestLogSizes(t *testing.T) {
	forEachGroup(t, GroupOptions{SegmentBytes: 1}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		dice := rand.New(rand.NewPCG(1, 1))
		first, sizes := uint64(1), []uint64(nil)
		for step := range 300 {
			last := first + uint64(len(sizes)) - 1
			switch {
			case step%50 == 49:
				addSnapshot(t, g.Snapshots, last, 1, "state")
				g = reopen()
			case step%10 == 9 && len(sizes) > 4:
				n := 1 + dice.IntN(len(sizes)/2)
				check(t, g.Log.DeleteRange(first, first+uint64(n)-1))
				first, sizes = first+uint64(n), sizes[n:]
			case step%7 == 6 && len(sizes) > 4:
				n := 1 + dice.IntN(3)
				check(t, g.Log.DeleteRange(last-uint64(n)+1, last))
				sizes = sizes[:len(sizes)-n]
			default:
				e := &raft.Log{Index: last + 1, Term: 1, Data: make([]byte, dice.IntN(40<<10))}
				if dice.IntN(10) == 0 {
					e.Data = make([]byte, 300<<10)
				}
				check(t, g.Log.StoreLogs([]*raft.Log{e}))
				sizes = append(sizes, raftstore.EntrySize(e))
			}
			checkSizes(t, g.Log.(SizedLog), sizes)
		}
	})
}

func checkSizes(t *testing.T, l SizedLog, sizes []uint64) {
	t.Helper()
	const slack = 4 * raftstore.SizeStep
	var all uint64
	for _, size := range sizes {
		all += size
	}
	if got := l.Bytes(); got < all || got > all+slack {
		t.Fatalf("%d bytes, want %d", got, all)
	}
	for _, budget := range []uint64{0, 100 << 10, 1 << 20, all + slack} {
		n := l.Last(budget)
		if n > uint64(len(sizes)) {
			t.Fatalf("%d entries of %d", n, len(sizes))
		}
		var taken uint64
		for _, size := range sizes[uint64(len(sizes))-n:] {
			taken += size
		}
		more := n < uint64(len(sizes)) && taken+sizes[uint64(len(sizes))-n-1]+slack <= budget
		if taken > budget || more {
			t.Fatalf("%d entries of %d bytes, where %d are allowed", n, taken, budget)
		}
	}
}
