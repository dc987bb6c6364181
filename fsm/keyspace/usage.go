package keyspace

import (
	"math"
	"sync/atomic"
)

// Usage says what a member tracks about the use of its keys: when each was used last, or how often.
// Reads are not in the log, so this data differs between members and is not part of the replicated
// state. Only the choice of keys to evict, and OBJECT's replies, may depend on it.
//
// Each key has a four-byte mark, in an array parallel to the records. Readers share the slot's
// lock, so marks are written atomically; one of two concurrent updates may be lost.
type Usage struct {
	Evicts    bool // the policy evicts by these marks
	Frequency bool // LFU; otherwise LRU
	LogFactor int  // the higher, the more uses a step of the frequency takes
	Decay     int  // idle minutes after which the frequency falls by one; 0: never
}

// usage holds the marks of a dictionary's keys.
type usage struct {
	*Usage
	marks []uint32 // by position
}

// A mark is a time in ticks, or minutes in the upper 24 bits and a frequency in the lower eight.
const (
	tickBits          = 7 // a tick has 128 ms
	frequencyBits     = 8
	maxFrequency      = 1<<frequencyBits - 1
	startFrequency    = 5 // of a new key, so that it is not evicted at once
	msPerMinute       = 60_000
	minutesMask       = 1<<(32-frequencyBits) - 1
	entropyBits       = 32
	entropyMultiplier = 0x9e3779b97f4a7c15
)

// Track sets what is recorded about the use of keys; nil: nothing. A switch between LRU and LFU
// discards what was recorded. The caller holds all locks.
func (all *Keyspace) Track(rules *Usage) {
	before := all.tracked
	all.tracked = rules
	for _, db := range all.dbs {
		for _, d := range db.dicts {
			switch {
			case rules == nil:
				d.usage = nil
			case before != nil && before.Frequency == rules.Frequency && d.usage != nil:
				d.usage.Usage = rules
			default:
				d.usage = nil
				d.startUsage()
			}
		}
	}
}

// ResetUsage gives every key the mark of a new key. The caller holds all locks.
func (all *Keyspace) ResetUsage() {
	for _, db := range all.dbs {
		for _, d := range db.dicts {
			if d.usage != nil {
				d.usage.reset(all.now)
			}
		}
	}
}

// Tracked returns what is kept about the use of keys, nil: nothing.
func (all *Keyspace) Tracked() *Usage { return all.tracked }

// SetNow sets the time (ms since 1970) that the following writes record as their keys' last use.
func (all *Keyspace) SetNow(ms int64) { all.now = ms }

// startUsage gives every key the mark of a new key.
func (d *Dict) startUsage() {
	if d.all.tracked == nil || d.dense.Len() == 0 {
		return
	}
	d.usage = &usage{Usage: d.all.tracked, marks: make([]uint32, d.dense.Len())}
	d.usage.reset(d.all.now)
}

func (u *usage) reset(now int64) {
	first := u.first(now)
	for i := range u.marks {
		u.marks[i] = first
	}
}

// addUsage adds the mark for a record that was appended.
func (d *Dict) addUsage() {
	switch {
	case d.all.tracked == nil || d.db.staged: // see Dict.adopt
	case d.usage == nil:
		d.startUsage()
	default:
		d.usage.marks = append(d.usage.marks, d.usage.first(d.all.now))
	}
}

// dropUsage mirrors the removal of a record: the last mark moves to pos.
func (d *Dict) dropUsage(pos, last int) {
	if u := d.usage; u != nil {
		u.marks[pos] = u.marks[last]
		u.marks = u.marks[:last]
	}
}

// Use records a use of the key at pos at the time now (ms), if uses are tracked. entropy drives the
// probabilistic LFU counter, and should differ from call to call.
func (d *Dict) Use(pos int, now int64, entropy uint64) {
	if d.usage != nil {
		d.usage.use(pos, now, entropy)
	}
}

// use notes that the key at pos is used.
func (u *usage) use(pos int, now int64, entropy uint64) {
	at := &u.marks[pos]
	old := atomic.LoadUint32(at)
	mark := uint32(now >> tickBits)
	if u.Frequency {
		mark = u.frequent(u.frequency(old, now), now, entropy+uint64(pos))
	}
	if mark != old { // avoid a write on every read of a hot key
		atomic.StoreUint32(at, mark)
	}
}

// first is the mark of a new key.
func (u *Usage) first(now int64) uint32 {
	if u.Frequency {
		return frequencyMark(startFrequency, now)
	}
	return uint32(now >> tickBits)
}

func frequencyMark(frequency uint32, now int64) uint32 {
	return uint32(now/msPerMinute&minutesMask)<<frequencyBits | frequency
}

// frequency returns a mark's frequency after its decay until now.
func (u *Usage) frequency(mark uint32, now int64) uint32 {
	f := mark & maxFrequency
	if u.Decay <= 0 {
		return f
	}
	idle := (uint32(now/msPerMinute) - mark>>frequencyBits) & minutesMask
	if idle > minutesMask/2 { // a read has marked the key after the time of this entry
		return f
	}
	return f - min(f, idle/uint32(u.Decay))
}

