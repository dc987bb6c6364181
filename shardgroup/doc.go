// Package shardgroup runs the data groups of a node: each is one Raft group that
// owns hash slots and answers the commands on their keys.
//
// A Group batches the requests of all connections into entries (group commit),
// answers them when their entry is applied, serves reads by a quorum round or under a
// lease, and, while it leads, makes Raft's configuration and the slots'
// gates follow the cluster map.
//
// It is not the job of this package to parse or route commands (resp/server), to
// decide who belongs to which group (the map: slotmap, metaraft), or to know Raft's
// library (shardgroup/replica).
//
// Begin with group.go, which connects the parts of a member and starts them. Each part has a file,
// and knows its member by base.go and by its own fields:
//
//   - committer (commit_loop.go) tells how a write becomes a part of an entry, and reader (read.go)
//     how a read is answered. data_member.go applies entries on a data member, witness.go on a
//     witness.
//   - The leader loop (lead.go) does all else that a leader has to: members.go with package plan
//     (who votes), gates.go (which slots are served), package migrate (slots that move with their
//     keys), package verify (whether the states are equal), and evict.go.
//   - transfers (successor.go) chooses the next leader, diskSpace (space.go) deals with full disks,
//     timekeeper (clock.go) with wrong clocks, and holdWatcher (hold.go) with an entry at which the
//     process dies.
//   - tunnels.go tells how a write that another node has forwarded runs exactly once.
//   - parts.go and intents.go have the group's side of batches across groups (package cross).
//
// Invariants:
//   - A request is answered from an applied entry or not at all: what certainly never will be
//     applied is ErrNotRun, and what has an unknown fate is ErrIndeterminate (inflight.go).
//   - A read is answered only if leadership was proved after the value was read.
//   - Gates change only through the group's own log.
//
// Lock order: inflight.mu, then tunnels.mu, then queue.mu. The first and the last are not held
// while calling into the machine or the replica. A request's owner may be told its outcome while
// inflight.mu is held: the callback must return at once, and take neither (pending.tell).
// An open part holds the stateLock and the machine's locks between its calls, each of which takes
// Part.mu. tunnels.mu comes after Part.mu.
package shardgroup
