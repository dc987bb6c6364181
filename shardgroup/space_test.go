package shardgroup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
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
		left := func(s *testMember) int64 {
			used := s.replica.LogBytes() + 2*s.replica.SnapshotBytes() // two are kept
			return disk - reserve - int64(used)
		}
		g.room.Store(&left)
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
		left := func(s *testMember) int64 {
			return room - int64(s.replica.LogBytes()+s.replica.SnapshotBytes())
		}
		time.Sleep(3 * time.Second) // a later entry lets the long one leave the log
		g.room.Store(&left)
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
		g.limitDisk(s, -1)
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
		w := g.addWitness()
		g.net.Partition([]string{"a", "w"}, []string{"b"})
		if _, err := g.do("SET key " + strings.Repeat("x", room)); err != nil {
			t.Fatal(err)
		}
		g.fill(tickLagEntries)
		g.limitDisk(w, room)
		g.until("a snapshot that frees nothing", func() bool { return w.replica.SnapshotIndex() > 0 })
		time.Sleep(fullReport) // the log is cut after the snapshot
		if !w.DiskIsFull() {
			t.Fatal("the witness has deleted entries that a member lacks")
		}
		g.net.HealAll()
		g.until("the witness has room", func() bool { return !w.DiskIsFull() })
	})
}

// Writes would fill a witness's disk in less than fullReport. All members keep up.
func TestWitnessKeepsUpWithFastWrites(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size, perSecond, room = 10 << 10, 1000, 8 << 20
		w := g.addWitness()
		g.limitDisk(w, room)
		for i := range 2 * perSecond {
			g.writeLong("SET key", size)
			if w.space.ownFull(0) {
				t.Fatalf("the disk is full after %d writes", i)
			}
			time.Sleep(time.Second / perSecond) // the pace of the writes
		}
	})
}

// A member that the majority needs runs full. Writes would use up its reserve within fullReport.
func TestFastWritesLeaveTheReserve(t *testing.T) {
	for name, needed := range map[string]func(*trio) *testMember{
		"replica": func(g *trio) *testMember { return g.followers()[0] },
		"witness": func(g *trio) *testMember {
			w := g.addWitness()
			g.net.Partition([]string{"a", "w"}, []string{"b"})
			time.Sleep(watchLogInterval) // the replica counts as silent
			return w
		},
		"witness of a replica that has just died": func(g *trio) *testMember {
			w := g.addWitness()
			time.Sleep(replica.UntilAligned(fullReport) + fullReport*9/10) // just before a check
			g.stop(g.members[1])
			return w
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b", func(t *testing.T, g *trio) {
				const size, reserve = 256 << 10, 2 * compactBytes
				s := needed(g)
				g.fill(1)
				time.Sleep(replica.UntilAligned(fullReport) + time.Millisecond) // just after a check
				g.limitDisk(s, -1)
				for range reserve / size {
					_, err := g.do("SET key " + strings.Repeat("x", size))
					if errors.Is(err, ErrNoSpace) {
						return
					}
					time.Sleep(time.Millisecond) // the pace of the writes
				}
				t.Error("the reserve is used up")
			})
		})
	}
}

// A replica that could not be reached counts as having room when it answers again.
func TestWritesReturnWithTheReplica(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		g.limitDisk(g.addWitness(), -1)
		l := g.leader()
		g.fill(1)
		g.until("the witness reports", func() bool { return l.space.full.now(time.Now()) != nil })
		g.fill(1)
		g.net.CutBoth("a", "b")
		g.until("requests fail", func() bool { return l.peersNow()["b:1"].Unreachable })
		g.net.HealAll()
		g.until("the replica answers", func() bool { return l.peersNow()["b:1"].Alive })
		g.until("there is room", func() bool { return !l.lacksSpace(0) })
		g.fill(1)
	})
}

// addWitness gives a group of two a witness.
func (g *trio) addWitness() *testMember {
	g.t.Helper()
	w := g.placeWitness("w")
	g.awaitVote(w)
	return w
}

