package workload

import (
	"math/rand/v2"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// No key of multikey has more writes of unknown outcome than can be judged. Writes with an outcome
// do not count.
func TestUnknownOutcomesAreBounded(t *testing.T) {
	w, err := New("multikey", "")
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(1, 1))
	for range 100 {
		w.noteKnown(w.Next(r, false)[0])
	}
	if len(w.all) != Tags {
		t.Errorf("keys were given up though all had answers: %q", w.all)
	}
	unknown := make(map[string]int)
	for range 1000 {
		s := w.Next(r, false)[0]
		if !s.Writes() {
			continue
		}
		if unknown[s.Key]++; unknown[s.Key] > check.MaxUnknown {
			t.Fatalf("%s has %d writes without an answer", s.Key, unknown[s.Key])
		}
	}
}
