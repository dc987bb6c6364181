package fsm

import (
	"bytes"
	"cmp"
	"fmt"
	"sync/atomic"

	"github.com/google/btree"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Clients that wait for a key.
//
// A command that may wait, such as BLPOP, is a write in the log. If it finds nothing it adds a
// waiter to the replicated state, snapshots included. So the write that fills the key serves the
// waiter in the same entry, on all members alike, and no other client sees the element in between.
//
//  1. The command's handler calls command.Ctx.Wait, and the runner adds a waiter.
//  2. While there are waiters, each change that may end a wait (command.Ctx.Notify) is compared
//     with the keys that they wait for. Those that match are ready, in the order of their changes.
//  3. When the command, the transaction or the script is over, serveWaiters looks at the ready
//     keys. As long as such a key holds what is wanted, the waiters' commands run, the oldest
//     waiter's first. Their writes may make other keys ready. Those for which a stream has nothing
//     are passed over (waiters_stream.go).
//  4. A waiter ends without an element by an entry too (Ending): it times out; a
//     request withdraws it, since its client is gone or was unblocked; its slot is no longer served
//     here; or another term begins. Either it was served before that entry or it never is. So a
//     client gets an element or is told that there is none, and a client that has disconnected
//     consumes no element from that entry on.
//
// Only the member that has proposed the command knows its client (Waiting). It tells the client
// when the entry that ends the waiter has been applied here, also if another member leads by then.
// If the member itself begins the next term, it submits the commands anew instead (TakeWaits).
// For a forwarded command every member keeps a receipt, and its proxy renews it (tickets.go).
//
// An evaluation or a panic undoes changes of waiters as it does changes of keys (keyspace/undo.go).
// Waiters have their own undo log, of those added and removed (waitersUndo).

// Ending is how a wait ends. The numbers are on disk.
type Ending uint8

// The endings.
const (
	EndServed    Ending = 0 // the reply is there
	EndTimeout   Ending = 1 // it timed out, or CLIENT UNBLOCK ended it
	EndUnblocked Ending = 2 // by CLIENT UNBLOCK with an error
	EndGone      Ending = 3 // the client has disconnected
	EndMoved     Ending = 4 // the slot is not served here any more
	EndNewTerm   Ending = 5 // another member may lead now
	EndUnknown   Ending = 6 // this member does not know what became of it

	endingLast = EndUnknown
)

// WaiterID names a waiter. The number is unique in its group, and the proposer tells groups apart.
// No waiter has the zero value.
type WaiterID struct{ Number, Proposer uint64 }

// Waiting is a client of this process that may have to wait for a key. A command that may wait is
// a request of its own, and needs one.
type Waiting struct {
	// ID is set when the request is answered, if the client has to wait. Then that command has
	// written no reply. It changes when the command is submitted anew.
	ID WaiterID
	// End receives how the wait ended, and the reply if it was served. It runs on any goroutine and
	// must not block. It may be called before the request is answered, and more than once: then the
	// first call counts.
	End func(how Ending, reply *resp.Writer)
	// Spec and Args are the command, for the frontend's checks of permissions.
	Spec *command.Spec
	Args [][]byte
	// Gone, if set, reports whether the client has hung up or is being closed. It runs on any
	// goroutine and must not block.
	Gone func() bool
	// Again is set by the group: the command is submitted anew, after a change of leader.
	Again bool

	template *resp.Writer // empty; it has the client's protocol version and output limit
	number   int64        // Request.Client
	slot     int32        // Op.Slot
	waits    atomic.Bool  // ID is set
}

// Waits reports whether the command has left a waiter. The wait may have ended since.
func (client *Waiting) Waits() bool { return client.waits.Load() }

// SetWaits is for the proxy of a command that has left its waiter on another node: see Waits.
func (client *Waiting) SetWaits() { client.waits.Store(true) }

// IsGone calls Gone, if that is set.
func (client *Waiting) IsGone() bool { return client.Gone != nil && client.Gone() }

// waiter is a command that waits. Snapshots share it, so only its field client ever changes.
type waiter struct {
	WaiterID
	client   *Waiting // nil on the other members
	spec     *command.Spec
	args     [][]byte
	database uint32
	kind     keyspace.Kind // of the value it waits for
	gone     bool          // also wake it when the key no longer has a value of that kind
	until    int64         // ms; 0: for ever
	keys     [][]byte
	readers  []reader // one for each key, if it waits for streams
	sender   sender   // zero unless its command had a ticket
}

// place is a waiter's position in the queue for one key and kind.
type place struct {
	database uint32
	key      []byte
	kind     keyspace.Kind // 0: the queue of waiters with gone set
	number   uint64
	w        *waiter
	noted    bool // set on the head of a queue while it is in waiters.ready
}

func (p *place) before(q *place) bool {
	if p.database != q.database {
		return p.database < q.database
	}
	if order := bytes.Compare(p.key, q.key); order != 0 {
		return order < 0
	}
	return p.kind < q.kind || p.kind == q.kind && p.number < q.number
}

func (p *place) sameQueue(q *place) bool {
	return p.database == q.database && p.kind == q.kind && bytes.Equal(p.key, q.key)
}

// waiters are all waiters of a machine, and what is to be done for them.
type waiters struct {
	last    uint64 // the last waiter number assigned
	clients int    // waiters whose client is in this process

	all    *btree.BTreeG[*waiter]
	queues *btree.BTreeG[*place]  // all queues except those in gone
	gone   *btree.BTreeG[*place]  // the queues of kind 0, which alone a flush makes ready
	limits *btree.BTreeG[*waiter] // waiters with a time-out, by deadline
	pivot  place                  // reusable search key for queues

	readers readers

	ready []*place // heads of the queues whose keys have changed
	ended []ended  // waits that have a client in this process, or a ticket
	undo  waitersUndo
}

// ended is a wait that is over.
type ended struct {
	client *Waiting // or nil
	sender sender
	how    Ending
	reply  *resp.Writer
}

// waitersUndo is the undo log of added and removed waiters.
type waitersUndo struct {
	on    bool
	from  waitersMark
	notes []waiterChange
}

type waiterChange struct {
	w    *waiter
	came bool
}

// waitersMark is a moment to which undoTo can go back.
type waitersMark struct {
	last                uint64
	notes, ready, ended int
}

const waitersDegree = 16

func (ws *waiters) init() {
	ws.readers.init()
	ws.all = btree.NewG(waitersDegree, func(a, b *waiter) bool { return a.Number < b.Number })
	ws.queues = btree.NewG(waitersDegree, (*place).before)
	ws.gone = btree.NewG(waitersDegree, (*place).before)
	ws.limits = btree.NewG(waitersDegree, func(a, b *waiter) bool {
		return cmp.Or(cmp.Compare(a.until, b.until), cmp.Compare(a.Number, b.Number)) < 0
	})
}

func (ws *waiters) none() bool { return ws.all.Len() == 0 }

// add inserts a waiter, either a new one or to undo its removal.
func (ws *waiters) add(w *waiter) {
	ws.all.ReplaceOrInsert(w)
	if w.until != 0 {
		ws.limits.ReplaceOrInsert(w)
	}
	for _, key := range w.keys {
		ws.queues.ReplaceOrInsert(&place{w.database, key, w.kind, w.Number, w, false})
		if w.gone {
			ws.gone.ReplaceOrInsert(&place{w.database, key, 0, w.Number, w, false})
		}
	}
	for i := range w.readers {
		ws.readers.all.ReplaceOrInsert(&w.readers[i])
	}
	ws.count(w, 1)
	ws.note(w, true)
}

func (ws *waiters) remove(w *waiter) {
	ws.all.Delete(w)
	if w.until != 0 {
		ws.limits.Delete(w)
	}
	for _, key := range w.keys {
		ws.pivot = place{database: w.database, key: key, kind: w.kind, number: w.Number}
		ws.queues.Delete(&ws.pivot)
		if ws.pivot.kind = 0; w.gone {
			ws.gone.Delete(&ws.pivot)
		}
	}
	ws.pivot.key = nil
	for i := range w.readers {
		ws.readers.all.Delete(&w.readers[i])
	}
	ws.count(w, -1)
	ws.note(w, false)
}

func (ws *waiters) count(w *waiter, n int) {
	if w.client != nil {
		ws.clients += n
	}
}

// end removes a waiter and queues the notification of its client, and its receipt.
func (ws *waiters) end(w *waiter, how Ending, reply *resp.Writer) {
	ws.remove(w)
	if w.client != nil || w.sender.tunnel != 0 {
		ws.ended = append(ws.ended, ended{w.client, w.sender, how, reply})
	}
}

func (ws *waiters) note(w *waiter, came bool) {
	if ws.undo.on {
		ws.undo.notes = append(ws.undo.notes, waiterChange{w, came})
	}
}

// next returns the first place numbered above after in the queue for a key and kind, or nil.
func (ws *waiters) next(database uint32, key []byte, kind keyspace.Kind, after uint64) *place {
	ws.pivot = place{database: database, key: key, kind: kind, number: after + 1}
	var found *place
	tree := ws.queues
	if kind == 0 {
		tree = ws.gone
	}
	tree.AscendGreaterOrEqual(&ws.pivot, func(p *place) bool {
		if p.sameQueue(&ws.pivot) {
			found = p
		}
		return false
	})
	ws.pivot.key = nil
	return found
}

// changed marks the queues that a key's change makes ready. kind is its new kind, 0 if deleted.
func (ws *waiters) changed(database uint32, key []byte, kind keyspace.Kind) {
	for _, queue := range [...]keyspace.Kind{kind, 0} {
		p := ws.next(database, key, queue, 0)
		if p != nil && (queue == kind || p.w.kind != kind) {
			ws.becomesReady(p)
		}
	}
}

// cleared marks the queues that the flush of a database, or of command.EveryDatabase, makes ready.
// It returns how many places there are, which count as compared.
func (ws *waiters) cleared(database uint32) (compared int) {
	var before *place
	ws.gone.Ascend(func(p *place) bool {
		first := before == nil || !before.sameQueue(p)
		if before = p; first && (p.database == database || database == command.EveryDatabase) {
			ws.becomesReady(p)
		}
		return true
	})
	return ws.queues.Len() + ws.gone.Len()
}

// becomesReady notes the first place of a queue that may be served.
func (ws *waiters) becomesReady(p *place) {
	if !p.noted {
		p.noted = true
		ws.ready = append(ws.ready, p)
	}
}

// due returns the waiter that timed out first, or nil if none has.
func (ws *waiters) due(now int64) *waiter {
	if w, ok := ws.limits.Min(); ok && expired(w.until, now) {
		return w
	}
	return nil
}

// limit returns the earliest deadline of any waiter, 0 if there is none.
func (ws *waiters) limit() int64 {
	if w, ok := ws.limits.Min(); ok {
		return w.until
	}
	return 0
}

func (ws *waiters) beginUndo() { ws.undo.on, ws.undo.from = true, ws.mark() }

func (ws *waiters) endUndo() {
	ws.undo.on = false
	if len(ws.undo.notes) > 0 {
		clear(ws.undo.notes)
		ws.undo.notes = ws.undo.notes[:0]
	}
}

func (ws *waiters) mark() waitersMark {
	return waitersMark{ws.last, len(ws.undo.notes), len(ws.ready), len(ws.ended)}
}

// undoTo takes back everything since the mark.
func (ws *waiters) undoTo(m waitersMark) {
	notes := ws.undo.notes
	ws.undo.on = false
	for i := len(notes) - 1; i >= m.notes; i-- {
		if c := notes[i]; c.came {
			ws.remove(c.w)
		} else {
			ws.add(c.w)
		}
	}
	for _, p := range ws.ready[m.ready:] {
		p.noted = false
	}
	clear(notes[m.notes:])
	clear(ws.ended[m.ended:])
	ws.undo.notes, ws.undo.on = notes[:m.notes], true
	ws.ready, ws.ended, ws.last = ws.ready[:m.ready], ws.ended[:m.ended], m.last
}

// touches reports whether a key of the waiter's command is in a slot that satisfies is: one that it
// waits for, or the one that it will write to.
func (w *waiter) touches(is func(slot uint16) bool) bool {
	keys, _ := w.spec.KeyPositions(w.args)
	for _, at := range keys {
		if is(slotmap.KeySlot(w.args[at])) {
			return true
		}
	}
	return false
}

// frozenWaiters are the waiters of a snapshot. Their field, auxWaiters, is written only if the
// group has ever had a waiter. Its numbers are unsigned varints:
//
//	last number, how many waiters there are, then each: number, proposer, deadline, database,
//	kind<<1 | gone, keys, arguments
//	to the end, for each waiter with a ticket: its number, then tunnel, number and flags
//
// Keys and arguments, and the parts of a ticket, are as in an entry.
type frozenWaiters struct {
	last uint64
	all  *btree.BTreeG[*waiter]
}

func (ws *waiters) freeze() frozenWaiters { return frozenWaiters{ws.last, ws.all.Clone()} }

// encode returns the field, nil if none is needed.
func (f *frozenWaiters) encode() []byte {
	if f.last == 0 {
		return nil
	}
	var e Encoder
	e.number(f.last)
	e.number(uint64(f.all.Len()))
	f.all.Ascend(func(w *waiter) bool {
		kind := uint64(w.kind) << 1
		if w.gone {
			kind |= 1
		}
		for _, n := range [...]uint64{w.Number, w.Proposer, uint64(w.until), uint64(w.database), kind} {
			e.number(n)
		}
		e.arguments(w.keys)
		e.arguments(w.args)
		return true
	})
	f.all.Ascend(func(w *waiter) bool {
		if w.sender.tunnel != 0 {
			e.number(w.Number)
			e.sender(w.sender, 0)
		}
		return true
	})
	return e.buf
}

// decodeWaiters reads the auxWaiters field. table resolves the commands; it is nil if the snapshot
// is only being checked.
func decodeWaiters(field []byte, table *command.Table) (f frozenWaiters, err error) {
	d := decoder{rest: field}
	var ws waiters
	ws.init()
	ws.last = d.number()
	for range d.count() {
		w := &waiter{WaiterID: WaiterID{d.number(), d.number()}, until: int64(d.number())}
		w.database = d.database()
		kind := d.number()
		w.kind, w.gone = keyspace.Kind(kind>>1), kind&1 != 0
		w.keys, w.args = CloneArgs(d.strings()), CloneArgs(d.strings())
		if d.bad || len(w.args) == 0 || w.Number > ws.last {
			return f, fmt.Errorf("%w: malformed waiters", ErrCorrupt)
		}
		if table != nil {
			if w.spec, _ = table.Resolve(w.args); w.spec == nil {
				return f, fmt.Errorf("%w: a client waits in %q", ErrUnknownCommand, w.args[0])
			}
		}
		w.findReaders()
		ws.all.ReplaceOrInsert(w)
	}
	for len(d.rest) > 0 {
		w, ok := ws.all.Get(&waiter{WaiterID: WaiterID{Number: d.number()}})
		if !ok || w.sender.tunnel != 0 {
			return f, fmt.Errorf("%w: malformed tickets of waiters", ErrCorrupt)
		}
		w.sender, _ = d.sender(0)
	}
	return ws.freeze(), d.end()
}

// restore lets the waiters of a snapshot wait again. Their clients are not here.
func (ws *waiters) restore(f *frozenWaiters) {
	if f.all != nil {
		f.all.Ascend(func(w *waiter) bool {
			ws.add(w)
			return true
		})
	}
	ws.last = f.last
}
