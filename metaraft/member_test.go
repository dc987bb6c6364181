package metaraft_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestLoneNode(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.nodes["n1"]
		changed := n.member.Changed()
		m := c.change("n1", slotmap.AssignSlots("g-n1", slotRange(0, 99)))
		if m.Count("g-n1") != 100 || n.member.Map() != m {
			t.Error("the change is not visible")
		}
		select {
		case <-changed:
		default:
			t.Error("Changed was not closed")
		}
		_, err := n.member.Change(t.Context(), slotmap.AssignSlots("g-x", nil))
		if !errors.Is(err, slotmap.ErrNoGroup) {
			t.Error(err)
		}
		_, err = n.member.Change(t.Context(), slotmap.Change{Kind: "dance"})
		if !errors.Is(err, slotmap.ErrUnknownKind) {
			t.Error(err)
		}
		n.stop()

		// It founds the cluster again, as a process does that starts: the log has it already.
		n.start(slotmap.NewMap("c", n.self(), slotmap.Group{ID: "g-n1"}), n.known)
		c.leader()
		again := c.change("n1", slotmap.SetConfigEpoch("n1", 3))
		if again.Version != m.Version+1 || again.Count("g-n1") != 100 {
			t.Error("restarted with version", again.Version)
		}
		if err := n.member.StepDown(context.Background()); err != nil {
			t.Error("a lone leader steps down:", err)
		}
	})
}

// A node whose metadata is gone does not found a second cluster of the same name.
func TestFounderWithoutDisk(t *testing.T) {
	inBubble(t, 2, func(t *testing.T, c *cluster) {
		n := c.nodes["n1"]
		known := c.eventuallySame()
		n.stop()
		_, err := metaraft.Open(metaraft.Deps{OpenStore: storeIn(memstore.New()), Bus: n.bus,
			Logger: c.log},
			metaraft.Options{Self: n.serverID(), Known: known,
				Genesis: slotmap.NewMap("c", n.self(), slotmap.Group{ID: "g-n1"})})
		if !errors.Is(err, metaraft.ErrBlank) {
			t.Error(err)
		}
	})
}

func TestEveryNodeTakesChanges(t *testing.T) {
	inBubble(t, 4, func(t *testing.T, c *cluster) {
		c.eventuallyVoters(c.nodes["n1"], "n1:i1", "n2:i1", "n3:i1")
		for i, name := range []string{"n1", "n2", "n3", "n4"} {
			m := c.change(name, slotmap.AssignSlots(groupOf(name), slotRange(i*10, i*10+9)))
			if m.Count(groupOf(name)) != 10 || c.nodes[name].member.Map().Version < m.Version {
				t.Errorf("%s does not see its own change", name)
			}
		}
		// Refusals look on every node as they do on the leader.
		for _, n := range c.up() {
			_, err := n.member.Change(context.Background(), slotmap.AssignSlots("g-n4", slotRange(25, 25)))
			var busy *slotmap.SlotBusyError
			if !errors.As(err, &busy) || busy.Slot != 25 {
				t.Errorf("%s: %v", n.name, err)
			}
		}
		m, err := c.nodes["n4"].member.FetchMap(context.Background(), "n2:i1", 0, time.Second)
		if err != nil || m.ClusterID != "c" || len(m.Nodes()) != 4 {
			t.Error("fetch:", err)
		}
		if got := c.eventuallySame(); got.Assigned() != 40 {
			t.Error("assigned", got.Assigned())
		}
		version := c.eventuallySame().Version
		m, err = c.nodes["n4"].member.FetchMap(t.Context(), "n2:i1", version, time.Second)
		if m != nil || err != nil {
			t.Error("a map that is not newer was sent:", err)
		}
	})
}

// Killing the leader costs an election; its node is marked, and replaced as a voter.
func TestLeaderKill(t *testing.T) {
	inBubble(t, 6, func(t *testing.T, c *cluster) {
		c.eventuallyVoters(c.nodes["n1"], "n1:i1", "n2:i1", "n3:i1", "n4:i1", "n5:i1")
		c.eventuallySame()
		c.nodes["n1"].kill()

		ctx, cancel := within(10 * nodeTimeout)
		defer cancel()
		began := time.Now()
		_, err := c.nodes["n6"].member.Change(ctx, slotmap.AssignSlots("g-n6", slotRange(0, 0)))
		if err != nil {
			t.Fatal(err)
		}
		t.Log("a change through a learner took", time.Since(began))
		leader := c.leader()
		c.eventually("n1 is marked", func() bool { return leader.member.Map().Node("n1").Failed })
		c.eventuallyVoters(leader, "n2:i1", "n3:i1", "n4:i1", "n5:i1", "n6:i1")

		c.nodes["n1"].restart()
		c.eventually("n1 is back", func() bool { return !leader.member.Map().Node("n1").Failed })
		c.eventuallySame()
		for _, n := range c.up() {
			n.stop()
			for _, m := range n.maps {
				for _, other := range m.Nodes() {
					if other.Failed && other.ID != "n1" {
						t.Fatalf("%s was called failed at version %d", other.ID, m.Version)
					}
				}
			}
		}
	})
}

