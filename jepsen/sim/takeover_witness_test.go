package sim

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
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

// writeInTwoGenerations has the master old set a key to 1, and kills it. Its replica second takes
// the group over, and sets laterKey to 2.
func writeInTwoGenerations(t *testing.T, c *Cluster, old, second int, key, laterKey string) {
	t.Helper()
	do(t, c, old, "SET", key, "1")
	do(t, c, old, "WAIT", "1", "5000")
	_, firstWitness := loseMajority(t, c, second)
	back(t, c, firstWitness)
	do(t, c, second, "SET", laterKey, "2")
}

// secondMasterIsLost rebuilds a group, and loses its new master before the old one has copied its
// data. takeover then has the old master, origin, take the group over, which must keep the writes
// of both masters. Its first store of the third generation is named next.
func secondMasterIsLost(
	t *testing.T, takeover func(t *testing.T, c *Cluster, origin, witness int, next string),
) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const old, second = 2, 5
		writeInTwoGenerations(t, c, old, second, "{a}first", "{a}second")
		group := groupOf(c, second)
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

// The witness's node restarts with a map from before the TAKEOVER, and opens the witness again.
// That takes longer than the origin asks a node that is silent.
func TestTakeoverWaitsUntilTheWitnessIsClosed(t *testing.T) {
	secondMasterIsLost(t, func(t *testing.T, c *Cluster, origin, witness int, next string) {
		started := make(chan error, 1)
		c.fill(witness, "", "config") // so that it does not save the new map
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

// The witness's disk is full, so that its store does not open again once it is closed. The command
// is refused if that is known, and otherwise the rebuild waits.
func TestTakeoverWaitsForRoomOnTheWitness(t *testing.T) {
	secondMasterIsLost(t, func(t *testing.T, c *Cluster, origin, witness int, _ string) {
		c.hosts[witness].full.Store(true)
		refusedForLong(t, c, origin, "has a full disk")
		c.hosts[witness].full.Store(false)
		c.fill(witness, "witness-", "open")
		beginTakeover(t, c, origin)
		makeRoomLate(c, witness)
	})
}

// The origin waits for room on the witness, and is lost. The next origin has no record of that
// witness, since it is of an older generation, and waits too.
func TestNextOriginWaitsForRoomOnTheWitness(t *testing.T) {
	t.Run("running", func(t *testing.T) { testNextOriginWaitsForRoom(t, false) })
	t.Run("restarted", func(t *testing.T) { testNextOriginWaitsForRoom(t, true) })
}

func testNextOriginWaitsForRoom(t *testing.T, restart bool) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const master, first, second = 0, 2, 4 // slot 3300: hosts 0, 2, 4 and 6
		group := groupOf(c, master)
		witness := c.witnessOf(master, group)
		do(t, c, master, "INCR", "b")
		do(t, c, master, "WAIT", "3", "5000")
		c.Kill(first, second)
		do(t, c, master, "INCR", "b")
		await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
		c.Kill(master, 6)
		c.fill(witness, "witness-", "open")
		for _, origin := range []int{first, second} {
			back(t, c, origin)
			c.rebuildMetaIfLost(t, 1)
			beginTakeover(t, c, origin)
			if origin == first {
				c.Kill(first)
			}
		}
		if restart {
			restartOnFullDisk(t, c, witness)
		}
		makeRoomLate(c, witness)
		awaitValue(t, c, second, "b", "2")
	}, "--cluster-require-full-coverage", "no")
}

// The origin is the witness's own node, which the command neither asks nor records.
func TestTakeoverWaitsForRoomOnItsOwnWitness(t *testing.T) {
	t.Run("running", func(t *testing.T) { testRoomOnOwnWitness(t, false) })
	t.Run("restarted", func(t *testing.T) { testRoomOnOwnWitness(t, true) })
}

