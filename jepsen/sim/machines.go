package sim

import (
	"bytes"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// entryCost is how long a host takes to apply an entry that contains a text.
type entryCost struct {
	text []byte
	time time.Duration
}

// SlowApply sets the entryCost of a host.
func (c *Cluster) SlowApply(host int, text string, d time.Duration) {
	c.Hosts[host].cost.Store(&entryCost{[]byte(text), d})
}

// wait lets the time pass that an entry takes; none if c is nil.
func (c *entryCost) wait(entry []byte) {
	if c != nil && bytes.Contains(entry, c.text) {
		time.Sleep(c.time)
	}
}

// Fill lets a host's disk have no space for some kinds of writes (memstore.Fault), to stores
// whose names begin with a prefix.
func (c *Cluster) Fill(host int, prefix string, kinds ...string) {
	c.Hosts[host].Disk.SetFault(func(what, name string) error {
		if slices.Contains(kinds, what) && strings.HasPrefix(name, prefix) {
			return syscall.ENOSPC
		}
		return nil
	})
}

// Hang makes all writes to a host's disk wait until resume is called. That is also what a log does
// on a disk that is full to the last byte.
func (c *Cluster) Hang(host int) (resume func()) {
	over := make(chan struct{})
	c.Hosts[host].Disk.SetFault(func(string, string) error { <-over; return nil })
	return sync.OnceFunc(func() { close(over) })
}

// CutPower lets hosts lose what they have not synced.
func (c *Cluster) CutPower(hosts ...int) {
	for _, h := range hosts {
		c.Hosts[h].Disk.PowerCut()
	}
	c.Kill(hosts...)
}

// SlowDisk makes every write of a host take d.
func (c *Cluster) SlowDisk(host int, d time.Duration) {
	c.Hosts[host].Disk.SetFault(func(string, string) error { time.Sleep(d); return nil })
}

// AddSpares starts hosts that are not in the cluster.
func (c *Cluster) AddSpares(n int) error {
	for range n {
		c.AddHost(len(c.Hosts), c.Hosts[0].Args)
		c.Hosts[len(c.Hosts)-1].Spare, c.Hosts[len(c.Hosts)-1].Newest = true, c.Hosts[0].Newest
		if err := c.Start(len(c.Hosts) - 1); err != nil {
			return err
		}
	}
	return nil
}

// MoveAway gives all links of some hosts a round trip.
func (c *Cluster) MoveAway(roundTrip time.Duration, hosts ...int) {
	for _, i := range hosts {
		for j := range c.Hosts {
			if i != j {
				c.Net.Delay(c.Name(i), c.Name(j), roundTrip/2)
				c.Net.Delay(c.Name(j), c.Name(i), roundTrip/2)
			}
		}
	}
}
