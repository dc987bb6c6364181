package forward

import (
	"bytes"
	"context"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

var table = func() *command.Table {
	engine := lua.NewEngine(func() []slotmap.Library { return nil }, func(int, string) {})
	exec := &command.Spec{Name: "exec", Arity: 1, Flags: command.Exec, Group: "transactions",
		Since: "1.2.0", Summary: "Runs a transaction", Complexity: "O(1)"}
	t, err := command.NewTable(command.Specs(), lua.Specs(engine), []*command.Spec{exec})
	if err != nil {
		panic(err)
	}
	return t
}()

// opOf makes the op of a command as the frontend does. PING stands for a command of the frontend.
func opOf(line string) fsm.Op {
	if line == "PING" {
		return fsm.Op{Slot: fsm.NoSlot, Place: &fsm.Place{}}
	}
	op := fsm.Op{Args: bytes.Fields([]byte(line)), Slot: fsm.NoSlot}
	op.Spec, _ = table.Resolve(op.Args)
	op.Waits = op.Spec.MayWait(op.Args)
	switch keys, _ := op.Spec.KeyPositions(op.Args); {
	case len(keys) > 1 || isScript(&op):
		op.Slot = fsm.ManySlots
	case len(keys) == 1:
		op.Slot = int32(slotmap.KeySlot(op.Args[keys[0]]))
	}
	return op
}

// opsOf makes ops of commands between commas. Those of a transaction stand between plus signs.
func opsOf(lines string) (ops []fsm.Op) {
	for line := range strings.SplitSeq(lines, ",") {
		if !strings.Contains(line, "+") {
			ops = append(ops, opOf(line))
			continue
		}
		ops = append(ops, fsm.Op{Spec: table.Lookup([]byte("exec")), Slot: fsm.ManySlots,
			Queue: opsOf(strings.ReplaceAll(strings.Trim(line, "+"), "+", ","))})
	}
	return ops
}

type user struct {
	command.Caller
	name, rules string
}

func (u user) Name() string  { return u.name }
func (u user) Rules() string { return u.rules }

func findUser(name, rules []byte) command.Caller {
	return user{name: string(name), rules: string(rules)}
}

func decodePiece(message []byte) (*piece, error) {
	p := newPiece()
	d := pieceDecoder{decoder: decoder{rest: message}, piece: p, table: table,
		caller: findUser}
	return p, d.decode()
}

func richRequest() *fsm.Request {
	r := &fsm.Request{Client: 1 << 62, W: &resp.Writer{},
		Ops: opsOf("SET a 1,OBJECT ENCODING a,EVAL x 0,INCR a+PING+GET b")}
	r.W.SetProto(3)
	r.W.SetLimit(1000)
	r.Ops[0].Database, r.Ops[0].Notes = 3, &fsm.Notes{Timed: true}
	r.Ops[1].NoTouch = true
	r.Ops[2].Spec = table.Lookup([]byte("eval_ro"))
	r.Ops[2].Notes = &fsm.Notes{Caller: user{name: "u", rules: "+get ~a"}}
	r.Ops[3].Watch = []fsm.Watch{{Key: []byte("w"), Database: 2, Exists: true, Rev: 9, ID: 4}}
	r.Ops[3].WatchGates, r.Ops[3].Queue[1].Place.Publishes = true, true
	return r
}

func TestPieceArrivesAsSent(t *testing.T) {
	r := richRequest()
	p, err := decodePiece(appendPiece(nil, 7, r, slices.Insert(slices.Clone(r.Ops), 1, opOf("PING"))))
	if err != nil {
		t.Fatal(err)
	}
	got := &p.request
	if p.number != 7 || got.Client != r.Client || got.W.Proto() != 3 || got.W.Limit() != 1000 {
		t.Errorf("number %d, client %d, writer %+v", p.number, got.Client, got.W)
	}
	got.Ops[2].Calls = nil
	for i := range r.Ops {
		r.Ops[i].Forwarded = true
	}
	r.Ops[3].Queue[0].Forwarded, r.Ops[3].Queue[2].Forwarded = true, true
	if !reflect.DeepEqual(got.Ops, r.Ops) {
		t.Errorf("got  %+v\nwant %+v", got.Ops, r.Ops)
	}
}

func TestNotesReachTheirOps(t *testing.T) {
	r := &fsm.Request{W: &resp.Writer{}, Ops: opsOf("GET a,PING,PING+EVAL x 0")}
	script := &r.Ops[2].Queue[1]
	r.Ops[2].Queue[0].Place.Publishes, script.Notes = true, &fsm.Notes{Timed: true}
	var called []fsm.Called
	script.Calls = func(c fsm.Called) { called = append(called, c) }
	p, err := decodePiece(appendPiece(nil, 1, r, r.Ops))
	if err != nil {
		t.Fatal(err)
	}
	there, get := p.request.Ops[1].Queue, opOf("GET k")
	call := fsm.Called{Spec: get.Spec, Args: get.Args, Database: 5, Reply: []byte("-ERR x\r\n")}
	for range maxCallsBytes {
		there[1].Calls(call)
	}
	there[1].Notes.Nanos = 42
	there[1].Notes.SetErrorCounted()
	p.request.AddMessage(fsm.Message{Channel: []byte("c"), Text: []byte("t"), After: there[0].Place})
	p.finishNotes(p.request.Ops)
	if len(p.notes) > maxCallsBytes+100 {
		t.Errorf("the notes take %d bytes", len(p.notes))
	}

	takeNotes(p.notes, table, r, r.Ops)
	if len(called) < 1000 || !reflect.DeepEqual(called[0], call) {
		t.Errorf("%d calls, the first %+v", len(called), called[:min(len(called), 1)])
	}
	if script.Notes.Nanos != 42 || !script.ErrorCounted() {
		t.Errorf("notes %+v", script.Notes)
	}
	if m := r.Messages(); len(m) != 1 || m[0].After != r.Ops[2].Queue[0].Place ||
		string(m[0].Channel)+string(m[0].Text) != "ct" {
		t.Errorf("messages %+v", m)
	}
}

// FuzzMessages checks that no message makes a decoder panic, and that a piece or an outcome that is
// accepted stays the same when it is sent again.
func FuzzMessages(f *testing.F) {
	r := richRequest()
	f.Add(appendPiece(nil, 1, r, r.Ops))
	f.Add(appendPiece(nil, 1, r, opsOf("BLPOP a 0")))
	waits := fsm.Receipt{Number: 3, Kind: fsm.ReceiptWaits, Ran: 1, Args: opOf("BLPOP a 0").Args}
	f.Add((&outcome{Receipt: waits, errors: 2, notes: []byte{noteMessage, 3, 2, 0, 1, 'c', 0}}).
		appendHead(nil))
	f.Add(appendResolution(nil, fsm.Resolution{Receipts: []fsm.Receipt{waits}}))
	f.Fuzz(func(t *testing.T, message []byte) {
		if p, err := decodePiece(message); err == nil {
			once := appendPiece(nil, p.number, &p.request, p.request.Ops)
			q, err := decodePiece(once)
			if err != nil || !bytes.Equal(once, appendPiece(nil, q.number, &q.request, q.request.Ops)) {
				t.Errorf("the piece has changed: %v", err)
			}
		}
		var o, again outcome
		if o.decode(message) == nil {
			once := append(o.appendHead(nil), o.Reply...)
			if again.decode(once) != nil || !bytes.Equal(once, append(again.appendHead(nil), o.Reply...)) {
				t.Error("the outcome has changed")
			}
		}
		_, _ = decodeResolution(message)
		r := richRequest()
		r.Ops[2].Notes.Caller = nil
		takeNotes(message, table, r, r.Ops)
		setPlaces(r.Ops, message, 0)
	})
}

// FuzzEnds gives a message to both ends of a link. One that the proxy refuses leaves its job in the
// link, to be resolved, and one that the leader refuses adds no piece to the batch.
func FuzzEnds(f *testing.F) {
	r := richRequest()
	f.Add(kindPiece, appendPiece(nil, 1, r, r.Ops))
	f.Add(kindPiece, appendPiece(nil, 1, r, opsOf("BLPOP a 0")))
	f.Add(kindCall, appendString(appendNumbers(nil, 1), callWatch))
	f.Add(kindHello, appendNumbers(appendString(nil, "g"), 1, 2, 3, 4))
	f.Add(kindAnswer, appendNumbers(nil, 1, answerOK))
	ran := outcome{Receipt: fsm.Receipt{Number: 1, Ran: 2}}
	f.Add(kindOutcome, append(ran.appendHead(nil), ":1\r\n*1\r\n:2\r\n"...))
	for _, kind := range []byte{kindWithdraw, kindDismiss, kindUnwatch, kindCancel, kindTold} {
		f.Add(kind, appendNumbers(nil, 1))
	}
	f.Fuzz(func(t *testing.T, kind byte, body []byte) {
		j, state := sentJob("INCR a,PING,PING+INCR a", nil)
		p := j.proxy
		p.links, p.linked, j.number = map[slotmap.GroupID]*link{}, make(chan struct{}), 1
		l := &link{proxy: p, group: "g", sent: map[uint64]*job{1: j},
			calls: map[uint64]chan<- answer{1: make(chan answer, 1)}}
		if err := l.receive(kind, body, nil); err != nil && (l.sent[1] != j || state() != "") {
			t.Errorf("%v, and yet the job has gone on: %s", err, state())
		}

		s := &session{proxy: p, ctx: t.Context(), findCaller: findUser, waiters: map[uint64]*waiter{},
			dismissed: map[uint64]bool{}, calls: map[uint64]context.CancelFunc{}}
		var b batch
		err := s.take(&b, kind, body)
		taken := len(b.items) > 0 && b.items[0].piece != nil
		if taken != (kind == kindPiece && err == nil) {
			t.Errorf("%v, and a piece was taken: %t", err, taken)
		}
	})
}
