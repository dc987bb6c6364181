package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Somebody copies the files of a node, or its cluster-config-file alone, to make another node, and
// starts that elsewhere. If it took the place of the first one, that one's vote would be void, and
// clients would look for the keys of a master where there are none. So it ends, and says why.
func TestCopyOfANode(t *testing.T) {
	for _, whole := range []bool{true, false} {
		for _, replica := range []bool{true, false} {
			simulate(t, 4, 3, func(t *testing.T, c *Cluster) {
				host := 3 // the replica of host 0
				if !replica {
					host = 1
				}
				slot := c.firstSlot(host)
				do(t, c, c.Master(slot), "SET", keyOf(slot), "1")
				time.Sleep(2 * time.Second) // the map is stored
				c.addHost(4, c.hosts[0].args)
				c.hosts[4].spare, c.hosts[4].disk = true, c.hosts[host].disk.Copy()
				if !whole {
					c.Wipe(4, false)
				}
				refusedAsCopy(t, c, 4)
				time.Sleep(5 * time.Second) // whatever it has told the others shows by now
				if n := c.Node(2).Map().Node(c.Node(host).Self()); n.Host != c.IP(host) ||
					n.ServerID() != c.Node(host).ServerID() {
					t.Errorf("whole %t, replica %t: it has taken the node's place", whole, replica)
				}
				if !Until(10*time.Second, func() bool {
					m := c.Master(slot)
					return m >= 0 && c.Call(m, "GET", keyOf(slot)).Value.String() == "1"
				}) {
					t.Errorf("whole %t, replica %t: the key is gone", whole, replica)
				}
				if err := c.Settle(time.Minute); err != nil {
					t.Error(err)
				}
			}, "--cluster-require-full-coverage", "no")
		}
	}
}

// The same, but the files were copied before the node got another address, as with the snapshot of
// a pod's volume. The copy is started elsewhere, or where the node was then.
func TestCopyFromBeforeAMove(t *testing.T) {
	const master = 1 // it has no replica
	for _, how := range []struct{ whole, inPlace, distant bool }{
		{whole: true}, {whole: true, inPlace: true}, {}, {whole: true, distant: true},
	} {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			key := keyOf(c.firstSlot(master))
			c.Stop(master)
			files, before := c.hosts[master].disk.Copy(), c.IP(master)
			moveAll(t, c, master)
			shown(t, c)
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			do(t, c, master, "SET", key, "1")

			c.addHost(3, c.hosts[0].args)
			c.hosts[3].spare, c.hosts[3].disk = true, files
			if !how.whole {
				c.Wipe(3, false)
			}
			if how.inPlace {
				c.hosts[3].moveTo(before)
			}
			if how.distant {
				c.moveAway(300*time.Millisecond, 3)
			}
			refusedAsCopy(t, c, 3)
			if Until(2*time.Second, func() bool { return c.Node(master).Err() != nil }) {
				t.Errorf("%+v: the node with the keys ends: %v", how, c.Node(master).Err())
			}
			if n := c.Node(0).Map().Node(c.Node(master).Self()); n.Host != c.IP(master) ||
				n.ServerID() != c.Node(master).ServerID() {
				t.Errorf("%+v: it has taken the node's place", how)
			}
			if r := c.Call(master, "GET", key); r.Value.String() != "1" {
				t.Errorf("%+v: the key is %q: %v", how, r.Value.String(), r.Err)
			}
		})
	}
}

// The same, and all peers that the copy knows are gone. Only MEET tells it where the node is.
func TestCopyMeetsNewPeers(t *testing.T) {
	t.Run("sent to the copy", func(t *testing.T) { testCopyMeetsNewPeers(t, 0) })
	t.Run("sent to a member", func(t *testing.T) { testCopyMeetsNewPeers(t, 1) })
}

func testCopyMeetsNewPeers(t *testing.T, side int) {
	const copied = 6
	bare(t, 6, func(t *testing.T, c *Cluster) {
		master := masterAndTwoPeers(t, c)
		c.Stop(master)
		files, peer := c.hosts[master].disk.Copy(), replacePeers(t, c)
		c.Move(master)
		back(t, c, master)
		meet(t, c, master, peer)
		together(t, c, 4, master, peer)
		await(t, "the map has the new address", func() bool {
			return c.Node(peer).Map().Node(c.Node(master).Self()).Host == c.IP(master)
		})

		c.addHost(copied, c.hosts[0].args)
		c.hosts[copied].spare, c.hosts[copied].disk = true, files
		back(t, c, copied)
		time.Sleep(2 * time.Second) // it has looked for the node in vain
		sides := []int{copied, peer}
		meet(t, c, sides[side], sides[1-side])
		select {
		case <-c.Node(copied).Done():
		case <-c.Node(master).Done():
			t.Errorf("the node with the keys ends: %v", c.Node(master).Err())
		case <-time.After(10 * time.Second):
			t.Error("the copy goes on")
		}
		c.Kill(copied)
		before := c.Node(master).Map().Node(c.Node(master).Self()).Moved
		meet(t, c, master, peer) // it would hear of the copy's address, and announce its own again
		if Until(3*time.Second, func() bool {
			return c.Node(master).Map().Node(c.Node(master).Self()).Moved != before
		}) {
			t.Error("the member has taken the copy's address for the node's")
		}
	})
}

// Two nodes that were made from the same files, such as copies of one machine, are told to meet.
func TestCopiesMeet(t *testing.T) {
	bare(t, 2, func(t *testing.T, c *Cluster) {
		c.Kill(1)
		c.hosts[1].disk = c.hosts[0].disk.Copy()
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		refused(t, c, 0, "copied", "CLUSTER", "MEET", c.IP(1), "7000")
		do(t, c, 1, "CLUSTER", "RESET", "HARD")
		meet(t, c, 0, 1)
		together(t, c, 2, 0, 1)
	})
}

