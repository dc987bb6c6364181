package shardgroup

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a leader does besides committing requests. A data member that is elected first proposes an
// entry of its own term, and serves no client before that is applied. Then the leader loop runs one
// round after another, until the term ends. In each round it advances the log time (tick), ends the
// waits of lost clients (waits.go), makes the gates follow the map (gates.go), moves slots (package
// migrate), evicts keys (evict.go), changes the members (members.go), reports itself to the
// metadata group, looks at the disks (space.go) and compares states (comparing.go). A witness that
// is elected transfers leadership instead (witness_role.go).

const (
	// loopInterval is about how often the leader loop runs a round if no event wakes it.
	loopInterval = 100 * time.Millisecond
	// changeTimeout bounds one call to the metadata group.
	changeTimeout = 3 * time.Second
	// minTick is the shortest time between two entries that only advance time.
	minTick = 20 * time.Millisecond
	// inFlightEntries is how far a voter may seem to lag only because its answers are in flight.
	inFlightEntries = 64
	// tickLagEntries is how far the safe index may fall behind before a tick tells it.
	tickLagEntries = 64
	// extraTicks are proposed together, and writes wait for them all. They delete more keys than the
	// SETs of a full entry add.
	extraTicks = 4
	// maxExtraProposals is how often that happens in one round of the leader loop.
	maxExtraProposals = 4
)

// lead is the event loop of this member's leadership: it waits to become leader and
// then runs the leader loop until it no longer is.
func (g *Group) lead() {
	for {
		select {
		case <-g.stop:
			return
		case change := <-g.replica.Leadership():
			for change.Leader {
				change = g.leadTerm(change.Term)
			}
		}
	}
}

// leadTerm is the leader loop of one term. It returns the leadership change that ended it.
func (g *Group) leadTerm(term uint64) replica.LeaderChange {
	if g.witness != nil {
		return g.witness.leadAsWitness(term)
	}
	g.log.Info("leading", "term", term)
	r := &leaderTerm{g: g, term: term}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	g.mover.BeginTerm()
	defer g.mover.EndTerm()
	defer r.wg.Wait()
	defer cancel()
	defer g.inflight.tunnels.endAll()
	defer func() { finishAll(g.committer.queue.unpark(), ErrNotLeading) }()
	g.timekeeper.beginClock()
	if err := g.proposeNewTerm(ctx, term); err != nil {
		g.log.Info("the first entry of the term failed", "term", term, "error", err)
	}
	timer, due := time.NewTimer(0), time.Now()
	defer timer.Stop()
	roundIn := func(wait time.Duration) {
		due = time.Now().Add(wait)
		timer.Reset(wait)
	}
	for {
		changed := g.topology.Changed()
		select {
		case <-g.stop:
			return replica.LeaderChange{}
		case c := <-g.replica.Leadership():
			g.log.Info("no longer leading", "term", term)
			g.dep.Events.Replaced() // this member may learn of the next leader's writes late, or never
			return c
		case t := <-g.transfers.requests:
			t.done <- g.replica.TransferAfter(t.ctx, t.to.id, t.to.due)
		case <-changed:
			r.round(ctx)
		case <-g.waited: // only ever shortens the timer, or new waiters could starve the rounds
			if wait := r.next(); wait < time.Until(due) {
				roundIn(wait)
			}
		case <-timer.C:
			r.round(ctx)
			roundIn(r.next())
		}
	}
}

// leaderTerm is the state of one term's leader loop. Calls to the metadata group run in the
// background, one at a time for each task, since the metadata group may be slow or without
// majority.
type leaderTerm struct {
	g      *Group
	term   uint64
	since  map[string]time.Time // when it first saw each server in the configuration
	quiet  gatesSeen            // with these gates and this map there was nothing to do
	safe   safeIndex            // see safe.go
	calls  mapCalls             // calls to the metadata group
	config busy                 // Raft configuration changes
	wg     sync.WaitGroup
	// answered is the map's version after this leader's ReportLeader; 0: not answered yet
	answered atomic.Uint64

	wanted   plan.Wanted  // the membership that a map asks for
	wantedBy *slotmap.Map // that map; nil: none yet
	learners learners

	witnessSilence witnessSilence

	tickedBytes int64 // that the keys took when ticks had last kept up: see proposeExtraTicks

	unfinished bool // gate changes or evictions remain, so the next round is due soon

	stalled bool // see watchStall

	// when the disk became full, or a transfer was last tried for that reason; zero: not full
	fullSince    time.Time
	transferring busy      // apart from config, which may be busy for as long as a copy takes
	lastDetour   time.Time // see detour
	noSuccessor  sync.Once // logs that no member can take over from a full disk
	unsettled    sync.Once // logs that the last slots wait for batches
	comparing    busy      // compareStates is at work
	compared     time.Time // when the latest comparison began
	idlePace     idlePace
	endingWaits  busy // endLostWaits is at work
}

