package nemesis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// keyWriter appends numbers to one key of a cluster, wherever that is, and knows what it must hold.
// With SET, each write would hide the loss of all earlier ones.
type keyWriter struct {
	key   string
	sent  int
	acked []string
}

// keyWriters write six keys.
type keyWriters struct {
	c       *sim.Cluster
	keys    []*keyWriter
	every   time.Duration // each key is written; change it only during a pause
	stop    chan struct{}
	running sync.WaitGroup
}

// writeKeys begins to write.
func writeKeys(c *sim.Cluster) *keyWriters {
	w := &keyWriters{c: c, every: 15 * time.Millisecond}
	for i := range 6 {
		w.keys = append(w.keys, &keyWriter{key: fmt.Sprint("k", i)})
	}
	w.resume()
	return w
}

func (w *keyWriters) resume() {
	w.stop = make(chan struct{})
	for _, k := range w.keys {
		w.running.Go(func() { k.write(w.c, w.every, w.stop) })
	}
}

func (w *keyWriters) pause() {
	close(w.stop)
	w.running.Wait()
}

// check ends the writes, and compares the keys with what was answered.
func (w *keyWriters) check(t *testing.T, home string, seed uint64) {
	t.Helper()
	w.pause()
	for _, k := range w.keys {
		k.check(t, w.c, home, seed)
	}
}

func (k *keyWriter) write(c *sim.Cluster, every time.Duration, stop <-chan struct{}) {
	conn := client.NewCluster(c.Dial, c.Formed(), 2*time.Second)
	defer conn.Close()
	for {
		select {
		case <-stop:
			return
		case <-time.After(every):
		}
		k.sent++
		value := strconv.Itoa(k.sent)
		if conn.Do(context.Background(), "APPEND", k.key, value+" ").Outcome == client.Done {
			k.acked = append(k.acked, value)
		}
	}
}

// Administrative commands by chance, many at the same time, on a cluster that is written to, while
// its nodes are killed now and then, the metadata leader above all. Whatever was acknowledged
// stays.
func TestAdministrationLosesNothing(t *testing.T) {
	tier.Seeds(t, 3, func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 9))
		hosts := 4 + rng.IntN(4)
		masters := 1 + rng.IntN(hosts/2)
		simtest.Simulate(t, hosts, masters, func(t *testing.T, c *sim.Cluster) {
			writers := writeKeys(c)
			home := c.Node(0).Map().ClusterID
			n := NewNemesis(c, &Schedule{})
			for _, h := range n.Hosts() {
				n.SetDisk(h, time.Duration(rng.IntN(8))*time.Millisecond)
			}
			for range 25 + rng.IntN(30) {
				n.administerOrKill(rng, home)
				time.Sleep(time.Duration(rng.IntN(800)) * time.Millisecond)
			}
			n.Commands.Wait()
			for _, h := range n.Hosts() {
				n.SetDisk(h, 0)
				n.restart(h)
			}
			time.Sleep(5 * time.Second)
			writers.check(t, home, seed)
			if t.Failed() {
				t.Logf("seed %d:\n%s", seed, n.Diary())
			}
		}, "--cluster-require-full-coverage", "no")
	})
}

// administerOrKill lets an operator do something, or a node die.
func (n *Nemesis) administerOrKill(rng *rand.Rand, home string) {
	h, other := rng.IntN(len(n.c.Hosts)), rng.IntN(len(n.c.Hosts))
	if rng.IntN(4) == 0 {
		if leader := slices.IndexFunc(n.c.Hosts, func(host *sim.Host) bool {
			return host.Node != nil && host.Node.Map().ClusterID == home &&
				host.Node.MetaLeader() == host.Node.Self()
		}); leader >= 0 && rng.IntN(2) == 0 {
			h = leader
		}
		n.kill([]int{h})
		time.Sleep(time.Duration(rng.IntN(1500)) * time.Millisecond)
		n.restart(h)
		return
	}
	a, b := n.c.Hosts[h].Node, n.c.Hosts[other].Node
	if a == nil || b == nil {
		return
	}
	atHome := a.Map().ClusterID == home
	id := string(b.Self())
	slot := strconv.Itoa(rng.IntN(sim.SlotCount))
	commands := [][]string{
		{"REPLICATE", id}, {"REPLICATE", id}, {"FORGET", id}, {"RESET"}, {"RESET", "HARD"},
		{"FAILOVER"},
	}
	if atHome {
		commands = append(commands, []string{"REBALANCE", "USE-EMPTY-MASTERS"},
			[]string{"MIGRATION", "IMPORT", slot, slot}, []string{"DELSLOTS", slot},
			[]string{"ADDSLOTS", slot})
	}
	if atHome || b.Map().ClusterID == home {
		meet := []string{"MEET", n.c.IP(other), strconv.Itoa(sim.ClientPort)}
		commands = append(commands, meet, meet, meet, meet)
	}
	n.Command(h, append([]string{"CLUSTER"}, commands[rng.IntN(len(commands))]...)...)
}

// check reads the key in its cluster.
func (k *keyWriter) check(t *testing.T, c *sim.Cluster, home string, seed uint64) {
	t.Helper()
	var r client.Reply
	if !sim.Until(30*time.Second, func() bool {
		slot := slotmap.KeySlot([]byte(k.key))
		for i, h := range c.Hosts {
			if h.Node.Map().ClusterID == home && h.Node.Serves(slot) {
				r = c.Call(i, "GET", k.key)
				return r.Err == nil
			}
		}
		return false
	}) {
		t.Errorf("seed %d: %s cannot be read: %v", seed, k.key, r.Err)
		return
	}
	times := make(map[string]int)
	for value := range strings.FieldsSeq(r.Value.String()) {
		times[value]++
	}
	wrong := slices.DeleteFunc(slices.Clone(k.acked), func(v string) bool { return times[v] == 1 })
	if len(wrong) > 0 {
		t.Errorf("seed %d: %s has lost or doubled %d of %d acknowledged writes, first %s",
			seed, k.key, len(wrong), len(k.acked), wrong[0])
	}
}
