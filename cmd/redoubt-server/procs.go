package main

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

// How the node sets GOMAXPROCS (docs/adr/0020). A request passes a dozen goroutines on its way
// through a node. On one processor each is the next to run there; with a second one that has
// nothing to do the runtime wakes a thread for each, which finds nothing, or takes the goroutine to
// a processor whose caches are cold. So a node runs on one as long as one is enough, and on up to
// as many as there are when it is not.
//
// The number cannot change while garbage is collected, which takes seconds on a large heap. With
// one processor the collector would take it from the clients for 20 ms at a time, and a node that
// falls behind could not get another. So a node takes more before a collection begins.
// A command that takes long would do the same, so there are two while one runs (longCommands).
const (
	procsEvery = 50 * time.Millisecond
	// procsCalm is how long fewer must have been enough before there are fewer.
	procsCalm = 2 * time.Second
	// idleUse is how little of a processor an idle node uses. It does not look at itself then until
	// it has worked for idleAlarm.
	idleUse   = 0.05
	idleAlarm = 10 * time.Millisecond
	// longWait is how long no goroutine waits to run but for one that does not let go: the runtime
	// interrupts those after 10 ms.
	longWait = 8 * time.Millisecond
	// collectProcs is how many there are during a collection: of four it gets a whole one.
	collectProcs = 4
)

// procsPace decides on the number of processors.
type procsPace struct {
	least, limit, procs int
	calm                time.Duration
}

// procsSample is what a node did in an interval.
type procsSample struct {
	used         float64 // processors it used
	idle         float64 // processors of the machine that nobody used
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
		p.procs = max(min(2*p.procs, p.limit), p.needed(s))
		return p.procs
	}
	if needed := p.needed(s); needed > 1 && p.procs <= needed {
		p.calm = 0
		p.procs = needed
		return p.procs
	}
	// where others need the machine, one more only means more switching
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
	switch {
	case s.due || s.collectsSoon && s.used >= idleUse:
		n = collectProcs
	case s.long:
		n = 2
	}
	return max(min(n, p.limit), p.least)
}

// longCommands counts the commands that take long.
type longCommands struct {
	running atomic.Int32
	began   chan struct{} // capacity 1
}

func newLongCommands() *longCommands { return &longCommands{began: make(chan struct{}, 1)} }

// count is told 1 before such a command, and -1 after it.
func (l *longCommands) count(more int) {
	if l.running.Add(int32(more)); more < 0 || runtime.GOMAXPROCS(0) > 1 {
		return
	}
	select {
	case l.began <- struct{}{}:
		runtime.Gosched() // so that paceProcs hears of it first, unless it waits in awaitWork
	default:
	}
}

// paceProcs keeps the number of processors fit for the load until stop. It lets gc collect when it
// has taken the processors for that. Whoever sets GOMAXPROCS has the last word.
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

// awaitWork returns when an idle node has something to do. wait returns whenever the node has
// worked for idleAlarm; an idle one takes its time for that.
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

// procsMeter measures intervals.
type procsMeter struct {
	at          time.Time
	used, idle  time.Duration
	waits       uint64
	gc          *gcPace
	latency     []metrics.Sample
	stat        *os.File // nil: not known here
	statContent [512]byte
}

func newProcsMeter(gc *gcPace) *procsMeter {
	m := &procsMeter{gc: gc, latency: []metrics.Sample{{Name: "/sched/latencies:seconds"}}}
	m.stat, _ = os.Open("/proc/stat")
	m.sample()
	return m
}

func (m *procsMeter) close() { _ = m.stat.Close() } // of nil too

// sample is what happened since the last one.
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
	for _, f := range fields[4:6] { // idle, and idle while a disk works
		t, _ := strconv.Atoi(string(f))
		ticks += t
	}
	return time.Duration(ticks) * jiffy
}
