package health

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/slotmap"
)

// The journal turns a node's findings into lines of its log, and keeps recent events.
//
// A finding is logged when it has lasted for a grace, so that a failover or a quick restart is
// quiet. It is logged once, and again only if it comes to concern another node. Its end is logged
// when it has been absent for a grace, so that one that flickers is one line too.
//
// Dead nodes cause several findings at once. Those are one topic, the outage, and only the worst is
// logged, since its text names the nodes. What merely follows from an outage is not logged while
// that lasts.

const (
	// graceTimeouts is the grace in node time-outs. An election takes less than one.
	graceTimeouts = 3
	// repairGrace is added for what the cluster usually mends by itself, or an operator who is
	// forming it.
	repairGrace = time.Minute
	// maxEvents is how many events are kept.
	maxEvents = 200
)

// outage is the topic of the findings that dead nodes cause.
const outage Code = "outage"

// topic names the findings of which one at a time is in the log.
func (c Code) topic() Code {
	switch c {
	case SlotsDown, StaleMaster, NoMetadataLeader, NodeDown:
		return outage
	case DiskLow:
		return DiskFull
	case DiskSlow:
		return DiskHangs
	}
	return c
}

// isRepaired reports whether a finding is usual for a while after an outage or a change.
func (c Code) isRepaired() bool {
	switch c {
	case NoSpareNode, NoSpareMachine, LinkCut, GroupPending, MigrationStuck:
		return true
	}
	return false
}

// isLoggedElsewhere reports whether the code that meets the fault logs it, with details.
func (c Code) isLoggedElsewhere() bool {
	switch c {
	case MemberHeld, MembersDiffer, CommandPanicked, StoresSetAside:
		return true
	}
	return false
}

// Journal is the history of one node. Only Events may be called concurrently.
type Journal struct {
	log   *slog.Logger
	since map[Code]time.Time // of the findings that are present
	open  map[Code]*incident // by topic
	last  *slotmap.Map

	mu     sync.Mutex // guards events
	events []Event
}

// incident is a topic that has been logged, and has not ended.
type incident struct {
	Finding           // the latest one that was logged, with all nodes that were
	began   time.Time // when that one's code was first seen
	seen    time.Time // and last
}

// NewJournal returns a journal that writes to a log.
func NewJournal(log *slog.Logger) *Journal {
	return &Journal{log: log, since: map[Code]time.Time{}, open: map[Code]*incident{}}
}

// Events returns the latest events, the oldest first.
func (j *Journal) Events() []Event {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.events)
}

func (j *Journal) record(e Event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.events) == maxEvents {
		j.events = slices.Delete(j.events, 0, 1)
	}
	j.events = append(j.events, e)
}

// Note takes a node's map and its findings, the worst first. It is called about once a second.
func (j *Journal) Note(
	now time.Time, m *slotmap.Map, findings []Finding, nodeTimeout time.Duration,
) {
	if j.last != nil && j.last != m {
		for _, e := range changes(j.last, m) {
			e.Time = now
			j.record(e)
		}
	}
	j.last = m
	findings = slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool {
		isNew, isSingle := m.Assigned() == 0, len(m.Nodes()) == 1 // as their operators know
		return f.Level == Note || f.Code == SlotsUnassigned && isNew || f.Code == NoSpareNode && isSingle
	})
	grace := graceTimeouts * nodeTimeout
	j.notePresent(now, findings)
	j.noteEnds(now, grace)
	j.noteBeginnings(now, findings, grace)
}

func (j *Journal) notePresent(now time.Time, findings []Finding) {
	for code := range j.since {
		if !slices.ContainsFunc(findings, func(f Finding) bool { return f.Code == code }) {
			delete(j.since, code)
		}
	}
	for _, f := range findings {
		if _, known := j.since[f.Code]; !known {
			j.since[f.Code] = now
		}
		for topic, in := range j.open {
			hidden := f.Code.topic() == outage && in.Code.isRepaired() // a dead group is not weak
			if hidden || topic == f.Code.topic() && f.Code.rank() <= in.Code.rank() {
				in.seen = now
			}
		}
	}
}