func testRoomOnOwnWitness(t *testing.T, restart bool) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		witness := witnessJoinsLostGroup(t, c, func(master int) { do(t, c, master, "SET", "a", "1") })
		c.fill(witness, "witness-"+string(groupOf(c, witness)), "open")
		beginTakeover(t, c, witness)
		if restart {
			restartOnFullDisk(t, c, witness)
		}
		makeRoomLate(c, witness)
		awaitValue(t, c, witness, "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// restartOnFullDisk restarts a witness's node, which then cannot tell where that log ends.
func restartOnFullDisk(t *testing.T, c *Cluster, witness int) {
	t.Helper()
	c.Kill(witness)
	back(t, c, witness)
}

// makeRoomLate ends the fault of a host's disk after a long time.
func makeRoomLate(c *Cluster, host int) {
	time.Sleep(loadingTime) // longer than other failures to open are waited for
	c.hosts[host].disk.SetFault(nil)
}

// awaitValue waits until a host serves a key, and checks its value.
func awaitValue(t *testing.T, c *Cluster, host int, key, want string) {
	t.Helper()
	await(t, "a master", func() bool { return c.Call(host, "GET", key).Err == nil })
	if got := do(t, c, host, "GET", key); got != want {
		t.Errorf("the key is %q", got)
	}
}

// refusedForLong expects that a TAKEOVER is refused for ten seconds, in the end with this text.
func refusedForLong(t *testing.T, c *Cluster, host int, text string) {
	t.Helper()
	Until(10*time.Second, func() bool {
		return c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil
	})
	refused(t, c, host, text, "CLUSTER", "FAILOVER", "TAKEOVER")
}

// A node without keys has taken a group over, and is lost. The old master comes back with the only
// copy of the keys, which its TAKEOVER must not replace unasked by what the witness has.
func TestTakeoverKeepsKeysThatTheWitnessNeverHad(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const old, empty = 2, 5
		do(t, c, old, "SET", "a", "1")
		takeOverWithoutKeys(t, c, old, empty)
		await(t, "a witness", func() bool { return c.witnessHasAll(empty) })
		witness := c.witnessOf(empty, groupOf(c, empty))
		c.Kill(empty)
		back(t, c, old)
		refusedForLong(t, c, old, "began anew")
		c.Kill(witness)
		takeOver(t, c, old)
		if got := do(t, c, old, "GET", "a"); got != "1" {
			t.Errorf("the key is %q", got)
		}
	}, "--cluster-require-full-coverage", "no")
}

// takeOverWithoutKeys kills the master old. Its replica and its witness lose their disks, and the
// replica takes the group over.
func takeOverWithoutKeys(t *testing.T, c *Cluster, old, empty int) {
	t.Helper()
	first := c.witnessOf(old, groupOf(c, old))
	do(t, c, old, "CLUSTER", "SAVECONFIG")
	c.Kill(old, empty, first)
	c.Wipe(empty, false)
	c.Wipe(first, false)
	back(t, c, empty, first)
	c.rebuildMetaIfLost(t, c.allBut(old, empty, first)[0])
	takeOver(t, c, empty)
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

// leaveOnlyTheWitness kills host 2 and its only replica when their witness has the whole log. A
// node without their keys, origin, then joins the group.
func leaveOnlyTheWitness(t *testing.T, c *Cluster) (origin, witness int) {
	t.Helper()
	const master, replica = 2, 5
	lost, witness := c.Node(master).Self(), c.witnessOf(master, groupOf(c, master))
	await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
	c.Kill(master, replica)
	origin = 3
	if witness == origin {
		origin = 4
	}
	await(t, "REPLICATE", func() bool {
		return c.Call(origin, "CLUSTER", "REPLICATE", string(lost)).Err == nil
	})
	return origin, witness
}

// A master and its only replica are lost, and a node without their keys takes the group over. It
// gets them from the witness. If that has cut its log, the command is refused.
func TestTakeoverWithTheWitnessAlone(t *testing.T) {
	for name, cut := range map[string]bool{"the log is whole": false, "the log is cut": true} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				const master = 2
				do(t, c, master, "SET", "a", "1")
				if cut {
					countSlowly(t, c, master, "a", 500)
				}
				origin, _ := leaveOnlyTheWitness(t, c)
				if cut {
					refusedForLong(t, c, origin, "has deleted the log")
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

// threeVotersAreLost leaves of five voters a replica that lags, origin, and the witness, whose log
// is cut but continues the replica's. takeover must keep the writes that only the witness has.
func threeVotersAreLost(
	t *testing.T, takeover func(t *testing.T, c *Cluster, origin, witness int),
) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const master, origin, writes = 0, 2, 500 // slot 3300: hosts 0, 2, 4 and 6
		countSlowly(t, c, master, "b", writes-10)
		c.Kill(origin)
		countSlowly(t, c, master, "b", 10)
		await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
		lost := []slotmap.NodeID{c.Node(master).Self(), c.Node(4).Self(), c.Node(6).Self()}
		witness := c.witnessOf(master, groupOf(c, master))
		c.Kill(master, 4, 6)
		back(t, c, origin)
		c.rebuildMetaIfLost(t, 1)
		awaitFailed(t, c, lost...)
		takeover(t, c, origin, witness)
		awaitValue(t, c, origin, "b", strconv.Itoa(writes))
	}, "--cluster-require-full-coverage", "no",
		"--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// One TAKEOVER is enough, though the witness has its writes from a voter that does not answer.
func TestTakeoverOnAVoterThatLags(t *testing.T) {
	threeVotersAreLost(t, func(t *testing.T, c *Cluster, origin, _ int) {
		do(t, c, origin, "CLUSTER", "FAILOVER", "TAKEOVER")
	})
}

// The origin is a former master, whose last entry was never committed. The witness has cut its log,
// but still has all that comes after the entries that they have in common.
func TestTakeoverOnAVoterWithAnUncommittedEntry(t *testing.T) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const origin, slot, writes = 0, 3300, 500 // hosts 0, 2, 4 and 6
		countSlowly(t, c, origin, "b", writes-10)
		c.Isolate(origin)
		c.Call(origin, "INCRBY", "b", "1000") // never acknowledged
		c.Kill(origin)
		await(t, "a new master", func() bool { return c.Master(slot) >= 0 })
		c.Net.HealAll()
		master := c.Master(slot)
		countSlowly(t, c, master, "b", 10)
		await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
		lost := []slotmap.NodeID{c.Node(2).Self(), c.Node(4).Self(), c.Node(6).Self()}
		c.Kill(2, 4, 6)
		back(t, c, origin)
		c.rebuildMetaIfLost(t, 1)
		awaitFailed(t, c, lost...)
		takeOver(t, c, origin)
		awaitValue(t, c, origin, "b", strconv.Itoa(writes))
	}, "--cluster-require-full-coverage", "no",
		"--raft-snapshot-entries", "100", "--raft-trailing-entries", "10")
}

