package fsm

import (
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TickMaxKeys bounds the keys and fields that one tick deletes; NextExpiry tells whether more are
// due.
const TickMaxKeys = 10_000

// tickNameBytes bounds the names of the fields that one tick deletes. Copies of a hash share them,
// so there may be far more bytes of names than of memory.
const tickNameBytes = 32 << 20

// Apply runs one committed entry. An error means that the node must stop.
//
// On the member that proposed the entry, batch holds the requests that it was made of, in order.
// Their writes are decoded from the entry, as on every other member. A request whose client still
// waits (Claim) gets the replies, and its reads run between the writes.
func (m *Machine) Apply(index, term uint64, entry []byte, batch []*Request) error {
	h, body, err := splitEntry(entry)
	if err != nil {
		return err
	}
	m.applying.Lock()
	defer m.applying.Unlock()
	if applied := m.Applied(); index <= applied {
		return fmt.Errorf("%w: %d after %d", ErrRepeated, index, applied)
	}
	m.status.begun.Store(index)
	m.term = term
	m.status.now.Store(max(h.Now, m.Now()))
	m.followMemoryRules()
	m.keys.SetNow(m.Now())
	h.Level = max(h.Level, m.Level())
	m.status.level.Store(uint32(h.Level))
	m.run.begin(m.Now(), m.Now(), h)
	m.run.timeOut()
	if err := m.applyBody(h, body, batch); err != nil {
		return fmt.Errorf("entry %d: %w", index, err)
	}
	m.tellAll()
	m.noteEndings(index)
	m.chain(index, term, entry)
	m.publish(index)
	m.over, m.waiters.ended = m.waiters.ended, m.over[:0]
	return nil
}

func (m *Machine) applyBody(h Header, body []byte, batch []*Request) error {
	switch h.Kind {
	case KindCommands:
		return m.applyCommands(body, batch)
	case KindTick:
		return m.applyTick(body)
	case KindGates:
		return m.applyGates(body)
	case KindStage:
		return m.applyStage(body)
	case KindDigest:
		_, err := decodeDigest(body)
		return err
	case KindNewTerm:
		m.endWaits(EndNewTerm, func(*waiter) bool { return true })
		m.resetIdleTimes()
		d := decoder{rest: body}
		return d.end()
	}
	return fmt.Errorf("%w: kind %d of an entry", ErrVersion, h.Kind)
}

// chain adds the entry to the log's hash.
func (m *Machine) chain(index, term uint64, entry []byte) {
	s := &m.status
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hash = hash64(s.hash^mix(index)^mix(term<<1|1), entry)
	s.hashIndex = index
}

// publish updates the status that is read without a lock. It stores Applied last, since other
// goroutines wait for that and then read the rest.
func (m *Machine) publish(index uint64) {
	s := &m.status
	s.bytes.Store(m.keyBytes())
	m.timeExcess()
	s.changes.Store(m.keys.Rev())
	s.edits.Store(m.keys.Edits())
	s.keys.Store(int64(m.keys.Len()))
	s.expires.Store(int64(m.keys.Expires()))
	s.mean.Store(m.keys.DB(0).MeanExpiry())
	s.timed.Store(int64(m.keys.DB(0).TimedHashes()))
	var next int64
	if !m.Pause().On {
		next, _ = m.keys.NextExpiry()
	}
	if limit := m.waiters.limit(); next == 0 || limit != 0 && limit < next {
		next = limit
	}
	s.next.Store(next)
	s.waiters.Store(int64(m.waiters.all.Len()))
	s.clients.Store(int64(m.waiters.clients))
	if dbs := m.keys.DBs(); len(dbs) > 1 {
		s.publishDatabases(dbs)
	}
	s.applied.Store(index)
}

// publishDatabases publishes the sizes of databases if they have changed.
func (s *status) publishDatabases(dbs []*keyspace.DB) {
	sizes := make([]DatabaseSize, 0, len(dbs))
	for _, db := range dbs {
		if db.Len() > 0 {
			sizes = append(sizes,
				DatabaseSize{db.Number(), db.Len(), db.Expires(), db.MeanExpiry(), db.TimedHashes()})
		}
	}
	if before := s.databases.Load(); before == nil || !slices.Equal(*before, sizes) {
		s.databases.Store(&sizes)
	}
}

func (m *Machine) applyCommands(body []byte, batch []*Request) error {
	it := &m.items
	it.reset(body)
	m.undone = false
	defer it.release()
	defer m.forgetRoom()
	if err := m.readRoom(); err != nil {
		return err
	}
	if it.isRecord() {
		var r *Request
		if len(batch) > 0 {
			r, batch = batch[0], batch[1:]
		}
		if err := m.applyRecord(r); err != nil {
			return err
		}
	}
	if len(batch) == 0 {
		for it.more() && !it.victims() {
			var err error
			if it.takes(itemTicket) {
				err = m.applyTicketed(nil)
			} else {
				err = m.applyWrite(nil, nil)
			}
			if err != nil {
				return err
			}
		}
		return m.applyVictims()
	}
	defer func() { m.client = 0 }()
	for _, r := range batch {
		m.client = r.Client
		if err := m.applyRequest(r); err != nil {
			return err
		}
		m.orderMessages(r)
	}
	if it.more() && !it.victims() {
		return ErrBatchMismatch
	}
	return m.applyVictims()
}

func (m *Machine) applyRequest(r *Request) error {
	claimed := r.Claim()
	if ticketed := r.Ticket.Tunnel != 0; ticketed || r.effects != nil {
		if !claimed {
			r = nil
		}
		switch {
		case !ticketed:
			return m.applyWrite(r, nil)
		case !m.items.takes(itemTicket):
			return ErrBatchMismatch
		}
		return m.applyTicketed(r)
	}
	for i := range r.Ops {
		op := &r.Ops[i]
		switch {
		case op.IsWrite() && claimed:
			if err := m.applyWrite(r, op); err != nil {
				return err
			}
		case op.IsWrite():
			if err := m.applyWrite(nil, nil); err != nil {
				return err
			}
		case !claimed, m.items.skips(op):
		case op.Place != nil:
			op.SetPlace(r.W.Len())
		case !m.runRead(op, r.W):
			r.refuse(r.W, op)
		}
		if claimed && m.items.skips(op) {
			r.skipped++
		}
	}
	return nil
}

// applyWrite runs the next item of the entry. r and asked are the request and the op that the item
// was made from; both are nil if no client of this member waits for the reply.
func (m *Machine) applyWrite(r *Request, asked *Op) error {
	if !m.items.more() {
		return ErrBatchMismatch
	}
	m.prefetchWrites()
	op, err := m.items.next()
	if err != nil {
		return err
	}
	if op.effects {
		_, _, err := m.applyEffects(op, r)
		return err
	}
	w := m.muted
	if r != nil {
		w = r.W
	}
	return m.runUnlessStopped(op, w, r, asked)
}

// runWrite runs a write of the entry and answers it into w, unless a gate refuses it (ok). r and
// asked are as for applyWrite.
func (m *Machine) runWrite(op *Op, w *resp.Writer, r *Request, asked *Op) (ok bool, err error) {
	m.run.made = 0
	if r != nil {
		if asked == nil {
			return false, ErrBatchMismatch
		}
		op.Notes = asked.Notes
		if err := adoptPlaces(op, asked); err != nil {
			return false, err
		}
	}
	m.run.reseed()
	if text := m.overLimit(op); text != "" {
		op.SetPlace(NoPlace)
		w.Error(text)
		return true, nil
	}
	m.run.lockSlotsOf(op)
	mark := w.Len()
	m.run.noClient = r == nil
	ok, err = m.run.attempt(op, w)
	m.run.noClient = false
	m.run.unlockSlots()
	m.memory.room -= m.run.made
	m.run.looked += m.run.ctx.Looked
	if err != nil {
		return false, err
	}
	if l := &m.run.lookups; l.Hits|l.Misses != 0 {
		if r == nil { // only the member that replies counts hits and misses
			*l = lookups{}
		}
		m.run.takeLookups()
	}
	if w.Len() == mark { // no reply yet: the command may have blocked
		m.waiters.adopt(m.run.left, r)
	}
	return ok, nil
}

// overLimit returns the error for a write if those before it have used up the memory or the work
// that the entry may take, else "". All members decide alike. A withdrawal always runs, or its
// waiter would take an element for a client that has gone.
func (m *Machine) overLimit(op *Op) string {
	switch {
	case m.lacksRoom(op):
		return resp.ErrOOM
	case m.run.looked > maxEntryLooked && op.withdraws == nil &&
		m.run.ctx.Level >= slotmap.LevelSecond:
		return resp.ErrEntryLooked
	}
	return ""
}

// minKeysToPrefetch is about how many keys no longer fit into the cache of a processor.
const minKeysToPrefetch = 4096

// prefetchWrites is called before each item. Every few items it loads the keys of the next ones
// into the processor's cache, all at once (keyspace/prefetch.go). It is only a hint: a wrong guess
// at a key changes no result.
func (m *Machine) prefetchWrites() {
	it := &m.items
	if it.prefetched == 0 && m.Keys() >= minKeysToPrefetch {
		var room [MaxPrefetched][]byte
		keys := it.peekKeys(room[:0])
		if it.prefetched = len(keys); len(keys) > 1 {
			m.keys.Prefetch(0, keys)
		}
	}
	it.prefetched = max(it.prefetched-1, 0)
}

// adoptPlaces copies the fields that the log does not carry (Place, Notes, Reads) from the commands
// of the client's transaction to those of the decoded one.
func adoptPlaces(op, asked *Op) error {
	if len(op.Queue) != len(asked.Queue) {
		return ErrBatchMismatch
	}
	for i := range op.Queue {
		op.Queue[i].Place, op.Queue[i].Notes = asked.Queue[i].Place, asked.Queue[i].Notes
		op.Queue[i].Reads = asked.Queue[i].Reads
		if (op.Queue[i].Place == nil) != (op.Queue[i].Spec != nil) {
			return ErrBatchMismatch
		}
	}
	return nil
}

// runRead runs a read that follows writes in its connection's pipeline, and reports whether the
// gates let it.
func (m *Machine) runRead(op *Op, w *resp.Writer) bool {
	m.run.asReader()
	defer m.run.asWriter()
	if !m.run.admit(op) {
		return false
	}
	m.run.tryOp(op, w)
	m.run.takeLookups()
	return true
}

// refuse answers an op whose slot this group does not serve.
func (r *Request) refuse(w *resp.Writer, op *Op) {
	op.SetPlace(NoPlace)
	if r.Refuse == nil {
		w.Error(resp.ErrSlotNotServed)
		return
	}
	r.Refuse(w, op)
}

func (m *Machine) applyTick(body []byte) error {
	t, err := decodeTick(body)
	if err != nil {
		return err
	}
	m.status.safe.Store(max(t.SafeIndex, m.SafeIndex()))
	if !t.Pause.On {
		m.followPause(t.Pause)
	}
	m.run.listen()
	began := m.clock()
	left := keyspace.ExpiryBudget{Deletions: TickMaxKeys, NameBytes: tickNameBytes}
	for !left.Spent() {
		d, key, ok := m.keys.Due(m.expiryNow())
		if !ok || m.Intent().Has(d.Slot()) { // expired keys are hidden, so deleting them can wait
			break
		}
		s := m.keys.Slot(d.Slot())
		m.run.ctx.Database = d.Database()
		s.Lock()
		if v, when, _ := d.Lookup(key); gone(v, when, m.Now()) {
			m.run.expireKey(&m.run.ctx, d, key, when, m.Now())
			left.Deletions--
		} else {
			m.run.expireFields(&m.run.ctx, d, key, m.Now(), &left)
		}
		s.Unlock()
	}
	m.followPause(t.Pause)
	m.countTick(began)
	m.serveChanged()
	return nil
}
