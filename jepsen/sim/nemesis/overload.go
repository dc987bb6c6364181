package nemesis

import (
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/workload"
)

// Most clients of a schedule write little, and computing takes no virtual time, so a member that
// runs is hardly ever behind. An overload makes it so: clients flood one slot with many writes or
// with large ones, while some hosts are far away, have a narrow link, or apply slowly.

// overloads adds floods to one schedule in six, each with a fault at its height.
func (c *chance) overloads(length time.Duration) {
	c.drawFrom(streamOverloads)
	if !c.one(6) {
		return
	}
	if i := slices.Index(c.Args, "--raft-snapshot-entries"); i >= 0 && !c.one(3) {
		c.Args = slices.Delete(c.Args, i, i+4) // members catch up by the log, not by snapshots
	}
	for at := c.between(500, 15000); at < length; at += c.between(10000, 40000) {
		kind, d := []Kind{KindFlood, KindBulk}[c.IntN(2)], c.between(1000, 4000)
		c.Steps = append(c.Steps,
			Step{At: at, Kind: kind, D: d, What: workload.Tag(c.IntN(workload.Tags))})
		c.hinder(at, at+d+c.between(0, 5000))
		c.fault(at + d - c.between(0, 500))
	}
}

// shortDisks leaves some hosts short of space in every other flood of large values. Their members
// compact their logs, and remove the older snapshot before they write the next.
func (c *chance) shortDisks() {
	c.drawFrom(streamShortDisks)
	for _, st := range c.Steps {
		if st.Kind == KindBulk && c.one(2) {
			c.add(st.At, KindDiskLow, c.some(1+c.IntN(c.Hosts)), nil, 0)
		}
	}
}

// hinder lets some hosts fall behind during a flood.
func (c *chance) hinder(at, end time.Duration) {
	hosts, all := c.some(1+c.IntN(c.Hosts/2)), c.everybody(false)
	switch c.IntN(3) {
	case 0:
		c.add(at, KindDelay, all, hosts, c.between(30, 150))
		c.add(end, KindDelay, all, hosts, c.Trip)
	case 1:
		c.add(at, KindNarrow, all, hosts, []time.Duration{50, 500}[c.IntN(2)])
		c.add(end, KindNarrow, all, hosts, 0)
	default:
		c.add(at, KindSlowApply, hosts, nil, c.between(1, 20))
		c.add(end, KindSlowApply, hosts, nil, 0)
	}
}

// A node closes its members when it stops, and closes and opens them for a new node time-out. That
// hardly ever meets a busy member by chance, since computing takes no virtual time. The steps here
// make a member busy first.

// longEntry is how long an entry takes that outlasts the closing of its member.
const longEntry = 6 * time.Second

// reopenings closes the members of a busy host, in one schedule of four.
func (c *chance) reopenings(length time.Duration) {
	c.drawFrom(streamReopenings)
	if !c.one(4) {
		return
	}
	for at := c.between(500, 10000); at < length; at += c.between(15000, 40000) {
		h := c.some(1)
		if c.Hosts > c.Masters && !c.one(4) {
			h[0] = c.Masters + c.IntN(c.Hosts-c.Masters) // a replica, unless it has been elected
		}
		at = c.makeBusy(at, h) + c.between(200, 1500)
		if c.one(3) {
			c.add(at, KindStop, h, nil, 0)
			c.add(at+c.down(), KindStart, h, nil, 0)
		} else {
			c.add(at, KindTimeout, h, nil, c.between(1001, 1999))
		}
	}
}

// makeBusy has a host apply slowly, load a snapshot, or lack space. It returns when that begins. It
// lasts long, as a node delays its reopening by a second for each node before it in the map.
func (c *chance) makeBusy(at time.Duration, h []int) time.Duration {
	span := c.between(8000, 14000)
	switch c.IntN(3) {
	case 0:
		cost := []time.Duration{c.between(100, 500), longEntry}[c.IntN(2)]
		c.burst(at)
		c.add(at, KindSlowApply, h, nil, cost)
		c.add(at+span-cost, KindSlowApply, h, nil, 0)
		c.add(at+span, KindPace, nil, nil, c.calm) // the schedule lasts until the last entry ends
	case 1: // without its data it needs the master's snapshot
		c.add(at, KindSave, c.everybody(false), nil, 0)
		at += 500 * time.Millisecond
		c.add(at, KindWipe, h, nil, 0)
		c.add(at, KindStart, h, nil, 0)
		c.add(at, KindSlowLoad, h, nil, span)
		c.add(at+span, KindSlowLoad, h, nil, 0)
		at += time.Second
	default:
		c.add(at, KindDiskFull, h, nil, 0)
		c.add(at+span, KindDisk, h, nil, c.Disk)
	}
	return at
}

// checkClosedMembers complains of one that goes on loading: its node would have the keys twice.
func (n *Nemesis) checkClosedMembers() {
	for h, host := range n.c.Hosts {
		if host.Snapshots.ReadLate.Swap(false) {
			n.complain("a closed member of host %d goes on reading a snapshot", h)
		}
	}
}
