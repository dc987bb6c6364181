package slotmap

import (
	"cmp"
	"fmt"
	"slices"
)

// Migration is a move of slots, with their keys, from one group to another. The map says how far it
// is; shardgroup/migrate tells the whole story.
//
//	copying ──ReleaseMigration──► releasing ──FinishMigration──► done
//	   ▲ ◄────ReturnMigration────────┘
//	   └── EndMigration, also from releasing ──► cancelled, failed
//
// Until it is done the source owns the slots, and serves them while it is copying. Releasing is a
// hand-over of all slots in one step; if it is called off the source serves them again, with all
// keys. While one migration of QueueSlots is under way, the next one is queued and gathers slots:
// it is copying as soon as the first is over. If another change of the map takes a migration's
// slots or groups away, that change ends it as failed.
type Migration struct {
	ID    string         `json:"id"` // chosen by the requester, and never reused
	Slots []Range        `json:"slots"`
	From  GroupID        `json:"from"`
	To    GroupID        `json:"to"`
	Phase MigrationPhase `json:"phase"`
	For   string         `json:"for,omitempty"`   // the name of the command that requested it
	Why   string         `json:"why,omitempty"`   // the reason, if it failed
	Queue bool           `json:"queue,omitempty"` // made by QueueSlots: others may follow soon
	// Paused: no keys are sent, and the slots are not released, until the migration is resumed.
	Paused bool `json:"paused,omitempty"`

	// Handoff is the epoch of its latest hand-over, 0 if there was none yet.
	Handoff uint64 `json:"handoff,omitempty"`
	// Ended is the version of the map with which it ended, 0 while it is under way.
	Ended uint64 `json:"ended,omitempty"`

	// When the migration began and when its phase last changed, in Unix milliseconds by the
	// proposers' clocks. For display only.
	Began    int64 `json:"began,omitempty"`
	Changed  int64 `json:"changed,omitempty"`
	Released int64 `json:"released,omitempty"` // when its latest hand-over began
	Returns  int   `json:"returns,omitempty"`  // how many hand-overs were taken back
}

// MigrationPhase is how far a migration is.
type MigrationPhase string

// The phases of a migration.
const (
	MigrationQueued    MigrationPhase = "queued"
	MigrationCopying   MigrationPhase = "copying"
	MigrationReleasing MigrationPhase = "releasing"
	MigrationDone      MigrationPhase = "done"
	MigrationCancelled MigrationPhase = "cancelled"
	MigrationFailed    MigrationPhase = "failed"
)

// Active reports whether the migration is under way.
func (p MigrationPhase) Active() bool {
	return p == MigrationQueued || p == MigrationCopying || p == MigrationReleasing
}

func (p MigrationPhase) valid() bool {
	return p.Active() || p == MigrationDone || p == MigrationCancelled || p == MigrationFailed
}

// endedMigrations is how many migrations that are over the map remembers.
const endedMigrations = 64

// Migrations returns the migrations under way and those that ended last, in the order in which they
// began.
func (m *Map) Migrations() []*Migration { return m.migrations }

// Migration returns a migration, or nil.
func (m *Map) Migration(id string) *Migration {
	if i := m.findMigration(id); i >= 0 {
		return m.migrations[i]
	}
	return nil
}

func (m *Map) findMigration(id string) int {
	return slices.IndexFunc(m.migrations, func(g *Migration) bool { return g.ID == id })
}

// MigrationOf returns the migration under way that a slot belongs to, or nil.
func (m *Map) MigrationOf(slot uint16) *Migration {
	for _, g := range m.migrations {
		if g.Phase.Active() && Contains(g.Slots, slot) {
			return g
		}
	}
	return nil
}

// CameBy returns the epoch of the hand-over with which the slot's owner was given the slot's keys
// too, 0 if it was given the slot without keys. The keys are those that the owner's own log has
// staged for just this hand-over.
func (m *Map) CameBy(slot uint16) uint64 { return m.slot(slot).came }

// BeginMigrations begins all of these migrations or none. It uses the fields ID, Slots, From, To,
// For and Began, and skips a migration whose ID the map has already. Errors: ErrNotOwner,
// ErrMigrating, ErrHandoffActive, ErrNoGroup, ErrLeaving, and ErrLevel below LevelSecond.
func BeginMigrations(list ...Migration) Change {
	return Change{Kind: KindBeginMigrations, Migrations: list}
}