// The origin is restarted before it has copied anything, and does not reach the witness at first.
// It still knows that it has to wait for that node.
func TestTakeoverRemembersTheWitness(t *testing.T) {
	threeVotersAreLost(t, func(t *testing.T, c *Cluster, origin, witness int) {
		var cut atomic.Bool
		c.hosts[origin].disk.SetFault(func(what, name string) error {
			if what == "group" && strings.HasPrefix(name, "group-") && !cut.Swap(true) {
				c.Net.CutBoth(c.Name(origin), c.Name(witness))
				return syscall.ENOSPC
			}
			return nil
		})
		var command sync.WaitGroup
		command.Go(func() { c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER") })
		await(t, "the new generation", cut.Load)
		c.Kill(origin)
		command.Wait()
		time.AfterFunc(5*time.Second, c.Net.HealAll)
		back(t, c, origin)
	})
}

// A node has the store of a witness that it does not run, as after a removal that has failed. A
// TAKEOVER does not wait for ever for that witness to close.
func TestTakeoverBesideALeftoverWitness(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, replica = 2, 5
		group := groupOf(c, master)
		other := c.allBut(master, replica, c.witnessOf(master, group))[0]
		store, err := c.hosts[other].disk.OpenGroup("witness-"+string(group), persistence.GroupOptions{})
		if err != nil || store.Close() != nil {
			t.Fatalf("no store is left over: %v", err)
		}
		c.Kill(master, c.witnessOf(master, group))
		await(t, "a master", func() bool {
			c.Call(replica, "CLUSTER", "FAILOVER", "TAKEOVER")
			return c.Call(replica, "GET", "a").Err == nil
		})
	}, "--cluster-require-full-coverage", "no")
}

// What only the witness has takes half a minute over a link of 256 kbit/s.
func TestTakeoverCopiesOverANarrowLink(t *testing.T) {
	testTakeoverOverANarrowLink(t, func(*testing.T, *Cluster, int, int) {})
}

