package node

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Who is refused a TAKEOVER is told what to do: a witness cannot take over itself.
func TestWhatStopsTakeover(t *testing.T) {
	group := &slotmap.Group{Members: []slotmap.NodeID{"me", "r"}, Witness: "w"}
	for id, want := range map[slotmap.NodeID]string{
		"w": "stop it, and repeat this", "former": "stop it, and repeat this",
		"r": "send it CLUSTER FAILOVER TAKEOVER instead",
	} {
		h := &logPeer{Node: &slotmap.Node{ID: id, Host: "192.0.2.7", Port: 7000}}
		err := hasMoreError(group, h, true)
		if !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "192.0.2.7:7000") {
			t.Errorf("%s: %v", id, err)
		}
	}
}
