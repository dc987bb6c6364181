// Package raftstore is what all of Raft's stores have in common, whichever engine or memory holds
// their bytes: the encoding of an entry and its checksum, the guard that refuses writes after a
// failure, the ids of snapshots, and the rules by which a log and a snapshot fit together.
package raftstore
