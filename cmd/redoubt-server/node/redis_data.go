package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/aof/replay"
	"github.com/redoubtdb/redoubt/persistence/rdb"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A new node that finds the files of a redis-server in its dir does not come up empty. In cluster
// mode it refuses to start, before it writes a file of its own. With cluster-enabled no it loads
// them, while clients get LOADING:
//
//  1. It computes the keys in memory, and refuses what it cannot take.
//  2. It puts the functions into the map.
//  3. It lists the files in its record (dump_file.go), also one that appendonly passes over.
//  4. It writes the keys as the first snapshot of its group, which is there whole or not at all.
//  5. It renames the files, so that nobody takes them for fresh ones, and writes a dump.
//
// The node is new until its group is founded, so after a crash it begins again; or else it goes on
// at step 5. It never changes or deletes those files. Once it has data, a single server refuses to
// start beside a file that is not in its record.
//
// Release 0.3.0 kept no record, and left the files in place. So a node without a record takes those
// for loaded that are not newer than its groups.

// errUnknownFile is the error for a file that a single server with data must not replace or ignore.
func errUnknownFile(path string) error {
	return fmt.Errorf("this server is not new, and has neither written nor loaded %s: "+
		"move it out of dir. To add its keys, run redoubt-cluster import FILE --addr HOST:PORT "+
		"then; to have only its keys, start a server in a new dir with it", path)
}

// redisFiles returns the paths of the RDB file and the append-only file in dir, or "".
func redisFiles(d Deps, cfg *config.Config) (dump, appendOnly string) {
	file, _ := cfg.Value("appendfilename")
	dir, _ := cfg.Value("appenddirname")
	return aof.OfServer(d.RedisDir,
		aof.Names{Dump: dumpName(d, cfg), AppendFile: file, AppendDir: dir})
}

// surveyFiles returns the node's record, with the files in dir that count as loaded. A new node
// loads all. A single server gets an error for any other.
func surveyFiles(d Deps, cfg *config.Config, isNew bool) (dumpRecord, error) {
	r, found, err := readDumpRecord(d.Storage)
	if isNew {
		r = dumpRecord{} // of a start that has failed, or of data that were removed
	} else if err != nil {
		return r, err
	}
	if r.Loaded == nil {
		r.Loaded = map[string]string{}
	}
	dump, appendOnly := redisFiles(d, cfg)
	for _, path := range []string{dump, appendOnly} {
		if path == "" {
			continue
		}
		name, _ := filepath.Rel(d.RedisDir, path) // it lies in there
		now, err := fingerprint(path)
		switch {
		case err == nil && (now == r.Loaded[name] || slices.Contains(r.Written[name], now)):
		case err == nil && (isNew || !found && predatesGroups(d, path)):
			r.Loaded[name] = now
		case cfg.Standalone.Alone:
			return r, cmp.Or(err, errUnknownFile(path))
		}
	}
	return r, nil
}

// predatesGroups reports whether a file, or all files of a manifest, were there before the groups.
// A node that has lost its data has none.
func predatesGroups(d Deps, path string) bool {
	dir, ok := d.Storage.(*persistence.Dir)
	if groups, _ := d.Storage.GroupNames(); !ok || len(groups) == 0 {
		return false
	}
	return !slices.ContainsFunc(filesOf(path), func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.ModTime().After(dir.GroupsChanged())
	})
}

// findRedisData returns the data that a node has to load; nil if there are none.
func findRedisData(d Deps, cfg *config.Config) (*aof.Data, error) {
	if d.RedisDir == "" {
		return nil, nil
	}
	if !identity.IsNew(d.Storage) {
		_, err := surveyFiles(d, cfg, false)
		return nil, err
	}
	value := func(name string) string {
		text, _ := cfg.Value(name)
		return text
	}
	dump, appendOnly := redisFiles(d, cfg)
	chosen, other, otherwise := dump, appendOnly, "yes"
	if value("appendonly") == "yes" {
		chosen, other, otherwise = appendOnly, dump, "no"
	}
	switch path := cmp.Or(chosen, other); {
	case path == "":
		return nil, nil
	case !cfg.Standalone.Alone:
		return nil, fmt.Errorf("%s has data of a redis-server, which a new node of a cluster does "+
			"not load: give the node another dir, form the cluster, and run "+
			"redoubt-cluster import %s --addr HOST:PORT. A single server, with "+
			"--cluster-enabled no, loads them itself", path, path)
	case chosen == "":
		return nil, fmt.Errorf("%s has data of a redis-server, which appendonly %s passes over: "+
			"set appendonly %s to load them, or move them away to begin empty",
			path, value("appendonly"), otherwise)
	case other != "":
		d.Logger.Info("appendonly says which of Redis' files is loaded", "passed over", other)
	}
	data, err := aof.Open(chosen)
	if err != nil {
		return nil, fmt.Errorf("the data of redis-server cannot be loaded: %w", err)
	}
	data.IsDump = chosen == dump
	return data, nil
}

