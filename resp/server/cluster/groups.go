package cluster

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// groupCommands show the Raft groups and the connections beneath the cluster.
func groupCommands() []Command {
	return []Command{
		{Run: (*Handler).links, Spec: &command.Spec{
			Name: "links", Arity: 2, Flags: command.Stale, Since: "7.0.0", Tips: []string{vague},
			Summary:    "Lists this node's connections on the bus",
			Complexity: "O(N) for N nodes",
		}},
		{Run: (*Handler).groups, Local: true, Spec: &command.Spec{
			Name: "groups", Arity: 2, Flags: flagsAdmin, Since: "7.0.0", Tips: []string{vague},
			Summary:    "Show the Raft groups this node is a member of",
			Complexity: "O(N) where N is the number of their members",
		}},
		{Run: (*Handler).verify, Spec: &command.Spec{
			Name: "verify", Arity: 2, Flags: flagsAdmin, Since: "7.0.0", Tips: []string{vague},
			Summary:    "Compare the state of all members of each group",
			Complexity: "O(N) where N is the number of keys",
		}},
	}
}

// groupLines is CLUSTER GROUPS: for each Raft group of which this node has a member a line, and
// below it a line for each member of the group. Lines are what redis-cli shows best; the fields are
// of the form name=value.
func groupLines(groups []GroupStatus, address func(slotmap.NodeID) string) []string {
	var out []string
	for i := range groups {
		g := &groups[i]
		out = append(out, g.line())
		for j := range g.Members {
			out = append(out, g.memberLine(&g.Members[j], address))
		}
	}
	return out
}

func (g *GroupStatus) line() string {
	id := string(g.ID)
	if g.Kind == GroupMeta {
		id = "-"
	}
	s := fmt.Sprintf("%s %s state=%s term=%d last=%d commit=%d applied=%d snapshot=%d", g.Kind, id,
		g.state(), g.Term, g.LastIndex, g.CommitIndex, g.AppliedIndex, g.SnapshotIndex)
	if g.leading() {
		s += " lease=" + yesNo(g.LeaseValid)
	}
	if g.Pending != "" {
		s += " pending=" + strconv.Quote(g.Pending)
	}
	return s
}

// memberLine describes one member. Only the leader knows how far the others are and when they last
// answered.
func (g *GroupStatus) memberLine(m *MemberStatus, address func(slotmap.NodeID) string) string {
	role := m.Role()
	if m.Node == g.Leader && !m.Witness {
		role = "leader"
	}
	s := fmt.Sprintf("  %s %s vote=%s", address(m.Node), role, yesNo(m.Voter))
	if m.Unreachable {
		s += " reachable=no"
	}
	if g.leading() {
		s += fmt.Sprintf(" lag=%d", max(int64(g.LastIndex)-int64(m.Matched), 0))
		if m.LastContact >= 0 {
			s += fmt.Sprintf(" contact=%dms", m.LastContact.Milliseconds())
		} else {
			s += " contact=never"
		}
	}
	return s
}

func writeLines(w *resp.Writer, lines []string) {
	w.Array(len(lines))
	for _, l := range lines {
		w.SimpleString(l)
	}
}

// address gives a node as people know it: by its client address, or by its id if it has none any
// more.
func (h *Handler) address(id slotmap.NodeID) string {
	if n := h.node.Topology.Map().Node(id); n != nil && n.ClientHost() != "" {
		return n.ClientAddr()
	}
	return string(id)
}

func yesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}

// state is the local member's Raft state, in lower case.
func (g *GroupStatus) state() string { return strings.ToLower(g.State) }

func (g *GroupStatus) leading() bool { return g.state() == "leader" }

// Role returns witness, voter or learner, regardless of which member leads.
func (m *MemberStatus) Role() string {
	switch {
	case m.Witness:
		return "witness"
	case m.Voter:
		return "voter"
	}
	return "learner"
}

func (k GroupKind) String() string {
	switch k {
	case GroupMeta:
		return "meta"
	case GroupData:
		return "data"
	case GroupWitness:
		return "witness"
	}
	return strconv.Itoa(int(k))
}

func (h *Handler) groups(_ context.Context, _ [][]byte, w *resp.Writer) {
	writeLines(w, groupLines(h.node.Inspect.Groups(), h.address))
}

// Verdicts of CLUSTER VERIFY.
const (
	verdictSame = "same" // all members answered, with equal digests
	// two members of a group differ at the same entry: the worst there is
	verdictDifferent = "different"
	// no difference was found, but not every member could be compared
	verdictIncomplete = "incomplete"
)

// verdict compares the digests of members of the same group taken at the same entry.
func verdict(results []VerifyResult) string {
	type place struct {
		group string
		index uint64
	}
	digests := map[place]uint64{}
	entries := map[string]uint64{}
	out := verdictSame
	for _, r := range results {
		if r.Err != "" {
			out = verdictIncomplete
			continue
		}
		group := string(r.Group)
		if at, ok := entries[group]; ok && at != r.Index {
			out = verdictIncomplete
		}
		entries[group] = r.Index
		if other, ok := digests[place{group, r.Index}]; ok && other != r.Digest {
			return verdictDifferent
		}
		digests[place{group, r.Index}] = r.Digest
	}
	return out
}

// explain puts a verdict into a sentence.
func explain(verdict string) string {
	switch verdict {
	case verdictSame:
		return "the members of each group have the same data"
	case verdictDifferent:
		return "members of one group differ in their data: stop writing, keep all data directories"
	}
	return "not every member could be compared"
}

// verifyLines is CLUSTER VERIFY: the verdict, and for each member its digest or why there is none.
func verifyLines(results []VerifyResult, address func(slotmap.NodeID) string) []string {
	v := verdict(results)
	out := []string{v + ": " + explain(v)}
	for _, r := range results {
		line := fmt.Sprintf("  %s group=%s", address(r.Node), r.Group)
		if r.Err == "" {
			line += fmt.Sprintf(" entry=%d digest=%016x", r.Index, r.Digest)
		} else {
			line += " error=" + strconv.Quote(r.Err)
		}
		out = append(out, line)
	}
	return out
}

func (h *Handler) verify(ctx context.Context, _ [][]byte, w *resp.Writer) {
	results, err := h.node.Inspect.Verify(ctx)
	if err != nil {
		w.Error(errorText(err))
		return
	}
	if verdict(results) == verdictDifferent {
		h.node.Log.Error("CLUSTER VERIFY: members of a group differ", "results", results)
	}
	writeLines(w, verifyLines(results, h.address))
}

// writeLinks is the reply of CLUSTER LINKS.
func writeLinks(w *resp.Writer, links []LinkInfo) {
	w.Array(len(links))
	for _, l := range links {
		direction := "from"
		if l.Outgoing {
			direction = "to"
		}
		w.Map(6)
		w.Pair("direction", direction)
		w.Pair("node", string(l.Node))
		w.BulkString("create-time")
		w.Int(l.Created.UnixMilli())
		w.Pair("events", "r")
		w.BulkString("send-buffer-allocated")
		w.Int(int64(l.SendBufferBytes))
		w.BulkString("send-buffer-used")
		w.Int(int64(l.SendBufferBytes))
	}
}

func (h *Handler) links(_ context.Context, _ [][]byte, w *resp.Writer) {
	writeLinks(w, h.node.Inspect.Links())
}
