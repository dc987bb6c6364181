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

	from  fixedPoint // the center: see Precompute
	limit limit      // the radius, or half the width
}

// Precompute computes what is the same for all places.
func (s *Shape) Precompute() {
	s.from, s.limit = fixPoint(s.Center), limitOf(s.Radius*s.Unit)
	if s.Box {
		s.limit = limitOf(s.Width * s.Unit / 2)
	}
}

// Distance returns the metres from the center to a place. Precompute must have been called.
func (s *Shape) Distance(p Place) float64 { return s.from.distance(p) }

// Contains reports whether a place is in the shape, and if so about how far it is from the center.
// Precompute must have been called.
func (s *Shape) Contains(p Place) (far Rough, ok bool) {
	if s.Box && latDistance(p.Lat, s.Center.Lat) > s.Height*s.Unit/2 {
		return 0, false
	}
	u := math.Sin((float64(p.Lat*degree) - s.from.lat) / 2)
	v := math.Sin((float64(p.Lon*degree) - s.from.lon) / 2)
	cosLat := math.Cos(p.Lat * degree)
	far = Rough(float64(u*u) + float64(s.from.cosLat*cosLat*v*v))
	if s.Box {
		return far, s.limit.holds(Rough(cosLat*cosLat*v*v), p, Place{s.Center.Lon, p.Lat})
	}
	return far, s.limit.holds(far, s.Center, p)
}

// Rough is the haversine of a distance, with which it grows. It is far quicker to compute than
// the distance, but its last digits differ between processors. So it decides only clear cases.
type Rough float64

// Below reports whether r stands for a shorter distance than other, beyond doubt.
func (r Rough) Below(other Rough) bool {
	const margin, tiny = 1 + 1e-6, 1e-24
	return Rough(r*margin)+tiny < other
}

// limit is the longest distance that is within a shape.
type limit struct {
	metres    float64
	near, far Rough // equal, unless it is beyond a quarter of the way round the earth
}

func limitOf(metres float64) limit {
	angle := metres / earthRadius
	if angle >= math.Pi/2 {
		return limit{metres, 0.5, 1}
	}
	half := sine(angle / 2)
	return limit{metres, Rough(half * half), Rough(half * half)}
}

// holds reports whether the distance of two places is within the limit.
func (l *limit) holds(about Rough, a, b Place) bool {
	return about.Below(l.near) || !l.far.Below(about) && Distance(a, b) <= l.metres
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
