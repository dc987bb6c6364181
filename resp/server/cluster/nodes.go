package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// nodeCommands show the nodes and which slots they serve.
func nodeCommands() []Command {
	const perNode = "O(N) for N nodes"
	return []Command{
		{Run: (*Handler).nodes, Wait: (*Handler).settle, Spec: &command.Spec{
			Name: "nodes", Arity: 2, Flags: command.Stale, Since: "3.0.0", Tips: []string{vague},
			Summary: "Lists the nodes with their roles and slots", Complexity: perNode,
		}},
		{Run: (*Handler).slots, Spec: &command.Spec{
			Name: "slots", Arity: 2, Flags: command.Loading | command.Stale, Since: "3.0.0",
			Tips:    []string{vague},
			Summary: "Lists the ranges of slots and who serves them", Complexity: perNode,
			DeprecatedSince: "7.0.0", ReplacedBy: "`CLUSTER SHARDS`",
		}},
		{Run: (*Handler).shards, Spec: &command.Spec{
			Name: "shards", Arity: 2, Flags: command.Loading | command.Stale, Since: "7.0.0",
			Tips:       []string{vague},
			Summary:    "Lists the groups with their slots and nodes",
			Complexity: perNode,
		}},
		{Run: (*Handler).replicas, Local: true, Spec: &command.Spec{
			Name: "replicas", Arity: 3, Flags: flagsAdmin, Since: "5.0.0", Tips: []string{vague},
			Summary: "Lists a master's replicas", Complexity: "O(1)",
		}},
		{Run: (*Handler).replicas, Local: true, Spec: &command.Spec{
			Name: "slaves", Arity: 3, Flags: flagsAdmin, Since: "3.0.0", Tips: []string{vague},
			Summary: "Lists a master's replicas", Complexity: "O(1)",
			DeprecatedSince: "5.0.0", ReplacedBy: "`CLUSTER REPLICAS`",
		}},
		{Run: (*Handler).failureReports, Local: true, Spec: &command.Spec{
			Name: "count-failure-reports", Arity: 3, Flags: flagsAdmin, Since: "3.0.0",
			Tips:       []string{vague},
			Summary:    "Answers 1 if a node is marked as failed, else 0",
			Complexity: perNode,
		}},
	}
}

// nodesText is the reply of CLUSTER NODES: a line a node.
func (v *view) nodesText() string {
	var b strings.Builder
	for _, n := range v.nodes() {
		b.WriteString(v.nodeLine(n))
		b.WriteByte('\n')
	}
	return b.String()
}

// nodeLine describes one node:
//
//	<id> <ip:port@bus-port[,hostname]> <flags> <master> <ping-sent> <pong-received> <epoch>
//	<link> <slot> ...
//
// all in one line.
func (v *view) nodeLine(n *slotmap.Node) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s:%d@%d", n.ID, v.ip(n), v.port(n), n.ClientBusPort())
	if n.Hostname != "" {
		b.WriteString("," + n.Hostname)
	}
	master := v.masterOf(n)
	shown := master
	if master == n.ID || v.find(master) == nil { // Redis does not name a forgotten master either
		shown = "-"
	}
	fmt.Fprintf(&b, " %s %s 0 %d %d %s", v.nodeFlags(n), shown, v.pong(n), v.epoch(n), v.link(n))
	if master == n.ID {
		for _, r := range v.Ranges(n.Group) {
			b.WriteString(" " + r.String())
		}
	}
	if master == n.ID && n.ID == v.self {
		b.WriteString(v.openText())
	}
	return b.String()
}

func (v *view) nodeFlags(n *slotmap.Node) string {
	flags := make([]string, 0, 3)
	if n.ID == v.self {
		flags = append(flags, "myself")
	}
	if v.isMaster(n) {
		flags = append(flags, "master")
	} else {
		flags = append(flags, "slave")
	}
	if n.Failed {
		flags = append(flags, "fail")
	}
	if v.isDisplaced(n) {
		flags = append(flags, "noaddr")
	}
	return strings.Join(flags, ",")
}

// pong is when a node last answered, in milliseconds. Where this node does not know, the verdict of
// the failure detector stands for it: now, or never for a failed node.
func (v *view) pong(n *slotmap.Node) int64 {
	since, known := v.heard[n.ID]
	switch {
	case n.ID == v.self, !known && v.isDisconnected(n):
		return 0
	case known:
		return v.now.Add(-since).UnixMilli()
	}
	return v.now.UnixMilli()
}

// isDisconnected reports whether a node is marked as failed, or this one does not reach it. The
// latter sets no flag: clients would give up a master that only this node misses.
func (v *view) isDisconnected(n *slotmap.Node) bool {
	return n.ID != v.self && (n.Failed || slices.Contains(v.unreached, n.ID))
}

func (v *view) link(n *slotmap.Node) string {
	if v.isDisconnected(n) {
		return "disconnected"
	}
	return "connected"
}

// replicaLines are the lines of CLUSTER REPLICAS for a master.
func (v *view) replicaLines(master *slotmap.Node) []string {
	var out []string
	if g := v.Group(master.Group); g != nil {
		for _, n := range v.members(g) {
			if n != master {
				out = append(out, v.nodeLine(n))
			}
		}
	}
	return out
}

func (h *Handler) nodes(_ context.Context, _ [][]byte, w *resp.Writer) {
	w.Verbatim("txt", h.view().nodesText())
}

func (h *Handler) replicas(_ context.Context, args [][]byte, w *resp.Writer) {
	v := h.view()
	n := v.find(slotmap.NodeID(args[2]))
	switch {
	case n == nil:
		w.Errorf(errUnknownNodeF, args[2])
		return
	case !v.isMaster(n):
		w.Error(errNotMaster)
		return
	}
	lines := v.replicaLines(n)
	w.Array(len(lines))
	for _, line := range lines {
		w.BulkString(line)
	}
}

