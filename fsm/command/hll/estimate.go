package hll

import (
	"encoding/binary"
	"hash/maphash"
	"math"
	"sync"
)

// Estimates remembers the latest estimates, as Redis does in the strings themselves. It finds them
// by a hash of the whole sketch, which takes far less time than an estimate. So no write, undo or
// snapshot has to tell it of a change, and no reply depends on what it holds. The zero value is
// empty. It is safe for concurrent use.
type Estimates struct {
	once  sync.Once
	seed  maphash.Seed
	mu    sync.Mutex // guards the elements of known
	known []known    // by a hash of the key
}

type known struct {
	sketch   uint64 // its hash
	estimate int64
}

const estimatesKept = 1 << 14

// Of returns the estimate of the sketch at a key; false if that is damaged. e may be nil.
func (e *Estimates) Of(key []byte, k Sketch) (n int64, ok bool) {
	if n, ok := k.knownEstimate(); ok {
		return n, true
	}
	if e == nil {
		return k.estimate()
	}
	e.once.Do(func() { e.seed, e.known = maphash.MakeSeed(), make([]known, estimatesKept) })
	at, hash := &e.known[maphash.Bytes(e.seed, key)%estimatesKept], maphash.Bytes(e.seed, k)
	e.mu.Lock()
	last := *at
	e.mu.Unlock()
	if last.sketch == hash {
		return last.estimate, true
	}
	if n, ok = k.estimate(); ok {
		e.mu.Lock()
		*at = known{hash, n}
		e.mu.Unlock()
	}
	return n, ok
}

// knownEstimate returns the estimate that the sketch has, 0 for a nil one; false if it is stale.
func (k Sketch) knownEstimate() (n int64, ok bool) {
	if k == nil {
		return 0, true
	}
	n = int64(binary.LittleEndian.Uint64(k[estimateAt:]))
	return n, n >= 0
}

// estimate computes the estimate; false if the sketch is damaged.
func (k Sketch) estimate() (n int64, ok bool) {
	if k.Dense() {
		var all Registers
		k.MergeInto(&all)
		return all.Estimate(), true
	}
	var count histogram
	if !k.eachRun(func(_ int, r run) { count[r.value] += r.length }) {
		return 0, false
	}
	return count.estimate(), true
}

// Estimate returns how many different elements there were.
func (all *Registers) Estimate() int64 {
	var parts [4][256]uint16 // several, so that no increment waits for the one before it
	for rest := all[:]; len(rest) >= 8; rest = rest[8:] {
		eight := binary.LittleEndian.Uint64(rest)
		if eight == 0 {
			parts[0][0] += 8
			continue
		}
		parts[0][byte(eight)]++
		parts[1][byte(eight>>8)]++
		parts[2][byte(eight>>16)]++
		parts[3][byte(eight>>24)]++
		parts[0][byte(eight>>32)]++
		parts[1][byte(eight>>40)]++
		parts[2][byte(eight>>48)]++
		parts[3][byte(eight>>56)]++
	}
	var count histogram
	for n := range count {
		count[n] = int(parts[0][n] + parts[1][n] + parts[2][n] + parts[3][n])
	}
	return count.estimate()
}

// histogram is how many registers have each value.
type histogram [1 << registerBits]int

// estimate is Otmar Ertl's formula ("New cardinality estimation algorithms for HyperLogLog
// sketches", 2017). Products are rounded before they are added to something, on every processor.
func (count *histogram) estimate() int64 {
	const m = float64(registerCount)
	z := float64(m * tau((m-float64(count[hashBits+1]))/m))
	for n := hashBits; n >= 1; n-- {
		z = (z + float64(count[n])) / 2
	}
	z += float64(m * sigma(float64(count[0])/m))
	return int64(math.Round(m * m / (2 * math.Ln2) / z))
}

// sigma is x + x^2 + 2*x^4 + 4*x^8 + …
func sigma(x float64) float64 {
	if x == 1 {
		return math.Inf(1)
	}
	sum := x
	for factor, before := 1.0, -1.0; sum != before; factor *= 2 {
		x *= x
		before = sum
		sum += float64(x * factor)
	}
	return sum
}

// tau is a third of 1 - x - (1-x^(1/2))^2 / 2 - (1-x^(1/4))^2 / 4 - …
func tau(x float64) float64 {
	if x == 0 || x == 1 {
		return 0
	}
	rest := 1 - x
	for factor, before := 0.5, -1.0; rest != before; factor /= 2 {
		x = math.Sqrt(x)
		before = rest
		rest -= float64((1 - x) * (1 - x) * factor)
	}
	return rest / 3
}
