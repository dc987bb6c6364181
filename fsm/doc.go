// Package fsm is the state machine of a data group: what a committed entry does to the keys, the
// gates of the slots, and time.
//
// It is not its job to reach consensus, to know other nodes, to store anything, to listen to
// clients, or to look at a clock. Entries come in by Apply; the goroutine that calls it is the
// applier. Reads come in by View and do not go through the log; such a read is a view. Snapshots go
// out by Freeze and come back by Load.
//
// Begin with machine.go, and follow an entry through apply.go: commands run in run.go, transactions
// and scripts too (script.go, evaluate.go). encode.go and decode.go say what an entry looks like,
// gate.go who may run a command, view.go how reads are answered. Each of the others tells a story
// of its own: clients that wait (waiters.go, serve.go), eviction (evict.go), panics (panic.go),
// snapshots (snapshot.go, load.go), slots that move with their keys (export.go, stage.go),
// forwarded requests (tickets.go, receipts.go), batches across groups (part.go, intent.go).
//
// Invariants:
//
//   - Apply depends on the entries before and on the entry's bytes, and on nothing else: no clock,
//     no random source, no map iteration, no configuration, no goroutine. A test of this package's
//     syntax tree keeps it so for everything below this directory.
//   - Time is the entries' and never runs backwards. Keys expire only by it.
//   - What cannot be decoded is an error, after which the machine must not be used: it never
//     guesses.
//   - A machine that was loaded from a snapshot cannot be told from the one that wrote it, except
//     by its receipts, on which no state depends.
//   - A slot's gate decides who may run a command, at the moment it runs.
//
// Locks, in this order:
//
//	Machine.applying   held by the applier for an entry and by Freeze; shared by views of all slots
//	keyspace.Slot      held by the applier while a command changes the slot; shared by views of it
//	Machine.gateMu     held by the applier while it changes one gate; shared by Gate
//
// A view shares either applying or the lock of one slot. So the applier may lock further slots, in
// any order, while it holds some. Copying keys, for a long read or an export, needs both kinds of
// lock; it holds applying exclusively, as the applier does. So do an evaluation and an open part,
// which keeps its locks while messages travel (lock.go).
package fsm
