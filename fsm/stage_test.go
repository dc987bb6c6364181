package fsm

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// move is a source and a target machine, between which slots move.
type move struct {
	t        fataler
	from, to *Machine
	export   *Export
	slots    []slotmap.Range
	index    uint64 // of both logs
	now      int64
	ahead    int64       // least difference of the target's time from the source's, at each piece
	last     StageChange // the latest piece
}

func newMove(t fataler, from, to *Machine, slots ...uint16) *move {
	mv := &move{t: t, from: from, to: to, slots: slotmap.RangesOf(slots), index: 1000, now: 1000}
	mv.export = from.Export(mv.slots)
	mv.stage(StageChange{Step: StageBegin, Slots: mv.slots, Version: 7})
	return mv
}

func (mv *move) apply(m *Machine, encode func(h Header) []byte) {
	mv.t.Helper()
	mv.index++
	h := Header{Level: slotmap.LevelSecond, Now: mv.now, Seed: mv.index, Seq: mv.index}
	if err := m.Apply(mv.index, 1, encode(h), nil); err != nil {
		mv.t.Fatalf("entry %d: %v", mv.index, err)
	}
}

func (mv *move) stage(c StageChange) {
	mv.t.Helper()
	c.Migration, c.Copying = "m", 5
	mv.apply(mv.to, func(h Header) []byte { return EncodeStage(h, &c) })
}

// info is the target's only stage.
func (mv *move) info() StageInfo {
	mv.t.Helper()
	all := mv.to.Stages()
	if len(all) != 1 {
		mv.t.Fatalf("%d stages", len(all))
	}
	return all[0]
}

// piece moves a piece, and reports whether there was one.
func (mv *move) piece(limit int) bool {
	mv.t.Helper()
	keys := mv.export.Next(limit)
	if len(keys) == 0 {
		return false
	}
	mv.now = max(mv.now, mv.from.Now()+mv.ahead)
	mv.last = StageChange{Step: StagePiece, Number: mv.info().Next, Keys: slices.Clone(keys)}
	mv.stage(mv.last)
	return true
}

// finish releases the slots in the source's log, moves the rest, and opens them at the target.
func (mv *move) finish() {
	mv.t.Helper()
	mv.complete()
	mv.gates(mv.to, GateChange{Gate: GateOwned, Epoch: 101, Came: 100})
	mv.export.Close()
}

// complete is finish but for the last step.
func (mv *move) complete() {
	mv.t.Helper()
	count := mv.count()
	mv.stage(count)
	if got := mv.info(); got.Handoff != 100 {
		mv.t.Fatalf("the stage has %d keys, the source %d: %+v", got.Keys, count.Total.Keys, got)
	}
}

// count releases the slots, moves the rest, and returns the last piece, with the source's count.
func (mv *move) count() StageChange {
	mv.t.Helper()
	mv.gates(mv.from, GateChange{Gate: GateNone, Epoch: 100})
	for mv.piece(1 << 10) {
	}
	total, gone, ok := mv.export.Total(100)
	if !ok { // there may be fields that are past their time
		mv.apply(mv.from, func(h Header) []byte { return EncodeTick(h, TickBody{}) })
		for mv.piece(1 << 10) {
		}
		total, gone, ok = mv.export.Total(100)
	}
	if !ok {
		mv.t.Fatal("the export is not at its end")
	}
	return StageChange{
		Step: StageComplete, Number: mv.info().Next, Keys: slices.Clone(gone), Handoff: 100, Total: total,
	}
}

func (mv *move) gates(m *Machine, c GateChange) {
	mv.t.Helper()
	var changes []GateChange
	for _, r := range mv.slots {
		c.From, c.To = r.Start, r.End
		changes = append(changes, c)
	}
	mv.apply(m, func(h Header) []byte { return EncodeGates(h, changes) })
}

