// Package disk is how persistence uses files: syncs, atomic replacement, checksums, free space and
// the wait for it, and deletion in the background. It knows nothing of Raft.
package disk
