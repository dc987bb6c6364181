package identity

import (
	"bytes"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

// start is Load, which must succeed.
func start(t *testing.T, s persistence.Storage) *Identity {
	t.Helper()
	i, err := Load(s, slotmap.NewestLevel, quiet)
	must(t, err)
	return i
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func mapOf(cluster string, version uint64) *slotmap.Map {
	m := slotmap.NewMap(cluster, slotmap.Node{ID: "n"}, slotmap.Group{ID: "g"})
	m.Version = version
	return m
}

func TestNotedMapOutlastsTheProcess(t *testing.T) {
	s := memstore.New()
	i := start(t, s)
	cluster := i.Record().Cluster
	must(t, i.NoteMap(mapOf(cluster, 7)))
	must(t, i.NoteMap(mapOf(cluster, 5)))
	must(t, i.NoteStore("group-g", false))
	for _, i := range []*Identity{i, start(t, s)} {
		if !i.IsOld(mapOf(cluster, 6)) || i.IsOld(mapOf(cluster, 7)) || i.IsOld(mapOf("next", 1)) {
			t.Errorf("noted is %+v", i.noted.Load())
		}
	}
}

func TestConfigFileOfAFormerCluster(t *testing.T) {
	s := memstore.New()
	i := start(t, s)
	must(t, i.NoteMap(mapOf(i.Record().Cluster, 7)))
	old, _ := s.LoadConfig()
	must(t, i.Move("next", "key", nil))
	i = start(t, s) // the process has died between the two writes
	must(t, i.NoteMap(mapOf("next", 3)))
	must(t, s.SaveConfig(old))
	_, err := Load(s, slotmap.NewestLevel, quiet)
	if err == nil || !strings.Contains(err.Error(), "old copy") {
		t.Error(err)
	}
}

func TestConfigFileFromBeforeARebuild(t *testing.T) {
	s := memstore.New()
	r := load(t, s)
	clustered(t, s, r, true)
	own := "meta-" + r.Cluster
	interrupted, done := []string{own, own + ".7"}, []string{own + ".7"}
	if err := checkCluster(s, r, &diskIdentity{Stores: interrupted}); err != nil {
		t.Errorf("after an interrupted rebuild: %v", err)
	}
	if checkCluster(s, r, &diskIdentity{Stores: done}) == nil {
		t.Error("the former metadata group would begin again, empty")
	}
}

// Release 0.2.0 skips the noted map, and checks the sum of the rest.
func TestNotedMapHasItsOwnChecksum(t *testing.T) {
	s := memstore.New()
	i := start(t, s)
	must(t, i.NoteMap(mapOf(i.Record().Cluster, 7)))
	file, _ := s.ReadFile(identityFile)
	for _, c := range []struct {
		old, changed string
		intact       bool
	}{{`"map"`, `"unknown"`, true}, {`"version":7`, `"version":6`, false}} {
		must(t, s.WriteFile(identityFile, bytes.Replace(file, []byte(c.old), []byte(c.changed), 1)))
		if _, err := loadDiskIdentity(s); (err == nil) != c.intact {
			t.Errorf("with %s: %v", c.changed, err)
		}
	}
}
