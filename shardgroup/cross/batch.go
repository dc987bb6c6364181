package cross

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The evaluation of a batch. An op sends steps to the parts, and gets a function that writes its
// reply from their results. Steps are only collected until somebody needs a result, or the batch is
// complete (flush). Each part does its steps in the order in which they were sent.

// maxOpBytes bounds the arguments of an op.
const maxOpBytes = 16 << 20

// Why a batch is given up, besides the errors of its groups.
var (
	errNoAnchor   = errors.New("the anchor's part did not open")
	errNoDecision = errors.New("the decision did not count, or its outcome is unknown")
	errResults    = errors.New("a part has sent more results than it had steps")
)

// batch is one attempt to run some jobs.
type batch struct {
	c      *Coordinator
	ctx    context.Context
	slots  *slotmap.Map
	anchor Anchor // nil unless this node leads the anchor
	name   fsm.Batch
	began  time.Time // or when a part last opened
	bytes  int       // of steps and results
	ops    int       // that were begun

	known  []*part // of the groups that were looked up
	parts  []*part // those that have been sent a step
	turns  []*turn
	turn   *turn          // that is being evaluated
	served []fsm.AlarmKey // keys whose waiters have had their turn
	clock  opClock

	spoiled bool  // some turn is
	crowded bool  // see fsm.Crowded
	failure error // of a group
}

// part is a group's share of a batch.
type part struct {
	id     slotmap.GroupID
	group  Group
	steps  []byte
	asked  []*asked // one for each of steps
	shared bool     // those are of several ops

	open     bool // it was asked to open
	unopened bool // and has failed to
	wrote    bool
	alarmed  bool // it has set an alarm
	results  []byte
	err      error
}

// asked is a step that was sent. Its result is valid after the next flush, if the batch is intact.
type asked struct {
	fsm.Result
	turn *turn
	op   int
}

// reply writes the reply to a command, after the next flush.
type reply func(w *resp.Writer)

// turn is a job in a batch.
type turn struct {
	job      *Job
	ran      int // ops so far
	replies  []reply
	messages []fsm.Message
	waits    *waiter // if its command has found nothing

	spoiled   bool   // an op cannot run, and the batch must not commit
	spoiledAt int    // the first such op
	problem   string // its error; "": it may be sent again
}

func (c *Coordinator) newBatch(ctx context.Context) *batch {
	m := c.dep.Map()
	b := &batch{c: c, ctx: ctx, slots: m, began: time.Now(),
		name: fsm.Batch{Anchor: m.Anchor(), Fence: m.Fence, Number: newNumber()}}
	if b.name.Anchor != "" && c.usable(b.name.Anchor) != nil {
		b.anchor = c.dep.Anchor(b.name.Anchor)
	}
	return b
}

// intact reports whether the batch can still commit.
func (b *batch) intact() bool { return !b.spoiled && !b.crowded && b.failure == nil }

func (b *batch) hasRoom() bool {
	return b.intact() && (len(b.turns) == 0 ||
		b.ops < b.c.mostOps && b.bytes < gatherBytes && time.Since(b.began) < gatherTime)
}

// fails notes the first error of a group. err may be nil.
func (b *batch) fails(err error) { b.failure = cmp.Or(b.failure, err) }

// spoil takes an op out of the batch, with an error or to be sent again.
func (b *batch) spoil(t *turn, op int, problem string) {
	if !t.spoiled || op < t.spoiledAt {
		b.spoiled, t.spoiled, t.spoiledAt, t.problem = true, true, op, problem
	}
}

// refuse spoils the op that is being evaluated.
func (b *batch) refuse(problem string) { b.spoil(b.turn, b.turn.ran, problem) }

// take evaluates the ops of a job, as far as their groups can be reached.
func (b *batch) take(j *Job) {
	r := j.Request
	ops := r.Ops[:cmp.Or(j.ops, len(r.Ops))]
	if i := slices.IndexFunc(ops, func(op fsm.Op) bool { return !b.mayRun(&op) }); i >= 0 {
		ops = ops[:i]
	}
	switch {
	case sizeOf(&r.Ops[0]) > maxOpBytes:
		b.c.fail(j, resp.ErrCrossLarge)
		return
	case len(ops) == 0 || j.Client.Gone() || j.withdrawn.Load() || r.Dismissed != nil && r.Dismissed():
		b.c.sendBack(j)
		return
	case ops[0].Waits && j.waiter == nil:
		b.serveWaiters(b.c.waiters.before(&ops[0])...)
	}
	t := &turn{job: j}
	b.turns, b.turn = append(b.turns, t), t
	for ; t.ran < len(ops) && (t.ran == 0 || b.hasRoom()); t.ran++ {
		b.ops++
		b.clock.begin()
		t.replies = append(t.replies, b.op(&ops[t.ran]))
	}
}

// mayRun reports whether an op is within the limit, and the groups of its known keys are there.
func (b *batch) mayRun(op *fsm.Op) bool {
	return b.anchor != nil && sizeOf(op) <= maxOpBytes && b.reaches(op)
}

