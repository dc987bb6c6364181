package sim

import (
	"cmp"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TAKEOVERs on a node without keys, and after an earlier one whose origin was lost.

// Origins are lost while they wait for the witness. The old master takes the group over, so that
// the witness deletes its log, and is lost again. The last origin then starts with the map in which
// it is the origin. It must not begin its generation, which would count for more than the replica's
// keys. The first origin has recorded the witness, and gets the new map while it asks that one for
// entries. The second one has no reason to wait.
func TestLostOriginReturnsAfterTheNextTakeover(t *testing.T) {
	for name, origins := range map[string]int{"the first origin": 1, "the second origin": 2} {
		t.Run(name, func(t *testing.T) {
			bare(t, 8, func(t *testing.T, c *Cluster) {
				l := loseOrigins(t, c, origins)
				l.takeOverOnTheOldMaster()
				l.lose(l.master)
				l.bringOriginBack()
			})
		})
	}
}

// As before, but the witness does not hear the metadata leader. It gets the later maps from the
// master, and its own metadata log lacks them.
func TestLostOriginAsksAWitnessWhoseMetadataLogIsBehind(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		l := loseOrigins(t, c, 2)
		for _, h := range c.allBut(l.master, l.witness, l.origin) {
			c.Net.CutBoth(c.Name(h), c.Name(l.witness))
			c.Net.CutBoth(c.Name(h), c.Name(l.origin)) // until it has started
		}
		l.takeOverOnTheOldMaster()
		c.Kill(l.master)
		l.bringOriginBack()
	})
}

// As before, but the witness was down at the first TAKEOVER: the origin's map marks it as failed.
func TestLostOriginAsksAWitnessThatIsMarkedAsFailed(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		l := loseOrigins(t, c, 0)
		c.hosts[l.witness].disk.SetFault(nil)
		l.origin = c.allBut(l.master, l.replica, l.witness)[0]
		l.join(l.origin)
		c.Kill(l.witness)
		l.loseWithoutRoom(l.origin)
		back(t, c, l.witness)
		l.takeOverOnTheOldMaster()
		l.lose(l.master)
		l.bringOriginBack()
	})
}

// The lost master comes back while an empty origin waits for the witness, which is then given up.
// The origin leaves the group to that master, which would otherwise delete the only keys.
func TestEmptyOriginAsksTheMembersAgain(t *testing.T) {
	for name, loading := range map[string]time.Duration{"it runs": 0, "it loads": loadingTime} {
		t.Run(name, func(t *testing.T) {
			bare(t, 8, func(t *testing.T, c *Cluster) {
				l := loseOrigins(t, c, 0)
				origin := l.beginWithEmptyOrigin()
				started := l.startSlowly(l.master, "group-", loading, origin)
				c.Kill(l.witness)
				started()
				await(t, "a master", func() bool { return c.Master(0) >= 0 })
				awaitValue(t, c, c.Master(0), "a", "1")
			})
		})
	}
}

// As before, but the master reaches only the origin, and so is still marked as failed.
func TestEmptyOriginAsksAMemberThatIsMarkedAsFailed(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		l := loseOrigins(t, c, 0)
		origin := l.beginWithEmptyOrigin()
		c.Isolate(l.master)
		back(t, c, l.master)
		c.Net.HealBoth(c.Name(l.master), c.Name(origin))
		c.Kill(l.witness)
		c.rebuildMetaIfLost(t, origin)
		await(t, "the origin's decision", func() bool {
			g := c.Node(origin).Map().Group(l.group)
			return g.Leader != "" || g.Origin != c.Node(origin).Self()
		})
		c.Net.HealAll()
		await(t, "a master", func() bool { return c.Master(0) >= 0 })
		awaitValue(t, c, c.Master(0), "a", "1")
	})
}

