// Package layout is what values in memory and values in dump files have in common: how long the
// elements of a listpack are, and which parts a stream has. Neither of the packages fsm/keyspace
// and persistence/rdb, which read and write them, knows the other.
package layout

import "encoding/binary"

// LengthBytes returns the size of the backlen field that ends a listpack element of n bytes. Each
// byte holds seven bits. As in Redis 7.0, all limits but the first are one lower than necessary.
func LengthBytes(n int) int {
	switch {
	case n < 1<<7:
		return 1
	case n < 1<<14-1:
		return 2
	case n < 1<<21-1:
		return 3
	case n < 1<<28-1:
		return 4
	}
	return 5
}

// StreamPart is the kind of one part of a serialized stream. The parts come in the same order as in
// a dump file. Each consists of numbers and a text, which may be empty:
//
//	StreamNodes      how many follow
//	StreamNode       id; text: a listpack of entries
//	StreamHead       entries, last id, first id, highest deleted id, entries ever added, groups
//	StreamGroup      last id, entries read, pending entries; text: the name
//	StreamPending    id, when delivered, how often
//	StreamConsumers  how many follow
//	StreamConsumer   when seen, entries pending for it; text: the name
//	StreamOwned      id of an entry that is pending for it
//	StreamActive     when a consumer was active, position of its group; text: its name
//
// The StreamActive parts come behind all groups, and only for consumers that were not active when
// they were last seen. The time of one that never was is -1.
//
// An id is two numbers. Files of Redis before 7.0 lack some fields: a head's first id, highest
// deleted id and entries ever added are then 0, and a group's entries read is -2 (-1 means
// unknown).
type StreamPart byte

// The parts of a stream.
const (
	StreamNodes StreamPart = iota + 1
	StreamNode
	StreamHead
	StreamGroup
	StreamPending
	StreamConsumers
	StreamConsumer
	StreamOwned
	_ // three kinds stand only in the changes of a stream, which package keyspace makes
	_
	_
	StreamActive
)

const (
	// StreamNumbers is how many numbers a part has at most.
	StreamNumbers = 9
	// StreamPartBytes is how many bytes AppendPart appends at most.
	StreamPartBytes = 1 + StreamNumbers*numberBytes

	numberBytes = 8
)

// AppendPart appends the kind of a part and its numbers.
func AppendPart(b []byte, part StreamPart, numbers ...uint64) []byte {
	b = append(b, byte(part))
	for _, n := range numbers {
		b = binary.LittleEndian.AppendUint64(b, n)
	}
	return b
}

// ReadPart decodes the output of AppendPart; count is how many numbers it has. ok is false if b is
// malformed.
func ReadPart(b []byte) (part StreamPart, numbers [StreamNumbers]uint64, count int, ok bool) {
	count = (len(b) - 1) / numberBytes
	if len(b) != 1+count*numberBytes || count > StreamNumbers {
		return 0, numbers, 0, false
	}
	for i := range count {
		numbers[i] = binary.LittleEndian.Uint64(b[1+i*numberBytes:])
	}
	return StreamPart(b[0]), numbers, count, true
}
