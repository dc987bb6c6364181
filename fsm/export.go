package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Export reads the keys of some slots while the machine goes on working: first all of them, then
// those that have changed meanwhile. It holds the lock of a slot for one piece at a time. Only one
// goroutine may use it.
type Export struct {
	m       *Machine
	slots   []slotmap.Range
	moves   [slotmap.SlotCount]bool // the same slots
	changes *keyspace.Changes
	sums    *keyspace.Sums // see revisionSum
	out     Encoder
	limit   int // size limit of the current piece, in bytes
	parts   int // elements of large keys in the current piece

	slot     int      // the slot being read; SlotCount after the first pass
	dbs      []uint32 // its databases that are still to be read
	pos      int      // keys of dbs[0] that are still to be read; -1: all
	large    largeKey
	restarts int // how often a large key has changed before its last part was sent

	names int64 // maxChangedBytes, except in tests

	handoff     uint64 // the latest epoch with which the slots were seen released
	releaseTime int64  // the time of expiry then; no client has seen the keys at a later one

	rounds int // see Rounds
	due    int // keys of the present round that are still to be sent

	// sent holds the large values as they were last sent, so that a later round sends only a patch.
	sent map[keyspace.ChangedKey]sentValue
}

// sentValue is a clone of a value as it was last sent, and the number of elements sent then. Left
// takes that number as its estimate for the next patch.
type sentValue struct {
	keyspace.Differ
	elements int
}

// largeKey is a key that is sent in parts.
type largeKey struct {
	keyspace.ChangedKey
	rev  uint64 // 0: no large key is being sent
	from int    // elements, or bytes of a string, that were sent

	clones bool            // a clone is sent, so that it does not matter when the value changes
	clone  keyspace.Differ // nil: it is still to be made
	again  bool            // the key was sent before
	patch  *patch          // the changes since it was last sent; nil: send the whole value
}

// Export begins to export slots. The caller has to Close it: until then the machine notes each
// change.
func (m *Machine) Export(slots []slotmap.Range) *Export {
	e := &Export{
		m: m, slots: slots, changes: keyspace.NewChanges(slots),
		sums: keyspace.NewSums(revisionSum), slot: -1, names: maxChangedBytes,
	}
	for slot := range slotmap.SlotsOf(slots) {
		e.moves[slot] = true
	}
	e.nextSlot()
	m.applying.Lock()
	defer m.applying.Unlock()
	m.exports = append(m.exports, e.changes)
	m.keys.Follow(m.exports)
	return e
}

// Close ends the export.
func (e *Export) Close() {
	e.m.applying.Lock()
	defer e.m.applying.Unlock()
	var others []*keyspace.Changes
	for _, c := range e.m.exports {
		if c != e.changes {
			others = append(others, c)
		}
	}
	e.m.exports = others
	e.m.keys.Follow(others)
}

// maxRestarts is how often the sending of large keys may start over because they changed. After
// that Left no longer counts such a key as unread: it cannot be finished until writes to it stop.
const maxRestarts = 3

// Left returns how many keys have changed since they were read, and about how many elements it
// takes to send them again. all reports whether every key has been read once. elements is 0 until
// the first pass over the slots has ended.
func (e *Export) Left() (changed, elements int, all bool) {
	changed = e.changes.Len()
	if e.large.rev != 0 {
		changed++
	}
	if e.slot < slotmap.SlotCount {
		return changed, 0, false
	}
	for k, v := range e.sent {
		if k == e.large.ChangedKey || e.changes.Has(k) {
			elements += v.elements
		}
	}
	changes := e.changes.First(maxEstimatedKeys)
	if e.large.rev != 0 {
		changes = append(changes, e.large.ChangedKey)
	}
	for _, k := range changes {
		if _, sent := e.sent[k]; !sent {
			elements += e.elementsOf(k)
		}
	}
	return changed, elements, e.large.rev == 0 || e.restarts >= maxRestarts || e.large.again
}

const (
	// maxEstimatedKeys is how many changed keys Left looks up for its estimate.
	maxEstimatedKeys = 1000
	// elementBytes is how many bytes of a value take about as long to send as one element.
	elementBytes = 1 << 10
)

// elementsOf estimates the cost, in elements, of sending a whole key: the element count of a large
// value that will be cloned, and otherwise the size divided by elementBytes.
func (e *Export) elementsOf(k keyspace.ChangedKey) int {
	key := []byte(k.Key)
	s := e.m.keys.Slot(slotmap.KeySlot(key))
	e.m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	v, _, ok := s.In(k.Database).Lookup(key)
	if !ok {
		return 0
	}
	if _, clones := v.(keyspace.Differ); clones && v.Size() > partBytes {
		return v.Count()
	}
	return int(v.Size() / elementBytes)
}

