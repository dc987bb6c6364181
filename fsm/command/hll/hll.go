// Package hll is a HyperLogLog in Redis' encoding. It knows no commands and no keys.
//
// There are 16384 registers; the hash of an element chooses one, which keeps the longest run of
// zero bits that the rest of such a hash has begun with, plus one.
//
//	"HYLL" | encoding | 3 bytes of 0 | estimate, 8 bytes | registers
//
// The highest bit of the estimate says that it does not hold any more. In the dense encoding (0) a
// register has six bits, the lowest first. The sparse one (1) has runs of equal registers:
//
//	00llllll           l+1 registers are 0
//	01llllll llllllll  l+1 registers are 0
//	1vvvvvll           l+1 registers are v+1
//
// Equal registers may be cut into runs in several ways. Both the runs and the moment at which a
// sparse sketch becomes dense follow from what was added, in that order, exactly as in Redis.
package hll

import (
	"encoding/binary"
	"fmt"
	"iter"
	"math/bits"
	"slices"
	"strings"
)

// Sketch is a HyperLogLog: the bytes of a string, as the package comment has them.
type Sketch []byte

const (
	registerCount  = 1 << indexBits
	indexBits      = 14
	hashBits       = 64 - indexBits
	registerBits   = 6
	sketchHeader   = 16
	estimateAt     = 8
	estimateStale  = 0x80 // in the last byte of the estimate
	encodingAt     = 4
	encodingDense  = 0
	encodingSparse = 1
	denseBytes     = sketchHeader + registerCount*registerBits/8
	longestSparse  = sketchHeader + 2*registerCount // with a run of two bytes for each register

	sparseMaxBytes = 3000 // Redis' default of hll-sparse-max-bytes: all members must do the same
	sparseMaxValue = 32
	sparseMaxZeros = 64 // in a run of one byte
	sparseMaxEqual = 4  // in a run that is not 0
)

// Registers are those of a sketch, a byte each.
type Registers [registerCount]byte

// New returns a sparse sketch to which nothing was added.
func New() Sketch {
	k := make(Sketch, sketchHeader, sketchHeader+16)
	copy(k, "HYLL")
	k[encodingAt] = encodingSparse
	return appendRun(k, 0, registerCount)
}

// WellFormed reports whether a string may be a sketch. Its runs may be damaged still.
func (k Sketch) WellFormed() bool {
	return len(k) >= sketchHeader && string(k[:4]) == "HYLL" && k[encodingAt] <= encodingSparse &&
		(!k.Dense() || len(k) == denseBytes)
}

// Dense reports whether the sketch has the dense encoding.
func (k Sketch) Dense() bool { return k[encodingAt] == encodingDense }

// ForgetEstimate notes in the sketch that its estimate does not hold any more.
func (k Sketch) ForgetEstimate() {
	at, b := k.StalePatch()
	k[at] = b[0]
}

// StalePatch returns the byte that ForgetEstimate writes, and its offset.
func (k Sketch) StalePatch() (at int, b [1]byte) {
	return sketchHeader - 1, [1]byte{k[sketchHeader-1] | estimateStale}
}

// Observe returns the register that an element belongs to, and the value to raise it to.
func Observe(element []byte) (register int, n byte) {
	hash := murmur64A(element)
	rest := hash>>indexBits | 1<<hashBits
	return int(hash % registerCount), byte(bits.TrailingZeros64(rest)) + 1
}

// murmur64A is MurmurHash2's variant for 64 bits, with Redis' seed.
func murmur64A(b []byte) uint64 {
	const seed, m, r = 0xadc83b19, 0xc6a4a7935bd1e995, 47
	h := seed ^ uint64(len(b))*m
	for ; len(b) >= 8; b = b[8:] {
		k := binary.LittleEndian.Uint64(b) * m
		k ^= k >> r
		h = (h ^ k*m) * m
	}
	if len(b) > 0 {
		var tail [8]byte
		copy(tail[:], b)
		h = (h ^ binary.LittleEndian.Uint64(tail[:])) * m
	}
	h = (h ^ h>>r) * m
	return h ^ h>>r
}

