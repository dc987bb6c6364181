package runner

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// mover has slots that clients use go from master to master with their keys, all the time and
// whatever else happens to the nodes.
type mover struct {
	cluster *proc.Cluster
	rand    *rand.Rand

	moved     atomic.Int64
	cancelled int // may be read only when run has returned
}

const (
	movePause   = 200 * time.Millisecond
	moveTimeout = 5 * time.Second // then it is left to itself; nodes may be down
	movePoll    = 20 * time.Millisecond
	cancelEvery = 8 // one move in so many is told to cancel, soon after it has begun
)

// errNothingMoved is returned when a run was to move slots and has not.
var errNothingMoved = errors.New("no slot has moved")

// run moves slots until ctx ends.
func (m *mover) run(ctx context.Context) {
	for wait(ctx, movePause) == nil {
		tag := workload.Tag(m.rand.IntN(workload.Tags))
		if m.move(ctx, tag, m.cluster.Addr(m.rand.IntN(m.cluster.Len()))) {
			m.moved.Add(1)
		}
	}
}

// move has a node take the slot of a hash tag over, and reports whether it did. Replicas refuse,
// and so does the master that has the slot. A master without slots may be about to become a
// replica.
func (m *mover) move(ctx context.Context, tag, to string) bool {
	conn, err := client.Open(ctx, proc.Dial, to, answerTimeout)
	if err != nil {
		return false
	}
	defer conn.Close()
	if !ownsSlots(conn.Do("CLUSTER", "NODES").Value.String()) {
		return false
	}
	slot := strconv.Itoa(conn.Do("CLUSTER", "KEYSLOT", tag).Value.Integer())
	if conn.Do("CLUSTER", "MIGRATION", "IMPORT", slot, slot).Outcome != client.Done {
		return false
	}
	if m.rand.IntN(cancelEvery) == 0 {
		_ = wait(ctx, time.Duration(m.rand.Int64N(int64(2*movePoll)))) // the run may have ended
		if conn.Do("CLUSTER", "MIGRATION", "CANCEL", "ALL").Value.Integer() > 0 {
			m.cancelled++
			return false
		}
	}
	for end := time.Now().Add(moveTimeout); time.Now().Before(end); {
		r := conn.Do("EXISTS", tag)
		if r.Outcome == client.Done {
			return true
		}
		if client.Broken(r) || wait(ctx, movePoll) != nil {
			return false
		}
	}
	return false
}

// ownsSlots reports whether the node that answered CLUSTER NODES has slots: they stand at the end
// of its line, behind the state of its link.
func ownsSlots(nodes string) bool {
	for line := range strings.Lines(nodes) {
		if strings.Contains(line, "myself,") {
			return !strings.HasSuffix(strings.TrimSpace(line), "connected")
		}
	}
	return false
}

func (m *mover) String() string {
	return fmt.Sprintf("slots in use went to another master %d times, with their keys; "+
		"cancelled on the way: %d", m.moved.Load(), m.cancelled)
}

// scattered finds slots whose keys are not where they belong in the end: with one master and its
// replicas, and nowhere else. All nodes must agree on who that is.
func scattered(ctx context.Context, c *proc.Cluster) (found []check.Finding) {
	for i := range workload.Tags {
		tag, why := workload.Tag(i), ""
		slot := strconv.Itoa(c.Call(0, "CLUSTER", "KEYSLOT", tag).Value.Integer())
		if staysFalse(ctx, settleTimeout, func() bool { // what has moved away is deleted soon
			why = misplaced(c, tag, slot)
			return why == ""
		}) {
			found = append(found, check.Finding{Kind: check.Impossible, Name: "scattered slot",
				Text: fmt.Sprintf("slot %s of %s: %s", slot, tag, why), Count: 1})
		}
	}
	return found
}

// misplaced says what is wrong with a slot, "" if nothing is.
func misplaced(c *proc.Cluster, tag, slot string) string {
	owner := ""
	for i := range c.Len() {
		says := c.Addr(i)
		master := c.Role(i) == "master"
		if to, moved := client.Moved(c.Call(i, "GET", tag)); moved {
			if n := c.Call(i, "CLUSTER", "COUNTKEYSINSLOT", slot).Value; master &&
				n.Integer() > 0 {
				return fmt.Sprintf("%s still has %d keys", c.Addr(i), n.Integer())
			}
			says = to
		}
		if owner == "" {
			owner = says
		}
		if says != owner {
			return fmt.Sprintf("it belongs to %s and to %s", owner, says)
		}
	}
	return ""
}
