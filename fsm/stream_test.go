package fsm

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A stream's nodes, and the ids and numbers in its head, tell of its past. Whatever that was: a
// snapshot of it can be loaded, and makes the same stream. If not, no member could start again.

func TestStreamsAreLoaded(t *testing.T) {
	large := " f " + strings.Repeat("x", 5000) // each in a node of its own
	for name, lines := range map[string][]string{
		"the last id falls below a node whose entries are deleted": {
			"XADD k 1-0" + large, "XADD k 3-0 f v", "XADD k 4-0 f v", "XGROUP CREATE k g 0",
			"XREADGROUP GROUP g c COUNT 3 STREAMS k >", "XACK k g 3-0 4-0", "XDEL k 4-0",
			"XTRIM k MINID 4 ACKED", "XSETID k 2-0", "XADD k 2-1 f v", "XLEN k",
		},
		"nodes go behind one that stays": {
			"XADD k 1-0" + large, "XADD k 2-0" + large, "XADD k 3-0" + large, "XGROUP CREATE k g 0",
			"XREADGROUP GROUP g c COUNT 3 STREAMS k >", "XACK k g 2-0 3-0",
			"XTRIM k MINID 4 ACKED", "XADD k 4-0 f v", "XLEN k",
		},
		"a group has read more than can be counted": {
			"XADD k 1-0 f v", "XGROUP CREATE k g 0 ENTRIESREAD 9223372036854775807",
			"XREADGROUP GROUP g c STREAMS k >", "XADD k 2-0 f v", "XLEN k",
		},
	} {
		r := newRig(t)
		if got := r.run(lines...); strings.Contains(got, "-ERR") || !strings.HasSuffix(got, ":2 ") {
			t.Errorf("%s: %.300s", name, got[max(0, len(got)-300):])
		}
		identical(t, r.m, restored(t, r.m))
	}
}

// The number of a node's entries takes another byte from 128 on, and all behind it moves.
func TestLongNodesKeepTheirFields(t *testing.T) {
	for _, first := range []string{"f v", "\xe9t\xe9 v g w"} {
		r := newRig(t)
		r.m.panicked = func(name string, value any) { t.Errorf("%s: %v", name, value) }
		other := "1" + first[strings.Index(first, " "):] // only the first field is another one
		for i := 1; i <= 128; i++ {
			pairs := first
			if i == 128 {
				pairs = other
			}
			h := r.header()
			h.Level = slotmap.LevelSecond
			h.Nodes = keyspace.NodeLimitsOf(1000, 4096)
			req := request(r.op(fmt.Sprintf("XADD k %d %s", i, pairs)))
			r.apply(encode(h, req), req)
		}
		if got := r.run("XRANGE k 128 +"); !strings.Contains(got, " $1 1 $1 v ") {
			t.Errorf("%q was added, and %q is read", other, got)
		}
		identical(t, r.m, restored(t, r.m))
	}
}

// A lookup walks over its node, which stream-node-max-bytes may let grow to a megabyte.
func TestLargeNodesCountInTransactions(t *testing.T) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	for i, fields := range []int{100_000, 1, 1} {
		h := r.header()
		h.Level, h.Nodes = slotmap.NewestLevel, keyspace.NodeLimitsOf(0, 0)
		req := request(r.op(fmt.Sprint("XADD {k}x ", i+1, strings.Repeat(" f v", fields))))
		r.apply(encode(h, req), req)
	}
	r.run("XGROUP CREATE {k}x g 2", "XREADGROUP GROUP g c STREAMS {k}x >")
	r.expectTooMuch("XRANGE {k}x 3 3", "XREVRANGE {k}x + - COUNT 1", "XREAD STREAMS {k}x 3",
		"XREADGROUP GROUP g c STREAMS {k}x 0", "XCLAIM {k}x g c 0 3 JUSTID", "XSETID {k}x 3",
		"XAUTOCLAIM {k}x g c 0 0 JUSTID", "XDEL {k}x 2-1", "XDELEX {k}x IDS 1 2-1", "XTRIM {k}x MINID 1")
}

// Trimming with ACKED asks all groups how far they have read, even if it then has nothing to do.
func TestIdleTrimmingCountsGroups(t *testing.T) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	for i := range 1100 {
		r.run(fmt.Sprintf("XGROUP CREATE {k}x %d 0 MKSTREAM", i))
	}
	r.expectTooMuch("XTRIM {k}x MAXLEN 0 ACKED")
}

