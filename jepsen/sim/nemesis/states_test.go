package nemesis

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
)

// playText plays the steps of a schedule on a cluster that is formed, and heals it.
func playText(t *testing.T, c *sim.Cluster, text string) *Nemesis {
	t.Helper()
	s, err := ParseSchedule(text)
	if err != nil {
		t.Fatal(err)
	}
	n := NewNemesis(c, s)
	n.Play()
	n.Heal()
	n.Commands.Wait()
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, w := range n.Wrong() {
		t.Error(w)
	}
	return n
}

// An ambush strikes when its state has come, and once. One whose state does not come strikes never.
func TestAmbush(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		n := playText(t, c, `
			cluster seed=1 hosts=3 masters=1 spares=0 trip=0s disk=0s
			0s ambush - - 30s stop/master/short
			0s ambush - - 30s freeze/replica/migrating
			2s kill 2 - 0s
			20s start 2 - 0s`)
		for h, want := range map[hit]int{
			{byKill, hostState{roleReplica, whileCalm}}:        1,
			{byStop, hostState{roleMaster, whileShort}}:        1,
			{byStop, hostState{roleMaster, whileCalm}}:         0,
			{byFreeze, hostState{roleReplica, whileMigrating}}: 0,
		} {
			if n.hits[h] != want {
				t.Errorf("%v was counted %d times, not %d:\n%s", h, n.hits[h], want, n.Diary())
			}
		}
	})
}

// A node that has lost its disk is a learner, also while its former incarnation is a voter.
func TestRoleAfterALostDisk(t *testing.T) {
	members := []cluster.MemberStatus{
		{Node: "a", ServerID: "a:old", Voter: true},
		{Node: "a", ServerID: "a:new"},
		{Node: "b", ServerID: "b:old" + asWitness, Voter: true, Witness: true},
	}
	for _, c := range []struct {
		kind           cluster.GroupKind
		serverID, want string
	}{
		{cluster.GroupData, "a:old", roleReplica},
		{cluster.GroupData, "a:new", roleLearner},
		{cluster.GroupWitness, "b:old", roleWitness},
		{cluster.GroupWitness, "b:new", roleLearner},
		{cluster.GroupMeta, "a:old", roleMetaVoter},
		{cluster.GroupMeta, "a:new", ""},
	} {
		if got := roleIn(cluster.GroupStatus{Kind: c.kind, Members: members}, c.serverID); got !=
			c.want {
			t.Errorf("%s in a %v group is %q, not %q", c.serverID, c.kind, got, c.want)
		}
	}
}
