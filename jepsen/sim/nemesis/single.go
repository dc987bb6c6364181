package nemesis

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Single faults. Some promises hold only while nothing else is wrong: a clone finds its original
// only if that runs, and a node is not marked as failed only if others reach it. So these faults
// come last, one at a time, in the cluster that the other faults have left, when it has settled.
// The clients go on, except in loseSnapshot, and each fault has a check of its own.

// singleLimit is how long a clone may take to end, and a distant node to come back.
const singleLimit = 30 * time.Second

// Over slower links a node behind a cut is marked as failed: see "Networks" in docs/limits.md.
const maxZoneTrip = 10 * time.Millisecond

// Over slower links a starting node does not hear its peers in time.
const maxStartTrip = 40 * time.Millisecond

// renewalLimit is how long a member waits before it replaces a second unreadable snapshot.
const renewalLimit = time.Minute

// isSingle reports whether a step waits until all other faults are over.
func (st Step) isSingle() bool {
	return slices.Contains([]Kind{
		KindClone, KindZones, KindDistant, KindCopy, KindReplace, KindMissing, KindDisplace,
		KindMissedJoin, KindGiveUp, KindOldCopy,
	}, st.Kind)
}

// singleFaults adds each of them to one schedule in four.
func (c *chance) singleFaults() {
	c.drawFrom(streamSingleFaults)
	add := func(kind Kind, hosts, peers []int, d time.Duration, what string) {
		if c.one(4) {
			c.Steps = append(c.Steps, Step{c.End(), kind, hosts, peers, d, what})
		}
	}
	wipe := func() string { return []string{"", byWipe}[c.IntN(2)] }
	add(KindClone, c.some(1), nil, c.between(0, 4000), wipe())
	if all := c.Perm(c.Hosts + c.Spares); len(all) >= 3 && c.Trip <= maxZoneTrip {
		k := 2 + c.IntN(len(all)/3) // a zone of one host, a small zone, and a large one
		add(KindZones, all[k:], all[1:k], c.between(3000, 6000), "")
	}
	add(KindDistant, c.some(1), nil, []time.Duration{50, 90, 125, 130}[c.IntN(4)]*time.Millisecond,
		wipe())
	add(KindCopy, c.some(1), nil, 0, wipe())
	add(KindReplace, c.some(1), nil, []time.Duration{0, c.between(0, 3000)}[c.IntN(2)], "")
	add(KindMissing, c.some(1), nil, 0, "")
	add(KindDisplace, c.some(1), nil, 0, "")
	if c.Spares > 0 {
		add(KindMissedJoin, []int{c.IntN(c.Hosts)}, []int{c.spare()}, 0, "")
	}
	if c.Trip <= maxStartTrip {
		add(KindGiveUp, c.some(1), nil, 0, "")
	}
	add(KindOldCopy, c.some(1), nil, 0, "")
}

// PlaySingleFaults plays them in a cluster that has settled, and lets it settle after each.
func (n *Nemesis) PlaySingleFaults() {
	for _, st := range n.schedule.Steps {
		if !st.isSingle() || len(n.Wrong()) > 0 {
			continue
		}
		n.c.Deadly.Disarm()
		n.note("%s: %s", st, n.do(st))
		if err := n.c.SettleAround(time.Minute, n.look); err != nil {
			n.complain("%v", err)
		}
	}
}

// await is Until, and looks at the nodes meanwhile.
func (n *Nemesis) await(limit time.Duration, cond func() bool) bool {
	return sim.Until(limit, func() bool { n.look(); return cond() })
}

// inAnyMap reports whether cond holds for a node in the map of some host of the clients' cluster.
func (n *Nemesis) inAnyMap(cond func(*slotmap.Node) bool) bool {
	return slices.ContainsFunc(n.Hosts(), func(h int) bool {
		return n.atHome(h) && slices.ContainsFunc(n.c.Node(h).Map().Nodes(), cond)
	})
}

