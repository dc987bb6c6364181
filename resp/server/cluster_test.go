package server

import (
	"context"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// cluster_state is the answer to what the checks ask of other groups and of this one. That a master
// is marked as failed is not among it.
func TestClusterStateIsWhatTheGatesSay(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name     string
		whole    bool
		coverage string
		leader   slotmap.NodeID
		want     slotmap.State
	}{
		{"complete", true, "yes", nodeSelf, slotmap.StateOK},
		{"a slot without an owner", false, "yes", nodeSelf, slotmap.StateFail},
		{"a slot without an owner, which is allowed", false, "no", nodeSelf, slotmap.StateOK},
		{"nobody leads this group", true, "yes", "", slotmap.StateFail},
		{"nobody leads this group, whatever the others own", true, "no", "", slotmap.StateFail},
	} {
		d := newDesk(t)
		d.populate()
		d.topology.change(t, slotmap.SetHealth(nodeOther, true))
		if last := []slotmap.Range{{Start: slotmap.SlotCount - 1, End: slotmap.SlotCount - 1}}; !c.whole {
			d.topology.change(t, slotmap.BeginHandoff(last, ""))
			d.topology.change(t, slotmap.FinishHandoff(last, "",
				d.topology.Map().HandoffEpoch(last[0].Start)))
		}
		d.want("CONFIG SET cluster-require-full-coverage "+c.coverage, "+OK|")
		d.shard.setLeader(c.leader)
		if got := d.ask("CLUSTER", "INFO"); !strings.Contains(got, "|cluster_state:"+string(c.want)+"|") {
			t.Errorf("%s: CLUSTER INFO says %s, want cluster_state %s", c.name, got, c.want)
		}
		_, text := d.server.route(routeQuery{slot: 0})
		if (text == "") != (c.want == slotmap.StateOK) {
			t.Errorf("%s: a command of a slot of this node is answered %q", c.name, text)
		}
	}
}

// endlessMigrations is a cluster.Admin whose migrations take longer than anybody waits.
type endlessMigrations struct{ Admin }

func (endlessMigrations) AwaitMigration(ctx context.Context, _ string) (slotmap.Migration, error) {
	<-ctx.Done()
	return slotmap.Migration{}, ctx.Err()
}

// CLUSTER NODES waits for a slot that redis-cli has sent away. However many clients ask, they wait
// side by side, and nobody else waits for them.
func TestClusterNodesHoldsUpNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDesk(t)
		d.populate()
		d.admin.Admin = endlessMigrations{}
		d.topology.change(t, slotmap.QueueSlots(slotmap.Migration{ID: "m", For: "SETSLOT",
			Slots: []slotmap.Range{{Start: 5, End: 5}}, From: groupSelf, To: groupOther}))
		began := time.Now()
		answered := func(sub string) time.Duration {
			args := [][]byte{[]byte("cluster"), []byte(sub)}
			d.server.fronts[d.server.table.Named(args)].serve(d.server, d.conn, args, &resp.Writer{})
			return time.Since(began)
		}
		var wg sync.WaitGroup
		defer wg.Wait()
		for range 2 * max(runtime.GOMAXPROCS(0), 2) {
			wg.Go(func() {
				if took := answered("nodes"); took != 5*time.Second {
					t.Errorf("CLUSTER NODES took %v", took)
				}
			})
		}
		synctest.Wait()
		if took := answered("slots"); took != 0 {
			t.Errorf("CLUSTER SLOTS took %v", took)
		}
	})
}

