package follow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// commandBytes is the longest command that is sent. A longer one puts its keys in doubt, since
	// large values are loaded in parts.
	commandBytes = 8 << 20
	// allDatabases stands for a database in clear.
	allDatabases = -1
)

// applier is the goroutine of a shard that writes to the target.
type applier struct {
	*shard
	history *history
	id      *string // under which keys are ahead
	offset  int64   // behind the last command that was taken
	db      int     // of the stream; -1: not selected yet
	late    bool    // a time that counts from now would be wrong
	asked   bool    // the master waits for an acknowledgement

	batch     batch
	doubts    doubts
	pipes     pipes
	source    sourceConn
	databases int             // the highest that the target is known to have
	oneKey    map[string]bool // of commands that we lack: whether the first argument is the only key

	keys      []keyOf // kept for their memory
	positions []int
	name      []byte
}

// keyOf is a key in a command.
type keyOf struct {
	db   int
	name []byte
}

// apply loads and follows one history after another.
func (s *shard) apply(ctx context.Context) error {
	a := &applier{shard: s, oneKey: map[string]bool{}}
	defer a.pipes.close()
	defer a.source.close()
	for {
		select {
		case <-ctx.Done():
			return nil
		case h := <-s.histories:
			err := a.begin(ctx, h)
			if err == nil {
				err = a.follow(ctx)
			}
			if ctx.Err() != nil {
				s.stoppedInDoubt = a.doubts.any()
			}
			if h.close(); err != nil && !errors.Is(err, errAbandoned) {
				return err
			}
		}
	}
}

// follow applies the stream until the history ends.
func (a *applier) follow(ctx context.Context) error {
	h := a.history
	commands := aof.NewReader(h.spool, h.start.offset)
	for ctx.Err() == nil {
		args, err := commands.Next()
		a.checkID()
		drained := errors.Is(err, errDrained)
		switch {
		case err == nil:
			a.offset = commands.Offset()
			if err := a.take(ctx, args); err != nil {
				return err
			}
			if !a.batch.isFull(a.offset) {
				continue
			}
		case err == io.EOF || errors.Is(err, aof.ErrTruncated): // a new history has begun
			return a.flush(ctx)
		case !drained:
			return fmt.Errorf("the stream of %s: %w", a.seen.Load().addr, err)
		case a.batch.inTransaction && h.spool.wait(ctx, tick):
			continue
		}
		if err := a.settle(ctx, drained); err != nil {
			return err
		}
		if drained {
			h.spool.wait(ctx, a.doubts.idleTime(a.asked))
		}
	}
	return nil
}

// settle sends the batch, fetches the keys in doubt if it is time, and says how far that has come.
func (a *applier) settle(ctx context.Context, drained bool) error {
	if a.history.abandoned.Load() {
		return errAbandoned
	}
	if err := a.flush(ctx); err != nil {
		return err
	}
	if a.doubts.areDue(drained && a.finishing.Load(), a.asked) {
		if err := a.mend(ctx); err != nil {
			return err
		}
	}
	if !a.doubts.any() {
		a.history.settled.Store(&position{*a.id, a.offset})
		a.answer()
	}
	a.late = a.seen.Load().old && a.history.lag() > caughtUpLag
	return a.doubts.forget(a.offset)
}

// answer has the link acknowledge, if the master has asked for that.
func (a *applier) answer() {
	if a.asked {
		a.asked = false
		select {
		case a.history.ackNow <- struct{}{}:
		default:
		}
	}
}

// take handles one command of the stream.
func (a *applier) take(ctx context.Context, args [][]byte) error {
	if args = aof.Rewrite(args); args == nil {
		return nil
	}
	name := a.upper(args[0])
	switch string(name) {
	case "PING", "PUBLISH", "SPUBLISH", "SCRIPT":
		return nil
	case "REPLCONF": // GETACK
		a.asked = true
		return nil
	case "MULTI":
		a.batch.beginTransaction()
		return nil
	case "EXEC":
		a.batch.endTransaction()
		return nil
	case "SELECT":
		db, err := a.database(ctx, args[len(args)-1])
		a.db = db
		return err
	case "DEL", "UNLINK", "HDEL":
		a.history.deleted.Store(a.offset)
	case "PFCOUNT": // a reader's
	default:
		a.history.wrote.Store(a.offset)
	}
	a.commands.Add(1)
	switch string(name) {
	case "FUNCTION":
		a.doubts.functions = true
		return nil
	case "FLUSHALL":
		return a.flushed(ctx, allDatabases)
	case "EVAL", "EVALSHA":
		return errors.New("the source sends scripts, and not their writes: " +
			"CONFIG SET lua-replicate-commands yes changes that")
	}
	switch {
	case a.db < 0: // the node was no master any more when the link was made
		return a.loadAnew("its stream names no database")
	case string(name) == "SWAPDB":
		return a.loadAnew("it has run SWAPDB")
	case string(name) == "FLUSHDB":
		return a.flushed(ctx, a.db)
	}
	return a.takeWrite(ctx, name, args)
}

