package shardgroup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/slotmap"
)

// How slots move to another group with their keys, while clients use them.
//
// The map has the migration and its phase (slotmap/migration.go). The source serves the slots until
// step 3, and the target from step 6 on. No key is ever in two places that clients can see.
//
//  1. Copying. The leader of the target asks the leader of the source for one piece after another
//     (migrate_source.go), and puts each into its own group's log. There the keys gather in a
//     stage, which no command sees (fsm/stage.go). When all keys have been read once, those follow
//     that have changed since, again and again, until few are left. The next piece waits while
//     either side collects garbage.
//  2. The target's leader has the map begin the hand-over (ReleaseMigration), with epoch h.
//  3. The source's leader commits *release h* in its log, like at every hand-over (gates.go).
//     After that entry only ticks change the slots (see suspendTicks). Clients wait from here on.
//  4. The target fetches what is left, and last the source's count of keys and the sum of their
//     revisions. An entry of the target compares them with the stage. If they are equal, the stage
//     is complete for h.
//  5. The target's leader has the map finish the migration (FinishMigration): the slots are the
//     target's, and the map records h for them (Map.CameBy).
//  6. The target's leader commits *acquire*, which moves the keys from the stage into the slots, if
//     the stage is complete for exactly this h. Clients are sent there.
//  7. The source deletes its keys (gates.go, step 5 there).
//
// After any crash the next leader of either group continues from the map and its own log:
//
//   - A new leader of the target asks for the piece that is due by its log. Pieces have numbers, so
//     one that is repeated, delayed or comes out of order has no effect, on either side.
//   - A new leader of the source does not know what has changed, and begins a new copying, which
//     empties the stage. If the slots were released already, the map first gives them back to the
//     source (ReturnMigration): it serves them again, with all keys, until the new copying is done.
//     The same happens when the target does not come to an end in time (releaseLimit).
//   - The map decides between returning and finishing: only one of the two can still have an
//     effect.
//   - A leader of the target that leaves its group only copies. Steps 2 to 5 are left to its
//     successor, so the slots go to a group in which a member that stays was alive.
//   - A target that was rebuilt from one member (TAKEOVER) may lack the end of a stage whose slots
//     are its own already. It keeps what has come (salvageStages).
//   - A migration that was cancelled, or has failed, ends the stage (dropStages). It must not be
//     ended because a leader has an old map, so a stage knows the version with which it began.
//
// # Large keys
//
// A value that does not fit into a piece comes in parts. Unless it is a string, the source sends a
// clone, which shares all pages with the value but those that are written to meanwhile. When the
// value has changed it compares the pages, and sends only those elements that differ, again and
// again. The slots are released when few elements have changed, as with keys: so a hash of millions
// of fields that is written all the time has few fields left to send.
//
// For the size of pieces and the moment of the release, see migrate_pace.go.
//
// # Revisions and times
//
// Every change of a key gives it a new revision, the same on all members. So equal sums of
// revisions mean that no change was missed. Keys keep their revisions, and the target's counter
// continues above the source's: a key that is watched never gets the same revision twice, wherever
// it was meanwhile.
//
// Keys keep the points in time at which they expire. But if the target's time is ahead of the
// source's, they expire as much later there: nothing shall live shorter because its slot was moved.
// The difference is measured when the copying begins. If it has grown when the slots are to be
// released, the keys are copied anew (copyAnew). Staged keys do not expire. Keys that are past
// their time by the source's machine do not come along, since a client may have seen that they are
// gone.
//
// If the source's time is ahead, expiries stay, and keys live longer. Subtracting the difference
// would delete keys early: it is measured when the copying begins, and shrinks from then on
// (clock.go). A lock of 30 seconds, taken five minutes later, would be free on arrival.
//
// The times at which a stream's pending entries were delivered, and its consumers were seen, move
// like expiries. One that would lie in the target's future becomes the time of its arrival. So an
// entry can be claimed no earlier than at the source, and at worst its idle time begins anew.