// busy admits one worker at a time.
type busy struct{ on atomic.Bool }

func (b *busy) start() bool { return b.on.CompareAndSwap(false, true) }
func (b *busy) finish()     { b.on.Store(false) }

// round runs the tasks that the head of this file lists. Each checks for itself whether it is
// due.
func (r *leaderTerm) round(ctx context.Context) {
	g := r.g
	r.unfinished = false
	r.watchStall()
	g.timekeeper.checkClock()
	if _, held := g.replica.Held(); held {
		m := g.topology.Map()
		r.members(ctx, m) // a change of the members may let the group go on
		r.report(ctx, m)
		return
	}
	if !g.Leading() {
		if g.member.termSeen.Load() != r.term {
			_ = g.proposeNewTerm(ctx, r.term)
		}
		return
	}
	m := g.topology.Map()
	r.tick(ctx, m)
	r.advanceSafe(ctx)
	r.endLostWaits()
	if r.pause(ctx, m) && g.mover.SalvageStages(ctx, m) {
		r.gates(ctx, m)
		r.change(ctx, &r.calls.migrations, g.mover.Advance(ctx, m, &r.wg)...)
	}
	r.evict(ctx)
	r.members(ctx, m)
	r.report(ctx, m)
	r.transferIfFull(ctx, r.want(m).Data)
	r.compareStates(ctx, m)
}

// next is when the next round is due: at the next expiry, or with one of the next heartbeats.
func (r *leaderTerm) next() time.Duration {
	wait := replica.UntilAligned(loopInterval)
	if r.unfinished {
		wait = minTick
	}
	if at, ok := r.g.Machine().NextExpiry(); ok && !r.g.keepExpired.Load() {
		if ms := at - r.g.now(); ms < wait.Milliseconds() {
			wait = time.Duration(ms+1) * time.Millisecond
		}
	}
	return max(wait, minTick)
}

// tick advances the machine's time when a key is due to expire, the group has been idle, or reads
// need it (clock.go). And it tells the witness how much of its log is no longer needed (safe.go).
func (r *leaderTerm) tick(ctx context.Context, m *slotmap.Map) {
	g, machine := r.g, r.g.Machine()
	due := g.hasExpired()
	if !due {
		r.tickedBytes = machine.Bytes()
	} else if g.keepsExpired() {
		return // any tick would delete the expired key
	}
	idle := !due && r.idle(m)
	readsLag := g.clock.readLag(machine.Now()) >= loopInterval && !g.space.lacksSpace(0)
	safe := max(r.safe.index.Load(), machine.SafeIndex())
	if !due && !idle && !readsLag && safe < g.truncation.nextSafe(machine.SafeIndex()) {
		return
	}
	now := g.now()
	proposed, applied := g.proposeTicks(ctx, safe, 1)
	if proposed && idle {
		r.idlePace.done(g.Machine().Applied())
	}
	if due && applied {
		r.proposeExtraTicks(ctx, safe, now)
	}
}

// pause makes the group follow the map's pause of expiry (fsm/pause.go), and reports whether it
// does. Until then it must take on no slot, whose keys might expire.
func (r *leaderTerm) pause(ctx context.Context, m *slotmap.Map) bool {
	wanted := fsm.PauseOf(m)
	if !r.g.Machine().Pause().Lacks(wanted) {
		return true
	}
	r.g.proposePause(ctx, wanted)
	r.unfinished = r.g.Machine().Pause().Lacks(wanted)
	return !r.unfinished
}

// hasExpired reports whether a key, a field or a wait is past its time. A key lives through its
// last millisecond.
func (g *Group) hasExpired() bool {
	at, ok := g.Machine().NextExpiry()
	return ok && at < g.now()
}

