package measure

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/slotmap"
)

// HOTKEYS finds the keys that cost this node most: processor time, and bytes of requests and
// replies. While a search is on, every command is timed, and what it has cost is added to the
// accounts of its keys. Only the costliest accounts are kept. That is Redis' form of the command;
// hotkeys_rates.go has Valkey's.

// HotKeys is the last search, if there was one. The zero value is ready.
type HotKeys struct{ last atomic.Pointer[search] }

// Active reports whether a search is on, or Valkey's form.
func (h *HotKeys) Active() bool { return h.active() != nil }

// Add adds what a command has cost, if a search is on: time, and bytes of request and reply.
func (h *HotKeys) Add(spec *command.Spec, args [][]byte, nanos, bytes int64) {
	if s := h.active(); s != nil && s.rates == nil {
		s.add(spec, args, cost{nanos, bytes})
	}
}

// active returns the search that goes on, nil if none does.
func (h *HotKeys) active() *search {
	if s := h.last.Load(); s != nil && !s.over.Load() {
		return s
	}
	return nil
}

// search is one search. It stays until the next one, or HOTKEYS RESET.
type search struct {
	rates *rates // not nil: Valkey's form is on, and the other fields are not used

	metrics []string // hotTime, hotTraffic
	count   int      // how many keys are shown
	sample  int64    // the SAMPLE ratio: 1 in sample commands is counted
	slots   []uint16 // sorted; nil: all
	began   clocks

	over    atomic.Bool
	mu      sync.Mutex // guards what follows
	ended   clocks     // if it is over
	keys    map[string]*accounts
	all     cost // of all commands that have keys
	chosen  cost // of those in slots
	sampled cost // of those that counted for their keys
	timer   *time.Timer
}

// clocks are the time, and the processor time that the process has used until then.
type clocks struct {
	wall         time.Time
	system, user time.Duration
}

func readClocks() clocks {
	system, user := info.ProcessorTimes()
	return clocks{time.Now(), system, user}
}

// cost is nanoseconds and bytes.
type cost struct{ nanos, bytes int64 }

func (c *cost) add(o cost) { c.nanos, c.bytes = c.nanos+o.nanos, c.bytes+o.bytes }

// What HOTKEYS can look for.
const (
	hotTime    = "CPU"
	hotTraffic = "NET"
)

// Limits of a search.
const (
	maxHotKeysShown = 64
	maxHotSeconds   = 1_000_000
	maxAccounts     = 20_000 // at this size the cheaper half is dropped
	maxAccountBytes = 16 << 20
)

// accounts are the costs of keys by one metric.
type accounts struct {
	costs map[string]int64
	bytes int // of the names
}

func (a *accounts) add(key []byte, cost int64) {
	if old, ok := a.costs[string(key)]; ok {
		a.costs[string(key)] = old + cost
		return
	}
	a.costs[string(key)] = cost
	if a.bytes += len(key); len(a.costs) >= maxAccounts || a.bytes >= maxAccountBytes {
		for _, name := range a.costliest()[len(a.costs)/2:] {
			delete(a.costs, name)
			a.bytes -= len(name)
		}
	}
}

// costliest returns all keys, those that have cost most first.
func (a *accounts) costliest() []string {
	return slices.SortedFunc(maps.Keys(a.costs), func(x, y string) int {
		return cmp.Or(cmp.Compare(a.costs[y], a.costs[x]), cmp.Compare(x, y))
	})
}

// stop ends the search, and reports whether it was still running.
func (h *search) stop() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.over.Swap(true) {
		return false
	}
	h.ended = readClocks()
	if h.timer != nil {
		h.timer.Stop()
	}
	return true
}

// add adds what a command has cost.
func (h *search) add(spec *command.Spec, args [][]byte, c cost) {
	keys, _ := spec.KeyPositions(args)
	if len(keys) == 0 {
		return
	}
	_, chosen := slices.BinarySearch(h.slots, slotmap.KeySlot(args[keys[0]]))
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.over.Load() {
		return
	}
	if h.all.add(c); h.slots != nil && !chosen {
		return
	}
	if h.chosen.add(c); h.sample > 1 && rand.Int64N(h.sample) != 0 {
		return
	}
	h.sampled.add(c)
	for _, at := range keys {
		if a := h.keys[hotTime]; a != nil {
			a.add(args[at], c.nanos/int64(len(keys)))
		}
		if a := h.keys[hotTraffic]; a != nil {
			a.add(args[at], c.bytes/int64(len(keys)))
		}
	}
}

