package datadir

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/jepsen/formats"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestBoundOfScripts(t *testing.T) {
	dirs := formats.Unpack(t, "format1/slow-script")
	hasSlow := func(o Options) (bool, error) {
		o.Scratch = t.TempDir()
		c, err := Read(t.Context(), dirs, o)
		if err != nil {
			return false, err
		}
		file, err := os.Open(c.Groups[0].File)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		table, _ := command.NewTable(command.Specs())
		machine, err := fsm.Load(file, fsm.Options{Table: table})
		if err != nil {
			t.Fatal(err)
		}
		return machine.CountKeys(0, slotmap.KeySlot([]byte("slow"))) == 1, nil
	}
	if has, err := hasSlow(Options{}); !has || err != nil {
		t.Errorf("a script that release 0.1.0 has run to its end: its key is there: %v, %v", has, err)
	}
	_, err := hasSlow(Options{ScriptSteps: 1_000_000})
	if err == nil || !strings.Contains(err.Error(), "does not end within") ||
		!strings.Contains(err.Error(), "for i") {
		t.Errorf("the error does not name the script: %v", err)
	}
	if has, err := hasSlow(Options{ScriptSteps: 1_000_000, Salvage: true}); has || err != nil {
		t.Errorf("with Salvage: the key is there: %v, %v", has, err)
	}
}

// The revisions that release 0.1.0 has logged for WATCH must be those of the replay.
func TestFormat1Revisions(t *testing.T) {
	table, err := command.NewTable(format1Specs(0, nil))
	if err != nil {
		t.Fatal(err)
	}
	machine := fsm.New(fsm.Options{Table: table})
	machine.ChangeGates([]fsm.GateChange{{To: slotmap.SlotCount - 1, Gate: fsm.GateOwned, Epoch: 1}})
	for i, step := range []struct {
		line string
		a, b uint64 // the revisions of both keys afterwards
	}{
		{"RPUSH {l}a 1 2 3 4 5", 1, 0}, {"LTRIM {l}a 0 -1", 1, 0}, {"LTRIM {l}a -5 4", 1, 0},
		{"LTRIM {l}a 0 3", 2, 0}, {"LMOVE {l}a {l}b LEFT RIGHT", 3, 4}, {"RPOPLPUSH {l}a {l}b", 5, 6},
		{"RPOPLPUSH {l}a {l}a", 7, 6}, {"LMOVE {l}a {l}b UP DOWN", 7, 6},
	} {
		op := &fsm.Op{Args: bytes.Fields([]byte(step.line)), Slot: int32(slotmap.KeySlot([]byte("l")))}
		op.Spec, _ = table.Resolve(op.Args)
		var e fsm.Encoder
		e.Begin(fsm.Header{Kind: fsm.KindCommands, Level: slotmap.LevelFirst})
		e.AddOp(op)
		if err := machine.Apply(uint64(i+1), 1, e.Finish(), nil); err != nil {
			t.Fatal(err)
		}
		a := machine.WatchKey(0, []byte("{l}a"), 0).Rev
		b := machine.WatchKey(0, []byte("{l}b"), 0).Rev
		if a != step.a || b != step.b {
			t.Errorf("%s: revisions %d and %d, want %d and %d", step.line, a, b, step.a, step.b)
		}
	}
}

// A script of release 0.1.0 stores what it has stored then.
func TestFormat1Scripts(t *testing.T) {
	table, err := command.NewTable(format1Specs(0, nil))
	if err != nil {
		t.Fatal(err)
	}
	machine := fsm.New(fsm.Options{Table: table})
	machine.ChangeGates([]fsm.GateChange{{To: slotmap.SlotCount - 1, Gate: fsm.GateOwned, Epoch: 1}})
	const script = `redis.call('set',0.1,1);os.clock();redis.call('del',0.1)`
	op := &fsm.Op{Args: bytes.Fields([]byte("EVAL " + script + " 0")), Slot: fsm.NoSlot}
	op.Spec, _ = table.Resolve(op.Args)
	var e fsm.Encoder
	e.Begin(fsm.Header{Kind: fsm.KindCommands, Level: slotmap.LevelFirst})
	e.AddOp(op)
	if err := machine.Apply(1, 1, e.Finish(), nil); err != nil {
		t.Fatal(err)
	}
	if machine.CountKeys(0, slotmap.KeySlot([]byte("0.10000000000000001"))) != 1 {
		t.Error("the key is missing, or has other digits")
	}
}

