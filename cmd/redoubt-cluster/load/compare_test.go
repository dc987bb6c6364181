package load

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/persistence/rdb"
)

func TestSameValue(t *testing.T) {
	const now = 1000
	dump := func(kind rdb.Kind, elements ...rdb.Element) []byte {
		return rdb.Dump(kind, len(elements), func(put func(rdb.Element)) {
			for _, e := range elements {
				put(e)
			}
		})
	}
	field := func(name, value string, expire int64) rdb.Element {
		return rdb.Element{A: []byte(name), B: []byte(value), Expire: expire}
	}
	a, b := field("a", "1", 0), field("b", "2", 0)
	for name, c := range map[string]struct {
		one, other []byte
		same       bool
	}{
		"a set in another order":  {dump(rdb.Set, a, b), dump(rdb.Set, b, a), true},
		"a hash in another order": {dump(rdb.Hash, a, b), dump(rdb.Hash, b, a), true},
		"a field has expired": {
			dump(rdb.TimedHash, a, field("b", "2", now)), dump(rdb.Hash, a), true},

		"a list in another order": {dump(rdb.List, a, b), dump(rdb.List, b, a), false},
		"a member is missing":     {dump(rdb.Set, a, b), dump(rdb.Set, a), false},
		"another type":            {dump(rdb.String, a), dump(rdb.Set, a), false},
		"values are swapped": {
			dump(rdb.Hash, a, b), dump(rdb.Hash, field("a", "2", 0), field("b", "1", 0)), false},
		"another score": {dump(rdb.ZSet, a), dump(rdb.ZSet, rdb.Element{A: a.A, Score: 1}), false},
		"a field has lost its time": {
			dump(rdb.TimedHash, field("a", "1", now+1)), dump(rdb.Hash, a), false},
		"no payload": {dump(rdb.Set, a), []byte("x"), false},
	} {
		if got := sameValue(c.one, c.other, now); got != c.same {
			t.Errorf("%s: the same: %v", name, got)
		}
	}
}

// RESTORE splits a stream's large nodes, so DUMP gives other bytes for the same entries.
func TestSameStreamInOtherNodes(t *testing.T) {
	node := connect(t, loneNode(t, program(t)).Addr(0))
	must(t, node, "CONFIG", "SET", "stream-node-max-bytes", "1mb")
	for _, id := range []string{"1", "2", "3", "4", "5"} {
		must(t, node, "XADD", "s", id, "f", strings.Repeat(id, 10_000))
	}
	must(t, node, "XDEL", "s", "1", "4")
	before := must(t, node, "DUMP", "s").String()
	must(t, node, "RESTORE", "s", "0", before, "REPLACE")
	after := must(t, node, "DUMP", "s").String()
	if same := sameValue([]byte(before), []byte(after), 0); before == after || !same {
		t.Errorf("the same bytes: %v, the same value: %v", before == after, same)
	}
	must(t, node, "XGROUP", "CREATE", "s", "g", "0")
	if sameValue([]byte(before), must(t, node, "DUMP", "s").Bytes(), 0) {
		t.Error("a new group makes no difference")
	}
}