// frequent returns the mark after one more use. The higher the frequency, the less likely it is
// that a use counts: so eight bits are enough for millions of uses.
func (u *Usage) frequent(f uint32, now int64, entropy uint64) uint32 {
	above := max(int64(f)-startFrequency, 0)
	odds := uint64(above)*uint64(u.LogFactor) + 1
	draw := entropy * entropyMultiplier >> entropyBits
	if f < maxFrequency && draw*odds <= math.MaxUint32 {
		f++
	}
	return frequencyMark(f, now)
}

// Idle returns for how many ms the key at pos was not used; 0 where that is not known.
func (d *Dict) Idle(pos int, now int64) int64 {
	if d.usage == nil || d.usage.Frequency {
		return 0
	}
	idle := int32(uint32(now>>tickBits) - atomic.LoadUint32(&d.usage.marks[pos]))
	return int64(max(idle, 0)) << tickBits
}

// Frequency returns how often the key at pos is used, on a scale up to 255; 0 where that is not
// known.
func (d *Dict) Frequency(pos int, now int64) int64 {
	if d.usage == nil || !d.usage.Frequency {
		return 0
	}
	return int64(d.usage.frequency(atomic.LoadUint32(&d.usage.marks[pos]), now))
}

// Find returns the position of a key, or -1.
func (d *Dict) Find(key []byte) int { return d.find(key) }

// SetIdle sets the time (ms) of a key's last use, if that is tracked. It rounds to an earlier time,
// so that OBJECT IDLETIME never reports less than RESTORE has set.
func (d *Dict) SetIdle(key []byte, since int64) {
	if pos := d.find(key); pos >= 0 && d.usage != nil && !d.usage.Frequency {
		atomic.StoreUint32(&d.usage.marks[pos], uint32(since>>tickBits)-1)
	}
}

// SetFrequency sets how often a key is used, if that is kept.
func (d *Dict) SetFrequency(key []byte, frequency uint8, now int64) {
	if pos := d.find(key); pos >= 0 && d.usage != nil && d.usage.Frequency {
		atomic.StoreUint32(&d.usage.marks[pos], frequencyMark(uint32(frequency), now))
	}
}

// Limits for sampling eviction candidates.

const (
	// probeSteps is how many consecutive records are searched for a key with a TTL.
	probeSteps = 16
	// sampledDicts is how many dictionaries are looked at for one sample.
	sampledDicts = 64
	// If fewer than 1/sparseExpiries of all keys have a TTL, Sample looks for them only in the
	// dictionaries that have deadlines.
	sparseExpiries = 8
)

// Sample calls visit with the dictionaries and positions of about n random keys; if expiring is
// set, only keys with a TTL. It may visit a key twice, and may find fewer keys or none. random
// returns a number in [0, n). The caller holds all locks, at least for reading.
func (all *Keyspace) Sample(
	n int, expiring bool, random func(n int) int, visit func(d *Dict, pos int),
) {
	if expiring && all.Expires()*sparseExpiries < all.Len() {
		dicts := all.expiring.dicts
		for range min(sampledDicts, len(dicts)) {
			if n <= 0 {
				return
			}
			n -= dicts[random(len(dicts))].sample(n, true, random, visit)
		}
		return
	}
	if all.Len() == 0 {
		return
	}
	d := all.dictOf(random(all.Len()))
	for range sampledDicts {
		if n -= d.sample(n, expiring, random, visit); n <= 0 {
			return
		}
		next := d.db.used.next(int(d.slot) + 1)
		if next < 0 {
			next = d.db.used.next(0)
		}
		d = d.db.dict(next)
	}
}

// dictOf returns the dictionary that has the key of a rank, 0 to Len()-1.
func (all *Keyspace) dictOf(rank int) *Dict {
	for _, db := range all.dbs {
		if rank < db.keys {
			d, _ := db.dictOf(rank)
			return d
		}
		rank -= db.keys
	}
	panic(Damage("databases have fewer keys than they say"))
}

// sample is Sample in one dictionary. It returns how many keys it has found.
func (d *Dict) sample(
	n int, expiring bool, random func(n int) int, visit func(d *Dict, pos int),
) (found int) {
	if d.dense.Len() <= n {
		for pos := range d.dense.Len() {
			if !expiring || d.dense.At(pos).expire != 0 {
				visit(d, pos)
				found++
			}
		}
		return found
	}
	for range n {
		pos := random(d.dense.Len())
		if expiring {
			pos = d.expiringFrom(pos)
		}
		if pos >= 0 {
			visit(d, pos)
			found++
		}
	}
	return found
}

// expiringFrom returns the position of a key that expires, near the given one if there is any,
// otherwise that of the next one to expire, or -1.
func (d *Dict) expiringFrom(pos int) int {
	for range probeSteps {
		if d.dense.At(pos).expire != 0 {
			return pos
		}
		pos = (pos + 1) % d.dense.Len()
	}
	if d.expiry == nil || d.expiry.tree.Len() == 0 {
		return -1
	}
	if pos = d.find(view(d.expiry.next.key)); pos < 0 || d.dense.At(pos).expire == 0 {
		return -1
	}
	return pos
}

// RevAt returns the revision of the key at a position, false if there is none.
func (d *Dict) RevAt(pos int) (rev uint64, ok bool) {
	if pos >= d.dense.Len() {
		return 0, false
	}
	return d.dense.At(pos).rev(), true
}

// BytesAt returns about how many bytes the key at a position takes.
func (d *Dict) BytesAt(pos int) int64 { return d.dense.At(pos).counted() }
