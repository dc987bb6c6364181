package nemesis

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/stall"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// stillLimit is how much real time may pass while virtual time stands still: goroutines
	// may spin.
	stillLimit = 5 * time.Minute
	// checkBudget is how much real time the checker may take for one key.
	checkBudget = 2 * time.Minute
)

// run is one schedule that is played.
type run struct {
	s       *Schedule
	again   string // the command that plays it again
	logs    *simtest.LogBuffer
	clock   atomic.Int64 // virtual time
	n       *Nemesis
	load    *sim.Load
	traffic *Traffic
	sum     *totals
	down    bool // some slots are not served, and the cluster does not settle
}

// play plays a schedule, checks everything, and adds up what passed.
func play(t *testing.T, s *Schedule, again string, sum *totals) {
	t.Helper()
	r := &run{s: s, again: again, logs: &simtest.LogBuffer{}, sum: sum}
	sum.faults = s.faults()
	unwatch := watch(&r.clock, func() {
		panic(fmt.Sprintf("seed %d does not come to an end:\n%s\n%s", s.Seed, s, r.n.Diary()))
	})
	defer func() { // a bubble that fails ends this goroutine
		if p := recover(); p != nil { // a deadlock, or goroutines that nobody ends
			t.Errorf("panic: %v\n%s", p, bubbles())
		}
		unwatch()
		r.checkHistory(t)
		r.report(t)
	}()
	synctest.Test(t, r.play)
}

// bubbles returns what goroutines in virtual time are doing: after a panic of theirs that says
// which of them nobody has ended.
func bubbles() string {
	all := make([]byte, 16<<20)
	all = all[:runtime.Stack(all, true)]
	var inside []string
	for g := range strings.SplitSeq(string(all), "\n\n") {
		if head, _, _ := strings.Cut(g, "\n"); strings.Contains(head, "synctest") {
			inside = append(inside, g)
		}
	}
	return strings.Join(inside, "\n\n")
}

// play is what happens in virtual time.
func (r *run) play(t *testing.T) {
	began := time.Now()
	defer func() { r.sum.virtual = time.Since(began) }()
	defer tick(&r.clock)()
	c := sim.New(r.s.Hosts, r.logs,
		append([]string{"--cluster-allow-cross-slot", "yes"}, r.s.Args...)...)
	c.Reseed(r.s.Seed)
	if rollBuilds(r.s.Seed) != nil {
		for _, h := range c.Hosts {
			h.Newest = slotmap.BaseLevel
		}
	}
	defer c.Close()
	if err := c.Form(r.s.Masters); err != nil {
		t.Fatalf("the cluster could not be formed: %v", err)
	}
	if err := c.AddSpares(r.s.Spares); err != nil {
		t.Fatal(err)
	}
	r.n = NewNemesis(c, r.s)
	defer r.n.Commands.Wait()
	r.load = sim.StartLoad(c, 2, r.s.Seed)
	r.load.GuardLastCopies()
	r.traffic = StartTraffic(c, 6, r.s.Hosts, r.s.Seed, r.n.proxies.ports())
	r.n.load, r.n.traffic = r.load, r.traffic
	r.playFaults(t)
	r.n.Heal()
	r.n.awaitLastDeath()
	r.n.adopt()
	r.checkService(t, c)
	r.n.pass(time.Now().Add(time.Second))
	r.n.Commands.Wait()
	// DELSLOTS of unknown outcome may take effect only now: adopted, which supervises too, sees it.
	if err := c.SettleAround(simtest.SettleLimit, func() { r.n.adopted() }); err != nil {
		r.wrong(t, "%v", err)
	} else {
		r.down = false
		r.n.awaitProxies(simtest.ServiceLimit)
	}
	r.n.supervise()
	if !sim.Until(simtest.SettleLimit, func() bool { return c.Level() == slotmap.NewestLevel }) {
		r.wrong(t, "the cluster stays at level %d", c.Level())
	}
	if !t.Failed() {
		r.n.PlaySingleFaults()
	}
	r.n.speedUp()
	r.n.closeProxies()
	r.load.Stop()
	r.traffic.Stop()
	r.n.work.Stop()
	r.n.checkClaims()
	r.checkAccounts(t, c)
	r.checkLogs(t)
}

// playFaults plays the steps of the schedule. In the build for that, goroutines stall meanwhile:
// from so many that the cluster hardly serves, to a few.
func (r *run) playFaults(t *testing.T) {
	end := stall.Begin(15*time.Minute<<(r.s.Seed%4), func(what string) { r.n.note("%s", what) })
	defer end()
	r.n.Play()
	if r.sum.stalls = end(); stall.Enabled && r.sum.stalls == 0 {
		t.Error("no goroutine has stalled: the test shows nothing")
	}
}

// tick shows virtual time to the real one.
func tick(clock *atomic.Int64) (stop func()) {
	t := time.NewTicker(time.Second)
	done := make(chan struct{})
	go func() {
		for {
			select {
			case <-t.C:
				clock.Add(1)
			case <-done:
				return
			}
		}
	}()
	return func() { t.Stop(); close(done) }
}

// watch calls stuck when a clock stands still for stillLimit of real time.
func watch(clock *atomic.Int64, stuck func()) (stop func()) {
	done := make(chan struct{})
	go func() {
		for last := int64(-1); ; {
			select {
			case <-done:
				return
			case <-time.After(stillLimit):
			}
			now := clock.Load()
			if now == last {
				_ = pprof.Lookup("goroutine").WriteTo(os.Stderr, 2)
				stuck()
			}
			last = now
		}
	}()
	return sync.OnceFunc(func() { close(done) })
}

