package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

const testTunnel = 77

// ticketed makes a forwarded request of term 1, in which the rigs apply their entries.
func ticketed(number uint64, ops ...Op) *Request {
	r := request(ops...)
	r.Ticket = Ticket{Tunnel: testTunnel, Number: number, Term: 1}
	if len(ops) == 1 && ops[0].Waits {
		r.Waiting = &Waiting{End: func(Ending, *resp.Writer) {}}
	}
	return r
}

// script makes an op of the toy EVAL, which may use all slots.
func (r *rig) script(text string) Op {
	op := opOf(r.table, [][]byte{[]byte("EVAL"), []byte(text), []byte("0")})
	op.Slot = ManySlots
	return op
}

// forward applies requests as one entry, and returns the receipts that the entry has left.
func (r *waitRig) forward(requests ...*Request) string {
	r.t.Helper()
	entry, batch := evaluated(r.m, r.header(), requests)
	r.apply(entry, batch...)
	return r.lastReceipts()
}

// lastReceipts returns the receipts of the last entry, which the replica must have too.
func (r *waitRig) lastReceipts() string {
	r.t.Helper()
	r.follow()
	got := showReceipts(r.m.Receipts(testTunnel, r.index-1).Receipts...)
	r.expect(showReceipts(r.replica.Receipts(testTunnel, r.index-1).Receipts...), got)
	return got
}

func showReceipts(all ...Receipt) string {
	var lines []string
	for _, c := range all {
		line := fmt.Sprintf("%d: ran %d", c.Number, c.Ran)
		switch c.Kind {
		case ReceiptWaits:
			line = fmt.Sprintf("%d: waits %d ms in %s", c.Number, c.Millis, c.Args)
		case ReceiptEnded:
			line = fmt.Sprintf("%d: ending %d", c.Number, c.How)
		}
		line += " " + strings.ReplaceAll(string(c.Reply), "\r\n", " ")
		if c.NoReply {
			line += "no reply"
		}
		lines = append(lines, strings.TrimSpace(line))
	}
	return strings.Join(lines, "; ")
}

func (r *rig) shut(key string) {
	slot := slotmap.KeySlot([]byte(key))
	r.apply(EncodeGates(r.header(), []GateChange{{From: slot, To: slot, Epoch: 2}}))
}

// A replica knows the whole reply: to reads and scripts too, in the client's protocol, and
// without the frontend's replies.
func TestReplicaMakesTheReply(t *testing.T) {
	r := newWaitRig(t)
	for _, middle := range []Op{r.op("GET n"), r.script("GET n")} {
		r.run("DEL n")
		ops := []Op{r.op("INCR n"), {Slot: NoSlot, Place: &Place{}}, middle, r.exec(nil),
			r.exec(nil, "PING", "GET none"), r.exec(nil, "INCR n", "PING"),
			r.exec([]Watch{{Key: []byte("n")}}, "INCR n", "PING")}
		ops[4].Queue[0].Spec, ops[5].Queue[1].Spec = nil, nil // the rig's PING could run
		req := ticketed(5, ops...)
		req.W.SetProto(3)
		req.W.OK() // an earlier reply, which is no part of the receipt
		want, client := "5: ran 7 :1 $1 1 *0 *2 _ *2 :2 _", "$1 1"
		if req.Evaluates() {
			want, client = "5: ran 7 :1 *1 $1 1 *0 *2 _ *2 :2 _", "*1 $1 1"
		}
		r.expect(r.forward(req), want)
		r.expect(showReceipts(req.Receipt()), want)
		client = "+OK :1 +PONG " + client + " *0 *2 +PONG _ *2 :2 +PONG _ "
		r.expect(reply(req), client)
	}
}

// No op runs after one that was refused, be that a read or a write, beside a script or not.
func TestTicketedRequestStopsAtARefusal(t *testing.T) {
	r := newWaitRig(t)
	r.shut("gone")
	for _, refused := range []string{"GET gone", "SET gone 1", "MSET a 1 gone 1"} {
		for first, answer := range map[*Op]string{
			new(r.op("INCR a")): ":1", new(r.script("INCR a")): "*1 :1",
		} {
			r.run("DEL a b")
			r.expect(r.forward(ticketed(1, *first, r.op(refused), r.op("INCR a")),
				ticketed(2, r.op(refused), r.op("INCR a")), ticketed(3, r.op("INCR b"))),
				"1: ran 1 "+answer+"; 2: ran 0; 3: ran 1 :1")
			r.expect(r.run("GET a"), "$1 1 ")
		}
	}
}

