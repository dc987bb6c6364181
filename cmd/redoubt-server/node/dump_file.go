package node

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Backup jobs copy dir/dbfilename, so a single server writes that file, the dump, whenever Redis
// would (saves.go). It never reads it again: its keys are in its log and snapshots.
//
// A record in the data directory says which files in dir the node has written or loaded. Any other
// file there may have keys that exist nowhere else, or that the operator expects to be loaded. So
// it is never replaced: it stops a start (redis_data.go), and fails a save. An older dump that was
// put back is such a file too.
//
// A dump is written in four steps. After a crash at any of them, dbfilename is a whole file that
// the record lists.
//
//  1. Write and sync a temporary file.
//  2. Add it to the record.
//  3. Rename it to dbfilename.
//  4. Take the replaced file off the record.
//
// In cluster mode no dump is written. A file of that name could only be stale, so the node renames
// its own at the start, and refuses SAVE and BGSAVE beside any other.

const (
	dumpRecordFile = "dump.json"
	// dumpMode lets a backup job in the server's group read the dump, unless the umask forbids it.
	dumpMode = 0o640
	// fingerprintBytes is how much of each end of a file tells it from others. An RDB file ends with
	// the checksum of all its bytes.
	fingerprintBytes = 4 << 10
)

// dumpRecord is the content of dumpRecordFile. Its maps go by names in dir, and are never changed
// in place.
type dumpRecord struct {
	Written map[string][]string `json:"written,omitempty"` // fingerprints of dumps
	Loaded  map[string]string   `json:"loaded,omitempty"`  // of Redis' files, until they are renamed
	Last    time.Time           `json:"last,omitzero"`     // when the newest dump was written
}

// readDumpRecord returns a node's record, and whether it has one.
func readDumpRecord(s persistence.Storage) (r dumpRecord, found bool, err error) {
	b, err := s.ReadFile(dumpRecordFile)
	if errors.Is(err, fs.ErrNotExist) {
		return r, false, nil
	}
	if err == nil {
		err = json.Unmarshal(b, &r)
	}
	if err != nil {
		err = fmt.Errorf("%s in the data directory cannot be read: %w. It holds no keys: delete it, "+
			"and move dbfilename out of dir, since the server then cannot tell it from a foreign one",
			dumpRecordFile, err)
	}
	return r, true, err
}

// filesOf returns the files that a manifest lists, or else the path itself.
func filesOf(path string) []string {
	if data, err := aof.Open(path); err == nil {
		return data.Files
	}
	return []string{path}
}

// fingerprint tells a file, or a manifest with its files, from others, also after it was copied.
func fingerprint(path string) (string, error) {
	sum := sha256.New()
	for _, path := range filesOf(path) {
		info, err := os.Stat(path)
		if err != nil {
			return "", err
		}
		if fmt.Fprintln(sum, info.Size()); !info.Mode().IsRegular() {
			continue
		}
		f, err := os.Open(path)
		if err != nil {
			return "", err
		}
		_, err = io.Copy(sum, io.MultiReader(io.NewSectionReader(f, 0, fingerprintBytes),
			io.NewSectionReader(f, max(0, info.Size()-fingerprintBytes), fingerprintBytes)))
		if f.Close(); err != nil {
			return "", err
		}
	}
	return fmt.Sprintf("%x", sum.Sum(nil)), nil
}

// dumpName returns the name of the dump in dir; "" if the node has no dir or no dbfilename.
func dumpName(d Deps, cfg *config.Config) string {
	if d.RedisDir == "" {
		return ""
	}
	name, _ := cfg.Value("dbfilename")
	return name
}

// dumpFile writes a single server's dumps.
type dumpFile struct {
	*process.Process
	libraries func() []slotmap.Library

	writing sync.Mutex // held while a dump is written
	record  dumpRecord // guarded by writing
	last    atomic.Pointer[dumpState]
}

// dumpState is what the newest dump has at least.
type dumpState struct {
	edits, flushes uint64 // see fsm.Machine
	libraries      []slotmap.Library
	unknown        bool // an earlier process has written it
}

// store replaces the record.
func (d *dumpFile) store(r dumpRecord) error {
	b, err := json.Marshal(r)
	if err == nil {
		err = d.Deps.Storage.WriteFile(dumpRecordFile, b)
	}
	if err == nil {
		d.record = r
	}
	return err
}

// lacks returns about how many changes the newest dump lacks: 0 only if it lacks none. flushed
// reports whether FLUSHALL is among them. A dump of an earlier process may lack anything.
func (d *dumpFile) lacks(m *fsm.Machine) (changes uint64, flushed bool) {
	last := d.last.Load()
	changes = max(m.Edits(), last.edits) - last.edits
	sameCode := func(a, b slotmap.Library) bool { return a.Code == b.Code }
	if last.unknown || !slices.EqualFunc(d.libraries(), last.libraries, sameCode) {
		changes++
	}
	return changes, m.Flushes() != last.flushes
}

