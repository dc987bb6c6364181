package nemesis

import (
	"bytes"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// deposedHost leads the group with all slots, the metadata group, or both, when it is cut off.
const deposedHost = 0

// A leader whose machine was paused does not know at first that it is deposed, though its node gets
// new maps and answers calls. That lasts for a moment, and a schedule would seldom meet it. So this
// one makes it last: the leader has LongTimeout, and the Raft connections of the groups that it
// leads lose what is written to them. Meanwhile members move away, come, are forgotten and reset,
// and their leaders die. For the group with all slots, and the metadata group, the test demands:
//
//  1. A server that the latest leader counts as a voter has not deleted its store.
//  2. A server that has had an entry of a term is never in an earlier one, even with a new store.
//  3. The group is soon served whenever a majority of its voters runs, and one of them may serve.
//  4. Whatever was acknowledged stays.
//
// Demands 1 and 2 show a fault without the further failures that would make it lose writes.
func TestAdministrationBesideADeposedLeader(t *testing.T) {
	const usualRuns = 8
	unaware := 0
	played := tier.Seeds(t, usualRuns, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 17))
		simtest.Bare(t, 6+rng.IntN(4), func(t *testing.T, c *sim.Cluster) {
			d := newDeposedLeader(c, rng)
			d.form(t)
			if d.play(t, seed) {
				unaware++
			}
		})
	})
	if played >= usualRuns && unaware < played/2 {
		t.Errorf("only %d of %d runs had a leader that did not know of its successor", unaware,
			played)
	}
}

// deposedLeader is the operator of such a cluster, and what the test has seen of both groups.
type deposedLeader struct {
	reshaper
	data, meta *watchedGroup
	nodes      []slotmap.NodeID // by host
	// the host that was last sent MEET, or REPLICATE of the slots' master
	newest int
}

// watchedGroup is what the test knows of one Raft group.
type watchedGroup struct {
	name string
	id   slotmap.GroupID // "": the metadata group
	cut  atomic.Bool     // its connections with deposedHost lose what is written

	leader    int                 // the host of the latest leader
	latest    cluster.GroupStatus // that leader's last view
	committed cluster.GroupStatus // the last view without a change of the members under way
	mayLack   map[string]bool     // servers to which demand 1 does not apply any more
	terms     map[string]uint64   // by server: the latest term of which it has had an entry
	excusedAt time.Time           // when the group was last served, or could not be
}

func newDeposedLeader(c *sim.Cluster, rng *rand.Rand) *deposedLeader {
	watch := func(name string, id slotmap.GroupID) *watchedGroup {
		return &watchedGroup{
			name: name, id: id, mayLack: make(map[string]bool), terms: make(map[string]uint64),
		}
	}
	d := &deposedLeader{
		Nemesis: NewNemesis(c, &Schedule{}), rng: rng, newest: -1,
		data: watch("the data group", sim.GroupOf(c, deposedHost)),
		meta: watch("the metadata group", ""),
	}
	for _, h := range c.Hosts {
		d.nodes = append(d.nodes, h.Node.Self())
	}
	c.Wrap.Store(new(d.wrap))
	return d
}

func (d *deposedLeader) groups() []*watchedGroup { return []*watchedGroup{d.data, d.meta} }

