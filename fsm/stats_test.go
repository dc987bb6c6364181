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
	r.expect(fmt.Sprint(r.m.Databases()), "[{0 4 4 6750000000000001000}]")
	r.run("DEL a", "PERSIST b", "PEXPIREAT c 2000")
	r.expect(fmt.Sprint(r.m.Databases()), "[{0 3 2 3000}]")
}