// hasPeers reports whether a host is in the clients' cluster, and is not all of it.
func (n *Nemesis) hasPeers(h int) bool { return n.atHome(h) && len(n.c.Node(h).Map().Nodes()) > 1 }

// replicasOf lists the running replicas of a master in the clients' cluster.
func (n *Nemesis) replicasOf(master int) []int {
	return slices.DeleteFunc(n.c.AllBut(master), func(h int) bool {
		return !n.atHome(h) || n.masterOf(h) != master
	})
}

// insist repeats a command until it succeeds, and complains if it never does.
func (n *Nemesis) insist(h int, words ...string) bool {
	var err error
	if !n.await(singleLimit, func() bool { err = n.c.Call(h, words...).Err; return err == nil }) {
		n.complain("host %d refuses %s: %v", h, strings.Join(words, " "), err)
	}
	return err == nil
}

// copyMachine returns a further machine with a copy of a host's files. Clients do not know it.
func (n *Nemesis) copyMachine(st Step, h int) *sim.Host {
	name, original := "10.255.0."+strconv.Itoa(h+1), n.c.Hosts[h]
	machine := &sim.Host{Name: name, Disk: original.Disk.Copy(), Args: original.Args}
	if st.What == byWipe {
		n.c.WipeHost(machine, false)
	}
	for _, other := range n.c.Hosts {
		n.c.Net.Delay(name, other.Name, n.schedule.Trip)
		n.c.Net.Delay(other.Name, name, n.schedule.Trip)
	}
	return machine
}

func (n *Nemesis) cutOff(machine *sim.Host) {
	for _, other := range n.c.Hosts {
		n.c.Net.CutBoth(machine.Name, other.Name)
	}
}

func isCopy(err error) bool {
	return err != nil && strings.Contains(err.Error(), "files are a copy")
}

// clone starts a copy of a host's files on a machine whose network comes up late. The copy has to
// end itself, and must never get into a map.
func (n *Nemesis) clone(st Step, h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	clone := n.copyMachine(st, h)
	n.cutOff(clone)
	if err := n.c.StartOn(clone, h); err != nil {
		n.complain("the clone of host %d cannot be started: %v", h, err)
		return "failed"
	}
	defer clone.Node.Kill()
	n.pass(time.Now().Add(st.D))
	n.c.Net.HealAll()
	listed := func() bool {
		return n.inAnyMap(func(m *slotmap.Node) bool { return m.Host == clone.Name })
	}
	n.await(singleLimit, func() bool { return listed() || clone.Node.Err() != nil })
	if err := clone.Node.Err(); listed() {
		n.complain("the clone of host %d has taken its place", h)
	} else if !isCopy(err) {
		n.complain("the clone of host %d has not ended as a copy: %v", h, err)
	}
	return "done"
}

// startCopy starts a copy of a host's files that reaches all nodes.
func (n *Nemesis) startCopy(st Step, h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	n.c.Call(h, "CLUSTER", "SAVECONFIG") // the files of a node that has just joined list no peers
	n.checkRefused(n.copyMachine(st, h), h)
	return "done"
}

// restoreOldCopy starts a host on a copy of its files from before its latest start. The node has to
// end itself. Then it gets its own files back, and no acknowledged write may be missing.
func (n *Nemesis) restoreOldCopy(h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	n.c.Call(h, "CLUSTER", "SAVECONFIG")
	host := n.c.Hosts[h]
	own, old := host.Disk, host.Disk.Copy()
	n.stop(h)
	n.restart(h)
	if err := n.c.SettleAround(time.Minute, n.look); err != nil {
		n.complain("%v", err)
		return "failed"
	}
	n.c.Kill(h)
	host.Disk = old
	err := n.c.Start(h)
	if err == nil { // without n.look, which would restart it
		sim.Until(singleLimit, func() bool { err = host.Node.Err(); return err != nil })
	}
	if !isCopy(err) {
		n.complain("an old copy of host %d has not ended as a copy: %v", h, err)
	}
	n.c.Kill(h)
	host.Disk = own
	return n.start(h)
}

