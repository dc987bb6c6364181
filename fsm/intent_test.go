package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

func batchOf(number uint64) Batch { return Batch{Anchor: "anchor", Fence: 3, Number: number} }

func (r *waitRig) newest() Header {
	h := r.header()
	h.Level = slotmap.NewestLevel
	return h
}

// steps runs a part, and returns it closed, with its results.
func (r *waitRig) steps(alarms *Alarms, steps ...Step) (p *Part, results []Result) {
	r.t.Helper()
	var encoded []byte
	for i := range steps {
		encoded = steps[i].AppendTo(encoded)
	}
	p = r.m.OpenPart(r.newest(), alarms)
	defer p.Close()
	rest, err := p.Run(nil, encoded, func(*Watch) {})
	results = make([]Result, len(steps))
	for i := 0; i < len(results) && err == nil; i++ {
		rest, err = results[i].Decode(rest)
	}
	if err != nil || len(rest) > 0 {
		r.t.Fatalf("%v, and %d bytes are left", err, len(rest))
	}
	return p, results
}

// part is steps for command lines, and returns their replies.
func (r *waitRig) part(lines ...string) (p *Part, replies string) {
	r.t.Helper()
	var steps []Step
	for _, line := range lines {
		steps = append(steps, Step{Args: argv(line)})
	}
	p, results := r.steps(NewAlarms(), steps...)
	for _, result := range results {
		replies += strings.ReplaceAll(string(result.Reply), "\r\n", " ")
	}
	return p, replies
}

// record applies a record, and reports whether it has counted. The replica goes on from a snapshot.
func (r *waitRig) record(c *Record) bool {
	r.t.Helper()
	req := request()
	req.Record = c
	r.apply(encode(r.newest(), req), req)
	r.follow()
	r.replica = restored(r.t, r.m)
	return c.Counted()
}

func (r *waitRig) intend(number uint64, lines ...string) (replies string) {
	r.t.Helper()
	p, replies := r.part(lines...)
	if !r.record(p.Intent(batchOf(number), 1)) {
		r.t.Fatal("the intent has not counted")
	}
	return replies
}

func (r *waitRig) pending(lines ...string) {
	r.t.Helper()
	for _, line := range lines {
		if got, result := r.view(line, r.now); result != Pending || got != "" {
			r.t.Errorf("%s: %q, result %d", line, got, result)
		}
	}
}

func TestIntentIsHiddenUntilItIsSettled(t *testing.T) {
	for commit, want := range map[bool]string{true: "$1 2 ", false: "$1 1 "} {
		r := newWaitRig(t)
		r.run("MSET a 1 read x other y")
		r.expect(r.intend(7, "INCR a", "GET read"), ":2 $1 x ")
		r.pending("GET a", "GET read", "MGET other a", "DBSIZE")
		r.expectView("GET other", "$1 y ")
		r.expect(r.run("SET a 9", "SET other z"), "-REFUSED +OK ")
		if r.m.OpenPart(r.newest(), nil) != nil {
			t.Fatal("a part has opened beside an intent")
		}
		r.record(Settlement(8, true))
		r.pending("GET a")
		r.record(Settlement(7, commit))
		r.record(Settlement(7, true))
		r.expectView("GET a", want)
	}
}

func TestPartCountsOnlyInTheNextEntryOfItsTerm(t *testing.T) {
	for name, record := range map[string]func(p *Part, term uint64) *Record{
		"intent":   func(p *Part, term uint64) *Record { return p.Intent(batchOf(7), term) },
		"decision": func(p *Part, term uint64) *Record { return p.Decision(batchOf(7), term, nil, nil) },
	} {
		r := newWaitRig(t)
		p, _ := r.part("SET a 1")
		if r.record(record(p, 2)) || r.record(record(p, 1)) {
			t.Errorf("the %s has counted", name)
		}
		r.expectView("GET a", "$-1 ")
	}
}

