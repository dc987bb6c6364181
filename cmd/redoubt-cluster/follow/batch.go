package follow

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/target"
	"github.com/redoubtdb/redoubt/persistence/aof"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// batchBytes is how much of the stream goes into a batch; twice that if a transaction goes on.
	batchBytes = 1 << 20
	// targetPatience is how long a master of the target may be missing.
	targetPatience = time.Minute
)

// batch is commands of the stream that are not sent yet, in their order.
type batch struct {
	text []byte
	ops  []op
	from int64 // the offset at which it began

	inTransaction bool
	first         int // the transaction's first op; -1: it cannot be sent whole
}

// op is a command, or a transaction.
type op struct {
	db         int
	slot       uint16
	start, end int // of its commands in the batch's text
	queued     int // how many commands a transaction has; 0: it is none
	done       bool
}

func (b *batch) isFull(offset int64) bool {
	return offset-b.from >= batchBytes && (!b.inTransaction || offset-b.from >= 2*batchBytes)
}

func (b *batch) add(db int, slot uint16, oneSlot bool, args ...[]byte) {
	start := len(b.text)
	b.text = append(strconv.AppendInt(append(b.text, '*'), int64(len(args)), 10), "\r\n"...)
	for _, arg := range args {
		b.text = client.AppendWord(b.text, arg)
	}
	b.ops = append(b.ops, op{db: db, slot: slot, start: start, end: len(b.text)})
	if !oneSlot {
		b.first = -1
	}
}

func (b *batch) beginTransaction() { b.inTransaction, b.first = true, len(b.ops) }

// endTransaction makes one op of the transaction's commands, if they have one slot and database.
func (b *batch) endTransaction() {
	whole := b.inTransaction && b.first >= 0 && len(b.ops)-b.first > 1
	if b.inTransaction = false; !whole {
		return
	}
	all, ops := b.ops[b.first], b.ops[b.first:]
	if !slices.ContainsFunc(ops, func(o op) bool { return o.db != all.db || o.slot != all.slot }) {
		all.end, all.queued = len(b.text), len(ops)
		b.ops = append(b.ops[:b.first], all)
	}
}

func (b *batch) reset(offset int64) {
	if cap(b.text) > 4*batchBytes {
		b.text = nil
	}
	b.text, b.ops, b.from, b.first = b.text[:0], b.ops[:0], offset, -1
}

// pipes are an applier's connections to the masters of the target.
type pipes struct {
	all    map[string]*pipe
	bySlot []*pipe // nil: the owners are to be read anew. They stay the same for a batch
}

// pipe is the connection to one master, and its part of a batch.
type pipe struct {
	addr    string
	conn    *client.Conn
	name    string // of the connection, while commands may still be on their way in it
	db      int
	highest int // the highest database that the node is known to have
	ops     []*op
	out     []byte
	lost    bool // a command has failed for want of a master
}

func (p *pipes) route(t *target.Cluster) {
	if p.all == nil {
		p.all = map[string]*pipe{}
	}
	p.bySlot = make([]*pipe, slotmap.SlotCount)
	for slot := range p.bySlot {
		addr := t.Owner(uint16(slot))
		if p.all[addr] == nil {
			p.all[addr] = &pipe{addr: addr}
		}
		p.bySlot[slot] = p.all[addr]
	}
}

func (p *pipes) close() {
	for _, pipe := range p.all {
		pipe.close()
	}
}

func (p *pipe) close() {
	if p.conn != nil {
		p.conn.Close()
		p.conn = nil
	}
}

// flush sends the batch, once. What has not certainly been done puts its keys in doubt.
func (a *applier) flush(ctx context.Context) error {
	b := &a.batch
	defer b.reset(a.offset)
	if len(b.ops) == 0 {
		return nil
	}
	if a.pipes.bySlot == nil {
		a.pipes.route(a.target)
	}
	for i := range b.ops {
		p := a.pipes.bySlot[b.ops[i].slot]
		p.ops = append(p.ops, &b.ops[i])
	}
	var sending sync.WaitGroup
	for _, p := range a.pipes.all {
		if len(p.ops) > 0 { // the end of the migration lets a batch finish
			sending.Go(func() { p.send(context.WithoutCancel(ctx), &a.to, b.text) })
		}
	}
	sending.Wait()
	a.doubtFailed()
	var errs []error
	for _, p := range a.pipes.all {
		if p.ops = p.ops[:0]; p.lost {
			p.lost, a.pipes.bySlot = false, nil
			a.doubts.due = time.Time{} // the mend waits for the new master
			errs = append(errs, a.fence(ctx, p))
		}
	}
	return errors.Join(errs...)
}

