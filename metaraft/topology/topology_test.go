package topology

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node that comes under an older incarnation than the map's, or that the map does not know,
// reaches no data group; the metadata channel tells it what it has missed.
func TestAdmit(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "self", Incarnation: "1"}, slotmap.Group{ID: "g"})
	m = apply(t, m,
		slotmap.AddNode(slotmap.Node{ID: "peer", Incarnation: "2"}, slotmap.Group{ID: "h"}, nil, 0, 0))
	known := New(m, identity.New(nil, &identity.Record{}), nil)
	for _, c := range []struct {
		node, incarnation string
		admitted          string // the kinds of channels
	}{
		{"peer", "2", "mgwrt"}, {"peer", "1", "m"}, {"peer", "3", "m"}, {"nobody", "1", "mr"},
	} {
		for _, kind := range []byte{
			bus.KindMeta, bus.KindGroup, bus.KindWitness, bus.KindRPC, bus.KindTunnel,
		} {
			err := known.Admit(bus.Identity{Cluster: "c", Node: c.node, Incarnation: c.incarnation},
				bus.Channel{Kind: kind, Group: "g"})
			if (err == nil) != strings.ContainsRune(c.admitted, rune(kind)) {
				t.Errorf("%s:%s on channel %c: %v", c.node, c.incarnation, kind, err)
			}
		}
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
