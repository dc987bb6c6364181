package fsm

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// scanCluster runs one call of a SCAN over the cluster, as a standalone port sends it.
func (r *rig) scanCluster(cursor uint64, count int) (next uint64, keys []string) {
	r.t.Helper()
	op := r.op(fmt.Sprintf("SCAN %d COUNT %d", cursor, count))
	op.Slot = int32(command.ScanSlot(op.Args[1]))
	var w resp.Writer
	if result := r.m.View(&op, &w, r.now); result != Served {
		r.t.Fatalf("cursor %d: result %d", cursor, result)
	}
	words := strings.Fields(string(w.Bytes())) // *2 $n cursor *n $n key ...
	next, err := strconv.ParseUint(words[2], 10, 53)
	if err != nil {
		r.t.Fatal(err)
	}
	for i := 5; i < len(words); i += 2 {
		keys = append(keys, words[i])
	}
	return next, keys
}

// A call ends before a slot that the group does not serve, even if it still has keys there. That
// holds on a copy too, on which a call for very many keys runs.
func TestClusterScanStopsAtASlotThatIsElsewhere(t *testing.T) {
	for _, many := range []int{5, 12_000} {
		r := newRig(t) // the slots of b, c and a are in this order
		for i := range many {
			r.run(fmt.Sprintf("SET {b}%d x", i))
		}
		r.run("SET c x", "SET a x")
		r.setGate("c", GateNone)
		shut := uint64(slotmap.KeySlot([]byte("c")))
		if next, keys := r.scanCluster(0, 2*many); next != shut || len(keys) != many {
			t.Errorf("cursor %d and %d keys, want %d and %d", next, len(keys), shut, many)
		}
		if next, keys := r.scanCluster(shut+1, 10); next != 0 || fmt.Sprint(keys) != "[a]" {
			t.Errorf("behind that slot: cursor %d and %v", next, keys)
		}
		exec := r.exec(nil, "SET a y", fmt.Sprint("SCAN ", shut))
		exec.Slot, exec.Queue[1].Slot = ManySlots, int32(shut)
		if got := r.do(exec); !strings.Contains(got, "outside of MULTI") {
			t.Errorf("a transaction has taken SCAN to a slot that is elsewhere: %s", got)
		}
	}
}

// The keys of a slot that has moved are in another order, so the position in it is given up.
func TestClusterScanBeginsAMovedSlotAgain(t *testing.T) {
	r := newRig(t)
	for i := range 100 {
		r.run(fmt.Sprintf("SET {b}%d x", i))
	}
	cursor, _ := r.scanCluster(0, 60)
	if _, rest := r.scanCluster(cursor, 1000); len(rest) != 40 {
		t.Errorf("%d keys are left, want 40", len(rest))
	}
	r.setGate("b", GateOwned)
	if _, rest := r.scanCluster(cursor, 1000); len(rest) != 100 {
		t.Errorf("%d keys in a new epoch, want all 100", len(rest))
	}
	for _, invented := range []uint64{1<<64 - 1<<14, 1 << 53, 31<<48 | 7<<14} {
		if _, all := r.scanCluster(invented, 1000); len(all) != 100 {
			t.Errorf("%d keys from cursor %d, want all 100", len(all), invented)
		}
	}
}
