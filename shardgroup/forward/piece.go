package forward

import (
	"errors"
	"slices"
	"sync"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/long"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
)

// A piece with room for more ops or arguments than these is not used again.
const (
	maxKeptOps  = 256
	maxKeptArgs = 1024
)

// piece is the ops of a job that a proxy has sent at once, as the leader has them.
type piece struct {
	session *session
	number  uint64
	request fsm.Request
	writer  resp.Writer
	tell    func(err error) // p.told
	waiter  *waiter         // nil unless it is a blocking command
	ran     int             // of a piece of reads: how many are answered
	crosses bool            // see outcome

	hasNotes bool
	notes    []byte

	// Memory: the message, the arguments in it, and the head of the outcome.
	message []byte
	args    [][]byte
	head    []byte
}

var pieces sync.Pool

func newPiece() *piece {
	p, _ := pieces.Get().(*piece)
	if p == nil {
		p = &piece{}
		p.tell, p.request.W = p.told, &p.writer
	}
	return p
}

// recycle keeps the memory of a piece that the group has answered.
func (p *piece) recycle() {
	r := &p.request
	if cap(r.Ops) > maxKeptOps || cap(p.args) > maxKeptArgs || p.waiter != nil {
		return
	}
	r.Reset()
	clear(p.args)
	replies := reusable(p.writer.Bytes())
	p.writer = resp.Writer{}
	p.writer.Detach(replies)
	p.session, p.ran, p.crosses, p.hasNotes, p.args = nil, 0, false, false, p.args[:0]
	p.notes, p.message, p.head = reusable(p.notes), reusable(p.message), reusable(p.head)
	pieces.Put(p)
}

// decodePiece reads a piece. The coordinator has its own way to wait.
func (s *session) decodePiece(b *batch, body []byte, forCoordinator bool) (*piece, error) {
	p := newPiece()
	p.session = s
	if len(body) <= tunnel.FrameBytes || s.tunnel == nil {
		p.message = long.Append(p.message, body)
		body = p.message
	}
	d := pieceDecoder{decoder: decoder{rest: body}, piece: p, table: s.proxy.dep.Table,
		front: s.proxy.front, caller: s.findCaller, last: b.last}
	if err := d.decode(); err != nil {
		return nil, err
	}
	b.last = d.last
	r := &p.request
	r.Ticket.Number = p.number
	switch {
	case r.Ops[0].Waits && !forCoordinator:
		p.waiter = s.newWaiter(p)
	case p.hasNotes && r.Evaluates():
		p.allowDismissal()
	}
	return p, nil
}

// allowDismissal lets the proxy keep the scripts of the piece from beginning.
func (p *piece) allowDismissal() {
	s, number := p.session, p.number
	s.mu.Lock()
	defer s.mu.Unlock()
	s.dismissed[number] = false
	p.request.Dismissed = func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.dismissed[number]
	}
}

// admit makes the checks of the frontend that only the leader can make. If it reports false it has
// sent the outcome.
func (p *piece) admit() bool {
	s, r := p.session, &p.request
	if s.group.Busy() {
		p.told(shardgroup.ErrBusy)
		return false
	}
	needsMemory := func(op fsm.Op) bool { return has(&op, command.DenyOOM) }
	if text := s.group.OOM(); text != "" {
		switch first := slices.IndexFunc(r.Ops, needsMemory); {
		case first == 0:
			p.refuse(text, needsMemory)
			return false
		case first > 0: // the ops before it may free memory
			p.keep(first)
		}
	}
	if watches := r.Ops[0].Watch; len(watches) > 0 {
		s.judge(watches)
	}
	return true
}

// keep leaves the piece its first n ops. The proxy sends the others again.
func (p *piece) keep(n int) {
	r := &p.request
	clear(r.Ops[n:])
	r.Ops = r.Ops[:n]
}

// refuse answers the first ops, as many as satisfy is, with an error. None has run.
func (p *piece) refuse(text string, is func(fsm.Op) bool) {
	s, ops, n := p.session, p.request.Ops, 0 // answer may recycle p
	p.writer.Reset()
	for ; n < len(ops) && is(ops[n]); n++ {
		if isTransaction(&ops[n]) {
			p.writer.Error(resp.ExecAbortFor(text))
		} else {
			p.writer.Error(text)
		}
	}
	p.answer(fsm.Receipt{Ran: n})
	s.flushSoon()
}

func builds(op fsm.Op) bool { return has(&op, command.Builds) }

// prepareAndSubmit submits a piece with writes that may make very large values. Other writers of
// their keys do not wait for them, as they would on the cluster port.
func (p *piece) prepareAndSubmit() {
	s := p.session
	if op := p.cutAtLong(s.group.TakesLong); op != nil {
		s.group.Prepare(s.ctx, op, func() {})
	}
	s.log.Submit([]*fsm.Request{&p.request}, []func(err error){p.tell})
}

// cutAtLong ends the piece before a later write that takes long: the ops before it must have run
// when its value is made. It returns the command of the first op, if that takes long.
func (p *piece) cutAtLong(takesLong func(*fsm.Op) bool) (first *fsm.Op) {
	for i := range p.request.Ops {
		switch op := find(&p.request.Ops[i], command.Builds); {
		case op == nil || !takesLong(op):
		case i == 0:
			first = op
		default:
			p.keep(i)
			return first
		}
	}
	return first
}

// told takes what the group has made of a piece.
func (p *piece) told(err error) {
	s, all := p.session, func(fsm.Op) bool { return true }
	switch {
	case err == nil:
		p.request.PublishOrder().Own.End() // the proxy sends the messages
		p.crosses = p.request.Obstacle() == fsm.Crosses
		p.answer(p.request.Receipt())
		s.flushSoon()
	case errors.Is(err, shardgroup.ErrBusy):
		p.refuse(s.proxy.dep.Frontend().BusyText(), all)
	case errors.Is(err, shardgroup.ErrNoSpace):
		p.refuse(resp.ErrDiskFull, func(op fsm.Op) bool { return op.IsWrite() })
	case errors.Is(err, shardgroup.ErrTooLarge):
		p.refuse(resp.ErrTooLarge, all)
	case errors.Is(err, shardgroup.ErrNotRun):
		p.lose()
		p.answer(fsm.Receipt{})
		s.flushSoon()
	default: // the outcome is left to the proxy's Resolve
		s.cancel()
	}
}

// lose keeps a piece from being used again: the group may still look at a request that it has given
// up.
func (p *piece) lose() { p.tell = nil }

// answer sends the outcome of a piece, which must not be touched afterwards.
func (p *piece) answer(c fsm.Receipt) {
	s, o := p.session, outcome{Receipt: c, crosses: p.crosses}
	o.Number, o.Reply = p.number, nil
	if c.Ran > 0 {
		if p.hasNotes {
			p.finishNotes(p.request.Ops[:c.Ran])
		}
		o.setReply(&p.writer)
		o.notes = p.notes
	}
	if p.request.Dismissed != nil {
		s.mu.Lock()
		delete(s.dismissed, p.number)
		s.mu.Unlock()
	}
	if p.waiter != nil {
		p.waiter.told(&o)
		return
	}
	p.head = o.appendHead(p.head[:0])
	if s.send(kindOutcome, p.head, o.Reply); p.tell != nil {
		p.recycle()
	}
}

// setReply lets the outcome have what a writer has. A client whose output has overflowed is sent
// none of it.
func (o *outcome) setReply(w *resp.Writer) {
	if o.errors, o.overflowed = w.Errors(), w.Overflowed(); !o.overflowed {
		o.Reply = w.Bytes()
	}
}
