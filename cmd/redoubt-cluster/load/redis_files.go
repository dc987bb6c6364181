package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/aof/replay"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// Whatever a redis-server has left comes down to RDB files. An append-only file is replayed into
// one (package replay), which is then checked and loaded like any other.
//
// A server with appendonly yes loads its append-only file, and one with appendonly no its RDB file.
// A directory that has both does not tell which it was, but only appendonly yes keeps writing the
// former. So that is taken, unless the RDB file is newer and has other keys.

// source is the data of one server.
type source struct {
	*aof.Data
	dump string // an RDB file that stands beside an append-only file; "": none
}

// findSource returns the data at a path: a file, a manifest, or a directory with those.
func findSource(path string, isDirectory bool) (s source, err error) {
	if !isDirectory {
		if manifest := aof.ManifestOf(path); manifest != "" {
			return s, fmt.Errorf("%s is only a part of an append-only file: name %s", path, manifest)
		}
		s.Data, err = aof.Open(path)
		return s, err
	}
	dump, appendOnly, err := aof.InDirectory(path)
	switch {
	case err != nil:
	case appendOnly != "":
		s.Data, err = aof.Open(appendOnly)
		s.dump = dump
	case dump != "":
		s.Data, err = aof.Open(dump)
	default:
		err = fmt.Errorf("%s has no data directory of a Redoubt node, such as nodes.data, no store "+
			"that was set aside, and no file of a redis-server (*.rdb, *.aof, *.manifest)", path)
	}
	return s, err
}

// importRedis imports the data of servers. paths are those that the user has named.
func (j *job) importRedis(ctx context.Context, paths []string, sources []source) error {
	scratch := &scratchDir{}
	defer scratch.remove()
	var functions []string
	for i, s := range sources {
		if s.Path != paths[i] || aof.IsManifest(s.Path) {
			fmt.Printf("%s: taking %s\n", paths[i], strings.Join(s.Files, ", "))
		}
		path, codes, err := j.asRDB(ctx, s, scratch)
		if err != nil {
			return fmt.Errorf("nothing was loaded: %w", adviseScratch(err))
		}
		file, err := j.open(path, s.Path, j.only)
		if err != nil {
			return err
		}
		defer file.Close()
		functions = union(functions, codes)
	}
	return j.importAll(ctx, functions, len(sources) > 1)
}

// union adds to all those of more that it lacks.
func union(all, more []string) []string {
	for _, s := range more {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}

// scratchDir is a temporary directory that is made when it is needed.
type scratchDir struct {
	path  string
	files int
}

// next returns the path for one more file.
func (d *scratchDir) next() (_ string, err error) {
	if d.path == "" {
		d.path, err = os.MkdirTemp("", "redoubt-import-")
	}
	d.files++
	return filepath.Join(d.path, fmt.Sprint(d.files, ".rdb")), err
}

func (d *scratchDir) remove() { _ = os.RemoveAll(d.path) }

// asRDB returns an RDB file with the keys of a source, and the libraries that are not in that file.
func (j *job) asRDB(
	ctx context.Context, s source, scratch *scratchDir,
) (path string, functions []string, err error) {
	defer j.progress.End()
	if !aof.IsManifest(s.Path) && s.dump == "" && !j.hasCommands(ctx, s.Path) {
		return s.Path, nil, ctx.Err()
	}
	if path, err = scratch.next(); err != nil {
		return "", nil, err
	}
	result, err := replay.WriteRDB(ctx, s.Data, path, replay.Options{Salvage: j.salvage,
		Progress: func(done, total int64) { j.progress.Set("Replaying commands", done, total) }})
	j.progress.End()
	if errors.As(err, new(*replay.DamageError)) {
		return "", nil, fmt.Errorf("%w. --salvage loads what stands before that", err)
	} else if err != nil {
		return "", nil, err
	}
	for _, note := range result.Notes {
		fmt.Println("Note:", note)
	}
	if err := j.acceptLacking(s.Path, result); err != nil {
		return "", nil, err
	}
	for _, library := range result.Libraries {
		functions = append(functions, string(library.Code))
	}
	return path, functions, j.checkDump(ctx, s, path)
}

// read reads the RDB file at the head of a file, and returns what follows.
func (j *job) read(ctx context.Context, path string, h rdb.RawHandler, limit int) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	defer context.AfterFunc(ctx, func() { file.Close() })()
	r := rdb.NewHeadReader(file)
	r.Skip = func(rdb.Lacking) error { return nil } // the replay or the first pass tells of them
	if err := r.ReadRaw(h, limit); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return io.ReadAll(io.LimitReader(r.Rest(), 1))
}