// The files of a node were copied while it was alone, as in the image of a machine. Later a copy is
// started and meets another node of the cluster, as by redis-cli's add-node. The first node may be
// the one whose cluster the others have joined, or one of these.
func TestCopyFromBeforeTheCluster(t *testing.T) {
	for _, how := range []struct{ founder, asked bool }{
		{true, false}, {true, true}, {false, false}, {false, true},
	} {
		bare(t, 4, func(t *testing.T, c *Cluster) {
			const copied, third = 3, 2
			first := 0
			if (c.Node(0).Self() < c.Node(1).Self()) != how.founder {
				first = 1
			}
			c.Kill(copied)
			c.hosts[copied].disk = c.hosts[first].disk.Copy()
			meet(t, c, 0, 1)
			together(t, c, 2, 0, 1)
			meet(t, c, third, 0)
			together(t, c, 3, 0, 1, third)
			do(t, c, first, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			do(t, c, first, "SET", "a", "1")
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			if err := c.Start(copied); err != nil {
				t.Fatal(err)
			}
			from, to := copied, third
			if how.asked {
				from, to = to, from
			}
			time.Sleep(time.Second) // it has noted its address
			refused(t, c, from, "copied", "CLUSTER", "MEET", c.IP(to), "7000")
			time.Sleep(time.Second) // the meeting would be over
			c.Stop(first)
			if err := c.Start(first); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second) // whatever the copy has told the others shows by now
			for h := range copied {
				if err := c.Node(h).Err(); err != nil {
					t.Errorf("%+v: host %d has ended: %v", how, h, err)
				}
			}
			if r := c.Call(first, "GET", "a"); r.Value.String() != "1" {
				t.Errorf("%+v: the key is %q: %v", how, r.Value.String(), r.Err)
			}
		})
	}
}

// The same, but the first node is dead, and the copy is to replace it. It has that node's name in
// its group, and a log in which it is the only voter. It would serve the group's slots empty, and
// the real master would end, since a leader lacks what that one has applied.
func TestCopyFromBeforeTheClusterReplacesTheDead(t *testing.T) {
	for name, how := range map[string]struct{ founder, asked, slots, late, forgotten bool }{
		"of a joiner":            {},
		"of a joiner, asked":     {asked: true},
		"of the founder":         {founder: true},
		"of the founder, asked":  {founder: true, asked: true},
		"with slots":             {founder: true, slots: true},
		"that starts late":       {founder: true, asked: true, late: true},
		"of a forgotten founder": {founder: true, forgotten: true},
	} {
		t.Run(name, func(t *testing.T) {
			bare(t, 5, func(t *testing.T, c *Cluster) {
				const replica, peer, copied = 2, 3, 4
				first := 0
				if (c.Node(0).Self() < c.Node(1).Self()) != how.founder {
					first = 1
				}
				if how.slots { // its level rises
					do(t, c, first, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				}
				c.Kill(copied)
				c.hosts[copied].disk = c.hosts[first].disk.Copy()
				for _, h := range []int{1, replica, peer} {
					do(t, c, h, "CLUSTER", "MEET", c.IP(0), "7000")
				}
				together(t, c, 4, c.allBut(copied)...)
				if !how.slots {
					do(t, c, first, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				}
				id := string(c.Node(first).Self())
				do(t, c, replica, "CLUSTER", "REPLICATE", id)
				settled(t, c)
				c.Kill(first)
				await(t, "the replica serves", func() bool {
					return c.Call(replica, "SET", "a", "1").Err == nil
				})
				if how.forgotten {
					await(t, "it is forgotten", func() bool {
						return c.Call(peer, "CLUSTER", "FORGET", id).Err == nil
					})
				}
				for range 3 { // its terms rise
					back(t, c, copied)
					time.Sleep(time.Second)
					c.Stop(copied)
				}
				from, to := copied, peer
				if how.asked {
					from, to = to, from
				}
				if how.late {
					do(t, c, from, "CLUSTER", "MEET", c.IP(to), "7000")
				}
				back(t, c, copied)
				time.Sleep(2 * time.Second)
				refused(t, c, from, "copied", "CLUSTER", "MEET", c.IP(to), "7000")
				if Until(10*time.Second, func() bool { return c.Node(replica).Err() != nil }) {
					t.Fatalf("the master ends: %v", c.Node(replica).Err())
				}
				if n := len(c.Node(copied).Map().Nodes()); n > 1 {
					t.Fatalf("the copy knows %d nodes", n)
				}
				do(t, c, copied, "CLUSTER", "RESET", "HARD")
				do(t, c, from, "CLUSTER", "MEET", c.IP(to), "7000")
				together(t, c, len(c.Node(peer).Map().Nodes()), copied, peer)
				if got := do(t, c, replica, "GET", "a"); got != "1" {
					t.Errorf("the key is %q", got)
				}
			})
		})
	}
}

// A copy of the founder was reset, and so remembers the cluster as ended. It has joined it since.
// A new node asks it to join, and loses the answer. That node is no copy, though it is listed.
func TestAnswerOfAResetCopyIsLost(t *testing.T) {
	const founder, copied, joiner = 0, 1, 2
	lost := 0
	for at := 20 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		bare(t, 3, func(t *testing.T, c *Cluster) {
			do(t, c, founder, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			c.Kill(copied)
			c.hosts[copied].disk = c.hosts[founder].disk.Copy()
			back(t, c, copied)
			do(t, c, copied, "CLUSTER", "RESET", "HARD")
			do(t, c, copied, "CLUSTER", "MEET", c.IP(founder), "7000")
			c.moveAway(20*time.Millisecond, joiner)
			time.AfterFunc(at, func() { c.Isolate(joiner) })
			meet(t, c, joiner, copied)
			time.Sleep(20 * time.Second) // the meeting is over
			listed := c.Node(founder).Map().Node(c.Node(joiner).Self()) != nil
			if listed && len(c.Node(joiner).Map().Nodes()) == 1 {
				lost++
				c.Net.HealAll()
				together(t, c, 3, c.allBut()...)
			}
		})
	}
	if lost == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// The clone of a machine starts its node before its network is up.
func TestCopyStartsWithoutANetwork(t *testing.T) {
	t.Run("with the data", func(t *testing.T) { testCopyStartsWithoutANetwork(t, true) })
	t.Run("with the config file", func(t *testing.T) { testCopyStartsWithoutANetwork(t, false) })
}

func testCopyStartsWithoutANetwork(t *testing.T, withData bool) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		master := (leader + 1) % 3
		key := keyOf(c.firstSlot(master))
		do(t, c, master, "CLUSTER", "SAVECONFIG")
		c.addHost(3, c.hosts[0].args)
		c.hosts[3].spare, c.hosts[3].disk = true, c.hosts[master].disk.Copy()
		if !withData {
			c.Wipe(3, false)
		}
		do(t, c, master, "SET", key, "1")
		listed := func() *slotmap.Node { return c.Node(leader).Map().Node(c.Node(master).Self()) }
		before := listed()
		c.Isolate(3)
		back(t, c, 3)
		time.Sleep(2 * time.Second) // it has looked for the node in vain
		c.Net.HealAll()
		select {
		case <-c.Node(3).Done():
		case <-c.Node(master).Done():
			t.Errorf("the node ends, and the copy has %q", c.Call(3, "GET", key).Value.String())
		case <-time.After(20 * time.Second):
			t.Error("the copy goes on")
		}
		time.Sleep(5 * time.Second) // the node would hear of what the copy has announced
		if now := listed(); now.Incarnation != before.Incarnation || now.Host != before.Host {
			t.Errorf("the map has %+v in place of %+v", now, before)
		}
		if r := c.Call(master, "GET", key); r.Value.String() != "1" {
			t.Errorf("the node answers %q, %v", r.Value, r.Err)
		}
	})
}

