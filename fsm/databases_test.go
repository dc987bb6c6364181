package fsm

import (
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// in makes an op of a command line in a database.
func (r *rig) in(database uint32, line string) Op {
	op := r.op(line)
	op.Database = database
	return op
}

// TestDatabase0IsAsBefore: what is written where nobody uses another database is, to the byte, what
// builds wrote that knew no other. The sums are theirs.
func TestDatabase0IsAsBefore(t *testing.T) {
	r := newRig(t)
	r.run("SET a 1 PX 5000", "RPUSH l a b c", "HSET h f v", "SADD s 1 2 x", "SET b 2")
	watched, absent := []Watch{{Key: []byte("a"), Exists: true, Rev: 1}}, []Watch{{Key: []byte("zz")}}
	r.do(r.exec(watched, "GET a"), r.exec(absent, "SET a 2"))
	script := opOf(r.table, [][]byte{[]byte("EVAL"), []byte("SET q 1;INCR q"), []byte("0")})
	entry, order := evaluated(r.m, r.header(), []*Request{request(script)})
	r.apply(entry, order...)
	var sums []string
	for _, entry := range r.log {
		sums = append(sums, fmt.Sprintf("%08x", crc32.ChecksumIEEE(entry)))
	}
	file, digest := snapshot(t, r.m)
	r.expect(strings.Join(sums, " "), "256fdc86 4e8d3049 90471841 799614f8")
	state := fmt.Sprintf("%08x %016x %016x", crc32.ChecksumIEEE(file), digest, r.m.Sample().State)
	r.expect(state, "b4a89f76 c9c936aa4df1d293 acf88ba62ffc7909")
}

// A snapshot holds all databases, and redis-server's own checker accepts it.
func TestSnapshotOfDatabases(t *testing.T) {
	r := newRig(t)
	for i := range 1000 {
		r.do(r.in(uint32(i%3*5), fmt.Sprintf("SET k%d %d PX %d", i/2, i, 5000+i)), r.in(70, "FLUSHDB"))
	}
	r.do(r.in(9, "SET gone 1"), r.in(9, "DEL gone"))
	want := []DatabaseSize{{0, 334, 334, 6499, 0}, {5, 333, 333, 6499, 0}, {10, 333, 333, 6500, 0}}
	if got := r.m.Databases(); !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
	copied := restored(t, r.m)
	identical(t, r.m, copied)
	if got := copied.Databases(); !slices.Equal(got, want) {
		t.Errorf("loaded: %v, want %v", got, want)
	}
	file, _ := snapshot(t, r.m)
	checkByRedis(t, file)
}

// A script that names a database which its leader does not have changes nothing, on members either
// that have more.
func TestScriptNamesWrongDatabase(t *testing.T) {
	r := newRig(t)
	r.m.limit = func() int { return 2 }
	r.run("SET a 1", "SET b 2")
	script := opOf(r.table,
		[][]byte{[]byte("EVAL"), []byte("MOVE a 2;COPY a a DB 5;MOVE a 1;SPOP {a}x"), []byte("0")})
	h := r.header()
	h.Level = slotmap.LevelSecond
	entry, order := evaluated(r.m, h, []*Request{request(script)})
	r.apply(entry, order...)
	r.expect(reply(order[0]), "*4 -"+resp.ErrDBIndex+" -"+resp.ErrDBIndex+" :1 $-1 ")
	if got := fmt.Sprint(r.m.Databases()); got != "[{0 1 0 0 0} {1 1 0 0 0}]" {
		t.Error(got)
	}
}

func TestGatesAskAllDatabases(t *testing.T) {
	r := newRig(t)
	slot := slotmap.KeySlot([]byte("{x}"))
	r.do(r.in(3, "SET a{x} 1"), r.in(4, "SET a{x} 1"))
	if all, one, none := r.m.SlotLen(slot), r.m.CountKeys(3, slot), r.m.CountKeys(0, slot); all != 2 ||
		one != 1 || none != 0 {
		t.Errorf("the slot has %d keys, %d in database 3, %d in database 0", all, one, none)
	}
	if keys := r.m.SlotKeys(4, slot, 9); len(keys) != 1 || string(keys[0]) != "a{x}" {
		t.Errorf("keys in database 4: %q", keys)
	}
	r.apply(EncodeGates(r.header(), []GateChange{{From: slot, To: slot, Epoch: 2, IfEmpty: true}}))
	if gate, _ := r.m.Gate(slot); gate != GateOwned {
		t.Error("a slot with keys was released as an empty one")
	}
	shut := GateChange{From: slot, To: slot, Epoch: 2}
	drop := shut
	drop.Drop = true
	r.apply(EncodeGates(r.header(), []GateChange{shut, drop}))
	if n := r.m.SlotLen(slot); n != 0 || r.m.Keys() != 0 {
		t.Errorf("%d keys are left", n)
	}
}

// Keys of all databases expire by the same ticks, the earliest first.
func TestTicksReachAllDatabases(t *testing.T) {
	var expired []string
	r := newRig(t)
	r.m.run.ctx.OnEvent = func(e command.Event, database uint32, key []byte) {
		if e == command.EventExpired {
			expired = append(expired, fmt.Sprintf("%d:%s", database, key))
		}
	}
	r.do(r.in(2, "SET c 1 PX 7"), r.in(0, "SET d 1 PX 8"), r.in(1, "SET a 1 PX 5"))
	r.do(r.in(300, "SET b 1 PX 6"), r.in(300, "SET e 1 PX 500"))
	r.now += 100
	r.apply(EncodeTick(r.header(), TickBody{}))
	r.expect(strings.Join(expired, " "), "1:a 300:b 2:c 0:d")
	if at, _ := r.m.NextExpiry(); at != r.now+400 || r.m.Keys() != 1 {
		t.Errorf("%d keys are left, the next expires at %d", r.m.Keys(), at)
	}
}
