package nemesis

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// watchInterval is how often the nemesis looks at the nodes between two steps.
	watchInterval = 20 * time.Millisecond
	// restartPause is how long a node that ended itself stays down.
	restartPause = time.Second
)

// Nemesis plays a schedule. All that it does to nodes it does on its caller's
// goroutine; commands of an operator, which may take long, run beside it.
type Nemesis struct {
	c         *sim.Cluster
	schedule  *Schedule
	owners    *sim.Owners
	load      *sim.Load    // to which floods are added
	traffic   *Traffic     // of the keys whose slot moves
	work      *Work        // the clients that steps have started
	proxies   *proxies     // nil without standalone ports
	ambushes  []ambush     // that wait; see states.go
	hits      Hits         // of all faults so far
	giving    atomic.Bool  // that slot is on its way
	mayBeFree atomic.Bool  // a DELSLOTS of that slot had an unknown outcome
	taker     int          // the host to which it goes, or went last
	claims    []*claim     // what hosts took while they were alone
	met       map[int]bool // hosts that have met others since the cluster was formed
	began     time.Time
	asked     time.Time // when a master was last asked whether it serves
	Commands  sync.WaitGroup
	healed    atomic.Bool             // all faults are over
	incident  *incident               // that is under way; see recoveries.go
	recovered map[string]int          // how the incidents have ended
	due       []dueIncident           // those that come next
	homes     map[string]bool         // the ids of home and its successors
	named     map[slotmap.NodeID]bool // nodes that a plan for the whole cluster has named lost
	trap      atomic.Pointer[trap]
	trapped   sync.Map              // hosts whose process the trap has killed
	failing   map[int]bool          // hosts whose disk fails
	suspect   map[int]bool          // hosts whose disk has failed since their start
	damaged   map[int]bool          // hosts whose files have had a wrong bit since their start
	ended     map[int]time.Time     // hosts whose node ended itself, and when
	home      string                // id of the cluster that was formed
	died      time.Time             // when a process has last died at a planted entry
	dying     map[int]chan struct{} // of killed nodes: closed when nothing is left of them
	ids       map[int]string        // the server id that the disk of a host has
	planted   int                   // deadly entries so far
	powerCuts int                   // so far
	builds    *rand.Rand            // builds.go
	started   map[int]time.Time     // hosts whose node was started again, and when
	leaves    map[int]time.Time     // hosts that were told to leave the cluster, and when
	received  map[int]time.Time     // hosts through which others were told to join it, and when

	mu        sync.Mutex  // guards what follows
	resetting map[int]int // CLUSTER RESETs of a host that are under way
	diary     []string    // what was done
	wrong     []string    // what must never happen
}

// NewNemesis makes one for a cluster that is formed.
func NewNemesis(c *sim.Cluster, s *Schedule) *Nemesis {
	return &Nemesis{
		home: c.Hosts[0].Node.Map().ClusterID,
		c:    c, schedule: s, owners: newOwners(s), began: time.Now(), proxies: newProxies(c, s),
		work: newWork(c, s.Seed), hits: make(Hits), damaged: make(map[int]bool),
		failing: make(map[int]bool), suspect: make(map[int]bool), ended: make(map[int]time.Time),
		dying: make(map[int]chan struct{}), ids: make(map[int]string),
		resetting: make(map[int]int), met: make(map[int]bool),
		named: make(map[slotmap.NodeID]bool), recovered: make(map[string]int),
		homes:  map[string]bool{c.Hosts[0].Node.Map().ClusterID: true},
		builds: rollBuilds(s.Seed), started: make(map[int]time.Time),
		leaves: make(map[int]time.Time), received: make(map[int]time.Time),
	}
}

// Play does all steps, each at its time or as soon after it as those before allow. It leaves out
// the single faults.
func (n *Nemesis) Play() {
	all := append(n.Hosts(), theClient)
	n.Delay(all, all, n.schedule.Trip)
	for _, h := range n.Hosts() {
		n.SetDisk(h, n.schedule.Disk)
	}
	todo := slices.DeleteFunc(slices.Clone(n.schedule.Steps), Step.isSingle)
	for ; len(todo) > 0; todo = todo[1:] {
		if due := n.passUntilAmbush(n.began.Add(todo[0].At)); due != nil {
			todo = append(due, todo...)
			sortSteps(todo)
		}
		n.note("%s: %s", todo[0], n.doAndCount(todo[0]))
	}
	n.pass(n.began.Add(n.schedule.End()))
}

// passUntilAmbush is pass, but it returns early, with the steps of an ambush, when one is due.
func (n *Nemesis) passUntilAmbush(until time.Time) []Step {
	for len(n.ambushes) > 0 && time.Until(until) > watchInterval {
		if steps := n.takeDueAmbush(); steps != nil {
			return steps
		}
		n.look()
		time.Sleep(watchInterval)
	}
	n.pass(until)
	return nil
}

