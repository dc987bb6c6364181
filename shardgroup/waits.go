package shardgroup

import (
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// What a group does for clients that wait for keys; fsm/waiters.go tells how they wait.
//
//   - The leader's ticks end waits whose time is over, as they let keys expire.
//   - The leader ends waits whose clients were told that the outcome is unknown (endLostWaits).
//   - The clients of a member that no longer leads go on waiting, however long it takes: an entry
//     that is in flight may have served them. They learn their fate from this member's log, at the
//     latest from the next leader's first entry, which ends all waits.
//   - If this member is that leader, it submits their commands anew (resubmit).
//   - If a snapshot comes in place of those entries, the outcome is unknown (member.drop).

// maxLostWaits is how many waits one request ends.
const maxLostWaits = 4096

// noteWait wakes the leader loop if the request has left its client waiting for a key: the
// wait's time-out may need an earlier tick.
func (c *committer) noteWait(r *fsm.Request) {
	if r.Waiting != nil && r.Waiting.Waits() {
		trySignal(c.waited)
	}
}

// alsoNoteWait wraps tell so that it calls noteWait first, if the request may leave its client
// waiting.
func (c *committer) alsoNoteWait(r *fsm.Request, tell func(err error)) func(err error) {
	if r.Waiting == nil {
		return tell
	}
	return func(err error) {
		if err == nil {
			c.noteWait(r)
		}
		tell(err)
	}
}

// splitAtWithdrawals returns the requests that the next entry may take, at least one, and those
// that must wait so that no push overtakes a withdrawal:
//
//   - An entry has its scripts first, so a script behind a withdrawal waits.
//   - A wait has no id before its command is applied. If that command is among the requests, its
//     withdrawal waits, and so does what follows. Other such commands go ahead unless they may
//     push, or each would cost an entry.
func splitAtWithdrawals(taken []*pending) (now, later []*pending) {
	if !slices.ContainsFunc(taken, withdraws) {
		return taken, nil
	}
	commands := make(map[*fsm.Waiting]*pending)
	withdrawn, end := make(map[*pending]bool), len(taken)
	for i, p := range taken {
		if p.req.Waiting != nil {
			commands[p.req.Waiting] = p
		}
		for j := range p.req.Ops {
			if client, _ := p.req.Ops[j].Withdraws(); commands[client] != nil {
				withdrawn[commands[client]], end = true, min(end, i)
			}
		}
	}
	first := slices.IndexFunc(taken, withdraws)
	for i, p := range taken {
		if i >= end && (!withdrawn[p] || mayPush(p.req)) || i > first && evaluates(p) {
			later = append(later, p)
		} else {
			now = append(now, p)
		}
	}
	return now, later
}

// mayPush reports whether a request with a blocking command may add elements to a key.
func mayPush(r *fsm.Request) bool {
	return len(r.Ops) > 1 || r.Ops[0].Spec.Flags.Has(command.DenyOOM)
}

// withdraws reports whether a request consists of withdrawals. None mixes them with commands.
func withdraws(p *pending) (yes bool) {
	if len(p.req.Ops) > 0 {
		_, yes = p.req.Ops[0].Withdraws()
	}
	return yes
}

// endLostWaits ends the waits of clients that were answered INDETERMINATE. Otherwise elements would
// be popped for clients that do not wait any more.
func (r *leaderTerm) endLostWaits() {
	g := r.g
	if !g.Machine().Orphaned() || !r.endingWaits.start() {
		return
	}
	g.wg.Go(func() {
		defer r.endingWaits.finish()
		request := &fsm.Request{W: &resp.Writer{}}
		for _, id := range g.Machine().Orphans(maxLostWaits) {
			request.Ops = append(request.Ops, fsm.Withdraw(id, fsm.EndGone))
		}
		if len(request.Ops) > 0 {
			_ = g.Do(request) // the next round of the leader loop retries after a failure
		}
	})
}

// resubmit queues the requests of fsm.Machine.TakeWaits, in their order and ahead of all others.
// The applier calls it.
func (c *committer) resubmit(requests []*fsm.Request) {
	pendings, now := make([]*pending, len(requests)), time.Now()
	for i, r := range requests {
		pendings[i] = &pending{req: r, since: now, tell: c.resubmitted(r)}
	}
	c.putBack(pendings)
	c.wakeExpire()
}

// resubmitted returns the callback for the outcome of such a request. It ends the client's wait,
// unless the command has left a waiter again.
func (c *committer) resubmitted(r *fsm.Request) func(err error) {
	refused := false
	r.Refuse = func(*resp.Writer, *fsm.Op) { refused = true }
	return func(err error) {
		switch end := r.Waiting.End; {
		case errors.Is(err, ErrDismissed):
			end(fsm.EndGone, nil)
		case errors.Is(err, ErrNotRun):
			end(fsm.EndNewTerm, nil)
		case err != nil:
			end(fsm.EndUnknown, nil)
		case refused:
			end(fsm.EndMoved, nil)
		case r.W.Len() > 0 || r.W.Overflowed():
			end(fsm.EndServed, r.W)
		default:
			c.noteWait(r)
		}
	}
}

// refuseGone fails the blocking commands that are submitted anew for a client that has gone, and
// returns the other requests. Such a client's withdrawal has come too early to have an effect.
func refuseGone(taken []*pending) []*pending {
	return slices.DeleteFunc(taken, func(p *pending) bool {
		if w := p.req.Waiting; w == nil || !w.Again || !w.IsGone() {
			return false
		}
		p.finish(ErrDismissed)
		return true
	})
}

// watchStall invalidates clients' caches when the disk stalls, as the end of the term does: another
// voter may be elected unnoticed.
func (r *leaderTerm) watchStall() {
	g := r.g
	stalled := g.replica.Stalled() && g.replica.Configuration().Voters() > 1
	if stalled && !r.stalled {
		g.dep.Events.Replaced()
	}
	r.stalled = stalled
}
