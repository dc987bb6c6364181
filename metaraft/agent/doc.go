// Package agent runs the members of Raft groups that the map asks of this node. It does not decide
// to which cluster the node belongs: packages membership and recovery tell it.
//
//   - agent.go starts and stops data members and witnesses, and stores.go removes their stores.
//   - cluster.go runs the member of the metadata group, and moves the node to another cluster.
//   - sealed.go and sealed_cluster.go keep members closed for a recovery.
//   - restart.go, space.go and transfer.go handle failed members, full disks and stops.
//   - own_group.go is the node's own data group, as the other parts see it.
//
// Invariant: a member stops only when its group has removed it, has ended, or is sealed, and no
// member opens under a map that is older than its store.
//
// Lock order: Agent.mu, then the lock of the identity or of the topology. Only Agent.mu is held
// while waiting for consensus, during a change of cluster, with which nothing may interleave.
package agent