// The side without a majority changes nothing and says so; the other side goes on, and all agree
// afterwards.
func TestMinority(t *testing.T) {
	inBubble(t, 5, func(t *testing.T, c *cluster) {
		old := c.nodes["n1"]
		for _, n := range c.nodes { // the last vote counts once a majority knows of it
			c.eventuallyVoters(n, "n1:i1", "n2:i1", "n3:i1", "n4:i1", "n5:i1")
		}
		c.eventuallySame()
		if c.leader() != old {
			t.Fatal("n1 does not lead")
		}
		minority, majority := []string{"n1", "n2"}, []string{"n3", "n4", "n5"}
		c.net.Partition(minority, majority)

		// The old leader takes it, and cannot know.
		ctx, cancel := within(3 * nodeTimeout)
		defer cancel()
		change := slotmap.AssignSlots("g-n1", slotRange(1, 1))
		if _, err := old.member.Change(ctx, change); !errors.Is(err, metaraft.ErrUnknownOutcome) {
			t.Error("the old leader:", err)
		}
		// Nobody leads here by now: certainly nothing was done.
		ctx, cancel = within(2 * nodeTimeout)
		defer cancel()
		_, err := c.nodes["n2"].member.Change(ctx, slotmap.AssignSlots("g-n2", slotRange(2, 2)))
		if !errors.Is(err, metaraft.ErrNotRun) || !errors.Is(err, metaraft.ErrNoLeader) {
			t.Error("its follower:", err)
		}
		c.change("n3", slotmap.AssignSlots("g-n3", slotRange(3, 3)))
		leader := c.leader(c.nodes["n3"], c.nodes["n4"], c.nodes["n5"])
		c.eventually("the others are marked", func() bool {
			m := leader.member.Map()
			return m.Node("n1").Failed && m.Node("n2").Failed
		})

		c.net.HealAll()
		m := c.eventuallySame()
		c.eventually("all are up", func() bool {
			m = c.eventuallySame()
			return !m.Node("n1").Failed && !m.Node("n2").Failed
		})
		if m.Owner(3) != "g-n3" || m.Owner(2) != "" {
			t.Errorf("slot 3 is %q's, slot 2 %q's", m.Owner(3), m.Owner(2))
		}
	})
}

func TestRestartOfAll(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		c.eventuallyVoters(c.nodes["n1"], "n1:i1", "n2:i1", "n3:i1")
		for i := range 5 {
			c.change("n2", slotmap.AssignSlots("g-n2", slotRange(i, i)))
		}
		for _, n := range c.up() {
			n.kill()
		}
		for _, n := range []string{"n1", "n2", "n3"} {
			c.nodes[n].restart()
		}
		m := c.change("n3", slotmap.AssignSlots("g-n2", slotRange(5, 5)))
		if m.Count("g-n2") != 6 || len(m.Nodes()) != 3 {
			t.Error("slots", m.Count("g-n2"))
		}
		c.eventuallySame()
	})
}

// A node whose disk was lost returns under its old id with a new incarnation: a new server to the
// group.
func TestNewIncarnation(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		c.eventuallyVoters(c.nodes["n1"], "n1:i1", "n2:i1", "n3:i1")
		c.eventuallySame()
		lost := c.nodes["n3"]
		lost.kill()
		lost.disk, lost.inc = memstore.New(), "i2"
		known := c.change("n2", slotmap.RenewIncarnation("n3", "i1", "i2"))
		lost.start(nil, known)
		c.eventuallyVoters(c.nodes["n1"], "n1:i1", "n2:i1", "n3:i2")
		c.change("n3", slotmap.AssignSlots("g-n3", slotRange(0, 0)))
		c.eventuallySame()
	})
}

