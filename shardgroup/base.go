package shardgroup

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// base is what every part of a Group needs: who the member is, its Raft and its state, the way to
// its peers, and its lifetime. A part gets anything else as a field of its own.
type base struct {
	opt      Options
	log      *slog.Logger
	bus      *bus.Bus
	topology Topology
	replica  *replica.Replica // nil until Raft has started
	member   *member          // nil on a witness

	superseded atomic.Bool // see Group.NoteGeneration

	stop chan struct{}
	wg   sync.WaitGroup
}

// untilStop returns a context that ends when the group is closed, or by cancel.
func (b *base) untilStop() (ctx context.Context, cancel context.CancelFunc) {
	ctx, cancel = context.WithCancel(context.Background())
	b.wg.Go(func() {
		defer cancel()
		select {
		case <-b.stop:
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}

// pause waits; false means that ctx or the group ended first.
func (b *base) pause(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
	case <-b.stop:
	}
	return false
}

// Leading reports whether this member leads the group and has applied an entry of its
// own term, so that its state holds everything acknowledged before.
func (b *base) Leading() bool {
	_, ok := b.leadingTerm()
	return ok
}

// leadingTerm is the term in which this node leads, if it does.
func (b *base) leadingTerm() (term uint64, ok bool) {
	if b.member == nil || b.superseded.Load() {
		return 0, false
	}
	term, ok = b.replica.LeadingTerm()
	return term, ok && b.member.termSeen.Load() == term
}

// Machine is the current state, nil on a witness. Restoring a snapshot replaces it.
func (b *base) Machine() *fsm.Machine {
	if b.member == nil {
		return nil
	}
	return b.member.machine.Load()
}

// HasState reports whether this member has a state that may be shown.
func (b *base) HasState() bool {
	return b.member != nil && !b.member.broken.Load() && !b.member.dropped.Load()
}