// upper returns a name in upper case, until the next call.
func (a *applier) upper(name []byte) []byte {
	a.name = append(a.name[:0], name...)
	for i, c := range a.name {
		if 'a' <= c && c <= 'z' {
			a.name[i] -= 'a' - 'A'
		}
	}
	return a.name
}

// takeWrite handles a command with keys.
func (a *applier) takeWrite(ctx context.Context, name []byte, args [][]byte) error {
	spec := a.findKeys(a.db, args)
	if spec == nil {
		return a.takeForeign(ctx, string(name), args)
	}
	if other := otherDatabase(args); other != nil {
		if _, err := a.database(ctx, other); err != nil {
			return err
		}
	}
	slot := slotmap.KeySlot(a.keys[0].name)
	oneSlot := !slices.ContainsFunc(a.keys[1:], func(k keyOf) bool {
		return slotmap.KeySlot(k.name) != slot
	})
	skipped := a.doubts.skip(a.keys, a.offset)
	switch {
	case !a.has[slot]: // no client sees it there, unless the slot moves, which the probes find
	case slices.ContainsFunc(a.keys, a.leftOut.has):
		a.doubtWritten(spec, args, a.offset)
	case (!oneSlot || skipped) && len(a.keys) > 1 && a.split(name, args):
	case skipped, !oneSlot && !a.oneServer, !a.runsAlike(spec, name, args):
		a.doubtWritten(spec, args, a.offset)
	default:
		a.batch.add(a.db, slot, oneSlot, args...)
	}
	return nil
}

// findKeys sets a.keys. It returns nil unless we have the command, and it has keys.
func (a *applier) findKeys(db int, args [][]byte) *command.Spec {
	a.keys = a.keys[:0]
	spec, _ := a.table.Resolve(args)
	if spec == nil {
		return nil
	}
	var err error
	if a.positions, err = spec.AppendKeyPositions(a.positions[:0], args); err != nil ||
		len(a.positions) == 0 || slices.Max(a.positions) >= len(args) {
		return nil
	}
	for _, at := range a.positions {
		a.keys = append(a.keys, keyOf{db, args[at]})
	}
	if word := otherDatabase(args); word != nil {
		other, _ := strconv.Atoi(string(word)) // takeWrite checks it
		a.keys = append(a.keys[:1], keyOf{other, a.keys[len(a.keys)-1].name})
	}
	return spec
}

// otherDatabase returns the word with which MOVE or COPY names the database to write to, or nil.
func otherDatabase(args [][]byte) []byte {
	switch {
	case command.EqualFold(args[0], "move") && len(args) == 3:
		return args[2]
	case command.EqualFold(args[0], "copy"):
		for i := len(args) - 2; i >= 3; i-- {
			if command.EqualFold(args[i], "db") {
				return args[i+1]
			}
		}
	}
	return nil
}

// split adds a command for each key of one that treats its keys one by one, and reports whether it
// is of that kind. A master sends MSETNX only if it has set all keys.
func (a *applier) split(name []byte, args [][]byte) bool {
	verb, step := args[0], 1
	switch string(name) {
	case "DEL", "UNLINK":
	case "MSET", "MSETNX":
		verb, step = []byte("SET"), 2
	default:
		return false
	}
	for part := range slices.Chunk(args[1:], step) {
		switch key := (keyOf{a.db, part[0]}); {
		case a.doubts.skip([]keyOf{key}, a.offset):
		case size(part) > commandBytes:
			a.doubts.add(key)
		default:
			a.batch.add(a.db, slotmap.KeySlot(key.name), true, append([][]byte{verb}, part...)...)
		}
	}
	return true
}

func size(args [][]byte) (bytes int) {
	for _, arg := range args {
		bytes += len(arg)
	}
	return bytes
}

