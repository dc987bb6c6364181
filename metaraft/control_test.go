package metaraft_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

// StepDown hands over without the gap of an election.
func TestStepDown(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		old := c.nodes["n1"]
		c.eventuallyVoters(old, "n1:i1", "n2:i1", "n3:i1")
		c.eventuallySame()
		if err := old.member.StepDown(context.Background()); err != nil {
			t.Fatal(err)
		}
		old.kill()
		ctx, cancel := within(quick)
		defer cancel()
		if _, err := c.nodes["n2"].member.Change(ctx, slotmap.BumpEpoch("n2")); err != nil {
			t.Error(err)
		}
	})
}

// The store of a closed member gives its last map, from the log alone or with a snapshot.
func TestStoredMap(t *testing.T) {
	o := metaraft.Options{SnapshotEntries: 16, TrailingEntries: 4}
	for _, slots := range []int{1, 50} {
		inBubbleWith(t, 1, o, func(t *testing.T, c *cluster) {
			n := c.nodes["n1"]
			for i := range slots {
				c.change("n1", slotmap.AssignSlots("g-n1", slotRange(i, i)))
			}
			c.eventually("only the long log has a snapshot", func() bool {
				return (n.member.Replica().SnapshotIndex() > 0) == (slots > 1)
			})
			last := c.change("n1", slotmap.AssignSlots("g-n1", slotRange(slots, slots)))
			c.eventually("the map is marked", func() bool {
				return n.member.MaxAppliedVersion() >= last.Version
			})
			n.stop()
			store, err := n.disk.OpenGroup("meta", metaraft.StoreOptions())
			if err != nil {
				t.Fatal(err)
			}
			_, m, err := metaraft.StoredMaps(store)
			if err := errors.Join(err, store.Close()); err != nil || m == nil {
				t.Fatal("no map:", err)
			}
			if got := m.Count("g-n1"); got != slots+1 {
				t.Errorf("%d slots, want %d", got, slots+1)
			}
		})
	}
}

// A joiner that comes after the log was compacted gets the map by snapshot.
func TestJoinBySnapshot(t *testing.T) {
	o := metaraft.Options{SnapshotEntries: 8, TrailingEntries: 4}
	inBubbleWith(t, 1, o, func(t *testing.T, c *cluster) {
		for i := range 50 {
			c.change("n1", slotmap.AssignSlots("g-n1", slotRange(i, i)))
		}
		c.eventually("there is a snapshot", func() bool {
			return c.nodes["n1"].member.Replica().SnapshotIndex() > 8
		})
		c.join("n2")
		c.join("n3")
		m := c.change("n3", slotmap.BumpEpoch("n3"))
		if m.Count("g-n1") != 50 {
			t.Error("slots", m.Count("g-n1"))
		}
		c.eventuallySame()
		for _, n := range c.up() {
			n.stop()
		}
		for _, name := range []string{"n2", "n3", "n1"} {
			c.nodes[name].restart()
		}
		if m := c.change("n2", slotmap.BumpEpoch("n1")); m.Count("g-n1") != 50 {
			t.Error("slots after a restart", m.Count("g-n1"))
		}
	})
}

// A group of two gets a witness on a third node, and another one when that fails.
func TestWitness(t *testing.T) {
	inBubble(t, 4, func(t *testing.T, c *cluster) {
		c.change("n1", slotmap.MoveNode("n2", "g-n1"))
		witness := func() slotmap.NodeID { return c.nodes["n1"].member.Map().Group("g-n1").Witness }
		c.eventually("there is a witness", func() bool { return witness() == "n3" })
		c.nodes["n3"].kill()
		c.eventually("another node is the witness", func() bool { return witness() == "n4" })
	})
}

// FORGET: an empty node leaves the map and the group; the leader does too, after handing over.
func TestForget(t *testing.T) {
	inBubble(t, 4, func(t *testing.T, c *cluster) {
		c.eventuallySame()
		for _, name := range []string{"n4", "n1"} {
			c.change("n2", slotmap.SetLeaving(slotmap.NodeID(name)))
			c.eventually(name+" is gone", func() bool {
				return c.nodes["n2"].member.Map().Node(slotmap.NodeID(name)) == nil
			})
			rest := slices.DeleteFunc(c.up(), func(n *node) bool { return n.name == name })
			leader := c.leader(rest...)
			c.eventually(name+" is out of the group", func() bool {
				_, in := leader.member.Replica().Configuration().Find(name + ":i1")
				return !in
			})
			c.nodes[name].stop()
		}
		c.change("n3", slotmap.BumpEpoch("n3"))
		c.eventuallySame()
	})
}

// What certainly did not run says so.
func TestChangeThatCannotRun(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.nodes["n1"]
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := n.member.Change(ctx, slotmap.BumpEpoch("n1")); !errors.Is(err, metaraft.ErrNotRun) ||
			!errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		member := n.member
		n.stop()
		_, err := member.Change(context.Background(), slotmap.BumpEpoch("n1"))
		if !errors.Is(err, metaraft.ErrNotRun) || !errors.Is(err, metaraft.ErrClosed) {
			t.Error(err)
		}
		if err := member.Close(); err != nil {
			t.Error("close again:", err)
		}
		n.restart()
		if m := c.change("n1", slotmap.BumpEpoch("n1")); m.Epoch != 1 {
			t.Error("epoch", m.Epoch)
		}
	})
}

func TestOptionsAreChecked(t *testing.T) {
	alone := slotmap.NewMap("c", slotmap.Node{ID: "n1", Incarnation: "i1"}, slotmap.Group{ID: "g"})
	for name, o := range map[string]metaraft.Options{
		"no server id":       {Self: "n1"},
		"another's map":      {Self: "n2:i1", Genesis: alone},
		"another life's map": {Self: "n1:i2", Genesis: alone},
	} {
		_, err := metaraft.Open(metaraft.Deps{OpenStore: storeIn(memstore.New()),
			Logger: testLogger()}, o)
		if err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
