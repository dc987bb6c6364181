package fsm

import (
	"fmt"
	"runtime"
	"strings"
	"testing"
	"weak"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestPreparedWrites: a write that makes a value of very many elements stores the one that was made
// before its entry, unless a key has changed meanwhile. Either way the state is that of a member
// that has prepared nothing.
func TestPreparedWrites(t *testing.T) {
	const many = 12_000
	a, b := newRig(t), newRig(t)
	both := func(lines ...string) {
		t.Helper()
		if x, y := a.run(lines...), b.run(lines...); x != y {
			t.Errorf("%.60s: %.60q, and %.60q where nothing was prepared", lines[0], x, y)
		}
	}
	for first := 0; first < many; first += 1000 {
		lines := []string{
			"SADD {k}s", "SADD {k}t", "ZADD {k}z", "RPUSH {k}l", "GEOADD {k}g",
		}
		for i := first; i < first+1000; i++ {
			for at, what := range []string{" %d", " x%d", " %[1]d m%[1]d", " %d", " 1 2 p%d"} {
				lines[at] += fmt.Sprintf(what, i)
			}
		}
		both(lines...)
	}
	both("SADD {k}few 1 2 3", "ZADD {k}few2 1 a")
	target := func(r *rig) keyspace.Value {
		v, _, _ := r.m.keys.Slot(slotmap.KeySlot([]byte("{k}"))).In(0).Lookup([]byte("{k}to"))
		return v
	}
	for _, line := range []string{
		"SUNIONSTORE {k}to {k}s {k}t", "SDIFFSTORE {k}to {k}s {k}t", "SINTERSTORE {k}to {k}t {k}t",
		"ZUNIONSTORE {k}to 2 {k}z {k}s WEIGHTS 2 3", "ZINTERSTORE {k}to 2 {k}z {k}z",
		"ZDIFFSTORE {k}to 2 {k}z {k}s", "ZRANGESTORE {k}to {k}z 0 -1",
		"GEOSEARCHSTORE {k}to {k}g FROMLONLAT 1 2 BYRADIUS 5 km",
	} {
		op := a.op(line)
		if !a.m.TakesLong(&op, a.now) {
			t.Errorf("%s would keep others waiting", line)
		}
		for _, change := range []string{"", "SADD {k}s new" + line[:5], "ZADD {k}z 5 new" + line[:5]} {
			_, current := a.m.Prepare(&op, a.now)
			if current == nil || !current() {
				t.Fatalf("%s was not prepared", line)
			}
			if a.m.Prepared() != 1 {
				t.Fatalf("%d values wait", a.m.Prepared())
			}
			made := a.m.prepared.all[0].value
			if change != "" {
				both(change)
			}
			right := current()
			both(line)
			if stored := target(a) == made; stored != right || change == "" && !stored {
				t.Errorf("%s after %q: stored %v, right %v", line, change, stored, right)
			}
			if a.m.Prepared() != 0 {
				t.Error("what was prepared is still there")
			}
			if x, y := a.m.Bytes(), b.m.Bytes(); x != y { // members refuse by that: AddRoom
				t.Errorf("%s: %d bytes, and %d where nothing was prepared", line, x, y)
			}
			both("DEL {k}to")
		}
		identical(t, a.m, b.m)
	}
	for _, line := range []string{
		"SUNIONSTORE {k}to {k}few", "SINTERSTORE {k}to {k}s {k}few", "ZRANGESTORE {k}to {k}z 0 9",
		"SORT {k}l", "SORT {k}l BY w* STORE {k}to", "GEORADIUS {k}g 1 2 5 km", "SUNIONSTORE {k}to {k}l",
		"GEOSEARCHSTORE {k}to {k}g FROMLONLAT 100 2 BYRADIUS 5 km", "SADD {k}s 1", "GET {k}s",
	} {
		if op := a.op(line); a.m.TakesLong(&op, a.now) {
			t.Errorf("%s takes long", line)
		}
	}
	const store = "SUNIONSTORE {k}to {k}s {k}t"
	for _, before := range []string{"SET {k}x 1", "SADD {k}s another"} {
		a.m.Prepare(new(a.op(store)), a.now)
		made := a.m.prepared.all[0].value
		x, y := a.do(a.exec(nil, before, store)), b.do(b.exec(nil, before, store))
		if right := before[:3] == "SET"; x != y || (target(a) == made) != right {
			t.Errorf("%s and %s: %q and %q; it stored what was prepared: %v", before, store, x, y, !right)
		}
	}
	again, _ := a.m.Prepare(new(a.op(store+" {k}s {k}s")), a.now)
	if n := len(a.m.prepared.all[0].sources); n != 3 {
		t.Errorf("%d keys were copied of three", n)
	}
	again()
	forget, _ := a.m.Prepare(new(a.op(store)), a.now)
	if forget(); a.m.Prepared() != 0 {
		t.Error("what is forgotten is still there")
	}
	identical(t, a.m, b.m)
}

// A write uses what was prepared only if all that it has read still holds. Its reply, the state and
// the count of its work are those of a member that has prepared nothing.
func TestPreparedOrNot(t *testing.T) {
	const (
		sortBy  = "SORT {k}l BY {k}w* GET {k}h*->f GET {k}long* STORE {k}to"
		restore = "RESTORE {k}to 5000 payload"
		half    = "ZREMRANGEBYRANK {k}z 5 20000"
	)
	for _, c := range []struct {
		line, change string
		later        int64 // ms
		used         bool
	}{
		{line: "SORT {k}l DESC STORE {k}to", change: "SET {k}w1 7", used: true},
		{line: "SORT {k}l DESC STORE {k}to", change: "RPUSH {k}l 7"},
		{line: "SORT {k}z STORE {k}to", used: true}, // they are no numbers
		{line: sortBy, change: "SET elsewhere 1", later: 1000, used: true},
		{line: sortBy, change: "SET {k}w1 -7"},
		{line: sortBy, change: "SET {k}w99 7"},
		{line: sortBy, change: "DEL {k}w1"},
		{line: sortBy, change: "HSET {k}h1 f other"},
		{line: sortBy, later: 1001}, // a field has expired
		{line: "SORT {k}l BY {k}w* STORE {k}to", later: 2000, used: true},
		{line: "SORT {k}l BY {k}w* STORE {k}to", later: 2001}, // a weight has
		{line: half, used: true},
		{line: half, change: "ZADD {k}z 7 new"},
		{line: "ZREMRANGEBYSCORE {k}z 100 11000", used: true},
		{line: restore, later: 10, used: true},
		{line: restore, change: "SET {k}to 1"},
	} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			a, b := newRig(t), newRig(t)
			fillToPrepare(a)
			fillToPrepare(b)
			op, used := a.op(c.line), false
			if c.line == restore {
				w := &resp.Writer{}
				a.m.View(new(a.op("DUMP {k}s")), w, a.now)
				_, payload, _ := strings.Cut(string(w.Bytes()), "\r\n")
				op.Args[3] = []byte(strings.TrimSuffix(payload, "\r\n"))
			}
			if _, current := a.m.Prepare(&op, a.now); current == nil || !a.m.TakesLong(&op, a.now) {
				t.Fatal("it would keep others waiting")
			}
			identical(t, a.m, b.m)
			a.m.run.ctx.Prepared = func(c *command.Ctx) (v any, ok bool) {
				v, used = a.m.run.preparedValue(c)
				return v, used
			}
			outcome := func(r *rig) string {
				if r.now += c.later; c.change != "" {
					r.run(c.change)
				}
				reply := r.do(op)
				return fmt.Sprintf("%q, %d elements, %d bytes", reply, r.m.run.looked, r.m.Bytes())
			}
			if x, y := outcome(a), outcome(b); x != y || used != c.used {
				t.Errorf("%s, and %s where nothing was prepared; used: %v", x, y, used)
			}
			identical(t, a.m, b.m)
		})
	}
}

