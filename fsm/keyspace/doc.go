// Package keyspace holds the keys and values of one data group: typed values, a dense dictionary
// for each slot and database, and the short freeze a snapshot is written from.
//
// Begin with slot.go: a Slot has a Dict for each database, which has the keys. value.go says what a
// value has to do, and string.go, list.go, set.go, hash.go, zset.go and stream.go are the types.
// Small collections stand in blocks (string_block.go, zset_block.go), large ones in arrays of
// package dense, in lists of chunks or in trees. Around that: expiry.go (which key expires next),
// undo.go (how a command is taken back), freeze.go (snapshots), account.go and usage.go
// (maxmemory), changes.go, differ.go and staged.go (slots that move with their keys).
//
// It is not its job to know commands, time, ownership of slots, the log, or locking: the caller
// passes the time in, decides what has expired, and holds the locks of the slots that it changes.
// To read, it holds those locks too, or keeps the only writer out.
//
// Invariants:
//
//   - Everything observable is a function of the sequence of calls: the order of keys and elements,
//     revisions, scan cursors and expiry order are equal on every member that makes the same calls.
//     Hash indexes are seeded at random and therefore never iterated.
//   - A dictionary is complete in itself: its keys, their number, and when they expire. Database 0
//     stands in the slots, and pays nothing for the others, whose dictionaries are made when
//     needed.
//   - A dictionary is a dense array with an index over it. Deleting moves the last entry into the
//     hole, so that positions only ever shrink; scans walk downwards and miss nothing that stays.
//   - What a Frozen sees never changes: a page of the array is copied before its first change
//     during the freeze, a value before its first edit.
//   - A string and its key stand in one block of memory without pointers, which never changes (see
//     String).
//   - Small collections stand in blocks of their own (stringBlock, memberBlock). In which form a
//     collection is cannot be observed, and may differ between members.
//   - Bytes handed out (keys, fields, members, elements) are immutable for ever; those of a String
//     or a ZSet only until its next edit.
package keyspace
