package fsm

import (
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// A snapshot holds stages in auxiliary fields, since their keys are not in the keyspace yet. Each
// stage has one auxStage field with its progress, then auxStaged fields with its keys as Export
// items.
const (
	auxStage  = "redoubt-stage"
	auxStaged = "redoubt-staged"

	stagedBytes = 256 << 10 // approximate size of an auxStaged field
)

// frozenStage is a stage as it was at one moment.
type frozenStage struct {
	stage
	dbs []keyspace.FrozenDB
}

func (m *Machine) freezeStages() []frozenStage {
	frozen := make([]frozenStage, len(m.stages))
	for i, s := range m.stages {
		frozen[i] = frozenStage{stage: *s, dbs: s.keys.Freeze()}
	}
	return frozen
}

// stageFields calls fn for all fields of stages, and returns a digest of them, 0 for none.
func (f *Frozen) stageFields(fn func(name string, value []byte)) uint64 {
	w := stageWriter{put: fn}
	for i := range f.stages {
		w.stage(&f.stages[i])
	}
	return w.sum
}

func (f *Frozen) writeStages(out *rdb.Writer) uint64 {
	return f.stageFields(func(name string, value []byte) { out.Aux(name, value) })
}

type stageWriter struct {
	Encoder
	put func(name string, value []byte)
	sum uint64
}

func (w *stageWriter) field(name string) {
	w.sum = hash64(w.sum, w.buf)
	w.put(name, w.buf)
	w.buf = w.buf[:0]
}

func (w *stageWriter) stage(s *frozenStage) {
	w.bytes([]byte(s.Migration))
	for _, n := range [...]uint64{s.Copying, s.Next, s.Handoff, s.Version, s.rev} {
		w.number(n)
	}
	w.signed(s.Later)
	w.ranges(s.Slots)
	w.field(auxStage)
	w.earlier = s.Later
	for _, db := range s.dbs {
		for i := range db.Dicts {
			db.Dicts[i].Each(func(key []byte, v keyspace.Value, expire int64, rev uint64) bool {
				w.key(db.Number, key, v, expire, rev)
				return true
			})
		}
	}
	if len(w.buf) > 0 {
		w.field(auxStaged)
	}
}

// key writes a key, a large one in parts.
func (w *stageWriter) key(
	database uint32, key []byte, v keyspace.Value, expire int64, rev uint64,
) {
	if keyspace.WeightOf(v) <= partBytes {
		w.keyHead(database, key, v, expire, rev)
		w.elements(v, 0, v.Count())
		w.full()
		return
	}
	w.keyHead(database, key, v, expire, 0)
	w.number(0)
	for from, last := 0, false; !last; w.full() {
		from, last = w.part(database, key, v, from, rev)
	}
}

func (w *stageWriter) full() {
	if len(w.buf) >= stagedBytes {
		w.field(auxStaged)
	}
}

// stage reads an auxStage field, which begins a stage.
func (l *loader) stage(value []byte) error {
	l.stages = hash64(l.stages, value)
	if l.m == nil {
		return nil
	}
	d := decoder{rest: value}
	s := &stage{keys: l.m.keys.Stage()}
	s.Migration = string(d.bytes())
	for _, n := range [...]*uint64{&s.Copying, &s.Next, &s.Handoff, &s.Version, &s.rev} {
		*n = d.number()
	}
	s.Later, s.Slots = d.signed(), d.ranges()
	l.m.stages = append(l.m.stages, s)
	return d.end()
}

// staged reads an auxStaged field into the latest stage.
func (l *loader) staged(value []byte) error {
	l.stages = hash64(l.stages, value)
	if l.m == nil {
		return nil
	}
	if len(l.m.stages) == 0 {
		return badSnapshot("staged keys without a stage")
	}
	d := decoder{rest: value}
	for len(d.rest) > 0 {
		if err := l.m.stages[len(l.m.stages)-1].item(&d); err != nil {
			return badSnapshot("%w", err)
		}
	}
	return nil
}
