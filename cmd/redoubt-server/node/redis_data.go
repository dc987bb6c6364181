package node

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/membership"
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
//  3. It writes the keys as the first snapshot of its group, which is there whole or not at all.
//
// The node is new until its group is founded, so after a crash it begins again. From then on it
// never looks at those files. It never changes them.

// findRedisData returns the data that a node has to load; nil if there are none.
func findRedisData(d Deps, cfg *config.Config) (*aof.Data, error) {
	if d.RedisDir == "" || !identity.IsNew(d.Storage) {
		return nil, nil
	}
	value := func(name string) string {
		text, _ := cfg.Value(name)
		return text
	}
	dump, appendOnly := aof.OfServer(d.RedisDir, aof.Names{Dump: value("dbfilename"),
		AppendFile: value("appendfilename"), AppendDir: value("appenddirname")})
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

// loadRedisData founds the node's group with some data, unless they are nil.
func (n *Node) loadRedisData(data *aof.Data) error {
	if data == nil {
		return nil
	}
	began := time.Now()
	n.Log.Info("this new node loads the data of redis-server", "files", data.Files)
	keys, libraries, err := n.readRedisData(data)
	if err == nil {
		err = n.setLibraries(libraries)
	}
	if err == nil {
		err = n.agent.FoundOwn(func(w io.Writer, index, term uint64) error {
			return fsm.WriteFirst(w, keys, n.Newest, index, term)
		})
	}
	if err != nil {
		return fmt.Errorf("the data of redis-server cannot be loaded: %w", err)
	}
	n.Log.Info("the data of redis-server are stored; its files will not be used again",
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