const (
	// releaseLimit is how long the slots may be released. After that they go back to the source.
	releaseLimit = 5 * time.Second
	// migrateTimeout bounds one call to the source, unless its answer is arriving (bus.Fetch).
	migrateTimeout = 3 * time.Second
	// migratePause is the pause before a failed step is retried.
	migratePause = 50 * time.Millisecond
	// migrateAttempts is how often released slots may return to the source before the migration
	// fails. After the first return the source serves them for at least migrateRest; that time
	// doubles with each further return.
	migrateAttempts = 5
	migrateRest     = time.Second
	// queuePause delays a migration of slotmap.QueueSlots, so that more slots gather for the next
	// one: the fixed cost of a migration is the same for one slot as for a hundred.
	queuePause = 100 * time.Millisecond
	// giveWayLimit bounds the wait in giveWay, and giveWayPoll is its polling interval.
	giveWayLimit = 200 * time.Millisecond
	giveWayPoll  = 2 * time.Millisecond
	// warnPause is the shortest time between two warnings about the same lasting problem.
	warnPause = 10 * time.Second
	// toleratedAhead is how far the target's time may be ahead without an effect on expiries.
	toleratedAhead = 100 * time.Millisecond
	// toleratedDrift is how much too soon keys may expire before they are copied anew.
	toleratedDrift = 2 * toleratedAhead
)

// arrivals are the migrations to this group that its leader works on.
type arrivals struct {
	turn chan struct{} // held during arrival.stage; capacity 1
	mu   sync.Mutex    // guards all
	all  map[string]*arrival
}

// arrival is one migration to this group.
type arrival struct {
	g        *Group
	id       string
	pace     pace
	returns  int       // how often the slots have returned to the source
	returned time.Time // when this leader learned of the latest return
	began    time.Time // when this leader began the copying; zero: another one did
	marginMs int64     // by how much the source's time may fall behind during a copying

	mu       sync.Mutex // guards the rest
	progress Progress
	meter    meter
	warned   time.Time // when a failed step was last logged
}

// Progress is how far the copying of a migration is.
type Progress struct {
	Keys  int    // that the target has
	Total int    // that the source had when it was last asked
	Bytes uint64 // that have come so far, repetitions included
	Left  int    // keys that have changed since they came
	Rate  int64  // bytes in a second, lately

	Problem string // why the latest step has failed, "" if it has not; the target knows it
}

// meter measures how many bytes come in a second.
type meter struct {
	since time.Time
	bytes int64 // counted in the present interval
	rate  int64 // of the previous interval
}

// meterTime is for how long a meter counts before it shows another rate.
const meterTime = 2 * time.Second

// add counts bytes, and returns the rate. The first call only starts the clock, since it is unknown
// how long its bytes took.
func (m *meter) add(bytes int) int64 {
	if m.since.IsZero() {
		m.since = time.Now()
		return 0
	}
	m.bytes += int64(bytes)
	passed := time.Since(m.since)
	now := int64(float64(m.bytes) / max(passed, time.Millisecond).Seconds())
	if passed >= meterTime {
		m.since, m.bytes, m.rate = time.Now(), 0, now
	}
	if m.rate == 0 {
		return now
	}
	return m.rate
}