// checkRefused starts a second process of a host's node. The start itself has to fail: a process
// that ends later may have voted and served.
func (n *Nemesis) checkRefused(machine *sim.Host, h int) {
	err := n.c.StartOn(machine, h)
	if err == nil {
		machine.Node.Kill()
	}
	if !isCopy(err) {
		n.complain("a second process of host %d is not refused at its start: %v", h, err)
	}
}

// replace has a host rejoin under a new address and without its data, while its old machine runs
// behind a cut. When that heals the old process has to end, and must not start again. If the new
// one ends, supervise complains.
func (n *Nemesis) replace(st Step, h int) string {
	switch {
	case slices.Contains(n.schedule.Args, "--bind"):
		return "it listens at its first address only"
	case !n.hasPeers(h) || !n.canLose(h):
		return "a group could not bear it"
	}
	n.c.Call(h, "CLUSTER", "SAVECONFIG")
	n.kill([]int{h})
	old := n.copyMachine(st, h)
	old.MoveTo(n.c.IP(h))
	n.emptyDisk(h)
	n.c.Move(h)
	n.cutOff(old)
	defer n.c.Net.HealAll()
	if err := n.c.StartOn(old, h); err != nil {
		n.complain("the old machine of host %d cannot be started: %v", h, err)
		return "failed"
	}
	n.restart(h)
	if !n.await(singleLimit, func() bool {
		return n.atHome(h) && n.c.Node(h).Map().ByServerID(n.c.Node(h).ServerID()) != nil
	}) {
		n.complain("the new machine of host %d does not rejoin", h)
	}
	n.pass(time.Now().Add(st.D))
	n.c.Net.HealAll()
	if !n.await(singleLimit, func() bool { return old.Node.Err() != nil }) {
		n.complain("the old machine of host %d goes on beside the new one", h)
	}
	old.Node.Kill()
	old.Node = nil
	if err := n.c.SettleAround(time.Minute, n.look); err != nil {
		n.complain("%v", err)
	} else if n.schedule.Trip <= maxStartTrip {
		n.checkRefused(old, h)
	}
	return "done"
}

// displace runs a new node at the address of a master, which is down with its replicas. All nodes
// have to stop naming that address. The clients cannot reach it, since they would remember it.
func (n *Nemesis) displace(h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	h = n.masterOf(h)
	shard := append(n.replicasOf(h), h)
	n.kill(shard)
	for _, member := range shard {
		defer n.restart(member)
	}
	other := n.copyMachine(Step{}, h)
	other.Disk = n.c.NewDisk()
	other.MoveTo(n.c.IP(h))
	other.Args = append(slices.Clone(other.Args), "--bind", other.Addr())
	n.c.Net.CutBoth(other.Name, sim.ClientHost)
	defer n.c.Net.HealAll()
	if err := n.c.StartOn(other, h); err != nil {
		n.complain("no node can be started at the address of host %d: %v", h, err)
		return "failed"
	}
	defer other.Node.Kill()
	if err := n.c.CallFrom(other.Name, h, "CLUSTER", "ADDSLOTS", "0").Err; err != nil {
		n.complain("the node at the address of host %d takes no slot: %v", h, err)
		return "failed"
	}
	endpoint := other.Addr() + " " + strconv.Itoa(sim.ClientPort)
	names := func(peer int) bool {
		return n.atHome(peer) &&
			strings.Contains(n.c.Call(peer, "CLUSTER", "SLOTS").Value.String(), endpoint)
	}
	if !n.await(singleLimit, func() bool { return !slices.ContainsFunc(n.Hosts(), names) }) {
		n.complain("clients are sent to the address that host %d has lost to another cluster", h)
	}
	return "done"
}

