package nemesis

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// copiedKeys is how many keys of a kilobyte the changing group has.
const copiedKeys = 500

// One group changes its members while each copy of its keys takes seconds, and a fault strikes one
// node meanwhile, mostly the one that copies. A group is safe if it could lose any node that is
// well. It can be safe if two members and a third node are well, and stay. The test demands:
//
//  1. A safe group stays so while it can be safe, unless the fault strikes a voter.
//  2. In the end it is safe if it can be, and Raft's configuration has no forgotten node. That is
//     not demanded while a member that stays has a vote, and is not well.
//  3. Whatever was acknowledged stays.
func TestAdministrationBesideAFault(t *testing.T) {
	const usualRuns = 12
	faults := 0
	played := tier.Seeds(t, usualRuns, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 16))
		entries := []string{"100", "100000"}[rng.IntN(2)] // a copy is a snapshot, or the log
		simtest.Bare(t, 5+rng.IntN(3), func(t *testing.T, c *sim.Cluster) {
			simtest.MasterAndSpares(t, c)
			for h := range []int{0, 1, 1, 2, 2}[rng.IntN(5)] {
				simtest.ReplicateSoon(t, c, h+1, 0)
			}
			simtest.Settled(t, c)
			simtest.SetKilobytes(t, c, 0, copiedKeys)
			g := &changingGroup{
				reshaper: reshaper{Nemesis: NewNemesis(c, &Schedule{}), rng: rng,
					writers: writeKeys(c)},
				id: sim.GroupOf(c, 0), faulty: -1, cutFrom: -1, heal: func() {},
			}
			for _, h := range c.Hosts {
				g.nodes = append(g.nodes, h.Node.Self())
			}
			if g.play(t, seed) {
				faults++
			}
		}, "--raft-snapshot-entries", entries, "--raft-trailing-entries", "10")
	})
	if played >= usualRuns && faults < played/2 {
		t.Errorf("only %d of %d runs had a fault", faults, played)
	}
}

// changingGroup is the group with all slots, its operator, and its one fault.
type changingGroup struct {
	reshaper
	id        slotmap.GroupID
	nodes     []slotmap.NodeID // by host
	forgotten []int            // hosts for which FORGET was sent

	faulty  int    // the host with a lasting fault; -1: none
	cutFrom int    // the fault is a cut link to this host; -1: it is another
	heal    func() // ends the fault

	// These are of the last look at which the group had a master.
	master  int
	m       *slotmap.Map
	status  cluster.GroupStatus
	members []int // those that stay and are well

	safeAt   time.Time // when the group last was safe; zero: demand 1 does not apply
	exemptAt time.Time // when it last had a reason not to be
}

// play reports whether there was a fault.
func (g *changingGroup) play(t *testing.T, seed uint64) (fault bool) {
	g.watch(time.Second) // so that each key is written
	g.writers.pause()
	g.writers.every = time.Second // the copies alone fill the links
	g.writers.resume()
	g.slowLinks()
	g.changeMembers(1 + g.rng.IntN(2) + g.rng.IntN(2))
	g.watch(g.upTo(2 * time.Second))
	fault = g.injectFault()
	g.changeMembers(g.rng.IntN(2) * g.rng.IntN(3))
	g.watch(20 * time.Second)
	for end := time.Now().Add(2 * time.Minute); g.unfinished() != "" && time.Now().Before(end); {
		g.watch(time.Second)
	}
	if why := g.unfinished(); why != "" {
		g.complain("%s: %s", why, g.describe())
	}
	g.heal()
	g.Commands.Wait()
	g.writers.check(t, g.home, seed)
	if !sim.Until(time.Minute, g.hasAllKeys) {
		t.Error("the master lacks keys")
	}
	for _, w := range g.Wrong() {
		t.Error(w)
	}
	if t.Failed() {
		t.Logf("seed %d:\n%s", seed, g.Diary())
	}
	return fault
}

func (g *changingGroup) hasAllKeys() bool {
	master := g.c.Master(0)
	return master >= 0 &&
		g.c.Call(master, "DBSIZE").Value.String() == strconv.Itoa(copiedKeys+len(g.writers.keys))
}

// slowLinks makes most copies take five to ten seconds. Some hosts are far away too.
func (g *changingGroup) slowLinks() {
	for _, to := range g.Hosts() {
		rate := []int{50_000, 100_000, 100_000, 1_000_000}[g.rng.IntN(4)]
		delay := []time.Duration{0, 0, 10, 120}[g.rng.IntN(4)] * time.Millisecond
		g.note("host %d receives %d bytes a second from each other, %v late", to, rate, delay)
		for _, from := range g.c.AllBut(to) {
			g.c.Net.Narrow(g.c.Name(from), g.c.Name(to), rate)
			g.c.Net.Delay(g.c.Name(from), g.c.Name(to), delay)
		}
	}
}

