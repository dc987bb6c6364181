package fsm

import (
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A request stops at the same op on all members, and what would have waited leaves no trace.
func TestJoinedCommands(t *testing.T) {
	for _, tt := range []struct {
		lines, reply     string
		skipped, waiters int
	}{
		{"BLPOP l 0|RPUSH l b|LLEN l|BLPOP l 0", "*2 $1 l $1 a :1 :1 *2 $1 l $1 b ", 0, 0},
		{"BLPOP none 0|INCR n|GET n", "", 2, 1},
		{"BLPOP l 0|GET n|BLPOP l 0|GET n|INCR n", "*2 $1 l $1 a $-1 ", 3, 0},
		{"BLPOP l 0|XREADGROUP GROUP g c BLOCK 0 STREAMS s >|INCR n", "*2 $1 l $1 a ", 2, 0},
		{"BLPOP l 0|INCR gone|INCR n", "*2 $1 l $1 a ", 2, 0},
		{"BLPOP gone 0|INCR n", "-" + resp.ErrSlotNotServed + " ", 1, 0},
	} {
		r := newWaitRig(t)
		r.run("RPUSH l a", "XGROUP CREATE s g 0 MKSTREAM")
		gone := slotmap.KeySlot([]byte("gone"))
		r.apply(EncodeGates(r.header(), []GateChange{{From: gone, To: gone, Epoch: 100}}))
		req, next := request(), request(r.op("INCR next"))
		req.Refuse, req.Waiting = nil, &Waiting{End: func(Ending, *resp.Writer) {}}
		for line := range strings.SplitSeq(tt.lines, "|") {
			op := r.op(line)
			op.Waits, op.Joined = len(req.Ops) == 0, len(req.Ops) > 0
			req.Ops = append(req.Ops, op)
		}
		r.apply(encode(r.header(), req, next), req, next)
		r.follow()
		if reply(req) != tt.reply || req.Skipped() != tt.skipped || r.m.Waiters() != tt.waiters {
			t.Errorf("%s: %q, %d skipped, %d waiters", tt.lines, reply(req), req.Skipped(), r.m.Waiters())
		}
		r.expect(reply(next)+r.run("EXISTS n", "XINFO CONSUMERS s g"), ":1 :0 *0 ")
	}
}
