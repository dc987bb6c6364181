// Package migrate moves slots to another group with their keys, while clients use them. The leader
// loop of package shardgroup drives it, through a Mover.
//
// The map has the migration and its phase (slotmap/migration.go). The source serves the slots until
// step 3, and the target from step 6 on. No key is ever in two places that clients can see.
//
//  1. Copying. The leader of the target asks the leader of the source for one piece after another
//     (source.go), and puts each into its own group's log. There the keys gather in a
//     stage, which no command sees (fsm/stage.go). When all keys have been read once, those follow
//     that have changed since, again and again, until few are left. The next piece waits while
//     either side collects garbage.
//  2. The target's leader has the map begin the hand-over (ReleaseMigration), with epoch h.
//  3. The source's leader commits *release h* in its log, like at every hand-over
//     (shardgroup/gates.go). After that entry only ticks change the slots (see suspendTicks).
//     Clients wait from here on. A slot that is pending in a batch is released by a later entry.
//  4. The target fetches what is left, and last the source's count of keys and the sum of their
//     revisions. An entry of the target compares them with the stage. If they are equal, the stage
//     is complete for h. A source that has no slot left first has its batches settled
//     (shardgroup/last_slots.go).
//  5. The target's leader has the map finish the migration (FinishMigration): the slots are the
//     target's, and the map records h for them (Map.CameBy).
//  6. The target's leader commits *acquire*, which moves the keys from the stage into the slots, if
//     the stage is complete for exactly this h. Clients are sent there.
//  7. The source deletes its keys (shardgroup/gates.go, step 5 there).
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
//   - A target that a recovery has founded anew may lack the end of a stage whose slots
//     are its own already. It keeps what has come (SalvageStages).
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
// For the size of pieces and the moment of the release, see pace.go.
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
// (shardgroup/clock.go). A lock of 30 seconds, taken five minutes later, would be free on arrival.
//
// The times at which a stream's pending entries were delivered, and its consumers were seen, move
// like expiries. One that would lie in the target's future becomes the time of its arrival. So an
// entry can be claimed no earlier than at the source, and at worst its idle time begins anew.
package migrate