// The leader is taken out of the map: it hands over, and the next one removes it from the group.
func TestLeaderLeaves(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		old := c.nodes["n1"]
		c.eventuallyVoters(old, "n1:i1", "n2:i1", "n3:i1")
		c.eventuallySame()
		c.change("n1", slotmap.Leave("n1", "i1"))
		rest := []*node{c.nodes["n2"], c.nodes["n3"]}
		var leader *node
		c.eventually("another leads", func() bool {
			for _, n := range rest {
				if n.member.IsLeader() {
					leader = n
				}
			}
			return leader != nil
		})
		c.eventually("n1 is out", func() bool {
			return len(leader.voters()) == 1 && leader.voters()[0] == leader.serverID()
		})
		old.stop()
		if m := c.change("n2", slotmap.BumpEpoch("n2")); m.Node("n1") != nil {
			t.Error("n1 is in the map still")
		}
		c.change("n3", slotmap.BumpEpoch("n3"))
		c.eventuallySame()
	})
}

// A joiner that would make the map undecodable, now or some changes later, is refused.
func TestUnsoundJoinerIsRefused(t *testing.T) {
	for name, spoil := range map[string]func(j *slotmap.Joiner){
		"foreign origin": func(j *slotmap.Joiner) { j.Group.Origin, j.Group.Generation = "x", 1 },
		"no generation":  func(j *slotmap.Joiner) { j.Group.Origin = "new" },
		"fence":          func(j *slotmap.Joiner) { j.Fence = math.MaxUint64 - 1 },
		"epoch":          func(j *slotmap.Joiner) { j.Epoch = math.MaxUint64 },
		"group's epoch":  func(j *slotmap.Joiner) { j.Group.Epoch = math.MaxUint64 },
		"generation":     func(j *slotmap.Joiner) { j.Group.Generation = math.MaxUint64 },
		"repeated slots": func(j *slotmap.Joiner) { j.Slots = slices.Repeat(j.Slots, 2) },
	} {
		inBubble(t, 1, func(t *testing.T, c *cluster) {
			join := slotmap.AddNode(slotmap.Node{ID: "new", Incarnation: "1"},
				slotmap.Group{ID: "g-new"}, slotRange(0, 9999), 0, 0)
			spoil(join.Joiner)
			member := c.nodes["n1"].member
			if _, err := member.Change(t.Context(), join); !errors.Is(err, slotmap.ErrBadChange) {
				t.Errorf("%s: %v; the map: %v", name, err, member.Map().Check())
			}
		})
	}
}

// A few large entries are enough for a snapshot, and the log is cut after it.
func TestLogIsBoundedByBytes(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		l := slotmap.Library{Name: "l", Code: slotmap.Text(strings.Repeat("x", 1<<20))}
		for range 19 { // 25 MiB in base64
			c.change("n1", slotmap.AddLibraries([]slotmap.Library{l}, true))
		}
		c.eventually("the log is cut", func() bool {
			return c.nodes["n1"].member.Replica().LogBytes() < 16<<20
		})
	})
}

// A closed member's log counts as far as it goes, but only if it leads through the committed map.
func TestStoredAfter(t *testing.T) {
	inBubble(t, 1, func(t *testing.T, c *cluster) {
		n := c.nodes["n1"]
		first := c.change("n1", slotmap.AssignSlots("g-n1", slotRange(0, 99)))
		other, _ := first.Apply(slotmap.AssignSlots("g-n1", slotRange(500, 599)))
		c.change("n1", slotmap.AssignSlots("g-n1", slotRange(100, 199)))
		last := c.change("n1", slotmap.AssignSlots("g-n1", slotRange(200, 299)))
		beyond, _ := last.Apply(slotmap.AssignSlots("g-n1", slotRange(300, 399)))
		n.stop()
		store, err := n.disk.OpenGroup("meta", metaraft.StoreOptions())
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		for committed, want := range map[*slotmap.Map]int{first: 300, other: 200, beyond: 400} {
			if m, err := metaraft.StoredAfter(store, committed); err != nil || m.Assigned() != want {
				t.Errorf("after version %d: %d slots, want %d: %v",
					committed.Version, m.Assigned(), want, err)
			}
		}
	})
}

// The kinds of change that only release 0.2.0 makes get into no log of the third level.
func TestLegacyChangesAreRefused(t *testing.T) {
	inBubble(t, 3, func(t *testing.T, c *cluster) {
		n := c.nodes["n2"].member
		c.eventually("the level has risen", func() bool { return n.Map().Allows(slotmap.LevelThird) })
		takeover := slotmap.Change{Kind: slotmap.KindTakeover, Group: "g-n2", ID: "n2", Term: 1}
		if _, err := n.Change(t.Context(), takeover); !errors.Is(err, slotmap.ErrBadChange) {
			t.Errorf("the answer is %v", err)
		}
	})
}
