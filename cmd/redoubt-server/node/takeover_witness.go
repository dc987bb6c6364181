package node

import (
	"context"
	"encoding/json"
	"errors"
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
	// openingTimeout is how long it waits for a node that says that it is opening the store, which
	// reads the whole log. That node's disk may hang.
	openingTimeout = 10 * time.Minute
)

// Codes of the errors of methodEntries.
const (
	codeOpening   = "opening"   // ask again
	codeNoEntries = "noentries" // the log does not continue the caller's, or cannot be read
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

// askEntries asks until it gets a portion or a final refusal, or its time is over.
func (gs *groups) askEntries(n *slotmap.Node, r entriesRequest) ([]byte, error) {
	body, err := json.Marshal(r)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	deadline := began.Add(entriesTimeout)
	for {
		ctx, cancel := context.WithDeadline(gs.ctx, deadline)
		entries, err := gs.bus.Call(ctx, n.ServerID(), methodEntries, body)
		cancel()
		var remote *bus.RemoteError
		switch answered := errors.As(err, &remote); {
		case err == nil, answered && remote.Code == codeNoEntries:
			return entries, err
		case answered && remote.Code == codeOpening && time.Since(began) < openingTimeout:
			deadline = time.Now().Add(entriesTimeout)
		}
		if !sleep(gs.ctx, entriesRetry) || !time.Now().Before(deadline) {
			return nil, err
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
	w := gs.witnesses.stores[s]
	if w == nil {
		return nil, fmt.Errorf("no closed witness has the store %q", r.Store)
	}
	store, err := w.get(func() (*persistence.GroupStore, error) { return gs.openStore(s) })
	if err != nil {
		return nil, err
	}
	entries, err := replica.EntriesAfter(store, r.Term, r.Index)
	if err != nil {
		return nil, &bus.RemoteError{Code: codeNoEntries, Msg: err.Error()}
	}
	return entries, nil
}

// witnessStore is the store of a closed witness. The first request opens it, and it stays open.
type witnessStore struct {
	opened chan struct{} // closed when store and err are set; nil: nobody has asked
	store  *persistence.GroupStore
	err    error

	askedAt  time.Time
	failedAt time.Time // when opening first failed; zero again when either side has given up
}

// get returns the store, or an error with codeOpening while open runs in the background. An open
// that fails is repeated for entriesTimeout: the node may be out of file descriptors for a moment.
func (w *witnessStore) get(
	open func() (*persistence.GroupStore, error),
) (*persistence.GroupStore, error) {
	if time.Since(w.askedAt) > entriesTimeout {
		w.failedAt = time.Time{}
	}
	w.askedAt = time.Now()
	if w.opened == nil {
		w.opened = make(chan struct{})
		go func() {
			defer close(w.opened)
			w.store, w.err = open()
		}()
	}
	select {
	case <-w.opened:
	case <-time.After(entriesRetry):
		return nil, &bus.RemoteError{Code: codeOpening, Msg: "the witness's log is being opened"}
	}
	if w.err != nil {
		w.opened = nil // the next request tries again
		if w.failedAt.IsZero() {
			w.failedAt = time.Now()
		}
		if time.Since(w.failedAt) < entriesTimeout {
			return nil, &bus.RemoteError{Code: codeOpening, Msg: w.err.Error()}
		}
		w.failedAt = time.Time{}
		return nil, &bus.RemoteError{Code: codeNoEntries, Msg: w.err.Error()}
	}
	return w.store, nil
}

// close waits for an opening that is under way, and closes the store.
func (w *witnessStore) close() {
	if w.opened == nil {
		return
	}
	<-w.opened
	if w.err == nil {
		_ = w.store.Close() // it was only read
	}
}

// closedWitnesses lists the stores that serveEntries may open. It has a lock of its own, because a
// node holds groups.mu for minutes while it loads its keys, or is the origin of another TAKEOVER.
type closedWitnesses struct {
	mu     lock // guards stores, and is held while one of them is used
	stores map[memberKey]*witnessStore
}

func newClosedWitnesses() closedWitnesses {
	return closedWitnesses{mu: newLock(), stores: make(map[memberKey]*witnessStore)}
}

// add lists the store of a member that has been closed, if that is a witness.
func (w closedWitnesses) add(s memberKey) {
	w.mu.lock()
	defer w.mu.unlock()
	if s.role == roleWitness && w.stores[s] == nil {
		w.stores[s] = new(witnessStore)
	}
}

// remove must be called before a store is deleted, or opened for a member.
func (w closedWitnesses) remove(s memberKey) {
	w.mu.lock()
	defer w.mu.unlock()
	if store := w.stores[s]; store != nil {
		store.close()
	}
	delete(w.stores, s)
}

func (w closedWitnesses) removeAll() {
	w.mu.lock()
	defer w.mu.unlock()
	for _, store := range w.stores {
		store.close()
	}
	clear(w.stores)
}