// A write for which its entry has no work left is not answered TRYAGAIN, but left to the proxy.
func TestTicketedRequestStopsAtTheEntrysWork(t *testing.T) {
	table, err := command.NewTable(command.Specs(), []*command.Spec{{
		Name: "toil", Arity: 1, Flags: command.Write, Do: command.Plain(func(c *command.Ctx) {
			c.TooLong(maxEntryLooked + 1)
			c.W.OK()
		})}})
	if err != nil {
		t.Fatal(err)
	}
	r := &waitRig{rig: newRigWith(t, table), replica: New(Options{Table: table})}
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	r.expect(r.forward(ticketed(1, r.op("TOIL"), r.op("INCR n"))), "1: ran 1 +OK")
	r.expect(r.forward(ticketed(2, r.op("INCR n"))), "2: ran 1 :1")
}

// A request runs only in the term of its ticket. Scripts that were evaluated on top of its writes
// are evaluated again.
func TestTicketOfAnotherTerm(t *testing.T) {
	r := newWaitRig(t)
	plain, script := ticketed(1, r.op("INCR n"), r.op("GET n")), ticketed(2, r.script("INCR n"))
	plain.Ticket.Term, script.Ticket.Term = 2, 2
	later := ticketed(3, r.script("INCR n"))
	r.expect(r.forward(plain, script, later, ticketed(4, r.op("INCR n"))), "4: ran 1 :1")
	for _, req := range []*Request{plain, script, later} {
		if !req.Stale() || req.W.Len() > 0 {
			t.Errorf("request %d has answered %q", req.Ticket.Number, reply(req))
		}
	}
	later.Requeue()
	r.expect(r.forward(later), "3: ran 1 *1 :2")
}

// The proposer keeps the receipt of a request that it has abandoned.
func TestReceiptOfAnAbandonedRequest(t *testing.T) {
	r := newWaitRig(t)
	entry, batch := evaluated(r.m, r.header(), []*Request{
		ticketed(1, r.script("INCR n")), ticketed(2, r.op("INCR n"), r.op("GET n"))})
	for _, req := range batch {
		req.Abandon()
		req.Ops, req.W = nil, nil
	}
	r.apply(entry, batch...)
	r.expect(r.lastReceipts(), "1: ran 1 *1 :1; 2: ran 2 :2 $1 2")
}

// A write that panics has its error in the receipt. Effects that panic have no reply there, since
// the logged one is wrong.
func TestReceiptsOfPanics(t *testing.T) {
	r, _ := faultyRig(t)
	req := ticketed(1, r.op("PANIC a"), r.op("INCR a"))
	r.apply(encode(r.header(), req))
	script := ticketed(2, r.script("INCR a"))
	script.effects = recorded(r.index, []Op{r.op("PANIC a")})
	script.effects.ran, script.effects.replies = 1, &resp.Writer{}
	script.effects.replies.OK()
	r.apply(encode(r.header(), script))
	r.expect(showReceipts(r.m.Receipts(testTunnel, 0).Receipts...),
		"1: ran 2 -"+resp.ErrPanicked+" :1; 2: ran 1 no reply")
}

// A long reply reaches the client, but neither the ring, nor the log, nor a replica's memory.
func TestLongRepliesAreLeftOut(t *testing.T) {
	r := newWaitRig(t)
	const framing = len(":1\r\n$1048560\r\n\r\n")
	r.run(fmt.Sprintf("SETRANGE fits %d x", MaxReceiptReplyBytes-framing-1),
		fmt.Sprintf("SETRANGE long %d x", 8*MaxReceiptReplyBytes))
	r.forward(ticketed(1, r.op("INCR n"), r.op("GET fits")))
	if c := r.replica.Receipts(testTunnel, 0).Receipts[0]; len(c.Reply) != MaxReceiptReplyBytes {
		t.Errorf("the longest reply has %d bytes", len(c.Reply))
	}
	r.run("APPEND fits x")
	r.expect(r.forward(ticketed(2, r.op("INCR n"), r.op("GET fits"))), "2: ran 2 no reply")
	for _, get := range []Op{r.op("GET long"), r.script("GET long")} {
		req := ticketed(3, r.op("INCR n"), get, r.op("INCR n"))
		entry, batch := evaluated(r.m, r.header(), []*Request{req})
		r.apply(entry, batch...)
		var err error
		taken := allocatedBy(func() { err = r.replica.Apply(r.index, 1, entry, nil) })
		if c := req.Receipt(); err != nil || len(c.Reply) < 8*MaxReceiptReplyBytes ||
			len(entry)+taken > MaxReceiptReplyBytes {
			t.Errorf("%v; reply: %d bytes, entry: %d, replica: %d", err, len(c.Reply), len(entry), taken)
		}
		r.expect(r.lastReceipts(), "3: ran 3 no reply")
	}
}

