package server

import (
	"context"
	"strconv"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/keyfeed"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The Server is the fsm.Listener of this node's state machine. It turns key events into keyspace
// notifications for this node's subscribers, and into invalidations for tracking clients
// (tracking.go). Every member of a group sees the same events, so a replica notifies its own
// clients, with the event names that Redis replicas use. The state machine produces only the kinds
// of events that are needed, and only queues them (deliverLater). So notifications arrive in the
// order of the writes, but possibly after the writer's reply.
//
// That is for the clients of the cluster port. Those of standalone ports get the events of all
// groups, and only from the masters, also of this node's own group. So each event comes once, and
// under a master's name for it. The Server adds its events to a feed, and follows the feeds of all
// masters while such a client tracks keys or may be subscribed to notifications (package keyfeed).
// This node's notify-keyspace-events decides what they get.

var _ fsm.Listener = (*Server)(nil)

// notified is the parsed value of notify-keyspace-events.
type notified struct {
	keyspace, keyevent bool   // K and E: the two channels
	classes            string // see command.Event.Class
}

// eventClasses is what A stands for.
const eventClasses = "g$lshzxetd"

func parseNotified(setting string) *notified {
	return &notified{
		keyspace: strings.Contains(setting, "K"), keyevent: strings.Contains(setting, "E"),
		classes: strings.ReplaceAll(setting, "A", eventClasses),
	}
}

func (n *notified) wants(class byte) bool {
	return (n.keyspace || n.keyevent) && strings.IndexByte(n.classes, class) >= 0
}

// updateWanted tells the state machine which events notifications and tracking currently need.
func (s *Server) updateWanted() {
	s.updating.Lock()
	defer s.updating.Unlock()
	n, wanted := parseNotified(s.cfg.Load().Clients.KeyspaceEvents), s.remote.feed.Wanted()
	s.notified.Store(n)
	for _, t := range []*trackers{&s.tracked, &s.remote.tracked} {
		if t.clients.Load() == 0 {
			t.Clear() // safe: a new tracking client locks s.updating before its first read
		}
	}
	notifies := func(class rune) bool { return n.wants(byte(class)) }
	if s.tracked.clients.Load() > 0 || strings.ContainsFunc(eventClasses, notifies) {
		wanted |= fsm.WantChanges
	}
	if n.wants(command.EventNew.Class()) {
		wanted |= fsm.WantNew
	}
	if n.wants(command.EventKeyMiss.Class()) {
		wanted |= fsm.WantMisses
	}
	s.events.Want(wanted)
}

// KeyEvents implements fsm.Listener.
func (s *Server) KeyEvents(events []fsm.KeyEvent) {
	s.remote.feed.Add(events)
	n, tracked, size := s.notified.Load(), s.tracked.clients.Load() > 0, 0
	if !tracked && !n.keyspace && !n.keyevent {
		return
	}
	for i := range events {
		size += pieceBytes + len(events[i].Key)
	}
	s.deliverLater(size, func() {
		if tracked {
			s.tracked.invalidateChanged(events)
		}
		replica := !s.shard.Leading()
		for _, e := range events {
			if replica {
				e.Event = e.Event.OnReplica()
			}
			if e.Read == nil && !e.Past && n.wants(e.Event.Class()) {
				s.notify(clusterPorts, n, e)
			}
		}
	})
}

// notify sends the notifications of an event to the clients of some ports.
func (s *Server) notify(on ports, n *notified, e fsm.KeyEvent) {
	at := "@" + strconv.FormatUint(uint64(e.Database), 10) + "__:"
	if n.keyspace {
		s.deliverOn(on, false, append([]byte("__keyspace"+at), e.Key...), []byte(e.Event))
	}
	if n.keyevent {
		s.deliverOn(on, false, []byte("__keyevent"+at+string(e.Event)), e.Key)
	}
}

// KeysReplaced implements fsm.Listener.
func (s *Server) KeysReplaced(first, last uint16) {
	s.remote.feed.Replaced(first, last)
	if s.tracked.clients.Load() > 0 {
		s.deliverLater(0, func() { s.tracked.invalidateSlots(first, last) })
	}
}

const callKeyEvents masterCall[keyfeed.Request, keyfeed.Answer] = "keys.events"

// answerKeyEvents gives a follower the events of the group that this node leads. If it has stopped
// leading they may be of a later term, which the follower gets from the next master.
func (s *Server) answerKeyEvents(ctx context.Context, r keyfeed.Request) (keyfeed.Answer, error) {
	a := s.remote.feed.Read(ctx, r)
	if !s.shard.Leading() {
		return keyfeed.Answer{}, ErrNotMaster
	}
	return a, nil
}

// askKeyEvents is keyfeed.Deps.Read.
func (s *Server) askKeyEvents(
	ctx context.Context, group slotmap.GroupID, r keyfeed.Request,
) (keyfeed.Answer, error) {
	return callKeyEvents.ask(ctx, s, group, r)
}

// interest returns the events that the clients of standalone ports need.
func (s *Server) interest() (i keyfeed.Interest) {
	i.Changes = s.remote.tracked.clients.Load() > 0
	if n := s.notified.Load(); s.remote.listeners.keys.Load() > 0 && (n.keyspace || n.keyevent) {
		i.Classes = n.classes
	}
	return i
}

// deliverRemote gives the events of a master to the clients of standalone ports.
func (s *Server) deliverRemote(events []keyfeed.Event) {
	n, t := s.notified.Load(), &s.remote.tracked
	var changed []fsm.KeyEvent
	for _, e := range events {
		if e.Slots != nil {
			t.invalidateChanged(changed)
			t.invalidateSlots(e.Slots.Start, e.Slots.End)
			changed = nil
			continue
		}
		event := fsm.KeyEvent{
			Event: e.Name, Database: e.Database, Key: e.Key, Client: e.Client - s.remote.clientBase,
		}
		if n.wants(e.Name.Class()) {
			s.notify(standalonePorts, n, event)
		}
		if t.clients.Load() > 0 {
			changed = append(changed, event)
		}
	}
	t.invalidateChanged(changed)
}

// Receivers implements fsm.Listener.
func (s *Server) Receivers(sharded bool, channel []byte) (n int) {
	if sharded {
		return s.hub.Count(pubsub.Sharded, string(channel))
	}
	n = s.hub.Count(pubsub.Channel, string(channel))
	for _, pattern := range s.hub.Matching(channel) {
		n += s.hub.Count(pubsub.Pattern, pattern)
	}
	return n
}

// Limits of the queue of undelivered events.
const (
	maxUndeliveredBytes = 64 << 20 // a single queued item may be larger
	pieceBytes          = 200      // the overhead of an item or event, besides its key
)

// undelivered queues events of the state machine for delivery to clients. A delivery goroutine runs
// while the queue is not empty.
type undelivered struct {
	mu      sync.Mutex // guards what follows
	queue   []func()
	bytes   int
	running bool
	lost    int // items dropped because the queue was full
}

// deliverLater queues f, which retains the given number of bytes, or drops it if the queue is full.
// It never blocks: delivering to thousands of subscribers on the applier would delay all writes.
func (s *Server) deliverLater(bytes int, f func()) {
	p := &s.undelivered
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.bytes += pieceBytes + bytes; p.bytes > maxUndeliveredBytes && len(p.queue) > 0 {
		p.bytes -= pieceBytes + bytes
		p.lost++
		return
	}
	if !p.running && !s.clients.enter(&s.wg) {
		return // the server is closed
	}
	p.queue = append(p.queue, f)
	if !p.running {
		p.running = true
		go s.deliverQueued()
	}
}

// deliverQueued runs queued deliveries until the queue is empty or the Server closes.
func (s *Server) deliverQueued() {
	defer s.wg.Done()
	for {
		all, lost := s.undelivered.take(s.clients.closing.Load())
		if len(all) == 0 {
			return
		}
		for _, f := range all {
			f()
		}
		if lost > 0 {
			s.log.Warn("there are more changes of keys than clients can be told of", "lost", lost)
			s.tracked.invalidateEverything()
		}
	}
}

// take empties the queue and returns its items, or none if closing is set. When it returns none,
// the delivery goroutine must exit.
func (p *undelivered) take(closing bool) (all []func(), lost int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all, lost = p.queue, p.lost
	p.queue, p.bytes, p.lost = nil, 0, 0
	if closing {
		all = nil
	}
	p.running = len(all) > 0
	return all, lost
}