// Error texts of HOTKEYS.
const (
	errHotActive   = "ERR hotkey tracking session already in progress"
	errHotStop     = "ERR hotkey tracking session in progress, stop tracking first"
	errHotMetrics  = "ERR METRICS parameter is required"
	errHotNumber   = "ERR METRICS count must be > 0 and <= 2"
	errHotMismatch = "ERR METRICS count does not match number of metric types provided"
	errHotTwiceF   = "ERR METRICS %s defined more than once!"
	errHotNone     = "ERR METRICS no valid metrics passed. Supported: CPU|NET"
	errHotCount    = "ERR COUNT must be between 1 and 64"
	errHotDuration = "ERR DURATION must be between 1 and 1000000"
	errHotSample   = "ERR SAMPLE ratio must be positive"
	errHotSlots    = "ERR SLOTS count must be between 1 and 16384"
	errHotSlotsTwo = "ERR SLOTS parameter already specified"
	errHotSlotsFew = "ERR not enough slot numbers provided"
	errHotSlot     = "ERR Invalid or out of range slot"
	errHotForeignF = "ERR slot %d not handled by this node"
	errHotSlotTwo  = "ERR duplicate slot number"
)

// HotKeysContainer is HOTKEYS, which Redis has since 8.6 and Valkey since 9.2.
func HotKeysContainer() *command.Spec {
	return &command.Spec{
		Name: "hotkeys", Arity: -2, Since: "8.6.0", Group: "server",
		Summary: "Commands that find hot keys", Complexity: "That of the subcommand",
	}
}

// HotKeysCommands are the subcommands of HOTKEYS but for HELP.
func HotKeysCommands() []Command {
	sub := func(name string, arity int, summary, complexity string, run run) Command {
		return Command{Run: run, Spec: &command.Spec{
			Name: name, Arity: arity, Flags: command.Admin | command.NoScript, Since: "8.6.0",
			Tips:    []string{"request_policy:special"},
			Summary: summary, Complexity: complexity,
		}}
	}
	get := sub("get", 2, "Answers which keys are hot", "O(N) for N keys", hotKeysGet)
	get.Spec.Tips = []string{
		"nondeterministic_output", "request_policy:special", "response_policy:special",
	}
	reset := sub("reset", 2, "Forgets which keys are hot", "O(1)", hotKeysReset)
	get.Spec.Flags |= command.Loading | command.Stale
	reset.Spec.Flags |= command.Loading | command.Stale
	return []Command{
		sub("start", -2, "Starts to look for hot keys", "O(1)", hotKeysStart),
		sub("stop", 2, "Stops looking for hot keys", "O(1)", hotKeysStop),
		get,
		reset,
	}
}

// HotKeysHelp returns what HOTKEYS HELP says of each subcommand.
func HotKeysHelp() []string {
	return []string{
		"START METRICS <number> [CPU] [NET] [COUNT <keys>] [DURATION <seconds>] [SAMPLE <ratio>]",
		" [SLOTS <number> <slot> [<slot> ...]]",
		" Look for the keys that take most processor time, or most traffic.",
		"STOP", " Stop that. The result stays.",
		"GET", " Show the result so far. While hotkeys-top-k is above 0, show instead which keys",
		" were used most in the last hotkeys-window-seconds, and how often a second.",
		"RESET", " Forget the result.",
	}
}

func hotKeysStop(s *Source, _ [][]byte, w *resp.Writer) {
	if h := s.Hot.last.Load(); h != nil && h.rates == nil && h.stop() {
		w.OK()
	} else {
		w.Null()
	}
}

func hotKeysReset(s *Source, _ [][]byte, w *resp.Writer) {
	switch h := s.Hot.last.Load(); {
	case h == nil:
	case h.rates != nil:
		h.rates.reset()
	case h.over.Load():
		s.Hot.last.CompareAndSwap(h, nil)
	default:
		w.Error(errHotStop)
		return
	}
	w.OK()
}