// A replica is lost as the origin, and the witness has cut its log. The next origin is empty, and
// its command does not ask the closed witness. It must not begin without keys, or the replica would
// delete its own. It waits until the replica is back, or the operator stops the witness.
func TestEmptyOriginWaitsBesideAWitnessThatHasCutItsLog(t *testing.T) {
	for name, want := range map[string]string{"the replica returns": "200", "the witness stops": ""} {
		t.Run(name, func(t *testing.T) {
			bare(t, 8, func(t *testing.T, c *Cluster) {
				l, empty := beginEmptyTakeover(t, c)
				if Until(time.Minute, func() bool { return c.Master(0) >= 0 }) {
					t.Fatal("the group has begun without keys")
				}
				refused(t, c, empty, "is being rebuilt from this node", "CLUSTER", "FAILOVER", "TAKEOVER")
				if want == "" {
					c.Kill(l.witness)
					c.rebuildMetaIfLost(t, empty)
				} else {
					back(t, c, l.replica)
				}
				await(t, "a master", func() bool { return c.Master(0) >= 0 })
				awaitValue(t, c, c.Master(0), "a", want)
			}, "--raft-snapshot-entries", "20", "--raft-trailing-entries", "5")
		})
	}
}

// As before, and a former witness returns, whose old log is whole. One of the two has not read its
// log when the origin asks. The origin must not copy the old log, and take that for the keys.
func TestEmptyOriginCopiesNoFormerWitnessWhileItWaits(t *testing.T) {
	for name, formerStarts := range map[string]bool{"the former": true, "the present": false} {
		t.Run(name+" witness starts", func(t *testing.T) {
			bare(t, 8, func(t *testing.T, c *Cluster) {
				l, former := loseOriginAfterTwoWitnesses(t, c)
				runs, starts := former, l.witness
				if formerStarts {
					runs, starts = starts, runs
				}
				back(t, c, runs)
				c.rebuildMetaIfLost(t, runs)
				empty := c.allBut(l.master, l.replica, l.witness, former)[0]
				l.join(empty)
				started := l.startSlowly(starts, "witness-", loadingTime, empty)
				beginTakeover(t, c, empty)
				started()
				if Until(time.Minute, func() bool { return c.Master(0) >= 0 }) {
					t.Fatal("the group has begun with the former witness's log")
				}
				back(t, c, l.replica)
				await(t, "a master", func() bool { return c.Master(0) >= 0 })
				awaitValue(t, c, c.Master(0), "a", "200")
			}, "--raft-snapshot-entries", "20", "--raft-trailing-entries", "5")
		})
	}
}

// As before, but the operator stops the witness while the replica loads its keys. The origin copies
// the former witness's log then. It still has to wait for the replica, which has more.
func TestEmptyOriginAsksTheMembersAfterACopy(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		l, former := loseOriginAfterTwoWitnesses(t, c)
		back(t, c, former, l.witness)
		c.rebuildMetaIfLost(t, former)
		empty := c.allBut(l.master, l.replica, l.witness, former)[0]
		l.join(empty)
		beginTakeover(t, c, empty)
		started := l.startSlowly(l.replica, "group-", loadingTime, empty)
		c.Kill(l.witness)
		started()
		c.rebuildMetaIfLost(t, former)
		await(t, "a master", func() bool { return c.Master(0) >= 0 })
		awaitValue(t, c, c.Master(0), "a", "200")
	}, "--raft-snapshot-entries", "20", "--raft-trailing-entries", "5")
}

