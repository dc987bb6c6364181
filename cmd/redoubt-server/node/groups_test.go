package node

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A witness was replaced, and the leader's answer that it may go is slow. Meanwhile it becomes the
// witness again, which its own map does not show yet, and gets its vote. It keeps its log.
func TestWitnessIsTakenBackAsItGoes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts := memnet.New(), map[*Node]string{}
		var nodes []*Node
		for i := range 5 {
			host := fmt.Sprintf("10.0.0.%d", i+1)
			n := startWithLoopback(t, network, host, "7000", "--cluster-node-timeout", "10000")
			defer n.Kill()
			mustMeet(t, n, "10.0.0.1")
			nodes, hosts[n] = append(nodes, n), host
		}
		i := slices.IndexFunc(nodes, func(n *Node) bool { return n.Self() == n.MetaLeader() })
		nodes[0], nodes[i] = nodes[i], nodes[0]
		meta, master, replica, witness, other := nodes[0], nodes[1], nodes[2], nodes[3], nodes[4]
		group := meta.Map().Node(master.Self()).Group
		change := func(c slotmap.Change, pause time.Duration) {
			t.Helper()
			if _, err := meta.topology.Change(t.Context(), c); err != nil {
				t.Fatal(err)
			}
			time.Sleep(pause) // the group follows
		}
		member := func(n *Node) *shardgroup.Group {
			return n.agent.Running(func(g *shardgroup.Group) bool { return g.ID() == group })[0]
		}
		votes := func() bool {
			id := meta.Map().Node(witness.Self()).WitnessID()
			s, _ := member(master).Replica().Configuration().Find(id)
			return s.Voter
		}
		// A promotion may take an election time more: see replica.watchPromotion.
		comesToVote := func(want bool) bool {
			for end := time.Now().Add(5 * time.Second); votes() != want && time.Now().Before(end); {
				time.Sleep(10 * time.Millisecond)
			}
			return votes() == want
		}
		change(slotmap.MoveNode(replica.Self(), group), 10*time.Second)
		change(slotmap.SetWitness(group, witness.Self()), 10*time.Second)
		before := member(witness)
		before.Removed(t.Context()) // opens the connection for the question

		network.Cut(hosts[witness], hosts[master])
		change(slotmap.SetWitness(group, other.Self()), 1200*time.Millisecond)
		if !comesToVote(false) {
			t.Fatal("the witness was not replaced")
		}
		network.Delay(hosts[master], hosts[witness], 1500*time.Millisecond)
		network.Heal(hosts[witness], hosts[master])
		time.Sleep(100 * time.Millisecond) // the answer is on its way
		network.Delay(hosts[master], hosts[witness], 0)
		network.Cut(hosts[meta], hosts[witness])
		change(slotmap.SetWitness(group, witness.Self()), 1200*time.Millisecond)
		if !comesToVote(true) {
			t.Fatal("the witness was not taken back")
		}
		time.Sleep(time.Second) // the answer arrives
		if !slices.Contains(witness.agent.Running(nil), before) {
			t.Error("a witness that has a vote has removed its log")
		}
	})
}
