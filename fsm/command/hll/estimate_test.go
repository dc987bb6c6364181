package hll

import (
	"math/rand/v2"
	"testing"
)

// Every way to an estimate gives that of the registers, after each change.
func TestEstimates(t *testing.T) {
	var e Estimates
	var want Registers
	k, random := New(), rand.New(rand.NewPCG(1, 2))
	for step := range 300 {
		for range step / 4 {
			i, n := random.IntN(registerCount), byte(1+random.IntN(1+step/6))
			k, _ = k.Raise(i, n)
			want[i] = max(want[i], n)
		}
		k, _ = k.Raise(registerCount-1, byte(step/6))
		want[registerCount-1] = max(want[registerCount-1], byte(step/6))
		k.ForgetEstimate()
		var got Registers
		for i := range got {
			got[i] = byte(i % 5)
		}
		before := got
		k.MergeInto(&got)
		for i := range got {
			if got[i] != max(before[i], want[i]) {
				t.Fatalf("step %d: register %d is %d", step, i, got[i])
			}
		}
		for _, e := range []*Estimates{nil, &e, &e} {
			if n, ok := e.Of([]byte("k"), k); !ok || n != want.Estimate() {
				t.Fatalf("step %d: %d, want %d", step, n, want.Estimate())
			}
		}
	}
	for i := range e.known {
		e.known[i].estimate = 7
	}
	if n, _ := e.Of([]byte("k"), k); n != 7 || !k.Dense() {
		t.Error("the estimate of an unchanged dense sketch is computed again")
	}
}
