package sim

import (
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// bothRebuild parts the cluster, which has lost one of the five voters of its metadata group, so
// that neither side has a majority, and lets an operator rebuild the group on each side. a and b
// have to be on different ones.
func bothRebuild(t *testing.T, c *Cluster, lost, a, b int) (here, there []int) {
	t.Helper()
	voters := c.metaVoters()
	if len(voters) != 5 || !slices.Contains(voters, lost) {
		t.Fatalf("hosts %v vote", voters)
	}
	c.Kill(lost)
	here, there = []int{a}, []int{b}
	votes := func(side []int) (n int) {
		for _, h := range side {
			if slices.Contains(voters, h) {
				n++
			}
		}
		return n
	}
	for h := range c.hosts {
		switch {
		case h == lost || h == a || h == b:
		case !slices.Contains(voters, h) && len(here) < len(there),
			slices.Contains(voters, h) && votes(here) < 2:
			here = append(here, h)
		default:
			there = append(there, h)
		}
	}
	if votes(here) != 2 || votes(there) != 2 {
		t.Fatalf("the votes are not parted: %v, %v of %v", here, there, voters)
	}
	c.Net.Partition(c.names(here), c.names(there))
	time.Sleep(5 * time.Second)
	c.rebuildMeta(t, a)
	c.rebuildMeta(t, b)
	return here, there
}

func (c *Cluster) names(hosts []int) (names []string) {
	for _, h := range hosts {
		names = append(names, c.Name(h))
	}
	return names
}

// The metadata group was rebuilt on both sides of a partition. Both refuse to give a free slot away
// until they have taken the only data group over. Then each takes in a new node that brings the
// slot. When they see each other again, one group has it.
func TestBothSidesGiveASlotAway(t *testing.T) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const lost, a, b = 0, 1, 2
		free, number := freeSlot(t, c, lost)
		slot := free.slots.Start
		synctest.Wait() // all members have the same log, so any may take over
		here, there := bothRebuild(t, c, lost, a, b)
		takers := []int{len(c.hosts), len(c.hosts) + 1}
		if err := c.addSpares(len(takers)); err != nil {
			t.Fatal(err)
		}
		c.Net.Partition(c.names(append(here, takers[0])), c.names(append(there, takers[1])))
		for i, known := range []int{a, b} {
			h := takers[i]
			refused(t, c, known, "any group may have", "CLUSTER", "ADDSLOTS", number)
			takeOver(t, c, known)
			do(t, c, h, "CLUSTER", "ADDSLOTS", number)
			meet(t, c, h, known)
			together(t, c, takers[0]+1, known, h)
			do(t, c, h, "SET", keyOf(slot), strconv.Itoa(h))
			t.Logf("host %d has the slot since %d", h, c.Node(h).Map().SlotEpoch(slot))
		}
		c.Net.HealAll()
		start(t, c, lost)
		time.Sleep(time.Minute)
		served, keys := 0, 0
		for _, h := range takers {
			if r := c.Call(h, "GET", keyOf(slot)); r.Err == nil {
				served++
			}
			n, _ := strconv.Atoi(do(t, c, h, "DBSIZE"))
			keys += n
		}
		if served != 1 || keys != 1 {
			t.Errorf("%d nodes serve the slot, with %d copies of the key", served, keys)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The metadata group was rebuilt on both sides of a partition, and so was a data group that has a
// member on each. When they see each other again, the group has one master, and one state.
func TestBothSidesTakeAGroupOver(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		voters := c.metaVoters()
		var lost, a, b int
		var slot uint16
		for _, g := range c.Node(0).Map().Groups() {
			lost, a, b = c.hostOf(g.Witness), c.hostOf(g.Members[0]), c.hostOf(g.Members[1])
			slot = c.Node(0).Map().Ranges(g.ID)[0].Start
			if slices.Contains(voters, lost) {
				break
			}
		}
		key := keyOf(slot)
		do(t, c, c.Master(slot), "SET", key, "before")
		do(t, c, c.Master(slot), "WAIT", "1", "5000")
		bothRebuild(t, c, lost, a, b)
		for _, h := range []int{a, b} {
			takeOver(t, c, h)
			for i := range 10 * (h + 1) {
				do(t, c, h, "SET", key, strconv.Itoa(h)+"."+strconv.Itoa(i))
			}
		}
		c.Net.HealAll()
		start(t, c, lost)
		time.Sleep(time.Minute)
		m := c.Master(slot)
		do(t, c, m, "SET", key, "after")
		if got := do(t, c, m, "WAIT", "1", "5000"); got != "1" {
			t.Errorf("%s replicas follow", got)
		}
		other := a + b - m
		if r := c.Call(other, "ROLE"); r.Err != nil || r.Value.String() == "" {
			t.Errorf("the other one: %v", r)
		}
		if c.Node(a).Map().Version != c.Node(b).Map().Version {
			t.Error("two maps")
		}
		verify(t, c)
	}, "--cluster-require-full-coverage", "no")
}