// awaitVote waits until a witness is the third voter.
func (g *trio) awaitVote(w *testMember) {
	g.t.Helper()
	g.until("the witness votes", func() bool { return w.replica.Configuration().Voters() == 3 })
}

// placeWitness is addWitness, but does not wait for the vote. It makes the given changes when the
// node has joined, before it is named as the witness.
func (g *trio) placeWitness(node slotmap.NodeID, changes ...slotmap.Change) *testMember {
	g.t.Helper()
	changes = slices.Insert(changes, 0, joinAlone(node))
	for _, c := range append(changes, slotmap.SetWitness(testGroup, node)) {
		if _, err := g.Change(g.t.Context(), c); err != nil {
			g.t.Fatal(err)
		}
	}
	g.open(string(node), false)
	return g.members[len(g.members)-1]
}

// joinAlone adds a node with a group of its own.
func joinAlone(node slotmap.NodeID) slotmap.Change {
	return slotmap.AddNode(slotmap.Node{ID: node, Incarnation: "1"},
		slotmap.Group{ID: slotmap.GroupID("of " + node)}, nil, 0, 0)
}

// writeLong runs a command whose last argument has so many bytes.
func (g *trio) writeLong(command string, bytes int) {
	g.t.Helper()
	if _, err := g.do(command + " " + strings.Repeat("x", bytes)); err != nil {
		g.t.Fatal(err)
	}
}

// compactAfterWrite has a member take a snapshot, after an entry that lets long ones leave the log.
func (g *trio) compactAfterWrite(s *testMember) {
	g.t.Helper()
	g.fill(1)
	if err := s.Compact(); err != nil {
		g.t.Fatal(err)
	}
}

// snapshotLongKey sets a key of that size, and has a member replace its log by a snapshot.
func (g *trio) snapshotLongKey(s *testMember, size int) {
	g.t.Helper()
	g.writeLong("SET key", size)
	g.compactAfterWrite(s)
}

// takeTwoSnapshots gives a member as many snapshots as it keeps.
func (g *trio) takeTwoSnapshots(s *testMember) {
	g.t.Helper()
	g.compactAfterWrite(s)
	g.compactAfterWrite(s)
}

// failSnapshotsIf lets a member's snapshots fail for lack of space while full reports true.
func (s *testMember) failSnapshotsIf(full func() bool) {
	s.disk.SetFault(func(what, _ string) error {
		if what == "snapshot" && full() {
			return syscall.ENOSPC
		}
		return nil
	})
}

// reportNothingDurable makes a member tell its leader that it has no entry on disk.
func (s *testMember) reportNothingDurable() {
	s.bus.Handle(s.method(durableMethod), answerWith(make([]byte, 8)))
}

// awaitRoom waits until a member's disk is not full.
func (g *trio) awaitRoom(s *testMember) {
	g.t.Helper()
	g.until("there is room", func() bool { return !s.space.ownFull(0) })
}

// usedBytes is the size of a member's log and of all its snapshots.
func (s *testMember) usedBytes() int {
	used := int(s.replica.LogBytes())
	list, _ := s.dep.Store.Snapshots.List()
	for _, m := range list {
		used += int(m.Size)
	}
	return used
}

// limitDisk gives one member a disk with so much room besides the reserve.
func (g *trio) limitDisk(of *testMember, room int) {
	left := func(s *testMember) int64 {
		if s != of {
			return persistence.UnlimitedSpace
		}
		return int64(room - s.usedBytes())
	}
	g.room.Store(&left)
}

// Another member of the node has used up the reserve, so no snapshot fits. The older one stays for
// as long as the keys do, and then makes room for a new one.
func TestExpiryRelievesADiskWithoutReserve(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size = 3 << 20
		s := g.leader()
		g.writeLong("SETEX key 10", size)
		g.takeTwoSnapshots(s)
		s.failSnapshotsIf(func() bool { return s.usedBytes() > 2*size })
		g.limitDisk(s, size)
		time.Sleep(5 * time.Second) // the key has not expired yet
		if s.usedBytes() < 2*size {
			t.Fatal("a snapshot was removed too early")
		}
		g.awaitRoom(s)
		g.fill(1)
	})
}

