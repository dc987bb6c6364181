package fsm

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestChangesOfLargeKeysMove changes large values again and again while they are moved: after the
// first time only what has changed is sent.
func TestChangesOfLargeKeysMove(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const elements = 20_000
	rng := rand.New(rand.NewPCG(1, 2))
	change := func(n int) {
		for range n {
			i := rng.IntN(elements * 5 / 4)
			r.run(
				fmt.Sprintf("HSET {a}hash f%d %d", i, rng.IntN(1000)),
				fmt.Sprintf("HDEL {a}hash f%d", rng.IntN(elements)),
				fmt.Sprintf("SADD {a}set m%d", i), fmt.Sprintf("SREM {a}set m%d", rng.IntN(elements)),
				fmt.Sprintf("ZADD {a}zset %d m%d", rng.IntN(1000), i),
				fmt.Sprintf("ZREM {a}zset m%d", rng.IntN(elements)),
				fmt.Sprintf("HSETEX {a}timed PX %d FIELDS 1 f%d x", 1+rng.IntN(1e6), i),
				fmt.Sprintf("HPERSIST {a}timed FIELDS 1 f%d", rng.IntN(elements)),
				"LPOP {a}list 3", fmt.Sprintf("RPUSH {a}list %d %d", i, i),
				fmt.Sprintf("LSET {a}list %d x", i/2),
				fmt.Sprintf("XADD {a}stream MAXLEN ~ %d * f %d", elements, i),
				"XREADGROUP GROUP g c COUNT 1 STREAMS {a}stream >",
			)
		}
	}
	for i := 0; i < elements; i += 1000 {
		var hash, set, zset strings.Builder
		for j := i; j < i+1000; j++ {
			fmt.Fprintf(&hash, " f%d %d", j, j)
			fmt.Fprintf(&set, " m%d", j)
			fmt.Fprintf(&zset, " %d m%d", j, j)
			r.run(fmt.Sprintf("XADD {a}stream * f %d", j))
		}
		r.run("HSET {a}hash"+hash.String(), "SADD {a}set"+set.String(), "ZADD {a}zset"+zset.String(),
			"HSETEX {a}timed PX 1000000 FIELDS 1000"+hash.String(), "RPUSH {a}list"+set.String())
	}
	r.run("XGROUP CREATE {a}stream g 0")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	sent := func() (bytes int) {
		for i := 0; mv.piece(1 << 10); i++ {
			bytes += len(mv.last.Keys)
			if i%10 == 0 && bytes < 1<<20 {
				change(1)
			}
		}
		return bytes
	}
	all := sent()
	for round := range 10 {
		change(10)
		if round == 5 {
			r.run("PEXPIREAT {a}hash 99999999999999", "RENAME {a}set {a}other", "SADD {a}set 1",
				"DEL {a}zset")
		}
		if n := sent(); n > all/10 && round != 5 {
			t.Errorf("round %d: %d bytes were sent for a few changes, and %d for everything", round, n, all)
		}
		mv.to = restored(t, mv.to)
	}
	change(10)
	mv.index = max(mv.index, r.index)
	mv.finish()
	if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the values differ")
	}
	identical(t, mv.to, restored(t, mv.to))
}

// TestLargeKeysChangeTheirTypes: what is sent of a large hash is no change of an earlier one if its
// key has been something else meanwhile, or if the earlier one had outgrown a listpack.
func TestLargeKeysChangeTheirTypes(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	longest := strings.Repeat("x", 60)
	hash := func(more string) string {
		var line strings.Builder
		line.WriteString("HSET {a}")
		for i := range 512 {
			fmt.Fprintf(&line, " %03d%s %s", i, longest, longest)
		}
		return line.String() + more
	}
	list := "RPUSH {a}" + strings.Repeat(" "+longest, 2000)
	for _, line := range []string{hash(""), list, hash(" new 1"), hash("")} {
		r.run("DEL {a}", line)
		for mv.piece(1 << 10) {
		}
	}
	mv.index = max(mv.index, r.index)
	mv.finish()
	if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the values differ")
	}
}

// A list that has changed in more places than one part of a patch names: what is new stands where
// it belongs only when all that is gone has been taken out.
func TestListsThatChangeInManyPlacesMove(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const places, apart = partElements + 100, 256 // apart: two pages of a list
	for i := range places {
		var line strings.Builder
		for j := range apart {
			fmt.Fprintf(&line, " %d", i*apart+j)
		}
		r.run("RPUSH {a}list" + line.String())
	}
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.piece(1 << 18) {
	}
	for i := range places {
		r.run(fmt.Sprintf("LSET {a}list %d new%d", i*apart, i))
	}
	mv.index = max(mv.index, r.index)
	mv.finish()
	list := func(m *Machine) (all []string) {
		v, _, _ := m.keys.Slot(mv.slots[0].Start).In(0).Lookup([]byte("{a}list"))
		v.Elements(0, v.Count(), func(e keyspace.Element) bool {
			all = append(all, string(e.A))
			return true
		})
		return all
	}
	if !slices.Equal(list(r.m), list(mv.to)) {
		t.Error("the target has another list")
	}
}

// runForFields runs a command for so many fields of a hash, a thousand at a time. format makes the
// arguments for one field of its number.
func runForFields(r *rig, fields int, command, format string) {
	for i := 0; i < fields; i += 1000 {
		var line strings.Builder
		for j := i; j < i+1000; j++ {
			fmt.Fprintf(&line, format, j)
		}
		r.run(command + line.String())
	}
}