// The same clone is emptied to make a new node, and its network comes up meanwhile. What it asks of
// the cluster would be done to the node, which would delete its keys.
func TestCopyIsEmptiedAsItsNetworkComesUp(t *testing.T) {
	for _, command := range []string{"CLUSTER RESET HARD", "CLUSTER FLUSHSLOTS"} {
		for _, bind := range []string{itself, "0.0.0.0"} {
			t.Run(command+", bind "+bind, func(t *testing.T) {
				simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
					master := (metaLeader(c) + 1) % 3
					key := keyOf(c.firstSlot(master))
					do(t, c, master, "SET", key, "1")
					copied := copyOutOfReach(t, c, master)
					c.hosts[copied].args = []string{"--bind", bind}
					c.Isolate(copied)
					back(t, c, copied)
					time.Sleep(5 * time.Second) // it looks for the node only now and then
					do(t, c, copied, "FLUSHALL")
					time.AfterFunc(1500*time.Millisecond, c.Net.HealAll)
					c.Call(copied, strings.Fields(command)...)
					time.Sleep(10 * time.Second) // the node would have heard of it
					if r := c.Call(master, "GET", key); r.Value.String() != "1" {
						t.Errorf("the node answers %q", r.Value.String())
					}
				})
			})
		}
	}
}

// The same on a machine from which the node has moved away. The map in its files has its address.
func TestFormerMachineIsEmptiedAsItsNetworkComesUp(t *testing.T) {
	for at := time.Duration(0); at < 400*time.Millisecond; at += 100 * time.Millisecond {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			former := (metaLeader(c) + 1) % 3
			key := keyOf(c.firstSlot(former))
			do(t, c, former, "SET", key, "1")
			moved := copyOutOfReach(t, c, former)
			c.Stop(former)
			back(t, c, moved)
			settled(t, c)
			c.Isolate(former)
			back(t, c, former)
			time.Sleep(11 * time.Second) // it relays by now, but has not asked for a newer map yet
			do(t, c, former, "FLUSHALL")
			time.AfterFunc(at, c.Net.HealAll)
			c.Call(former, "CLUSTER", "RESET", "HARD")
			time.Sleep(10 * time.Second) // the node would have heard of it
			if r := c.Call(moved, "GET", key); r.Value.String() != "1" {
				t.Errorf("after %v: the node answers %q", at, r.Value.String())
			}
		}, "--cluster-node-timeout", "5000")
	}
}

// The node runs in a container, and announces its machine's address. In a clone of that machine it
// has the same address inside, and announces the same. So it has nothing new to tell its peers.
func TestCopyWithTheSameAddresses(t *testing.T) {
	for name, emptied := range map[string]bool{"left alone": false, "emptied": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				master := (metaLeader(c) + 1) % 3
				key := keyOf(c.firstSlot(master))
				putInContainer(t, c, master)
				do(t, c, master, "SET", key, "1")
				copied := cloneContainer(t, c, master)
				c.Isolate(copied)
				back(t, c, copied)
				time.Sleep(5 * time.Second) // it has looked for the node in vain
				c.Net.HealAll()
				if emptied {
					c.Call(copied, "FLUSHALL")
					c.Call(copied, "CLUSTER", "RESET", "HARD")
					time.Sleep(10 * time.Second) // the node would have heard of it
				} else {
					awaitEndOfCopy(t, c, copied)
				}
				if r := c.Call(master, "GET", key); r.Value.String() != "1" {
					t.Errorf("the node answers %q", r.Value.String())
				}
			})
		})
	}
}

// The metadata leader dies as the network of such a clone comes up, and only the clone could win.
func TestCopyWithTheSameAddressesIsNotElected(t *testing.T) {
	for at := time.Duration(0); at < 2*time.Second; at += 200 * time.Millisecond {
		simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
			leader := metaLeader(c)
			master, third := (leader+1)%3, (leader+2)%3
			putInContainer(t, c, master)
			time.Sleep(3 * time.Second) // the metadata log stands still
			copied := cloneContainer(t, c, master)
			c.Isolate(copied)
			back(t, c, copied)
			time.Sleep(4*time.Second + at)
			c.Kill(leader)
			c.Net.CutBoth(c.Name(master), c.Name(third)) // so that neither of the two wins
			time.Sleep(time.Second)                      // the leader is missed
			c.Net.HealBoth(c.Name(copied), c.Name(third))
			c.Net.HealBoth(c.Name(copied), c.Name(master))
			if Until(3*time.Second, func() bool { return c.leadsMeta(copied) }) {
				t.Errorf("after %v: the copy leads the metadata group", at)
			}
			awaitEndOfCopy(t, c, copied)
		})
	}
}

// The machine was shut down to be cloned, and the clone starts first. It finds no original. If it
// were elected, the node would not know of that vote. With the witness, which has missed it too, it
// could lead in the same term.
func TestCopyWithTheSameAddressesStartsFirst(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		master := metaLeader(c)
		replica, key := addReplica(t, c, master), keyOf(c.firstSlot(master))
		putInContainer(t, c, master)
		settled(t, c)
		c.Kill(replica) // it misses a write, and so cannot win
		await(t, "a write", func() bool { return c.Call(master, "SET", key, "1").Err == nil })
		copied := cloneContainer(t, c, master)
		c.KillAll()
		c.Net.HealAll()
		back(t, c, replica, copied)
		leads := func() bool { return c.leadsMeta(copied) || c.Call(copied, "GET", key).Err == nil }
		if Until(15*time.Second, leads) {
			t.Error("the copy is elected")
		}
		back(t, c, c.allBut(replica, copied)...)
		awaitCopyEndsAlone(t, c, copied)
		await(t, "the key is served", func() bool {
			return c.Call(master, "GET", key).Value.String() == "1"
		})
	})
}

