package sim

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A replica moves to another master while its old one is down, and is forgotten at once.
// Its old group still counts its vote and cannot let it go, so it may not begin anew, which
// would empty its disk, before the old master is back.
func TestForgetRightAfterMoving(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := StartLoad(c, 2, 11)
		time.Sleep(time.Second)
		m := c.Node(0).Map()
		groupAt := func(h int) *slotmap.Group { return m.GroupOf(c.Node(h).Self()) }
		// Where the replica is the other group's witness it has to be replaced first, and where its
		// master leads the metadata group the change waits. It would be a master by then.
		var master, other int
		for i := range 9 {
			if master, other = i/3, i%3; master != other && !c.leadsMeta(master) &&
				groupAt(master).Witness != c.Node(other).Self() &&
				groupAt(other).Witness != c.Node(master+3).Self() {
				break
			}
		}
		moves, group := master+3, groupAt(master)
		if group.Leader != c.Node(master).Self() || groupAt(moves) != group {
			t.Fatalf("host %d should be the master of host %d: %+v", master, moves, group)
		}
		witness := c.hostOf(group.Witness)
		forgotten := c.Node(moves).Self()
		counted := func(host int) bool { return c.counts(host, group.ID, forgotten) }
		if !counted(witness) {
			t.Fatal("the witness does not know the replica")
		}
		c.Kill(master)
		do(t, c, moves, "CLUSTER", "REPLICATE", string(c.Node(other).Self()))
		var operator sync.WaitGroup
		defer operator.Wait()
		operator.Go(func() { c.Call(other, "CLUSTER", "FORGET", string(forgotten)) })
		for range 80 {
			time.Sleep(100 * time.Millisecond)
			if len(c.Node(moves).Map().Nodes()) == 1 && counted(witness) {
				t.Fatal("it began anew although its old group counts on it")
			}
		}
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		if !Until(20*time.Second, func() bool {
			return len(c.Node(moves).Map().Nodes()) == 1 && !counted(master)
		}) {
			t.Errorf("it was not forgotten: it knows %d nodes; its old group counts it: %v",
				len(c.Node(moves).Map().Nodes()), counted(master))
		}
		l.Stop()
		if a := l.Check(); len(a.Wrong) > 0 {
			t.Error(a.Wrong)
		}
	})
}

// counts reports whether a host's member of a group has a server of a node in its configuration.
func (c *Cluster) counts(host int, group slotmap.GroupID, id slotmap.NodeID) bool {
	for _, g := range c.hosts[host].node.Groups() {
		if g.ID == group && slices.ContainsFunc(g.Members, func(m cluster.MemberStatus) bool {
			return m.Node == id
		}) {
			return true
		}
	}
	return false
}

func (c *Cluster) leadsMeta(host int) bool {
	return slices.ContainsFunc(c.hosts[host].node.Leaderships(),
		func(l node.Leadership) bool { return l.Meta })
}

func (c *Cluster) leadsGroup(host int, id slotmap.GroupID) bool {
	return slices.ContainsFunc(c.hosts[host].node.Leaderships(),
		func(l node.Leadership) bool { return l.Group == id })
}

// hostOf finds the host of a node, -1 if there is none.
func (c *Cluster) hostOf(id slotmap.NodeID) int {
	return slices.IndexFunc(c.hosts, func(h *host) bool {
		return h.node != nil && h.node.Self() == id
	})
}

