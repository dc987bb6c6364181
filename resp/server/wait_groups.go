package server

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// WAIT and WAITAOF on a standalone port, or after a forwarded write on the cluster port.
//
// They ask the master of each group that the connection has written to, and answer with the lowest
// counts. A connection that has written nothing asks all groups, and so does one whose slots may
// have moved since. A master counts for all that was committed before the call, so any later master
// can answer as well: a failover only makes the client wait.
//
// A batch across masters is kept only if its anchor's decision is. So a write that may have been in
// one, as any script may, counts as a write to all groups.
//
// There is one exception. Unless appendfsync is always, a write may be lost before it is synced,
// and then there is a new term. So WAITAOF fails if the term has changed since the write.

// Times of one call.
const (
	copiesHoldTime   = time.Second            // the master waits for the copies this long at most
	copiesAnswerTime = 500 * time.Millisecond // for a count without a wait
	copiesRetryPause = 20 * time.Millisecond
)

// errWritesUnknown is returned when WAITAOF cannot know whether the connection's writes were kept.
var errWritesUnknown = errors.New("ERR this connection's writes may be lost: " +
	"the master has changed since, and appendfsync is not always")

const callCopies masterCall[copiesQuestion, copiesAnswer] = "wait.copies"

type copiesQuestion struct {
	Want   Copies `json:"want"`
	Synced bool   `json:"synced,omitempty"` // WAITAOF
	Hold   bool   `json:"hold,omitempty"`   // wait a while for those that are wanted
}

type copiesAnswer struct {
	Have Copies `json:"have"`
	Term uint64 `json:"term,omitempty"` // with Synced, unless appendfsync is always
}

func (s *Server) answerCopies(ctx context.Context, q copiesQuestion) (a copiesAnswer, err error) {
	limit := time.Duration(0)
	if q.Hold {
		limit = copiesHoldTime
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	data := s.inspect.Data()
	if !q.Synced {
		a.Have.Replicas, err = data.WaitReplicas(ctx, q.Want.Replicas)
		return a, err
	}
	a.Have, err = data.WaitSynced(ctx, data.StateID(), q.Want)
	if s.cfg.Load().Storage.AppendFsync != "always" {
		for _, g := range s.inspect.Groups() {
			if g.Kind == cluster.GroupData && g.ID == s.routes().group {
				a.Term = g.Term
			}
		}
	}
	return a, err
}

// written has the groups to which a connection has written through the proxy.
type written struct {
	groups []writtenGroup
	fence  uint64       // of the map at the first write
	all    *slotmap.Map // whose groups have all been added, or nil
}

type writtenGroup struct {
	id   slotmap.GroupID
	term uint64 // at the first write that WAITAOF has not answered for; 0: there is none
}

// noteWrite notes what WAIT and WAITAOF need to know of a write.
func (c *Conn) noteWrite(q *call) {
	if !q.forwarded {
		c.wroteTo = c.srv.inspect.Data().StateID()
		return
	}
	switch m := c.srv.topology.Map(); {
	case c.written.all == m:
	case q.slot == fsm.NoSlot || q.hasScript(c) || q.crossesMasters(c):
		c.written.addAll(m)
	default:
		c.written.add(m, m.Owner(uint16(q.slot)))
	}
}

// countsInGroups reports whether WAIT and WAITAOF ask other masters than this node.
func (c *Conn) countsInGroups() bool { return c.standalone || len(c.written.groups) > 0 }

// addPipeline notes a request whose writes may join a batch, since its ops have several masters.
func (w *written) addPipeline(m *slotmap.Map, ops []fsm.Op) {
	if len(ops) < 2 || len(w.groups) == 0 || w.all == m {
		return
	}
	first, several, writes := slotmap.GroupID(""), false, false
	for i := range ops {
		op := &ops[i]
		if op.Slot >= 0 {
			owner := m.Owner(uint16(op.Slot))
			first = cmp.Or(first, owner)
			several = several || owner != first
		} else if op.Place == nil {
			several = true
		}
		writes = writes || op.IsWrite()
	}
	if several && writes {
		w.addAll(m)
	}
}

func (w *written) addAll(m *slotmap.Map) {
	for _, group := range groupsWithSlots(m) {
		w.add(m, group)
	}
	w.all = m
}

func (w *written) add(m *slotmap.Map, group slotmap.GroupID) {
	at := slices.IndexFunc(w.groups, func(g writtenGroup) bool { return g.id == group })
	if at >= 0 && w.groups[at].term != 0 || m.Group(group) == nil {
		return
	}
	if len(w.groups) == 0 {
		w.fence = m.Fence
	}
	if at < 0 {
		at, w.groups = len(w.groups), append(w.groups, writtenGroup{id: group})
	}
	w.groups[at].term = max(m.Group(group).Term, 1)
}

// asked returns the groups that have the connection's writes, and the terms of those writes.
func (w *written) asked(m *slotmap.Map) ([]slotmap.GroupID, map[slotmap.GroupID]uint64) {
	terms := map[slotmap.GroupID]uint64{}
	for _, g := range w.groups {
		terms[g.id] = g.term
	}
	return slices.DeleteFunc(groupsWithSlots(m), func(group slotmap.GroupID) bool {
		_, wrote := terms[group]
		return !wrote && len(terms) > 0 && m.Fence == w.fence
	}), terms
}

// forgetTerms is called when WAITAOF has found the writes so far on the masters' disks, or failed.
func (w *written) forgetTerms() {
	w.all = nil
	for i := range w.groups {
		w.groups[i].term = 0
	}
}

// countInGroups returns the function that counts for WAIT or WAITAOF: see awaitCopies.
func (c *Conn) countInGroups(q copiesQuestion) func(context.Context) (Copies, error) {
	c.yieldLoop()
	groups, terms := c.written.asked(c.srv.topology.Map())
	return func(ctx context.Context) (Copies, error) {
		if len(groups) == 0 {
			return Copies{}, nil
		}
		least := Copies{math.MaxInt, math.MaxInt}
		for i, a := range forGroups(groups, func(group slotmap.GroupID) copiesAnswer {
			return c.awaitGroup(ctx, group, q)
		}) {
			if term := terms[groups[i]]; term != 0 && a.Term > term {
				return Copies{}, errWritesUnknown
			}
			least = Copies{min(least.Local, a.Have.Local), min(least.Replicas, a.Have.Replicas)}
		}
		return least, nil
	}
}

// awaitGroup returns a group's count once it is as wanted, or when ctx has ended. A group without a
// master has no copies.
func (c *Conn) awaitGroup(
	ctx context.Context, group slotmap.GroupID, q copiesQuestion,
) copiesAnswer {
	for q.Hold = true; ctx.Err() == nil; {
		a, err := callCopies.ask(ctx, c.srv, group, q)
		if err == nil && a.Have.Covers(q.Want) {
			return a
		}
		sleep(ctx, copiesRetryPause)
	}
	ctx, cancel := context.WithTimeout(c.ctx, copiesAnswerTime)
	defer cancel()
	q.Hold = false
	a, _ := callCopies.ask(ctx, c.srv, group, q)
	return a
}
