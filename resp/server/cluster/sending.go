package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// sending is the slots that this node was told to send to another group, until the map says that
// they are on their way. Whoever tells it does not wait for that: redis-cli asks for one slot after
// another, and each would take a round of the metadata group. So slots go into the map together,
// some times a second.
//
// A node that dies meanwhile forgets them. Then the slots stay where they are, with their keys,
// unless another node was told the same. If the map refuses a slot, the next SETSLOT or MIGRATE is
// answered with the reason, so that redis-cli stops.
type sending struct {
	mu    sync.Mutex // guards the rest
	slots map[uint16]*sentSlot
	busy  bool   // somebody puts them into the map
	err   error  // why a slot stays where it is, until somebody was told
	told  string // the migration of which somebody was told last that it has failed
}

// sentSlot is one of them.
type sentSlot struct {
	to    slotmap.GroupID
	since uint64 // Map.OwnedSince then: a slot that has changed hands is not sent any more
	began time.Time
	due   time.Time // when this node puts it into the map, unless others have done so
	alone bool      // it was refused together with others
}

const (
	// gatherTime is how long a slot waits for others.
	gatherTime = 100 * time.Millisecond
	// informedLimit is how long a node that hears of a slot's new owner waits for others to put
	// that into the map.
	informedLimit = 5 * gatherTime
	// behindLimit is how long a node tries again while its map is older than the metadata leader's.
	behindLimit = 2 * time.Second
	sendingPoll = 10 * time.Millisecond
	// failureNews is for how long a failed migration is told to who sends other slots.
	failureNews = 10 * time.Second
)

// failure says why the latest migration of SETSLOT from a group has failed, once: redis-cli does
// not wait for the slots that it moves, and has to stop. nil if it has not, or that is long ago.
func (s *sending) failure(m *slotmap.Map, from slotmap.GroupID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range slices.Backward(m.Migrations()) {
		if g.For != forSetSlot || g.From != from || g.Phase != slotmap.MigrationFailed {
			continue
		}
		if g.ID == s.told || time.Since(time.UnixMilli(g.Changed)) > failureNews {
			return nil
		}
		s.told = g.ID
		return fmt.Errorf(errSlotStaysF, g.Slots[0].Start, g.Why)
	}
	return nil
}

// tell notes that somebody is told that a migration has failed, so that nobody else is.
func (s *sending) tell(migration string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.told = migration
}

// takeRefusal says why the map has refused a slot, once.
func (s *sending) takeRefusal() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.takeRefusalLocked()
}

// takeRefusalLocked is takeRefusal for a caller that holds mu.
func (s *sending) takeRefusalLocked() (err error) {
	err, s.err = s.err, nil
	return err
}

// add notes a slot. ok: it is noted. Otherwise there are too many, or it is being sent elsewhere.
func (s *sending) add(slot uint16, sent *sentSlot) (ok, first bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.takeRefusalLocked(); err != nil {
		return false, false, err
	}
	if old := s.slots[slot]; old != nil {
		if old.to == sent.to && sent.due.Before(old.due) {
			old.due = sent.due
		}
		return old.to == sent.to, false, nil
	}
	if len(s.slots) >= maxQueuedSlots {
		return false, false, nil
	}
	s.slots[slot] = sent
	first, s.busy = !s.busy, true
	return true, first, nil
}

func (s *sending) has(slot uint16) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slots[slot] != nil
}

func (s *sending) empty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.slots) == 0
}

// next returns slots, of one group and to one group, if one of them is due. left is false if there
// are no slots any more.
func (s *sending) next(m *slotmap.Map) (slots []uint16, to slotmap.GroupID, left bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var first *sentSlot
	var from slotmap.GroupID
	for slot, sent := range s.slots {
		switch {
		case m.OwnedSince(slot) != sent.since || goesTo(m, slot, sent.to):
			delete(s.slots, slot)
		case first == nil || sent.due.Before(first.due):
			first, from, slots = sent, m.Owner(slot), []uint16{slot}
		}
	}
	s.busy = len(s.slots) > 0
	if first == nil || time.Now().Before(first.due) {
		return nil, "", s.busy
	}
	for slot, sent := range s.slots {
		together := !first.alone && !sent.alone && sent != first
		if together && sent.to == first.to && m.Owner(slot) == from {
			slots = append(slots, slot)
		}
	}
	return slots, first.to, true
}