// A node is reset while the others are out of its reach: they list it, and count its votes, until
// somebody forgets it. It may come back under its old id afterwards.
func TestResetOutOfReach(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		n := NewNemesis(c, &Schedule{})
		c.Net.Partition([]string{c.Name(3)}, []string{c.Name(0), c.Name(1), c.Name(2)})
		id := c.Node(3).Self()
		n.command(3, "CLUSTER", "RESET")
		n.commands.Wait()
		for i := range 3 { // else its wish to leave would arrive after all
			c.Net.Reset(c.Name(3), c.Name(i))
		}
		c.Net.HealAll()
		if known := c.Node(3).Map().Nodes(); len(known) != 1 {
			t.Fatalf("after the reset it knows %d nodes", len(known))
		}
		time.Sleep(10 * time.Second)
		if c.Node(0).Map().Node(id) == nil {
			t.Fatal("the cluster let the node go by itself")
		}
		n.forgetReset(serviceLimit)
		if err := c.SettleAround(time.Minute); err != nil {
			t.Error(err)
		}
		if c.Node(0).Map().Node(id) != nil {
			t.Error("the cluster lists the node that it forgot")
		}
		do(t, c, 0, "CLUSTER", "MEET", c.Name(3), "7000")
		if !Until(20*time.Second, func() bool { return len(c.Node(3).Map().Nodes()) == 4 }) {
			t.Errorf("met again, it knows %d nodes", len(c.Node(3).Map().Nodes()))
		}
		for _, w := range n.Wrong() {
			t.Error(w)
		}
	})
}

// A master without a replica has lost its data. Its reset leaves its slots to whoever is given
// them.
func TestResetAfterLoss(t *testing.T) {
	simulate(t, 4, 4, func(t *testing.T, c *Cluster) {
		const lost = 3
		id := c.Node(lost).Self()
		m := c.Node(0).Map()
		slots, before := m.Ranges(m.GroupOf(id).ID), m.Node(id).Incarnation
		c.Kill(lost)
		c.Wipe(lost, false)
		back(t, c, lost)
		if !Until(20*time.Second, func() bool {
			return c.Node(0).Map().Node(id).Incarnation != before &&
				c.Node(lost).Map().Node(id).Incarnation != before
		}) {
			t.Fatal("the node has not come back to its cluster")
		}
		time.Sleep(time.Second) // it starts its group
		do(t, c, lost, "CLUSTER", "RESET")
		if !Until(serviceLimit, func() bool { return c.Node(0).Map().Node(id) == nil }) {
			t.Fatalf("the others still list it: %+v", c.Node(0).Map().Node(id))
		}
		for _, r := range slots {
			do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(r.Start)), strconv.Itoa(int(r.End)))
		}
		if err := c.SettleAround(time.Minute); err != nil {
			t.Error(err)
		}
	})
}

// A master without slots and its replica are forgotten at the same time.
func TestForgetWholeGroup(t *testing.T) {
	bare(t, 4, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		for i := 1; i < 4; i++ {
			meet(t, c, i, 0)
		}
		together(t, c, 4, 0, 1, 2, 3)
		do(t, c, 2, "CLUSTER", "REPLICATE", string(c.Node(1).Self()))
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		var operator sync.WaitGroup
		for _, i := range []int{1, 2} {
			id := string(c.Node(i).Self())
			operator.Go(func() {
				if r := c.Call(0, "CLUSTER", "FORGET", id); r.Err != nil {
					t.Errorf("forgetting host %d: %v", i, r.Err)
				}
			})
		}
		operator.Wait()
		together(t, c, 2, 0, 3)
		together(t, c, 1, 1)
		together(t, c, 1, 2)
	})
}

// A node is told to forget a replica, and what it sends to the metadata leader hangs. Another node
// forgets the replica, which comes back later, and stays when the first change arrives.
func TestLateForgetTakesNobodyOut(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const late = time.Minute
		leader := metaLeader(c)
		gone := 3 + (leader+1)%3 // a replica of another group
		by := 3 + (leader+2)%3
		id := string(c.Node(gone).Self())
		c.Net.Delay(c.Name(by), c.Name(leader), late)
		if r := c.Call(by, "CLUSTER", "FORGET", id); r.Err == nil {
			t.Error("the metadata leader has answered: the test shows nothing")
		}
		c.Net.Delay(c.Name(by), c.Name(leader), time.Millisecond)
		do(t, c, leader, "CLUSTER", "FORGET", id)
		together(t, c, 1, gone)
		meet(t, c, gone, leader)
		together(t, c, 6, 0, 1, 2, 3, 4, 5)
		do(t, c, gone, "CLUSTER", "REPLICATE", string(c.Node((leader+1)%3).Self()))
		time.Sleep(late) // the change arrives
		if c.Node(leader).Map().Node(c.Node(gone).Self()) == nil {
			t.Error("the replica is forgotten once more")
		}
	})
}

