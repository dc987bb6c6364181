package agent

import (
	"context"
	"sync/atomic"
	"weak"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/metaraft/topology"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/slotmap"
)

// OwnGroup is this node's own data group, which is another one after CLUSTER REPLICATE or RESET.
type OwnGroup struct {
	group    atomic.Pointer[shardgroup.Group]
	events   *fsm.Events // of the group's machine
	topology *topology.Topology
	compared atomic.Pointer[gateComparison] // what CompareGates has found last
}

// Member returns this node's member of the group, nil while none runs or it loads its keys.
func (s *OwnGroup) Member() *shardgroup.Group { return s.group.Load() }

func (s *OwnGroup) setGroup(g *shardgroup.Group) {
	if s.group.Swap(g) != g {
		s.events.Replaced()
	}
}

// drop forgets g if it is the current group.
func (s *OwnGroup) drop(g *shardgroup.Group) {
	if s.group.CompareAndSwap(g, nil) {
		s.events.Replaced()
	}
}

// Machine is the group's state here, nil while there is none.
func (s *OwnGroup) Machine() *fsm.Machine {
	if g := s.group.Load(); g != nil && g.HasState() {
		return g.Machine()
	}
	return nil
}

// Leading implements server.Shard.
func (s *OwnGroup) Leading() bool {
	g := s.group.Load()
	return g != nil && g.Leading()
}

// KnownLeader returns the leader that this member knows of, or "". A member whose disk is full, or
// does not answer, does not learn of a new leader, and may still believe that it leads. So the
// map's leader counts if its term is later.
func (s *OwnGroup) KnownLeader() slotmap.NodeID {
	g := s.group.Load()
	if g == nil {
		return ""
	}
	leader, m := g.Leader(), s.topology.Map().Group(g.ID())
	lost := leader == "" || leader == s.topology.Self() && !g.Leading()
	if lost && m != nil && m.Leader != "" && m.Generation == g.Generation() &&
		m.Term > g.Replica().Term() {
		return m.Leader
	}
	return leader
}

// LeaderUnknown reports whether this member does not know who leads the group.
func (s *OwnGroup) LeaderUnknown() bool {
	leader := s.KnownLeader()
	return leader == "" || leader == s.topology.Self() && !s.Leading()
}

// gateComparison is what CompareGates has found.
type gateComparison struct {
	machine    weak.Pointer[fsm.Machine] // which may have been replaced since
	version    uint64                    // of the machine's gates
	shown      *slotmap.Map
	All        bool // all slots that the map gives to the group have current gates
	FormerKeys bool // there are keys of slots that have gone to another group
	Missed     bool // see shardgroup.HasMissedSteps
}

// ServesMap reports whether the gates of all slots that the map gives to the group are open here.
func (s *OwnGroup) ServesMap(m *slotmap.Map, group slotmap.GroupID) bool {
	return s.CompareGates(m, group).All
}

// CompareGates compares the gates with the map. INFO asks for it often, so it is done only when one
// of the two has changed.
func (s *OwnGroup) CompareGates(m *slotmap.Map, group slotmap.GroupID) gateComparison {
	machine := s.Machine()
	if machine == nil {
		return gateComparison{}
	}
	now := gateComparison{machine: weak.Make(machine), version: machine.GatesVersion(), shown: m}
	if last := s.compared.Load(); last != nil && last.machine == now.machine &&
		last.version == now.version && last.shown == m {
		return *last
	}
	now.All, now.FormerKeys = GatesCurrent(machine, m, m.Ranges(group)), hasKeysNotServed(machine)
	now.Missed = shardgroup.HasMissedSteps(m, group, machine)
	s.compared.Store(&now)
	return now
}

// HasMissedSteps is shardgroup.HasMissedSteps for this node's group. A replica, or a member that
// has just started, may not have applied such a step yet. So it catches up first, and if it cannot,
// the answer is yes.
func (s *OwnGroup) HasMissedSteps(ctx context.Context, id slotmap.GroupID) bool {
	if s.topology.Map().MetaGroup() == 0 { // never rebuilt
		return false
	}
	g := s.group.Load()
	return g == nil || g.ID() != id || g.CatchUp(ctx) != nil ||
		shardgroup.HasMissedSteps(s.topology.Map(), id, g.Machine())
}

// hasKeysNotServed reports whether there are keys of slots that are not served here.
func hasKeysNotServed(machine *fsm.Machine) bool {
	for s := range slotmap.SlotCount {
		gate, _ := machine.Gate(uint16(s))
		if gate == fsm.GateNone && machine.SlotLen(uint16(s)) > 0 {
			return true
		}
	}
	return false
}

// GatesCurrent reports whether every slot has a gate as new as its assignment.
func GatesCurrent(machine *fsm.Machine, m *slotmap.Map, ranges []slotmap.Range) bool {
	for s := range slotmap.SlotsOf(ranges) {
		if _, epoch := machine.Gate(s); epoch < m.SlotEpoch(s) {
			return false
		}
	}
	return true
}
