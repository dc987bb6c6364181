package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Why a group that was an anchor can leave the cluster (package cross).
//
// Only the anchor knows that a batch has committed, until the other groups have settled it. A group
// whose anchor has left the map aborts its intent. But no command ends a group that owns slots, and
// a group without open gates decides no batch. So one rule suffices for FORGET, RESET and
// REPLICATE: when a leader has released the last slots, it has the other groups settle what it has
// committed, and sync that. Only then does it let the map finish the hand-over or the migration.
//
// So the last slots stay while a group that took part in a batch has no leader.

// settleMethod asks a leader to commit a batch durably, if that is its intent. The body is the
// batch's number, in eight bytes.
const settleMethod = "settle"

// settleIfLast is called with the machine that has applied a release. It returns nil if that still
// serves a slot, or when no other group needs to ask it about a batch.
func (g *Group) settleIfLast(ctx context.Context, machine *fsm.Machine) error {
	if len(machine.Commitments()) == 0 || len(machine.Served()) > 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	m, err := g.topology.Change(ctx, slotmap.NoChange()) // an older map may lack a group
	if err != nil {
		return err
	}
	for _, c := range machine.Commitments() {
		if m.Count(c.Group) == 0 { // its release has come behind its settlement, and was synced
			continue
		}
		if err := g.askToSettle(ctx, m, m.Group(c.Group), c.Number); err != nil {
			return fmt.Errorf("the master of slot %d has yet to confirm a write across masters: %w",
				m.Ranges(c.Group)[0].Start, err)
		}
	}
	return nil
}

func (g *Group) askToSettle(
	ctx context.Context, m *slotmap.Map, other *slotmap.Group, batch uint64,
) error {
	leader := m.Node(other.Leader)
	if leader == nil {
		return errors.New("there is none")
	}
	body := binary.BigEndian.AppendUint64(nil, batch)
	_, err := g.bus.Call(ctx, leader.ServerID(), MethodOf(other, settleMethod), body)
	return err
}

func (g *Group) serveSettle(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	batch, err := decodeIndex(body, nil)
	if err != nil {
		return nil, err
	}
	term, _ := g.leadingTerm()
	if err := g.Settle(ctx, batch, true); err != nil {
		return nil, err
	}
	if err := g.Sync(ctx); err != nil {
		return nil, err
	}
	if now, ok := g.leadingTerm(); !ok || now != term { // the settlement may have been lost between
		return nil, ErrNotLeading
	}
	return nil, nil
}
