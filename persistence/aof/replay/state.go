package replay

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// state is the sink that runs commands on keys. Commands may name keys of any slots.
//
// A keyspace cannot swap databases, and moving their keys at each SWAPDB would take too long. So
// swapped says where each database stands meanwhile, and finish moves the keys once.
type state struct {
	*replay
	keys     *keyspace.Keyspace
	swapped  map[uint32]uint32 // a database that is not listed stands under its own number
	selected uint32            // by the command at hand, or by its script
	top      command.Ctx
	reply    resp.Writer
	hasMarks bool   // a key has been marked: see lacking.go
	unknown  []byte // the name of a command whose result a script has needed, and not got
}

func (r *replay) newState() *state {
	s := &state{replay: r, keys: keyspace.New(), swapped: map[uint32]uint32{}}
	s.top = command.Ctx{
		Keys: s.keys, Applying: true, ExpiryPaused: true, Now: r.now, MachineNow: r.now,
		Level: slotmap.NewestLevel, Rand: command.NewRand(0), Call: s.call,
		HasAllSlots: func() bool { return true }, Stopped: new(atomic.Bool),
	}
	return s
}

func (s *state) storedIn(database uint32) uint32 {
	if stored, ok := s.swapped[database]; ok {
		return stored
	}
	return database
}

// large builds a value from its file.
func (s *state) large(v largeValue) error {
	value, err := command.ReadValue(func(h rdb.Handler) error {
		return rdb.ReadElements(s.files[v.file], v.Value, h)
	})
	if err != nil {
		return fmt.Errorf("%s: at byte %d: key %.100q: %v", s.data.Files[v.file], v.Offset, v.Name, err)
	}
	s.dict(s.storedIn(uint32(v.DB)), v.Name).Put(v.Name, value, v.ExpireMs)
	return nil
}

func (s *state) dict(database uint32, key []byte) *keyspace.Dict {
	return s.keys.Slot(slotmap.KeySlot(key)).Make(database)
}

// step runs a command. A server writes only commands that have succeeded, so an error means that
// Redoubt lacks the command or an option, unless the error is about the keys.
func (s *state) step(st step) error {
	s.reply.Reset()
	s.selected = st.database
	if len(st.args) == 3 && bytes.Equal(st.args[2], s.mark) {
		s.hasMarks = true
	} else if s.hasMarks && !st.snapshot {
		if spec, _ := s.table.Resolve(st.args); spec != nil && s.needsMarked(spec, st.args) {
			s.markWritten(spec, st.args)
			return nil
		}
	}
	spec := s.run(&s.top, st.args, &s.reply)
	problem, failed := bytes.CutPrefix(s.reply.Bytes(), []byte("-"))
	if st.snapshot && string(problem) == "$-1\r\n" { // of SET with NX
		problem, failed = []byte(resp.ErrBusyKey), true
	}
	if !failed && s.unknown == nil {
		return nil
	}
	problem = bytes.TrimSpace(problem)
	at := fmt.Sprintf("%s: at byte %d", s.data.Files[st.file], st.offset)
	switch {
	case st.snapshot:
		return fmt.Errorf("%s: %w: key %.100q: %s", at, aof.ErrCorrupt, st.args[1], problem)
	case s.unknown != nil:
		return fmt.Errorf("%s: a script calls %.40q, and Redoubt lacks that or its key. %s",
			at, s.unknown, keysUnknown)
	case s.top.Aborted:
		return fmt.Errorf("%s: a script has not come to its end: %.200q", at, problem)
	case spec != nil && (spec.Flags.Has(command.Script) || isAboutKeys(problem)):
		if s.failed++; s.failed == 1 {
			s.firstFailure = fmt.Sprintf("%s: %.200q", at, problem)
		}
	case s.markWritten(spec, st.args):
		s.lacks(fmt.Sprintf("commands %.40q that get %.80q", bytes.ToUpper(st.args[0]), problem))
	default:
		return fmt.Errorf("%s: %.40q gets %.80q. %s", at, st.args[0], problem, keysUnknown)
	}
	return nil
}

const keysUnknown = "Which keys it has written is unknown: import an RDB file of this server"

