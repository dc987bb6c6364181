package nemesis

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/slotmap"
)

// do does one step and says how it went.
func (n *Nemesis) do(st Step) string {
	net := n.c.Net
	switch st.Kind {
	case KindKill:
		n.kill(st.Hosts)
	case KindPower:
		n.cutPower(st.Hosts)
	case KindMove:
		n.kill(st.Hosts)
		for _, h := range st.Hosts {
			n.c.Move(h)
		}
	case KindCut:
		n.each(st.Hosts, st.Peers, net.Cut)
	case KindHeal:
		n.each(st.Hosts, st.Peers, net.Heal)
	case KindReset:
		n.each(st.Hosts, st.Peers, net.Reset)
	case KindTunnels:
		return n.breakTunnels(st)
	case KindPace:
		n.c.Pace.Set(st.D)
	case KindDelay:
		n.Delay(st.Hosts, st.Peers, st.D)
	case KindLose:
		n.lose(st.Hosts, st.Peers, float64(st.D)/100)
	case KindMTU:
		n.loseLarge(st.Hosts, st.Peers, int(st.D))
	case KindFirewall:
		ports := map[time.Duration][]int{closesBus: {sim.BusPort},
			closesAll: {sim.BusPort, sim.ClientPort}}[st.D]
		n.each(st.Hosts, st.Peers, func(a, b string) { net.DropDials(a, b, ports...) })
		if st.D == closesAll { // or the open connections would hide it
			n.each(st.Hosts, st.Peers, net.Reset)
		}
	case KindStaleDNS:
		n.c.DNSLag = st.D
	case KindNoDNS:
		for _, h := range st.Hosts {
			n.c.Hosts[h].NoDNS.Store(int64(st.D))
		}
	case KindSilence:
		n.c.SilenceDeadHosts()
	case KindNarrow:
		n.narrow(st.Hosts, st.Peers, int(st.D)<<10)
	case KindFlood:
		n.load.Flood(st.What, st.D)
	case KindBulk:
		n.load.Bulk(st.What, st.D)
	case KindPlant:
		return n.plant(st.Hosts)
	case KindZones:
		return n.cutZones(st)
	case KindAmbush:
		return n.addAmbush(st)
	case KindWork:
		if err := n.work.Begin(st.What, n.schedule.has(KindClock), n.proxies.ports()); err != nil {
			n.complain("%v", err)
		}
	default:
		how := "done"
		for _, h := range st.Hosts {
			how = n.doTo(st, h)
		}
		return how
	}
	return "done"
}

// plant writes a key whose entry is deadly for some hosts.
func (n *Nemesis) plant(hosts []int) string {
	n.planted++
	key := "deadly:" + strconv.Itoa(n.planted) + ":"
	master := n.c.Master(slotmap.KeySlot([]byte(key)))
	if master < 0 {
		return "nobody takes it"
	}
	n.c.Plant(key, hosts...)
	n.Command(master, "SET", key, "1")
	return "sent"
}

// doTo does a step that concerns one host.
func (n *Nemesis) doTo(st Step, h int) string {
	switch st.Kind {
	case KindStart:
		return n.start(h)
	case KindStop:
		n.stop(h)
	case KindWipe:
		return n.wipe(h)
	case KindDisk:
		n.SetDisk(h, st.D)
	case KindSlowApply:
		n.c.SlowApply(h, "", st.D)
	case KindSlowLoad:
		n.c.Hosts[h].Snapshots.ReadTime.Store(int64(st.D))
	case KindDiskFail:
		n.failDisk(h)
	case KindSyncFail:
		n.failSync(h)
	case KindDiskFull:
		n.fillDisk(h)
	case KindDiskLow:
		n.c.Hosts[h].Short.Store(true)
	case KindDamage:
		n.c.Hosts[h].Disk.Damage()
	case KindClock:
		n.c.SetClock(h, st.D)
	case KindSleep:
		n.Command(h, "DEBUG", "SLEEP", seconds(st.D))
	case KindFailover:
		n.Command(h, "CLUSTER", "FAILOVER")
	case KindLateFailover:
		return n.lateFailover(h, st.D)
	case KindForce:
		n.Command(h, "CLUSTER", "FAILOVER", "FORCE")
	case KindSave:
		n.Command(h, "BGSAVE")
	case KindLoad:
		n.Command(h, "FUNCTION", "LOAD", "REPLACE", "#!lua name=large\n--"+
			strings.Repeat("x", 1<<17)+"\nredis.register_function('f', function() end)")
	case KindTimeout:
		ms := strconv.FormatInt(st.D.Milliseconds(), 10)
		n.Command(h, "CONFIG", "SET", "cluster-node-timeout", ms)
	case KindMeet:
		return n.meet(h, st.Peers[0])
	case KindClone:
		return n.clone(st, h)
	case KindCopy:
		return n.startCopy(st, h)
	case KindOldCopy:
		return n.restoreOldCopy(h)
	case KindReplace:
		return n.replace(st, h)
	case KindDisplace:
		return n.displace(h)
	case KindMissing:
		return n.loseSnapshot(h)
	case KindMissedJoin:
		return n.missJoin(h, st.Peers[0])
	case KindGiveUp:
		return n.giveUpReplicas(h)
	case KindDistant:
		return n.comeBackDistant(st, h)
	case KindTakeover, KindRecover, KindRecoverAll:
		n.due = append(n.due, dueIncident{Step: st})
		return "it waits"
	case KindReplicate, KindForget, KindClear, KindGive, KindMigrate, KindReshard, KindClaim:
		return n.member(st, h)
	}
	return "done"
}