// The newest snapshot is small already. The one before it fills the disk.
func TestOlderSnapshotFillsADisk(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size = 3 << 20
		s := g.leader()
		g.snapshotLongKey(s, size)
		g.writeLong("SET key", 1)
		g.compactAfterWrite(s)
		time.Sleep(2 * fullReport) // the compactor has had its turn
		if s.usedBytes() < size {
			t.Fatal("a snapshot was removed from a disk with room")
		}
		g.limitDisk(s, size)
		g.awaitRoom(s)
	})
}

// A new witness gets a snapshot with all keys, which fills its disk. No data member needs it.
func TestSnapshotOfKeysFillsAWitness(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		g.snapshotLongKey(g.leader(), size)
		b := g.members[1]
		b.reportNothingDurable()
		w := g.addWitness()
		g.until("the witness has the keys", func() bool { return w.replica.SnapshotBytes() > size })
		g.net.Partition([]string{"a", "w"}, []string{"b"})
		g.limitDisk(w, size)
		g.fill(tickLagEntries)
		time.Sleep(3 * fullReport) // the compactor has had its turn
		if w.replica.SnapshotBytes() < size {
			t.Fatal("the witness has given up keys that a member may lack")
		}
		b.bus.Handle(b.method(durableMethod), b.truncation.serveDurable)
		g.net.HealAll()
		g.awaitRoom(w)
	})
}

// Writes fill the disk while a snapshot is written for space. Later ones are refused.
func TestDiskFillsDuringACompaction(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size, room = 256 << 10, 4 << 20
		s, resume := g.leader(), make(chan struct{})
		finish := sync.OnceFunc(func() { close(resume) })
		defer finish()
		s.disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				<-resume
			}
			return nil
		})
		for s.usedBytes() < room {
			g.writeLong("SET key", size)
		}
		g.limitDisk(s, room)
		g.until("a snapshot is begun", s.replica.Snapshotting)
		synctest.Wait()
		g.room.Store(nil)
		for range room / size {
			g.writeLong("SET key", size)
		}
		g.limitDisk(s, room)
		finish()
		g.awaitRoom(s)
	})
}

// Writes fill the disk during BGREWRITEAOF. The compaction that waits behind it must keep no tail
// of the log either: writes are refused, so no further one would be due.
func TestDiskFillsDuringARewrite(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size, parts = 6 << 20, 16
		s := g.leader()
		g.snapshotLongKey(s, size)
		s.disk.SetFault(func(what, _ string) error {
			if what == "snapshot" {
				time.Sleep(3 * fullReport) // the compactor has its turn meanwhile
			}
			return nil
		})
		rewritten := make(chan error, 1)
		go func() { rewritten <- s.Compact() }()
		synctest.Wait()
		for range parts {
			g.writeLong("SETNX key", size/parts)
		}
		g.limitDisk(s, size*5/2)
		if err := <-rewritten; err != nil {
			t.Fatal(err)
		}
		time.Sleep(3 * compactRetry) // all snapshots have ended
		g.fill(1)
	})
}

// A new witness gets a snapshot with all keys, and no client writes. It gives the keys up, whether
// they fill its disk or only take the room that another member of its node needs for a snapshot.
func TestWitnessOfAnIdleGroupGivesUpTheKeys(t *testing.T) {
	const size = 3 << 20
	for name, room := range map[string]int{"full": size, "short of space": size * 3 / 2} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b", func(t *testing.T, g *trio) {
				g.snapshotLongKey(g.leader(), size)
				w := g.addWitness()
				g.until("the witness has the keys", func() bool { return w.usedBytes() > size })
				g.limitDisk(w, room)
				g.until("the keys are gone", func() bool { return w.usedBytes() < size })
			})
		})
	}
}

