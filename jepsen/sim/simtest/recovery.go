package simtest

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Watch has clients write, and samples the owners of slots, while a scenario plays. The result ends
// the scenario: it heals the network, starts all hosts that are not lost, and forgets the lost
// ones. Then it checks what every recovery has to keep: no acknowledged write is gone, no slot has
// had two owners, and no node has deleted the last copy of a key. c.Losses.Excuse makes exceptions
// from the first two.
func Watch(t *testing.T, c *sim.Cluster) (check func()) {
	t.Helper()
	load := sim.StartLoad(c, 3, 1)
	load.GuardLastCopies()
	owners := &sim.Owners{Leaders: make(map[node.Leadership]string)}
	m := c.Node(c.Running()[0]).Map()
	for _, g := range m.Groups() {
		for _, r := range m.Ranges(g.ID) {
			owners.Slots = append(owners.Slots, r.Start, r.End)
		}
	}
	sampler := sample(func() { owners.Look(c) })
	c.Loads = append(c.Loads, sampler)
	Await(t, "the first writes", func() bool { return load.Acked() > 100 })
	return func() {
		t.Helper()
		c.Net.HealAll()
		for h, host := range c.Hosts {
			if host.Node == nil && !host.Lost.Load() {
				Restart(t, c, h)
			}
		}
		forgetLost(t, c)
		Finish(t, c, load)
		sampler.Stop()
		for _, w := range owners.Wrong {
			t.Error(w)
		}
	}
}

// sampler stops a goroutine that looks at the cluster.
type sampler func()

func (s sampler) Stop() { s() }

// sample calls look again and again. Its odd period keeps it from waking in the same instant as the
// test, which starts and kills nodes without a lock.
func sample(look func()) sampler {
	ticker, stop := time.NewTicker(20*time.Millisecond+time.Nanosecond), make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ticker.C:
				look()
			case <-stop:
				return
			}
		}
	})
	return sync.OnceFunc(func() { close(stop); running.Wait() })
}

// forgetLost ends what runs on the lost hosts, and takes their nodes out of the cluster.
func forgetLost(t *testing.T, c *sim.Cluster) {
	t.Helper()
	lost := slices.DeleteFunc(c.AllBut(), func(h int) bool { return !c.Hosts[h].Lost.Load() })
	c.Kill(lost...)
	for _, id := range IDs(c, lost...) {
		insist(t, "FORGET", func() error {
			for _, h := range c.Running() {
				if c.Node(h).Map().Node(id) != nil {
					return c.Call(h, "CLUSTER", "FORGET", string(id)).Err
				}
			}
			return nil
		})
	}
}

// Lose kills hosts for good, at a moment at which other disks have all that was acknowledged. So a
// recovery has no reason to lose a write.
func Lose(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	Await(t, "other hosts have all writes", func() bool {
		synctest.Wait()
		return c.OnlyOn(hosts...) == nil
	})
	LoseNow(c, hosts...)
}

// LoseNow kills hosts for good, whatever the others have.
func LoseNow(c *sim.Cluster, hosts ...int) {
	for _, h := range hosts {
		c.Hosts[h].Lost.Store(true)
	}
	c.Kill(hosts...)
}

// Return starts lost hosts with the disks that they had. They count as part of the cluster again.
func Return(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	for _, h := range hosts {
		c.Hosts[h].Lost.Store(false)
	}
	Restart(t, c, hosts...)
}

// Rejoin is Return, after an operator has moved the data directories aside.
func Rejoin(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	c.Kill(hosts...)
	for _, h := range hosts {
		c.Wipe(h, false)
	}
	Return(t, c, hosts...)
}

// Exits starts a host unless it runs. Its start must be refused, or its node must end, with an
// error that has the text. The host is down and lost afterwards.
func Exits(t *testing.T, c *sim.Cluster, host int, text string) {
	t.Helper()
	var err error
	if c.Node(host) == nil {
		err = c.Start(host)
	}
	if err == nil {
		select {
		case <-c.Node(host).Done():
			err = c.Node(host).Err()
		case <-time.After(time.Minute):
			t.Fatalf("the node of host %d runs on", host)
		}
	}
	LoseNow(c, host)
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("the node of host %d has ended with %v; wanted an error with %q", host, err, text)
	}
}

// IDs returns the ids of the nodes of hosts, also of those that are down.
func IDs(c *sim.Cluster, hosts ...int) (ids []slotmap.NodeID) {
	for _, h := range hosts {
		ids = append(ids, c.ID(h))
	}
	return ids
}

// Prepare has a host make a plan that names some hosts lost.
func Prepare(t *testing.T, c *sim.Cluster, host int, lost ...int) (p sim.Plan) {
	t.Helper()
	insist(t, "PREPARE", func() (err error) {
		p, err = c.Prepare(host, IDs(c, lost...))
		return err
	})
	t.Log(p)
	return p
}

// Commit carries a plan out.
func Commit(t *testing.T, c *sim.Cluster, p sim.Plan) {
	t.Helper()
	if err := c.Commit(p); err != nil {
		t.Fatalf("COMMIT is refused: %v", err)
	}
}

// Cancel gives a plan up.
func Cancel(t *testing.T, c *sim.Cluster, p sim.Plan) {
	t.Helper()
	if err := c.Cancel(p); err != nil {
		t.Fatalf("CANCEL is refused: %v", err)
	}
}

// Recover is Prepare and Commit.
func Recover(t *testing.T, c *sim.Cluster, host int, lost ...int) sim.Plan {
	t.Helper()
	p := Prepare(t, c, host, lost...)
	Commit(t, c, p)
	return p
}

// MustSay fails the test unless one line of a plan has all of these texts.
func MustSay(t *testing.T, p sim.Plan, texts ...string) {
	t.Helper()
	if !p.Says(texts...) {
		t.Errorf("no line has %q:\n%v", texts, p)
	}
}

// TakeOver sends CLUSTER FAILOVER TAKEOVER to a host.
func TakeOver(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	insist(t, "TAKEOVER", func() error {
		return c.Call(host, "CLUSTER", "FAILOVER", "TAKEOVER").Err
	})
}

// insist repeats a command that is refused: nodes that are lost are not missed at once.
func insist(t *testing.T, command string, send func() error) {
	t.Helper()
	var err error
	if !sim.Until(20*time.Second, func() bool { err = send(); return err == nil }) {
		t.Fatalf("%s is refused: %v", command, err)
	}
}

// MustKeep waits until KeyOf(slot) is served with the value "kept".
func MustKeep(t *testing.T, c *sim.Cluster, slot uint16) {
	t.Helper()
	if !sim.Until(time.Minute, func() bool {
		h := c.Master(slot)
		return h >= 0 && c.Call(h, "GET", sim.KeyOf(slot)).Value.String() == "kept"
	}) {
		t.Errorf("the slot is served by host %d", c.Master(slot))
	}
}
