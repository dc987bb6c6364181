package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// infoCommands say how the cluster is, and who this node is.
func infoCommands() []Command {
	return []Command{
		{Run: (*Handler).info, Spec: &command.Spec{
			Name: "info", Arity: 2, Flags: command.Stale, Since: "3.0.0", Tips: []string{vague},
			Summary: "Answers how the cluster is doing", Complexity: "O(1)",
		}},
		{Run: (*Handler).myID, Pure: true, Spec: &command.Spec{
			Name: "myid", Arity: 2, Flags: command.Stale, Since: "3.0.0",
			Summary: "Answers which node this is", Complexity: "O(1)",
		}},
		{Run: (*Handler).myShardID, Pure: true, Spec: &command.Spec{
			Name: "myshardid", Arity: 2, Flags: command.Loading | command.Stale, Since: "7.2.0",
			Tips:    []string{vague},
			Summary: "Return the id of the node's shard", Complexity: "O(1)",
		}},
	}
}

// infoText is the reply of CLUSTER INFO. Its last line is ours: the number of groups that can't
// lose a single node, for they have an even number of data members and no node outside them is
// there to be their witness. More lines of ours follow it (info).
func (v *view) infoText() string {
	c := v.counts()
	var b strings.Builder
	for _, f := range []struct {
		name  string
		value any
	}{
		{"cluster_state", v.state()},
		{"cluster_slots_assigned", v.Assigned()},
		{"cluster_slots_ok", v.Assigned() - c.failedSlots},
		{"cluster_slots_pfail", 0},
		{"cluster_slots_fail", c.failedSlots},
		{"cluster_known_nodes", len(v.nodes())},
		{"cluster_size", c.size},
		{"cluster_current_epoch", v.Epoch},
		{"cluster_my_epoch", v.myEpoch()},
		{"cluster_stats_messages_sent", 0},
		{"cluster_stats_messages_received", 0},
		{"total_cluster_links_buffer_limit_exceeded", 0},
		{"cluster_groups_without_witness", c.unwitnessed},
	} {
		fmt.Fprintf(&b, "%s:%v\r\n", f.name, f.value)
	}
	return b.String()
}

// counts are what CLUSTER INFO has counted.
type counts struct {
	size        int // masters with slots
	failedSlots int // slots whose master has failed
	unwitnessed int
}

func (v *view) counts() counts {
	var c counts
	for _, g := range v.Groups() {
		slots := v.Count(g.ID)
		if slots > 0 {
			c.size++
		}
		if n := v.Node(v.master(g)); n != nil && n.Failed {
			c.failedSlots += slots
		}
		if len(g.Members) > 0 && (len(g.Members)%2 == 0 || g.AsksWitness) && g.Witness == "" {
			c.unwitnessed++
		}
	}
	return c
}

// myEpoch is the config epoch of this node's group.
func (v *view) myEpoch() uint64 {
	if me := v.Node(v.self); me != nil {
		return v.epoch(me)
	}
	return 0
}

func (h *Handler) info(_ context.Context, _ [][]byte, w *resp.Writer) {
	v := h.view()
	w.Verbatim("txt", v.infoText()+h.mismatchText()+v.skippedText()+h.levelText()+
		healthText(h.node.Inspect.Health().Brief()))
}

// levelText is the lines of CLUSTER INFO about the cluster's level: what it is, and which nodes
// keep it from rising, since they run an older build or do not answer.
func (h *Handler) levelText() string {
	var behind []string
	for _, id := range h.node.Topology.Behind() {
		behind = append(behind, string(id))
	}
	return fmt.Sprintf("cluster_level:%d\r\ncluster_level_waits_for:%s\r\n",
		h.node.Topology.Map().Level, strings.Join(behind, ","))
}

// skippedText is the line of CLUSTER INFO that says how many entries all groups together have
// skipped, since processes died at them. It must be zero.
func (v *view) skippedText() string {
	n := 0
	for _, g := range v.Groups() {
		n += len(g.Skipped)
	}
	return fmt.Sprintf("cluster_entries_skipped:%d\r\n", n)
}

// mismatchText is the line of CLUSTER INFO that says how often members of this node's group were
// found to differ. It must be zero.
func (h *Handler) mismatchText() string {
	var n uint64
	for _, g := range h.node.Inspect.Groups() {
		if g.Kind == GroupData {
			n += g.Mismatches
		}
	}
	return fmt.Sprintf("cluster_digest_mismatches:%d\r\n", n)
}

func (h *Handler) myID(_ context.Context, _ [][]byte, w *resp.Writer) {
	w.BulkString(string(h.node.Topology.Self()))
}

func (h *Handler) myShardID(_ context.Context, _ [][]byte, w *resp.Writer) {
	var id slotmap.GroupID
	if n := h.node.Topology.Map().Node(h.node.Topology.Self()); n != nil {
		id = n.Group
	}
	w.BulkString(string(id))
}
