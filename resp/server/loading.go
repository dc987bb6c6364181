package server

import (
	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Loading says how far a node is from serving its keys. Until it is Loaded it answers LOADING, as
// redis-server does, to the commands that lack the flag Loading. There are four differences.
//
//   - CLUSTER runs, since operators and client libraries need it to find the other nodes.
//   - What looks at keys never runs: WATCH, and the commands of CLUSTER that count them.
//   - While the node is Starting no administrative command runs: what they act on is not there yet.
//   - The standalone port of a node with peers goes on, since other masters serve its clients.
type Loading uint8

const (
	Loaded      Loading = iota
	LoadingKeys         // it applies a long log, or loads its master's snapshot
	Starting            // it reads its files
)

// loads reports whether a client of that kind of port is told that this node is loading.
func (s *Server) loads(standalone bool) bool {
	return s.loading() != Loaded && (!standalone || len(s.topology.Map().Nodes()) < 2)
}

func passLoading(c *Conn, q *call) string {
	s := c.srv
	stage := s.loading()
	switch {
	case stage == Loaded:
		return ""
	case stage == Starting && q.spec.Flags.Has(command.Admin):
	case q.runsWhileLoading(), !s.loads(c.standalone):
		return ""
	case q.slot != fsm.NoSlot && !c.standalone:
		if text := s.masterElsewhere(uint16(q.slot), c.asker()); text != "" {
			q.routed = true
			return text
		}
	}
	c.refusals.loading = true
	return resp.ErrLoading
}

func (q *call) runsWhileLoading() bool {
	if f := q.front; f != nil && (f.seesKeys || f.whileLoading) {
		return !f.seesKeys
	}
	return q.spec.Flags.Has(command.Loading)
}

// masterElsewhere returns the redirection to a slot's master, or "" if no other node is known to be
// that. Clients that still take this node for the master would otherwise wait until it has loaded.
func (s *Server) masterElsewhere(slot uint16, by asker) string {
	v := s.routes()
	g := v.m.Group(v.m.Owner(slot))
	if g == nil {
		return ""
	}
	master := g.Leader
	if known := s.shard.Leader(); g.ID == v.group && known != "" {
		master = known
	}
	if n := v.m.Node(master); n == nil || n.Failed || master == v.self {
		return ""
	}
	return v.moved(routeQuery{asker: by, slot: slot}, master, &s.cfg.Load().Cluster)
}