// After a loss of all nodes, the cluster is rebuilt with one of them, which dies too. It is rebuilt
// again with another, which knows nothing of that. Then the first one comes back.
func TestLaterRebuildCounts(t *testing.T) {
	for range 6 { // rebuilds have a random part
		simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
			const earlier, later = 1, 2
			do(t, c, 0, "SET", "key", "before")
			do(t, c, 0, "WAIT", "2", "5000")
			c.KillAll()
			for _, h := range []int{earlier, later} {
				time.Sleep(10 * time.Second) // more than the random part
				back(t, c, h)
				c.rebuildMeta(t, h)
				takeOver(t, c, h)
				do(t, c, h, "SET", "key", c.Name(h))
				c.Kill(h)
			}
			back(t, c, later)
			back(t, c, earlier)
			await(t, "one of them is the other's replica", func() bool {
				return c.Call(later, "WAIT", "1", "100").Value.String() == "1" ||
					c.Call(earlier, "WAIT", "1", "100").Value.String() == "1"
			})
			if got := do(t, c, c.Master(0), "GET", "key"); got != c.Name(later) {
				t.Fatalf("the key has the value from %s", got)
			}
		})
	}
}

// The metadata group was rebuilt by a side that has not heard of a TAKEOVER on the other one. What
// was acknowledged after that is kept: the later generation of the group counts.
func TestTakeoverThatARebuiltGroupHasMissed(t *testing.T) {
	for after := time.Duration(0); after < 1200*time.Millisecond; after += 150 * time.Millisecond {
		takeoverIsMissed(t, after)
	}
}