// changeMembers sends so many commands, without waiting for the copies that they cause.
func (g *changingGroup) changeMembers(commands int) {
	for range commands {
		if h, words := g.anyChange(); h >= 0 {
			g.Command(h, append([]string{"CLUSTER"}, words...)...)
		}
		g.watch(g.upTo(2 * time.Second))
	}
}

// anyChange makes up a command, and names the host for it; -1 if it has found none. It leaves the
// cluster four nodes.
func (g *changingGroup) anyChange() (host int, words []string) {
	replica, other := g.oneOf(g.members, g.master), g.oneOf(g.usable(), g.members...)
	victim := g.oneOf(g.voters(), append(slices.Clone(g.forgotten), g.master)...)
	switch n := g.rng.IntN(12); {
	case n < 6 && victim >= 0 && len(g.nodes)-len(g.forgotten) > 4:
		host = g.master
		if n == 0 && other >= 0 {
			host, victim = other, g.master
		}
		g.note("host %d is forgotten", victim)
		g.forgotten = append(g.forgotten, victim)
		return host, []string{"FORGET", string(g.nodes[victim])}
	case n == 6 && other >= 0:
		return replica, []string{"REPLICATE", string(g.nodes[other])}
	case n == 7:
		return replica, []string{"FAILOVER"}
	}
	return other, []string{"REPLICATE", string(g.nodes[g.master])}
}

// injectFault plays the fault, mostly on a learner. It reports false, and does nothing, if the
// group or the metadata group cannot spare the node that it has drawn.
func (g *changingGroup) injectFault() bool {
	victim := g.oneOf(g.learners())
	if victim < 0 || g.rng.IntN(4) == 0 {
		victim = g.oneOf(g.voters())
	}
	if !g.survives(victim) || !g.metaSurvives(victim) {
		g.note("no fault: host %d cannot be spared", victim)
		return false
	}
	master, name := g.c.Name(g.master), g.c.Name(victim)
	switch n := g.rng.IntN(4); {
	case n == 0 || victim == g.master:
		g.faulty, g.heal = victim, func() { g.restart(victim) }
		g.note("host %d dies", victim)
		g.kill([]int{victim})
	case n == 1:
		g.note("the disk of host %d hangs", victim)
		g.faulty, g.heal = victim, g.c.Hang(victim)
		g.Command(g.master, "ACL", "SETUSER", "a") // only a write to the metadata log shows a hang
	case n == 2:
		g.note("the link between hosts %d and %d is cut", g.master, victim)
		g.c.Net.CutBoth(master, name)
		g.faulty, g.cutFrom, g.heal = victim, g.master, func() { g.c.Net.HealBoth(master, name) }
	default:
		g.note("the link between hosts %d and %d is cut for three seconds", g.master, victim)
		g.c.Net.CutBoth(master, name)
		g.watch(3 * time.Second)
		g.c.Net.HealBoth(master, name)
	}
	return true
}

// watch lets time pass, and checks demand 1. A few changes of the configuration may lead through
// one that is not safe, so it allows three seconds for that.
func (g *changingGroup) watch(d time.Duration) {
	for end := time.Now().Add(d); ; g.pass(time.Now().Add(100 * time.Millisecond)) {
		before, master := g.members, g.master
		if g.lookAtGroup() {
			kept := slices.DeleteFunc(slices.Clone(before), func(h int) bool {
				return !slices.Contains(g.members, h)
			})
			switch {
			case !g.canBeSafe(kept) || g.hasFaultyVoter() || g.cutFrom >= 0 && master != g.master:
				g.safeAt, g.exemptAt = time.Time{}, time.Now()
			case time.Since(g.exemptAt) < time.Second: // a step of that time may be under way
			case g.isSafe():
				g.safeAt = time.Now()
			case !g.safeAt.IsZero() && time.Since(g.safeAt) > 3*time.Second:
				g.complain("the group has come to depend on one node: %s", g.describe())
				g.safeAt = time.Time{}
			}
		}
		if !time.Now().Before(end) {
			return
		}
	}
}

// unfinished says why demand 2 is not met; "" if it is.
func (g *changingGroup) unfinished() string {
	if !g.lookAtGroup() {
		return "the group has no master"
	}
	for _, h := range g.voters() {
		if n := g.m.Node(g.nodes[h]); !g.isWell(h) && n != nil && n.Group == g.id && !n.Leaving {
			return "" // that takes a FORGET
		}
	}
	for _, s := range g.status.Members {
		if n := g.m.Node(s.Node); n == nil || n.Leaving {
			return "a forgotten node is still in the group"
		}
	}
	if g.canBeSafe(g.members) && !g.isSafe() {
		return "the group depends on one node"
	}
	return ""
}

