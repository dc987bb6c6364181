package fsm

import (
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Clean-up jobs delete the keys that have been idle for long. So every policy but LFU counts that
// time, and reads, writes and scripts end it.
func TestIdleTimeUnderEachPolicy(t *testing.T) {
	for _, by := range []Criterion{NoEviction, ByRandom, ByTTL, ByLRU} {
		r := limited(t, &MemoryRules{Policy: Policy{By: by}})
		r.run("MSET {k}idle v {k}read v {k}written v {k}looked v")
		r.now += 128_000
		r.view("GET {k}read", r.now)
		r.run("APPEND {k}written v", "TTL {k}looked")
		r.now += 6_400
		for key, want := range map[string]string{
			"{k}idle": ":134 ", "{k}looked": ":134 ", "{k}read": ":6 ", "{k}written": ":6 ",
		} {
			if got, _ := r.view("OBJECT IDLETIME "+key, r.now); got != want {
				t.Errorf("criterion %d: %s is idle for %q, want %q", by, key, got, want)
			}
		}
	}
}

// A new leader has not seen the reads of its predecessor, or those before its own restart. It must
// not call keys idle that were in use.
func TestIdleTimesBeginAnewWithALeader(t *testing.T) {
	for by, want := range map[Criterion]string{NoEviction: ":6 ", ByLRU: ":134 "} {
		r := limited(t, &MemoryRules{Policy: Policy{By: by}})
		r.run("SET k v")
		r.now += 128_000
		r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
		if got, _ := r.view("OBJECT IDLETIME k", r.now+6_400); got != want {
			t.Errorf("criterion %d: the key is idle for %q, want %q", by, got, want)
		}
	}
}
