package topology

import (
	"testing"

	"github.com/redoubtdb/redoubt/metaraft/identity"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A peer gets the list of addresses only if it could learn something from it.
func TestSameAddressesAreNotSent(t *testing.T) {
	m := slotmap.NewMap("c", slotmap.Node{ID: "a", Incarnation: "1", Moved: 2}, slotmap.Group{ID: "g"})
	v := &Addresses{topology: New(m, identity.New(nil, &identity.Record{}), nil)}
	for name, theirs := range map[string][]*slotmap.Node{
		"the same":            {{ID: "a", Incarnation: "1", Moved: m.Node("a").Moved}},
		"another address":     {{ID: "a", Incarnation: "1", Moved: m.Node("a").Moved + 1}},
		"another incarnation": {{ID: "a", Incarnation: "2", Moved: m.Node("a").Moved}},
		"another node":        {m.Node("a"), {ID: "b"}},
		"no node":             nil,
	} {
		answer, err := v.serveCompare(t.Context(), bus.Identity{Node: "b"}, digest(theirs))
		if err != nil || (len(answer) == 0) != (name == "the same") {
			t.Errorf("a peer that knows %s gets %q, %v", name, answer, err)
		}
	}
}
