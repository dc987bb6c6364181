package nemesis

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/mutant"
	"github.com/redoubtdb/redoubt/jepsen/stall"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// defaultRuns is how many seeds a plain go test plays.
const defaultRuns = 8

// maxSkipped is how many seeds in a row may lack the step that -with asks for.
const maxSkipped = 10000

// leastRate is how many operations a virtual second have to succeed; some 30 do. A single schedule
// may keep its cluster down most of the time, so it holds for defaultRuns or more together.
const leastRate = 5

// leastWithPorts is how many schedules with standalone ports must have a batch among them. Some
// have one master, or end with a new coordinator.
const leastWithPorts = 8

var (
	virtualFlag = flag.Duration("virtual", 0, "play random schedules for so much virtual time")
	realFlag    = flag.Duration("real", 0, "play random schedules for so much real time")
	lengthFlag  = flag.Duration("length", 0,
		"of the faults of a schedule (by the seed: 20s to 2m)")
	withFlag     = flag.String("with", "", "play only seeds with such a step: KIND or KIND/WHAT")
	scheduleFlag = flag.String("schedule", "", "a file with a schedule, to be played instead")
)

// Random schedules of faults, a new one for each seed, as many at a time as there are processors.
// The schedule and the nodes' logs of a run that fails go to the file of REDOUBT_LOG, with the seed
// appended to its name.
func TestRandomSchedules(t *testing.T) {
	c := &campaign{
		t: t, began: time.Now(), next: tier.Seed(1),
		virtual: *virtualFlag, real: *realFlag, length: *lengthFlag,
		verbose: tier.Scale() != 1 || *virtualFlag+*realFlag > 0,
	}
	switch {
	case *scheduleFlag != "":
		c.only, c.runs = readSchedule(t, *scheduleFlag), tier.Scaled(1)
	case c.virtual+c.real == 0:
		c.runs = tier.Scaled(defaultRuns)
	}
	var wg sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		wg.Go(c.work)
	}
	wg.Wait()
	t.Logf("%v\noperations of workloads: %v\nrecoveries: %v\nstandalone ports: %v\n%v", c.sum,
		c.sum.work, c.sum.recovered, c.sum.standalone, c.sum.hits)
	if c.sum.schedules >= defaultRuns && c.only == nil &&
		float64(c.sum.operations) < leastRate*c.sum.virtual.Seconds() {
		t.Errorf("fewer than %d operations a second were done: that shows nothing", leastRate)
	}
	if ports := c.sum.standalone; ports["schedules"] >= leastWithPorts && ports["batches"] == 0 {
		t.Error("no batch across masters was committed: that shows nothing")
	}
}

// campaign is many schedules, and what they come to.
type campaign struct {
	t             *testing.T
	began         time.Time
	virtual, real time.Duration // how long to go on, if not for a number of runs
	length        time.Duration
	only          *Schedule
	verbose       bool

	mu   sync.Mutex // guards what follows
	next uint64
	runs int // left
	sum  totals
}

// totals is what schedules come to.
type totals struct {
	schedules, failed            int
	virtual, large               time.Duration // large: in clusters of six nodes or more
	faults, stalls               int
	operations, refused, unknown int
	work                         map[string]int // operations that were done, by workload
	recovered                    map[string]int // incidents, by their outcome
	standalone                   map[string]int // schedules with such ports, and their errors
	hits                         Hits
}

func (s *totals) add(o totals) {
	s.schedules += o.schedules
	s.failed += o.failed
	s.virtual += o.virtual
	s.large += o.large
	s.faults += o.faults
	s.stalls += o.stalls
	s.operations += o.operations
	s.refused += o.refused
	s.unknown += o.unknown
	s.recovered, s.standalone = added(s.recovered, o.recovered), added(s.standalone, o.standalone)
	s.work, s.hits = added(s.work, o.work), added(s.hits, o.hits)
}

// added adds counts to a sum, which may be nil.
func added[K comparable](sum, counts map[K]int) map[K]int {
	if sum == nil {
		sum = make(map[K]int)
	}
	for k, n := range counts {
		sum[k] += n
	}
	return sum
}

func (s totals) String() string {
	return fmt.Sprintf("%.2f virtual hours (%.2f of them with six nodes or more), %d schedules, "+
		"%d faults, %d stalls, %d operations (%d more refused, %d of unknown outcome), %d findings",
		s.virtual.Hours(), s.large.Hours(), s.schedules, s.faults, s.stalls, s.operations,
		s.refused,
		s.unknown, s.failed)
}

// work plays schedules until there is nothing left to do.
func (c *campaign) work() {
	for {
		seed, ok := c.take()
		if !ok {
			return
		}
		s := c.only
		if s == nil {
			s = RandomSchedule(seed, c.length)
		}
		c.play(s)
	}
}

// take gives the next seed.
func (c *campaign) take() (seed uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.runs <= 0 && c.sum.virtual >= c.virtual && time.Since(c.began) >= c.real {
		return 0, false
	}
	for first := c.next; c.only == nil && !isWanted(RandomSchedule(c.next, c.length)); c.next++ {
		if c.next > first+maxSkipped {
			c.t.Errorf("no schedule has a step %q", *withFlag)
			return 0, false
		}
	}
	c.runs--
	c.next++
	return c.next - 1, true
}

// isWanted reports whether a schedule has the step that -with asks for.
func isWanted(s *Schedule) bool {
	return *withFlag == "" || slices.ContainsFunc(s.Steps, func(st Step) bool {
		return *withFlag == string(st.Kind) || *withFlag == string(st.Kind)+"/"+st.What
	})
}

func (c *campaign) play(s *Schedule) {
	var sum totals
	sum.schedules = 1
	ok := c.t.Run(fmt.Sprintf("seed=%d", s.Seed), func(t *testing.T) {
		play(t, s, c.again(s), &sum)
	})
	if !ok {
		sum.failed = 1
	}
	if s.Hosts+s.Spares >= 6 {
		sum.large = sum.virtual
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.sum.add(sum)
	if !ok {
		fmt.Fprintln(os.Stderr, mutant.Finding+c.again(s))
	}
	if c.verbose {
		fmt.Fprintf(os.Stderr, "%v seed %d took %v: %v\n", time.Since(c.began).Round(time.Second),
			s.Seed, sum.virtual.Round(time.Second), c.sum)
	}
}

// again is the command that plays a schedule again.
func (c *campaign) again(s *Schedule) string {
	if stall.Enabled {
		return fmt.Sprintf("bin/redoubt-jepsen stalls -seed %d", s.Seed)
	}
	if c.only != nil {
		return playFile(*scheduleFlag)
	}
	return fmt.Sprintf("REDOUBT_SEED=%d REDOUBT_SCALE=0 %s -length %v", s.Seed, playAgain, c.length)
}

const playAgain = "REDOUBT_LOG=/tmp/sim.log go test ./jepsen/sim/nemesis -count=1 " +
	"-run TestRandomSchedules"

// playFile is the command that plays the schedule in a file.
func playFile(path string) string { return playAgain + " -schedule " + path }

func readSchedule(t *testing.T, path string) *Schedule {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	first, _, _ := strings.Cut(string(text), "\n\n") // a log has more behind it
	s, err := ParseSchedule(first)
	if err != nil {
		t.Fatal(err)
	}
	return s
}