// noteEnds logs the end of incidents. If a lesser finding of the topic is left, that begins next.
func (j *Journal) noteEnds(now time.Time, grace time.Duration) {
	for _, rule := range rules {
		in := j.open[rule.Code.topic()]
		if in == nil || in.Code != rule.Code || now.Sub(in.seen) < grace {
			continue
		}
		delete(j.open, rule.Code.topic())
		lasted := in.seen.Sub(in.began).Round(time.Second)
		j.log.Info("over: "+rule.Meaning, "code", in.Code, "lasted", lasted, "was", in.Text)
		j.record(Event{Time: now, Level: Note, Code: in.Code,
			Text: fmt.Sprintf("Over after %v: %s.", lasted, rule.Meaning)})
	}
}

func (j *Journal) noteBeginnings(now time.Time, findings []Finding, grace time.Duration) {
	inOutage := false
	for _, f := range findings {
		topic, lasted := f.Code.topic(), now.Sub(j.since[f.Code])
		follows := inOutage && (topic == outage || f.Code.isRepaired())
		inOutage = inOutage || topic == outage
		if follows || lasted < grace || f.Code.isRepaired() && lasted < grace+repairGrace {
			continue
		}
		in := j.open[topic]
		switch {
		case in == nil || f.Code.rank() < in.Code.rank():
			in = &incident{Finding: f, began: j.since[f.Code], seen: now}
			j.open[topic] = in
		case f.Code == in.Code && !containsAll(in.Nodes, f.Nodes):
			in.Text, in.Nodes = f.Text, slices.Concat(in.Nodes, f.Nodes)
		default:
			continue
		}
		j.begin(now, f)
	}
}

func containsAll(all, some []slotmap.NodeID) bool {
	lacks := func(id slotmap.NodeID) bool { return !slices.Contains(all, id) }
	return !slices.ContainsFunc(some, lacks)
}

func (j *Journal) begin(now time.Time, f Finding) {
	j.record(Event{Time: now, Level: f.Level, Code: f.Code, Text: f.Text})
	if f.Code.isLoggedElsewhere() {
		return
	}
	level, fields := slog.LevelWarn, []any{"code", f.Code, "hint", f.Next}
	if f.Level == Critical {
		level = slog.LevelError
	}
	if f.Command != "" {
		fields = append(fields, "command", f.Command)
	}
	j.log.Log(context.Background(), level, strings.TrimSuffix(f.Text, "."), fields...)
}

// changes returns the events between two maps, without their times.
func changes(before, now *slotmap.Map) (events []Event) {
	tell := func(level Level, format string, args ...any) {
		events = append(events, Event{Level: level, Text: fmt.Sprintf(format, args...)})
	}
	if before.ClusterID != now.ClusterID {
		tell(Note, "This node is now in cluster %s.", now.ClusterID)
		return events
	}
	for _, n := range now.Nodes() {
		switch old := before.Node(n.ID); {
		case old == nil:
			tell(Note, "%s has joined.", n.ClientAddr())
		case n.Incarnation != old.Incarnation:
			tell(Warning, "%s is back without its data.", n.ClientAddr())
		case n.Failed && !old.Failed:
			tell(Warning, "%s has failed.", n.ClientAddr())
		case !n.Failed && old.Failed:
			tell(Note, "%s is back.", n.ClientAddr())
		}
	}
	for _, n := range before.Nodes() {
		if now.Node(n.ID) == nil {
			tell(Note, "%s has left.", n.ClientAddr())
		}
	}
	for _, g := range now.Groups() {
		old := before.Group(g.ID).Master()
		if old != "" && g.Leader != "" && g.Leader != old {
			tell(Note, "%s is master in place of %s.", addrIn(now, g.Leader), addrIn(before, old))
			events[len(events)-1].Replaced = old
		}
	}
	for _, g := range now.Migrations() {
		if old := before.Migration(g.ID); old == nil || old.Phase.Active() && !g.Phase.Active() {
			events = append(events, migrationEvent(now, g))
		}
	}
	return events
}

// migrationEvent tells that a migration has begun or ended.
func migrationEvent(m *slotmap.Map, g *slotmap.Migration) Event {
	what := "The migration of slots " + rangesText(slices.Clone(g.Slots))
	if to := m.Group(g.To).Master(); to != "" {
		what += " to " + addrIn(m, to)
	}
	switch {
	case g.Phase.Active():
		return Event{Level: Note, Text: what + " has begun."}
	case g.Phase == slotmap.MigrationFailed:
		return Event{Level: Warning, Text: what + " has failed: " + g.Why + "."}
	}
	return Event{Level: Note, Text: what + " is " + string(g.Phase) + "."}
}
