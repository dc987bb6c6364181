// Package recovery is the operator's last resort when the majority of a Raft group is gone for
// good: CLUSTER RECOVER, and CLUSTER FAILOVER TAKEOVER. Nothing here runs without such a command.
//
// # The invariant
//
// A recovery ends a Raft group, and founds a successor from the best log of its sealed survivors.
// Nothing else of the ended group ever enters the cluster again.
//
// Every node that may hold the log is either sealed, which means that its member is closed and
// stays so after a restart, or named lost. So an acknowledged write stays if one node of the
// majority that stored it survives, unless the plan says that its log cannot be used. Three things
// keep this true:
//
//   - Seeds.Load is the only source of a successor's state, and it reads only sealed stores.
//   - A successor has a new name: the next generation for a data group, a new cluster id for the
//     metadata group. The bus separates both, so the ended group has no vote in it.
//   - The stores of the ended group are set aside (identity.RemoveStore), and never read again.
//
// A recovery asks first and decides afterwards. The other order needs no seal, but the logs may
// then grow after the decision, and what a returning node brings would have to be merged.
//
// # The seed
//
// A seed is the successor's first snapshot. A surviving data member builds it, the origin
// (seed.go). It asks all survivors where their sealed logs end (sealed.go), and takes the log with
// the highest last term and index, committed or not. If that store has no keys, as a witness's may
// not, the origin begins with one that has, and continues it from their last common entry. If none
// fits it takes the next best log. It copies into a scratch store, so no sealed log is changed. It
// applies that copy, and shuts the slots that have left the group. It gives up an entry at which a
// member is held, unless it has itself got past that entry.
//
// # One data group
//
// With a metadata leader, the map decides (group.go, slotmap/recovery.go). The node that gets the
// command is the origin, for its own group:
//
//  1. PREPARE checks that the group has no master, that the nodes which are named lost are silent,
//     and that all others which may hold the log answer. It commits BeginRecovery.
//  2. Each node that sees this closes its members of the group. It notes the map's version on its
//     disk, and only then tells where its logs end.
//  3. The origin builds and syncs the seed, and prints the plan.
//  4. COMMIT commits FinishRecovery. The origin renames the seed to the store of the next
//     generation, and leads. All other stores are set aside. Their nodes, also lost ones that
//     return, begin empty.
//
// CANCEL commits CancelRecovery, and the old members run again. Only one of the two takes effect.
// The map cancels by itself when the plan is out of date, and an origin cancels a plan in its name
// that it does not know, as after a restart. Nothing is resumed: the operator repeats the
// command. Only a lost node's member of this group is shut out, since other groups may need it.
//
// TAKEOVER is PREPARE and COMMIT in one. It takes the silent nodes that are marked as failed for
// lost, and cancels if the plan would give up anything that a survivor has.
//
// # The whole cluster
//
// Without a metadata leader the survivors decide by a two-phase commit: see cluster.go.
package recovery
