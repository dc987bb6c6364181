package persistence

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"
	"github.com/redoubtdb/redoubt/persistence/boltlog"
	"github.com/redoubtdb/redoubt/persistence/internal/disk"
	"github.com/redoubtdb/redoubt/persistence/internal/raftstore"
	"github.com/redoubtdb/redoubt/persistence/wal"
)

// A group's directory:
//
//	group.json        version and engine, written once
//	stable.json       what Raft must not forget: term and vote
//	wal/              the log, engine wal: segments and their list
//	log.db            the log, engine boltdb
//	marks             numbers that outlive the process, see marks.go
//	closed.json       where the log ended at a clean stop, see clean_stop.go
//	last_sync         how far wal/ was synced, for a start after a crash, see wal/last_sync.go
//	unsynced          exists while the log is not synced at each append, see lazy.go
//	torn              exists while the log may lack acknowledged entries, see wal/log_end.go
//	snapshots/ID/     one directory a snapshot, see snapshots.go
//
// The directory is created under a temporary name and renamed when it is complete. Only
// closed.json, last_sync, unsynced and torn are made later. If any other file is missing that is
// damage, and never the result of a crash.
const (
	groupFileName = "group.json"
	stableName    = "stable.json"
	walName       = "wal"
	boltLogName   = "log.db"
	snapshotsName = "snapshots"
)

// groupInfo is group.json.
type groupInfo struct {
	Version uint64 `json:"version"`
	Engine  string `json:"engine"`
	Salt    uint64 `json:"salt,omitempty"` // see wal/log_end.go; 0 in groups that older builds made
}

// groupVersion rises with any change of a group's files that a release before could not read. It is
// checked first, so that such files are not taken for damaged ones.
const groupVersion = 1

// groupFiles are the open files of a group.
type groupFiles struct {
	path      string
	log       raft.LogStore
	stable    raft.StableStore
	snapshots *snapshotDir
	marks     *Marks
	guard     *raftstore.Guard
	spaceWait *disk.SpaceWait
	disposer  *disk.Disposer
	tail      wal.Tail    // of the engine wal
	closers   []io.Closer // in the order of opening
	torn      bool        // see GroupStore.Torn
	markEnd   bool        // the group opened without damage, so close may write closed.json
	closing   sync.Once   // for Dir.closeGroup
}

// createGroup makes the directory of a new group.
func createGroup(path, engine string) error {
	fresh := filepath.Join(filepath.Dir(path), disk.NewPrefix+filepath.Base(path))
	if err := os.RemoveAll(fresh); err != nil {
		return err
	}
	if err := fillGroup(fresh, engine); err != nil {
		return errors.Join(err, os.RemoveAll(fresh))
	}
	if err := os.Rename(fresh, path); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(path))
}

func fillGroup(path, engine string) error {
	if err := os.Mkdir(path, disk.DirMode); err != nil {
		return err
	}
	if err := createMarks(path); err != nil {
		return err
	}
	info, err := json.Marshal(groupInfo{groupVersion, engine, newSalt()})
	if err != nil {
		return err
	}
	if err := disk.WriteSynced(filepath.Join(path, groupFileName), info, disk.FileMode); err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(path, snapshotsName), disk.DirMode); err != nil {
		return err
	}
	if err := createStable(filepath.Join(path, stableName)); err != nil {
		return err
	}
	if engine == EngineBolt {
		err = boltlog.Create(filepath.Join(path, boltLogName))
	} else {
		err = wal.Create(filepath.Join(path, walName))
	}
	return errors.Join(err, disk.SyncDir(path))
}

// openGroup opens an existing group.
func openGroup(path string, o GroupOptions, log *slog.Logger) (*groupFiles, error) {
	g := &groupFiles{path: path}
	if err := g.openFiles(o, log); err != nil {
		return nil, errors.Join(g.damage(err), g.close())
	}
	return g, nil
}

