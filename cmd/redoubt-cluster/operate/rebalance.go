package operate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// drain and rebalance. CLUSTER REBALANCE plans the moves of slots and begins them all at once, and
// they go on without this program. So a repeated command first follows the migrations that it
// finds, and then asks whether any are still due.

// spread says how the slots shall be spread over the groups.
type spread struct {
	weights  map[slotmap.GroupID]float64 // a group that is not listed has 1
	useEmpty bool                        // groups without slots take part
	// needs reports whether a move serves the command. A plan without such a move is left out: it
	// would only even out other masters. nil: every move does.
	needs func(slotMove) bool
}

// slotMove is an entry in the answers of CLUSTER REBALANCE and GETSLOTMIGRATIONS.
type slotMove struct {
	name           string
	slots          int
	from, to       slotmap.GroupID
	state, message string
}

// Drain moves all slots of a master to the other masters that have slots.
func (o *Operator) Drain(ctx context.Context, text string) error {
	if err := o.begin(ctx); err != nil {
		return err
	}
	n, err := o.find(ctx, text)
	if err != nil {
		return err
	}
	// The node of a repeated command may have become a replica since.
	draining := func(m health.Migration) bool { return m.From == n.Group }
	if g := groupOf(o.survey, n); n.Role != health.RoleMaster && g.SlotCount > 0 &&
		!slices.ContainsFunc(o.survey.Migrations, draining) {
		return fmt.Errorf("the node at %s is a replica in %s: name the master", n.Addr,
			describe(o.survey, g))
	}
	moved, err := o.drain(ctx, n.Group)
	if err == nil && !moved {
		o.say("The master %s has no slots: nothing to do", n.Addr)
	}
	return err
}

func (o *Operator) drain(ctx context.Context, group slotmap.GroupID) (moved bool, err error) {
	return o.move(ctx, spread{
		weights: map[slotmap.GroupID]float64{group: 0},
		needs:   func(m slotMove) bool { return m.from == group },
	})
}

// Balance says what Rebalance does.
type Balance struct {
	Slots, Masters bool
	Weights        string // NODE=WEIGHT,…
	DryRun         bool
}

// Rebalance spreads the slots over all masters, and then the masters over the machines.
func (o *Operator) Rebalance(ctx context.Context, b Balance) error {
	if err := o.begin(ctx); err != nil {
		return err
	}
	weights, err := o.parseWeights(ctx, b.Weights)
	if err != nil {
		return err
	}
	var moves []slotMove // that a dry run has left undone
	if want := (spread{weights: weights, useEmpty: true}); b.Slots {
		moved := false
		if b.DryRun {
			moves, err = o.askMoves(ctx, want, "DRYRUN")
			o.sayMoves("Would move", moves)
		} else {
			moved, err = o.move(ctx, want)
		}
		if err != nil {
			return err
		}
		if !moved && len(moves) == 0 {
			o.say("The slots are where they belong")
		}
	}
	if !b.Masters {
		return nil
	}
	return o.spreadMasters(ctx, planMasters(o.survey, moves), b.DryRun)
}

// parseWeights reads NODE=WEIGHT,… Any member stands for its group.
func (o *Operator) parseWeights(
	ctx context.Context, text string,
) (map[slotmap.GroupID]float64, error) {
	weights := map[slotmap.GroupID]float64{}
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ',' }) {
		name, digits, _ := strings.Cut(word, "=")
		weight, err := strconv.ParseFloat(digits, 32)
		if err != nil || !(weight >= 0) || math.IsInf(weight, 0) {
			return nil, fmt.Errorf("--weights: %q is not NODE=WEIGHT, with a weight from 0 up", word)
		}
		n, err := o.find(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("--weights: %w", err)
		}
		if _, twice := weights[n.Group]; twice {
			return nil, fmt.Errorf("--weights names %s twice", describe(o.survey, groupOf(o.survey, n)))
		}
		weights[n.Group], _ = strconv.ParseFloat(digits, 64)
	}
	return weights, nil
}

