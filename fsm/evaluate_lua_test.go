package fsm

import (
	"bytes"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestScriptThatKeepsTooMuch: until a script has ended, all that it has deleted is kept, since it
// is taken back then. So one that makes large values and deletes them again takes memory, however
// little it writes into the entry.
func TestScriptThatKeepsTooMuch(t *testing.T) {
	table, err := command.NewTable(command.Specs(), lua.Specs(lua.NewEngine(nil, nil)))
	if err != nil {
		t.Fatal(err)
	}
	m := New(Options{Table: table})
	open := []GateChange{{From: 0, To: slotmap.SlotCount - 1, Gate: GateOwned, Epoch: 1}}
	if err := m.Apply(1, 1, EncodeGates(Header{Now: 1}, open), nil); err != nil {
		t.Fatal(err)
	}
	for _, work := range []string{
		"redis.call('SETRANGE', 'k', 5e7, 'x') redis.call('DEL', 'k')",
		"redis.call('SETRANGE', 'k', 5e7, 'x') redis.call('FLUSHALL')",
		"redis.call('SET', 'k', 'x') redis.call('SETRANGE', 'k', 5e7, 'x')",
	} {
		script := "for i = 1, 40 do " + work + " end return 'done'"
		r := request(opOf(table, [][]byte{[]byte("EVAL"), []byte(script), []byte("0")}))
		runtime.GC() // garbage is room for the script
		m.Evaluate(Header{Now: 2}, []*Request{r}, nil)
		// What it allocates is measured now and then, and what has to be kept is counted: whichever
		// limit it meets first.
		got := string(r.effects.replies.Bytes())
		if !strings.Contains(got, "budget of memory") && !strings.Contains(got, "1 GiB of values") {
			t.Errorf("%s: %.100q", work, got)
		}
		if m.keys.Len() != 0 {
			t.Error("the script has left something")
		}
	}
}

// TestScriptsAreWatchedOnce: what a script logs and calls is told when it runs first, and not once
// more when it has to run again, since its state had changed or a key had to expire before.
func TestScriptsAreWatchedOnce(t *testing.T) {
	var told []string
	engine := lua.NewEngine(nil, func(level int, text string) {
		told = append(told, fmt.Sprintf("%d %s", level, text))
	})
	table, err := command.NewTable(command.Specs(), lua.Specs(engine))
	if err != nil {
		t.Fatal(err)
	}
	r := newRigWith(t, table)
	script := func(name, body string) Op {
		op := opOf(table, [][]byte{[]byte(name), []byte(body), []byte("1"), []byte("a")})
		op.Calls = func(c Called) {
			told = append(told, fmt.Sprintf("[%d] %s: %s", c.Database, bytes.Join(c.Args, []byte(" ")),
				bytes.TrimSpace(c.Reply)))
		}
		return op
	}
	expect := func(want ...string) {
		t.Helper()
		if !slices.Equal(told, want) {
			t.Errorf("told %q, want %q", told, want)
		}
		told = nil
	}

	req := request(script("EVAL",
		"redis.log(redis.LOG_WARNING, 'x', 1); redis.pcall('GET'); return redis.call('INCR', KEYS[1])"))
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	expect("3 x 1", "[0] GET: -"+errScriptArity, "[0] INCR a: :1")
	r.run("SET a 5") // comes in between
	r.apply(entry, batch...)
	req.Requeue()
	entry, batch = evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), ":6 ")
	expect()

	r.run("PEXPIRE a 10")
	read := script("EVAL_RO", "redis.log(redis.LOG_DEBUG, 'y'); return redis.call('GET', KEYS[1])")
	for _, now := range []int64{r.now + 20, r.now} { // first it needs a tick
		r.m.View(&read, new(resp.Writer), now)
	}
	expect("0 y", "[0] GET a: $-1") // as it saw the key
}

// TestStopEndsOneScript: SCRIPT KILL ends the script that is running. Those behind it in the same
// pipeline run, unless all scripts have to end. A transaction that writes is discarded.
func TestStopEndsOneScript(t *testing.T) {
	var end func() // called by the first script, as it logs
	engine := lua.NewEngine(nil, func(int, string) { end() })
	table, err := command.NewTable(command.Specs(), lua.Specs(engine),
		[]*command.Spec{{Name: "exec", Arity: 1, Flags: command.NoScript | command.Exec}})
	if err != nil {
		t.Fatal(err)
	}
	r := newRigWith(t, table)
	scripts := func(name string) (ops []Op) {
		for _, body := range []string{"redis.log(3, 'x') while true do end", "return 7"} {
			ops = append(ops, opOf(table, [][]byte{[]byte(name), []byte(body), []byte("0")}))
		}
		return ops
	}
	transaction := func(name string) Op {
		return Op{Spec: table.Lookup([]byte("exec")), Slot: NoSlot, Queue: scripts(name)}
	}
	for killed, how := range map[int]func(*Evaluation){1: (*Evaluation).Stop, 2: (*Evaluation).End} {
		r.m.scripts = func(e *Evaluation) func() {
			end = func() { how(e) }
			return func() {}
		}
		var replies []string
		for i, req := range []*Request{request(scripts("EVAL")...), request(transaction("EVAL"))} {
			if killed == 2 {
				if r.m.Evaluate(r.header(), []*Request{req}, nil) != 0 {
					t.Error("a request whose scripts were ended would be committed")
				}
				continue
			}
			entry, batch := evaluated(r.m, r.header(), []*Request{req})
			r.apply(entry, batch...)
			if got := reply(req); i == 0 {
				replies = append(replies, got)
			} else if !strings.HasPrefix(got, "-"+resp.ExecAbortFor("Script killed")) {
				t.Errorf("the transaction is not discarded: %q", got)
			}
		}
		read, w := transaction("EVAL_RO"), new(resp.Writer)
		r.m.View(&read, w, r.now)
		for _, got := range append(replies, answered(w)) {
			ran := strings.Count(got, ":7 ")
			if strings.Count(got, "Script killed") != killed || killed+ran != 2 {
				t.Errorf("%d shall be killed: %q", killed, got)
			}
		}
	}
}

// A library may be replaced at any moment, but all calls of one transaction use the same version.
func TestTransactionSeesOneLibrary(t *testing.T) {
	version := 0
	engine := lua.NewEngine(func() []slotmap.Library {
		version++
		code := fmt.Sprintf("#!lua name=l\nredis.register_function('f', function() return %d end)",
			version)
		return []slotmap.Library{{Name: "l", Code: slotmap.Text(code),
			Functions: []slotmap.Function{{Name: "f"}}}}
	}, nil)
	table, err := command.NewTable(command.Specs(), lua.Specs(engine))
	if err != nil {
		t.Fatal(err)
	}
	r := newRigWith(t, table)
	twice := func() Op { return r.exec(nil, "FCALL f 0", "FCALL f 0") }
	both := request(twice(), twice())
	entry, batch := evaluated(r.m, r.header(), []*Request{both})
	r.apply(entry, batch...)
	r.expect(reply(both), "*2 :1 :1 *2 :2 :2 ")
}