// Where much of a large value has changed, no piece takes long: the changes are found as they are
// sent. Those of the times of fields too, and values that are equal without sharing anything.
func TestManyChangesAreFoundInParts(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const fields = 100_000
	each := func(command, field string) { runForFields(r, fields, command, field) }
	each("HSETEX {a} PX 1000000 FIELDS 1000", " f%d old")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.piece(1 << 20) {
	}
	for _, change := range []func(){
		func() { each("HSETEX {a} KEEPTTL FIELDS 1000", " f%d new") },
		func() { each("HPEXPIRE {a} 2000000 FIELDS 1000", " f%d") },
		func() {
			each("HSETEX {a} KEEPTTL FIELDS 1000", " f%d other")
			each("HSETEX {a} KEEPTTL FIELDS 1000", " f%d new")
		},
	} {
		change()
		pieces := 0
		for ; mv.piece(1 << 20); pieces++ {
			if p := mv.export.large.patch; p != nil && p.unsent() > fields/10 {
				t.Fatalf("%d changes were found at once", p.unsent())
			}
		}
		if pieces < 3 {
			t.Errorf("all was compared for %d pieces", pieces)
		}
	}
	mv.index = max(mv.index, r.index)
	mv.finish()
	if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the values differ")
	}
}

// Few elements of a large value had changed the last time, and now all have. As soon as the export
// has begun to find that out it does not say that few are left: the slots would be released, and
// clients wait for all of them.
func TestManyChangesAfterFewAreLeft(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const fields = 50_000
	set := func(value string) { runForFields(r, fields, "HSET {a}", " f%d "+value) }
	set("old")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.piece(1 << 20) {
	}
	r.run("HSET {a} f0 other")
	for mv.piece(1 << 20) {
	}
	set("new")
	for mv.piece(1<<20) && mv.export.large.patch != nil {
		found := mv.export.large.patch.found
		if _, elements, all := mv.export.Left(); all && elements < found {
			t.Fatalf("%d elements are said to have changed, and %d were found", elements, found)
		}
	}
}

// TestStagedHashWithFewTimesLeft: times of fields that were many stand in another form than the
// same ones in a member that has loaded a snapshot. The stages must not differ by that.
func TestStagedHashWithFewTimesLeft(t *testing.T) {
	from, to := newRig(t), newRig(t)
	from.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: from.now}))
	to.apply(allGates(to.header(), GateNone, 2))
	for i := range 200 {
		from.run(fmt.Sprintf("HSETEX {a} PX 1000000 FIELDS 1 f%d %s", i, strings.Repeat("v", 600)))
	}
	mv := newMove(t, from.m, to.m, slotmap.KeySlot([]byte("a")))
	defer mv.export.Close()
	for left := 200; left > 85; left-- {
		for mv.piece(1 << 20) {
		}
		if left <= 100 && left%5 == 0 { // about here it fits into one part
			identical(t, to.m, restored(t, to.m))
		}
		from.run(fmt.Sprintf("HDEL {a} f%d", left-1))
	}
}

// A piece may end between the pending entries of a group and the consumers that own them. The
// target can take a snapshot then, and a member that loads it can take the rest.
func TestSnapshotOfPendingEntriesWithoutOwners(t *testing.T) {
	t.Run("many entries", func(t *testing.T) { movePending(t, 3*partElements, 1) })
	t.Run("a long name", func(t *testing.T) { movePending(t, 3, partBytes) })
}

// movePending moves a large stream whose entries are all pending for one consumer. The target is
// loaded from its snapshot after each piece.
func movePending(t *testing.T, pending, nameBytes int) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	for i := range pending {
		r.run(fmt.Sprintf("XADD {a}s 1-%d f v", i))
	}
	r.run("XGROUP CREATE {a}s g 0", "XGROUP CREATE {a}s "+strings.Repeat("h", partBytes)+" 0",
		"XREADGROUP GROUP g "+strings.Repeat("c", nameBytes)+" STREAMS {a}s >")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	mv.index = max(mv.index, r.index)
	for mv.piece(1) {
		f, size := mv.to.Freeze(), 0
		f.stageFields(func(_ string, field []byte) {
			if size += len(field); size > 2<<20 {
				t.Fatal("the snapshot does not end")
			}
		})
		f.Release()
		loaded := restored(t, mv.to)
		identical(t, mv.to, loaded)
		mv.to = loaded
	}
	mv.finish()
	if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the target has another stream")
	}
}

// The target's copy of a value has gone wrong, and a change shows that. Later changes that do fit
// must not hide it.
func TestChangeThatDoesNotFitIsRemembered(t *testing.T) {
	r, to, key := newRig(t), New(Options{Table: testTable(t)}), []byte("{a}")
	runForFields(r, 50_000, "RPUSH {a}", " e%d")
	mv := newMove(t, r.m, to, slotmap.KeySlot(key))
	for mv.piece(1 << 20) {
	}
	to.stages[0].keys.Make(0, slotmap.KeySlot(key)).Edit(key).(*keyspace.List).PopBack()
	for _, change := range []string{"RPUSH {a} last", "LPUSH {a} first"} {
		r.run(change)
		for mv.piece(1 << 20) {
		}
	}
	mv.index = max(mv.index, r.index)
	mv.stage(mv.count())
	if mv.info().Handoff != 0 {
		t.Fatal("a stage that lacks elements is complete")
	}
	mv.stage(StageChange{Step: StageSalvage, Handoff: 100})
	if mv.info().Keys != 0 {
		t.Error("the wrong copy is kept")
	}
}