// dataStore returns the directory of a node's only data store.
func dataStore(t *testing.T, dir string) string {
	t.Helper()
	stores, _ := filepath.Glob(filepath.Join(dir, "nodes.data/groups/group-*"))
	if len(stores) != 1 {
		t.Fatalf("%s has the stores %q", dir, stores)
	}
	return stores[0]
}

// withStorage calls do with the storage of a node that does not run.
func withStorage(t *testing.T, dir string, do func(*persistence.Dir) error) {
	t.Helper()
	d, err := persistence.OpenDir(dir, "nodes.conf", slog.New(slog.DiscardHandler))
	if err == nil {
		err = errors.Join(do(d), d.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// read is Read, and wants an error with that text, or none for "".
func read(t *testing.T, want string, o Options, paths ...string) *Cluster {
	t.Helper()
	o.Scratch = t.TempDir()
	c, err := Read(t.Context(), paths, o)
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Fatalf("got %v, want %q", err, want)
	}
	return c
}

// A voter whose log is empty or torn may have acknowledged writes that only the missing one has.
func TestVotersThatProveNothing(t *testing.T) {
	const gap = "2 of their 3 voters"
	dirs := formats.Unpack(t, "format2/skipped")
	read(t, "", Options{}, dirs[:2]...)
	for _, dir := range dirs[1:] {
		if err := os.WriteFile(filepath.Join(dataStore(t, dir), "torn"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	read(t, gap, Options{}, dirs[:2]...)
	read(t, "", Options{}, dirs...)

	dirs = formats.Unpack(t, "format2/skipped")
	name := filepath.Base(dataStore(t, dirs[1]))
	withStorage(t, dirs[1], func(d *persistence.Dir) error {
		removed := d.RemoveGroup(name)
		_, err := d.OpenGroup(name, persistence.GroupOptions{})
		return errors.Join(removed, err)
	})
	read(t, gap, Options{}, dirs[:2]...)
}

// The lost master of format2/takeover has the older generation, with a longer log.
func TestSetAsideIsReadOnlyIfNamed(t *testing.T) {
	setAside := func(dir string) string {
		name := filepath.Base(dataStore(t, dir))
		withStorage(t, dir, func(d *persistence.Dir) error { return d.SetAsideGroup(name) })
		return filepath.Join(dir, "nodes.data", persistence.SetAsideName)
	}
	dirs := formats.Unpack(t, "format2/takeover")
	aside := setAside(dirs[0])
	c := read(t, "", Options{}, dirs...)
	if !slices.Contains(c.Notes, aside+" is left out: name it to import it") {
		t.Errorf("the notes are %q", c.Notes)
	}
	for _, g := range c.Groups {
		if strings.HasPrefix(g.Source, dirs[0]) {
			t.Errorf("slots %v are taken from %s", g.Slots, g.Source)
		}
	}
	read(t, "may be older", Options{Salvage: true}, append(dirs, aside)...)
	read(t, "was set aside", Options{}, aside)
	c = read(t, "", Options{Salvage: true}, aside)
	if len(c.Groups) != 1 || !strings.HasPrefix(c.Groups[0].Source, aside) {
		t.Errorf("the groups are %v", c.Groups)
	}
	another := setAside(formats.Unpack(t, "format2/bolt")[0])
	read(t, "name one of them", Options{Salvage: true}, aside, another)
}
