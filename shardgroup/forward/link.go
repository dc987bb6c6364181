package forward

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// maxUnansweredBytes bounds the pieces in a link, but for the last one. Blocking commands count
	// until they wait.
	maxUnansweredBytes = 8 << 20
	// pieceBytes is about what a piece takes at the leader besides its message.
	pieceBytes = 512

	// tickInterval is how often a leader sends kindTold, and a proxy looks after a link.
	tickInterval = 100 * time.Millisecond
	// silenceTicks is after how many intervals without kindTold a proxy looks for a later leader.
	silenceTicks = 3
	// laterLeaderLimit is how long it looks, before it sweeps the link's jobs again.
	laterLeaderLimit = 2 * pollLimit
)

// Why links end.
var (
	errBye         = errors.New("the leader has ended the link")
	errLaterLeader = errors.New("the group has a later leader")
	errOtherGroup  = errors.New("the node leads another group")
)

// link is the proxy's end of the way to a leader.
type link struct {
	proxy   *Proxy
	group   slotmap.GroupID
	tunnel  *tunnel.Tunnel // nil if this node leads
	session *session       // nil if another does

	ctx context.Context // ends when the link is to end
	end context.CancelCauseFunc

	// Guarded by Proxy.mu. The leader's hello sets the first two.
	leader     leader
	id         uint64    // of its tickets
	told       uint64    // see kindTold
	heard      time.Time // when that came
	retired    bool
	lastNumber uint64 // of a piece or a call
	sent       map[uint64]*job
	unanswered int    // bytes of those
	held       []*job // they wait for room
	calls      map[uint64]chan<- answer
	silent     chan struct{} // closed when the leader goes silent; nil until it is heard again
}

// linkTo returns the link to a group's leader. If there is none it has one made, and returns nil.
// Proxy.mu is held.
func (p *Proxy) linkTo(group slotmap.GroupID) *link {
	l, known := p.links[group]
	if !known && !p.closed {
		p.links[group] = nil
		p.wg.Go(func() { p.runLink(group) })
	}
	return l
}

// setLink notes that an attempt to make a link has ended, or with nil that a link has. Proxy.mu is
// held.
func (p *Proxy) setLink(group slotmap.GroupID, l *link) {
	if p.links[group] = l; l == nil {
		delete(p.links, group)
	} else {
		p.retryStalled()
		p.signal()
	}
	close(p.linked)
	p.linked = make(chan struct{})
}

// runLink is the life of a link, from the search for a leader to the last outcome.
func (p *Proxy) runLink(group slotmap.GroupID) {
	l := &link{proxy: p, group: group, sent: map[uint64]*job{}, calls: map[uint64]chan<- answer{}}
	l.ctx, l.end = context.WithCancelCause(p.ctx)
	err := l.connect()
	if l.end(err); l.id == 0 {
		p.dep.Logger.Debug("no tunnel to a master", "group", group, "error", err)
		sleep(p.ctx, maxRetryPause)
	} else {
		p.dep.Logger.Debug("a tunnel has ended", "group", group, "error", context.Cause(l.ctx))
	}
	l.resolve(l.retire())
}

// connect finds the leader and carries messages, and returns why that has ended.
func (l *link) connect() error {
	p := l.proxy
	node, err := p.findLeader(l.ctx, l.group, leader{})
	switch {
	case err != nil:
		return err
	case node.ID == p.dep.Self():
		if l.session, err = p.openSession(l.ctx, nil, l); err != nil {
			return err
		}
		p.wg.Go(l.watch)
		l.session.live()
		return errBye
	}
	ctx, cancel := context.WithTimeout(l.ctx, p.dep.NodeTimeout())
	defer cancel()
	if l.tunnel, err = p.endpoint.Dial(ctx, node.ServerID()); err != nil {
		return err
	}
	defer context.AfterFunc(l.ctx, l.tunnel.Close)()
	p.wg.Go(l.watch)
	return l.tunnel.Run(tunnel.Handler{Message: func(kind byte, body []byte) error {
		return l.receive(kind, body, nil)
	}})
}

// send puts a message into the link. b gathers what is for this node's own session. A link that
// cannot take the message ends. Proxy.mu is held.
func (l *link) send(b *batch, kind byte, body []byte) {
	var err error
	switch {
	case l.session != nil:
		err = l.session.take(b, kind, body)
	case kind == kindPiece || kind == kindCross || kind == kindCall:
		err = l.tunnel.Send(kind, body)
	default: // it refers to an earlier message
		err = l.tunnel.SendInOrder(kind, body)
	}
	if err != nil {
		l.end(err)
	}
}

// sendPiece sends a job's piece, and reports whether it fits into a message. Proxy.mu is held.
func (s *pass) sendPiece(l *link, j *job) (fits bool) {
	l.lastNumber++
	s.buf = appendPiece(s.buf[:0], l.lastNumber, j.request, j.request.Ops[j.next:j.end])
	if len(s.buf) > tunnel.MaxRequestBytes {
		return false
	}
	j.link, j.number, j.bytes = l, l.lastNumber, len(s.buf)+pieceBytes
	l.sent[j.number] = j
	l.unanswered += j.bytes
	s.forwarded.Add(1)
	if j.crosses {
		s.send(l, kindCross)
	} else {
		s.send(l, kindPiece)
	}
	return true
}

// release stops counting a job's piece, and lets held jobs go on when half of the room is free.
// Proxy.mu is held.
func (l *link) release(j *job) {
	l.unanswered, j.bytes = l.unanswered-j.bytes, 0
	if p := l.proxy; len(l.held) > 0 && l.unanswered <= maxUnansweredBytes/2 && !p.closed {
		p.ready, l.held = append(p.ready, l.held...), nil
		p.signal()
	}
}