// done notes what has become of slots that were put into the map.
func (s *sending) done(slots []uint16, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	behind := errors.Is(err, slotmap.ErrNotOwner) || errors.Is(err, slotmap.ErrMigrating)
	for _, slot := range slots {
		sent := s.slots[slot]
		switch {
		case err == nil:
			delete(s.slots, slot)
		case len(slots) > 1 && behind:
			sent.alone = true
		case behind && time.Since(sent.began) < behindLimit:
			sent.due = time.Now().Add(sendingPoll)
		default:
			delete(s.slots, slot)
			s.err = fmt.Errorf(errSlotStaysF, slot, strings.TrimPrefix(errorText(err), "ERR "))
		}
	}
}

// send has a slot sent to a group with its keys. Others may put it into the map before patience is
// over. If somebody else moves the slot there already, it waits for that.
func (h *Handler) send(
	ctx context.Context, slot uint16, to slotmap.GroupID, patience time.Duration,
) error {
	if m := h.node.Topology.Map(); !goesTo(m, slot, to) {
		if err := h.sending.failure(m, m.Owner(slot)); err != nil {
			return err
		}
	}
	for began := time.Now(); ; {
		m := h.node.Topology.Map()
		g, now := m.MigrationOf(slot), time.Now()
		from := m.Owner(slot)
		queued := m.QueueOf(from, to, slotmap.MigrationQueued)
		switch {
		case goesTo(m, slot, to):
			return nil
		case m.Group(to) == nil:
			return slotmap.ErrNoGroup
		case failed(m, to):
			return fmt.Errorf(errMasterFailedF, m.Group(to).Leader)
		case m.Group(from) != nil && failed(m, from):
			return fmt.Errorf(errMasterFailedF, m.Group(from).Leader)
		case !m.Allows(slotmap.LevelSecond): // the error says what to do
			return h.putIntoMap(ctx, []uint16{slot}, to)
		case g != nil && g.To == to:
			return h.awaitArrival(ctx, slot, g.ID)
		case g != nil && now.Sub(began) > behindLimit:
			return fmt.Errorf(errSlotStaysF, slot, "it is being moved to another master")
		case g == nil && (queued == nil || !full(queued)):
			ok, first, err := h.sending.add(slot, &sentSlot{
				to: to, since: m.OwnedSince(slot), began: now, due: now.Add(patience),
			})
			if first {
				h.node.Background(h.deliver)
			}
			if ok || err != nil {
				return err
			}
		}
		if !pause(ctx, mapPoll) {
			return ctx.Err()
		}
	}
}

// deliver puts the slots into the map, until there are none left.
func (h *Handler) deliver(ctx context.Context) {
	for {
		slots, to, left := h.sending.next(h.node.Topology.Map())
		switch {
		case !left:
			return
		case len(slots) > 0:
			h.sending.done(slots, h.putIntoMap(ctx, slots, to))
		case !pause(ctx, sendingPoll):
			return
		}
	}
}

func (h *Handler) putIntoMap(ctx context.Context, slots []uint16, to slotmap.GroupID) error {
	return h.node.Admin.QueueSlots(ctx, slotmap.Migration{
		Slots: slotmap.RangesOf(slots), To: to, For: forSetSlot,
	})
}

// settle waits until the slots have arrived that SETSLOT and MIGRATE have sent before.
func (h *Handler) settle(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settleLimit)
	defer cancel()
	for !h.sending.empty() && pause(ctx, mapPoll) {
	}
	m := h.node.Topology.Map()
	for _, g := range m.Migrations() {
		if g.For == forSetSlot && g.Phase.Active() && !failed(m, g.From) && !failed(m, g.To) {
			_, _ = h.node.Admin.AwaitMigration(ctx, g.ID)
		}
	}
}

// failed reports whether a group's master is marked so. Its slots wait until there is another one.
func failed(m *slotmap.Map, id slotmap.GroupID) bool {
	g := m.Group(id)
	if g == nil {
		return true
	}
	n := m.Node(g.Leader)
	return n != nil && n.Failed
}

// pause waits until it is time to look again, and reports whether ctx goes on.
func pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
