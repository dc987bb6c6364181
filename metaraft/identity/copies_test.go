package identity

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// process is one run of a node, without a network.
type running struct {
	*Stamps
	t            *testing.T
	finds        *running // answers at every address; nil: nobody does
	lists        string   // the incarnation of every node in its map
	failed       error
	disconnected int
}

func runOn(t *testing.T, s persistence.Storage) *running {
	t.Helper()
	p := &running{t: t}
	var err error
	p.Stamps, err = LoadStamps(start(t, s), StampDeps{
		Listed: func(slotmap.NodeID) *slotmap.Node { return &slotmap.Node{Incarnation: p.lists} },
		Ask: func(string) (bus.Greeting, error) {
			if p.finds == nil {
				return bus.Greeting{}, errors.New("no answer")
			}
			return p.finds.greeting(), nil
		},
		Disconnect: func(slotmap.NodeID) { p.disconnected++ },
		Fail:       func(err error) { p.failed = err },
	})
	must(t, err)
	return p
}

func (p *running) greeting() bus.Greeting {
	return bus.Greeting{Identity: p.identity.OnBus(), Stamp: p.Own()}
}

// mapWith returns a map that has the node of p.
func mapWith(p *running) *slotmap.Map {
	r := p.identity.Record()
	return slotmap.NewMap("c", slotmap.Node{ID: r.Node, Incarnation: r.Incarnation},
		slotmap.Group{ID: "g"})
}

func (p *running) raise() *running {
	p.t.Helper()
	must(p.t, p.Save(mapWith(p), true))
	return p
}

// judges checks what p says to another process.
func (p *running) judges(other *running, want error) {
	p.t.Helper()
	if err := p.Accept(other.greeting()); !errors.Is(err, want) {
		p.t.Errorf("got %v, want %v", err, want)
	}
}

func TestOldCopies(t *testing.T) {
	disk, peerDisk := memstore.New(), memstore.New()
	peer := runOn(t, peerDisk)
	runOn(t, disk).raise()
	cold := disk.Copy()
	original := runOn(t, disk).raise()
	hot := disk.Copy()
	peer.judges(original.raise(), nil)
	must(t, peer.Save(mapWith(original), false))
	for _, peer := range []*running{peer, runOn(t, peerDisk)} {
		for _, files := range []*memstore.Memory{cold, hot} {
			copied := runOn(t, files.Copy())
			peer.judges(copied, bus.ErrOldCopy)
			peer.judges(copied.raise().raise().raise(), bus.ErrOldCopy)
		}
		peer.judges(runOn(t, disk), nil)
	}
}

// A peer that knows no better accepts a copy that is only starting, and the original afterwards.
func TestStartingCopyLeavesNoRecord(t *testing.T) {
	disk, peer := memstore.New(), runOn(t, memstore.New())
	original := runOn(t, disk).raise()
	copied := runOn(t, disk.Copy())
	peer.judges(copied, nil)
	peer.judges(original.raise(), nil)
	if peer.disconnected != 1 {
		t.Errorf("connections were closed %d times", peer.disconnected)
	}
}

func TestCloneBesideItsOriginal(t *testing.T) {
	disk := memstore.New()
	original := runOn(t, disk).raise()
	clustered(t, disk, original.identity.Record(), true)
	for _, files := range []*memstore.Memory{disk.Copy(), onlyConfig(t, disk)} {
		peer := runOn(t, memstore.New())
		peer.finds = original
		peer.judges(runOn(t, files), bus.ErrStillRuns)
		peer.judges(original, nil)
	}
}

// A node has rejoined without its data, while its former machine runs at the listed address. Either
// the peer or the successor may be the first to learn of that.
func TestReplacedIncarnationStopsNoSuccessor(t *testing.T) {
	for _, peerKnows := range []bool{true, false} {
		disk, peer := memstore.New(), runOn(t, memstore.New())
		former := runOn(t, disk).raise()
		clustered(t, disk, former.identity.Record(), true)
		successor := runOn(t, onlyConfig(t, disk))
		r := successor.identity.Record()
		peer.finds, peer.lists = former, r.Replaces
		peer.judges(successor, bus.ErrStillRuns)
		if peerKnows {
			peer.lists = r.Incarnation
		} else {
			must(t, successor.identity.Move(r.Cluster, r.Key, r.Map))
		}
		peer.judges(successor, nil)
		peer.finds, peer.lists = successor, r.Incarnation
		peer.judges(former, bus.ErrStillRuns)
	}
}

