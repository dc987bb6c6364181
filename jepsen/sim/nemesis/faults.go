package nemesis

import (
	"slices"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
)

// fault adds a fault that begins at the given time, and its end.
func (c *chance) fault(at time.Duration) {
	if c.Spares > 0 && c.one(5) {
		c.spareMoves(at)
		return
	}
	faults := []struct {
		weight int
		f      func(at time.Duration)
	}{
		{5, c.killOne}, {3, c.killSome}, {1, c.killAll}, {2, c.stopOne}, {4, c.bounce}, {4, c.wipe},
		{3, c.isolate}, {3, c.oneWay}, {3, c.partition}, {2, c.flap}, {2, c.resetLinks},
		{3, c.slowLinks},
		{3, c.sleep}, {2, c.slowDisk}, {1, c.failDisk}, {4, c.failover}, {1, c.save},
		{1, c.leave}, {1, c.switchMaster}, {2, c.fade},
	}
	sum := 0
	for _, f := range faults {
		sum += f.weight
	}
	pick := c.IntN(sum)
	for _, f := range faults {
		if pick -= f.weight; pick < 0 {
			f.f(at)
			return
		}
	}
}

// down is how long a node stays down.
func (c *chance) down() time.Duration {
	if c.one(3) {
		return c.between(0, 300)
	}
	return c.between(300, 6000)
}

func (c *chance) killOne(at time.Duration) { c.kill(at, []int{c.anyHost()}) }

func (c *chance) killSome(at time.Duration) { c.kill(at, c.some(2+c.IntN(c.Hosts))) }

func (c *chance) killAll(at time.Duration) { c.kill(at, c.everybody(false)) }

// kill takes nodes down at once and brings them back one by one.
func (c *chance) kill(at time.Duration, hosts []int) {
	c.add(at, KindKill, hosts, nil, 0)
	for _, h := range hosts {
		c.add(at+c.down(), KindStart, []int{h}, nil, 0)
	}
}

// relocate lets nodes restart under new addresses now and then. They have names, or else nobody
// could find anybody after all have moved.
func (c *chance) relocate(length time.Duration) {
	c.drawFrom(streamAddresses)
	if !c.one(3) {
		if c.one(3) {
			c.Args = append(c.Args, "--bind", "*") // the nodes find out their own addresses
		}
		return
	}
	c.Args = append(c.Args, "--cluster-announce-hostname", sim.Itself+sim.Domain)
	for at := c.between(500, 20000); at < length; at += c.between(3000, 30000) {
		c.move(at)
	}
}

// move restarts some nodes under new addresses, one after the other or all at once.
func (c *chance) move(at time.Duration) {
	hosts := c.some(1 + c.IntN(c.Hosts))
	if c.one(3) {
		c.add(at, KindMove, hosts, nil, 0)
		for _, h := range hosts {
			c.add(at+c.down(), KindStart, []int{h}, nil, 0)
		}
		return
	}
	for _, h := range hosts {
		c.add(at, KindMove, []int{h}, nil, 0)
		at += c.between(0, 1000)
		c.add(at, KindStart, []int{h}, nil, 0)
		at += c.between(0, 4000)
	}
}

func (c *chance) stopOne(at time.Duration) {
	h := []int{c.anyHost()}
	c.add(at, KindStop, h, nil, 0)
	c.add(at+c.down(), KindStart, h, nil, 0)
}

// bounce restarts nodes at once, sometimes several times in a row.
func (c *chance) bounce(at time.Duration) {
	hosts := c.some(1 + c.IntN(2))
	for range 1 + c.IntN(3) {
		c.add(at, KindKill, hosts, nil, 0)
		c.add(at, KindStart, hosts, nil, 0)
		at += c.between(50, 1500)
	}
}

func (c *chance) wipe(at time.Duration) {
	h := []int{c.anyHost()}
	c.add(at, KindWipe, h, nil, 0)
	c.add(at+c.down(), KindStart, h, nil, 0)
}