// runsAlike reports whether a command does here what it has done at the source.
func (a *applier) runsAlike(spec *command.Spec, name []byte, args [][]byte) bool {
	if !spec.Flags.Has(command.Write) || size(args) > commandBytes {
		return false // PFCOUNT stores its result there, and not here
	}
	switch string(name) {
	case "SORT", "GEORADIUS", "GEORADIUSBYMEMBER", "GEOSEARCHSTORE":
		return false // they depend on other keys, the locale, or the C library's last digit
	case "EXPIRE", "PEXPIRE", "SETEX", "PSETEX", "GETEX", "RESTORE":
		return !a.late
	case "SET":
		return !a.late || !slices.ContainsFunc(args[3:], func(word []byte) bool {
			return bytes.EqualFold(word, []byte("EX")) || bytes.EqualFold(word, []byte("PX"))
		})
	}
	return true
}

// takeForeign handles a command that we lack. The source knows its keys.
func (a *applier) takeForeign(ctx context.Context, name string, args [][]byte) error {
	keys, err := a.foreignKeys(ctx, name, args)
	for ; errors.Is(err, errNoAnswer); keys, err = a.foreignKeys(ctx, name, args) {
		if a.history.spool.hasEnded() || !pause(ctx, tick) {
			return errAbandoned
		}
	}
	switch {
	case err != nil:
		return err
	case len(keys) > 0:
	case name == "CLUSTER" && len(args) > 1 && command.EqualFold(args[1], "flushslot"):
		return a.loadAnew("it has run CLUSTER FLUSHSLOT")
	case name == "CLUSTER", name == "TRIMSLOTS":
		return errSlotsMove
	case !strings.Contains(name, "."):
		return a.loadAnew("it has run " + name)
	case !a.skipUnsupported:
		return fmt.Errorf("the source has run %s of a module: --skip-unsupported leaves that out", name)
	}
	for _, name := range keys {
		k := keyOf{a.db, name}
		if a.has[slotmap.KeySlot(name)] && !a.leftOut.has(k) && !a.doubts.skip([]keyOf{k}, a.offset) {
			a.doubts.add(k)
		}
	}
	return nil
}

// foreignKeys asks the source for the keys of a command.
func (a *applier) foreignKeys(ctx context.Context, name string, args [][]byte) ([][]byte, error) {
	oneKey, known := a.oneKey[name]
	if oneKey && len(args) > 1 {
		return args[1:2], nil
	}
	request := client.AppendCommand(nil, append([][]byte{[]byte("COMMAND"), []byte("GETKEYS")},
		args...)...)
	if !known {
		request = client.AppendCommand(nil, "COMMAND", "INFO", name)
	}
	c, err := a.send(ctx, request)
	if err != nil {
		return nil, errNoAnswer
	}
	reply := c.Receive()
	switch words := reply.Value.Array(); {
	case isFinal(reply.Err):
		return nil, fmt.Errorf("the source: COMMAND: %w", reply.Err)
	case reply.Err != nil && !strings.HasPrefix(reply.Err.Error(), "ERR"): // ERR: it has no keys
		a.source.close()
		return nil, errNoAnswer
	case !known:
		if a.oneKey[name] = false; len(words) == 1 && len(words[0].Array()) >= 6 {
			info := words[0].Array() // name, arity, flags, first key, last key, step
			if real := info[0].String(); real == "move" || real == "copy" {
				delete(a.oneKey, name)
				return nil, nil // it is renamed, and its keys do not tell the other database
			}
			a.oneKey[name] = info[3].Integer() == 1 && info[4].Integer() == 1 &&
				!strings.Contains(info[2].String(), "movablekeys")
		}
		return a.foreignKeys(ctx, name, args)
	default:
		keys := make([][]byte, len(words))
		for i, word := range words {
			keys[i] = word.Bytes()
		}
		return keys, nil
	}
}

// database reads the number of a database, and makes sure that the target has it.
func (a *applier) database(ctx context.Context, word []byte) (int, error) {
	db, err := strconv.Atoi(string(word))
	if err != nil || db < 0 {
		return 0, fmt.Errorf("the source's stream names the database %.20q", word)
	}
	return db, a.needDatabase(ctx, db)
}

func (a *applier) needDatabase(ctx context.Context, db int) error {
	if db <= a.databases {
		return nil
	}
	a.databases = db
	return a.target.HasDatabase(ctx, db)
}

// flushed removes the shard's keys from a database, or from all.
func (a *applier) flushed(ctx context.Context, db int) error {
	if err := a.flush(ctx); err != nil {
		return err
	}
	a.doubts.reopen(a.offset)
	a.leftOut.flush(db)
	return a.clear(ctx, db)
}

func (a *applier) loadAnew(why string) error {
	a.say("Loading %s anew: %s", a.seen.Load().addr, why)
	a.history.abandoned.Store(true)
	return errAbandoned
}