// The witness is cut off for a moment, and marked as failed, after ten seconds of one answer.
func TestTakeoverAsksAgainAfterALongAnswerBreaks(t *testing.T) {
	testTakeoverOverANarrowLink(t, func(t *testing.T, c *Cluster, origin, witness int) {
		c.Isolate(witness)
		defer c.Net.HealAll()
		slot := slotmap.KeySlot([]byte("a"))
		if Until(7*time.Second, func() bool { return c.Node(origin).Serves(slot) }) {
			t.Error("the witness was given up")
		}
	})
}

func testTakeoverOverANarrowLink(
	t *testing.T, meanwhile func(t *testing.T, c *Cluster, origin, witness int),
) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const master, size = 2, 1 << 20
		do(t, c, master, "SET", "a", strings.Repeat("x", size))
		origin, witness := leaveOnlyTheWitness(t, c)
		c.Net.Narrow(c.Name(witness), c.Name(origin), 32<<10)
		beginTakeover(t, c, origin)
		meanwhile(t, c, origin, witness)
		await(t, "a master", func() bool { return c.Call(origin, "STRLEN", "a").Err == nil })
		if got := do(t, c, origin, "GET", "a"); len(got) != size {
			t.Errorf("the value has %d bytes", len(got))
		}
	}, "--cluster-require-full-coverage", "no")
}

// The witness answers each question in time, but all of them together take more than a second.
func TestTakeoverCopiesFromADistantWitness(t *testing.T) {
	for _, roundTrip := range []time.Duration{260 * time.Millisecond, 600 * time.Millisecond} {
		t.Run(roundTrip.String(), func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				do(t, c, 2, "SET", "a", "1")
				origin, witness := leaveOnlyTheWitness(t, c)
				c.moveAway(roundTrip, witness)
				await(t, "a master with the key", func() bool {
					c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER") // refused until the lost are marked
					return c.Call(origin, "GET", "a").Value.String() == "1"
				})
			}, "--cluster-node-timeout", "5000")
		})
	}
}

// witnessIsLeft kills a master and its only replica when their witness has the key "a". A node
// without keys, origin, then joins their group. The witness's node has a live peer in its own.
func witnessIsLeft(t *testing.T, f func(t *testing.T, c *Cluster, origin, witness int)) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		const master, replica = 3, 7 // slot 15495
		do(t, c, master, "SET", "a", "1")
		lost, witness := c.Node(master).Self(), c.witnessOf(master, groupOf(c, master))
		await(t, "a witness with the write", func() bool { return c.witnessHasAll(master) })
		ids := []slotmap.NodeID{lost, c.Node(replica).Self()}
		c.Kill(master, replica)
		awaitFailed(t, c, ids...)
		origin := 4
		if groupOf(c, origin) == groupOf(c, witness) {
			origin = 5
		}
		do(t, c, origin, "CLUSTER", "REPLICATE", string(lost))
		f(t, c, origin, witness)
		awaitValue(t, c, origin, "a", "1")
		await(t, "the witness's node leaves", func() bool {
			return len(c.Node(witness).Map().Nodes()) == 1
		})
	}, "--cluster-require-full-coverage", "no")
}

// The witness's node is leaving, and waits for its group, which has no leader. The TAKEOVER must
// not let it go before its log is copied.
func TestTakeoverCopiesFromALeavingWitness(t *testing.T) {
	t.Run("FORGET", func(t *testing.T) {
		witnessIsLeft(t, func(t *testing.T, c *Cluster, origin, witness int) {
			refused(t, c, origin, "not forgotten yet",
				"CLUSTER", "FORGET", string(c.Node(witness).Self()))
			takeOver(t, c, origin)
		})
	})
	t.Run("RESET", func(t *testing.T) {
		witnessIsLeft(t, func(t *testing.T, c *Cluster, origin, witness int) {
			refused(t, c, witness, "as soon as it can", "CLUSTER", "RESET")
			takeOver(t, c, origin)
		})
	})
}

// The witness is closed, and the TAKEOVER waits for its log, when its node is told to leave.
func TestWitnessStaysWhileATakeoverWaitsForIt(t *testing.T) {
	for _, command := range []string{"FORGET", "RESET"} {
		t.Run(command, func(t *testing.T) {
			witnessIsLeft(t, func(t *testing.T, c *Cluster, origin, witness int) {
				c.fill(witness, "witness-"+string(groupOf(c, origin)), "open")
				beginTakeover(t, c, origin)
				if command == "FORGET" {
					c.Call(origin, "CLUSTER", "FORGET", string(c.Node(witness).Self()))
				} else {
					c.Call(witness, "CLUSTER", "RESET")
				}
				c.hosts[witness].disk.SetFault(nil)
			})
		})
	}
}

