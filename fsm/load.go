package fsm

import (
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Load builds a machine from a snapshot. It is indistinguishable from the machine that was frozen.
func Load(r io.Reader, o Options) (*Machine, error) {
	l := loader{m: New(o)}
	if err := l.read(r); err != nil {
		return nil, err
	}
	l.m.adopt(&l.state)
	return l.m, nil
}

// CheckSnapshot reads a snapshot without making a machine of it and reports what is wrong with it.
func CheckSnapshot(r io.Reader) error {
	var l loader
	return l.read(r)
}

// adopt takes over a loaded state; the keys are there already.
func (m *Machine) adopt(s *frozenState) {
	m.term, m.receipts.lost = s.term, s.index
	m.waiters.restore(&s.waiters)
	m.cross.restore(&s.cross)
	m.keys.SetRev(s.rev)
	for i := range s.gates {
		g := &s.gates[i]
		for slot := int(g.From); slot <= int(g.To); slot++ {
			m.storeGate(uint16(slot), g.Gate, g.Epoch)
		}
	}
	m.status.now.Store(s.now)
	m.status.level.Store(uint32(s.level))
	m.status.safe.Store(s.safe)
	m.status.pause.Store(s.pause)
	m.status.hash, m.status.hashIndex = s.logHash, s.index
	m.followMemoryRules() // reads may come long before the next entry
	m.publishStages()
	m.publish(s.index)
	m.stats.loaded.Store(int64(m.keys.Len()))
}

// loader is the rdb.Handler that reads a snapshot. If m is nil it only validates.
type loader struct {
	m      *Machine
	state  frozenState
	seen   map[string]bool // auxiliary fields
	digest digest
	stages uint64 // digest of the stages' auxiliary fields
	want   uint64 // the digest stored in the file
	begun  bool   // database 0 has begun

	database            uint32
	slot                uint16
	marks               []uint64 // revision<<1 | sticky of the remaining keys of the current run
	dec                 []uint64 // backing array of marks
	keys, expires       int64    // so far
	allKeys, allExpires int64    // announced

	key    []byte
	kind   keyspace.Kind
	expire int64
	text   []byte         // the current key's value, if it is a string
	value  keyspace.Value // its value otherwise; nil when only checking
	stream keyspace.StreamCheck
	first  bool // no element of the present key was seen
}

var _ rdb.Handler = (*loader)(nil)

// headFields must stand before the first key.
func headFields() []string {
	return []string{auxLevel, auxIndex, auxTerm, auxNow, auxRev, auxSafe, auxLogHash, auxGates}
}

func badSnapshot(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrBadSnapshot, fmt.Errorf(format, args...))
}

func (l *loader) read(r io.Reader) error {
	l.seen = map[string]bool{}
	if err := rdb.NewReader(r).Read(l); err != nil {
		if errors.Is(err, ErrBadSnapshot) || errors.Is(err, ErrVersion) {
			return err
		}
		return badSnapshot("%w", err)
	}
	got := l.state.seal(l.digest.sum)
	switch {
	case !l.headComplete():
		return badSnapshot("its head is incomplete")
	case !l.seen[auxDigest] || len(l.marks) > 0 || l.keys != l.allKeys || l.expires != l.allExpires:
		return badSnapshot("it ends after %d keys of %d, %d of %d with expiry",
			l.keys, l.allKeys, l.expires, l.allExpires)
	case got != l.want:
		return badSnapshot("the state's digest is %016x, not %016x", got, l.want)
	}
	return nil
}

func (l *loader) headComplete() bool {
	for _, name := range headFields() {
		if !l.seen[name] {
			return false
		}
	}
	return true
}

// Aux reads an auxiliary field of the RDB file. It ignores fields that are not ours.
func (l *loader) Aux(name, value []byte) (err error) {
	s := &l.state
	switch string(name) {
	case auxLevel:
		var level uint64
		if err = number(value, &level); err == nil &&
			(level == 0 || level > uint64(slotmap.NewestLevel)) {
			return fmt.Errorf("%w: level %d of a snapshot, this build knows %d",
				ErrVersion, level, slotmap.NewestLevel)
		}
		s.level = slotmap.Level(level)
	case auxIndex:
		err = number(value, &s.index)
	case auxTerm:
		err = number(value, &s.term)
	case auxNow:
		var now uint64
		err = number(value, &now)
		s.now = int64(now)
	case auxRev:
		err = number(value, &s.rev)
	case auxSafe:
		err = number(value, &s.safe)
	case auxPause:
		err = number(value, &s.pause)
	case auxLogHash:
		err = number(value, &s.logHash)
	case auxGates:
		s.gates, err = decodeGates(value)
	case auxWaiters:
		var table *command.Table
		if l.m != nil {
			table = l.m.table
		}
		s.waiters, err = decodeWaiters(value, table)
	case auxCross:
		s.cross, err = decodeCross(value)
	case auxDigest:
		err = number(value, &l.want)
	case auxRun:
		return l.run(value)
	case auxStage:
		return l.stage(value)
	case auxStaged:
		return l.staged(value)
	default:
		return nil
	}
	if err != nil || l.seen[string(name)] {
		return badSnapshot("field %s is repeated or malformed: %v", name, err)
	}
	l.seen[string(name)] = true
	return nil
}

