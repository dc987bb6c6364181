package agent

import (
	"bytes"
	"errors"
	"log/slog"
	"testing"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

var quiet = slog.New(slog.DiscardHandler)

// load returns what the node with these files is, which must be able to start.
func load(t *testing.T, s persistence.Storage) *identity.Record {
	t.Helper()
	i, err := identity.Load(s, slotmap.NewestLevel, quiet)
	if err != nil {
		t.Fatal(err)
	}
	return i.Record()
}

// fullDisk is a storage whose config file cannot be written while it is full.
type fullDisk struct {
	persistence.Storage
	full bool
}

func (d *fullDisk) SaveConfig(b []byte) error {
	if d.full {
		return errors.New("no space left on device")
	}
	return d.Storage.SaveConfig(b)
}

// A map that could not be written is not taken for written.
func TestMapIsWrittenWhenThereIsSpace(t *testing.T) {
	s := &fullDisk{Storage: memstore.New()}
	r := load(t, s)
	m := slotmap.NewMap(r.Cluster, slotmap.Node{ID: r.Node, Incarnation: r.Incarnation},
		slotmap.Group{ID: r.Founding})
	i := identity.New(s, r)
	ag := &Agent{Process: &process.Process{Log: quiet}, identity: i,
		topology: topology.New(m, i, nil), mu: process.NewLock()}
	s.full = true
	if ag.trySaveMap() {
		t.Error("written to a full disk")
	}
	s.full = false
	if !ag.trySaveMap() {
		t.Error("not written although there is space")
	}
	if r := load(t, s); !bytes.Equal(r.Map, i.Record().Map) || len(r.Map) == 0 {
		t.Errorf("the file has the map %s, not %s", r.Map, i.Record().Map)
	}
}

// Likewise a node that has founded its group: one that only believes to have written it would found
// it again.
func TestFoundingIsWrittenBeforeItCounts(t *testing.T) {
	s := &fullDisk{Storage: memstore.New()}
	ag := &Agent{identity: identity.New(s, load(t, s)), mu: process.NewLock()}
	store, err := s.OpenGroup("data", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	own := memberKey{group: ag.identity.Record().Founding, role: roleData}
	s.full = true
	if ag.bootstrapOwn(own, store) == nil || ag.identity.Record().Founded {
		t.Error("founded, says the memory only")
	}
	s.full = false
	if err := ag.bootstrapOwn(own, store); err != nil {
		t.Error(err)
	}
	if !load(t, s).Founded {
		t.Error("the file does not say that the group is founded")
	}
}