// Both data members come back without their disks, so the witness has the only copy of the keys.
func TestResetOfAWitnessWhoseMembersLostTheirDisks(t *testing.T) {
	witnessIsLeft(t, func(t *testing.T, c *Cluster, origin, witness int) {
		for _, h := range []int{3, 7} {
			c.Wipe(h, false)
			back(t, c, h)
			await(t, "a rejoin", func() bool { return c.Node(h).MetaLeader() != "" })
		}
		time.Sleep(time.Second) // until the witness's map has the new incarnations
		refused(t, c, witness, "as soon as it can", "CLUSTER", "RESET")
		takeOver(t, c, origin)
	})
}

// The origin loses its disk while it copies from the witness. It comes back without a store of the
// witness's generation, as a new node would, and takes the group over again.
func TestNextOriginHasNoStoreOfTheWitnessesGeneration(t *testing.T) {
	testTakeoverOverANarrowLink(t, func(t *testing.T, c *Cluster, origin, _ int) {
		c.Kill(origin)
		c.Wipe(origin, false)
		back(t, c, origin)
		await(t, "a second TAKEOVER", func() bool {
			c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER")
			return c.Node(origin).Map().GroupOf(c.Node(origin).Self()).Generation > 1
		})
	})
}

// The second master is lost, and so is a new node that waits for the witness. The first master has
// older keys, and takes the group over. It has an empty store of the witness's generation, or none.
func TestNextOriginHasOlderKeysThanTheWitness(t *testing.T) {
	for name, seen := range map[string]bool{"an empty store": true, "no store": false} {
		t.Run(name, func(t *testing.T) {
			simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
				const old, second = 2, 5
				writeInTwoGenerations(t, c, old, second, "a", "a")
				loseMasterAndNextOrigin(t, c, second, func() {
					if seen {
						back(t, c, old)
						await(t, "an empty member", func() bool { return c.hasStore(old, ".1") })
						c.Kill(old)
					}
				})
				back(t, c, old)
				takeOver(t, c, old)
				awaitValue(t, c, old, "a", "2")
			}, "--cluster-require-full-coverage", "no")
		})
	}
}

// As before, but the witness's generation began without keys. The first master keeps its own.
func TestNextOriginKeepsKeysThatTheWitnessNeverHad(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		const old, empty = 2, 5
		do(t, c, old, "SET", "a", "1")
		takeOverWithoutKeys(t, c, old, empty)
		loseMasterAndNextOrigin(t, c, empty, func() {})
		back(t, c, old)
		takeOver(t, c, old)
		awaitValue(t, c, old, "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// loseMasterAndNextOrigin kills a master whose witness has all its writes, and calls between. Then
// a replica of another master takes the group over, and is killed while it waits for that witness.
func loseMasterAndNextOrigin(t *testing.T, c *Cluster, master int, between func()) {
	t.Helper()
	await(t, "a witness with the writes", func() bool { return c.witnessHasAll(master) })
	witness := c.witnessOf(master, groupOf(c, master))
	lost := killUntilFailed(t, c, master)
	between()
	origin := slices.IndexFunc(c.hosts, func(h *host) bool {
		return h.node != nil && h != c.hosts[witness] &&
			h.node.Map().GroupOf(h.node.Self()).Leader != h.node.Self()
	})
	await(t, "REPLICATE", func() bool {
		return c.Call(origin, "CLUSTER", "REPLICATE", string(lost)).Err == nil
	})
	c.fill(witness, "witness-"+string(groupOf(c, origin)), "open")
	beginTakeover(t, c, origin)
	killUntilFailed(t, c, origin)
	c.hosts[witness].disk.SetFault(nil)
}

// The witness has deleted its log, which was longer than the replica's, since an empty node has
// taken the group over. That node is lost too. The replica's TAKEOVER does not wait for that log.
func TestTakeoverAfterTheWitnessHasDeletedItsLog(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		const master, replica = 0, 1
		masterAndSpares(t, c)
		replicateSoon(t, c, replica, master)
		settled(t, c)
		do(t, c, master, "SET", "a", "1")
		do(t, c, master, "WAIT", "1", "5000")
		group := groupOf(c, master)
		witness := c.witnessOf(master, group)
		killUntilFailed(t, c, replica)
		do(t, c, master, "SET", "b", "2")
		await(t, "a witness with the write", func() bool { return c.witnessHasAll(master) })
		empty := c.allBut(master, replica, witness)[0]
		do(t, c, empty, "CLUSTER", "REPLICATE", string(killUntilFailed(t, c, master)))
		takeOver(t, c, empty)
		awaitNoWitnessStore(t, c, witness, group)
		c.Kill(empty)
		back(t, c, replica)
		c.rebuildMetaIfLost(t, witness)
		takeOver(t, c, replica)
		awaitValue(t, c, replica, "a", "1")
	})
}