// outlast keeps one host down until the others have dropped the entries that it needs. Meanwhile
// they are away for seconds, one after the other, so that witnesses are replaced. Then a host that
// may be the only other one with its data loses its disk, and the first one comes back.
func (c *chance) outlast(at time.Duration) {
	behind := c.IntN(c.Hosts)
	peer := (behind + c.Masters) % c.Hosts // of the same group, unless somebody has moved
	c.add(at, KindKill, []int{behind}, nil, 0)
	c.add(at, KindPace, nil, nil, 25*time.Millisecond)
	for _, h := range c.some(4) {
		if h == behind || h == peer {
			continue
		}
		at += c.between(1500, 4000)
		c.add(at, KindKill, []int{h}, nil, 0)
		at += c.between(1500, 4000)
		c.add(at, KindStart, []int{h}, nil, 0)
	}
	at += c.between(2000, 6000)
	c.add(at, KindPace, nil, nil, c.calm)
	c.add(at, KindWipe, []int{peer}, nil, 0)
	c.add(at, KindStart, []int{behind}, nil, 0)
	c.add(at+c.between(5000, 10000), KindStart, []int{peer}, nil, 0)
}

// isolate cuts a host off from all others, half the time from the clients too.
func (c *chance) isolate(at time.Duration) {
	h := c.anyHost()
	c.cutBoth(at, []int{h}, c.everybody(c.one(2), h))
}

func (c *chance) cutBoth(at time.Duration, a, b []int) {
	end := at + c.between(200, 6000)
	for range 2 {
		c.add(at, KindCut, a, b, 0)
		c.add(end, KindHeal, a, b, 0)
		a, b = b, a
	}
	if c.one(3) { // the connections do not outlive it
		c.add(end, KindReset, a, b, 0)
	}
}

// oneWay cuts one direction: a host is deaf, or mute, or does not reach another one.
func (c *chance) oneWay(at time.Duration) {
	h := c.anyHost()
	a, b := []int{h}, c.everybody(false, h)
	switch c.IntN(3) {
	case 0:
		a, b = b, a
	case 1:
		b = []int{(h + 1 + c.IntN(c.Hosts)) % (c.Hosts + c.Spares)}
	}
	c.add(at, KindCut, a, b, 0)
	c.add(at+c.between(200, 6000), KindHeal, a, b, 0)
}

// partition splits the cluster in two; the clients reach both sides.
func (c *chance) partition(at time.Duration) {
	all := c.Perm(c.Hosts + c.Spares)
	k := 1 + c.IntN(len(all)-1)
	c.cutBoth(at, all[:k], all[k:])
}

// fade delays what a host hears from the others, and then cuts it off. If it leads, the late
// answers make its majority seem newer than it is. Clients hurry, so that a stale read would show.
func (c *chance) fade(at time.Duration) {
	h := c.IntN(c.Hosts)
	one, others := []int{h}, c.everybody(false, h)
	end := at + c.between(600, 1500)
	c.add(at, KindDelay, others, one, []time.Duration{120, 250, 400}[c.IntN(3)]*time.Millisecond)
	c.add(end, KindCut, one, others, 0)
	c.add(end, KindPace, nil, nil, 2*time.Millisecond)
	c.add(end+c.between(800, 1500), KindPace, nil, nil, c.calm)
	end += c.between(1500, 4000)
	c.add(end, KindHeal, one, others, 0)
	c.add(end, KindDelay, others, one, c.Trip)
}

// flap cuts and heals a link over and over.
func (c *chance) flap(at time.Duration) {
	two := c.some(2)
	for range 3 + c.IntN(6) {
		end := at + c.between(50, 500)
		for i := range 2 {
			c.add(at, KindCut, two[i:i+1], two[1-i:2-i], 0)
			c.add(end, KindHeal, two[i:i+1], two[1-i:2-i], 0)
		}
		at = end + c.between(50, 500)
	}
}

func (c *chance) resetLinks(at time.Duration) {
	c.add(at, KindReset, c.some(1+c.IntN(c.Hosts)), c.everybody(c.one(2)), 0)
}

// slowLinks delays messages in one direction or both.
func (c *chance) slowLinks(at time.Duration) {
	a, b := c.some(1+c.IntN(c.Hosts)), c.everybody(c.one(2))
	end := at + c.between(500, 6000)
	for range 1 + c.IntN(2) {
		c.add(at, KindDelay, a, b, []time.Duration{5, 30, 120, 400}[c.IntN(4)]*time.Millisecond)
		c.add(end, KindDelay, a, b, c.Trip)
		a, b = b, a
	}
}

func (c *chance) sleep(at time.Duration) {
	c.add(at, KindSleep, []int{c.anyHost()}, nil,
		[]time.Duration{100, 250, 700, 2000, 5000}[c.IntN(5)]*time.Millisecond)
}

