package forward

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// idleProxy has no links and no goroutines: a job that is routed again stays in its list.
func idleProxy() *Proxy {
	d := Deps{Table: table, Events: &fsm.Events{}, Timeout: func() time.Duration { return time.Hour }}
	return &Proxy{dep: d, waits: map[*fsm.Waiting]*job{}}
}

// sentJob returns a job whose piece is all of its ops, and what became of it so far.
func sentJob(lines string, client *fsm.Waiting) (j *job, state func() string) {
	p, told := idleProxy(), false
	r := &fsm.Request{Ops: opsOf(lines), W: &resp.Writer{}, Waiting: client}
	j = p.newJob(r, func(error) { told = true }, time.Now())
	j.end, j.writes = len(r.Ops), true
	return j, func() string {
		replies := strings.ReplaceAll(string(r.W.Bytes()), resp.ErrIndeterminate, "UNKNOWN")
		words := strings.Fields(strings.ReplaceAll(replies, resp.ErrNoMaster, "NOTRUN"))
		if told {
			words = append(words, "told")
		}
		if len(p.ready)+len(p.stalled) > 0 {
			words = append(words, fmt.Sprintf("again %s", j.request.Ops[j.next].Args))
		}
		return strings.Join(words, " ")
	}
}

// A write is routed again only as far as the receipts prove that it did not run.
func TestSettleByReceipts(t *testing.T) {
	for _, c := range []struct {
		receipts []*fsm.Receipt
		complete bool
		want     string
	}{
		{nil, true, "again [INCR a]"},
		{nil, false, "-UNKNOWN -UNKNOWN told"},
		{[]*fsm.Receipt{{}}, false, "again [INCR a]"},
		{[]*fsm.Receipt{{Ran: 1, Reply: []byte(":1\r\n")}}, false, ":1 again [INCR b]"},
		{[]*fsm.Receipt{{Ran: 1, NoReply: true}}, true, "-UNKNOWN again [INCR b]"},
		{[]*fsm.Receipt{{Ran: 2, Reply: []byte(":1\r\n:2\r\n")}}, false, ":1 :2 told"},
	} {
		j, state := sentJob("INCR a,PING,INCR b", nil)
		if j.settleBy(c.receipts, c.complete); state() != c.want {
			t.Errorf("%+v, complete %v: %s, want %s", c.receipts, c.complete, state(), c.want)
		}
	}
}

// A wait is renewed, with the time that is left, unless it may have taken an element.
func TestSettleWaitByReceipts(t *testing.T) {
	const pop, read = "BLPOP a 9", "XREAD BLOCK 9000 STREAMS a $"
	ended := func(how fsm.Ending, reply string) *fsm.Receipt {
		return &fsm.Receipt{Kind: fsm.ReceiptEnded, How: how, Reply: []byte(reply)}
	}
	for _, c := range []struct {
		line      string
		end       *fsm.Receipt
		want, got string
	}{
		{pop, ended(fsm.EndNewTerm, ""), "told again [BLPOP a 5.001]", ""},
		{pop, ended(fsm.EndMoved, ""), "told again [BLPOP a 5.001]", ""},
		{pop, ended(fsm.EndServed, "-"+resp.ErrServedLooked+"\r\n"), "told again [BLPOP a 5.001]", ""},
		{pop, ended(fsm.EndServed, "+v\r\n"), "told", "+v\r\n"},
		{pop, nil, "told", "-" + resp.ErrIndeterminate + "\r\n"},
		{read, nil, "told again [XREAD BLOCK 5001 STREAMS a 7-0]", ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			got := ""
			client := &fsm.Waiting{End: func(_ fsm.Ending, w *resp.Writer) { got = string(w.Bytes()) }}
			j, state := sentJob(c.line, client)
			receipts := []*fsm.Receipt{{Kind: fsm.ReceiptWaits, Ran: 1, Millis: 9000,
				Args: opOf(strings.Replace(c.line, "$", "7-0", 1)).Args}}
			if c.end != nil {
				receipts = append(receipts, c.end)
			}
			j.settleBy(receipts, false)
			if time.Sleep(4 * time.Second); got == "" {
				j.renew(time.Now())
			}
			if state() != c.want || got != c.got || !client.Waits() {
				t.Errorf("%s, %+v: %s, reply %q", c.line, c.end, state(), got)
			}
		})
	}
}

func TestPlacesAreFoundInReplies(t *testing.T) {
	ops := opsOf("GET a,PING,PING+LRANGE l 0 1+PING,INCR a+PING,PING")
	replies := []string{"$2\r\n*1\r\n", "*3\r\n", "*1\r\n$1\r\nx\r\n", "*-1\r\n"}
	setPlaces(ops, []byte(strings.Join(replies, "")), 100)
	got := fmt.Sprint(ops[1].Place.At, ops[2].Queue[0].Place.At, ops[2].Queue[2].Place.At,
		ops[3].Queue[1].Place.At, ops[4].Place.At)
	if want := fmt.Sprint(108, 112, 123, fsm.NoPlace, 128); got != want {
		t.Errorf("places %s, want %s", got, want)
	}
}

// Slow reads are never logged, and an op that the leader has to judge begins a piece.
func TestPieces(t *testing.T) {
	node := slotmap.Node{ID: slotmap.NodeID(strings.Repeat("1", 40)), Incarnation: "0123456789abcdef",
		Host: "h", Port: 1, BusPort: 2, Group: slotmap.GroupID(strings.Repeat("2", 40))}
	m := slotmap.NewMap(strings.Repeat("3", 40), node,
		slotmap.Group{ID: node.Group, Members: []slotmap.NodeID{node.ID}})
	m, err := m.Apply(slotmap.AssignSlots(node.Group, []slotmap.Range{{Start: 0, End: 16383}}))
	if err != nil {
		t.Fatal(err)
	}
	for lines, want := range map[string]int{
		"SET a 1,GET a,PING,INCR b,PING":   4,
		"GET a,KEYS *,EVAL_RO x 0,SET a 1": 3,
		"SET a 1,LRANGE l 0 -1":            1,
		"SET a 1,GET a+GET b":              1,
		"SET a 1,EVAL x 0,INCR a+GET b":    3,
		"SET a 1,SUNIONSTORE d a b":        2,
		"SET a 1,BLPOP l 0":                1,
	} {
		j := &job{proxy: &Proxy{}, request: &fsm.Request{Ops: opsOf(lines)}}
		if j.cut(m, node.Group); j.end != want {
			t.Errorf("%s: the first piece has %d ops, want %d", lines, j.end, want)
		}
	}
}

// Writes that might take long share a piece. One that does is the first of its piece.
func TestLongWriteBeginsPiece(t *testing.T) {
	takesLong := func(op *fsm.Op) bool { return string(op.Args[1]) == "long" }
	for lines, want := range map[string]string{
		"SUNIONSTORE d a,SET long 1,SUNIONSTORE d a":          "3 false",
		"SUNIONSTORE long a,SUNIONSTORE d a":                  "2 true",
		"SET a 1,SUNIONSTORE long a,SET a 1":                  "1 false",
		"SUNIONSTORE long a,SET a 1,INCR b+SDIFFSTORE long a": "2 true",
	} {
		p := &piece{request: fsm.Request{Ops: opsOf(lines)}}
		first := p.cutAtLong(takesLong)
		if got := fmt.Sprint(len(p.request.Ops), first != nil); got != want {
			t.Errorf("%s: %s, want %s", lines, got, want)
		}
	}
}
