package shardgroup

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Writes go on as long as the voters whose disks have room are a majority.
func TestMostFull(t *testing.T) {
	three := replica.Configuration{Servers: []replica.Server{{ID: "a", Voter: true},
		{ID: "b", Voter: true}, {ID: "c", Voter: true}, {ID: "d"}}}
	two := replica.Configuration{Servers: three.Servers[:2]}
	for _, c := range []struct {
		members replica.Configuration
		full    []string
		want    bool
	}{
		{three, nil, false}, {three, []string{"b"}, false}, {three, []string{"b", "c"}, true},
		{three, []string{"b", "d"}, false},
		{three, []string{"b", "gone"}, false}, {two, []string{"b"}, true},
		{replica.Configuration{}, nil, true},
	} {
		full := map[string]bool{}
		for _, id := range c.full {
			full[id] = true
		}
		if got := lacksMajority(c.members, full); got != c.want {
			t.Errorf("%v of %d: %v", c.full, len(c.members.Servers), got)
		}
	}
}

// A report of a full disk counts for a while.
func TestFullMembers(t *testing.T) {
	var f fullMembers
	now := time.Now()
	if f.now(now) != nil {
		t.Error("somebody has reported")
	}
	f.note("a", now)
	f.note("b", now.Add(fullReport))
	if got := f.now(now.Add(fullMemory)); len(got) != 2 {
		t.Errorf("after %v: %v", fullMemory, got)
	}
	if got := f.now(now.Add(fullMemory + fullReport)); len(got) != 1 || !got["b"] {
		t.Errorf("later: %v", got)
	}
}

// Values that are written over and over fill a small disk with their log only: it becomes short
// before writes are refused for good.
func TestSmallDiskStaysUsable(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		const disk, reserve = 24 << 20, 4 << 20
		full := func(s *testMember, bytes int) bool {
			used := s.replica.LogBytes() + 2*s.replica.SnapshotBytes() // two are kept
			return used+uint64(bytes) > disk-reserve
		}
		g.full.Store(&full)
		line := "SET key " + strings.Repeat("x", 1<<20)
		for i := range 100 {
			_, err := g.do(line)
			for tries := 0; err != nil && tries < 20; tries++ {
				time.Sleep(time.Second)
				_, err = g.do(line)
			}
			if err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
		}
	})
}

// Snapshots fill a disk, and then their keys expire. Writes go on, though the log is short.
func TestExpiryRelievesAFullDisk(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		const room = 3 << 20
		if _, err := g.do("SETEX key 10 " + strings.Repeat("x", room)); err != nil {
			t.Fatal(err)
		}
		full := func(s *testMember, bytes int) bool {
			return s.replica.LogBytes()+s.replica.SnapshotBytes()+uint64(bytes) > room
		}
		time.Sleep(3 * time.Second) // a later entry lets the long one leave the log
		g.full.Store(&full)
		time.Sleep(5 * time.Second) // the key has not expired yet
		if _, err := g.do("SET a 1"); !errors.Is(err, ErrNoSpace) {
			t.Fatalf("a write to a full disk: %v", err)
		}
		g.until("a write", func() bool {
			_, err := g.do("SET a 1")
			return err == nil
		})
	})
}

// While a member loads a snapshot it has no keys. That is no reason to write more to a full disk.
func TestLoadingReplacesNoSnapshots(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		if _, err := g.do("SET key " + strings.Repeat("x", 3<<20)); err != nil {
			t.Fatal(err)
		}
		s := g.followers()[0]
		g.fill(1) // a later entry lets the long one leave the log
		g.applied()
		if err := s.Compact(); err != nil {
			t.Fatal(err)
		}
		file, before := snapshotOf(t, g, 1), s.replica.SnapshotIndex()
		g.applied()
		for _, other := range g.members {
			g.net.CutBoth(string(s.node), string(other.node))
		}
		full := func(of *testMember, _ int) bool { return of == s }
		g.full.Store(&full)
		g.until("the disk is full", s.DiskIsFull)
		slowly := &onRead{bytes.NewReader(file), func() { time.Sleep(3 * fullReport) }}
		if err := s.member.Restore(slowly); err != nil {
			t.Fatal(err)
		}
		if s.replica.SnapshotIndex() != before || s.replica.SnapshotFailed() {
			t.Error("a snapshot was begun")
		}
	})
}

// A witness fills its disk with the log for a member that is away. When that member has caught up,
// the witness frees the disk, though its log hardly grows any more.
func TestReturnOfAMemberRelievesItsWitness(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const room = 3 << 20
		for _, c := range []slotmap.Change{
			slotmap.AddNode(slotmap.Node{ID: "w", Incarnation: "1"}, slotmap.Group{ID: "of w"},
				nil, 0, 0),
			slotmap.SetWitness(testGroup, "w"),
		} {
			if _, err := g.Change(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		g.open("w", false)
		w := g.members[2]
		g.until("the witness votes", func() bool { return w.replica.Configuration().Voters() == 3 })
		g.net.Partition([]string{"a", "w"}, []string{"b"})
		if _, err := g.do("SET key " + strings.Repeat("x", room)); err != nil {
			t.Fatal(err)
		}
		g.fill(tickLagEntries)
		full := func(s *testMember, _ int) bool { return s == w && s.replica.LogBytes() > room }
		g.full.Store(&full)
		g.until("a snapshot that frees nothing", func() bool { return w.replica.SnapshotIndex() > 0 })
		time.Sleep(fullReport) // the log is cut after the snapshot
		if !w.DiskIsFull() {
			t.Fatal("the witness has deleted entries that a member lacks")
		}
		g.net.HealAll()
		g.until("the witness has room", func() bool { return !w.DiskIsFull() })
	})
}