func streamCommands() []string {
	return strings.Split(strings.TrimSpace(`
XADD K I f v
XADD K I f v g w
XADD K MAXLEN N I f v
XADD K MINID I ACKED I f v
XTRIM K MINID I
XTRIM K MINID I ACKED
XTRIM K MINID I DELREF
XTRIM K MAXLEN N ACKED
XTRIM K MAXLEN ~ N
XDEL K I I
XDELEX K ACKED IDS 2 I I
XACKDEL K g ACKED IDS 1 I
XSETID K I
XSETID K I ENTRIESADDED N MAXDELETEDID I
XSETID K I ENTRIESADDED 9223372036854775807
XGROUP CREATE K g 0
XGROUP CREATE K g I ENTRIESREAD N
XGROUP SETID K g I ENTRIESREAD 9223372036854775807
XREADGROUP GROUP g c COUNT N STREAMS K >
XACK K g I I
XCLAIM K g d 0 I FORCE
XGROUP DELCONSUMER K g c
COPY K K REPLACE`), "\n")
}

// TestStreamsOfAnyPast does anything to streams with very small nodes and few ids.
func TestStreamsOfAnyPast(t *testing.T) {
	r := newRig(t)
	r.m.panicked = func(name string, value any) { t.Errorf("%s: %v", name, value) }
	templates := streamCommands()
	rapid.Check(t, func(t *rapid.T) {
		r.run("DEL {k}0 {k}1")
		for range rapid.IntRange(1, 60).Draw(t, "commands") {
			args := strings.Fields(rapid.SampledFrom(templates).Draw(t, "command"))
			for i, a := range args {
				switch a {
				case "K":
					args[i] = fmt.Sprintf("{k}%d", rapid.IntRange(0, 1).Draw(t, "key"))
				case "I":
					args[i] = fmt.Sprintf("%d-%d", rapid.IntRange(0, 5).Draw(t, "ms"),
						rapid.IntRange(0, 2).Draw(t, "seq"))
				case "N":
					args[i] = fmt.Sprint(rapid.IntRange(1, 4).Draw(t, "number"))
				}
			}
			h := r.header()
			h.Level = slotmap.LevelSecond
			entries := uint32(rapid.IntRange(1, 3).Draw(t, "entries of a node"))
			h.Nodes = keyspace.NodeLimits{Entries: entries, Bytes: 1000}
			req := request(r.op(strings.Join(args, " ")))
			r.apply(encode(h, req), req)
		}
		for _, key := range []string{"{k}0", "{k}1"} {
			checkReload(t, r, []byte(key))
		}
	})
}

// checkReload makes a value again of its elements.
func checkReload(t *rapid.T, r *rig, key []byte) {
	v, _, ok := r.m.keys.Slot(slotmap.KeySlot(key)).In(0).Lookup(key)
	if !ok {
		return
	}
	var check keyspace.StreamCheck
	again := keyspace.NewStream()
	v.Elements(0, v.Count(), func(e keyspace.Element) bool {
		if !check.Take(e) || !again.Take(e) {
			t.Fatalf("%s: part %d cannot be loaded", key, e.B[0])
		}
		return true
	})
	if digestOf(v) != digestOf(again) || v.Size() != again.Size() {
		t.Fatalf("%s is another one when it is loaded", key)
	}
}

func digestOf(v keyspace.Value) uint64 {
	var d digest
	d.whole(nil, v, 0, 0)
	return d.sum
}

// DUMP of a stream is a long read if it has many entries, however few nodes hold them.
func TestDumpOfALongStreamRunsOnACopy(t *testing.T) {
	r := newRig(t)
	for range command.LongRead + 1 {
		r.run("XADD s * f v")
	}
	free := false
	r.m.clock = func() int64 {
		free = r.isFree(slotmap.KeySlot([]byte("s")))
		return 0
	}
	op, w := r.op("DUMP s"), &resp.Writer{}
	op.Notes = &Notes{Timed: true}
	if got := r.m.View(&op, w, r.now); got != Served || !free {
		t.Errorf("result %d; without a lock: %v", got, free)
	}
	r.expect(answered(w, op), r.run("DUMP s"))
}