// QueueSlots combines consecutive requests to move slots. If no migration of QueueSlots is under
// way between the same groups, it begins one, as BeginMigrations does. Otherwise the slots are
// added to a single queued migration, which has the ID of its first request and begins when the
// running one ends. Slots that the target owns, or that are migrating to it, are ignored. Errors
// are those of BeginMigrations. If the caller sets Change.Version, the change also fails with
// ErrMigrating if the move of one of the slots was cancelled after that version.
func QueueSlots(g Migration) Change {
	return Change{Kind: KindQueueSlots, Migrations: []Migration{g}}
}

// ReleaseMigration tells the source to release the slots: the target has nearly all of the keys.
// latest is Migration.Handoff. A migration that is releasing: no effect; one that is over or
// paused, or that had another hand-over since: ErrStaleHandoff.
func ReleaseMigration(id string, latest uint64, now int64) Change {
	return Change{Kind: KindReleaseMigration, Migration: id, Epoch: latest, At: now}
}

// ReturnMigration gives the slots back to the source, which goes on serving them, and lets the
// migration copy again. Any other hand-over than the one with this epoch: no effect.
func ReturnMigration(id string, epoch uint64, now int64) Change {
	return Change{Kind: KindReturnMigration, Migration: id, Epoch: epoch, At: now}
}

// FinishMigration says that the source has released the slots with this epoch, and that the target
// has all of their keys in its log: the slots are the target's. Done already: no effect; any other
// epoch: ErrStaleHandoff.
func FinishMigration(id string, epoch uint64, now int64) Change {
	return Change{Kind: KindFinishMigration, Migration: id, Epoch: epoch, At: now}
}

// EndMigration aborts a migration; the source keeps the slots and their keys. why is the reason for
// a failure, or "" for a cancellation. No effect if the migration is over or unknown.
func EndMigration(id, why string, now int64) Change {
	return Change{Kind: KindEndMigration, Migration: id, Why: why, At: now}
}

// PauseMigration pauses or resumes the copying of a migration. A hand-over that has begun is not
// interrupted. No effect if the migration is over, or is in the requested state already.
func PauseMigration(id string, paused bool, now int64) Change {
	return Change{Kind: KindPauseMigration, Migration: id, Paused: paused, At: now}
}

func applyPauseMigration(d *draft, c Change) error {
	if g := d.Migration(c.Migration); g != nil && g.Phase.Active() && g.Paused != c.Paused {
		d.editMigration(g.ID, g.Phase, c.At).Paused = c.Paused
	}
	return nil
}

func applyBeginMigrations(d *draft, c Change) error {
	if !d.Allows(LevelSecond) {
		return ErrLevel
	}
	for _, g := range c.Migrations {
		if d.findMigration(g.ID) >= 0 {
			continue
		}
		if err := d.refuseMigration(&g); err != nil {
			return err
		}
		d.migrations = append(d.migrations, &Migration{
			ID: g.ID, Slots: slices.Clone(g.Slots), From: g.From, To: g.To, For: g.For,
			Phase: MigrationCopying, Began: g.Began, Changed: g.Began,
		})
		d.dirty = true
	}
	d.forgetMigrations()
	return nil
}

// CancelledSince reports whether a migration of a slot to a group was cancelled after a version.
func (m *Map) CancelledSince(version uint64, slot uint16, to GroupID) bool {
	return slices.ContainsFunc(m.migrations, func(g *Migration) bool {
		return g.Ended > version && g.Phase == MigrationCancelled && g.To == to && Contains(g.Slots, slot)
	})
}

func applyQueueSlots(d *draft, c Change) error {
	if !d.Allows(LevelSecond) {
		return ErrLevel
	}
	if len(c.Migrations) != 1 {
		return ErrBadChange
	}
	g := c.Migrations[0]
	if checkRanges(g.Slots) == nil && len(g.Slots) > 0 {
		if g.Slots = d.slotsToMove(g.Slots, g.To); len(g.Slots) == 0 {
			return nil
		}
	}
	if err := d.refuseMigration(&g); err != nil {
		return err
	}
	for slot := range SlotsOf(g.Slots) {
		if c.Version != 0 && d.CancelledSince(c.Version, slot, g.To) {
			return ErrMigrating
		}
	}
	if queued := d.QueueOf(g.From, g.To, MigrationQueued); queued != nil {
		all := d.editMigration(queued.ID, MigrationQueued, g.Began)
		all.Slots = InOrder(append(slices.Clone(queued.Slots), g.Slots...))
		return nil
	}
	if d.findMigration(g.ID) >= 0 {
		return ErrBadChange
	}
	phase := MigrationCopying
	if d.QueueOf(g.From, g.To, MigrationCopying, MigrationReleasing) != nil {
		phase = MigrationQueued
	}
	d.migrations = append(d.migrations, &Migration{
		ID: g.ID, Slots: InOrder(g.Slots), From: g.From, To: g.To, For: g.For,
		Phase: phase, Queue: true, Began: g.Began, Changed: g.Began,
	})
	d.dirty = true
	d.forgetMigrations()
	return nil
}

