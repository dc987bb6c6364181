package fsm

import (
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A stage holds the keys of slots that another group is about to hand over: see
// shardgroup/migrate. No command sees them and none of them expires. Entries of the kind
// KindStage fill it:
//
//	begin      copying starts or restarts: the stage is empty
//	piece      the keys that come next
//	complete   the source has released the slots, and these keys are all there are
//	drop       the keys are not wanted any more
//	salvage    the end of the log is lost (a recovery), and the slots are this group's already: the
//	           keys that have arrived completely are kept, and no others will follow
//
// Pieces are numbered, and only the next one in sequence has an effect: repeated, delayed or
// reordered pieces change nothing. A slot's staged keys become visible when its gate opens (see
// GateChange.Came).
type stage struct {
	StageInfo
	keys *keyspace.Staged
	sum  uint64 // see revisionSum
	rev  uint64 // ExportTotal.Rev, once the stage is complete
	now  int64  // time of the piece that is being applied; 0 while a snapshot is loaded
}

// StageInfo describes the progress of a stage.
type StageInfo struct {
	Migration string // its id
	Copying   uint64 // id of the copy attempt, chosen by the source; 0: copying must restart
	Next      uint64 // number of the next piece expected
	Handoff   uint64 // not 0: all keys are there, for the hand-over with this epoch
	Version   uint64 // version of the map in which this group first saw the migration
	Later     int64  // ms by which keys expire later here, since this group's log time is ahead
	Slots     []slotmap.Range
	Keys      int
}

// StageChange is the body of a KindStage entry.
type StageChange struct {
	Step      StageStep
	Migration string
	Copying   uint64
	Number    uint64 // StagePiece, StageComplete: which piece it is

	// StageBegin
	Version uint64
	Later   int64
	Slots   []slotmap.Range

	// StagePiece, StageComplete
	Keys []byte // as Export has written them

	// Handoff is the epoch of a hand-over: for StageComplete the current one, for StageBegin the
	// last that has ended, for StageSalvage the one that brought the slots here.
	Handoff uint64
	Total   ExportTotal // StageComplete
}

// StageStep says what happens to a stage. The numbers are on disk.
type StageStep uint8

// The steps.
const (
	StageBegin    StageStep = 1
	StagePiece    StageStep = 2
	StageComplete StageStep = 3
	StageDrop     StageStep = 4
	StageSalvage  StageStep = 5
)

// EncodeStage makes an entry that changes a stage.
func EncodeStage(h Header, c *StageChange) []byte {
	h.Kind = KindStage
	e := Encoder{buf: appendHeader(nil, h)}
	e.buf = append(e.buf, byte(c.Step))
	e.bytes([]byte(c.Migration))
	e.number(c.Copying)
	switch c.Step {
	case StageBegin:
		e.number(c.Version)
		e.number(c.Handoff)
		e.signed(c.Later)
		e.ranges(c.Slots)
	case StageComplete:
		e.number(c.Number)
		e.number(c.Handoff)
		e.number(c.Total.Keys)
		e.number(c.Total.Sum)
		e.number(c.Total.Rev)
		e.buf = long.Append(e.buf, c.Keys)
	case StagePiece:
		e.number(c.Number)
		e.buf = long.Append(e.buf, c.Keys)
	case StageSalvage:
		e.number(c.Handoff)
	}
	return seal(e.buf)
}

func decodeStage(body []byte) (c StageChange, err error) {
	d := decoder{rest: body}
	c.Step, c.Migration, c.Copying = StageStep(d.byte()), string(d.bytes()), d.number()
	switch c.Step {
	case StageBegin:
		c.Version, c.Handoff = d.number(), d.number()
		c.Later, c.Slots = d.signed(), d.ranges()
	case StageComplete:
		c.Number, c.Handoff = d.number(), d.number()
		c.Total = ExportTotal{Keys: d.number(), Sum: d.number(), Rev: d.number()}
		c.Keys, d.rest = d.rest, nil
	case StagePiece:
		c.Number = d.number()
		c.Keys, d.rest = d.rest, nil
	case StageSalvage:
		c.Handoff = d.number()
	case StageDrop:
	default:
		d.fail()
	}
	return c, d.end()
}

func (e *Encoder) ranges(ranges []slotmap.Range) {
	e.number(uint64(len(ranges)))
	for _, r := range ranges {
		e.number(uint64(r.Start))
		e.number(uint64(r.End))
	}
}

func (d *decoder) ranges() (ranges []slotmap.Range) {
	for range d.count() {
		from, to := d.number(), d.number()
		if from > to || to >= slotmap.SlotCount {
			d.fail()
			return nil
		}
		ranges = append(ranges, slotmap.Range{Start: uint16(from), End: uint16(to)})
	}
	return ranges
}

// signed writes a zigzag-encoded varint.
func (e *Encoder) signed(n int64) { e.number(uint64(n)<<1 ^ uint64(n>>63)) }

func (d *decoder) signed() int64 {
	n := d.number()
	return int64(n>>1) ^ -int64(n&1)
}

func (m *Machine) applyStage(body []byte) error {
	c, err := decodeStage(body)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(m.stages, func(s *stage) bool { return s.Migration == c.Migration })
	switch {
	case c.Step == StageBegin && i >= 0 && m.stages[i].Handoff > c.Handoff:
		// The stage is complete for a later hand-over than the proposer knew of: keep it.
	case c.Step == StageBegin && (i < 0 || m.stages[i].Copying != c.Copying):
		if i >= 0 {
			m.stages = slices.Delete(m.stages, i, i+1)
		}
		m.stages = append(m.stages, &stage{keys: m.keys.Stage(), StageInfo: StageInfo{
			Migration: c.Migration, Copying: c.Copying, Next: 1, Version: c.Version, Later: c.Later,
			Slots: c.Slots,
		}})
	case i < 0 || m.stages[i].Copying != c.Copying:
	case c.Step == StageDrop:
		m.stages = slices.Delete(m.stages, i, i+1)
	case c.Step == StageSalvage && m.stages[i].Handoff == 0:
		m.stages[i].Handoff, m.stages[i].rev = c.Handoff, m.stages[i].keys.KeepWhole()
	case c.Step == StageSalvage: // complete, but perhaps for a hand-over that was taken back
		m.stages[i].Handoff = max(m.stages[i].Handoff, c.Handoff)
	case c.Number == m.stages[i].Next && m.stages[i].Handoff == 0:
		err = m.stages[i].take(&c, m.Now())
	}
	m.publishStages()
	return err
}

// take adds a piece. The last piece completes the stage if key count and checksum match the
// source's.
func (s *stage) take(c *StageChange, now int64) error {
	s.now = now
	d := decoder{rest: c.Keys}
	for len(d.rest) > 0 {
		if err := s.item(&d); err != nil {
			return err
		}
	}
	s.Next++
	if c.Step == StageComplete && uint64(s.keys.Len()) == c.Total.Keys && s.sum == c.Total.Sum {
		s.Handoff, s.rev = c.Handoff, c.Total.Rev
	}
	return d.err()
}

// errNotStaged returns the error for an item that Export cannot have written.
func errNotStaged(key []byte) error {
	return fmt.Errorf("%w: key %q of a stage", ErrCorrupt, key)
}

// Stages returns the stages, in the order in which they have begun.
func (m *Machine) Stages() []StageInfo {
	if s := m.status.stages.Load(); s != nil {
		return *s
	}
	return nil
}

func (m *Machine) publishStages() {
	if len(m.stages) == 0 && m.status.stages.Load() == nil {
		return
	}
	infos := make([]StageInfo, len(m.stages))
	for i, s := range m.stages {
		infos[i] = s.StageInfo
		infos[i].Keys = s.keys.Len()
	}
	m.status.stages.Store(&infos)
}

// attach moves a slot's keys into the keyspace from the stage of the hand-over with this epoch.
func (m *Machine) attach(slot uint16, handoff uint64) {
	for _, s := range m.stages {
		if s.Handoff == handoff && slotmap.Contains(s.Slots, slot) {
			s.keys.Attach(slot)
			m.keys.SetRev(max(m.keys.Rev(), s.rev))
		}
	}
}

// flushStages applies FLUSHALL or FLUSHDB to the staged keys too: their source may have released
// them and been flushed since.
//
// An incomplete stage accepts no further pieces, and its slots are copied anew. Otherwise a piece
// that was read before the source was flushed could bring keys back. The stage keeps its keys in
// other databases, since StageSalvage may need them.
func (m *Machine) flushStages(all bool, database uint32) {
	if len(m.stages) == 0 {
		return
	}
	for _, s := range m.stages {
		s.keys.Clear(func(db uint32) bool { return all || db == database })
		if s.Handoff == 0 {
			s.Copying = 0
		}
	}
	m.publishStages()
}