// takeoverIsMissed restarts the node with the later generation some time after it can hear of the
// rebuilt metadata group.
func takeoverIsMissed(t *testing.T, after time.Duration) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		var witness, a, b int
		var slot uint16
		voters := c.metaVoters()
		for _, g := range c.Node(0).Map().Groups() {
			witness, a, b = c.hostOf(g.Witness), c.hostOf(g.Members[0]), c.hostOf(g.Members[1])
			slot = c.Node(0).Map().Ranges(g.ID)[0].Start
			if slices.Contains(voters, a) && slices.Contains(voters, b) {
				break
			}
		}
		key := keyOf(slot)
		do(t, c, c.Master(slot), "SET", key, "before")
		do(t, c, c.Master(slot), "WAIT", "1", "5000")
		c.Kill(witness)
		there := []int{b}
		for h := range 6 {
			if h != a && h != b && h != witness {
				there = append(there, h)
			}
		}
		c.Net.Partition(c.names([]int{a}), c.names(there))
		takeOver(t, c, b)
		do(t, c, b, "SET", key, "after")
		c.rebuildMeta(t, a)
		c.Net.HealAll()
		time.Sleep(after)
		c.Kill(b)
		start(t, c, b, witness)
		var got string
		if !Until(20*time.Second, func() bool {
			m := c.Master(slot)
			if m >= 0 {
				got = c.Call(m, "GET", key).Value.String()
			}
			return got == "after"
		}) {
			t.Errorf("%v: the key is %q", after, got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// The master of a missed TAKEOVER is cut off from its group just as it has told the rebuilt map.
// The others elect a successor, whose writes stay: nobody has declared them lost.
func TestMasterOfAMissedTakeoverIsCutOff(t *testing.T) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const master, slot = 1, 15495 // of the key "a"
		id := groupOf(c, master)
		var others []int
		for _, member := range c.Node(master).Map().Group(id).Members {
			others = append(others, c.hostOf(member))
		}
		rebuilder := c.allBut(others...)[0]
		others = slices.DeleteFunc(others, func(h int) bool { return h == master })
		isolateUntilReplaced(t, c, rebuilder, master)
		c.Kill(others...)
		c.rebuildMetaIfLost(t, master)
		takeOver(t, c, master)
		back(t, c, others...)
		await(t, "the votes", func() bool {
			return !slices.ContainsFunc(others, func(h int) bool { return !c.votes(master, h) })
		})
		time.Sleep(10 * time.Second) // so that this rebuild is the later one
		c.rebuildMeta(t, rebuilder)
		c.Net.HealBoth(c.Name(rebuilder), c.Name(master))
		await(t, "the claim", func() bool { return c.Node(rebuilder).Map().Group(id).Generation > 0 })
		c.Net.Partition(c.names([]int{rebuilder, master}), c.names(c.allBut(rebuilder, master)))
		await(t, "a successor", func() bool {
			return slices.ContainsFunc(others, func(h int) bool {
				return c.Call(h, "SET", "a", "kept").Err == nil
			})
		})
		if Until(20*time.Second, func() bool { return c.Node(master).Serves(slot) }) {
			t.Error("the slot has two masters")
		}
		c.Net.HealAll()
		time.Sleep(20 * time.Second) // all follow the rebuilt map
		awaitOnAnyHost(t, c, "a", "kept")
	}, "--cluster-require-full-coverage", "no")
}

// A rebuild has missed a TAKEOVER, and the generation that it began has lost its majority since, so
// nobody claims it. The old master is back, and is sent TAKEOVER. The group has to be rebuilt from
// the member with the later keys, even if that one is slow to follow.
func TestMissedGenerationHasNoMaster(t *testing.T) {
	for _, disk := range []time.Duration{5 * time.Millisecond, 1500 * time.Millisecond} {
		t.Run(disk.String(), func(t *testing.T) { missedGenerationHasNoMaster(t, disk) })
	}
}

func missedGenerationHasNoMaster(t *testing.T, disk time.Duration) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		const by, old, origin, third = 1, 0, 3, 6
		slot, id := c.firstSlot(old), groupOf(c, old)
		isolateUntilReplaced(t, c, by, origin)
		c.Kill(old, third)
		takeOver(t, c, origin)
		back(t, c, third)
		time.Sleep(10 * time.Second) // the group settles as far as it can
		do(t, c, origin, "SET", keyOf(slot), "kept")
		c.Kill(third, c.witnessOf(origin, id))
		oldMasterTakesOver(t, c, by, old, origin, disk)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// oldMasterTakesOver rebuilds the metadata group on by, starts old, and sends it TAKEOVER. The host
// holder has later keys, and takes the time disk to write its config file.
func oldMasterTakesOver(t *testing.T, c *Cluster, by, old, holder int, disk time.Duration) {
	t.Helper()
	c.rebuildMeta(t, by)
	c.Net.HealAll()
	await(t, "all follow the rebuilt map", func() bool { return c.all(c.hasLatestMetaGroup) })
	back(t, c, old)
	await(t, "only the dead are marked as failed", func() bool {
		m := c.Node(old).Map()
		return m.MetaGroup() != 0 && !slices.ContainsFunc(m.Nodes(), func(n *slotmap.Node) bool {
			return n.Failed != (c.hostOf(n.ID) < 0)
		})
	})
	c.hosts[holder].disk.SetFault(func(what, _ string) error {
		if what == "config" {
			time.Sleep(disk) // so it follows the new generation late
		}
		return nil
	})
	c.Call(old, "CLUSTER", "FAILOVER", "TAKEOVER")
}

