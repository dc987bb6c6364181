// Package backup freezes all groups of a cluster at one moment, and hands the freezes out as RDB
// files. The node that is asked is the coordinator (coordinator.go). It calls the groups' leaders
// (leader.go), and their files pass through it, so that a client needs only one address. Nothing is
// written to any log.
//
// An attempt has these steps, each at all leaders at once:
//
//  1. Probe. Each leader proves that it leads, and says which slots it serves. A dead or cut-off
//     leader, a long script or a hand-over ends the attempt here, before any write is paused.
//  2. Freeze. First the anchor's leader alone holds back the batches across groups (package cross).
//     Then each leader awaits the settlement of its intent, stands between two entries
//     (shardgroup/stand.go), and freezes its state. A freeze with an intent fails the attempt.
//  3. When all have answered, the coordinator reads the map from the metadata leader. Each group's
//     frozen gates must be open for exactly the slots that this map gives it.
//  4. Confirm. Each leader checks that no later entry has shown, goes on, and proves its term.
//
// If a step fails, all leaders go on and drop their freezes, and another attempt follows shortly.
//
// # Why it is one moment
//
// The moment is that of step 3. Each freeze is a committed state from before it. Step 4 is a
// linearizable read after it (shardgroup/read.go), and finds the same state. A group's state never
// goes back, so it was this state at the moment. That holds for all groups and for the map, and
// rests on no clock. The stands and the hold serve only to let an attempt succeed under load.
//
//   - A batch is decided after all its intents are logged. No group had an intent at the moment, so
//     each batch was settled everywhere, or was not decided and has no write in any file.
//   - A write is acknowledged only after the leader has applied it, with any appendfsync. So all
//     that was acknowledged before the moment is in the freeze. With "appendfsync no" a group may
//     lose such a write in a later power cut. The backup then has it, and has no gap for that.
//   - An entry in flight is applied before the freeze, or takes effect after the moment: step 4
//     fails if the leader has begun to apply it, or has told a replica that it is committed.
//   - A deposed leader may freeze an old state, but cannot prove its term afterwards. One that a
//     recovery has replaced is of another generation than the map says.
//   - A stand may time out before the last group stands. If that leader has applied an entry since,
//     step 4 fails. If not, no harm is done: an idle cluster is backed up over any link.
//   - A slot between its release and its acquire is open nowhere, which fails step 3. Before the
//     release its keys count only at the source, and after the acquire only at the target: a file
//     has neither stages nor the keys behind shut gates (fsm/backup.go).
//   - Users and functions are those of the map of step 3. Without a metadata leader nobody can
//     tell that a map is the latest, so there is no backup.
//   - Each group has its own log time. A file lacks the keys that had expired by it, and the others
//     keep their times of expiry. Keys with equal TTLs may end slightly apart, as in the cluster.
//
// # Limits
//
// A stand ends by itself, so a dead coordinator or a slow group pauses writes for the limit at
// most. So does a hold, and a batch may meet both. A leader refuses a second stand or hold, so two
// backups cannot wait for each other: one or both fail their attempt, and try again after a random
// time. A freeze costs memory as the keys change. So a node keeps only a few, and drops them when
// the client goes, stops reading for long, or the coordinator no longer renews them.
package backup

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Deps is what a Service needs of its node.
type Deps struct {
	Self   func() slotmap.NodeID
	Member func() *shardgroup.Group // of the node's own data group; may return nil
	// LatestMap returns a map with all changes that were acknowledged before the call.
	LatestMap func(ctx context.Context) (*slotmap.Map, error)
	// Call runs a method on another node. Fetch does so for a long answer.
	Call, Fetch func(ctx context.Context, serverID, method string, body []byte) ([]byte, error)
	// HoldBatches returns when this node runs no batch across groups. It begins none until release.
	HoldBatches func(ctx context.Context) (release func(), err error)

	Ctx        context.Context // ends when the node stops
	Background func(func())    // runs a goroutine that the node waits for
	Logger     *slog.Logger
}

// Service is a node's part in backups, as a coordinator and as a leader.
type Service struct {
	dep    Deps
	leader *leader

	mu      sync.Mutex         // guards backups
	backups map[string]*backup // that this node coordinates, by id
}

// New makes a Service.
func New(d Deps) *Service {
	return &Service{dep: d, backups: map[string]*backup{},
		leader: &leader{dep: d, freezes: map[string]*freeze{}}}
}

// Handle makes a bus answer the calls of coordinators.
func (s *Service) Handle(b *bus.Bus) {
	for method := range methods {
		b.Handle(method, func(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
			return s.leader.serve(ctx, method, body)
		})
	}
}

// Moment describes a backup. It is the answer to CLUSTER BACKUP BEGIN, as JSON.
type Moment struct {
	ID         string          `json:"id"`
	Cluster    string          `json:"cluster"`
	Time       time.Time       `json:"time"` // by the coordinator's clock
	MapVersion uint64          `json:"map_version"`
	Groups     []Group         `json:"groups"` // those with slots; each has one file
	Unassigned []slotmap.Range `json:"unassigned,omitempty"`

	// Users are those of the coordinator's configuration while the map has none.
	Users     []*slotmap.User   `json:"users,omitempty"`
	Libraries []slotmap.Library `json:"libraries,omitempty"`

	// Paused is the longest pause of a group's writes, in any of the attempts that paused them.
	Paused time.Duration `json:"paused_ns"`
	Pauses int           `json:"pauses"`
}

// Group describes the freeze of one group.
type Group struct {
	ID         slotmap.GroupID `json:"id"`
	Generation uint64          `json:"generation"`
	Slots      []slotmap.Range `json:"slots"`
	Leader     string          `json:"leader"` // its address
	Term       uint64          `json:"term"`
	Index      uint64          `json:"index"`    // of the last entry in the freeze
	LogTime    int64           `json:"log_time"` // ms since 1970
}
