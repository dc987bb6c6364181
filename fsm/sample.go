package fsm

import (
	"math"
	"math/bits"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The members of a group compare their states while they work (shardgroup/verify). At the first
// entry of each round of the log time every member takes a Sample: the hash of its log, and a
// digest of a small part of its state, which that entry chooses. The parts are chosen by chance,
// the same on all members, so that after some rounds each bit of the state has been looked at: some
// hundred keys a round, that is a million keys in some minutes. A round takes some tenths of a
// millisecond, ten times a second at most.
const (
	// SampleVersion says how samples are made. Samples of different versions cannot be compared.
	SampleVersion = 1

	sampleRound    = 100       // ms
	sampleSlots    = 4096      // looked at in a round, at most
	sampleKeys     = 512       // likewise
	sampleElements = 4096      // likewise, but see sampleFewElements
	sampleBytes    = 128 << 10 // likewise

	sampleFewElements = 16 // of each value, at least
	sampleFewBytes    = 64 // of each element, at least
	sampleShare       = 4  // a value or element gets 1/sampleShare of the remaining budget
)

// SampleRound is the round that a time (ms) lies in.
func SampleRound(now int64) int64 { return now / sampleRound }

// Sample is what members compare. Members that have applied the same entries have the same.
type Sample struct {
	Index uint64 // the last entry applied
	Log   uint64 // hash of all entries up to it
	State uint64 // digest of the part of the state sampled at Index
}

// Sample takes a sample of the present state. It waits for the entry that is being applied.
func (m *Machine) Sample() Sample {
	m.applying.RLock()
	defer m.applying.RUnlock()
	p := sampler{chance: mix(uint64(m.Now()) ^ mix(m.Applied())), keys: sampleKeys,
		elements: sampleElements, bytes: sampleBytes}
	s := Sample{Index: m.Applied()}
	_, s.Log = m.LogHash()
	for _, n := range [...]uint64{s.Index, uint64(m.Now()), m.SafeIndex(), m.keys.Rev(),
		uint64(m.keys.Len()), uint64(m.keys.Expires())} {
		p.number(n)
	}
	for _, s := range m.stages {
		p.number(s.Next)
		p.number(uint64(s.keys.Len()))
	}
	if m.waiters.last > 0 {
		p.number(m.waiters.last)
		p.number(uint64(m.waiters.all.Len()))
	}
	if in := m.Intent(); in != nil {
		p.number(in.Number)
	}
	for _, c := range m.Commitments() {
		p.number(c.Number)
	}
	first := p.pick(slotmap.SlotCount)
	for i := range sampleSlots {
		slot := (first + i) % slotmap.SlotCount
		p.number(m.epochs[slot]<<8 | uint64(m.gates[slot]))
		for d := range m.keys.Slot(uint16(slot)).Dicts() {
			p.dict(d)
		}
		if p.keys <= 0 {
			break
		}
	}
	s.State = p.sum
	return s
}

// sampler takes one sample. It holds the digest and the remaining budgets.
type sampler struct {
	digest
	chance                uint64
	keys, elements, bytes int
}

// pick returns a number below n.
func (p *sampler) pick(n int) int {
	p.chance = mix(p.chance + hashMulA)
	hi, _ := bits.Mul64(p.chance, uint64(n))
	return int(hi)
}

// window divides [0, n) into ranges of length k and picks one.
func (p *sampler) window(n, k int) (from, to int) {
	if n <= k {
		return 0, n
	}
	from = p.pick((n+k-1)/k) * k
	return from, min(from+k, n)
}

// dict adds some keys of a dictionary to the digest.
func (p *sampler) dict(d *keyspace.Dict) {
	if d.Len() == 0 || p.keys <= 0 {
		return
	}
	if d.Database() != 0 {
		p.number(uint64(d.Database()))
	}
	from, to := p.window(d.Len(), p.keys)
	p.keys -= to - from
	for i := from; i < to; i++ {
		key, v, expire, rev := d.At(i)
		p.number(rev)
		p.number(uint64(expire))
		p.piece(key)
		p.value(v)
	}
}

// value adds some elements of a value to the digest.
func (p *sampler) value(v keyspace.Value) {
	n := v.Count()
	p.number(uint64(v.Kind())<<56 | uint64(n))
	from, to := p.window(n, sampleFewElements+p.elements/sampleShare)
	p.elements = max(p.elements-(to-from), 0)
	v.Elements(from, to, func(e keyspace.Element) bool {
		p.piece(e.A)
		if len(e.B) > 0 { // an empty B may be nil on one member and non-nil on another
			p.piece(e.B)
		}
		p.number(math.Float64bits(e.Score))
		if e.Expire != 0 {
			p.number(uint64(e.Expire))
		}
		return true
	})
}

// piece adds a part of b to the digest.
func (p *sampler) piece(b []byte) {
	from, to := p.window(len(b), sampleFewBytes+p.bytes/sampleShare)
	p.bytes = max(p.bytes-(to-from), 0)
	p.sum = hash64(p.sum^uint64(len(b)), b[from:to])
}