// contents writes the keys of slots that are not past their time, without the order that belongs to
// a machine: that of keys, and of the elements of hashes, sets and sorted sets.
func contents(m *Machine, now int64, slots []slotmap.Range) string {
	var lines []string
	for _, r := range slots {
		for slot := int(r.Start); slot <= int(r.End); slot++ {
			for d := range m.keys.Slot(uint16(slot)).Dicts() {
				d.Each(func(key []byte, v keyspace.Value, expire int64) bool {
					if !expired(expire, now) {
						rev, _ := d.Rev(key)
						lines = append(lines, fmt.Sprintf("%d %q %d %d %s %v %s", d.Database(), key, expire, rev,
							v.Encoding(), isSticky(v), elementsOf(v)))
					}
					return true
				})
			}
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func elementsOf(v keyspace.Value) string {
	var all []string
	v.Elements(0, v.Count(), func(e keyspace.Element) bool {
		all = append(all, fmt.Sprintf("%+v", e))
		return true
	})
	if v.Kind() != keyspace.KindList {
		slices.Sort(all)
	}
	return strings.Join(all, " ")
}

// TestSlotsMoveUnderWrites moves two of three slots while random commands change them. The target
// has to end with exactly what the source had, and nobody must see any of it before. The target is
// saved and loaded now and then, and pieces come twice.
func TestSlotsMoveUnderWrites(t *testing.T) {
	table := testTable(t)
	templates := twinCommands()
	templates = slices.DeleteFunc(templates, func(line string) bool {
		return strings.HasPrefix(line, "FLUSH")
	})
	a, c := slotmap.KeySlot([]byte("{a}")), slotmap.KeySlot([]byte("{c}"))
	rapid.Check(t, func(t *rapid.T) {
		from, to := New(Options{Table: table}), New(Options{Table: table})
		mv := &move{t: t, from: from, to: to, now: 1_000_000,
			slots: []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}}
		mv.gates(from, GateChange{Gate: GateOwned, Epoch: 1})
		write := func() {
			mv.now += rapid.Int64Range(0, 20).Draw(t, "ms")
			mv.apply(from, func(h Header) []byte {
				h.Kind = KindCommands
				entry, _ := drawCommands(t, table, templates, h)
				return entry
			})
		}
		for range rapid.IntRange(0, 12).Draw(t, "writes before") {
			write()
		}
		begun := newMove(t, from, to, a, c)
		begun.index, begun.now = mv.index+1000, mv.now
		begun.export.names = rapid.SampledFrom([]int64{0, 200, maxChangedBytes}).Draw(t, "names")
		for range rapid.IntRange(0, 25).Draw(t, "steps") {
			switch rapid.IntRange(0, 5).Draw(t, "step") {
			case 0:
				begun.piece(rapid.IntRange(1, 400).Draw(t, "bytes"))
			case 1:
				if begun.last.Number > 0 {
					before := begun.info()
					begun.stage(begun.last)
					if got := begun.info(); !reflect.DeepEqual(got, before) {
						t.Fatalf("a piece that came twice: %+v became %+v", before, got)
					}
				}
			case 2:
				begun.to = restored(t, begun.to)
			default:
				write()
			}
			if n := begun.to.Keys(); n > 0 {
				t.Fatalf("%d keys are visible", n)
			}
		}
		begun.index, begun.now = max(begun.index, mv.index), mv.now
		begun.finish()
		want, got := contents(from, from.Now(), begun.slots), contents(begun.to, 0, begun.slots)
		if got != want {
			t.Fatalf("the target has\n%s\nand the source\n%s", got, want)
		}
		identical(t, begun.to, restored(t, begun.to))
		others := from.Keys()
		for _, r := range begun.slots {
			for slot := int(r.Start); slot <= int(r.End); slot++ {
				others -= from.SlotLen(uint16(slot))
			}
		}
		begun.gates(from, GateChange{Gate: GateNone, Epoch: 100, Drop: true})
		if from.Keys() != others {
			t.Errorf("%d keys are left in the source, %d belong to other slots", from.Keys(), others)
		}
		identical(t, from, restored(t, from))
		if begun.to.Keys() != len(strings.Split(want, "\n")) && want != "" {
			t.Errorf("%d keys are counted", begun.to.Keys())
		}
	})
}

// TestLargeKeysMoveInParts moves values that do not fit into one piece, and changes one of them
// between its parts.
func TestLargeKeysMoveInParts(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	long := strings.Repeat("x", 200_000)
	r.run("SET {a}text "+long, "APPEND {a}edited "+long, "RPUSH {a}list "+long+" "+long)
	for i := 0; i < 30_000; i += 1000 {
		var hash, zset strings.Builder
		for j := i; j < i+1000; j++ {
			fmt.Fprintf(&hash, " field%d %d", j, j)
			fmt.Fprintf(&zset, " %d.5 member%d", j, j)
		}
		r.run("HSET {a}hash"+hash.String(), "ZADD {a}zset"+zset.String())
	}
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for i := 0; mv.piece(1000); i++ {
		if size := len(mv.last.Keys); size > partBytes+200_100 {
			t.Fatalf("a piece has %d bytes", size)
		}
		if i == 20 {
			r.run("HSET {a}hash new field", "SETRANGE {a}text 5 abc", "LPOP {a}list")
		}
		if i%40 == 0 {
			mv.to = restored(t, mv.to)
		}
	}
	mv.index = max(mv.index, r.index)
	mv.finish()
	if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the values differ")
	}
	if here, there := r.m.Bytes(), mv.to.Bytes(); there < here*9/10 {
		t.Errorf("the keys take %d bytes, and %d by the target's account", here, there)
	}
	identical(t, mv.to, restored(t, mv.to))
}

// What happens to the groups of a stream is no change for WATCH, and has to move all the same: also
// if the stream is so large that it is being sent in parts.
func TestGroupsOfStreamsMove(t *testing.T) {
	for _, line := range []string{
		"XACK {a}s g 1-0", "XREADGROUP GROUP g c STREAMS {a}s >", "XREADGROUP GROUP g c STREAMS {a}s 0",
		"XGROUP CREATE {a}s a 0", "XGROUP DESTROY {a}s g", "XGROUP SETID {a}s g 0",
		"XGROUP CREATECONSUMER {a}s g d", "XGROUP DELCONSUMER {a}s g c", "XSETID {a}s 900-0",
		"XCLAIM {a}s g d 0 1-0", "XAUTOCLAIM {a}s g d 0 0",
	} {
		for _, length := range []int{1, 70_000} {
			r, to := newRig(t), New(Options{Table: testTable(t)})
			r.run("XADD {a}s 1-0 f v", "XGROUP CREATE {a}s g 0", "XREADGROUP GROUP g c STREAMS {a}s >")
			for i := range 5 {
				r.run(fmt.Sprintf("XADD {a}s 2-%d f %s", i, strings.Repeat("x", length)))
			}
			mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
			for range 2 {
				mv.piece(1000)
			}
			r.now += 5 // consumers have another time
			r.run(line)
			mv.index = max(mv.index, r.index)
			mv.finish()
			if contents(r.m, 0, mv.slots) != contents(mv.to, 0, mv.slots) {
				t.Errorf("%s, %d bytes: the target has another stream", line, length)
			}
		}
	}
}

// A large hash that is written to all the time is nearly at the target when the slots are released:
// clients wait for the rest.
func TestLittleOfLargeKeysIsLeftForTheRelease(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const fields, changes, few = 60_000, 300, 1000 // changes: while a piece is on its way
	value := strings.Repeat("x", 30)
	write := func(from, n, step int) {
		var line strings.Builder
		for i := range n {
			fmt.Fprintf(&line, " field%d %s%d", (from+i*step)%fields, value, from)
		}
		r.run("HSET {a}hash" + line.String())
	}
	for i := 0; i < fields; i += 1000 {
		write(i, 1000, 1)
	}
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	sent, pieces := 0, 0
	for ; pieces < 1000; pieces++ {
		mv.piece(1 << 18)
		sent += len(mv.last.Keys)
		if n := mv.export.parts; n > pieceElements+partElements {
			t.Fatalf("a piece has %d elements", n)
		}
		write(pieces, changes, 199)
		if changed, elements, all := mv.export.Left(); all && changed+elements <= few {
			break
		}
	}
	mv.index = max(mv.index, r.index)
	mv.gates(mv.from, GateChange{Gate: GateNone, Epoch: 100})
	rest := 0
	for mv.piece(1 << 16) {
		rest += len(mv.last.Keys)
	}
	t.Logf("%d bytes in %d pieces, and %d when the slots were released", sent, pieces, rest)
	if limit := 2 * few * len("field12345"+value+"12345"); rest > limit || rest == 0 {
		t.Errorf("%d bytes were left for the release, want %d at most", rest, limit)
	}
}

// A large hash that has just come into being has to be sent as a whole: it is not little that is
// left.
func TestNewLargeKeysAreLeft(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const fields = 20_000
	for i := range fields {
		r.run(fmt.Sprintf("HSET {a}hash field%d x", i))
	}
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.piece(1 << 16) {
	}
	r.run("COPY {a}hash {a}other")
	if changed, elements, all := mv.export.Left(); !all || changed != 1 || elements < fields {
		t.Errorf("%d keys and %d elements are left, all were read: %v", changed, elements, all)
	}
	mv.index = max(mv.index, r.index)
	mv.finish()
}

// Few keys may be many bytes, for which clients would wait.
func TestBytesAreLeft(t *testing.T) {
	for _, c := range []struct{ keys, size int }{{50, 60_000}, {1, 3_000_000}} {
		r, to := newRig(t), New(Options{Table: testTable(t)})
		value := strings.Repeat("x", c.size)
		write := func() {
			for i := range c.keys {
				r.run(fmt.Sprintf("SET {a}%d %s", i, value))
			}
		}
		write()
		mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
		for mv.piece(1 << 16) {
		}
		write()
		for range 2 { // before anything of them is sent again, and behind the first piece
			changed, elements, all := mv.export.Left()
			if want := c.keys * c.size / elementBytes * 9 / 10; all && elements < want {
				t.Errorf("%+v: %d keys and %d elements are left, want %d", c, changed, elements, want)
			}
			mv.piece(1)
		}
	}
}

// When the slots are released clients wait for the source to count its keys: it looks only at those
// that have changed lately, and at their neighbours.
func TestKeysAreCountedBeforeTheRelease(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	const keys, changed = 20_000, 20
	for i := range keys {
		r.run(fmt.Sprintf("SET {a}%d x PX %d", i, 10_000+i%2))
	}
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.piece(1 << 16) {
		mv.export.Count()
	}
	before := mv.export.sums.Looked
	if before < keys {
		t.Errorf("%d keys of %d were counted", before, keys)
	}
	for i := range changed {
		r.run(fmt.Sprintf("DEL {a}%d", i*7), fmt.Sprintf("SET {a}%d y", i*991),
			fmt.Sprintf("APPEND {a}new%d x", i))
	}
	// Half of the keys that expire are past their time.
	mv.index, mv.now = max(mv.index, r.index), r.now+10_001
	mv.apply(r.m, func(h Header) []byte { return EncodeGates(h, nil) })
	mv.finish()
	const neighbours = 16 // that share a page
	if n := mv.export.sums.Looked - before; n > 4*changed*neighbours {
		t.Errorf("%d keys were looked at once more, and %d had changed", n, 3*changed)
	}
	if contents(r.m, r.m.Now(), mv.slots) != contents(mv.to, 0, mv.slots) {
		t.Error("the keys differ")
	}
}

// Whoever empties the source and then the target, or the other way round, has emptied the slots,
// wherever they were: also if the source had counted its keys, and the target does not know yet.
func TestFlushWhileSlotsAreHandedOver(t *testing.T) {
	mine := slotmap.KeySlot([]byte("{a}"))
	released := func(t *testing.T) (mv *move, flush func(m *Machine, line string)) {
		r, to := newRig(t), newRig(t)
		r.run("SET {a}1 x", "SET {a}2 x")
		to.apply(EncodeGates(to.header(), []GateChange{{From: mine, To: mine, Epoch: 2}}))
		mv = newMove(t, r.m, to.m, mine)
		mv.index = max(mv.index, r.index, to.index)
		return mv, func(m *Machine, line string) {
			mv.apply(m, func(h Header) []byte {
				h.Kind = KindCommands
				return encode(h, request(r.op(line)))
			})
		}
	}
	open := func(t *testing.T, mv *move) {
		identical(t, mv.to, restored(t, mv.to))
		mv.gates(mv.to, GateChange{Gate: GateOwned, Epoch: 101, Came: 100})
		if n := mv.to.Keys(); n != 0 {
			t.Errorf("%d keys have come back", n)
		}
	}
	for _, line := range []string{"FLUSHALL", "FLUSHDB"} {
		t.Run(line+" behind the count", func(t *testing.T) {
			mv, flush := released(t)
			mv.complete()
			flush(mv.from, line)
			flush(mv.to, line)
			open(t, mv)
		})
		for _, targetFirst := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s while the count is on its way, the target first: %v", line, targetFirst),
				func(t *testing.T) {
					mv, flush := released(t)
					count := mv.count()
					if targetFirst {
						flush(mv.to, line)
						flush(mv.from, line)
					} else {
						flush(mv.from, line)
						flush(mv.to, line)
					}
					mv.stage(count)
					open(t, mv)
				})
		}
	}
}