// Such a clone of the only metadata voter needs no votes. The node will lead in the same term, so
// the learner must not get the clone's entries.
func TestCopyOfTheOnlyVoterStartsFirst(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		master := metaLeader(c)
		peer := 1 - master
		putInContainer(t, c, master)
		copied := cloneContainer(t, c, master)
		c.KillAll()
		c.Net.HealAll()
		back(t, c, peer, copied)
		await(t, "the copy is elected", func() bool { return c.leadsMeta(copied) })
		c.Call(copied, "ACL", "SETUSER", "mallory") // an entry that the node lacks, if it is let in
		time.Sleep(2 * time.Second)                 // it has looked for the node in vain
		originalReturns(t, c, master, peer, copied)
	})
}

// A node that no peer can call is taken for such a clone. The operator can still correct it.
func TestWrongAnnouncedAddressIsCorrected(t *testing.T) {
	oneGroupWithLogs(t, func(t *testing.T, c *Cluster, logs *logBuffer) {
		wrong := (metaLeader(c) + 1) % 3
		c.Stop(wrong)
		c.hosts[wrong].args = []string{"--cluster-announce-ip", "10.9.9.9"}
		back(t, c, wrong)
		wantLogged(t, logs, "no peer reaches this node", c.Name(wrong))
		if info := do(t, c, wrong, "INFO", "raft"); !strings.Contains(info, "pending:no peer reaches") {
			t.Errorf("INFO does not name the cause:\n%s", info)
		}
		do(t, c, wrong, "CONFIG", "SET", "cluster-announce-ip", c.IP(wrong))
		settled(t, c)
		shown(t, c)
	})
}

// The announced name leads to a clone while the node is down, and the clone is elected the metadata
// leader. Then the name leads to the node again. The others' changes would go to the node, which
// does not lead. And RESET on the clone would make the node delete its keys.
func TestAnnouncedNameLeavesACopy(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		master := metaLeader(c)
		peer, h := (master+1)%3, c.hosts[master]
		c.Stop(master)
		h.inner = innerAddr
		h.args = []string{"--bind", "0.0.0.0", "--cluster-announce-ip", h.name + domain}
		back(t, c, master)
		settled(t, c)
		c.Kill(peer) // it misses a change, and so cannot win
		sees(t, c, master, "bob", c.allBut(peer)...)
		copied := cloneContainer(t, c, master)
		c.KillAll()
		c.Net.HealAll()
		h.stale.Store(&staleName{c.IP(copied), time.Now().Add(time.Hour)})
		back(t, c, peer, copied)
		await(t, "the copy is elected", func() bool { return c.leadsMeta(copied) })
		h.stale.Store(nil)
		originalReturns(t, c, master, peer, copied)
	})
}

// originalReturns starts the hosts that are down beside a peer and the copy of a master. The copy
// has to end, and leave a cluster that works.
func originalReturns(t *testing.T, c *Cluster, master, peer, copied int) {
	t.Helper()
	back(t, c, c.allBut(peer, copied)...)
	key := keyOf(c.firstSlot(master))
	await(t, "it serves", func() bool { return c.Call(master, "SET", key, "1").Err == nil })
	awaitCopyEndsAlone(t, c, copied)
	sees(t, c, peer, "alice", c.allBut(copied)...)
	if got := do(t, c, master, "GET", key); got != "1" {
		t.Errorf("the key is %q", got)
	}
}

// The clone of the only metadata voter elects itself while it has no network, and with bind it puts
// its address into its own map. So does any clone that is sent REBUILD-METADATA there.
func TestCopyLeadsTheMetadataAsItsNetworkComesUp(t *testing.T) {
	for name, how := range map[string]struct {
		hosts     int
		bind      string
		restarted bool
	}{
		"the only voter":            {hosts: 2, bind: itself},
		"the only voter, no bind":   {hosts: 2, bind: "0.0.0.0"},
		"the only voter, restarted": {hosts: 2, bind: itself, restarted: true},
		"rebuilt":                   {hosts: 3, bind: itself},
		"rebuilt, no bind":          {hosts: 3, bind: "0.0.0.0"},
		"rebuilt and restarted":     {hosts: 3, bind: itself, restarted: true},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, how.hosts, how.hosts, func(t *testing.T, c *Cluster) {
				master := metaLeader(c)
				key, copied := keyOf(c.firstSlot(master)), copyOutOfReach(t, c, master)
				c.hosts[copied].args = []string{"--bind", how.bind}
				do(t, c, master, "SET", key, "1")
				do(t, c, master, "ACL", "SETUSER", "alice")
				c.Isolate(copied)
				back(t, c, copied)
				c.rebuildMetaIfLeaderless(t, copied)
				time.Sleep(5 * time.Second) // it saves its map
				if how.restarted {
					c.Stop(copied)
					back(t, c, copied)
				}
				c.Net.HealAll()
				awaitCopyEndsAlone(t, c, copied)
				sees(t, c, master, "bob", c.allBut(copied)...)
				if m := c.Node(master).Map(); m.MetaGroup() != 0 {
					t.Error("the cluster follows the copy's rebuild")
				}
				if got := do(t, c, master, "GET", key); got != "1" {
					t.Errorf("the key is %q", got)
				}
			})
		})
	}
}

// A master was cloned while its new replica had no vote. The clone leads alone, and knows where to
// send its log. If it has got the address of a dead node, it reaches itself in place of that peer.
func TestCopyLeadsWithALearner(t *testing.T) {
	for name, replaces := range map[string]bool{"at a new address": false, "at a peer's": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 4, 3, func(t *testing.T, c *Cluster) { testCopyLeadsWithALearner(t, c, replaces) })
		})
	}
}