// Each wait leaves two receipts. The second is known even to a member that has the waiter from a
// snapshot.
func TestReceiptsOfWaits(t *testing.T) {
	r := newWaitRig(t)
	r.run("XADD s 7-7 f v")
	waits := func(number uint64, line string) *Request { return ticketed(number, r.op(line)) }
	other, three := waits(9, "BLPOP kept 0"), waits(2, "BZPOPMIN z 0")
	other.Ticket.Tunnel++
	three.W.SetProto(3)
	first := waits(1, "BLPOP list 0")
	r.expect(r.forward(first, three, waits(3, "XREAD BLOCK 500 STREAMS s $"),
		waits(4, "BLPOP gone 0"), waits(5, "BLPOP kept 0"), other),
		"1: waits 0 ms in [BLPOP list 0]; 2: waits 0 ms in [BZPOPMIN z 0]; "+
			"3: waits 500 ms in [XREAD BLOCK 500 STREAMS s 7-7]; 4: waits 0 ms in [BLPOP gone 0]; "+
			"5: waits 0 ms in [BLPOP kept 0]")
	r.expect(showReceipts(first.Receipt()), "1: waits 0 ms in [BLPOP list 0]")
	r.replica = restored(t, r.replica)
	if r.replica.Receipts(testTunnel, r.index-1).Complete ||
		!r.replica.Receipts(testTunnel, r.index).Complete {
		t.Error("the ring is not complete from the snapshot on")
	}

	r.expect(r.forward(request(r.script("RPUSH list job"))), "1: ending 0 *2 $4 list $3 job")
	r.expect(r.forward(ticketed(6, r.op("ZADD z 2 m"))), "6: ran 1 :1; 2: ending 0 *3 $1 z $1 m ,2")
	r.now += 501
	r.expect(r.forward(), fmt.Sprint("3: ending ", EndTimeout))
	r.shut("gone")
	r.expect(r.lastReceipts(), fmt.Sprint("4: ending ", EndMoved))
	r.expect(r.forward(request(WithdrawTunnel(testTunnel))), fmt.Sprint("5: ending ", EndNewTerm))
	if r.m.Waiters() != 1 || len(r.m.TakeWaits(r.now)) != 0 {
		t.Error("the wait of the other tunnel has ended, or is renewed by the group")
	}
}

// TestTwinsMakeTheSameReceipts applies a random log of forwarded requests to the proposer, to a
// replica, and to one that is saved and loaded again and again.
func TestTwinsMakeTheSameReceipts(t *testing.T) {
	table, templates := testTable(t), twinCommands()
	rapid.Check(t, func(t *rapid.T) {
		leader := New(Options{Table: table})
		replicas := []*Machine{New(nosy(table)), New(Options{Table: table})}
		now := int64(1_000_000)
		for index := uint64(1); index < 30; index++ {
			now += rapid.Int64Range(0, 20).Draw(t, "ms")
			h := Header{Kind: KindCommands, Level: slotmap.NewestLevel, Now: now,
				Seed: rapid.Uint64().Draw(t, "seed"), Proposer: 1, Seq: index}
			entry, batch := allGates(h, GateOwned, 1), []*Request(nil)
			if index > 1 {
				entry, batch = drawForwarded(t, leader, templates, h)
			}
			if err := leader.Apply(index, 1, entry, batch); err != nil {
				t.Fatal(err)
			}
			want := leader.Receipts(testTunnel, index-1)
			checkLiveReceipts(t, batch, want.Receipts)
			for i, m := range replicas {
				if err := m.Apply(index, 1, entry, nil); err != nil {
					t.Fatal(err)
				}
				if got := m.Receipts(testTunnel, index-1); !reflect.DeepEqual(got, want) {
					t.Fatalf("entry %d, replica %d:\ngot  %s\nwant %s", index, i,
						showReceipts(got.Receipts...), showReceipts(want.Receipts...))
				}
			}
			if rapid.IntRange(0, 11).Draw(t, "save") == 0 {
				replicas[1] = restored(t, replicas[1])
			}
		}
		identical(t, leader, replicas[0])
		identical(t, leader, replicas[1])
	})
}

