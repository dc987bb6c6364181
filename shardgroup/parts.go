package shardgroup

import (
	"context"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A leader's part in a batch across groups; package cross tells the protocol.
//
// A part waits in the queue like a request. When its turn comes the commit loop takes the
// stateLock, opens an fsm.Part, and stays there (hold) while the coordinator's goroutines run
// steps. So the leader makes no entry until the part ends: with a record, which leads the very next
// entry, or without one.
//
// A part ends by itself when its coordinator has been silent for a while, or its tunnel has ended.

// Part is a group's part in one batch.
type Part struct {
	g       *Group
	tunnel  *Tunnel
	alarms  *fsm.Alarms
	silence time.Duration // after which it ends
	pending pending

	opened chan struct{}    // closed when it is open
	ending chan *fsm.Record // how it ends, nil: without a record; capacity 1
	done   chan error       // the outcome of its request; capacity 1

	mu       sync.Mutex // guards what follows; held while steps run
	machine  *fsm.Machine
	state    *fsm.Part // nil until it is open
	ended    bool
	deadline time.Time
	decided  func(err error)
}

// OpenPart returns when a part is open, in the term of a tunnel. ctx only ends the wait for that.
func (g *Group) OpenPart(
	ctx context.Context, t *Tunnel, alarms *fsm.Alarms, silence time.Duration,
) (*Part, error) {
	p := &Part{g: g, tunnel: t, alarms: alarms, silence: silence, opened: make(chan struct{}),
		ending: make(chan *fsm.Record, 1), done: make(chan error, 1)}
	p.pending = pending{req: &fsm.Request{W: &resp.Writer{}}, tell: p.told, since: time.Now(),
		tunnel: t, part: p}
	g.enqueue([]*pending{&p.pending}, []func(error){p.told})
	select {
	case <-p.opened:
		return p, nil
	case err := <-p.done:
		return nil, err
	case <-ctx.Done():
		p.Drop()
		return nil, ctx.Err()
	}
}

// told takes the outcome of the part's request.
func (p *Part) told(err error) {
	r := p.pending.req.Record
	if err == nil && !r.Counted() {
		err = ErrPartEnded
	}
	if r != nil && p.decided != nil {
		p.decided(err)
	}
	p.done <- err
}

// hold runs the part in place of the commit loop. It reports whether the part has ended with a
// record: then it keeps the stateLock. Otherwise it has finished the request.
func (p *Part) hold(term uint64) bool {
	g := p.g
	if g.stateLock.lockWithin(p.silence) {
		if p.open(term) {
			p.pending.req.Record = p.awaitEnd()
		}
		if p.pending.req.Record != nil {
			return true
		}
		g.stateLock.unlock()
	}
	p.pending.finish(ErrPartEnded)
	return false
}

func (p *Part) open(term uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended || p.tunnel.Term != term || p.tunnel.ended.Load() {
		return false
	}
	g := p.g
	p.machine = g.Machine()
	if p.state = p.machine.OpenPart(g.header(fsm.KindCommands, 0), p.alarms); p.state == nil {
		return false
	}
	p.state.NoSpace, p.deadline = g.committer.lacksSpace(0), time.Now().Add(p.silence)
	close(p.opened)
	return true
}

func (p *Part) awaitEnd() *fsm.Record {
	timer := time.NewTimer(p.silence)
	defer timer.Stop()
	for {
		select {
		case r := <-p.ending:
			return r
		case <-timer.C:
			p.mu.Lock()
			left := time.Until(p.deadline)
			p.mu.Unlock()
			if left > 0 {
				timer.Reset(left)
				continue
			}
		case <-p.tunnel.done:
		case <-p.g.stop:
		}
		p.Drop()
		return <-p.ending
	}
}

// use calls f unless the part has ended, and renews its time.
func (p *Part) use(f func() error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return ErrPartEnded
	}
	err := f()
	p.deadline = time.Now().Add(p.silence)
	return err
}

// end ends the part, unless it has ended. record is called when it is closed, and may return nil.
func (p *Part) end(record func() *fsm.Record) error {
	return p.use(func() error {
		if p.ended = true; p.state != nil {
			p.state.Close()
			p.ending <- record()
		}
		return nil
	})
}

// Run does steps (fsm.Part.Run), and reports whether the part has written by now.
func (p *Part) Run(steps []byte, judge func(*fsm.Watch)) (results []byte, wrote bool, err error) {
	err = p.use(func() (err error) {
		results, err = p.state.Run(nil, steps, judge)
		wrote = p.state.Wrote()
		return err
	})
	return results, wrote, err
}

// Drop ends the part without an effect, unless it has ended.
func (p *Part) Drop() { _ = p.end(func() *fsm.Record { return nil }) }

// Confirm ends a part that has only read. It returns nil if a linearizable read at the time of the
// call would have seen what the part has.
func (p *Part) Confirm(ctx context.Context) error {
	r, term := p.g.reader, p.tunnel.Term
	ticket, _ := r.Ticket()
	current, tick := false, false
	err := p.end(func() *fsm.Record {
		current = r.replica.UnappliedCommit() == 0 && r.Machine() == p.machine
		if tick = p.state.NeedsTick(); tick {
			return fsm.Settlement(0, false) // any entry advances the log time
		}
		return nil
	})
	if err == nil && tick {
		err = p.await(ctx)
	}
	if err == nil && !(current && (r.Proved(term, ticket) || r.AwaitProof(ctx, term, ticket))) {
		err = ErrNoQuorum
	}
	return err
}

// Intend ends the part with an intent, and returns nil when that has counted.
func (p *Part) Intend(ctx context.Context, b fsm.Batch) error {
	if err := p.end(func() *fsm.Record { return p.state.Intent(b, p.tunnel.Term) }); err != nil {
		return err
	}
	return p.await(ctx)
}

func (p *Part) await(ctx context.Context) error {
	select {
	case err := <-p.done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unlock lets reads go on while the anchor's part waits for the intents. It takes no more steps.
func (p *Part) Unlock() error {
	return p.use(func() error {
		p.state.Close()
		return nil
	})
}

// Decide ends the anchor's part with the decision to commit. tell is called once, maybe by the
// applier, and must not block. After an error other than ErrPartEnded the outcome is unknown: even
// an entry that a later term has replaced may return, if that term's entries are not synced.
//
// There is no decision if the tunnel of a receipt has ended: Resolve may have said that its request
// did not run. A later Resolve commits behind the decision.
func (p *Part) Decide(
	b fsm.Batch, groups []slotmap.GroupID, receipts []fsm.TicketedReceipt,
	tell func(err error),
) {
	proposed := false
	_ = p.end(func() *fsm.Record {
		if proposed = p.g.inflight.tunnels.areOpen(receipts, p.tunnel.Term); !proposed {
			return nil
		}
		p.decided = tell
		return p.state.Decision(b, p.tunnel.Term, groups, receipts)
	})
	if !proposed {
		tell(ErrPartEnded)
	}
}

// areOpen reports whether the tunnels of receipts are open, in a term.
func (ts *tunnels) areOpen(receipts []fsm.TicketedReceipt, term uint64) bool {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for i := range receipts {
		if t := ts.open[receipts[i].Tunnel]; t == nil || t.Term != term {
			return false
		}
	}
	return true
}