// A key that expires at the end of all time does not expire at once where time is ahead.
func TestFarExpiriesMove(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	r.run("SET {a}1 x PXAT 9223372036854775807", "SET {a}2 x PXAT 9223372036854775000")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	mv.stage(StageChange{Step: StageDrop})
	mv.stage(StageChange{Step: StageBegin, Slots: mv.slots, Version: 7, Later: 5000})
	mv.index = max(mv.index, r.index)
	mv.finish()
	mv.apply(to, func(h Header) []byte { return EncodeTick(h, TickBody{}) })
	if n := to.Keys(); n != 2 {
		t.Errorf("%d keys of 2 are left", n)
	}
	identical(t, to, restored(t, to))
}

// Pending entries and consumers stay as idle as they were where time is ahead. Where it is far
// behind, they are idle from their arrival on.
func TestIdleTimesMove(t *testing.T) {
	const hour, start = 3_600_000, 36_000_000
	for _, c := range []struct {
		name          string
		entries       int // many come in parts, and their changes as a patch
		ahead         int64
		first, second int // how long the two consumers and their entries are idle in the end
	}{
		{"same time", 2, 0, 700, 300},
		{"ahead", 2, hour, 700, 300},
		{"ahead, large", manyElements, hour, 700, 300},
		{"behind", 2, -hour, 200, 200},
		{"behind, large", manyElements, -hour, 600, 200},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t)
			r.now = start
			for i := range c.entries {
				r.run(fmt.Sprintf("XADD s %d f %s", i+1, strings.Repeat("v", 100)))
			}
			r.run("XGROUP CREATE s g 0", "XREADGROUP GROUP g a COUNT 1 STREAMS s >")
			mv := newMove(t, r.m, New(Options{Table: r.table}), slotmap.KeySlot([]byte("s")))
			mv.stage(StageChange{Step: StageDrop})
			mv.stage(StageChange{Step: StageBegin, Slots: mv.slots, Later: max(c.ahead, 0)})
			mv.ahead = c.ahead + 100
			copyAll := func() {
				for mv.piece(1 << 10) {
					loaded := restored(t, mv.to)
					identical(t, mv.to, loaded)
					mv.to = loaded
				}
			}
			copyAll()
			r.now += 400
			r.run("XREADGROUP GROUP g b COUNT 1 STREAMS s >")
			copyAll()
			mv.index = max(mv.index, r.index)
			mv.finish()

			r.m, r.index, r.now = mv.to, mv.index, mv.now+200
			r.expect(r.run("XPENDING s g - + 2"), fmt.Sprintf(
				"*2 *4 $3 1-0 $1 a :%d :1 *4 $3 2-0 $1 b :%d :1 ", c.first, c.second))
			const consumer = "*8 $4 name $1 %s $7 pending :1 $4 idle :%d $8 inactive :%d "
			r.expect(r.run("XINFO CONSUMERS s g"),
				fmt.Sprintf("*2 "+consumer+consumer, "a", c.first, c.first, "b", c.second, c.second))
		})
	}
}