// A master whose only replica is dead cannot be forgotten, and is not marked as leaving: it would
// be until the replica is back, and then be gone.
func TestForgetMasterWithDeadReplica(t *testing.T) {
	simulate(t, 4, 2, func(t *testing.T, c *Cluster) {
		replica := string(c.Node(2).Self())
		c.Kill(2)
		time.Sleep(5 * time.Second)
		refused(t, c, 1, "the node to be forgotten have failed", "CLUSTER", "FORGET",
			string(c.Node(0).Self()))
		do(t, c, 1, "CLUSTER", "FORGET", replica)
		refused(t, c, 1, "only copy", "CLUSTER", "FORGET", string(c.Node(0).Self()))
		if c.Node(1).Map().Node(c.Node(0).Self()).Leaving {
			t.Error("the master is leaving")
		}
	})
}

// The replica of a dead master has no keys, and is reset. If the master never comes back it can be
// forgotten, and its slots given to another one. If it does, it may be given them again itself.
func TestResetOfTheLastLivingMember(t *testing.T) {
	for _, marked := range []time.Duration{0, 5 * time.Second} {
		for _, comesBack := range []bool{false, true} {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				master, replica, other := c.pairWithoutMeta(t)
				slots := c.Node(other).Map().Ranges(c.Node(other).Map().GroupOf(c.Node(master).Self()).ID)
				id := string(c.Node(master).Self())
				c.Kill(master)
				time.Sleep(marked)
				do(t, c, replica, "CLUSTER", "RESET")
				heir := other
				if comesBack {
					if err := c.Start(master); err != nil {
						t.Fatal(err)
					}
					heir = master
				} else {
					do(t, c, other, "CLUSTER", "FORGET", id)
				}
				if !Until(20*time.Second, func() bool {
					return c.Node(heir).Map().Owner(slots[0].Start) == ""
				}) {
					t.Fatal("the slots are not free")
				}
				do(t, c, heir, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(slots[0].Start)),
					strconv.Itoa(int(slots[0].End)))
				if !Until(20*time.Second, func() bool { return c.Master(slots[0].Start) >= 0 }) {
					t.Error("the slots have no master")
				}
			})
		}
	}
}

// Nobody is left of a group but its dead master: the replica that took over has lost its majority,
// and was reset and forgotten. A new node can be given the slots.
func TestNewNodeForAGroupWithoutAMaster(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master, replica, other := c.pairWithoutMeta(t)
		m := c.Node(other).Map()
		group := m.GroupOf(c.Node(master).Self())
		dead, gone := string(c.Node(master).Self()), string(c.Node(replica).Self())
		witness := c.hostOf(group.Witness)
		c.Kill(master)
		if !Until(10*time.Second, func() bool {
			return c.Node(other).Map().Group(group.ID).Leader == c.Node(replica).Self()
		}) {
			t.Fatal("the replica is not shown as the master")
		}
		c.Kill(witness)
		time.Sleep(5 * time.Second)
		do(t, c, replica, "CLUSTER", "RESET")
		do(t, c, other, "CLUSTER", "FORGET", gone)
		do(t, c, replica, "CLUSTER", "MEET", c.Name(other), "7000")
		together(t, c, 6, other, replica)
		do(t, c, replica, "CLUSTER", "REPLICATE", dead)
		do(t, c, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		if err := c.Start(witness); err != nil { // its group may have had the dead master as a witness
			t.Fatal(err)
		}
		do(t, c, other, "CLUSTER", "FORGET", dead)
		slot := m.Ranges(group.ID)[0].Start
		if !Until(20*time.Second, func() bool { return c.Master(slot) == replica }) {
			t.Error("the slots have no master")
		}
	})
}

