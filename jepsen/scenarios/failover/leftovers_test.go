package failover

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// What a process has in memory must not outlive the term, role or cluster that it was true for.

// redis-cli's fix cannot see the open slots of a replica.
func TestOpenSlotEndsWithTheRole(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "SETSLOT", "5", "MIGRATING", string(c.Node(1).Self()))
		simtest.HandOver(t, c, 3)
		simtest.HandOver(t, c, 0)
		if nodes := simtest.Do(t, c, 0, "CLUSTER", "NODES"); strings.Contains(nodes, "[5->-") {
			t.Error("slot 5 is open again")
		}
	})
}

// missWrites cuts a replica off, and writes 300 keys on host 0. info reads the replica's INFO.
func missWrites(t *testing.T, c *sim.Cluster, replica int) (info func(field string) string) {
	t.Helper()
	c.Isolate(replica)
	for i := range 300 {
		simtest.Do(t, c, 0, "SET", strconv.Itoa(i), strings.Repeat("x", 30_000))
	}
	return func(field string) string { return c.Info(replica, field, "INFO", "everything") }
}

// checkReadyWithAllKeys waits until that replica says that it is ready, and counts its keys.
func checkReadyWithAllKeys(t *testing.T, info func(field string) string) {
	t.Helper()
	simtest.Await(t, "readiness", func() bool {
		return info("master_link_status") == "up" || info("raft_pending") == ""
	})
	if keys := info("db0"); !strings.HasPrefix(keys, "keys=300,") {
		t.Errorf("the replica is ready with %q", keys)
	}
}

// A replica that was cut off does not say that it is ready while it is being sent a snapshot.
func TestReplicaThatCopiesAgainIsNotUp(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const replica = 2
		info := missWrites(t, c, replica)
		simtest.Do(t, c, 0, "SAVE")
		time.Sleep(20 * time.Second) // the log is no longer kept for the replica
		c.Net.HealAll()
		c.Net.Narrow(c.Name(0), c.Name(replica), 1<<20)
		simtest.Await(t, "a copy", func() bool { return info("master_sync_in_progress") == "1" })
		checkReadyWithAllKeys(t, info)
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}

// Nor does it while it catches up from the log.
func TestReplicaThatWasCutOffIsNotUp(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const replica = 2
		info := missWrites(t, c, replica)
		simtest.Await(t, "a link that is down", func() bool {
			return info("master_link_status") == "down"
		})
		c.Net.HealAll()
		c.Net.Narrow(c.Name(0), c.Name(replica), 2<<20)
		checkReadyWithAllKeys(t, info)
	})
}

// A replica that hears its master stays ready, although it always lacks the latest writes.
func TestBusyReplicaStaysUp(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const replica = 2
		info := func(field string) string { return c.Info(replica, field, "INFO", "everything") }
		c.Net.Delay(c.Name(0), c.Name(replica), 50*time.Millisecond)
		for i := range 300 {
			simtest.Do(t, c, 0, "SET", "key", strings.Repeat("x", 30_000))
			time.Sleep(20 * time.Millisecond) // the writes last for several node time-outs
			link, pending := info("master_link_status"), info("raft_pending")
			if link != "up" || pending != "" {
				t.Fatalf("after write %d the link is %s, and raft_pending is %q", i, link, pending)
			}
		}
	})
}

// A master that has handed over has missed nothing, and says so within moments.
func TestFormerMasterIsUpSoon(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(3 * time.Second) // it has heard no leader for more than an election time
		simtest.Do(t, c, 1, "CLUSTER", "FAILOVER")
		if !sim.Until(50*time.Millisecond, func() bool {
			return c.Info(0, "master_link_status", "INFO", "replication") == "up"
		}) {
			t.Error("its link stays down")
		}
	})
}

// A node that is reset keeps its users, but requirepass closes an open default user, and can be set
// again.
func TestResetNodeTakesItsPassword(t *testing.T) {
	for _, rule := range []string{"nopass", "resetpass"} {
		simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
			conn := simtest.ConnectTo(t, c, 0)
			defer conn.Close()
			lines := []string{"CONFIG SET requirepass secret", "AUTH secret",
				"ACL SETUSER default " + rule, "CLUSTER RESET HARD"}
			if rule == "resetpass" {
				lines = append(lines, lines[0])
			}
			for _, line := range append(lines, "AUTH default secret") {
				if r := conn.Do(strings.Fields(line)...); r.Err != nil {
					t.Fatalf("%s: %s: %v", rule, line, r.Err)
				}
			}
			if conn.Do("AUTH", "default", "wrong").Err == nil {
				t.Errorf("%s: any password is accepted", rule)
			}
			conn.Do("CONFIG", "SET", "requirepass", "")
		})
	}
}

// A new replica hears no heartbeats while it is sent a snapshot. It must not say that the group has
// no leader: operators take that as the sign for a TAKEOVER.
func TestReplicaThatCopiesSaysSo(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const replica = 2
		for i := range 100 {
			simtest.Do(t, c, 0, "SET", strconv.Itoa(i), strings.Repeat("x", 30_000))
		}
		simtest.Do(t, c, 0, "SAVE")
		simtest.Do(t, c, replica, "CLUSTER", "SAVECONFIG")
		c.Kill(replica)
		c.Wipe(replica, false)
		c.Net.Narrow(c.Name(0), c.Name(replica), 256<<10)
		simtest.Restart(t, c, replica)
		info := func(field string) string { return c.Info(replica, field, "INFO") }
		simtest.Await(t, "a leader", func() bool { return info("raft_leader") != "" })
		simtest.Await(t, "no heartbeats", func() bool { return info("raft_leader") == "" })
		if got := info("raft_pending"); !strings.Contains(got, "copy") {
			t.Errorf("raft_pending is %q", got)
		}
	}, "--raft-snapshot-entries", "64", "--raft-trailing-entries", "16")
}
