package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

func TestFreshNode(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.topology.m = slotmap.NewMap("c", slotmap.Node{ID: nodeSelf, Port: 7000, BusPort: 17000},
		slotmap.Group{ID: groupSelf})
	v := d.handler.view()
	want := string(nodeSelf) + " :7000@17000 myself,master - 0 0 0 connected\n"
	if got := v.nodesText(); got != want {
		t.Errorf("CLUSTER NODES: %q, want %q", got, want)
	}
	want = `cluster_state:fail
cluster_slots_assigned:0
cluster_slots_ok:0
cluster_slots_pfail:0
cluster_slots_fail:0
cluster_known_nodes:1
cluster_size:0
cluster_current_epoch:0
cluster_my_epoch:0
cluster_stats_messages_sent:0
cluster_stats_messages_received:0
total_cluster_links_buffer_limit_exceeded:0
cluster_groups_without_witness:0
`
	if got := strings.ReplaceAll(v.infoText(), "\r\n", "\n"); got != want {
		t.Errorf("CLUSTER INFO: %s", got)
	}
	d.want("CLUSTER SLOTS", "*0|")
	d.want("CLUSTER MYID", "$40|"+string(nodeSelf)+"|")
	d.want("CLUSTER MYSHARDID", "$40|"+string(groupSelf)+"|")
	d.want("CLUSTER SHARDS", "*1|*4|$5|slots|*0|$5|nodes|*1|*14|$2|id|$40|"+string(nodeSelf)+
		"|$4|port|:7000|$2|ip|$0||$8|endpoint|$0||$4|role|$6|master|$18|replication-offset|:0|"+
		"$6|health|$6|online|")
}

