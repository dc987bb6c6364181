package migrate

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
	mv       *Mover
	id       string
	pace     pace
	returns  int       // how often the slots have returned to the source
	returned time.Time // when this leader learned of the latest return
	began    time.Time // when this leader began the copying; zero: another one did
	marginMs int64     // by how much the source's time may fall behind during a copying

	mu       sync.Mutex // guards the rest
	progress Progress
	meter    meter
}

// receive starts the work on a migration to this group unless it is going on.
func (mv *Mover) receive(ctx context.Context, id string, wg *sync.WaitGroup) {
	all := &mv.arrivals
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.all[id] != nil {
		return
	}
	if all.all == nil {
		all.all = make(map[string]*arrival)
	}
	a := &arrival{mv: mv, id: id}
	all.all[id] = a
	wg.Go(func() {
		a.run(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.all, id)
	})
}

// run takes one step after another until the migration is over, or this member leads no more.
func (a *arrival) run(ctx context.Context) {
	a.mv.Log.Info("slots are coming", "migration", a.id)
	a.mv.at(StepSeen)
	a.resumePace()
	if mig := a.mv.Map().Migration(a.id); mig != nil && mig.Queue {
		select {
		case <-time.After(queuePause):
		case <-ctx.Done():
		}
	}
	for ctx.Err() == nil {
		changed := a.mv.Changed()
		m := a.mv.Map()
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

// note records the outcome of a step in the progress. The node logs a problem that lasts.
func (a *arrival) note(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.progress.Problem = ""
	if err != nil {
		a.progress.Problem = err.Error()
	}
}

var (
	errNoStage = errors.New("migrate: the stage is not there")
	errOldMap  = errors.New("migrate: this node's map is behind the group's log")

	errTargetLeaves = errors.New("the target is leaving its group, and has yet to hand over")
)

// step takes the next step of the migration, as the map and the stage determine it.
func (a *arrival) step(ctx context.Context, m *slotmap.Map, mig *slotmap.Migration) error {
	stage, _ := a.mv.stage(a.id)
	releasing := mig.Phase == slotmap.MigrationReleasing
	self := a.mv.Node
	leaves := leavesToOthers(m, mig.To, self)
	switch {
	case stage.Handoff > mig.Handoff:
		return errOldMap
	case leaves && m.OthersFailed(m.Group(mig.To), self):
		return a.fail(ctx, "the target is leaving its group, whose other members have failed")
	case leaves && releasing:
		return a.giveBack(ctx, mig, "the target is leaving its group")
	case releasing && stage.Handoff == mig.Handoff:
		a.mv.at(StepFinish)
		err := a.mv.Change(ctx, slotmap.FinishMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
		a.mv.at(StepFinished)
		return err
	}
	ask := exportRequest{
		Migration: a.id, Copying: stage.Copying, Number: stage.Next, Keys: stage.Keys,
		Bytes: a.pace.pieceSize(),
	}
	if releasing {
		ask.Handoff = mig.Handoff
	} else {
		a.mv.AwaitGC(ctx)
		a.giveWay(ctx)
	}
	if stage.Handoff != 0 { // complete for a hand-over that was taken back
		ask.Instead = stage.Copying
	}
	ask.Now = a.mv.Now() // comes back, so that a late answer does not look like a slow clock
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
	a.mv.at(StepHandOver)
	err := a.mv.Change(ctx, slotmap.ReleaseMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
	a.mv.at(StepHanded)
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

// giveWay delays the next piece while another migration to this group is in its hand-over. Clients
// are waiting for those slots, and each piece of this migration would prolong their wait.
func (a *arrival) giveWay(ctx context.Context) {
	changing := func() bool {
		return otherHandoverActive(a.mv.Map(), a.mv.Group, a.mv.Machine(), a.id)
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
	m *slotmap.Map, id slotmap.GroupID, machine gateEpochs, migration string,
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
	limit := a.mv.BytesPerSecond()
	if limit <= 0 {
		return 0
	}
	return time.Duration(float64(bytes) / float64(limit) * float64(time.Second))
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
	method := a.mv.MethodOf(from)
	a.pace.beginAnswer()
	return fetchAll(ctx, r, func(ctx context.Context, r *exportRequest) (*exportAnswer, error) {
		a.mv.at(StepAsk)
		began := time.Now()
		body, err := a.mv.transferKeys(ctx, func(ctx context.Context) ([]byte, error) {
			return a.mv.Fetch(ctx, leader.ServerID(), method, r.encode(), migrateTimeout)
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
	if _, again := a.mv.stage(a.id); again {
		bytes = 0 // the old stage's keys are counted as used memory already
	}
	if !a.mv.Machine().HasRoom(bytes) {
		return a.fail(ctx, noMemory)
	}
	return a.stage(ctx, &fsm.StageChange{
		Step: fsm.StageBegin, Copying: answer.Copying, Version: m.Version, Later: later,
		Handoff: mig.Handoff, Slots: mig.Slots,
	})
}

// timeAhead returns by how many ms this group's log time is ahead of the source's, or 0 if that is
// less than toleratedAhead. A slow answer makes the difference seem larger, never smaller. So
// timeAhead checks a difference by a second request, and takes the smaller one.
func (a *arrival) timeAhead(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, answer *exportAnswer,
) int64 {
	ahead := a.mv.Now() - answer.Now
	if ahead >= toleratedAhead.Milliseconds() {
		if second, err := a.ask(ctx, m, mig, &exportRequest{Migration: a.id}); err == nil {
			ahead = min(ahead, a.mv.Now()-second.Now)
		}
	}
	if ahead < toleratedAhead.Milliseconds() {
		return 0
	}
	return ahead
}

// copyAnew replaces a copying during which the source's time has fallen behind by driftMs: its keys
// would expire that much too soon. A clock has jumped, or that time runs slow
// (shardgroup/clock.go). The next copying gets a margin of twice the drift that running slow can
// explain.
func (a *arrival) copyAnew(
	ctx context.Context, m *slotmap.Map, mig *slotmap.Migration, copying uint64, driftMs int64,
) error {
	a.mv.Log.Warn("the source's time has fallen behind this group's: the keys are copied again",
		"migration", a.id, "by", time.Duration(driftMs)*time.Millisecond)
	if !a.began.IsZero() {
		a.marginMs = 2 * min(a.marginMs+driftMs, time.Since(a.began).Milliseconds()/a.mv.SlewParts)
	}
	answer, err := a.ask(ctx, m, mig, &exportRequest{Migration: a.id, Instead: copying})
	if err != nil {
		return err
	}
	return a.begin(ctx, m, mig, answer)
}

func (a *arrival) piece(ctx context.Context, answer *exportAnswer) error {
	if err := a.mv.CheckSpace(len(answer.keys)); err != nil {
		return err
	}
	if !a.mv.Machine().HasRoom(int64(len(answer.keys))) {
		return a.fail(ctx, noMemory)
	}
	err := a.stage(ctx, &fsm.StageChange{
		Step: fsm.StagePiece, Copying: answer.Copying, Number: answer.Number, Keys: answer.keys,
	})
	stage, _ := a.mv.stage(a.id)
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
	stage, ok := a.mv.stage(a.id)
	switch {
	case !ok || stage.Copying != answer.Copying:
		return errNoStage
	case stage.Handoff != mig.Handoff:
		a.mv.Log.Error("THE KEYS OF A MIGRATION ARE NOT ALL THERE, or too many: they are copied again",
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
	a.mv.Log.Warn("released slots go back to their source", "migration", a.id, "reason", why)
	return a.mv.Change(ctx, slotmap.ReturnMigration(a.id, mig.Handoff, time.Now().UnixMilli()))
}

// noMemory is why a migration fails whose keys do not fit into the target.
const noMemory = "the target has no memory left for the keys: see maxmemory"

// longNames is why a migration fails whose next piece does not fit into an entry.
const longNames = "keys do not fit into an entry of the log: give shorter names to the longest"

func (a *arrival) fail(ctx context.Context, why string) error {
	return a.mv.Change(ctx, slotmap.EndMigration(a.id, why, time.Now().UnixMilli()))
}

// stage commits a change of the stage. Only one arrival at a time waits for the state lock: ticks
// and scripts would otherwise queue behind a piece from every source.
func (a *arrival) stage(ctx context.Context, c *fsm.StageChange) error {
	select {
	case a.mv.arrivals.turn <- struct{}{}:
		defer func() { <-a.mv.arrivals.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	c.Migration = a.id
	return a.mv.ProposeStage(ctx, c)
}
