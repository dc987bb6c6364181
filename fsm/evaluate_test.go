package fsm

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// evaluated makes an entry as a leader does: requests with scripts are evaluated and stand first.
func evaluated(m *Machine, h Header, requests []*Request) (entry []byte, order []*Request) {
	scripts := slices.DeleteFunc(slices.Clone(requests), func(r *Request) bool {
		return !r.Evaluates()
	})
	m.Evaluate(h, scripts, func(int) bool { return true })
	var e Encoder
	e.Begin(h)
	order = slices.Concat(scripts, slices.DeleteFunc(slices.Clone(requests), (*Request).Evaluates))
	for _, r := range order {
		e.AddRequest(r)
	}
	return e.Finish(), order
}

// TestEvaluateIsTheScript has one machine run scripts when their entries are applied, and two
// others, a leader and a replica, the effects of their evaluation. Replies and states are the same,
// and evaluating alone changes nothing.
func TestEvaluateIsTheScript(t *testing.T) {
	table := testTable(t)
	// Random results are others there.
	templates := slices.DeleteFunc(twinCommands(), func(line string) bool {
		return strings.Contains(line, "RAND") || strings.HasPrefix(line, "SPOP")
	})
	rapid.Check(t, func(t *rapid.T) {
		o := Options{Table: table}
		direct, leader, replica := New(o), New(o), New(o)
		open := allGates(Header{Now: 1}, GateOwned, 1)
		for _, m := range []*Machine{direct, leader, replica} {
			if err := m.Apply(1, 1, open, nil); err != nil {
				t.Fatal(err)
			}
		}
		now := int64(1_000_000)
		for index := uint64(2); index < 25; index++ {
			now += rapid.Int64Range(0, 20).Draw(t, "ms")
			h := Header{
				Kind: KindCommands, Level: slotmap.NewestLevel, Now: now,
				Seed: rapid.Uint64().Draw(t, "seed"), Proposer: 1, Seq: index,
			}
			var ops []Op
			for range rapid.IntRange(1, 6).Draw(t, "commands") {
				ops = append(ops, drawOp(t, table, templates))
			}
			ops = standsAlone(ops)
			want, got := request(ops...), request(ops...)
			if err := direct.Apply(index, 1, encode(h, want), []*Request{want}); err != nil {
				t.Fatal(err)
			}
			_, before := snapshot(t, leader)
			entry, order := evaluated(leader, h, []*Request{got})
			if _, after := snapshot(t, leader); after != before {
				t.Fatal("evaluating a request changed the state")
			}
			if err := leader.Apply(index, 1, entry, order); err != nil {
				t.Fatal(err)
			}
			if err := replica.Apply(index, 1, entry, nil); err != nil {
				t.Fatal(err)
			}
			if reply(got) != reply(want) {
				t.Fatalf("replies\n%q\nwithout evaluation\n%q", reply(got), reply(want))
			}
		}
		identical(t, leader, replica)
		_, a := snapshot(t, direct)
		if _, b := snapshot(t, leader); a != b {
			t.Fatal("evaluated scripts have left another state")
		}
	})
}

// TestStaleEffects: what was evaluated on another state than the entry meets is passed over by all
// members, and the request is evaluated anew.
func TestStaleEffects(t *testing.T) {
	r := newRig(t)
	r.run("SET a 1")
	req := request(r.op("EVAL INCR_a 0"))
	req.Ops[0].Args[1] = []byte("INCR a")
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.run("SET a 5") // comes in between
	r.apply(entry, batch...)
	if !req.Stale() || reply(req) != "" {
		t.Fatalf("stale %v, reply %q", req.Stale(), reply(req))
	}
	r.expect(r.run("GET a"), "$1 5 ")
	req.Requeue()
	entry, batch = evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), "*1 :6 ")
	twin := New(Options{Table: r.table})
	for i, e := range r.log {
		if err := twin.Apply(uint64(i+1), 1, e, nil); err != nil {
			t.Fatal(err)
		}
	}
	identical(t, r.m, twin)
}

