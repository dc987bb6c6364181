package shardgroup

import (
	"context"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/verify"
	"github.com/redoubtdb/redoubt/slotmap"
)

// When a leader has the members compare their states. Package verify tells how.

const (
	// compareInterval is how often a leader asks the data members for their samples.
	compareInterval = time.Second
	// idleCompare is how long a group is idle before its leader proposes a tick, so that its
	// members take a sample. While the group stays idle the pause doubles, up to maxIdleCompare,
	// because each tick wakes all members and their disks.
	idleCompare    = 2 * time.Second
	maxIdleCompare = 32 * time.Second
)

func (g *Group) newVerifier() *verify.Verifier {
	return &verify.Verifier{Deps: verify.Deps{
		Self: g.opt.ServerID, Log: g.log, Samples: &g.member.samples, Digests: &g.member.digests,
		DataMembers: g.mapMembers, Call: g.call, WaitApplied: g.member.waitApplied,
		ProposeDigest: g.proposeDigest,
		Diverged: func(err error) {
			g.member.broken.Store(true)
			g.replica.Fail(err)
		},
	}}
}

// Comparisons returns what the comparisons of states have shown.
func (g *Group) Comparisons() (c verify.Comparisons) {
	if g.verifier != nil {
		c = g.verifier.Comparisons()
	}
	return c
}

// Verify has every data member compute the digest of its state after the same entry.
func (g *Group) Verify(ctx context.Context) ([]verify.Digest, error) {
	if !g.Leading() {
		return nil, ErrNotLeading
	}
	return g.verifier.Verify(ctx)
}

// compareStates compares the data members in the background, at most once in compareInterval,
// unless they have already agreed on this leader's newest sample.
func (r *leaderTerm) compareStates(ctx context.Context, m *slotmap.Map) {
	w := r.want(m)
	if len(w.Data) < 2 || time.Since(r.compared) < compareInterval ||
		r.g.verifier.Agreed() || !r.comparing.start() {
		return
	}
	r.compared = time.Now()
	r.wg.Go(func() {
		defer r.comparing.finish()
		r.g.verifier.Compare(ctx, w.Data)
	})
}

// idlePace spaces the ticks of an idle group: see idleCompare.
type idlePace struct {
	pause time.Duration
	index uint64 // of the latest such tick
}

// due reports whether a tick is due. since is how long the group has been idle, index its last
// applied entry.
func (p *idlePace) due(since time.Duration, index uint64) bool {
	if index != p.index || p.pause == 0 {
		p.pause = idleCompare
	}
	return since > p.pause
}

// done records the index of the tick, and doubles the pause.
func (p *idlePace) done(index uint64) {
	p.index, p.pause = index, min(2*p.pause, maxIdleCompare)
}

// idle reports whether a tick is due so that there is something to compare.
func (r *leaderTerm) idle(m *slotmap.Map) bool {
	machine := r.g.Machine()
	since := time.Duration(r.g.clock.trusted()-machine.Now()) * time.Millisecond
	return len(r.want(m).Data) > 1 && r.idlePace.due(since, machine.Applied())
}