// The library refuses a snapshot until a change of the members is applied, as after a restart or
// the move of a witness. In compactRetry the log would take the room that the snapshot needs.
func TestUntimelyCompactionIsRepeatedSoon(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		s := g.followers()[0]
		g.writeLong("SET key", 3<<20)
		g.applied()
		slowly := func(of *testMember) {
			if of == s {
				time.Sleep(fullReport)
			}
		}
		g.applying.Store(&slowly)
		g.fill(60)
		g.addWitness()
		g.limitDisk(s, 4<<20)
		g.until("a snapshot is refused", s.replica.SnapshotFailed)
		refused := time.Now()
		g.applying.Store(nil)
		g.until("a snapshot", func() bool { return s.replica.SnapshotIndex() > 0 })
		if took := time.Since(refused); took > 3*fullReport {
			t.Errorf("the next attempt came after %v", took)
		}
	})
}

// Two snapshots and the log leave no room for a third. The older one makes room for it, but only if
// that is enough: otherwise logs would take the room, and none would be left when keys expire.
func TestOlderSnapshotMakesRoomForTheNext(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size = 3 << 20
		s := g.leader()
		g.writeLong("SET key", size)
		g.takeTwoSnapshots(s)
		for range 64 {
			g.writeLong("SET other", size/64)
		}
		used := s.usedBytes()
		s.failSnapshotsIf(func() bool { return s.usedBytes() >= used })
		g.limitDisk(s, size)
		g.until("a snapshot fails", s.replica.SnapshotFailed)
		if s.usedBytes() < used {
			t.Fatal("a snapshot was removed, though the disk would stay full")
		}
		g.limitDisk(s, used-1)
		g.until("the log is short", func() bool { return s.replica.LogBytes() < size/2 })
		g.fill(1)
	})
}

// A compaction may wait behind another snapshot, which uses up the room that the compactor has
// seen. So it looks again when it begins.
func TestCompactionMakesRoomWhenItBegins(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const size = 3 << 20
		s := g.leader()
		g.writeLong("SET key", size)
		g.takeTwoSnapshots(s)
		s.failSnapshotsIf(func() bool { return s.space.ownFull(size) })
		g.limitDisk(s, s.usedBytes()+size/4)
		g.compactAfterWrite(s)
	})
}

func (g *trio) writeShortElements() {
	command := []byte("ZADD key")
	for i := range 60_000 {
		command = fmt.Appendf(command, " 0 %d", i)
	}
	g.writeLong(string(command)+" 0", 1)
}

// Short elements take far more memory than disk. It is the snapshot that has to fit.
func TestOlderSnapshotMakesRoomForShortElements(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		s := g.leader()
		g.writeShortElements()
		g.takeTwoSnapshots(s)
		if keyBytesOf(s.Machine()) < s.replica.SnapshotBytes()+persistence.MinReserveBytes {
			t.Fatal("the memory is not much more than the snapshot: the test shows nothing")
		}
		for range 64 {
			g.writeLong("SET other", compactBytes/32)
		}
		used := s.usedBytes()
		s.failSnapshotsIf(func() bool { return s.usedBytes() >= used })
		g.limitDisk(s, used-1)
		g.awaitRoom(s)
	})
}

// A replica that was away needs its leader's snapshot, which does not fit beside its own two. Its
// disk is not full, and its log does not grow, so it would never compact.
func TestOlderSnapshotMakesRoomForTheLeaders(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		const size = 3 << 20
		s := g.followers()[0]
		g.writeLong("SET key", size)
		for range 2 {
			g.fill(1)
			g.applied()
			g.compactAfterWrite(s)
		}
		others := slices.DeleteFunc(slices.Clone(g.members), func(m *testMember) bool { return m == s })
		for _, m := range others {
			g.net.CutBoth(string(m.node), string(s.node))
		}
		g.fill(1)
		g.until("it knows no leader", func() bool { return s.Leader() == "" })
		g.fill(2 * replica.DefaultMaxAppend) // more than a request that is repeated can have
		g.writeLong("SET key", size)
		g.fill(1)
		last := g.leader().replica.AppliedIndex()
		for _, m := range others {
			g.until("the long entry is applied", func() bool { return m.replica.AppliedIndex() >= last })
			g.compactAfterWrite(m)
		}
		s.failSnapshotsIf(func() bool { return s.space.ownFull(size) })
		g.limitDisk(s, s.usedBytes()+size/4)
		g.net.HealAll()
		g.applied()
		if s.member.restores.Load() == 0 {
			t.Error("it needed no snapshot")
		}
	})
}