func hotKeysStart(s *Source, args [][]byte, w *resp.Writer) {
	old := s.Hot.last.Load()
	if old != nil && !old.over.Load() {
		w.Error(errHotActive)
		return
	}
	h, limit, text := s.parseHotKeys(args[2:])
	if text != "" {
		w.Error(text)
		return
	}
	h.began = readClocks()
	h.keys = map[string]*accounts{}
	for _, metric := range h.metrics {
		h.keys[metric] = &accounts{costs: map[string]int64{}}
	}
	if limit > 0 {
		h.timer = time.AfterFunc(limit, func() { h.stop() })
	}
	if !s.Hot.last.CompareAndSwap(old, h) { // another client or hotkeys-top-k started one first
		h.stop()
		w.Error(errHotActive)
		return
	}
	w.OK()
}

// parseHotKeys reads "METRICS number [CPU] [NET]" and the options after it.
func (s *Source) parseHotKeys(args [][]byte) (h *search, limit time.Duration, text string) {
	h = &search{count: 10, sample: 1}
	if len(args) < 2 || !command.EqualFold(args[0], "METRICS") {
		return nil, 0, errHotMetrics
	}
	number, rest := hotNumber(args[1], 1, 2, errHotNumber, &text), args[2:]
	if text == "" && int64(len(rest)) < number {
		text = errHotMismatch
	}
	if text != "" {
		return nil, 0, text
	}
	if h.metrics, text = parseHotMetrics(rest[:number]); text != "" {
		return nil, 0, text
	}
	for rest = rest[number:]; len(rest) > 0 && text == ""; {
		took := 2
		switch name := rest[0]; {
		case len(rest) == 1:
			text = resp.ErrSyntax
		case command.EqualFold(name, "COUNT"):
			h.count = int(hotNumber(rest[1], 1, maxHotKeysShown, errHotCount, &text))
		case command.EqualFold(name, "DURATION"):
			seconds := hotNumber(rest[1], 1, maxHotSeconds, errHotDuration, &text)
			limit = time.Duration(seconds) * time.Second
		case command.EqualFold(name, "SAMPLE"):
			h.sample = hotNumber(rest[1], 1, math.MaxInt32, errHotSample, &text)
		case command.EqualFold(name, "SLOTS") && h.slots != nil:
			text = errHotSlotsTwo
		case command.EqualFold(name, "SLOTS"):
			h.slots, text = s.parseHotSlots(rest[1:])
			took += len(h.slots)
		default:
			text = resp.ErrSyntax
		}
		rest = rest[min(took, len(rest)):]
	}
	return h, limit, text
}

// hotNumber parses an integer from low to high. On failure it sets *text to wrong.
func hotNumber(arg []byte, low, high int64, wrong string, text *string) int64 {
	n, ok := command.ParseInt(arg)
	if !ok || n < low || n > high {
		*text = wrong
		return 0
	}
	return n
}

func parseHotMetrics(args [][]byte) (metrics []string, text string) {
	for _, arg := range args {
		name := strings.ToUpper(string(arg))
		switch {
		case slices.Contains(metrics, name):
			return nil, fmt.Sprintf(errHotTwiceF, name)
		case name == hotTime || name == hotTraffic:
			metrics = append(metrics, name)
		}
	}
	if metrics == nil {
		return nil, errHotNone
	}
	return metrics, ""
}

// parseHotSlots reads "number slot [slot ...]".
func (s *Source) parseHotSlots(args [][]byte) (slots []uint16, text string) {
	number := hotNumber(args[0], 1, slotmap.SlotCount, errHotSlots, &text)
	if text == "" && int64(len(args)-1) < number {
		text = errHotSlotsFew
	}
	if text != "" {
		return nil, text
	}
	owned := s.Owned()
	for _, arg := range args[1 : 1+number] {
		slot := hotNumber(arg, 0, slotmap.SlotCount-1, errHotSlot, &text)
		switch {
		case text != "":
			return nil, text
		case !contains(owned, uint16(slot)):
			return nil, fmt.Sprintf(errHotForeignF, slot)
		}
		slots = append(slots, uint16(slot))
	}
	slices.Sort(slots)
	if len(slices.Compact(slices.Clone(slots))) < len(slots) {
		return nil, errHotSlotTwo
	}
	return slots, ""
}

