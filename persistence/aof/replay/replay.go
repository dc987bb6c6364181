// Package replay computes the keys and functions that redis-server would load from its files. A new
// node gets them in memory (Load), and an import as one RDB file (WriteRDB, in parts.go).
//
// The files are turned into one sequence of commands, each with its database (scan.go). A key of a
// snapshot becomes SET or RESTORE. What concerns no key ends there: SELECT, MULTI, functions and
// the cache of scripts. The other commands run on a keyspace, with the handlers that serve clients
// (state.go). No key expires meanwhile, since a later command may renew it.
//
// Invariants:
//   - The files are only read.
//   - A command is never left out in silence. It has run, or has failed as it does in redis-server,
//     or is listed in Result.Lacking.
//   - A key is whole, or is left out (lacking.go).
package replay

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Options say how to read.
type Options struct {
	// RefuseTruncated is aof-load-truncated no: the last file must not end inside a command or a
	// transaction.
	RefuseTruncated bool
	// Salvage takes damage for the end of the data.
	Salvage bool
	// Names, if set, has the renamed commands. Redis logs a command by the name that its client
	// used, but what it adds itself by the real one.
	Names *command.Table
	// Progress, if set, is told how many bytes of how many are read, in each pass over the files.
	Progress func(done, total int64)

	partBytes int64 // for tests; 0: defaultPartBytes
}

// Result is what the files hold besides keys.
type Result struct {
	Libraries []slotmap.Library // by name
	Notes     []string          // for the operator: what was left out, as redis-server would
	// Lacking counts the keys and commands that were left out because Redoubt does not have them.
	Lacking map[string]int64
	// LeftOut counts the keys that are missing for that reason, and LeftOutNames has the first few.
	LeftOut      int64
	LeftOutNames []string
}

// DamageError is returned when a file is cut short, or has bytes that make no sense.
type DamageError struct {
	File string
	Err  error // has the offset
}

func (e *DamageError) Error() string { return fmt.Sprintf("%s: %v", e.File, e.Err) }

// Unwrap returns what is wrong.
func (e *DamageError) Unwrap() error { return e.Err }

// maxLackingKinds bounds Result.Lacking, whose names come from the files.
const maxLackingKinds = 50

func (r *Result) lacks(what string) {
	if r.Lacking == nil {
		r.Lacking = map[string]int64{}
	}
	if len(r.Lacking) >= maxLackingKinds && r.Lacking[what] == 0 {
		what = "others"
	}
	r.Lacking[what]++
}

// LackingText lists Lacking in one line.
func (r *Result) LackingText() string {
	var kinds []string
	for _, what := range slices.Sorted(maps.Keys(r.Lacking)) {
		kinds = append(kinds, fmt.Sprintf("%s: %d", what, r.Lacking[what]))
	}
	if r.LeftOut == 0 {
		return strings.Join(kinds, ", ")
	}
	return fmt.Sprintf("%s; keys that depend on these: %d, such as %.100q",
		strings.Join(kinds, ", "), r.LeftOut, r.LeftOutNames)
}

// replay is one call of Load or WriteRDB.
type replay struct {
	Options
	Result
	ctx    context.Context
	data   *aof.Data
	files  []*io.SectionReader // as they were at first: a running server may append to them
	opened []*os.File
	engine *lua.Engine
	table  *command.Table
	now    int64  // ms since 1970
	mark   []byte // stands for a value that is unknown

	failed       int64  // commands that have failed as they do in redis-server
	firstFailure string // one of them
}

func newReplay(ctx context.Context, d *aof.Data, o Options) (r *replay, err error) {
	r = &replay{Options: o, ctx: ctx, data: d, now: time.Now().UnixMilli(), mark: []byte(rand.Text())}
	r.engine = lua.NewEngine(nil, nil)
	if r.table, err = command.NewTable(command.Specs(), lua.Specs(r.engine)); err != nil {
		return nil, err
	}
	for _, path := range d.Files {
		if err := r.open(path); err != nil {
			r.close()
			return nil, err
		}
	}
	return r, nil
}

func (r *replay) open(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is no regular file", path)
	}
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	r.opened = append(r.opened, file)
	if info, err = file.Stat(); err == nil {
		r.files = append(r.files, io.NewSectionReader(file, 0, info.Size()))
	}
	return err
}

func (r *replay) close() {
	for _, file := range r.opened {
		file.Close()
	}
}

// Load returns the keys of some data, without those that have expired.
func Load(ctx context.Context, d *aof.Data, o Options) (*keyspace.Keyspace, *Result, error) {
	r, err := newReplay(ctx, d, o)
	if err != nil {
		return nil, nil, err
	}
	defer r.close()
	s := r.newState()
	if err := r.scan(s); err != nil {
		return nil, nil, err
	}
	keys := s.finish()
	dropExpired(keys, r.now)
	return keys, r.result(), nil
}

// dropExpired deletes the keys and fields that have expired before now.
func dropExpired(keys *keyspace.Keyspace, now int64) {
	for d, key, due := keys.Due(now); due; d, key, due = keys.Due(now) {
		_, expire, _ := d.Lookup(key)
		if expire == 0 || expire >= now {
			hash := d.Edit(key).(*keyspace.Hash)
			hash.DeleteExpired(now, &keyspace.ExpiryBudget{Deletions: hash.Len(), NameBytes: 1 << 30})
			if hash.Len() > 0 {
				d.Touch(key)
				continue
			}
		}
		d.Delete(key)
	}
}

func (r *replay) result() *Result {
	if r.failed > 0 {
		r.Notes = append(r.Notes, fmt.Sprintf("commands that fail, and that redis-server passes "+
			"over too: %d, such as %s", r.failed, r.firstFailure))
	}
	return &r.Result
}
