package cross

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The ways in which one command crosses (command.Crossing), but for borrowing (borrow.go). None
// knows what a command does: it chooses who runs it with which keys, and puts the replies together.

// call is a command that looks at keys.
type call struct {
	spec     *command.Spec
	args     [][]byte
	database uint32
	flags    fsm.StepFlags
	mayWait  bool
	keys     []int // their positions
}

// newCall returns the call of an op whose reply is for w.
func newCall(op *fsm.Op, w *resp.Writer) *call {
	c := &call{spec: op.Spec, args: op.Args, database: op.Database, mayWait: op.Waits}
	c.keys, _ = op.Spec.KeyPositions(op.Args)
	if w.Proto() == 3 {
		c.flags |= fsm.StepRESP3
	}
	if op.NoTouch {
		c.flags |= fsm.StepNoTouch
	}
	return c
}

// step returns the step that runs the command with some arguments.
func (c *call) step(args [][]byte, more fsm.StepFlags) *fsm.Step {
	return &fsm.Step{Database: c.database, Args: args, Flags: c.flags | more}
}

// with returns the arguments with only some of the keys.
func (c *call) with(kept ...int) [][]byte { return c.spec.WithKeys(c.args, c.keys, kept) }

// write is the reply of a step that has run a whole command.
func (a *asked) write(w *resp.Writer) { w.AppendReplies(a.Reply, a.Errors, false) }

// failed reports whether a step was answered with an error.
func (a *asked) failed() bool { return len(a.Reply) > 0 && a.Reply[0] == '-' }

// nothing stands for a reply that is never written.
func nothing(*resp.Writer) {}

// share is the keys of a command that one group has.
type share struct {
	group slotmap.GroupID
	keys  []int
	asked *asked
}

// shares returns them in the order of their first keys, and the number of each key's share.
func (b *batch) shares(c *call) (all []share, of []int) {
	of = make([]int, len(c.keys))
	for i, at := range c.keys {
		group := b.owner(c.args[at])
		n := slices.IndexFunc(all, func(s share) bool { return s.group == group })
		if n < 0 {
			n, all = len(all), append(all, share{group: group})
		}
		of[i], all[n].keys = n, append(all[n].keys, at)
	}
	return all, of
}

// command evaluates a command. The reply must not be written unless the batch is intact.
func (b *batch) command(c *call) reply {
	shares, of := b.shares(c)
	way := c.spec.Cross
	if len(shares) == 1 && !c.mayWait && !c.spec.ReadsAnySlot(c.args) {
		return b.send(shares[0].group, c.step(c.args, 0)).write
	}
	if problem := c.spec.Check(c.args, &command.Args{AnySlot: true}); problem != "" {
		return func(w *resp.Writer) { w.Error(problem) }
	}
	switch {
	case len(shares) == 0:
		return b.overAll(c)
	case way == command.ByStream:
		return b.byStream(c)
	case way == command.TakesList || way == command.TakesZSet:
		return b.takeFirst(c)
	case way >= command.Borrows:
		return b.borrow(c, shares)
	}
	for i := range shares {
		s := &shares[i]
		s.asked = b.send(s.group, c.step(c.with(s.keys...), 0))
	}
	return func(w *resp.Writer) { merge(w, way, shares, of) }
}

// overAll evaluates a command over all slots. The groups' gates must be open for each slot: one
// that is being handed over is nowhere, and no slot is in two groups at one moment.
func (b *batch) overAll(c *call) reply {
	if c.spec.Pick == command.ByCursor {
		return b.send(b.slots.Owner(command.ScanSlot(c.args[1])), c.step(c.args, 0)).write
	}
	if b.slots.Assigned() < slotmap.SlotCount {
		b.refuse(resp.ErrNoOwner)
	}
	var shares []share
	for _, g := range b.slots.Groups() {
		if b.slots.Count(g.ID) > 0 {
			shares = append(shares, share{asked: b.send(g.ID, c.step(c.args, 0))})
		}
	}
	if !b.await() {
		return nothing
	}
	open := 0
	for _, s := range shares {
		open += s.asked.Slots
	}
	if open != slotmap.SlotCount {
		b.refuse("")
	}
	return func(w *resp.Writer) { merge(w, c.spec.Cross, shares, nil) }
}

