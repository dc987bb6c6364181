package slotmap

import "fmt"

// Level is the number of a set of things that all nodes of a cluster must understand alike. A node
// is upgraded by being restarted with a newer build, one node after another, while the cluster
// serves. So for a while builds of different ages read the same logs, and one that finds something
// there that it does not know must stop: it never guesses. Therefore each cluster has a level,
// which is stored in its map. Nothing is written that needs a higher one. The metadata leader
// raises it as soon as all nodes know more (metaraft/level.go); it never falls.
//
// # When you add something
//
// It needs a level if a node of the last release could meet it and not know it: a command of the
// state machine, a field or a kind of entry, a section of snapshots, a field of the map, a field or
// a kind of change, or another result of any of these.
//
//  1. If NewestLevel is not released yet, use it, and add a line to its comment. Otherwise make the
//     next level, and set NewestLevel.
//  2. Write the new thing only where the level allows it. A group's leader asks the Level of the
//     entry's header, a command Ctx.Level, a snapshot the level of its machine, and all others
//     Map.Allows. A new command needs no more than the level in its Spec.
//  3. Ask Map.Allows before you propose a change with a new kind or field. A change gets into the
//     log even if the map refuses it, and a node that cannot decode it stops.
//  4. Read the new thing without asking for the level: what is in a log or a snapshot was allowed
//     there. But where an existing entry or change gets another result, ask when you apply it.
//  5. Never change the meaning of a released level, or remove a test of the level from code that
//     applies: stored logs contain entries of every level, and are replayed.
//
// Calls between nodes need no level as long as they are JSON: new fields are omitted when they are
// empty, and a receiver ignores fields that it does not know. The caller of a new method handles
// bus.ErrNoMethod, or asks Map.Allows first. docs/adr/0033 has the reasons; TestUpgrade
// (jepsen/proc) runs the last release beside this build.
type Level uint8

// The levels. A number is never reused; what a level adds is listed here.
const (
	// LevelFirst is found only in what release 0.2.0 has written: it starts each node there.
	LevelFirst Level = 1
	// LevelSecond is that of release 0.2.0. It adds commands of databases above 0, commands whose
	// keys are in several slots, migrations of slots with their keys, clients that wait for keys,
	// eviction, functions, users, availability zones of nodes, their ports with and without TLS,
	// limits of streams' nodes, metadata groups that were rebuilt, changes that may arrive late
	// (GiveBack, Abandon, and the methods Leave, SetLeaving, DropMember and DropFormer of Map),
	// MoveBack, SetDiskFull, SetDiskHangs, AskWitness, Group.OlderWitnesses, and all commands and
	// types of value that LevelFirst lacks.
	LevelSecond Level = 2
	// LevelThird is that of release 0.3.0. What it adds is listed here, a line each.
	//   - XREADGROUP counts the entries that were trimmed or deleted ahead of the group as read.
	//   - Members of data groups tell their clocks (shardgroup/clock.go).
	//   - AddNode fails with ErrUsers if the joining node would lose a user.
	//   - The map remembers removed nodes, and AddNode refuses them without Change.Again.
	//   - A map lists the clusters that it succeeds (Recovered), and a config file may have a seal.
	//   - Recoveries of one group: Group.Recovery, Group.Seed, and their three kinds of changes.
	//   - Node.Access: client addresses, and the standalone and Sentinel ports.
	//   - Map.SentinelMaster, and NameAnother.
	//   - Requests and waiters with tickets, and the withdrawal of a tunnel (fsm/tickets.go).
	//   - Commands that join the request of a blocking command (fsm/joined.go).
	//   - Tunnels (bus.KindTunnel), and their binary messages (shardgroup/forward/codec.go).
	//   - RESTORE takes the payloads of Redis 8.12 and Valkey 9.2, and zipmaps (rdb.Restore).
	//   - SORT with patterns that name keys in any slot.
	//   - A SCAN that comes with a slot goes through the cluster (fsm/command/scan_cluster.go).
	//   - Waiters for which a stream has nothing count as no work (fsm/waiters_stream.go).
	//   - Changes that can end no wait, such as XDEL, make no key ready (command.Ctx.Notify).
	//   - XSETID stays above deleted entries, and ENTRIESREAD within the entries that were added.
	//   - Consumers of streams are made and seen when they ask in vain, and have an active time.
	//   - The calls of a backup (shardgroup/backup).
	//   - Pauses of expiry, in the map, in ticks and in snapshots (fsm/pause.go).
	//   - Batches across groups, in entries and snapshots (fsm/records.go), and their calls.
	LevelThird Level = 3
	// LevelFourth is that of release 0.4.0. What it adds is listed here, a line each.
	//   - Access.ForSentinels, Node.MovedAtStart, and replicas in the answers of Sentinel ports.
	LevelFourth Level = 4

	// BaseLevel is known to every build that can run beside this one, so what it adds is written
	// without asking. A new node begins there, which lets it join a cluster of any such build.
	BaseLevel = LevelSecond
	// NewestLevel is the newest one that this build knows.
	NewestLevel = LevelFourth
)

// Allows reports whether what a level adds may be used in the cluster yet. The answer turns from no
// to yes, and never back.
func (m *Map) Allows(l Level) bool { return l <= m.Level }

// Rises reports whether the cluster's level is below newest and should rise once all nodes know a
// higher one. A lone node that does not own all slots stays at BaseLevel: it may be about to join a
// cluster of that level, which it could not do with higher-level entries in its log.
func (m *Map) Rises(newest Level) bool {
	return m.Level < BaseLevel ||
		m.Level < newest && (len(m.nodes) > 1 || m.index.assigned == SlotCount)
}

// CheckLevel returns ErrLevel, with what to do about it, if a build that knows the levels up to
// newest cannot be a part of a cluster.
func CheckLevel(cluster, newest Level) error {
	if cluster <= newest {
		return nil
	}
	return fmt.Errorf("%w: the cluster has level %d, "+
		"and this node's build knows the levels up to %d: start a newer build",
		ErrLevel, cluster, newest)
}

// RaiseLevel lets the cluster use what a level adds. All nodes of the map with the given version
// know it; if the map has another version by now: ErrVersion. A level that the cluster has already:
// no effect.
func RaiseLevel(l Level, version uint64) Change {
	return Change{Kind: KindRaiseLevel, Level: l, Version: version}
}

func applyRaiseLevel(d *draft, c Change) error {
	switch {
	case c.Level <= d.Level:
		return nil
	case c.Version != d.Version:
		return ErrVersion
	}
	d.Level, d.dirty = c.Level, true
	return nil
}