// Heal ends every fault and brings every node up. Disks, and links between hosts, stay as slow as
// the schedule has them.
func (n *Nemesis) Heal() {
	n.c.Net.HealAll()
	all := n.Hosts()
	n.Delay(append(all, theClient), append(all, theClient), 0)
	n.Delay(all, all, n.schedule.Trip)
	n.lose(all, all, 0)
	n.narrow(all, all, 0)
	n.loseLarge(all, all, 0)
	for _, h := range all {
		n.SetDisk(h, n.schedule.Disk)
		n.c.SetClock(h, 0)
		n.c.SlowApply(h, "", 0)
		n.c.Hosts[h].Snapshots.ReadTime.Store(0)
		n.c.Hosts[h].NoDNS.Store(0)
		n.repair(h)
	}
	for _, h := range all {
		n.restart(h)
	}
	n.upgrade()
	n.supervise()
	n.awaitIncident()
	n.awaitPlanted()
	n.addMemory()
	n.healed.Store(true)
	n.note("healed")
}

// speedUp lets links and disks take no time, so that thousands of keys are read back quickly.
func (n *Nemesis) speedUp() {
	n.Delay(n.Hosts(), n.Hosts(), 0)
	for _, h := range n.Hosts() {
		n.SetDisk(h, 0)
	}
}

// awaitPlanted goes on restarting what dies at planted entries, until that is over.
func (n *Nemesis) awaitPlanted() {
	const quiet, limit = 10 * time.Second, 2 * time.Minute
	began, last := time.Now(), time.Now()
	for n.planted > 0 && time.Since(last) < quiet && time.Since(began) < limit {
		n.pass(time.Now().Add(watchInterval))
		if len(n.ended) > 0 {
			last = time.Now()
		}
	}
}

// addMemory does what an operator would for members that are still held: it restarts them, and
// from then on no planted entry ends a process.
func (n *Nemesis) addMemory() {
	for _, h := range n.Hosts() {
		if n.c.Held(h) {
			n.note("host %d gets more memory: %s", h, n.c.Hosts[h].Node.Unsettled())
			n.c.Deadly.Disarm()
			n.stop(h)
			n.restart(h)
		}
	}
}

// Diary is what was done, and how it went.
func (n *Nemesis) Diary() string {
	if n == nil {
		return ""
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return strings.Join(n.diary, "\n")
}

// Wrong lists what must never happen and did.
func (n *Nemesis) Wrong() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append(n.owners.Wrong, n.wrong...)
}

func (n *Nemesis) note(format string, a ...any) {
	n.mu.Lock()
	defer n.mu.Unlock()
	line := fmt.Sprintf("%8v ", time.Since(n.began)) + fmt.Sprintf(format, a...)
	n.diary = append(n.diary, line)
	n.c.Log.Info("NEMESIS", "did", line)
}

func (n *Nemesis) complain(format string, a ...any) {
	n.note(format, a...)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wrong = append(n.wrong, fmt.Sprintf("%v: ", time.Since(n.began))+fmt.Sprintf(format, a...))
}

// Hosts lists all hosts.
func (n *Nemesis) Hosts() (all []int) {
	for h := range n.c.Hosts {
		all = append(all, h)
	}
	return all
}

// pass lets time pass and looks at the nodes meanwhile.
func (n *Nemesis) pass(until time.Time) {
	for {
		n.look()
		left := time.Until(until)
		if left <= 0 {
			return
		}
		time.Sleep(min(left, watchInterval))
	}
}

// look checks what must hold at every moment, and restarts nodes that have ended.
func (n *Nemesis) look() {
	n.owners.Look(n.c)
	n.countCopies()
	n.checkClosedMembers()
	n.checkProxies()
	n.supervise()
	n.advanceIncident()
	n.askMaster()
}

// awaitLastDeath passes time until no process dies at a planted entry any more. A fault that was
// planted goes on when all others have healed.
func (n *Nemesis) awaitLastDeath() {
	const quiet = 8 * time.Second // a restart and an election, with room to spare
	for !n.died.IsZero() && time.Since(n.died) < quiet {
		n.pass(time.Now().Add(watchInterval))
	}
}

