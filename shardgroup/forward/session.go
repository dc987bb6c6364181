package forward

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/cross"
	"github.com/redoubtdb/redoubt/shardgroup/tunnel"
)

// maxCallers is how many users of scripts a session keeps parsed.
const maxCallers = 64

var errNoMember = errors.New("this node serves no keys")

// session is the leader's end of a link.
type session struct {
	proxy  *Proxy
	group  *shardgroup.Group
	log    *shardgroup.Tunnel // takes the writes
	tunnel *tunnel.Tunnel     // nil if the proxy is this node's
	link   *link              // nil if it is another's

	ctx      context.Context // ends with the session
	cancel   context.CancelFunc
	running  sync.WaitGroup // calls, slow reads and long writes
	unproved atomic.Int64   // bytes of replies that wait for a proof
	turn     chan struct{}  // capacity 1; full while a slow read is being answered

	findCaller func(name, rules []byte) command.Caller // s.caller, which would allocate at each use

	due atomic.Pointer[quickReads] // a list of those whose wait for a proof is over

	parts parts // for the coordinator at the other end

	mu        sync.Mutex // guards what follows
	waiters   map[uint64]*waiter
	crossing  map[uint64]*cross.Job // the blocking commands that the coordinator has
	dismissed map[uint64]bool       // has the pieces with scripts that are under way
	calls     map[uint64]context.CancelFunc
	watches   map[uint64]watch
	callers   map[[2]string]command.Caller // by name and rules
	slow      []*piece                     // reads that wait for a goroutine
	readers   int                          // such goroutines
}

// serve is the leader's end of a tunnel that another node has dialed.
func (p *Proxy) serve(t *tunnel.Tunnel) {
	s, err := p.openSession(p.ctx, t, nil)
	if err != nil {
		t.Close()
		_ = t.Run(tunnel.Handler{Message: func(byte, []byte) error { return err }})
		return
	}
	var lives sync.WaitGroup
	lives.Go(s.live)
	var b batch
	_ = t.Run(tunnel.Handler{
		Message: func(kind byte, body []byte) error { return s.take(&b, kind, body) },
		Drained: func() { s.run(&b) },
	})
	s.cancel()
	lives.Wait()
}

// openSession makes the session of a tunnel, or of this node's own link. The caller calls live.
func (p *Proxy) openSession(ctx context.Context, t *tunnel.Tunnel, l *link) (*session, error) {
	g := p.dep.Member()
	if g == nil {
		return nil, errNoMember
	}
	log, err := g.OpenTunnel()
	if err != nil {
		return nil, err
	}
	s := &session{
		proxy: p, group: g, log: log, tunnel: t, link: l, turn: make(chan struct{}, 1),
		waiters: map[uint64]*waiter{}, dismissed: map[uint64]bool{}, watches: map[uint64]watch{},
		calls: map[uint64]context.CancelFunc{}, callers: map[[2]string]command.Caller{},
	}
	s.findCaller, s.crossing = s.caller, map[uint64]*cross.Job{}
	s.parts.session, s.parts.alarms = s, fsm.NewAlarms()
	s.ctx, s.cancel = context.WithCancel(ctx)
	return s, nil
}

// live greets the proxy, tells it how far the outcomes have come, and ends the session.
func (s *session) live() {
	s.proxy.sessions.Store(s, nil)
	defer s.proxy.sessions.Delete(s)
	s.send(kindHello, appendNumbers(appendString(nil, string(s.group.ID())),
		s.group.Generation(), s.log.Term, s.log.ID, s.log.Told()), nil)
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()
	for !s.hasEnded() {
		s.flush()
		select {
		case <-tick.C:
			if index := s.log.Told(); !s.hasEnded() {
				s.sendInOrder(kindTold, appendNumbers(nil, index), nil)
			}
		case <-s.log.Done():
		case <-s.ctx.Done():
		}
	}
	s.log.Close()
	s.mu.Lock()
	s.cancel() // under the lock, so that no goroutine and no watch is added from now on
	for _, w := range s.watches {
		w.absent.End()
	}
	clear(s.watches)
	for _, j := range s.crossing {
		s.proxy.coordinator.Withdraw(j)
	}
	s.mu.Unlock()
	s.parts.alarms.Close()
	s.sendInOrder(kindBye, nil, nil) // the proxy closes the tunnel when it has this
	s.flush()
	if s.link == nil {
		s.running.Wait()
	} else { // the link's other jobs must not wait for a script that is still reading
		s.proxy.wg.Go(s.running.Wait)
	}
}

func (s *session) hasEnded() bool {
	select {
	case <-s.log.Done():
		return true
	default:
		return s.ctx.Err() != nil
	}
}