// How often, and for how long, lateFailover looks at a master's lease.
const leasePoll, leaseWait = 2 * time.Millisecond, time.Second

// lateFailover sends CLUSTER FAILOVER to a host. When its master's lease ends, TimeoutNow is on its
// way, if the link takes longer than leasePoll. The link is then cut for d.
func (n *Nemesis) lateFailover(h int, d time.Duration) string {
	if !n.atHome(h) || n.masterOf(h) == h {
		return "it has no master"
	}
	from := n.masterOf(h)
	master := n.c.Node(from)
	leased := func(slot uint16) bool { _, ok := master.HoldsLease(slot); return ok }
	n.Command(h, "CLUSTER", "FAILOVER")
	n.Commands.Go(func() {
		for began := time.Now(); slices.ContainsFunc(n.owners.Slots,
			leased); time.Sleep(leasePoll) {
			if time.Since(began) >= leaseWait || n.healed.Load() {
				return
			}
		}
		n.c.Net.Cut(n.name(from), n.name(h))
		time.Sleep(d)
		n.c.Net.Heal(n.name(from), n.name(h))
	})
	return "sent"
}

// meet joins the clusters of two hosts. One of the hosts must be in the clients' cluster and stay
// there: clients would take any other cluster for a part of theirs.
func (n *Nemesis) meet(h, other int) string {
	switch stays, otherStays := n.staysHome(h), n.staysHome(other); {
	case n.isLost(h) || n.isLost(other):
		return "one of them is lost"
	case !stays && !otherStays:
		return "they would be another cluster, which the clients would take for this one"
	case !stays:
		n.received[other] = time.Now()
	case !otherStays:
		n.received[h] = time.Now()
	}
	n.met[h], n.met[other] = true, true
	n.Command(h, "CLUSTER", "MEET", n.c.IP(other), strconv.Itoa(sim.ClientPort))
	return "done"
}

// receives reports whether another host may still be joining the clients' cluster through this one.
func (n *Nemesis) receives(h int) bool { return time.Since(n.received[h]) < leaveLimit }

// staysHome reports whether a host is in the clients' cluster and was not told to leave it.
func (n *Nemesis) staysHome(h int) bool {
	return n.atHome(h) && time.Since(n.leaves[h]) >= leaveLimit
}

// atHome reports whether a host is in the cluster that the clients write to: spares are not, nor
// who was forgotten, nor a victim of an incident.
func (n *Nemesis) atHome(h int) bool {
	node := n.c.Hosts[h].Node
	return node != nil && !n.isLost(h) &&
		(n.homes[node.Map().ClusterID] || node.Map().Succeeds(n.home))
}

// member does a step of a spare host's membership.
func (n *Nemesis) member(st Step, h int) string {
	node := n.c.Hosts[h].Node
	if node == nil {
		return "it is down"
	}
	if n.isLost(h) || slices.ContainsFunc(st.Peers, n.isLost) {
		return "it is lost"
	}
	if st.Kind == KindForget || st.Kind == KindClear {
		if n.giving.Load() && n.taker == h {
			return "it is to get a slot, with which it would be a cluster of its own"
		}
		if n.receives(h) {
			return "another one may just be joining the cluster through it"
		}
		n.leaves[h] = time.Now()
	}
	switch st.Kind {
	case KindGive:
		return n.give(h)
	case KindMigrate:
		return n.migrate(slotOf(st), h, st.D)
	case KindReshard:
		return n.reshardMoved(h, st.D)
	case KindClaim:
		return n.claimAll(h)
	case KindForget:
		n.Command(st.Peers[0], "CLUSTER", "FORGET", string(node.Self()))
	case KindReplicate:
		m := node.Map()
		other := n.c.Hosts[st.Peers[0]].Node
		if other == nil || m.Node(other.Self()) == nil {
			return "it does not know the other one"
		}
		if other.Map().ClusterID != m.ClusterID && m.ByServerID(other.ServerID()) == nil {
			return "the other one has left: its place is taken with a TAKEOVER only"
		}
		master := slotmap.NodeID("")
		if g := m.GroupOf(other.Self()); g != nil {
			master = g.Leader
		}
		n.Command(h, "CLUSTER", "REPLICATE", string(master))
	default:
		if len(node.Map().Nodes()) > 1 && !n.canReset(h) {
			return "a group could not bear it"
		}
		words := []string{"CLUSTER", "RESET"}
		if st.D > 0 {
			words = append(words, "HARD")
		}
		n.Command(h, words...)
	}
	return "sent"
}

// wipe kills a node and empties its data directory, if every group that it votes in keeps a
// majority whose disks are whole. Redoubt promises no more than that.
func (n *Nemesis) wipe(h int) string {
	if n.c.Hosts[h].Node == nil {
		return "it is down"
	}
	if !n.canLose(h) {
		return "a group could not bear it"
	}
	if n.receives(h) {
		return "another one may just be joining the cluster through it"
	}
	n.kill([]int{h})
	n.emptyDisk(h)
	return "done"
}

// emptyDisk empties the data directory of a host whose node is down, and ends its disk's faults.
func (n *Nemesis) emptyDisk(h int) {
	n.c.Wipe(h, false)
	delete(n.ids, h)
	n.SetDisk(h, n.schedule.Disk)
}