// form makes a cluster of all hosts but one or two. deposedHost and its replicas have all slots.
func (d *deposedLeader) form(t *testing.T) {
	t.Helper()
	const master, metadata, both = 0, 1, 2
	c, role := d.c, []int{master, master, metadata, both}[d.rng.IntN(4)]
	simtest.Do(t, c, deposedHost, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	if role != master {
		c.Stop(deposedHost)
		c.Hosts[deposedHost].Args = simtest.LongTimeout
		simtest.Restart(t, c, deposedHost)
	}
	inside := len(c.Hosts) - 1 - d.rng.IntN(2)
	outside := d.Hosts()[inside:]
	c.Kill(outside...) // or the cluster would not count as settled
	for h := 1; h < inside; h++ {
		simtest.Meet(t, c, h, deposedHost)
		simtest.Together(t, c, h+1, deposedHost, h)
	}
	for h := range min([]int{1, 2, 2, 2, 3, 4}[d.rng.IntN(6)], inside-2) {
		simtest.ReplicateSoon(t, c, h+1, deposedHost)
	}
	simtest.Settled(t, c)
	switch role {
	case master:
		simtest.LeadWithLongTimeout(t, c, deposedHost)
	case metadata:
		simtest.FailOverTo(t, c, 1)
	}
	simtest.Restart(t, c, outside...)
}

// play reports whether deposedHost has gone on leading a group beside a successor.
func (d *deposedLeader) play(t *testing.T, seed uint64) (unaware bool) {
	d.writers = writeKeys(d.c)
	d.watch(time.Second) // so that each key is written
	d.writers.pause()
	for _, h := range d.Hosts() {
		d.Delay(d.Hosts(), []int{h}, []time.Duration{0, 1, 5, 10}[d.rng.IntN(4)]*time.Millisecond)
	}
	// then no tick is due for a while: it would block the leader loop
	time.Sleep(35 * time.Second)
	d.note("host %d is paused", deposedHost)
	for _, g := range d.groups() {
		g.excusedAt = time.Now()
		g.cut.Store(g.leader == deposedHost)
	}
	d.c.Isolate(deposedHost)
	d.writers.every = 500 * time.Millisecond
	d.writers.resume()
	d.administer(d.rng.IntN(4))
	d.note("host %d goes on", deposedHost)
	d.c.Net.HealAll()
	d.administer(10 + d.rng.IntN(20))

	unaware = d.c.LeadsMeta(deposedHost) && d.meta.leader != deposedHost ||
		d.c.LeadsGroup(deposedHost, d.data.id) && d.data.leader != deposedHost
	d.killAfterCheck(deposedHost)
	d.c.Hosts[deposedHost].Args = nil
	d.watch(d.upTo(2 * simtest.ServiceLimit))
	// A later term must not reach that node as it ends: raft would leave goroutines behind.
	<-d.dying[deposedHost]
	for _, g := range d.groups() {
		g.cut.Store(false)
	}
	for _, h := range d.Hosts() {
		d.restart(h)
	}
	d.watch(simtest.ServiceLimit + time.Second)
	d.Commands.Wait()
	d.writers.check(t, d.home, seed)
	for _, w := range d.Wrong() {
		t.Error(w)
	}
	if t.Failed() {
		t.Logf("seed %d:\n%s", seed, d.Diary())
	}
	return unaware
}

// wrap makes a cutConn of each connection from or to deposedHost.
func (d *deposedLeader) wrap(conn net.Conn, from *sim.Host, to string) net.Conn {
	if from != d.c.Hosts[deposedHost] && !strings.HasPrefix(to, d.name(deposedHost)+":") {
		return conn
	}
	return &cutConn{Conn: conn, isCut: func(preamble []byte) bool {
		return d.meta.cut.Load() && bytes.HasSuffix(preamble, []byte{bus.KindMeta, 0, 0}) ||
			d.data.cut.Load() && bytes.HasSuffix(preamble, []byte(d.data.id))
	}}
}

// cutConn is a connection of the bus that loses all that is written once it has been cut.
type cutConn struct {
	net.Conn
	isCut    func(preamble []byte) bool
	preamble []byte // the first write, which ends with the kind and the name of the channel
	broken   bool
}

func (c *cutConn) Write(b []byte) (int, error) {
	if c.preamble == nil {
		c.preamble = slices.Clone(b)
	}
	if c.broken = c.broken || c.isCut(c.preamble); c.broken {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// administer takes so many steps. Some follow each other at once, as the commands of a script do.
func (d *deposedLeader) administer(steps int) {
	for range steps {
		d.step()
		d.watch([]time.Duration{0, d.upTo(time.Second), d.upTo(4 * time.Second)}[d.rng.IntN(3)])
	}
}

// step sends a command, or kills or starts a node. FORGET and RESET are often for the newest node,
// of which the deposed leader knows nothing.
func (d *deposedLeader) step() {
	var members, others, outside, down []int
	for _, h := range d.c.AllBut(deposedHost) {
		switch n := d.c.Node(h); {
		case n == nil:
			down = append(down, h)
		case n.Map().ClusterID != d.home:
			outside = append(outside, h)
		case d.isMember(h):
			members = append(members, h)
		default:
			others = append(others, h)
		}
	}
	inside := slices.Concat(members, others)
	member, other, anyone := d.oneOf(members), d.oneOf(others), d.oneOf(inside)
	leaver := d.oneOf([]int{member, anyone, d.newest, d.newest})
	switch n := d.rng.IntN(18); {
	case n < 2:
		d.send(member, "REPLICATE", other)
	case n < 4:
		for _, h := range members {
			d.send(h, "REPLICATE", d.oneOf(others))
		}
	case n < 8:
		d.send(other, "REPLICATE", d.masterFor(other))
		d.newest = other
	case n < 9:
		d.send(d.oneOf(others, leaver), "FORGET", leaver)
	case n < 11 && slices.Contains(inside, leaver):
		d.note("host %d: RESET", leaver)
		d.Command(leaver, "CLUSTER", "RESET")
	case n < 13 && len(outside) > 0 && anyone >= 0:
		d.newest = d.oneOf(outside)
		d.Command(d.newest, "CLUSTER", "MEET", d.c.IP(anyone), strconv.Itoa(sim.ClientPort))
	case n < 15 && len(down) > 0:
		d.restart(d.oneOf(down))
	case len(down) < 2:
		victim := d.oneOf([]int{d.data.leader, d.data.leader, d.meta.leader, anyone}, deposedHost)
		if victim >= 0 && d.c.Node(victim) != nil {
			d.killAfterCheck(victim)
		}
	}
}

// killAfterCheck kills a host, and loses no view that only it has.
func (d *deposedLeader) killAfterCheck(h int) {
	d.check()
	d.note("host %d dies", h)
	d.kill([]int{h})
}

// send sends a host a CLUSTER command that names another host, unless one of them is -1.
func (d *deposedLeader) send(h int, command string, other int) {
	if h >= 0 && other >= 0 {
		d.note("host %d: %s of host %d", h, command, other)
		d.Command(h, "CLUSTER", command, string(d.nodes[other]))
	}
}

// isMember reports whether a host is a data member of the group with all slots, by its own map.
func (d *deposedLeader) isMember(h int) bool {
	group := d.c.Node(h).Map().GroupOf(d.nodes[h])
	return group != nil && group.ID == d.data.id
}

// masterFor returns the host that another one takes for the master of the slots; -1 if none.
func (d *deposedLeader) masterFor(h int) int {
	if h < 0 {
		return -1
	}
	if group := d.c.Node(h).Map().Group(d.data.id); group != nil {
		return d.hostOf(group.Leader)
	}
	return -1
}

func (d *deposedLeader) hostOf(id slotmap.NodeID) int { return slices.Index(d.nodes, id) }

// watch lets time pass, and checks demands 1 to 3. It does without Nemesis.look, which would take
// the deposed leader for the latest one while its successor is down.
func (d *deposedLeader) watch(limit time.Duration) {
	const interval = 50 * time.Millisecond
	for end := time.Now().Add(limit); time.Now().Before(end); time.Sleep(interval) {
		d.check()
	}
}

func (d *deposedLeader) check() {
	d.owners.Look(d.c)
	d.supervise()
	for _, g := range d.groups() {
		// before the views: a learner may get its store and its vote meanwhile
		hadStore := d.stores(g)
		views := d.views(g)
		d.checkTerms(g, views)
		if leader := latestLeader(views, g.latest.Term); leader != nil {
			d.noteLeader(g, leader)
			d.checkStores(g, hadStore)
		}
		d.checkService(g)
	}
}

// memberView is a group as a member on some host sees it.
type memberView struct {
	cluster.GroupStatus
	host    int
	server  string
	changes bool // see node.ChangesMembers
}

// views returns the views of all members of a group that run.
func (d *deposedLeader) views(g *watchedGroup) (views []memberView) {
	for h, host := range d.c.Hosts {
		if host.Node == nil || host.Node.Map().ClusterID != d.home {
			continue
		}
		for _, s := range host.Node.Groups() {
			v := memberView{GroupStatus: s, host: h, server: host.Node.ServerID()}
			if s.Kind == cluster.GroupWitness {
				v.server += asWitness
			}
			if s.ID == g.id {
				v.changes = host.Node.ChangesMembers(g == d.meta, g.id)
				views = append(views, v)
			}
		}
	}
	return views
}

// latestLeader returns the view of a leader whose term is the given one or later, and the latest of
// all views; nil if there is none.
func latestLeader(views []memberView, term uint64) *memberView {
	for _, v := range views {
		term = max(term, v.Term)
	}
	for i, v := range views {
		if leads(v.GroupStatus) && v.Term == term {
			return &views[i]
		}
	}
	return nil
}

// noteLeader records the view of the latest leader.
func (d *deposedLeader) noteLeader(g *watchedGroup, v *memberView) {
	if now := d.describe(v.GroupStatus); now != d.describe(g.latest) {
		d.note("%s: host %d leads %s", g.name, v.host, now)
	}
	if g.leader, g.latest = v.host, v.GroupStatus; !v.changes {
		g.committed = v.GroupStatus
	}
	if !v.LeaseValid {
		return
	}
	if g == d.meta || d.c.Node(v.host).Serves(0) {
		g.excusedAt = time.Now()
	}
	for _, m := range v.Members {
		if m.Matched >= v.LastIndex { // with a lease, the leader's last entry is of its own term
			g.terms[m.ServerID] = v.Term
		}
	}
}

func (d *deposedLeader) describe(view cluster.GroupStatus) string {
	return "in term " + strconv.FormatUint(view.Term, 10) + " with" + describeMembers(view,
		d.hostOf)
}

// stores returns the servers that may have a store of a group, other than as its witness.
func (d *deposedLeader) stores(g *watchedGroup) map[string]bool {
	isOfGroup := func(name string) bool {
		return name == node.Leadership{Group: g.id}.Store(false) ||
			g == d.meta && strings.Contains(name, d.home)
	}
	stores := make(map[string]bool)
	for h, host := range d.c.Hosts {
		names, _ := host.Disk.GroupNames() // fails on a host that is down
		stores[d.ids[h]] = host.Node == nil || slices.ContainsFunc(names, isOfGroup)
	}
	return stores
}

// checkStores checks demand 1. Witnesses are left out: RESET deletes one that has nothing to keep.
func (d *deposedLeader) checkStores(g *watchedGroup, hadStore map[string]bool) {
	hasStore := d.stores(g)
	for _, m := range g.latest.Members {
		if id := m.ServerID; m.Voter && !m.Witness && !hadStore[id] && !hasStore[id] &&
			!g.mayLack[id] {
			d.complain("%s: voter %d has deleted its store", g.name, d.hostOf(m.Node))
			g.mayLack[id] = true
		}
	}
}

// checkTerms checks demand 2.
func (d *deposedLeader) checkTerms(g *watchedGroup, views []memberView) {
	for _, v := range views {
		if had := g.terms[v.server]; v.Term < had {
			d.complain("%s: host %d is in term %d, and was in term %d", g.name, v.host, v.Term, had)
			delete(g.terms, v.server)
		}
	}
}

// checkService checks demand 3.
func (d *deposedLeader) checkService(g *watchedGroup) {
	if d.couldServe(g, g.latest) && d.couldServe(g, g.committed) {
		if time.Since(g.excusedAt) > simtest.ServiceLimit {
			d.complain("%s is not served %s", g.name, d.describe(g.latest))
			g.excusedAt = time.Now()
		}
		return
	}
	g.excusedAt = time.Now()
	if g == d.meta { // RESET deletes a vote while no majority answers: see docs/limits.md
		for h, id := range d.ids {
			g.mayLack[id] = g.mayLack[id] || d.isResetting(h)
		}
	}
}

// couldServe reports whether a majority of a view's voters runs. A host with LongTimeout does not
// count: it refuses its vote for minutes. In the data group one of them has to be a data member by
// its own map, since one that has moved serves nobody.
func (d *deposedLeader) couldServe(g *watchedGroup, view cluster.GroupStatus) bool {
	voters, running, serves := 0, 0, false
	for _, m := range view.Members {
		if !m.Voter {
			continue
		}
		voters++
		h := d.hostOf(m.Node)
		if d.c.Node(h) != nil && d.c.Hosts[h].Args == nil &&
			d.ids[h] == strings.TrimSuffix(m.ServerID, asWitness) {
			running++
			serves = serves || g == d.meta || !m.Witness && d.isMember(h)
		}
	}
	return 2*running > voters && serves
}

// isResetting reports whether a CLUSTER RESET of a host is under way.
func (n *Nemesis) isResetting(h int) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.resetting[h] > 0
}