// TestScriptsThatEndEarly: a script that was stopped, or that panicked, has written nothing, and
// the others of the same evaluation go on.
func TestScriptsThatEndEarly(t *testing.T) {
	for name, end := range map[string]func(c *command.Ctx){
		"stopped":  func(c *command.Ctx) { c.Aborted = true },
		"panicked": func(*command.Ctx) { panic("planted") },
	} {
		t.Run(name, func(t *testing.T) {
			table, err := command.NewTable(command.Specs(), []*command.Spec{
				{Name: "eval", Arity: -3, Flags: writingScript, Do: command.Plain(toyEval)},
				{Name: "evil", Arity: -3, Flags: writingScript, Do: command.Plain(func(c *command.Ctx) {
					toyEval(c)
					end(c)
				})},
			})
			if err != nil {
				t.Fatal(err)
			}
			r := newRig(t)
			r.table, r.m = table, New(Options{Table: table})
			r.index, r.log = 0, nil
			r.apply(allGates(r.header(), GateOwned, 1))
			script := func(name, body string) *Request {
				op := r.op(name + " x 0")
				op.Args[1] = []byte(body)
				return request(op)
			}
			first, evil, last := script("EVAL", "RPUSH l 1"), script("EVIL", "RPUSH l 2;DEL l;SET x 1"),
				script("EVAL", "RPUSH l 3")
			entry, batch := evaluated(r.m, r.header(), []*Request{first, evil, last})
			r.apply(entry, batch...)
			r.expect(reply(first)+reply(last), "*1 :1 *1 :2 ")
			r.expect(r.run("LRANGE l 0 -1", "EXISTS x"), "*2 $1 1 $1 3 :0 ")
		})
	}
}

// TestReadingScriptBehindAWrite: a script that only reads can be ended where it stands behind a
// write, too.
func TestReadingScriptBehindAWrite(t *testing.T) {
	var reads *atomic.Bool
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "eval_ro", Arity: -3, Flags: readingScript, Do: command.Plain(func(c *command.Ctx) {
			reads = c.Stopped
			c.Call(argv("GET a"), c.W)
		}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.table, r.m = table, New(Options{Table: table})
	r.index, r.log = 0, nil
	r.apply(allGates(r.header(), GateOwned, 1))
	req := request(r.op("SET a 1"), r.op("EVAL_RO x 0"))
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), "+OK $1 1 ")
	if reads == nil {
		t.Error("nothing can end the script")
	}
}

// TestReadsOfABusyMachine: a read that waits for a script gives up when it is told to. Gate does
// not wait at all: the leader calls it in the loop that also hands over.
func TestReadsOfABusyMachine(t *testing.T) {
	running, finish := make(chan struct{}), make(chan struct{})
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "eval", Arity: -3, Flags: writingScript, Do: command.Plain(func(c *command.Ctx) {
			c.Call(argv("SET a 2"), &resp.Writer{})
			close(running)
			<-finish
			c.W.OK()
		}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	var e *Evaluation
	m := New(Options{Table: table, Scripts: func(began *Evaluation) func() {
		e = began
		return func() {}
	}})
	if err := m.Apply(1, 1, allGates(Header{Now: 1}, GateOwned, 1), nil); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		m.Evaluate(Header{Now: 1}, []*Request{request(opOf(table, argv("EVAL x 0")))}, nil)
	}()
	<-running
	gate := make(chan Gate, 1)
	go func() {
		g, _ := m.Gate(slotmap.KeySlot([]byte("a")))
		gate <- g
	}()
	select {
	case g := <-gate:
		if g != GateOwned {
			t.Errorf("the gate is %v", g)
		}
	case <-time.After(10 * time.Second):
		t.Error("Gate waits for the script")
	}
	get := opOf(table, argv("GET a"))
	if got := m.QuickView(&get, &resp.Writer{}, 1); got != Busy { // it must not wait
		t.Errorf("a quick read of a key that the script has written: %d", got)
	}
	e.TellBusy()
	if got := m.View(&get, &resp.Writer{}, 1); got != Busy {
		t.Errorf("a read of a key that the script has written: %d", got)
	}
	close(finish)
	<-done
	var w resp.Writer
	if got := m.View(&get, &w, 1); got != Served || string(w.Bytes()) != "$-1\r\n" {
		t.Errorf("afterwards: %d, %q", got, w.Bytes())
	}
}

// TestChanceIsTheSame: what a script drew by chance when it was evaluated is what its entry takes.
func TestChanceIsTheSame(t *testing.T) {
	r := newRig(t)
	r.run("SADD s 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 19")
	for range 20 {
		req := request(r.op("EVAL x 0"))
		req.Ops[0].Args[1] = []byte("SPOP s;SET other 1")
		entry, batch := evaluated(r.m, r.header(), []*Request{req})
		r.apply(entry, batch...)
		member := strings.Fields(reply(req))[2] // "*2 $1 7 +OK"
		r.expect(r.run("SISMEMBER s "+member), ":0 ")
	}
	r.expect(r.run("EXISTS s"), ":0 ")
}