// expireKept lets the keys expire for which the leader loop proposes no tick: see SetActiveExpire.
func (g *Group) expireKept(ctx context.Context) {
	if g.keepExpired.Load() {
		g.proposeTicks(ctx, g.Machine().SafeIndex(), 1)
	}
}

// keepsExpired reports whether no tick may delete anything now.
func (g *Group) keepsExpired() bool { return g.keepExpired.Load() || g.mover.TicksSuspended() }

// proposeExtraTicks goes on while expired keys are left, and the keys take more memory than when
// ticks last kept up: clients may add expiring keys faster than one tick a round deletes them. Keys
// that merely expire together get no extra tick, since writes wait for ticks. An entry of commands
// comes between any two proposals, so each is for several ticks.
//
// A key counts as left only if it had expired at ticked, when the latest tick was proposed: on a
// busy cache more keys expire during every commit.
func (r *leaderTerm) proposeExtraTicks(ctx context.Context, safe uint64, ticked int64) {
	g, machine := r.g, r.g.Machine()
	left := func() bool {
		at, ok := machine.NextExpiry()
		return ok && at < ticked
	}
	for n := 0; left() && machine.Bytes() > r.tickedBytes; n++ {
		if n == maxExtraProposals || g.keepsExpired() {
			return // the other tasks have their turn
		}
		ticked = g.now()
		if _, applied := g.proposeTicks(ctx, safe, extraTicks); !applied {
			return
		}
	}
	r.tickedBytes = machine.Bytes()
}

// report tells the metadata group who leads, until the map says so. A leader that is no member any
// more, and has yet to transfer leadership, does it once, to learn how new its map is.
func (r *leaderTerm) report(ctx context.Context, m *slotmap.Map) {
	group := m.Group(r.g.opt.ID)
	if group == nil || r.known(group) ||
		r.upToDate(m) && !slices.Contains(group.Members, r.g.opt.Node) {
		return
	}
	r.change(ctx, &r.calls.report, slotmap.ReportLeader(r.g.opt.ID, r.g.opt.Node, r.term))
}

// known reports whether the map's entry of this group says that this member leads.
func (r *leaderTerm) known(group *slotmap.Group) bool {
	return group.Leader == r.g.opt.Node && group.Term >= r.term
}

// upToDate reports whether a map is from after the beginning of this term, and so at least as new
// as those by which the leaders before changed the membership. The map is saved a few seconds late,
// so after a restart every node may have an older one. With such a map a leader would add a
// forgotten server that will never vote, remove a new member that would then delete its data, or
// let a node be forgotten that is a voter again.
func (r *leaderTerm) upToDate(m *slotmap.Map) bool {
	group, answered := m.Group(r.g.opt.ID), r.answered.Load()
	return group != nil && (r.known(group) || answered != 0 && m.Version >= answered)
}

// mapCalls has a flag for each task that changes the map, set while its call is in flight. With one
// flag for all, a change that is refused again and again would keep the later tasks from calling.
type mapCalls struct{ gates, migrations, removals, witness, report busy }

// change sends changes to the metadata group in the background. It drops them if the task's last
// call is in flight: the next round of the leader loop repeats them.
func (r *leaderTerm) change(ctx context.Context, call *busy, changes ...slotmap.Change) {
	if len(changes) == 0 || !call.start() {
		return
	}
	r.wg.Go(func() {
		defer call.finish()
		r.send(ctx, changes...)
	})
}

// send has the metadata group commit changes, one after the other, and logs those that fail.
func (r *leaderTerm) send(ctx context.Context, changes ...slotmap.Change) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for _, c := range changes {
		c = c.MadeBy(r.g.opt.ID, r.g.opt.Generation)
		now, err := r.g.topology.Change(ctx, c)
		switch {
		case err == nil && c.Kind == slotmap.KindReportLeader:
			r.answered.Store(now.Version)
		case err != nil && !errors.Is(err, context.Canceled):
			r.g.logNotTaken(ctx, c, err)
		}
	}
}

// logNotTaken logs a change that has failed, and will be tried again. That is for verbose,
// since the node reports a metadata group without a leader, and a group that stays unsettled.
func (g *Group) logNotTaken(ctx context.Context, c slotmap.Change, err error) {
	g.log.Log(ctx, replica.LevelVerbose, "the metadata group did not take a change",
		"change", c.Kind, "error", err)
}