// hasCommands reports whether a file is an append-only file. If a snapshot stands in front, only
// its end tells. What is wrong with the file is left to the first pass.
func (j *job) hasCommands(ctx context.Context, path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer file.Close()
	if info, err := file.Stat(); err == nil && info.Size() == 0 {
		return strings.HasSuffix(path, ".aof")
	}
	if aof.BeginsWithCommand(file) {
		return true
	}
	rest, err := j.read(ctx, path, passOver{}, 0)
	return err == nil && aof.BeginsWithCommand(bytes.NewReader(rest))
}

type passOver struct{}

func (passOver) Function([]byte) error { return nil }
func (passOver) Value(rdb.Value) error { return nil }

// checkDump fails if the RDB file beside an append-only file may be the one that its server used.
// replayed has the keys of the append-only file.
func (j *job) checkDump(ctx context.Context, s source, replayed string) error {
	if s.dump == "" {
		return nil
	}
	if changed(s.dump).After(changed(s.Files...)) {
		seed, now := maphash.MakeSeed(), time.Now().UnixMilli()
		sums := [...]keySum{{seed: seed, now: now}, {seed: seed, now: now}}
		_, err := j.read(ctx, s.dump, &sums[0], summedBytes)
		if err == nil {
			_, err = j.read(ctx, replayed, &sums[1], summedBytes)
		}
		if err != nil || sums[0].sum != sums[1].sum {
			return errors.Join(fmt.Errorf("%s is newer than %s, and does not have the same keys: "+
				"name the first if its server had appendonly no, or else the second", s.dump, s.Path), err)
		}
	}
	fmt.Printf("Note: %s is passed over, as with appendonly yes\n", s.dump)
	return nil
}

// changed returns when the last of some files was written.
func changed(paths ...string) (last time.Time) {
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(last) {
			last = info.ModTime()
		}
	}
	return last
}

// summedBytes is the size of the values whose elements a keySum looks at: encoded, they may take a
// multiple of it.
const summedBytes = 64 << 20

// keySum is a checksum of the keys that have not expired, in any order and encoding. It leaves out
// what may differ between a server and its append-only file: how the entries of a stream are
// packed, the times of its consumers, and the cached count of a HyperLogLog.
type keySum struct {
	passOver
	seed maphash.Seed
	now  int64
	sum  uint64

	key  uint64 // the hash of the present key's name and database
	kind rdb.Kind
	n    uint64 // its elements so far
}

func (k *keySum) Value(v rdb.Value) error {
	if v.LastMs <= k.now {
		return nil
	}
	k.key, k.kind, k.n = maphash.Bytes(k.seed, v.Name)+uint64(v.DB), v.Kind, 0
	k.sum += maphash.Comparable(k.seed, [...]uint64{k.key, uint64(v.Kind), uint64(v.ExpireMs)})
	if v.Payload == nil || v.Expanded > summedBytes/4 || v.Elements > summedBytes/64 {
		return nil
	}
	return rdb.Restore(v.Payload, k)
}

func (k *keySum) Element(e rdb.Element) error {
	switch {
	case k.kind == rdb.Stream:
		_ = rdb.StreamEntries(e, func(entry rdb.StreamEntry) error { // other parts have no entries
			k.sum += maphash.Comparable(k.seed, [...]uint64{k.key, entry.Ms, entry.Seq})
			return nil
		})
		return nil
	case e.Expire != 0 && e.Expire <= k.now,
		k.kind == rdb.String && bytes.HasPrefix(e.A, []byte("HYLL")):
		return nil
	case k.kind == rdb.List:
		k.n++
	}
	k.sum += maphash.Comparable(k.seed, [...]uint64{k.key, k.n, maphash.Bytes(k.seed, e.A),
		maphash.Bytes(k.seed, e.B), math.Float64bits(e.Score)})
	return nil
}

func (*keySum) Aux(_, _ []byte) error            { return nil }
func (*keySum) ResizeDB(_ int, _, _ int64) error { return nil }
func (*keySum) BeginKey(rdb.Key) error           { return nil }
func (*keySum) EndKey() error                    { return nil }

// acceptLacking fails if a replay has left something out, unless the user allows that.
func (j *job) acceptLacking(name string, r *replay.Result) error {
	switch {
	case len(r.Lacking) == 0:
		return nil
	case !j.skipUnsupported:
		return fmt.Errorf("%s has what Redoubt lacks (%s): --skip-unsupported loads the rest",
			name, r.LackingText())
	}
	fmt.Printf("Note: %s: left out (%s)\n", name, r.LackingText())
	return nil
}
