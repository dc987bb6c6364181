package forward

import (
	"slices"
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
		group, crosses, problem := j.groupOf(s.slots, &j.request.Ops[j.next])
		switch {
		case group != "":
			if j.crosses = crosses; !crosses && j.isScattered(s.slots) && s.hears(s.slots.Anchor()) {
				j.crosses, group = true, s.slots.Anchor()
			}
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
// run them and all writers wait. A piece for the coordinator takes along what is short.
func (j *job) cut(m *slotmap.Map, group slotmap.GroupID) {
	ops := j.request.Ops
	first := &ops[j.next]
	j.writes, j.scripts, j.end = first.IsWrite(), has(first, command.Script), j.next+1
	for i := j.end; i < len(ops) && !first.Waits; i++ {
		op := &ops[i]
		if op.Place != nil {
			continue
		}
		other, crosses, _ := j.groupOf(m, op)
		fits := other == group && !crosses &&
			(op.IsWrite() == j.writes || j.writes && op.Spec.JoinsWrites(op.Args))
		if j.crosses {
			fits = crosses || other != "" && mayJoinBatch(op)
		}
		if !fits || beginsPiece(op) {
			return
		}
		j.writes, j.scripts, j.end = j.writes || op.IsWrite(), j.scripts || has(op, command.Script), i+1
	}
}

// maxPieces is how many pieces of a pipeline cost about as much as a batch across groups.
const maxPieces = 3

// isScattered reports whether the next ops would be more pieces, which go one after the other. Then
// they go to the coordinator, unless that has just sent them back.
func (j *job) isScattered(m *slotmap.Map) bool {
	ops := j.request.Ops[j.next:]
	if len(ops) <= maxPieces || j.sentBack || m.Count(m.Anchor()) == m.Assigned() {
		return false
	}
	pieces, last := 0, slotmap.GroupID("")
	for i := 0; i < len(ops) && pieces <= maxPieces; i++ {
		switch op := &ops[i]; {
		case op.Place != nil:
		case !mayJoinBatch(op):
			return false
		case m.Owner(uint16(op.Slot)) != last:
			pieces, last = pieces+1, m.Owner(uint16(op.Slot))
		}
	}
	return pieces > maxPieces
}

// mayJoinBatch reports whether an op of one slot would not keep a batch waiting for long.
func mayJoinBatch(op *fsm.Op) bool {
	if op.Slot < 0 || beginsPiece(op) {
		return false
	}
	if isTransaction(op) {
		long := func(q fsm.Op) bool { return q.Place == nil && !isShort(&q) }
		return !slices.ContainsFunc(op.Queue, long)
	}
	return isShort(op)
}

func isShort(op *fsm.Op) bool {
	s := op.Spec
	return s.Flags&(command.AllSlots|command.Script|command.Builds) == 0 &&
		(s.Flags.Has(command.Write) || s.Quick() || s.JoinsWrites(op.Args))
}

// hears reports whether there is a link to a group whose leader is not silent.
func (p *Proxy) hears(group slotmap.GroupID) bool { return p.participant(group) != nil }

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

// groupOf returns the group that has to run an op, or else the error for its client. An op that
// crosses goes to the anchor.
func (j *job) groupOf(
	m *slotmap.Map, op *fsm.Op,
) (group slotmap.GroupID, crosses bool, problem string) {
	o := owners{m: m}
	if op.Slot >= 0 {
		o.addSlot(uint16(op.Slot))
	} else {
		o.addKeys(op)
	}
	for i := range op.Watch {
		o.addSlot(slotmap.KeySlot(op.Watch[i].Key))
	}
	// SCAN and RANDOMKEY have a slot, which counts only outside of transactions.
	all := o.anySlot || (op.Slot < 0 || len(op.Queue) > 0) && has(op, command.AllSlots)
	crosses = o.several || op.Slot < 0 && j.reaches(op)
	if o.unowned || all && m.Assigned() < slotmap.SlotCount {
		return "", false, resp.ErrNoOwner
	}
	if o.group != "" && !all && !crosses {
		return o.group, false, ""
	}
	if group = m.Anchor(); group == "" {
		return "", false, resp.ErrNoOwner
	}
	// A group refuses an op over all slots unless all its gates are open: the map may be behind.
	return group, crosses || all && m.Count(group) < slotmap.SlotCount, ""
}

// owners finds the groups that own some slots.
type owners struct {
	m       *slotmap.Map
	group   slotmap.GroupID // one of them
	several bool
	unowned bool // a slot is
	anySlot bool // a command may read keys that it does not name
}

func (o *owners) addSlot(slot uint16) {
	switch owner := o.m.Owner(slot); {
	case owner == "":
		o.unowned = true
	case o.group == "":
		o.group = owner
	case o.group != owner:
		o.several = true
	}
}

func (o *owners) addKeys(op *fsm.Op) {
	for i := range op.Queue {
		o.addKeys(&op.Queue[i])
	}
	if op.Place != nil || isTransaction(op) {
		return
	}
	o.anySlot = o.anySlot || op.Spec.ReadsAnySlot(op.Args)
	var room [16]int
	keys, _ := op.Spec.AppendKeyPositions(room[:0], op.Args)
	for _, at := range keys {
		o.addSlot(slotmap.KeySlot(op.Args[at]))
	}
}