// awaitNoWitnessStore waits until a host has deleted its witness of a group's first generation.
func awaitNoWitnessStore(t *testing.T, c *Cluster, host int, group slotmap.GroupID) {
	t.Helper()
	await(t, "the end of the witness's store", func() bool {
		names, _ := c.hosts[host].disk.GroupNames()
		return !slices.Contains(names, "witness-"+string(group))
	})
}

// hasStore reports whether a host has a data member's store whose name has this ending.
func (c *Cluster) hasStore(host int, ending string) bool {
	names, _ := c.hosts[host].disk.GroupNames()
	return slices.ContainsFunc(names, func(name string) bool {
		return strings.HasPrefix(name, "group-") && strings.HasSuffix(name, ending)
	})
}

// A map that was rebuilt without a TAKEOVER arrives just as the origin makes the store of the new
// generation. The origin goes back to its old member, which is a majority with the old master.
func TestRebuildMissesATakeoverThatBegins(t *testing.T) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		const master, origin = 3, 7 // slot 15495
		do(t, c, master, "SET", "a", "1")
		do(t, c, master, "WAIT", "1", "0")
		group := groupOf(c, master)
		witness := c.witnessOf(master, group)
		ids := []slotmap.NodeID{c.Node(master).Self(), c.Node(witness).Self()}
		c.Kill(master, witness)
		awaitFailed(t, c, ids...)
		time.Sleep(10 * time.Second) // other votes have replaced the lost ones
		rebuilder := c.allBut(master, origin, witness)[0]
		isolateUntilFailed(t, c, rebuilder, origin)
		c.rebuildMeta(t, rebuilder)
		node := c.Node(origin)
		rebuilt := func() bool { return node.Map().MetaGroup() != 0 }
		c.hosts[origin].disk.SetFault(func(what, name string) error {
			if what == "group" && strings.HasPrefix(name, "group-"+string(group)+".") {
				c.Net.HealAll()
				Until(time.Minute, rebuilt)
			}
			return nil
		})
		await(t, "the rebuilt map", func() bool {
			c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER")
			return rebuilt()
		})
		back(t, c, master)
		await(t, "a master", func() bool { return c.Master(15495) >= 0 })
		awaitValue(t, c, c.Master(15495), "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// A TAKEOVER waits for the witness, which has the only copy of the keys, when a map arrives that
// was rebuilt without it. Origin and witness have closed their members, and go back to them.
func TestRebuildMissesATakeoverThatWaits(t *testing.T) {
	t.Run("for room", func(t *testing.T) { testMissedTakeoverWaits(t, false) })
	t.Run("for a link", func(t *testing.T) { testMissedTakeoverWaits(t, true) })
}

func testMissedTakeoverWaits(t *testing.T, cut bool) {
	simulate(t, 8, 4, func(t *testing.T, c *Cluster) {
		const master, replica = 3, 7 // slot 15495
		do(t, c, master, "SET", "a", "1")
		group := groupOf(c, master)
		ids := []slotmap.NodeID{c.Node(master).Self(), c.Node(replica).Self()}
		witness := c.witnessOf(master, group)
		await(t, "a witness with the write", func() bool { return c.witnessHasAll(master) })
		c.Kill(master, replica)
		awaitFailed(t, c, ids...)
		apart := slices.DeleteFunc([]int{4, 5, 6}, func(h int) bool {
			return groupOf(c, h) == groupOf(c, witness)
		})
		origin, rebuilder := apart[0], apart[1]
		do(t, c, origin, "CLUSTER", "REPLICATE", string(ids[0]))
		time.Sleep(10 * time.Second) // other votes have replaced the lost ones
		c.Isolate(rebuilder)
		c.fill(witness, "witness-"+string(group), "open")
		beginTakeover(t, c, origin)
		c.rebuildMeta(t, rebuilder)
		c.Net.HealAll()
		if cut {
			c.Net.CutBoth(c.Name(origin), c.Name(witness))
			c.hosts[witness].disk.SetFault(nil)
		}
		time.Sleep(40 * time.Second) // all follow the rebuilt map, and may delete stores
		if err := c.Node(origin).Err(); err != nil {
			t.Fatal("the origin has ended:", err)
		}
		c.Kill(origin) // its empty store of the missed generation must not count at the next start
		back(t, c, origin)
		c.Net.HealAll()
		c.hosts[witness].disk.SetFault(nil)
		time.Sleep(10 * time.Second) // time for an election
		if c.Node(origin).Leaderless() {
			takeOver(t, c, origin)
		}
		awaitValue(t, c, origin, "a", "1")
	}, "--cluster-require-full-coverage", "no")
}

// The same, but the rebuilt map lacks the whole group until the origin has returned. The witness's
// node must not take that for the end of the group.
func TestRebuildMissesAGroupWhoseTakeoverWaits(t *testing.T) {
	simulate(t, 5, 5, func(t *testing.T, c *Cluster) {
		const master = 5
		contact := metaLeader(c)
		rebuilder := (contact + 1) % 5
		slot := c.firstSlot(contact)
		do(t, c, contact, "CLUSTER", "DELSLOTS", strconv.Itoa(int(slot)))
		if err := c.addSpares(2); err != nil {
			t.Fatal(err)
		}
		const origin = master + 1
		c.Isolate(rebuilder)
		meet(t, c, master, contact)
		meet(t, c, origin, contact)
		together(t, c, 7, c.allBut(rebuilder)...)
		lost, group := c.Node(master).Self(), groupOf(c, master)
		do(t, c, master, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(slot)))
		do(t, c, origin, "CLUSTER", "REPLICATE", string(lost))
		do(t, c, master, "SET", keyOf(slot), "kept")
		time.Sleep(10 * time.Second) // until the replica's move has settled
		await(t, "a witness with the write", func() bool { return c.witnessHasAll(master) })
		witness := c.witnessOf(master, group)
		c.Kill(master, origin)
		c.Wipe(origin, false)
		back(t, c, origin)
		time.Sleep(10 * time.Second) // other votes have replaced the lost ones
		c.fill(witness, "witness-"+string(group), "open")
		beginTakeover(t, c, origin)
		c.rebuildMeta(t, rebuilder)
		c.Net.HealAll()
		time.Sleep(20 * time.Second) // the witness's node follows the rebuilt map
		c.hosts[witness].disk.SetFault(nil)
		awaitValue(t, c, origin, keyOf(slot), "kept")
	}, "--cluster-require-full-coverage", "no")
}