// supervise restarts nodes that ended themselves, which is right only where the disk failed.
func (n *Nemesis) supervise() {
	for h, host := range n.c.Hosts {
		if host.Node == nil {
			if at, ok := n.ended[h]; ok && !n.failing[h] && time.Since(at) > restartPause {
				n.note("the supervisor restarts host %d: %s", h, n.start(h))
			}
			continue
		}
		if n.wasTrapped(h) {
			n.kill([]int{h})
			n.ended[h] = time.Now()
			continue
		}
		if n.c.Deadly.HasKilled(h) {
			n.kill([]int{h})
			n.ended[h] = time.Now()
			n.died = time.Now()
			n.note("host %d died at a planted entry", h)
			continue
		}
		n.ids[h] = host.Node.ServerID()
		if m := host.Node.Map(); m.Succeeds(n.home) {
			n.homes[m.ClusterID] = true
		}
		select {
		case <-host.Node.Done():
			err := host.Node.Err()
			n.kill([]int{h})
			n.ended[h] = time.Now()
			if n.foundLost(h, err) || n.suspect[h] || n.c.Deadly.HasKilled(h) ||
				n.cameTooLate(h, err) ||
				n.foundDamage(h, err) {
				n.note("host %d ended itself: %v", h, err)
			} else {
				n.complain("host %d ended itself for no fault of its disk: %v", h, err)
			}
		default:
			n.endHopelessWait(h)
		}
	}
}

// start brings a node up unless it runs; it says how that went.
func (n *Nemesis) start(h int) string {
	if n.c.Hosts[h].Node != nil {
		return "it runs"
	}
	if n.staysDown(h) {
		return "it is lost"
	}
	if dying := n.dying[h]; dying != nil {
		<-dying
	}
	delete(n.ended, h)
	n.suspect[h], n.damaged[h] = n.failing[h], false
	switch err := n.startBuild(h); {
	case err == nil:
		return "done"
	case n.foundLost(h, err), n.wasTrapped(h), n.failing[h], n.c.Deadly.HasKilled(
		h), persistence.IsDiskFull(err),
		errors.Is(err, persistence.ErrCorrupt) && n.repair(h):
		n.ended[h] = time.Now()
		return err.Error()
	default:
		n.ended[h] = time.Now()
		n.complain("host %d cannot be started: %v", h, err)
		return "failed"
	}
}

func (n *Nemesis) restart(h int) {
	if n.c.Hosts[h].Node == nil && !n.staysDown(h) {
		n.note("start of host %d: %s", h, n.start(h))
	}
}

// kill takes nodes down, all at the same instant. Nothing that is left of them reaches a
// disk or a peer; it ends in its own time.
func (n *Nemesis) kill(hosts []int) {
	for _, h := range hosts {
		delete(n.ended, h)
		host := n.c.Hosts[h]
		dead := host.Node
		if dead == nil {
			continue
		}
		host.Node = nil
		n.trapped.Delete(h)
		host.Disk.Crash()
		n.c.Net.Crash(host.Name)
		gone := make(chan struct{})
		n.dying[h] = gone
		n.Commands.Go(func() {
			defer close(gone)
			dead.Kill()
		})
	}
}

// cutPower is kill, and what only the operating systems had is lost: also what a node had
// written that was killed before. Every other time all their logs end in a part of an append.
func (n *Nemesis) cutPower(hosts []int) {
	n.powerCuts++
	for _, h := range hosts {
		n.c.Hosts[h].Disk.PowerCut()
		if n.powerCuts%2 == 1 {
			n.c.Hosts[h].Disk.Tear(0)
		}
	}
	n.kill(hosts)
}

// endHopelessWait is an operator who finds that a torn log waits for a voter whose disk is lost.
// That is two faults, after which a group need not go on by itself. Any other wait has to end
// without help. No acknowledged write may be lost either way, since the torn ends had none.
func (n *Nemesis) endHopelessWait(h int) {
	awaited := n.c.Hosts[h].Node.Awaited()
	if len(awaited) == 0 {
		return
	}
	whole := n.whole()
	for _, voter := range awaited {
		if _, there := whole[strings.TrimSuffix(voter, asWitness)]; !there {
			n.kill([]int{h})
			n.c.Hosts[h].Disk.ForgetTorn()
			n.note("host %d waits for the lost %s, and starts without its torn marks: %s",
				h, voter, n.start(h))
			return
		}
	}
}

// stop ends a node as SIGTERM does.
func (n *Nemesis) stop(h int) {
	if n.c.Hosts[h].Node != nil {
		n.c.Stop(h)
	}
}

// errDisk is what a failing disk says.
var errDisk = errors.New("the disk failed")

// standstill is the delay from which a slow disk also holds up writes that are not synced.
const standstill = 500 * time.Millisecond