// pairWithoutMeta finds a master and its only replica, and a host of another group. Neither the
// master nor the witness leads the metadata group.
func (c *Cluster) pairWithoutMeta(t *testing.T) (master, replica, other int) {
	t.Helper()
	m := c.Node(0).Map()
	for _, g := range m.Groups() {
		master, other = c.hostOf(g.Leader), c.hostOf(g.Witness)
		if len(g.Members) == 2 && !c.leadsMeta(master) && !c.leadsMeta(other) {
			i := slices.IndexFunc(g.Members, func(id slotmap.NodeID) bool { return id != g.Leader })
			replica = c.hostOf(g.Members[i])
			for other == c.hostOf(g.Witness) || other == master || other == replica {
				other = (other + 1) % len(c.hosts)
			}
			return master, replica, other
		}
	}
	t.Fatal("there is none")
	return
}

// A master is away while its slots are given to another one. It comes back with its old map, by
// which they are its own and its log has given them up, and reaches the metadata group late.
func TestMasterWithAnOldMapTakesNoSlots(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master, replica, other := c.pairWithoutMeta(t)
		m := c.Node(other).Map()
		group := m.GroupOf(c.Node(master).Self())
		slots, heir := m.Ranges(group.ID)[0], m.GroupOf(c.Node(other).Self()).ID
		witness := c.hostOf(group.Witness)
		c.Kill(master)
		time.Sleep(5 * time.Second)
		do(t, c, replica, "CLUSTER", "RESET")
		do(t, c, other, "CLUSTER", "ADDSLOTSRANGE", strconv.Itoa(int(slots.Start)),
			strconv.Itoa(int(slots.End)))
		for i := range c.hosts {
			if i != master && i != witness {
				c.Net.Partition([]string{c.Name(master)}, []string{c.Name(i)})
			}
		}
		if err := c.Start(master); err != nil {
			t.Fatal(err)
		}
		if !Until(10*time.Second, func() bool { return c.leadsGroup(master, group.ID) }) {
			t.Fatal("it does not lead its group: the test shows nothing")
		}
		time.Sleep(time.Second)
		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		if now := c.Node(other).Map().Owner(slots.Start); now != heir {
			t.Errorf("the slots belong to %q, not to %q", now, heir)
		}
	})
}

// A replica is told to follow another master. The change hangs in the network, so the client gets
// an error, and has it follow a third one. When the first change arrives it is too late.
func TestLateReplicateMovesNobody(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const late = time.Minute
		leader := metaLeader(c)
		moved, third := 3+(leader+1)%3, (leader+2)%3
		if c.witnessOf(leader, groupOf(c, leader)) == moved { // its first change would move the witness
			moved, third = 3+third, moved-3
		}
		first, second := string(c.Node(leader).Self()), string(c.Node(third).Self())
		c.Net.Delay(c.Name(moved), c.Name(leader), late)
		refused(t, c, moved, "is unknown", "CLUSTER", "REPLICATE", first)
		c.Net.Delay(c.Name(moved), c.Name(leader), time.Millisecond)
		do(t, c, moved, "CLUSTER", "REPLICATE", second)
		time.Sleep(late) // the change arrives
		m := c.Node(leader).Map()
		if m.GroupOf(c.Node(moved).Self()) != m.GroupOf(slotmap.NodeID(second)) {
			t.Error("the replica follows the master that it was refused before")
		}
	})
}

