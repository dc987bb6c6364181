package node

import (
	"errors"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Who is refused a TAKEOVER is told what to do: a witness cannot take over itself.
func TestWhatStopsTakeover(t *testing.T) {
	group := &slotmap.Group{Members: []slotmap.NodeID{"me", "r"}, Witness: "w"}
	for id, want := range map[slotmap.NodeID]string{
		"w": "this node cannot copy from it", "former": "To give these writes up, stop it",
		"r": "send it CLUSTER FAILOVER TAKEOVER instead", "silent": "mend the link",
	} {
		node := &slotmap.Node{ID: id, Host: "192.0.2.7", Port: 7000}
		h := &logPeer{Node: node, answers: id != "silent", role: roleWitness}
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
