package geohash

import (
	"math"
	"math/rand/v2"
	"testing"
)

// TestTrigonometry compares with package math, which is exact but for the last digit or two.
func TestTrigonometry(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	near := func(got, want float64) bool { return math.Abs(got-want) <= 1e-15 }
	for range 100_000 {
		x := (rng.Float64() - 0.5) * 8
		if sin, cos := sine(x), cosine(x); !near(sin, math.Sin(x)) || !near(cos, math.Cos(x)) {
			t.Fatalf("sine and cosine of %v are %v, %v, want %v, %v", x, sin, cos, math.Sin(x), math.Cos(x))
		}
		if y := arcsine(math.Abs(math.Sin(x))); !near(math.Sin(y), math.Abs(math.Sin(x))) {
			t.Fatalf("arcsine(%v) = %v", math.Abs(math.Sin(x)), y)
		}
		if y := rng.Float64() * 1e-9; math.Abs(arcsine(y)-math.Asin(y)) > 4e-16*y {
			t.Fatalf("arcsine(%v) = %v, want %v", y, arcsine(y), math.Asin(y))
		}
	}
	if arcsine(0) != 0 || arcsine(1) != math.Pi/2 {
		t.Errorf("ends: %v, %v", arcsine(0), arcsine(1))
	}
}