// The keys have grown, so the next snapshot would not fit in place of the older one: the log is
// deleted only afterwards. The older one stays, and makes room once most keys have expired.
func TestOlderSnapshotStaysIfTheNextCannotFit(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const part, reserve = 1 << 20, 2 << 20
		s := g.leader()
		g.writeLong("SET lasting", 3*part)
		g.writeLong("SETEX first 60", 4*part)
		g.takeTwoSnapshots(s)
		g.writeLong("SETEX second 60", 4*part)
		g.writeLong("SET other", part)
		g.writeLong("SET other", 1)
		room := s.usedBytes()
		s.failSnapshotsIf(func() bool {
			return s.usedBytes()+int(keyBytesOf(s.Machine())) > room+reserve
		})
		g.limitDisk(s, room)
		g.until("a snapshot fails", s.replica.SnapshotFailed)
		for !s.space.ownFull(0) {
			g.writeLong("SETEX other 30", part/4)
		}
		g.awaitRoom(s)
	})
}

// The data members have all that is in the leader's snapshot, so a witness that is short of space
// is sent no keys. It can still bring the replica up to date.
func TestWitnessIsSentNoKeysThatAllHave(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b := g.members[0], g.members[1]
		g.snapshotLongKey(a, size)
		w := g.placeSmallWitness(size / 2)
		g.awaitVote(w)
		g.net.Partition([]string{"a", "w"}, []string{"b"})
		g.writeLong("SET other", 1)
		keys := a.Machine().Keys()
		g.stop(a)
		g.net.HealAll()
		g.until("the replica has all keys", func() bool { return b.Machine().Keys() == keys })
	})
}

// placeSmallWitness places a witness with so much room. The test fails if its log finds none.
func (g *trio) placeSmallWitness(room int) *testMember {
	g.net.CutBoth("a", "w")
	defer g.net.HealAll()
	w := g.placeWitness("w")
	g.limitDisk(w, room)
	member := w.replica
	w.disk.SetFault(func(what, _ string) error {
		if keys := int(member.SnapshotBytes()); what == "log" && keys > room {
			g.t.Errorf("a snapshot of %d bytes has taken the room of the witness's log", keys)
		}
		return nil
	})
	return w
}

// The replica has acknowledged what a power failure may take from it, so the witness is sent the
// keys. It removes them soon after the replica has synced its log, though no client writes.
func TestWitnessHasKeysUntilTheReplicaHasSynced(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b := g.members[0], g.members[1]
		g.snapshotLongKey(a, size)
		b.reportNothingDurable()
		w := g.placeSmallWitness(size * 3 / 2)
		g.awaitVote(w)
		time.Sleep(durableTimeout / 2) // the leader has asked in vain
		if w.replica.SnapshotBytes() < size {
			t.Fatal("the witness has no keys")
		}
		b.bus.Handle(b.method(durableMethod), b.truncation.serveDurable)
		g.until("the keys are removed", func() bool { return w.usedBytes() < size })
	})
}

// leaveWitnessBehind cuts the witness off, and has both data members replace their logs by
// snapshots of that size. No tick follows, so the safe index stays before those.
func (g *trio) leaveWitnessBehind(size int) {
	g.t.Helper()
	a, b := g.members[0], g.members[1]
	a.SetActiveExpire(false)
	g.writeLong("PSETEX expired 1", 1)
	g.net.Partition([]string{"a", "b"}, []string{"w"})
	g.until("the witness is silent", func() bool { return !a.peersNow()["w:1~w"].Alive })
	g.fill(tickLagEntries)
	g.snapshotLongKey(a, size)
	g.until("the replica has all", func() bool {
		return b.Machine().Applied() == a.replica.LastIndex()
	})
	if err := b.Compact(); err != nil {
		g.t.Fatal(err)
	}
}

