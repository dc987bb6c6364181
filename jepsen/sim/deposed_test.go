package sim

import (
	"testing"
	"time"
)

// A master is cut off, and does not notice: a long time-out stands for a pause here. Meanwhile one
// replica is replaced, and the other one dies as the new one is being forgotten. The master must
// not report that one as removed, for never having had it: it has the only copy of later writes.
func TestDeposedMasterLetsNobodyGo(t *testing.T) {
	bare(t, 7, func(t *testing.T, c *Cluster) {
		const deposed, fresh, other = 0, 3, 4
		masterAndSpares(t, c)
		replicateSoon(t, c, 1, deposed)
		replicateSoon(t, c, 2, deposed)
		settled(t, c)
		c.Stop(deposed)
		c.hosts[deposed].args = []string{"--cluster-node-timeout", "600000"}
		start(t, c, deposed)
		failOverTo(t, c, deposed)
		group := groupOf(c, deposed)
		time.Sleep(35 * time.Second) // no tick of the idle group is due during the pause

		isolateUntilReplaced(t, c, deposed, other)
		successor, replaced := 1, 2
		await(t, "a replica leads", func() bool {
			successor, replaced = replaced, successor
			return c.leadsGroup(successor, group)
		})
		replicateSoon(t, c, fresh, successor)
		do(t, c, other, "CLUSTER", "FORGET", string(c.Node(replaced).Self()))
		do(t, c, successor, "SET", "k", "v")
		time.Sleep(5 * time.Second) // the metadata group has five voters again

		c.Kill(successor) // for good
		refused(t, c, other, "the work goes on", "CLUSTER", "FORGET", string(c.Node(fresh).Self()))
		c.Net.HealAll()
		time.Sleep(3 * time.Second)
		c.Kill(deposed)
		c.hosts[deposed].args = nil
		back(t, c, deposed)
		wantServedAgain(t, c, deposed, "k")
	})
}