// remove takes a job out of the link; the caller owns it then. Proxy.mu is held.
func (l *link) remove(j *job) {
	delete(l.sent, j.number)
	l.release(j)
	j.link = nil
}

// receive takes a message of the leader. This node's own session passes the end of it as tail.
func (l *link) receive(kind byte, body, tail []byte) error {
	d := decoder{rest: body}
	switch kind {
	case kindOutcome:
		var o outcome
		if err := o.decode(body); err != nil {
			return err
		}
		if tail != nil {
			o.Reply = tail
		}
		return l.takeOutcome(&o)
	case kindAnswer:
		return l.takeAnswer(&d, tail)
	case kindTold:
		l.takeTold(d.number())
		return d.end()
	case kindHello:
		return l.takeHello(&d)
	case kindBye:
		return errBye
	}
	return fmt.Errorf("%w: kind %d", errMalformed, kind)
}

func (l *link) takeHello(d *decoder) error {
	group, from := slotmap.GroupID(d.bytes()), leader{d.number(), d.number()}
	id, told := d.number(), d.number()
	p := l.proxy
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case d.end() != nil || id == 0 || l.id != 0:
		return errMalformed
	case group != l.group:
		return errOtherGroup
	}
	l.leader, l.id, l.told = from, id, told
	l.hear()
	p.setLink(group, l)
	return nil
}

func (l *link) takeTold(index uint64) {
	l.proxy.mu.Lock()
	defer l.proxy.mu.Unlock()
	if !l.retired { // from then on outcomes are dropped
		l.told = max(l.told, index)
		l.hear()
	}
}

// hear notes that the leader lives. Proxy.mu is held.
func (l *link) hear() {
	if l.heard = time.Now(); l.silent == nil {
		l.silent = make(chan struct{})
	}
}

func (l *link) takeOutcome(o *outcome) error {
	p := l.proxy
	p.mu.Lock()
	j := l.sent[o.Number]
	switch {
	case j == nil: // it was given up
		p.mu.Unlock()
	case o.Kind != fsm.ReceiptRan && j.wait == nil:
		p.mu.Unlock()
		return errMalformed
	case o.Kind == fsm.ReceiptWaits:
		l.release(j)
		tell := j.waitsNow(&o.Receipt)
		p.mu.Unlock()
		if tell != nil {
			tell(nil)
		}
	default:
		l.remove(j)
		p.mu.Unlock()
		j.settle(o)
	}
	return nil
}

// watch looks after the link's jobs until it ends. It ends the link if the leader is silent and has
// a successor, which is known sooner than that the tunnel is broken.
func (l *link) watch() {
	for sleep(l.ctx, tickInterval) {
		from, silent := l.sweep()
		if !silent {
			continue
		}
		ctx, cancel := context.WithTimeout(l.ctx, laterLeaderLimit)
		_, err := l.proxy.findLeader(ctx, l.group, from)
		if cancel(); err == nil {
			l.end(errLaterLeader)
		}
	}
}

// sweep gives up the jobs whose time is over, and tells the leader of scripts whose clients were
// dismissed. Reads, scripts and blocking commands that the leader has may take any time.
func (l *link) sweep() (from leader, silent bool) {
	p, now := l.proxy, time.Now()
	var unknown, unsent []*job
	dismissed := map[uint64]func() bool{}
	late := func(j *job) bool { return now.Sub(j.since) >= p.dep.Timeout() }
	p.mu.Lock()
	for _, j := range l.sent {
		switch {
		case j.scripts && j.request.Dismissed != nil && now.Sub(j.since) >= tickInterval:
			dismissed[j.number] = j.request.Dismissed
		case j.sentBack && l.silent != nil && now.Sub(j.since) < 2*p.dep.Timeout():
			// The leader is likely to say once more that it did not run, as when its slot is pending.
		case j.writes && !j.scripts && j.wait == nil && late(j):
			l.remove(j)
			unknown = append(unknown, j)
		}
	}
	l.held = slices.DeleteFunc(l.held, func(j *job) bool {
		if late(j) {
			unsent = append(unsent, j)
		}
		return late(j)
	})
	from, silent = l.leader, l.id != 0 && now.Sub(l.heard) > silenceTicks*tickInterval
	if silent && l.silent != nil {
		close(l.silent)
		l.silent = nil
	}
	p.mu.Unlock()
	for number, is := range dismissed {
		if is() {
			p.mu.Lock()
			l.notify(kindDismiss, number)
			p.mu.Unlock()
		}
	}
	for _, j := range unknown {
		j.giveUpUnknown()
	}
	for _, j := range unsent {
		j.giveUp(resp.ErrNoMaster)
	}
	return from, silent
}

// retire takes a link out of use, and has the jobs routed again that cannot have written. It
// returns the others, in the order in which they were sent.
func (l *link) retire() (doubtful []*job) {
	p := l.proxy
	p.mu.Lock()
	p.setLink(l.group, nil)
	sent, held := slices.Collect(maps.Values(l.sent)), l.held
	for _, j := range sent {
		j.link = nil
	}
	for _, c := range l.calls {
		c <- answer{status: answerAgain}
	}
	l.retired, l.sent, l.held, l.calls = true, nil, nil, nil
	p.mu.Unlock()
	slices.SortFunc(sent, func(a, b *job) int { return cmp.Compare(a.number, b.number) })
	for _, j := range sent {
		if (!j.writes || j.scripts || j.wait != nil) && l.heard.After(j.since) { // see sweep
			j.since = l.heard
		}
		if j.writes {
			doubtful = append(doubtful, j)
		} else {
			p.again(j)
		}
	}
	for _, j := range held {
		p.later(j, &p.ready)
	}
	return doubtful
}