func TestDecision(t *testing.T) {
	r := newWaitRig(t)
	for number, groups := range [][]slotmap.GroupID{{"g", "h"}, {"h"}} {
		p, _ := r.part("INCR a")
		receipt := TicketedReceipt{9, Receipt{Number: uint64(number), Ran: 1, Reply: []byte(":1\r\n")}}
		if !r.record(p.Decision(batchOf(uint64(number+1)), 1, groups, []TicketedReceipt{receipt})) {
			t.Fatal("it has not counted")
		}
	}
	r.expectView("GET a", "$1 2 ")
	r.expect(fmt.Sprint(r.replica.Commitments(), len(r.m.Receipts(9, 0).Receipts)), "[{g 1} {h 2}] 2")
}

func TestRecordsAreSynced(t *testing.T) {
	r := newWaitRig(t)
	p, _ := r.part("SET a 1")
	for c, want := range map[*Record]bool{
		p.Intent(batchOf(7), 1): true, p.Decision(batchOf(7), 1, nil, nil): true, Barrier(): true,
		Settlement(7, true): false, nil: false,
	} {
		var e Encoder
		h := r.newest()
		h.Nodes.Entries = 5
		e.Begin(h)
		e.AddRoom(1 << 20)
		e.AddRequest(&Request{Record: c})
		if NeedsSync(e.Finish()) != want {
			t.Errorf("%v: want %v", c, want)
		}
	}
}

// The writes do at the settlement what their replies have said, however late that is.
func TestExpiryAndChanceMeetAPendingSlot(t *testing.T) {
	r := newWaitRig(t)
	r.run("SET a 1 PX 10", "SADD s 0 1 2 3 4 5 6 7 8 9")
	replies := strings.Fields(r.intend(7, "INCR a", "PERSIST a", "SPOP s", "XADD x * f v"))
	r.now += 5000
	r.apply(EncodeTick(r.newest(), TickBody{}))
	r.record(Settlement(7, true))
	r.expectView("GET a", "$1 2 ")
	r.expectView("SISMEMBER s "+replies[3], ":0 ")
	r.expect(r.run("XDEL x "+replies[5]), ":1 ")
}

func TestEvictionAndGatesMeetAPendingSlot(t *testing.T) {
	r := newWaitRig(t)
	r.run("MSET a 1 b 1")
	r.intend(7, "INCR a")
	var victims []Victim
	for _, key := range argv("a b") {
		victims = append(victims,
			Victim{Slot: slotmap.KeySlot(key), Key: key, Rev: r.m.WatchKey(0, key, r.now).Rev})
	}
	var e Encoder
	e.Begin(r.newest())
	e.AddVictims(victims)
	r.apply(e.Finish())
	r.apply(allGates(r.newest(), GateNone, 2))
	r.record(Settlement(7, true))
	r.expectView("GET a", "$1 2 ")
	r.expect(fmt.Sprint(r.m.Keys(), len(r.m.Served())), "1 1")
}

func TestWaitersMeetAPendingSlot(t *testing.T) {
	r := newWaitRig(t)
	r.waits("mover", "BLMOVE from to LEFT LEFT 0")
	r.waits("popper", "BLPOP list 0")
	r.expect(r.intend(7, "RPUSH to x", "RPUSH list v", "LLEN list"), ":1 :1 :1 ")
	r.run("RPUSH from e")
	r.tells()
	r.record(Barrier())
	r.record(Settlement(7, true))
	r.tells("popper: *2 $4 list $1 v", "mover: $1 e")
	r.expectView("LRANGE to 0 -1", "*2 $1 e $1 x ")
}