// loseSnapshot takes the newest snapshot from the master of a host's group, and the data from a
// replica, which has to catch up. The clients pause, or the next snapshot would soon be due anyway.
func (n *Nemesis) loseSnapshot(h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	master := n.masterOf(h)
	replica := slices.IndexFunc(n.Hosts(), func(o int) bool {
		return o != master && n.atHome(o) && n.masterOf(o) == master && n.canLose(o)
	})
	if replica < 0 {
		return "the group could not bear it"
	}
	before, _ := n.c.Pace.Now()
	n.c.Pace.Set(time.Hour)
	defer n.c.Pace.Set(before)
	if err := n.c.Call(master, "SAVE").Err; err != nil {
		return err.Error()
	}
	missing := &n.c.Hosts[master].Snapshots.Missing
	defer missing.Store(0)
	for _, g := range n.c.Node(master).Groups() {
		if g.Kind == cluster.GroupData {
			missing.Store(g.SnapshotIndex)
		}
	}
	how := n.wipe(replica)
	n.restart(replica)
	if err := n.c.SettleAround(renewalLimit+singleLimit, n.look); err != nil {
		n.complain("host %d has lost a snapshot: %v", master, err)
	}
	return how
}

// missJoin lets a spare join while a host is down. The host comes back when all the nodes that it
// knows are down. It has to learn of the spare, which may need its vote.
func (n *Nemesis) missJoin(h, spare int) string {
	if n.atHome(spare) {
		if err := n.c.Call(h, "CLUSTER", "FORGET", string(n.c.Node(spare).Self())).Err; err != nil {
			return err.Error()
		}
		if err := n.c.SettleAround(time.Minute, n.look); err != nil {
			n.complain("%v", err)
			return "failed"
		}
	}
	if !n.atHome(h) || len(n.c.Node(h).MetaVoters()) < 3 {
		return "the metadata group could not bear it"
	}
	n.kill([]int{h})
	defer n.do(Step{Kind: KindStart, Hosts: n.Hosts()})
	contact := n.c.IP(slices.IndexFunc(n.Hosts(), n.atHome))
	var refusal error // the spare may have keys of its own
	if !n.await(singleLimit, func() bool {
		refusal = n.c.Call(spare, "CLUSTER", "MEET", contact, strconv.Itoa(sim.ClientPort)).Err
		return refusal != nil || n.atHome(spare)
	}) || refusal != nil {
		return fmt.Sprintf("the spare has not joined: %v", refusal)
	}
	joined := n.c.Node(spare).ServerID()
	n.kill(n.c.AllBut(spare))
	n.restart(h)
	if !n.await(singleLimit, func() bool {
		return n.atHome(h) && n.c.Node(h).Map().ByServerID(joined) != nil
	}) {
		n.complain("host %d does not learn that host %d has joined", h, spare)
	}
	return "done"
}

// giveUpReplicas kills a master's replicas, which are a majority of its group. An operator goes on
// without them, and then they start again. They have to begin anew, and are added again. The master
// has all writes, so this recovery excuses nothing: if they serve, the usual checks find it.
func (n *Nemesis) giveUpReplicas(h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	n.awaitSteadyVotes(h)
	master := n.masterOf(h)
	lost := n.replicasOf(master)
	if len(lost) < 2 {
		return "its replicas are no majority"
	}
	var ids []slotmap.NodeID
	for _, o := range lost {
		n.c.Call(o, "CLUSTER", "SAVECONFIG")
		ids = append(ids, n.c.ID(o))
	}
	n.kill(lost)
	ok := n.recover(master, ids)
	for _, id := range ids {
		ok = ok && n.insist(master, "CLUSTER", "FORGET", string(id))
	}
	n.do(Step{Kind: KindStart, Hosts: lost})
	if !ok {
		return "failed"
	}
	if !n.await(singleLimit, func() bool {
		return !slices.ContainsFunc(lost, func(o int) bool {
			up := n.c.Node(o) // one that asks to rejoin would take MEET for done
			return up == nil || len(up.Map().Nodes()) > 1
		})
	}) {
		n.complain("hosts %v do not learn that they are forgotten", lost)
		return "failed"
	}
	for _, o := range lost {
		n.insist(o, "CLUSTER", "MEET", n.c.IP(master), strconv.Itoa(sim.ClientPort))
		n.insist(o, "CLUSTER", "REPLICATE", string(n.c.Node(master).Self()))
	}
	return "done"
}

