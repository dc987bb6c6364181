package nemesis

import (
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Recoveries. A group loses its majority, and an operator recovers it, while all other faults go
// on. A schedule has one such incident at a time:
//
//  1. The nemesis kills the victims at a moment at which other disks have all that was
//     acknowledged. So the recovery may lose nothing, and all histories are checked as a whole.
//     Writes are excused only if there is no such moment, if the step does not wait for one, or if
//     the plan says that it leaves entries out.
//  2. The operator repeats the commands until they succeed (operator.go). The step may name a
//     mishap for the first attempt that gets far enough.
//  3. The victims come back one at a time: together they would be a majority, which acknowledges
//     doomed writes until it reaches a survivor. After a recovery of the whole cluster each has to
//     exit, and rejoins without its data. One that has none left rejoins at once.

// The mishaps of a recovery.
const (
	byFullDisk = "full"   // like byKill and byCut it strikes a survivor at one of its durable steps
	byCancel   = "cancel" // the operator cancels the plan, and makes another one
	byReturn   = "return" // a victim starts after PREPARE, and may die again before COMMIT
	byHaste    = "haste"  // the victims die whatever the others have
	byNobody   = "nobody" // there are no victims: PREPARE METADATA on a cluster that has a leader
)

const (
	// An incident looks so often for the moment at which its victims can die. In the second half of
	// that time it also takes one at which they have more than the others.
	momentTries    = 150
	momentInterval = 200 * time.Millisecond
	// returnPause is the time between the returns of two victims.
	returnPause = time.Second
	// incidentLimit is how long the incidents may last when all other faults are over.
	incidentLimit = 3 * time.Minute
)

// recoveries adds one or two incidents to every other schedule.
func (c *chance) recoveries(length time.Duration) {
	c.drawFrom(streamRecoveries)
	if c.one(2) || c.Hosts == c.Masters {
		return
	}
	mishaps := []string{"", byKill, byKill, byCut, byFullDisk, byCancel, byReturn, byHaste}
	for range 1 + c.IntN(2) {
		st := Step{
			At:    time.Duration(c.Int64N(int64(length))).Round(time.Millisecond),
			Kind:  []Kind{KindTakeover, KindRecover, KindRecoverAll, KindRecoverAll}[c.IntN(4)],
			Hosts: c.some(1), D: time.Duration(1 + c.IntN(1+c.IntN(6*c.Hosts))),
			What: mishaps[c.IntN(len(mishaps))],
		}
		if st.Kind == KindRecoverAll && c.one(8) {
			st.What = byNobody
		}
		c.Steps = append(c.Steps, st)
		c.burst(st.At)
	}
}

// incident is the loss of a majority, from the death of the victims until all are back.
type incident struct {
	step    Step
	host    int            // to which the operator turns first
	cluster string         // its id before the recovery
	group   *slotmap.Group // before the recovery; nil if the whole cluster is recovered
	began   time.Time
	excuses []func() // end what the checks excuse

	commands

	formerIDs map[string]bool // the server ids of the map when the victims died

	victims []int     // that have not come back for good
	back    bool      // the first of them may run
	last    time.Time // when the latest one came back for good
	decided uint64    // the version of a map in which the data group is not sealed any more
}

// dueIncident is a step that waits for the moment at which its victims can die.
type dueIncident struct {
	Step
	tries int
	next  time.Time // of them
}

// tryIncident begins the first incident that is due, if it can. It turns to each host in turn.
func (n *Nemesis) tryIncident() {
	due := &n.due[0]
	if time.Now().Before(due.next) {
		return
	}
	st, h := due.Step, (due.Hosts[0]+due.tries)%n.schedule.Hosts
	due.tries, due.next = due.tries+1, time.Now().Add(momentInterval)
	victims, why := n.chooseVictims(st, h)
	switch {
	case why == "" &&
		(st.What == byHaste || due.tries > momentTries/2 || n.doubtful(st, h, victims) == nil):
		n.note("%s begins on host %d: %s", st, h, n.loseMajority(st, h, victims))
	case due.tries < momentTries:
		return
	default:
		n.note("%s is dropped: %s", st, why)
	}
	n.due = n.due[1:]
}

// loseMajority begins an incident, and says how.
func (n *Nemesis) loseMajority(st Step, h int, victims []int) (how string) {
	m := n.c.Node(h).Map()
	in := &incident{step: st, host: h, cluster: m.ClusterID, began: time.Now(), victims: victims,
		mishap: st.What, takeover: st.Kind == KindTakeover}
	in.formerIDs = make(map[string]bool)
	for _, listed := range m.Nodes() {
		in.formerIDs[listed.ServerID()] = true
	}
	if st.Kind != KindRecoverAll {
		in.group = m.GroupOf(n.c.Node(h).Self())
	}
	for _, v := range victims {
		n.c.Crash(v) // first, so that nothing more is acknowledged
	}
	how = "lost " + numbers(victims)
	if slots := n.doubtful(st, h, victims); slots != nil {
		in.excuses = append(in.excuses, n.c.Losses.Excuse(slots...))
		how += ", which may have had more than the others"
	}
	n.kill(victims)
	for _, v := range victims {
		n.c.Hosts[v].Lost.Store(true)
		delete(n.ids, v)
	}
	n.incident = in
	n.upgrade() // older builds cannot recover
	return how
}

// chooseVictims returns the hosts that die in a step, or else why none can.
func (n *Nemesis) chooseVictims(st Step, h int) (victims []int, why string) {
	if !n.staysHome(h) {
		return nil, "it is not in the cluster, or may be leaving"
	}
	self, m := n.c.Node(h).Self(), n.c.Node(h).Map()
	meta := n.leaderOf(m.ClusterID, true, "")
	if meta == nil {
		return nil, "the metadata group has no leader"
	}
	if st.Kind == KindRecoverAll {
		if st.What == byNobody {
			return nil, ""
		}
		return n.majorityOf(meta, nil, h, func(v []int) bool { return n.groupsOutlive(m, v) })
	}
	g := m.GroupOf(self)
	if g == nil || m.Count(g.ID) == 0 {
		return nil, "its group has no slots"
	}
	leader := n.leaderOf(m.ClusterID, false, g.ID)
	if leader == nil || !n.hasKeys(leader, h) {
		return nil, "its group has no leader, or it has no vote there"
	}
	bearable := func(victims []int) bool {
		yes, sure := count(meta.Members, nil, n.lostWith(victims...)).majority()
		return yes && sure
	}
	if victims, why = n.majorityOf(leader, g, h, bearable); why != "" || st.Kind == KindRecover {
		return victims, why
	}
	// TAKEOVER takes all silent nodes for lost, also one that another fault keeps away.
	victims = slices.DeleteFunc(n.c.AllBut(h), func(o int) bool {
		id := n.c.ID(o)
		return id != g.Witness && !slices.Contains(g.Members, id) &&
			!slices.Contains(g.Former, id) &&
			!slices.ContainsFunc(leader.Members, func(m cluster.MemberStatus) bool {
				return m.Node == id
			})
	})
	if !bearable(victims) || slices.ContainsFunc(victims, func(v int) bool {
		return !n.staysHome(v)
	}) {
		return nil, "not all others of its group can go"
	}
	return victims, ""
}

// majorityOf chooses voters of a group, other than h, until it has no majority left. It adds a host
// only if may allows the victims with that one.
func (n *Nemesis) majorityOf(
	leader *cluster.GroupStatus, g *slotmap.Group, h int, may func(victims []int) bool,
) (victims []int, why string) {
	for _, member := range leader.Members {
		v := n.hostOf(member.Node)
		if !member.Voter || v < 0 || v == h || slices.Contains(victims, v) || !n.staysHome(v) ||
			n.receives(v) || !may(append(slices.Clone(victims), v)) {
			continue
		}
		victims = append(victims, v)
		if yes, sure := count(leader.Members, g, n.lostWith(victims...)).majority(); !yes && sure {
			return victims, ""
		}
	}
	return nil, "no majority can go"
}

// groupsOutlive reports whether each data group keeps a voter with its keys when some hosts are
// lost.
func (n *Nemesis) groupsOutlive(m *slotmap.Map, victims []int) bool {
	return !slices.ContainsFunc(m.Groups(), func(g *slotmap.Group) bool {
		leader := n.leaderOf(m.ClusterID, false, g.ID)
		return leader == nil || !slices.ContainsFunc(n.c.AllBut(victims...), func(h int) bool {
			return n.hasKeys(leader, h) && slices.Contains(g.Members, n.c.Node(h).Self())
		})
	})
}

// hasKeys reports whether a host runs, stays, and votes as a data member in a leader's group.
func (n *Nemesis) hasKeys(leader *cluster.GroupStatus, h int) bool {
	return n.staysHome(h) && slices.ContainsFunc(leader.Members, func(m cluster.MemberStatus) bool {
		return m.Voter && !m.Witness && m.ServerID == n.c.Node(h).ServerID()
	})
}

// doubtful returns the slots of which only the victims may have some write.
func (n *Nemesis) doubtful(st Step, h int, victims []int) (slots []slotmap.Range) {
	m := n.c.Node(h).Map()
	if st.Kind == KindRecoverAll {
		newest, left := n.c.NewestMap(m.ClusterID), n.c.NewestMap(m.ClusterID, victims...)
		if left.Version < newest.Version {
			return []slotmap.Range{{End: sim.SlotCount - 1}}
		}
	}
	if st.Kind == KindTakeover {
		victims = n.c.AllBut(h)
	}
	own := m.GroupOf(n.c.Node(h).Self())
	for _, id := range n.c.OnlyOn(victims...) {
		if st.Kind == KindRecoverAll && m.Group(id) != nil || own != nil && id == own.ID {
			slots = append(slots, n.slotsOf(id)...)
		}
	}
	return slots
}

// slotsOf lists the slots that a group has by the map of any host, and those that are on their way
// to it.
func (n *Nemesis) slotsOf(id slotmap.GroupID) (slots []slotmap.Range) {
	for _, h := range n.c.Running() {
		m := n.c.Node(h).Map()
		slots = append(slots, m.Ranges(id)...)
		for _, moving := range m.Migrations() {
			if moving.To == id && moving.Phase.Active() {
				slots = append(slots, moving.Slots...)
			}
		}
	}
	return slots
}

// isLost reports whether a host is a victim that has not come back for good.
func (n *Nemesis) isLost(h int) bool {
	return n.incident != nil && slices.Contains(n.incident.victims, h)
}

// staysDown reports whether a host is a victim whose turn has not come.
func (n *Nemesis) staysDown(h int) bool {
	return n.isLost(h) && !(n.incident.back && n.incident.victims[0] == h)
}

// advanceIncident takes the next step that is due.
func (n *Nemesis) advanceIncident() {
	in := n.incident
	switch {
	case in == nil && len(n.due) > 0:
		n.tryIncident()
	case in == nil:
	case !in.done:
		n.operate(in)
	case len(in.victims) == 0:
		n.incident = nil
		n.note("the incident is over")
	case !in.back:
		if time.Since(in.last) >= returnPause {
			n.bringBack(in)
		}
	case in.group != nil && n.knowsOutcome(in, in.victims[0]),
		in.group == nil && n.hasRejoined(in, in.victims[0]):
		n.release(in.victims[0])
	}
}

// hasRejoined reports whether a victim is in the recovered cluster under a new incarnation.
func (n *Nemesis) hasRejoined(in *incident, victim int) bool {
	up := n.c.Node(victim)
	return up != nil && up.Map().ClusterID != in.cluster && up.Map().Succeeds(in.cluster) &&
		up.Map().ByServerID(up.ServerID()) != nil && !in.formerIDs[up.ServerID()]
}

// bringBack starts the first victim. Every third one that a successor shuts out has lost its disk.
func (n *Nemesis) bringBack(in *incident) {
	v := in.victims[0]
	in.back = true
	if in.group == nil && in.done && (v+int(in.step.D))%3 == 0 {
		n.emptyDisk(v)
		n.release(v)
	}
	n.restart(v)
}

// release makes a victim a host like all others.
func (n *Nemesis) release(h int) {
	if in := n.incident; n.isLost(h) {
		in.victims, in.back, in.last = in.victims[1:], false, time.Now()
		n.c.Hosts[h].Lost.Store(false)
	}
}

// knowsOutcome reports whether a victim has a map that tells how the recovery of its data group has
// ended. No COMMIT is sent any more, so the first map in which the group is not sealed does.
func (n *Nemesis) knowsOutcome(in *incident, victim int) bool {
	// The host that has the newest map may be down.
	if newest := n.c.NewestMap(in.cluster); in.decided == 0 && newest != nil &&
		n.leaderOf(in.cluster, true, "") != nil {
		if g := newest.Group(in.group.ID); g == nil || g.Recovery == nil {
			in.decided = newest.Version
		}
	}
	up := n.c.Node(victim)
	return in.decided > 0 && up != nil &&
		(up.Map().ClusterID != in.cluster || up.Map().Version >= in.decided)
}

// runsMember reports whether a running host has an open member of a group, or is its open witness.
func (n *Nemesis) runsMember(h int, id slotmap.GroupID) bool {
	return slices.ContainsFunc(n.c.Node(h).Groups(), func(g cluster.GroupStatus) bool {
		return g.ID == id && g.State != "sealed"
	})
}

// foundLost reports whether a node has ended, or does not start, because a recovery has shut it
// out. The operator then moves its data aside. That must not befall a survivor.
func (n *Nemesis) foundLost(h int, err error) bool {
	if err == nil || !strings.Contains(err.Error(), "named lost by recovery") {
		return false
	}
	id := n.c.ID(h)
	if !n.named[id] && slices.ContainsFunc(n.Hosts(), func(o int) bool {
		return n.atHome(o) && n.c.Node(o).Map().Succeeds(n.home) &&
			n.c.Node(o).Map().ByServerID(n.ids[h]) != nil
	}) {
		n.complain("host %d, which nobody has named, is shut out: %v", h, err)
	}
	delete(n.named, id)
	n.emptyDisk(h)
	n.release(h)
	return true
}

// awaitIncident passes time until all incidents are over.
func (n *Nemesis) awaitIncident() {
	if n.await(incidentLimit, func() bool { return n.incident == nil && len(n.due) == 0 }) {
		return
	}
	in := n.incident
	if n.due = nil; in == nil {
		return
	}
	if in.done {
		n.complain("host %d does not learn how the recovery has ended", in.victims[0])
	} else {
		n.complain("the recovery does not succeed: %v", in.refusal)
	}
	n.incident = nil
	n.do(Step{Kind: KindStart, Hosts: in.victims})
}