// TestClusterErrorsAreRedis sends wrong commands to a real cluster and to us. SELF is the node that
// is asked, PARTNER its replica, OTHER the other master.
func TestClusterErrorsAreRedis(t *testing.T) {
	t.Parallel()
	c := redis.StartShards(t)
	master := newDesk(t)
	master.populate()
	replica := newDesk(t)
	replica.populate()
	replica.shard.setLeader(nodePartner)
	ids := strings.NewReplacer("SELF", string(nodeSelf), "PARTNER", string(nodePartner), "OTHER",
		string(nodeOther))
	realIDs := strings.NewReplacer("SELF", c.One.ID, "PARTNER", c.Replica.ID, "OTHER", c.Two.ID)
	back := strings.NewReplacer(c.One.ID, string(nodeSelf), c.Replica.ID, string(nodePartner),
		c.Two.ID, string(nodeOther), "Invalid TCP ", "Invalid ") // as since Redis 7.2
	for _, line := range wrongClusterCommands() {
		want := back.Replace(c.One.Ask(strings.Split(realIDs.Replace(line), " ")...))
		master.want(ids.Replace(line), want)
	}
	// Asked at the replica, SELF is the replica and PARTNER its master, so the names change places.
	realIDs = strings.NewReplacer("SELF", c.Replica.ID, "PARTNER", c.One.ID, "OTHER", c.Two.ID)
	back = strings.NewReplacer(c.Replica.ID, string(nodeSelf), c.One.ID, string(nodePartner),
		c.Two.ID, string(nodeOther))
	for _, line := range wrongReplicaCommands() {
		want := back.Replace(c.Replica.Ask(strings.Split(realIDs.Replace(line), " ")...))
		replica.want(ids.Replace(line), want)
	}
	for _, d := range []*desk{master, replica} {
		if calls := d.called(); len(calls) > 0 {
			t.Errorf("wrong commands reached the node: %q", calls)
		}
	}
}

