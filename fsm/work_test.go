package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Work that is far more than its elements suggest is counted, bounded or avoided.

func newestRig(t *testing.T) *rig {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	return r
}

func TestSortCountsSlowNumbers(t *testing.T) {
	const n = 100
	r := newestRig(t)
	for number, slow := range map[string]bool{
		"1.5": false, "-1.2345678901234567e-300": false, "0": false, "inf": false,
		"5e-324": true, "2.2250738585072016301230556379e-308": true,
		"2.2250738585072012e-308": true, "1." + strings.Repeat("1", 900): true,
	} {
		r.run("DEL {k}", "RPUSH {k}"+strings.Repeat(" "+number, n), "SET {k}w "+number,
			"DEL {k}by", "RPUSH {k}by"+strings.Repeat(" w", n))
		for _, line := range []string{"SORT {k} STORE {k}to", "SORT {k}by BY {k}* STORE {k}to"} {
			r.expect(r.run(line), fmt.Sprintf(":%d ", n))
			if looked := r.m.run.looked; slow && looked < 100*n || !slow && looked != n {
				t.Errorf("%s of %.30s counts as %d elements", line, number, looked)
			}
		}
	}
}

func TestMatchCountsLongClasses(t *testing.T) {
	class := []byte("*[")
	for c := 128; c < 256; c += 2 {
		class = append(class, byte(c))
	}
	r := newestRig(t)
	r.run("HSET {k}long "+strings.Repeat("a", 50_000)+" v",
		"HSET {k}huge "+strings.Repeat("a", 8<<20)+" v")
	scan := func(key, pattern string) string {
		return r.do(r.exec(nil, "SET {k}a 1", "HSCAN "+key+" 0 MATCH "+pattern))
	}
	const none = "*2 +OK *2 $1 0 *0 "
	r.expect(scan("{k}long", string(class)), none)
	if looked := r.m.run.looked; looked < 200_000 {
		t.Errorf("a long class counts as %d elements", looked)
	}
	r.expect(scan("{k}huge", string(class)),
		"*2 +OK -ERR the pattern takes too long to compare with long names ")
	r.expect(scan("{k}huge", "*[0-9]"), none)
	r.expect(scan("{k}huge", "*"+strings.Repeat("[0-9]", 32)), none)
}

// The copies of a hash share its names, so they take little memory, but each has to hash those that
// it deletes. The names that stay are not hashed.
func TestTickIsBoundedForLongNames(t *testing.T) {
	const copies = 40
	long := strings.Repeat("a", 2<<20)
	for want, fields := range map[int][]string{
		3: {"HSETEX {k} PX 5 FIELDS 1 " + long + " v", "HSET {k} stays v"},
		1: {"HSETEX {k} PX 5 FIELDS 1 goes v", "HSET {k} " + long + " v"},
	} {
		r := newestRig(t)
		r.run(fields...)
		for i := range copies {
			r.run(fmt.Sprint("COPY {k} {k}", i))
		}
		r.now += 10
		twin, ticks := restored(t, r.m), 0
		for more := true; more; _, more = r.m.NextExpiry() {
			tick := EncodeTick(r.header(), TickBody{})
			r.apply(tick)
			if err := twin.Apply(r.index, 1, tick, nil); err != nil {
				t.Fatal(err)
			}
			if a, b := r.m.Sample(), twin.Sample(); a != b {
				t.Fatalf("the members differ: %v, %v", a, b)
			}
			ticks++
		}
		if ticks != want {
			t.Errorf("%d ticks, want %d", ticks, want)
		}
	}
}

// A stream's oldest entries may be pending in all groups for long, and each XADD may trim.
func TestTrimAsksOneGroupAboutStuckEntries(t *testing.T) {
	const entries, groups = 1000, 50
	r := newestRig(t)
	r.run(slices.Repeat([]string{"XADD {k} 1-* f v"}, entries)...)
	for i := range groups {
		r.run(fmt.Sprintf("XGROUP CREATE {k} %d 0", i),
			fmt.Sprintf("XREADGROUP GROUP %d c STREAMS {k} >", i))
	}
	r.expect(r.run("XTRIM {k} MAXLEN 0 ACKED"), ":0 ")
	if looked := r.m.run.looked; looked > 5*entries {
		t.Errorf("it looks at %d elements", looked)
	}
}

// Each id takes a walk over its node.
func TestManyIDsInLargeNodes(t *testing.T) {
	const entries, named = 50_000, 60_000
	r := newestRig(t)
	h := r.header()
	h.Level, h.Nodes = slotmap.NewestLevel, keyspace.NodeLimitsOf(0, 0)
	add := request(slices.Repeat([]Op{r.op("XADD {k} 1-* f v")}, entries)...)
	r.apply(encode(h, add), add)
	r.run(slices.Repeat([]string{"XADD {k}usual 1-* f v"}, entries)...)
	r.run("XGROUP CREATE {k} g 0")
	var b strings.Builder
	for i := range named {
		fmt.Fprint(&b, " 1-", entries-1-i%(entries/2))
	}
	ids, counted := b.String(), fmt.Sprint(" IDS ", named, b.String())
	for _, line := range []string{"XDEL {k}" + ids, "XDELEX {k}" + counted,
		"XACKDEL {k} g" + counted, "XCLAIM {k} g c 0" + ids} {
		r.expect(r.run(line), "-ERR the command looks at too many elements ")
	}
	r.expect(r.run("XLEN {k}", "XDEL {k} 1-7 1-40000", "XDEL {k}usual"+ids), ":50000 :2 :25000 ")
}

