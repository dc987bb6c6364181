package nemesis

import (
	"slices"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// In one schedule of three the nodes have standalone ports. Every other client uses those, on the
// same keys as the clients of the cluster port, so the same checkers judge both. Tunnels break and
// lose replies beside the other faults.
//
// These ports must hide the cluster. Whether a proxy could have reached a master in time is hard
// to tell amid faults, so the schedules are of two sorts:
//
//   - standalone-timeout is longer than the schedule, and clients wait as long. Then no time-out is
//     ever right, and each command has to be answered when the faults are over.
//   - It is short, and clients give up too. The checkers see whether the errors tell the truth.
//
// In both, an error that comes before the time-out needs an excuse: see isExcused.

const (
	longStandaloneTimeout  = time.Hour
	shortStandaloneTimeout = 2 * time.Second

	// toldLag bounds how long before a command its proxy has last heard from its leader.
	toldLag = 5 * time.Second
)

// standalonePorts opens them in some schedules. It adds the faults of tunnels, and two more
// workloads, which go across masters.
func (c *chance) standalonePorts(length time.Duration) {
	c.drawFrom(streamStandalone)
	if !c.one(3) {
		return
	}
	timeout := longStandaloneTimeout
	if c.one(3) {
		timeout = shortStandaloneTimeout
	}
	c.Args = append(c.Args, sim.Standalone("--standalone-timeout",
		strconv.FormatInt(timeout.Milliseconds(), 10))...)
	for at := c.between(500, 5000); at < length; at += c.between(500, 12000) {
		c.add(at, KindTunnels, c.some(1+c.IntN(c.Hosts)), c.everybody(false),
			[]time.Duration{0, c.between(1, 100), c.between(100, 4000)}[c.IntN(3)])
		c.burst(at)
	}
	names := slices.DeleteFunc(workload.Crossing(), func(name string) bool {
		return slices.ContainsFunc(c.Steps, func(st Step) bool {
			return st.Kind == KindWork && st.What == name
		})
	})
	for _, i := range c.Perm(len(names))[:workloadsPerSchedule] {
		c.Steps = append(c.Steps, Step{Kind: KindWork, What: names[i]})
	}
}

// standaloneTimeout is that of the schedule's nodes, 0 if they have no standalone ports.
func (s *Schedule) standaloneTimeout() time.Duration {
	i := slices.Index(s.Args, "--standalone-timeout")
	if i < 0 {
		return 0
	}
	ms, _ := strconv.Atoi(s.Args[i+1])
	return time.Duration(ms) * time.Millisecond
}

// proxies is what the nemesis knows of the standalone ports.
type proxies struct {
	*workload.Standalone
	nodes     []*node.Node // by host: the one that was seen last
	disturbed []time.Time  // by host: when it was last seen starting, ending, or in another cluster
	recovery  time.Time    // when one was last under way
	late      int          // errors that came after the time-out
	excused   int          // and before it
	batches   int          // across masters, as the nodes that run in the end have counted them
}

// newProxies returns nil if the schedule has no standalone ports.
func newProxies(c *sim.Cluster, s *Schedule) *proxies {
	timeout := s.standaloneTimeout()
	if timeout == 0 {
		return nil
	}
	var addrs []string
	for h := range s.Hosts {
		addrs = append(addrs, c.StandaloneAddr(h))
	}
	return &proxies{
		Standalone: workload.NewStandalone(c.Dial, addrs, max(timeout, sim.TrafficTimeout)),
		nodes:      make([]*node.Node, s.Hosts), disturbed: make([]time.Time, s.Hosts),
	}
}

// ports returns the way to the standalone ports, nil if there are none.
func (p *proxies) ports() *workload.Standalone {
	if p == nil {
		return nil
	}
	return p.Standalone
}

// noteRecovery notes that a recovery is under way. p may be nil.
func (p *proxies) noteRecovery() {
	if p != nil {
		p.recovery = time.Now()
	}
}

// breakTunnels lets the tunnels from some hosts to others lose their replies, and then breaks them.
func (n *Nemesis) breakTunnels(st Step) string {
	found := 0
	for _, proxy := range st.Hosts {
		for _, leader := range st.Peers {
			for _, tunnel := range n.c.Tunnels(proxy, leader) {
				found++
				tunnel.Stall(false, true)
				time.AfterFunc(st.D, tunnel.Reset)
			}
		}
	}
	if found == 0 {
		return "there are none"
	}
	return "done"
}

// checkProxies judges the errors that the standalone ports have given since the last look.
func (n *Nemesis) checkProxies() {
	p := n.proxies
	if p == nil {
		return
	}
	if n.incident != nil {
		p.noteRecovery()
	}
	for h, last := range p.nodes {
		if p.nodes[h] = n.c.Node(h); p.nodes[h] != last || !n.atHome(h) || last.Err() != nil {
			p.disturbed[h] = time.Now()
		}
	}
	for _, t := range p.TakeTroubles() {
		waited := t.Came.Sub(t.Sent)
		switch {
		case !t.Forbidden() && waited >= n.schedule.standaloneTimeout():
			p.late++
		case n.isExcused(t):
			p.excused++
		default:
			n.complain("%s has answered after %v, at %v: %s", t.Addr, waited, t.Came.Sub(n.began),
				t.Text)
		}
	}
}

// isExcused reports whether an error is an INDETERMINATE that the proxy could not avoid: it has
// ended or left the cluster, a group was recovered, or some member has loaded a snapshot, and so
// lacks the receipts of the entries in it.
func (n *Nemesis) isExcused(t workload.Trouble) bool {
	p, since := n.proxies, t.Sent.Add(-toldLag)
	loaded := func(h *sim.Host) bool { return h.Snapshots.LastRead.Load() >= since.UnixNano() }
	return t.Indeterminate() && (!p.disturbed[slices.Index(p.Addrs, t.Addr)].Before(t.Sent) ||
		p.recovery.After(since) || slices.ContainsFunc(n.c.Hosts, loaded))
}

// awaitProxies is called when the cluster has settled. It complains unless its nodes answer within
// limit what their clients are still waiting for.
func (n *Nemesis) awaitProxies(limit time.Duration) {
	if n.proxies == nil {
		return
	}
	var waiting []string
	settled := time.Now()
	if !n.await(limit, func() bool {
		waiting = slices.DeleteFunc(n.proxies.Waiting(settled), func(addr string) bool {
			return !n.atHome(slices.Index(n.proxies.Addrs, addr))
		})
		return len(waiting) == 0
	}) {
		n.complain("clients still wait at %v, %v after the cluster has settled", waiting, limit)
	}
}

// closeProxies ends the connections to the standalone ports. A node that has left the cluster would
// let its clients wait for the whole time-out.
func (n *Nemesis) closeProxies() {
	if n.proxies != nil {
		n.checkProxies()
		n.proxies.Close()
		n.proxies.batches = n.c.Batches()
	}
}
