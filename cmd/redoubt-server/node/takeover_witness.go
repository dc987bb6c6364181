package node

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How the origin of a TAKEOVER gets the writes that only a witness has.
//
// The command is refused while a witness has more than the origin. But it may be committed late,
// when a master has acknowledged further writes with the witness alone. If that master is lost
// then, Raft cannot pass them on: the witness closes as soon as it hears of the new generation.
//
//  1. The witness's node keeps the store until the group has a leader again (closedWitnesses).
//  2. Before it rebuilds the group, the origin asks all other nodes where such a log ends. The map
//     no longer says which node was the witness.
//  3. If one is longer than its own, the origin appends the rest to its own, in portions.
//
// The operator has accepted a loss, so the TAKEOVER goes on if the witness does not deliver.

const (
	// methodEntries asks for the next entries of a closed witness's log, by an entriesRequest.
	methodEntries = "node.entries"
	// entriesTimeout is how long the origin keeps asking for one portion. The witness may not have
	// closed yet.
	entriesTimeout = 10 * time.Second
	entriesRetry   = 200 * time.Millisecond
)

// entriesRequest names a store, and the last entry that the caller has.
type entriesRequest struct {
	Store string `json:"store"`
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// copyFromWitness appends to the log of the closed member s what a witness of its generation has
// beyond it. The caller holds mu.
func (gs *groups) copyFromWitness(m *slotmap.Map, s memberKey, old *persistence.GroupStore) error {
	term, index, err := replica.LastOf(old)
	if err != nil {
		return err
	}
	others := slices.DeleteFunc(slices.Clone(m.Nodes()), func(n *slotmap.Node) bool {
		return n.ID == gs.topology.Self()
	})
	ctx, cancel := context.WithTimeout(gs.ctx, lostNodeTimeout)
	defer cancel()
	witness := shardgroup.LongestWitness(ctx, gs.bus, others, s.group, s.generation, term, index)
	for more := witness != nil; more; {
		if more, err = gs.copyPortion(witness, s, old); err != nil {
			return fmt.Errorf("copying from the witness: %w", err)
		}
	}
	return gs.ctx.Err() // if this node is stopping, the lack of answers proves nothing
}

// copyPortion copies the next entries, and reports whether there were any.
func (gs *groups) copyPortion(
	witness *slotmap.Node, s memberKey, old *persistence.GroupStore,
) (more bool, err error) {
	r := entriesRequest{Store: memberKey{s.group, roleWitness, s.generation}.store()}
	if r.Term, r.Index, err = replica.LastOf(old); err != nil {
		return false, err
	}
	entries, err := gs.askEntries(witness, r)
	switch full := gs.diskFull(); {
	case gs.ctx.Err() != nil:
		return false, gs.ctx.Err()
	case err != nil:
		gs.log.Error("TAKEOVER GIVES UP ENTRIES THAT ONLY THE WITNESS HAS", "group", s.group,
			"node", witness.ID, "after", r.Index, "error", err)
		return false, nil
	case full != nil && full(len(entries)): // the log would wait for space, with mu held
		return false, syscall.ENOSPC
	}
	return replica.Extend(old, entries)
}

func (gs *groups) askEntries(n *slotmap.Node, r entriesRequest) ([]byte, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(gs.ctx, entriesTimeout)
	defer cancel()
	for {
		entries, err := gs.bus.Call(ctx, n.ServerID(), methodEntries, body)
		if err == nil || !sleep(ctx, entriesRetry) {
			return entries, err
		}
	}
}

// serveEntries answers methodEntries.
func (gs *groups) serveEntries(_ context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	var r entriesRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("malformed request for entries: %w", err)
	}
	s, _ := memberOfStore(r.Store)
	gs.witnesses.mu.lock()
	defer gs.witnesses.mu.unlock()
	if !gs.witnesses.stores[s] {
		return nil, fmt.Errorf("no closed witness has the store %q", r.Store)
	}
	var entries []byte
	err := gs.withStore(s, func(store *persistence.GroupStore) (err error) {
		entries, err = replica.EntriesAfter(store, r.Term, r.Index)
		return err
	})
	return entries, err
}

// closedWitnesses lists the stores that serveEntries may open. It has a lock of its own, because a
// node holds groups.mu for minutes while it loads its keys, or is the origin of another TAKEOVER.
type closedWitnesses struct {
	mu     lock // guards stores, and is held while one of them is open
	stores map[memberKey]bool
}

func newClosedWitnesses() closedWitnesses {
	return closedWitnesses{mu: newLock(), stores: make(map[memberKey]bool)}
}

// add lists the store of a member that has been closed, if that is a witness.
func (w closedWitnesses) add(s memberKey) {
	w.mu.lock()
	defer w.mu.unlock()
	if s.role == roleWitness {
		w.stores[s] = true
	}
}

// remove must be called before a store is deleted, or opened for a member.
func (w closedWitnesses) remove(s memberKey) {
	w.mu.lock()
	defer w.mu.unlock()
	delete(w.stores, s)
}

func (w closedWitnesses) removeAll() {
	w.mu.lock()
	defer w.mu.unlock()
	clear(w.stores)
}
