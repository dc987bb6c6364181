package fsm

import (
	"bytes"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The level of a machine never goes back, whatever a leader with an old map writes, and stands in
// its snapshots.
func TestLevelOfMachine(t *testing.T) {
	r := newRig(t)
	if l := r.m.Level(); l != slotmap.LevelFirst {
		t.Fatalf("it begins at level %d", l)
	}
	var first bytes.Buffer
	f := r.m.Freeze()
	if _, err := f.WriteTo(&first); err != nil {
		t.Fatal(err)
	}
	f.Release()
	if !strings.Contains(first.String(), auxLevel+"\x011") {
		t.Error("a snapshot of the first level is not as it was before there were levels")
	}
	for _, level := range []slotmap.Level{slotmap.NewestLevel, slotmap.LevelFirst} {
		h := r.header()
		h.Level = level
		r.apply(EncodeTick(h, TickBody{}))
	}
	if l := r.m.Level(); l != slotmap.NewestLevel {
		t.Errorf("it went back to level %d", l)
	}
	var b bytes.Buffer
	f = r.m.Freeze()
	defer f.Release()
	if _, err := f.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	loaded, err := Load(&b, Options{Table: r.table})
	if err != nil || loaded.Level() != slotmap.NewestLevel {
		t.Errorf("loaded with level %d: %v", loaded.Level(), err)
	}
}

// A script cannot call a command that a member of an older build would meet in the entry.
func TestScriptWaitsForLevel(t *testing.T) {
	r := newRig(t)
	r.table.Lookup([]byte("append")).Level = slotmap.NewestLevel
	for _, c := range []struct {
		level slotmap.Level
		want  string
	}{
		{slotmap.LevelFirst, "*1\r\n-" + resp.ErrLevel + "\r\n"},
		{slotmap.NewestLevel, "*1\r\n:1\r\n"},
	} {
		h, request := r.header(), request(r.op("EVAL APPEND|a|1 1 a"))
		request.Ops[0].Args[1] = []byte("APPEND a 1")
		h.Level = c.level
		r.m.Evaluate(h, []*Request{request}, nil)
		r.apply(encode(h, request), request)
		if got := string(request.W.Bytes()); got != c.want {
			t.Errorf("at level %d: %q", c.level, got)
		}
	}
}

// A leader of the oldest build logs all writes that a script has called, also those that it has
// refused for their arguments. A COPY that names another database does nothing on its members.
func TestCopyWaitsForLevel(t *testing.T) {
	r := newRig(t)
	r.run("SET {k}a 1")
	refused := "-" + resp.ErrLevel + " "
	r.expect(r.run("COPY {k}a {k}b DB 2"), refused)
	r.expect(r.run("COPY {k}a {k}b DB 16 DB 0"), refused)
	r.expect(r.run("COPY {k}a {k}b DB 15 DB 0"), ":1 ") // as that build has it
	r.apply(EncodeNewTerm(Header{Level: slotmap.LevelSecond, Now: r.now}))
	r.expect(r.run("COPY {k}a {k}b DB 2"), ":1 ")
}

// The oldest build runs all of MEMORY in the state machine, so it logs these subcommands when they
// stand in a transaction that writes.
func TestOldTransactionWithMemory(t *testing.T) {
	r := newRig(t)
	for _, sub := range []string{"DOCTOR", "HELP", "MALLOC-STATS", "PURGE", "STATS"} {
		op := r.exec(nil, "INCR a", "DBSIZE", "INCR a")
		op.Queue[1].Args = argv("MEMORY " + sub)
		r.apply(encode(r.header(), request(op)))
	}
	r.expect(r.run("GET a"), "$2 10 ")
}
