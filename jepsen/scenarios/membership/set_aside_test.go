package membership

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/persistence"
)

// setsAside waits until a host has set aside a data store that has the text, and INFO tells of it.
func setsAside(t *testing.T, c *sim.Cluster, host int, text string) {
	t.Helper()
	disk := c.Hosts[host].Disk
	simtest.Await(t, "the store is set aside", func() bool {
		for name, data := range disk.SetAside().Contents() {
			has := func(b []byte) bool { return bytes.Contains(b, []byte(text)) }
			if strings.HasPrefix(name, "group-") && slices.ContainsFunc(data, has) {
				return true
			}
		}
		return false
	})
	simtest.Await(t, "INFO tells of it", func() bool {
		stores, size := disk.SetAsideSize()
		return c.Info(host, "raft_set_aside_stores", "INFO", "raft") == strconv.Itoa(stores) &&
			c.Info(host, "raft_set_aside_bytes", "INFO", "raft") == strconv.FormatInt(size, 10)
	})
}

// A replica is forgotten while it is down, and then its master is lost. The replica returns, and
// begins anew. It keeps the keys, also over a RESET and a restart.
func TestForgottenNodeKeepsTheLastCopy(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 2, 5
		simtest.Do(t, c, master, "SET", "a", "the last copy")
		simtest.Do(t, c, master, "WAIT", "1", "5000")
		id := simtest.KillUntilFailed(t, c, replica)
		simtest.Do(t, c, master, "CLUSTER", "FORGET", string(id))
		simtest.LoseNow(c, master)
		simtest.Restart(t, c, replica)
		simtest.Together(t, c, 1, replica)
		simtest.Do(t, c, replica, "CLUSTER", "RESET", "HARD")
		c.Kill(replica)
		simtest.Restart(t, c, replica)
		setsAside(t, c, replica, "the last copy")
	})
}

// A replica is reset, and its master dies just when it has reported the removal. Nobody confirms
// to the replica that its keys are elsewhere.
func TestResetNodeKeepsTheLastCopy(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		s := simtest.ShardWithoutMetaLeader(t, c)
		id, leader := c.Node(s.Replica).Self(), sim.MetaLeader(c)
		simtest.Do(t, c, s.Master, "SET", sim.KeyOf(c.FirstSlot(s.Master)), "the last copy")
		simtest.Do(t, c, s.Master, "WAIT", "1", "5000")
		c.Net.Delay(c.Name(s.Replica), c.Name(s.Master), 100*time.Millisecond)
		answer := make(chan error, 1)
		go func() { answer <- c.Call(s.Replica, "CLUSTER", "RESET").Err }()
		simtest.Await(t, "the removal", func() bool {
			return c.Node(leader).Map().GroupOf(id) == nil
		})
		simtest.LoseNow(c, s.Master)
		if err := <-answer; err != nil {
			t.Fatal(err)
		}
		setsAside(t, c, s.Replica, "the last copy")
	})
}

// A node starts with the store of a group that its map lacks, as after a crash during the removal.
func TestLeftoverStoreIsSetAside(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		c.Kill(1)
		c.Hosts[1].Disk.Reopen()
		store, err := c.Hosts[1].Disk.OpenGroup("group-ended", persistence.GroupOptions{})
		if err == nil {
			entry := &raft.Log{Index: 1, Term: 1, Data: []byte("the last copy")}
			err = errors.Join(store.Log.StoreLog(entry), store.Close())
		}
		if err != nil {
			t.Fatal(err)
		}
		simtest.Restart(t, c, 1)
		setsAside(t, c, 1, "the last copy")
	})
}

// The last node of a cluster has the last copy of its functions.
func TestResetKeepsTheLastFunctions(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, simtest.LoadIncr("")...)
		simtest.Do(t, c, 0, "CLUSTER", "RESET")
		disk := c.Hosts[0].Disk.SetAside()
		names, _ := disk.GroupNames()
		if len(names) != 1 {
			t.Fatalf("%q are set aside", names)
		}
		store, err := disk.OpenGroup(names[0], persistence.GroupOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		if m, _, err := metaraft.StoredMaps(store); m == nil || len(m.Libraries()) != 1 {
			t.Errorf("%s lacks the function: %v", names[0], err)
		}
	})
}

// A cluster is formed, changed, shrunk and taken apart. All nodes are well, so nothing is left for
// the operator to remove.
func TestEverydayWorkSetsNothingAside(t *testing.T) {
	for _, delay := range []time.Duration{0, time.Millisecond, 10 * time.Millisecond} {
		simtest.Simulate(t, 7, 3, func(t *testing.T, c *sim.Cluster) {
			id := func(h int) string { return string(c.Node(h).Self()) }
			did := func(what string) {
				t.Helper()
				time.Sleep(3 * time.Second) // until all members that go have gone
				for h, host := range c.Hosts {
					if names := host.Disk.SetAsideNames(); len(names) > 0 {
						t.Fatalf("delay %v, %s: host %d has set aside %q", delay, what, h, names)
					}
				}
			}
			delNode := func(h int) {
				simtest.Do(t, c, 0, "CLUSTER", "FORGET", id(h))
				simtest.Do(t, c, h, "CLUSTER", "RESET", "SOFT")
			}
			c.MoveAway(delay, c.AllBut()...)
			for master, tag := range []string{"b", "c", "a"} {
				simtest.SetKeys(t, c, master, tag, 0, 50)
			}
			did("forming")
			simtest.Do(t, c, 6, "CLUSTER", "REPLICATE", id(1))
			simtest.Settled(t, c)
			did("REPLICATE, which moves witnesses")
			delNode(6)
			did("del-node of a replica")
			simtest.Do(t, c, 0, "CLUSTER", "REBALANCE", "WEIGHT", id(2)+"=0")
			simtest.Await(t, "the master is emptied", func() bool {
				return c.Node(0).Map().Count(sim.GroupOf(c, 2)) == 0
			})
			delNode(5)
			delNode(2)
			did("del-node of an emptied master")
			simtest.Do(t, c, 0, "FLUSHALL")
			simtest.Do(t, c, 1, "FLUSHALL")
			for h := range c.Hosts {
				simtest.Do(t, c, h, "CLUSTER", "RESET", "HARD")
			}
			did("RESET of each node in turn")
		})
	}
}

// A joiner's users and functions go with it into the cluster, so its own metadata are deleted.
func TestJoinSetsNothingAside(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		for h := range c.Hosts {
			simtest.Do(t, c, h, "ACL", "SETUSER", "app", "on", ">secret")
			simtest.Do(t, c, h, simtest.LoadIncr("")...)
		}
		simtest.Meet(t, c, 0, 1)
		simtest.Together(t, c, 2, 0, 1)
		for h, host := range c.Hosts {
			if names := host.Disk.SetAsideNames(); len(names) > 0 {
				t.Errorf("host %d has set aside %q", h, names)
			}
		}
	})
}