func TestNodes(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.topology.change(t, slotmap.SetAddress(slotmap.Node{ID: nodeOther, Host: "10.0.0.3",
		Port: 7003, BusPort: 17003,
		AnnounceHost: "9.9.9.9", AnnouncePort: 99, AnnounceBusPort: 98, Hostname: "three.example"}))
	v := d.handler.view()
	v.now = time.UnixMilli(5000)
	v.heard = map[slotmap.NodeID]time.Duration{nodePartner: 300 * time.Millisecond}
	self, other := v.Group(groupSelf).Epoch, v.Group(groupOther).Epoch
	check := func(name string, want ...string) {
		t.Helper()
		if got := strings.Split(strings.TrimSpace(v.nodesText()), "\n"); !slices.Equal(got, want) {
			t.Errorf("%s:\n%s\nwant\n%s", name, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
	check("all is well",
		fmt.Sprintf("%s 10.0.0.1:7001@17001 myself,master - 0 0 %d connected 0-8191",
			nodeSelf, self),
		fmt.Sprintf("%s 10.0.0.2:7002@17002 slave %s 0 4700 %d connected",
			nodePartner, nodeSelf, self),
		fmt.Sprintf("%s 9.9.9.9:99@98,three.example master - 0 5000 %d connected 8192-16383",
			nodeOther, other))

	d.topology.change(t, slotmap.SetHealth(nodeOther, true), slotmap.SetHealth(nodePartner, true))
	v.Map = d.topology.Map()
	check("others have failed",
		fmt.Sprintf("%s 10.0.0.1:7001@17001 myself,master - 0 0 %d connected 0-8191",
			nodeSelf, self),
		fmt.Sprintf("%s 10.0.0.2:7002@17002 slave,fail %s 0 4700 %d disconnected",
			nodePartner, nodeSelf, self),
		fmt.Sprintf("%s 9.9.9.9:99@98,three.example master,fail - 0 0 %d disconnected 8192-16383",
			nodeOther, other))

	v.leader = nodePartner // our own Raft knows better than the map
	check("the replica has taken over",
		fmt.Sprintf("%s 10.0.0.1:7001@17001 myself,slave %s 0 0 %d connected",
			nodeSelf, nodePartner, self),
		fmt.Sprintf("%s 10.0.0.2:7002@17002 master,fail - 0 4700 %d disconnected 0-8191",
			nodePartner, self),
		fmt.Sprintf("%s 9.9.9.9:99@98,three.example master,fail - 0 0 %d disconnected 8192-16383",
			nodeOther, other))

	d.topology.change(t, slotmap.SetLeaving(nodePartner))
	v.Map, v.leader = d.topology.Map(), nodeSelf
	check("the replica is being forgotten",
		fmt.Sprintf("%s 10.0.0.1:7001@17001 myself,master - 0 0 %d connected 0-8191",
			nodeSelf, self),
		fmt.Sprintf("%s 9.9.9.9:99@98,three.example master,fail - 0 0 %d disconnected 8192-16383",
			nodeOther, other))
	if got := v.infoText(); !strings.Contains(got, "cluster_known_nodes:2\r\n") {
		t.Errorf("CLUSTER INFO counts a node that is being forgotten: %s", got)
	}
}

func TestInfoCounts(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.topology.change(t, slotmap.SetHealth(nodeOther, true))
	got := d.handler.view().infoText()
	for _, line := range []string{"cluster_state:ok", "cluster_slots_assigned:16384",
		"cluster_slots_ok:8192", "cluster_slots_fail:8192",
		"cluster_known_nodes:3", "cluster_size:2", "cluster_groups_without_witness:1"} {
		if !strings.Contains(got, line+"\r\n") {
			t.Errorf("%s is missing in %s", line, got)
		}
	}
	d.topology.change(t, slotmap.SetWitness(groupSelf, nodeOther))
	got = d.handler.view().infoText()
	if !strings.Contains(got, "cluster_groups_without_witness:0\r\n") {
		t.Errorf("a group with a witness counts as without: %s", got)
	}
	d.inspect.groups = []GroupStatus{{Kind: GroupMeta, Mismatches: 9},
		{Kind: GroupData, Mismatches: 2}}
	if got := d.ask("CLUSTER", "INFO"); !strings.Contains(got, "|cluster_digest_mismatches:2|") {
		t.Errorf("CLUSTER INFO says %q", got)
	}
}

// A node that knows of nobody who serves its own shard's slots does not call the cluster ok,
// whatever the map says.
func TestStateWithoutLeader(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	state := func(want string) {
		t.Helper()
		if got := d.handler.view().infoText(); !strings.HasPrefix(got, "cluster_state:"+want+"\r\n") {
			t.Errorf("want %s, got %s", want, got)
		}
	}
	state("ok")
	d.group.leader = ""
	state("fail")
	d.group.leader = nodePartner
	state("ok")
}

func TestSlotsAndEndpoints(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.topology.change(t, slotmap.SetAddress(slotmap.Node{ID: nodeOther, Host: "10.0.0.3",
		Port: 7003, BusPort: 17003, Hostname: "three"}))
	const ip1, ip2, ip3 = "$2|ip|$8|10.0.0.1|", "$2|ip|$8|10.0.0.2|", "$2|ip|$8|10.0.0.3|"
	for _, c := range []struct {
		endpoints           string
		one, two, three     string
		meta1, meta2, meta3 string
	}{
		{"ip", "$8|10.0.0.1", "$8|10.0.0.2", "$8|10.0.0.3", "*0|", "*0|",
			"*2|$8|hostname|$5|three|"},
		{"hostname", "$1|?", "$1|?", "$5|three", "*2|" + ip1, "*2|" + ip2, "*2|" + ip3},
		{"unknown-endpoint", "$-1", "$-1", "$-1", "*2|" + ip1, "*2|" + ip2,
			"*4|" + ip3 + "$8|hostname|$5|three|"},
	} {
		d.set("cluster-preferred-endpoint-type", c.endpoints)
		d.want("CLUSTER SLOTS", "*2|*4|:0|:8191|"+
			"*4|"+c.one+"|:7001|$40|"+string(nodeSelf)+"|"+c.meta1+
			"*4|"+c.two+"|:7002|$40|"+string(nodePartner)+"|"+c.meta2+
			"*3|:8192|:16383|*4|"+c.three+"|:7003|$40|"+string(nodeOther)+"|"+c.meta3)
	}
	d.topology.change(t, slotmap.SetHealth(nodePartner, true), slotmap.SetHealth(nodeOther, true))
	d.set("cluster-preferred-endpoint-type", "ip")
	d.proto = 3
	d.want("CLUSTER SLOTS", "*2|*3|:0|:8191|*4|$8|10.0.0.1|:7001|$40|"+string(nodeSelf)+"|%0|"+
		"*3|:8192|:16383|*4|$8|10.0.0.3|:7003|$40|"+string(nodeOther)+"|%1|$8|hostname|$5|three|")
}

func TestReplicas(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	if got := d.ask("CLUSTER", "REPLICAS", string(nodeSelf)); !strings.HasPrefix(got, "*1|$") ||
		!strings.Contains(got, string(nodePartner)+" 10.0.0.2:7002@17002 slave "+string(nodeSelf)) {
		t.Errorf("CLUSTER REPLICAS: %q", got)
	}
	d.want("CLUSTER SLAVES "+string(nodeOther), "*0|")
	d.want("CLUSTER REPLICAS "+string(nodePartner), "-"+errNotMaster+"|")
	d.want("CLUSTER REPLICAS nobody", "-ERR Unknown node nobody|")
	d.want("CLUSTER COUNT-FAILURE-REPORTS "+string(nodeOther), ":0|")
	d.topology.change(t, slotmap.SetHealth(nodeOther, true))
	d.want("CLUSTER COUNT-FAILURE-REPORTS "+string(nodeOther), ":1|")
}

// Alarms that were written for Redis expect connected_slaves to fall when a replica dies.
func TestDeadReplicaIsNotConnected(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name           string
		failed, online bool
		want           int
	}{
		{"copies the data", false, false, 1},
		{"is marked as failed, but answers its master", true, true, 1},
		{"is dead", true, false, 0},
	} {
		d := newDesk(t)
		d.populate()
		d.topology.change(t, slotmap.SetHealth(nodePartner, c.failed))
		status := ReplicationStatus{Replicas: []ReplicaStatus{{Node: nodePartner, Online: c.online}}}
		if got := len(d.handler.view().role(status).Replicas); got != c.want {
			t.Errorf("the replica %s: %d are connected, want %d", c.name, got, c.want)
		}
	}
}

func TestKeys(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.inspect.keys = map[uint16][]string{5: {"a", "b", "c"}}
	d.want("CLUSTER KEYSLOT a{hash_tag}", ":2515|")
	d.want("CLUSTER COUNTKEYSINSLOT 5", ":3|")
	d.want("CLUSTER GETKEYSINSLOT 5 2", "*2|$1|a|$1|b|")
	d.want("CLUSTER GETKEYSINSLOT 6 2", "*0|")
}

// The documentation of Redis says "failed", but its servers say "fail".
func TestHealthOfFailedNode(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.topology.change(t, slotmap.SetHealth(nodePartner, true))
	if got := d.ask("CLUSTER", "SHARDS"); strings.Count(got, "|health|$4|fail|") != 1 {
		t.Errorf("one node has failed: %s", got)
	}
	d.topology.change(t, slotmap.SetHealth(nodeOther, true))
	if got := d.ask("CLUSTER", "SHARDS"); strings.Count(got, "|health|$4|fail|") != 2 {
		t.Errorf("a master has failed too: %s", got)
	}
	d.topology.accepting = nodeOther
	if got := d.ask("CLUSTER", "SHARDS"); strings.Count(got, "|health|$4|fail|") != 1 {
		t.Errorf("the marked master accepts clients: %s", got)
	}
}

// CLUSTER SHARDS shows the zones of the others as the map has them, and this node's own.
func TestZones(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	count := func() int {
		return strings.Count(d.ask("CLUSTER", "SHARDS"), "|$17|availability-zone|$4|")
	}
	if n := count(); n != 0 {
		t.Errorf("%d zones where nobody has one", n)
	}
	other := slotmap.Node{ID: nodeOther, Port: 7003, Zone: "east", Moved: 9}
	d.topology.change(t, slotmap.SetAddress(other))
	if n := count(); n != 1 {
		t.Errorf("%d zones, one other node has one", n)
	}
	d.set("availability-zone", "west")
	if n := count(); n != 2 {
		t.Errorf("%d zones, this node has one too", n)
	}
}

func TestSlotStats(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	m := d.topology.Map()
	mine := m.Ranges(groupSelf)[0]
	a, b := mine.Start, mine.Start+1
	foreign := m.Ranges(groupOther)[0].Start
	d.inspect.keys = map[uint16][]string{b: {"x", "y"}, a + 2: {"z"}, foreign: {"1", "2", "3"}}
	stat := func(slot uint16, keys int) string {
		return fmt.Sprintf("*2|:%d|*2|$9|key-count|:%d|", slot, keys)
	}
	ask := "CLUSTER SLOT-STATS "
	d.want(fmt.Sprintf("%sSLOTSRANGE %d %d", ask, a, b), "*2|"+stat(a, 0)+stat(b, 2))
	d.want(fmt.Sprintf("%sSLOTSRANGE %d %d", ask, foreign, foreign), "*0|")
	d.want(ask+"ORDERBY KEY-COUNT LIMIT 3", "*3|"+stat(b, 2)+stat(a+2, 1)+stat(a, 0))
	d.want(ask+"ORDERBY key-count asc limit 1", "*1|"+stat(a, 0))
	d.want(ask+"ORDERBY CPU-USEC", "-"+errSlotStatsMetric+"|") // nobody counts it
	d.costs = map[uint16]SlotCost{a: {7, 30, 5}, b: {3, 80, 5}}
	d.set("cluster-slot-stats-enabled", "yes")
	all := func(slot uint16, values string) string {
		names := strings.NewReplacer("key", "$9|key-count", "cpu", "$8|cpu-usec",
			"mem", "$12|memory-bytes", "in", "$16|network-bytes-in", "out", "$17|network-bytes-out")
		return names.Replace(fmt.Sprintf("*2|:%d|*10|%s", slot, values))
	}
	d.inspect.bytes = map[uint16]int64{b: 160, a + 2: 320}
	d.want(ask+"ORDERBY CPU-USEC LIMIT 1", "*1|"+all(a, "key|:0|mem|:0|cpu|:7|in|:30|out|:5|"))
	d.want(ask+"ORDERBY network-bytes-in LIMIT 1",
		"*1|"+all(b, "key|:2|mem|:160|cpu|:3|in|:80|out|:5|"))
	d.want(ask+"ORDERBY MEMORY-BYTES LIMIT 1", "*1|"+all(a+2, "key|:1|mem|:320|cpu|:0|in|:0|out|:0|"))
	for args, text := range map[string]string{
		"SLOTSRANGE 2 1":     "ERR Start slot number 2 is greater than end slot number 1",
		"SLOTSRANGE 0 16384": errSlotRange,
		"SLOTSRANGE 0": "ERR unknown subcommand or wrong number of arguments for " +
			"'SLOT-STATS'. Try CLUSTER HELP.",
		"ORDERBY TIME":                          errSlotStatsMetric,
		"ORDERBY KEY-COUNT LIMIT 0":             errSlotStatsLimit,
		"ORDERBY KEY-COUNT LIMIT":               "ERR syntax error",
		"ORDERBY KEY-COUNT ASC DESC":            errSlotStatsTwice,
		"ORDERBY KEY-COUNT LIMIT 1 ASC LIMIT 1": errSlotStatsTwice,
	} {
		d.want(ask+args, "-"+text+"|")
	}
}

// TestCallsTheNode checks what reaches the node of commands that are right.
func TestCallsTheNode(t *testing.T) {
	t.Parallel()
	const stranger = "4444444444444444444444444444444444444444"
	for _, c := range []struct {
		line, reply string
		call        string
	}{
		{"CLUSTER MEET 127.0.0.1 7001", "+OK|", "meet 127.0.0.1 7001 17001"},
		{"CLUSTER MEET ::1 7001 9000", "+OK|", "meet ::1 7001 9000"},
		{"CLUSTER FORGET " + string(nodeOther), "+OK|", "forget " + string(nodeOther)},
		{"CLUSTER FORGET " + stranger, "+OK|", "forget " + stranger},
		{"CLUSTER RESET", "+OK|", "reset false"},
		{"CLUSTER RESET hard", "+OK|", "reset true"},
		{"CLUSTER DELSLOTS 7 5 6", "+OK|", "del [5-7]"},
		{"CLUSTER DELSLOTSRANGE 1 2 4 5 3 3", "+OK|", "del [1-5]"},
		{"CLUSTER FLUSHSLOTS", "+OK|", "flush"},
		{"CLUSTER BUMPEPOCH", "+STILL 7|", "bump"},
		{"CLUSTER SAVECONFIG", "+OK|", "saveconfig"},
	} {
		d := newDesk(t)
		d.populate()
		d.want(c.line, c.reply)
		if got := d.called(); !slices.Equal(got, []string{c.call}) {
			t.Errorf("%s: calls %q, want %q", c.line, got, c.call)
		}
	}
}

// TestCallsTheLoneNode is the same for a node that knows no other.
func TestCallsTheLoneNode(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.want("CLUSTER ADDSLOTS 1 3 2", "+OK|")
	d.want("CLUSTER ADDSLOTSRANGE 0 16383", "+OK|")
	d.want("CLUSTER SET-CONFIG-EPOCH 3", "+OK|")
	d.admin.bumped = true
	d.want("CLUSTER BUMPEPOCH", "+BUMPED 7|")
	d.wantCalls("add [1-3]", "add [0-16383]", "epoch 3", "bump")
}

func TestFailoverAndReplicate(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.group.leader = nodePartner
	d.want("CLUSTER FAILOVER", "+OK|")
	d.want("CLUSTER FAILOVER force", "+OK|")
	d.want("CLUSTER REPLICATE "+string(nodeOther), "+OK|")
	d.topology.change(t, slotmap.SetHealth(nodePartner, true))
	d.want("CLUSTER FAILOVER", "-"+ErrFailoverDown+"|")
	d.want("CLUSTER FAILOVER TAKEOVER", "+OK|")
	want := []string{"failover 0", "failover 1", "replicate " + string(nodeOther), "failover 2"}
	if got := d.called(); !slices.Equal(got, want) {
		t.Errorf("calls %q, want %q", got, want)
	}
}

// TestErrorsOfTheNode: what the map refuses only when the change meets it.
func TestErrorsOfTheNode(t *testing.T) {
	t.Parallel()
	const stranger = "4444444444444444444444444444444444444444"
	for _, c := range []struct {
		err         error
		line, reply string
	}{
		{slotmap.ErrNoNode, "CLUSTER FORGET " + stranger, "ERR Unknown node " + stranger},
		{slotmap.ErrLastHolder, "CLUSTER FORGET " + string(nodeOther), errLastHolder},
		{&slotmap.SlotBusyError{Slot: 9}, "CLUSTER FLUSHSLOTS", "ERR Slot 9 is already busy"},
		{errors.New("CLUSTERDOWN The metadata group has no majority"), "CLUSTER SAVECONFIG",
			"CLUSTERDOWN The metadata group has no majority"},
		{errors.New("boom"), "CLUSTER BUMPEPOCH", "ERR boom"},
	} {
		d := newDesk(t)
		d.populate()
		d.admin.err = c.err
		d.want(c.line, "-"+c.reply+"|")
	}
}

func TestReset(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.populate()
	d.inspect.keys = map[uint16][]string{1: {"k"}}
	d.want("CLUSTER RESET", "-"+ErrResetKeys+"|")
	d.group.leader = nodePartner
	d.want("CLUSTER RESET", "+OK|")
}

func TestGroups(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.inspect.groups = []GroupStatus{{Kind: GroupData, ID: groupSelf, State: "Leader",
		Leader: nodeSelf, Term: 3, LastIndex: 10, CommitIndex: 9, AppliedIndex: 8,
		SnapshotIndex: 4, LeaseValid: true, Pending: "a vote",
		Members: []MemberStatus{{Node: nodeSelf, Voter: true, Matched: 10},
			{Node: nodeOther, Voter: true, Witness: true, Matched: 7, LastContact: -1}}}}
	d.want("CLUSTER GROUPS", "*3|"+
		"+data "+string(groupSelf)+" state=leader term=3 last=10 commit=9 applied=8 snapshot=4 "+
		"lease=yes pending=\"a vote\"|"+
		"+  10.0.0.1:7001 leader vote=yes lag=0 contact=0ms|"+
		"+  "+string(nodeOther)+" witness vote=yes lag=3 contact=never|")
	d.populate()
	if got := d.handler.address(nodeOther); got != "10.0.0.3:7003" {
		t.Errorf("a known node is shown as %q", got)
	}
}

func TestLinks(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.proto = 3
	d.inspect.links = []LinkInfo{{Outgoing: true, Node: nodeOther, Created: time.UnixMilli(77),
		SendBufferBytes: 5}}
	d.want("CLUSTER LINKS", "*1|%6|$9|direction|$2|to|$4|node|$40|"+string(nodeOther)+
		"|$11|create-time|:77|$6|events|$1|r|"+
		"$21|send-buffer-allocated|:5|$16|send-buffer-used|:5|")
}

func TestVerdict(t *testing.T) {
	t.Parallel()
	at := func(node string, index, digest uint64) VerifyResult {
		return VerifyResult{Group: groupSelf, Node: slotmap.NodeID(node), Index: index,
			Digest: digest}
	}
	for _, c := range []struct {
		name    string
		results []VerifyResult
		want    string
	}{
		{"none", nil, verdictSame},
		{"alike", []VerifyResult{at("a", 5, 1), at("b", 5, 1)}, verdictSame},
		{"different", []VerifyResult{at("a", 5, 1), at("b", 5, 2)}, verdictDifferent},
		{"one does not answer", []VerifyResult{at("a", 5, 1), {Group: groupSelf, Err: "down"}},
			verdictIncomplete},
		{"a difference counts more than silence",
			[]VerifyResult{{Group: groupSelf, Err: "down"}, at("a", 5, 1),
				at("b", 5, 2)}, verdictDifferent},
		{"not at the same entry", []VerifyResult{at("a", 5, 1), at("b", 6, 2)}, verdictIncomplete},
		{"other groups differ rightly",
			[]VerifyResult{at("a", 5, 1), {Group: groupOther, Index: 5, Digest: 2}}, verdictSame},
	} {
		if got := verdict(c.results); got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
	d := newDesk(t)
	d.inspect.verify = []VerifyResult{at("a", 5, 255)}
	d.want("CLUSTER VERIFY", "*2|+same: the members of each group have the same data|"+
		"+  a group="+string(groupSelf)+" entry=5 digest=00000000000000ff|")
}

func TestRole(t *testing.T) {
	t.Parallel()
	d := newDesk(t)
	d.wantRole("*3|$6|master|:0|*0|")
	d.populate()
	d.inspect.replication = ReplicationStatus{Offset: 12,
		Replicas: []ReplicaStatus{{Node: nodePartner, Offset: 11}, {Node: "gone", Offset: 1}}}
	d.wantRole("*3|$6|master|:12|*1|*3|$8|10.0.0.2|$4|7002|$2|11|")
	d.group.leader = nodePartner
	d.wantRole("*5|$5|slave|$8|10.0.0.2|:7002|$7|connect|:12|")
	d.inspect.replication.LinkUp = true
	d.wantRole("*5|$5|slave|$8|10.0.0.2|:7002|$9|connected|:12|")
	d.inspect.replication.Syncing = true
	d.wantRole("*5|$5|slave|$8|10.0.0.2|:7002|$4|sync|:12|")
}

// The replies by which clients route do not lead to a node whose address another cluster has.
func TestDisplacedNodeIsHidden(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ command, before, after string }{
		{"SLOTS", "|10.0.0.2|:7002|", "|?|:0|"},
		{"SHARDS", "|port|:7002|", "|port|:0|"},
		{"SHARDS", "|online|", "|fail|"},
		{"NODES", "10.0.0.2:7002@17002 slave ", "10.0.0.2:0@17002 slave,noaddr "},
	} {
		d := newDesk(t)
		d.populate()
		before := d.ask("CLUSTER", c.command)
		d.topology.displaced = nodePartner
		after := d.ask("CLUSTER", c.command)
		gained := func(text string) int {
			return strings.Count(after, text) - strings.Count(before, text)
		}
		if gained(c.before) >= 0 || gained(c.after) != -gained(c.before) {
			t.Errorf("%s: %s does not become %s:\n%s", c.command, c.before, c.after, after)
		}
	}
}

// A failed replica is not shown at an address that a running member has. Clients know nodes by
// their addresses, and would take that member for failed, or for a replica.
func TestFailedNodeLosesAReusedAddress(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, host, hostname string // nodeOther moves there
		port                 int
		failed               []slotmap.NodeID
		hidden               bool
	}{
		{"same address", "10.0.0.2", "", 7002, []slotmap.NodeID{nodePartner}, true},
		{"same hostname", "10.0.0.3", "two", 7002, []slotmap.NodeID{nodePartner}, true},
		{"other port", "10.0.0.2", "two", 7003, []slotmap.NodeID{nodePartner}, false},
		{"other host", "10.0.0.3", "", 7002, []slotmap.NodeID{nodePartner}, false},
		{"none failed", "10.0.0.2", "", 7002, nil, false},
		{"both failed", "10.0.0.2", "", 7002, []slotmap.NodeID{nodePartner, nodeOther}, false},
		{"master failed", "10.0.0.2", "", 7002, []slotmap.NodeID{nodeOther}, false},
	} {
		d := newDesk(t)
		d.populate()
		partner, other := *d.topology.m.Node(nodePartner), *d.topology.m.Node(nodeOther)
		partner.Hostname = "two"
		other.Host, other.Hostname, other.Port = c.host, c.hostname, c.port
		d.topology.change(t, slotmap.SetAddress(partner), slotmap.SetAddress(other))
		for _, id := range c.failed {
			d.topology.change(t, slotmap.SetHealth(id, true))
		}
		replies := d.ask("CLUSTER", "NODES") + d.ask("CLUSTER", "SHARDS")
		for _, sign := range []string{"noaddr", ":0@17002,two slave,fail", "|endpoint|$1|?|"} {
			if strings.Contains(replies, sign) != c.hidden {
				t.Errorf("%s: shows %q: %v\n%s", c.name, sign, !c.hidden, replies)
			}
		}
	}
}

func TestErrorTexts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err  error
		want string
	}{
		{&slotmap.SlotBusyError{Slot: 5}, "ERR Slot 5 is already busy"},
		{fmt.Errorf("add slots: %w",
			slotmap.ErrorFromCode("slot-busy", (&slotmap.SlotBusyError{Slot: 5}).Error())),
			"ERR Slot 5 is already busy"},
		{fmt.Errorf("replicate: %w", slotmap.ErrNotEmpty), ErrReplicateFull},
		{slotmap.ErrLastHolder, errLastHolder},
		{slotmap.ErrEpochSet, errEpochSet},
		{context.DeadlineExceeded, errNotConfirmed},
		{errors.New("disk on fire"), "ERR disk on fire"},
		{errors.New("A sentence"), "ERR A sentence"},
		{errors.New("ERR Already a text"), "ERR Already a text"},
		{errors.New("CLUSTERDOWN no majority"), "CLUSTERDOWN no majority"},
	} {
		if got := errorText(c.err); got != c.want {
			t.Errorf("%v: %q, want %q", c.err, got, c.want)
		}
	}
}

// A node that only this one misses is disconnected, and gets no flag on which clients would act.
func TestUnreachableNodeIsDisconnected(t *testing.T) {
	d := newDesk(t)
	d.populate()
	d.inspect.unreachable = []slotmap.NodeID{nodeOther}
	got := d.ask("CLUSTER", "NODES")
	if !strings.Contains(got, " disconnected 8192-16383") || strings.Count(got, " connected") != 2 ||
		strings.Contains(got, "fail") {
		t.Errorf("CLUSTER NODES: %s", got)
	}
}
