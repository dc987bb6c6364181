// Package datadir reads the data directories of stopped nodes, of any format, and turns them into
// RDB files that import can load. It works on copies, and changes no directory.
//
//  1. The most up-to-date log of the metadata group gives the map, and with it the functions and
//     the users (this file).
//  2. Each data group is replayed from the best store with keys of its newest generation, and from
//     what any other store of that generation, such as a witness's, has beyond it. The result is
//     written to an RDB file (group.go). Logs of format 1 hold whole scripts (format1.go).
//  3. The groups' gates and the map decide from which file each slot is taken (slots.go).
//  4. A group that has an intent gets the batch's outcome from its anchor's log (intents.go).
//
// Unless the operator asks for a salvage, Read fails where acknowledged writes may be missing: a
// second import could not mend what a first one has loaded stale. That includes all stores that
// nodes have set aside (set_aside.go).
//
// A log is applied to its end. An entry there may never have been committed; its client got no
// answer, so both outcomes are right.
package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Options say how to read.
type Options struct {
	Scratch string // an existing directory for the copies and the RDB files
	// Slots are those whose keys are wanted; nil: all.
	Slots []slotmap.Range
	// Salvage goes on where a part of the data cannot be used, and says so in Cluster.Notes.
	Salvage bool
	// ScriptSteps bounds each script in a log of format 1; 0: format1Steps.
	ScriptSteps int
}

// Cluster is what the directories of one cluster hold.
type Cluster struct {
	Groups    []Group // by their first slots
	Libraries []slotmap.Library
	Users     []*slotmap.User
	Notes     []string // for the operator: what was left out, or may be missing
}

// Group is the state of one data group.
type Group struct {
	File   string          // an RDB file in Options.Scratch
	Slots  []slotmap.Range // to take from it; its keys in other slots are outdated
	Source string          // the data directory that had the keys
	Entry  uint64          // the last one of the log
}

// reader is one call of Read.
type reader struct {
	Options
	ctx      context.Context
	m        *slotmap.Map // nil: no directory has one
	setAside bool         // the directories are stores that were set aside
	notes    []string
}

// Read reads all data directories at the paths: see persistence.FindStopped.
func Read(ctx context.Context, paths []string, o Options) (*Cluster, error) {
	dirs, err := openAll(paths)
	for _, d := range dirs {
		defer d.Close()
	}
	if err != nil {
		return nil, err
	}
	r := &reader{Options: o, ctx: ctx}
	if r.setAside, err = r.checkSetAside(dirs); err != nil {
		return nil, err
	}
	if r.m, err = r.newestMap(dirs); err != nil {
		return nil, err
	}
	stores, err := dataStores(dirs)
	if err != nil {
		return nil, err
	}
	var groups []*replayed
	for _, id := range slices.Sorted(maps.Keys(stores)) {
		g, err := r.readGroup(id, stores[id])
		if err != nil {
			return nil, err
		}
		if g != nil {
			groups = append(groups, g)
		}
	}
	c := &Cluster{}
	if c.Groups, err = r.settle(groups); err != nil {
		return nil, err
	}
	if err := r.settleIntents(groups); err != nil {
		return nil, err
	}
	if c.Notes = r.notes; r.m != nil {
		c.Libraries, c.Users = r.m.Libraries(), r.m.Users()
	}
	return c, nil
}

// openAll opens each data directory once. It returns those that are open, also with an error.
func openAll(paths []string) (dirs []*persistence.Stopped, err error) {
	var seen []os.FileInfo
	for _, path := range paths {
		found, err := persistence.FindStopped(path)
		if err != nil {
			return dirs, err
		}
		if len(found) == 0 {
			return dirs, fmt.Errorf("%s has no data directory of a Redoubt node, "+
				"such as nodes.data, and no store that was set aside", path)
		}
		for _, data := range found {
			info, err := os.Stat(data)
			if err != nil {
				return dirs, err
			}
			if slices.ContainsFunc(seen, func(s os.FileInfo) bool { return os.SameFile(s, info) }) {
				continue
			}
			d, err := persistence.OpenStopped(data)
			if errors.Is(err, persistence.ErrLocked) {
				return dirs, fmt.Errorf("the node of %s is running: stop it first", data)
			}
			if err != nil {
				return dirs, err
			}
			dirs, seen = append(dirs, d), append(seen, info)
		}
	}
	return dirs, nil
}

