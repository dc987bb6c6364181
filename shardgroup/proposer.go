package shardgroup

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// proposer stamps the entries that this member makes, and proposes those that are the leader's own
// and carry no client's command.
type proposer struct {
	*base
	id        uint64 // see Group.Proposer
	clock     *clock
	nodes     func() keyspace.NodeLimits // see Deps.Nodes
	probe     migrate.Probe
	seq       atomic.Uint64
	stateLock stateLock

	stamp sync.Mutex // guards rng
	rng   *rand.Rand
}

// now is the time that this member would stamp an entry with.
func (p *proposer) now() int64 { return p.clock.now(p.Machine().Now()) }

// level is the cluster's level. A new leader may have an older map than the one before had: the
// group's level does not fall because of that. Nor does it wait for a map below slotmap.BaseLevel
// to be raised.
func (p *proposer) level() slotmap.Level {
	return max(p.topology.Map().Level, p.Machine().Level(), slotmap.BaseLevel)
}

// header stamps an entry with the level, the log time, and a seed for everything random in it.
func (p *proposer) header(kind fsm.Kind, seq uint64) fsm.Header {
	p.stamp.Lock()
	defer p.stamp.Unlock()
	m := p.Machine()
	h := fsm.Header{
		Kind: kind, Level: p.level(),
		Now: p.clock.now(m.Now()), Seed: p.rng.Uint64(), Proposer: p.id, Seq: seq,
	}
	if kind == fsm.KindCommands && p.nodes != nil {
		h.Nodes = p.nodes()
	}
	return h
}

// proposeNewTerm puts the first entry of the term into the log; until it is applied
// nothing is served. It is repeated by the leader loop where it fails.
func (p *proposer) proposeNewTerm(ctx context.Context, term uint64) error {
	ctx, cancel := context.WithTimeout(ctx, p.opt.RequestTimeout)
	defer cancel()
	return p.replica.Propose(fsm.EncodeNewTerm(p.header(fsm.KindNewTerm, p.seq.Add(1)))).Wait(ctx)
}

// proposeTicks proposes n ticks in a row and waits for them. It proposes none if a script is
// running. applied reports whether all were applied here.
func (p *proposer) proposeTicks(ctx context.Context, safe uint64, n int) (proposed, applied bool) {
	if !p.stateLock.lockWithin(stateLockTime) {
		return false, false
	}
	defer p.stateLock.unlock()
	ticks := make([][]byte, n)
	for i := range ticks {
		ticks[i] = fsm.EncodeTick(p.header(fsm.KindTick, p.seq.Add(1)), fsm.TickBody{SafeIndex: safe})
	}
	return true, p.proposeAndWait(ctx, "tick", ticks...) == nil // a later tick makes up for a failure
}

// proposePause proposes a tick that carries a pause of expiry, or its end, and waits for it.
func (p *proposer) proposePause(ctx context.Context, wanted fsm.Pause) {
	if !p.stateLock.lockWithin(stateLockTime) {
		return
	}
	defer p.stateLock.unlock()
	tick := fsm.EncodeTick(p.header(fsm.KindTick, p.seq.Add(1)), fsm.TickBody{Pause: wanted})
	_ = p.proposeAndWait(ctx, "pause", tick) // the leader loop repeats it
}

// proposeAndWait proposes entries of the leader's own and returns when they are applied here.
func (p *proposer) proposeAndWait(ctx context.Context, what string, entries ...[]byte) (err error) {
	ctx, cancel := context.WithTimeout(ctx, p.opt.RequestTimeout)
	defer cancel()
	proposals := make([]*replica.Proposal, len(entries))
	for i, data := range entries {
		proposals[i] = p.replica.Propose(data)
	}
	for _, proposal := range proposals {
		err = cmp.Or(proposal.Wait(ctx), err)
	}
	if err != nil {
		p.log.Info("an entry of the leader failed", "entry", what, "error", err)
	}
	return err
}

func (p *proposer) proposeGates(ctx context.Context, changes []fsm.GateChange) error {
	if !p.lockBetweenBatches(ctx) {
		return errScriptsRun
	}
	defer p.stateLock.unlock()
	before, after := migrate.GateSteps(changes)
	migrate.Tell(p.probe, before)
	h := p.header(fsm.KindGates, p.seq.Add(1))
	err := p.proposeAndWait(ctx, "gates", fsm.EncodeGates(h, changes))
	migrate.Tell(p.probe, after)
	return err
}

func (p *proposer) proposeStage(ctx context.Context, c *fsm.StageChange) error {
	if !p.stateLock.lockWithin(p.opt.RequestTimeout) {
		return errScriptsRun
	}
	defer p.stateLock.unlock()
	before, after := migrate.StageSteps(c.Step)
	migrate.Tell(p.probe, before)
	if err := ctx.Err(); err != nil {
		return err // the term has ended, and this member may lead in another one by now
	}
	data := fsm.EncodeStage(p.header(fsm.KindStage, p.seq.Add(1)), c)
	err := p.proposeAndWait(ctx, "stage", data)
	migrate.Tell(p.probe, after)
	return err
}

// proposeDigest proposes an entry of fsm.KindDigest, and returns its index when it is applied here.
func (p *proposer) proposeDigest(ctx context.Context) (index uint64, err error) {
	if !p.Leading() {
		return 0, ErrNotLeading
	}
	if !p.stateLock.lockWithin(p.opt.RequestTimeout) {
		return 0, errScriptsRun
	}
	defer p.stateLock.unlock()
	ctx, cancel := context.WithTimeout(ctx, p.opt.RequestTimeout)
	defer cancel()
	seq := p.seq.Add(1)
	prop := p.replica.Propose(fsm.EncodeDigest(p.header(fsm.KindDigest, seq), seq))
	if err := prop.Wait(ctx); err != nil {
		return 0, fmt.Errorf("proposing the digest: %w", err)
	}
	return prop.Index(), nil
}