// The same, and the member with the later keys was lost at the first TAKEOVER, forgotten, and added
// again. It must not tell where the log ended that it has deleted then.
func TestMissedGenerationIsOnANodeThatWasForgotten(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		const by, old, origin, again = 1, 0, 3, 6
		slot, id, forgotten := c.firstSlot(old), groupOf(c, old), c.Node(again).Self()
		isolateUntilReplaced(t, c, by, origin)
		c.Kill(old, again)
		takeOver(t, c, origin)
		do(t, c, origin, "CLUSTER", "FORGET", string(forgotten))
		back(t, c, again)
		await(t, "it begins anew", func() bool { return len(c.Node(again).Map().Nodes()) == 1 })
		do(t, c, again, "CLUSTER", "MEET", c.IP(origin), strconv.Itoa(clientPort))
		replicateSoon(t, c, again, origin)
		await(t, "its vote", func() bool { return c.votes(origin, again) })
		do(t, c, origin, "SET", keyOf(slot), "kept")
		do(t, c, origin, "WAIT", "1", "5000")
		c.Kill(origin)
		if witness := c.witnessOf(again, id); witness >= 0 {
			c.Kill(witness)
		}
		oldMasterTakesOver(t, c, by, old, again, 5*time.Millisecond)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// What people see of the cluster's users and functions is one thing on all nodes after a partition
// in which both sides have changed them: the rebuilt metadata group's.
func TestBothSidesChangeUsersAndFunctions(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		do(t, c, 0, "ACL", "SETUSER", "old", "on", "nopass", "+@all")
		library := func(name string) string {
			return "#!lua name=" + name + "\nredis.register_function('" + name +
				"', function() return '" + name + "' end)"
		}
		do(t, c, 0, "FUNCTION", "LOAD", library("old"))
		c.Net.Partition(c.names([]int{0, 1}), c.names([]int{2, 3, 4}))
		if !Until(20*time.Second, func() bool {
			return c.Call(2, "ACL", "SETUSER", "there", "on", "nopass", "+@all").Err == nil
		}) {
			t.Fatal("the majority does not go on")
		}
		do(t, c, 2, "ACL", "DELUSER", "old")
		do(t, c, 2, "FUNCTION", "FLUSH")
		do(t, c, 2, "FUNCTION", "LOAD", library("there"))
		c.rebuildMeta(t, 0)
		do(t, c, 0, "ACL", "SETUSER", "here", "on", "nopass", "+@all")
		do(t, c, 0, "FUNCTION", "LOAD", library("here"))
		c.Net.HealAll()
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		for h := range 5 {
			for name, known := range map[string]bool{"old": true, "here": true, "there": false} {
				user := c.Call(h, "ACL", "GETUSER", name).Value.String() != ""
				function := c.Call(h, "FCALL", name, "0").Value.String() == name
				if user != known || function != known {
					t.Errorf("host %d, %s: user %v, function %v", h, name, user, function)
				}
			}
		}
	}, "--cluster-require-full-coverage", "no")
}

// A former leader of the metadata group has many changes that were never committed. Another node
// has fewer, and they were acknowledged: the group is rebuilt with those, whoever is asked.
func TestRebuildKeepsWhatWasAcknowledged(t *testing.T) {
	for asked := range 2 {
		simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
			former := c.hostOf(c.Node(0).MetaLeader())
			var others []int
			for h := range 5 {
				if h != former {
					others = append(others, h)
				}
			}
			stays := others[0]
			c.Net.Partition(c.names([]int{former}), c.names(others))
			first := int(c.firstSlot(former))
			for i := range 50 {
				go c.Call(former, "CLUSTER", "DELSLOTS", strconv.Itoa(first+i))
			}
			sees(t, c, stays, "acknowledged", others...)
			c.Kill(others[1:]...)
			c.Net.HealAll()
			c.rebuildMeta(t, []int{stays, former}[asked])
			sees(t, c, stays, "later", stays, former)
			for _, h := range []int{stays, former} {
				if c.Call(h, "ACL", "GETUSER", "acknowledged").Value.String() == "" {
					t.Errorf("host %d has lost an acknowledged change", h)
				}
			}
		}, "--cluster-require-full-coverage", "no")
	}
}

