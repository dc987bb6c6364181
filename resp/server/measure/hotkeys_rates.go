package measure

import (
	"encoding/binary"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/info"
)

// Valkey's form of HOTKEYS tells how often keys are used. It is on while hotkeys-top-k is above 0,
// and takes the place of a search (hotkeys.go) then: so a command looks at one pointer to learn
// that neither is on. Some of the commands count for their keys when they are sent; none has to be
// timed. Time is cut into windows of equal length, and GET shows the last one that is complete.
// There is no timer: the first access after the end of a window closes it.

// HotOptions are the directives of Valkey's form.
type HotOptions struct {
	Top     int   // keys that are shown; 0: it is off
	Percent int64 // of the commands that are counted
	Window  time.Duration
}

// rates are the two windows.
type rates struct {
	mu         sync.Mutex // guards all below
	cfg        HotOptions
	began      time.Time // the start of the open window
	open, last window
}

// window is what was counted in some seconds. It does not change once it is closed.
type window struct {
	uses    accounts // by the number of the database and the key
	samples int64
	percent int64         // of the commands that were counted
	length  time.Duration // 0: there is no such window
}

// databaseBytes is how many bytes of an account's name are the number of the database.
const databaseBytes = 4

// Configure applies the directives. Turning Valkey's form on forgets a search. Calls must not
// overlap.
func (h *HotKeys) Configure(cfg HotOptions) {
	switch r := h.rates(); {
	case r == nil && cfg.Top > 0:
		r = &rates{cfg: cfg}
		r.begin(time.Now())
		if old := h.last.Swap(&search{rates: r}); old != nil {
			old.stop()
		}
	case r == nil:
	case cfg.Top == 0:
		h.last.Store(nil)
	default:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.advance()
		r.cfg = cfg
		r.begin(time.Now())
	}
}

// rates returns nil unless Valkey's form is on.
func (h *HotKeys) rates() *rates {
	if s := h.last.Load(); s != nil {
		return s.rates
	}
	return nil
}

// Count counts a command for its keys if Valkey's form is on, and reports whether it is.
func (h *HotKeys) Count(spec *command.Spec, args [][]byte, database uint32) bool {
	r := h.rates()
	if r != nil && spec.HasKeys() && spec.Flags&command.PubSub == 0 {
		r.count(spec, args, database)
	}
	return r != nil
}

// LastWindow returns what INFO shows.
func (h *HotKeys) LastWindow() info.HotWindow {
	r := h.rates()
	if r == nil {
		return info.HotWindow{}
	}
	last, _ := r.closed()
	return info.HotWindow{Samples: last.samples, Length: last.length}
}

func (r *rates) count(spec *command.Spec, args [][]byte, database uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rand.Int64N(100) >= r.cfg.Percent {
		return
	}
	r.advance()
	keys, _ := spec.KeyPositions(args)
	name := binary.BigEndian.AppendUint32(nil, database)
	for _, at := range keys {
		name = append(name[:databaseBytes], args[at]...)
		r.open.uses.add(name, 1)
		r.open.samples++
	}
}

// begin opens a new window in the place of the open one. r.mu is held, unless r is new.
func (r *rates) begin(at time.Time) {
	r.began = at
	r.open = window{
		uses: accounts{costs: map[string]int64{}}, percent: r.cfg.Percent, length: r.cfg.Window,
	}
}

// advance closes the open window if it has ended. r.mu is held.
func (r *rates) advance() {
	passed := time.Since(r.began) / r.cfg.Window
	if passed == 0 {
		return
	}
	if r.last = r.open; passed > 1 { // the last complete window was empty
		r.last = window{length: r.cfg.Window}
	}
	r.begin(r.began.Add(passed * r.cfg.Window))
}

// closed returns the last complete window, and how many of its keys are shown.
func (r *rates) closed() (last window, top int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.advance()
	return r.last, r.cfg.Top
}

func (r *rates) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.last = window{}
	r.begin(time.Now())
}

// write answers HOTKEYS GET: a map for each key, the most used one first.
func (r *rates) write(w *resp.Writer) {
	last, top := r.closed()
	names := last.uses.costliest()
	names = names[:min(len(names), top)]
	per := last.percent * int64(last.length/time.Second)
	w.Array(len(names))
	for _, name := range names {
		w.Map(3)
		w.Pair("key", name[databaseBytes:])
		w.BulkString("db")
		w.Int(int64(binary.BigEndian.Uint32([]byte(name[:databaseBytes]))))
		w.BulkString("qps")
		w.Int((100*last.uses.costs[name] + per/2) / per)
	}
}
