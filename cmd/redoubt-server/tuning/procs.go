package tuning

import (
	"bytes"
	"os"
	"runtime"
	"runtime/metrics"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

// How the node sets GOMAXPROCS (DESIGN.md). A request passes through a dozen goroutines. On one
// processor they simply run one after another. With a second, idle processor the runtime wakes a
// thread for each goroutine, and that thread either finds no work or runs the goroutine with cold
// caches. So a node uses one processor as long as that is enough, and more, up to all, under load.
//
// GOMAXPROCS cannot change during a garbage collection, which takes seconds on a large heap. The
// collector would occupy a single processor for 20 ms at a time, and a node that falls behind could
// not add another. So a node adds processors before a collection begins. A long command would also
// delay other clients, so processors are added while one runs (longCommands).
const (
	procsEvery = 50 * time.Millisecond
	// procsCalm is how long the load must fit on fewer processors before one is given up.
	procsCalm = 2 * time.Second
	// idleUse is the share of a processor below which a node is idle. An idle node stops sampling
	// its load, and wakes only after each idleAlarm of CPU time.
	idleUse   = 0.05
	idleAlarm = 10 * time.Millisecond
	// longWait is a scheduling delay which shows that some goroutine does not yield: the runtime
	// preempts such a goroutine after 10 ms.
	longWait = 8 * time.Millisecond
	// collectProcs is GOMAXPROCS during a collection: the collector takes a quarter, so one whole
	// processor.
	collectProcs = 4
	// longProcs is the least GOMAXPROCS during a long command: one for it, one for the collection
	// that it may cause, and one for the other clients. That may be more than the machine has, since
	// the kernel shares a processor in shorter turns than the runtime does.
	longProcs = 3
)

// procsPace decides on the number of processors.
type procsPace struct {
	least, limit, procs int
	calm                time.Duration
}

// procsSample is what a node did in an interval.
type procsSample struct {
	used         float64 // processors it used
	idle         float64 // idle processors of the whole machine
	waited       bool    // a goroutine waited for longWait
	collectsSoon bool    // a long collection of garbage may begin soon
	due          bool    // the node is to begin it
	long         bool    // a long command runs
}

// next is the number of processors after an interval.
func (p *procsPace) next(s procsSample, interval time.Duration) int {
	n, fewer := float64(p.procs), float64(p.procs-1)
	if s.waited || s.used > 0.9*n && s.idle > 0.25 {
		p.calm = 0
		p.procs = max(p.procs, min(2*p.procs, p.limit), p.needed(s))
		return p.procs
	}
	if needed := p.needed(s); needed > 1 && p.procs <= needed {
		p.calm = 0
		p.procs = needed
		return p.procs
	}
	// On a busy machine an extra processor only adds context switches, so give it up sooner.
	if s.used < 0.75*fewer || s.idle < 0.1 && s.used < 1.2*fewer {
		p.calm += interval
	} else {
		p.calm = 0
	}
	if p.calm >= procsCalm {
		p.calm = 0
		p.procs = max(p.procs-1, 1)
	}
	return p.procs
}

// needed is how many processors there should be at least, whatever the load.
func (p *procsPace) needed(s procsSample) int {
	n := 1
	if s.due || s.collectsSoon && s.used >= idleUse {
		n = min(collectProcs, p.limit)
	}
	if s.long && p.least < p.limit { // not on a single core, nor if GOMAXPROCS is set
		n = max(n, longProcs)
	}
	return max(n, p.least)
}

// longCommands counts the commands that take long.
type longCommands struct {
	running atomic.Int32
	began   chan struct{} // capacity 1
}

func newLongCommands() *longCommands { return &longCommands{began: make(chan struct{}, 1)} }

// count is called with 1 before a long command, and with -1 after it.
func (l *longCommands) count(more int) {
	if l.running.Add(int32(more)); more < 0 || runtime.GOMAXPROCS(0) >= longProcs {
		return
	}
	select {
	case l.began <- struct{}{}:
		runtime.Gosched() // lets paceProcs run before the command, unless it is in awaitWork
	default:
	}
}

// paceProcs adjusts GOMAXPROCS to the load until stop, and runs the collections that are due once
// it has added processors for them. If the environment sets GOMAXPROCS, that value is kept.
func paceProcs(long *longCommands, gc *gcPace, stop <-chan struct{}) {
	p := procsPace{least: 1, limit: runtime.GOMAXPROCS(0)}
	if os.Getenv("GOMAXPROCS") != "" {
		p.least = p.limit
	}
	p.procs = p.least
	if p.least < p.limit {
		defer runtime.GOMAXPROCS(p.limit)
		runtime.GOMAXPROCS(p.procs)
	}
	meter := newProcsMeter(gc)
	defer meter.close()
	work := newWorkAlarm()
	defer work.close()
	t := time.NewTimer(procsEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
		case <-long.began:
		case <-stop:
			return
		}
		before := p.procs
		s, interval := meter.sample()
		s.long = long.running.Load() > 0
		if now := p.next(s, interval); now != before {
			runtime.GOMAXPROCS(now) // stops the world for a moment
		}
		switch {
		case s.due:
			gc.collect()
		case p.procs == p.least && s.used < idleUse:
			awaitWork(func() { work.wait(idleAlarm, stop) }, stop)
			meter.sample() // the interval begins now
		}
		t.Reset(procsEvery)
	}
}