// The same former leader gets a newer map from another node, but not the log, before all others are
// lost. The rebuild goes by that map: its changes were acknowledged, and a node that has joined by
// them must not take itself for forgotten.
func TestRebuildFromALogThatWasOverruled(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		former, added := metaLeader(c), 5
		others := c.allBut(former, added)
		sees(t, c, former, "deleted", c.allBut(added)...)
		c.Isolate(former)
		first := int(c.firstSlot(former))
		var neverCommitted sync.WaitGroup
		defer neverCommitted.Wait()
		for i := range 50 {
			neverCommitted.Go(func() { c.Call(former, "CLUSTER", "DELSLOTS", strconv.Itoa(first+i)) })
		}
		sees(t, c, others[0], "acknowledged", others...)
		do(t, c, others[0], "ACL", "DELUSER", "deleted")
		slot := c.firstSlot(others[0])
		meet(t, c, added, others[0])
		together(t, c, 6, c.allBut(former)...)
		do(t, c, others[0], "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		do(t, c, added, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		do(t, c, added, "SET", keyOf(slot), "kept")
		follower := others[slices.IndexFunc(others, func(h int) bool { return !c.leadsMeta(h) })]
		c.Net.HealBoth(c.Name(former), c.Name(follower))
		await(t, "the former leader has the map", func() bool {
			return c.Node(former).Map().Version == c.Node(added).Map().Version
		})
		c.Kill(c.allBut(former)...)
		c.Net.HealAll()
		c.rebuildMeta(t, former)
		if c.Call(former, "AUTH", "deleted", "x").Err == nil {
			t.Error("a deleted user logs in again")
		}
		back(t, c, c.allBut(former)...)
		sees(t, c, former, "later", c.allBut()...)
		together(t, c, 6, c.allBut()...)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}

// The same former leader begins the group anew, and the others were only out of reach. Meanwhile a
// node has joined them, in a map with a version that the former leader had given to one that never
// counted. The node is not taken for one that was forgotten, and keeps its keys.
func TestRebuildDoesNotForgetNewNodes(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		former := c.hostOf(c.Node(0).MetaLeader())
		var others []int
		for h := range 5 {
			if h != former {
				others = append(others, h)
			}
		}
		c.Net.Partition(c.names([]int{former}), c.names(append(slices.Clone(others), 5)))
		first := int(c.firstSlot(former))
		for i := range 200 {
			go c.Call(former, "CLUSTER", "DELSLOTS", strconv.Itoa(first+i))
		}
		sees(t, c, others[0], "acknowledged", others...)
		slot := c.Node(others[0]).Map().Ranges(groupOf(c, others[0]))[0].Start
		meet(t, c, 5, others[0])
		together(t, c, 6, append(slices.Clone(others), 5)...)
		do(t, c, others[0], "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		do(t, c, 5, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		do(t, c, 5, "SET", keyOf(slot), "kept")
		c.rebuildMeta(t, former)
		c.Net.HealAll()
		together(t, c, 6, 0, 1, 2, 3, 4, 5)
		if !Until(20*time.Second, func() bool {
			return c.Call(5, "GET", keyOf(slot)).Value.String() == "kept"
		}) {
			t.Errorf("the new node answers %v", c.Call(5, "GET", keyOf(slot)))
		}
	}, "--cluster-require-full-coverage", "no")
}

