package fsm

import (
	"fmt"
	"testing"
)

// What reads look up beside writes is counted once, and only by the member whose client has asked.
func TestLookupsBesideWrites(t *testing.T) {
	r := newRig(t)
	expect := func(m *Machine, hits, misses uint64) {
		t.Helper()
		if h, n := m.stats.Lookups(); h != hits || n != misses {
			t.Errorf("%d hits and %d misses, want %d and %d", h, n, hits, misses)
		}
	}
	r.run("SET {a}1 1")
	r.do(r.exec(nil, "GET {a}1", "INCR {a}1", "GET {a}none"), r.op("INCR {a}1"))
	expect(r.m, 1, 1)

	script := opOf(r.table,
		[][]byte{[]byte("EVAL"), []byte("GET {a}1;INCR {a}1;GET {a}none"), []byte("0")})
	req := request(script, r.op("GET {a}1"))
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.run("GET {a}none") // comes in between, so that the script has to run again
	r.apply(entry, batch...)
	expect(r.m, 1, 2)
	req.Requeue()
	entry, batch = evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	expect(r.m, 3, 3)

	replica := &rig{t: t, m: New(Options{Table: r.table}), table: r.table, now: r.now}
	for _, entry := range r.log {
		replica.apply(entry)
	}
	identical(t, r.m, replica.m)
	expect(replica.m, 0, 0)
	replica.run("INCR {a}1", "GET {a}1") // nothing was left over for its first client
	expect(replica.m, 1, 0)
}

// The mean of the times at which keys expire is right though their sum overflows 64 bits.
func TestMeanOfLateExpiries(t *testing.T) {
	r := newRig(t)
	const late = " 1 PXAT 9000000000000000000"
	r.run("SET a"+late, "SET b"+late, "SET c"+late, "SET d 1 PXAT 4000")
	r.expect(fmt.Sprint(r.m.Databases()), "[{0 4 4 6750000000000001000 0}]")
	r.run("DEL a", "PERSIST b", "PEXPIREAT c 2000")
	r.expect(fmt.Sprint(r.m.Databases()), "[{0 3 2 3000 0}]")
}

// A write counts the keys that it reads, and tells of those that it misses before it tells of its
// changes. Members that do not answer it do neither.
func TestLookupsOfWrites(t *testing.T) {
	r := newRig(t)
	h, _ := r.listen(WantChanges | WantMisses)
	expect := func(hits, misses uint64) {
		t.Helper()
		if h, n := r.m.stats.Lookups(); h != hits || n != misses {
			t.Errorf("%d hits and %d misses, want %d and %d", h, n, hits, misses)
		}
	}
	r.run("SET {a}1 1 GET", "GETEX {a}1", "SETNX {a}1 2")
	h.want(t, "writes", "keymiss 0 {a}1 by 0", "set 0 {a}1 by 0")
	expect(1, 1)

	store := r.op("SUNIONSTORE {a}2 {a}none")
	r.m.TakesLong(&store, r.now)
	r.apply(encode(r.header(), request(store)))
	h.want(t, "a write that is only tried, or is another member's")
	expect(1, 1)

	script := opOf(r.table, [][]byte{[]byte("EVAL"),
		[]byte("GET {a}x;SET {a}1 2;GET {a}y;GETSET {a}3 1;GET {a}z"), []byte("0")})
	entry, batch := evaluated(r.m, r.header(), []*Request{request(script)})
	h.want(t, "a script that is not yet applied")
	r.apply(entry, batch...)
	h.want(t, "a script", "keymiss 0 {a}x by 0", "set 0 {a}1 by 0", "keymiss 0 {a}y by 0",
		"keymiss 0 {a}3 by 0", "set 0 {a}3 by 0", "keymiss 0 {a}z by 0")
	expect(1, 5)

	entry, _ = evaluated(r.m, r.header(), []*Request{request(opOf(r.table,
		[][]byte{[]byte("EVAL"), []byte("GET {a}x;GETSET {a}4 1"), []byte("0")}))})
	r.apply(entry)
	h.want(t, "another member's script", "set 0 {a}4 by 0")
	r.run("XGROUP CREATE {a}s g $ MKSTREAM")
	expect(1, 5)

	waits := request(r.op("XREADGROUP GROUP g c BLOCK 0 STREAMS {a}s >"))
	r.apply(encode(r.header(), waits), waits)
	expect(3, 5)
	r.run("XADD {a}s * a b")
	r.expect(fmt.Sprint(r.m.Waiters()), "0")
	expect(3, 5)
}

func TestTimeAboveMaxmemory(t *testing.T) {
	r := limited(t, &MemoryRules{Max: StartupBytes + 1<<20})
	now := int64(100)
	r.m.clock = func() int64 { return now }
	after := func(nanos int64, want string) {
		t.Helper()
		now += nanos
		r.expect(fmt.Sprint(r.m.stats.ExcessNanos()), want)
	}
	r.run("SET a 1")
	after(1, "0 0")
	r.run("SETRANGE a 2000000 x")
	after(5, "5 5")
	r.run("DEL a")
	after(7, "5 0")
	r.run("SET a 1")
	lower := &MemoryRules{Max: 1}
	r.m.memory.rules = func() *MemoryRules { return lower }
	r.m.FollowMemoryRules()
	after(2, "7 2")
}

func TestTicksThatLeaveKeys(t *testing.T) {
	r := newRig(t)
	now := int64(0)
	r.m.clock = func() int64 { now++; return now }
	for i := range TickMaxKeys + 500 {
		r.run(fmt.Sprintf("SET {a}%d 1 PX 5", i))
	}
	r.now += 10
	for _, want := range []string{"{1 1 1}", "{2 1 0}"} {
		r.apply(EncodeTick(r.header(), TickBody{}))
		r.expect(fmt.Sprint(r.m.stats.Expiry()), want)
	}
}