// Register returns a register; false if the sketch is damaged.
func (k Sketch) Register(i int) (n byte, ok bool) {
	if k.Dense() {
		return k.denseRegister(i), true
	}
	_, at, _ := k.findRun(i)
	if at >= len(k) || len(k) > longestSparse {
		return 0, false
	}
	return k.runAt(at).value, true
}

// Raise returns the sketch with a register that is at least n; false if it is damaged. It writes to
// the memory of k.
func (k Sketch) Raise(i int, n byte) (Sketch, bool) {
	if !k.Dense() {
		if n <= sparseMaxValue {
			if raised, ok := k.raiseSparse(i, n); ok {
				return raised, true
			}
		}
		var ok bool
		if k, ok = k.ToDense(); !ok {
			return k, false
		}
	}
	if n > k.denseRegister(i) {
		k.setDenseRegister(i, n)
	}
	return k, true
}

func (k Sketch) denseRegister(i int) byte {
	at, shift := sketchHeader+i*registerBits/8, i*registerBits%8
	n := k[at] >> shift
	if shift+registerBits > 8 {
		n |= k[at+1] << (8 - shift)
	}
	return n & (1<<registerBits - 1)
}

func (k Sketch) setDenseRegister(i int, n byte) {
	at, b := k.DensePatch(i, n)
	k[at], k[at+1] = b[0], b[1]
}

// DensePatch returns the bytes to write at an offset of a dense sketch, to set a register.
func (k Sketch) DensePatch(i int, n byte) (at int, b [2]byte) {
	const mask = 1<<registerBits - 1
	at = min(sketchHeader+i*registerBits/8, denseBytes-len(b))
	shift := (sketchHeader-at)*8 + i*registerBits
	two := binary.LittleEndian.Uint16(k[at:])&^(mask<<shift) | uint16(n)<<shift
	binary.LittleEndian.PutUint16(b[:], two)
	return at, b
}

// run is a run of equal registers in a sparse sketch.
type run struct {
	value  byte
	length int // in registers
	size   int // in bytes
}

func (k Sketch) runAt(at int) (r run) {
	r.length, r.size = k.spanAt(at)
	if b := k[at]; b >= 0x80 {
		r.value = b>>2&0x1f + 1
	}
	return r
}

// spanAt returns the length and the size of a run. It is small enough to be inlined into walks.
func (k Sketch) spanAt(at int) (length, size int) {
	b := int(k[at])
	if b&0xc0 != 0x40 { // the two kinds of one byte alternate, so a branch would be mispredicted
		return b&(0x3f-b>>7*0x3c) + 1, 1
	}
	if b = b & 0x3f << 8; at+1 < len(k) {
		b |= int(k[at+1])
	}
	return b + 1, 2
}

// appendRun adds a run, unless it has no registers.
func appendRun(b []byte, value byte, length int) []byte {
	switch length--; {
	case length < 0:
		return b
	case value > 0:
		return append(b, 0x80|(value-1)<<2|byte(length))
	case length < sparseMaxZeros:
		return append(b, byte(length))
	}
	return append(b, 0x40|byte(length>>8), byte(length))
}

// findRun finds the run that contains register i. It returns the offset of the previous run, the
// run's own offset (len(k) if there is none), and its first register.
func (k Sketch) findRun(i int) (before, at, first int) {
	before, at = sketchHeader, sketchHeader
	for at < len(k) {
		length, size := k.spanAt(at)
		if i < first+length {
			break
		}
		first += length
		before, at = at, at+size
	}
	return before, min(at, len(k)), first
}

// raiseSparse is Raise for a sparse sketch. It does nothing, and returns false, if the sketch would
// become too large, or is damaged.
func (k Sketch) raiseSparse(i int, n byte) (Sketch, bool) {
	before, at, first := k.findRun(i)
	if at == len(k) {
		return k, false
	}
	r := k.runAt(at)
	if r.value >= n {
		return k, true
	}
	var room [5]byte
	split := appendRun(room[:0], r.value, i-first)
	split = appendRun(split, n, 1)
	split = appendRun(split, r.value, first+r.length-1-i)
	if more := len(split) - r.size; more > 0 && len(k)+more > sparseMaxBytes {
		return k, false
	}
	k = slices.Replace(k, at, min(at+r.size, len(k)), split...)
	return k.joinRuns(before), true
}

