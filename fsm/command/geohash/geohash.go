// Package geohash computes with places on the earth as sorted sets hold them: the score of a member
// is the number of a cell. It knows no commands and no keys; shape.go finds the cells of a search.
//
// The earth, but for what is near its poles, is a grid of 2^step columns and as many rows. The bits
// of a cell's column and row interleave in its number, so that a cell of a coarser grid is a range
// of scores. Scores are of the grid with 2^26 columns and have 52 bits, which a float64 holds.
//
// What is computed here is stored (GEOADD, STORE, STOREDIST), and must be the same on all
// processors. So each product is rounded by a conversion before it is added to anything, and sines
// are made of sums and products: the functions of package math are not the same everywhere, and
// serve only for what is Rough.
package geohash

import (
	"bytes"
	"math"
)

// Place is a point on the earth, in degrees.
type Place struct{ Lon, Lat float64 }

const (
	maxLon      = 180
	maxLat      = 85.05112878 // where Web Mercator's square ends
	finestStep  = 26
	scoreBits   = 2 * finestStep
	earthRadius = 6372797.560856 // metres
	worldWidth  = 20037726.37    // metres from the middle to the edge of Mercator's square
	degree      = math.Pi / 180
)

// OnMap reports whether the place has a cell.
func (p Place) OnMap() bool {
	return p.Lon >= -maxLon && p.Lon <= maxLon && p.Lat >= -maxLat && p.Lat <= maxLat
}

// Score returns the score of a place on the map.
func (p Place) Score() float64 {
	from, _ := cellOf(p, finestStep).Scores()
	return from
}

// Text returns the place as geohash.org writes it, whose grid reaches to the poles.
func (p Place) Text() []byte {
	const (
		alphabet          = "0123456789bcdefghjkmnpqrstuvwxyz"
		digits, digitBits = 11, 5
	)
	n := cellAt(p, Place{180, 90}, finestStep).number()
	text := bytes.Repeat([]byte("0"), digits) // the last one would need three bits more
	for i := range digits - 1 {
		text[i] = alphabet[n>>(scoreBits-digitBits*(i+1))&(1<<digitBits-1)]
	}
	return text
}

// Cell is one cell of a grid.
type Cell struct {
	lon, lat uint32 // column and row, from the south-west
	step     int
}

// cellAt returns the cell of a place in a grid that reaches from -highest to highest.
func cellAt(p, highest Place, step int) Cell {
	size := float64(uint64(1) << step)
	lon := (p.Lon + highest.Lon) / (2 * highest.Lon)
	lat := (p.Lat + highest.Lat) / (2 * highest.Lat)
	return Cell{uint32(lon * size), uint32(lat * size), step}
}

// cellOf returns the cell of a place on the map.
func cellOf(p Place, step int) Cell { return cellAt(p, Place{maxLon, maxLat}, step) }

// number returns the number of the cell in its grid.
func (c Cell) number() uint64 { return spread(c.lat) | spread(c.lon)<<1 }

// Scores returns the lowest score in the cell, and the lowest above it.
func (c Cell) Scores() (from, to float64) {
	n, shift := c.number(), scoreBits-2*c.step
	return float64(n << shift), float64((n + 1) << shift)
}

// spread puts a zero above each bit.
func spread(n uint32) uint64 {
	x := uint64(n)
	x = (x | x<<16) & 0x0000ffff0000ffff
	x = (x | x<<8) & 0x00ff00ff00ff00ff
	x = (x | x<<4) & 0x0f0f0f0f0f0f0f0f
	x = (x | x<<2) & 0x3333333333333333
	return (x | x<<1) & 0x5555555555555555
}

// gather is the opposite of spread.
func gather(x uint64) uint32 {
	x &= 0x5555555555555555
	x = (x | x>>1) & 0x3333333333333333
	x = (x | x>>2) & 0x0f0f0f0f0f0f0f0f
	x = (x | x>>4) & 0x00ff00ff00ff00ff
	x = (x | x>>8) & 0x0000ffff0000ffff
	return uint32(x | x>>16)
}

// corners returns the south-western and the north-eastern corner of the cell.
func (c Cell) corners() (low, high Place) {
	size := float64(uint64(1) << c.step)
	at := func(n uint32, highest float64) float64 {
		return float64(float64(n)/size*(2*highest)) - highest
	}
	low = Place{at(c.lon, maxLon), at(c.lat, maxLat)}
	high = Place{at(c.lon+1, maxLon), at(c.lat+1, maxLat)}
	return low, high
}

// neighbour returns the cell lon columns and lat rows away. The grid wraps around at its edges.
func (c Cell) neighbour(lon, lat int32) Cell {
	mask := uint32(1)<<c.step - 1
	if lon != 0 {
		c.lon = (c.lon + uint32(lon)) & mask
	}
	if lat != 0 {
		c.lat = (c.lat + uint32(lat)) & mask
	}
	return c
}

