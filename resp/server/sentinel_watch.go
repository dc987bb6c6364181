package server

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/pubsub"
	"github.com/redoubtdb/redoubt/resp/server/sentinel"
	"github.com/redoubtdb/redoubt/slotmap"
)

// When the Sentinel port trusts its map, and how it publishes the map's changes.
//
// A client that is told another master drops its connections, and may send a write again. So old
// news does harm: a client that has long moved on would leave a living node. One goroutine
// therefore follows the map and the contact with the metadata group. A node that has started, has
// been cut off, or has stood still for a node time-out trusts its map only when it has the
// leader's. Until then it closes the port's connections, so its subscribers turn to another node,
// and it never publishes what has happened meanwhile. A shorter cut shows only afterwards, in the
// map (sentinel.Change.IsLate), and ends the connections too.

// Contact is what the Sentinel port needs to know of the metadata group.
type Contact interface {
	// CutOff reports whether this node has long heard nothing of that group.
	CutOff() bool
	// CatchUp fetches the leader's map, and reports whether this node now has it.
	CatchUp(ctx context.Context) bool
	// NextCheck returns the pause until the contact is checked again, well below a node time-out.
	NextCheck() time.Duration
}

// trustsMap reports whether the Sentinel port may answer from the map. A lone node has no
// other map to miss.
func (s *Server) trustsMap() bool {
	if len(s.topology.Map().Nodes()) == 1 {
		return true
	}
	at := s.sentinel.trustedAt.Load()
	return at != nil && time.Since(*at) < s.cfg.Load().Cluster.NodeTimeout
}

// watchForSentinels runs until the Server closes.
func (s *Server) watchForSentinels() {
	defer s.wg.Done()
	p := &s.sentinel
	change := sentinel.Change{}.Next(s.topology.Map())
	for {
		newer := s.topology.Changed()
		change = change.Next(s.topology.Map())
		switch {
		case s.trustsMap() && !p.contact.CutOff():
			p.trustedAt.Store(new(time.Now()))
			s.publishChange(change)
		case p.trustedAt.Swap(nil) != nil:
			s.closeSentinelClients()
		case p.contact.CatchUp(s.remote.ctx):
			change = change.Next(s.topology.Map())
			p.trustedAt.Store(new(time.Now()))
		}
		select {
		case <-newer:
		case <-time.After(p.contact.NextCheck()):
		case <-s.ended:
			return
		}
	}
}

func (s *Server) closeSentinelClients() {
	r := &s.clients
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, c := range r.conns {
		if c.sentinel {
			c.kill()
		}
	}
}

func (s *Server) publishChange(change sentinel.Change) {
	if from, to := change.Switch(); to != nil {
		s.log.Info("the Sentinel port names another node", "node", to.ID, "before", from.ID)
	}
	self := s.topology.Self()
	if change.IsLate(self) {
		s.closeSentinelClients()
		return
	}
	for _, e := range change.Events(self) {
		s.publishEvent(e, change.Now)
	}
}

// publishEvent makes messages for each subscriber, since each is told the addresses that it can
// reach.
func (s *Server) publishEvent(e sentinel.Event, m *slotmap.Map) {
	hub, channel := s.sentinel.hub, []byte(e.Channel)
	send := func(sub subscription, first ...string) {
		for _, c := range hub.Listeners(sub.kind, []byte(sub.name)) {
			v := c.sentinelView()
			v.Map = m
			for _, text := range e.Messages(v) {
				m := newMessage(func(w *resp.Writer) { writeMessage(w, channel, []byte(text), first...) })
				m.to = &sub
				c.push(m)
			}
		}
	}
	send(subscription{pubsub.Channel, e.Channel}, "message")
	for _, pattern := range hub.Matching(channel) {
		send(subscription{pubsub.Pattern, pattern}, "pmessage", pattern)
	}
}
