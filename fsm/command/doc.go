// Package command holds the data commands: what each one is called, which
// arguments it takes, where its keys stand, and what it does to the key space.
//
// A command is a [Spec]. Its description and its function stand side by side in the file of its
// family (list.go, keys.go, ...), as Redis' documentation groups commands. Four families are too
// large for one file and have a second: keys_sort.go, string_lcs.go, zset_combine.go,
// stream_group.go. A [Table] gathers specs and resolves a request to one of them. The function runs
// in a [Ctx], which is its only view of the world. Algorithms that need no Ctx are packages below
// this one: cfloat, geohash, hll.
//
// Begin with spec.go and ctx.go, and then read any family: its list of specs stands at the head.
// handler.go tells how arguments are read before a command runs.
//
// Not its job: routing, authorisation, transactions, connections, replication.
// A Spec whose Do is empty is run by the frontend and stands in the table only to
// be described and checked.
//
// Invariants every handler keeps:
//
//   - It is deterministic: time is Ctx.Now, randomness is Ctx.Rand, nothing
//     iterates over a Go map.
//   - It parses all its arguments first and touches state after that, so an error
//     reply means that nothing changed.
//   - It marks a key as changed (Put, Del, Touched, SetExpireAt, Persist) exactly
//     when the key did change, because WATCH compares revisions.
//   - It never leaves an empty container behind.
//   - Arguments alias the request's memory; what is stored is a copy.
package command