func (b *batch) reaches(op *fsm.Op) bool {
	there := func(key []byte) bool { return b.usable(b.owner(key)) }
	for i := range op.Queue {
		if !b.reaches(&op.Queue[i]) {
			return false
		}
	}
	for i := range op.Watch {
		if !there(op.Watch[i].Key) {
			return false
		}
	}
	if op.Spec == nil || op.Spec.Flags.Has(command.Exec) {
		return true
	}
	var room [16]int
	keys, _ := op.Spec.AppendKeyPositions(room[:0], op.Args)
	return !slices.ContainsFunc(keys, func(at int) bool { return !there(op.Args[at]) })
}

func sizeOf(op *fsm.Op) (bytes int) {
	for i := range op.Queue {
		bytes += sizeOf(&op.Queue[i])
	}
	for _, a := range op.Args {
		bytes += len(a) + 1
	}
	return bytes
}

func (b *batch) owner(key []byte) slotmap.GroupID { return b.slots.Owner(slotmap.KeySlot(key)) }

func (b *batch) usable(id slotmap.GroupID) bool { return b.lookUp(id) != nil }

// lookUp returns the part of a group, which may not belong to the batch yet, or nil.
func (b *batch) lookUp(id slotmap.GroupID) *part {
	for _, p := range b.known {
		if p.id == id {
			return p.orNil()
		}
	}
	p := &part{id: id}
	if id != "" {
		p.group = b.c.usable(id)
	}
	b.known = append(b.known, p)
	return p.orNil()
}

func (p *part) orNil() *part {
	if p.group == nil {
		return nil
	}
	return p
}

// part adds a group to the batch. It returns nil if the group cannot be reached.
func (b *batch) part(id slotmap.GroupID) *part {
	p := b.lookUp(id)
	if p != nil && !slices.Contains(b.parts, p) {
		b.parts = append(b.parts, p)
		p.steps, p.asked = b.c.waiters.clearAlarms(id)
	}
	return p
}

// send adds a step of the op that is being evaluated to a group's part.
func (b *batch) send(group slotmap.GroupID, s *fsm.Step) *asked {
	a := &asked{turn: b.turn, op: b.turn.ran}
	switch p := b.part(group); {
	case group == "":
		b.refuse(resp.ErrNoOwner)
	case p == nil:
		b.refuse("")
	default:
		p.share(a)
		before := len(p.steps)
		p.steps, p.asked = s.AppendTo(p.steps), append(p.asked, a)
		b.bytes += len(p.steps) - before
	}
	return a
}

// share tells the part if the next step is not of the same op as those that wait.
func (p *part) share(next *asked) {
	if p.shared || len(p.asked) == 0 {
		return
	}
	if last := p.asked[len(p.asked)-1]; last.turn != nil &&
		(last.turn != next.turn || last.op != next.op) {
		s := fsm.Step{Kind: fsm.StepShares, Args: [][]byte{nil}}
		p.steps, p.asked, p.shared = s.AppendTo(p.steps), append(p.asked, &asked{}), true
	}
}

// flush has the parts do their steps, and reports whether the batch is still intact.
func (b *batch) flush() bool {
	var due []*part
	for _, p := range b.parts {
		if len(p.asked) > 0 {
			due = append(due, p)
		}
	}
	if !b.intact() || len(due) == 0 {
		return b.intact()
	}
	opens := slices.ContainsFunc(due, func(p *part) bool { return !p.open })
	if !b.each(due, b.run) {
		return false
	}
	for _, p := range due {
		b.takeResults(p)
	}
	if opens { // the wait for a group is nobody's fault
		b.began = time.Now()
		b.clock.begin()
	}
	return b.intact()
}

// run sends a part its steps.
func (b *batch) run(p *part) (err error) {
	var patience time.Duration
	if !p.open {
		p.open, patience = true, b.c.patience()
	}
	p.results, p.wrote, err = p.group.Run(b.ctx, b.name.Number, patience, p.steps)
	p.unopened = patience > 0 && err != nil
	return err
}

// each calls f for parts at once, and reports whether none has failed.
func (b *batch) each(parts []*part, f func(*part) error) bool {
	var others sync.WaitGroup
	for i, p := range parts {
		if i < len(parts)-1 {
			others.Go(func() { p.err = f(p) })
		} else {
			p.err = f(p)
		}
	}
	others.Wait()
	for _, p := range parts {
		b.fails(p.err)
	}
	return b.failure == nil
}

func (b *batch) takeResults(p *part) {
	rest := p.results
	b.bytes += len(rest)
	for _, a := range p.asked {
		var err error
		switch rest, err = a.Decode(rest); {
		case err != nil:
			b.fails(err)
		case a.Status == fsm.Crowded:
			b.crowded = true
			return
		case a.turn == nil:
		case a.Status == fsm.Refused:
			b.spoil(a.turn, a.op, "")
		case a.Status == fsm.Failed:
			b.spoil(a.turn, a.op, string(a.Reply))
		}
	}
	if len(rest) > 0 {
		b.fails(errResults)
	}
	p.steps, p.asked, p.shared, p.results = p.steps[:0], p.asked[:0], false, nil
}
