package identity

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

var quiet = slog.New(slog.NewTextHandler(io.Discard, nil))

// load is loadRecord, which must succeed.
func load(t *testing.T, s persistence.Storage) *Record {
	t.Helper()
	r, err := loadRecord(s, quiet)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// onlyConfig keeps a storage's config file alone, as a lost data directory does.
func onlyConfig(t *testing.T, s persistence.Storage) *memstore.Memory {
	t.Helper()
	b, err := s.LoadConfig()
	if err != nil {
		t.Fatal(err)
	}
	fresh := memstore.New()
	if err := fresh.SaveConfig(b); err != nil {
		t.Fatal(err)
	}
	return fresh
}

// clustered gives the record a map of two nodes with a slot each; alone or in one group.
func clustered(t *testing.T, s persistence.Storage, r *Record, oneGroup bool) {
	t.Helper()
	m := slotmap.NewMap(r.Cluster, slotmap.Node{ID: r.Node, Incarnation: r.Incarnation},
		slotmap.Group{ID: r.Founding})
	other := freshRecord("")
	for _, c := range []slotmap.Change{
		slotmap.AssignSlots(r.Founding, []slotmap.Range{{Start: 0, End: 9}}),
		slotmap.AddNode(slotmap.Node{ID: other.Node, Incarnation: other.Incarnation},
			slotmap.Group{ID: other.Founding}, nil, 0, 0),
	} {
		m = apply(t, m, c)
	}
	if oneGroup {
		m = apply(t, m, slotmap.MoveNode(other.Node, r.Founding))
	}
	raw, err := json.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	r.Map = raw
	if err := save(s, r); err != nil {
		t.Fatal(err)
	}
}

func apply(t *testing.T, m *slotmap.Map, c slotmap.Change) *slotmap.Map {
	t.Helper()
	next, err := m.Apply(c)
	if err != nil {
		t.Fatalf("%s: %v", c.Kind, err)
	}
	return next
}

func TestIdentitySurvivesRestart(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	if again := load(t, s); again.Node != first.Node || again.Incarnation != first.Incarnation ||
		again.Cluster != first.Cluster {
		t.Errorf("was %+v, is %+v", first, again)
	}
}

func TestLostDataDirectory(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	clustered(t, s, first, true)
	lost := onlyConfig(t, s)
	r := load(t, lost)
	if r.Node != first.Node || r.Incarnation == first.Incarnation || r.Replaces != first.Incarnation ||
		r.Founding != "" {
		t.Errorf("came back as %+v, was %+v", r, first)
	}
	i := New(lost, r)
	if err := i.Amend(func(*Record) {}); err != nil {
		t.Fatal(err)
	}
	before, _ := s.LoadConfig()
	if now, _ := lost.LoadConfig(); string(now) != string(before) {
		t.Errorf("a provisional incarnation has changed the config file to %s", now)
	}
	if err := New(s, r).MakeFinal(); !errors.Is(err, ErrOtherDirectory) {
		t.Errorf("with the volume mounted under the running node: %v", err)
	}
	if err := i.MakeFinal(); err != nil {
		t.Fatal(err)
	}
	if again := load(t, lost); again.Incarnation != r.Incarnation ||
		again.Replaces != first.Incarnation {
		t.Errorf("a restart before it rejoined made it %+v, was %+v", again, r)
	}
}

// A volume is mounted under a node that was started without it. Whatever the node does next leaves
// the volume as it is.
func TestDirectoryOfAnotherIncarnation(t *testing.T) {
	for name, use := range map[string]func(*Identity) error{
		"saving the map":   func(i *Identity) error { return i.Amend(func(*Record) {}) },
		"opening a store":  func(i *Identity) error { return i.NoteStore("group-g", true) },
		"removing a store": func(i *Identity) error { return i.RemoveStore("group-g", Proof{}) },
		"being forgotten":  func(i *Identity) error { return i.BeginAnew(false, false, nil, nil) },
		"RESET":            (*Identity).CheckWritable,
	} {
		for _, alone := range []bool{true, false} { // only the other one is provisional
			volume := memstore.New()
			first := load(t, volume)
			if !alone {
				clustered(t, volume, first, true)
			}
			store, err := volume.OpenGroup("group-g", persistence.GroupOptions{})
			if err != nil {
				t.Fatal(err)
			}
			_ = store.Close()
			err = use(New(volume, load(t, onlyConfig(t, volume))))
			names, _ := volume.GroupNames()
			if err == nil || len(names) != 1 || load(t, volume).ServerID() != first.ServerID() {
				t.Errorf("%s, alone %t: %v, and the volume has %v", name, alone, err, names)
			}
		}
	}
}

// An operator empties the data directory first, and restarts the node afterwards.
func TestDirectoryIsEmptiedUnderTheNode(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	clustered(t, s, first, true)
	emptied := onlyConfig(t, s)
	if err := New(emptied, first).Amend(func(*Record) {}); err != nil {
		t.Fatal(err)
	}
	if load(t, emptied).Incarnation == first.Incarnation {
		t.Error("the node has lost its votes, and keeps its incarnation")
	}
}

func TestLostDataDirectoryOfALoneNode(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	r := load(t, onlyConfig(t, s))
	if r.Node != first.Node || r.Incarnation == first.Incarnation || r.Cluster == first.Cluster ||
		r.Replaces != "" {
		t.Errorf("came back as %+v, was %+v", r, first)
	}
}

func TestRefusals(t *testing.T) {
	for _, c := range []struct {
		name, text string
		damage     func(t *testing.T, s *memstore.Memory)
	}{
		{"an edited config file", "checksum", func(t *testing.T, s *memstore.Memory) {
			b, _ := s.LoadConfig()
			_ = s.SaveConfig([]byte(strings.Replace(string(b), `"version":1`, `"version": 1 `, 1)))
			b, _ = s.LoadConfig()
			_ = s.SaveConfig([]byte(strings.Replace(string(b), `"cluster":"`, `"cluster":"0`, 1)))
		}},
		{"another program's config file", "not a cluster config file",
			func(t *testing.T, s *memstore.Memory) { _ = s.SaveConfig([]byte("port 7000\n")) }},
		{"redis-server's config file", "of redis-server, which may still need it",
			func(t *testing.T, s *memstore.Memory) {
				_ = s.SaveConfig([]byte("vars currentEpoch 1 lastVoteEpoch 0\n"))
			}},
		{"a data directory of another node", "must not share", func(t *testing.T, s *memstore.Memory) {
			_ = saveDiskIdentity(s,
				&diskIdentity{Node: slotmap.NodeID(strings.Repeat("1", 40)), Incarnation: "2"})
		}},
		{"a data directory that was missing at a start", "started without",
			func(t *testing.T, s *memstore.Memory) { _ = saveConfig(s, load(t, onlyConfig(t, s))) }},
		{"a damaged identity in the data directory", "damaged",
			func(t *testing.T, s *memstore.Memory) {
				_ = s.WriteFile(identityFile, []byte(`{"no`))
			}},
	} {
		s := memstore.New()
		load(t, s)
		c.damage(t, s)
		if r, err := loadRecord(s, quiet); err == nil || !strings.Contains(err.Error(), c.text) {
			t.Errorf("%s: got %+v, %v; wanted an error with %q", c.name, r, err, c.text)
		}
	}
}

// Scripts for redis-server make the file before the first start. Beside data it is a lost one.
func TestEmptyConfigFile(t *testing.T) {
	for _, content := range []string{"", "\n"} {
		s := memstore.New()
		_ = s.SaveConfig([]byte(content))
		load(t, s)
		_ = s.SaveConfig([]byte(content))
		if _, err := loadRecord(s, quiet); err == nil || !strings.Contains(err.Error(), "restore it") {
			t.Errorf("%q beside data: %v", content, err)
		}
	}
}

func TestConfigFileLostButDataThere(t *testing.T) {
	s := memstore.New()
	load(t, s)
	identity, err := s.ReadFile(identityFile)
	if err != nil {
		t.Fatal(err)
	}
	bare := memstore.New()
	_ = bare.WriteFile(identityFile, identity)
	if _, err := loadRecord(bare, quiet); err == nil || !strings.Contains(err.Error(), "missing") {
		t.Errorf("a data directory without its config file: %v", err)
	}
	// The data directory may have the only copy of its keys, and the advice has to say so.
	_ = s.SaveConfig([]byte("damaged"))
	for _, disk := range []*memstore.Memory{bare, s} {
		_, err := loadRecord(disk, quiet)
		if err == nil || !strings.Contains(err.Error(), "only copy") {
			t.Errorf("no warning in: %v", err)
		}
	}
}

// A node that has lost one group's directory removes no other: it may be the last that has them,
// and what the map says of other members may be old.
func TestMissingGroupDirectory(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	clustered(t, s, first, true)
	own := "group-" + string(first.Founding)
	for _, name := range []string{own, "group-lost"} {
		store, err := s.OpenGroup(name, persistence.GroupOptions{})
		if err != nil {
			t.Fatal(err)
		}
		_ = store.Close()
		if err := noteStore(s, name, true); err != nil {
			t.Fatal(err)
		}
	}
	load(t, s) // both are there
	if err := s.RemoveGroup("group-lost"); err != nil {
		t.Fatal(err)
	}
	if r, err := loadRecord(s, quiet); err == nil ||
		!strings.Contains(err.Error(), "group-lost is missing in the data directory: put it back") {
		t.Errorf("got %+v, %v", r, err)
	}
	if names, _ := s.GroupNames(); !slices.Equal(names, []string{own}) {
		t.Errorf("left: %v", names)
	}
}

func TestInterruptedReset(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	store, err := s.OpenGroup("group-old", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_ = store.Close()
	next := freshRecord("")
	next.ResetFrom = slotmap.ServerID(first.Node, first.Incarnation)
	if err := saveConfig(s, next); err != nil { // and the process dies
		t.Fatal(err)
	}
	if r := load(t, s); r.Node != next.Node {
		t.Errorf("came back as %s, the reset had made it %s", r.Node, next.Node)
	}
	if names, _ := s.GroupNames(); len(names) != 0 {
		t.Errorf("left behind: %v", names)
	}
	load(t, s)
}

// Somebody puts the data back that a node had before it was reset. They do not belong to the node
// that it is now, which does not remove them.
func TestDataFromBeforeAReset(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	before, err := s.ReadFile(identityFile)
	if err != nil {
		t.Fatal(err)
	}
	i := New(s, first)
	if err := i.BeginAnew(false, true, nil, nil); err != nil {
		t.Fatal(err)
	}
	if err := i.Amend(func(r *Record) { r.Map = json.RawMessage("{}") }); err != nil {
		t.Fatal(err)
	}
	store, err := s.OpenGroup("group-old", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_ = store.Close()
	if err := s.WriteFile(identityFile, before); err != nil {
		t.Fatal(err)
	}
	r, err := loadRecord(s, quiet)
	if err == nil || !strings.Contains(err.Error(), "belongs to node") {
		t.Errorf("got %+v, %v", r, err)
	}
	if names, _ := s.GroupNames(); len(names) != 1 {
		t.Error("the data are gone")
	}
}

// A data directory with groups that does not say whose they are is nobody's: to begin anew
// beside them would be to forget them.
func TestGroupsWithoutIdentity(t *testing.T) {
	s := memstore.New()
	load(t, s)
	orphan := onlyConfig(t, s)
	store, err := orphan.OpenGroup("group-g", persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_ = store.Close()
	if r, err := loadRecord(orphan, quiet); err == nil ||
		!strings.Contains(err.Error(), "there are groups (group-g, for example)") {
		t.Errorf("got %+v, %v", r, err)
	}
}

// TestEveryByteOfIdentity inverts each byte of the config file and of the data directory's
// identity, and cuts them off at each length: the node is refused with advice, or is who it
// was. Nothing is removed, and no incarnation begins.
func TestEveryByteOfIdentity(t *testing.T) {
	s := memstore.New()
	first := load(t, s)
	clustered(t, s, first, true)
	name := "group-" + string(first.Founding)
	store, err := s.OpenGroup(name, persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	_ = store.Close()
	if err := noteStore(s, name, true); err != nil {
		t.Fatal(err)
	}
	config, err := s.LoadConfig()
	if err != nil {
		t.Fatal(err)
	}
	identity, err := s.ReadFile(identityFile)
	if err != nil {
		t.Fatal(err)
	}
	try := func(what string, c, i []byte) {
		t.Helper()
		_ = s.SaveConfig(c)
		_ = s.WriteFile(identityFile, i)
		r, err := loadRecord(s, quiet)
		if err != nil && !strings.Contains(err.Error(), "restore") {
			t.Errorf("%s: no advice in %v", what, err)
		}
		if err == nil &&
			(r.Node != first.Node || r.Incarnation != first.Incarnation || r.Replaces != "" ||
				string(r.Map) != string(first.Map)) {
			t.Errorf("%s: it is %+v, was %+v", what, r, first)
		}
		if names, _ := s.GroupNames(); len(names) != 1 {
			t.Fatalf("%s: the group is gone", what)
		}
	}
	each := func(file string, whole []byte, use func(what string, b []byte)) {
		for i := range whole {
			for _, mask := range []byte{0xff, 1, 1 << 5} { // the last makes other letters of letters
				flipped := append([]byte{}, whole...)
				flipped[i] ^= mask
				use(fmt.Sprintf("%s, byte %d ^ %#x", file, i, mask), flipped)
			}
			use(fmt.Sprintf("%s, cut at %d", file, i), whole[:i])
		}
	}
	each("config file", config, func(what string, b []byte) { try(what, b, identity) })
	each("identity", identity, func(what string, b []byte) { try(what, config, b) })
	try("whole", config, identity)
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

// unsureDisk is a storage that says it is full, and writes the data directory's identity once more
// all the same.
type unsureDisk struct {
	persistence.Storage
	written bool
}

func (d *unsureDisk) WriteFile(name string, b []byte) error {
	if !d.written {
		d.written = d.Storage.WriteFile(name, b) == nil
	}
	return syscall.ENOSPC
}

// A reset fails after a write that had its effect. It goes on under the same new name, so
// that the node can start whenever it dies.
func TestResetThatIsTriedAgain(t *testing.T) {
	s := memstore.New()
	before := load(t, s)
	i := New(&unsureDisk{Storage: s}, before)
	if i.BeginAnew(false, false, nil, nil) == nil {
		t.Fatal("written to a full disk")
	}
	if i.Amend(func(*Record) {}) == nil {
		t.Error("the old name is written in the middle of a reset")
	}
	if i.BeginAnew(false, false, nil, nil) == nil {
		t.Error("an identity that may not be synced is taken for written")
	}
	if load(t, s).ServerID() == before.ServerID() {
		t.Error("the node starts under its old name")
	}
}

// A node that could not write that it joins a cluster does not take it for written when it tries
// again: taken in, and restarted before it has moved, it would never learn that it has another
// cluster.
func TestJoiningIsWrittenBeforeItCounts(t *testing.T) {
	s := &fullDisk{Storage: memstore.New()}
	i := New(s, load(t, s))
	s.full = true
	join := OpenJoin{Joining: "10.0.0.7:17000", JoinCluster: "other"}
	for range 2 {
		if i.NoteJoin(join) == nil {
			t.Error("written to a full disk")
		}
	}
	if j := i.Record(); j.JoinCluster != "" {
		t.Errorf("it joins %s, says the memory only", j.JoinCluster)
	}
	s.full = false
	if err := i.NoteJoin(join); err != nil {
		t.Error(err)
	}
	if r := load(t, s); r.JoinCluster != "other" {
		t.Errorf("the file has %q", r.JoinCluster)
	}
}

// A node that is reset remembers the name that it had last, however many disks it has lost.
func TestResetAfterManyLostDisks(t *testing.T) {
	r := &Record{Node: "n", Incarnation: randomHex(incarnationSize)}
	for lost := range 2 * maxRemembered {
		if !slices.Contains(r.successor(r.Node, nil).FormerIDs, r.ServerID()) {
			t.Fatalf("after %d lost disks RESET forgets the name by which the cluster knows it", lost)
		}
		r.LostToo = AppendBounded(r.LostToo, r.Incarnation)
		r.Incarnation = randomHex(incarnationSize)
	}
}

// Kept users leave the checksum of the rest as it is, and damage to them is noticed all the same.
func TestKeptUsersHaveTheirOwnChecksum(t *testing.T) {
	r := freshRecord("").successor("", []*slotmap.User{{Name: "default", Rules: "off"}})
	b, err := r.encode()
	if err != nil {
		t.Fatal(err)
	}
	read, err := decodeRecord(b)
	if err != nil || len(read.Kept.Users) != 1 {
		t.Fatalf("read %v, %v", read, err)
	}
	read.Kept = KeptUsers{}
	if sum, _ := read.sum(); sum != read.Sum {
		t.Error("a build that does not know kept users would refuse the file")
	}
	if _, err := decodeRecord(bytes.Replace(b, []byte(`"off"`), []byte(`"on"`), 1)); err == nil {
		t.Error("changed rules are accepted")
	}
}

// The hash of the password outlasts a reset, leaves the checksum of the rest as it is, and is not
// taken for that of another password when it is damaged.
func TestPasswordHashHasItsOwnChecksum(t *testing.T) {
	r := freshRecord("")
	r.Password = withSum("salted")
	b, err := r.successor("", nil).encode()
	if err != nil {
		t.Fatal(err)
	}
	read, err := decodeRecord(b)
	if err != nil || read.Password != r.Password {
		t.Fatalf("read %v, %v", read, err)
	}
	read.Password = PasswordHash{}
	if sum, _ := read.sum(); sum != read.Sum {
		t.Error("a build that does not know the hash would refuse the file")
	}
	if _, err := decodeRecord(bytes.Replace(b, []byte("salted"), []byte("halted"), 1)); err == nil {
		t.Error("a changed hash is accepted")
	}
}

// A note stops the incarnation that wrote it, and no later one.
func TestNotes(t *testing.T) {
	for cause, text := range map[Cause]string{Diverged: "differs", Lost: "aside to rejoin"} {
		s := memstore.New()
		i := New(s, load(t, s))
		if err := i.WriteNote(Note{Cause: cause, Reason: "the reason"}); err != nil {
			t.Fatal(err)
		}
		_, err := Load(s, slotmap.NewestLevel, quiet)
		if err == nil || !strings.Contains(err.Error(), text) ||
			!strings.Contains(err.Error(), "the reason") {
			t.Errorf("%s: %v", cause, err)
		}
		note, _ := s.ReadFile(cause.file())
		emptied := onlyConfig(t, s)
		_ = emptied.WriteFile(cause.file(), note)
		if _, err := Load(emptied, slotmap.NewestLevel, quiet); err != nil {
			t.Errorf("%s, without the data: %v", cause, err)
		}
	}
}

// Writers of one file share its temporary file, so they have to take turns.
func TestNotesAtOnce(t *testing.T) {
	s, err := persistence.OpenDir(t.TempDir(), "nodes.conf", quiet)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	i := New(s, load(t, s))
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			if err := i.WriteNote(Note{Cause: Lost, Reason: "the reason"}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
}

func TestNoteOfTheSecondFormat(t *testing.T) {
	s := memstore.New()
	_ = s.WriteFile("diverged.json", fmt.Appendf(nil,
		`{"version":1,"incarnation":%q,"group":"g","reason":"why"}`, load(t, s).Incarnation))
	_, err := Load(s, slotmap.NewestLevel, quiet)
	if err == nil || !strings.Contains(err.Error(), "group g differs") {
		t.Error(err)
	}
}

// The config file's version follows the cluster's level, so a build that is too old refuses it.
func TestLevelOfConfigFile(t *testing.T) {
	s := memstore.New()
	r := load(t, s)
	clustered(t, s, r, false)
	file := func() string {
		b, err := s.LoadConfig()
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	saved := string(r.Map)
	for level := slotmap.LevelFirst; level <= slotmap.NewestLevel; level++ {
		r.Map = []byte(strings.Replace(saved, `"v":2`, fmt.Sprintf(`"v":%d`, level), 1))
		if err := save(s, r); err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(file(), fmt.Sprintf(`{"version":%d,`, level+1)) ||
			load(t, s).Level() != level {
			t.Errorf("at level %d: %.40s", level, file())
		}
	}
	if err := s.SaveConfig([]byte(`{"version":200,"new":"field"}`)); err != nil {
		t.Fatal(err)
	}
	_, err := Load(s, slotmap.NewestLevel, quiet)
	if !errors.Is(err, slotmap.ErrLevel) || strings.Contains(err.Error(), "remove") {
		t.Errorf("of a later build: %v", err)
	}
}
