// Package cluster answers the commands of CLUSTER, and says which part a node has in replication.
//
// It reads the map and what the node knows besides, and prints it as Redis does; what changes the
// cluster it checks as Redis does and hands to the node (node.go). It knows nothing of connections,
// and keeps nothing between two commands but what SETSLOT has announced (setslot.go).
package cluster

import (
	"context"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// Handler answers the CLUSTER commands of one node.
type Handler struct {
	node     Deps
	open     *openSlots
	sending  *sending
	database uint32 // of the client
	caller   Caller
}

// New makes a Handler.
func New(d Deps) *Handler {
	return &Handler{
		node: d, open: newOpenSlots(), sending: &sending{slots: map[uint16]*sentSlot{}},
	}
}

// For returns a Handler for a client that has selected a database.
func (h *Handler) For(database uint32, caller Caller) *Handler {
	other := *h
	other.database, other.caller = database, caller
	return &other
}

// Seeing returns a Handler that looks at these keys, in place of those of Deps.Data.
func (h *Handler) Seeing(keys SlotKeys) *Handler {
	other := *h
	other.node.Data = func() Data { return otherKeys{keys, h.node.Data()} }
	return &other
}

type otherKeys struct {
	SlotKeys
	DataState
}

// Command is one subcommand of CLUSTER.
type Command struct {
	Spec *command.Spec // its name without "cluster|"

	// Run writes exactly one reply. args are the whole command, with valid arity. An administrative
	// command may block until ctx ends; the others hold a processor, unless they are Pure.
	Run func(h *Handler, ctx context.Context, args [][]byte, w *resp.Writer)

	// Wait, if it is set, is called before Run, and may block until ctx ends.
	Wait func(h *Handler, ctx context.Context)

	// Pure says that Run is short, never blocks and touches nothing.
	Pure bool

	// SeesKeys says that Run looks at the node's keys, so it must not run while they are loaded.
	SeesKeys bool

	// Local says that an administrative command only shows what this node knows.
	Local bool

	// Joins says that it may bring this node into another cluster.
	Joins bool

	// Single says that a single server runs it too, although it has no cluster port.
	Single bool
}

// Flags that the commands have in common.
const (
	flagsAdmin  = command.Admin | command.Stale
	flagsChange = flagsAdmin | command.NoAsyncLoading
)

// vague is the tip of a command whose reply differs from node to node, or from time to time.
const vague = "nondeterministic_output"

// Commands returns all subcommands but HELP. MYSHARDID, SLOT-STATS, and those of groups, migrations
// and rebalancing, are not in Redis 7.0.
func Commands() []Command {
	var all []Command
	for _, story := range [][]Command{
		infoCommands(), nodeCommands(), groupCommands(), slotCommands(), migrationCommands(),
		rebalanceCommands(), memberCommands(), epochCommands(), healthCommands(),
	} {
		all = append(all, story...)
	}
	return all
}

// Help returns the lines of HELP. One that starts with a blank explains the line before it.
func Help() []string {
	return []string{
		"ADDSLOTS <slot> [<slot> ...]", " Give unassigned slots to this node's shard.",
		"ADDSLOTSRANGE <start> <end> [<start> <end> ...]",
		" Give ranges of unassigned slots to this node's shard.",
		"BACKUP (BEGIN [<max-pause-ms>]|READ <id> <file>)",
		" Freeze all shards at one moment, and fetch their keys. Use redoubt-cluster backup.",
		"BUMPEPOCH", " Raise this shard's config epoch above all others.",
		"CANCELSLOTMIGRATIONS", " Cancel all migrations of slots from this node's shard.",
		"COUNT-FAILURE-REPORTS <node-id>",
		" Return 1 if the node is marked as failed, else 0.",
		"COUNTKEYSINSLOT <slot>", " Return how many keys of a slot this node holds.",
		"DELSLOTS <slot> [<slot> ...]",
		" Take slots away from this node's shard; they serve nobody then.",
		"DELSLOTSRANGE <start> <end> [<start> <end> ...]",
		" Take ranges of slots away from this node's shard.",
		"FAILOVER [FORCE|TAKEOVER]",
		" Make this replica the master. TAKEOVER recovers a shard that has lost its majority,",
		" without showing the plan, and may lose acknowledged writes.",
		"FLUSHSLOTS", " Take all slots away from this node's shard.",
		"FORGET <node-id>", " Remove a node from its shard and from the cluster.",
		"GETKEYSINSLOT <slot> <count>",
		" Return up to <count> keys of a slot that this node holds.",
		"GETSLOTMIGRATIONS", " Show the migrations of slots from and to this node's shard.",
		"GROUPS", " Show the Raft groups that this node is a member of.",
		"HEALTH", " Ask all nodes how they are, and show a verdict with its reasons, as JSON.",
		"INFO", " Show the state of the cluster.",
		"KEYSLOT <key>", " Return the slot of a key.",
		"LINKS", " Show the connections of the cluster bus, with their buffers.",
		"MEET <ip> <port> [<bus-port>]", " Join this node's cluster and another node's.",
		"MIGRATESLOTS SLOTSRANGE <start> <end> [<start> <end> ...] NODE <node-id> [SLOTSRANGE ...]",
		" Move slots with their keys to other masters, while they are in use.",
		"MIGRATION IMPORT <start> <end> [<start> <end> ...]",
		" Move slots with their keys to this master, while they are in use.",
		"MIGRATION CANCEL|PAUSE|RESUME|STATUS (ID <id>|ALL)",
		" Cancel, pause, resume or show migrations of slots from and to this node's shard.",
		"MYID", " Return this node's id.",
		"MYSHARDID", " Return the id of this node's shard.",
		"NODES", " Show all nodes, a line each:",
		" <id> <ip:port@bus-port> <flags> <master> <ping> <pong> <epoch> <link> <slot> ...",
		"REBALANCE [WEIGHT <node-id>=<weight> [...]] [USE-EMPTY-MASTERS] [DRYRUN]",
		" Spread the slots over the masters, and show which ones move. 0 empties a master.",
		"RECOVER PREPARE [METADATA] [LOST <node-id> [<node-id> ...]]",
		" Plan to go on without nodes that are gone for good, and show what may be lost. The plan is",
		" for this node's shard, or for the whole cluster if that has no metadata leader.",
		" It replaces REBUILD-METADATA. The program redoubt-cluster recover sends it for you.",
		"RECOVER (COMMIT <plan-id>|CANCEL [<plan-id>])", " Carry a plan out, or give it up.",
		"REPLICAS <node-id>", " Show a master's replicas, as NODES does.",
		"REPLICATE <node-id>", " Make this node a replica of a master.",
		"RESET [HARD|SOFT]", " Leave the cluster and become a new, empty node (default: soft).",
		"SAVECONFIG", " Write the cluster config file now.",
		"SET-CONFIG-EPOCH <epoch>", " Set the config epoch of a node that knows no other.",
		"SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|NODE <node-id>|STABLE)",
		" Set the state of a slot.",
		"SHARDS", " Show each shard's slots and nodes.",
		"SLOT-STATS SLOTSRANGE <start> <end>",
		" Show how many keys these slots have, and what their commands have cost.",
		"SLOT-STATS ORDERBY <metric> [LIMIT <n>] [ASC|DESC]",
		" Show the slots with the most of something, or the least: key-count, cpu-usec,",
		" network-bytes-in, network-bytes-out.",
		"SLOTS", " Show which nodes serve which slots.",
		"VERIFY", " Compare the state of all members of each group, and say whether they differ.",
	}
}
