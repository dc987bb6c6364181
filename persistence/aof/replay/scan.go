package replay

import (
	"bytes"
	"cmp"
	"crypto/sha1"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/slotmap"
)

// payloadBytes is the size up to which a value of a snapshot becomes a command. A larger one is
// read once more when it is needed.
const payloadBytes = 1 << 20

// place is where something stands.
type place struct {
	file   int // in Data.Files
	offset int64
}

// step is a command that concerns keys. Its words are valid while a sink has it.
type step struct {
	place
	database uint32
	snapshot bool  // it stands for a key of a snapshot
	expanded int64 // about the memory of that key's elements
	args     [][]byte
}

// largeValue is a key of a snapshot whose value is still in the file.
type largeValue struct {
	rdb.Value
	file int
}

// sink takes what the files say about keys, in order.
type sink interface {
	step(s step) error
	large(v largeValue) error
}

// scanner is one pass over the files.
type scanner struct {
	*replay
	to        sink
	file      int
	database  uint32
	libraries map[string]slotmap.Library
	scripts   map[string][]byte          // by their SHA-1
	arriving  map[string][]slotmap.Range // by the name of their migration
	done, all int64                      // bytes

	// What commandFor keeps from key to key.
	words   [][]byte
	text    []byte
	strings rdb.Strings
}

// scan passes the files to a sink, and begins the Result anew.
func (r *replay) scan(to sink) error {
	r.Result = Result{}
	s := &scanner{replay: r, to: to, arriving: map[string][]slotmap.Range{},
		libraries: map[string]slotmap.Library{}, scripts: map[string][]byte{}}
	for _, file := range r.files {
		s.all += file.Size()
	}
	for i, path := range r.data.Files {
		s.file, s.database = i, 0
		err := s.readFile(r.files[i])
		if r.ctx.Err() != nil {
			return r.ctx.Err()
		}
		if isDamage(err) {
			if err = (&DamageError{path, err}); r.Salvage {
				r.Notes = append(r.Notes, err.Error()+". Only what stands before that is loaded")
				break
			}
		}
		if err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.libraries)) {
		r.Libraries = append(r.Libraries, s.libraries[name])
	}
	return s.dropArriving()
}

func isDamage(err error) bool {
	return errors.As(err, new(*aof.Error)) || errors.As(err, new(*rdb.Error))
}

// readFile reads a snapshot, commands, or one and then the other.
func (s *scanner) readFile(file *io.SectionReader) error {
	in := &watched{io.NewSectionReader(file, 0, file.Size()), s}
	switch {
	case s.data.IsDump:
		dump := rdb.NewReader(in)
		err := s.readSnapshot(dump, file)
		if errors.Is(err, rdb.ErrAppendOnly) && dump.Offset() == file.Size() {
			return nil // the base of an append-only file, which the operator has made the dump
		}
		return err
	case file.Size() == 0 && !strings.HasSuffix(s.data.Files[s.file], ".rdb"),
		aof.BeginsWithCommand(file):
		return s.readCommands(aof.NewReader(in, 0), file.Size())
	}
	snapshot := rdb.NewHeadReader(in)
	if err := s.readSnapshot(snapshot, file); err != nil {
		return err
	}
	return s.readCommands(aof.NewReader(snapshot.Rest(), snapshot.Offset()), file.Size())
}

// readSnapshot reads the keys of a file with r.
func (s *scanner) readSnapshot(r *rdb.Reader, file io.ReaderAt) error {
	r.Skip = s.lackingKey
	if rdb.IsCompressed(file) { // a large value cannot be read again from its place
		return r.ReadRaw(s, math.MaxInt)
	}
	return r.ReadRaw(s, payloadBytes)
}

// watched shows the progress, and ends with the context.
type watched struct {
	io.Reader
	s *scanner
}

func (w *watched) Read(b []byte) (int, error) {
	if err := w.s.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := w.Reader.Read(b)
	if w.s.done += int64(n); w.s.Progress != nil {
		w.s.Progress(w.s.done, w.s.all)
	}
	return n, err
}

// Function implements rdb.RawHandler.
func (s *scanner) Function(code []byte) error {
	library, err := s.engine.Load(code)
	if err != nil {
		s.lacks(fmt.Sprintf("libraries of functions (%.100q)", err))
	} else {
		s.libraries[library.Name] = library
	}
	return nil
}

// Value implements rdb.RawHandler.
func (s *scanner) Value(v rdb.Value) error {
	if v.DB > math.MaxInt32 {
		return &rdb.Error{Offset: v.Offset, Err: fmt.Errorf("%w: database %d", rdb.ErrCorrupt, v.DB)}
	}
	if v.ExpireMs < 0 {
		v.ExpireMs = 1
	}
	if v.Payload == nil {
		v.Name, v.Encoded = bytes.Clone(v.Name), nil
		return s.to.large(largeValue{v, s.file})
	}
	args, err := s.commandFor(&v)
	if err != nil {
		return err
	}
	return s.to.step(step{place: place{s.file, v.Offset}, database: uint32(v.DB), snapshot: true,
		expanded: memoryOf(v), args: args})
}

// commandFor returns the command that makes a key, unless it exists. Most keys are short strings,
// for which SET takes far less time than RESTORE.
func (s *scanner) commandFor(v *rdb.Value) ([][]byte, error) {
	s.text, s.words = s.text[:0], s.words[:0]
	word := func(text []byte) []byte {
		from := len(s.text)
		s.text = append(s.text, text...)
		return s.text[from:]
	}
	var digits [20]byte
	expire := word(strconv.AppendInt(digits[:0], v.ExpireMs, 10))
	if v.Kind != rdb.String || v.Expanded > payloadBytes {
		s.words = append(s.words, word([]byte("RESTORE")), v.Name, expire, v.Payload,
			word([]byte("ABSTTL")))
		return s.words, nil
	}
	text, err := s.strings.Text(v)
	s.words = append(s.words, word([]byte("SET")), v.Name, text, word([]byte("NX")))
	if v.ExpireMs != 0 {
		s.words = append(s.words, word([]byte("PXAT")), expire)
	}
	return s.words, err
}