// send sends the pipe's ops, and marks those that are done.
func (p *pipe) send(ctx context.Context, to *access.Access, text []byte) {
	err := p.open(ctx, to)
	if err == nil {
		err = p.conn.Send(p.pipeline(text), access.CallTimeout).Err
	}
	for _, o := range p.ops {
		if err == nil {
			err = p.receive(o)
		}
	}
	if err != nil {
		p.close()
		p.lost = true
	}
}

// open connects, and makes sure that no SELECT of the pipeline will fail.
func (p *pipe) open(ctx context.Context, to *access.Access) (err error) {
	if p.addr == "" {
		return errors.New("a slot has no master")
	}
	if p.conn == nil {
		if p.conn, err = to.DialWithin(ctx, p.addr, access.CallTimeout); err != nil {
			return err
		}
		p.name, p.db, p.highest = "redoubt-follow-"+rand.Text(), 0, 0
		_, err = p.conn.Ask("CLIENT", "SETNAME", p.name)
	}
	for _, o := range p.ops {
		if err == nil && o.db > p.highest {
			p.db, p.highest = o.db, o.db
			_, err = p.conn.Ask("SELECT", strconv.Itoa(o.db))
		}
	}
	return err
}

func (p *pipe) pipeline(text []byte) []byte {
	p.out = p.out[:0]
	db := p.db
	for _, o := range p.ops {
		if o.db != db {
			db = o.db
			p.out = client.AppendCommand(p.out, "SELECT", strconv.Itoa(db))
		}
		if o.queued > 0 {
			p.out = client.AppendCommand(p.out, "MULTI")
		}
		if p.out = append(p.out, text[o.start:o.end]...); o.queued > 0 {
			p.out = client.AppendCommand(p.out, "EXEC")
		}
	}
	return p.out
}

// receive reads the answers to an op. It fails if the connection is of no more use.
func (p *pipe) receive(o *op) error {
	if o.db != p.db {
		if err := p.conn.Receive().Err; err != nil {
			return err
		}
		p.db = o.db
	}
	answers, done := 1, true
	if o.queued > 0 {
		answers = o.queued + 2
	}
	for range answers {
		reply := p.conn.Receive()
		if reply.Err != nil && client.Broken(reply) {
			return reply.Err
		}
		again, _ := target.Judge(reply.Value)
		p.lost = p.lost || again
		done = done && reply.Err == nil && !slices.ContainsFunc(reply.Value.Array(), isError)
	}
	o.done = done
	return nil
}

func isError(v resp.Value) bool { return v.Type() == resp.Error }

// doubtFailed puts in doubt the keys of the ops that are not done, and of later ones that have
// used such a key.
func (a *applier) doubtFailed() {
	b := &a.batch
	first := slices.IndexFunc(b.ops, func(o op) bool { return !o.done })
	if first < 0 {
		return
	}
	commands := aof.NewReader(bytes.NewReader(b.text[b.ops[first].start:]), 0)
	for _, o := range b.ops[first:] {
		for range max(1, o.queued) {
			args, err := commands.Next()
			if err != nil {
				panic(fmt.Sprint("follow: a batch cannot be read: ", err))
			}
			if spec := a.findKeys(o.db, args); !o.done || a.doubts.skip(a.keys, a.offset) {
				a.doubtWritten(spec, args, a.offset)
			}
		}
	}
}

// fence makes sure that nothing of a broken connection runs after its keys have been fetched: the
// node has closed it, or is no master any more.
func (a *applier) fence(ctx context.Context, p *pipe) error {
	ctx, cancel := context.WithTimeout(ctx, targetPatience)
	defer cancel()
	return access.Poll(ctx, func() error {
		brief, cancel := context.WithTimeout(ctx, probeTimeout)
		defer cancel()
		_ = a.target.Refresh(brief) // if no node answers, the owners stay
		if _, master := a.target.Masters(target.AllSlots)[p.addr]; master && p.conn == nil &&
			p.name != "" {
			if _, err := a.to.Call(brief, p.addr, "CLIENT", "KILL", "NAME", p.name); err != nil {
				return err
			}
			p.name = ""
		}
		return nil
	})
}
