package command

import (
	"math"
	"math/bits"

	"github.com/redoubtdb/redoubt/resp"
)

// Rand is a small deterministic generator: xoshiro256** (Blackman and Vigna), its state filled by
// splitmix64. The same seed gives the same numbers on every member and in every build: changing
// that needs a new cluster level. Not for secrets. The zero value has the seed 0.
type Rand struct {
	s      [4]uint64
	seed   uint64 // that fills the state when the first number is drawn
	filled bool
}

// NewRand returns a generator seeded with seed.
func NewRand(seed uint64) *Rand {
	r := new(Rand)
	r.Seed(seed)
	return r
}

// Seed starts the sequence for seed. The state is filled lazily: every command is seeded, but few
// draw numbers.
func (r *Rand) Seed(seed uint64) { r.seed, r.filled = seed, false }

func (r *Rand) fill() {
	seed := r.seed
	for i := range r.s {
		seed += 0x9e3779b97f4a7c15
		z := seed
		z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
		z = (z ^ z>>27) * 0x94d049bb133111eb
		r.s[i] = z ^ z>>31
	}
	r.filled = true
}

// Peek returns 64 bits without advancing the sequence. Code that runs on some members only must use
// it, or their sequences would diverge.
func (r *Rand) Peek() uint64 {
	if !r.filled {
		r.fill()
	}
	return r.s[0]
}

// Uint64 returns the next 64 bits.
func (r *Rand) Uint64() uint64 {
	if !r.filled {
		r.fill()
	}
	s := &r.s
	out := bits.RotateLeft64(s[1]*5, 7) * 9
	t := s[1] << 17
	s[2] ^= s[0]
	s[3] ^= s[1]
	s[1] ^= s[2]
	s[0] ^= s[3]
	s[2] ^= t
	s[3] = bits.RotateLeft64(s[3], 45)
	return out
}

// Intn returns a number in [0, n), all equally likely. It panics if n <= 0.
func (r *Rand) Intn(n int) int {
	if n <= 0 {
		panic("command: Intn of a non-positive number")
	}
	// The high word of a 64x64 bit product is uniform once the low words that
	// would make some results likelier are rejected (Lemire).
	bound := uint64(n)
	hi, lo := bits.Mul64(r.Uint64(), bound)
	if lo < bound {
		for reject := -bound % bound; lo < reject; {
			hi, lo = bits.Mul64(r.Uint64(), bound)
		}
	}
	return int(hi)
}

// errLongRange is the reply to math.MinInt64, which cannot be negated.
const errLongRange = "ERR value is out of range, " +
	"value must between -9223372036854775807 and 9223372036854775807"

// draw is how many random elements are asked for: a negative count means that many, repeats
// allowed.
type draw struct {
	count      int64
	many       bool // a count was given, so that the reply is an array
	withValues bool
}

// parseDrawCount reads the count of the commands that take random elements.
func parseDrawCount(a *Args) int64 {
	n := a.Int(a.All[2])
	if n == math.MinInt64 {
		a.Fail(errLongRange)
	}
	return n
}

// parseDraw reads the arguments after the key: none, or a count and perhaps a word that asks for
// values, too.
func parseDraw(a *Args, withValues string) (d draw) {
	if len(a.All) == 2 {
		return d
	}
	d = draw{count: parseDrawCount(a), many: true,
		withValues: len(a.All) == 4 && EqualFold(a.All[3], withValues)}
	switch {
	case len(a.All) > 3 && !d.withValues:
		a.Fail(resp.ErrSyntax)
	case d.withValues && max(d.count, -d.count) > math.MaxInt64/2:
		a.Fail(resp.ErrOutOfRange)
	}
	return d
}

// pick replies with an array of random elements of n, written by write; each
// stands for width array elements.
func pick(c *Ctx, n int, count int64, width int, write func(i int)) {
	switch {
	case n == 0 || count == 0:
		c.W.Array(0)
	case count < -maxRepeats:
		c.W.Error(resp.ErrOutOfRange)
	case c.TooLong(int(max(-count, min(count, int64(n))))):
	case count < 0:
		c.W.Array(int(-count) * width)
		for range -count {
			write(c.Rand.Intn(n))
		}
	case count >= int64(n):
		c.W.Array(n * width)
		for i := range n {
			write(i)
		}
	default:
		c.W.Array(int(count) * width)
		for _, i := range sample(c.Rand, n, int(count)) {
			write(i)
		}
	}
}

// sample returns the positions of k different elements of n, in random order.
// Its work follows k when few of many are asked for, else n.
func sample(r *Rand, n, k int) []int {
	const sparse = 3 // "few" means at most 1/sparse of the elements
	if k < n/sparse {
		return sampleSparse(r, n, k)
	}
	at := make([]int, n)
	for i := range at {
		at[i] = i
	}
	for i := range k {
		j := i + r.Intn(n-i)
		at[i], at[j] = at[j], at[i]
	}
	return at[:k]
}

func sampleSparse(r *Rand, n, k int) []int {
	at, taken := make([]int, 0, k), make(map[int]struct{}, k)
	for len(at) < k {
		i := r.Intn(n)
		if _, dup := taken[i]; !dup {
			taken[i] = struct{}{}
			at = append(at, i)
		}
	}
	return at
}
