package sim

import (
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TAKEOVERs on a member that lacks writes which a running witness has.

// witnessHasAll reports whether a master knows that its witness has the whole log.
func (c *Cluster) witnessHasAll(master int) bool {
	return slices.ContainsFunc(c.Node(master).Groups(), func(g cluster.GroupStatus) bool {
		return g.ID == groupOf(c, master) && slices.ContainsFunc(g.Members,
			func(m cluster.MemberStatus) bool { return m.Witness && m.Matched == g.LastIndex })
	})
}

// secondMasterIsLost rebuilds a group, and loses its new master before the old one has copied its
// data. takeover then has the old master, origin, take the group over, which must keep the writes
// of both masters. Its first store of the third generation is named next.
func secondMasterIsLost(
	t *testing.T, takeover func(t *testing.T, c *Cluster, origin, witness int, next string),
) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const old, second = 2, 5
		do(t, c, old, "SET", "{a}first", "1")
		do(t, c, old, "WAIT", "1", "5000")
		_, firstWitness := loseMajority(t, c, second)
		back(t, c, firstWitness)
		group := groupOf(c, second)
		do(t, c, second, "SET", "{a}second", "2")
		await(t, "a witness with the write", func() bool { return c.witnessHasAll(second) })
		witness := c.witnessOf(second, group)
		do(t, c, witness, "CLUSTER", "SAVECONFIG")
		c.Kill(second)
		back(t, c, old)
		takeover(t, c, old, witness, "group-"+string(group)+".2")
		await(t, "a master", func() bool { return c.Call(old, "GET", "{a}first").Err == nil })
		for key, want := range map[string]string{"{a}first": "1", "{a}second": "2"} {
			if got := do(t, c, old, "GET", key); got != want {
				t.Errorf("%s is %q", key, got)
			}
		}
		start(t, c, second)
	}, "--cluster-require-full-coverage", "no")
}

// beginTakeover repeats TAKEOVER until it is not refused. The rebuild has to wait then.
func beginTakeover(t *testing.T, c *Cluster, host int) {
	t.Helper()
	await(t, "a TAKEOVER that waits", func() bool {
		err := c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER").Err
		return err != nil && strings.Contains(err.Error(), "has no master yet")
	})
}

func TestSecondTakeoverCopiesFromTheWitness(t *testing.T) {
	secondMasterIsLost(t, func(t *testing.T, c *Cluster, origin, _ int, _ string) {
		takeOver(t, c, origin)
	})
}

// The origin is restarted before it has copied anything. It still knows which witness to ask.
func TestTakeoverRemembersTheWitness(t *testing.T) {
	secondMasterIsLost(t, func(t *testing.T, c *Cluster, origin, witness int, next string) {
		c.atNextUse(origin, next, func() error {
			c.Net.CutBoth(c.Name(origin), c.Name(witness))
			return nil
		})
		beginTakeover(t, c, origin)
		c.Kill(origin)
		c.Net.HealAll()
		back(t, c, origin)
	})
}

// The witness's node restarts with a map from before the TAKEOVER, and opens the witness again.
// That takes longer than the origin asks a node that is silent.
func TestTakeoverWaitsUntilTheWitnessIsClosed(t *testing.T) {
	secondMasterIsLost(t, func(t *testing.T, c *Cluster, origin, witness int, next string) {
		started := make(chan error, 1)
		c.atNextUse(origin, next, func() error {
			c.Kill(witness)
			c.atNextUse(witness, "witness-"+string(groupOf(c, origin))+".1", func() error {
				time.Sleep(loadingTime)
				return nil
			})
			go func() { started <- c.Start(witness) }()
			return nil
		})
		beginTakeover(t, c, origin)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	})
}

// countSlowly increments a key n times. The pauses let ticks tell the witness how much of its log
// it may cut.
func countSlowly(t *testing.T, c *Cluster, master int, key string, n int) {
	t.Helper()
	for range n {
		do(t, c, master, "INCR", key)
		time.Sleep(10 * time.Millisecond)
	}
}

// A master and its only replica are lost, and a node without their keys takes the group over. It
// gets them from the witness. If that has cut its log, the command is refused.
func TestTakeoverWithTheWitnessAlone(t *testing.T) {
	for name, writes := range map[string]int{"the log is whole": 1, "the log is cut": 500} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				const master, replica = 2, 5
				lost := []slotmap.NodeID{c.Node(master).Self(), c.Node(replica).Self()}
				witness := c.witnessOf(master, groupOf(c, master))
				countSlowly(t, c, master, "a", writes)
				await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
				c.Kill(master, replica)
				origin := 3
				if witness == origin {
					origin = 4
				}
				await(t, "REPLICATE", func() bool {
					return c.Call(origin, "CLUSTER", "REPLICATE", string(lost[0])).Err == nil
				})
				if writes > 1 {
					awaitFailed(t, c, lost...)
					refused(t, c, origin, "cannot copy from it", "CLUSTER", "FAILOVER", "TAKEOVER")
					return
				}
				takeOver(t, c, origin)
				if got := do(t, c, origin, "GET", "a"); got != "1" {
					t.Errorf("the key is %q", got)
				}
			}, "--cluster-require-full-coverage", "no",
				"--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
		})
	}
}

// Three of five voters are lost. A replica that lags and the witness are left, whose log is cut but
// continues the replica's. One TAKEOVER is enough, though the witness has its writes from a voter
// that does not answer.
func TestTakeoverOnAVoterThatLags(t *testing.T) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const master, origin, writes = 0, 2, 500 // slot 3300: hosts 0, 2, 4 and 6
		countSlowly(t, c, master, "b", writes-10)
		c.Kill(origin)
		countSlowly(t, c, master, "b", 10)
		await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
		lost := []slotmap.NodeID{c.Node(master).Self(), c.Node(4).Self(), c.Node(6).Self()}
		c.Kill(master, 4, 6)
		back(t, c, origin)
		if !Until(10*time.Second, func() bool { return c.Node(1).MetaLeader() != "" }) {
			c.rebuildMeta(t, 1)
		}
		awaitFailed(t, c, lost...)
		do(t, c, origin, "CLUSTER", "FAILOVER", "TAKEOVER")
		if got := do(t, c, origin, "GET", "b"); got != strconv.Itoa(writes) {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no",
		"--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}