// PlaceOf returns the middle of the cell with a score. Any score is that of some place.
func PlaceOf(score float64) Place {
	n := wholeScore(score)
	low, high := Cell{gather(n >> 1), gather(n), finestStep}.corners()
	return Place{
		min(max((low.Lon+high.Lon)/2, -maxLon), maxLon),
		min(max((low.Lat+high.Lat)/2, -maxLat), maxLat),
	}
}

// wholeScore returns the bits that x86-64 makes of a float64 when C converts it to uint64_t. What
// Go makes of those that are negative or too large depends on the processor.
func wholeScore(score float64) uint64 {
	const half = 1 << 63
	switch {
	case score >= 2*half:
		return 0
	case score >= half:
		return uint64(int64(score-half)) | half
	case score >= -half:
		return uint64(int64(score))
	}
	return half
}

// Distance returns the metres between two places on a sphere.
func Distance(a, b Place) float64 {
	from := fixPoint(a)
	return from.distance(b)
}

// fixedPoint is a place from which many distances are taken, in radians.
type fixedPoint struct{ lon, lat, cosLat float64 }

func fixPoint(p Place) fixedPoint {
	return fixedPoint{float64(p.Lon * degree), float64(p.Lat * degree), cosine(p.Lat * degree)}
}

func (from *fixedPoint) distance(to Place) float64 {
	h, same := from.haversine(to)
	if same {
		return from.latDistance(to)
	}
	return 2 * earthRadius * arcsine(min(math.Sqrt(h), 1))
}

// haversine returns the square of the sine of half the angle to another place; same: both are on
// one meridian, and there is nothing to compute.
func (from *fixedPoint) haversine(to Place) (h float64, same bool) {
	v := sine((float64(to.Lon*degree) - from.lon) / 2)
	if v == 0 {
		return 0, true
	}
	u := sine((float64(to.Lat*degree) - from.lat) / 2)
	return float64(u*u) + float64(from.cosLat*cosine(to.Lat*degree)*v*v), false
}

// latDistance returns the metres to the parallel of another place.
func (from *fixedPoint) latDistance(to Place) float64 {
	return earthRadius * math.Abs(float64(to.Lat*degree)-from.lat)
}

// latDistance returns the metres between two places on one meridian.
func latDistance(a, b float64) float64 {
	return earthRadius * math.Abs(float64(b*degree)-float64(a*degree))
}

// sine returns the sine of an angle in radians, which is at most some quarters of a circle.
func sine(x float64) float64 {
	switch rest, quarter := quartered(x); quarter {
	case 1:
		return cosineSeries(rest)
	case 2:
		return -sineSeries(rest)
	case 3:
		return -cosineSeries(rest)
	default:
		return sineSeries(rest)
	}
}

// cosine is sine for the cosine.
func cosine(x float64) float64 {
	switch rest, quarter := quartered(x); quarter {
	case 1:
		return -sineSeries(rest)
	case 2:
		return -cosineSeries(rest)
	case 3:
		return sineSeries(rest)
	default:
		return cosineSeries(rest)
	}
}

// quartered returns an angle's distance from the nearest quarter of the circle, and which that is.
func quartered(x float64) (rest float64, quarter int) {
	const (
		size    = math.Pi / 2
		missing = 6.123233995736766e-17 // pi/2 minus float64(size)
		few     = 1 << 10
	)
	n := math.Floor(x/size + 0.5)
	rest = x - float64(n*size) - float64(n*missing)
	if -few < n && n < few {
		return rest, int(n) & 3
	}
	return rest, int(math.Mod(n, 4)+4) % 4
}

// sineSeries is x - x^3/3! + x^5/5! - …, which is exact enough up to an eighth of a circle.
func sineSeries(x float64) float64 {
	sum, square := 0.0, float64(x*x)
	for n := 16.0; n > 0; n -= 2 {
		sum = float64((1-sum)*square) / (n * (n + 1))
	}
	return x - float64(x*sum)
}

// cosineSeries is 1 - x^2/2! + x^4/4! - …, likewise.
func cosineSeries(x float64) float64 {
	sum, square := 0.0, float64(x*x)
	for n := 17.0; n > 0; n -= 2 {
		sum = float64((1-sum)*square) / (n * (n + 1))
	}
	return 1 - sum
}

// arcsine returns the angle with a sine from 0 to 1, by Newton's method.
func arcsine(x float64) float64 {
	if x > 0.5 {
		return math.Pi/2 - float64(2*arcsine(math.Sqrt((1-x)/2)))
	}
	y := x + float64(x*x*x)/6
	for range 3 {
		y -= (sine(y) - x) / cosine(y)
	}
	return y
}
