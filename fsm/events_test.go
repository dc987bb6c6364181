package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// heard is a Listener that writes down what it is told.
type heard struct{ lines []string }

func (h *heard) add(format string, a ...any) {
	h.lines = append(h.lines, fmt.Sprintf(format, a...))
}

func (h *heard) KeyEvents(events []KeyEvent) {
	for _, e := range events {
		h.add("%s %d %s by %d", e.Event, e.Database, e.Key, e.Client)
	}
}
func (h *heard) KeysReplaced(first, last uint16)      { h.add("replaced %d-%d", first, last) }
func (h *heard) Receivers(_ bool, channel []byte) int { return len(channel) }

// take returns what was heard since the last time.
func (h *heard) take() []string {
	lines := h.lines
	h.lines = nil
	return lines
}

// listen replaces the machine by an empty one whose listener wants what w says.
func (r *rig) listen(w Wanted) (*heard, *Events) {
	h, events := &heard{}, &Events{}
	events.Tell(h)
	events.Want(w)
	r.m = New(Options{Table: r.table, Events: events})
	r.apply(allGates(r.header(), GateOwned, 1))
	return h, events
}

func (h *heard) want(t *testing.T, what string, want ...string) {
	t.Helper()
	if got := h.take(); !slices.Equal(got, want) {
		t.Errorf("%s: heard %q, want %q", what, got, want)
	}
}

func TestListener(t *testing.T) {
	r := newRig(t)
	h, events := r.listen(WantChanges | WantNew | WantMisses)
	req := request(r.op("SET a 1"), r.op("GET a"), r.op("GET none"))
	req.Client = 7
	r.apply(encode(r.header(), req), req)
	h.want(t, "a request", "new 0 a by 7", "set 0 a by 7", "keymiss 0 none by 0")
	r.apply(encode(r.header(), request(r.op("SET a 2 PX 5"))))
	h.want(t, "another member's request", "set 0 a by 0", "expire 0 a by 0")
	r.view("EXISTS a none", r.now)
	h.want(t, "a view", "keymiss 0 none by 0")
	r.view("GET a", r.now+10)
	h.want(t, "a view that has to be repeated")
	r.now += 10
	r.apply(EncodeTick(r.header(), TickBody{}))
	h.want(t, "a tick", "expired 0 a by 0")
	r.run("FLUSHALL")
	h.want(t, "FLUSHALL", "replaced 0-16383")
	shut := []GateChange{{From: 3, To: 9, Gate: GateNone, Epoch: 2}}
	r.apply(EncodeGates(r.header(), shut))
	h.want(t, "a gate that shuts", "replaced 3-9")
	r.apply(EncodeGates(r.header(), shut))
	h.want(t, "one that was shut")
	events.Replaced()
	h.want(t, "another state", "replaced 0-16383")
	events.Want(0)
	r.run("SET b 1", "GET c", "FLUSHALL")
	events.Replaced()
	h.want(t, "who wants nothing")
}

// A client that does not want to hear of its own changes has to hear of all others, also if they
// happen in the entry of its command.
func TestWhoseEvents(t *testing.T) {
	r := newRig(t)
	h, _ := r.listen(WantChanges)
	do := func(client int64, line string, more ...Victim) *Request {
		req := request(r.op(line))
		req.Client, req.Ops[0].Waits = client, true
		req.Waiting = &Waiting{End: func(Ending, *resp.Writer) {}}
		var e Encoder
		e.Begin(r.header())
		e.AddRequest(req)
		e.AddVictims(more)
		r.apply(e.Finish(), req)
		return req
	}
	do(7, "SET old 1 PX 5")
	do(7, "SET other 1")
	h.take()
	r.now += 10
	do(7, "APPEND old x")
	h.want(t, "a key that was past its time", "expired 0 old by 0", "append 0 old by 7")
	slot := slotmap.KeySlot([]byte("other"))
	rev, _ := r.m.keys.Slot(slot).In(0).Rev([]byte("other"))
	do(7, "SET new 1", Victim{Slot: slot, Key: []byte("other"), Rev: rev})
	h.want(t, "an eviction", "set 0 new by 7", "evicted 0 other by 0")
	do(8, "BLPOP list 0")
	do(7, "RPUSH list 1 2")
	h.want(t, "a client that is served", "rpush 0 list by 7", "lpop 0 list by 8")
}

