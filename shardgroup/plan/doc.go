// Package plan decides how a group's Raft configuration follows the map. It has only pure
// functions: the leader in package shardgroup gathers the facts, and takes the steps.
//
// The map says who belongs to the group (Want): its data members, a witness if they are even in
// number, and who is being forgotten. The group's leader changes the configuration one step at a
// time. Each step is a function of the map, the configuration and the peers' progress (Next), so
// the next leader goes on where the last one stopped:
//
//  1. A member that has lost its disk, or is gone for good, loses its vote: it can never use it.
//  2. A new data member comes in as a learner, and gets a vote when it has caught up and answers.
//  3. So does the witness, as soon as the data members that vote are even in number.
//  4. A member that is not wanted any more is removed when the group can spare its vote.
//  5. A leader that is not wanted itself transfers leadership first. See also moved.go.
//
// Step 4 may wait for the votes of steps 2 and 3. shardgroup/learners.go tells when a learner may
// vote, and how long a silent one is waited for; shardgroup/silent_witness.go, when another witness
// is asked for.
//
// A new leader's map may be stale. So it adds, promotes and removes no server until it has a map
// from after its election (shardgroup's upToDate).
//
// Witnesses must not be a majority of the voters: they keep only what some data member lacks, so
// every majority needs a data member. If a step would break that rule, or it is broken already, a
// witness is removed first.
//
// A node should not have two votes, as the witness and as a data member: its loss could end a group
// of four votes. So a witness goes to another node before its node becomes a data member
// (admin.Replicate), and is not placed on a node that has just left the group, if there is a
// choice. If there is no other node, or the copy takes too long, the witness is removed as soon as
// its node votes as a data member (secondVote). A witness on a node that has just left the group
// gets its vote only when the former one can go (doublesVote).
//
// The map does not know who votes. It drops the witness as soon as a third member is listed, and
// that witness votes on until the member does. If either has a fault before, or the member is given
// up, the leader asks for a witness (shardgroup's askWitness). The metadata leader treats it like
// any other.
//
// When a node is out of the configuration the leader tells the metadata group (RemovedMember,
// FormerMember). Only then may the node forget what it has: its vote may have been needed.
package plan