func hotKeysGet(s *Source, _ [][]byte, w *resp.Writer) {
	h := s.Hot.last.Load()
	switch {
	case h == nil:
		w.Array(0)
	case h.rates != nil:
		h.rates.write(w)
	default:
		h.writeResult(s, w)
	}
}

// writeResult answers a list of one map, which clients can join to those of other nodes.
func (h *search) writeResult(s *Source, w *resp.Writer) {
	h.mu.Lock()
	defer h.mu.Unlock()
	active, until := int64(1), readClocks()
	if h.over.Load() {
		active, until = 0, h.ended
	}
	some, part := h.slots != nil, h.slots != nil && h.sample > 1
	by := func(metric string) bool { return h.keys[metric] != nil }
	micros := func(nanos int64) func() { return func() { w.Int(nanos / int64(time.Microsecond)) } }
	number := func(n int64) func() { return func() { w.Int(n) } }
	fields := slices.DeleteFunc([]hotField{
		{"tracking-active", true, number(active)},
		{"sample-ratio", true, number(h.sample)},
		{"selected-slots", true, func() { writeHotSlots(w, s.Owned(), h.slots) }},
		{"sampled-commands-selected-slots-us", part, micros(h.sampled.nanos)},
		{"all-commands-selected-slots-us", some, micros(h.chosen.nanos)},
		{"all-commands-all-slots-us", true, micros(h.all.nanos)},
		{"net-bytes-sampled-commands-selected-slots", part, number(h.sampled.bytes)},
		{"net-bytes-all-commands-selected-slots", some, number(h.chosen.bytes)},
		{"net-bytes-all-commands-all-slots", true, number(h.all.bytes)},
		{"collection-start-time-unix-ms", true, number(h.began.wall.UnixMilli())},
		{"collection-duration-ms", true, number(until.wall.Sub(h.began.wall).Milliseconds())},
		{"total-cpu-time-user-ms", by(hotTime), number((until.user - h.began.user).Milliseconds())},
		{"total-cpu-time-sys-ms", by(hotTime), number((until.system - h.began.system).Milliseconds())},
		{"total-net-bytes", by(hotTraffic), number(h.sampled.bytes * h.sample)},
		{"by-cpu-time-us", by(hotTime), func() { h.write(w, hotTime, int64(time.Microsecond)) }},
		{"by-net-bytes", by(hotTraffic), func() { h.write(w, hotTraffic, 1) }},
	}, func(f hotField) bool { return !f.shown })
	w.Array(1)
	w.Map(len(fields))
	for _, f := range fields {
		w.BulkString(f.name)
		f.write()
	}
}

// hotField is a field of the reply to HOTKEYS GET.
type hotField struct {
	name  string
	shown bool
	write func()
}

// write writes the hottest keys and what they have cost, in units of the metric.
func (h *search) write(w *resp.Writer, metric string, unit int64) {
	a := h.keys[metric]
	names := a.costliest()
	names = names[:min(len(names), h.count)]
	w.Array(2 * len(names))
	for _, name := range names {
		w.BulkString(name)
		w.Int(a.costs[name] * h.sample / unit)
	}
}

// contains reports whether a slot is in one of the ranges.
func contains(ranges []slotmap.Range, slot uint16) bool {
	return slices.ContainsFunc(ranges, func(r slotmap.Range) bool {
		return r.Start <= slot && slot <= r.End
	})
}

// writeHotSlots writes ranges: those of the slots, or of all that this node's shard has.
func writeHotSlots(w *resp.Writer, ranges []slotmap.Range, slots []uint16) {
	if slots != nil {
		ranges = nil
		for _, slot := range slots {
			if last := len(ranges) - 1; last >= 0 && ranges[last].End+1 == slot {
				ranges[last].End = slot
			} else {
				ranges = append(ranges, slotmap.Range{Start: slot, End: slot})
			}
		}
	}
	w.Array(len(ranges))
	for _, r := range ranges {
		if r.Start == r.End {
			w.Array(1)
			w.Int(int64(r.Start))
			continue
		}
		w.Array(2)
		w.Int(int64(r.Start))
		w.Int(int64(r.End))
	}
}
