package fsm

import (
	"bytes"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Listener is told of changes and reads in a machine that concern other clients than the one whose
// command runs: for keyspace notifications and client side caching. Several goroutines may call it
// at once, some of them with locks of slots. So it must not block, and must not call a machine.
type Listener interface {
	// KeyEvents delivers the events of an entry, in order and before any client is answered, or the
	// key misses of a read. The Listener may keep the slice.
	KeyEvents(events []KeyEvent)
	// KeysReplaced says that any key of the slots first..last may have another value from now on, or
	// belong to another group, without an event.
	KeysReplaced(first, last uint16)
	// Receivers returns how many clients would receive a message that a script published now.
	Receivers(sharded bool, channel []byte) int
}

// KeyEvent is what has happened to a key.
type KeyEvent struct {
	Event    command.Event
	Database uint32
	Key      []byte
	Client   int64 // the client that caused the event: see Request.Client
	Past     bool  // see Machine.SetPast

	// Read, if set, is the Op.Reads of a read that ran at this point. The other fields are then
	// empty.
	Read func()

	flush bool // delivered as KeysReplaced of all slots, not as a KeyEvent
}

// Wanted is the set of event kinds that a Listener asks for.
type Wanted uint32

// The kinds of events. The last two are separate because they take extra work to detect.
const (
	WantChanges Wanted = 1 << iota // and KeysReplaced
	WantNew                        // command.EventNew
	WantMisses                     // command.EventKeyMiss
)

// Events connects machines with a Listener. A node creates its first machine before its frontend,
// and others later; all of them use the same Events. A nil *Events drops all events.
type Events struct {
	wanted   atomic.Uint32
	listener atomic.Pointer[Listener]
	absent   keyspace.AbsentKeys

	lastPublisher atomic.Pointer[Publisher]
}

// AbsentWatch is a client's watch of a key that does not exist.
type AbsentWatch = keyspace.AbsentWatch

// Absent returns the absent keys that the node's clients watch.
func (e *Events) Absent() *keyspace.AbsentKeys {
	if e == nil {
		return nil
	}
	return &e.absent
}

// Tell sets the listener.
func (e *Events) Tell(l Listener) { e.listener.Store(&l) }

// Want sets which events the listener gets. If a read of a slot begins after Want returns, the new
// setting holds for all writes to the slot that begin after that read.
func (e *Events) Want(w Wanted) { e.wanted.Store(uint32(w)) }

func (e *Events) wants(w Wanted) bool { return e != nil && Wanted(e.wanted.Load())&w != 0 }

// wantsEvent is command.Ctx.Wants.
func (e *Events) wantsEvent(event command.Event) bool {
	if event == command.EventNew {
		return e.wants(WantNew)
	}
	return e.wants(WantChanges)
}

// Replaced says that the keys of all slots have changed, or may change soon, without events: a
// snapshot was loaded, the node has gone to another group, or it leads its group no longer.
func (e *Events) Replaced() {
	e.Absent().AssumeAppeared(0, slotmap.SlotCount-1)
	e.replaced(0, slotmap.SlotCount-1)
}

func (e *Events) replaced(first, last uint16) {
	if e.wants(WantChanges) {
		(*e.listener.Load()).KeysReplaced(first, last)
	}
}

// SetPast says whether the next entries are from before this member ran, as in a log that is
// applied again. Their events still invalidate caches, but subscribers must not hear of them. Only
// the caller of Apply may call it.
func (m *Machine) SetPast(past bool) { m.past = past }

// tell is command.Ctx.OnEvent of the applier.
func (m *Machine) tell(event command.Event, database uint32, key []byte) {
	if m.events.wants(WantChanges | WantNew) {
		m.told = append(m.told, KeyEvent{
			Event: event, Database: database, Key: bytes.Clone(key), Client: m.client, Past: m.past,
		})
	}
}

// actAs attributes the following events to a client (0: none) until the returned function is
// called. So the client whose command is running hears of them even with CLIENT TRACKING NOLOOP.
func (m *Machine) actAs(client int64) (end func()) {
	before := m.client
	m.client = client
	return func() { m.client = before }
}

// noteRead calls Op.Reads. While an entry is applied, it queues the call among the key events
// instead, so that the listener sees reads and writes in order.
func (r *runner) noteRead(op *Op) {
	if r.applier && r.recording == nil && r.m.events != nil {
		r.m.told = append(r.m.told, KeyEvent{Read: op.Reads})
		return
	}
	op.Reads()
}

// noteFlush notes that a database was emptied. The listener is told of it with the other events,
// since its transaction may yet be taken back.
func (m *Machine) noteFlush() {
	if m.events.wants(WantChanges) {
		m.told = append(m.told, KeyEvent{flush: true})
	}
}

// tellAll tells the listener of what the entry has done so far.
func (m *Machine) tellAll() {
	for len(m.told) > 0 {
		n := slices.IndexFunc(m.told, func(e KeyEvent) bool { return e.flush })
		if n == 0 {
			m.events.replaced(0, slotmap.SlotCount-1)
			m.told = m.told[1:]
			continue
		}
		if n < 0 {
			n = len(m.told)
		}
		(*m.events.listener.Load()).KeyEvents(m.told[:n:n])
		m.told = m.told[n:]
	}
	m.told = nil
}

// replaced is Events.replaced for the applier: it delivers the queued events first.
func (m *Machine) replaced(first, last uint16) {
	m.tellAll()
	m.events.Absent().AssumeAppeared(first, last)
	m.events.replaced(first, last)
}

// Message is what a script has published.
type Message struct {
	Sharded       bool
	Channel, Text []byte

	// After is the last PUBLISH or SPUBLISH before the script in its transaction, or nil. The
	// frontend runs that command after the script, but must send its message before this one.
	After *Place
}

// Messages returns what the request's scripts have published. The caller sends the messages once
// the request is answered, since the scripts' writes are committed by then. The messages of an
// abandoned request are lost.
func (r *Request) Messages() []Message { return r.messages }

// AddMessage is for the proxy of a script that has run on another node: see Messages.
func (r *Request) AddMessage(m Message) { r.messages = append(r.messages, m) }

// PublishOrder chains the requests whose scripts or transactions publish, in the order of the log.
// The requests of an entry are answered at the same time, and each connection sends its own
// messages. Without the chain a subscriber could hear of a key's new value before the old one.
type PublishOrder struct {
	After *Publisher // the request before, or nil
	Own   *Publisher // nil: this request publishes nothing
}

// Publisher is a request in that chain.
type Publisher struct {
	Sent <-chan struct{} // closed by End
	end  func()
}

// End says that the request has sent its messages, or that nobody is to wait for them any longer.
// It may be called more than once, and on nil.
func (p *Publisher) End() {
	if p != nil {
		p.end()
	}
}

// PublishOrder returns the place of an answered request in the chain.
func (r *Request) PublishOrder() PublishOrder { return r.order }

// LastPublisher returns the end of the chain, or nil.
func (e *Events) LastPublisher() *Publisher { return e.lastPublisher.Load() }

// orderMessages appends a request that was just applied to the chain, if it publishes.
func (m *Machine) orderMessages(r *Request) {
	if m.events != nil && r.Claimed() && !r.stale {
		m.events.OrderMessages(r)
	}
}

// OrderMessages appends a request that was just answered to the chain, if it publishes.
func (e *Events) OrderMessages(r *Request) {
	if r.publishes() {
		sent := make(chan struct{})
		own := &Publisher{sent, sync.OnceFunc(func() { close(sent) })}
		r.order = PublishOrder{e.lastPublisher.Swap(own), own}
	}
}

// publishes ignores transactions that only read: they have no place in the log, and their
// connection may never see this request.
func (r *Request) publishes() bool {
	sends := func(q Op) bool { return q.Place != nil && q.Place.Publishes }
	for i := range r.Ops {
		if op := &r.Ops[i]; slices.ContainsFunc(op.Queue, sends) && op.IsWrite() {
			return true
		}
	}
	return len(r.messages) > 0
}

// publish is command.Ctx.Publish.
func (r *runner) publish(sharded bool, channel, message []byte) (receivers int) {
	if r.recording == nil || r.m.events == nil {
		return 0
	}
	l := r.m.events.listener.Load()
	if l == nil {
		return 0
	}
	all := append(append(make([]byte, 0, len(channel)+len(message)), channel...), message...)
	at := len(channel)
	r.recording.messages = append(r.recording.messages,
		Message{sharded, all[:at:at], all[at:], r.behind})
	r.recording.spoken += len(all)
	return (*l).Receivers(sharded, channel)
}
