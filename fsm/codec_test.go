package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

func TestHeaderRoundTrip(t *testing.T) {
	for _, nodes := range []keyspace.NodeLimits{{}, {Entries: 1, Bytes: 1 << 20}} {
		testHeaderRoundTrip(t, Header{
			Level: slotmap.NewestLevel, Now: -5, Seed: 1 << 63, Proposer: 7, Seq: 9, Nodes: nodes,
		})
	}
	old := Header{Level: slotmap.LevelFirst, Nodes: keyspace.NodeLimits{Entries: 1, Bytes: 1}}
	if h, err := DecodeHeader(EncodeNewTerm(old)); err != nil || h.Nodes != (keyspace.NodeLimits{}) {
		t.Errorf("an older node meets %+v %v", h, err)
	}
}

func testHeaderRoundTrip(t *testing.T, want Header) {
	commands := want
	commands.Kind = KindCommands
	for kind, entry := range map[Kind][]byte{
		KindCommands: encode(commands),
		KindNewTerm:  EncodeNewTerm(want),
		KindTick:     EncodeTick(want, TickBody{SafeIndex: 12}),
		KindGates:    EncodeGates(want, nil),
		KindDigest:   EncodeDigest(want, 3),
	} {
		want.Kind = kind
		if got, err := DecodeHeader(entry); err != nil || got != want {
			t.Errorf("%+v %v", got, err)
		}
	}
}

func TestEveryDamageIsFound(t *testing.T) {
	entry := EncodeTick(Header{Now: 1, Seed: 2}, TickBody{SafeIndex: 3})
	for i := range entry {
		for bit := range 8 {
			bad := bytes.Clone(entry)
			bad[i] ^= 1 << bit
			if _, err := DecodeHeader(bad); !errors.Is(err, ErrCorrupt) {
				t.Fatalf("byte %d bit %d: %v", i, bit, err)
			}
		}
	}
	for n := range entry {
		if _, err := DecodeTick(entry[:n]); !errors.Is(err, ErrCorrupt) {
			t.Fatalf("%d bytes: %v", n, err)
		}
	}
}

func TestNewerEntriesAreRefused(t *testing.T) {
	newer := EncodeNewTerm(Header{})
	newer[0] = byte(slotmap.NewestLevel) + 1
	if _, err := DecodeHeader(seal(newer)); !errors.Is(err, ErrVersion) {
		t.Error(err)
	}
	unknown := EncodeNewTerm(Header{})
	unknown[1] = 99
	if _, err := DecodeHeader(seal(unknown)); !errors.Is(err, ErrVersion) {
		t.Error(err)
	}
}

func TestTickAndGatesRoundTrip(t *testing.T) {
	if tick, err := DecodeTick(EncodeTick(Header{}, TickBody{SafeIndex: 1 << 40})); err != nil ||
		tick.SafeIndex != 1<<40 {
		t.Error(tick, err)
	}
	if _, err := DecodeTick(EncodeNewTerm(Header{})); !errors.Is(err, ErrCorrupt) {
		t.Error(err)
	}
	want := []GateChange{
		{To: 16383, Gate: GateOwned, Epoch: 1 << 50},
		{From: 5, To: 5, IfEmpty: true},
		{From: 7, To: 9, Epoch: 3, Drop: true},
	}
	got, err := decodeGates(appendGates(nil, want))
	if err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
		t.Error(got, err)
	}
	for _, bad := range []GateChange{
		{From: 2, To: 1}, {To: 16384}, {Gate: gateLast + 1}, {Gate: GateOwned, Drop: true},
	} {
		if _, err := decodeGates(appendGates(nil, []GateChange{bad})); !errors.Is(err, ErrCorrupt) {
			t.Error(bad, err)
		}
	}
}