// checkService sees that every group takes writes again soon after everything healed.
func (r *run) checkService(t *testing.T, c *sim.Cluster) {
	t.Helper()
	began := time.Now()
	conn := client.NewCluster(c.Dial, c.Formed(), 2*time.Second)
	defer conn.Close()
	for _, key := range c.ServiceKeys() {
		var last client.Reply
		if !sim.Until(simtest.ServiceLimit-time.Since(began), func() bool {
			r.n.supervise()
			if r.n.mayBeFree.Load() {
				// the DELSLOTS may take effect only now, and rightly close the cluster
				r.n.adopted()
			}
			last = conn.Do(context.Background(), "SET", key, "x")
			return last.Outcome == client.Done
		}) {
			r.down = true
			r.wrong(t, "no service for %s within %v after everything healed: %v", key,
				simtest.ServiceLimit,
				last.Err)
		}
	}
}

// checkAccounts compares what was acknowledged with what is there.
func (r *run) checkAccounts(t *testing.T, c *sim.Cluster) {
	t.Helper()
	for _, w := range r.n.Wrong() {
		r.wrong(t, "%s", w)
	}
	if r.down {
		return // each of thousands of reads would wait for its time-out
	}
	a := r.load.Check()
	for _, w := range a.Wrong[:min(10, len(a.Wrong))] {
		r.wrong(t, "%s", w)
	}
	for _, key := range r.traffic.ReadBack() {
		r.wrong(t, "%s cannot be read at the end", key)
	}
	if err := r.n.work.ReadBack(); err != nil {
		r.wrong(t, "%v", err)
	}
	for _, w := range r.traffic.Sets.Wrong() {
		r.wrong(t, "%s", w)
	}
	simtest.Verify(t, c)
	t.Logf("%v; hot keys: %v", a, r.traffic.Counts())
	if a.Acked == 0 {
		t.Error("nothing was acknowledged: the test shows nothing")
	}
	done, failed, unknown := r.traffic.counts()
	r.sum.add(totals{operations: a.Acked + done, unknown: a.Unknown + unknown,
		refused: a.Attempted - a.Acked - a.Unknown + failed})
}

// checkLogs finds what nodes survive, and no other check minds: a panic, whose client got an error
// or lost its connection, and a witness that had committed entries which its group lacks.
func (r *run) checkLogs(t *testing.T) {
	t.Helper()
	for line := range bytes.Lines(r.logs.All()) {
		if bytes.Contains(line, []byte(" panic=")) ||
			bytes.Contains(line, []byte(replica.ErrRolledBack.Error())) {
			r.wrong(t, "a node has logged: %s", line)
			return
		}
	}
}

// checkHistory judges what the clients were told, outside virtual time.
func (r *run) checkHistory(t *testing.T) {
	t.Helper()
	if r.traffic == nil {
		return
	}
	for _, w := range CheckRegisters(r.traffic.History.Kept(&r.traffic.cluster.Losses),
		checkBudget) {
		r.wrong(t, "%s", w)
	}
	wrong, done := r.n.work.Judge()
	for _, w := range wrong[:min(10, len(wrong))] {
		r.wrong(t, "%s", w)
	}
	if len(wrong) > 0 && tier.LogFile() != "" { // a seed seldom gives the same history again
		r.n.work.Print(r.logs)
	}
	r.sum.add(totals{hits: r.n.hits, work: done, recovered: r.n.recovered})
	if p := r.n.proxies; p != nil {
		r.sum.add(totals{standalone: map[string]int{"schedules": 1, "errors after the time-out": p.late,
			"excused INDETERMINATE": p.excused, "batches": p.batches}})
	}
}

// wrong fails the test, and says so in the diary too: whoever waits for a long campaign
// to end can read it in the file of REDOUBT_LOG.
func (r *run) wrong(t *testing.T, format string, a ...any) {
	t.Helper()
	t.Errorf(format, a...)
	r.n.note("WRONG: "+format, a...)
}

// report tells how to play a failed schedule again.
func (r *run) report(t *testing.T) {
	t.Helper()
	if !t.Failed() {
		return
	}
	diary := r.n.Diary()
	t.Logf("to play this schedule again:\n  %s\n"+
		"(how goroutines interleave is not decided by the seed: -count=20 if it does not fail at "+
		"once)\nthe schedule, which -schedule FILE plays:\n%v\nwhat was done:\n%s", r.again, r.s,
		diary)
	if path := tier.LogFile(); path != "" {
		path = fmt.Sprintf("%s.%d", path, r.s.Seed)
		_ = os.WriteFile(path, append([]byte(r.s.String()+"\n"+diary+"\n\n"), r.logs.All()...),
			0o644)
		t.Logf("to cut it down:\n  go test ./jepsen/sim/nemesis -count=1 -timeout 0 "+
			"-run 'TestMinimise$' -minimise %s", path)
	} else {
		t.Logf("the end of the nodes' logs (REDOUBT_LOG=file keeps all of them):\n%s",
			r.logs.Tail())
	}
}

// TestKnownSchedules plays the schedules that have found something and have no shorter test: they
// are what guards it. Each file says what that was.
func TestKnownSchedules(t *testing.T) {
	paths, err := filepath.Glob("testdata/schedules/*.schedule")
	if err != nil || len(paths) == 0 {
		t.Fatalf("there are no schedules: %v", err)
	}
	for _, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			for range 2 {
				play(t, readSchedule(t, path), playFile(path), &totals{})
			}
		})
	}
}
