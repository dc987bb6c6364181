package watch

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/access"
	"github.com/redoubtdb/redoubt/cmd/redoubt-cluster/show"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// idLetters is how much of a node's id is shown. Other commands take that as the node's name.
	idLetters = 8
	// textColumns is where findings are wrapped.
	textColumns = 96
)

// The terminal's colours for the three verdicts.
var colours = map[health.Verdict]string{
	health.Healthy: "\x1b[32m", health.Degraded: "\x1b[33m", health.Down: "\x1b[1;31m",
}

// page is a survey as status prints it. Nodes and users have written its texts, so all of them pass
// through show.Plain.
type page struct {
	*health.Survey
	access *access.Access
	colour bool
}

func (p page) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s\n", p.paint(p.Verdict, strings.ToUpper(p.Verdict.String())),
		show.Plain(p.Summary))
	if len(p.Nodes) > 0 {
		b.WriteString("\n")
		p.writeTable(&b)
		fmt.Fprintf(&b, "\n%s\n", p.metadata())
	}
	if a := p.Across; a != (health.Across{}) {
		fmt.Fprintf(&b, "Across masters: batches %d, aborts %d, slots that wait %d\n", a.Batches,
			a.Aborts, a.PendingSlots)
	}
	for _, m := range p.Migrations {
		fmt.Fprintln(&b, show.Plain(p.migration(m)))
	}
	p.writeFindings(&b)
	return b.String()
}

func (p page) paint(v health.Verdict, text string) string {
	if !p.colour {
		return text
	}
	return colours[v] + text + "\x1b[0m"
}

// row is one member of a group.
type row struct {
	node   *health.Node
	group  *health.Group // nil if the node has none
	member health.Member
	first  bool // of its group
}

// rows returns the members of each group, and then the nodes that are in none. A node that the map
// puts into a group has a row there, even if Raft does not have it yet.
func (p page) rows() (rows []row) {
	add := func(n *health.Node, g *health.Group, m health.Member) {
		first := len(rows) == 0 || rows[len(rows)-1].group != g
		rows = append(rows, row{n, g, m, first})
	}
	addRest := func(g *health.Group) {
		for i, n := range p.Nodes {
			listed := func(r row) bool { return r.node.ID == n.ID && !r.member.Witness }
			if p.Group(n.Group) == g && !slices.ContainsFunc(rows, listed) {
				add(&p.Nodes[i], g, health.Member{Lag: -1})
			}
		}
	}
	for i := range p.Groups {
		for _, m := range p.Groups[i].Members {
			if n := p.Node(m.Node); n != nil {
				add(n, &p.Groups[i], m)
			}
		}
		addRest(&p.Groups[i])
	}
	addRest(nil)
	return rows
}

// column is one column of the table. It is left out if all its cells are empty.
type column struct {
	title  string
	number bool // aligned to the right
	cell   func(row) string
}

func (p page) columns() []column {
	ofGroup := func(cell func(*health.Group) string) func(row) string {
		return func(r row) string {
			if !r.first || r.group == nil {
				return ""
			}
			return cell(r.group)
		}
	}
	ofData := func(cell func(health.Usage) string) func(row) string {
		return func(r row) string {
			if r.member.Witness || r.node.Report == nil {
				return ""
			}
			return cell(r.node.Report.Usage)
		}
	}
	mixed := slices.ContainsFunc(p.Nodes, func(n health.Node) bool {
		return n.Up && release(&n) != release(p.Node(p.Observer))
	})
	return []column{
		{"SLOTS", true, ofGroup(func(g *health.Group) string { return strconv.Itoa(g.SlotCount) })},
		{"VOTES", true, ofGroup(votes)},
		{"NODE", false, func(r row) string { return p.access.AddrOf(r.node) }},
		{"ID", false, func(r row) string { return fmt.Sprintf("%.*s", idLetters, r.node.ID) }},
		{"HOSTNAME", false, func(r row) string { return r.node.Hostname }},
		{"ZONE", false, func(r row) string { return r.node.Zone }},
		{"RELEASE", false, func(r row) string {
			if !mixed {
				return ""
			}
			return release(r.node)
		}},
		{"ROLE", false, role},
		{"KEYS", true, ofData(func(u health.Usage) string { return strconv.Itoa(u.Keys) })},
		{"MEMORY", true, ofData(memory)},
		{"LAG", true, func(r row) string {
			if r.member.Lag < 0 || !r.node.Up || r.group.Leader == r.node.ID {
				return ""
			}
			return fmt.Sprint(r.member.Lag)
		}},
	}
}

func votes(g *health.Group) string { return fmt.Sprintf("%d/%d", g.VotersUp, g.Voters) }

func release(n *health.Node) string {
	switch {
	case n == nil || !n.Up:
		return ""
	case n.Report == nil:
		return "older"
	}
	return n.Report.Version
}