// drawForwarded draws an entry. If it has commands, most of its requests have tickets.
func drawForwarded(t *rapid.T, m *Machine, templates []string, h Header) ([]byte, []*Request) {
	entry, ops := drawEntry(t, m.table, templates, h)
	if ops == nil {
		return entry, nil
	}
	var requests []*Request
	for part := range slices.Chunk(ops, rapid.IntRange(1, 5).Draw(t, "ops a request")) {
		part = slices.Clone(standsAlone(part))
		for i := range part {
			if op := &part[i]; op.isExec() {
				at := rapid.IntRange(0, len(op.Queue)).Draw(t, "place")
				op.Queue = slices.Insert(op.Queue, at, Op{Slot: NoSlot, Place: &Place{}})
			}
		}
		r := ticketed(h.Seq*100+uint64(len(requests)), part...)
		switch rapid.IntRange(0, 9).Draw(t, "ticket") {
		case 7:
			r.W.SetProto(3)
		case 8:
			r.Ticket = Ticket{}
		case 9:
			r.Ticket.Term++
		}
		requests = append(requests, r)
	}
	return evaluated(m, h, requests)
}

// checkLiveReceipts compares what the requests say of themselves with the receipts in the ring.
func checkLiveReceipts(t *rapid.T, batch []*Request, kept []Receipt) {
	var live []Receipt
	for _, r := range batch {
		if r.Ticket.Tunnel != 0 && !r.Stale() {
			live = append(live, r.Receipt())
		}
	}
	ended := func(c Receipt) bool { return c.Kind == ReceiptEnded }
	kept = slices.DeleteFunc(slices.Clone(kept), ended)
	if got, want := showReceipts(live...), showReceipts(kept...); got != want {
		t.Fatalf("the requests say %s\nthe ring says    %s", got, want)
	}
}

// The ring grows with use and up to its bound. It says that it is complete only where it is.
func TestRingIsBounded(t *testing.T) {
	m := New(Options{})
	if m.receipts.bytes != 0 || !m.Receipts(testTunnel, 0).Complete {
		t.Fatal("a new ring is not empty and complete")
	}
	const entries, each = 400, 3
	long := make([]byte, MaxReceiptReplyBytes)
	for index := uint64(1); index <= entries; index++ {
		for range each {
			m.receipts.add(testTunnel+1, &Receipt{Index: index, Reply: long[:index*index]})
			m.receipts.add(testTunnel, &Receipt{Index: index, Reply: long[:index]})
		}
		m.receipts.add(testTunnel+1, &Receipt{Index: index, Reply: long[:len(long)>>(index%9)]})
		if got := m.receipts.bytes; got > MaxRingBytes || index == 1 && got > len(long) {
			t.Fatalf("entry %d: %d bytes", index, got)
		}
	}
	complete := 0
	for after := range uint64(entries + 1) {
		found := m.Receipts(testTunnel, after)
		if !found.Complete {
			continue
		}
		if complete++; len(found.Receipts) != int(entries-after)*each {
			t.Fatalf("after %d: complete with %d receipts", after, len(found.Receipts))
		}
	}
	if complete < entries/5 || complete > entries/2 {
		t.Errorf("it is complete for %d entries", complete)
	}
}

// A receipt costs no allocation, and the keys of ticketed requests are prefetched like others.
func TestTicketsAllocateNothing(t *testing.T) {
	r := newRig(t)
	var batch []*Request
	for i := range uint64(100) {
		batch = append(batch, ticketed(i, r.op("DEL a"), r.op("GET b")))
	}
	entry := encode(r.header(), batch...)
	for who, batch := range map[string][]*Request{"leader": batch, "replica": nil} {
		got := testing.AllocsPerRun(20, func() {
			r.index++
			for _, req := range batch {
				req.W.Reset()
				req.Requeue()
			}
			if err := r.m.Apply(r.index, 1, entry, batch); err != nil {
				t.Fatal(err)
			}
		})
		if got > 3 {
			t.Errorf("%s: %.0f allocations for 100 requests", who, got)
		}
	}
	it := items{decoder: decoder{rest: entry[headerBytes:]}}
	r.expect(fmt.Sprintf("%s", it.peekKeys(make([][]byte, 0, 3))), "[a b a]")
}