// What a script publishes is there when its effects are applied, for whoever waits for the answer.
func TestScriptsPublish(t *testing.T) {
	r := newRig(t)
	h, _ := r.listen(0)
	evaluate := func(line string) (*Request, []byte) {
		req := request(r.op("EVAL x 0"))
		req.Ops[0].Args[1] = []byte(line)
		entry, _ := evaluated(r.m, r.header(), []*Request{req})
		h.want(t, "an evaluation")
		return req, entry
	}
	req, entry := evaluate("PUBLISH chan hello; SET a 1; SPUBLISH a all")
	r.apply(entry, req)
	for _, m := range req.Messages() {
		h.add("%t %s %s", m.Sharded, m.Channel, m.Text)
	}
	h.want(t, "the entry", "false chan hello", "true a all")
	r.expect(reply(req), "*3 :4 +OK :1 ")
	req, entry = evaluate("PUBLISH chan hello")
	r.apply(encode(r.header())) // the state has changed meanwhile: the script has to run again
	r.apply(entry, req)
	if !req.Stale() || req.Messages() != nil {
		t.Errorf("it was not passed over, and has published %v", req.Messages())
	}
	r.expect(r.run("EVAL_RO x 0"), "*1 -"+errScriptUnknown+" ")
	op := r.op("EVAL_RO x 0")
	op.Args[1] = []byte("PUBLISH a b")
	r.expect(r.do(op), "*1 -"+errScriptReadOnly+" ")
}

// BenchmarkListener shows what a write costs where nobody wants to know of it.
func BenchmarkListener(b *testing.B) {
	table := testTable(b)
	for name, events := range map[string]*Events{"none": nil, "wants nothing": {}} {
		b.Run(name, func(b *testing.B) {
			m := New(Options{Table: table, Events: events})
			open := []GateChange{{To: slotmap.SlotCount - 1, Gate: GateOwned, Epoch: 1}}
			if err := m.Apply(1, 1, EncodeGates(Header{Now: 1}, open), nil); err != nil {
				b.Fatal(err)
			}
			req := request()
			for range 100 {
				req.Ops = append(req.Ops, opOf(table, argv("SET key:000000000001 value")))
			}
			entry, index := encode(Header{Kind: KindCommands, Now: 1}, req), uint64(1)
			for b.Loop() {
				index++
				if err := m.Apply(index, 1, entry, nil); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// Nobody hears of what a transaction did before it was discarded, also if that was a flush.
func TestDiscardedFlushIsNotTold(t *testing.T) {
	r := newRig(t)
	h, _ := r.listen(WantChanges)
	lines := slices.Concat([]string{"SET {k}a 1", "FLUSHDB", "SET {k}b 1"},
		slices.Repeat([]string{"SET {k}c 1", "FLUSHDB"}, 5000))
	header, req := r.header(), request(r.op("SET before 1"), r.exec(nil, lines...))
	header.Level = slotmap.LevelSecond
	r.apply(encode(header, req), req)
	r.expect(reply(req), "+OK -"+errLooked+" ")
	if got := h.take(); !slices.Equal(got, []string{"set 0 before by 0"}) {
		t.Errorf("heard of %d events, the first of them %q", len(got), got[:min(4, len(got))])
	}
	r.do(r.exec(nil, lines[:5]...))
	h.want(t, "one that runs", "set 0 {k}a by 0", "replaced 0-16383", "set 0 {k}b by 0",
		"set 0 {k}c by 0", "replaced 0-16383")
}
