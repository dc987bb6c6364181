package slotmap_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Builds from before there were levels read maps and changes strictly: what is written at the first
// level must not have a field that they do not know.
func TestFirstLevelIsAsBefore(t *testing.T) {
	m := applyAll(t, startMap(), slotmap.AddNode(slotmap.Node{ID: "n1", Incarnation: "1"},
		slotmap.Group{ID: "g1"}, nil, 0, 0))
	change, err := json.Marshal(slotmap.AddNode(slotmap.Node{ID: "n1"},
		slotmap.Group{ID: "g1"}, nil, 0, 0))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{mustEncode(t, m), string(change)} {
		if strings.Contains(text, "level") {
			t.Errorf("a level stands in %s", text)
		}
	}
}

func TestLevelOfLaterBuild(t *testing.T) {
	text := strings.Replace(mustEncode(t, startMap()), `"v":1`, `"v":200,"new":"field"`, 1)
	_, err := slotmap.Decode([]byte(text))
	if !errors.Is(err, slotmap.ErrLevel) || !strings.Contains(err.Error(), "level 200") {
		t.Errorf("a map of a later build: %v", err)
	}
}

// Who is alone stays at the first level while it may be about to join a cluster.
func TestRises(t *testing.T) {
	lone := startMap()
	if lone.Assigned() != 0 || lone.Rises(2) {
		t.Errorf("a node with %d slots rises", lone.Assigned())
	}
	all := applyAll(t, lone, slotmap.AssignSlots("g0",
		[]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}))
	if !all.Rises(2) || all.Rises(1) {
		t.Error("a node with all slots serves alone, and rises as far as it can")
	}
	two := applyAll(t, lone, slotmap.AddNode(slotmap.Node{ID: "n1", Incarnation: "1"},
		slotmap.Group{ID: "g1"}, nil, 0, 0))
	if !two.Rises(2) || applyAll(t, two, slotmap.RaiseLevel(2, two.Version)).Rises(2) {
		t.Error("a cluster of two rises once")
	}
}

func TestNeeds(t *testing.T) {
	plain := slotmap.Node{ID: "n1", Incarnation: "1", Host: "a", Hostname: "b", Moved: 1}
	zoned := plain
	zoned.Zone = "north"
	join := slotmap.AddNode(plain, slotmap.Group{ID: "g1", Leader: "n1", Term: 2}, nil, 1, 1)
	withLevel := join
	withLevel.Level = slotmap.LevelSecond
	for name, test := range map[string]struct {
		change slotmap.Change
		want   slotmap.Level
	}{
		"no change":            {slotmap.NoChange(), slotmap.LevelFirst},
		"a join":               {join, slotmap.LevelFirst},
		"a newer kind":         {slotmap.SetLibraries(nil), slotmap.LevelSecond},
		"a newer field":        {withLevel, slotmap.LevelSecond},
		"a node's newer field": {slotmap.SetAddress(zoned), slotmap.LevelSecond},
		"a group's newer field": {
			slotmap.AddNode(plain, slotmap.Group{ID: "g1", AsksWitness: true}, nil, 0, 0),
			slotmap.LevelSecond,
		},
	} {
		if got := test.change.Needs(); got != test.want {
			t.Errorf("%s needs level %d, want %d", name, got, test.want)
		}
	}
}