// The node has moved, and its former machine starts at the address that a peer knows.
func TestStartingProcessStopsNoOther(t *testing.T) {
	disk, peer := memstore.New(), runOn(t, memstore.New())
	runOn(t, disk).raise()
	peer.finds = runOn(t, disk.Copy())
	peer.judges(runOn(t, disk), nil)
}

func TestCrashLoopOutlastsTheRecord(t *testing.T) {
	for _, starts := range []int{maxRuns - 1, maxRuns, 2 * maxRuns} {
		disk, peer := memstore.New(), runOn(t, memstore.New())
		peer.judges(runOn(t, disk).raise(), nil)
		for range starts {
			runOn(t, disk).raise()
		}
		peer.judges(runOn(t, disk), nil)
	}
}

// failingDisk fails each write of a file of the data directory, before or after its effect.
type failingDisk struct {
	persistence.Storage
	writes bool
}

func (d failingDisk) WriteFile(name string, b []byte) error {
	if d.writes {
		_ = d.Storage.WriteFile(name, b)
	}
	return syscall.ENOSPC
}

func TestUnwrittenCountIsNotShown(t *testing.T) {
	for _, writes := range []bool{false, true} {
		disk, peer := memstore.New(), runOn(t, memstore.New())
		runOn(t, disk).raise()
		full := runOn(t, failingDisk{disk, writes})
		if full.Save(mapWith(full), true) == nil || full.IsCounted() {
			t.Error("counted on a full disk")
		}
		peer.judges(full, nil)
		peer.judges(runOn(t, disk), nil)
	}
}

// A refusal stops a process only if it comes from a peer that is no copy itself.
func TestRefusal(t *testing.T) {
	disk, peerDisk := memstore.New(), memstore.New()
	p, peer := runOn(t, disk), runOn(t, peerDisk).raise()
	oldPeer := runOn(t, peerDisk.Copy())
	p.judges(peer.raise(), nil)
	if p.Refused(oldPeer.greeting(), bus.ErrOldCopy); p.failed != nil {
		t.Fatalf("stopped by a copy: %v", p.failed)
	}
	p.Refused(peer.greeting(), bus.ErrOldCopy)
	_, err := Load(disk, slotmap.NewestLevel, quiet)
	if p.failed == nil || err == nil || !strings.Contains(err.Error(), "are a copy") {
		t.Errorf("it ends with %v, and starts with %v", p.failed, err)
	}
}

func TestEveryByteOfStamps(t *testing.T) {
	disk, peer := memstore.New(), runOn(t, memstore.New()).raise()
	p := runOn(t, disk)
	p.judges(peer, nil)
	must(t, p.Save(mapWith(peer), true))
	whole, _ := disk.ReadFile(stampsFile)
	for i := range whole {
		flipped := bytes.Clone(whole)
		flipped[i] ^= 1
		for _, damaged := range [][]byte{flipped, whole[:i]} {
			must(t, disk.WriteFile(stampsFile, damaged))
			if _, err := loadStamps(disk); err == nil || !strings.Contains(err.Error(), "damaged") {
				t.Errorf("%s: %v", damaged, err)
			}
		}
	}
}

// What decodes encodes to the same bytes.
func FuzzDecodeStamp(f *testing.F) {
	f.Add(stamp{process: 1}.encode())
	f.Add(stamp{process: 3, runs: []run{{1, 4}, {3, 5}}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := decodeStamp(b)
		if err == nil && len(b) > 0 && !slices.Equal(s.encode(), b) {
			t.Errorf("%x is encoded as %x", b, s.encode())
		}
	})
}
