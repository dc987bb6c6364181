package sim

import (
	"strings"
	"testing"
	"time"
)

// lateChange cuts a node from the metadata leader and sends it a change. When that has been
// answered with an error, newer runs, and the link heals.
func lateChange(t *testing.T, c *Cluster, from int, words []string, newer func()) {
	t.Helper()
	do(t, c, from, "ACL", "DELUSER", "nobody") // the connection to the leader is in use
	c.Net.CutBoth(c.Name(from), c.Name(metaLeader(c)))
	r := c.Call(from, words...)
	if r.Err == nil {
		t.Fatal("the change went over a cut link")
	}
	newer()
	c.Net.HealAll()
	time.Sleep(15 * time.Second) // the change arrives
}

// A call gives up on a silent connection before its deadline. It must not undo a newer change.
func TestChangeGivenUpEarlyIsNotRun(t *testing.T) {
	t.Run("functions", func(t *testing.T) {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			leader := metaLeader(c)
			lateChange(t, c, (leader+1)%3, []string{"FUNCTION", "FLUSH"}, func() {
				do(t, c, leader, "FUNCTION", "FLUSH")
				do(t, c, leader, loadIncr("")...)
			})
			if len(c.Call(leader, "FUNCTION", "LIST").Value.Array()) != 1 {
				t.Error("the library that was loaded last is gone")
			}
		})
	})
	t.Run("users", func(t *testing.T) {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			leader := metaLeader(c)
			lateChange(t, c, (leader+1)%3, strings.Fields("ACL SETUSER tmp on >p ~* +@all"), func() {
				do(t, c, leader, "ACL", "DELUSER", "tmp")
			})
			if r := c.Call(leader, "AUTH", "tmp", "p"); r.Err == nil {
				t.Error("the user that was deleted last logs in")
			}
		})
	})
}

// Of two SETSLOT NODE that are answered OK the second counts.
func TestSetSlotIsTakenBack(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		from, to := c.Master(0), otherMaster(c)
		do(t, c, from, "CLUSTER", "SETSLOT", "0", "NODE", string(c.Node(to).Self()))
		do(t, c, from, "CLUSTER", "SETSLOT", "0", "NODE", string(c.Node(from).Self()))
		time.Sleep(5 * time.Second) // both moves are made
		if c.Master(0) != from {
			t.Errorf("OK for host %d, and host %d has the slot", from, c.Master(0))
		}
	})
}