// TestItemsRoundTrip encodes random commands and transactions and decodes them again.
func TestItemsRoundTrip(t *testing.T) {
	table := testTable(t)
	templates := twinCommands()
	rapid.Check(t, func(t *rapid.T) {
		var want []Op
		for range rapid.IntRange(0, 20).Draw(t, "ops") {
			op := drawOp(t, table, templates)
			if op.withdraws == nil {
				op.WatchGates = rapid.Bool().Draw(t, "gates")
			}
			if op.IsWrite() {
				want = append(want, op)
			}
		}
		var e Encoder
		var entries [2][]byte
		for round := range entries { // an encoder is used again and again
			e.Begin(Header{Kind: KindCommands, Now: int64(round)})
			for i := range want {
				e.AddOp(&want[i])
			}
			size := e.Size()
			entry := e.Finish()
			if len(entry) != size || cap(entry) != size {
				t.Fatal("size is wrong")
			}
			entries[round] = entry
		}
		for _, entry := range entries { // and what it made stays
			compareItems(t, &items{table: table}, entry, want)
		}
	})
}

func compareItems(t *rapid.T, it *items, entry []byte, want []Op) {
	_, body, err := splitEntry(entry)
	if err != nil {
		t.Fatal(err)
	}
	it.reset(body)
	for i := range want {
		got, err := it.next()
		if err != nil {
			t.Fatal(err)
		}
		if show(got) != show(&want[i]) {
			t.Fatalf("got  %s\nwant %s", show(got), show(&want[i]))
		}
	}
	if it.more() {
		t.Fatal("something is left")
	}
	it.release()
}

// show prints what an entry keeps of an op.
func show(op *Op) string {
	name := ""
	if op.Spec != nil && op.Spec.Runs() {
		name = op.Spec.Name
	}
	out := fmt.Sprintf("%s %q %d %v %v [", name, op.Args, op.Slot, op.WatchGates, op.Watch)
	for i := range op.Queue {
		out += show(&op.Queue[i]) + ", "
	}
	return out + "]"
}

// FuzzEntry decodes anything as an entry of every kind. It must not panic, nor allocate by what a
// number in it claims, and what was decoded must be encoded to the same again.
func FuzzEntry(f *testing.F) {
	table := testTable(f)
	var e Encoder
	e.Begin(Header{Kind: KindCommands})
	set := opOf(table, argv("SET a 1"))
	exec := Op{Spec: table.Lookup([]byte("exec")), Queue: []Op{set, {Slot: NoSlot, Place: nil}},
		Watch: []Watch{{Key: []byte("a"), Exists: true, Rev: 4}}}
	exec.Queue = exec.Queue[:1]
	e.AddOp(&set)
	e.AddOp(&exec)
	f.Add(e.Finish())
	for _, op := range fuzzSeeds(table) {
		e.Begin(Header{Kind: KindCommands, Now: -1, Seed: math.MaxUint64, Proposer: 3, Seq: 4})
		e.AddOp(&op)
		f.Add(e.Finish())
	}
	e.Begin(Header{Kind: KindCommands})
	elsewhere := opOf(table, argv("MSET a 1 b 2"))
	elsewhere.Database = 300
	e.addEffects(recorded(7, []Op{set, elsewhere, {serves: true}, elsewhere, set}))
	e.AddOp(&set)
	f.Add(e.Finish())
	f.Add(EncodeTick(Header{}, TickBody{SafeIndex: 1}))
	f.Add(EncodeGates(Header{}, []GateChange{{To: 100, Gate: GateOwned, Epoch: 5, IfEmpty: true}}))
	f.Add(EncodeGates(Header{}, []GateChange{
		{From: 5, To: 5, Epoch: math.MaxUint64, Drop: true},
		{To: 16383, Gate: GateOwned, Epoch: 1 << 40, IfEmpty: true},
	}))
	f.Add(EncodeGates(Header{}, nil))
	f.Add(EncodeDigest(Header{}, 1))
	f.Add(EncodeNewTerm(Header{}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := DecodeHeader(b); err == nil && len(b) < headerBytes {
			t.Fatal("too short")
		}
		if len(b) < headerBytes {
			return
		}
		entry := bytes.Clone(b)
		entry[0] = byte(slotmap.LevelFirst)
		seal(entry)
		h, body, err := splitEntry(entry)
		if err != nil {
			return
		}
		fuzzFixed(t, h, entry, body)
		if gates, err := decodeGates(body); err == nil {
			if cap(gates) > len(body) {
				t.Fatal("memory follows a claim")
			}
			again, err := decodeGates(appendGates(nil, gates))
			if err != nil || fmt.Sprint(again) != fmt.Sprint(gates) {
				t.Fatal("gates changed")
			}
		}
		fuzzItems(t, &items{table: table}, h, body)
	})
}