// isAboutKeys reports whether an error says that the keys are not as a command needs them.
func isAboutKeys(problem []byte) bool {
	code, _, _ := bytes.Cut(problem, []byte(" "))
	return string(problem) == resp.ErrNoSuchKey ||
		slices.Contains([]string{"WRONGTYPE", "NOGROUP", "BUSYKEY", "BUSYGROUP"}, string(code))
}

// call runs a command for a script.
func (s *state) call(args [][]byte, w *resp.Writer) {
	if len(args) == 0 || command.EqualFold(args[0], "EVAL") {
		w.Error(resp.ErrScriptNoCall)
		return
	}
	c, from := s.top, w.Len()
	if spec, _ := s.table.Resolve(args); spec != nil && s.mayMeetMark(spec, args) {
		w.Error(resp.ErrScriptNoCall)
		s.unknown = bytes.Clone(args[0])
	} else if s.run(&c, args, w) == nil && s.table.Lookup(args[0]) == nil && w.Bytes()[from] == '-' {
		s.unknown = bytes.Clone(args[0])
	}
}

// run runs a command in the selected database. It returns its spec, or nil if the table has none.
func (s *state) run(c *command.Ctx, args [][]byte, w *resp.Writer) *command.Spec {
	if s.runOwn(args) {
		w.OK()
		return nil
	}
	spec, problem := s.table.Resolve(args)
	if spec == nil || !spec.Runs() {
		w.Error(problem)
		return nil
	}
	if len(s.swapped) > 0 {
		args = s.withStoredDatabase(args)
	}
	if spec.Flags.Has(command.Script) {
		defer context.AfterFunc(s.ctx, func() { c.Stopped.Store(true) })()
	}
	c.Args, c.W, c.Database, c.Looked, c.Before = args, w, s.storedIn(s.selected), 0, 0
	spec.Run(c)
	return spec
}

// runOwn runs the commands about whole databases and slots that the table lacks, and reports
// whether args is one.
func (s *state) runOwn(args [][]byte) bool {
	switch name := args[0]; {
	case command.EqualFold(name, "SELECT") && len(args) == 2:
		database, ok := parseDatabase(args[1])
		if ok {
			s.selected = database
		}
		return ok
	case command.EqualFold(name, "SWAPDB") && len(args) == 3:
		a, okA := parseDatabase(args[1])
		b, okB := parseDatabase(args[2])
		if okA && okB {
			s.swapped[a], s.swapped[b] = s.storedIn(b), s.storedIn(a)
		}
		return okA && okB
	}
	slots, ok := flushedSlots(args)
	for slot := range slotmap.SlotsOf(slots) {
		for d := range s.keys.Slot(slot).Dicts() {
			d.Abandon()
		}
	}
	return ok
}

// databaseAt returns the position of the database that MOVE or COPY writes to, and its number; 0 if
// the command names none.
func databaseAt(args [][]byte) (at int, database uint32) {
	moves, copies := command.EqualFold(args[0], "MOVE"), command.EqualFold(args[0], "COPY")
	for i := len(args) - 1; i >= 2 && moves || i > 2 && copies; i-- {
		if database, ok := parseDatabase(args[i]); ok {
			return i, database
		}
	}
	return 0, 0
}

// targetDatabase returns the database that a command writes to.
func (s *state) targetDatabase(args [][]byte) uint32 {
	if at, database := databaseAt(args); at != 0 {
		return database
	}
	return s.selected
}

// withStoredDatabase returns MOVE or COPY with the number under which their target stands.
func (s *state) withStoredDatabase(args [][]byte) [][]byte {
	if at, database := databaseAt(args); at != 0 {
		args = slices.Clone(args)
		args[at] = strconv.AppendUint(nil, uint64(s.storedIn(database)), 10)
	}
	return args
}

// finish returns the keys, each in its database.
func (s *state) finish() *keyspace.Keyspace {
	type moved struct {
		key      []byte
		value    keyspace.Value
		expire   int64
		database uint32
	}
	var all []moved
	s.removeMarked()
	for database, stored := range s.swapped {
		if db := s.keys.DB(stored); db != nil && stored != database {
			db.Each(func(key []byte, v keyspace.Value, expire int64) bool {
				all = append(all, moved{key, v, expire, database})
				return true
			})
			db.Clear()
		}
	}
	for _, m := range all {
		s.dict(m.database, m.key).Put(m.key, m.value, m.expire)
	}
	return s.keys
}
