package cluster

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER REBALANCE spreads the slots over the masters, evenly or by weight. It plans as few moves
// as possible (slotmap/balance.go), begins a migration for each pair of masters, and answers with
// the plan. The migrations go on by themselves. A master with weight 0 is emptied; one without
// slots takes part only with USE-EMPTY-MASTERS. Both rules are as in redis-cli --cluster rebalance.

// Errors of REBALANCE.
const (
	errWeightF       = "ERR Invalid weight: %s; it is written <node-id>=<number>"
	errWeightNodeF   = "ERR No such master node %s"
	errWeightSeveral = "ERR Several nodes begin with %s"
	errNoWeight      = "ERR No master is left to take the slots: those with weight 0 get none, and " +
		"those without slots take part only with USE-EMPTY-MASTERS"
	errMovingAlready = "ERR Slots are being moved already: wait for that, or cancel it"
	errMasterFailedF = "ERR Master %s has failed: slots cannot be moved from it or to it"
)

// maxWeight keeps sums and products of weights finite.
const maxWeight = math.MaxFloat32

// rebalanceOptions are the arguments of REBALANCE.
type rebalanceOptions struct {
	weights  map[slotmap.GroupID]float64 // of those that are named; others have 1
	useEmpty bool
	dryRun   bool
}

func rebalanceCommands() []Command {
	return []Command{{Run: (*Handler).rebalance, Spec: &command.Spec{
		Name: "rebalance", Arity: -2, Flags: flagsChange, Since: "7.0.0", Tips: []string{vague},
		Summary:    "Spread the slots over the masters",
		Complexity: "O(N) where N is the number of slots",
	}}}
}

func (h *Handler) rebalance(ctx context.Context, args [][]byte, w *resp.Writer) {
	// A stale map may show a master as empty while slots are on their way to it.
	if err := h.node.Admin.AwaitLatestMap(ctx); err != nil {
		w.Error(errorText(err))
		return
	}
	v := h.view()
	o, text := v.parseRebalance(args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	plan, text := v.planRebalance(o)
	if text != "" {
		w.Error(text)
		return
	}
	if len(plan) > 0 && !o.dryRun {
		ids, err := h.node.Admin.StartMigrations(ctx, plan)
		if err != nil {
			w.Error(errorText(err))
			return
		}
		for i, id := range ids {
			plan[i].ID = id
		}
	}
	v.writePlan(w, plan)
}

func (v *view) parseRebalance(args [][]byte) (o rebalanceOptions, text string) {
	o.weights = map[slotmap.GroupID]float64{}
	for i := 0; i < len(args); i++ {
		switch arg := args[i]; {
		case command.EqualFold(arg, "USE-EMPTY-MASTERS"):
			o.useEmpty = true
		case command.EqualFold(arg, "DRYRUN"):
			o.dryRun = true
		case command.EqualFold(arg, "WEIGHT") && i+1 < len(args):
			for ; i+1 < len(args) && strings.Contains(string(args[i+1]), "="); i++ {
				if text = v.parseWeight(string(args[i+1]), o.weights); text != "" {
					return o, text
				}
			}
		default:
			return o, resp.ErrSyntax
		}
	}
	return o, ""
}

// parseWeight reads "<node-id>=<weight>". The beginning of an id is enough.
func (v *view) parseWeight(arg string, weights map[slotmap.GroupID]float64) (text string) {
	id, number, _ := strings.Cut(arg, "=")
	weight, err := strconv.ParseFloat(number, 64)
	if err != nil || weight < 0 || weight > maxWeight || math.IsNaN(weight) || id == "" {
		return fmt.Sprintf(errWeightF, arg)
	}
	var found *slotmap.Node
	for _, n := range v.nodes() {
		if !strings.HasPrefix(string(n.ID), strings.ToLower(id)) || !v.isMaster(n) {
			continue
		}
		if found != nil {
			return fmt.Sprintf(errWeightSeveral, id)
		}
		found = n
	}
	if found == nil {
		return fmt.Sprintf(errWeightNodeF, id)
	}
	weights[found.Group] = weight
	return ""
}

// planRebalance returns the migrations that are due, or why there can be none.
func (v *view) planRebalance(o rebalanceOptions) (plan []slotmap.Migration, text string) {
	var shares []slotmap.Share
	sum := 0.0
	for _, g := range v.Groups() {
		if v.Count(g.ID) == 0 && !o.useEmpty || v.find(v.master(g)) == nil {
			continue
		}
		weight, named := o.weights[g.ID]
		if !named {
			weight = 1
		}
		shares = append(shares, slotmap.Share{Group: g.ID, Weight: weight})
		sum += weight
	}
	if sum == 0 && len(shares) > 0 {
		return nil, errNoWeight
	}
	for _, g := range v.Migrations() {
		if g.Phase.Active() {
			return nil, errMovingAlready
		}
	}
	plan = v.Balance(shares)
	for i := range plan {
		plan[i].For = "REBALANCE"
		for _, id := range []slotmap.GroupID{plan[i].From, plan[i].To} {
			if n := v.Node(v.master(v.Group(id))); n.Failed {
				return nil, fmt.Sprintf(errMasterFailedF, n.ID)
			}
		}
	}
	return plan, ""
}

// writePlan answers the migrations; one that has not begun has no name.
func (v *view) writePlan(w *resp.Writer, plan []slotmap.Migration) {
	w.Array(len(plan))
	for _, g := range plan {
		w.Map(4)
		w.Pair("name", g.ID)
		w.Pair("slot_ranges", migrationSlots(g.Slots))
		w.Pair("source_node", string(v.master(v.Group(g.From))))
		w.Pair("target_node", string(v.master(v.Group(g.To))))
	}
}
