package shardgroup

import "testing"

// A new witness was sent a snapshot, and no entry of its log is a write. It may have the only other
// copy of the keys, until the replica has synced its own.
func TestWitnessHasWritesInItsSnapshot(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, b := g.members[0], g.members[1]
		g.snapshotLongKey(a, 3<<20)
		b.reportNothingDurable()
		w := g.addWitness()
		if w.replica.HasAfter(w.witness.safe.Load(), bringsKeys) {
			t.Fatal("the witness's log has a write: the test shows nothing")
		}
		if !w.MayHaveWrites() {
			t.Error("the witness overlooks its snapshot")
		}
		b.bus.Handle(b.method(durableMethod), b.serveDurable)
		g.until("the witness has no writes", func() bool { return !w.MayHaveWrites() })
	})
}
