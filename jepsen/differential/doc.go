// Package differential compares a Redoubt of one node with a real redis-server in cluster
// mode, both as processes: the same bytes go to both, and the same bytes must come back.
//
// Its job is what a client sees on its connections: data commands in pipelines,
// transactions and scripts on two connections at once, functions, messages and invalidations
// on several connections, the texts of administrative commands, malformed requests. Requests
// are random and seeded: REDOUBT_SEED chooses others, REDOUBT_SCALE more of them. Beside the
// long programs there are thousands of short ones, each from an empty key space;
// the flag -program plays the one with that seed. Each command
// of redis-server is sent, or has a reason in notCompared. Not its job: faults.
//
// What was added since Redis 7.0 is compared with Valkey 9 and Redis 8 (newer_test.go). A replica's
// standalone port before three masters is compared with a redis-server that is in no cluster
// (standalone_test.go).
//
// A reply may differ only where a comparison or a declared difference says so, with its
// reason beside it and a row in docs/divergence.md.
package differential
