package metaraft

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What may get into a log of the first level.
//
// An older build ends at an entry that it cannot decode, even if the map refuses the change or
// stays as it is. It does so at each start, and so does every older node that joins later. So such
// a change gets into the log only if it raises the level: RaiseLevel, or the first user or function
// of a lone node. From then on no older build can join.
//
// To know that beforehand, the leader holds back all other changes (Member.turn), commits an empty
// entry, and tries the change on the map, which is the latest one by then. If the level would stay,
// the result of that trial is the answer. Otherwise the change is the next entry.
//
// Only the nodes of the map are asked for their levels. A node that has left the map gets entries
// until it is removed from the Raft configuration, so until then a rise fails with ErrNotRun and is
// tried again. Package replica sends it no entry from after that removal.

// errUnlistedServer is returned when the level would rise while the Raft configuration has a server
// that the map lacks.
var errUnlistedServer = errors.New("a node that has left the map still gets entries")

// proposeAtLevel proposes a change and waits for its result. At the first level, a change that
// needs a higher one gets an entry only if it raises the level.
func (m *Member) proposeAtLevel(ctx context.Context, c slotmap.Change) (index uint64, err error) {
	if now, _ := m.machine.state(); now != nil && now.Allows(slotmap.LevelSecond) {
		return m.propose(ctx, entry{}, &c)
	}
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return 0, fmt.Errorf("%w: %w", ErrNotRun, ctx.Err())
	}
	fits := c.Needs() == slotmap.LevelFirst
	if !fits {
		index, fits, err = m.tryOnLatestMap(ctx, c)
	}
	var p proposal
	if fits {
		p, err = m.enqueue(entry{}, &c)
	}
	<-m.turn
	if !fits || err != nil {
		return index, err
	}
	return m.awaitResult(ctx, p)
}

// tryOnLatestMap reports whether a change of a higher level may be the next entry. If not, index
// and err are its result. The caller holds m.turn.
func (m *Member) tryOnLatestMap(
	ctx context.Context, c slotmap.Change,
) (index uint64, fits bool, err error) {
	if index, err = m.propose(ctx, entry{}, nil); err != nil {
		// Not wrapped: whatever becomes of the empty entry, the outcome of the change is known.
		return 0, false, fmt.Errorf("%w: %s", ErrNotRun, err.Error())
	}
	now, _ := m.machine.state()
	switch {
	case now == nil:
		return 0, false, fmt.Errorf("%w: %w", ErrNotRun, ErrNoMap)
	case now.Allows(slotmap.LevelSecond):
		return 0, true, nil
	}
	if rises, err := raisesLevel(now, c); !rises {
		return index, false, err
	}
	if m.hasUnlistedServer(now) {
		return 0, false, fmt.Errorf("%w: %w", ErrNotRun, errUnlistedServer)
	}
	return 0, true, nil
}

// hasUnlistedServer reports whether entries may still go to a server that a map lacks.
func (m *Member) hasUnlistedServer(now *slotmap.Map) bool {
	servers := m.replica.Configuration().Servers
	if committed := m.replica.CommittedConfiguration(); committed != nil {
		servers = append(servers, committed.Servers...)
	}
	return slices.ContainsFunc(servers, func(s replica.Server) bool {
		return now.ByServerID(s.ID) == nil
	})
}

// raisesLevel tries a change of a higher level on a map of the first. If the level stays, err is
// the answer to the change: nil if it would have no effect.
func raisesLevel(now *slotmap.Map, c slotmap.Change) (rises bool, err error) {
	next, err := now.Apply(c)
	switch {
	case err != nil || next == now:
		return false, err
	case next.Level > now.Level:
		return true, nil
	}
	return false, fmt.Errorf("%w: %s needs level %d", slotmap.ErrLevel, c.Kind, c.Needs())
}

// answerForOlderLeader answers a change of users or functions that the leader could not decode, as
// one of this build would. Any map of the first level will do for that, since none has users or
// functions. Other changes keep the leader's error.
func (m *Member) answerForOlderLeader(c slotmap.Change, refusal error) (*slotmap.Map, error) {
	now := m.Map()
	if !c.Kind.OfUsersOrLibraries() || now == nil || now.Allows(slotmap.LevelSecond) {
		return nil, refusal
	}
	switch rises, err := raisesLevel(now, c); {
	case rises:
		return nil, refusal
	case err != nil:
		return nil, err
	}
	return now, nil
}
