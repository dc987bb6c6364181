package datadir

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// withIntent returns a group whose file has the intent of batch 7 of the anchor "a": SET k v.
func withIntent(t *testing.T, o fsm.Options) *replayed {
	t.Helper()
	all := []slotmap.Range{{End: slotmap.SlotCount - 1}}
	machine := fsm.New(o)
	machine.ChangeGates([]fsm.GateChange{{To: all[0].End, Gate: fsm.GateOwned, Epoch: 1}})
	h := fsm.Header{Kind: fsm.KindCommands, Level: slotmap.LevelThird}
	part := machine.OpenPart(h, nil)
	step := fsm.Step{Kind: fsm.StepCommand, Args: bytes.Fields([]byte("SET k v"))}
	if _, err := part.Run(nil, step.AppendTo(nil), nil); err != nil {
		t.Fatal(err)
	}
	part.Close()
	var e fsm.Encoder
	e.Begin(h)
	e.AddRequest(&fsm.Request{Record: part.Intent(fsm.Batch{Anchor: "a", Fence: 5, Number: 7}, 1)})
	if err := machine.Apply(1, 1, e.Finish(), nil); err != nil {
		t.Fatal(err)
	}
	g := &replayed{id: "b", intent: machine.Intent()}
	g.File, g.Slots = filepath.Join(t.TempDir(), "b.rdb"), all
	if err := writeRDB(g.File, machine); err != nil {
		t.Fatal(err)
	}
	return g
}

func TestIntentsFollowTheirAnchor(t *testing.T) {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	o := fsm.Options{Table: table}
	anchor := func(batch uint64, gap string) *replayed {
		return &replayed{id: "a", gap: gap, committed: []fsm.Commitment{{Group: "b", Number: batch}}}
	}
	mapWith := func(group slotmap.GroupID, fence uint64) *slotmap.Map {
		m := slotmap.NewMap("c", slotmap.Node{ID: "n"}, slotmap.Group{ID: group})
		m.Fence = fence
		return m
	}
	for name, c := range map[string]struct {
		anchor           *replayed
		m                *slotmap.Map
		slots            []slotmap.Range
		salvage, refused bool
		keys, notes      int
	}{
		"committed":                 {anchor: anchor(7, ""), keys: 1},
		"committed before a gap":    {anchor: anchor(7, "gap"), keys: 1},
		"not committed":             {anchor: anchor(3, "")},
		"perhaps in a gap":          {anchor: anchor(3, "gap"), refused: true},
		"the anchor is missing":     {m: mapWith("a", 5), refused: true},
		"and salvaged":              {m: mapWith("a", 5), salvage: true, notes: 1},
		"and the slot is not taken": {m: mapWith("a", 5), slots: []slotmap.Range{{End: 9}}},
		"the anchor has left":       {m: mapWith("b", 5)},
		"the map is older":          {m: mapWith("b", 4), refused: true},
	} {
		t.Run(name, func(t *testing.T) {
			g, r := withIntent(t, o), &reader{Options: Options{Salvage: c.salvage}, m: c.m}
			groups := []*replayed{g}
			if c.anchor != nil {
				groups = append(groups, c.anchor)
			}
			if c.slots != nil {
				g.Slots = c.slots
			}
			err := r.settleIntents(groups)
			if (err != nil) != c.refused || c.refused && !strings.Contains(err.Error(), "--salvage") {
				t.Fatalf("the error is %v", err)
			}
			file, err := os.ReadFile(g.File)
			if err != nil {
				t.Fatal(err)
			}
			machine, err := fsm.Load(bytes.NewReader(file), o)
			if err != nil {
				t.Fatal(err)
			}
			if int(machine.Keys()) != c.keys || len(r.notes) != c.notes {
				t.Errorf("the file has %d keys, and the notes are %q", machine.Keys(), r.notes)
			}
		})
	}
}
