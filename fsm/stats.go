package fsm

import (
	"bytes"
	"math"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
)

// Hits and misses are no part of the state. Only the member that answers a command counts its
// lookups (see command.Ctx.Read for which count), and tells the listener of its misses:
//
//   - A view keeps both until it is served, since it may have to run again.
//   - The applier tells of a miss at once, among the events of the write.
//   - An evaluation keeps both until its effects are applied. Its writes run again then and tell of
//     their own misses, but are not counted again; the misses of its reads are told in between.

// Stats counts what reads of clients found, and the keys that expired or were evicted. Machines
// that follow one another may share it.
//
// Every GET updates a counter, so processors must not share its cache line. Each runner has its own
// cell, or shares one with few others, and sync.Pool tends to keep a runner on one processor.
type Stats struct {
	cells   [statCells]statCell
	next    atomic.Uint32 // the cell of the next runner
	expired atomic.Uint64
	fields  atomic.Uint64 // of hashes, expired
	evicted atomic.Uint64
	loaded  atomic.Int64 // keys of the last snapshot that was loaded

	tickNanos atomic.Int64
	fullTicks atomic.Uint64
	stale     atomic.Uint64 // bits of Expiry.StaleShare
	excess    excessTime
}

const statCells = 64

// statCell fills a cache line.
type statCell struct {
	hits, misses atomic.Uint64
	_            [48]byte
}

// Lookups returns how many keys reads have found, and how many they have not.
func (s *Stats) Lookups() (hits, misses uint64) {
	for i := range s.cells {
		hits += s.cells[i].hits.Load()
		misses += s.cells[i].misses.Load()
	}
	return hits, misses
}

// Expired returns how many keys have expired.
func (s *Stats) Expired() uint64 { return s.expired.Load() }

// ExpiredFields returns how many fields of hashes have expired.
func (s *Stats) ExpiredFields() uint64 { return s.fields.Load() }

// fieldsExpired is command.Ctx.OnFieldsExpired. An evaluation is undone, so it does not count.
func (r *runner) fieldsExpired(n int) {
	if r.recording == nil && r.m.appliesOwnEntry() {
		r.m.stats.fields.Add(uint64(n))
	}
}

// Evicted returns how many keys were evicted.
func (s *Stats) Evicted() uint64 { return s.evicted.Load() }

// appliesOwnEntry reports whether this member has proposed the current entry since it was started.
// Only then it counts expired and evicted keys, so that a sum over all nodes has each key once.
func (m *Machine) appliesOwnEntry() bool { return m.proposer == 0 || m.run.proposer == m.proposer }

// Loaded returns the number of keys in the most recently loaded snapshot.
func (s *Stats) Loaded() int64 { return s.loaded.Load() }

// Expiry is how ticks keep up with the keys that expire.
type Expiry struct {
	Nanos      int64   // time that ticks have spent deleting keys
	FullTicks  uint64  // ticks that reached a bound with expired keys left
	StaleShare float64 // estimated share of keys with a TTL left expired by the last tick
}

// Expiry returns what ticks have done so far.
func (s *Stats) Expiry() Expiry {
	return Expiry{s.tickNanos.Load(), s.fullTicks.Load(), math.Float64frombits(s.stale.Load())}
}

// staleSample is how many keys Expiry.StaleShare is estimated from.
const staleSample = 200

// countTick updates the expiry statistics after a tick. began is its start by Options.Clock.
func (m *Machine) countTick(began int64) {
	m.stats.tickNanos.Add(m.clock() - began)
	stale, seen := 0, 0
	if at, ok := m.keys.NextExpiry(); ok && expired(at, m.expiryNow()) {
		m.stats.fullTicks.Add(1)
		random := command.NewRand(m.Applied())
		m.keys.Sample(staleSample, true, random.Intn, func(d *keyspace.Dict, pos int) {
			seen++
			if _, _, expire := d.KeyAt(pos); expired(expire, m.Now()) {
				stale++
			}
		})
	}
	m.stats.stale.Store(math.Float64bits(float64(stale) / float64(max(seen, 1))))
}

// excessTime measures for how long the keys take more than maxmemory.
type excessTime struct {
	running atomic.Bool

	mu    sync.Mutex   // guards what follows
	clock func() int64 // clock of the machine that began the current period; nil: no excess
	began int64
	past  int64 // total nanoseconds of earlier periods
}

// ExcessNanos returns for how long the keys have taken more than maxmemory: in all, and since they
// last took less.
func (s *Stats) ExcessNanos() (total, current int64) {
	e := &s.excess
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.clock != nil {
		current = e.clock() - e.began
	}
	return e.past + current, current
}

// timeExcess is called when the size of the keys, or maxmemory, may have changed. The caller holds
// Machine.applying.
func (m *Machine) timeExcess() {
	e, r := &m.stats.excess, m.memory.tracked
	exceeds := r != nil && r.Max > 0 && m.Bytes() > r.Max
	if exceeds == e.running.Load() {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.clock != nil {
		e.past, e.clock = e.past+e.clock()-e.began, nil
	}
	if e.running.Store(exceeds); exceeds {
		e.clock, e.began = m.clock, m.clock()
	}
}

func (s *Stats) cell() *statCell { return &s.cells[s.next.Add(1)%statCells] }

// lookups holds a runner's hits and misses until they are counted and reported.
type lookups struct {
	command.Lookups
	misses    []miss
	missBytes int // memory that misses takes
}

// miss is a key that was not found. In an evaluated request, writes is the number of earlier
// writes.
type miss struct {
	event  KeyEvent
	writes int
}

// maxMissBytes bounds the misses that one command or request reports, since a script can miss any
// number of keys. Each takes missOverheadBytes besides its key.
const (
	maxMissBytes      = 64 << 20
	missOverheadBytes = 80
)

// missed is command.Ctx.OnMiss.
func (r *runner) missed(database uint32, key []byte) {
	l := &r.lookups
	if r.noClient || !r.m.events.wants(WantMisses) || l.missBytes > maxMissBytes {
		return
	}
	l.missBytes += missOverheadBytes + len(key)
	event := KeyEvent{Event: command.EventKeyMiss, Database: database, Key: bytes.Clone(key)}
	switch {
	case r.recording != nil:
		l.misses = append(l.misses, miss{event, r.recording.number})
	case r.applier:
		r.m.told = append(r.m.told, event)
	default:
		l.misses = append(l.misses, miss{event: event})
	}
}

// takeLookups adds the runner's lookups to Stats, and reports a view's misses to the listener.
func (r *runner) takeLookups() {
	l := &r.lookups
	if l.Hits > 0 {
		r.cell.hits.Add(l.Hits)
	}
	if l.Misses > 0 {
		r.cell.misses.Add(l.Misses)
	}
	if len(l.misses) > 0 {
		events := make([]KeyEvent, len(l.misses))
		for i := range events {
			events[i] = l.misses[i].event
		}
		(*r.m.events.listener.Load()).KeyEvents(events)
	}
	*l = lookups{}
}

// tellMisses queues events for the misses of an evaluated request that happened after at most the
// given number of writes, and returns the remaining misses.
func (m *Machine) tellMisses(misses []miss, writes int) (rest []miss) {
	for len(misses) > 0 && misses[0].writes <= writes {
		m.told, misses = append(m.told, misses[0].event), misses[1:]
	}
	return misses
}