func TestScriptReachesAPendingSlot(t *testing.T) {
	r := newWaitRig(t)
	r.intend(7, "SET a 1")
	script := r.script("SET other 1;GET a")
	script.Slot = ManySlots
	req := request(r.op("SET before 1"), script)
	r.m.Evaluate(r.newest(), []*Request{req}, func(int) bool { return true })
	if req.Obstacle() != Pending || req.effects.number != 0 {
		t.Errorf("obstacle %d, after %d writes", req.Obstacle(), req.effects.number)
	}
}

// Each group keeps what the command does to its own keys, and tells only of those.
func TestBorrowing(t *testing.T) {
	from, to := newWaitRig(t), newWaitRig(t)
	var told []string
	for _, r := range []*waitRig{to, from} {
		r.m.run.ctx.OnEvent = func(e command.Event, _ uint32, key []byte) {
			told = append(told, fmt.Sprint(e, " ", string(key)))
		}
	}
	from.shut("b")
	to.shut("a")
	from.run("RPUSH a 1 2 3", "PEXPIRE a 500")
	to.run("SET b old")
	lend := func(r *waitRig, key string, share command.Share) []command.Loan {
		_, results := r.steps(nil, Step{Kind: StepLend, Args: argv(key), Share: share})
		return []command.Loan{results[0].Loan}
	}
	loans := [][]command.Loan{lend(from, "a", command.ShareWhole), lend(to, "b", 0)}
	for i, r := range []*waitRig{to, from} {
		_, lacking := r.steps(nil, Step{Args: argv("RENAME b a"), Flags: StepBorrows})
		told = nil
		p, results := r.steps(nil, Step{Args: argv("RENAME a b"), Flags: StepBorrows, Loans: loans[i]})
		r.expect(fmt.Sprint(lacking[0].Status == Lacks, string(results[0].Reply)), "true+OK\r\n")
		r.record(p.Intent(batchOf(7), 1))
		r.record(Settlement(7, true))
		if len(told) != 1 || r.m.Keys() != 1-i {
			t.Errorf("group %d has %d keys, and has told %q", i, r.m.Keys(), told)
		}
	}
	to.expect(to.run("LRANGE b 0 -1", "PTTL b"), "*3 $1 1 $1 2 $1 3 :500 ")
}

func TestAlarmsRingOnce(t *testing.T) {
	r, alarms := newWaitRig(t), NewAlarms()
	set := func(key string) Step { return Step{Kind: StepSetAlarm, Args: argv(key)} }
	r.steps(alarms, set("a"), set("b"), set("c"), Step{Kind: StepClearAlarm, Args: argv("b")},
		Step{Args: argv("RPUSH c undone")})
	r.run("RPUSH a 1", "RPUSH a 2", "RPUSH b 1")
	r.expect(fmt.Sprint(alarms.Take()), "[{0 a}] false")
	r.shut("elsewhere")
	r.expect(fmt.Sprint(alarms.Take()), "[] true")
}

// No steps, results, records or field of a snapshot make their readers panic.
func FuzzCross(f *testing.F) {
	r := newWaitRig(f)
	p, _ := r.part("SET a 1", "RPUSH b x")
	r.record(p.Intent(batchOf(7), 1))
	field := r.m.cross.freeze()
	f.Add(field.encode())
	f.Add(p.Intent(batchOf(7), 1).item)
	f.Add(p.Decision(batchOf(7), 1, []slotmap.GroupID{"g"}, make([]TicketedReceipt, 1)).item)
	f.Add((&Step{Args: argv("RENAME a b"), Flags: StepBorrows, Loans: []command.Loan{
		{Key: []byte("a"), Kind: 1, Payload: []byte("no payload")}}}).AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := newWaitRig(t)
		p := r.m.OpenPart(r.newest(), NewAlarms())
		_, _ = p.Run(nil, b, func(*Watch) {})
		p.Close()
		r.follow() // the part has changed nothing
		_, _ = new(Result).Decode(b)
		_, _ = decodeCross(b)
		_ = r.m.Apply(r.index+1, 1, seal(append(appendHeader(nil, r.newest()), b...)), nil)
	})
}