// An operator's script sends the command to all nodes of a healthy cluster. One of them is cut off.
func TestRebuildByOneThatIsCutOff(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		c.Net.Partition(c.names([]int{0}), c.names([]int{1, 2, 3, 4}))
		time.Sleep(10 * time.Second)
		refused(t, c, 0, "FORCE", "CLUSTER", rebuildMetadata)
		for h := 1; h < 5; h++ {
			refused(t, c, h, "has a leader", "CLUSTER", rebuildMetadata)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A slot has gone to another group by steps that the rebuilt metadata group has missed, and that
// group is down, so it cannot say so. The former owner is told to give the slot away once more.
func TestSlotThatHasLeftIsNotGivenAgain(t *testing.T) {
	const source, target, third, rebuilder = 1, 2, 3, 4
	for name, again := range map[string]func(c *Cluster, slot string){
		"migration": func(c *Cluster, slot string) {
			c.Call(third, "CLUSTER", "MIGRATION", "IMPORT", slot, slot)
		},
		"DELSLOTS": func(c *Cluster, slot string) {
			c.Call(source, "CLUSTER", "DELSLOTS", slot)
			c.Call(third, "CLUSTER", "ADDSLOTS", slot)
		},
		"RESET": func(c *Cluster, slot string) {
			c.Call(source, "CLUSTER", "RESET")
			c.Call(third, "CLUSTER", "ADDSLOTS", slot)
		},
		"DELSLOTS before the log is applied": func(c *Cluster, slot string) {
			c.Kill(source)
			if err := c.Start(source); err != nil {
				t.Error(err)
			}
			c.Call(source, "CLUSTER", "DELSLOTS", slot)
			c.Call(third, "CLUSTER", "ADDSLOTS", slot)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
				slot := c.firstSlot(source)
				key, number := keyOf(slot), strconv.Itoa(int(slot))
				within := func(what string, done func() bool) {
					t.Helper()
					if !Until(time.Minute, done) {
						t.Fatalf("%s: not within a minute", what)
					}
				}
				c.Isolate(rebuilder)
				within("the migration", func() bool {
					c.Call(target, "CLUSTER", "MIGRATION", "IMPORT", number, number)
					return c.Call(target, "SET", key, "acknowledged").Err == nil
				})
				c.Kill(target)
				within("the rebuild", func() bool {
					return c.Call(rebuilder, "CLUSTER", rebuildMetadata, "FORCE").Err == nil
				})
				c.Net.HealAll()
				within("the new map", func() bool {
					return c.Node(source).Map().MetaGroup() != 0 && c.Node(third).Map().MetaGroup() != 0
				})
				time.Sleep(5 * time.Second) // they become members of the new metadata group
				again(c, number)
				time.Sleep(5 * time.Second) // it would be done by then
				if m := c.Master(slot); m >= 0 {
					t.Errorf("host %d serves the slot", m)
				}
				start(t, c, target)
				within("the key", func() bool {
					return c.Call(target, "GET", key).Value.String() == "acknowledged"
				})
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// The same, and the command is sent to a replica of the former owner that has not heard of the
// release yet: it is the node that was cut off, and still does not reach the others of its group.
func TestReplicaDoesNotGiveAwayASlotThatHasLeft(t *testing.T) {
	simulate(t, 9, 3, func(t *testing.T, c *Cluster) {
		groups := c.Node(0).Map().Groups()
		source, target := groups[0], groups[1]
		slot := c.Node(0).Map().Ranges(source.ID)[0].Start
		key, number := keyOf(slot), strconv.Itoa(int(slot))
		within := func(what string, done func() bool) {
			t.Helper()
			if !Until(time.Minute, done) {
				t.Fatalf("%s: not within a minute", what)
			}
		}
		replica := c.hostOf(source.Members[(slices.Index(source.Members, source.Leader)+1)%3])
		taker := c.hostOf(target.Leader)
		c.Isolate(replica)
		within("the migration", func() bool {
			c.Call(taker, "CLUSTER", "MIGRATION", "IMPORT", number, number)
			return c.Call(taker, "SET", key, "acknowledged").Err == nil
		})
		var down []int
		for _, id := range target.Members {
			down = append(down, c.hostOf(id))
			c.Kill(c.hostOf(id))
		}
		within("the rebuild", func() bool {
			return c.Call(replica, "CLUSTER", rebuildMetadata, "FORCE").Err == nil
		})
		refused(t, c, replica, "another group may have them", "CLUSTER", "DELSLOTS", number)
		c.Net.HealAll()
		time.Sleep(10 * time.Second) // the slot would be given back by then
		start(t, c, down...)
		within("the key", func() bool {
			m := c.Master(slot)
			return m >= 0 && c.Call(m, "GET", key).Value.String() == "acknowledged"
		})
	}, "--cluster-require-full-coverage", "no")
}

// Two nodes that are cut off rebuild the group, while the old one goes on. A node joins the side
// that loses, and has to return. The old group has never had it, which is not to have forgotten it.
func TestOldGroupDoesNotJudgeAReturn(t *testing.T) { returnBesideOldGroup(t, false) }

// The node that is asked first has the rebuilt map. It stays in the old group until that is saved.
func TestOldMemberDoesNotJudgeAReturn(t *testing.T) { returnBesideOldGroup(t, true) }

func returnBesideOldGroup(t *testing.T, firstHasMap bool) {
	simulate(t, 5, 1, func(t *testing.T, c *Cluster) {
		const joiner = 5
		nodes := c.Node(0).Map().Nodes() // in the order in which they are asked
		loser, winner := c.hostOf(nodes[3].ID), c.hostOf(nodes[4].ID)
		c.Isolate(loser)
		c.Isolate(winner)
		c.rebuildMeta(t, loser)
		c.rebuildMeta(t, winner)
		if c.Node(loser).Map().Version > c.Node(winner).Map().Version {
			loser, winner = winner, loser
		}
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		c.Isolate(joiner)
		c.Net.HealBoth(c.Name(joiner), c.Name(loser))
		meet(t, c, joiner, loser)
		together(t, c, 6, joiner, loser)
		id := c.Node(joiner).ServerID()
		c.Kill(loser)
		if first := c.hostOf(nodes[0].ID); firstHasMap {
			c.hosts[first].disk.SetFault(func(what, _ string) error {
				if what == "config" {
					return syscall.ENOSPC
				}
				return nil
			})
			c.Net.HealBoth(c.Name(first), c.Name(winner))
			await(t, "it has the rebuilt map", func() bool { return c.Node(first).Map().MetaGroup() > 0 })
		}
		for _, i := range c.allBut(joiner) {
			c.Net.HealBoth(c.Name(joiner), c.Name(i))
		}
		await(t, "it has returned", func() bool {
			if c.Node(joiner).ServerID() != id {
				t.Fatal("the node has deleted its data")
			}
			return c.Node(winner).Map().ByServerID(id) != nil
		})
	})
}

// The old metadata group and the rebuilt one each have a leader, and all nodes have new addresses.
func TestTwoSidesMeetByHostnames(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		c.Isolate(2)
		c.rebuildMeta(t, 2)
		moveAll(t, c, 0, 1, 2)
		await(t, "each side has committed its addresses", func() bool {
			return c.all(func(h int) bool { return c.Node(h).Map().Node(c.Node(h).Self()).Host == c.IP(h) })
		})
		time.Sleep(10 * time.Second) // until the calls that told them have timed out
		c.Net.HealAll()
		await(t, "all are in the rebuilt group", func() bool {
			return c.all(func(h int) bool { return c.Node(h).Map().MetaGroup() != 0 })
		})
	}, "--cluster-announce-hostname", itself+domain)
}

// A rebuild has missed a node's join, and a user is deleted afterwards. The node fetches that map
// at its start, but can use it only when it has returned. Clients have to wait for that.
func TestClientsWaitWhileANodeAsksToReturn(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		const missed = 2
		lost := metaLeader(c)
		by := 1 - lost
		id := c.Node(by).Self()
		sees(t, c, lost, "alice", by)
		c.Stop(by)
		await(t, "it is marked", func() bool { return c.Node(lost).Map().Node(id).Failed })
		c.addHost(missed, c.hosts[0].args)
		back(t, c, missed)
		meet(t, c, missed, lost)
		together(t, c, 3, lost, missed)
		do(t, c, missed, "CLUSTER", "SAVECONFIG")
		c.KillAll()
		back(t, c, by)
		c.rebuildMeta(t, by)
		do(t, c, by, "ACL", "DELUSER", "alice")
		c.slowDisk(by, 100*time.Millisecond)
		back(t, c, missed)
		refused(t, c, missed, "WRONGPASS", "AUTH", "alice", "any")
	})
}

// A node has missed a join, and is told to rebuild the metadata group as soon as it has started.
// The new node is alive, has called it, and has the newest map.
func TestRebuildAsksANodeThatItsMapLacks(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		const fresh = 2
		lost := metaLeader(c)
		by := 1 - lost
		id := c.Node(by).Self()
		do(t, c, by, "CLUSTER", "SAVECONFIG")
		c.Kill(by)
		await(t, "it is marked", func() bool { return c.Node(lost).Map().Node(id).Failed })
		c.addHost(fresh, c.hosts[0].args)
		back(t, c, fresh)
		meet(t, c, fresh, lost)
		together(t, c, 3, lost, fresh)
		sees(t, c, lost, "alice", fresh)
		c.Kill(lost)
		back(t, c, by)
		meet(t, c, fresh, by)
		c.rebuildMeta(t, by)
		if c.Node(by).Map().User("alice") == nil {
			t.Error("a change is lost that a living node had")
		}
	})
}

