package nemesis

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The operator of an incident (recoveries.go) knows what the nemesis knows: which nodes are lost,
// and whether the recovery has taken effect although its answer has not arrived.

const (
	// refusalPause is how long the operator waits after a refusal, and reads a plan.
	refusalPause = 300 * time.Millisecond
	// patience is how long the operator tries to recover a data group. After that the victims come
	// back instead. For the whole cluster the operator never gives up.
	patience = 20 * time.Second
	// readingTime is how long the operator reads a plan after a victim has come back.
	readingTime = 2 * time.Second
)

// commands is the state of the commands of an incident.
type commands struct {
	takeover bool        // TAKEOVER has not asked for RECOVER
	mishap   string      // that is still to happen
	answer   chan func() // of the command that is under way: what to do next; nil if none is
	next     time.Time   // no command is sent before
	plan     *sim.Plan   // that awaits its COMMIT
	refusal  error       // the latest
	stopped  bool        // no further plan is made
	done     bool        // and no command is under way
}

// operate sends the next command, or takes its answer.
func (n *Nemesis) operate(in *incident) {
	if in.plan != nil && in.group != nil {
		n.checkSealed(in.group.ID, in.plan.ID)
	}
	switch {
	case in.answer != nil:
		select {
		case then := <-in.answer:
			in.answer = nil
			then()
		default:
		}
	case time.Now().Before(in.next):
	case in.plan != nil:
		n.decide(in)
	case in.stopped || n.tookEffect(in) || in.group != nil && time.Since(in.began) > patience:
		outcome := string(in.step.Kind)
		if !n.tookEffect(in) {
			outcome += "/given-up"
		} else if len(in.excuses) > 0 {
			outcome += "/excused"
		}
		n.recovered[outcome]++
		n.note("the operator is done: %s", outcome)
		n.trap.Store(nil)
		in.done, in.last = true, time.Now()
		for _, end := range in.excuses {
			end()
		}
	default:
		n.attempt(in)
	}
}

// checkSealed complains of a survivor whose log is in a plan, and that runs its member while the
// plan is open. That log could grow, and the seed would lack the rest.
func (n *Nemesis) checkSealed(id slotmap.GroupID, plan string) {
	for _, h := range n.c.Running() {
		runs := n.runsMember(h, id) // before the map is read, which may cancel the plan meanwhile
		self, g := n.c.Node(h).Self(), n.c.Node(h).Map().Group(id)
		if runs && g.SealedFor(plan) && !slices.Contains(g.Recovery.Lost, self) &&
			(slices.Contains(g.Members, self) || g.Witness == self) {
			n.complain("host %d has answered for plan %s, and its member runs", h, plan)
		}
	}
}

// tookEffect reports whether some node has the map of the successor.
func (n *Nemesis) tookEffect(in *incident) bool {
	return slices.ContainsFunc(n.c.Running(), func(h int) bool {
		m := n.c.Node(h).Map()
		if in.group == nil {
			return m.Succeeds(in.cluster)
		}
		g := m.Group(in.group.ID)
		return g != nil && g.Generation > in.group.Generation
	})
}

// send runs a command beside the schedule. If it succeeds, then is called by the nemesis.
func (n *Nemesis) send(in *incident, name string, command func() error, then func()) {
	answer := make(chan func(), 1)
	in.answer = answer
	n.Commands.Go(func() {
		err := command()
		answer <- func() {
			if err == nil {
				n.note("%s has succeeded", name)
				then()
				return
			}
			if in.refusal == nil || in.refusal.Error() != err.Error() {
				n.note("%s is refused: %v", name, err)
			}
			in.refusal, in.next = err, time.Now().Add(refusalPause)
		}
	})
}

// attempt sends TAKEOVER or PREPARE.
func (n *Nemesis) attempt(in *incident) {
	n.loseAgain(in)
	h := n.contact(in)
	if h < 0 {
		return
	}
	in.host = h
	m := n.c.Node(h).Map()
	if !n.setTrap(in, m) {
		return
	}
	if in.takeover && in.refusal != nil && n.c.Node(h).MetaLeader() != "" &&
		strings.Contains(in.refusal.Error(), "RECOVER") {
		in.takeover = false
	}
	if in.takeover {
		n.send(in, "TAKEOVER", func() error {
			return n.c.Call(h, "CLUSTER", "FAILOVER", "TAKEOVER").Err
		}, func() { in.stopped = true })
		return
	}
	var options []string
	if in.group == nil && (len(in.victims) == 0 || time.Since(in.began) > patience/2 &&
		(n.c.Node(h).MetaLeader() != "" || strings.Contains(fmt.Sprint(in.refusal), "METADATA"))) {
		options = []string{"METADATA"}
	}
	lost := n.lostNodes(in, m)
	var plan sim.Plan
	n.send(in, "PREPARE", func() (err error) {
		if plan, err = n.c.Prepare(h, lost, options...); err != nil {
			_ = n.c.Cancel(sim.Plan{Host: h}) // there may be one whose answer was lost
		}
		return err
	}, func() { n.read(in, plan, lost) })
}

// loseAgain kills the victim that has come back too early.
func (n *Nemesis) loseAgain(in *incident) {
	if in.back && len(in.victims) > 0 {
		n.note("host %d is lost again", in.victims[0])
		n.kill(in.victims[:1])
		delete(n.ids, in.victims[0])
	}
	in.back = false
}