// move brings the slots where they belong, and reports whether any were elsewhere.
func (o *Operator) move(ctx context.Context, want spread) (moved bool, err error) {
	var begun []slotMove
	sizes := map[string]int{} // of all migrations that were seen, by name
	err = o.await(ctx, func(s *health.Survey) error {
		if len(s.Migrations) > 0 {
			if len(sizes) == 0 {
				o.say("Waiting for the slots that are on their way")
			}
			return follow(s.Migrations, sizes)
		}
		due, err := o.askMoves(ctx, want, "DRYRUN")
		if err != nil || len(due) == 0 || want.needs != nil && !slices.ContainsFunc(due, want.needs) {
			return err
		}
		if begun != nil {
			return o.explainFailure(ctx, begun)
		}
		if begun, err = o.askMoves(ctx, want); err != nil {
			return err
		}
		o.sayMoves("Moving", begun)
		for _, m := range begun {
			sizes[m.name] = m.slots
		}
		return errSent
	})
	if err == nil && len(sizes) > 0 {
		o.say("Moved %s", show.Number(sum(sizes), "slot"))
	}
	return len(sizes) > 0, err
}

func sum(sizes map[string]int) (total int) {
	for n := range maps.Values(sizes) {
		total += n
	}
	return total
}

// follow notes the running migrations in sizes, and says how far all have come. A running one
// counts in proportion to the keys that it has copied.
func follow(running []health.Migration, sizes map[string]int) error {
	left, keys, bytes, trouble := 0, 0, uint64(0), ""
	for _, m := range running {
		size := countSlots(m.Slots)
		sizes[m.ID] = size
		left += size - (size-1)*min(m.Keys, m.TotalKeys)/max(m.TotalKeys, 1)
		keys, bytes = keys+m.Keys, bytes+m.Bytes
		if m.Paused {
			trouble = "; paused until CLUSTER MIGRATION RESUME"
		} else if m.Problem != "" {
			trouble = "; " + m.Problem
		}
	}
	total := sum(sizes)
	return waiting("%d%% of %d slots; %s under way, with %d keys and %s copied%s",
		100*(total-left)/max(total, 1), total, show.Number(len(running), "migration"), keys,
		show.Bytes(bytes), trouble)
}

func countSlots(ranges []slotmap.Range) (n int) {
	for _, r := range ranges {
		n += r.Len()
	}
	return n
}

// askMoves sends CLUSTER REBALANCE, and returns its plan.
func (o *Operator) askMoves(
	ctx context.Context, want spread, options ...string,
) ([]slotMove, error) {
	s, words := o.survey, append([]string{"CLUSTER", "REBALANCE"}, options...)
	if want.useEmpty {
		words = append(words, "USE-EMPTY-MASTERS")
	}
	for _, g := range s.Groups {
		weight, listed := want.weights[g.ID]
		dead := g.Leader == "" && g.SlotCount == 0
		if all := members(s, g.ID); (listed || dead) && len(all) > 0 && !all[0].Leaving {
			words = append(words, "WEIGHT", fmt.Sprintf("%s=%g", all[0].ID, weight))
		}
	}
	reply, err := o.Access.Call(ctx, o.addr(o.observer()), words...)
	switch {
	case err == nil:
		return parseMoves(s, reply), nil
	case strings.Contains(err.Error(), "No master is left"):
		return nil, errors.New("no master would be left to take the slots")
	case isLasting(err):
		return nil, err
	}
	return nil, waiting("%v", err) // a master has just changed, or other slots have begun to move
}

