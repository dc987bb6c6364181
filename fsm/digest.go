package fsm

import (
	"encoding/binary"
	"math"
	"math/bits"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// Digest returns a hash of the whole state: time, gates, keys with their order, expiries, revisions
// and elements. Members that applied the same entries have the same digest at the same index.
func (f *Frozen) Digest() uint64 {
	var d digest
	d.state(&f.state)
	d.stages(f.stageFields(func(string, []byte) {}))
	for _, db := range f.databases() {
		d.database(db.Number)
		for i := range db.Dicts {
			db.Dicts[i].Each(func(key []byte, v keyspace.Value, expire int64, rev uint64) bool {
				d.whole(key, v, expire, rev)
				return true
			})
		}
	}
	return d.sum
}

// digest is a running hash; it depends on the order of what goes in.
type digest struct {
	sum      uint64
	elements uint64 // number of elements of the current key
}

func (d *digest) number(n uint64) { d.sum = mix(fold(d.sum^n, hashMulA)) }

// state adds everything but the keys. The log's hash is left out: it is compared on its own.
func (d *digest) state(s *frozenState) {
	d.number(s.index)
	d.number(uint64(s.now))
	d.number(s.rev)
	d.number(s.safe)
	if s.pause != 0 {
		d.number(s.pause)
	}
	for i := range s.gates {
		g := &s.gates[i]
		d.number(uint64(g.From)<<32 | uint64(g.To)<<8 | uint64(g.Gate))
		d.number(g.Epoch)
	}
	if waiters := s.waiters.encode(); waiters != nil {
		d.sum = hash64(d.sum, waiters)
	}
	if cross := s.cross.encode(); cross != nil {
		d.sum = hash64(d.sum, cross)
	}
}

// stages adds the digest of the stages, if there are any.
func (d *digest) stages(sum uint64) {
	if sum != 0 {
		d.number(sum)
	}
}

// database begins a database.
func (d *digest) database(number uint32) {
	if number != 0 {
		d.number(uint64(number))
	}
}

// key begins a key; its elements follow, then end.
func (d *digest) key(key []byte, kind keyspace.Kind, sticky bool, expire int64, rev uint64) {
	d.sum = hash64(d.sum, key)
	head := uint64(kind) << 1
	if sticky {
		head |= 1
	}
	d.number(head)
	d.number(uint64(expire))
	d.number(rev)
	d.elements = 0
}

// whole adds a key with its value.
func (d *digest) whole(key []byte, v keyspace.Value, expire int64, rev uint64) {
	d.key(key, v.Kind(), isSticky(v), expire, rev)
	v.Elements(0, v.Count(), func(e keyspace.Element) bool {
		d.element(e)
		return true
	})
	d.end()
}

func (d *digest) element(e keyspace.Element) {
	d.sum = hash64(hash64(d.sum, e.A), e.B)
	if bits := math.Float64bits(e.Score); bits != 0 {
		d.number(bits)
	}
	if e.Expire != 0 {
		d.number(uint64(e.Expire))
	}
	d.elements++
}

func (d *digest) end() { d.number(d.elements) }

func isSticky(v keyspace.Value) bool {
	s, ok := v.(keyspace.Sticky)
	return ok && s.Sticky()
}

// Constants of hash64: odd numbers with irregular bits. Snapshots have digests made with
// them (auxDigest).
const (
	hashMulA = 0x9fb21c651e98df25
	hashMulB = 0xd6e8feb86659fd93
)

// hash64 returns a 64-bit hash of b that depends on seed, eight bytes at a time. It detects
// accidental corruption, and is not cryptographic.
func hash64(seed uint64, b []byte) uint64 {
	h := seed ^ uint64(len(b))*hashMulA
	for len(b) >= 8 {
		h = fold(h^binary.LittleEndian.Uint64(b), hashMulA)
		b = b[8:]
	}
	var tail uint64
	for i, c := range b {
		tail |= uint64(c) << (8 * i)
	}
	return mix(fold(h^tail, hashMulB))
}

// fold multiplies to 128 bits and joins the halves.
func fold(a, b uint64) uint64 {
	hi, lo := bits.Mul64(a|1<<63, b)
	return hi ^ lo ^ bits.RotateLeft64(a, 23)
}

// mix spreads every bit of x over all bits.
func mix(x uint64) uint64 {
	x ^= x >> 32
	x *= hashMulB
	x ^= x >> 29
	x *= hashMulA
	return x ^ x>>32
}