// Both members of a group are dead for good, and an operator tries to forget them. The answers say
// what the cluster waits for, and what to do. So does that to a change without a metadata leader.
func TestForgetSaysWhatToDo(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master, replica := string(c.Node(0).Self()), string(c.Node(3).Self())
		c.Kill(0, 3)
		time.Sleep(5 * time.Second) // both are marked as failed
		refused(t, c, 1, "has no leader", "CLUSTER", "FORGET", master)
		refused(t, c, 1, "FAILOVER TAKEOVER", "CLUSTER", "FORGET", replica)
		c.Kill(2, 4, 5)
		time.Sleep(5 * time.Second) // the one that is left knows no metadata leader any more
		refused(t, c, 1, "start the nodes that are down", "ACL", "SETUSER", "a")
	})
}

// A master is forgotten just when its replica has died. FORGET of the replica must not advise to
// give up the keys, which the master has.
func TestForgetOfALeavingMastersReplica(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		s, by := shardWithoutMetaLeader(t, c), metaLeader(c)
		replica := c.Node(s.replica).Self()
		c.Kill(s.replica)
		c.Call(by, "CLUSTER", "FORGET", string(c.Node(s.master).Self()))
		r := c.Call(by, "CLUSTER", "FORGET", string(replica))
		if r.Err == nil || !strings.Contains(r.Err.Error(), "give it one first") {
			t.Error(r.Err)
		}
	})
}

func TestForgottenNodeLeavesNoLinks(t *testing.T) {
	simulate(t, 5, 2, func(t *testing.T, c *Cluster) {
		gone := string(c.Node(4).Self())
		do(t, c, 0, "CLUSTER", "FORGET", gone)
		for host := range 4 {
			for began := time.Now(); strings.Contains(do(t, c, host, "CLUSTER", "LINKS"), gone); {
				if time.Since(began) > 10*time.Minute {
					t.Fatalf("host %d keeps its links", host)
				}
				time.Sleep(time.Second) // until the next look
			}
		}
	})
}

// While a forgotten node is down, all nodes that it knows are replaced. Then a new one meets it.
func TestForgottenNodeKnowsNobody(t *testing.T) {
	bare(t, 4, func(t *testing.T, c *Cluster) {
		const forgotten, successor = 2, 3
		meet(t, c, 1, 0)
		meet(t, c, forgotten, 0)
		await(t, "three voters", func() bool { return len(c.Node(forgotten).MetaVoters()) == 3 })
		do(t, c, forgotten, "CLUSTER", "SAVECONFIG")
		ids := []slotmap.NodeID{c.Node(forgotten).Self(), c.Node(0).Self(), c.Node(1).Self()}
		c.Kill(forgotten)
		meet(t, c, successor, 0)
		together(t, c, 4, 0, 1, successor)
		for _, id := range ids {
			do(t, c, successor, "CLUSTER", "FORGET", string(id))
		}
		c.Kill(0, 1, successor) // so that no call to the forgotten node is under way
		back(t, c, successor, forgotten)
		meet(t, c, successor, forgotten)
		together(t, c, 1, forgotten)
		meet(t, c, successor, forgotten)
		together(t, c, 2, successor, forgotten)
	})
}

// A node was reset while its group had no leader that could remove it. FORGET takes it out of the
// map, also if the node time-out is longer than the command may take.
func TestForgetOfAResetNodeWithALongTimeout(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		const master, dead, reset = 1, 4, 7
		id := c.Node(reset).Self()
		c.Kill(master, dead)
		time.Sleep(30 * time.Second) // both are marked as failed
		do(t, c, reset, "CLUSTER", "RESET")
		do(t, c, 0, "CLUSTER", "FORGET", string(id))
	}, "--cluster-node-timeout", "11000")
}

// A node without bind learns its address from a connection to a peer. The only survivor has none
// after a restart, and must be able to forget the others all the same.
func TestSurvivorWithoutBindForgets(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		lost := []string{string(c.Node(1).Self()), string(c.Node(2).Self())}
		c.KillAll()
		back(t, c, 0)
		c.rebuildMeta(t, 0)
		takeOver(t, c, 0)
		for _, id := range lost {
			do(t, c, 0, "CLUSTER", "FORGET", id)
		}
	}, "--bind", "0.0.0.0")
}