// An empty origin may wait for hours. Each attempt opens its stores several times, and on a real
// disk each opening syncs, and reads a whole segment of the log.
func TestEmptyOriginRetriesSeldom(t *testing.T) {
	bare(t, 8, func(t *testing.T, c *Cluster) {
		l, empty := beginEmptyTakeover(t, c)
		var opened atomic.Int32
		c.hosts[empty].disk.SetFault(func(what, _ string) error {
			if what == "open" {
				opened.Add(1)
			}
			return nil
		})
		if Until(time.Minute, func() bool { return c.Master(0) >= 0 }) {
			t.Fatal("the group has begun without keys")
		}
		if n := opened.Load(); n == 0 || n > 300 {
			t.Errorf("stores were opened %d times in a minute", n)
		}
		back(t, c, l.replica)
		await(t, "a master", func() bool { return c.Master(0) >= 0 })
		awaitValue(t, c, c.Master(0), "a", "200")
	}, "--raft-snapshot-entries", "20", "--raft-trailing-entries", "5")
}

// beginEmptyTakeover loses a master, and then its replica as the origin. It returns the empty host
// that has begun the next TAKEOVER, beside a witness that has cut its log.
func beginEmptyTakeover(t *testing.T, c *Cluster) (*lostOrigins, int) {
	t.Helper()
	l := newLostOrigins(t, c, 200)
	c.Kill(l.master, l.witness)
	l.loseWithoutRoom(l.replica)
	back(t, c, l.witness)
	c.rebuildMetaIfLost(t, l.witness)
	empty := c.allBut(l.master, l.replica, l.witness)[0]
	l.join(empty)
	beginTakeover(t, c, empty)
	return l, empty
}

// lostOrigins is a group with the key a, whose members and origins are lost one by one.
type lostOrigins struct {
	t     *testing.T
	c     *Cluster
	group slotmap.GroupID

	ids                      []slotmap.NodeID // by host
	master, replica, witness int
	origin                   int // of the last TAKEOVER
}

// newLostOrigins makes a master, a replica and a witness, and counts up to n in the key a.
func newLostOrigins(t *testing.T, c *Cluster, n int) *lostOrigins {
	l := &lostOrigins{t: t, c: c, master: 0, replica: 1}
	masterAndSpares(t, c)
	replicateSoon(t, c, l.replica, l.master)
	settled(t, c)
	countSlowly(t, c, l.master, "a", n)
	do(t, c, l.master, "WAIT", "1", "5000")
	await(t, "a witness with the write", func() bool { return c.witnessHasAll(l.master) })
	for h := range c.hosts {
		l.ids = append(l.ids, c.Node(h).Self())
	}
	l.group = groupOf(c, l.master)
	l.witness = c.witnessOf(l.master, l.group)
	return l
}

// loseOrigins loses a master and its replica, and then n empty nodes whose TAKEOVERs wait for the
// witness: the first for room on its disk, the second for any answer.
func loseOrigins(t *testing.T, c *Cluster, n int) *lostOrigins {
	l := newLostOrigins(t, c, 1)
	l.lose(l.replica)
	l.lose(l.master)
	c.fill(l.witness, "witness-", "open")
	for i, origin := range c.allBut(l.master, l.replica, l.witness)[:n] {
		l.join(origin)
		if i == 1 {
			c.atNextUse(origin, "group-"+string(l.group)+".2", func() error {
				c.Net.CutBoth(c.Name(origin), c.Name(l.witness))
				return nil
			})
		}
		await(t, "a TAKEOVER", func() bool { // the cut may cost the answer of the metadata leader
			c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER")
			return c.Node(origin).Map().Group(l.group).Origin == c.Node(origin).Self()
		})
		l.lose(origin)
		l.origin = origin
	}
	c.Net.HealAll()
	c.hosts[l.witness].disk.SetFault(nil)
	return l
}

// loseOriginAfterTwoWitnesses leaves a former witness with a whole log in which a is 1, and one
// that has cut its log when a is 200. All of the group's nodes are down, the replica as its origin.
func loseOriginAfterTwoWitnesses(t *testing.T, c *Cluster) (l *lostOrigins, former int) {
	l = newLostOrigins(t, c, 1)
	former = l.replaceWitness()
	countSlowly(t, c, l.master, "a", 199)
	do(t, c, l.master, "WAIT", "1", "5000")
	c.Kill(l.master, l.witness)
	l.loseWithoutRoom(l.replica)
	return l, former
}