// merge writes one reply for those of all groups.
func merge(w *resp.Writer, way command.Crossing, shares []share, of []int) {
	if i := slices.IndexFunc(shares, func(s share) bool { return s.asked.failed() }); i >= 0 {
		shares[i].asked.write(w)
		return
	}
	sum, rests := 0, make([][]byte, len(shares))
	for i, s := range shares {
		var n int
		n, rests[i] = head(s.asked.Reply)
		sum += n
	}
	switch way {
	case command.Sums:
		w.Int(int64(sum))
	case command.Gathers:
		w.Array(sum)
		for _, elements := range rests {
			w.Raw(elements)
		}
	case command.ByKey:
		w.Array(len(of))
		for _, n := range of {
			end := resp.Skip(rests[n])
			w.Raw(rests[n][:end])
			rests[n] = rests[n][end:]
		}
	case command.Picks: // a reply with a key has more than one line
		picked := 0
		for _, i := range rand.Perm(len(shares)) {
			if len(rests[i]) > 0 {
				picked = i
			}
		}
		shares[picked].asked.write(w)
	default:
		shares[0].asked.write(w)
	}
}

// head returns the number in the first line of a reply, 0 if there is none, and what follows it.
func head(reply []byte) (n int, rest []byte) {
	line, rest, _ := bytes.Cut(reply, []byte("\r\n"))
	if len(line) > 1 {
		n, _ = strconv.Atoi(string(line[1:]))
	}
	return max(n, 0), rest
}

// takeFirst evaluates a command that takes from the first key that exists. One that has waited goes
// on waiting for a value of its kind.
func (b *batch) takeFirst(c *call) reply {
	found := b.look(c, c.keys)
	if !b.await() {
		return nothing
	}
	for i, at := range c.keys {
		if b.ends(c, found[i]) {
			return b.send(b.owner(c.args[at]), c.step(c.with(at), 0)).write
		}
	}
	if c.mayWait {
		return b.wait(c, c.keys, c.args)
	}
	return (*resp.Writer).NullArray
}

// look asks for the kinds of keys.
func (b *batch) look(c *call, keys []int) []*asked {
	found := make([]*asked, len(keys))
	for i, at := range keys {
		found[i] = b.lend(c, c.args[at], command.SharePresence)
	}
	return found
}

// ends reports whether a command that may wait has an answer for a key that was looked at.
func (b *batch) ends(c *call, found *asked) bool {
	kind := found.Loan.Kind
	return kind == c.spec.Cross.Awaits() || kind != 0 && b.turn.job.waiter == nil
}

// byStream evaluates XREAD or XREADGROUP. An error of one stream is the whole reply, so a command
// that writes tries all streams first. An XREAD that has waited passes over other kinds of values.
func (b *batch) byStream(c *call) reply {
	each := func(flags fsm.StepFlags) (all []*asked, failed *asked) {
		for _, at := range c.keys {
			all = append(all, b.send(b.owner(c.args[at]), c.step(c.with(at), flags)))
		}
		b.await()
		if i := slices.IndexFunc(all, (*asked).failed); i >= 0 {
			failed = all[i]
		}
		return all, failed
	}
	writes := c.spec.Flags.Has(command.Write)
	if writes {
		if _, failed := each(fsm.StepTries); failed != nil {
			return failed.write
		}
	}
	var flags fsm.StepFlags
	if c.mayWait {
		flags = fsm.StepWaits
	}
	all, failed := each(flags)
	switch {
	case !b.intact():
		return nothing
	case failed != nil && (writes || b.turn.job.waiter == nil):
		return failed.write
	}
	var streams [][]byte
	args := slices.Clone(c.args)
	for i, a := range all {
		if n, rest := head(a.Reply); a.Status == fsm.Waited {
			args[c.keys[i]+len(all)] = bytes.Clone(a.Reply)
		} else if n > 0 {
			streams = append(streams, rest)
		}
	}
	if len(streams) == 0 && c.mayWait {
		return b.wait(c, c.keys, args)
	}
	return func(w *resp.Writer) { writeStreams(w, streams) }
}

func writeStreams(w *resp.Writer, streams [][]byte) {
	switch {
	case len(streams) == 0:
		w.NullArray()
	case w.Proto() == 3:
		w.Map(len(streams))
	default:
		w.Array(len(streams))
	}
	for _, s := range streams {
		w.Raw(s)
	}
}
