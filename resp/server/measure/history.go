// Package measure keeps what the frontend has counted and timed: the calls, errors and times of
// commands, which were slow or large, and whose keys cost most. LATENCY, SLOWLOG, COMMANDLOG and
// HOTKEYS print it, and so does INFO.
package measure

import (
	"crypto/rand"
	"encoding/hex"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Command is a subcommand of LATENCY, SLOWLOG, COMMANDLOG or HOTKEYS.
type Command struct {
	Spec *command.Spec // its name without the container's

	// Run writes exactly one reply. args are the whole command, with valid arity.
	Run func(s *Source, args [][]byte, w *resp.Writer)
}

type run = func(s *Source, args [][]byte, w *resp.Writer)

// Source is what these commands read.
type Source struct {
	*History
	Table     *command.Table
	Threshold time.Duration // of the latency monitor; 0: it is off

	Owned func() []slotmap.Range // the slots of this node's shard
}

// Limits of what INFO keeps.
const (
	runIDBytes        = 20
	rateWindowSeconds = 1  // the minimum interval over which rates are computed
	MaxErrorCodes     = 64 // different codes that errorstats counts; the rest counts as one
	MaxErrorCodeBytes = 64 // what is longer is cut
)

const otherErrors = "OTHER"

// History is what INFO keeps between calls: rates, peaks, errors and commands, and where CONFIG
// RESETSTAT set the counters to zero. The zero value is ready.
type History struct {
	Latency Latency
	Logs    [3]Log // in the order of config.Process.CommandLogs
	Slots   SlotCosts
	Hot     HotKeys

	idOnce   sync.Once
	id       string
	commands sync.Map // *command.Spec to *CommandStat
	resets   atomic.Uint32

	mu     sync.Mutex    // guards all below
	base   info.Counters // subtracted from the frontend's counters
	sample sample
	rates  info.Rates
	peak   uint64
	errors map[string]*int64
}

// sample is an earlier reading of the counters, from which rates are computed.
type sample struct {
	at time.Time
	info.Counters
}

// RunID is a random name of this run of the server.
func (h *History) RunID() string {
	h.idOnce.Do(func() {
		b := make([]byte, runIDBytes)
		_, _ = rand.Read(b)
		h.id = hex.EncodeToString(b)
	})
	return h.id
}

// Reset lets counters, peaks, errors and command statistics start anew.
func (h *History) Reset(now info.Counters) {
	h.commands.Clear()
	h.resets.Add(1)
	h.Slots.all.Store(nil)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.base = now
	h.peak = 0
	h.errors = nil
}

// Since returns the counters since the last reset, and the present rates.
func (h *History) Since(total info.Counters, started time.Time) (info.Counters, info.Rates) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := sample{time.Now(), total}
	if h.sample.at.IsZero() {
		h.sample.at = started
	}
	if span := now.at.Sub(h.sample.at).Seconds(); span >= rateWindowSeconds {
		d := now.Minus(h.sample.Counters)
		h.rates = info.Rates{
			Commands: int64(float64(d.Commands) / span),
			BytesIn:  float64(d.BytesIn) / span, BytesOut: float64(d.BytesOut) / span,
		}
		h.sample = now
	}
	return now.Minus(h.base), h.rates
}

// PeakMemory returns the most memory that was ever seen in use.
func (h *History) PeakMemory(used uint64) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.peak = max(h.peak, used)
	return h.peak
}

// Failed counts an error reply by its code.
func (h *History) Failed(text string) {
	code := text[:min(len(text), MaxErrorCodeBytes)]
	if end := strings.IndexAny(code, " \r\n"); end >= 0 {
		code = code[:end]
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.errors == nil {
		h.errors = map[string]*int64{}
	}
	if _, known := h.errors[code]; !known && len(h.errors) >= MaxErrorCodes {
		code = otherErrors
	}
	if h.errors[code] == nil {
		h.errors[strings.Clone(code)] = new(int64) // code may be part of a long text
	}
	*h.errors[code]++
}

// CommandStat counts the calls of one command.
type CommandStat struct {
	Calls, Failed, Rejected atomic.Int64

	nanos atomic.Int64
	times atomic.Pointer[Histogram] // nil: there are none yet
}

// Latest caches the CommandStat of a connection's last command, which most clients repeat.
type Latest struct {
	spec   *command.Spec
	stat   *CommandStat
	resets uint32
}

// Stat returns the counters of a command. c, if not nil, caches the result.
func (h *History) Stat(c *Latest, spec *command.Spec) *CommandStat {
	resets := h.resets.Load()
	if c != nil && c.spec == spec && c.resets == resets {
		return c.stat
	}
	v, ok := h.commands.Load(spec)
	if !ok {
		v, _ = h.commands.LoadOrStore(spec, &CommandStat{})
	}
	if c != nil {
		*c = Latest{spec, v.(*CommandStat), resets}
	}
	return v.(*CommandStat)
}

// Took notes how long a command ran. share is how many commands the time stands for.
func (stat *CommandStat) Took(nanos, share int64, tracking bool) {
	stat.nanos.Add(nanos * share)
	if !tracking {
		return
	}
	if stat.times.Load() == nil {
		stat.times.CompareAndSwap(nil, &Histogram{})
	}
	stat.times.Load().Add(nanos, share)
}

// times returns how long the calls of a command took, nil if that is not known of any.
func (h *History) times(spec *command.Spec) *Histogram {
	if v, ok := h.commands.Load(spec); ok {
		return v.(*CommandStat).times.Load()
	}
	return nil
}

// CommandStats returns the calls of each command since the last reset.
func (h *History) CommandStats() map[string]info.CommandStats {
	out := map[string]info.CommandStats{}
	h.commands.Range(func(key, value any) bool {
		stat := value.(*CommandStat)
		out[key.(*command.Spec).Name] = info.CommandStats{
			Calls: stat.Calls.Load(), Micros: stat.nanos.Load() / int64(time.Microsecond),
			Rejected: stat.Rejected.Load(), Failed: stat.Failed.Load(),
		}
		return true
	})
	return out
}

// Times returns how long the calls of each command took, as far as latency-tracking was on.
func (h *History) Times() map[string]timing.Counts {
	out := map[string]timing.Counts{}
	h.commands.Range(func(key, value any) bool {
		stat := value.(*CommandStat)
		if times := stat.times.Load(); times != nil {
			counts := times.Counts()
			counts.Sum = time.Duration(stat.nanos.Load())
			out[key.(*command.Spec).Name] = counts
		}
		return true
	})
	return out
}

// ErrorStats returns the error replies since the last reset, by code.
func (h *History) ErrorStats() map[string]int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts := make(map[string]int64, len(h.errors))
	for code, n := range h.errors {
		counts[code] = *n
	}
	return counts
}

// Percentiles returns what INFO latencystats shows of each command.
func (h *History) Percentiles(percents []float64) map[string][]info.Percentile {
	out := map[string][]info.Percentile{}
	h.commands.Range(func(key, value any) bool {
		if times := value.(*CommandStat).times.Load(); times != nil {
			list := make([]info.Percentile, len(percents))
			for i, p := range percents {
				list[i] = info.Percentile{Percent: p, Micros: times.Percentile(p)}
			}
			out[key.(*command.Spec).Name] = list
		}
		return true
	})
	return out
}