func role(r row) string {
	if r.member.Witness {
		return "witness"
	}
	return string(r.node.Role)
}

func memory(u health.Usage) string {
	if u.MaxMemoryBytes <= 0 {
		return show.Bytes(u.MemoryBytes)
	}
	return fmt.Sprintf("%s (%d%%)", show.Bytes(u.MemoryBytes), 100*u.MemoryBytes/u.MaxMemoryBytes)
}

// state is the last cell of a row, and how bad it is.
func (p page) state(r row) (string, health.Verdict) {
	blamed := slices.IndexFunc(p.Findings, func(f health.Finding) bool {
		return f.Level != health.Note && slices.Contains(f.Nodes, r.node.ID)
	})
	switch {
	case !r.node.Up:
		return "down", health.Down
	case r.node.Leaving:
		return "leaving", health.Degraded
	case r.group == nil:
		return "joining", health.Degraded
	case r.group.Leader == "":
		return "no master", health.Down
	case r.member.Node == "":
		return "joining", health.Degraded
	case !r.member.Up:
		return "not in touch", health.Degraded
	case !r.member.CaughtUp:
		return "catching up", health.Degraded
	case blamed >= 0 && !r.member.Witness:
		return show.Plain(string(p.Findings[blamed].Code)), p.Findings[blamed].Level.Verdict()
	case !r.member.Voter:
		return "ok, no vote", health.Healthy
	}
	return "ok", health.Healthy
}

func (p page) writeTable(b *strings.Builder) {
	rows := p.rows()
	lines := make([]string, 1+len(rows))
	for _, c := range p.columns() {
		cells, width := []string{c.title}, 0
		for _, r := range rows {
			cell := show.Plain(c.cell(r))
			cells, width = append(cells, cell), max(width, utf8.RuneCountInString(cell))
		}
		if width == 0 {
			continue
		}
		if width = max(width, len(c.title)); !c.number {
			width = -width
		}
		for i, cell := range cells {
			lines[i] += fmt.Sprintf("%*s  ", width, cell)
		}
	}
	fmt.Fprintf(b, "%sSTATE\n", lines[0])
	for i, r := range rows {
		text, verdict := p.state(r)
		fmt.Fprintf(b, "%s%s\n", lines[1+i], p.paint(verdict, text))
	}
}

func (p page) metadata() string {
	leader := p.paint(health.Down, "no leader")
	if n := p.Node(p.Metadata.Leader); n != nil {
		leader = "leader " + show.Plain(p.access.AddrOf(n))
	}
	return fmt.Sprintf("Metadata: %s, votes %s", leader, votes(&p.Metadata))
}

// master names a group by its first member, which is its master if it has one.
func (p page) master(id slotmap.GroupID) string {
	if g := p.Group(id); g != nil && len(g.Members) > 0 {
		if n := p.Node(g.Members[0].Node); n != nil {
			return p.access.AddrOf(n)
		}
	}
	return fmt.Sprint("group ", id)
}

func (p page) migration(m health.Migration) string {
	text := fmt.Sprintf("Moving: slots %s from %s to %s", slotmap.FormatRanges(m.Slots),
		p.master(m.From), p.master(m.To))
	if m.TotalKeys > 0 {
		text += fmt.Sprintf(", %d of %s", m.Keys, show.Number(m.TotalKeys, "key"))
	}
	if m.Paused {
		text += ", paused"
	}
	return text
}

func (p page) writeFindings(b *strings.Builder) {
	for i, f := range p.Findings {
		if i == 0 && f.Level != health.Note {
			b.WriteString("\nWhat to do")
		}
		label := show.Plain(string(cmp.Or(f.Level, health.Note))) + ":"
		lines := slices.Concat(wrap(label+" "+show.Plain(f.Text)), wrap(show.Plain(f.Next)))
		if f.Level != health.Note {
			lines[0] = p.paint(f.Level.Verdict(), label) + strings.TrimPrefix(lines[0], label)
		}
		if f.Command != "" {
			lines = append(lines, "  "+show.Plain(p.command(f.Command)))
		}
		fmt.Fprintf(b, "\n%s\n", strings.Join(lines, "\n  "))
	}
}

// command adds this run's flags for user and TLS to a suggested command.
func (p page) command(line string) string {
	var flags string
	for _, word := range p.access.Arguments() {
		flags += " " + show.Quote(word)
	}
	if rest, ok := strings.CutPrefix(line, "redis-cli "); ok {
		return "redis-cli" + flags + " " + rest
	}
	if strings.HasPrefix(line, "redoubt-cluster ") {
		return line + flags
	}
	return line
}

// wrap breaks text into lines between words.
func wrap(text string) (lines []string) {
	for word := range strings.FieldsSeq(text) {
		if last := len(lines) - 1; last >= 0 && len(lines[last])+1+len(word) <= textColumns {
			lines[last] += " " + word
		} else {
			lines = append(lines, word)
		}
	}
	return lines
}
