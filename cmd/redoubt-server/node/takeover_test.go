package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Who is refused a TAKEOVER is told what to do: a witness cannot take over itself.
func TestWhatStopsTakeover(t *testing.T) {
	group := &slotmap.Group{Members: []slotmap.NodeID{"me", "r"}, Witness: "w"}
	for id, want := range map[slotmap.NodeID]string{
		"w": "leave it running", "compacted": "To give its writes up, stop the witness",
		"r": "send it CLUSTER FAILOVER TAKEOVER instead", "silent": "mend the link",
	} {
		node := &slotmap.Node{ID: id, Host: "192.0.2.7", Port: 7000}
		h := &logPeer{Node: node, answers: id != "silent", role: roleWitness}
		if id == "compacted" {
			h.refusal = replica.ErrCompacted
		}
		err := hasMoreError(group, h, true)
		if !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "192.0.2.7:7000") {
			t.Errorf("%s: %v", id, err)
		}
	}
}

// An origin that asks again after a restart gets as many attempts as it did the first time.
func TestOldFailureToOpenIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w witnessStore
		for range 2 {
			_, err := w.get(func() (*persistence.GroupStore, error) { return nil, syscall.EMFILE })
			var remote *bus.RemoteError
			if !errors.As(err, &remote) || remote.Code != codeOpening {
				t.Fatalf("the store is given up: %v", err)
			}
			time.Sleep(time.Minute) // virtual
		}
	})
}

// The origin gives up a witness's entries at once if the answer has codeNoEntries. A node that is
// out of file descriptors for a moment must not answer so.
func TestWitnessIsAskedAgainAfterASystemError(t *testing.T) {
	key := memberKey{"g", roleWitness, 0}
	gs := &groups{witnesses: newClosedWitnesses()}
	gs.witnesses.stores[key] = &witnessStore{opened: make(chan struct{})}
	close(gs.witnesses.stores[key].opened)
	for failure, want := range map[error]bool{syscall.EMFILE: false, errors.New("damage"): true} {
		serve := gs.serveWitness(func(*witnessStore, witnessRequest) ([]byte, error) {
			return nil, failure
		})
		_, err := serve(t.Context(), bus.Identity{}, []byte(`{"store":"`+key.store()+`"}`))
		var remote *bus.RemoteError
		if final := errors.As(err, &remote) && remote.Code == codeNoEntries; final != want {
			t.Errorf("%v: the refusal is final: %v", failure, final)
		}
	}
}

// The witness has another snapshot in the middle of a copy, a longer or a shorter one. That is no
// reason for the origin to give up, or to end.
func TestCopyFromTheWitnessBeginsAnew(t *testing.T) {
	for _, second := range []int{200, 50} {
		synctest.Test(t, func(t *testing.T) {
			node, key := &slotmap.Node{ID: "w", Incarnation: "1"}, memberKey{"g", roleWitness, 0}
			b, err := bus.Open(bus.Deps{
				Network: memnet.New().Host("w"),
				Self:    func() bus.Identity { return bus.Identity{Cluster: "c", Node: "w", Incarnation: "1"} },
				Resolve: func(string) (string, error) { return "w:17000", nil },
			}, "w:17000")
			if err != nil {
				t.Fatal(err)
			}
			defer b.Close()
			gs := &groups{process: &process{bus: b, ctx: t.Context()}, witnesses: newClosedWitnesses()}
			gs.witnesses.stores[key] = &witnessStore{opened: make(chan struct{})}
			close(gs.witnesses.stores[key].opened)
			size := 100
			part := func(_ *witnessStore, r witnessRequest) ([]byte, error) {
				defer func() { size = second }()
				open := func() ([]byte, io.ReadCloser, error) {
					about := fmt.Appendf(nil, `{"Version":1,"Index":%d,"Term":1,"Size":%[1]d}`, size)
					return about, io.NopCloser(bytes.NewReader(make([]byte, size))), nil
				}
				return new(shardgroup.SnapshotSource).Part(uint64(r.Offset), open)
			}
			b.Handle(methodSnapshot, gs.serveWitness(part))
			store, err := memstore.New().OpenGroup("g", persistence.GroupOptions{})
			if err != nil {
				t.Fatal(err)
			}
			for _, want := range []int{0, second} {
				err := witnessCopy{gs: gs, node: node, from: key, to: store}.replaceLog()
				if last, _ := replica.LastOf(store); err != nil || last.Index != uint64(want) {
					t.Errorf("the store ends at %d, not at %d: %v", last.Index, want, err)
				}
			}
		})
	}
}

// unremovable is a disk on which stores cannot be removed.
type unremovable struct{ persistence.Storage }

func (unremovable) RemoveGroup(string) error { return syscall.ENOSPC }

// The store of a closed witness could not be removed. The origin of a TAKEOVER can still read it.
func TestWitnessThatWasNotRemovedStaysListed(t *testing.T) {
	disk, key := unremovable{memstore.New()}, memberKey{"ended", roleWitness, 0}
	store, err := disk.OpenGroup(key.store(), persistence.GroupOptions{})
	if err != nil || store.Close() != nil {
		t.Fatalf("no store: %v", err)
	}
	gs := &groups{
		process:  &process{dep: Deps{Storage: disk}, log: slog.New(slog.DiscardHandler)},
		identity: identity.New(disk, &identity.Record{}), witnesses: newClosedWitnesses(),
		older: map[memberKey]bool{key: true}, topology: new(topology),
	}
	m := slotmap.NewMap("c", slotmap.Node{ID: "n", Group: "g"}, slotmap.Group{ID: "g"})
	gs.topology.current.Store(m)
	gs.witnesses.add(key)
	if gs.dropOlder(m) {
		t.Fatal("the store counts as removed")
	}
	if gs.witnesses.stores[key] == nil {
		t.Error("the store is not listed for requests any more")
	}
}