func testCopyLeadsWithALearner(t *testing.T, c *Cluster, replaces bool) {
	const master, dead = 1, 3
	key, replica := keyOf(c.firstSlot(master)), len(c.hosts)
	c.addHost(replica, c.hosts[0].args)
	back(t, c, replica)
	meet(t, c, replica, master)
	together(t, c, replica+1, replica, master)
	c.slowDisk(replica, 300*time.Millisecond) // so that it takes a while to get its vote
	do(t, c, replica, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
	await(t, "the replica is being sent the log", func() bool {
		return c.Info(master, "connected_slaves", "INFO", "replication") == "1"
	})
	copied := copyOutOfReach(t, c, master)
	c.slowDisk(replica, 0)
	settled(t, c)
	do(t, c, master, "SET", key, "1")
	if replaces {
		c.Kill(dead)
		c.hosts[copied].moveTo(c.IP(dead))
	}
	c.Isolate(copied)
	back(t, c, copied)
	await(t, "the copy leads", func() bool { return c.Call(copied, "SET", key, "2").Err == nil })
	time.Sleep(5 * time.Second) // it looks for the node only now and then
	c.Net.HealAll()
	awaitCopyEndsAlone(t, c, copied)
	do(t, c, master, "SET", key, "3")
	if replaces {
		back(t, c, dead)
	}
	settled(t, c)
}

// A clone gets the address of a dead node, and is sent REBUILD-METADATA before its network is up.
// That it reaches itself at a peer's address does not show that the network works.
func TestCopyAtAPeersAddress(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		master := metaLeader(c)
		dead := (master + 1) % 3
		key, copied := keyOf(c.firstSlot(master)), copyOutOfReach(t, c, master)
		do(t, c, master, "SET", key, "1")
		c.Kill(dead)
		c.hosts[copied].moveTo(c.IP(dead))
		c.Isolate(copied)
		back(t, c, copied)
		c.rebuildMetaIfLeaderless(t, copied)
		time.Sleep(5 * time.Second) // it has put its address into its map
		c.Net.HealAll()
		awaitCopyEndsAlone(t, c, copied)
		if got := do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	})
}

// A clone without a network is made to serve, as for a look at its keys. During the TAKEOVER it
// calls itself by its id, which does not show that the network works either.
func TestCopyTakesOverWithoutANetwork(t *testing.T) {
	simulate(t, 4, 3, func(t *testing.T, c *Cluster) {
		const master = 0 // host 3 is its replica
		key, copied := keyOf(c.firstSlot(master)), copyOutOfReach(t, c, master)
		do(t, c, master, "SET", key, "1")
		c.Isolate(copied)
		back(t, c, copied)
		c.rebuildMetaIfLeaderless(t, copied)
		await(t, "the copy takes over", func() bool {
			return c.Call(copied, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
		})
		c.Net.HealAll()
		await(t, "one of the two ends", func() bool {
			return c.Node(copied).Err() != nil || c.Node(master).Err() != nil
		})
		if err := c.Node(master).Err(); err != nil {
			t.Fatalf("the node ends, and the copy has %q", c.Call(copied, "GET", key).Value.String())
		}
		awaitCopyEndsAlone(t, c, copied)
		if got := do(t, c, master, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	})
}

// A node and its clone start together, and their network comes up late. So neither is checked.
func TestCopyAndOriginalStartWithoutANetwork(t *testing.T) {
	for _, bind := range []string{itself, "0.0.0.0"} {
		for at := time.Duration(0); at < 2*time.Second; at += 400 * time.Millisecond {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				master := (metaLeader(c) + 1) % 3
				key, copied := keyOf(c.firstSlot(master)), copyOutOfReach(t, c, master)
				c.hosts[copied].args = []string{"--bind", bind}
				do(t, c, master, "SET", key, "1")
				c.Stop(master)
				c.Isolate(master)
				c.Isolate(copied)
				back(t, c, copied)
				back(t, c, master)
				// Both call their peers only now and then; at decides whose turn comes first.
				time.Sleep(5*time.Second + at)
				c.moveAway(40*time.Millisecond, master) // so that the copy is the first to call
				c.Net.HealAll()
				awaitCopyEndsAlone(t, c, copied)
			})
		}
	}
}

// A zone was down, and one of its nodes has moved. Its former machine comes back with a peer that
// has missed the move, and is checked by that one. It must not keep the node from starting.
func TestFormerMachineAndAStalePeer(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const former, stale = 1, 2
		id, key := c.Node(former).Self(), keyOf(c.firstSlot(former))
		moved := copyOutOfReach(t, c, former)
		c.Kill(former, stale)
		c.Net.HealAll()
		back(t, c, moved)
		await(t, "it has moved, and serves", func() bool {
			return c.Node(moved).Map().Node(id).Host == c.IP(moved) &&
				c.Call(moved, "SET", key, "1").Err == nil
		})
		do(t, c, moved, "CLUSTER", "SAVECONFIG")
		cutOffTogether(c, former, stale)
		back(t, c, stale)
		back(t, c, former)
		time.Sleep(5 * time.Second) // they call the others only now and then
		c.Kill(moved)
		c.Net.HealBoth(c.Name(moved), c.Name(former))
		c.Net.HealBoth(c.Name(moved), c.Name(stale))
		back(t, c, moved)
		c.Net.HealAll()
		awaitCopyEndsAlone(t, c, former)
		if got := do(t, c, moved, "GET", key); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// A clone is checked by a peer that is cut off with it, and is emptied as the others come in reach.
func TestCopyIsCheckedByACutOffPeer(t *testing.T) {
	for _, command := range []string{"CLUSTER RESET HARD", "CLUSTER FLUSHSLOTS"} {
		t.Run(command, func(t *testing.T) {
			for at := time.Second; at < 3*time.Second; at += 300 * time.Millisecond {
				simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
					master, peer := (metaLeader(c)+1)%5, (metaLeader(c)+2)%5
					key := keyOf(c.firstSlot(master))
					do(t, c, master, "SET", key, "1")
					copied := copyOutOfReach(t, c, master)
					cutOffTogether(c, copied, peer)
					back(t, c, copied)
					time.Sleep(5 * time.Second) // it looks for the node only now and then
					do(t, c, copied, "FLUSHALL")
					time.AfterFunc(at, c.Net.HealAll)
					for range 3 {
						c.Call(copied, strings.Fields(command)...)
					}
					time.Sleep(5 * time.Second) // the node would have heard of it
					if r := c.Call(master, "GET", key); r.Value.String() != "1" {
						t.Errorf("after %v: the node answers %q", at, r.Value.String())
					}
				}, "--cluster-require-full-coverage", "no")
			}
		})
	}
}

