package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestLongReadsHoldNoLock: a read of many elements answers what it would answer under the lock, and
// holds none. A short one of the same keys runs as it always did.
func TestLongReadsHoldNoLock(t *testing.T) {
	const many = 12_000
	r := newRig(t)
	for first := 0; first < many; first += 1000 {
		lines := []string{"HSET {k}h", "SADD {k}s", "SADD {k}t", "ZADD {k}z", "RPUSH {k}l", "GEOADD {k}g"}
		for i := first; i < first+1000; i++ {
			for at, what := range []string{" %d v", " %d", " x%d", " %[1]d m%[1]d", " %d", " 1 2 p%d"} {
				lines[at] += fmt.Sprintf(what, i)
			}
		}
		r.run(lines...)
	}
	for i := range many {
		r.run(fmt.Sprintf("SET key:%d x", i), fmt.Sprintf("XADD {k}x %d-1 f v", i+1))
	}
	r.run("SADD {k}w " + strings.Repeat("a", 8000))
	r.run("SET {k}" + strings.Repeat("a", 8000) + " found")
	r.run("SET {k}1 "+strings.Repeat("ab", 500), "SET {k}2 "+strings.Repeat("ac", 500))
	r.run("XGROUP CREATE {k}x g 0", "XREADGROUP GROUP g c STREAMS {k}x >")
	for _, c := range []struct {
		line string
		long bool
	}{
		{"XPENDING {k}x g IDLE 9999999 - + 5", true}, {"XINFO STREAM {k}x FULL COUNT 0", true},
		{"XREAD COUNT 6000 STREAMS {k}x {k}x 0 0", true},
		{"HGETALL {k}h", true}, {"HVALS {k}h", true}, {"SMEMBERS {k}s", true}, {"SUNION {k}s {k}t", true},
		{"SINTER {k}s {k}t", true}, {"SDIFF {k}s {k}t", true}, {"LRANGE {k}l 0 -1", true},
		{"ZRANGE {k}z 0 -1 WITHSCORES", true}, {"ZRANGE {k}z (5 +inf BYSCORE", true},
		{"SORT_RO {k}l DESC", true}, {"SORT {k}l BY nosort", true}, {"SORT {k}s GET #", true},
		{"SORT {k}l BY {k}* ALPHA DESC GET {k}*", true},
		{"SORT {k}l DESC", true}, {"GEORADIUS {k}g 1 2 5 km", true},
		{"ZUNION 2 {k}z {k}s", true}, {"ZINTERCARD 2 {k}z {k}s", true}, {"DUMP {k}z", true},
		{"KEYS *", true},
		{"XRANGE {k}x - +", true}, {"XREVRANGE {k}x + 5", true}, {"LCS {k}1 {k}2 LEN", true},
		{"SCAN 0 COUNT 11000", true}, {"SCAN 16384 COUNT 20000 MATCH *1", true},
		{"SSCAN {k}w 0 MATCH *" + strings.Repeat("a", 4000) + "b", true},
		{"HSCAN {k}h 0 COUNT 11000", true}, {"SSCAN {k}s 11990 COUNT 11000", true},
		{"ZSCAN {k}z 0 COUNT 11000", true}, {"SSCAN {k}t 0 MATCH x1* COUNT 500", false},
		{"XRANGE {k}x 100 200", false}, {"XREAD COUNT 5 STREAMS {k}x 6000", false},
		{"HGET {k}h 7", false}, {"LRANGE {k}l 6000 6009", false}, {"ZRANGE {k}z 0 9", false},
		{"SINTER {k}s {k}nosuch", false}, {"SORT_RO {k}l BY nosort LIMIT 0 3", false},
	} {
		var asked, free int
		r.m.clock = func() int64 {
			asked++
			if r.isFree(slotmap.KeySlot([]byte("{k}"))) {
				free++
			}
			return 0
		}
		op, w := r.op(c.line), &resp.Writer{}
		op.Notes = &Notes{Timed: true}
		if got := r.m.View(&op, w, r.now); got != Served {
			t.Fatalf("%s: result %d", c.line, got)
		}
		if long := asked == 4 && free == 2; long != c.long { // it began and ended twice
			t.Errorf("%.60s asked the clock %d times, %d of them without a lock", c.line, asked, free)
		}
		// A transaction that watches keys does not run on a copy.
		within, all := r.exec([]Watch{{Key: []byte("{k}nosuch")}}, c.line), &resp.Writer{}
		r.m.View(&within, all, r.now)
		got, want := string(w.Bytes()), strings.TrimPrefix(string(all.Bytes()), "*1\r\n")
		if strings.HasPrefix(c.line, "KEYS") {
			got, want = sortedLines(got), sortedLines(want)
		}
		if got != want || len(got) == 0 {
			t.Errorf("%s answers %d bytes, and in a transaction %d", c.line, len(got), len(want))
		}
	}
	for _, line := range []string{"SRANDMEMBER {k}s -300", "ZRANDMEMBER {k}z 300"} {
		if op := r.op(line); r.m.QuickView(&op, &resp.Writer{}, r.now) != tooLong {
			t.Errorf("%s counts as a quick read", line)
		}
	}
	for _, c := range []struct {
		lines []string
		free  bool
	}{
		{[]string{"GET {k}1", "SMEMBERS {k}s", "PING", "SMEMBERS {k}s"}, true},
		{[]string{"GET {k}1", "SMEMBERS {k}s", "OBJECT IDLETIME {k}1"}, false},
		{[]string{"SMEMBERS {k}s", "DBSIZE"}, false},
		{[]string{"SMEMBERS {k}s", "SORT_RO {k}w BY nosort GET {k}*"}, false},
	} {
		free := false
		r.m.clock = func() int64 {
			free = r.isFree(slotmap.KeySlot([]byte("{k}")))
			return 0
		}
		op, w := r.exec(nil, c.lines...), &resp.Writer{}
		op.Notes = &Notes{Timed: true}
		if r.m.View(&op, w, r.now) != Served || free != c.free {
			t.Errorf("%q: without a lock: %v", c.lines, free)
		}
		watching, all := r.exec([]Watch{{Key: []byte("{k}nosuch")}}, c.lines...), &resp.Writer{}
		r.m.View(&watching, all, r.now)
		if string(w.Bytes()) != string(all.Bytes()) {
			t.Errorf("%q answer %d bytes, and under the lock %d", c.lines, w.Len(), all.Len())
		}
	}
	if r.m.keys.Len() != many+11 || !r.isFree(0) {
		t.Error("the machine is not what it was")
	}
}