func (g *groupFiles) openFiles(o GroupOptions, log *slog.Logger) error {
	info, err := g.info(o.Engine, log)
	if err != nil {
		return err
	}
	if err := g.syncNames(info.Engine); err != nil {
		return err
	}
	g.guard = &raftstore.Guard{OnFailure: o.OnFailure}
	g.spaceWait, g.disposer = disk.NewSpaceWait(g.path, o.waiting, log), disk.NewDisposer(log)
	g.closers = append(g.closers, g.disposer)
	marks, err := openMarks(g.path, g.spaceWait)
	if err != nil {
		return err
	}
	g.marks = marks.marks
	g.closers = append(g.closers, marks)
	stable, err := openStable(filepath.Join(g.path, stableName), g.spaceWait)
	if err != nil {
		return err
	}
	g.closers = append(g.closers, stable)
	entries, err := g.openLog(info, o, log)
	if err != nil {
		return err
	}
	g.snapshots, err = openSnapshots(filepath.Join(g.path, snapshotsName), o, g.disposer, log)
	if err != nil {
		return err
	}
	g.closers = append(g.closers, g.snapshots)
	guarded := &raftstore.GuardedLog{LogStore: entries, Guard: g.guard}
	if g.tail.Lazy {
		guarded.SyncLog, guarded.SyncEntry, g.snapshots.syncLog = g.syncLog, o.SyncEntry, g.syncLog
		if o.SyncEvery > 0 {
			g.closers = append(g.closers, startPeriodicSync(o.SyncEvery, g.syncLog))
		}
	}
	g.log, g.stable = guarded, &raftstore.GuardedStable{StableStore: stable, Guard: g.guard}
	// Without the guard: it would report a full disk to OnFailure, though the caller can try again.
	err = raftstore.Reconcile(entries, g.snapshots, g.snapshots.damaged())
	if errors.Is(err, raftstore.ErrMissing) {
		return disk.Damaged(g.path, err)
	}
	g.markEnd = err == nil
	g.spaceWait.Armed.Store(true)
	return err
}

// syncLog makes the entries that were stored with NoSync durable.
func (g *groupFiles) syncLog() error { return g.guard.Write("sync log", g.tail.Sync) }

// syncNames syncs the group's directories. The previous process may have been killed between a
// rename and the directory sync after it. This process would then rely on a vote, a list of
// segments or a snapshot that a power failure could still undo.
func (g *groupFiles) syncNames(engine string) error {
	err := errors.Join(disk.SyncDir(g.path), disk.SyncDir(filepath.Join(g.path, snapshotsName)))
	if engine == EngineWAL {
		err = errors.Join(err, disk.SyncDir(filepath.Join(g.path, walName)))
	}
	return err
}

// newSalt returns an unpredictable salt.
func newSalt() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // never fails
	return binary.LittleEndian.Uint64(b[:])
}

// info reads group.json, and warns if the group's engine is not the configured one.
func (g *groupFiles) info(wanted string, log *slog.Logger) (info groupInfo, err error) {
	path := filepath.Join(g.path, groupFileName)
	b, err := os.ReadFile(path)
	if err != nil {
		return info, err
	}
	if err := json.Unmarshal(b, &info); err != nil {
		return info, disk.Damaged(path, err)
	}
	if err := checkVersion(info.Version, groupVersion); err != nil {
		return info, disk.Damaged(path, err)
	}
	if info.Engine != EngineWAL && info.Engine != EngineBolt {
		return info, disk.Damaged(path, fmt.Errorf("engine %q", info.Engine))
	}
	_, err = os.Stat(filepath.Join(g.path, marksName))
	if info.Salt == 0 && errors.Is(err, fs.ErrNotExist) { // format 2 added both
		return info, ErrOldFormat
	}
	if info.Engine != wanted {
		log.Warn("group keeps the log engine it was made with", "group", filepath.Base(g.path),
			"engine", info.Engine, "configured", wanted)
	}
	return info, nil
}

// openLog opens the log and compares its end with what a clean stop noted.
func (g *groupFiles) openLog(
	info groupInfo, o GroupOptions, log *slog.Logger,
) (raftstore.Engine, error) {
	end, err := readEnd(g.path)
	if err != nil {
		return nil, err
	}
	if err := forgetSum(g.path, end); err != nil {
		return nil, err
	}
	unsynced, err := disk.HasFlag(g.path, unsyncedName)
	if err != nil {
		return nil, err
	}
	if o.NoSync && info.Engine == EngineBolt {
		log.Warn("appendfsync has no effect on a log of the engine boltdb: every write is synced")
		o.NoSync = false
	}
	g.tail.Lazy = o.NoSync
	entries, err := g.openEngine(info, wal.Options{
		Size: o.SegmentBytes, Salt: info.Salt, SpaceWait: g.spaceWait, Tail: &g.tail,
		Unsynced: unsynced, Clean: end != nil, Disposer: g.disposer, Log: log,
	})
	if err != nil {
		return nil, err
	}
	g.closers = append(g.closers, entries)
	if g.torn, err = disk.HasFlag(g.path, raftstore.TornName); err != nil {
		return nil, err
	}
	// Not before the log is found intact.
	if err := disk.SetFlag(g.path, unsyncedName, o.NoSync); err != nil {
		return nil, err
	}
	last, err := entries.LastIndex()
	if err != nil {
		return nil, err
	}
	return entries, checkEnd(g.path, end, last)
}

