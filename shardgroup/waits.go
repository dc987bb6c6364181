package shardgroup

import (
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
//   - A member that no longer leads hears from the next leader's first entry that all waits have
//     ended. If that does not come, or a snapshot comes in its place, the member tells its clients
//     that the outcome is unknown (Machine.Abandon). So does a leader whose disk stands still,
//     which may not learn that it leads no longer (watchStall).

// maxLostWaits is how many waits one request ends.
const maxLostWaits = 4096

// noteWait wakes the leadership loop if the request has left its client waiting for a key: the
// wait's time-out may need an earlier tick.
func (g *Group) noteWait(r *fsm.Request) {
	if r.Waiting != nil && r.Waiting.ID != (fsm.WaiterID{}) {
		trySignal(g.waited)
	}
}

// alsoNoteWait wraps tell so that it calls noteWait first, if the request may leave its client
// waiting.
func (g *Group) alsoNoteWait(r *fsm.Request, tell func(err error)) func(err error) {
	if r.Waiting == nil {
		return tell
	}
	return func(err error) {
		if err == nil {
			g.noteWait(r)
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

// mayPush reports whether a request that ends with a blocking command may add elements to a key.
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
			_ = g.Do(request) // the next round of duties retries after a failure
		}
	})
}

// abandonWaits tells the clients that wait for keys here that the outcome is unknown.
func (g *Group) abandonWaits() {
	if g.member != nil {
		g.wg.Go(g.Machine().Abandon)
	}
}

// watchStall treats a stalled disk like the end of the term, since another voter may be elected
// unnoticed. Clients' caches are invalidated at once, and waits are abandoned after RequestTimeout.
func (r *leaderTerm) watchStall() {
	g := r.g
	switch {
	case !g.replica.Stalled() || g.replica.Configuration().Voters() == 1:
		r.stalled, r.abandoned = time.Time{}, false
	case r.stalled.IsZero():
		r.stalled = time.Now()
		g.dep.Events.Replaced()
	case !r.abandoned && time.Since(r.stalled) > g.opt.RequestTimeout:
		r.abandoned = true
		g.abandonWaits()
	}
}