// MigrationProgress returns how far a migration to or from this group is, if this member leads it.
func (g *Group) MigrationProgress(id string) (Progress, bool) {
	g.arrivals.mu.Lock()
	a := g.arrivals.all[id]
	g.arrivals.mu.Unlock()
	if a == nil {
		return g.departures.progress(id)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.progress, a.progress.Total > 0 || a.progress.Problem != ""
}

// migrations does what a leader has to do for migrations from and to its group.
func (r *leaderTerm) migrations(ctx context.Context, m *slotmap.Map) {
	g := r.g
	g.departures.tidy(m, g.opt.ID)
	for _, mig := range m.Migrations() {
		switch {
		case !mig.Phase.Active() || mig.Phase == slotmap.MigrationQueued:
		case mig.To == g.opt.ID:
			r.receive(ctx, mig.ID)
		case mig.From == g.opt.ID && mig.Phase == slotmap.MigrationReleasing:
			if g.departures.overdue(mig) {
				r.change(ctx, &r.calls.migrations,
					slotmap.ReturnMigration(mig.ID, mig.Handoff, time.Now().UnixMilli()))
			}
		}
	}
	r.dropStages(ctx, m)
}

// receive starts the work on a migration to this group unless it is going on.
func (r *leaderTerm) receive(ctx context.Context, id string) {
	all := &r.g.arrivals
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.all[id] != nil {
		return
	}
	if all.all == nil {
		all.all = make(map[string]*arrival)
	}
	a := &arrival{g: r.g, id: id}
	all.all[id] = a
	r.wg.Go(func() {
		a.run(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.all, id)
	})
}

// run takes one step after another until the migration is over, or this member leads no more.
func (a *arrival) run(ctx context.Context) {
	a.g.log.Info("slots are coming", "migration", a.id)
	a.g.at(StepSeen)
	a.resumePace()
	if mig := a.g.topology.Map().Migration(a.id); mig != nil && mig.Queue {
		select {
		case <-time.After(queuePause):
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		changed := a.g.topology.Changed()
		m := a.g.topology.Map()
		mig := m.Migration(a.id)
		if mig == nil || !mig.Phase.Active() {
			return
		}
		if mig.Paused && mig.Phase == slotmap.MigrationCopying {
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		err := a.step(ctx, m, mig)
		if errors.Is(err, persistence.ErrEntryTooLarge) { // the source would repeat that piece
			err = a.fail(ctx, longNames)
		}
		if ctx.Err() != nil {
			continue
		}
		if a.note(err); err == nil {
			continue
		}
		select {
		case <-time.After(migratePause):
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// note records the outcome of a step in the progress. It logs a failure at most once in warnPause,
// since the source may be down for days.
func (a *arrival) note(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err == nil {
		a.progress.Problem = ""
		return
	}
	if a.progress.Problem = err.Error(); time.Since(a.warned) >= warnPause {
		a.warned = time.Now()
		a.g.log.Warn("a step of a migration has failed", "migration", a.id, "error", err)
	}
}

var (
	errNoStage = errors.New("shardgroup: the stage is not there")
	errOldMap  = errors.New("shardgroup: this node's map is behind the group's log")

	errTargetLeaves = errors.New("the target is leaving its group, and has yet to hand over")
)

// stage returns the stage of a migration.
func (g *Group) stage(id string) (s fsm.StageInfo, ok bool) {
	all := g.Machine().Stages()
	i := slices.IndexFunc(all, func(s fsm.StageInfo) bool { return s.Migration == id })
	if i < 0 {
		return s, false
	}
	return all[i], true
}

// step takes the next step of the migration, as the map and the stage determine it.
func (a *arrival) step(ctx context.Context, m *slotmap.Map, mig *slotmap.Migration) error {
	stage, _ := a.g.stage(a.id)
	releasing := mig.Phase == slotmap.MigrationReleasing
	self := slotmap.NodeOf(a.g.opt.ServerID)
	leaves := leavesToOthers(m, mig.To, self)
	switch {
	case stage.Handoff > mig.Handoff:
		return errOldMap
	case leaves && m.OthersFailed(m.Group(mig.To), self):
		return a.fail(ctx, "the target is leaving its group, whose other members have failed")
	case leaves && releasing:
		return a.giveBack(ctx, mig, "the target is leaving its group")
	case releasing && stage.Handoff == mig.Handoff:
		a.g.at(StepFinish)
		err := a.change(ctx, slotmap.FinishMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
		a.g.at(StepFinished)
		return err
	}
	ask := exportRequest{
		Migration: a.id, Copying: stage.Copying, Number: stage.Next, Keys: stage.Keys,
		Bytes: a.pace.pieceSize(),
	}
	if releasing {
		ask.Handoff = mig.Handoff
	} else {
		a.g.awaitGC(ctx)
		a.giveWay(ctx)
	}
	if stage.Handoff != 0 { // complete for a hand-over that was taken back
		ask.Instead = stage.Copying
	}
	ask.Now = a.g.now() // comes back, so that a late answer does not look like a slow clock
	answer, err := a.ask(ctx, m, mig, &ask)
	if err != nil {
		return err
	}
	switch {
	case stage.Copying == 0 && releasing:
		return a.giveBack(ctx, mig, "the target was emptied, and what had come with it")
	case answer.Copying != stage.Copying && releasing:
		return a.giveBack(ctx, mig, "the source has a new leader")
	case answer.Copying != stage.Copying:
		return a.begin(ctx, m, mig, answer)
	case answer.Total != nil:
		return a.complete(ctx, mig, answer)
	case answer.Piece:
		if narrowed := a.pace.fitPieces(answer); narrowed && answer.Number == 1 && !releasing {
			return a.begin(ctx, m, mig, answer)
		}
		if err := a.piece(ctx, answer); err != nil {
			return err
		}
	}
	if releasing {
		return nil
	}
	if !a.nearlyAll(mig, answer) {
		a.slowDown(ctx, len(answer.keys), func() {
			_, _ = a.ask(ctx, m, mig, &exportRequest{Migration: a.id, Keys: ask.Keys})
		})
		return nil
	}
	driftMs := answer.Asked - answer.Now - stage.Later
	if driftMs >= toleratedDrift.Milliseconds() {
		return a.copyAnew(ctx, m, mig, stage.Copying, driftMs)
	}
	if leaves {
		return errTargetLeaves
	}
	return a.release(ctx, mig)
}

// release has the map begin the hand-over.
func (a *arrival) release(ctx context.Context, mig *slotmap.Migration) error {
	if mig.Returns >= migrateAttempts {
		return a.fail(ctx, fmt.Sprintf("the slots were released %d times in vain", mig.Returns))
	}
	a.g.at(StepHandOver)
	err := a.change(ctx, slotmap.ReleaseMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
	a.g.at(StepHanded)
	if errors.Is(err, slotmap.ErrLeaving) {
		return a.fail(ctx, "the target is leaving the cluster")
	}
	return err
}

// leavesToOthers reports whether a group's leader has moved away or is being forgotten, while other
// members stay. They may be dead without being marked yet, so this leader must not take slots.
func leavesToOthers(m *slotmap.Map, id slotmap.GroupID, leader slotmap.NodeID) bool {
	n := m.Node(leader)
	return (n == nil || n.Group != id || n.Leaving) && m.Staying(id, leader) > 0
}

// nearlyAll reports whether the slots should be released now: clients wait while the rest is sent.
func (a *arrival) nearlyAll(mig *slotmap.Migration, answer *exportAnswer) bool {
	a.pace.noteRound(answer)
	if !answer.All {
		return false
	}
	if a.returns < mig.Returns {
		a.returns, a.returned = mig.Returns, time.Now()
	}
	if a.returns > 0 && time.Since(a.returned) < migrateRest<<(a.returns-1) {
		return false
	}
	return a.pace.littleIsLeft(answer)
}

// awaitGC waits while this node collects garbage. A migration allocates a lot: its pieces, and the
// pages that writes copy after a large key was cloned.
func (g *Group) awaitGC(ctx context.Context) {
	if g.dep.AwaitGC != nil {
		g.dep.AwaitGC(ctx)
	}
}

// giveWay delays the next piece while another migration to this group is in its hand-over. Clients
// are waiting for those slots, and each piece of this migration would prolong their wait.
func (a *arrival) giveWay(ctx context.Context) {
	changing := func() bool {
		return otherHandoverActive(a.g.topology.Map(), a.g.opt.ID, a.g.Machine(), a.id)
	}
	for began := time.Now(); time.Since(began) < giveWayLimit && changing(); {
		select {
		case <-time.After(giveWayPoll):
		case <-ctx.Done():
			return
		}
	}
}

// otherHandoverActive reports whether a migration to group id, other than the given one, has begun
// its hand-over, and the group does not serve its slots yet.
func otherHandoverActive(
	m *slotmap.Map, id slotmap.GroupID, machine gateView, migration string,
) bool {
	return slices.ContainsFunc(m.Migrations(), func(o *slotmap.Migration) bool {
		first := o.Slots[0].Start // the gates of all are opened together
		return o.To == id && o.ID != migration && (o.Phase == slotmap.MigrationReleasing ||
			o.Phase == slotmap.MigrationDone &&
				awaitsAcquire(m, id, machine, []slotmap.Range{{Start: first, End: first}}))
	})
}

// slowDown waits for as long as a piece should have taken by the limit of bandwidth, which may
// change meanwhile, or a moment if there was nothing to send. In a long wait it calls remind, or
// the source would take the copying for abandoned.
func (a *arrival) slowDown(ctx context.Context, bytes int, remind func()) {
	reminders := time.NewTicker(exportIdle / 3)
	defer reminders.Stop()
	for began := time.Now(); ctx.Err() == nil; {
		wait := migratePause
		if bytes > 0 {
			wait = a.timeFor(bytes)
		}
		wait -= time.Since(began)
		if wait <= 0 {
			return
		}
		select {
		case <-time.After(min(wait, migratePause)):
		case <-reminders.C:
			remind()
		case <-ctx.Done():
		}
	}
}

// timeFor returns how long so many bytes have to take by the limit of bandwidth.
func (a *arrival) timeFor(bytes int) time.Duration {
	if a.g.opt.MigrationBytes == nil || a.g.opt.MigrationBytes() <= 0 {
		return 0
	}
	return time.Duration(float64(bytes) / float64(a.g.opt.MigrationBytes()) * float64(time.Second))
}

// ask calls the leader of the source.
func (a *arrival) ask(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, r *exportRequest,
) (*exportAnswer, error) {
	from := m.Group(mig.From)
	leader := m.Node(from.Leader)
	if leader == nil {
		return nil, errors.New("the source has no leader")
	}
	method := MethodOf(from, exportMethod)
	a.pace.beginAnswer()
	return fetchAll(ctx, r, func(ctx context.Context, r *exportRequest) (*exportAnswer, error) {
		a.g.at(StepAsk)
		began := time.Now()
		body, err := a.g.transferKeys(ctx, func(ctx context.Context) ([]byte, error) {
			return a.g.bus.Fetch(ctx, leader.ServerID(), method, r.encode(), migrateTimeout)
		})
		if err != nil {
			return nil, fmt.Errorf("asking the source for keys: %w", err)
		}
		a.pace.noteCall(time.Since(began))
		return decodeExportAnswer(body)
	})
}

// begin empties the stage for a new copying.
func (a *arrival) begin(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, answer *exportAnswer,
) error {
	if answer.Number > 0 { // this copying has sent pieces that the stage lacks
		again := exportRequest{Migration: a.id, Instead: answer.Copying}
		var err error
		if answer, err = a.ask(ctx, m, mig, &again); err != nil {
			return err
		}
	}
	a.began = time.Now()
	later := a.timeAhead(ctx, m, mig, answer) + a.marginMs
	bytes := answer.Bytes
	if _, again := a.g.stage(a.id); again {
		bytes = 0 // the old stage's keys are counted as used memory already
	}
	if !a.g.Machine().HasRoom(bytes) {
		return a.fail(ctx, noMemory)
	}
	return a.stage(ctx, &fsm.StageChange{
		Step: fsm.StageBegin, Copying: answer.Copying, Version: m.Version, Later: later,
		Handoff: mig.Handoff, Slots: mig.Slots,
	})
}

// timeAhead returns by how many ms this group's time is ahead of the source's, or 0 if that is less
// than toleratedAhead. A slow answer makes the difference seem larger, never smaller. So timeAhead
// checks a difference by a second request, and takes the smaller one.
func (a *arrival) timeAhead(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, answer *exportAnswer,
) int64 {
	ahead := a.g.now() - answer.Now
	if ahead >= toleratedAhead.Milliseconds() {
		if second, err := a.ask(ctx, m, mig, &exportRequest{Migration: a.id}); err == nil {
			ahead = min(ahead, a.g.now()-second.Now)
		}
	}
	if ahead < toleratedAhead.Milliseconds() {
		return 0
	}
	return ahead
}

// copyAnew replaces a copying during which the source's time has fallen behind by driftMs: its keys
// would expire that much too soon. A clock has jumped, or that time runs slow (clock.go). The next
// copying gets a margin of twice the drift that running slow can explain.
func (a *arrival) copyAnew(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, copying uint64, driftMs int64,
) error {
	a.g.log.Warn("the source's time has fallen behind this group's: the keys are copied again",
		"migration", a.id, "by", time.Duration(driftMs)*time.Millisecond)
	if !a.began.IsZero() {
		a.marginMs = 2 * min(a.marginMs+driftMs, time.Since(a.began).Milliseconds()/slewParts)
	}
	answer, err := a.ask(ctx, m, mig, &exportRequest{Migration: a.id, Instead: copying})
	if err != nil {
		return err
	}
	return a.begin(ctx, m, mig, answer)
}

func (a *arrival) piece(ctx context.Context, answer *exportAnswer) error {
	if a.g.lacksSpace(len(answer.keys)) {
		return ErrNoSpace
	}
	if !a.g.Machine().HasRoom(int64(len(answer.keys))) {
		return a.fail(ctx, noMemory)
	}
	err := a.stage(ctx, &fsm.StageChange{
		Step: fsm.StagePiece, Copying: answer.Copying, Number: answer.Number, Keys: answer.keys,
	})
	stage, _ := a.g.stage(a.id)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.progress.Keys, a.progress.Total, a.progress.Left = stage.Keys, answer.Keys, answer.Left
	a.progress.Bytes += uint64(len(answer.keys))
	a.progress.Rate = a.meter.add(len(answer.keys))
	return err
}

// complete compares the stage with what the source has released.
func (a *arrival) complete(
	ctx context.Context, mig *slotmap.Migration, answer *exportAnswer,
) error {
	err := a.stage(ctx, &fsm.StageChange{
		Step: fsm.StageComplete, Copying: answer.Copying, Number: answer.Number, Keys: answer.keys,
		Handoff: mig.Handoff, Total: *answer.Total,
	})
	if err != nil {
		return err
	}
	stage, ok := a.g.stage(a.id)
	switch {
	case !ok || stage.Copying != answer.Copying:
		return errNoStage
	case stage.Handoff != mig.Handoff:
		a.g.log.Error("THE KEYS OF A MIGRATION ARE NOT ALL THERE, or too many: they are copied again",
			"migration", a.id, "source", answer.Total.Keys, "target", stage.Keys)
		// Dropping the stage forces a new copying. The present one would only send further changes,
		// which cannot repair the difference.
		err := a.stage(ctx, &fsm.StageChange{Step: fsm.StageDrop, Copying: answer.Copying})
		if err != nil {
			return err
		}
		return a.giveBack(ctx, mig, "the target has other keys than the source")
	}
	return nil
}

// giveBack lets the source serve the slots again, after which they are copied once more.
func (a *arrival) giveBack(ctx context.Context, mig *slotmap.Migration, why string) error {
	a.g.log.Warn("released slots go back to their source", "migration", a.id, "reason", why)
	return a.change(ctx, slotmap.ReturnMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
}

// noMemory is why a migration fails whose keys do not fit into the target.
const noMemory = "the target has no memory left for the keys: see maxmemory"

// longNames is why a migration fails whose next piece does not fit into an entry.
const longNames = "keys do not fit into an entry of the log: give shorter names to the longest"

func (a *arrival) fail(ctx context.Context, why string) error {
	return a.change(ctx, slotmap.EndMigration(a.id, why, time.Now().UnixMilli()))
}

// change has the map changed, and returns when this node sees it.
func (a *arrival) change(ctx context.Context, c slotmap.Change) error {
	ctx, cancel := context.WithTimeout(ctx, dutyTimeout)
	defer cancel()
	_, err := a.g.topology.Change(ctx, c.MadeBy(a.g.opt.ID, a.g.opt.Generation))
	return err
}

// stage commits a change of the stage. Only one arrival at a time waits for the state lock: ticks
// and scripts would otherwise queue behind a piece from every source.
func (a *arrival) stage(ctx context.Context, c *fsm.StageChange) error {
	select {
	case a.g.arrivals.turn <- struct{}{}:
		defer func() { <-a.g.arrivals.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c.Migration = a.id
	return a.g.proposeStage(ctx, c)
}

// HasCompleteStage reports whether the machine has a complete stage: all keys of slots that the
// group owns or is about to own, which it may not serve yet.
func HasCompleteStage(m *fsm.Machine) bool {
	return slices.ContainsFunc(m.Stages(), func(s fsm.StageInfo) bool { return s.Handoff != 0 })
}

// salvageStages completes stages whose end was lost with the rest of the log, when the group was
// rebuilt from one member (TAKEOVER). The slots are the group's, and their source has deleted the
// keys: what has come is all there is. That may be a stage for an earlier hand-over, which was
// taken back. Until this is done no gate may be opened: it would leave these keys behind.
func (r *leaderTerm) salvageStages(ctx context.Context, m *slotmap.Map) (done bool) {
	for _, s := range r.g.Machine().Stages() {
		mig := m.Migration(s.Migration)
		if mig == nil || mig.Phase != slotmap.MigrationDone || mig.To != r.g.opt.ID ||
			s.Handoff >= mig.Handoff || !awaitsAcquire(m, r.g.opt.ID, r.g.Machine(), s.Slots) {
			continue
		}
		r.g.log.Error("KEYS OF SLOTS THAT HAVE JUST COME MAY BE LOST, since the end of the log is: the "+
			"others are served", "migration", s.Migration, "others", s.Keys)
		err := r.g.proposeStage(ctx, &fsm.StageChange{
			Step: fsm.StageSalvage, Migration: s.Migration, Copying: s.Copying, Handoff: mig.Handoff,
		})
		if err != nil {
			return false
		}
	}
	return true
}

// dropStages drops the stages that are no longer needed.
func (r *leaderTerm) dropStages(ctx context.Context, m *slotmap.Map) {
	for _, s := range r.g.Machine().Stages() {
		if stageIsOver(m, r.g.opt.ID, s, r.g.Machine()) {
			_ = r.g.proposeStage(ctx, &fsm.StageChange{
				Step: fsm.StageDrop, Migration: s.Migration, Copying: s.Copying,
			})
		}
	}
}

// stageIsOver reports whether a stage's keys have moved into their slots, or never will.
func stageIsOver(m *slotmap.Map, id slotmap.GroupID, s fsm.StageInfo, machine gateView) bool {
	mig := m.Migration(s.Migration)
	if m.Version < s.Version || mig != nil && mig.Phase.Active() && mig.To == id {
		return false
	}
	return s.Handoff == 0 ||
		!awaitsAcquire(m, id, machine, s.Slots) && !isMissedStage(m, machine, s)
}

// awaitsAcquire reports whether a migration has given one of the slots to the group, and the group
// has yet to acquire it with its staged keys.
func awaitsAcquire(
	m *slotmap.Map, id slotmap.GroupID, machine gateView, slots []slotmap.Range,
) bool {
	for slot := range slotmap.SlotsOf(slots) {
		if m.Owner(slot) != id || m.CameBy(slot) == 0 {
			continue
		}
		if _, at := machine.Gate(slot); at < m.OwnedSince(slot) {
			return true
		}
	}
	return false
}