// slotsToMove returns those of the slots that will not belong to the group to once the migrations
// under way have finished.
func (m *Map) slotsToMove(ranges []Range, to GroupID) []Range {
	var slots []uint16
	for i := range SlotsOf(ranges) {
		owner := m.Owner(i)
		if g := m.MigrationOf(i); g != nil {
			owner = g.To
		}
		if owner != to {
			slots = append(slots, i)
		}
	}
	return RangesOf(slots)
}

// QueueOf returns the migration of QueueSlots between two groups that is in one of these phases, or
// nil.
func (m *Map) QueueOf(from, to GroupID, phases ...MigrationPhase) *Migration {
	for _, g := range m.migrations {
		if g.Queue && g.From == from && g.To == to && slices.Contains(phases, g.Phase) {
			return g
		}
	}
	return nil
}

// startQueued begins the queued migration, if any, that was waiting for ended.
func (d *draft) startQueued(ended *Migration) {
	if !ended.Queue {
		return
	}
	if next := d.QueueOf(ended.From, ended.To, MigrationQueued); next != nil {
		d.editMigration(next.ID, MigrationCopying, ended.Changed)
	}
}

func (d *draft) refuseMigration(g *Migration) error {
	switch {
	case g.ID == "" || len(g.Slots) == 0 || g.From == g.To:
		return ErrBadChange
	case d.Group(g.From) == nil || d.Group(g.To) == nil:
		return ErrNoGroup
	case d.Staying(g.To, "") == 0:
		return ErrLeaving
	}
	if err := checkRanges(g.Slots); err != nil {
		return err
	}
	var twice [SlotCount]bool
	for i := range SlotsOf(g.Slots) {
		switch s := d.slot(i); {
		case d.MigrationOf(i) != nil || twice[i]:
			return fmt.Errorf("%w: %d", ErrMigrating, i)
		case s.owner != g.From:
			return fmt.Errorf("%w: %d", ErrNotOwner, i)
		case s.handoff != 0:
			return ErrHandoffActive
		}
		twice[i] = true
	}
	return nil
}

// forgetMigrations drops the migrations that are over, except the endedMigrations that ended last.
func (d *draft) forgetMigrations() {
	ended := slices.DeleteFunc(slices.Clone(d.migrations),
		func(g *Migration) bool { return g.Phase.Active() })
	slices.SortStableFunc(ended, func(a, b *Migration) int { return cmp.Compare(a.Ended, b.Ended) })
	old := ended[:max(0, len(ended)-endedMigrations)]
	d.migrations = slices.DeleteFunc(d.migrations,
		func(g *Migration) bool { return slices.Contains(old, g) })
}

// editMigration copies a migration that the map has, and puts the copy into its place.
func (d *draft) editMigration(id string, phase MigrationPhase, now int64) *Migration {
	i := d.findMigration(id)
	g := *d.migrations[i]
	g.Phase, g.Changed = phase, max(now, g.Changed)
	if !phase.Active() {
		g.Ended = d.Version + 1
	}
	d.migrations[i], d.dirty = &g, true
	return &g
}

func applyReleaseMigration(d *draft, c Change) error {
	switch g := d.Migration(c.Migration); {
	case g != nil && g.Phase == MigrationReleasing:
		return nil
	case g == nil || g.Phase != MigrationCopying || g.Handoff != c.Epoch || g.Paused:
		return ErrStaleHandoff
	case d.Staying(g.To, "") == 0:
		return ErrLeaving
	}
	g := d.editMigration(c.Migration, MigrationReleasing, c.At)
	g.Handoff, g.Released = d.nextFence(), g.Changed
	for i := range SlotsOf(g.Slots) {
		s := d.editSlot(i)
		s.to, s.handoff = g.To, g.Handoff
	}
	return nil
}

