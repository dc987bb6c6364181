package cross

import (
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Transactions and scripts in a batch, and the limit on their time.

// op evaluates a command or a transaction.
func (b *batch) op(op *fsm.Op) reply {
	if op.Spec.Flags.Has(command.Exec) {
		return b.transaction(op)
	}
	return b.queued(op, nil)
}

// errorFor returns the reply to an op that has had no effect.
func errorFor(op *fsm.Op, text string) string {
	if op.Spec.Flags.Has(command.Exec) && !strings.HasPrefix(text, "EXECABORT") {
		return resp.ExecAbortFor(text)
	}
	return text
}

// transaction leaves out the replies that the frontend adds, as a group does.
func (b *batch) transaction(op *fsm.Op) reply {
	if !b.unchanged(op.Watch) {
		return (*resp.Writer).NullArray
	}
	replies := make([]reply, 0, len(op.Queue))
	var behind *fsm.Place
	for i := 0; i < len(op.Queue) && b.intact(); i++ {
		if q := &op.Queue[i]; q.Place == nil {
			replies = append(replies, b.queued(q, behind))
		} else if q.Place.Publishes {
			behind = q.Place
		}
	}
	return func(w *resp.Writer) {
		w.Array(len(op.Queue))
		for _, write := range replies {
			write(w)
		}
	}
}

// unchanged compares the watched keys of a transaction.
func (b *batch) unchanged(watches []fsm.Watch) bool {
	compared := make([]*asked, len(watches))
	for i, w := range watches {
		compared[i] = b.send(b.owner(w.Key),
			&fsm.Step{Kind: fsm.StepWatch, Database: w.Database, Args: [][]byte{w.Key}, Watch: w})
	}
	same := len(watches) == 0 || b.await()
	for _, a := range compared {
		same = same && a.Status != fsm.Changed
	}
	return same
}

// queued evaluates a command of a client. behind is as in fsm.Message.
func (b *batch) queued(op *fsm.Op, behind *fsm.Place) reply {
	out := b.turn.job.Request.W
	if fsm.NeedsGroup(op.Spec, op.Args) {
		return b.timed(op.Notes, newCall(op, out))
	}
	if b.c.scripter == nil {
		b.c.scripter = b.anchor.NewScripter()
	}
	run := fsm.Script{
		Header: fsm.Header{Level: slotmap.NewestLevel, Now: b.anchor.Now(), Seed: rand.Uint64()},
		Remote: b.callOfScript, Behind: behind, Begins: b.clock.watch,
	}
	w := out.Fresh()
	b.c.scripter.Run(op, w, &run)
	if b.clock.watch(nil); b.clock.over() && b.intact() {
		b.refuse(resp.ErrCrossLong)
	} else if run.AbortedBy != "" && b.intact() {
		b.refuse(run.AbortedBy)
	}
	b.turn.messages = append(b.turn.messages, run.Messages...)
	return func(out *resp.Writer) { out.Append(w) }
}

// timed is command that notes, if asked to, how long the reply took to get, and its size.
func (b *batch) timed(n *fsm.Notes, c *call) reply {
	if n == nil || !n.Timed {
		return b.command(c)
	}
	began := time.Now()
	write := b.command(c)
	return func(w *resp.Writer) {
		from := w.Len()
		write(w)
		n.Nanos, n.ReplyBytes = int64(time.Since(began)), w.Len()-from
	}
}

// callOfScript is the fsm.Remote of all scripts.
func (b *batch) callOfScript(op *fsm.Op, allowFull bool, w *resp.Writer) bool {
	c := newCall(op, w)
	if allowFull {
		c.flags |= fsm.StepAllowFull
	}
	write := b.command(c)
	if !b.await() {
		return false
	}
	write(w)
	return true
}

// await is flush for an op that needs a result.
func (b *batch) await() bool {
	if b.clock.over() && b.intact() {
		b.refuse(resp.ErrCrossLong)
	}
	return b.flush()
}

const (
	// An op may run for opTicks times opTick. A tick counts once however long it has taken, so an op
	// does not fail because this process or a leader was paused.
	opTick  = 100 * time.Millisecond
	opTicks = 10
)

// opClock counts the time of the op that is being evaluated.
type opClock struct {
	mu     sync.Mutex // guards all
	ticks  int
	last   time.Time // of the last tick; zero: over has not been called
	script *fsm.Evaluation
	timer  *time.Timer // runs while script is set
}

func (c *opClock) begin() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ticks, c.last = 0, time.Time{}
}

// over counts a tick if one is due, and reports whether the op has had its time.
func (c *opClock) over() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.count()
}

func (c *opClock) count() (over bool) {
	if now := time.Now(); c.last.IsZero() {
		c.last = now
	} else if now.Sub(c.last) >= opTick {
		c.ticks, c.last = c.ticks+1, now
	}
	return c.ticks >= opTicks
}

// watch stops a script when the time is over. nil ends that.
func (c *opClock) watch(script *fsm.Evaluation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.count()
	switch c.script = script; {
	case c.timer == nil:
		c.timer = time.AfterFunc(opTick, c.tick)
	case script != nil:
		c.timer.Reset(opTick)
	default:
		c.timer.Stop()
	}
}

func (c *opClock) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.script == nil:
	case c.count():
		c.script.End()
	default:
		c.timer.Reset(opTick - time.Since(c.last))
	}
}
