// Package verify finds data members of a group whose states differ. A difference means that a
// machine is broken or that the state machine is not deterministic; either way acknowledged data
// are at stake.
//
// The members compare their states all the time: each takes samples at the same entries
// (samples.go), and the leader asks for them (compare.go). A member that differs from a majority
// stops. CLUSTER VERIFY compares whole states, by their digests (digest.go).
//
// When to compare is up to the leader loop in package shardgroup.
package verify
