package forward

import (
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// ownerWait is how long an op waits for a slot without an owner. A node that has just started may
// be about to get it; otherwise an operator has to act.
const ownerWait = 2 * time.Second

// advance sends the next piece of a job, or stalls the job, or finishes it. The caller owns it.
func (s *pass) advance(j *job) {
	if j.tried && !j.goesOn(s.now) {
		return
	}
	for j.tried = true; j.skipPlaces(); {
		group, problem := groupOf(s.slots, &j.request.Ops[j.next])
		switch {
		case group != "":
			j.cut(s.slots, group)
			s.forward(j, group)
			return
		case problem == resp.ErrNoOwner && s.now.Sub(j.since) < min(ownerWait, s.dep.Timeout()):
			s.later(j, &s.stalled)
			return
		}
		j.refuse(j.next+1, problem)
	}
	j.finish()
}

// forward gives a job's piece to the link of a group.
func (s *pass) forward(j *job, group slotmap.GroupID) {
	s.mu.Lock()
	l, fits := s.linkTo(group), true
	how, withdrawn := j.withdrawn()
	switch {
	case l == nil || withdrawn:
	case len(l.held) > 0 || l.unanswered >= maxUnansweredBytes:
		l.held = append(l.held, j)
	default:
		fits = s.sendPiece(l, j)
	}
	s.mu.Unlock()
	switch {
	case withdrawn:
		j.endWait(how, nil)
	case l == nil:
		s.stall(j, s.now)
	case !fits:
		j.giveUp(resp.ErrTooLarge)
	}
}

// stall has a job tried again after a pause, unless its time is over.
func (p *Proxy) stall(j *job, now time.Time) {
	if now.Sub(j.since) >= p.dep.Timeout() {
		j.giveUp(resp.ErrNoMaster)
		return
	}
	p.later(j, &p.stalled)
}

// cut sets the end of the piece that begins at j.next and goes to a group. A piece is either reads
// alone, or begins with a write and is logged: then only fast reads may join it, since all members
// run them and all writers wait.
func (j *job) cut(m *slotmap.Map, group slotmap.GroupID) {
	ops := j.request.Ops
	first := &ops[j.next]
	j.writes, j.scripts, j.end = first.IsWrite(), has(first, command.Script), j.next+1
	for i := j.end; i < len(ops) && !first.Waits; i++ {
		op := &ops[i]
		if op.Place != nil {
			continue
		}
		fits := op.IsWrite() == j.writes || j.writes && op.Spec.JoinsWrites(op.Args)
		if !fits || beginsPiece(op) {
			return
		}
		if other, _ := groupOf(m, op); other != group {
			return
		}
		j.scripts, j.end = j.scripts || has(op, command.Script), i+1
	}
}

// beginsPiece reports whether the ops before this one must have run when the leader looks at it.
func beginsPiece(op *fsm.Op) bool {
	return op.Waits || len(op.Watch) > 0
}

// find returns the first command of an op that has a flag, or nil.
func find(op *fsm.Op, flag command.Flag) *fsm.Op {
	if op.Spec != nil && op.Spec.Flags.Has(flag) {
		return op
	}
	for i := range op.Queue {
		if q := &op.Queue[i]; q.Spec != nil && q.Spec.Flags.Has(flag) {
			return q
		}
	}
	return nil
}

func has(op *fsm.Op, flag command.Flag) bool { return find(op, flag) != nil }

// groupOf returns the group that has to run an op, or else the error for its client. Only
// here an op is refused for needing several groups.
func groupOf(m *slotmap.Map, op *fsm.Op) (group slotmap.GroupID, problem string) {
	o := owners{m: m}
	if op.Slot >= 0 {
		o.addSlot(uint16(op.Slot))
	} else {
		o.addKeys(op)
	}
	for i := range op.Watch {
		o.addSlot(slotmap.KeySlot(op.Watch[i].Key))
	}
	switch {
	case o.problem != "":
		return "", o.problem
	case o.group != "" && (len(op.Queue) == 0 || !has(op, command.AllSlots)):
		return o.group, ""
	}
	// The op names no key, or is a transaction with a command such as FLUSHALL.
	group, several := firstOwner(m)
	switch {
	case group == "":
		return "", resp.ErrNoOwner
	case !has(op, command.AllSlots): // any group can run it
		return group, ""
	case several:
		return "", resp.ErrAllMasters
	case m.Assigned() < slotmap.SlotCount:
		return "", resp.ErrNoOwner
	}
	return group, "" // which refuses it unless all its gates are open: the map may be behind
}

// firstOwner returns the first group that owns slots, and whether there are others.
func firstOwner(m *slotmap.Map) (first slotmap.GroupID, several bool) {
	for _, g := range m.Groups() {
		if n := m.Count(g.ID); n > 0 {
			return g.ID, n < m.Assigned()
		}
	}
	return "", false
}

// owners finds the one group that owns some slots.
type owners struct {
	m       *slotmap.Map
	group   slotmap.GroupID
	problem string
}

func (o *owners) addSlot(slot uint16) {
	switch owner := o.m.Owner(slot); {
	case owner == "":
		o.problem = resp.ErrNoOwner
	case o.group == "":
		o.group = owner
	case o.group != owner:
		o.problem = resp.ErrSeveralMasters
	}
}

func (o *owners) addKeys(op *fsm.Op) {
	for i := range op.Queue {
		o.addKeys(&op.Queue[i])
	}
	if op.Place != nil || isTransaction(op) {
		return
	}
	var room [16]int
	keys, _ := op.Spec.AppendKeyPositions(room[:0], op.Args)
	for _, at := range keys {
		o.addSlot(slotmap.KeySlot(op.Args[at]))
	}
}