// A marker needs no tick, and serves a replica whose log ends just where the marker does.
func TestMarkerAtTheEndOfTheReplicasLog(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b, w := g.members[0], g.members[1], g.addWitness()
		g.leaveWitnessBehind(size)
		g.limitDisk(w, size/2)
		g.net.HealAll()
		g.until("the witness has a marker", func() bool {
			return w.replica.SnapshotIndex() == b.replica.LastIndex() &&
				w.replica.SnapshotBytes() == markerBytes
		})
		g.net.Partition([]string{"a", "w"}, []string{"b"})
		g.writeLong("SET other", 1)
		g.stop(a)
		g.net.HealAll()
		if out, err := g.do("GET other"); out != "$1\r\nx\r\n" {
			t.Fatalf("%q, %v", out, err)
		}
	})
}

// The replica has not synced its log, and its removal is not committed. If the leader is lost now,
// the replica still votes and may need the keys from the witness.
func TestWitnessIsSentKeysUntilARemovalIsCommitted(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b, w := g.members[0], g.members[1], g.addWitness()
		b.reportNothingDurable()
		g.leaveWitnessBehind(size)
		asked := make(chan struct{}, 1)
		removing, answer := context.WithCancel(t.Context())
		defer answer()
		w.bus.Handle(w.method(freeSpaceMethod),
			func(context.Context, bus.Identity, []byte) ([]byte, error) {
				trySignal(asked)
				<-removing.Done()
				return make([]byte, 8), nil
			})
		g.net.HealAll()
		g.until("the witness is asked", func() bool { return len(asked) > 0 })
		if _, err := g.Change(t.Context(), slotmap.SetLeaving("b")); err != nil {
			t.Fatal(err)
		}
		g.until("the removal begins", func() bool { return a.replica.Configuration().Voters() == 2 })
		answer()
		g.until("the witness has a snapshot", func() bool { return w.replica.SnapshotIndex() > 0 })
		if w.replica.SnapshotBytes() < size {
			t.Fatal("the witness has no keys")
		}
	})
}

// A new leader commits nothing without its witness, which lags and is short of space.
func TestFailoverDoesNotWaitForAMarker(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b, w := g.members[0], g.members[1], g.addWitness()
		g.leaveWitnessBehind(size)
		g.limitDisk(w, size*3/2)
		g.stop(a)
		g.net.HealAll()
		g.until("the replica is elected", b.replica.IsLeader)
		elected := time.Now()
		g.fill(1)
		took, keys := time.Since(elected), w.replica.SnapshotBytes()
		if took > syncPause || keys < size {
			t.Fatalf("the first write took %v; the witness has %d bytes of keys", took, keys)
		}
	})
}

// A third member has died before it got its vote. The witness gets one, though the keys for that
// member need its reserve.
func TestWitnessDoesNotWaitForADeadLearner(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a := g.members[0]
		g.snapshotLongKey(a, size)
		g.net.CutBoth("a", "w")
		w := g.placeWitness("w", joinAlone("c"), slotmap.MoveNode("c", testGroup))
		g.limitDisk(w, size/2)
		g.net.HealAll()
		g.awaitVote(w)
		if w.replica.SnapshotBytes() < size {
			t.Fatal("the witness has no keys")
		}
	})
}

// Close does not wait for the witness to tell its room.
func TestCloseWhileTheWitnessIsAsked(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, w := g.members[0], g.addWitness()
		g.leaveWitnessBehind(3 << 20)
		asked, answer := make(chan struct{}, 1), make(chan struct{})
		defer close(answer)
		w.bus.Handle(w.method(freeSpaceMethod),
			func(context.Context, bus.Identity, []byte) ([]byte, error) {
				trySignal(asked)
				<-answer
				return nil, nil
			})
		g.net.HealAll()
		g.until("the witness is asked", func() bool { return len(asked) > 0 })
		began := time.Now()
		if g.stop(a); time.Since(began) > fullReport/2 {
			t.Errorf("Close took %v", time.Since(began))
		}
	})
}

