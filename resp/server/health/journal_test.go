package health

import (
	"bytes"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// phase is a time in which a node has the same findings, each about the first nodes.
type phase struct {
	seconds int
	nodes   int
	codes   []Code
}

func lasts(seconds, nodes int, codes ...Code) phase { return phase{seconds, nodes, codes} }

func TestJournalLogs(t *testing.T) {
	calm := lasts(10, 0)
	for _, c := range []struct {
		name   string
		phases []phase
		want   string
	}{
		{"a failover", []phase{lasts(1, 1, SlotsDown, NodeDown), lasts(2, 1, NodeDown), calm}, ""},
		{"a dead node", []phase{lasts(600, 1, NodeDown, NoSpareNode, GroupPending), calm},
			"WARN node-down, INFO node-down"},
		{"a second dead node", []phase{lasts(9, 1, NodeDown), lasts(9, 2, NodeDown),
			lasts(9, 1, NodeDown), calm}, "WARN node-down, WARN node-down, INFO node-down"},
		{"a lost majority is one line", []phase{lasts(1, 0, NoMetadataLeader),
			lasts(600, 2, SlotsDown, NoMetadataLeader, NodeDown), calm},
			"ERROR slots-down, INFO slots-down"},
		{"worse, better, over", []phase{lasts(9, 1, NodeDown), lasts(9, 2, SlotsDown, NodeDown),
			lasts(9, 1, NodeDown), calm},
			"WARN node-down, ERROR slots-down, INFO slots-down, WARN node-down, INFO node-down"},
		{"a flicker", []phase{lasts(9, 1, DiskFull), lasts(1, 0), lasts(9, 1, DiskFull), calm},
			"WARN disk-full, INFO disk-full"},
		{"a disk that fills", []phase{lasts(9, 1, DiskLow), lasts(9, 1, DiskFull)},
			"WARN disk-low, WARN disk-full"},
		{"a replica that catches up", []phase{lasts(50, 1, GroupPending), calm}, ""},
		{"one that does not", []phase{lasts(70, 1, GroupPending)}, "WARN group-pending"},
		{"an outage does not mend a weak group", []phase{lasts(70, 0, NoSpareNode),
			lasts(9, 1, SlotsDown), lasts(99, 0, NoSpareNode)},
			"WARN no-spare-node, ERROR slots-down, INFO slots-down"},
		{"notes, and what is logged elsewhere", []phase{lasts(99, 1, CommandPanicked, OneMachine)}, ""},
	} {
		var log bytes.Buffer
		j, m := NewJournal(slog.New(slog.NewTextHandler(&log, nil))), newWorld(t, 1, "a b c").Map
		var now time.Time
		for _, p := range c.phases {
			var findings []Finding
			for _, code := range p.codes {
				findings = append(findings, Finding{Code: code, Level: code.rule().Level,
					Nodes: []slotmap.NodeID{id(0), id(1)}[:p.nodes]})
			}
			for range p.seconds {
				now = now.Add(time.Second)
				j.Note(now, m, findings, time.Second)
			}
		}
		var lines []string
		for _, l := range logLine.FindAllStringSubmatch(log.String(), -1) {
			lines = append(lines, l[1]+" "+l[2])
		}
		if got := strings.Join(lines, ", "); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

var logLine = regexp.MustCompile(`level=(\w+) .*code=([\w-]+)`)

func TestJournalEvents(t *testing.T) {
	w, j := newWorld(t, 3, threeMachines), NewJournal(slog.New(slog.DiscardHandler))
	note := func() { j.Note(time.Now(), w.Map, nil, time.Second) }
	note()
	w.migrate()
	note()
	w.change(slotmap.SetHealth(id(2), true))
	w.change(slotmap.ReportLeader(groupID(2), id(5), 9))
	w.change(slotmap.AddNode(slotmap.Node{ID: id(6), Incarnation: "1", Host: "d", Port: 1, BusPort: 2},
		slotmap.Group{ID: groupID(6)}, nil, 0, 0))
	note()
	var texts []string
	for _, e := range j.Events() {
		texts = append(texts, e.Text)
	}
	if want := []string{"The migration of slots 0-9 to b:7001 has begun.", "c:7002 has failed.",
		"d:1 has joined.", "a:7005 is master in place of c:7002."}; !slices.Equal(texts, want) {
		t.Errorf("%q, want %q", texts, want)
	}
	for i := range 2 * maxEvents {
		w.change(slotmap.SetHealth(id(2), i%2 == 1))
		note()
	}
	if events := j.Events(); len(events) != maxEvents || events[maxEvents-1].Level != Warning {
		t.Errorf("%d events, the last %+v", len(events), events[len(events)-1])
	}
}