var errNoExec = errors.New("it ends inside a transaction")

// readCommands reads to the end of a file. The commands of a transaction wait for its EXEC.
func (s *scanner) readCommands(r *aof.Reader, size int64) error {
	var queued []step
	multi := int64(-1) // the offset of an open MULTI
	for {
		at := place{s.file, r.Offset()}
		args, err := s.next(r)
		switch {
		case multi >= 0 && (err == io.EOF || errors.Is(err, aof.ErrTruncated)):
			return s.cutShort(&aof.Error{Offset: multi, Err: errNoExec}, size)
		case errors.Is(err, aof.ErrTruncated):
			return s.cutShort(err.(*aof.Error), size)
		case err == io.EOF:
			return nil
		case err != nil, args == nil:
		case command.EqualFold(args[0], "MULTI"):
			if multi < 0 {
				multi = at.offset
			}
		case command.EqualFold(args[0], "DISCARD"):
			queued, multi = nil, -1
		case command.EqualFold(args[0], "EXEC"):
			for i := 0; i < len(queued) && err == nil; i++ {
				err = s.command(queued[i].place, queued[i].args)
			}
			queued, multi = nil, -1
		case multi >= 0:
			queued = append(queued, step{place: at, args: fsm.CloneArgs(args)})
		default:
			err = s.command(at, args)
		}
		if err != nil {
			return err
		}
	}
}

// next returns the next command in the form in which Redoubt takes it; nil if it changes nothing.
func (s *scanner) next(r *aof.Reader) ([][]byte, error) {
	at := r.Offset()
	args, err := r.Next()
	if errors.Is(err, aof.ErrTruncated) {
		return nil, cmp.Or(r.CheckCut(), err)
	} else if err != nil {
		return nil, err
	}
	if s.Names != nil {
		if real := s.Names.Translate(args); real != nil {
			args = real
		}
	}
	if args = aof.Rewrite(args); args == nil {
		return nil, nil
	}
	return args, s.checkKnown(at, args) // also in a transaction, whose EXEC may be what is damaged
}

// cutShort accepts the end that a crash leaves in the last file.
func (s *scanner) cutShort(err *aof.Error, size int64) error {
	if s.RefuseTruncated || s.file < len(s.data.Files)-1 {
		return err
	}
	s.Notes = append(s.Notes, fmt.Sprintf("%s: %v. Its last %d bytes are left out, "+
		"as with aof-load-truncated yes", s.data.Files[s.file], err, size-err.Offset))
	return nil
}

// command does what concerns no key, and passes on the rest.
func (s *scanner) command(at place, args [][]byte) error {
	if is, err := s.foreign(at, args); is {
		return err
	}
	switch {
	case command.EqualFold(args[0], "SELECT") && len(args) == 2:
		database, ok := parseDatabase(args[1])
		if s.database = database; !ok {
			return &aof.Error{Offset: at.offset,
				Err: fmt.Errorf("%w: SELECT %.20q", aof.ErrCorrupt, args[1])}
		}
		return nil
	case command.EqualFold(args[0], "FUNCTION"):
		if !s.changeLibraries(args) {
			s.lacks(`commands "FUNCTION"`)
		}
		return nil
	case command.EqualFold(args[0], "CLUSTER") && len(args) > 2 && command.IsAny(args[1], "SYNCSLOTS"):
		s.syncSlots(args)
		return nil
	case command.EqualFold(args[0], "SCRIPT") && len(args) > 1: // LOAD or FLUSH
		s.remember(args[len(args)-1])
		return nil
	case command.EqualFold(args[0], "EVAL") && len(args) > 1:
		s.remember(args[1])
	case command.EqualFold(args[0], "EVALSHA") && len(args) > 1:
		if body, ok := s.scripts[strings.ToLower(string(args[1]))]; ok {
			args[0], args[1] = []byte("EVAL"), body
		}
	}
	return s.to.step(step{place: at, database: s.database, args: args})
}

func parseDatabase(b []byte) (uint32, bool) {
	var a command.Args
	database := a.Database(b)
	return database, !a.Failed()
}

// remember keeps a script for EVALSHA. Servers before Redis 7.0 may write that.
func (s *scanner) remember(body []byte) {
	sum := sha1.Sum(body)
	if name := hex.EncodeToString(sum[:]); s.scripts[name] == nil {
		s.scripts[name] = bytes.Clone(body)
	}
}

// changeLibraries runs FUNCTION, and reports whether it could. A server writes only those commands
// that have succeeded, so no library has a conflict.
func (s *scanner) changeLibraries(args [][]byte) bool {
	is := func(sub string, words int) bool {
		return len(args) >= words && command.EqualFold(args[1], sub)
	}
	switch {
	case is("LOAD", 3):
		return s.Function(args[len(args)-1]) == nil
	case is("DELETE", 3):
		delete(s.libraries, string(args[2]))
	case is("FLUSH", 2):
		clear(s.libraries)
	case is("RESTORE", 3):
		codes, err := rdb.RestoreFunctions(args[2], slotmap.MaxLibraries, slotmap.MaxLibraryBytes)
		if err != nil {
			return false
		}
		if len(args) > 3 && command.EqualFold(args[3], "FLUSH") {
			clear(s.libraries)
		}
		for _, code := range codes {
			_ = s.Function([]byte(code)) // it never fails
		}
	default:
		return false
	}
	return true
}