// The replica is gone, so the leader needs its witness, which lags. That one is sent the keys even
// if they need the reserve.
func TestVotingWitnessIsSentKeysThatTheReplicaLacks(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b, w := g.members[0], g.members[1], g.addWitness()
		b.reportNothingDurable()
		g.net.Partition([]string{"a", "b"}, []string{"w"})
		g.fill(tickLagEntries)
		g.until("the witness is silent", func() bool { return !a.peersNow()["w:1~w"].Alive })
		g.snapshotLongKey(a, size)
		g.limitDisk(w, size/2)
		g.stop(b)
		g.net.HealAll()
		g.until("the witness has the keys", func() bool { return w.replica.SnapshotBytes() > size })
	})
}

// A dead replica is forgotten. The safe index waits for its removal, and that for the vote of the
// new witness. So the witness is sent the keys even if they need the reserve.
func TestForgetDoesNotWaitForAWitnessWithoutRoom(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a := g.members[0]
		g.stop(g.members[2])
		g.snapshotLongKey(a, size)
		left := func(s *testMember) int64 {
			if s.node == "w" {
				return size / 2
			}
			return persistence.UnlimitedSpace
		}
		g.room.Store(&left)
		w := g.placeWitness("w", slotmap.SetLeaving("c"))
		g.until("the replica is removed", func() bool {
			_, found := a.replica.Configuration().Find("c:1")
			return !found
		})
		if s, _ := a.replica.Configuration().Find(w.opt.ServerID); !s.Voter {
			t.Fatal("the removal has not waited for the witness's vote")
		}
	})
}

// With appendfsync everysec the safe index trails by a second or more. A leader on a small disk
// cuts its log more often than that. A new witness with room for the keys still gets its vote.
func TestWitnessCatchesUpWithALeaderThatCompacts(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		const size = 3 << 20
		a, b := g.members[0], g.members[1]
		g.snapshotLongKey(a, size)
		slow := b.Group
		b.bus.Handle(b.method(durableMethod),
			func(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
				slow.pause(ctx, syncPause)
				return slow.truncation.serveDurable(ctx, from, body)
			})
		g.placeSmallWitness(size * 3 / 2)
		for range 20 {
			g.writeLong("SETNX key", 1<<20) // a compaction leaves one segment of the log
			g.fill(plan.CaughtUpEntries)
			if err := a.Compact(); err != nil && !replica.IsUntimely(err) {
				t.Fatal(err)
			}
			time.Sleep(syncPause * 2 / 5) // the pace of the load
			if a.replica.Configuration().Voters() == 3 {
				return
			}
		}
		t.Fatal("the witness has no vote: the group would not survive the loss of a data member")
	})
}

// sizedBuffer is a persistence.SizedSink.
type sizedBuffer struct {
	bytes.Buffer
	expected int64
}

func (b *sizedBuffer) Expect(bytes int64) { b.expected = bytes }

// writeSizedSnapshot returns the size that a snapshot announces, and the size that it has.
func (g *trio) writeSizedSnapshot(s *testMember) (expected, size int64) {
	g.t.Helper()
	synctest.Wait()
	snapshot, err := s.member.Snapshot()
	if err != nil {
		g.t.Fatal(err)
	}
	defer snapshot.Release()
	var sink sizedBuffer
	if err := snapshot.Write(&sink); err != nil {
		g.t.Fatal(err)
	}
	return sink.expected, int64(sink.Len())
}

// A sink is told the size of its snapshot, also when the keys have grown since the last one.
func TestSnapshotTellsItsSize(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		s := g.leader()
		g.writeLong("SET key", 3<<20)
		g.compactAfterWrite(s)
		g.writeLong("SET other", 3<<20)
		if expected, size := g.writeSizedSnapshot(s); expected < size*9/10 || expected > size*11/10 {
			t.Errorf("it expected %d bytes, and got %d", expected, size)
		}
	})
}

// Nothing tells yet how much less than their memory the keys take on the disk. To keep room for all
// of it would fill a disk that holds the snapshot several times.
func TestFirstSnapshotOfShortElementsExpectsLittle(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		g.writeShortElements()
		if expected, size := g.writeSizedSnapshot(g.leader()); expected > 2*size {
			t.Errorf("it expected %d bytes, and got %d", expected, size)
		}
	})
}

func answerWith(body []byte) bus.Handler {
	return func(context.Context, bus.Identity, []byte) ([]byte, error) { return body, nil }
}