// SlowDisk lets every write take long; with the longest times the disk hangs.
func (c *chance) slowDisk(at time.Duration) {
	h := []int{c.anyHost()}
	c.add(at, KindDisk, h, nil, []time.Duration{20, 60, 250, 1500,
		5000}[c.IntN(5)]*time.Millisecond)
	c.add(at+c.between(500, 6000), KindDisk, h, nil, c.Disk)
}

func (c *chance) failDisk(at time.Duration) {
	h := []int{c.anyHost()}
	end := at + c.between(200, 2000)
	c.add(at, KindDiskFail, h, nil, 0)
	c.add(end, KindDisk, h, nil, c.Disk)
	c.add(end, KindStart, h, nil, 0)
}

func (c *chance) failover(at time.Duration) {
	kind := KindFailover
	if c.one(4) {
		kind = KindForce
	}
	c.add(at, kind, c.some(1+c.IntN(2)), nil, 0)
}

func (c *chance) save(at time.Duration) { c.add(at, KindSave, c.some(1+c.IntN(c.Hosts)), nil, 0) }

// leave lets a host of the cluster be forgotten, and come back as a replica after a while.
func (c *chance) leave(at time.Duration) {
	two := c.some(2)
	if two[0] == 0 { // the clients and the checks know the cluster by host 0
		two[0], two[1] = two[1], two[0]
	}
	h, other := two[:1], two[1:]
	c.add(at, KindForget, h, other, 0)
	for range 1 + c.IntN(2) {
		at += c.between(200, 5000)
		c.add(at, KindMeet, h, other, 0)
		c.add(at+c.between(100, 2000), KindReplicate, h, other, 0)
	}
}

// switchMaster tells a host to become a replica of another group, which only a replica can.
func (c *chance) switchMaster(at time.Duration) {
	two := c.some(2)
	c.add(at, KindReplicate, two[:1], two[1:], 0)
}

// spareMoves lets a spare host join, become a replica, and go, in any order.
func (c *chance) spareMoves(at time.Duration) {
	h, other := []int{c.spare()}, []int{c.IntN(c.Hosts)}
	for range 1 + c.IntN(3) {
		switch c.IntN(8) {
		case 0, 1:
			c.add(at, KindMeet, h, other, 0)
		case 2:
			c.add(at, KindMeet, other, h, 0)
		case 3, 4, 5:
			c.add(at, KindReplicate, h, other, 0)
		case 6:
			c.add(at, KindForget, h, other, 0)
		case 7:
			c.add(at, KindClear, h, nil, time.Duration(c.IntN(2)))
		}
		at += c.between(0, 1500)
	}
}

// administer lets operators of some clusters load functions, which makes joins large, change the
// node time-out everywhere at once, and remove a group of spares.
func (c *chance) administer(length time.Duration) {
	c.drawFrom(streamOperators)
	if !c.one(4) {
		return
	}
	for at := c.between(0, 10000); at < length; at += c.between(3000, 30000) {
		switch c.IntN(3) {
		case 0:
			c.add(at, KindLoad, []int{c.anyHost()}, nil, 0)
		case 1:
			c.add(at, KindTimeout, c.everybody(false), nil, c.between(600, 3000))
		default:
			c.disband(at)
		}
	}
}

// disband makes a group of two spares, with a slot. Then its replica goes to another master, and
// just then the one that is left is reset.
func (c *chance) disband(at time.Duration) {
	if c.Spares < 2 {
		return
	}
	first := c.IntN(2)
	master, replica := []int{c.Hosts + first}, []int{c.Hosts + 1 - first}
	other := []int{c.IntN(c.Hosts)}
	c.add(at, KindMeet, master, other, 0)
	c.add(at, KindMeet, replica, other, 0)
	at += c.between(500, 1500)
	c.add(at, KindGive, master, nil, 0)
	c.add(at, KindReplicate, replica, master, 0)
	at += c.between(500, 3000)
	c.add(at, KindReplicate, replica, other, 0)
	c.add(at+c.between(0, 100), KindClear, master, nil, 0)
}

