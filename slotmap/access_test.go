package slotmap_test

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/redoubtdb/redoubt/slotmap"
)

var fullAccess = slotmap.Access{
	IPv4: "192.0.2.1", IPv6: "2001:db8::1", Port: 1, TLSPort: 2,
	StandalonePort: 3, StandaloneTLSPort: 4, SentinelPort: 5,
}

var announcing = slotmap.Access{
	IPv4: "192.0.2.1", StandalonePort: 3, SentinelPort: 5,
	ForSentinels: slotmap.ForSentinels{Host: "db.example", Port: 6, SentinelPort: 7},
}

func TestAddrFor(t *testing.T) {
	type client = slotmap.Client
	for _, c := range []struct {
		access slotmap.Access
		client client
		want   string // the cluster, standalone and Sentinel port
	}{
		{fullAccess, client{}, "192.0.2.1 [1 3 5]"},
		{fullAccess, client{TLS: true}, "192.0.2.1 [2 4 5]"},
		{fullAccess, client{IPv6: true}, "2001:db8::1 [1 3 5]"},
		{fullAccess, client{Inside: true}, "10.0.0.1 [7000 3 5]"},
		{fullAccess, client{Inside: true, IPv6: true, TLS: true}, "10.0.0.1 [7100 4 5]"},
		{announcing, client{}, "db.example [7000 6 7]"},
		{announcing, client{TLS: true}, "db.example [7100 0 7]"},
		{announcing, client{Inside: true}, "10.0.0.1 [7000 3 5]"},
		{slotmap.Access{}, client{}, "10.0.0.1 [7000 0 0]"},
		{slotmap.Access{IPv4: "192.0.2.1"}, client{IPv6: true}, "10.0.0.1 [7000 0 0]"},
		{slotmap.Access{Port: 1, StandalonePort: 3}, client{TLS: true}, "10.0.0.1 [7100 0 0]"},
	} {
		n := slotmap.Node{Host: "10.0.0.1", Port: 7000, PlainPort: 7000, TLSPort: 7100, Access: c.access}
		var ports [3]int
		var host string
		for i, kind := range []slotmap.PortKind{
			slotmap.ClusterPort, slotmap.StandalonePort, slotmap.SentinelPort,
		} {
			host, ports[i] = n.AddrFor(c.client, kind)
		}
		if got := fmt.Sprint(host, " ", ports); got != c.want {
			t.Errorf("%+v for %+v: %s, want %s", c.access, c.client, got, c.want)
		}
	}
}

// Release 0.2.0 cannot decode a map with Access, however that has got there.
func TestAccessNeedsThirdLevel(t *testing.T) {
	node := func(id slotmap.NodeID, moved uint64) slotmap.Node {
		return slotmap.Node{ID: id, Incarnation: "1", Host: "h", Access: fullAccess, Moved: moved}
	}
	m := slotmap.NewMap("c", node("a", 0), slotmap.Group{ID: "A"})
	apply := func(c slotmap.Change) []byte {
		t.Helper()
		var err error
		if m, err = m.Apply(c); err != nil {
			t.Fatal(err)
		}
		encoded, err := m.MarshalJSON()
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	for _, c := range []slotmap.Change{
		slotmap.AddNode(node("b", 0), slotmap.Group{ID: "B"}, nil, 0, 0),
		slotmap.SetAddress(node("a", 1)),
	} {
		if encoded := apply(c); bytes.Contains(encoded, []byte("access")) {
			t.Errorf("after %s at level %d: %s", c.Kind, m.Level, encoded)
		}
	}
	apply(slotmap.RaiseLevel(slotmap.LevelThird, m.Version))
	decoded, err := slotmap.Decode(apply(slotmap.SetAddress(node("a", 2))))
	if err != nil || decoded.Node("a").Access != fullAccess {
		t.Errorf("at the third level: %+v, %v", decoded, err)
	}
}

// Release 0.3.0 cannot decode a map with ForSentinels or MovedAtStart.
func TestAnnouncementsNeedFourthLevel(t *testing.T) {
	n := slotmap.Node{ID: "a", Incarnation: "1", Host: "h", Access: announcing}
	m := slotmap.NewMap("c", n, slotmap.Group{ID: "A"})
	for _, level := range []slotmap.Level{slotmap.LevelThird, slotmap.LevelFourth} {
		n.Moved, n.MovedAtStart = n.Moved+1, true
		for _, c := range []slotmap.Change{slotmap.RaiseLevel(level, m.Version), slotmap.SetAddress(n)} {
			var err error
			if m, err = m.Apply(c); err != nil {
				t.Fatal(err)
			}
		}
		got, allowed := m.Node("a"), level == slotmap.LevelFourth
		if (got.Access == announcing) != allowed || got.MovedAtStart != allowed {
			t.Errorf("at level %d: %+v", level, got)
		}
	}
}