func applyReturnMigration(d *draft, c Change) error {
	g := d.Migration(c.Migration)
	if g == nil || g.Phase != MigrationReleasing || g.Handoff != c.Epoch {
		return nil
	}
	g = d.editMigration(g.ID, MigrationCopying, c.At)
	g.Returns++
	d.takeBack(g)
	return nil
}

// takeBack cancels what is left of a migration's hand-over.
func (d *draft) takeBack(g *Migration) {
	for i := range SlotsOf(g.Slots) {
		if s := d.slot(i); s.handoff != 0 && s.handoff == g.Handoff {
			d.cancel(i)
		}
	}
}

func applyFinishMigration(d *draft, c Change) error {
	switch g := d.Migration(c.Migration); {
	case g == nil || g.Handoff != c.Epoch:
		return ErrStaleHandoff
	case g.Phase == MigrationDone:
		return nil
	case g.Phase != MigrationReleasing:
		return ErrStaleHandoff
	}
	g := d.editMigration(c.Migration, MigrationDone, c.At)
	for i := range SlotsOf(g.Slots) {
		s := ownedSlot(g.To, d.nextFence())
		s.came = g.Handoff
		*d.editSlot(i) = s
	}
	d.assigned(g.To)
	d.startQueued(g)
	return nil
}

func applyEndMigration(d *draft, c Change) error {
	phase := MigrationFailed
	if c.Why == "" {
		phase = MigrationCancelled
	}
	d.endMigration(c.Migration, phase, c.Why, c.At)
	return nil
}

func (d *draft) endMigration(id string, phase MigrationPhase, why string, now int64) {
	if g := d.Migration(id); g == nil || !g.Phase.Active() {
		return
	}
	g := d.editMigration(id, phase, now)
	g.Why = why
	d.takeBack(g)
	d.startQueued(g)
}

// endBroken ends the migrations that cannot go on, since the change that is being made has taken
// their slots or groups away.
func (d *draft) endBroken() {
	for _, g := range slices.Clone(d.migrations) {
		if why := d.broken(g); why != "" {
			d.endMigration(g.ID, MigrationFailed, why, g.Changed)
		}
	}
}

// broken says why a migration under way cannot go on, "" if it can.
func (m *Map) broken(g *Migration) string {
	switch {
	case !g.Phase.Active():
		return ""
	case m.Group(g.From) == nil:
		return "the source has left the cluster"
	case m.Group(g.To) == nil:
		return "the target has left the cluster"
	}
	want := slot{}
	if g.Phase == MigrationReleasing {
		want = slot{to: g.To, handoff: g.Handoff}
	}
	for i := range SlotsOf(g.Slots) {
		if s := m.slot(i); s.owner != g.From || s.to != want.to || s.handoff != want.handoff {
			return fmt.Sprintf("slot %d was taken away", i)
		}
	}
	return ""
}

// endMigrationsOf ends all migrations from and to a group that has lost a part of its log.
func (d *draft) endMigrationsOf(id GroupID) {
	for _, g := range slices.Clone(d.migrations) {
		if g.From == id || g.To == id {
			d.endMigration(g.ID, MigrationFailed, "a group was rebuilt by a takeover", g.Changed)
		}
	}
}

func checkMigrations(m *Map) error {
	var taken [SlotCount]bool
	for i, g := range m.migrations {
		switch {
		case g == nil || g.ID == "" || len(g.Slots) == 0 || !g.Phase.valid():
			return fmt.Errorf("migration %d is incomplete", i)
		case m.findMigration(g.ID) != i:
			return fmt.Errorf("migration %s stands twice", g.ID)
		case checkRanges(g.Slots) != nil:
			return fmt.Errorf("migration %s: %w", g.ID, checkRanges(g.Slots))
		case g.Handoff > m.Fence:
			return fmt.Errorf("migration %s has an epoch above the fence %d", g.ID, m.Fence)
		}
		if why := m.broken(g); why != "" {
			return fmt.Errorf("migration %s is under way, but %s", g.ID, why)
		}
		for s := range SlotsOf(g.Slots) {
			if g.Phase.Active() && taken[s] {
				return fmt.Errorf("slot %d is in two migrations", s)
			}
			taken[s] = taken[s] || g.Phase.Active()
		}
	}
	return nil
}
