package shardgroup

import (
	"fmt"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/fsm"
)

// The leader loop and the commit loop may want to evict at the same time.
func TestExcessIsEvictedOnce(t *testing.T) {
	const keys, callers = 20, 8
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for i := range keys {
			if _, err := g.do(fmt.Sprintf("SETRANGE k%d 100000 x", i)); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Wait()
		l := g.leader()
		if !l.stateLock.lockWithin(stateLockTime) {
			t.Fatal("the state is locked")
		}
		g.memory.Store(&fsm.MemoryRules{Max: l.Machine().Bytes() - 1, Samples: 1,
			Policy: fsm.Policy{By: fsm.ByRandom}})
		l.MemoryChanged()
		var wg sync.WaitGroup
		for range callers {
			wg.Go(func() { l.proposeEviction(t.Context(), minEvictBytes) })
		}
		synctest.Wait()
		l.stateLock.unlock()
		wg.Wait()
		if left := l.Machine().Keys(); left != keys-1 {
			t.Errorf("%d of %d keys are left", left, keys)
		}
	})
}