// TestStageKeepsOut shows what must have no effect on a stage, and on the slots.
func TestStageKeepsOut(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	r.run("SET {a}1 x", "SET {a}2 y PX 50", "SELECT 0")
	slot := slotmap.KeySlot([]byte("{a}"))
	mv := newMove(t, r.m, to, slot)
	mv.piece(1 << 10)
	complete := StageChange{Step: StageComplete, Number: 2, Handoff: 9,
		Total: ExportTotal{Keys: 1, Sum: 1}}
	for name, c := range map[string]StageChange{
		"early":      {Step: StagePiece, Number: 3, Keys: mv.last.Keys},
		"late":       {Step: StagePiece, Number: 1, Keys: mv.last.Keys},
		"last early": {Step: StageComplete, Number: 3, Handoff: 9},
	} {
		before := mv.info()
		if mv.stage(c); !reflect.DeepEqual(mv.info(), before) {
			t.Errorf("%s: %+v became %+v", name, before, mv.info())
		}
	}
	if mv.stage(complete); mv.info().Handoff != 0 {
		t.Error("a stage is complete that has other keys than the source")
	}
	if mv.gates(to, GateChange{Gate: GateOwned, Epoch: 10, Came: 9}); to.Keys() != 0 {
		t.Error("keys of a stage that is not complete were taken along")
	}
	mv.now += 10_000
	mv.apply(to, func(h Header) []byte { return EncodeTick(h, TickBody{}) })
	if n := mv.info().Keys; n != 2 {
		t.Errorf("%d staged keys are left after the time of one", n)
	}
	mv.stage(StageChange{Step: StageDrop})
	if len(to.Stages()) != 0 {
		t.Error("the stage is still there")
	}
	identical(t, to, restored(t, to))
}

