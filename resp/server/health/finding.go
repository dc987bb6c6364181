package health

import (
	"slices"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Level says how bad a finding is.
type Level string

// The levels. The worst finding decides the verdict.
const (
	Note     Level = "note"     // Healthy
	Warning  Level = "warning"  // Degraded
	Critical Level = "critical" // Down
)

// Verdict returns the verdict on a cluster whose worst finding has this level.
func (l Level) Verdict() Verdict {
	switch l {
	case Critical:
		return Down
	case Warning:
		return Degraded
	}
	return Healthy
}

// Finding is something that is wrong.
type Finding struct {
	Code  Code   `json:"code"`
	Level Level  `json:"level"`
	Text  string `json:"text"`           // what is wrong, with addresses
	Next  string `json:"next,omitempty"` // what to do
	// Command is a line for the shell that Next refers to, if there is one.
	Command string           `json:"command,omitempty"`
	Nodes   []slotmap.NodeID `json:"nodes,omitempty"` // those at fault
}

// Code names a kind of finding. Scripts and alerts rely on the codes: they never change.
type Code string

// The codes.
const (
	SlotsDown        Code = "slots-down"
	StaleMaster      Code = "stale-master"
	SlotsUnassigned  Code = "slots-unassigned"
	NoMetadataLeader Code = "no-metadata-leader"
	NodeDown         Code = "node-down"
	NoSpareNode      Code = "no-spare-node"
	NoSpareMachine   Code = "no-spare-machine"
	LinkCut          Code = "link-cut"
	SlotsPending     Code = "slots-pending"
	GroupPending     Code = "group-pending"
	DiskFull         Code = "disk-full"
	DiskLow          Code = "disk-low"
	DiskHangs        Code = "disk-hangs"
	MemoryLimit      Code = "memory-limit"
	SnapshotFailed   Code = "snapshot-failed"
	StoresSetAside   Code = "stores-set-aside"
	WrongClock       Code = "wrong-clock"
	LogTimeAhead     Code = "log-time-ahead"
	Indeterminate    Code = "indeterminate"
	MembersDiffer    Code = "members-differ"
	CommandPanicked  Code = "command-panicked"
	MemberHeld       Code = "member-held"
	MigrationStuck   Code = "migration-stuck"
	CertificateEnds  Code = "certificate-ends"
	UpgradePending   Code = "upgrade-pending"
	ExpiryPaused     Code = "expiry-paused"
	OneMachine       Code = "one-machine"
	OutOfMemory      Code = "out-of-memory"
	ScriptBusy       Code = "script-busy"
	MaxClients       Code = "max-clients"
	ClientsPaused    Code = "clients-paused"
	PortShut         Code = "port-shut"
	DiskSlow         Code = "disk-slow"
	WeakFsync        Code = "weak-fsync"
	DirectivesDiffer Code = "directives-differ"
	PasswordDiffers  Code = "password-differs"
	PlainPortOpen    Code = "plain-port-open"
	SingleServer     Code = "single-server"
)

// Rule describes a code.
type Rule struct {
	Code    Code
	Level   Level
	Meaning string // a clause, to stand in a sentence
	Runbook string // the anchor of its section in docs/runbook.md, "" if there is none
}

const (
	lostMajority = "a-majority-is-lost"
	network      = "nodes-do-not-reach-each-other"
	badDisk      = "a-disk-that-fails-or-hangs"
	refused      = "clients-are-refused"
)

var rules = []Rule{
	{SlotsDown, Critical, "a group with slots has no master", lostMajority},
	{StaleMaster, Critical, "clients are sent to a dead master", lostMajority},
	{SlotsUnassigned, Critical, "slots have no owner", ""},
	{NoMetadataLeader, Warning, "the metadata group has no leader", lostMajority},
	{NodeDown, Warning, "a node does not answer", network},
	{SlotsPending, Warning, "slots wait for a batch across masters", lostMajority},
	{DiskFull, Warning, "a disk is full", "a-full-disk"},
	{DiskHangs, Warning, "a disk hangs", badDisk},
	{OutOfMemory, Warning, "a master answers writes with OOM", refused},
	{ScriptBusy, Warning, "a script holds up a node's clients", refused},
	{MaxClients, Warning, "a node turns new clients away", refused},
	{ClientsPaused, Warning, "CLIENT PAUSE holds a node's clients", refused},
	{PortShut, Warning, "a plain standalone port turns all clients away", refused},
	{DiskSlow, Warning, "a disk is too slow", badDisk},
	{MemoryLimit, Warning, "a node is near its memory limit", "a-memory-limit"},
	{MemberHeld, Warning, "a process dies at an entry", "entries-at-which-processes-die"},
	{MembersDiffer, Warning, "members of a group have differed", "members-that-differ"},
	{NoSpareNode, Warning, "a group cannot lose a node", ""},
	{NoSpareMachine, Warning, "a group cannot lose a machine or a zone", ""},
	{LinkCut, Warning, "nodes do not reach each other", network},
	{GroupPending, Warning, "a member is behind, or lacks its vote", ""},
	{DiskLow, Warning, "a disk is nearly full", "a-full-disk"},
	{SnapshotFailed, Warning, "a snapshot has failed", ""},
	{StoresSetAside, Warning, "a node has set stores aside", "stores-that-were-set-aside"},
	{WrongClock, Warning, "a clock is wrong", "wrong-clocks"},
	{LogTimeAhead, Warning, "a group's log time is ahead", "wrong-clocks"},
	{CommandPanicked, Warning, "a command ran into a bug", "commands-that-panic"},
	{MigrationStuck, Warning, "a migration makes no progress", "a-migration-fails"},
	{CertificateEnds, Warning, "a certificate ends within 14 days", ""},
	{Indeterminate, Note, "writes were lately answered INDETERMINATE", ""},
	{UpgradePending, Note, "nodes hold the level back", ""},
	{ExpiryPaused, Note, "no key expires, as during a live import", ""},
	{PlainPortOpen, Note, "a plain port needs neither certificate nor password", ""},
	{PasswordDiffers, Note, "a node's configured password is not the cluster's", ""},
	{WeakFsync, Note, "a loss of power can lose acknowledged writes", ""},
	{DirectivesDiffer, Note, "members of a group differ in directives about keys", ""},
	{OneMachine, Note, "all nodes are on one machine", ""},
	{SingleServer, Note, "a single server has no replica", ""},
}

// Rules returns all codes, the worst first.
func Rules() []Rule { return slices.Clone(rules) }

// rank is the place of one of this package's codes in Rules.
func (c Code) rank() int {
	return slices.IndexFunc(rules, func(r Rule) bool { return r.Code == c })
}

func (c Code) rule() Rule { return rules[c.rank()] }
