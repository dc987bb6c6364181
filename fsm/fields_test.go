package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A field that is past its time by the leader's clock is there until an entry says so: no member
// may answer by its own clock.
func TestFieldExpiryNeedsAnEntry(t *testing.T) {
	r := newRig(t)
	r.run("HSET h a 1 b 2", "HPEXPIRE h 100 FIELDS 1 a", "HSET gone a 1",
		"HPEXPIRE gone 100 FIELDS 1 a")
	r.run("RPUSH {h}l 1", "HSET {h}1 a 5 b 6", "HPEXPIRE {h}1 100 FIELDS 1 a")
	reads := []struct{ line, before, after string }{
		{"HGET h a", "$1 1 ", "$-1 "},
		{"HLEN h", ":2 ", ":1 "},
		{"HEXISTS h a", ":1 ", ":0 "},
		{"HKEYS h", "*2 $1 a $1 b ", "*1 $1 b "},
		{"SORT_RO {h}l GET {h}*->a", "*1 $1 5 ", "*1 $-1 "},
		{"EXISTS gone", ":1 ", ":0 "},
		{"TYPE gone", "+hash ", "+none "},
	}
	for _, read := range reads {
		if got, res := r.view(read.line, 1100); got != read.before || res != Served {
			t.Errorf("%s in time: %q %v", read.line, got, res)
		}
		if got, res := r.view(read.line, 1101); got != "" || res != NeedTick {
			t.Errorf("%s before the entry: %q %v", read.line, got, res)
		}
	}
	r.now = 1101
	r.apply(EncodeTick(r.header(), TickBody{}))
	for _, read := range reads {
		if got, res := r.view(read.line, 1101); got != read.after || res != Served {
			t.Errorf("%s behind the entry: %q %v", read.line, got, res)
		}
	}
}

// One tick deletes a bounded number of fields, also of one hash. A hash that has no others goes at
// once.
func TestTickIsBoundedForFields(t *testing.T) {
	r := newRig(t)
	const fields = 25_000
	for from := 0; from < fields; from += 1000 {
		var b strings.Builder
		for i := range 1000 {
			fmt.Fprintf(&b, " f%d v", from+i)
		}
		r.run("HSETEX h PX 1 FIELDS 1000"+b.String(), "HSETEX all PX 1 FIELDS 1000"+b.String())
	}
	r.run("HSET h stays v")
	r.now += 10
	for _, left := range []int{fields - TickMaxKeys + 1, fields - 2*TickMaxKeys + 1, 1} {
		r.apply(EncodeTick(r.header(), TickBody{}))
		v, _, _ := r.m.keys.Slot(slotmap.KeySlot([]byte("h"))).In(0).Lookup([]byte("h"))
		if h, _ := v.(*keyspace.Hash); h == nil || h.Len() < left || h.Len() > left+1 {
			t.Fatalf("%v is there, want %d fields", h, left)
		}
	}
	if _, more := r.m.NextExpiry(); more || r.m.Keys() != 1 {
		t.Error("something is left that is past its time")
	}
}

// A read that looks for the fields that are not past their time holds no lock if there are many,
// however few it answers.
func TestReadsPastFieldsHoldNoLock(t *testing.T) {
	r := newRig(t)
	var fields strings.Builder
	for i := range command.LongRead + 1 {
		fmt.Fprintf(&fields, " f%d v", i)
	}
	r.run(fmt.Sprintf("HSETEX few PX 5 FIELDS %d", command.LongRead+1)+fields.String(), "HSET few a 1")
	r.run("HSET most"+fields.String(), "HPEXPIRE most 5 FIELDS 1 f7")
	r.now += 10
	r.run("SET other x") // its entry lets time go on, and deletes no fields
	for _, line := range []string{"HGETALL few", "HKEYS few", "HRANDFIELD few", "HRANDFIELD few 1",
		"HRANDFIELD most", "HRANDFIELD most 1"} {
		op := r.op(line)
		runner := r.m.views.Get().(*runner)
		if got := r.m.viewUpTo(command.LongRead, runner, &op, &resp.Writer{}, r.now); got != tooLong {
			t.Errorf("%s runs under the lock: %d", line, got)
		}
	}
	if got, result := r.view("HGETALL few", r.now); got != "*2 $1 a $1 1 " || result != Served {
		t.Errorf("the field that is left: %q %v", got, result)
	}
}

// Snapshots have the times of fields. Only those need the newer form of the file.
func TestSnapshotOfFields(t *testing.T) {
	r := newRig(t)
	r.run("HSET h a 1 b 2 c 3", "SET s x PX 500")
	head := func() string {
		b, _ := snapshot(t, r.m)
		return string(b[:9])
	}
	if got := head(); got != "REDIS0010" {
		t.Errorf("no field expires: %s", got)
	}
	r.run("HPEXPIRE h 100 FIELDS 1 a", "HPEXPIRE h 200 FIELDS 1 b")
	if got := head(); got != "VALKEY080" {
		t.Errorf("fields expire: %s", got)
	}
	identical(t, r.m, restored(t, r.m))
	r.run("HPERSIST h FIELDS 2 a b")
	if got := head(); got != "REDIS0010" {
		t.Errorf("no field expires any more: %s", got)
	}
	b, _ := snapshot(t, r.m)
	checkByRedis(t, b)
}
