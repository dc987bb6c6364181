package persistence

import "testing"

// Every engine takes entries in this way, also behind the guard, and refuses gaps.
func TestStoreUnsyncedOfEachEngine(t *testing.T) {
	forEachGroup(t, GroupOptions{}, func(t *testing.T, reopen func() *GroupStore) {
		g := reopen()
		log := g.Log.(DeferringLog)
		check(t, log.StoreUnsynced(entries(1, 3, 1)))
		check(t, log.Sync())
		if log.StoreUnsynced(entries(5, 5, 1)) == nil {
			t.Error("a gap was stored")
		}
		g = reopen()
		checkLog(t, g.Log, 1, 3)
	})
}
