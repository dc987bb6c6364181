// Package slotmap says which group serves which slot, and how that may change.
//
// Its job: the hash slot of a key, the Map (nodes, groups, slot owners, hand-overs under way) as an
// immutable value, the Change values that lead from one Map to the next, the codec of both, and the
// errors a change can meet. Map.Apply is a pure function; every node of a cluster runs it over the
// same changes in the same order and so holds the same map.
//
// Not its job: agreeing on changes (metaraft), fencing (each group's own log), or speaking to
// clients.
//
// Invariants, checked by Map.Check and kept by every Apply:
//   - each owned slot's owner exists, and a group exists only as long as it has members;
//   - a group's members are existing nodes that name that group; a witness is a node of another
//     group;
//   - Version, Epoch, Fence and Level never decrease; no two groups have the same nonzero config
//     epoch;
//   - a slot's owner changes only when an unassigned slot is assigned (AssignSlots, AddNode), a
//     hand-over finishes, or the slot becomes unassigned; or by a recovery (recovered.go) or a
//     claim of release 0.2.0 (legacy.go);
//   - there are no users, or the default one is among them;
//   - a change that is applied again has no further effect. It is no error either, unless its
//     constructor says so (DropLibrary).
//
// # Three counters
//
// Version counts changes. Epoch is Redis' currentEpoch, and Group.Epoch its configEpoch: they grow
// by one at each leader change and each slot assignment, except that a map with a single node
// assigns slots without touching them: redis-cli --cluster create adds slots to lone nodes first
// and sets their config epochs afterwards, which Redis allows only while the config epoch is zero.
// Fence has no counterpart in Redis. Each step of a slot's ownership (assigning or unassigning it;
// beginning, finishing or cancelling a hand-over) advances the fence, and the new value is the
// epoch of that step. These epochs order the changes of the gates in the groups' logs.
package slotmap
