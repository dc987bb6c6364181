package sim

import (
	"fmt"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// Plan is an answer to CLUSTER RECOVER PREPARE.
type Plan struct {
	Host  int // that has made it
	ID    string
	Lines []string
}

// Prepare sends CLUSTER RECOVER PREPARE to a host, with options such as METADATA before LOST.
func (c *Cluster) Prepare(host int, lost []slotmap.NodeID, options ...string) (Plan, error) {
	words := append([]string{"CLUSTER", "RECOVER", "PREPARE"}, options...)
	if len(lost) > 0 {
		words = append(words, "LOST")
	}
	for _, id := range lost {
		words = append(words, string(id))
	}
	r := c.Call(host, words...)
	p := Plan{Host: host}
	if r.Err != nil {
		return p, r.Err
	}
	for _, line := range r.Value.Array() {
		p.Lines = append(p.Lines, line.String())
	}
	head, _, _ := strings.Cut(p.String(), ":")
	var ok bool
	if p.ID, ok = strings.CutPrefix(head, "plan "); !ok {
		return p, fmt.Errorf("sim: this is no plan: %q", p.Lines)
	}
	return p, nil
}

// Commit sends CLUSTER RECOVER COMMIT to the host that has made a plan.
func (c *Cluster) Commit(p Plan) error {
	return c.Call(p.Host, "CLUSTER", "RECOVER", "COMMIT", p.ID).Err
}

// Cancel sends CLUSTER RECOVER CANCEL to the host that has made a plan. Without an id it means any.
func (c *Cluster) Cancel(p Plan) error {
	return c.Call(p.Host, strings.Fields("CLUSTER RECOVER CANCEL "+p.ID)...).Err
}

// Says reports whether one line of the plan has all of these texts.
func (p Plan) Says(texts ...string) bool {
	return slices.ContainsFunc(p.Lines, func(line string) bool {
		return !slices.ContainsFunc(texts, func(s string) bool {
			return !strings.Contains(line, s)
		})
	})
}

func (p Plan) String() string { return strings.Join(p.Lines, "\n") }

// Loses returns the slots for which the plan does not use all that the survivors have.
func (p Plan) Loses() (slots []slotmap.Range) {
	for _, line := range p.Lines {
		if strings.Contains(line, "is left out") || strings.Contains(line, "is given up") {
			head, _, _ := strings.Cut(line, ":")
			ranges, _ := slotmap.ParseRanges(head) // an error: the group has no slots
			slots = append(slots, ranges...)
		}
	}
	return slots
}