func fillToPrepare(r *rig) {
	var list, zset strings.Builder
	for i := range 11_000 {
		fmt.Fprintf(&list, " %d", i)
	}
	for i := range 35_000 {
		fmt.Fprintf(&zset, " %d m%[1]d", i)
	}
	r.run("RPUSH {k}l"+list.String(), "ZADD {k}z"+zset.String(), "EXPIRE {k}z 100",
		"SADD {k}s"+zset.String(), "MSET {k}w1 5 {k}w3 4 {k}w4 3 {k}w5 2 {k}w6 1", "SET {k}w2 9 PX 2000",
		"HSET {k}h1 f v g v", "HPEXPIRE {k}h1 1000 FIELDS 1 f", "SETRANGE {k}long1 100000 x")
}

// What goes to the other members is the same write.
func TestWriteToPrepare(t *testing.T) {
	r := newRig(t)
	op := r.op("SUNIONSTORE {k}to {k}s")
	op.Database = 7
	got, err := r.m.DecodeWrite(EncodeWrite(&op))
	if err != nil || got.Spec != op.Spec || got.Slot != op.Slot || got.Database != 7 ||
		string(got.Args[2]) != "{k}s" {
		t.Errorf("got %+v, %v", got, err)
	}
	exec := r.exec(nil, "SET a b")
	if _, err := r.m.DecodeWrite(EncodeWrite(&exec)); err == nil {
		t.Error("a transaction cannot be prepared")
	}
}

// Values for which no entry comes are few: they may be large, and on a member that is slower than
// its leader each of them comes too late.
func TestFewValuesWait(t *testing.T) {
	r := newRig(t)
	for first := 0; first < 12_000; first += 1000 {
		line := "SADD {k}s"
		for i := range 1000 {
			line += fmt.Sprintf(" %d", first+i)
		}
		r.run(line)
	}
	for i := range 4 * maxPrepared {
		op := r.op(fmt.Sprintf("SUNIONSTORE {k}to%d {k}s", i))
		if _, current := r.m.Prepare(&op, r.now); current == nil {
			t.Fatal("nothing was prepared")
		}
	}
	if n := r.m.Prepared(); n != maxPrepared {
		t.Errorf("%d values wait", n)
	}
	latest := r.m.prepared.all[maxPrepared-1].value
	key := fmt.Sprintf("{k}to%d", 4*maxPrepared-1)
	r.run("SUNIONSTORE " + key + " {k}s")
	if v, _, _ := r.m.keys.Slot(slotmap.KeySlot([]byte(key))).In(0).Lookup([]byte(key)); v != latest {
		t.Error("the latest is not used")
	}
}

// The timer that would forget a value does not keep it, or its request, in memory once it is used.
func TestUsedValueIsNotKept(t *testing.T) {
	const line = "SORT {k}l STORE {k}to"
	r := newRig(t)
	fillToPrepare(r)
	forget, _ := r.m.Prepare(new(r.op(line)), r.now)
	defer forget()
	made := weak.Make(r.m.prepared.all[0])
	r.run(line)
	if runtime.GC(); made.Value() != nil {
		t.Error("it is still in memory")
	}
}