func (h *Handler) failureReports(_ context.Context, args [][]byte, w *resp.Writer) {
	n := h.view().find(slotmap.NodeID(args[2]))
	if n == nil {
		w.Errorf(errUnknownNodeF, args[2])
		return
	}
	reports := 0
	if n.Failed {
		reports = 1
	}
	w.Int(int64(reports))
}

// assignment is a run of slots and the group that serves it.
type assignment struct {
	slotmap.Range
	group *slotmap.Group
}

// assignments returns all assigned slots, in order.
func (v *view) assignments() []assignment {
	var out []assignment
	for _, g := range v.Groups() {
		for _, r := range v.Ranges(g.ID) {
			out = append(out, assignment{r, g})
		}
	}
	slices.SortFunc(out, func(a, b assignment) int { return int(a.Start) - int(b.Start) })
	return out
}

// writeSlots is the reply of CLUSTER SLOTS: for each run of slots its ends, the master, and the
// replicas that are up.
func (v *view) writeSlots(w *resp.Writer) {
	all := v.assignments()
	w.Array(len(all))
	for _, a := range all {
		nodes := v.serving(a.group)
		w.Array(2 + len(nodes))
		w.Int(int64(a.Start))
		w.Int(int64(a.End))
		for _, n := range nodes {
			v.writeSlotNode(w, n)
		}
	}
}

// serving returns the nodes that clients may turn to: the master in any case, replicas unless they
// have failed.
func (v *view) serving(g *slotmap.Group) []*slotmap.Node {
	master := v.master(g)
	return slices.DeleteFunc(v.members(g), func(n *slotmap.Node) bool {
		return n.Failed && n.ID != master
	})
}

func (v *view) writeSlotNode(w *resp.Writer, n *slotmap.Node) {
	w.Array(4)
	switch {
	case v.isDisplaced(n):
		w.BulkString(unknownHost)
	case v.endpoints == endpointUnknown:
		w.Null()
	default:
		w.BulkString(v.endpoint(n))
	}
	w.Int(int64(v.port(n)))
	w.BulkString(string(n.ID))
	meta := v.metadata(n)
	w.Map(len(meta))
	for _, m := range meta {
		w.Pair(m[0], m[1])
	}
}

// Values of cluster-preferred-endpoint-type.
const (
	endpointIP       = "ip"
	endpointHostname = "hostname"
	endpointUnknown  = "unknown-endpoint"
)

// metadata is a node's addresses that are not its preferred endpoint.
func (v *view) metadata(n *slotmap.Node) [][2]string {
	var out [][2]string
	if v.endpoints != endpointIP {
		out = append(out, [2]string{"ip", v.ip(n)})
	}
	if v.endpoints != endpointHostname && n.Hostname != "" {
		out = append(out, [2]string{"hostname", n.Hostname})
	}
	return out
}

func (h *Handler) slots(_ context.Context, _ [][]byte, w *resp.Writer) { h.view().writeSlots(w) }

// writeShards is the reply of CLUSTER SHARDS: each group with its slots and all its nodes.
func (v *view) writeShards(w *resp.Writer) {
	groups := slices.DeleteFunc(slices.Clone(v.Groups()), func(g *slotmap.Group) bool {
		return len(v.members(g)) == 0
	})
	w.Array(len(groups))
	for _, g := range groups {
		ranges := v.Ranges(g.ID)
		w.Map(2)
		w.BulkString("slots")
		w.Array(2 * len(ranges))
		for _, r := range ranges {
			w.Int(int64(r.Start))
			w.Int(int64(r.End))
		}
		w.BulkString("nodes")
		members := v.members(g)
		w.Array(len(members))
		for _, n := range members {
			v.writeShardNode(w, n)
		}
	}
}

func (v *view) writeShardNode(w *resp.Writer, n *slotmap.Node) {
	fields := 6
	plain, tls := v.ports(n)
	for _, port := range []int{plain, tls} {
		if port != 0 {
			fields++
		}
	}
	if n.Hostname != "" {
		fields++
	}
	zone := n.Zone
	if n.ID == v.self {
		zone = v.zone
	}
	if zone != "" {
		fields++
	}
	w.Map(fields)
	w.Pair("id", string(n.ID))
	if plain != 0 {
		w.BulkString("port")
		w.Int(int64(v.unlessDisplaced(n, plain)))
	}
	if tls != 0 {
		w.BulkString("tls-port")
		w.Int(int64(v.unlessDisplaced(n, tls)))
	}
	w.Pair("ip", v.ip(n))
	if v.isDisplaced(n) {
		w.Pair("endpoint", unknownHost)
	} else {
		w.Pair("endpoint", v.endpoint(n))
	}
	if n.Hostname != "" {
		w.Pair("hostname", n.Hostname)
	}
	role := "replica"
	if v.isMaster(n) {
		role = "master"
	}
	w.Pair("role", role)
	w.BulkString("replication-offset")
	w.Int(int64(v.offsets[n.ID]))
	w.Pair("health", v.health(n))
	if zone != "" {
		w.Pair("availability-zone", zone)
	}
}

// health tells clients whether to use a node. A master may serve though it is marked as failed.
func (v *view) health(n *slotmap.Node) string {
	if v.isDisplaced(n) || n.Failed && !slices.Contains(v.accepting, n.ID) {
		return "fail"
	}
	return "online"
}

func (h *Handler) shards(_ context.Context, _ [][]byte, w *resp.Writer) { h.view().writeShards(w) }
