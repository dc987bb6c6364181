package node

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// pairAndGuest starts a cluster on machines 0 and 1, and a lone node on machine 2. All have the
// same password.
func pairAndGuest(t *testing.T) (member, guest *Node) {
	network := memnet.New()
	var nodes [3]*Node
	for i := range nodes {
		host := network.Host(machineOf(i))
		nodes[i] = startOn(t, host, host, memstore.New(),
			"--port", "7000", "--requirepass", "secret")
		t.Cleanup(nodes[i].Kill)
	}
	if err := nodes[0].membership.Meet(t.Context(), machineOf(1), 7000, 0); err != nil {
		t.Fatal(err)
	}
	return nodes[0], nodes[2]
}

// MEET reports a refusal that lasts, whichever of the two nodes gets the command.
func TestMeetReportsLastingRefusals(t *testing.T) {
	change := func(n *Node, c slotmap.Change) error {
		_, err := n.topology.Change(n.Ctx, c)
		return err
	}
	library := func(code slotmap.Text) slotmap.Change {
		return slotmap.SetLibraries([]slotmap.Library{{Name: "l", Code: code}})
	}
	for reason, prepare := range map[string]func(member, guest *Node) error{
		"already exists": func(member, guest *Node) error {
			return errors.Join(change(member, library("1")), change(guest, library("2")))
		},
		"without a password": func(_, guest *Node) error {
			users := []*slotmap.User{{Name: "default", Rules: "on nopass ~* &* +@all"}}
			return change(guest, slotmap.ChangeUsers(users, nil, guest.Map().Version))
		},
		"another incarnation": func(member, guest *Node) error {
			former := slotmap.Node{ID: guest.Self(), Incarnation: "former", Host: "10.0.0.99"}
			join := slotmap.AddNode(former, slotmap.Group{ID: "former"}, nil, 0, 0)
			return change(member, join)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			member, guest := pairAndGuest(t)
			if err := prepare(member, guest); err != nil {
				t.Fatal(reason, err)
			}
			for side, err := range []error{
				member.membership.Meet(t.Context(), machineOf(2), 7000, 0),
				guest.membership.Meet(t.Context(), machineOf(0), 7000, 0),
			} {
				if !errors.Is(err, membership.ErrRefused) || !strings.Contains(err.Error(), reason) {
					t.Errorf("side %d: got %v, want %q", side, err, reason)
				}
			}
			if asksToJoin(guest) {
				t.Errorf("%s: the join is still open", reason)
			}
		})
	}
}