// Two nodes rebuild the metadata group behind a partition, and its only voter is lost. The old
// group's leader has changed its data group meanwhile, so it follows only when the rebuilt one has
// entered that. That takes another rebuild, which this leader must not prevent.
func TestRebuildAgainBesideTheOldLeader(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		lost, left, master := (leader+1)%5, (leader+2)%5, (leader+3)%5
		do(t, c, leader, "CLUSTER", "FLUSHSLOTS")
		c.Net.Partition(c.names([]int{lost, left}), c.names(c.allBut(lost, left)))
		do(t, c, leader, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
		c.rebuildMeta(t, lost)
		await(t, "the other node follows", func() bool {
			return c.Node(left).MetaLeader() == c.Node(lost).Self()
		})
		c.Kill(lost)
		c.Net.HealAll()
		time.Sleep(30 * time.Second) // the old group's leader asks to return, in vain
		c.rebuildMeta(t, left)
		sees(t, c, left, "afterwards", c.allBut(lost)...)
		if groupOf(c, leader) != groupOf(c, master) {
			t.Error("the former leader has not returned to its group")
		}
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the node that waits to be entered again gets the command. It has the last copy of a
// group that the rebuilt map has missed, and must not be put back into its former one.
func TestRebuildOnANodeThatHasYetToReturn(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		moved := metaLeader(c)
		lost, left, added := (moved+1)%5, (moved+2)%5, 5
		slot := emptyMasterAndSpare(t, c, moved, lost)
		c.Net.Partition(c.names([]int{lost, left}), c.names(c.allBut(lost, left)))
		meet(t, c, added, moved)
		together(t, c, 6, added, moved)
		do(t, c, added, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		replicateSoon(t, c, moved, added)
		await(t, "the replica has the key", func() bool {
			return c.Call(added, "SET", keyOf(slot), "kept").Err == nil &&
				c.Call(added, "WAIT", "1", "1000").Value.String() == "1"
		})
		group := groupOf(c, moved)
		c.rebuildMeta(t, lost)
		await(t, "the other node follows", func() bool {
			return c.Node(left).MetaLeader() == c.Node(lost).Self()
		})
		c.Kill(c.allBut(moved, left)...)
		c.Net.HealAll()
		await(t, "no leader", func() bool {
			return c.Node(moved).MetaLeader() == "" && c.Node(left).MetaLeader() == ""
		})
		refused(t, c, moved, string(c.Node(left).Self()), "CLUSTER", rebuildMetadata)
		c.rebuildMetaIfLeaderless(t, left)
		sees(t, c, left, "afterwards", moved, left)
		if groupOf(c, moved) != group {
			t.Fatal("the replica has not returned to its group")
		}
		takeOver(t, c, moved)
		mustKeep(t, c, slot)
	}, "--cluster-require-full-coverage", "no")
}