// isFree reports whether nobody holds a slot's lock, nor that of the applier.
func (r *rig) isFree(slot uint16) bool {
	s := r.m.keys.Slot(slot)
	if !r.m.applying.TryLock() {
		return false
	}
	defer r.m.applying.Unlock()
	if !s.TryLock() {
		return false
	}
	s.Unlock()
	return true
}

func sortedLines(s string) string {
	lines := strings.Split(s, "\r\n")
	slices.Sort(lines)
	return strings.Join(lines, "\r\n")
}

// A slot is emptied just before two reads copy it. Their runners share no memory afterwards.
func TestCopiesOfAnEmptiedSlot(t *testing.T) {
	r := newRig(t)
	fill := func(prefix string) (keys string) {
		for i := range 20 {
			key := fmt.Sprint(" {k}", prefix, i)
			r.run("SADD" + key + key)
			keys += key
		}
		return keys
	}
	r.run("DEL" + fill("a"))
	one, other := r.m.views.Get().(*runner), r.m.views.Get().(*runner)
	for _, reader := range []*runner{one, other} {
		r.m.viewCopy(reader, new(r.op("SORT_RO {k}a0 BY {k}w*")), &resp.Writer{}, r.now)
	}
	first, second := r.op("SUNION"+fill("b")), r.op("SUNION"+fill("c"))
	r.m.copyKeys(one, &first, r.now)
	r.m.copyKeys(other, &second, r.now)
	var w resp.Writer
	one.tryOp(&first, &w)
	if got := string(w.Bytes()); !strings.HasPrefix(got, "*20\r\n") {
		t.Errorf("the union of 20 disjoint sets is %q", got)
	}
}

// A transaction looks at so much that its first attempt ends before the last command. That command
// still sees every write that came before its key was tracked.
func TestLongTransactionTracksBeforeItCopies(t *testing.T) {
	const counts = maxCopied - 10
	r := newRig(t)
	for first := 0; first <= maxLooked/counts; first += 1000 {
		line := []byte("SADD {k}s")
		for i := range 1000 {
			line = fmt.Appendf(line, " %d", first+i)
		}
		r.run(string(line))
	}
	r.run("SET k old")
	lines := append(slices.Repeat([]string{"SINTERCARD 1 {k}s"}, counts), "GET k")
	op, w := r.exec(nil, lines...), &resp.Writer{}
	op.Queue[counts].Reads = func() {
		if !r.isFree(slotmap.KeySlot([]byte("k"))) {
			t.Fatal("the first attempt got here: the test shows nothing")
		}
		r.run("SET k new")
	}
	r.m.View(&op, w, r.now)
	if got := string(w.Bytes()); !strings.HasSuffix(got, "new\r\n") {
		t.Errorf("the replies are %q", got)
	}
}
