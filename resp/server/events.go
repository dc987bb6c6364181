package server

import (
	"strconv"
	"strings"
	"sync"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The Server is the fsm.Listener of this node's state machine. What it hears becomes keyspace
// notifications, which are messages to those who listen on this node, and invalidations for clients
// that cache (tracking.go). Each member of a group hears the same events, so a replica tells its
// own clients, in the words of Redis' replicas. The state machine is told what is wanted, so it
// costs nothing where nothing is; where something is, it only leaves it in a queue (deliverLater).
// So clients hear of writes in their order, but perhaps after the writer has had its reply.

var _ fsm.Listener = (*Server)(nil)

// notified is what notify-keyspace-events says.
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

// updateWanted tells the state machine what somebody wants to hear by now.
func (s *Server) updateWanted() {
	s.updating.Lock()
	defer s.updating.Unlock()
	n, wanted := parseNotified(s.cfg.Load().Clients.KeyspaceEvents), fsm.Wanted(0)
	s.notified.Store(n)
	if s.trackers.Load() == 0 {
		s.tracked.Clear() // whoever tracks next waits for updating before it reads
	}
	notifies := func(class rune) bool { return n.wants(byte(class)) }
	if s.trackers.Load() > 0 || strings.ContainsFunc(eventClasses, notifies) {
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
	n, tracked, size := s.notified.Load(), s.trackers.Load() > 0, 0
	if !tracked && !n.keyspace && !n.keyevent {
		return
	}
	for i := range events {
		size += pieceBytes + len(events[i].Key)
	}
	s.deliverLater(size, func() {
		if tracked {
			s.invalidateChanged(events)
		}
		replica := !s.shard.Leading()
		for _, e := range events {
			if replica {
				e.Event = e.Event.OnReplica()
			}
			if e.Read == nil && n.wants(e.Event.Class()) {
				s.notify(n, e)
			}
		}
	})
}

// notify sends the notifications of an event.
func (s *Server) notify(n *notified, e fsm.KeyEvent) {
	at := "@" + strconv.FormatUint(uint64(e.Database), 10) + "__:"
	if n.keyspace {
		s.deliver(false, append([]byte("__keyspace"+at), e.Key...), []byte(e.Event))
	}
	if n.keyevent {
		s.deliver(false, []byte("__keyevent"+at+string(e.Event)), e.Key)
	}
}

// KeysReplaced implements fsm.Listener.
func (s *Server) KeysReplaced(first, last uint16) {
	switch {
	case s.trackers.Load() == 0:
	case first == 0 && last == slotmap.SlotCount-1:
		s.deliverLater(0, s.invalidateEverything)
	default:
		s.deliverLater(0, func() { s.invalidateSlots(first, last) })
	}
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

// Limits of what the state machine has told and waits to be passed on.
const (
	maxUndeliveredBytes = 64 << 20 // but for one piece, which may be larger
	pieceBytes          = 200      // what a piece takes besides keys and messages
)

// undelivered is what the state machine has told and the clients do not know yet. While there is
// some, a goroutine delivers it.
type undelivered struct {
	mu      sync.Mutex // guards what follows
	queue   []func()
	bytes   int
	running bool
	lost    int // for want of room
}

// deliverLater runs f, which holds so many bytes, after all that was passed on before. It does not
// wait: thousands may listen, and whoever tells of a change holds up everybody who wants to write.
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
		return // nobody is left to hear of it
	}
	p.queue = append(p.queue, f)
	if !p.running {
		p.running = true
		go s.deliverQueued()
	}
}

// deliverQueued ends when there is nothing more, or the Server closes.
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
			s.invalidateEverything()
		}
	}
}

// take returns what waits. If that is nothing, or shall not be passed on any more, the goroutine
// has ended.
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
