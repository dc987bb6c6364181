package nemesis

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Administrative commands by chance on a cluster that is written to. Then all nodes die at once,
// and come back one after the other, some or all of them with an older map: an old copy of their
// config file was put back. Whatever was acknowledged stays, and nobody removes a copy that is
// wanted.
func TestAllComeBackWithOldMaps(t *testing.T) {
	tier.Seeds(t, 2, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 13))
		hosts := 4 + rng.IntN(4)
		simtest.Simulate(t, hosts, 1+rng.IntN(hosts/2), func(t *testing.T, c *sim.Cluster) {
			writers := writeKeys(c)
			o := &oldMaps{Nemesis: NewNemesis(c, &Schedule{}), rng: rng,
				files: make(map[int]oldConfig), copies: make(map[string]uint64)}
			o.keepConfigs(1)
			for range 3 {
				o.administer()
				o.killAll()
				o.keepConfigs(3)
			}
			o.Commands.Wait()
			o.watch(5 * time.Second)
			writers.check(t, o.home, seed)
			for _, w := range o.Wrong() {
				t.Errorf("seed %d: %s", seed, w)
			}
			if t.Failed() {
				t.Logf("seed %d:\n%s", seed, o.Diary())
			}
		}, "--cluster-require-full-coverage", "no")
	})
}

// oldMaps is a nemesis that puts old config files back.
type oldMaps struct {
	*Nemesis
	rng    *rand.Rand
	files  map[int]oldConfig
	newest *slotmap.Map      // of all that any node has shown
	copies map[string]uint64 // entries of the copies that are wanted
}

// oldConfig is a copy of a config file, and who the node was.
type oldConfig struct {
	server, cluster string
	content         []byte
}

// keepConfigs copies the config file of every host, or of one in so many.
func (o *oldMaps) keepConfigs(one int) {
	for h, host := range o.c.Hosts {
		if host.Node == nil || o.rng.IntN(one) > 0 {
			continue
		}
		if content, err := host.Disk.LoadConfig(); err == nil {
			o.files[h] = oldConfig{host.Node.ServerID(), host.Node.Map().ClusterID, content}
		}
	}
}

// putBack puts the copy back, if the node is still who it was: docs/runbook.md allows no other.
func (o *oldMaps) putBack(h int) {
	if dying := o.dying[h]; dying != nil {
		<-dying
	}
	disk := o.c.Hosts[h].Disk
	disk.Reopen()
	content, err := disk.LoadConfig()
	var now struct{ Cluster, Node, Incarnation, Joining string }
	if err != nil || json.Unmarshal(content, &now) != nil {
		return
	}
	old := o.files[h]
	if now.Joining == "" && now.Cluster == old.cluster &&
		now.Node+":"+now.Incarnation == old.server {
		o.note("an old config file is put back on host %d", h)
		_ = disk.SaveConfig(old.content)
	}
}

// administer sends some commands. Nodes that have left are invited again.
func (o *oldMaps) administer() {
	for range 1 + o.rng.IntN(5) {
		h := o.rng.IntN(len(o.c.Hosts))
		words := o.anyAtHome(o.rng)
		switch node := o.c.Hosts[h].Node; {
		case node == nil || words[len(words)-1] == "FLUSHSLOTS": // of a group that has no key yet
		case node.Map().ClusterID != o.home:
			other := o.rng.IntN(len(o.c.Hosts))
			o.Command(h, "CLUSTER", "MEET", o.c.IP(other), strconv.Itoa(sim.ClientPort))
		default:
			o.Command(h, words...)
		}
		o.watch(time.Duration(o.rng.IntN(1500)) * time.Millisecond)
	}
}

// killAll kills all nodes and starts them again, one of them cut off at times.
func (o *oldMaps) killAll() {
	if o.rng.IntN(2) == 0 {
		o.note("the power fails")
		o.cutPower(o.Hosts())
	} else {
		o.note("all are killed")
		o.kill(o.Hosts())
	}
	if o.rng.IntN(3) == 0 {
		h := o.rng.IntN(len(o.c.Hosts))
		o.note("host %d is cut off", h)
		o.c.Isolate(h)
	}
	old := o.rng.IntN(3) // on all hosts, on some, or on none
	for _, h := range o.rng.Perm(len(o.c.Hosts)) {
		if old == 0 || old == 1 && o.rng.IntN(3) == 0 {
			o.putBack(h)
		}
		o.restart(h)
		if o.rng.IntN(2) == 0 {
			o.watch(time.Duration(o.rng.IntN(3000)) * time.Millisecond)
		}
	}
	o.watch(time.Duration(o.rng.IntN(6000)) * time.Millisecond)
	o.c.Net.HealAll()
	o.note("healed")
}

// watch lets time pass, and looks whether anybody removes a copy that is wanted.
func (o *oldMaps) watch(d time.Duration) {
	const interval = 5 * time.Millisecond
	for until := time.Now().Add(d); time.Now().Before(until); {
		o.pass(time.Now().Add(interval))
		o.countEntries()
	}
}

// countEntries complains of data members of the newest map that have no entries any more. The
// nodes that are up may all show an older one, which lists members that were let go since.
func (o *oldMaps) countEntries() {
	m := o.c.NewestMap(o.home)
	if m == nil {
		return
	}
	if o.newest != nil && o.newest.Version > m.Version {
		m = o.newest
	}
	o.newest = m
	now := make(map[string]uint64)
	for _, n := range m.Nodes() {
		group, h := m.GroupOf(n.ID), o.c.HostOf(n.ID)
		if group == nil {
			continue
		}
		key := fmt.Sprint(n.ServerID(), group.ID, group.Generation)
		now[key] = o.copies[key]
		if h < 0 || n.Leaving {
			continue
		}
		for _, g := range o.c.Hosts[h].Node.Groups() {
			if g.ID != n.Group || g.Kind != cluster.GroupData {
				continue
			}
			if g.LastIndex == 0 && now[key] > 0 {
				o.complain("host %d has removed its copy of group %s", h, g.ID)
			}
			now[key] = g.LastIndex
		}
	}
	o.copies = now
}