// HasData reports whether a data directory has, or may have, a store of a data group.
func HasData(path string) bool {
	d, err := persistence.OpenStopped(path)
	if err != nil {
		return true
	}
	defer d.Close()
	stores, err := dataStores([]*persistence.Stopped{d})
	return err != nil || len(stores) > 0
}

// storeAt is a store of a data group, and the directory that has it.
type storeAt struct {
	shardgroup.StoreName
	dir *persistence.Stopped
}

// dataStores lists the stores of each data group.
func dataStores(dirs []*persistence.Stopped) (map[slotmap.GroupID][]storeAt, error) {
	stores := map[slotmap.GroupID][]storeAt{}
	for _, d := range dirs {
		names, err := d.GroupNames()
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if n, ok := shardgroup.ParseStoreName(name); ok {
				stores[n.Group] = append(stores[n.Group], storeAt{n, d})
			}
		}
	}
	return stores, nil
}

// salvage notes an error and goes on, if the operator has asked for that. Otherwise it returns the
// error, and says what --salvage would do.
func (r *reader) salvage(err error, would string) error {
	if !r.Salvage {
		return fmt.Errorf("%w. --salvage %s", err, would)
	}
	r.note("%v", err)
	return nil
}

func (r *reader) note(format string, args ...any) {
	r.notes = append(r.notes, fmt.Sprintf(format, args...))
}

// openCopy opens a copy of a store. If it is damaged and salvage allows it, the GroupStore is nil.
func (r *reader) openCopy(d *persistence.Stopped, name string) (persistence.GroupCopy, error) {
	if err := r.ctx.Err(); err != nil {
		return persistence.GroupCopy{}, err
	}
	c, err := d.OpenCopy(name, r.Scratch)
	if errors.Is(err, persistence.ErrCorrupt) {
		err = r.salvage(err, "goes on without this store")
	}
	return c, err
}

// storedMap is the map to which the whole log of a member of the metadata group leads.
type storedMap struct {
	*slotmap.Map
	last replica.Entry
	dir  string
}

// newestMap returns the map of the most up-to-date log. It refuses directories of several clusters
// that have slots: their epochs cannot be compared.
func (r *reader) newestMap(dirs []*persistence.Stopped) (*slotmap.Map, error) {
	var newest storedMap
	for _, d := range dirs {
		own, err := r.mapOf(d)
		switch {
		case err != nil:
			return nil, err
		case own.Map == nil:
		case newest.Map == nil:
			newest = own
		case own.ClusterID == newest.ClusterID:
			if own.MetaGroup() > newest.MetaGroup() ||
				own.MetaGroup() == newest.MetaGroup() && newest.last.Before(own.last) {
				newest = own
			}
		case own.Assigned() == 0: // a node that was removed, or never joined
		case newest.Assigned() == 0:
			newest = own
		default:
			return nil, fmt.Errorf("%s and %s belong to different clusters: import one at a time",
				newest.dir, own.dir)
		}
	}
	return newest.Map, nil
}

// mapOf returns a node's map. A crash in a join or a recovery leaves it two: the one of the larger
// cluster, or else the later one, counts.
func (r *reader) mapOf(d *persistence.Stopped) (best storedMap, err error) {
	names, err := d.GroupNames()
	if err != nil {
		return best, err
	}
	for _, name := range names {
		if !strings.HasPrefix(name, metaraft.StorePrefix) {
			continue
		}
		m, err := r.readMap(d, name)
		if err != nil {
			return best, err
		}
		if m.Map != nil && (best.Map == nil || cmp.Or(cmp.Compare(len(m.Nodes()), len(best.Nodes())),
			cmp.Compare(m.Version, best.Version)) > 0) {
			best = m
		}
	}
	return best, nil
}

func (r *reader) readMap(d *persistence.Stopped, name string) (m storedMap, err error) {
	c, err := r.openCopy(d, name)
	if c.GroupStore == nil {
		return m, err
	}
	defer c.Close()
	m.dir = d.Path()
	if m.last, err = replica.LastOf(c.GroupStore); err == nil {
		m.Map, _, err = metaraft.StoredMaps(c.GroupStore)
	}
	if err != nil {
		return m, fmt.Errorf("%s: reading the map: %w", d.Path(), err)
	}
	return m, nil
}