// lookAtGroup notes the view of the latest master. It reports whether there is one.
func (g *changingGroup) lookAtGroup() (found bool) {
	before := g.describe()
	for h, host := range g.c.Hosts {
		if host.Node == nil {
			continue
		}
		for _, s := range host.Node.Groups() {
			if s.ID == g.id && s.Kind == cluster.GroupData && leads(s) && s.Term >= g.status.Term {
				g.master, g.m, g.status, found = h, host.Node.Map(), s, true
			}
		}
	}
	g.members = slices.DeleteFunc(g.usable(), func(h int) bool {
		return g.m.Node(g.nodes[h]).Group != g.id
	})
	if now := g.describe(); now != before {
		g.note("%s", now)
	}
	return found
}

// usable returns the hosts that are well, and stay in the cluster by the master's map. A distant
// node behind a cut link is marked as failed for a moment, and given up then (docs/limits.md,
// "Networks"). So such a mark counts too.
func (g *changingGroup) usable() []int {
	return slices.DeleteFunc(g.Hosts(), func(h int) bool {
		n := g.m.Node(g.nodes[h])
		return n == nil || n.Leaving || n.Failed || !g.isWell(h)
	})
}

// isWell reports whether a host is of use to the present master.
func (g *changingGroup) isWell(h int) bool {
	if g.cutFrom >= 0 {
		return (g.master != g.cutFrom || h != g.faulty) && (g.master != g.faulty || h != g.cutFrom)
	}
	return h != g.faulty
}

// hasFaultyVoter reports whether a voter is not well.
func (g *changingGroup) hasFaultyVoter() bool {
	return slices.ContainsFunc(g.voters(), func(h int) bool { return !g.isWell(h) })
}

func (g *changingGroup) canBeSafe(members []int) bool {
	return len(members) >= 2 && len(g.usable()) >= 3
}

func (g *changingGroup) isSafe() bool {
	return !slices.ContainsFunc(g.Hosts(), func(h int) bool { return !g.survives(h) })
}

// survives reports whether the hosts that are well keep a majority, and a voter with the keys,
// without this one.
func (g *changingGroup) survives(lost int) bool {
	return canServeWith(g.status, func(n slotmap.NodeID) bool {
		h := slices.Index(g.nodes, n)
		return h != lost && g.isWell(h)
	})
}

// metaSurvives reports whether a majority of the metadata group's voters runs on without a host.
func (g *changingGroup) metaSurvives(victim int) bool {
	voters, left := g.c.Node(g.master).MetaVoters(), 0
	for _, h := range g.c.Running() {
		if h != victim && slices.Contains(voters, g.c.Node(h).Self()) {
			left++
		}
	}
	return 2*left > len(voters)
}

func (g *changingGroup) voters() []int   { return g.servers(true) }
func (g *changingGroup) learners() []int { return g.servers(false) }

// servers returns the hosts of the group's servers with a vote, or of those without.
func (g *changingGroup) servers(voter bool) (hosts []int) {
	for _, m := range g.status.Members {
		if m.Voter == voter {
			hosts = append(hosts, slices.Index(g.nodes, m.Node))
		}
	}
	return hosts
}

// oneOf draws one of the hosts, with some exceptions; -1 if there is none.
func (r reshaper) oneOf(hosts []int, but ...int) int {
	hosts = slices.DeleteFunc(slices.Clone(hosts), func(h int) bool {
		return slices.Contains(but, h)
	})
	if len(hosts) == 0 {
		return -1
	}
	return hosts[r.rng.IntN(len(hosts))]
}

// describe lists the group's servers by their hosts.
func (g *changingGroup) describe() string {
	hostOf := func(id slotmap.NodeID) int { return slices.Index(g.nodes, id) }
	return "master " + strconv.Itoa(g.master) + " has" + describeMembers(g.status, hostOf)
}

// describeMembers writes a witness as 1w, and a learner as (1), each after a space.
func describeMembers(g cluster.GroupStatus, hostOf func(slotmap.NodeID) int) (text string) {
	for _, m := range g.Members {
		server := strconv.Itoa(hostOf(m.Node))
		if m.Witness {
			server += "w"
		}
		if !m.Voter {
			server = "(" + server + ")"
		}
		text += " " + server
	}
	return text
}

// reshaper is an operator who sends each node what it is likely to accept.
type reshaper struct {
	*Nemesis
	rng     *rand.Rand
	writers *keyWriters
}

func (r reshaper) upTo(d time.Duration) time.Duration {
	return time.Duration(r.rng.Int64N(int64(d))).Round(time.Millisecond)
}

// pick draws a host, and another one that is in the cluster; -1 if there is none.
func (r reshaper) pick(hosts []int) (h, other int) {
	order := r.rng.Perm(len(hosts))
	for _, i := range order[1:] {
		if r.c.Node(hosts[i]).Map().ClusterID == r.home {
			return hosts[order[0]], hosts[i]
		}
	}
	return hosts[order[0]], -1
}