// plant adds deadly entries to one schedule in eight: for all hosts, or for some. A group whose
// members are all held serves nothing until the end (addMemory). Half of the entries are followed
// by the loss of a disk, which may have had the only state from after the entry.
func (c *chance) plant(length time.Duration) {
	c.drawFrom(streamDeadly)
	if !c.one(8) {
		return
	}
	var times []time.Duration
	for range 1 + c.IntN(2) {
		hosts := c.everybody(false)
		if c.one(2) {
			hosts = c.some(1 + c.IntN(c.Hosts))
		}
		at := time.Duration(c.Int64N(int64(length)))
		c.add(at, KindPlant, hosts, nil, 0)
		times = append(times, at)
	}
	for _, at := range times {
		if c.one(2) {
			at += c.between(50, 4000)
			h := []int{c.IntN(c.Hosts)}
			c.add(at, KindWipe, h, nil, 0)
			c.add(at+c.down(), KindStart, h, nil, 0)
		}
	}
}

// doubleFaults hits groups in the middle of a burst, in one schedule of two: a data member is
// killed, or does not answer, and a moment later another one's disk is lost. Then only the witness
// has what was acknowledged between the two.
func (c *chance) doubleFaults(length time.Duration) {
	c.drawFrom(streamDoubleFault)
	if c.Hosts == c.Masters || c.one(2) {
		return
	}
	for range 1 + c.IntN(3) {
		at := time.Duration(c.Int64N(int64(length))).Round(time.Millisecond)
		first := c.IntN(c.Masters)
		second := first + c.Masters // of the same group, unless somebody has moved
		if second >= c.Hosts {
			continue
		}
		if c.one(2) {
			first, second = second, first
		}
		c.add(at, KindPace, nil, nil, 2*time.Millisecond)
		at += c.between(100, 500)
		if c.one(3) {
			c.add(at, KindSleep, []int{first}, nil, 700*time.Millisecond)
		} else {
			c.add(at, KindKill, []int{first}, nil, 0)
			c.add(at+c.between(100, 3000), KindStart, []int{first}, nil, 0)
		}
		at += c.between(0, 80)
		c.add(at, KindWipe, []int{second}, nil, 0)
		c.add(at+c.between(0, 500), KindPace, nil, nil, c.calm)
		c.add(at+c.down(), KindStart, []int{second}, nil, 0)
	}
}

// clocks lets wall clocks jump, forwards or back, in one schedule of four.
func (c *chance) clocks(length time.Duration) {
	c.drawFrom(streamClocks)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 5000); at < length; at += c.between(1000, 15000) {
		hosts := c.some(1 + c.IntN(2))
		wrong := []time.Duration{300 * time.Millisecond, 10 * time.Second, 2 * time.Hour}[c.IntN(3)]
		if c.one(2) {
			wrong = -wrong
		}
		c.add(at, KindClock, hosts, nil, wrong)
		c.add(at+c.between(200, 8000), KindClock, hosts, nil, 0)
	}
}

// lostPackets lets packets between nodes get lost, in one schedule of four. Unlike a delay, that
// has what goes over one connection overtake what goes over another one between the same nodes.
func (c *chance) lostPackets(length time.Duration) {
	c.drawFrom(streamLostPackets)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 5000); at < length; at += c.between(2000, 15000) {
		from, to := c.some(1+c.IntN(c.Hosts)), c.everybody(false)
		if c.one(2) {
			from, to = to, from
		}
		c.add(at, KindLose, from, to, []time.Duration{1, 5, 20}[c.IntN(3)])
		c.add(at+c.between(1000, 8000), KindLose, from, to, 0)
	}
}

// wrongMTU loses the large packets of some hosts, in one schedule of four, for long enough that
// leaders resign. The limit is so low that the clients' usual writes exceed it now and then.
func (c *chance) wrongMTU(length time.Duration) {
	c.drawFrom(streamWrongMTU)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 20000); at < length; at += c.between(30000, 60000) {
		from, to := c.some(1+c.IntN(c.Hosts)), c.everybody(false)
		c.add(at, KindMTU, from, to, 576)
		c.add(min(at+c.between(8000, 20000), length), KindMTU, from, to, 0)
	}
}

// firewalls drops the new connections to or from one host, in one schedule of four.
func (c *chance) firewalls(length time.Duration) {
	c.drawFrom(streamFirewalls)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 20000); at < length; at += c.between(30000, 60000) {
		from, to := c.everybody(false), c.some(1)
		if c.one(3) {
			from, to = to, from
		}
		c.add(at, KindFirewall, from, to, []time.Duration{closesBus, closesAll}[c.Seed%2])
		c.add(min(at+c.between(8000, 25000), length), KindFirewall, from, to, 0)
	}
}

// silence lets calls to dead hosts hang, in one schedule of four.
func (c *chance) silence() {
	c.drawFrom(streamSilence)
	if c.one(4) {
		c.add(0, KindSilence, nil, nil, 0)
	}
}

