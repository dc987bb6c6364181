// Package report has what runs of redoubt-jepsen have shown, and writes it: as tables for the
// terminal, as pages, and as JSON. It judges nothing and starts no node.
package report

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// Result is all that is known of a run.
type Result struct {
	System   System          `json:"system"`
	Shape    string          `json:"shape,omitempty"` // of a cluster that was started
	Took     time.Duration   `json:"took"`            // in nanoseconds, as all times
	Accounts []Account       `json:"accounts"`        // of each workload, and the sum
	Faults   []Fault         `json:"faults"`
	Pause    time.Duration   `json:"pause"`             // the longest without service for a slot
	Moves    string          `json:"moves,omitempty"`   // what was moved meanwhile
	Events   string          `json:"events,omitempty"`  // elections, snapshots and witnesses
	Planted  string          `json:"planted,omitempty"` // the mistake that has to be noticed
	Findings []check.Finding `json:"findings"`

	ByReplicas int `json:"byReplicas,omitempty"` // reads that replicas have answered

	Ops []check.Op `json:"-"` // of all workloads, in the order of their beginning
}

// HistoryFile is the name of the file with all operations, beside the page.
func (r *Result) HistoryFile() string { return string(r.System) + ".jsonl" }

// Total is the account of all workloads.
func (r *Result) Total() Account { return r.Accounts[len(r.Accounts)-1] }

// System is what is tested.
type System string

// The systems.
const (
	Redoubt System = "redoubt"
	Redis   System = "redis"
	Visited System = "visited" // somebody else's cluster
)

func (s System) String() string {
	return map[System]string{Redoubt: "Redoubt", Redis: "Redis Cluster", Visited: "Your cluster"}[s]
}

// Fault is something that was done to nodes.
type Fault struct {
	Kind   string        `json:"kind"`
	Target string        `json:"target"`
	Proof  string        `json:"proof"`  // how it is known to have struck
	Began  time.Duration `json:"began"`  // like all its times, since the run began
	Ended  time.Duration `json:"ended"`  // when it was taken back
	Served time.Duration `json:"served"` // when all nodes were in order again

	// Recovery is how long after it was taken back all slots that clients use took a write.
	Recovery time.Duration `json:"recovery,omitempty"`
	// Writes is when they all had taken one in spite of it. It is 0 where that is not asked, since
	// a group may be without a majority.
	Writes time.Duration `json:"writes,omitempty"`
	// Minority says which node has answered though it was cut off from its majority.
	Minority string `json:"minority,omitempty"`

	// LastBegan is when the last of several kinds that happen together began.
	LastBegan time.Duration `json:"-"`
}

// Outage is how long it took until all slots took writes, from when the last kind began.
func (f Fault) Outage() time.Duration { return f.Writes - max(f.Began, f.LastBegan) }

func (f Fault) String() string {
	text := fmt.Sprintf("%s of %s from %.1f s to %.1f s (%s)",
		f.Kind, f.Target, f.Began.Seconds(), f.Ended.Seconds(), f.Proof)
	if f.Writes > 0 {
		text += fmt.Sprintf("; all slots took writes within %.1f s", f.Outage().Seconds())
	} else if f.Recovery > 0 {
		text += fmt.Sprintf("; all slots took writes %.1f s later", f.Recovery.Seconds())
	}
	return text + fmt.Sprintf("; all in order at %.1f s", f.Served.Seconds())
}