// ChangedBytes returns about how much memory it takes to know which keys have changed.
func (e *Export) ChangedBytes() int64 { return e.changes.Bytes() }

// Rounds returns how many rounds have begun after the first pass. A round sends the keys that had
// changed when it began.
func (e *Export) Rounds() int { return e.rounds }

// Broken reports whether the export cannot go on: a database was deleted as a whole.
func (e *Export) Broken() bool { return e.changes.Cleared() }

// maxChangedBytes bounds ChangedBytes during the first pass. Above it, changed keys are sent before
// unread ones: the pass may take hours, and clients may create and delete any number of keys
// meanwhile.
const maxChangedBytes = 32 << 20

// Next returns the next items, about limit bytes of them, or none if there is nothing to send now.
// They are valid until the next call. A key that changes constantly is sent at most once per call,
// since cloning a large value blocks the applier.
func (e *Export) Next(limit int) []byte {
	e.out.buf, e.limit, e.parts = e.out.buf[:0], limit, 0
	for changed := e.changes.Len(); !e.full(); {
		switch {
		case e.large.rev != 0:
			e.more()
		case e.slot < slotmap.SlotCount && (changed <= 0 || e.changes.Bytes() < e.names):
			e.scan()
		case changed > 0:
			e.countRound()
			changed--
			for _, k := range e.changes.Take(1) {
				e.again(k)
			}
		default:
			return e.out.buf
		}
	}
	return e.out.buf
}

// countRound counts a key that has changed and is about to be sent. Rounds begin when all keys were
// read once.
func (e *Export) countRound() {
	if e.slot < slotmap.SlotCount {
		return
	}
	if e.due <= 0 {
		e.due, e.rounds = e.changes.Len(), e.rounds+1
	}
	e.due--
}

const (
	// pieceElements bounds the elements of large keys in a piece, which may exceed it by one part.
	// The target applies nothing else while it inserts them, and an insert that grows an index is
	// slow.
	pieceElements = 2 * partElements
	// compareCost is how many elements one step of a comparison counts as, even if it finds nothing.
	compareCost = partElements / 2
)

func (e *Export) full() bool { return len(e.out.buf) >= e.limit || e.parts >= pieceElements }

// nextSlot goes to the next slot of the export.
func (e *Export) nextSlot() {
	for e.slot++; e.slot < slotmap.SlotCount; e.slot++ {
		if e.moves[e.slot] {
			e.dbs, e.pos = nil, -1
			return
		}
	}
}

// scan continues reading the current slot, from the last key to the first. This order misses no
// key: a concurrent deletion moves a key only to a lower position.
func (e *Export) scan() {
	s := e.m.keys.Slot(uint16(e.slot))
	e.m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	if e.dbs == nil {
		for d := range s.Dicts() { // the keys of a dictionary created later all count as changed
			e.dbs = append(e.dbs, d.Database())
		}
	}
	for ; len(e.dbs) > 0; e.dbs, e.pos = e.dbs[1:], -1 {
		d := s.In(e.dbs[0])
		if e.pos < 0 || e.pos > d.Len() {
			e.pos = d.Len()
		}
		for e.pos > 0 {
			if e.full() || e.large.rev != 0 {
				return
			}
			e.pos--
			key, v, expire, rev := d.At(e.pos)
			e.key(e.dbs[0], key, v, expire, rev)
		}
	}
	e.nextSlot()
}

// again sends a key that has changed.
func (e *Export) again(k keyspace.ChangedKey) {
	key := []byte(k.Key)
	s := e.m.keys.Slot(slotmap.KeySlot(key))
	e.m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	d := s.In(k.Database)
	v, expire, ok := d.Lookup(key)
	if !ok {
		e.gone(k.Database, key)
		return
	}
	rev, _ := d.Rev(key)
	e.key(k.Database, key, v, expire, rev)
}

func (e *Export) begin(item byte, database uint32, key []byte) {
	e.out.buf = append(e.out.buf, item)
	e.out.number(uint64(database))
	e.out.bytes(key)
}

func (e *Export) gone(database uint32, key []byte) {
	delete(e.sent, keyspace.ChangedKey{Database: database, Key: string(key)})
	e.begin(itemGone, database, key)
}