// fuzzSeeds are ops that use every part of an item.
func fuzzSeeds(table *command.Table) []Op {
	set, long := opOf(table, argv("SET a 1")),
		opOf(table, [][]byte{[]byte("set"), []byte("k"), bytes.Repeat([]byte("x"), 300)})
	placeholder := Op{Slot: NoSlot, Place: &Place{}}
	exec := Op{Spec: table.Lookup([]byte("exec")), Slot: set.Slot, WatchGates: true,
		Queue: []Op{placeholder, set, long},
		Watch: []Watch{{Key: []byte("a"), Exists: true, Rev: math.MaxUint64}, {Key: []byte{}}}}
	empty := opOf(table, [][]byte{[]byte("SET"), {}, {}})
	flush, one := opOf(table, argv("FLUSHALL")), opOf(table, argv("MSET {a}1 x {a}2 y {a}3 z"))
	several := opOf(table, argv("MSET a 1 b 2"))
	several.Database = 300
	return []Op{set, long, exec, empty, flush, one, several}
}

// fuzzFixed decodes the body as one of fixed size, and as the kind that the header names: what
// is accepted must be the very entry that its content is encoded to.
func fuzzFixed(t *testing.T, h Header, entry, body []byte) {
	tick, tickErr := decodeTick(body)
	digest, digestErr := decodeDigest(body)
	if (tickErr == nil) != (len(body) == 8 || len(body) == 16) ||
		(digestErr == nil) != (len(body) == 8) {
		t.Fatalf("%d bytes: %v, %v", len(body), tickErr, digestErr)
	}
	switch {
	case len(body) == 16 && tick.Pause == (Pause{}): // no leader writes that
	case h.Kind == KindTick && tickErr == nil && !bytes.Equal(entry, EncodeTick(h, tick)):
		t.Fatal("the tick changed")
	case h.Kind == KindDigest && digestErr == nil && !bytes.Equal(entry, EncodeDigest(h, digest)):
		t.Fatal("the digest changed")
	case h.Kind == KindNewTerm && len(body) == 0 && !bytes.Equal(entry, EncodeNewTerm(h)):
		t.Fatal("the first entry of a term changed")
	}
}

// recorded returns the effects of an evaluation that has made these writes.
func recorded(base uint64, writes []Op) *effects {
	r := runner{recording: &effects{base: base}}
	for _, w := range writes {
		if w.serves {
			r.recordServing()
		} else {
			r.recordWrite(w.Slot, w.Database, w.Args)
		}
	}
	return r.recording
}

// writesOf returns copies of the writes of the current item.
func writesOf(it *items) (writes []Op) {
	it.eachWrite(func(i int, w *Op) {
		writes = append(writes, *w)
		writes[i].Args = slices.Clone(w.Args)
	})
	return writes
}

// fuzzEffects encodes the writes of the current item again, and expects to decode the same.
func fuzzEffects(t *testing.T, it *items) {
	left := len(it.rest)
	want := writesOf(it)
	if it.bad || it.err != nil || len(it.rest) != left {
		t.Fatal("the second pass over the writes differs from the first")
	}
	var e Encoder
	e.addEffects(recorded(it.op.base, want))
	other := items{table: it.table}
	other.reset(e.buf)
	if back, err := other.next(); err != nil || back.base != it.op.base || other.more() {
		t.Fatalf("the effects changed: %v", err)
	}
	if got := writesOf(&other); !reflect.DeepEqual(got, want) {
		t.Fatalf("got  %v\nwant %v", got, want)
	}
}