func number(b []byte, n *uint64) (err error) {
	*n, err = strconv.ParseUint(string(b), 10, 64)
	return err
}

// run reads an auxRun field: the slot and the marks of the keys that follow.
func (l *loader) run(value []byte) error {
	d := decoder{rest: value}
	slot, n := d.number(), d.count()
	if len(l.marks) > 0 || slot >= slotmap.SlotCount || n == 0 || n > runKeys || !l.headComplete() {
		return badSnapshot("a run of %d keys of slot %d is misplaced", n, slot)
	}
	l.slot = uint16(slot)
	l.dec = l.dec[:0]
	for range n {
		l.dec = append(l.dec, d.number())
	}
	l.marks = l.dec
	return d.end()
}

// ResizeDB begins a database and takes its numbers of keys.
func (l *loader) ResizeDB(database int, keys, expires int64) error {
	l.allKeys, l.allExpires = l.allKeys+keys, l.allExpires+expires
	switch {
	case !l.headComplete():
		return badSnapshot("its head is incomplete")
	case database == 0 && !l.begun:
		l.begun = true
		l.digest.state(&l.state)
		l.digest.stages(l.stages)
	case !l.begun || len(l.marks) > 0 || database <= int(l.database) || database > math.MaxInt32:
		return badSnapshot("database %d is misplaced", database)
	}
	l.database = uint32(database)
	l.digest.database(l.database)
	return nil
}

// BeginKey begins a key.
func (l *loader) BeginKey(k rdb.Key) error {
	if len(l.marks) == 0 || k.DB != int(l.database) || slotmap.KeySlot(k.Name) != l.slot {
		return badSnapshot("key %q is misplaced", k.Name)
	}
	l.key, l.expire, l.first = append(l.key[:0], k.Name...), k.ExpireMs, true
	mark := l.marks[0]
	l.kind = keyspace.Kind(k.Kind)
	l.digest.key(l.key, l.kind, mark&1 != 0, l.expire, mark>>1)
	l.value, l.stream = nil, keyspace.StreamCheck{}
	if l.kind == keyspace.KindString {
		return nil
	}
	v, err := keyspace.NewValue(l.kind)
	if err != nil {
		return badSnapshot("key %q: %w", k.Name, err)
	}
	if l.m == nil {
		return nil
	}
	l.value = v
	if s, ok := v.(keyspace.Sticky); ok && mark&1 != 0 {
		s.SetSticky() // first, since the order of elements may follow from it
	}
	return nil
}

// Element takes an element of the present key.
func (l *loader) Element(e rdb.Element) error {
	l.digest.element(keyspace.Element(e))
	fresh := true
	switch {
	case l.kind == keyspace.KindString:
		if l.m != nil {
			l.text = long.Append(l.text[:0], e.A)
		}
		fresh = l.first
	case l.value != nil:
		fresh = l.value.Take(keyspace.Element(e))
	case l.kind == keyspace.KindStream: // validate now: at load time it is too late for a repair
		fresh = l.stream.Take(keyspace.Element(e))
	}
	l.first = false
	if !fresh {
		return badSnapshot("key %q has an element twice, or one that makes no sense", l.key)
	}
	return nil
}

// EndKey ends a key.
func (l *loader) EndKey() error {
	l.digest.end()
	mark := l.marks[0]
	l.marks = l.marks[1:]
	l.keys++
	if l.expire != 0 {
		l.expires++
	}
	if l.m == nil {
		return nil
	}
	dict := l.m.keys.Slot(l.slot).Make(l.database)
	if !l.restore(dict, mark>>1, mark&1 != 0) {
		return badSnapshot("key %q stands twice", l.key)
	}
	dict.Reserve(len(l.marks))
	return nil
}

// restore adds the current key to a dictionary. It returns false if the key exists already.
func (l *loader) restore(dict *keyspace.Dict, rev uint64, sticky bool) bool {
	if l.kind == keyspace.KindString && !sticky {
		return dict.RestoreString(l.key, l.text, l.expire, rev)
	}
	if l.kind == keyspace.KindString {
		text := keyspace.CopyString(l.text)
		text.SetSticky()
		l.value = text
	}
	return dict.Restore(l.key, l.value, l.expire, rev)
}