// key sends a key, or the first part of a large one.
func (e *Export) key(database uint32, key []byte, v keyspace.Value, expire int64, rev uint64) {
	name, large := keyspace.ChangedKey{Database: database, Key: string(key)}, v.Size() > partBytes
	if _, clones := v.(keyspace.Differ); large && clones {
		e.large = largeKey{ChangedKey: name, rev: rev, clones: true}
		return
	}
	delete(e.sent, name) // the target's value will no longer match the clone
	if !large {
		e.out.keyHead(database, key, v, expire, rev)
		e.out.elements(v, 0, v.Count())
		return
	}
	e.large = largeKey{ChangedKey: name, rev: rev}
	e.changes.Forget(name)
	e.out.keyHead(database, key, v, expire, 0)
	e.out.number(0)
}

// clone makes the clone of the large key that is to be sent, and begins to compare it with the
// last one. It stops the machine while it clones, but not while it compares.
func (e *Export) clone() {
	k := e.large.ChangedKey
	v, expire, rev := e.takeClone()
	if v == nil { // the key was deleted or replaced, and will be sent as a change
		e.large = largeKey{}
		return
	}
	old := e.sent[k]
	if e.sent == nil {
		e.sent = make(map[keyspace.ChangedKey]sentValue)
	}
	e.large.clone, e.large.rev, e.large.again = v, rev, old.Differ != nil
	if e.large.patch = newPatch(old.Differ, v, expire); e.large.patch != nil {
		e.sent[k] = sentValue{v, old.elements} // keep the old estimate until sendPatch updates it
		return
	}
	e.sent[k] = sentValue{v, v.Count()}
	e.out.keyHead(k.Database, []byte(k.Key), v, expire, 0)
	e.out.number(0)
}

func (e *Export) takeClone() (v keyspace.Differ, expire int64, rev uint64) {
	e.m.applying.Lock()
	defer e.m.applying.Unlock()
	key := []byte(e.large.Key)
	s := e.m.keys.Slot(slotmap.KeySlot(key))
	s.Lock()
	defer s.Unlock()
	d := s.In(e.large.Database)
	now, expire, ok := d.Lookup(key)
	if v, _ = now.(keyspace.Differ); !ok || v == nil {
		return nil, 0, 0
	}
	e.changes.Forget(e.large.ChangedKey)
	rev, _ = d.Rev(key)
	return v.Clone().(keyspace.Differ), expire, rev
}

// sendClone sends the next part of a clone, or of what has changed in it.
func (e *Export) sendClone() {
	l, key := &e.large, []byte(e.large.Key)
	var last bool
	switch {
	case l.clone == nil:
		e.clone()
		return
	case l.patch != nil:
		last = e.sendPatch()
	default:
		e.parts -= l.from
		l.from, last = e.out.part(l.Database, key, l.clone, l.from, l.rev)
		e.parts += l.from
	}
	if last {
		e.large = largeKey{}
	}
}

// sendPatch sends the next part of what has changed in the large key.
func (e *Export) sendPatch() (last bool) {
	l, p := &e.large, e.large.patch
	if p.unsent() == 0 && p.next != 0 {
		p.compare()
		e.parts += compareCost
	}
	if p.next == 0 || p.found > e.sent[l.ChangedKey].elements {
		e.sent[l.ChangedKey] = sentValue{l.clone, p.found}
	}
	e.parts += p.unsent()
	last = e.out.patch(l.Database, []byte(l.Key), p, l.rev)
	e.parts -= p.unsent()
	return last
}

// more sends the next part of the large key. If the key is not cloned and has changed, more gives
// up: the key will be sent again as a change.
func (e *Export) more() {
	if e.large.clones {
		e.sendClone()
		return
	}
	key := []byte(e.large.Key)
	s := e.m.keys.Slot(slotmap.KeySlot(key))
	e.m.applying.share(&s.RWMutex)
	defer s.RUnlock()
	d := s.In(e.large.Database)
	v, _, _ := d.Lookup(key)
	if rev, _ := d.Rev(key); rev != e.large.rev || e.changes.Has(e.large.ChangedKey) {
		e.large = largeKey{}
		e.restarts++
		return
	}
	to, last := e.out.part(e.large.Database, key, v, e.large.from, e.large.rev)
	if e.large.from = to; last {
		e.large = largeKey{}
	}
}

// ExportTotal is what source and target compare at the end of a migration.
type ExportTotal struct {
	Keys uint64
	Sum  uint64 // of the revisions of all keys: see revisionSum
	Rev  uint64 // the latest revision that the source has given to any key
}