// cutOffTogether leaves two hosts only the link between them.
func cutOffTogether(c *Cluster, a, b int) {
	c.Isolate(a)
	c.Isolate(b)
	c.Net.HealBoth(c.Name(a), c.Name(b))
}

// awaitCopyEndsAlone stops a copy when it has ended, and checks that no other node has.
func awaitCopyEndsAlone(t *testing.T, c *Cluster, copied int) {
	t.Helper()
	await(t, "the copy ends", func() bool { return c.Node(copied).Err() != nil })
	time.Sleep(time.Second) // it takes a while to stop
	c.Stop(copied)
	time.Sleep(5 * time.Second) // whatever it has sent the others shows by now
	for _, h := range c.allBut(copied) {
		if n := c.Node(h); n != nil && n.Err() != nil {
			t.Fatalf("host %d ends: %v", h, n.Err())
		}
	}
}

// innerAddr is the address that each machine gives its first container.
const innerAddr = "172.17.0.2"

// putInContainer restarts a node behind address translation, with its machine's address announced.
func putInContainer(t *testing.T, c *Cluster, i int) {
	t.Helper()
	id, h := c.Node(i).Self(), c.hosts[i]
	c.Stop(i)
	h.inner = innerAddr
	h.args = slices.Concat(h.args, []string{"--bind", "0.0.0.0", "--cluster-announce-ip", c.IP(i)})
	back(t, c, i)
	await(t, "the map has the inner address", func() bool {
		return c.Node(i).Map().Node(id).Host == innerAddr
	})
}

// A master without a replica was cloned, and has got one since. The clone leads by its own log, and
// its network comes up late. If it learned of the replica it would send it that log. If the map
// took its term, the replica's election in the same term would never be shown.
func TestCopyLeadsAsItsNetworkComesUp(t *testing.T) {
	for name, restarted := range map[string]bool{"in a later term": false, "in the same": true} {
		t.Run(name, func(t *testing.T) {
			for at := 11 * time.Second; at < 19*time.Second; at += 700 * time.Millisecond {
				simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
					testCopyLeads(t, c, restarted, at)
				}, "--cluster-node-timeout", "5000")
			}
		})
	}
}

func testCopyLeads(t *testing.T, c *Cluster, restarted bool, networkAt time.Duration) {
	leader := metaLeader(c)
	master := (leader + 1) % 3
	key, copied := keyOf(c.firstSlot(master)), copyOutOfReach(t, c, master)
	if restarted {
		c.Stop(master)
		back(t, c, master)
	}
	addReplica(t, c, master)
	do(t, c, master, "SET", key, "1")
	term := func() uint64 { return c.Node(leader).Map().Group(groupOf(c, master)).Term }
	before := term()
	c.Isolate(copied)
	back(t, c, copied)
	time.Sleep(networkAt)
	// The copy does not reach the node, so that only the peers' refusals end it.
	for _, h := range c.allBut(master, copied) {
		c.Net.HealBoth(c.Name(copied), c.Name(h))
	}
	awaitCopyEndsAlone(t, c, copied)
	if now := term(); now != before {
		t.Fatalf("after %v: the map has term %d in place of %d", networkAt, now, before)
	}
}

// The same after a failover to that replica, and the clone may have its original's addresses. It
// fetches the present map, as any node without a metadata leader does, and finds another master.
func TestCopyLeadsBesideANewMaster(t *testing.T) {
	for name, container := range map[string]bool{"in a container": true, "on a machine": false} {
		t.Run(name, func(t *testing.T) {
			for at := 11 * time.Second; at < 14*time.Second; at += 300 * time.Millisecond {
				simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
					testCopyLeadsBesideANewMaster(t, c, container, at)
				})
			}
		})
	}
}

func testCopyLeadsBesideANewMaster(
	t *testing.T, c *Cluster, container bool, networkAt time.Duration,
) {
	const first = 1 // not host 0, whose arguments the replica gets
	if container {
		putInContainer(t, c, first)
	}
	copied := copyOutOfReach(t, c, first)
	c.hosts[copied].inner, c.hosts[copied].args = c.hosts[first].inner, c.hosts[first].args
	second := addReplica(t, c, first)
	do(t, c, second, "CLUSTER", "FAILOVER")
	settled(t, c)
	term := func() uint64 { return c.Node(0).Map().Group(groupOf(c, first)).Term }
	before := term()
	c.Isolate(copied)
	back(t, c, copied)
	time.Sleep(time.Second) // its term rises with each start
	c.Stop(copied)
	back(t, c, copied)
	time.Sleep(networkAt)
	c.Net.HealAll()
	awaitCopyEndsAlone(t, c, copied)
	if now := term(); now != before {
		t.Fatalf("after %v: the map has term %d in place of %d", networkAt, now, before)
	}
}

// addReplica adds a host that replicates a master.
func addReplica(t *testing.T, c *Cluster, master int) int {
	t.Helper()
	i, nodes := len(c.hosts), len(c.Node(master).Map().Nodes())
	c.addHost(i, c.hosts[0].args)
	back(t, c, i)
	meet(t, c, i, master)
	together(t, c, nodes+1, i, master)
	do(t, c, i, "CLUSTER", "REPLICATE", string(c.Node(master).Self()))
	settled(t, c)
	return i
}

// The copy reaches the cluster, but not the node. The others do, and refuse it.
func TestCopyDoesNotReachTheNode(t *testing.T) {
	for name, how := range map[string]struct {
		wiped     bool
		roundTrip time.Duration
	}{
		"with the data":                 {},
		"with the config file":          {wiped: true},
		"distant, with the data":        {roundTrip: 260 * time.Millisecond},
		"distant, with the config file": {wiped: true, roundTrip: 260 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
				leader := metaLeader(c)
				master := (leader + 1) % 3
				before := c.Node(leader).Map().Node(c.Node(master).Self())
				copied := copyOutOfReach(t, c, master)
				if how.wiped {
					c.Wipe(copied, false)
				}
				c.moveAway(how.roundTrip, 0, 1, 2)
				if how.wiped { // it is refused when it asks for its new incarnation
					back(t, c, copied)
					awaitEndOfCopy(t, c, copied)
				} else {
					refusedAsCopy(t, c, copied)
				}
				if Until(5*time.Second, func() bool {
					now := c.Node(leader).Map().ByServerID(before.ServerID())
					return now == nil || now.Moved != before.Moved || c.Node(master).Err() != nil
				}) {
					t.Error("it has taken the node's place")
				}
			}, "--cluster-node-timeout", "2000")
		})
	}
}

