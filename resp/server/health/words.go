package health

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/redoubtdb/redoubt/slotmap"
)

// How findings name nodes, groups, slots and commands.

// maxListed is how many items a text lists before it only counts the rest.
const maxListed = 12

// add records a finding. It gives it the level and the runbook's section of its code, and makes
// sentences of its texts.
func (j *judge) add(f Finding) {
	rule := f.Code.rule()
	f.Level, f.Text = rule.Level, f.Text+"."
	if f.Next != "" && rule.Runbook != "" {
		f.Next += " (docs/runbook.md#" + rule.Runbook + ")"
	}
	if f.Next != "" {
		f.Next += "."
	}
	j.s.Findings = append(j.s.Findings, f)
}

// unsettled records why the next node may not be stopped yet.
func (j *judge) unsettled(format string, args ...any) {
	j.s.Unsettled = append(j.s.Unsettled, fmt.Sprintf(format, args...))
}

// addrIn returns a node's address, or its id if the map lacks the node.
func addrIn(m *slotmap.Map, id slotmap.NodeID) string {
	if n := m.Node(id); n != nil {
		return n.ClientAddr()
	}
	return "node " + string(id)
}

func (j *judge) addr(id slotmap.NodeID) string { return addrIn(j.Map, id) }

func (j *judge) addrs(ids []slotmap.NodeID) string {
	var addrs []string
	for _, id := range ids {
		addrs = append(addrs, j.addr(id))
	}
	return list(addrs, ", ")
}

var nodeID = regexp.MustCompile(`[0-9a-f]{40}`)

// withAddrs replaces the ids of nodes in a text by their addresses, unless it names a command that
// takes ids.
func (j *judge) withAddrs(text string) string {
	if strings.Contains(text, "CLUSTER ") {
		return text
	}
	return nodeID.ReplaceAllStringFunc(text, func(id string) string {
		if n := j.Map.Node(slotmap.NodeID(id)); n != nil {
			return n.ClientAddr()
		}
		return id
	})
}

// name returns what to call a group.
func (j *judge) name(g *Group) string {
	if g.ID == "" {
		return "the metadata group"
	}
	return "the group of " + j.addr(j.master(g))
}

// slotsOf names the slots of groups, as in "Slots 0-99, 200-299".
func slotsOf(groups []*Group) string {
	var ranges []slotmap.Range
	for _, g := range groups {
		ranges = append(ranges, g.Slots...)
	}
	return "Slots " + rangesText(ranges)
}

// rangesText lists ranges in order, and joins those that touch. It sorts its argument.
func rangesText(ranges []slotmap.Range) string {
	slices.SortFunc(ranges, func(a, b slotmap.Range) int { return int(a.Start) - int(b.Start) })
	var texts []string
	for i := 0; i < len(ranges); i++ {
		r := ranges[i]
		for ; i+1 < len(ranges) && ranges[i+1].Start == r.End+1; i++ {
			r.End = ranges[i+1].End
		}
		texts = append(texts, r.String())
	}
	return list(texts, ", ")
}

func list(items []string, separator string) string {
	if rest := len(items) - maxListed; rest > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(items[:maxListed], separator), rest)
	}
	return strings.Join(items, separator)
}

// plainWord matches what a shell takes as it is.
var plainWord = regexp.MustCompile(`^[\w.:-]+$`)

// command returns a line for the shell that runs redoubt-cluster against the observer. An address
// is what its node has announced, so it is quoted if need be.
func (j *judge) command(name string, args ...string) string {
	words := append([]string{"redoubt-cluster", name, "--addr", j.addr(j.Observer)}, args...)
	for i, w := range words {
		if !plainWord.MatchString(w) {
			words[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(words, " ")
}