// spawn runs f on a goroutine, unless the session has ended. Then the proxy repeats or resolves.
func (s *session) spawn(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil {
		s.running.Go(f)
	}
}

// send gives the proxy a message, which is head and tail. A short one may overtake long ones. If
// sending fails the session ends, since no later kindTold may arrive.
func (s *session) send(kind byte, head, tail []byte) {
	if s.link != nil {
		s.endIf(s.link.receive(kind, head, tail))
	} else {
		s.endIf(s.tunnel.Send(kind, head, tail))
	}
}

// sendInOrder is send for a message that overtakes none.
func (s *session) sendInOrder(kind byte, head, tail []byte) {
	if s.link != nil {
		s.send(kind, head, tail)
	} else {
		s.endIf(s.tunnel.SendInOrder(kind, head, tail))
	}
}

func (s *session) endIf(err error) {
	if err != nil {
		s.cancel()
	}
}

func (s *session) flush() {
	if s.tunnel != nil {
		s.tunnel.Flush()
	}
}

// flushSoon is flush for a caller that may send more at once, such as the applier.
func (s *session) flushSoon() {
	if s.tunnel != nil {
		s.tunnel.FlushSoon()
	}
}

// batch is what has arrived together.
type batch struct {
	items []item
	jobs  []*cross.Job
	last  *command.Spec // see pieceDecoder

	// Scratch memory of run.
	requests []*fsm.Request
	tell     []func(err error)
	reads    []*piece
}

// item has one of its fields.
type item struct {
	piece     *piece
	withdrawn *waiter
	call      func()
}

var batches = sync.Pool{New: func() any { return &batch{} }}

// take adds a message to a batch, or acts on it if that needs nothing of the group. It keeps
// nothing of body, and sends nothing.
func (s *session) take(b *batch, kind byte, body []byte) error {
	d := decoder{rest: body}
	switch kind {
	case kindPiece, kindCross:
		p, err := s.decodePiece(b, body, kind == kindCross)
		if err == nil && kind == kindCross {
			b.jobs = append(b.jobs, s.newCrossJob(p))
		} else if err == nil {
			b.items = append(b.items, item{piece: p})
		}
		return err
	case kindCall:
		b.items = append(b.items, item{call: s.takeCall(&d)})
		return d.err()
	case kindWithdraw:
		number := d.number()
		if w := s.waiter(number); w != nil {
			b.items = append(b.items, item{withdrawn: w})
		}
		s.withdrawCrossJob(number)
	case kindDismiss:
		s.dismiss(d.number())
	case kindUnwatch:
		s.unwatch(d.number())
	case kindCancel:
		s.cancelCall(d.number())
	default:
		return fmt.Errorf("%w: kind %d", errMalformed, kind)
	}
	return d.end()
}

func (s *session) waiter(number uint64) *waiter {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.waiters[number]
}

func (s *session) dismiss(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, underWay := s.dismissed[number]; underWay {
		s.dismissed[number] = true
	}
}

// caller returns the user of a script, as the proxy has described it.
func (s *session) caller(name, rules []byte) command.Caller {
	key := [2]string{string(name), string(rules)}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.callers[key] == nil {
		if len(s.callers) >= maxCallers {
			clear(s.callers)
		}
		s.callers[key] = s.proxy.dep.Frontend().ForwardedCaller(key[0], key[1])
	}
	return s.callers[key]
}

// run runs a batch, and empties it. It waits for nothing but the locks of slots, and for those not
// while a script runs.
func (s *session) run(b *batch) {
	serves := s.proxy.dep.Member() == s.group
	if !serves {
		s.cancel()
	}
	for _, it := range b.items {
		switch p := it.piece; {
		case !serves:
		case it.call != nil:
			s.spawn(it.call)
		case it.withdrawn != nil:
			b.add(it.withdrawn.withdraw())
		case !p.admit():
		case !p.request.Ops[0].IsWrite():
			b.reads = append(b.reads, p)
		case slices.ContainsFunc(p.request.Ops, builds):
			s.spawn(p.prepareAndSubmit)
		default:
			b.add(&p.request, p.tell)
		}
	}
	if len(b.requests) > 0 {
		s.log.Submit(b.requests, b.tell)
	}
	if len(b.reads) > 0 {
		s.read(b.reads)
	}
	if len(b.jobs) > 0 && serves {
		s.proxy.coordinator.Submit(b.jobs)
	}
	clear(b.jobs)
	clear(b.items)
	clear(b.requests)
	clear(b.tell)
	clear(b.reads)
	*b = batch{items: b.items[:0], jobs: b.jobs[:0], requests: b.requests[:0], tell: b.tell[:0],
		reads: b.reads[:0]}
}

func (b *batch) add(r *fsm.Request, tell func(err error)) {
	b.requests, b.tell = append(b.requests, r), append(b.tell, tell)
}
