package shardgroup

import (
	"context"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a leader does about records of batches across groups, and about pending slots
// (fsm/intent.go).
//
// A record is a request in the queue, and leads its entry: it stands first, and no other record and
// no script follows. It does not wait for further requests.
//
// A request that needs a pending slot is parked, and so is every part. The settlement takes them
// along into its entry, or puts them at the head of the queue. So they run before the next part,
// however often batches want the same slot. Requests time out while parked, as in the queue.

// leads reports whether a request has a record, or will have one.
func leads(p *pending) bool { return p.part != nil || p.req.Record != nil }

// arrange returns the requests of the next entry, in their order. It parks the others, puts them
// back or refuses them. It may run a part first: locked says that it has kept the stateLock.
func (c *committer) arrange(taken []*pending, term uint64) (ready []*pending, locked bool) {
	refuse := func(ps []*pending) []*pending {
		return c.refuseWrites(refuseGone(refuseEnded(ps, term)))
	}
	intent := c.Machine().Intent()
	if intent == nil {
		c.putBack(c.queue.unpark()) // there are some if an intent has not counted
		if !slices.ContainsFunc(taken, leads) {
			return refuse(taken), false
		}
	}
	first, rest := c.chooseRecord(taken, intent)
	if first != nil && first.part != nil {
		c.putBack(rest) // they can time out there
		if locked = first.part.hold(term); !locked {
			return nil, false
		}
		rest = c.queue.drain()
	}
	if first != nil {
		ready, intent = append(ready, first), first.req.Record.Leaves(intent)
	}
	var later []*pending
	for _, p := range c.parkHeld(refuse(rest), intent) {
		if leads(p) || first != nil && evaluates(p) {
			later = append(later, p)
		} else {
			ready = append(ready, p)
		}
	}
	c.putBack(later)
	return ready, locked
}

// chooseRecord takes out the request that leads the next entry, if any does. That is the settlement
// of the intent, else the first record or part unless a script or a withdrawal has come before it.
func (c *committer) chooseRecord(
	taken []*pending, intent *fsm.Intent,
) (first *pending, rest []*pending) {
	for i, p := range taken {
		if r := p.req.Record; intent != nil && r != nil && r.Leaves(intent) == nil {
			return p, append(c.queue.unpark(), slices.Delete(taken, i, i+1)...)
		}
	}
	for i, p := range taken {
		if evaluates(p) || withdraws(p) {
			break
		}
		if leads(p) && (p.part == nil || intent == nil) {
			return p, slices.Delete(taken, i, i+1)
		}
	}
	return nil, taken
}

// parkHeld parks the requests that have to wait for an intent's settlement, and returns the others.
// A withdrawal stays behind its command.
func (c *committer) parkHeld(taken []*pending, intent *fsm.Intent) []*pending {
	if intent == nil {
		return taken
	}
	var held []*pending
	for i, p := range taken {
		if p.part != nil || intent.Holds(p.req) {
			held, taken[i] = append(held, p), nil
		}
	}
	c.queue.park(held)
	c.wakeExpire()
	return slices.DeleteFunc(taken, func(p *pending) bool {
		return p == nil || withdraws(p) && c.queue.parkWithdrawal(p)
	})
}

// parkWithdrawal parks a withdrawal if its command is parked, and reports whether it has.
func (q *queue) parkWithdrawal(p *pending) bool {
	client, _ := p.req.Ops[0].Withdraws()
	q.mu.Lock()
	defer q.mu.Unlock()
	if client == nil || !slices.ContainsFunc(q.parked, func(other *pending) bool {
		return other.req.Waiting == client
	}) {
		return false
	}
	q.parked = append(q.parked, p)
	return true
}

// parkInterrupted parks the evaluated requests whose scripts have reached a pending slot, and
// returns the others.
func (c *committer) parkInterrupted(evaluated []*pending) []*pending {
	return slices.DeleteFunc(evaluated, func(p *pending) bool {
		if p.req.Obstacle() != fsm.Pending {
			return false
		}
		p.req.Requeue()
		c.queue.park([]*pending{p})
		c.wakeExpire()
		return true
	})
}

// logRecord returns when a record is applied here.
func (c *committer) logRecord(ctx context.Context, r *fsm.Record) error {
	if c.level() < slotmap.LevelThird {
		return ErrLevel
	}
	told := make(chan error, 1)
	c.Submit([]*fsm.Request{{Record: r, W: &resp.Writer{}}},
		[]func(error){func(err error) { told <- err }})
	select {
	case err := <-told:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Settle ends the group's intent if it is that of a batch. commit must be the batch's outcome.
func (c *committer) Settle(ctx context.Context, batch uint64, commit bool) error {
	return c.logRecord(ctx, fsm.Settlement(batch, commit))
}

// Sync returns when a synced entry is applied here, which comes behind the entry of any part that
// is open now.
func (c *committer) Sync(ctx context.Context) error { return c.logRecord(ctx, fsm.Barrier()) }

// Outcome reports whether this group, as the anchor, has committed a batch of which another group
// has an intent. If not it never will: its own part was open before that intent, and counts only
// in the very next entry.
func (c *committer) Outcome(
	ctx context.Context, with slotmap.GroupID, batch uint64,
) (committed bool, err error) {
	machine := c.Machine()
	if err := c.Sync(ctx); err != nil {
		return false, err
	}
	if c.Machine() != machine { // it was dropped, and may lack the entries before the barrier
		return false, ErrNotLeading
	}
	return machine.Committed(with, batch), nil
}

// whenSettled repeats a view after each entry while that meets a pending slot, for RequestTimeout
// at most.
func (b *base) whenSettled(ctx context.Context, view func() fsm.ViewResult) fsm.ViewResult {
	applied := b.Machine().Applied()
	result := view()
	if result != fsm.Pending {
		return result
	}
	ctx, cancel := context.WithTimeout(ctx, b.opt.RequestTimeout)
	defer cancel()
	for result == fsm.Pending && b.member.waitApplied(applied+1, ctx.Done()) {
		applied = b.Machine().Applied()
		result = view()
	}
	return result
}

// AwaitSettlement returns when this member no longer has an intent, which may be nil.
func (b *base) AwaitSettlement(ctx context.Context, intent *fsm.Intent) error {
	return errorOf(b.whenSettled(ctx, func() fsm.ViewResult {
		if now := b.Machine().Intent(); intent != nil && now != nil && now.Batch == intent.Batch {
			return fsm.Pending
		}
		return fsm.Served
	}))
}

// lockBetweenBatches takes the stateLock, if possible at a moment without an intent: under load the
// same slots may be pending most of the time. It awaits the settlement with the lock, or the next
// part would often come first. Scripts wait meanwhile, so it does not wait for an old intent.
func (p *proposer) lockBetweenBatches(ctx context.Context) (locked bool) {
	if !p.stateLock.lockWithin(p.opt.RequestTimeout) {
		return false
	}
	machine := p.Machine()
	if intent := machine.Intent(); intent != nil {
		age := time.Duration(machine.Now()-intent.Time()) * time.Millisecond
		ctx, cancel := context.WithTimeout(ctx, loopInterval-age)
		defer cancel()
		_ = p.AwaitSettlement(ctx, intent) // if it lasts, the other slots' gates change
	}
	return true
}