// Where the end of the target's log is lost, what has come before is kept, but for a large key of
// which only a part has.
func TestKeysOfAStageWithoutItsEndAreKept(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	r.run("SET {a}large "+strings.Repeat("x", 2*partBytes+1), "SET {a}1 x", "SET {a}2 y PX 50000")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	for mv.info().Keys < 3 {
		mv.piece(1)
	}
	mv.stage(StageChange{Step: StageSalvage, Handoff: 100})
	identical(t, to, restored(t, to))
	mv.gates(to, GateChange{Gate: GateOwned, Epoch: 101, Came: 100})
	if n := to.Keys(); n != 2 || to.keys.Rev() == 0 {
		t.Errorf("%d keys are there, and the latest revision is %d", n, to.keys.Rev())
	}
	identical(t, to, restored(t, to))
}

// A slot may get its staged keys while its gate stays shut. They are there when it opens.
func TestStagedKeysWaitBehindAShutGate(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	r.run("SET a 1")
	slot := slotmap.KeySlot([]byte("a"))
	mv := newMove(t, r.m, to, slot)
	mv.complete()
	mv.gates(to, GateChange{Epoch: 102, Came: 100})
	if gate, _ := to.Gate(slot); gate != GateNone || to.SlotLen(slot) != 1 {
		t.Errorf("the gate is %d, with %d keys", gate, to.SlotLen(slot))
	}
	identical(t, to, restored(t, to))
	if mv.gates(to, GateChange{Gate: GateOwned, Epoch: 103}); to.Keys() != 1 {
		t.Errorf("%d keys are there", to.Keys())
	}
}