// recover repeats PREPARE and COMMIT until they succeed, and complains if they never do.
func (n *Nemesis) recover(h int, lost []slotmap.NodeID) bool {
	var err error
	if !n.await(singleLimit, func() bool {
		var plan sim.Plan
		if plan, err = n.c.Prepare(h, lost); err == nil {
			n.note("host %d has made %s", h, strings.Join(plan.Lines, " | "))
			err = n.c.Commit(plan)
			n.proxies.noteRecovery()
		}
		return err == nil
	}) {
		n.complain("host %d refuses to recover: %v", h, err)
	}
	return err == nil
}

// awaitSteadyVotes waits until the metadata group has had the same voters for a second. A cluster
// counts as settled while its leader is still spreading the votes.
func (n *Nemesis) awaitSteadyVotes(h int) {
	var voters []slotmap.NodeID
	since := time.Now()
	if !n.await(singleLimit, func() bool {
		if up := n.c.Node(h); up != nil && !slices.Equal(up.MetaVoters(), voters) {
			voters, since = up.MetaVoters(), time.Now()
		}
		return time.Since(since) > time.Second
	}) {
		n.complain("the votes of the metadata group keep moving")
	}
}

// cutZones puts the hosts into three zones, and cuts the links between two of them. The third one
// reaches all nodes, so none may be marked as failed.
func (n *Nemesis) cutZones(st Step) string {
	third := n.c.AllBut(slices.Concat(st.Hosts, st.Peers)...)
	if !slices.ContainsFunc(third, n.atHome) {
		return "the third zone is empty"
	}
	for zone, hosts := range [][]int{st.Hosts, st.Peers, third} {
		for _, h := range hosts {
			// It can fail while a node restarts its metadata member for a new node time-out.
			// SettleAround has waited for that, but only for the hosts in the map of host 0.
			if !n.insist(h, "CONFIG", "SET", "availability-zone", "new-"+strconv.Itoa(zone)) {
				return "failed"
			}
		}
	}
	old := func(m *slotmap.Node) bool { return !strings.HasPrefix(m.Zone, "new-") }
	if !n.await(time.Minute, func() bool { return !n.inAnyMap(old) && n.c.Scattered() == "" }) {
		n.complain("the cluster does not settle in its new zones: %s", n.c.Scattered())
		return "failed"
	}
	n.each(st.Hosts, st.Peers, n.c.Net.CutBoth)
	defer n.c.Net.HealAll()
	failed := func(m *slotmap.Node) bool { return m.Failed }
	if n.await(st.D, func() bool { return n.inAnyMap(failed) }) {
		n.complain("a node that the third zone reaches is marked as failed")
	}
	return "done"
}

// comeBackDistant restarts a node far from all others, under a new address or without its data. It
// has to get into the map while it is that far away.
func (n *Nemesis) comeBackDistant(st Step, h int) string {
	if !n.hasPeers(h) {
		return "it is alone"
	}
	one := []int{h}
	if st.What != byWipe || n.wipe(h) != "done" {
		if slices.Contains(n.schedule.Args, "--bind") {
			return "it listens at its first address only"
		}
		n.do(Step{Kind: KindMove, Hosts: one})
	}
	n.Delay(one, n.Hosts(), st.D)
	n.Delay(n.Hosts(), one, st.D)
	defer n.Delay(n.Hosts(), n.Hosts(), n.schedule.Trip)
	n.restart(h)
	back := func(m *slotmap.Node) bool {
		return n.atHome(h) && m.ServerID() == n.c.Node(h).ServerID() && m.Host == n.c.IP(h)
	}
	if !n.await(singleLimit, func() bool { return n.inAnyMap(back) }) {
		n.complain("host %d does not come back at round trips of %v", h, 2*st.D)
	}
	return "done"
}
