package replay

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// A key comes out whole or not at all. If Redoubt lacks its type, or a command or option that has
// written it, its value is unknown, and the key holds a mark instead: a random string.
//
//   - A mark is deleted, flushed, renamed, copied and moved like any other value.
//   - A command that replaces the whole value makes the key known again.
//   - Any other command on a marked key does not run. It marks the keys that it writes.
//   - At the end the marked keys are removed, and counted in Result.LeftOut.
//
// Where it is not known which keys are written, the replay fails: for an unknown command, and for a
// script that meets a mark or a command that Redoubt lacks.

// leftOutNames is how many names Result.LeftOutNames has at most.
const leftOutNames = 5

// foreignKeys returns the keys that a command of a type that Redoubt lacks writes. It knows those
// of Redis 8, and of the modules that Redis and Valkey offer.
func foreignKeys(args [][]byte) (keys [][]byte, known bool) {
	name := strings.ToUpper(string(args[0]))
	module, _, inModule := strings.Cut(name, ".")
	switch {
	case len(args) < 2:
		return nil, false
	case name == "JSON.MSET", name == "TS.MADD":
		for triple := range slices.Chunk(args[1:], 3) {
			keys = append(keys, triple[0])
		}
		return keys, true
	case name == "FT.SUGADD", name == "FT.SUGDEL":
		return args[1:2], true
	case inModule && (module == "FT" || module == "_FT"): // an index is no key
		return nil, !command.IsAny(args[0], "FT.ADD", "FT.SAFEADD", "FT.DEL") // but these write hashes
	case inModule:
		return args[1:2], command.IsAny([]byte(module),
			"JSON", "BF", "CF", "CMS", "TOPK", "TDIGEST", "TS")
	}
	return args[1:2], command.IsAny(args[0], "VADD", "VREM", "VSETATTR", "XNACK", "ARSET", "ARMSET",
		"ARINSERT", "ARRING", "ARSEEK", "ARDEL", "ARDELRANGE")
}

// checkKnown fails for a command that the replay can neither run nor leave out.
func (s *scanner) checkKnown(offset int64, args [][]byte) error {
	if s.table.Lookup(args[0]) != nil || command.IsAny(args[0], "MULTI", "EXEC", "DISCARD", "SELECT",
		"SWAPDB", "FUNCTION", "SCRIPT", "EVALSHA", "CLUSTER", "TRIMSLOTS") {
		return nil
	}
	if _, known := foreignKeys(args); known {
		return nil
	}
	return &aof.Error{Offset: offset, Err: fmt.Errorf("the command %.40q is unknown, and so are "+
		"its keys. Unless that is damage, import an RDB file of this server", args[0])}
}

// foreign marks the keys of a command of a type that Redoubt lacks, and reports whether it is one.
func (s *scanner) foreign(at place, args [][]byte) (is bool, err error) {
	if s.table.Lookup(args[0]) != nil {
		return false, nil
	}
	keys, is := foreignKeys(args)
	if !is {
		return false, nil
	}
	s.lacks(fmt.Sprintf("commands %.40q", bytes.ToUpper(args[0])))
	for i := 0; i < len(keys) && err == nil; i++ {
		err = s.setMark(at, s.database, keys[i])
	}
	return true, err
}

// lackingKey marks a key of a snapshot.
func (s *scanner) lackingKey(l rdb.Lacking) error {
	s.lacks("keys of type " + l.Type)
	return s.setMark(place{s.file, l.Offset}, uint32(l.DB), l.Name)
}

func (s *scanner) setMark(at place, database uint32, key []byte) error {
	return s.to.step(step{place: at, database: database, args: [][]byte{[]byte("SET"), key, s.mark}})
}

func (r *replay) isMark(v keyspace.Value) bool {
	text, ok := v.(*keyspace.String)
	return ok && text.Len() == len(r.mark) && bytes.Equal(text.Bytes(), r.mark)
}