// contact returns the host that gets the commands, -1 if none can now.
func (n *Nemesis) contact(in *incident) int {
	hosts := append([]int{in.host}, n.Hosts()...)
	if in.takeover {
		hosts = hosts[:1]
	}
	for _, h := range hosts {
		if !n.atHome(h) {
			continue
		}
		up := n.c.Node(h)
		self := n.c.NewestMap(up.Map().ClusterID).ByServerID(up.ServerID())
		if self != nil && (in.group == nil || self.Group == in.group.ID) {
			return h
		}
	}
	return -1
}

// lostNodes lists the victims, and the nodes of a map that have left it meanwhile. For the whole
// cluster it adds those that wait to rejoin without their data: nobody may know their addresses.
func (n *Nemesis) lostNodes(in *incident, m *slotmap.Map) (lost []slotmap.NodeID) {
	for _, listed := range m.Nodes() {
		if !slices.ContainsFunc(n.Hosts(), func(h int) bool {
			up := n.c.Node(h)
			return n.c.ID(h) == listed.ID && !n.isLost(h) &&
				(up == nil || n.atHome(h) && (in.group != nil || up.ServerID() == listed.ServerID()))
		}) {
			lost = append(lost, listed.ID)
		}
	}
	return lost
}

// read takes a plan, and lets a victim come back if that is the step's mishap.
func (n *Nemesis) read(in *incident, plan sim.Plan, lost []slotmap.NodeID) {
	n.note("host %d has made %s", plan.Host, strings.Join(plan.Lines, " | "))
	in.plan, in.next = &plan, time.Now().Add(refusalPause)
	if in.group == nil {
		for _, id := range lost {
			n.named[id] = true
		}
	}
	if in.mishap == byReturn && len(in.victims) > 0 && isWhole(plan) == (in.group == nil) {
		in.mishap, in.next = "", time.Now().Add(readingTime)
		n.bringBack(in)
	}
}

// isWhole reports whether a plan is for the whole cluster. That depends on whether the metadata
// group had a leader at the moment.
func isWhole(p sim.Plan) bool { return p.Says("a new cluster") }

// decide commits or cancels the plan.
func (n *Nemesis) decide(in *incident) {
	plan := *in.plan
	in.plan = nil
	if in.mishap == byCancel || isWhole(plan) != (in.group == nil) {
		if in.mishap == byCancel {
			in.mishap = ""
		}
		n.send(in, "CANCEL", func() error { return n.c.Cancel(plan) }, func() {})
		return
	}
	if in.step.D%2 == 0 {
		n.loseAgain(in)
	}
	if slots := plan.Loses(); slots != nil {
		in.excuses = append(in.excuses, n.c.Losses.Excuse(slots...))
	}
	n.send(in, "COMMIT", func() error { return n.c.Commit(plan) }, func() { in.stopped = true })
}

// trap strikes the host that makes a certain write, counted over all disks. Appends to logs do not
// count, so it strikes where a survivor seals, builds a seed, or takes the outcome.
type trap struct {
	mishap string
	left   atomic.Int64 // writes until it strikes
}

// setTrap sets the trap of an incident's step, if it has one. It reports false if that has to wait:
// while the victims are being marked as failed, the trap would strike before the recovery.
func (n *Nemesis) setTrap(in *incident, m *slotmap.Map) bool {
	if in.mishap != byKill && in.mishap != byCut && in.mishap != byFullDisk {
		return true
	}
	if in.group != nil && slices.ContainsFunc(in.victims, func(v int) bool {
		listed := m.Node(n.c.ID(v))
		return listed != nil && !listed.Failed
	}) {
		return false
	}
	t := &trap{mishap: in.mishap}
	t.left.Store(int64(in.step.D))
	n.trap.Store(t)
	in.mishap = ""
	return true
}

// setFault lets a host's disk call the trap, and then a fault unless that is nil.
func (n *Nemesis) setFault(h int, fault func(what, name string) error) {
	n.c.Hosts[h].Disk.SetFault(func(what, name string) error {
		if err := n.spring(h, what, name); err != nil || fault == nil {
			return err
		}
		return fault(what, name)
	})
}

// spring is called by a node before a write.
func (n *Nemesis) spring(h int, what, name string) error {
	t := n.trap.Load()
	if t == nil || what == "log" || what == "stable" || name == "stamps" ||
		t.mishap == byFullDisk && what == "config" || t.left.Add(-1) != 0 {
		return nil
	}
	n.note("%s strikes host %d at its write of %s %s", t.mishap, h, what, name)
	switch t.mishap {
	case byKill:
		n.c.Crash(h)
		n.trapped.Store(h, true)
	case byCut:
		n.c.Isolate(h)
		n.Commands.Go(func() {
			time.Sleep(ambushFaultTime)
			n.each([]int{h}, n.Hosts(), n.c.Net.Heal)
			n.each(n.Hosts(), []int{h}, n.c.Net.Heal)
		})
	default:
		return syscall.ENOSPC
	}
	return nil
}

// wasTrapped reports whether the trap has killed a host's process since it was last asked.
func (n *Nemesis) wasTrapped(h int) bool {
	_, was := n.trapped.LoadAndDelete(h)
	return was
}