// joinRuns unites equal runs that stand side by side. Like Redis it takes five steps, each of which
// unites two or goes on to the next.
func (k Sketch) joinRuns(at int) Sketch {
	const steps = 5
	for range steps {
		if at >= len(k) {
			break
		}
		r := k.runAt(at)
		if next := at + 1; r.value > 0 && next < len(k) {
			s := k.runAt(next)
			if s.value == r.value && r.length+s.length <= sparseMaxEqual {
				k = slices.Delete(k, at, next)
				appendRun(k[:at], r.value, r.length+s.length)
				continue
			}
		}
		at += r.size
	}
	return k
}

// eachRun calls fn for the runs of a sparse sketch. false: it is damaged.
func (k Sketch) eachRun(fn func(first int, r run)) bool {
	first := 0
	for at := sketchHeader; at < len(k); {
		r := k.runAt(at)
		if first+r.length > registerCount {
			return false
		}
		fn(first, r)
		first, at = first+r.length, at+r.size
	}
	return first == registerCount
}

// ToDense returns the sketch in the dense encoding; false if it is damaged.
func (k Sketch) ToDense() (Sketch, bool) {
	if k.Dense() {
		return k, true
	}
	dense := make(Sketch, denseBytes)
	copy(dense, k[:sketchHeader])
	dense[encodingAt] = encodingDense
	ok := k.eachRun(func(first int, r run) {
		for i := first; r.value > 0 && i < first+r.length; i++ {
			dense.setDenseRegister(i, r.value)
		}
	})
	return dense, ok
}

// Describe lists the runs of a sparse sketch as PFDEBUG DECODE does; false if it is too long to be
// one: the list takes many times the memory of the string.
func (k Sketch) Describe() (runs string, ok bool) {
	if len(k) > longestSparse {
		return "", false
	}
	var out []string
	for at := sketchHeader; at < len(k); {
		r := k.runAt(at)
		switch {
		case r.value > 0:
			out = append(out, fmt.Sprintf("v:%d,%d", r.value, r.length))
		case r.size == 1:
			out = append(out, fmt.Sprintf("z:%d", r.length))
		default:
			out = append(out, fmt.Sprintf("Z:%d", r.length))
		}
		at += r.size
	}
	return strings.Join(out, " "), true
}

// MergeInto raises registers to those of the sketch; false if that is damaged.
func (k Sketch) MergeInto(all *Registers) bool {
	if !k.Dense() {
		return k.eachRun(func(first int, r run) {
			for i := first; r.value > 0 && i < first+r.length; i++ {
				all[i] = max(all[i], r.value)
			}
		})
	}
	k.mergeDense(all)
	return true
}

// Above returns the registers that are higher than those of other, with their values.
func (all *Registers) Above(other *Registers) iter.Seq2[int, byte] {
	return func(yield func(int, byte) bool) {
		for from := 0; from < registerCount; from += 8 {
			if binary.LittleEndian.Uint64(all[from:]) == 0 {
				continue
			}
			for i := from; i < from+8; i++ {
				if all[i] > other[i] && !yield(i, all[i]) {
					return
				}
			}
		}
	}
}

// mergeDense is MergeInto for a dense sketch. It takes eight registers at a time, a byte each.
func (k Sketch) mergeDense(all *Registers) {
	const packed, high = 8 * registerBits / 8, 0x8080808080808080
	from := (*[denseBytes]byte)(k)
	for i := range registerCount / 8 {
		// The eight bytes that end with these registers: the header precedes the first ones.
		a := binary.LittleEndian.Uint64(from[sketchHeader+(i+1)*packed-8:]) >> 16
		a = a&0xffffff | a>>24<<32
		a = a&0x00000fff00000fff | a&0x00fff00000fff000<<4
		a = a&0x003f003f003f003f | a&0x0fc00fc00fc00fc0<<2
		b := binary.LittleEndian.Uint64(all[8*i:])
		larger := ((a | high) - b) & high // the high bit of each byte in which a >= b
		larger -= larger >> 7             // its other bits instead
		binary.LittleEndian.PutUint64(all[8*i:], a&larger|b&^larger)
	}
}
