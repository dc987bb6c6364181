package metaraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The default time limit of a change, and the back-off between attempts that certainly did not run.
const (
	defaultChangeTimeout = 10 * time.Second
	minRetry             = 10 * time.Millisecond
	maxRetry             = 200 * time.Millisecond
)

// Change applies a change to the cluster's map, wherever the leader is, and returns this node's map
// once the change is committed and applied here. An error of slotmap means that the change was
// refused, ErrNotRun that it never ran, ErrUnknownOutcome that it may or may not take effect,
// ErrNotVisible that it is committed but this node lags behind. Changes are idempotent: one whose
// outcome is unknown may be sent again.
//
// If the change was relayed (relay.go), the result is another node's map, and Map may lag behind.
func (m *Member) Change(ctx context.Context, c slotmap.Change) (*slotmap.Map, error) {
	if !c.Kind.Known() {
		return nil, fmt.Errorf("%w: %q", slotmap.ErrUnknownKind, c.Kind)
	}
	if err := c.CheckJoiner(); err != nil {
		return nil, err
	}
	ctx, cancel := m.bound(ctx)
	defer cancel()
	a, err := m.submit(ctx, c)
	switch {
	case err != nil:
		return nil, err
	case a.Map != nil:
		return a.Map, nil
	}
	return m.awaitApplied(ctx, a.Index)
}

// bound gives a context a deadline if it has none, and cancels it when the member is closed.
func (m *Member) bound(ctx context.Context) (context.Context, context.CancelFunc) {
	cancelTimeout := func() {}
	if _, ok := ctx.Deadline(); !ok {
		ctx, cancelTimeout = context.WithTimeout(ctx, defaultChangeTimeout)
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(m.ctx, cancel)
	return ctx, func() { stop(); cancel(); cancelTimeout() }
}

// submit sends a change to the leader, and retries as long as it certainly did not run.
func (m *Member) submit(ctx context.Context, c slotmap.Change) (a changeAnswer, err error) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for retry := minRetry; ; retry = min(2*retry, maxRetry) {
		a, err = m.attempt(ctx, c)
		if !errors.Is(err, ErrNotRun) || m.ctx.Err() != nil {
			return a, err
		}
		timer.Reset(retry)
		select {
		case <-timer.C:
		case <-ctx.Done():
			return a, err
		}
	}
}

// attempt tries once: here if this node leads, else at the leader it knows, else through a relay.
func (m *Member) attempt(ctx context.Context, c slotmap.Change) (a changeAnswer, err error) {
	leader, _ := m.replica.Leader()
	switch {
	case m.ctx.Err() != nil:
		return a, fmt.Errorf("%w: %w", ErrNotRun, ErrClosed)
	case ctx.Err() != nil:
		return a, fmt.Errorf("%w: %w", ErrNotRun, ctx.Err())
	case leader == "" && m.needsRelay():
		return m.relay(ctx, m.findRelay(ctx, ""), c)
	case leader == "":
		return a, fmt.Errorf("%w: %w", ErrNotRun, ErrNoLeader)
	case leader == m.opt.Self:
		a.Index, err = m.proposeChange(ctx, c)
		return a, err
	case c.Kind == slotmap.KindReportLeader:
		return m.sendReport(ctx, leader, c)
	}
	return m.sendToLeader(ctx, leader, c)
}

// leaderPollInterval is how often sendReport looks who leads.
const leaderPollInterval = 50 * time.Millisecond

// sendReport is sendToLeader for the report of a new master. It stops waiting when another leader
// is known: the first may have been switched off, and clients are sent to the former master until
// the caller repeats the report. One that arrives late does no harm, since it has its term.
func (m *Member) sendReport(
	ctx context.Context, leader string, c slotmap.Change,
) (changeAnswer, error) {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		defer cancel()
		for cmp.Or(m.Leader(), leader) == leader {
			select {
			case <-time.After(leaderPollInterval):
			case <-ctx.Done():
				return
			}
		}
	})
	return m.sendToLeader(ctx, leader, c)
}