// names varies the schedules in which nodes move. In half of them DNS lags behind. In half, the
// nodes call each other by name all the time, not only when an address fails. In half, DNS is down
// now and then, for some hosts or for all.
func (c *chance) names(length time.Duration) {
	c.drawFrom(streamNames)
	directive := slices.Index(c.Args, "--cluster-announce-hostname")
	if directive < 0 {
		return
	}
	if c.one(2) {
		c.Args[directive] = "--cluster-announce-ip"
	}
	if c.one(2) {
		c.add(0, KindStaleDNS, nil, nil, c.between(500, 4000))
	}
	if c.one(2) {
		return
	}
	for at := c.between(500, 20000); at < length; at += c.between(25000, 50000) {
		hosts := c.everybody(false)
		if c.one(2) {
			hosts = c.some(1 + c.IntN(3))
		}
		c.add(at, KindNoDNS, hosts, nil,
			[]time.Duration{time.Millisecond, 5 * time.Second}[c.IntN(2)])
		c.add(min(at+c.between(3000, 20000), length), KindNoDNS, hosts, nil, 0)
	}
}

// fullDisks lets disks run full for a while, in one schedule of four.
func (c *chance) fullDisks(length time.Duration) {
	c.drawFrom(streamFullDisks)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 5000); at < length; at += c.between(2000, 20000) {
		hosts := c.some(1 + c.IntN(3))
		c.add(at, KindDiskFull, hosts, nil, 0)
		c.add(at+c.between(500, 6000), KindDisk, hosts, nil, c.Disk)
	}
}

// wrongBits damages files, in one schedule of four. Nobody notices that before they are read, so
// the node is started again, or another one, which may then need what this one has.
func (c *chance) wrongBits(length time.Duration) {
	c.drawFrom(streamWrongBits)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 10000); at < length; at += c.between(2000, 15000) {
		h := c.IntN(c.Hosts)
		c.add(at, KindDamage, []int{h}, nil, 0)
		at += c.between(0, 500)
		peer := []int{(h + c.Masters) % c.Hosts} // of the same group, unless somebody has moved
		switch c.IntN(3) {
		case 0:
			c.kill(at, []int{h})
		case 1:
			c.kill(at, peer)
		default:
			c.add(at, KindWipe, peer, nil, 0)
			c.add(at+c.between(0, 300), KindStart, peer, nil, 0)
		}
	}
}

// failedSyncs lets a single sync fail, and the power soon after, in one of four schedules that have
// losses of power. A disk that goes on failing would end even a node that overlooks one error.
func (c *chance) failedSyncs(length time.Duration) {
	c.drawFrom(streamFailedSyncs)
	if !c.has(KindPower) || !c.one(4) {
		return
	}
	for at := c.between(500, 10000); at < length; at += c.between(5000, 30000) {
		hosts := c.some(1 + c.IntN(2))
		c.burst(at)
		c.add(at, KindSyncFail, hosts, nil, 0)
		at += c.between(10, 600)
		c.add(at, KindPower, hosts, nil, 0)
		c.add(at, KindDisk, hosts, nil, c.Disk)
		c.add(at+c.down(), KindStart, hosts, nil, 0)
	}
}

// lateFailovers lets a master's TimeoutNow come about when its replica begins an election by
// itself, in one schedule of four. Half the time another host is told to join the group just then.
func (c *chance) lateFailovers(length time.Duration) {
	c.drawFrom(streamLateFailovers)
	if c.Hosts == c.Masters || !c.one(4) {
		return
	}
	election := 500 // ms
	if i := slices.Index(c.Args, "--cluster-node-timeout"); i >= 0 {
		timeout, _ := strconv.Atoi(c.Args[i+1])
		election = timeout / 2
	}
	for at := c.between(500, 10000); at < length; at += c.between(3000, 15000) {
		h := c.Masters + c.IntN(c.Hosts-c.Masters)
		one, others := []int{h}, c.everybody(false, h)
		if c.one(2) {
			c.add(at-c.between(0, 300), KindReplicate, []int{c.anyHost()}, one, 0)
		}
		c.add(at, KindDelay, others, one, max(c.Trip, 2*leasePoll))
		c.add(at, KindLateFailover, one, nil, c.between(election/2, election*5/4))
		c.add(at+leaseWait, KindDelay, others, one, c.Trip)
	}
}
