// Package identity knows who a node is. It owns the file named by cluster-config-file (record.go)
// and the small files in the data directory that say whose stores these are (directory.go). At the
// start it refuses files that do not belong together (load.go), or that have a note (note.go). It
// tells the node when its map is too old (old_maps.go), and which processes are copies (copies.go).
//
// Every store leaves the node through it (remove.go). It makes no calls of its own.
//
// Invariants:
//   - A node whose data directory was lost never speaks under its old incarnation.
//   - What is in memory has been written, unless the incarnation is provisional.
package identity

import (
	"encoding/json"
	"errors"
	"log/slog"
	"reflect"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Identity is who this node is: what the cluster config file says, and the data directory.
type Identity struct {
	storage persistence.Storage
	log     *slog.Logger
	current atomic.Pointer[Record]   // is replaced, and never changed
	noted   atomic.Pointer[notedMap] // what identityFile has; is replaced under mu

	// mu is held while the config file, identityFile or a note is written, and guards what follows.
	mu       process.Lock
	next     *Record          // the record that an unfinished reset will install
	proofs   map[string]Proof // for the stores that it removes
	resetErr error            // why that reset has failed so far
}

// New returns the identity that r describes. A node that starts calls Load.
func New(s persistence.Storage, r *Record) *Identity {
	i := &Identity{storage: s, log: slog.New(slog.DiscardHandler), mu: process.NewLock()}
	i.current.Store(r)
	i.noted.Store(new(notedMap))
	return i
}

// Record is what the config file says, or will say of a provisional incarnation.
func (i *Identity) Record() *Record { return i.current.Load() }

// OnBus is the name under which this node speaks on the cluster bus.
func (i *Identity) OnBus() bus.Identity {
	r := i.Record()
	return bus.Identity{Cluster: r.Cluster, Node: string(r.Node), Incarnation: r.Incarnation}
}

// Key returns the cluster's key.
func (i *Identity) Key() string { return i.Record().Key }

// Amend changes the record and writes it, unless it is provisional. If the write fails the record
// in memory stays as it was, so that callers see the difference and try again.
func (i *Identity) Amend(change func(r *Record)) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.resetErr != nil {
		return i.resetErr
	}
	if err := i.checkDirectory(); err != nil {
		return err
	}
	next := *i.Record()
	change(&next)
	write := saveConfig // a directory that was emptied under this node has to stay empty
	if i.Record().provisional {
		write = save
	}
	if err := write(i.storage, &next); err != nil {
		return err
	}
	i.current.Store(&next)
	return nil
}

// ErrOtherDirectory is returned when the data directory is not the one that this node began with.
var ErrOtherDirectory = errors.New("the data directory was exchanged under the running node, " +
	"perhaps by mounting a volume: start the node again")

// checkDirectory refuses the data directory of another incarnation. Its logs lack what this one has
// acknowledged, and may have the last copy of other keys. The caller holds mu.
func (i *Identity) checkDirectory() error {
	disk, err := loadDiskIdentity(i.storage)
	if disk != nil && slotmap.ServerID(disk.Node, disk.Incarnation) != i.Record().ServerID() {
		return ErrOtherDirectory
	}
	return err
}

// RewriteConfig writes the config file again, as it was last read or written.
func (i *Identity) RewriteConfig() error {
	if err := i.Amend(func(*Record) {}); err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if r := i.Record(); r.provisional { // Amend has written nothing
		return i.storage.SaveConfig(r.formerFile)
	}
	return nil
}

// CheckWritable writes the config file and the data directory's identity again, as they are.
func (i *Identity) CheckWritable() error {
	if err := i.RewriteConfig(); err != nil {
		return err
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	disk, err := loadDiskIdentity(i.storage)
	if err != nil || disk == nil {
		return err
	}
	return saveDiskIdentity(i.storage, disk)
}

// IsJoining reports whether a cluster may have added this node, which has not moved there yet.
func (i *Identity) IsJoining() bool { return i.Record().JoinCluster != "" }

// NoteJoin notes in the config file that another cluster may have added this node already, so that
// neither a lost answer nor a crash can leave it between two clusters. An empty j clears the note.
// That holds even if the write fails: a note that stays in the file only makes a start ask again.
func (i *Identity) NoteJoin(j OpenJoin) error {
	if reflect.DeepEqual(i.Record().OpenJoin, j) {
		return nil
	}
	err := i.Amend(func(r *Record) { r.OpenJoin = j })
	if err != nil && j.JoinCluster == "" {
		i.mu.Lock()
		defer i.mu.Unlock()
		cleared := *i.Record()
		cleared.OpenJoin = j
		i.current.Store(&cleared)
	}
	return err
}

// MakeFinal writes a provisional incarnation to the files. After that the data directory of the
// former one is refused.
func (i *Identity) MakeFinal() error {
	return i.Amend(func(r *Record) { r.provisional = false })
}

// Move makes this node a member of a cluster, which has taken it in or back.
func (i *Identity) Move(cluster, key string, m json.RawMessage) error {
	return i.Amend(func(r *Record) {
		if r.Cluster != cluster {
			r.noteClusterEnded()
			r.Replaces, r.LostToo, r.provisional, r.Seal = "", nil, false, nil
		}
		r.Cluster, r.Key, r.OpenJoin, r.Map = cluster, key, OpenJoin{}, m
		if r.Replaces != "" { // a recovered cluster may not have heard of the new name
			r.Replaces, r.LostToo = "", AppendBounded(r.LostToo, r.Replaces)
		}
	})
}