func TestPendingEntriesInLargeNodes(t *testing.T) {
	const entries = 3000
	r := newestRig(t)
	h := r.header()
	h.Level, h.Nodes = slotmap.NewestLevel, keyspace.NodeLimitsOf(0, 0)
	add := request(slices.Repeat([]Op{r.op("XADD k 1-* f v")}, entries)...)
	r.apply(encode(h, add), add)
	r.run("XGROUP CREATE k g 0", "XREADGROUP GROUP g c STREAMS k >", "XDEL k 1-7 1-2999")
	for _, line := range []string{
		"XREADGROUP GROUP g c STREAMS k 0", "XAUTOCLAIM k g d 0 0 COUNT 9999",
	} {
		got := strings.Count(r.run(line), " f ")
		if looked := r.m.run.looked; got != entries-2 || looked > 10*entries {
			t.Errorf("%s answers %d entries, and looks at %d elements", line, got, looked)
		}
	}
}

// Only the last of many groups has entries pending.
func TestTrimAsksOnlyGroupsWithPendingEntries(t *testing.T) {
	const n = 500
	for option, removed := range map[string]int{"ACKED": 0, "DELREF": n} {
		r := newestRig(t)
		r.run(slices.Repeat([]string{"XADD k 1-* f v"}, n)...)
		for i := range n {
			r.run(fmt.Sprintf("XGROUP CREATE k %d $", i))
		}
		r.run("XGROUP CREATE k last 0", "XREADGROUP GROUP last c STREAMS k >")
		r.expect(r.run("XTRIM k MAXLEN 0 "+option), fmt.Sprintf(":%d ", removed))
		if looked := r.m.run.looked; looked > 20*n {
			t.Errorf("%s looks at %d elements", option, looked)
		}
	}
}

// A copy shares a stream's entries, but not its groups and consumers.
func TestCopyCountsGroupsAndConsumers(t *testing.T) {
	const n = 100
	r := newestRig(t)
	for i := range n {
		r.run(fmt.Sprintf("XGROUP CREATE {k} %d 0 MKSTREAM", i),
			fmt.Sprint("XGROUP CREATECONSUMER {k} 0 ", i))
	}
	r.expect(r.run("COPY {k} {k}to"), ":1 ")
	if looked := r.m.run.looked; looked != 2*n {
		t.Errorf("it counts as %d elements", looked)
	}
}

// A copy shares the pages of a large value, but not the list of them.
func TestCopyCountsLargeValues(t *testing.T) {
	for add, element := range map[string]string{
		"SADD": " m%d", "ZADD": " 1 %d", "RPUSH": " %d", "HSET": " %d v",
	} {
		r, line := newestRig(t), []byte(add+" {k}")
		for i := range 4096 {
			line = fmt.Appendf(line, element, i)
		}
		r.run(string(line))
		r.expect(r.run("COPY {k} {k}to"), ":1 ")
		if looked := r.m.run.looked; looked != 4 {
			t.Errorf("after %s it counts as %d elements", add, looked)
		}
	}
}

// Copies of a stream cost almost nothing, so one command can name billions of entries.
func TestReadOfManyStreamsEnds(t *testing.T) {
	const entries, copies = 50_000, 510 // a delivery counts as eight elements
	r := newestRig(t)
	r.run(slices.Repeat([]string{"XADD {k} 1-* f v"}, entries)...)
	r.run("XGROUP CREATE {k} g 0")
	r.run(strings.Split(numbered(",COPY {k} {k}%d", copies), ",")[1:]...)
	all := r.op("XREADGROUP GROUP g c NOACK STREAMS" + numbered(" {k}%d", copies) +
		strings.Repeat(" >", copies))
	r.apply(encode(r.header(), request(all))) // as on a replica, which keeps no reply
	r.expect(r.run("XREADGROUP GROUP g c COUNT 1 STREAMS {k}490 {k}501 > >"),
		"*1 *2 $6 {k}501 *1 *2 $3 1-0 *2 $1 f $1 v ")
}

func TestGroupReadHasOneUndoStep(t *testing.T) {
	const entries = 10_000
	r := newestRig(t)
	r.run(slices.Repeat([]string{"XADD {k} 1-* f v"}, entries)...)
	r.run("XGROUP CREATE {k} g 0")
	if n := testing.AllocsPerRun(3, func() {
		r.run("XGROUP SETID {k} g 0", "XREADGROUP GROUP g c NOACK STREAMS {k} >")
	}); n > entries/10 {
		t.Errorf("%v allocations", n)
	}
}
