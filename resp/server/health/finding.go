package health

import "github.com/redoubtdb/redoubt/slotmap"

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
	GroupPending     Code = "group-pending"
	DiskFull         Code = "disk-full"
	DiskLow          Code = "disk-low"
	DiskHangs        Code = "disk-hangs"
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
	OneMachine       Code = "one-machine"
)

// Rule describes a code.
type Rule struct {
	Code    Code
	Level   Level
	Meaning string
	Runbook string // the anchor of its section in docs/runbook.md, "" if there is none
}

// Rules returns all codes, the worst first.
func Rules() []Rule {
	const majority, network = "a-majority-is-lost", "nodes-do-not-reach-each-other"
	return []Rule{
		{SlotsDown, Critical, "A group with slots has no master", majority},
		{StaleMaster, Critical, "Clients are sent to a dead master, as the map cannot change", majority},
		{SlotsUnassigned, Critical, "Slots have no owner", ""},
		{NoMetadataLeader, Warning, "The metadata group has no leader", majority},
		{NodeDown, Warning, "Nodes do not answer", network},
		{NoSpareNode, Warning, "A group stops if one more node fails", ""},
		{NoSpareMachine, Warning, "A group stops if one machine fails, or one of three zones", ""},
		{LinkCut, Warning, "Nodes that are up do not reach each other", network},
		{GroupPending, Warning, "A member is behind, or lacks its vote", ""},
		{DiskFull, Warning, "Only the reserve is left", "a-full-disk"},
		{DiskLow, Warning, "The next snapshot may not fit", "a-full-disk"},
		{DiskHangs, Warning, "A write to the disk hangs", "a-disk-that-fails-or-hangs"},
		{SnapshotFailed, Warning, "The last snapshot failed, so the log grows", ""},
		{StoresSetAside, Warning, "A node keeps what may be a last copy", "stores-that-were-set-aside"},
		{WrongClock, Warning, "A clock is over a second from its group's median", "wrong-clocks"},
		{LogTimeAhead, Warning, "A group's log time is ahead of its clocks", "wrong-clocks"},
		{Indeterminate, Warning, "Writes were lately answered `-INDETERMINATE`", ""},
		{MembersDiffer, Warning, "Members of a group have differed", "members-that-differ"},
		{CommandPanicked, Warning, "A command ran into a bug", "commands-that-panic"},
		{MemberHeld, Warning, "Processes die at an entry", "entries-at-which-processes-die"},
		{MigrationStuck, Warning, "The steps of a migration fail", "a-migration-fails"},
		{CertificateEnds, Warning, "A certificate expires within 14 days", ""},
		{UpgradePending, Note, "Nodes of an older release hold the level back", ""},
		{OneMachine, Note, "All nodes are on one machine", ""},
	}
}
