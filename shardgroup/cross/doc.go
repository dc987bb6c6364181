// Package cross runs ops whose keys belong to several groups, atomically and strictly serializably.
// It knows groups only by the interfaces below. Carrying ops and calls is package forward's job,
// holding a group still is shardgroup's (parts.go), and the state is fsm's (part.go, intent.go).
//
// # A batch
//
// The anchor is the first group that owns slots, and its leader is the coordinator. It runs one
// batch at a time, of all jobs that wait. So ops that share a key share their commits too, and no
// two batches can wait for each other. A group's share of a batch is its part.
//
//  1. Evaluate. A part opens with the first step that the group is sent. From then on its leader
//     makes no entry. It runs commands under undo, and records their writes. Steps travel together
//     until one needs an earlier result (batch.go, commands.go). Scripts run here, and their calls
//     go to the keys.
//  2. If nothing was written, each leader ends its part and proves that it leads. All parts were
//     open at one moment, so the replies are of that moment. Nothing is logged.
//  3. Intend. Otherwise the anchor's part is opened, if it is not yet. Each other group, also one
//     that was only read, logs an intent. Its slots are now pending, and its other slots go on.
//  4. Decide. When all intents have counted, the anchor logs the decision in the entry that it has
//     been holding back, with its own writes and the jobs' receipts. This commits the batch, and
//     the clients are answered. An abort is not logged: the anchor's part is dropped.
//  5. Settle. The other groups are told, and log the outcome. A commit runs their writes again.
//
// A batch takes effect at its decision. By then no slot that it has used has changed since the
// evaluation, and whoever comes later to a pending one waits for the settlement.
//
// # Failures
//
// An intent or a decision counts only in the very next entry of the leader that has evaluated it.
// A leader that is not told the outcome asks the anchor's leader, which commits a barrier and then
// looks for the decision. The anchor's part was open before the intent, so the barrier is behind
// the decision, or there will never be one. Intents, decisions and barriers are always synced.
//
// If a group fails before the decision, all jobs go back to their proxies, which send them again.
// If the coordinator does not learn whether its decision counts, it ends the jobs' tunnels, and the
// proxies ask for the receipts. A job that needs a group without a leader is sent back at once, so
// it delays no other. An op that is refused or exceeds a limit is taken out, and the batch is
// evaluated again. So it is, with fewer ops, if their results are too large together.
//
// Two coordinators may run while the map changes. Their parts time out if they wait for each other.
// Time-outs and the choice of the anchor affect only progress. jepsen/model checks this protocol.
//
// # Blocking commands
//
// They wait here, in memory, and run again in a later batch when a key has changed (waiters.go).
package cross

import (
	"context"
	"log/slog"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Deps is what a Coordinator needs of its node.
type Deps struct {
	Map         func() *slotmap.Map
	NodeTimeout func() time.Duration
	Logger      *slog.Logger

	// Anchor returns a group that this node leads, or nil. Group returns another, or nil while its
	// leader cannot be reached. Neither waits. Results are equal while they reach the same leader.
	Anchor func(slotmap.GroupID) Anchor
	Group  func(slotmap.GroupID) Group
}

// Group is the leader of a group, for one term. Calls fail when it is no longer heard.
type Group interface {
	// Run does steps in the part of a batch, and reports whether the part has written by now. With a
	// patience above 0 it opens the part first, or fails if that takes longer. The part ends by
	// itself when it gets no call for twice as long.
	Run(
		ctx context.Context, batch uint64, patience time.Duration, steps []byte,
	) (results []byte, wrote bool, err error)
	// End ends a part or an intent, and returns nil when that has had its effect.
	End(ctx context.Context, b fsm.Batch, how Ending) error
	// AwaitAlarms returns when some have rung: see fsm.Alarms.Take.
	AwaitAlarms(ctx context.Context) (keys []fsm.AlarmKey, all bool, err error)
}

// Anchor is the group that this node leads.
type Anchor interface {
	Group
	// Unlock lets others read while its part waits for the intents.
	Unlock(batch uint64) error
	// Decide ends its part with the decision to commit. tell must have sent all outcomes when it
	// returns, and must not block.
	Decide(b fsm.Batch, groups []slotmap.GroupID, receipts []fsm.TicketedReceipt, tell func(Verdict))
	NewScripter() *fsm.Scripter
	Now() int64 // its trusted time, in ms since 1970
}

// Ending says how a part or an intent ends. The numbers are on the bus.
type Ending uint8

// The endings of a part, and then those of an intent, which drop a part that is still open.
const (
	Drop Ending = iota
	Confirm
	Intend
	Commit
	Abort
)

// Verdict is what became of a batch.
type Verdict uint8

// The verdicts.
const (
	Aborted Verdict = iota // it has had no effect, and never will
	Committed
	Unknown
)

// Client is the proxy that has sent a job. Its methods must not block.
type Client interface {
	// Answer sends an outcome, whose replies are in the request's writer. Only ReceiptWaits is
	// followed by another.
	Answer(fsm.Receipt)
	// Lose ends the tunnel, so that the proxy asks for the receipt.
	Lose()
	// Gone reports whether the tunnel has ended.
	Gone() bool
}

// Stats are a coordinator's counters since the node's start.
type Stats struct {
	Batches uint64 // that were committed, or have only read
	Ops     uint64 // in those
	Aborts  uint64 // batches that were given up or evaluated again, or whose outcome is unknown
	Waiters int    // blocked commands, now
}