// TestScriptThatWritesTooMuch: a script may not write more than an entry takes, so it does not take
// all memory either.
func TestScriptThatWritesTooMuch(t *testing.T) {
	large, written := bytes.Repeat([]byte("x"), maxEffectsBytes/8), 0
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "eval", Arity: -3, Flags: writingScript, Do: command.Plain(func(c *command.Ctx) {
			for range 100 {
				var w resp.Writer
				if c.Call([][]byte{[]byte("SET"), []byte("a"), large}, &w); string(w.Bytes()) == "+OK\r\n" {
					written++
				}
			}
			c.W.OK()
		}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.table, r.m = table, New(Options{Table: table})
	r.index, r.log = 0, nil
	r.apply(allGates(r.header(), GateOwned, 1))
	req := request(r.op("EVAL x 0"))
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), "-"+errEffects+" ")
	r.expect(r.run("EXISTS a"), ":0 ")
	if written > 8 {
		t.Errorf("%d writes of %d bytes were kept", written, len(large))
	}
}

// TestReadsBesideAReadingScript: a script that only reads holds up the next entry, and with it who
// wants to look at all slots. They are told to give up, too.
func TestReadsBesideAReadingScript(t *testing.T) {
	running, finish := make(chan struct{}), make(chan struct{})
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "eval_ro", Arity: -3, Flags: readingScript, Do: command.Plain(func(c *command.Ctx) {
			close(running)
			<-finish
			c.W.OK()
		}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	var e *Evaluation
	m := New(Options{Table: table, Scripts: func(began *Evaluation) func() {
		e = began
		return func() {}
	}})
	var wg sync.WaitGroup
	view := func(line string) ViewResult {
		op := opOf(table, argv(line))
		return m.View(&op, &resp.Writer{}, 1)
	}
	wg.Go(func() { view("EVAL_RO x 0") })
	<-running
	wg.Go(func() {
		if err := m.Apply(1, 1, EncodeNewTerm(Header{Now: 1}), nil); err != nil {
			t.Error(err)
		}
	})
	for m.applying.TryRLock() { // until the entry waits
		m.applying.RUnlock()
		runtime.Gosched()
	}
	// should the read wait for the script
	late := time.AfterFunc(time.Second, func() { close(finish) })
	e.TellBusy()
	if got := view("DBSIZE"); got != Busy {
		t.Errorf("a read of all slots: %d", got)
	}
	if late.Stop() {
		close(finish)
	}
	wg.Wait()
}

// TestRunningCommandIsCopiedOnce: each BUSY reply asks for it, and SCRIPT KILL waits behind them.
func TestRunningCommandIsCopiedOnce(t *testing.T) {
	var e Evaluation
	for _, script := range []string{"first", "second"} {
		args := argv("EVAL " + script + " 0")
		e.runs(args)
		shown := e.Command()
		if again := e.Command(); &again[1][0] != &shown[1][0] {
			t.Errorf("the %s command was copied again", script)
		}
		e.runs(nil)
		clear(args[1]) // the client reuses its buffer
		if string(shown[1]) != script || e.Command() != nil {
			t.Errorf("the %s script is shown as %q, and then %q", script, shown, e.Command())
		}
	}
}

// TestReadsBesideTwoReadingScripts: the first of two scripts has ended, and the other one goes on.
func TestReadsBesideTwoReadingScripts(t *testing.T) {
	running := make(chan struct{})
	finish := map[string]chan struct{}{"first": make(chan struct{}), "second": make(chan struct{})}
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "eval_ro", Arity: -3, Flags: readingScript, Do: command.Plain(func(c *command.Ctx) {
			running <- struct{}{}
			<-finish[string(c.Args[1])]
			c.W.OK()
		}),
	}})
	if err != nil {
		t.Fatal(err)
	}
	var e *Evaluation
	m := New(Options{Table: table, Scripts: func(began *Evaluation) func() {
		e = began
		return func() {}
	}})
	view := func(line string) ViewResult {
		op := opOf(table, argv(line))
		return m.View(&op, &resp.Writer{}, 1)
	}
	var first, others sync.WaitGroup
	first.Go(func() { view("EVAL_RO first 0") })
	<-running
	others.Go(func() { view("EVAL_RO second 0") })
	<-running
	close(finish["first"])
	first.Wait()
	others.Go(func() {
		if err := m.Apply(1, 1, EncodeNewTerm(Header{Now: 1}), nil); err != nil {
			t.Error(err)
		}
	})
	for m.applying.TryRLock() { // until the entry waits
		m.applying.RUnlock()
		runtime.Gosched()
	}
	// should the read wait for the script
	late := time.AfterFunc(time.Second, func() { close(finish["second"]) })
	e.TellBusy()
	if got := view("DBSIZE"); got != Busy {
		t.Errorf("a read of all slots: %d", got)
	}
	if late.Stop() {
		close(finish["second"])
	}
	others.Wait()
}

