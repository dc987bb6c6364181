package collector

import "testing"

// A job hurries only if the heap both grows and lacks the room for it.
func TestGrowthIsCostly(t *testing.T) {
	for _, c := range []struct {
		name       string
		live, goal uint64
		want       bool
	}{
		{"a full cache that is hardly written to", 1010, 1250, false},
		{"a full cache that is overwritten", 1100, 1250, true},
		{"keys are loaded without a limit", 2000, 5000, false},
	} {
		if got := (&Growth{began: 1000}).isCostly(c.live, c.goal); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
