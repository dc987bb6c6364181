package node

import "testing"

// News of a replica wakes those whose wait it ends, and nobody else: each entry once woke thousands
// of clients that waited for a replica which was down.
func TestNewsWakesFewWaits(t *testing.T) {
	var ws replicaWaits
	add := func(index uint64, want int) *replicaWait {
		w := &replicaWait{index: index, want: want, woken: make(chan struct{})}
		if look, first := ws.begin(w), len(ws.all) == 1; look != first {
			t.Errorf("wait %d: has to look: %t", len(ws.all), look)
		}
		return w
	}
	one, two, later, gone := add(5, 1), add(5, 2), add(9, 1), add(5, 1)
	ws.end(gone)
	woken := func(w *replicaWait) bool {
		select {
		case <-w.woken:
			return true
		default:
			return false
		}
	}
	for _, step := range []struct {
		matched         []uint64
		master          bool
		one, two, later bool
	}{
		{nil, true, false, false, false}, {[]uint64{7, 4}, true, true, false, false},
		{[]uint64{7, 5}, true, true, true, false}, {nil, false, true, true, true},
	} {
		left := ws.wake(step.matched, step.master)
		if woken(one) != step.one || woken(two) != step.two || woken(later) != step.later ||
			left == step.later || woken(gone) {
			t.Errorf("%+v: %t %t %t, others left: %t", step, woken(one), woken(two), woken(later), left)
		}
	}
	add(1, 1) // somebody has to look again
}

// A node that changes groups has none for a moment, and clients may wait then.
func TestNobodyHoldsAnythingWithoutAGroup(t *testing.T) {
	if matched := matchIndexes(nil); matched != nil {
		t.Errorf("replicas hold %v", matched)
	}
}