func (s *state) isMarked(database uint32, key []byte) bool {
	v, _, _ := s.dict(s.storedIn(database), key).Lookup(key)
	return s.isMark(v)
}

// unmark deletes a mark that a command replaces. The server may have had no such key any more,
// since a module deletes a key with its last element.
func (s *state) unmark(database uint32, key []byte) {
	if s.isMarked(database, key) {
		s.dict(s.storedIn(database), key).Delete(key)
	}
}

// markWritten marks the keys that a command writes, and reports whether it could tell which.
func (s *state) markWritten(spec *command.Spec, args [][]byte) (found bool) {
	if spec == nil || command.IsAny(args[0], "MOVE", "COPY") { // a new option may name any database
		return false
	}
	for _, use := range spec.KeyUses(args) {
		if key := args[use.At]; use.Write {
			s.dict(s.storedIn(s.selected), key).Put(key, keyspace.CopyString(s.mark), 0)
			s.hasMarks, found = true, true
		}
	}
	return found
}

// readsAnyKey reports whether a command reads keys that it does not name, as SORT may.
func readsAnyKey(spec *command.Spec, args [][]byte) bool {
	return spec.KeyPattern != nil && spec.KeyPattern(args) != 0
}

// mayMeetMark reports whether one of a command's keys may be marked.
func (s *state) mayMeetMark(spec *command.Spec, args [][]byte) bool {
	if !s.hasMarks {
		return false
	}
	at, _ := spec.KeyPositions(args) // the command itself reports what is wrong
	return readsAnyKey(spec, args) || slices.ContainsFunc(at, func(at int) bool {
		return at < len(args) && s.isMarked(s.selected, args[at])
	})
}

// needsMarked reports whether what a command does depends on a value that is unknown. If not, the
// command can run: the marks that it replaces are deleted.
func (s *state) needsMarked(spec *command.Spec, args [][]byte) bool {
	switch {
	case spec.Flags.Has(command.Script), command.IsAny(args[0], "RENAME"):
		return false
	case command.IsAny(args[0], "RENAMENX", "COPY"):
		s.unmark(s.targetDatabase(args), args[2])
		return false
	case command.IsAny(args[0], "MOVE"):
		s.unmark(s.targetDatabase(args), args[1])
		return false
	case !s.mayMeetMark(spec, args):
		return false
	case readsAnyKey(spec, args):
		return true
	}
	uses := spec.KeyUses(args)
	if slices.ContainsFunc(uses, func(use command.KeyUse) bool {
		return s.isMarked(s.selected, args[use.At]) && !(use.Write && replaces(spec, args))
	}) {
		return true
	}
	for _, use := range uses {
		s.unmark(s.selected, args[use.At])
	}
	return false
}

// replaces reports whether a command leaves nothing of the keys that it writes: it declares them as
// overwritten or removed, and has no option that looks at them.
func replaces(spec *command.Spec, args [][]byte) bool {
	return !slices.ContainsFunc(spec.Keys, func(k command.KeySpec) bool {
		return slices.Contains(k.FlagsOf(args), "RW")
	}) && !slices.ContainsFunc(args[min(3, len(args)):], func(option []byte) bool {
		return command.IsAny(option, "KEEPTTL", "XX", "IFEQ", "IFNE", "IFDEQ", "IFDNE")
	})
}

// removeMarked deletes the keys whose values are unknown.
func (s *state) removeMarked() {
	if !s.hasMarks {
		return
	}
	for _, db := range s.keys.DBs() {
		var marked [][]byte
		db.Each(func(key []byte, v keyspace.Value, _ int64) bool {
			if s.isMark(v) {
				marked = append(marked, key)
			}
			return true
		})
		for _, key := range marked {
			s.LeftOut++
			s.LeftOutNames = append(s.LeftOutNames, string(key))
			slices.Sort(s.LeftOutNames)
			s.LeftOutNames = s.LeftOutNames[:min(len(s.LeftOutNames), leftOutNames)]
			s.dict(db.Number(), key).Delete(key)
		}
	}
}
