package cluster

import (
	"context"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recovery ends groups whose majority is gone for good, and founds their successors.
type Recovery interface {
	// PrepareRecovery makes a plan that gives the lost nodes up, and returns its lines. With metadata
	// it is for the whole cluster, even if the metadata group has a leader.
	PrepareRecovery(ctx context.Context, lost []slotmap.NodeID, metadata bool) ([]string, error)
	CommitRecovery(ctx context.Context, plan string) error
	// CancelRecovery takes "" for the plan that concerns this node.
	CancelRecovery(ctx context.Context, plan string) error
}

// recoverGroups serves CLUSTER RECOVER.
func (h *Handler) recoverGroups(ctx context.Context, args [][]byte, w *resp.Writer) {
	switch verb, rest := args[2], args[3:]; {
	case command.EqualFold(verb, "PREPARE"):
		h.prepareRecovery(ctx, rest, w)
	case len(rest) == 1 && len(rest[0]) == 0: // as from a script whose variable is not set
		w.Error(resp.ErrSyntax)
	case command.EqualFold(verb, "COMMIT") && len(rest) == 1:
		answer(w, h.node.Admin.CommitRecovery(ctx, string(rest[0])))
	case command.EqualFold(verb, "CANCEL") && len(rest) == 1:
		answer(w, h.node.Admin.CancelRecovery(ctx, string(rest[0])))
	case command.EqualFold(verb, "CANCEL") && len(rest) == 0:
		answer(w, h.node.Admin.CancelRecovery(ctx, ""))
	default:
		wrongSyntax(w, args)
	}
}

// prepareRecovery takes the arguments [METADATA] [LOST id ...].
func (h *Handler) prepareRecovery(ctx context.Context, args [][]byte, w *resp.Writer) {
	metadata := len(args) > 0 && command.EqualFold(args[0], "METADATA")
	if metadata {
		args = args[1:]
	}
	if len(args) == 1 || len(args) > 1 && !command.EqualFold(args[0], "LOST") {
		w.Error(resp.ErrSyntax)
		return
	}
	var lost []slotmap.NodeID
	for i := 1; i < len(args); i++ {
		lost = append(lost, slotmap.NodeID(args[i]))
	}
	lines, err := h.node.Admin.PrepareRecovery(ctx, lost, metadata)
	if err != nil {
		answer(w, err)
		return
	}
	w.Array(len(lines))
	for _, line := range lines {
		w.Bulk([]byte(line))
	}
}
