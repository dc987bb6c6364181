// Package keyfeed carries the key events of a group's master to the nodes whose standalone clients
// need them, for keyspace notifications and client tracking. It makes no calls itself, and does not
// know what becomes of the events.
//
// The master numbers its events, and keeps the latest in a Feed. A follower (follow.go) asks for
// those from a number on, and the master holds the call until there are some. So a call may be
// repeated without losing or doubling an event, the applier never waits for a follower, and a slow
// follower costs no memory.
//
// A follower always learns that it may have missed events: the master is another one, the feed has
// dropped what it asks for, or its call gets no answer.
//
// A feed is open only while somebody asks. Otherwise the state machine makes no events for it.
package keyfeed

import (
	"context"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Limits of a feed.
const (
	maxFeedBytes   = 32 << 20
	maxAnswerBytes = 512 << 10 // an answer ends with the event that reaches this
	maxKeyBytes    = 512 << 10 // a change of a longer key is told as one of its whole slot
	eventBytes     = 80        // the overhead of an event, besides its key

	holdTime = 500 * time.Millisecond // for how long a call waits for events
	idleTime = 5 * time.Second        // a feed stays open for between one and two of these
)

// Event is a change of a key or, if Slots is set, of any keys in some slots.
type Event struct {
	Name     command.Event  `json:"e,omitempty"`
	Database uint32         `json:"d,omitempty"`
	Key      []byte         `json:"k,omitempty"`
	Client   int64          `json:"c,omitempty"` // see fsm.Request.Client
	Slots    *slotmap.Range `json:"s,omitempty"`
}

func (e *Event) size() int { return eventBytes + len(e.Key) }

// Interest says which events a follower needs. The zero value is none.
type Interest struct {
	Changes bool   `json:"changes,omitempty"` // all changes of keys
	Classes string `json:"classes,omitempty"` // see command.Event.Class
}

func (i Interest) covers(e *Event) bool {
	if e.Slots != nil || i.hasClassOf(e.Name) {
		return true
	}
	return i.Changes && e.Name != command.EventNew && e.Name != command.EventKeyMiss
}

func (i Interest) hasClassOf(e command.Event) bool {
	return strings.IndexByte(i.Classes, e.Class()) >= 0
}

func (i Interest) wanted() fsm.Wanted {
	wanted := fsm.WantChanges
	if i.hasClassOf(command.EventNew) {
		wanted |= fsm.WantNew
	}
	if i.hasClassOf(command.EventKeyMiss) {
		wanted |= fsm.WantMisses
	}
	return wanted
}

// Cursor is a place in a feed.
type Cursor struct {
	Feed uint64 `json:"feed"` // drawn each time the feed opens; 0: none
	Next uint64 `json:"next"` // the number of an event
}

// Request asks for the events from a cursor on.
type Request struct {
	Cursor   Cursor   `json:"cursor"`
	Interest Interest `json:"interest"`
	Hold     bool     `json:"hold,omitempty"` // wait a while if there are none
}

// Answer has some events, and the cursor behind them.
type Answer struct {
	Cursor Cursor  `json:"cursor"`
	Events []Event `json:"events,omitempty"`
	Gap    bool    `json:"gap,omitempty"` // the request's cursor is not in the feed
}

// Feed has the latest key events of this node's group.
type Feed struct {
	changed func()
	wanted  atomic.Uint32 // an fsm.Wanted; 0 while the feed is closed

	mu     sync.Mutex // guards what follows, and changes of wanted
	first  Cursor     // of events[0]
	events []Event
	bytes  int
	grown  chan struct{} // closed by the next event; nil: no call waits
	asked  fsm.Wanted    // by the calls since idle was last set
	idle   *time.Timer
}

// New returns a closed feed. It calls changed when Wanted has changed. When that returns, the state
// machine must make those events.
func New(changed func()) *Feed { return &Feed{changed: changed} }

// Wanted returns the kinds of events that followers need.
func (f *Feed) Wanted() fsm.Wanted { return fsm.Wanted(f.wanted.Load()) }

// Add appends events, whose keys it keeps. It does not block.
func (f *Feed) Add(events []fsm.KeyEvent) {
	if f.Wanted() == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for i := range events {
		switch e := &events[i]; {
		case e.Read != nil, e.Past:
		case len(e.Key) > maxKeyBytes:
			slot := slotmap.KeySlot(e.Key)
			f.add(Event{Slots: &slotmap.Range{Start: slot, End: slot}})
		default:
			f.add(Event{Name: e.Event, Database: e.Database, Key: e.Key, Client: e.Client})
		}
	}
}

// Replaced appends the event that any key of the slots first..last may have changed.
func (f *Feed) Replaced(first, last uint16) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.add(Event{Slots: &slotmap.Range{Start: first, End: last}})
}

// add appends an event, and drops the oldest if the feed is full. The caller holds mu.
func (f *Feed) add(e Event) {
	if f.first.Feed == 0 {
		return
	}
	f.events, f.bytes = append(f.events, e), f.bytes+e.size()
	for f.bytes > maxFeedBytes {
		f.bytes -= f.events[0].size()
		f.events[0] = Event{}
		f.events = f.events[1:]
		f.first.Next++
	}
	if f.grown != nil {
		close(f.grown)
		f.grown = nil
	}
}

// Read answers a follower's request. It opens the feed if need be.
func (f *Feed) Read(ctx context.Context, r Request) Answer {
	ctx, cancel := context.WithTimeout(ctx, holdTime)
	defer cancel()
	for {
		a, grown := f.take(r)
		if len(a.Events) > 0 || a.Gap || !r.Hold {
			return a
		}
		select {
		case <-grown:
			r.Cursor = a.Cursor
		case <-ctx.Done():
			return a
		}
	}
}

// take returns what the feed has for a request now, and a channel that the next event closes.
func (f *Feed) take(r Request) (a Answer, grown <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.keepOpen(r.Interest.wanted())
	end := Cursor{f.first.Feed, f.first.Next + uint64(len(f.events))}
	if r.Cursor.Feed != end.Feed || r.Cursor.Next < f.first.Next || r.Cursor.Next > end.Next {
		return Answer{Cursor: end, Gap: true}, nil
	}
	a.Cursor = r.Cursor
	for size := 0; a.Cursor != end && size < maxAnswerBytes; a.Cursor.Next++ {
		if e := &f.events[a.Cursor.Next-f.first.Next]; r.Interest.covers(e) {
			a.Events, size = append(a.Events, *e), size+e.size()
		}
	}
	if f.grown == nil {
		f.grown = make(chan struct{})
	}
	return a, f.grown
}

// keepOpen notes that a follower wants some kinds of events. The caller holds mu.
func (f *Feed) keepOpen(wanted fsm.Wanted) {
	if f.first.Feed == 0 {
		f.first = Cursor{Feed: rand.Uint64() | 1}
		f.idle = time.AfterFunc(idleTime, f.dropUnasked)
	}
	f.asked |= wanted
	f.want(f.Wanted() | wanted)
}

// dropUnasked ends the kinds of events that nobody has asked for lately, and closes the feed if
// that is all of them.
func (f *Feed) dropUnasked() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.want(f.asked)
	if f.asked == 0 {
		f.first, f.events, f.bytes = Cursor{}, nil, 0
		return
	}
	f.asked = 0
	f.idle.Reset(idleTime)
}

// want sets Wanted. The caller holds mu.
func (f *Feed) want(wanted fsm.Wanted) {
	if f.wanted.Swap(uint32(wanted)) != uint32(wanted) {
		f.changed()
	}
}
