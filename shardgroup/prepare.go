package shardgroup

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
)

// Before a write that takes long enters the log, all data members make the value that it will store
// (fsm/prepared.go tells why). Nothing depends on whether they succeed: a member that has not done
// it in time makes the value when the entry is applied. So do all but the leader if the write is
// too large for a call over the bus.

const (
	prepareMethod = "prepare"
	// prepareTimeout bounds the making of one value, and how long it waits for its entry.
	prepareTimeout = 30 * time.Second
	// prepareRetries is how often a value is made again whose keys have changed. Once may not be
	// enough: a connection may have accepted a write before the keys were reserved.
	prepareRetries = 2
	// The leader waits for slower members for slowerFactor times its own time, plus slowerTime. One
	// that shares its processor takes twice as long, and then would begin again at the entry.
	slowerFactor = 2
	slowerTime   = 100 * time.Millisecond
)

// preparer is a member's part in that, as the leader or at its request.
type preparer struct {
	*base
	clock     *clock
	do        func(*fsm.Request) error // committer.Do
	countLong func(more int)           // see Deps.CountLong; never nil
	preparing chan struct{}            // held while a long write is prepared; capacity 1
}

// TakesLong reports whether a write is one that Prepare is for.
func (p *preparer) TakesLong(op *fsm.Op) bool {
	return p.Leading() && p.Machine().TakesLong(op, p.clock.trusted())
}

// Prepare does most of a write's work on all data members. One write at a time is prepared. If its
// keys are written to meanwhile, Prepare calls reserve, once, which is to keep further writes to
// them from the group, and begins again.
func (p *preparer) Prepare(ctx context.Context, op *fsm.Op, reserve func()) {
	ctx, cancel := context.WithTimeout(ctx, prepareTimeout)
	defer cancel()
	select {
	case p.preparing <- struct{}{}:
		defer func() { <-p.preparing }()
	case <-ctx.Done():
		return
	case <-p.stop:
		return
	}
	if p.prepareEverywhere(ctx, op) {
		return
	}
	reserve()
	for range prepareRetries {
		if ctx.Err() != nil || p.awaitQueued() != nil || p.prepareEverywhere(ctx, op) {
			return
		}
	}
}

// awaitQueued returns when the writes that the group has been given so far are applied.
func (p *preparer) awaitQueued() error { return p.do(&fsm.Request{W: &resp.Writer{}}) }

// prepareEverywhere has all data members compute the value once. It returns false if the keys have
// changed meanwhile, so that the value is stale.
func (p *preparer) prepareEverywhere(ctx context.Context, op *fsm.Op) (done bool) {
	w, ok := plan.Want(p.topology.Map(), p.opt.ID)
	if !ok {
		return true
	}
	asking, cancel := context.WithCancel(ctx)
	defer cancel()
	machine, began := p.Machine(), time.Now()
	request := append(binary.BigEndian.AppendUint64(nil, machine.Applied()), fsm.EncodeWrite(op)...)
	var others sync.WaitGroup
	for _, id := range w.Data {
		if id != p.opt.ServerID {
			others.Go(func() { _, _ = p.call(asking, id, prepareMethod, request) }) // may fail
		}
	}
	current := p.prepare(machine, op)
	late := time.AfterFunc(slowerFactor*time.Since(began)+slowerTime, cancel)
	others.Wait()
	late.Stop()
	return current == nil || current()
}

// prepare makes a value on this member, and forgets it if no entry comes.
func (p *preparer) prepare(machine *fsm.Machine, op *fsm.Op) (current func() bool) {
	p.countLong(1)
	defer p.countLong(-1)
	forget, current := machine.Prepare(op, p.clock.trusted())
	if forget != nil {
		time.AfterFunc(prepareTimeout, forget)
	}
	return current
}

// servePrepare computes a value at the leader's request. The body has the leader's applied index,
// which this member waits for, and then the write.
func (p *preparer) servePrepare(
	ctx context.Context, from bus.Identity, body []byte,
) ([]byte, error) {
	if p.member == nil || !slices.Contains(p.mapMembers(), from.ServerID()) || len(body) < 8 {
		return nil, ErrNotOwned
	}
	if !p.member.waitApplied(binary.BigEndian.Uint64(body), ctx.Done()) {
		return nil, ctx.Err()
	}
	select { // one at a time, or they would pile up on a member that is slower than the leader
	case p.preparing <- struct{}{}:
		defer func() { <-p.preparing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-p.stop:
		return nil, ErrClosed
	}
	machine := p.Machine()
	op, err := machine.DecodeWrite(body[8:])
	if err == nil {
		p.prepare(machine, op)
	}
	return nil, err
}
