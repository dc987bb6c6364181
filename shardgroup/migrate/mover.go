package migrate

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

var errNotLeading = errors.New("migrate: this member does not lead the group")

// Deps is what a Mover needs of its data member. Only Probe may be nil.
type Deps struct {
	Group slotmap.GroupID
	Node  slotmap.NodeID
	Log   *slog.Logger
	Probe Probe

	Map     func() *slotmap.Map
	Changed func() <-chan struct{} // is closed at the next change of the map
	// Change has the map changed, and returns when this node sees it.
	Change func(context.Context, slotmap.Change) error

	Leading func() bool
	Machine func() *fsm.Machine
	Now     func() int64 // the log time, in ms since 1970
	// SlewParts says that a log time which is ahead runs slow by 1/SlewParts.
	SlewParts int64
	// ProposeStage returns when the change is applied here.
	ProposeStage func(context.Context, *fsm.StageChange) error

	// MethodOf returns the name on the bus of a group's ServeExport, and Fetch calls it.
	MethodOf func(*slotmap.Group) string
	Fetch    func(
		ctx context.Context, serverID, method string, body []byte, limit time.Duration,
	) ([]byte, error)

	CheckSpace     func(bytes int) error // fails if the group's disks cannot take so much more
	BytesPerSecond func() int64          // the limit of bandwidth; 0: none
	// AwaitGC waits while this node collects garbage. A migration allocates a lot: its pieces, and
	// the pages that writes copy after a large key was cloned.
	AwaitGC func(context.Context)
	// SettleBatches is called when slots are released. They must not leave unless it returns nil.
	SettleBatches func(context.Context, *fsm.Machine) error

	// A map that release 0.2.0 has rebuilt may have missed steps of the group. Then CheckSteps
	// fails, and no slot leaves. A stage that is complete for such a step stays.
	CheckSteps  func() error
	MissedStage func(*slotmap.Map, fsm.StageInfo) bool
}

// Mover is a data member's part in migrations, as the leader of the source or of the target.
type Mover struct {
	Deps
	arrivals   arrivals
	departures departures
}

// New returns a Mover for a member that does not lead yet.
func New(d Deps) *Mover {
	return &Mover{Deps: d, arrivals: arrivals{turn: make(chan struct{}, 1)}}
}

// BeginTerm says that the member leads.
func (mv *Mover) BeginTerm() { mv.departures.begin() }

// EndTerm says that it leads no more, and ends all copyings from this group.
func (mv *Mover) EndTerm() { mv.departures.end() }

// TicksSuspended reports whether the leader must propose no tick now, so that a hand-over can end.
func (mv *Mover) TicksSuspended() bool { return mv.departures.ticksSuspended() }

// at tells the probe of a step.
func (mv *Mover) at(s Step) { Tell(mv.Probe, s) }

// Advance does what is due for the migrations from and to the group. ctx ends with the term, and wg
// gets the goroutines. It returns changes of the map, for the caller to send.
func (mv *Mover) Advance(
	ctx context.Context, m *slotmap.Map, wg *sync.WaitGroup,
) (changes []slotmap.Change) {
	mv.departures.tidy(m, mv.Group)
	for _, mig := range m.Migrations() {
		switch {
		case !mig.Phase.Active() || mig.Phase == slotmap.MigrationQueued:
		case mig.To == mv.Group:
			mv.receive(ctx, mig.ID, wg)
		case mig.From == mv.Group && mig.Phase == slotmap.MigrationReleasing:
			if mv.departures.overdue(mig) {
				changes = append(changes,
					slotmap.ReturnMigration(mig.ID, mig.Handoff, time.Now().UnixMilli()))
			}
		}
	}
	mv.dropStages(ctx, m)
	return changes
}

// ProgressOf returns how far a migration to or from this group is, if this member leads it.
func (mv *Mover) ProgressOf(id string) (Progress, bool) {
	mv.arrivals.mu.Lock()
	a := mv.arrivals.all[id]
	mv.arrivals.mu.Unlock()
	if a == nil {
		return mv.departures.progress(id)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.progress, a.progress.Total > 0 || a.progress.Problem != ""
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