func fuzzItems(t *testing.T, it *items, h Header, body []byte) {
	it.reset(body)
	for it.more() {
		op, err := it.next()
		if errors.Is(err, ErrCorrupt) {
			return
		}
		if cap(it.args) > 2*len(body)+8 || cap(op.Queue) > 2*len(body)+8 ||
			cap(op.Watch) > 2*len(body)+8 {
			t.Fatal("memory follows a claim")
		}
		if err != nil {
			return
		}
		if op.effects {
			fuzzEffects(t, it)
			continue
		}
		want := show(op)
		for i := range op.Queue {
			if q := &op.Queue[i]; q.Spec == nil {
				q.Place = &Place{} // a placeholder stands for a frontend's command
			}
		}
		var e Encoder
		e.Begin(h)
		if op.Spec == nil && !op.isExec() {
			return // an empty transaction is told by its Spec, which is not in the entry
		}
		e.AddOp(op)
		_, again, err := splitEntry(e.Finish())
		if err != nil {
			t.Fatal(err)
		}
		other := items{table: it.table}
		other.reset(again)
		back, err := other.next()
		if err != nil || show(back) != want {
			t.Fatalf("%v\ngot  %s\nwant %s", err, show(back), want)
		}
	}
}

// TestLongCommandsLeaveNothing: after a command with a million arguments the memory for them was
// cleared at each entry, which took a millisecond, on all members, until they were started again.
func TestLongCommandsLeaveNothing(t *testing.T) {
	r := newRig(t)
	sets := slices.Repeat([]string{"SET {k}a 1"}, 2*keptOps)
	r.run("SADD k" + strings.Repeat(" m", 100*keptArgs))
	r.do(r.exec(slices.Repeat([]Watch{{Key: []byte("{k}b")}}, 2*keptOps), sets...))
	it := &r.m.items
	if a, q, w := cap(it.args), cap(it.op.Queue), cap(it.op.Watch); a > keptArgs || q+w > keptOps {
		t.Errorf("there is memory for %d arguments, %d commands and %d keys", a, q, w)
	}
	r.run("SET a 1")
	if cap(it.args) == 0 {
		t.Error("each entry needs memory of its own")
	}
}

// Older builds have noted in the log that a client had sent ASKING.
func TestEntryWithAsking(t *testing.T) {
	r := newRig(t)
	op := r.op("SET a 1")
	var e Encoder
	e.Begin(r.header())
	e.buf = append(e.buf, itemCommand)
	e.slot(op.Slot)
	e.flags(1, flagDatabase, 0)
	e.arguments(op.Args)
	r.apply(e.Finish())
	r.expect(r.run("GET a"), "$1 1 ")
}

// peekKeys finds the keys of plain commands, consumes nothing, and accepts a truncated entry.
func TestPeekKeys(t *testing.T) {
	r := newRig(t)
	elsewhere := r.op("SET d 1")
	elsewhere.Database = 1
	req := Request{Ops: []Op{r.op("SET a 1"), r.op("FLUSHALL"), r.op("RPUSH c 1 2"), elsewhere}}
	_, body, err := splitEntry(encode(r.header(), &req))
	if err != nil {
		t.Fatal(err)
	}
	var it items
	for room, want := range map[int]string{2: `["a" ""]`, 8: `["a" "" "c"]`} {
		it.reset(body)
		got := fmt.Sprintf("%q", it.peekKeys(make([][]byte, 0, room)))
		if got != want || len(it.rest) != len(body) {
			t.Errorf("room for %d: %s, and %d bytes of %d are left", room, got, len(it.rest), len(body))
		}
	}
	for cut := range body {
		it.reset(body[:cut])
		if it.peekKeys(make([][]byte, 0, 8)); it.bad {
			t.Errorf("cut at %d: the reader has failed before it has read", cut)
		}
	}
}