// A group was rebuilt from a member that lacks the end of a stage. FLUSHDB comes before its leader
// has seen to that, and empties its own database only: the source has deleted the keys of the
// others.
func TestFlushLeavesOtherDatabasesOfAStage(t *testing.T) {
	for line, want := range map[string]int{"FLUSHDB": 1, "FLUSHALL": 0} {
		r, to := newRig(t), newRig(t)
		r.run("SET {a}0 x")
		r.do(r.in(3, "SET {a}3 x"))
		mine := slotmap.KeySlot([]byte("{a}"))
		to.apply(EncodeGates(to.header(), []GateChange{{From: mine, To: mine, Epoch: 2}}))
		mv := newMove(t, r.m, to.m, mine)
		for mv.piece(1) {
		}
		late := StageChange{Step: StagePiece, Number: mv.info().Next, Keys: mv.last.Keys}
		mv.apply(to.m, func(h Header) []byte {
			h.Kind = KindCommands
			return encode(h, request(to.in(3, line)))
		})
		if mv.stage(late); mv.info().Keys != want {
			t.Errorf("%s: %d keys are staged, not %d", line, mv.info().Keys, want)
		}
		salvage := StageChange{
			Step: StageSalvage, Migration: "m", Copying: mv.info().Copying, Handoff: 100,
		}
		mv.apply(to.m, func(h Header) []byte { return EncodeStage(h, &salvage) })
		identical(t, to.m, restored(t, to.m))
		mv.gates(to.m, GateChange{Gate: GateOwned, Epoch: 101, Came: 100})
		if n := to.m.Keys(); n != want {
			t.Errorf("%s leaves %d keys, not %d", line, n, want)
		}
	}
}