// startSlowly starts a host whose store of the group, with this prefix, takes long to open. It
// returns when the origin no longer has it marked as failed; wait returns when the start has ended.
func (l *lostOrigins) startSlowly(
	host int, prefix string, opening time.Duration, origin int,
) (wait func()) {
	l.c.atNextUse(host, prefix+string(l.group), func() error {
		time.Sleep(opening)
		return nil
	})
	started := make(chan error, 1)
	go func() { started <- l.c.Start(host) }()
	await(l.t, "the end of the mark", func() bool {
		return !l.c.Node(origin).Map().Node(l.ids[host]).Failed
	})
	return func() {
		if err := <-started; err != nil {
			l.t.Fatal(err)
		}
	}
}

// replaceWitness kills the witness, and returns its host when the group has removed it.
func (l *lostOrigins) replaceWitness() (former int) {
	former = l.witness
	l.c.Kill(former)
	if !Until(2*time.Minute, func() bool {
		g := l.c.Node(l.master).Map().Group(l.group)
		l.witness = slices.Index(l.ids, g.Witness)
		return l.witness >= 0 && l.witness != former && len(g.Former) == 0
	}) {
		l.t.Fatal("the witness is not replaced")
	}
	return former
}

// loseWithoutRoom sends TAKEOVER to a member, and kills it while it waits for room on its own disk.
func (l *lostOrigins) loseWithoutRoom(origin int) {
	t, c := l.t, l.c
	c.rebuildMetaIfLost(t, origin)
	c.fill(origin, "group-"+string(l.group)+".", "log", "stable", "snapshot")
	beginTakeover(t, c, origin)
	c.Kill(origin)
	c.hosts[origin].disk.SetFault(nil)
}

// beginWithEmptyOrigin sends TAKEOVER to a spare, which then waits for room on the witness's disk.
func (l *lostOrigins) beginWithEmptyOrigin() (origin int) {
	origin = l.c.allBut(l.master, l.replica, l.witness)[0]
	l.c.fill(l.witness, "witness-", "open")
	l.join(origin)
	beginTakeover(l.t, l.c, origin)
	return origin
}

func (l *lostOrigins) join(host int) {
	await(l.t, "REPLICATE", func() bool {
		g := l.c.Node(host).Map().Group(l.group)
		return l.c.Call(host, "CLUSTER", "REPLICATE", string(cmp.Or(g.Leader, g.Members[0]))).Err == nil
	})
}

func (l *lostOrigins) lose(host int) {
	l.c.Kill(host)
	l.c.rebuildMetaIfLost(l.t, l.witness)
}

// takeOverOnTheOldMaster returns when the witness has deleted its log.
func (l *lostOrigins) takeOverOnTheOldMaster() {
	back(l.t, l.c, l.master)
	takeOver(l.t, l.c, l.master)
	awaitNoWitnessStore(l.t, l.c, l.witness, l.group)
}

// bringOriginBack starts the last origin, and the replica when that runs a member: it would find
// the replica's keys otherwise. A TAKEOVER must keep those.
func (l *lostOrigins) bringOriginBack() {
	t, c := l.t, l.c
	back(t, c, l.origin)
	await(t, "the origin's member", func() bool {
		return slices.ContainsFunc(c.Node(l.origin).Groups(),
			func(g cluster.GroupStatus) bool { return g.ID == l.group })
	})
	back(t, c, l.replica)
	c.Net.HealAll()
	await(t, "a master", func() bool {
		c.Call(l.origin, "CLUSTER", "FAILOVER", "TAKEOVER")
		c.Call(l.replica, "CLUSTER", "FAILOVER", "TAKEOVER")
		return c.Master(0) >= 0
	})
	awaitValue(t, c, c.Master(0), "a", "1")
}
