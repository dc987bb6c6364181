package cluster

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestLooksLikeRedis describes a real cluster to our map, and compares what both make of it.
func TestLooksLikeRedis(t *testing.T) {
	t.Parallel()
	c := redis.StartShards(t)
	v := viewOf(t, c)
	want := maskTimes(strings.ReplaceAll(c.One.Bulk("CLUSTER", "NODES"), "|", "\r\n"))
	if got := maskTimes(v.nodesText()); got != want {
		t.Errorf("CLUSTER NODES:\n%s\nRedis:\n%s", got, want)
	}
	compareInfo(t, v, c.One.Bulk("CLUSTER", "INFO"))
	for _, hostname := range []string{"", "one.example"} {
		if got := c.One.Ask("CONFIG", "SET", "cluster-announce-hostname", hostname); got != "+OK|" {
			t.Fatal(got)
		}
		setHostname(t, v, hostname)
		for _, endpoints := range []string{endpointIP, endpointHostname, endpointUnknown} {
			c.One.Ask("CONFIG", "SET", "cluster-preferred-endpoint-type", endpoints)
			v.endpoints = endpoints
			for _, proto := range []int{2, 3} {
				c.One.Ask("HELLO", strconv.Itoa(proto))
				compareReplies(t, v, c, proto)
			}
		}
	}
}

func compareReplies(t *testing.T, v *view, c redis.Shards, proto int) {
	t.Helper()
	for name, write := range map[string]func(w *resp.Writer){
		"SLOTS": v.writeSlots, "SHARDS": v.writeShards,
	} {
		var w resp.Writer
		w.SetProto(proto)
		write(&w)
		got := maskOffsets(strings.ReplaceAll(string(w.Bytes()), "\r\n", "|"))
		if want := maskOffsets(c.One.Ask("CLUSTER", name)); got != want {
			t.Errorf("CLUSTER %s, endpoint type %s, RESP%d:\n%s\nRedis:\n%s",
				name, v.endpoints, proto, got, want)
		}
	}
}

// viewOf makes the map that a real cluster would have here, its groups in the order of the real
// CLUSTER SHARDS.
func viewOf(t *testing.T, c redis.Shards) *view {
	t.Helper()
	g1, g2 := slotmap.GroupID(strings.Repeat("1", 40)), slotmap.GroupID(strings.Repeat("2", 40))
	shards := c.One.Ask("CLUSTER", "SHARDS")
	if strings.Index(shards, c.One.ID) > strings.Index(shards, c.Two.ID) {
		g1, g2 = g2, g1
	}
	node := func(r *redis.Node) slotmap.Node {
		return slotmap.Node{ID: slotmap.NodeID(r.ID), Incarnation: "1", Host: "127.0.0.1",
			Port: r.Port, BusPort: r.Port + busPortDistance}
	}
	m := slotmap.NewMap("real", node(c.One), slotmap.Group{ID: g1, Epoch: 1})
	for _, change := range []slotmap.Change{
		slotmap.AssignSlots(g1, []slotmap.Range{{Start: 0, End: 8191}}),
		slotmap.AddNode(node(c.Two), slotmap.Group{ID: g2, Epoch: 2},
			[]slotmap.Range{{Start: 8192, End: slotmap.SlotCount - 1}}, 2, 5),
		slotmap.AddNode(node(c.Replica), slotmap.Group{ID: "3", Epoch: 3}, nil, 3, 0),
		slotmap.MoveNode(slotmap.NodeID(c.Replica.ID), g1),
	} {
		next, err := m.Apply(change)
		if err != nil {
			t.Fatal(err)
		}
		m = next
	}
	return &view{Map: m, self: slotmap.NodeID(c.One.ID), endpoints: endpointIP,
		now: time.UnixMilli(1)}
}

func setHostname(t *testing.T, v *view, hostname string) {
	t.Helper()
	n := *v.Node(v.self)
	n.Hostname = hostname
	m, err := v.Apply(slotmap.SetAddress(n))
	if err != nil {
		t.Fatal(err)
	}
	v.Map = m
}

// maskTimes sorts the lines of CLUSTER NODES and hides when nodes were last heard.
func maskTimes(nodes string) string {
	times := regexp.MustCompile(` \d+ \d+ (\d+) (connected|disconnected)`)
	lines := strings.Split(strings.TrimSpace(strings.ReplaceAll(nodes, "\r\n", "\n")), "\n")
	for i, line := range lines {
		lines[i] = times.ReplaceAllString(line, " - - $1 $2")
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func maskOffsets(reply string) string {
	return regexp.MustCompile(`(replication-offset\|):\d+`).ReplaceAllString(reply, "$1:0")
}

// compareInfo compares CLUSTER INFO: every line that a real server has we have too, in the same
// order, with the same value. How many messages of a kind went over the bus is its own affair.
func compareInfo(t *testing.T, v *view, real string) {
	t.Helper()
	var want []string
	real = strings.TrimSpace(strings.ReplaceAll(real, "|", "\n"))
	for line := range strings.SplitSeq(real, "\n") {
		name, _, _ := strings.Cut(line, ":")
		switch {
		case name == "cluster_stats_messages_sent", name == "cluster_stats_messages_received":
			want = append(want, name+":0")
		case !strings.HasPrefix(name, "cluster_stats_"):
			want = append(want, line)
		}
	}
	got := strings.Split(strings.TrimSpace(strings.ReplaceAll(v.infoText(), "\r\n", "\n")), "\n")
	got = slices.DeleteFunc(got, func(line string) bool {
		return strings.HasPrefix(line, "cluster_groups_without_witness:")
	})
	if !slices.Equal(got, want) {
		t.Errorf("CLUSTER INFO:\n%s\nRedis:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}
