package measure

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

const errNoSamplesF = "ERR No samples available for event '%s'"

// Events of the latency monitor. The first two are Redis', by the command's flag "fast". The third
// is ours: how long clients have waited for the group's log.
const (
	EventCommand = "command"
	EventFast    = "fast-command"
	EventCommit  = "commit"
)

// maxSamples is how many samples an event keeps.
const maxSamples = 160

// Latency is the latency monitor: what took at least latency-monitor-threshold.
type Latency struct {
	mu     sync.Mutex // guards events
	events map[string]*latencyEvent
}

type latencyEvent struct {
	max     int64 // ms
	samples []latencySample
}

// latencySample is the longest time that something took within a second.
type latencySample struct{ at, ms int64 }

// Add notes how long something took.
func (m *Latency) Add(event string, took time.Duration) {
	now := latencySample{time.Now().Unix(), took.Milliseconds()}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.events == nil {
		m.events = map[string]*latencyEvent{}
	}
	e := m.events[event]
	if e == nil {
		e = &latencyEvent{}
		m.events[event] = e
	}
	e.max = max(e.max, now.ms)
	if last := len(e.samples) - 1; last >= 0 && e.samples[last].at == now.at {
		e.samples[last].ms = max(e.samples[last].ms, now.ms)
		return
	}
	e.samples = append(e.samples, now)
	e.samples = slices.Delete(e.samples, 0, max(len(e.samples)-maxSamples, 0))
}

// get returns a copy of an event, without samples if there is none.
func (m *Latency) get(event string) latencyEvent {
	m.mu.Lock()
	defer m.mu.Unlock()
	if e := m.events[event]; e != nil {
		return latencyEvent{e.max, slices.Clone(e.samples)}
	}
	return latencyEvent{}
}

func (m *Latency) names() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.events))
}

// reset forgets events, all if none is named, and returns how many there were.
func (m *Latency) reset(names []string) (n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(names) == 0 {
		n, m.events = len(m.events), nil
		return n
	}
	for _, name := range names {
		if m.events[name] != nil {
			delete(m.events, name)
			n++
		}
	}
	return n
}

// LatencyContainer is LATENCY.
func LatencyContainer() *command.Spec {
	return &command.Spec{
		Name: "latency", Arity: -2, Since: "2.8.13", Group: "server",
		Summary:    "Commands about delays",
		Complexity: "That of the subcommand",
	}
}

// flagsServer are those of subcommands that look at this server.
const flagsServer = command.Admin | command.NoScript | command.Loading | command.Stale

// LatencyCommands are the subcommands of LATENCY but for HELP.
func LatencyCommands() []Command {
	tips := []string{"nondeterministic_output", "request_policy:all_nodes",
		"response_policy:special"}
	sub := func(name string, arity int, since, summary string, run run) Command {
		return Command{Run: run, Spec: &command.Spec{Name: name, Arity: arity, Flags: flagsServer,
			Since: since, Tips: tips, Summary: summary, Complexity: "O(1)"}}
	}
	histogram := sub("histogram", -2, "7.0.0",
		"Answers how long commands have taken", latencyHistogram)
	histogram.Spec.Complexity = "O(N) for N commands"
	reset := sub("reset", -2, "2.8.13", "Forgets recorded delays", latencyReset)
	reset.Spec.Tips = []string{"request_policy:all_nodes", "response_policy:agg_sum"}
	return []Command{
		sub("doctor", 2, "2.8.13", "Sums up the recorded delays in words",
			latencyDoctor),
		sub("graph", 3, "2.8.13", "Draws the delays of one kind", latencyGraph),
		histogram,
		sub("history", 3, "2.8.13", "Lists the delays of one kind",
			latencyHistory),
		sub("latest", 2, "2.8.13", "Answers the last and the longest delay of each kind",
			latencyLatest),
		reset,
	}
}

// LatencyHelp returns what LATENCY HELP says of each subcommand.
func LatencyHelp() []string {
	return []string{
		"DOCTOR", " Say what can be told about latency.",
		"GRAPH <event>", " Draw an event's samples.",
		"HISTORY <event>", " Show an event's samples.",
		"LATEST", " Show the newest sample of each event.",
		"RESET [<event> ...]", " Forget the samples of events, of all if none is named.",
		"HISTOGRAM [<command> ...]", " Show how long commands took.",
	}
}

func latencyLatest(s *Source, _ [][]byte, w *resp.Writer) {
	names := s.Latency.names()
	w.Array(len(names))
	for _, name := range names {
		e := s.Latency.get(name)
		last := latencySample{}
		if n := len(e.samples); n > 0 {
			last = e.samples[n-1]
		}
		w.Array(4)
		w.BulkString(name)
		w.Int(last.at)
		w.Int(last.ms)
		w.Int(e.max)
	}
}