// maxDueKeys is the most expired keys that Total accepts. With more it fails until ticks have
// deleted them.
const maxDueKeys = 10_000

// Total returns the totals of the exported slots. ok is false unless the machine has released all
// of them with the epoch handoff and every key has been read in its final state. Keys that have
// expired by the release are not counted, since a client may have seen them gone; gone holds the
// items that delete them on the target.
//
// Clients wait while Total runs. So it reads only the pages of keys that have changed since Count,
// and blocks the applier only for a freeze.
func (e *Export) Total(handoff uint64) (t ExportTotal, gone []byte, ok bool) {
	frozen, ok := e.released(handoff, &t)
	if !ok {
		return ExportTotal{}, nil, false
	}
	keys, sum := e.add(frozen)
	t.Keys, t.Sum, t.Rev = t.Keys+uint64(keys), t.Sum+sum, frozen.Rev()
	return t, e.out.buf, true
}

// Count adds up the keys in advance, so that Total has less to do. Call it after Next. It does
// nothing until all keys have been read once, or if it has counted before and Next returned
// nothing. Nor does it count while a patch fills the pieces: each freeze would make the next write
// clone the value.
func (e *Export) Count() {
	if e.large.patch != nil && e.full() {
		return
	}
	if _, _, all := e.Left(); !all || len(e.out.buf) == 0 && e.sums.Looked > 0 {
		return
	}
	e.m.applying.Lock()
	frozen := e.m.keys.Freeze()
	e.m.applying.Unlock()
	e.add(frozen)
}

func (e *Export) add(frozen *keyspace.Frozen) (keys int, sum uint64) {
	defer frozen.Release()
	return e.sums.Add(frozen, func(slot uint16) bool { return e.moves[slot] })
}

// released checks the conditions of Total, subtracts the expired keys from t, and freezes the keys.
func (e *Export) released(handoff uint64, t *ExportTotal) (frozen *keyspace.Frozen, ok bool) {
	m := e.m
	m.applying.Lock()
	defer m.applying.Unlock()
	if e.changes.Len() > 0 || e.Broken() { // first, since Left would look up the changed keys
		return nil, false
	}
	if left, _, all := e.Left(); left > 0 || !all || !e.noteRelease(handoff) || !e.expiryDone() {
		return nil, false
	}
	e.out.buf = e.out.buf[:0]
	for slot := range slotmap.SlotsOf(e.slots) {
		for d := range m.keys.Slot(slot).Dicts() {
			d.ExpiredKeys(e.releaseTime, func(key []byte, rev uint64) bool {
				e.gone(d.Database(), key)
				t.Keys--
				t.Sum -= revisionSum(rev)
				return true
			})
		}
	}
	return m.keys.Freeze(), true
}

// TicksHinder reports whether ticks can only delay Total: the slots are released with the epoch
// handoff, what had expired by then is deleted, and further fields expire before a time, in ms.
// Their hashes would have to be sent again.
func (e *Export) TicksHinder(handoff uint64, until int64) bool {
	e.m.applying.Lock()
	defer e.m.applying.Unlock()
	until = e.m.Pause().expiryTime(until)
	return e.noteRelease(handoff) && e.fieldDue(until) && e.expiryDone()
}

// noteRelease sets releaseTime. It returns false unless all slots are released with that epoch.
func (e *Export) noteRelease(handoff uint64) bool {
	for slot := range slotmap.SlotsOf(e.slots) {
		if e.m.gates[slot] != GateNone || e.m.epochs[slot] != handoff {
			return false
		}
	}
	if e.handoff != handoff {
		e.handoff, e.releaseTime = handoff, e.m.expiryNow()
	}
	return true
}

// expiryDone reports whether ticks have deleted what had expired by releaseTime: all such fields,
// and all but maxDueKeys of the keys.
func (e *Export) expiryDone() bool {
	due := 0
	for slot := range slotmap.SlotsOf(e.slots) {
		for d := range e.m.keys.Slot(slot).Dicts() {
			d.ExpiredKeys(e.releaseTime, func([]byte, uint64) bool {
				due++
				return due <= maxDueKeys
			})
		}
	}
	return due <= maxDueKeys && !e.fieldDue(e.releaseTime)
}

// fieldDue reports whether a field in the slots expires before a time.
func (e *Export) fieldDue(at int64) bool {
	for slot := range slotmap.SlotsOf(e.slots) {
		for d := range e.m.keys.Slot(slot).Dicts() {
			if d.FieldDue(at) {
				return true
			}
		}
	}
	return false
}
