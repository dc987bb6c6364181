package main

import (
	"fmt"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// result is all that is known of a run.
type result struct {
	System   system          `json:"system"`
	Shape    string          `json:"shape,omitempty"` // of a cluster that was started
	Took     time.Duration   `json:"took"`            // in nanoseconds, as all times
	Accounts []account       `json:"accounts"`        // of each workload, and the sum
	Faults   []fault         `json:"faults"`
	Pause    time.Duration   `json:"pause"`             // the longest without an answer for some slot
	Moves    string          `json:"moves,omitempty"`   // what was moved meanwhile
	Events   string          `json:"events,omitempty"`  // elections, snapshots and witnesses
	Planted  string          `json:"planted,omitempty"` // the mistake that has to be noticed
	Findings []check.Finding `json:"findings"`

	ByReplicas int `json:"byReplicas,omitempty"` // reads that replicas have answered

	ops []check.Op `json:"-"` // of all workloads, in the order of their beginning
}

// HistoryFile is the name of the file with all operations, beside the page.
func (r *result) HistoryFile() string { return string(r.System) + ".jsonl" }

// total is the account of all workloads.
func (r *result) total() account { return r.Accounts[len(r.Accounts)-1] }

// system is what is tested.
type system string

// The systems.
const (
	redoubt system = "redoubt"
	redis   system = "redis"
	visited system = "visited" // somebody else's cluster
)

func (s system) String() string {
	return map[system]string{redoubt: "Redoubt", redis: "Redis Cluster", visited: "Your cluster"}[s]
}

// fault is something that was done to nodes.
type fault struct {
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

	// lastBegan is when the last of several kinds that happen together began.
	lastBegan time.Duration `json:"-"`
}

// outage is how long it took until all slots took writes, from when the last kind began.
func (f fault) outage() time.Duration { return f.Writes - max(f.Began, f.lastBegan) }

func (f fault) String() string {
	text := fmt.Sprintf("%s of %s from %.1f s to %.1f s (%s)",
		f.Kind, f.Target, f.Began.Seconds(), f.Ended.Seconds(), f.Proof)
	if f.Writes > 0 {
		text += fmt.Sprintf("; all slots took writes within %.1f s", f.outage().Seconds())
	} else if f.Recovery > 0 {
		text += fmt.Sprintf("; all slots took writes %.1f s later", f.Recovery.Seconds())
	}
	return text + fmt.Sprintf("; all in order at %.1f s", f.Served.Seconds())
}