func latencyHistory(s *Source, args [][]byte, w *resp.Writer) {
	samples := s.Latency.get(string(args[2])).samples
	w.Array(len(samples))
	for _, sample := range samples {
		w.Array(2)
		w.Int(sample.at)
		w.Int(sample.ms)
	}
}

func latencyReset(s *Source, args [][]byte, w *resp.Writer) {
	names := make([]string, len(args)-2)
	for i, arg := range args[2:] {
		names[i] = string(arg)
	}
	w.Int(int64(s.Latency.reset(names)))
}

// Measures of LATENCY GRAPH.
const (
	graphColumns = 80
	graphRows    = 4
)

// latencyGraph draws the newest samples as columns, and writes below each how long ago it was.
func latencyGraph(s *Source, args [][]byte, w *resp.Writer) {
	e := s.Latency.get(string(args[2]))
	if len(e.samples) == 0 {
		w.Errorf(errNoSamplesF, args[2])
		return
	}
	samples := e.samples[max(len(e.samples)-graphColumns, 0):]
	low, high := samples[0].ms, samples[0].ms
	for _, sample := range samples {
		low, high = min(low, sample.ms), max(high, sample.ms)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s - high %d ms, low %d ms (all time high %d ms)\n", args[2], high, low, e.max)
	b.WriteString(strings.Repeat("-", graphColumns) + "\n")
	for row := graphRows; row > 0; row-- {
		for _, sample := range samples {
			if height := 1 + (sample.ms-low)*(graphRows-1)/max(high-low, 1); height >= int64(row) {
				b.WriteByte('#')
			} else {
				b.WriteByte(' ')
			}
		}
		b.WriteByte('\n')
	}
	writeAges(&b, samples)
	w.Verbatim("txt", b.String())
}

// writeAges writes the age of each sample from top to bottom: "5s", "12m".
func writeAges(b *strings.Builder, samples []latencySample) {
	now, ages, rows := time.Now().Unix(), make([]string, len(samples)), 0
	for i, sample := range samples {
		switch age := now - sample.at; {
		case age < 60:
			ages[i] = fmt.Sprintf("%ds", age)
		case age < 60*60:
			ages[i] = fmt.Sprintf("%dm", age/60)
		default:
			ages[i] = fmt.Sprintf("%dh", age/60/60)
		}
		rows = max(rows, len(ages[i]))
	}
	for row := range rows {
		b.WriteByte('\n')
		for _, age := range ages {
			if row < len(age) {
				b.WriteByte(age[row])
			} else {
				b.WriteByte(' ')
			}
		}
	}
	b.WriteByte('\n')
}

func latencyDoctor(s *Source, _ [][]byte, w *resp.Writer) {
	threshold, names := s.Threshold, s.Latency.names()
	var b strings.Builder
	switch {
	case threshold == 0 && len(names) == 0:
		b.WriteString("Nothing is monitored: CONFIG SET latency-monitor-threshold <milliseconds> " +
			"begins it.\n")
	case len(names) == 0:
		fmt.Fprintf(&b, "Nothing has taken %d ms or more.\n", threshold.Milliseconds())
	}
	for _, name := range names {
		e := s.Latency.get(name)
		sum := int64(0)
		for _, sample := range e.samples {
			sum += sample.ms
		}
		fmt.Fprintf(&b, "%s: %d seconds with spikes, %d ms on average, %d ms at most.\n", name,
			len(e.samples), sum/int64(max(len(e.samples), 1)), e.max)
	}
	if slices.Contains(names, EventCommit) {
		b.WriteString("Clients wait for the log: look at the disks and the network between the " +
			"members of the group.\n")
	}
	if slices.Contains(names, EventCommand) {
		b.WriteString("SLOWLOG GET shows which commands are slow.\n")
	}
	w.Verbatim("txt", b.String())
}

// latencyHistogram answers for the named commands, those of a container with its subcommands, or
// for all that have been called.
func latencyHistogram(s *Source, args [][]byte, w *resp.Writer) {
	var specs []*command.Spec
	if len(args) == 2 {
		for _, spec := range s.Table.All() {
			specs = append(append(specs, spec), spec.Subs...)
		}
	}
	for _, name := range args[2:] {
		if spec := s.Table.Find(name); spec != nil {
			specs = append(append(specs, spec), spec.Subs...)
		}
	}
	times := make(map[*command.Spec]*Histogram) // read once: CONFIG RESETSTAT may drop them
	specs = slices.DeleteFunc(specs, func(spec *command.Spec) bool {
		if times[spec] == nil {
			times[spec] = s.times(spec)
		}
		return times[spec] == nil
	})
	w.Map(len(specs))
	for _, spec := range specs {
		h := times[spec]
		pairs := h.Cumulative()
		w.BulkString(spec.Name)
		w.Map(2)
		w.BulkString("calls")
		w.Int(h.Total())
		w.BulkString("histogram_usec")
		w.Map(len(pairs))
		for _, pair := range pairs {
			w.Int(pair[0])
			w.Int(pair[1])
		}
	}
}