// awaitWork returns when an idle node becomes busy. wait returns after each idleAlarm of CPU time;
// the node is still idle if that was less than idleUse of the elapsed time.
func awaitWork(wait func(), stop <-chan struct{}) {
	for idle := true; idle; {
		began := time.Now()
		wait()
		idle = time.Since(began).Seconds() > idleAlarm.Seconds()/idleUse
		select {
		case <-stop:
			return
		default:
		}
	}
}

// procsMeter measures the load between two calls of sample.
type procsMeter struct {
	at          time.Time
	used, idle  time.Duration
	waits       uint64
	gc          *gcPace
	latency     []metrics.Sample
	stat        *os.File // /proc/stat; nil if it cannot be opened
	statContent [512]byte
}

func newProcsMeter(gc *gcPace) *procsMeter {
	m := &procsMeter{gc: gc, latency: []metrics.Sample{{Name: "/sched/latencies:seconds"}}}
	m.stat, _ = os.Open("/proc/stat")
	m.sample()
	return m
}

func (m *procsMeter) close() { _ = m.stat.Close() } // safe on a nil file

// sample returns the load since the previous call, and the time that has passed.
func (m *procsMeter) sample() (s procsSample, interval time.Duration) {
	now, used, idle, waits := time.Now(), processorTime(), m.idleTime(), m.longWaits()
	interval = now.Sub(m.at)
	s.used = float64(used-m.used) / float64(interval)
	s.idle = float64(idle-m.idle) / float64(interval)
	if m.stat == nil {
		s.idle = 1
	}
	s.waited = waits > m.waits
	s.collectsSoon, s.due = m.gc.forecast()
	m.at, m.used, m.idle, m.waits = now, used, idle, waits
	return s, interval
}

// processorTime is what this process has used so far.
func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// longWaits counts the goroutines that have waited long so far.
func (m *procsMeter) longWaits() (n uint64) {
	metrics.Read(m.latency)
	h := m.latency[0].Value.Float64Histogram()
	for i, c := range h.Counts {
		if h.Buckets[i] >= longWait.Seconds() {
			n += c
		}
	}
	return n
}

// jiffy is the unit of /proc/stat.
const jiffy = 10 * time.Millisecond

// idleTime is how long the machine's processors have had nothing to do so far, all together.
func (m *procsMeter) idleTime() time.Duration {
	if m.stat == nil {
		return 0
	}
	n, _ := m.stat.ReadAt(m.statContent[:], 0)
	all, _, _ := bytes.Cut(m.statContent[:n], []byte("\n"))
	fields := bytes.Fields(all)
	if len(fields) < 6 {
		return 0
	}
	ticks := 0
	for _, f := range fields[4:6] { // idle and iowait
		t, _ := strconv.Atoi(string(f))
		ticks += t
	}
	return time.Duration(ticks) * jiffy
}
