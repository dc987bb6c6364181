package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Health says how the cluster is doing.
type Health interface {
	// Brief is this node's report without its counters. It is cheap, and calls nobody.
	Brief() *health.Report
	// Survey asks all nodes, and takes about a second at most.
	Survey(ctx context.Context) (*health.Survey, error)
	// Unreachable reports whether this node's latest calls to another one have failed.
	Unreachable(id slotmap.NodeID) bool
}

func healthCommands() []Command {
	return []Command{
		{Run: (*Handler).health, Single: true, Spec: &command.Spec{
			Name: "health", Arity: 2, Since: "7.0.0", Tips: []string{vague},
			Flags:      flagsAdmin | command.AllowBusy, // it tells of the script
			Summary:    "Ask all nodes how they are, and answer a verdict with its reasons as JSON",
			Complexity: "O(N) for N nodes",
		}},
	}
}

func (h *Handler) health(ctx context.Context, _ [][]byte, w *resp.Writer) {
	var text []byte
	survey, err := h.node.Inspect.Health().Survey(ctx)
	if err == nil {
		text, err = json.Marshal(survey)
	}
	if err != nil {
		w.Error(resp.ErrorText(err))
		return
	}
	w.Bulk(text)
}

// healthText is the lines of CLUSTER INFO that come from this node's report. redis_exporter passes
// on the fields that begin with "cluster_" and are numbers.
func healthText(r *health.Report) string {
	oneIf := func(yes bool) int {
		if yes {
			return 1
		}
		return 0
	}
	problems := 0
	for _, f := range r.Findings {
		problems += oneIf(f.Level != health.Note)
	}
	var b strings.Builder
	for _, f := range []struct {
		name  string
		value int
	}{
		{"cluster_health", int(r.Verdict)},
		{"cluster_findings", problems},
		{"cluster_slots_down", r.Slots.Down + r.Slots.Unassigned},
		{"cluster_nodes_down", len(r.Down)},
		{"cluster_metadata_has_leader", oneIf(r.HasMetadataLeader())},
		{"cluster_node_ready", oneIf(r.Ready)},
	} {
		fmt.Fprintf(&b, "%s:%d\r\n", f.name, f.value)
	}
	return b.String()
}
