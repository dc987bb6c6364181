package forward

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/cross"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What joins the proxy to its node's coordinator: pieces become its jobs, and links its ways to the
// groups. And a leader that nobody tells the outcome of its intent asks the anchor.

// callOutcome asks an anchor whether it has committed a batch. Its body is: group, number.
const callOutcome = "cross.outcome"

// methodOutcome has another node make that call. Its body is: anchor, and then that of the call.
const methodOutcome = "cross.relay"

func (p *Proxy) openCoordinator() {
	p.coordinator = cross.New(cross.Deps{
		Map: p.dep.Map, NodeTimeout: p.dep.NodeTimeout, Anchor: p.anchor, Group: p.participant,
		Logger: p.dep.Logger,
	})
	p.handlers.Store(callRun, handler(serveRun))
	p.handlers.Store(callEnd, handler(serveEnd))
	p.handlers.Store(callAlarms, handler(serveAlarms))
	p.handlers.Store(callOutcome, handler(serveOutcome))
	p.dep.Bus.Handle(methodOutcome, p.relayOutcome)
}

// HoldBatches is cross.Coordinator.Hold.
func (p *Proxy) HoldBatches(ctx context.Context) (release func(), err error) {
	return p.coordinator.Hold(ctx)
}

// anchor returns this node's end of its link to itself, if it leads a group.
func (p *Proxy) anchor(group slotmap.GroupID) cross.Anchor {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.linkTo(group); l != nil && l.session != nil {
		return &l.session.parts
	}
	return nil
}

// participant returns the link to a group's leader, unless there is none or the leader is silent.
func (p *Proxy) participant(group slotmap.GroupID) cross.Group {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.linkTo(group); l != nil && l.silent != nil {
		return remoteParts{l}
	}
	return nil
}

// newCrossJob makes a job for the coordinator of a piece.
func (s *session) newCrossJob(p *piece) *cross.Job {
	p.request.Ticket.Tunnel = s.log.ID
	j := &cross.Job{Request: &p.request, Client: (*crossPiece)(p)}
	if p.request.Ops[0].Waits {
		p.lose() // it has two outcomes
		s.mu.Lock()
		defer s.mu.Unlock()
		s.crossing[p.number] = j
	}
	return j
}

func (s *session) withdrawCrossJob(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if j := s.crossing[number]; j != nil {
		s.proxy.coordinator.Withdraw(j)
	}
}

// crossPiece is a piece as a cross.Client.
type crossPiece piece

func (c *crossPiece) Answer(r fsm.Receipt) {
	p, s := (*piece)(c), c.session
	if p.request.Ops[0].Waits && r.Kind != fsm.ReceiptWaits {
		s.mu.Lock()
		delete(s.crossing, p.number)
		s.mu.Unlock()
	}
	p.answer(r)
	s.flushSoon()
}

func (c *crossPiece) Lose() { c.session.cancel() }

func (c *crossPiece) Gone() bool { return c.session.hasEnded() }

// watchIntents settles the intent of this node's group, if it leads and finds the same one twice.
func (p *Proxy) watchIntents() {
	var before *fsm.Intent
	for sleep(p.ctx, replica.UntilAligned(tickInterval)) {
		g := p.dep.Member()
		if g == nil || !g.Leading() {
			continue
		}
		in := g.Machine().Intent()
		if in != nil && in == before {
			ctx, cancel := context.WithTimeout(p.ctx, 2*p.dep.NodeTimeout()+time.Second)
			if commit, err := p.outcome(ctx, g.ID(), in.Batch); err == nil {
				_ = g.Settle(ctx, in.Number, commit) // the next round repeats it
			}
			cancel()
		}
		before = in
	}
}

// outcome asks the anchor of a batch whether it has committed it with a group. An anchor that has
// left the cluster has settled its batches (shardgroup/last_slots.go), unless it was lost.
func (p *Proxy) outcome(ctx context.Context, with slotmap.GroupID, b fsm.Batch) (bool, error) {
	fence := p.dep.Map().Fence // read first, so that Call's map is no older
	body := appendNumbers(appendString(nil, string(with)), b.Number)
	direct, cancel := context.WithTimeout(ctx, p.dep.NodeTimeout())
	defer cancel()
	answer, err := p.Call(direct, b.Anchor, callOutcome, body)
	if err != nil && !errors.Is(err, errNoGroup) {
		answer, err = p.askThroughOthers(ctx, append(appendString(nil, string(b.Anchor)), body...))
	}
	if errors.Is(err, errNoGroup) && fence >= b.Fence {
		p.dep.Logger.Warn("a batch across masters is aborted here, since its anchor has left the "+
			"cluster", "anchor", b.Anchor, "batch", b.Number)
		return false, nil
	} else if err != nil {
		return false, err
	}
	d := decoder{rest: answer}
	committed := d.bool()
	return committed, d.end()
}

// askThroughOthers has all other nodes ask the anchor, since only the link to it may be cut. It
// returns the first answer.
func (p *Proxy) askThroughOthers(ctx context.Context, body []byte) ([]byte, error) {
	var askers sync.WaitGroup
	defer askers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	nodes := p.dep.Map().Nodes()
	answers := make(chan []byte, len(nodes))
	for _, node := range nodes {
		if node.ID == p.dep.Self() {
			continue
		}
		askers.Go(func() {
			if answer, err := p.dep.Bus.Call(ctx, node.ServerID(), methodOutcome, body); err == nil {
				answers <- answer
			}
		})
	}
	select {
	case answer := <-answers:
		return answer, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *Proxy) relayOutcome(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	anchor := slotmap.GroupID(d.bytes())
	ctx, cancel := context.WithTimeout(ctx, 2*p.dep.NodeTimeout())
	defer cancel()
	return p.Call(ctx, anchor, callOutcome, d.rest)
}

func serveOutcome(ctx context.Context, s *session, body []byte) ([]byte, error) {
	d := decoder{rest: body}
	with, number := slotmap.GroupID(d.bytes()), d.number()
	if err := d.end(); err != nil {
		return nil, err
	}
	committed, err := s.group.Outcome(ctx, with, number)
	if errors.Is(err, shardgroup.ErrNotRun) || errors.Is(err, shardgroup.ErrIndeterminate) {
		err = errAgain
	}
	return appendNumbers(nil, bit(committed, 1)), err
}