// TestEvaluationCountsOnce: a key that expires under a script's write counts as one, though that
// runs twice.
func TestEvaluationCountsOnce(t *testing.T) {
	r := newRig(t)
	r.run("SET a 1 PX 5")
	r.now += 10
	req := request(r.op("EVAL x 0"))
	req.Ops[0].Args[1] = []byte("INCR a")
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), "*1 :1 ")
	if n := r.m.stats.Expired(); n != 1 {
		t.Errorf("%d keys have expired", n)
	}
}

// TestEffectsThatPanic: if what a script did cannot be done again, nothing of it is done, and its
// client is told so. A later script of the entry has seen those writes, and is evaluated again.
func TestEffectsThatPanic(t *testing.T) {
	table, err := command.NewTable(command.Specs(), []*command.Spec{
		{Name: "eval", Arity: -3, Flags: writingScript, Do: command.Plain(toyEval)},
		{Name: "evil", Arity: 1, Flags: command.Write, Do: command.Plain(func(c *command.Ctx) {
			if c.W.Muted() {
				panic("planted")
			}
			c.W.OK()
		})},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := newRig(t)
	r.table, r.m = table, New(Options{Table: table})
	r.index, r.log = 0, nil
	r.apply(allGates(r.header(), GateOwned, 1))
	req := request(r.op("EVAL x 0"), r.op("SET b 1"))
	req.Ops[0].Args[1] = []byte("SET a 1;EVIL")
	later := request(r.op("EVAL x 0"))
	later.Ops[0].Args[1] = []byte("INCR a")
	h := r.header()
	h.Level = slotmap.LevelSecond
	entry, batch := evaluated(r.m, h, []*Request{req, later})
	r.apply(entry, batch...)
	r.expect(reply(req), "-"+resp.ErrPanicked+" -"+resp.ErrPanicked+" ")
	if !later.Stale() {
		t.Fatalf("the later script has answered %q", reply(later))
	}
	r.expect(r.run("EXISTS a", "EXISTS b"), ":0 :0 ")
	later.Requeue()
	entry, batch = evaluated(r.m, r.header(), []*Request{later})
	r.apply(entry, batch...)
	r.expect(reply(later), "*1 :1 ")
}

// TestEvaluationThatKeepsTooMuch: what stands beside a script is taken back with it, and kept until
// then, however often it is deleted.
func TestEvaluationThatKeepsTooMuch(t *testing.T) {
	r := newRig(t)
	r.do(opOf(r.table, [][]byte{[]byte("RPUSH"), []byte("{k}"), make([]byte, 30<<20)}))
	const makes = 70
	ops := []Op{r.op("eval GET{none} 0")}
	for range makes {
		ops = append(ops, r.op("COPY {k} {k}1"), r.op("DEL {k}1")) // copies share their elements
	}
	large, small := request(ops...), request(r.op("eval GET{none} 0"))
	room := func(int) bool { return true }
	if n := r.m.Evaluate(r.header(), []*Request{large, small}, room); n != 1 {
		t.Errorf("%d requests in one entry", n)
	}
	want := strings.Repeat("-"+errKept+" ", len(ops))
	if got := reply(&Request{W: large.effects.replies}); got != want {
		t.Errorf("%.300s", got)
	}
	if large.effects.number > 0 || r.m.keys.Len() > 1 {
		t.Errorf("%d writes, %d keys are left", large.effects.number, r.m.keys.Len())
	}
}

// TestRepliesBesideScripts: the limit of what may wait for a client holds for these too.
func TestRepliesBesideScripts(t *testing.T) {
	r := newRig(t)
	const limit = 10_000
	r.run("SET k " + strings.Repeat("x", 1000))
	reads := slices.Repeat([]string{"GET k"}, 100)
	req := request(r.exec(nil, append([]string{"eval GET{none} 0"}, reads...)...))
	req.W.SetLimit(limit)
	r.m.Evaluate(r.header(), []*Request{req}, nil)
	if n := req.effects.replies.Len(); n > 2*limit {
		t.Errorf("%d bytes wait before the entry is there", n)
	}
	r.apply(encode(r.header(), req), req)
	if !req.W.Overflowed() {
		t.Error("nobody knows that replies are missing")
	}
}

// A leader that has applied no write since its start has random numbers for its scripts too.
func TestScriptDrawsBeforeAnyWrite(t *testing.T) {
	r := newRig(t)
	// Of four: the number 0, again and again, would keep a draw from three going for ever.
	r.run("SADD s a b c d")
	m, seen := restored(t, r.m), make(map[string]bool)
	for range 20 {
		req := request(r.op("EVAL x 0"))
		req.Ops[0].Args[1] = []byte("SRANDMEMBER s")
		evaluated(m, r.header(), []*Request{req})
		seen[string(req.effects.replies.Bytes())] = true
	}
	if len(seen) < 2 {
		t.Errorf("twenty scripts have drawn %v", seen)
	}
}
