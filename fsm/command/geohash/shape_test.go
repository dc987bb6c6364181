package geohash

import (
	"math"
	"math/rand/v2"
	"testing"
)

// What is Rough never contradicts the exact distances, at the edge of a shape neither.
func TestRoughDistances(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	around := func(x, highest, by float64) float64 {
		return min(max(x+(2*random.Float64()-1)*by*highest, -highest), highest)
	}
	for range 50_000 {
		center := Place{around(0, maxLon, 1.1), around(0, maxLat, 1.1)}
		by := math.Pow(10, 0.5-10*random.Float64())
		p := Place{around(center.Lon, maxLon, by), around(center.Lat, maxLat, by)}
		if random.IntN(8) == 0 {
			p.Lon = -p.Lon
		}
		factor := 1 + float64(random.IntN(3)-1)*math.Pow(10, -17*random.Float64())
		metres, across := Distance(center, p), Distance(p, Place{center.Lon, p.Lat})
		circle := Shape{Center: center, Radius: metres * factor, Unit: 1}
		box := Shape{Center: center, Box: true, Width: 2 * across * factor, Height: 1e9, Unit: 1}
		wants := map[*Shape]bool{&circle: metres <= circle.Radius, &box: across <= box.Width/2}
		for s, want := range wants {
			s.Precompute()
			if _, ok := s.Contains(p); ok != want {
				t.Fatalf("%+v contains %v: %v", *s, p, ok)
			}
		}
	}
}