// copyOutOfReach adds a host that has the files of another one, and no link to it.
func copyOutOfReach(t *testing.T, c *Cluster, of int) int {
	t.Helper()
	do(t, c, of, "CLUSTER", "SAVECONFIG")
	i := len(c.hosts)
	c.addHost(i, c.hosts[0].args)
	c.hosts[i].spare, c.hosts[i].disk = true, c.hosts[of].disk.Copy()
	c.Net.CutBoth(c.Name(i), c.Name(of))
	return i
}

// cloneContainer is copyOutOfReach for a node in a container: the copy has the same addresses.
func cloneContainer(t *testing.T, c *Cluster, of int) int {
	t.Helper()
	i := copyOutOfReach(t, c, of)
	c.hosts[i].inner, c.hosts[i].args = c.hosts[of].inner, c.hosts[of].args
	return i
}

func refusedAsCopy(t *testing.T, c *Cluster, i int) {
	t.Helper()
	if err := c.Start(i); err == nil || !strings.Contains(err.Error(), "another process runs") {
		t.Fatalf("the start of the copy: %v", err)
	}
}

func awaitEndOfCopy(t *testing.T, c *Cluster, i int) {
	t.Helper()
	select {
	case <-c.Node(i).Done():
	case <-time.After(30 * time.Second):
		t.Error("the copy goes on")
	}
	c.Kill(i)
}

// A master does not reach its replica, and so takes the address of a copy, which the others refuse.
// It has to find the replica again when the link works.
func TestOnePeerBelievesACopy(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		master, replica := 0, 3
		if c.leadsMeta(master) || c.leadsMeta(replica) {
			master, replica = 1, 4
		}
		copied := copyOutOfReach(t, c, replica)
		c.Net.CutBoth(c.Name(master), c.Name(replica))
		c.Isolate(copied)
		c.Net.HealBoth(c.Name(master), c.Name(copied))
		back(t, c, copied)
		await(t, "the master calls the copy", func() bool {
			c.Net.Reset(c.Name(master), c.Name(replica))
			info := c.Call(copied, "INFO", "replication").Value.String()
			return strings.Contains(info, "master_link_status:up")
		})
		c.Net.HealBoth(c.Name(2), c.Name(copied))
		awaitEndOfCopy(t, c, copied)
		c.Net.HealAll()
		do(t, c, master, "SET", keyOf(c.firstSlot(master)), "1")
		await(t, "the replica has the key", func() bool {
			return c.Call(replica, "DBSIZE").Value.Integer() == 1
		})
	})
}

// A node was cut off while a copy took its place. It must not take that back: the copy has
// acknowledged writes since.
func TestReplacedNodeEnds(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		master := (leader + 1) % 3
		id, copied := c.Node(master).Self(), copyOutOfReach(t, c, master)
		replaced := func() bool { return c.Node(leader).Map().Node(id).Host == c.IP(copied) }
		c.Isolate(master)
		began := time.Now()
		back(t, c, copied)
		await(t, "the map has the new address", replaced)
		if took := time.Since(began); took > 2500*time.Millisecond {
			t.Errorf("a move away from a silent address took %v", took)
		}
		for i := range copied {
			c.Net.Reset(c.Name(master), c.Name(i))
		}
		c.Net.HealAll()
		awaitEndOfCopy(t, c, master)
		if err := c.Node(copied).Err(); err != nil || !replaced() {
			t.Errorf("the node has taken its place back: %v", err)
		}
	})
}

// A master has moved to another machine, and serves there. The map cannot show that, since most
// nodes are down. The former machine starts with the old files, and answers while it asks its
// peers. It must not be taken for the node.
func TestFormerMachineStartsSlowly(t *testing.T) {
	const peer, former, moved = 0, 1, 5
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		id, key := c.Node(former).Self(), keyOf(c.firstSlot(former))
		copyOutOfReach(t, c, former)
		c.Kill(c.allBut(peer)...)
		c.Net.HealAll()
		back(t, c, moved)
		await(t, "it serves", func() bool { return c.Call(moved, "SET", key, "1").Err == nil })
		meet(t, c, moved, peer) // which now has the new address
		if c.Node(peer).Map().Node(id).Host != c.IP(former) {
			t.Fatal("the map has the new address: this shows nothing")
		}
		c.Net.Delay(c.Name(peer), c.Name(former), 80*time.Millisecond)
		// It is started again and again: the node calls that address only now and then.
		for range 40 {
			refusedAsCopy(t, c, former)
		}
		if err := c.Node(moved).Err(); err != nil {
			t.Fatalf("the node with the key ends: %v", err)
		}
	})
}

// One peer refuses a copy, but the metadata leader does not reach the node. The copy takes a while
// to stop, and must not ask the leader meanwhile.
func TestRefusedCopyAsksNoFurther(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		leader := metaLeader(c)
		master := (leader + 1) % 3
		id, copied := c.Node(master).Self(), copyOutOfReach(t, c, master)
		c.Net.CutBoth(c.Name(leader), c.Name(master))
		c.Isolate(copied)
		back(t, c, copied)
		for _, h := range c.allBut(master, copied) {
			c.Net.HealBoth(c.Name(copied), c.Name(h))
		}
		await(t, "the copy is refused", func() bool { return c.Node(copied).Err() != nil })
		replaced := func() bool { return c.Node(leader).Map().Node(id).Host != c.IP(master) }
		if Until(10*time.Second, replaced) {
			t.Error("it has taken the node's place")
		}
	})
}