// TestElementsTravelWhole fails when a field is added to elements that does not travel with keys.
func TestElementsTravelWhole(t *testing.T) {
	var e keyspace.Element
	v := reflect.ValueOf(&e).Elem()
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Slice:
			f.SetBytes([]byte{byte(i + 1)})
		case reflect.Float64:
			f.SetFloat(float64(i) + 1.5)
		case reflect.Int64:
			f.SetInt(int64(i) - 100)
		case reflect.Uint64:
			f.SetUint(uint64(i) + 100)
		default:
			t.Fatalf("no value for %s", v.Type().Field(i).Name)
		}
	}
	var out Encoder
	out.element(e)
	d := decoder{rest: out.buf}
	if got := d.element(); !reflect.DeepEqual(got, e) || d.end() != nil {
		t.Errorf("%+v became %+v", e, got)
	}
}

// A FLUSHALL that is refused leaves the keys of a stage.
func TestWrongFlushLeavesAStage(t *testing.T) {
	r, to := newRig(t), New(Options{Table: testTable(t)})
	r.run("SET {a}1 x")
	mv := newMove(t, r.m, to, slotmap.KeySlot([]byte("{a}")))
	mv.complete()
	mv.apply(to, func(h Header) []byte {
		h.Kind = KindCommands
		return encode(h, request(r.exec(nil, "FLUSHALL wrong")))
	})
	if n := mv.info().Keys; n != 1 {
		t.Errorf("%d keys of 1 are left", n)
	}
}
