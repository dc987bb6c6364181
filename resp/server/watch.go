package server

import (
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// WATCH notes the revisions of keys, and EXEC has the state machine compare them.
//
// A WATCH behind writes of its pipeline has to see their result, which would take an entry for each
// transaction. So the pending request holds it, together with the MULTI, the queued commands and
// the quick reads of its slot that follow it.
//
//   - If EXEC joins the same request, the WATCH is dropped (dropWatch). A request runs without a
//     break, so no key can change between the two.
//   - Otherwise the request ends before the WATCH (splitAtWatch). The WATCH and the rest run when
//     it is answered.

// heldWatch is a WATCH that the pending request holds.
type heldWatch struct {
	at, own int      // its index in the request's ops, 0 if none is held, and in pipeline.own
	op      fsm.Op   // the command
	rest    []fsm.Op // what splitAtWatch has taken out behind it
	dropped bool     // the request has a transaction whose WATCH was dropped
}

func (h *heldWatch) held() bool { return h.at > 0 }

// mayHoldWatch reports whether a WATCH is the first of its transaction, and is unlikely to fail.
func mayHoldWatch(c *Conn, q *call) bool {
	return !c.pipeline.watch.held() && !c.tx.open && len(c.tx.watch) == 0 && !q.cross &&
		len(q.args) <= maxKeptKeys &&
		(c.standalone || !c.pipeline.forwards() && !c.srv.inHandover(uint16(q.slot)))
}

func (p *pipeline) holdWatch(q *call) {
	h := &p.watch
	h.at, h.own = len(p.request.Ops), len(p.own)
	h.op.Spec, h.op.Args, h.op.Slot = q.spec, q.args, q.slot
	p.answer((*resp.Writer).OK)
}

// needsWatch reports whether a command that is not queued has to wait until the held WATCH has run.
// The proxy of a standalone port may cut a request between a read and EXEC.
func (q *call) needsWatch(c *Conn) bool {
	if f := q.front; f != nil {
		return f.prepare != nil || f.selects
	}
	return q.write || q.cross || q.slot != c.pipeline.watch.op.Slot || c.standalone
}

// dropWatch drops the held WATCH if the transaction is sure to join the request, and reports
// whether it did. Transaction and reads have one slot, so a gate refuses all of them or none. The
// transaction is then not repeated here: its keys may have changed since the reads.
func (p *pipeline) dropWatch(tx *transaction) bool {
	h := &p.watch
	if !h.held() || !tx.write || tx.pauses || tx.cross || tx.slot != h.op.Slot {
		return false
	}
	h.at, h.dropped = 0, true
	return true
}

// settleWatch lets the held WATCH run, if there is one.
func (p *pipeline) settleWatch() {
	if p.watch.held() {
		p.commit()
	}
}

// splitAtWatch takes the held WATCH and what follows it out of the request.
func (p *pipeline) splitAtWatch() {
	if h, r := &p.watch, p.request; h.held() {
		h.rest = slices.Clone(r.Ops[h.at+1:])
		r.Ops, p.own = slices.Delete(r.Ops, h.at, len(r.Ops)), p.own[:h.own]
	}
}

// run answers what splitAtWatch has taken out of a request.
func (h *heldWatch) run(c *Conn) {
	if !h.held() {
		return
	}
	c.yieldLoop()
	mark := c.out.Len()
	c.tx.watchAll(&h.op, c.out)
	c.countErrorOf(&h.op, mark)
	for i := range h.rest {
		op, mark := &h.rest[i], c.out.Len()
		if op.Place != nil {
			op.Place.Reply(c.out)
			continue
		}
		if text := c.reads.runProved(op, false); text != "" {
			c.out.Error(text)
		}
		c.noteTime(op)
		c.countErrorOf(op, mark)
	}
}

// watchedKey is a key of a database.
type watchedKey struct {
	database uint32
	key      string
}

// watchKeys is WATCH.
func watchKeys(_ *Server, c *Conn, args [][]byte, w *resp.Writer) {
	if c.tx.open {
		w.Error(resp.ErrWatchInsideMulti)
		return
	}
	c.tx.watchAll(&fsm.Op{Spec: c.call.spec, Args: args, Slot: c.call.slot}, w)
}

// watchAll notes the state of keys. A key that is watched already keeps its first note.
func (tx *transaction) watchAll(op *fsm.Op, w *resp.Writer) {
	before := len(tx.watch)
	for _, key := range op.Args[1:] {
		if text := tx.watchKey(op, key); text != "" {
			tx.undoWatch(before)
			w.Error(text)
			return
		}
	}
	tx.c.showWatched(len(tx.watch))
	w.OK()
}

// watchKey notes the state of a key; text is why it cannot.
func (tx *transaction) watchKey(op *fsm.Op, key []byte) (text string) {
	c := tx.c
	as := watchedKey{c.session.database, string(key)}
	if _, known := tx.watched[as]; known {
		return ""
	}
	if len(tx.watch) >= maxWatchedKeys {
		return errTooManyWatched
	}
	proxied := c.standalone || c.srv.spans()
	note, absent, err := tx.observe(key, proxied)
	if err != nil && proxied {
		return resp.ErrorText(err)
	}
	if errors.Is(err, ErrNotOwned) && c.handover.awaitHandover(int32(slotmap.KeySlot(key))) {
		note, absent, err = tx.observe(key, proxied)
	}
	if err != nil {
		return c.srv.redirect(&fsm.Op{Spec: op.Spec, Slot: op.Slot}, asker{caller: &c.caller})
	}
	note.Key = slices.Clone(key)
	if tx.watched == nil {
		tx.watched = map[watchedKey]*fsm.AbsentWatch{}
	}
	tx.watch, tx.watched[as] = append(tx.watch, note), absent
	tx.addMemory(watchedBytes + 3*int64(len(key)))
	return ""
}

// observe returns the state of a key, and a watch of it if it is absent.
func (tx *transaction) observe(key []byte, proxied bool) (fsm.Watch, *fsm.AbsentWatch, error) {
	c := tx.c
	if c.standalone {
		note, err := c.srv.proxy.Watch(c.ctx, c.session.database, key)
		return note, nil, err
	}
	if len(tx.watch) == 0 {
		tx.watchedState, tx.watchedFence = c.srv.inspect.Data().StateID(), c.srv.topology.Map().Fence
	}
	absent := c.srv.events.Absent().Watch(c.session.database, key)
	watch := c.srv.shard.Watch
	if proxied {
		watch = c.srv.proxy.Watch
	}
	note, err := watch(c.ctx, c.session.database, key)
	if err != nil || note.Exists {
		absent.End()
		return note, nil, err
	}
	return note, absent, nil
}

// forgetWatched truncates the list of watched keys to the length kept.
func (tx *transaction) forgetWatched(kept int) {
	tx.c.unwatch(tx.watch[kept:])
	for _, note := range tx.watch[kept:] {
		as := watchedKey{note.Database, string(note.Key)}
		tx.watched[as].End()
		delete(tx.watched, as)
		tx.addMemory(-watchedBytes - 3*int64(len(note.Key)))
	}
	clear(tx.watch[kept:])
	tx.watch = tx.watch[:kept]
}

// undoWatch is forgetWatched after a WATCH that has failed. It also frees the capacity, which is
// not counted, if that WATCH had added most of the keys.
func (tx *transaction) undoWatch(kept int) {
	grown := len(tx.watch) > 2*kept
	tx.forgetWatched(kept)
	if grown {
		tx.watch, tx.watched = slices.Clone(tx.watch), maps.Collect(maps.All(tx.watched))
	}
}

func unwatch(_ *Server, c *Conn, _ [][]byte, w *resp.Writer) {
	c.tx.forgetWatched(0)
	c.tx.watch, c.tx.watched = nil, nil
	c.showWatched(0)
	w.OK()
}

// endWatches ends the watches of absent keys, and those that the proxy keeps.
func (tx *transaction) endWatches() {
	tx.c.unwatch(tx.watch)
	for _, absent := range tx.watched {
		absent.End()
	}
	tx.watched = nil
	tx.c.showWatched(0)
}

// showWatched tells CLIENT LIST and INFO how many keys the client watches.
func (c *Conn) showWatched(keys int) {
	switch was := c.shared.watched.Swap(int32(keys)); {
	case was == 0 && keys > 0:
		c.srv.watching.Add(1)
	case was > 0 && keys == 0:
		c.srv.watching.Add(-1)
	}
}

// impossibleRev is a revision that no key has.
const impossibleRev = math.MaxUint64

// failIncomparable makes the comparison of a watched key fail if its revision may have been given
// out again: the state was replaced, or the slot has had another owner.
func (tx *transaction) failIncomparable() {
	s := tx.c.srv
	for i := range tx.watch {
		if w := &tx.watch[i]; s.inspect.Data().StateID() != tx.watchedState ||
			s.topology.Map().OwnedSince(slotmap.KeySlot(w.Key)) > tx.watchedFence {
			w.Exists, w.Rev = true, impossibleRev
		}
	}
}

// failAppeared makes the comparison of a watched key fail if the key was absent and has existed
// since: see keyspace/absent.go.
func (tx *transaction) failAppeared() {
	if !slices.ContainsFunc(tx.watch, func(w fsm.Watch) bool { return !w.Exists }) {
		return
	}
	tx.c.pipeline.commit() // the client's own writes count too
	for i := range tx.watch {
		w := &tx.watch[i]
		if !w.Exists && tx.watched[watchedKey{w.Database, string(w.Key)}].Appeared() {
			w.Exists, w.Rev = true, impossibleRev
		}
	}
}