// Of two nodes only one votes in the metadata group. Its copy needs nobody to be elected, and must
// not get to send the other node its old log.
func TestCopyOfTheOnlyVoter(t *testing.T) {
	simulate(t, 2, 2, func(t *testing.T, c *Cluster) {
		voter := metaLeader(c)
		copied := copyOutOfReach(t, c, voter)
		c.Net.HealAll()
		do(t, c, voter, "ACL", "SETUSER", "alice")
		refusedAsCopy(t, c, copied)
		other := c.Node(1 - voter)
		if Until(5*time.Second, func() bool { return other.Err() != nil }) {
			t.Fatalf("the other node ends: %v", other.Err())
		}
	})
}

// A master's old machine starts when a new one has rejoined with its config file, and has taken
// over. It has to find that one at the start, as a copy does, although the incarnations differ.
func TestReplacedIncarnationStartsAgain(t *testing.T) {
	simulate(t, 3, 3, func(t *testing.T, c *Cluster) {
		old, _ := replaceMachine(t, c)
		c.Kill(old)
		c.Net.HealAll()
		refusedAsCopy(t, c, old)
	})
}

// The same while the new machine is down. The map that the old one fetches names its id as the
// origin of the TAKEOVER. It must not begin that generation a second time.
func TestReplacedIncarnationIsNoOrigin(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const old, replica = 2, 5
		group, id := groupOf(c, old), string(c.Node(replica).Self())
		fresh := copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Kill(old, replica)
		back(t, c, fresh)
		takeOver(t, c, fresh)
		do(t, c, 0, "CLUSTER", "FORGET", id)
		startWithoutSuccessor(t, c, old, fresh, group)
	}, "--cluster-require-full-coverage", "no")
}

// The new machine has moved to another group since. The old one has the only copy of the keys from
// before the TAKEOVER, and must not delete it as a former member would.
func TestReplacedIncarnationKeepsItsKeys(t *testing.T) {
	simulate(t, 4, 3, func(t *testing.T, c *Cluster) {
		const old, next = 2, 3
		group, id := groupOf(c, old), c.Node(old).Self()
		fresh := copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Kill(old)
		back(t, c, fresh)
		takeOver(t, c, fresh)
		await(t, "the group has a replica", func() bool {
			return c.Call(next, "CLUSTER", "REPLICATE", string(id)).Err == nil
		})
		await(t, "the new machine has moved", func() bool {
			c.Call(fresh, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
			c.Call(next, "CLUSTER", "FAILOVER")
			m := c.Node(0).Map()
			return m.Node(id).Group != group && m.Group(group).Leader == c.Node(next).Self()
		})
		startWithoutSuccessor(t, c, old, fresh, group)
	}, "--cluster-require-full-coverage", "no")
}

// startWithoutSuccessor checks that the last group's old master takes no write and keeps its store.
func startWithoutSuccessor(t *testing.T, c *Cluster, old, fresh int, group slotmap.GroupID) {
	t.Helper()
	c.Kill(fresh)
	c.Net.HealAll()
	for range 2 { // the second time with the fetched map in its config file
		back(t, c, old)
		if Until(3*time.Second, func() bool { return c.Call(old, "SET", "a", "lost").Err == nil }) {
			t.Error("the old machine takes a write")
		}
		names, err := c.hosts[old].disk.GroupNames()
		if !slices.Contains(names, "group-"+string(group)) {
			t.Fatalf("its stores are %v: %v", names, err)
		}
		c.Kill(old)
	}
}

// Two nodes of five are left, and have rebuilt the metadata group: one has the only vote. Its copy
// takes a while to load its keys, and must not send the other node its old log meanwhile.
func TestCopyOfTheOnlyVoterAfterARebuild(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const voter, other = 0, 1
		c.Kill(c.allBut(voter, other)...)
		c.rebuildMeta(t, voter)
		await(t, "the other node follows", func() bool {
			return c.Call(other, "ACL", "SETUSER", "alice").Err == nil
		})
		copied := copyOutOfReach(t, c, voter)
		c.Net.HealAll()
		do(t, c, other, "ACL", "SETUSER", "bob")
		c.hosts[copied].disk.SetFault(func(what, name string) error {
			if what == "open" && strings.HasPrefix(name, "group-") {
				time.Sleep(4 * time.Second) // it has many keys
			}
			return nil
		})
		refusedAsCopy(t, c, copied)
		if Until(5*time.Second, func() bool { return c.Node(other).Err() != nil }) {
			t.Errorf("the other node ends: %v", c.Node(other).Err())
		}
	})
}

// The new machine has taken over, given the slots away, and become the master of their new group.
// The map that the old machine fetches has no later generation of its group, which has ended.
func TestReplacedMasterOfAnEndedGroup(t *testing.T) {
	simulate(t, 3, 2, func(t *testing.T, c *Cluster) {
		const old = 1
		group, id := groupOf(c, old), c.Node(old).Self()
		do(t, c, old, "SET", "a", "old")
		fresh := copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Kill(old)
		back(t, c, fresh)
		takeOver(t, c, fresh)
		do(t, c, fresh, "SET", "a", "new")
		await(t, "the group ends", func() bool {
			c.Call(fresh, "CLUSTER", "REBALANCE", "WEIGHT", string(id)+"=0")
			c.Call(fresh, "CLUSTER", "REPLICATE", string(c.Node(0).Self()))
			return c.Node(fresh).Map().Group(group) == nil
		})
		await(t, "the new machine is the master", func() bool {
			c.Call(fresh, "CLUSTER", "FAILOVER")
			return c.all(func(i int) bool { return c.Node(i).Map().GroupOf(id).Leader == id })
		})
		c.slowDisk(old, 5*time.Millisecond)
		back(t, c, old)
		if r := c.Call(old, "GETSET", "a", "lost"); r.Err == nil {
			t.Errorf("the old machine takes a write, and answers %q", r.Value.String())
		}
		if Until(5*time.Second, func() bool { return c.Info(old, "db0", "INFO", "keyspace") == "" }) {
			t.Error("it has deleted its keys")
		}
	}, "--cluster-require-full-coverage", "no")
}

// The old machine is refused under its incarnation, and asks again by address. Over distant links
// the two calls together take longer than one may.
func TestReplacedMachineEndsOverDistantLinks(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		n := NewNemesis(c, &Schedule{Trip: 80 * time.Millisecond})
		defer n.commands.Wait()
		n.Play()
		if how := n.replace(Step{D: 10 * time.Second}, 2); how != "done" || len(n.Wrong()) > 0 {
			t.Error(how, n.Wrong())
		}
	})
}