func wrongClusterCommands() []string {
	return []string{
		"CLUSTER", "CLUSTER FOO", "CLUSTER FOO bar", "CLUSTER NODES x", "CLUSTER INFO x",
		"CLUSTER FLUSHSLOTS x", "CLUSTER KEYSLOT",
		"CLUSTER COUNTKEYSINSLOT x", "CLUSTER COUNTKEYSINSLOT -1", "CLUSTER COUNTKEYSINSLOT 16384",
		"CLUSTER GETKEYSINSLOT 1 -1", "CLUSTER GETKEYSINSLOT 16384 1", "CLUSTER GETKEYSINSLOT x 1",
		"CLUSTER GETKEYSINSLOT 1 x", "CLUSTER GETKEYSINSLOT 1 0",
		"CLUSTER MEET 127.0.0.1 x", "CLUSTER MEET 127.0.0.1 0", "CLUSTER MEET 127.0.0.1 70000",
		"CLUSTER MEET foo 7000", "CLUSTER MEET 127.0.0.1 7000 x",
		"CLUSTER MEET 127.0.0.1 7000 70000", "CLUSTER MEET 127.0.0.1 7000 1 2",
		"CLUSTER MEET 127.0.0.1 60000", "CLUSTER MEET ::g 7000", "CLUSTER MEET fe80::1%lo 7000",
		"CLUSTER FORGET x", "CLUSTER FORGET SELF",
		"CLUSTER ADDSLOTS x", "CLUSTER ADDSLOTS 16384", "CLUSTER ADDSLOTS -1", "CLUSTER ADDSLOTS 5",
		"CLUSTER ADDSLOTS 5 x", "CLUSTER ADDSLOTS 5 5", "CLUSTER ADDSLOTS 9000",
		"CLUSTER ADDSLOTSRANGE 1", "CLUSTER ADDSLOTSRANGE 1 2 3", "CLUSTER ADDSLOTSRANGE 5 1",
		"CLUSTER ADDSLOTSRANGE x 1", "CLUSTER ADDSLOTSRANGE 1 16384", "CLUSTER ADDSLOTSRANGE 1 2",
		"CLUSTER DELSLOTS x", "CLUSTER DELSLOTS 1 1", "CLUSTER DELSLOTSRANGE 5 1",
		"CLUSTER DELSLOTSRANGE 1 2 3", "CLUSTER DELSLOTSRANGE 1 5 3 9",
		"CLUSTER REPLICATE x", "CLUSTER REPLICATE SELF", "CLUSTER REPLICATE OTHER",
		"CLUSTER REPLICATE PARTNER", "CLUSTER REPLICATE 0000000000000000000000000000000000000000",
		"CLUSTER REPLICAS x", "CLUSTER REPLICAS PARTNER", "CLUSTER REPLICAS OTHER",
		"CLUSTER SLAVES x", "CLUSTER REPLICAS",
		"CLUSTER FAILOVER", "CLUSTER FAILOVER x", "CLUSTER FAILOVER FORCE",
		"CLUSTER FAILOVER TAKEOVER", "CLUSTER FAILOVER FORCE x",
		"CLUSTER RESET x", "CLUSTER RESET HARD SOFT",
		"CLUSTER SET-CONFIG-EPOCH x", "CLUSTER SET-CONFIG-EPOCH -1", "CLUSTER SET-CONFIG-EPOCH 5",
		"CLUSTER SET-CONFIG-EPOCH 0",
		"CLUSTER COUNT-FAILURE-REPORTS x", "CLUSTER COUNT-FAILURE-REPORTS OTHER",
		"CLUSTER SETSLOT 1", "CLUSTER SETSLOT x NODE SELF", "CLUSTER SETSLOT 16384 NODE SELF",
		"CLUSTER SETSLOT 1 FOO", "CLUSTER SETSLOT 1 FOO bar", "CLUSTER SETSLOT 1 NODE x",
		"CLUSTER SETSLOT 1 NODE", "CLUSTER SETSLOT 9000 MIGRATING OTHER",
		"CLUSTER SETSLOT 1 IMPORTING OTHER", "CLUSTER SETSLOT 1 MIGRATING x",
		"CLUSTER SETSLOT 9000 IMPORTING x",
		"CLUSTER SETSLOT 1 MIGRATING PARTNER", "CLUSTER SETSLOT 1 STABLE",
		"CLUSTER SETSLOT 1 STABLE x", "CLUSTER SETSLOT 1 NODE PARTNER",
		"CLUSTER SETSLOT 1 MIGRATING",
		"SWAPDB 0 1", "REPLICAOF a 1", "REPLICAOF NO ONE", "FAILOVER",
		"WAIT x 1", "WAIT 1 -1", "WAIT 1 x", "WAIT 1",
		"SAVE x", "BGSAVE x", "BGSAVE SCHEDULE x", "BGREWRITEAOF x", "LASTSAVE x", "ROLE x",
		"SLOWLOG", "SLOWLOG GET", "SLOWLOG GET 5", "SLOWLOG GET x", "SLOWLOG GET -2",
		"SLOWLOG GET 1 2", "SLOWLOG LEN", "SLOWLOG RESET", "SLOWLOG x",
		"LATENCY LATEST", "LATENCY HISTORY x", "LATENCY GRAPH x", "LATENCY RESET",
		"LATENCY RESET x", "LATENCY HISTOGRAM foo", "LATENCY x",
		"MODULE LIST", "MODULE LOAD x", "MODULE UNLOAD x", "MODULE LOADEX x", "MODULE x",
		"DEBUG", "DEBUG foo", "DEBUG SLEEP", "DEBUG SLEEP 0 0", "DEBUG JMAP", "DEBUG ERROR a",
		"SHUTDOWN x", "SHUTDOWN SAVE NOSAVE", "SHUTDOWN NOSAVE SAVE", "SHUTDOWN ABORT NOW",
		"SHUTDOWN NOW ABORT",
		"CONFIG", "CONFIG GET", "CONFIG SET a", "CONFIG SET a b", "CONFIG SET a b c", "CONFIG FOO",
		"CONFIG RESETSTAT x", "CONFIG RESETSTAT", "CONFIG REWRITE", "CONFIG REWRITE x",
		"CONFIG GET nosuch", "CONFIG GET maxmemory", "CONFIG GET MaxMemory",
		"CONFIG SET maxmemory x", "CONFIG SET cluster-config-file x",
		"INFO foo", "INFO cluster", "INFO CLUSTER modules",
	}
}

func wrongReplicaCommands() []string {
	return []string{
		"CLUSTER FAILOVER x", "CLUSTER REPLICATE SELF", "CLUSTER REPLICATE nobody",
		"CLUSTER FORGET PARTNER", "CLUSTER FORGET SELF", "CLUSTER ADDSLOTS 5",
		"CLUSTER SETSLOT 1 STABLE", "CLUSTER SETSLOT 1 NODE PARTNER", "CLUSTER SET-CONFIG-EPOCH 3",
		"CLUSTER RESET x", "WAIT 1 0", "CLUSTER REPLICAS SELF",
	}
}