// The new master of a TAKEOVER is down when the others come back. They hear of it, and open empty
// members, but then a map arrives that was rebuilt without it. They are a majority of the old
// generation, and must not go back to that: its keys are stale.
func TestEmptyMembersOfAMissedTakeoverWait(t *testing.T) {
	simulate(t, 8, 2, func(t *testing.T, c *Cluster) {
		const master = 1 // slot 15495
		do(t, c, master, "SET", "a", "1")
		do(t, c, master, "WAIT", "3", "0")
		group := c.Node(master).Map().Group(groupOf(c, master))
		var members []int
		for _, id := range group.Members {
			members = append(members, c.hostOf(id))
		}
		origin, others := members[0], members[1:]
		rebuilder := c.allBut(members...)[0]
		isolateUntilFailed(t, c, rebuilder, origin)
		for _, h := range others {
			time.Sleep(10 * time.Second) // other votes have replaced the lost ones
			c.Kill(h)
		}
		takeOver(t, c, origin)
		do(t, c, origin, "SET", "a", "2")
		c.Kill(origin)
		back(t, c, others...)
		time.Sleep(10 * time.Second) // they open members of the new generation
		c.rebuildMeta(t, rebuilder)
		c.Net.HealAll()
		if Until(20*time.Second, func() bool { return c.Master(15495) >= 0 }) {
			t.Fatal("the old generation serves")
		}
		back(t, c, origin)
		awaitOnAnyHost(t, c, "a", "2")
	}, "--cluster-require-full-coverage", "no")
}
