package server

import (
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Commands that join the request of a command that may wait for a key; fsm/joined.go tells what
// becomes of them in the log.
//
// If the request stops early, the commands that it has skipped go back into the read buffer, and
// pass all checks again when their time comes. So only commands join whose dispatch changes nothing
// but counters. The skipped ones have taken room in the log for nothing, so a connection earns the
// room for them by commands that did run.

// joinedGrowth is how many commands may join for each one that has run in an earlier request.
const joinedGrowth = 4

// joined are the commands behind a blocking one in the pending request.
type joined struct {
	starts []int // their offsets in the read buffer
	room   int   // how many there may be
}

// mayWait reports whether the pending request begins with a command that may wait for a key.
func (p *pipeline) mayWait() bool { return !p.empty() && p.request.Waiting != nil }

// takesJoined reports whether another command may join such a request.
func (p *pipeline) takesJoined() bool {
	s := p.c.srv
	return len(p.joined.starts) < p.joined.room && !p.forwards() && p.request.Ops[0].Slot >= 0 &&
		!s.monitors.active.Load() && s.reserved.Load() == nil &&
		s.topology.Map().Allows(slotmap.LevelThird)
}

// mayJoin reports whether a command is a write or a quick read that runData only has to add.
func (q *call) mayJoin(c *Conn) bool {
	switch flags := q.spec.Flags; {
	case q.front != nil, q.wrong != "", q.slot < 0, q.cross, q.replica, c.in.last > maxRequestBytes:
		return false
	case flags.Has(command.Write):
		return !flags.Has(command.Builds) && !q.spec.StoresNothing(q.args)
	default:
		return q.spec.JoinsWrites(q.args) && !q.write
	}
}

// join adds the current command to the request.
func (p *pipeline) join(q *call, size int) {
	op, in := q.op(p.c), &p.c.in
	op.Joined = true
	p.joined.starts = append(p.joined.starts, in.start-in.last)
	p.add(op, size)
}

// takeBackSkipped removes the skipped commands from a request that was answered, and lets them be
// read again.
func (p *pipeline) takeBackSkipped() {
	c, r := p.c, p.request
	ran := len(r.Ops) - r.Skipped()
	if ran == len(r.Ops) && !r.Waiting.Waits() {
		p.joined.room = max(p.joined.room, joinedGrowth*ran)
		return
	}
	p.joined.room = ran - 1
	if skipped := r.Ops[ran:]; len(skipped) > 0 {
		for i := range skipped {
			c.srv.history.Stat(nil, skipped[i].Spec).Calls.Add(-1)
		}
		c.srv.stats.Commands.Add(-int64(len(skipped)))
		c.refusals.commands -= len(skipped)
		c.shared.last.Store(r.Ops[ran-1].Spec)
		c.in.rewind(p.joined.starts[ran-1])
		clear(skipped)
		r.Ops, p.follows = r.Ops[:ran], true
	}
}