// write replaces the dump by one with the machine's keys and the functions. It stops when ctx ends.
func (d *dumpFile) write(ctx context.Context, m *fsm.Machine) error {
	d.writing.Lock()
	defer d.writing.Unlock()
	name := dumpName(d.Deps, d.Config.Load())
	path, temp := filepath.Join(d.Deps.RedisDir, name), tempDump(d.Deps.RedisDir, name)
	state := &dumpState{edits: m.Edits(), flushes: m.Flushes(), libraries: d.libraries()}
	var codes []string
	for _, l := range state.libraries {
		codes = append(codes, string(l.Code))
	}
	err := persistence.WriteLongFile(temp, dumpMode, func(w io.Writer) error {
		adder := rdb.NewFunctionAdder(untilDone{ctx, w}, codes)
		if err := m.Freeze().WriteAndRelease(adder); err != nil {
			return err
		}
		return adder.Close()
	})
	if err == nil {
		err = d.publish(temp, path)
	}
	if err != nil {
		os.Remove(temp)
		return fmt.Errorf("%s could not be written: %w", name, err)
	}
	d.last.Store(state)
	return nil
}

// tempDump returns where a dump is written. As with Redis, the import passes over such a name.
func tempDump(dir, name string) string { return filepath.Join(dir, "temp-redoubt-"+name) }

// check returns why no dump could take the place of dbfilename, before the work of a save is done.
func (d *dumpFile) check() error {
	d.writing.Lock()
	defer d.writing.Unlock()
	name := dumpName(d.Deps, d.Config.Load())
	if _, err := d.replaceable(filepath.Join(d.Deps.RedisDir, name)); err != nil {
		return fmt.Errorf("%s could not be written: %w", name, err)
	}
	return nil
}

// replaceable returns the fingerprint of the dump at path, "" if there is no file, and an error for
// any other file.
func (d *dumpFile) replaceable(path string) (string, error) {
	d.renameLoaded()
	name := filepath.Base(path)
	old, err := fingerprint(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", err
	case old == d.record.Loaded[name]:
		return "", errors.New("the file of redis-server is still there: move it away")
	case !slices.Contains(d.record.Written[name], old):
		return "", errUnknownFile(path)
	}
	return old, nil
}

// publish takes the steps 2 to 4.
func (d *dumpFile) publish(temp, path string) error {
	name := filepath.Base(path)
	old, err := d.replaceable(path)
	if err != nil {
		return err
	}
	fresh, err := fingerprint(temp)
	if err != nil {
		return err
	}
	list := func(last time.Time, fingerprints ...string) error {
		r := dumpRecord{map[string][]string{name: fingerprints}, d.record.Loaded, last}
		for other, listed := range d.record.Written { // dbfilename may return to an earlier name
			if other != name && exists(filepath.Join(d.Deps.RedisDir, other)) {
				r.Written[other] = listed
			}
		}
		return d.store(r)
	}
	if err := list(d.record.Last, old, fresh); err != nil {
		return err
	}
	if err := persistence.Rename(temp, path); err != nil {
		return err
	}
	return list(time.Now(), fresh)
}

// renameLoaded renames the files of redis-server that the record lists, and takes them off it. One
// that cannot be renamed, such as a mount point, stays listed.
func (d *dumpFile) renameLoaded() {
	r := d.record
	r.Loaded = maps.Clone(r.Loaded)
	maps.DeleteFunc(r.Loaded, func(name, listed string) bool {
		path := filepath.Join(d.Deps.RedisDir, name)
		if now, err := fingerprint(path); now != listed {
			return err == nil || errors.Is(err, fs.ErrNotExist)
		}
		// Other servers may keep their files in the same directory. Then only the manifest goes.
		dir := filepath.Dir(path)
		if aof.IsOnlyManifest(path) && dir != filepath.Clean(d.Deps.RedisDir) {
			path = dir
		}
		return d.renameAsOld(path, "a file of redis-server is not used again")
	})
	if len(r.Loaded) < len(d.record.Loaded) {
		_ = d.store(r) // or at the next save
	}
}

// renameAsOld reports whether it has renamed a file, and logs either outcome.
func (d *dumpFile) renameAsOld(path, why string) bool {
	to, err := persistence.RenameAsOld(path)
	if err != nil {
		d.Log.Warn(why+", but cannot be renamed: move it away", "file", path, "error", err)
	} else {
		d.Log.Warn(why+", and was renamed", "file", path, "to", to)
	}
	return err == nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// untilDone is a writer that fails once a context has ended.
type untilDone struct {
	ctx context.Context
	w   io.Writer
}

func (u untilDone) Write(b []byte) (int, error) {
	if err := u.ctx.Err(); err != nil {
		return 0, err
	}
	return u.w.Write(b)
}