func (g *groupFiles) openEngine(info groupInfo, o wal.Options) (raftstore.Engine, error) {
	if info.Engine == EngineBolt {
		path := filepath.Join(g.path, boltLogName)
		if !o.Clean {
			if err := disk.SettleFile(path); err != nil {
				return nil, err
			}
		}
		if err := boltlog.NoteBadMeta(path, o.Log); err != nil {
			return nil, err
		}
		return boltlog.Open(path, g.spaceWait, o.Log)
	}
	space, err := disk.SpaceOf(g.path)
	if err != nil {
		return nil, err
	}
	o.Size = cmp.Or(o.Size, space.SegmentSize())
	switch o.LastSync, err = wal.OpenLastSync(g.path); {
	case IsDiskFull(err): // the log must open all the same, so that it can be truncated
		o.Log.Warn("damage to this log's end would not be noticed after the next crash", "error", err)
	case err != nil:
		return nil, err
	default:
		g.closers = append(g.closers, o.LastSync)
	}
	return wal.Open(filepath.Join(g.path, walName), o)
}

// close closes everything, last opened first, and marks the log's end.
func (g *groupFiles) close() error {
	var last uint64
	var err error
	if g.guard != nil {
		g.guard.Close(g.spaceWait) // first: a write may still move the log's end
	}
	if g.markEnd {
		last, err = g.log.LastIndex()
	}
	for _, c := range slices.Backward(g.closers) {
		err = errors.Join(err, c.Close())
	}
	g.closers = nil
	if err == nil && g.markEnd && g.guard.Failed() == nil {
		err = errors.Join(disk.SetFlag(g.path, unsyncedName, false), markEnd(g.path, last))
	}
	return err
}

// damage turns an error about a damaged or missing file into a CorruptError. Other errors (no
// permission, too many open files, an I/O error, a newer format) are returned unchanged: a
// CorruptError advises removing all data, which would not fix them.
func (g *groupFiles) damage(err error) error {
	if errors.Is(err, ErrNewFormat) {
		return err
	}
	if held, ok := errors.AsType[*disk.DamageError](err); ok {
		return &CorruptError{Path: held.Path, DataDir: dataDirOf(g.path), Err: held.Err}
	}
	var missing *fs.PathError
	if errors.Is(err, fs.ErrNotExist) && errors.As(err, &missing) {
		return &CorruptError{Path: missing.Path, DataDir: dataDirOf(g.path), Err: syscall.ENOENT}
	}
	return err
}

// description is the content of a snapshot's meta.json.
type description struct {
	meta raft.SnapshotMeta
	sum  uint32 // CRC-32C of the dump
}

// descriptionJSON is the format of meta.json. It does not use the library's types, so that they can
// change without changing the file.
type descriptionJSON struct {
	Version            uint64       `json:"version"`
	ID                 string       `json:"id"`
	Index              uint64       `json:"index"`
	Term               uint64       `json:"term"`
	ConfigurationIndex uint64       `json:"configuration_index"`
	Servers            []serverJSON `json:"servers"`
	Size               int64        `json:"size"`
	Checksum           uint32       `json:"dump_crc32c"`
}

type serverJSON struct {
	ID       string `json:"id"`
	Address  string `json:"address"`
	Suffrage string `json:"suffrage"`
}

const descriptionVersion = 1

func encodeDescription(d description) ([]byte, error) {
	j := descriptionJSON{
		Version: descriptionVersion, ID: d.meta.ID, Index: d.meta.Index, Term: d.meta.Term,
		ConfigurationIndex: d.meta.ConfigurationIndex, Size: d.meta.Size, Checksum: d.sum,
	}
	for _, s := range d.meta.Configuration.Servers {
		j.Servers = append(j.Servers,
			serverJSON{string(s.ID), string(s.Address), s.Suffrage.String()})
	}
	body, err := json.Marshal(j)
	if err != nil {
		return nil, err
	}
	return disk.Seal(body), nil
}

func decodeDescription(b []byte) (description, error) {
	body, err := disk.Unseal(b)
	if err != nil {
		return description{}, err
	}
	var j descriptionJSON
	if err := json.Unmarshal(body, &j); err != nil {
		return description{}, err
	}
	if err := checkVersion(j.Version, descriptionVersion); err != nil {
		return description{}, err
	}
	d := description{sum: j.Checksum, meta: raft.SnapshotMeta{
		Version: 1, ID: j.ID, Index: j.Index, Term: j.Term,
		ConfigurationIndex: j.ConfigurationIndex, Size: j.Size,
	}}
	for _, s := range j.Servers {
		suffrage, err := parseSuffrage(s.Suffrage)
		if err != nil {
			return description{}, err
		}
		d.meta.Configuration.Servers = append(d.meta.Configuration.Servers,
			raft.Server{Suffrage: suffrage, ID: raft.ServerID(s.ID),
				Address: raft.ServerAddress(s.Address)})
	}
	return d, nil
}

func parseSuffrage(s string) (raft.ServerSuffrage, error) {
	for _, known := range []raft.ServerSuffrage{raft.Voter, raft.Nonvoter, raft.Staging} {
		if known.String() == s {
			return known, nil
		}
	}
	return 0, fmt.Errorf("unknown suffrage %q", s)
}
