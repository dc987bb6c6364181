package recovery

import (
	"slices"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A bit has flipped in the mark that says which map a node has applied. The node is cut off as the
// metadata leader, with an ADDSLOTS in its log. It must not take that entry for committed.
func TestDamagedMarkCommitsNothing(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 2, "CLUSTER", "DELSLOTS", "15495")
		c.KillAll()
		for h := range c.Hosts { // any of them may lead next
			simtest.ChangeAppliedVersion(t, c, h, func(v uint64) uint64 { return v ^ 1<<20 })
		}
		simtest.Restart(t, c, c.AllBut()...)
		simtest.Settled(t, c)
		leader := sim.MetaLeader(c)
		simtest.Do(t, c, leader, "CLUSTER", "BUMPEPOCH") // it has applied its log
		c.Isolate(leader)
		simtest.Refused(t, c, leader, "is unknown", "CLUSTER", "ADDSLOTS", "15495")
		if sim.Until(10*time.Second, func() bool {
			return c.Call(leader, "SET", "a", "1").Err == nil
		}) {
			t.Error("the node serves a slot that the cluster has not given it")
		}
	}, "--cluster-require-full-coverage", "no")
}

// While a replica is down, a new node replaces that of its witness. Then the master dies, and the
// metadata group has no majority. The replica and the new witness are a majority of their group.
func TestReplicaFindsAWitnessThatItsMapLacks(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const replica, oldWitness, newWitness = 0, 1, 3
		master := simtest.MasterAndTwoPeers(t, c)
		simtest.Do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
		simtest.Await(t, "the witness votes", func() bool {
			return c.Node(replica).Unsettled() == "" && c.Node(master).Unsettled() == ""
		})
		simtest.Do(t, c, master, "SET", "a", "1")
		id := c.Node(replica).Self()
		c.Kill(replica)
		simtest.Await(t, "it has failed", func() bool {
			return c.Node(master).Map().Node(id).Failed
		})
		simtest.Meet(t, c, newWitness, master)
		simtest.Await(t, "the new node has its vote", func() bool {
			return !slices.Contains(c.Node(master).MetaVoters(), id)
		})
		simtest.Do(t, c, master, "CLUSTER", "FORGET", string(c.Node(oldWitness).Self()))
		c.Kill(master, oldWitness)
		simtest.Restart(t, c, replica)
		simtest.Await(t, "the replica serves", func() bool {
			return c.Call(replica, "GET", "a").Value.String() == "1"
		})
	})
}