func parseMoves(s *health.Survey, reply resp.Value) (moves []slotMove) {
	for _, entry := range reply.Array() {
		fields := map[string]string{}
		for pair := range slices.Chunk(entry.Array(), 2) {
			fields[pair[0].String()] = pair[len(pair)-1].String()
		}
		group := func(field string) slotmap.GroupID {
			if n := s.Node(slotmap.NodeID(fields[field])); n != nil {
				return n.Group
			}
			return ""
		}
		ranges, _ := slotmap.ParseRanges(strings.ReplaceAll(fields["slot_ranges"], " ", ","))
		moves = append(moves, slotMove{name: fields["name"], slots: countSlots(ranges),
			from: group("source_node"), to: group("target_node"),
			state: fields["state"], message: fields["message"]})
	}
	return moves
}

func (o *Operator) sayMoves(verb string, moves []slotMove) {
	total := 0
	for _, m := range moves {
		total += m.slots
	}
	if total > 0 {
		o.say("%s %s", verb, show.Number(total, "slot"))
	}
	for _, m := range moves {
		if from, to := members(o.survey, m.from), members(o.survey, m.to); from != nil && to != nil {
			o.say("  %d from %s to %s", m.slots, from[0].Addr, to[0].Addr)
		}
	}
}

// explainFailure asks the old masters why migrations have ended without moving their slots.
func (o *Operator) explainFailure(ctx context.Context, begun []slotMove) error {
	var errs []error
	for _, m := range begun {
		source := members(o.survey, m.from)
		if source == nil {
			continue
		}
		reply, _ := o.Access.Call(ctx, o.addr(source[0]), "CLUSTER", "GETSLOTMIGRATIONS")
		for _, end := range parseMoves(o.survey, reply) {
			if end.name == m.name && end.state != "success" {
				errs = append(errs, fmt.Errorf("%s stay with %s: %s %s", show.Number(m.slots, "slot"),
					source[0].Addr, end.state, end.message))
			}
		}
	}
	if errs == nil {
		return errChanged
	}
	return errors.Join(errs...)
}

// planMasters returns the replicas that have to become masters, so that those of the groups with
// slots are spread evenly over the machines. It counts on moves to be made before.
func planMasters(s *health.Survey, moves []slotMove) (plan []*health.Node) {
	slots := map[slotmap.GroupID]int{}
	for _, m := range moves {
		slots[m.from], slots[m.to] = slots[m.from]-m.slots, slots[m.to]+m.slots
	}
	var groups [][]*health.Node
	var places [][]place
	for _, g := range s.Groups {
		able := slices.DeleteFunc(members(s, g.ID), func(n *health.Node) bool {
			return n.ID != g.Leader && !canLead(s, n)
		})
		if g.SlotCount+slots[g.ID] == 0 || len(able) == 0 {
			continue
		}
		groups, places = append(groups, able), append(places, nil)
		for _, n := range able {
			places[len(places)-1] = append(places[len(places)-1], placeOf(n))
		}
	}
	for g, master := range chooseMasters(places) {
		if master > 0 {
			plan = append(plan, groups[g][master])
		}
	}
	return plan
}

// spreadMasters makes replicas masters, one after the other.
func (o *Operator) spreadMasters(ctx context.Context, plan []*health.Node, dryRun bool) error {
	if len(plan) == 0 {
		o.say("The masters are where they belong")
		return nil
	}
	verb := "Moving"
	if dryRun {
		verb = "Would move"
	}
	o.say("%s %s", verb, show.Number(len(plan), "master"))
	for _, n := range plan {
		o.say("  from %s to %s", members(o.survey, n.Group)[0].Addr, n.Addr)
	}
	if dryRun {
		return nil
	}
	for _, next := range plan {
		err := o.await(ctx, func(s *health.Survey) error {
			if groupOf(s, next).Leader == next.ID {
				return nil
			}
			return o.send(ctx, next, "CLUSTER", "FAILOVER")
		})
		if err != nil {
			return err
		}
	}
	o.say("Moved %s", show.Number(len(plan), "master"))
	return o.settle(ctx)
}