// SetDisk makes every write of a host take d.
func (n *Nemesis) SetDisk(h int, d time.Duration) {
	delete(n.failing, h)
	n.c.Hosts[h].Full.Store(false)
	n.c.Hosts[h].Short.Store(false)
	var fault memstore.Fault
	var standsStill func()
	if d > 0 {
		fault = func(string, string) error { time.Sleep(d); return nil }
	}
	if d >= standstill {
		standsStill = func() { time.Sleep(d) }
	}
	n.setFault(h, fault)
	n.c.Hosts[h].Disk.SetStandstill(standsStill)
}

func (n *Nemesis) failDisk(h int) {
	n.failing[h], n.suspect[h] = true, true
	n.setFault(h, func(string, string) error { return errDisk })
}

// failSync fails the next synced write to one of a host's logs, and no other.
func (n *Nemesis) failSync(h int) {
	n.failing[h], n.suspect[h] = true, true
	var failed atomic.Bool
	n.setFault(h, func(what, _ string) error {
		time.Sleep(n.schedule.Disk)
		if what == "log" && !failed.Swap(true) {
			return errDisk
		}
		return nil
	})
}

// fillDisk leaves a host's disk its reserve, which is enough for logs, votes and the cluster config
// file, and for nothing else.
func (n *Nemesis) fillDisk(h int) {
	n.c.Hosts[h].Full.Store(true)
	n.setFault(h, func(what, _ string) error {
		if what == "log" || what == "stable" || what == "config" {
			return nil
		}
		return syscall.ENOSPC
	})
}

// repair puts right the wrong bits on a host's disk, and reports whether there were any. An
// operator would empty the data directory instead (KindWipe), which is not always safe. This fault
// is to show that a node does no harm before it notices, or when it goes on without the file.
func (n *Nemesis) repair(h int) bool {
	damaged := n.c.Hosts[h].Disk.Repair()
	if damaged {
		n.damaged[h] = true // the node may have read it a moment ago
		n.note("the files of host %d are put right", h)
	}
	return damaged
}

// foundDamage reports whether a node has ended because it read a wrong bit, which is then put
// right. It goes by the error's text: the Raft library passes on nothing else when it gives up.
func (n *Nemesis) foundDamage(h int, err error) bool {
	if !aboutDamage.MatchString(fmt.Sprint(err)) {
		return false
	}
	return n.repair(h) || n.damaged[h]
}

// aboutDamage matches what the log and the readers of snapshots say to a wrong bit.
var aboutDamage = regexp.MustCompile(`is damaged|damaged data|checksum does not match|` +
	`bad snapshot|unknown version|undecodable metadata`)

// name is a host on the network.
func (n *Nemesis) name(h int) string {
	if h == theClient {
		return sim.ClientHost
	}
	return n.c.Name(h)
}

// each calls f for every pair of different hosts.
func (n *Nemesis) each(from, to []int, f func(from, to string)) {
	for _, a := range from {
		for _, b := range to {
			if a != b {
				f(n.name(a), n.name(b))
			}
		}
	}
}

// Delay makes messages between hosts take d.
func (n *Nemesis) Delay(from, to []int, d time.Duration) {
	n.each(from, to, func(a, b string) { n.c.Net.Delay(a, b, d) })
}

func (n *Nemesis) lose(from, to []int, share float64) {
	n.each(from, to, func(a, b string) { n.c.Net.Lose(a, b, share) })
}

func (n *Nemesis) loseLarge(from, to []int, mtu int) {
	n.each(from, to, func(a, b string) { n.c.Net.LoseLarge(a, b, mtu) })
}

func (n *Nemesis) narrow(from, to []int, rate int) {
	n.each(from, to, func(a, b string) { n.c.Net.Narrow(a, b, rate) })
}

// Command sends a command beside the schedule; a refusal is noted and no more.
func (n *Nemesis) Command(h int, words ...string) {
	reset := strings.HasPrefix(strings.Join(words, " "), "CLUSTER RESET")
	if reset {
		n.countReset(h, 1)
	}
	n.Commands.Go(func() {
		r := n.c.Call(h, words...)
		n.note("host %d answered %.100s with %q %v", h, strings.Join(words, " "), r.Value.String(),
			r.Err)
		if reset {
			n.countReset(h, -1)
		}
	})
}

// countReset notes that a CLUSTER RESET of a host has begun (1) or ended (-1).
func (n *Nemesis) countReset(h, by int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.resetting[h] += by
}

// seconds writes a time as DEBUG SLEEP takes it.
func seconds(d time.Duration) string {
	return strconv.FormatFloat(d.Seconds(), 'f', 3, 64)
}

func newOwners(s *Schedule) *sim.Owners {
	o := &sim.Owners{Leaders: make(map[node.Leadership]string), Slots: []uint16{MovedSlot()}}
	for i := range s.Masters {
		o.Slots = append(o.Slots, uint16(sim.SlotCount*i/s.Masters))
	}
	return o
}