// A receipt that decodes is the same after encoding.
func FuzzReceipt(f *testing.F) {
	for _, c := range []Receipt{
		{Number: 1, Index: 300, Ran: 2, Reply: []byte("*2\r\n:1\r\n")},
		{Ran: 1, NoReply: true},
		{Kind: ReceiptWaits, Ran: 1, Args: argv("BLPOP k 1"), Millis: 1000},
		{Kind: ReceiptEnded, How: EndMoved},
	} {
		f.Add(c.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, _, err := DecodeReceipt(b)
		if err != nil {
			return
		}
		if cap(c.Args) > 2*len(b) {
			t.Fatal("memory follows a claim")
		}
		encoded := c.AppendTo(nil)
		again, rest, err := DecodeReceipt(encoded)
		if err != nil || len(rest) > 0 || !reflect.DeepEqual(again, c) || len(encoded) > c.sizeBound() {
			t.Fatalf("%v\ngot  %+v\nwant %+v", err, again, c)
		}
	})
}

// FuzzTickets applies any body of an entry, with a few harmless commands. It is refused as corrupt,
// or leaves receipts and waiters that can be read.
func FuzzTickets(f *testing.F) {
	harmless := slices.DeleteFunc(command.Specs(), func(s *command.Spec) bool {
		return !slices.Contains([]string{"incr", "get", "blpop", "rpush", "ping"}, s.Name)
	})
	table, err := command.NewTable(harmless)
	if err != nil {
		f.Fatal(err)
	}
	r := newRig(f)
	for _, requests := range [][]*Request{
		{ticketed(1, r.op("INCR a"), Op{Place: &Place{}}, r.op("GET a"), r.exec(nil, "PING", "INCR a"))},
		{ticketed(2, r.script("INCR a"), r.exec(nil, "PING", "GET a"))},
		{ticketed(3, r.op("BLPOP k 1")), ticketed(4, r.op("BLPOP k 0")), request(r.op("RPUSH k x"))},
		{ticketed(5, r.op("BLPOP k 1")), request(WithdrawTunnel(testTunnel))},
	} {
		entry, _ := evaluated(r.m, r.header(), requests)
		f.Add(entry[headerBytes:])
	}
	r = newRigWith(f, table)
	f.Fuzz(func(t *testing.T, body []byte) {
		defer r.m.forgetEntry()
		h := Header{Kind: KindCommands, Level: slotmap.NewestLevel, Now: r.now}
		err := r.m.Apply(2, 1, seal(append(appendHeader(nil, h), body...)), nil)
		switch {
		case errors.Is(err, ErrCorrupt) || errors.Is(err, ErrUnknownCommand):
		case err != nil || !r.m.Receipts(testTunnel, 0).Complete:
			t.Fatalf("%v, or a receipt cannot be read", err)
		default:
			waiters := r.m.waiters.freeze()
			checkWaitersField(t, waiters.encode(), table)
		}
		if f, err := decodeWaiters(body, nil); err == nil {
			checkWaitersField(t, f.encode(), nil)
		}
	})
}

// forgetEntry takes a machine back to the state of a new rig, which is too slow to make for each
// input.
func (m *Machine) forgetEntry() {
	for _, db := range m.keys.DBs() {
		var keys [][]byte
		db.Scan(0, db.Len(), func(key []byte, _ keyspace.Value, _ int64) { keys = append(keys, key) })
		for _, key := range keys {
			m.keys.Slot(slotmap.KeySlot(key)).In(db.Number()).Delete(key)
		}
	}
	m.waiters, m.receipts = waiters{}, ring{}
	m.waiters.init()
	m.status.applied.Store(1)
}

// checkWaitersField expects that a snapshot's field of waiters is decoded without a loss.
func checkWaitersField(t *testing.T, field []byte, table *command.Table) {
	if field == nil {
		return
	}
	if f, err := decodeWaiters(field, table); err != nil || !bytes.Equal(f.encode(), field) {
		t.Fatalf("the waiters changed: %v", err)
	}
}
