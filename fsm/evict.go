package fsm

import (
	"math"
	"sync"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Eviction: how the keys are kept within maxmemory.
//
//  1. Every member counts the bytes of its keys (keyspace/account.go), and records their use
//     (keyspace/usage.go). That record is not replicated: a new leader starts with the uses that it
//     has seen itself.
//  2. The leader decides. If the entry that it is building would take the keys over the limit, it
//     chooses keys to evict (ChooseVictims) and lists them after the commands (Encoder.AddVictims).
//     So memory is freed as fast as it is used, and no client waits for a second entry. If no
//     commands come, the leader proposes entries that only evict.
//  3. Every member deletes those keys when it applies the entry (applyVictims). It skips keys that
//     have changed since they were chosen, perhaps in the same entry. So a write that was just
//     acknowledged survives, and so does a key that has just lost its TTL under a volatile policy.
//     It also skips the keys of released and pending slots. A key that every entry writes to would
//     grow without end, so the leader puts an entry that only evicts in between when the limit is
//     far exceeded. Clients do wait for that one, and it may take a key that was just written.
//  4. If nothing can be evicted (Full), commands that need memory are refused before they enter the
//     log. The frontend refuses those of clients, Evaluate those of scripts.
//  5. A short command can create a large value (SETRANGE, BITOP, COPY), and thousands fit into one
//     entry. So the leader writes into the entry how many bytes its commands may create (AddRoom).
//     All members count these bytes alike. When they are used up, the entry's remaining commands
//     are refused if they need memory.
//
// A limit on the process's memory takes part through the rules alone (config.MemoryLimit): it may
// lower Max, and makes the machine Full while the process is Short.
//
// As in Redis, victims are found by sampling: a few random keys join a pool of candidates left from
// earlier samples, and the one that the policy values least is evicted.

// Policy is maxmemory-policy: it says which keys are evicted.
type Policy struct {
	By       Criterion
	Expiring bool // only keys with a TTL
}

// Criterion is what keys are compared by.
type Criterion uint8

// The criteria of Redis' policies.
const (
	NoEviction Criterion = iota // nothing is evicted
	ByRandom                    // a random key
	ByLRU                       // the least recently used key
	ByLFU                       // the least frequently used key
	ByTTL                       // the key that expires first
)

// MemoryRules are the directives about memory. They may differ between members, and what an applied
// entry does never depends on them.
type MemoryRules struct {
	Max     int64 // bytes that the keys may take; 0: no limit
	Policy  Policy
	Samples int // keys compared to find one victim

	LogFactor, Decay int // how frequencies are counted; see keyspace.Usage

	ByLimit     bool // Max follows from the process's limit, and is not maxmemory
	NeverEvicts bool // no key is evicted, whatever the policy: there is no maxmemory
	Short       bool // the process is near its limit, so the keys may not grow
}

func (r *MemoryRules) evicts() bool { return r.Policy.By != NoEviction && !r.NeverEvicts }

// usage returns how the use of keys must be tracked, or nil for a machine without rules. Policies
// that need no marks track the last use, for OBJECT IDLETIME.
func (r *MemoryRules) usage() *keyspace.Usage {
	if r == nil {
		return nil
	}
	by := r.Policy.By
	return &keyspace.Usage{
		Evicts: by == ByLRU || by == ByLFU, Frequency: by == ByLFU,
		LogFactor: r.LogFactor, Decay: r.Decay,
	}
}

// Victim is a key that is to be evicted, unless it has another revision by then.
type Victim struct {
	Slot     uint16
	Database uint32
	Key      []byte
	Rev      uint64
}

const (
	poolSize = 16 // candidates that are kept from sample to sample
	// sampleVictims is the most victims taken from one sample. The sample grows in proportion.
	sampleVictims = 8
	// maxSamples bounds MemoryRules.Samples, since clients wait for the choice.
	maxSamples = 64
	// maxEmptySamples is how many samples in a row may find no candidate before ChooseVictims
	// stops.
	maxEmptySamples = 8
	// maxVictimBytes bounds the total length of the victims' names in an entry.
	maxVictimBytes = 1 << 20
)

// memory is a machine's state for enforcing maxmemory.
type memory struct {
	rules   func() *MemoryRules // Options.Memory
	tracked *MemoryRules        // the rules that usage tracking follows; guarded by applying

	// Machine.applying guards these too.
	limited bool  // the current entry limits the bytes that its commands may create
	room    int64 // bytes left of that limit; negative once it is exceeded

	choosing sync.Mutex // guards what follows
	pool     []candidate
	pooledBy *MemoryRules // the rules under which the pool was filled
}

// candidate is a key that may be evicted. It is stale once the key at pos has another revision.
type candidate struct {
	dict  *keyspace.Dict
	pos   int
	rev   uint64
	worth int64 // the lowest is evicted first
}

// StartupBytes is what Bytes returns without any key.
const StartupBytes = keyspace.BaseBytes

// Bytes returns about how many bytes the keys take.
func (m *Machine) Bytes() int64 { return m.status.bytes.Load() }

// keyBytes returns the bytes that the keys take, staged keys included.
func (m *Machine) keyBytes() int64 {
	n := m.keys.Bytes()
	for _, s := range m.stages {
		n += s.keys.Bytes()
	}
	return n
}

// Full reports whether commands that need memory have to be refused.
func (m *Machine) Full() bool {
	r := m.memory.current()
	return r != nil && (r.Short || m.exceeds(r))
}

// OOMError returns the error for a command that is refused because the machine is Full. It differs
// between members, so applying an entry must not use it.
func (m *Machine) OOMError() string {
	if r := m.memory.current(); r != nil && (r.ByLimit || r.Short) {
		return resp.ErrOOMLimit
	}
	return resp.ErrOOM
}

// exceeds reports whether the keys take more than they may, and nothing can be evicted.
func (m *Machine) exceeds(r *MemoryRules) bool {
	if r.Max == 0 || m.Bytes() <= r.Max {
		return false
	}
	switch {
	case !r.evicts():
		return true
	case r.Policy.Expiring:
		return m.Expires() == 0
	}
	return m.Keys() == 0
}

// HasRoom reports whether the keys may grow by bytes: they would stay within maxmemory, or other
// keys can be evicted and so many bytes fit without them.
func (m *Machine) HasRoom(bytes int64) bool {
	r := m.memory.current()
	if r == nil || r.Max == 0 {
		return true
	}
	return !m.Full() && (m.Bytes()+bytes <= r.Max || r.evicts() && StartupBytes+bytes <= r.Max)
}

func (m *memory) current() *MemoryRules {
	if m.rules == nil {
		return nil
	}
	return m.rules()
}

// FollowMemoryRules starts or stops recording the use of keys, as the current policy requires.
// Applying an entry does so too.
func (m *Machine) FollowMemoryRules() {
	m.applying.Lock()
	defer m.applying.Unlock()
	m.followMemoryRules()
	m.timeExcess()
}

func (m *Machine) followMemoryRules() {
	r := m.memory.current()
	if r == m.memory.tracked {
		return
	}
	m.memory.tracked = r
	usage := r.usage()
	if before := m.keys.Tracked(); usage == nil && before == nil ||
		usage != nil && before != nil && *usage == *before {
		return
	}
	m.run.lockAll()
	m.keys.SetNow(m.Now())
	m.keys.Track(usage)
	m.run.unlockSlots()
}

// resetIdleTimes lets idle times begin anew, as a restart of Redis does. A new leader has not seen
// the earlier reads, and would call keys idle that are in use. Marks for eviction stay: the times
// of the writes are a better guide than none.
func (m *Machine) resetIdleTimes() {
	if u := m.keys.Tracked(); u == nil || u.Evicts {
		return
	}
	m.run.lockAll()
	m.keys.ResetUsage()
	m.run.unlockSlots()
}

// ChooseVictims returns up to limit keys whose eviction frees about excess bytes. It does not wait:
// it returns none while Machine.applying is held exclusively, as during an evaluation. now is the
// trusted time in ms; random returns a number in [0, n).
func (m *Machine) ChooseVictims(
	excess int64, limit int, now int64, random func(n int) int,
) (all []Victim) {
	r := m.memory.current()
	if r == nil || !r.evicts() || excess <= 0 || !m.applying.TryRLock() {
		return nil
	}
	defer m.applying.RUnlock()
	m.memory.choosing.Lock()
	defer m.memory.choosing.Unlock()
	c := choice{rules: r, now: now, random: random, chosen: map[uint64]bool{}}
	c.pool = m.memory.pool[:0]
	if m.memory.pooledBy != r {
		m.memory.pool, m.memory.pooledBy = nil, r
	}
	offer := func(d *keyspace.Dict, pos int) {
		if m.mayChange(d.Slot()) {
			c.offer(d, pos)
		}
	}
	for _, old := range m.memory.pool {
		if rev, ok := old.dict.RevAt(old.pos); ok && rev == old.rev {
			offer(old.dict, old.pos)
		}
	}
	names := 0
	more := func() bool { return excess > 0 && len(all) < limit && names < maxVictimBytes }
	for misses := 0; more() && misses < maxEmptySamples; {
		n := c.sampled(excess, m.keys)
		m.keys.Sample(n*min(max(r.Samples, 1), maxSamples), r.Policy.Expiring, random, offer)
		if len(c.pool) == 0 {
			misses++
			continue
		}
		for ; n > 0 && len(c.pool) > 0 && more(); n-- {
			worst := c.take()
			key, _, _ := worst.dict.KeyAt(worst.pos)
			all = append(all, Victim{worst.dict.Slot(), worst.dict.Database(), key, worst.rev})
			excess -= worst.dict.BytesAt(worst.pos)
			names += len(key)
		}
		misses = 0
	}
	m.memory.pool = c.pool
	return all
}

// choice is the state of one call of ChooseVictims.
type choice struct {
	rules  *MemoryRules
	now    int64
	random func(n int) int
	pool   []candidate // in descending order of worth
	chosen map[uint64]bool
}

// sampled returns how many victims to take from the next sample. One large sample is cheaper than
// several small ones: finding a random position costs more than reading a few more keys there.
func (c *choice) sampled(excess int64, keys *keyspace.Keyspace) int {
	each := keys.Bytes() / int64(max(keys.Len(), 1))
	return int(min(max(excess/max(each, 1), 1), sampleVictims))
}

// offer adds a key to the pool if the pool has room, or holds a candidate of higher worth.
func (c *choice) offer(d *keyspace.Dict, pos int) {
	rev, _ := d.RevAt(pos)
	if c.chosen[rev] {
		return
	}
	n := candidate{d, pos, rev, c.worth(d, pos)}
	at := len(c.pool)
	for i := range c.pool {
		if c.pool[i].rev == rev {
			return
		}
		if at == len(c.pool) && c.pool[i].worth <= n.worth {
			at = i
		}
	}
	if len(c.pool) < poolSize {
		c.pool = append(c.pool, candidate{})
		copy(c.pool[at+1:], c.pool[at:])
		c.pool[at] = n
		return
	}
	if at > 0 { // drop the candidate of the highest worth
		copy(c.pool, c.pool[1:at])
		c.pool[at-1] = n
	}
}

func (c *choice) worth(d *keyspace.Dict, pos int) int64 {
	switch c.rules.Policy.By {
	case ByLRU:
		return -d.Idle(pos, c.now)
	case ByLFU:
		return d.Frequency(pos, c.now)
	case ByTTL:
		_, _, expire := d.KeyAt(pos)
		return expire
	}
	return int64(c.random(1 << 30))
}

// take removes and returns the candidate of the lowest worth.
func (c *choice) take() candidate {
	last := len(c.pool) - 1
	worst := c.pool[last]
	c.pool = c.pool[:last]
	c.chosen[worst.rev] = true
	return worst
}

// leastRoom is how many bytes the commands of an entry may allocate at least: with less, those that
// replace values would be refused when there is little memory left.
const leastRoom = 16 << 20

// Room returns how many bytes the commands of the next entry may allocate: what is left of
// maxmemory, or all of maxmemory if the policy allows eviction. Below 0 even the first is refused.
func (m *Machine) Room() (bytes int64, limited bool) {
	r := m.memory.current()
	if r == nil || r.Max == 0 {
		return math.MaxInt64, false
	}
	if r.evicts() && r.Policy.Expiring && m.exceeds(r) {
		return -1, true // they were admitted while the last keys with a TTL were being evicted
	}
	if bytes = r.Max; !r.evicts() {
		bytes -= m.Bytes()
	}
	return max(bytes, leastRoom), true
}

// AddRoom writes how many bytes of values the commands of the entry may make before further ones
// are refused. It has to be the first item of an entry.
func (e *Encoder) AddRoom(bytes int64) {
	e.buf = append(e.buf, itemRoom)
	e.number(uint64(max(bytes, -1)))
}

// readRoom reads the limit written by AddRoom, if the entry has one, and starts counting against
// it.
func (m *Machine) readRoom() error {
	it := &m.items
	m.memory.limited = len(it.rest) > 0 && it.rest[0] == itemRoom
	if m.memory.limited {
		it.byte()
		m.memory.room = max(int64(it.number()), -1)
		m.run.beginCount()
	}
	return it.decoder.err()
}

// beginCount starts counting the bytes that commands create, until forgetRoom ends the entry.
func (r *runner) beginCount() {
	if !r.counting {
		r.counting = true
		r.m.keys.CountMade(true)
	}
}

// lacksRoom reports whether an op needs memory after earlier ops have exceeded the entry's limit.
func (m *Machine) lacksRoom(op *Op) bool {
	return m.memory.limited && m.memory.room < 0 && op.touches(needsMemory)
}

func (m *Machine) forgetRoom() {
	m.memory.limited, m.run.counting = false, false
	m.keys.CountMade(false)
}

// countMade adds the bytes that a command has created to r.made. Commands without DenyOOM do not
// count: they only move values (RENAME).
func (r *runner) countMade(s *command.Spec) {
	if made := r.m.keys.Made(); needsMemory(s) {
		r.made += made
	}
}

func needsMemory(s *command.Spec) bool { return s.Flags.Has(command.DenyOOM) }

// AddVictims appends keys that the entry evicts. Nothing may follow.
func (e *Encoder) AddVictims(all []Victim) {
	if len(all) == 0 {
		return
	}
	e.buf = append(e.buf, itemVictims)
	e.number(uint64(len(all)))
	for i := range all {
		v := &all[i]
		e.number(uint64(v.Slot))
		e.number(uint64(v.Database))
		e.bytes(v.Key)
		e.number(v.Rev)
	}
}

// victims reports whether the next item is the list of keys to evict.
func (it *items) victims() bool { return len(it.rest) > 0 && it.rest[0] == itemVictims }

// applyVictims deletes the keys that the entry evicts, if any.
func (m *Machine) applyVictims() error {
	it := &m.items
	if !it.victims() {
		return nil
	}
	it.byte()
	defer m.actAs(0)()
	m.run.listen()
	for range it.count() {
		slot, database, key, rev := it.number(), it.database(), it.bytes(), it.number()
		if slot >= slotmap.SlotCount {
			it.fail()
		}
		if it.bad {
			break
		}
		m.evict(uint16(slot), database, key, rev)
	}
	m.serveChanged()
	return it.end()
}

func (m *Machine) evict(slot uint16, database uint32, key []byte, rev uint64) {
	if !m.mayChange(slot) {
		return
	}
	s := m.keys.Slot(slot)
	s.Lock()
	defer s.Unlock()
	d := s.In(database)
	if now, ok := d.Rev(key); !ok || now != rev {
		return
	}
	d.Delete(key)
	if m.appliesOwnEntry() {
		m.stats.evicted.Add(1)
	}
	m.run.ctx.Database = database
	m.run.ctx.Notify(command.EventEvicted, key)
}