// loadRedisData founds the node's group with some data, unless they are nil. Then it renames the
// files in dir that are not kept up to date.
func (n *Node) loadRedisData(data *aof.Data) error {
	if n.Deps.RedisDir == "" {
		return nil
	}
	cfg := n.Config.Load()
	r, err := surveyFiles(n.Deps, cfg, data != nil)
	if err != nil {
		return err
	}
	d := &dumpFile{Process: n.Process, record: r,
		libraries: func() []slotmap.Library { return n.topology.Map().Libraries() }}
	d.last.Store(&dumpState{unknown: !r.Last.IsZero()})
	if data != nil {
		err = n.found(data, func() error { return d.store(r) })
	} else if _, found, _ := readDumpRecord(n.Deps.Storage); !found {
		_ = d.store(r) // a full disk does not stop the start
	}
	if err != nil {
		return err
	}
	hadFiles := len(r.Loaded) > 0
	d.renameLoaded()
	name := dumpName(n.Deps, cfg)
	if name != "" && (cfg.Standalone.Alone || len(r.Written) > 0) {
		os.Remove(tempDump(n.Deps.RedisDir, name)) // a crash may have left it
	}
	path := filepath.Join(n.Deps.RedisDir, name)
	if cfg.Standalone.Alone {
		n.saves.useDump(d, hadFiles)
	} else if now, err := fingerprint(path); err == nil && slices.Contains(r.Written[name], now) {
		d.renameAsOld(path, "in cluster mode this file is not kept up to date")
	}
	return nil
}

// found takes the steps 1 to 4; list is the third.
func (n *Node) found(data *aof.Data, list func() error) error {
	began := time.Now()
	n.Log.Info("this new node loads the data of redis-server", "files", data.Files)
	keys, libraries, err := n.readRedisData(data)
	if err == nil {
		err = n.setLibraries(libraries)
	}
	if err == nil {
		err = list()
	}
	if err == nil {
		err = n.agent.FoundOwn(func(w io.Writer, index, term uint64) error {
			return fsm.WriteFirst(w, keys, n.Newest, index, term)
		})
	}
	if err != nil {
		return fmt.Errorf("the data of redis-server cannot be loaded: %w", err)
	}
	n.Log.Info("the data of redis-server are stored",
		"keys", keys.Len(), "libraries", len(libraries), "took", time.Since(began))
	return nil
}

// readRedisData returns all that some data hold, or else an error with a remedy.
func (n *Node) readRedisData(data *aof.Data) (*keyspace.Keyspace, []slotmap.Library, error) {
	const remedy = "%w. Start this node in another dir: redoubt-cluster import %s %s loads %s"
	truncated, _ := n.Config.Load().Value("aof-load-truncated")
	keys, result, err := replay.Load(n.Ctx, data,
		replay.Options{RefuseTruncated: truncated == "no", Names: n.table})
	inDump, _ := errors.AsType[*rdb.Error](err)
	switch {
	case inDump != nil && inDump.Offset == 0: // there is nothing to salvage
		return nil, nil, fmt.Errorf("%w. Replace that file, or move it away to begin empty", err)
	case errors.As(err, new(*replay.DamageError)):
		return nil, nil, fmt.Errorf(remedy, err, "--salvage", data.Path, "what stands before that")
	case err != nil:
		return nil, nil, err
	case len(result.Lacking) > 0:
		err = fmt.Errorf("%s has what Redoubt lacks (%s)", data.Path, result.LackingText())
		return nil, nil, fmt.Errorf(remedy, err, "--skip-unsupported", data.Path, "the rest")
	}
	for _, db := range keys.DBs() {
		if db.Len() > 0 && int(db.Number()) >= n.agent.Databases() {
			return nil, nil, fmt.Errorf("%s has keys in database %d: set databases higher than that",
				data.Path, db.Number())
		}
	}
	for _, note := range result.Notes {
		n.Log.Warn("not all of Redis' files is loaded", "why", note)
	}
	return keys, result.Libraries, nil
}

// setLibraries gives the map these libraries. A start that has failed may have left others there.
func (n *Node) setLibraries(libraries []slotmap.Library) error {
	if err := n.admin.AwaitLatestMap(n.Ctx); err != nil {
		return err
	}
	if len(libraries) == 0 && len(n.topology.Map().Libraries()) == 0 {
		return nil
	}
	n.Until(n.Ctx, func() bool { return !membership.LevelWillRise(n.topology.Map(), n.Newest) })
	return n.admin.ChangeLibraries(n.Ctx, slotmap.SetLibraries(libraries))
}
