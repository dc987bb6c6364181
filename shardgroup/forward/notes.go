package forward

import (
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
)

// Notes tell the proxy what a piece has done besides its replies. The client's frontend counts it,
// shows it in MONITOR, SLOWLOG and ACL LOG, and sends the scripts' messages. Receipts lack them.
//
// Each note is: its kind, the position of an op, and the fields of that kind.
const (
	noteTime    = 0 // nanoseconds, bytes of the reply, error counted
	noteCall    = 1 // refused, name of the spec, database, arguments, the reply if it is an error
	noteMessage = 2 // sharded, channel, text; the position is that of Message.After, or zero
)

const (
	// maxCallsBytes bounds the notes of the calls that the scripts of one piece make. Further calls
	// are neither counted nor shown.
	maxCallsBytes = 64 << 10
	// maxNotesBytes bounds them with the last call, which is left out if it exceeds this.
	maxNotesBytes = 2 * maxCallsBytes
	// maxCallArgBytes is where an argument of such a call is cut.
	maxCallArgBytes = 1 << 10
)

// position names an op of a piece.
type position struct {
	op     int // among the ops that were sent
	queued int // 0: that op; else its command number queued, counted from 1
}

func appendNote(b []byte, kind uint64, at position) []byte {
	return appendNumbers(b, kind, uint64(at.op), uint64(at.queued))
}

// noteCall is fsm.Op.Calls at the leader.
func (p *piece) noteCall(at position, c *fsm.Called) {
	if len(p.notes) > maxCallsBytes {
		return
	}
	name, reply := "", c.Reply
	if c.Spec != nil {
		name = c.Spec.Name
	}
	if len(reply) > 0 && reply[0] != '-' {
		reply = nil
	}
	b := appendString(appendNumbers(appendNote(p.notes, noteCall, at), bit(c.Refused, 1)), name)
	b = appendNumbers(b, uint64(c.Database), uint64(len(c.Args)))
	for _, a := range c.Args {
		if b = appendString(b, a[:min(len(a), maxCallArgBytes)]); len(b) > maxNotesBytes {
			return
		}
	}
	p.notes = appendString(b, reply[:min(len(reply), maxCallArgBytes)])
}

// finishNotes adds the times of the ops that have run, and their messages.
func (p *piece) finishNotes(ops []fsm.Op) {
	note := func(op *fsm.Op, at position) {
		if n := op.Notes; n != nil {
			p.notes = appendNumbers(appendNote(p.notes, noteTime, at),
				uint64(max(n.Nanos, 0)), uint64(max(n.ReplyBytes, 0)), bit(op.ErrorCounted(), 1))
		}
	}
	places := map[*fsm.Place]position{}
	for i := range ops {
		note(&ops[i], position{i, 0})
		for j := range ops[i].Queue {
			q := &ops[i].Queue[j]
			if note(q, position{i, j + 1}); q.Place != nil && q.Place.Publishes {
				places[q.Place] = position{i, j + 1}
			}
		}
	}
	for _, m := range p.request.Messages() {
		b := appendNumbers(appendNote(p.notes, noteMessage, places[m.After]), bit(m.Sharded, 1))
		p.notes = appendString(appendString(b, m.Channel), m.Text)
	}
}

// takeNotes passes the notes of a piece on to the client's request, whose ops they are. It stops at
// a malformed one.
func takeNotes(notes []byte, table *command.Table, r *fsm.Request, ops []fsm.Op) {
	sent := make([]*fsm.Op, 0, 16)
	for i := range ops {
		if ops[i].Place == nil {
			sent = append(sent, &ops[i])
		}
	}
	for d := (decoder{rest: notes}); len(d.rest) > 0; {
		kind, op := d.upTo(noteMessage), sent[d.upTo(len(sent)-1)]
		if queued := d.upTo(len(op.Queue)); queued > 0 {
			op = &op.Queue[queued-1]
		}
		switch kind {
		case noteTime:
			takeTime(&d, op.Notes)
		case noteCall:
			takeCall(&d, table, op)
		case noteMessage:
			m := fsm.Message{Sharded: d.bool(), Channel: slices.Clone(d.bytes()),
				Text: slices.Clone(d.bytes()), After: op.Place}
			if !d.bad {
				r.AddMessage(m)
			}
		}
	}
}

func takeTime(d *decoder, n *fsm.Notes) {
	nanos, size, counted := d.upTo(math.MaxInt), d.upTo(math.MaxInt), d.bool()
	if n == nil {
		return
	}
	if n.Nanos, n.ReplyBytes = int64(nanos), size; counted {
		n.SetErrorCounted()
	}
}

func takeCall(d *decoder, table *command.Table, op *fsm.Op) {
	c := fsm.Called{Refused: d.bool(), Spec: table.Find(d.bytes()), Database: d.database(),
		Args: d.args(nil), Reply: d.bytes()}
	if d.bad || c.Spec == nil && !c.Refused {
		return
	}
	if c.Refused && op.Notes != nil && op.Notes.Caller != nil {
		// The leader has asked the same user, but only this node knows the client for ACL LOG.
		if s, _ := table.Resolve(c.Args); s != nil && !s.Flags.Has(command.NoScript) {
			op.Notes.Caller.Refuse(s, c.Args)
		}
	}
	if op.Calls != nil {
		op.Calls(c)
	}
}
