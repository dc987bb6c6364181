package follow

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/persistence/rdb"
)

// Each case gives commands to an applier, at the offsets 1, 2, …, and looks at what it would send,
// and at the keys in doubt.
func TestCommandsOfTheStream(t *testing.T) {
	for name, c := range map[string]struct {
		ahead       map[string]int64
		late        bool
		stream      string
		failed      []int // the ops that are not done
		sent, doubt string
	}{
		"no data": {stream: "PING; publish a b; REPLCONF GETACK *; SCRIPT LOAD x"},
		"what only a master may send": {stream: "XTRIM s MAXLEN = 5 LIMIT 9; SET a 1 IFEQ 0 XX",
			sent: "XTRIM s MAXLEN = 5; SET a 1 IFEQ 0"},
		"split": {stream: "mset a 1 b 2; MSETNX c 3 d 4; unlink a b; DEL {a}1 {a}2",
			sent: "SET a 1; SET b 2; SET c 3; SET d 4; unlink a; unlink b; DEL {a}1 {a}2"},
		"transactions": {stream: "MULTI; INCR a; INCR {a}b; EXEC; MULTI; INCR a; INCR b; EXEC",
			sent: "MULTI; INCR a; INCR {a}b; EXEC; INCR a; INCR b"},
		"databases": {stream: "MULTI; INCR a; SELECT 1; INCR a; EXEC; MOVE a 2",
			sent: "INCR a; SELECT 1; INCR a; MOVE a 2"},
		"several slots": {stream: "RENAME a b; SUNIONSTORE c d e; INCR b; INCR d",
			sent: "INCR d", doubt: "0:a 0:b 0:c"},
		"other keys or the locale": {stream: "SORT a BY w* STORE {a}b; PFCOUNT c",
			doubt: "0:c 0:{a}b"},
		"skipped up to the offset": {ahead: map[string]int64{"a": 2},
			stream: "INCRBY a 1; INCRBY a 2; INCRBY a 3", sent: "INCRBY a 3"},
		"a skipped command has other keys": {ahead: map[string]int64{"a": 9, "{a}b": 1},
			stream: "RPOPLPUSH a {a}b; RPOPLPUSH a {a}c; COPY a {a}d DB 3; MSET a 1 {a}e 2",
			sent:   "SET {a}e 2", doubt: "0:{a}c 3:{a}d"},
		"a failure spreads": {stream: "INCR c; INCR a; RENAME a {a}b; MOVE {a}b 1; INCR d",
			failed: []int{1}, doubt: "0:a 0:{a}b 1:{a}b",
			sent: "INCR c; INCR a; RENAME a {a}b; MOVE {a}b 1; INCR d"},
		"a transaction fails": {stream: "MULTI; INCR a; INCR {a}b; EXEC; INCR c", failed: []int{0},
			sent: "MULTI; INCR a; INCR {a}b; EXEC; INCR c", doubt: "0:a 0:{a}b"},
		"a key of a type that we lack": {stream: "COPY json {json}a REPLACE; INCR b; DEL json",
			sent: "INCR b", doubt: "0:json 0:{json}a"},
		"times from now, too late": {late: true, stream: "SET a 1 px 5; EXPIRE b 5; SET c ex",
			sent: "SET c ex", doubt: "0:a 0:b"},
	} {
		a := newTestApplier(t)
		a.late, a.leftOut = c.late, newLeftOut()
		a.leftOut.add(rdb.Lacking{Name: []byte("json")})
		for name, until := range c.ahead {
			a.doubts.until[key{0, name}] = until
		}
		for line := range strings.SplitSeq(c.stream, "; ") {
			a.offset++
			if err := a.take(t.Context(), bytes.Fields([]byte(line))); err != nil {
				t.Fatalf("%s: %s: %v", name, line, err)
			}
		}
		var p pipe
		for i := range a.batch.ops {
			a.batch.ops[i].done = !slices.Contains(c.failed, i)
			p.ops = append(p.ops, &a.batch.ops[i])
		}
		a.doubtFailed()
		if sent := inWords(p.pipeline(a.batch.text)); sent != c.sent || doubted(a) != c.doubt {
			t.Errorf("%s: sends %q and doubts %q, want %q and %q", name, sent, doubted(a), c.sent, c.doubt)
		}
	}
}

// What was fetched from a master that has failed may be more than its successor has.
func TestKeysAheadAfterAFailover(t *testing.T) {
	a := newTestApplier(t)
	a.offset, a.doubts.until[key{0, "reached"}], a.doubts.until[key{0, "ahead"}] = 10, 9, 10
	a.history.id.Store(new(*a.id))
	if a.checkID(); doubted(a) != "" {
		t.Errorf("a link to the same master puts %q in doubt", doubted(a))
	}
	a.history.id.Store(new("another"))
	if a.checkID(); doubted(a) != "0:ahead" {
		t.Errorf("%q are in doubt", doubted(a))
	}
	if err := a.doubts.forget(a.offset); err != nil || len(a.doubts.until) != 1 {
		t.Errorf("%v are kept: %v", a.doubts.until, err)
	}
}

func newTestApplier(t *testing.T) *applier {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	s := &shard{migration: &migration{table: table}}
	for slot := range s.has {
		s.has[slot] = true
	}
	return &applier{shard: s, history: &history{}, id: new("first"), databases: 15,
		doubts: doubts{until: map[key]int64{}}}
}

func inWords(text []byte) string {
	var lines []string
	commands := aof.NewReader(bytes.NewReader(text), 0)
	for args, err := commands.Next(); err == nil; args, err = commands.Next() {
		lines = append(lines, string(bytes.Join(args, []byte(" "))))
	}
	return strings.Join(lines, "; ")
}

func doubted(a *applier) string {
	var names []string
	for _, k := range a.doubts.open {
		names = append(names, fmt.Sprint(k.db, ":", k.name))
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
