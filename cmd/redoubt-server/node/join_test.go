package node

import (
	"errors"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/membership"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

const slowStep = 100 * time.Millisecond

// slowOpening is a disk on which it takes slowStep to open a group's store.
type slowOpening struct{ persistence.Storage }

func (d slowOpening) OpenGroup(
	name string, o persistence.GroupOptions,
) (*persistence.GroupStore, error) {
	time.Sleep(slowStep) // virtual
	return d.Storage.OpenGroup(name, o)
}

// meetUntil lets two nodes meet, and returns as soon as the one that joins has reached a step.
func meetUntil(t *testing.T, reached func(*Node) bool) (joiner, other *Node) {
	network := memnet.New()
	network.Delay(machineOf(0), machineOf(1), slowStep/4)
	start := func(i int) *Node {
		host := network.Host(machineOf(i))
		n := startOn(t, host, host, slowOpening{memstore.New()}, "--port", "7000")
		t.Cleanup(n.Kill)
		return n
	}
	a, b := start(0), start(1)
	if err := a.BeginMeeting(t.Context(), machineOf(1), 7000, 0); err != nil {
		t.Fatal(err)
	}
	joiner, other = a, b
	if a.Self() < b.Self() {
		joiner, other = b, a
	}
	for began := time.Now(); !reached(joiner); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			t.Fatal("the join does not get that far")
		}
	}
	return joiner, other
}

func asksToJoin(n *Node) bool { return n.identity.IsJoining() }
func showsBoth(n *Node) bool  { return len(n.Map().Nodes()) == 2 }

// Redis takes these commands at any moment of a meeting.
func TestCommandsDuringAJoin(t *testing.T) {
	addSlots := func(t *testing.T, joiner, _ *Node) error {
		return joiner.admin.AddSlots(t.Context(), []slotmap.Range{{Start: 0, End: 9}})
	}
	reset := func(t *testing.T, joiner, _ *Node) error {
		return joiner.membership.Reset(t.Context(), false)
	}
	forget := func(t *testing.T, joiner, other *Node) error {
		err := joiner.membership.Forget(t.Context(), other.Self())
		if showsBoth(joiner) {
			t.Error("the node is still known")
		}
		return err
	}
	for _, tc := range []struct {
		name    string
		reached func(*Node) bool
		command func(t *testing.T, joiner, other *Node) error
		want    error
	}{
		{"ADDSLOTS early", asksToJoin, addSlots, nil},
		{"ADDSLOTS late", showsBoth, addSlots, nil},
		{"RESET", asksToJoin, reset, nil},
		{"REPLICATE", showsBoth, func(t *testing.T, joiner, other *Node) error {
			return joiner.admin.Replicate(t.Context(), other.Self())
		}, nil},
		{"FORGET early", asksToJoin, forget, nil},
		{"FORGET late", showsBoth, forget, nil},
		{"FUNCTION FLUSH spares the cluster", asksToJoin, func(t *testing.T, joiner, _ *Node) error {
			return joiner.admin.ChangeLibraries(t.Context(), slotmap.SetLibraries(nil))
		}, process.ErrChanging},
		{"users of the former cluster", asksToJoin, func(t *testing.T, joiner, _ *Node) error {
			users := []*slotmap.User{{Name: "default", Rules: "on nopass ~* &* +@all"}}
			change := slotmap.ChangeUsers(users, nil, joiner.Map().Version)
			change.Cluster = joiner.Map().ClusterID
			joiner.membership.UntilJoined(t.Context(), func() bool { return showsBoth(joiner) })
			return joiner.admin.ChangeUsers(t.Context(), change)
		}, slotmap.ErrVersion},
		{"users are decided anew", asksToJoin, func(t *testing.T, joiner, _ *Node) error {
			users := []*slotmap.User{{Name: "default", Rules: "on nopass ~* &* +@all"}}
			return joiner.admin.ChangeUsers(t.Context(),
				slotmap.ChangeUsers(users, nil, joiner.Map().Version))
		}, slotmap.ErrVersion},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				joiner, other := meetUntil(t, tc.reached)
				if err := tc.command(t, joiner, other); !errors.Is(err, tc.want) {
					t.Errorf("got %v, want %v", err, tc.want)
				}
			})
		})
	}
}

// loneNodes starts node i on port 7000+i of machineOf(i).
func loneNodes(t *testing.T) [6]*Node {
	network := memnet.New()
	var nodes [6]*Node
	for i := range nodes {
		host := network.Host(machineOf(i))
		nodes[i] = startOn(t, host, host, slowOpening{memstore.New()},
			"--port", strconv.Itoa(7000+i))
		t.Cleanup(nodes[i].Kill)
	}
	return nodes
}

// Each node is introduced to the one before, from either side, without a pause.
func TestChainOfMeetings(t *testing.T) {
	for side := range 2 {
		synctest.Test(t, func(t *testing.T) {
			nodes := loneNodes(t)
			for i := range len(nodes) - 1 {
				from, to := i+side, i+1-side
				if err := nodes[from].membership.Meet(t.Context(), machineOf(to), 7000+to, 0); err != nil {
					t.Fatal(err)
				}
				for _, n := range nodes[i : i+2] {
					if m := n.Map(); len(m.Nodes()) != i+2 || m.Level != slotmap.NewestLevel {
						t.Fatalf("after MEET %d: %d nodes, level %d", i+1, len(m.Nodes()), m.Level)
					}
				}
			}
		})
	}
}

// Each node is introduced to the next, all at once. If that makes several clusters, MEET says so.
func TestRingOfMeetings(t *testing.T) {
	for range 5 {
		synctest.Test(t, func(t *testing.T) {
			nodes := loneNodes(t)
			var errs [len(nodes)]error
			var script sync.WaitGroup
			for i, n := range nodes {
				next := (i + 1) % len(nodes)
				script.Go(func() { errs[i] = n.membership.Meet(t.Context(), machineOf(next), 7000+next, 0) })
			}
			script.Wait()
			time.Sleep(time.Minute) // virtual: all meetings are over
			known, err := len(nodes[0].Map().Nodes()), errors.Join(errs[:]...)
			if (known < len(nodes)) != errors.Is(err, membership.ErrTwoClusters) {
				t.Errorf("%d nodes are together, and the answers were: %v", known, err)
			}
		})
	}
}

// A meeting ends with MEET's answer: a node that is reset right after it is not invited again.
func TestResetRightAfterAMeeting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := formMachines(t)
		host := c.network.Host("10.0.0.9")
		guest := startOn(t, host, host, memstore.New(), "--port", "7000")
		t.Cleanup(guest.Kill)
		if err := errors.Join(c.nodes[0].membership.Meet(t.Context(), "10.0.0.9", 7000, 0),
			guest.membership.Reset(t.Context(), true)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // virtual: another join would be over
		if n := len(guest.Map().Nodes()); n != 1 {
			t.Errorf("it knows %d nodes", n)
		}
	})
}