// emptyEntryWait is how long the answer to a committed change waits for the empty entry behind it.
const emptyEntryWait = 20 * time.Millisecond

// proposeChange commits a change. Followers learn of a commit with the next entry, or else after
// the commit interval. A client that changes users or libraries waits for all followers, so an
// empty entry follows such a change at once.
func (m *Member) proposeChange(ctx context.Context, c slotmap.Change) (index uint64, err error) {
	if c.Kind.Legacy() && m.Map().Allows(slotmap.LevelThird) {
		return 0, fmt.Errorf("%w: only release 0.2.0 makes %q", slotmap.ErrBadChange, c.Kind)
	}
	index, err = m.proposeAtLevel(ctx, c)
	if err == nil && c.Kind.OfUsersOrLibraries() && len(m.Map().Nodes()) > 1 {
		ctx, cancel := context.WithTimeout(ctx, emptyEntryWait)
		defer cancel()
		_, _ = m.propose(ctx, entry{}, nil) // the change is committed in any case
	}
	return index, err
}

// propose puts an entry into the log and waits for its result. It returns the entry's index.
func (m *Member) propose(
	ctx context.Context, e entry, c *slotmap.Change,
) (index uint64, err error) {
	t := ticket{proposer: m.opt.Self + "/" + m.run, seq: m.seq.Add(1)}
	e.Proposer, e.Seq = t.proposer, t.seq
	data, err := encodeEntry(e, c)
	if err != nil {
		return 0, err
	}
	result := m.machine.await(t)
	defer m.machine.forget(t)
	err = m.replica.Propose(data).Wait(ctx)
	select {
	case r := <-result: // applied here, whatever Wait says
		if errors.Is(r.err, ErrNoMap) { // applied before the genesis entry, without effect
			return 0, fmt.Errorf("%w: %w", ErrNotRun, r.err)
		}
		return r.index, r.err
	default:
	}
	switch {
	case err == nil:
		return 0, fmt.Errorf("%w: entry without result", ErrUnknownOutcome)
	case errors.Is(err, replica.ErrNotRun):
		return 0, fmt.Errorf("%w: %w", ErrNotRun, err)
	}
	return 0, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
}

// forward sends a change to the leader, or to a node that relays it.
func (m *Member) forward(
	ctx context.Context, to, method string, c slotmap.Change,
) (a changeAnswer, err error) {
	body, err := seal(envelopeRequest, c)
	if err != nil {
		return a, err
	}
	answer, err := m.deps.Bus.Call(ctx, to, method+m.suffix(), body)
	if err != nil {
		return a, forwardError(err)
	}
	return readAnswer(answer)
}

// readAnswer decodes the answer to a change. If it cannot, the outcome is unknown.
func readAnswer(answer []byte) (a changeAnswer, err error) {
	if err := unseal(envelopeAnswer, answer, &a); err != nil {
		return a, fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	}
	return a, nil
}

// forwardError translates the error of a forwarding call into the errors that Change returns.
func forwardError(err error) error {
	var remote *bus.RemoteError
	switch {
	case errors.Is(err, bus.ErrNotSent):
		return fmt.Errorf("%w: %w", ErrNotRun, err)
	case !errors.As(err, &remote):
		return fmt.Errorf("%w: %w", ErrUnknownOutcome, err)
	case remote.Code == codeNotRun:
		return fmt.Errorf("%w: leader: %w", ErrNotRun, err)
	}
	if refused := slotmap.ErrorFromCode(remote.Code, remote.Msg); refused != nil {
		return refused
	}
	return fmt.Errorf("%w: leader: %w", ErrUnknownOutcome, err)
}

// awaitApplied waits until this node has applied an entry.
func (m *Member) awaitApplied(ctx context.Context, index uint64) (*slotmap.Map, error) {
	for {
		progress := m.applied.next()
		if now, applied := m.machine.state(); applied >= index {
			return now, nil
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return nil, fmt.Errorf("%w: %w", ErrNotVisible, ctx.Err())
		}
	}
}
