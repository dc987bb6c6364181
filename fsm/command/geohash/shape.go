package geohash

import "math"

// A search looks at nine cells of the grid whose cells are about as large as its shape: the one of
// the center and its neighbours, as far as the shape reaches into them.

// Shape is a circle or a box on the earth. Lengths are in units.
type Shape struct {
	Center        Place
	Box           bool
	Radius        float64
	Width, Height float64
	Unit          float64 // in metres

	from                    fixedPoint // the center: see Precompute
	farMetres, farHaversine float64    // what is farther away is not in the circle
}

// Contains reports whether a place is in the shape, and if so how far it is from the center.
// Precompute must have been called.
func (s *Shape) Contains(p Place) (metres float64, ok bool) {
	switch {
	case s.Box:
		if latDistance(p.Lat, s.Center.Lat) > s.Height*s.Unit/2 ||
			Distance(p, Place{s.Center.Lon, p.Lat}) > s.Width*s.Unit/2 {
			return 0, false
		}
	case s.from.latDistance(p) > s.farMetres:
		return 0, false
	default:
		if h, _ := s.from.haversine(p); h > s.farHaversine {
			return 0, false
		}
	}
	metres = s.from.distance(p)
	return metres, s.Box || metres <= s.Radius*s.Unit
}

// Precompute computes what is the same for all places. With that, Contains rejects most places
// without computing their exact distance.
func (s *Shape) Precompute() {
	const margin = 1 + 1e-6
	s.from = fixPoint(s.Center)
	s.farMetres, s.farHaversine = s.Radius*s.Unit*margin, 1
	if angle := s.farMetres / earthRadius; angle < math.Pi/2 {
		half := sine(angle / 2)
		s.farHaversine = half * half * margin
	}
}

// reach returns the corners of what the shape may reach, in degrees.
func (s *Shape) reach() (low, high Place) {
	up, side := s.Radius, s.Radius
	if s.Box {
		up, side = s.Height/2, s.Width/2
	}
	lat := up * s.Unit / earthRadius / degree
	widest := s.Center.Lat + lat
	if s.Center.Lat < 0 {
		widest = s.Center.Lat - lat
	}
	lon := side * s.Unit / earthRadius / cosine(widest*degree) / degree
	low = Place{s.Center.Lon - lon, s.Center.Lat - lat}
	high = Place{s.Center.Lon + lon, s.Center.Lat + lat}
	return low, high
}

// step returns the grid whose cells are about as large as the shape.
func (s *Shape) step() int {
	radius := s.Radius
	if s.Box {
		radius = math.Sqrt(float64(s.Width/2*(s.Width/2)) + float64(s.Height/2*(s.Height/2)))
	}
	if radius *= s.Unit; radius == 0 {
		return finestStep
	}
	step := -1 // so that nine cells hold it, mostly
	for ; radius < worldWidth; radius *= 2 {
		step++
	}
	switch lat := math.Abs(s.Center.Lat); { // cells are narrow near the poles
	case lat > 80:
		step -= 2
	case lat > 66:
		step--
	}
	return min(max(step, 1), finestStep)
}

// Cells returns those that the shape reaches into, in the order in which Redis looks at them.
func (s *Shape) Cells() (all []Cell) {
	low, high := s.reach()
	step := s.step()
	center := cellOf(s.Center, step)
	_, north := center.neighbour(0, 1).corners()
	south, _ := center.neighbour(0, -1).corners()
	_, east := center.neighbour(1, 0).corners()
	west, _ := center.neighbour(-1, 0).corners()
	if step > 1 && (north.Lat < high.Lat || south.Lat > low.Lat ||
		east.Lon < high.Lon || west.Lon > low.Lon) {
		step--
		center = cellOf(s.Center, step)
	}
	from, to := center.corners()
	all = append(make([]Cell, 0, 9), center)
	for _, by := range [...]struct{ lon, lat int32 }{
		{0, 1}, {0, -1}, {1, 0}, {-1, 0}, {1, 1}, {-1, 1}, {1, -1}, {-1, -1},
	} {
		beyond := by.lat < 0 && from.Lat < low.Lat || by.lat > 0 && to.Lat > high.Lat ||
			by.lon < 0 && from.Lon < low.Lon || by.lon > 0 && to.Lon > high.Lon
		next := center.neighbour(by.lon, by.lat)
		// Where there are few cells two neighbours may be the same one.
		if step >= 2 && beyond || len(all) > 1 && next == all[len(all)-1] {
			continue
		}
		all = append(all, next)
	}
	return all
}
