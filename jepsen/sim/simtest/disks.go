package simtest

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/metaraft"
	"github.com/redoubtdb/redoubt/slotmap"
)

func SnapshotIndex(c *sim.Cluster, i int) int {
	n, _ := strconv.Atoi(c.Info(i, "raft_snapshot_index", "INFO", "everything"))
	return n
}

// LoadingTime is how long a node here takes to load its keys.
const LoadingTime = 20 * time.Second

// HasManyKeys makes a host take long to open its data member. It returns how often that was.
func HasManyKeys(c *sim.Cluster, host int) *atomic.Int32 {
	opened := new(atomic.Int32)
	c.Hosts[host].Disk.SetFault(func(what, name string) error {
		if what == "open" && strings.HasPrefix(name, "group-") {
			opened.Add(1)
			time.Sleep(LoadingTime)
		}
		return nil
	})
	return opened
}

// Slow gives each link and each disk a speed of its own, so that the steps of an action take time.
func Slow(c *sim.Cluster, rng *rand.Rand) {
	for i := range c.Hosts {
		c.SlowDisk(i, time.Duration(rng.IntN(3000))*time.Microsecond)
		for j := range c.Hosts {
			if i != j {
				c.Net.Delay(c.Name(i), c.Name(j), time.Duration(rng.IntN(5000))*time.Microsecond)
			}
		}
	}
}

// Largest is the newest map of the largest cluster that there is.
func Largest(c *sim.Cluster) (m *slotmap.Map) {
	for _, h := range c.Hosts {
		if h.Node == nil {
			continue
		}
		now := h.Node.Map()
		if m == nil || len(now.Nodes()) > len(m.Nodes()) && now.ClusterID != m.ClusterID ||
			now.ClusterID == m.ClusterID && now.Version > m.Version {
			m = now
		}
	}
	return m
}

// Lacks says what the living nodes of a map lack, as raft_pending does, "" for nothing.
func Lacks(c *sim.Cluster, m *slotmap.Map) string {
	for i, h := range c.Hosts {
		if h.Node == nil || m.Node(h.Node.Self()) == nil {
			continue
		}
		if now := h.Node.Map(); now.ClusterID != m.ClusterID || now.Version != m.Version {
			return fmt.Sprintf("host %d has another map", i)
		}
		if why := h.Node.Unsettled(); why != "" {
			return fmt.Sprintf("host %d: %s", i, why)
		}
	}
	return ""
}

// AwaitOnAnyHost waits until some host serves a key with this value.
func AwaitOnAnyHost(t *testing.T, c *sim.Cluster, key, want string) {
	t.Helper()
	Await(t, "the key is there", func() bool {
		return !c.All(func(i int) bool { return c.Call(i, "GET", key).Value.String() != want })
	})
}

// BackUpConfig copies the config file of a host. putBack is for when its node is down.
func BackUpConfig(t *testing.T, c *sim.Cluster, host int) (putBack func()) {
	t.Helper()
	disk := c.Hosts[host].Disk
	backup, err := disk.LoadConfig()
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		disk.Reopen()
		if err := disk.SaveConfig(backup); err != nil {
			t.Fatal(err)
		}
	}
}

// ChangeAppliedVersion changes the version of the map that a dead node has noted as applied.
func ChangeAppliedVersion(t *testing.T, c *sim.Cluster, host int, f func(uint64) uint64) {
	t.Helper()
	disk := c.Hosts[host].Disk
	disk.Reopen()
	names, err := disk.GroupNames()
	names = slices.DeleteFunc(names, func(s string) bool { return !strings.HasPrefix(s, "meta-") })
	if err != nil || len(names) != 1 {
		t.Fatalf("the stores of metadata groups: %q, %v", names, err)
	}
	store, err := disk.OpenGroup(names[0], metaraft.StoreOptions())
	if err != nil {
		t.Fatal(err)
	}
	store.Marks.Store(0, f(store.Marks.Load(0)))
	if err := errors.Join(store.Marks.Sync(), store.Close()); err != nil {
		t.Fatal(err)
	}
}

// LoseAppliedVersion resets that version, as if the node had died before it noted any.
func LoseAppliedVersion(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	ChangeAppliedVersion(t, c, host, func(uint64) uint64 { return 0 })
}

// NotedOrNot runs a test with a node that has noted which maps it has applied, and without.
func NotedOrNot(t *testing.T, test func(t *testing.T, noted bool)) {
	t.Run("noted", func(t *testing.T) { test(t, true) })
	t.Run("not noted", func(t *testing.T) { test(t, false) })
}
