package data

import (
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The keys stay within maxmemory on all members, whoever leads, and a key in use stays. A lower
// limit holds without a command.
func TestEviction(t *testing.T) {
	const (
		limit  = 6 << 20
		excess = 64 << 10 // for what came last
		hot    = "hot"
		keys   = 400 // of each round, besides the hot one
	)
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		used := func(i int) int {
			n, _ := strconv.Atoi(c.Info(i, "used_memory", "INFO", "memory"))
			return n
		}
		within := func(limit int) {
			t.Helper()
			if !sim.Until(10*time.Second, func() bool {
				return c.All(func(i int) bool { return used(i) <= limit+excess })
			}) {
				t.Errorf("the members use %d, %d and %d bytes", used(0), used(1), used(2))
			}
		}
		value := strings.Repeat("x", 20<<10)
		fill := func(round int) {
			t.Helper()
			for i := range keys {
				master := c.Master(0)
				// A new master has not seen the reads of the old one, so this comes first.
				if i%10 == 0 && simtest.Do(t, c, master, "GET", hot) != "1" {
					t.Fatalf("the key in use is gone after %d others", i)
				}
				simtest.Do(t, c, master, "SET", fmt.Sprint("key:", round, ":", i), value)
				time.Sleep(50 * time.Millisecond)
			}
			within(limit)
		}
		simtest.Do(t, c, c.Master(0), "SET", hot, "1")
		fill(1)
		first := c.Master(0)
		evicted := c.Info(first, "evicted_keys", "INFO", "stats")
		left, _ := strconv.Atoi(simtest.Do(t, c, first, "DBSIZE"))
		if n, _ := strconv.Atoi(evicted); n < 100 || n != 1+keys-left {
			t.Errorf("%d of %d keys were evicted, and %d are left", n, 1+keys, left)
		}
		simtest.Do(t, c, (first+1)%3, "CLUSTER", "FAILOVER")
		if !sim.Until(10*time.Second, func() bool {
			return c.Master(0) != first && c.Master(0) >= 0
		}) {
			t.Fatal("nobody took over")
		}
		fill(2)
		for i := range 3 {
			simtest.Do(t, c, i, "CONFIG", "SET", "maxmemory", "5mb")
		}
		within(5 << 20)
		simtest.Verify(t, c)
	}, "--maxmemory", strconv.Itoa(limit), "--maxmemory-policy", "allkeys-lru")
}

// A list to which each entry of the log adds is evicted all the same, as Redis evicts it. The list
// is a queue whose consumer has stopped.
func TestBusyKeyIsEvicted(t *testing.T) {
	const limit, elementBytes = 6 << 20, 100 << 10
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		master, element := c.Master(0), strings.Repeat("x", elementBytes)
		conn, err := client.Open(t.Context(), c.Dial, c.Addr(master), sim.RequestTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for range 3 * limit / elementBytes {
			r := conn.Pipeline([]string{"RPUSH", "queue", element})[0]
			if r.Err != nil || r.Value.Integer()*elementBytes > limit {
				t.Fatalf("the list has %d elements: %v", r.Value.Integer(), r.Err)
			}
		}
		simtest.Verify(t, c)
	}, "--maxmemory", strconv.Itoa(limit), "--maxmemory-policy", "allkeys-lru")
}

// Where nothing may be evicted, writes are refused until there is room again.
func TestNoEviction(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		master := c.Master(0)
		value, full := strings.Repeat("x", 100<<10), false
		for i := 0; i < 100 && !full; i++ {
			r := c.Call(master, "SET", fmt.Sprint("{k}", i), value)
			full = r.Err != nil && strings.Contains(r.Err.Error(), resp.ErrOOM)
		}
		if !full {
			t.Fatal("nothing was refused")
		}
		simtest.Refused(t, c, master, resp.ErrOOM, "EVAL", "return redis.call('SET', KEYS[1], 1)",
			"1",
			"{k}0")
		simtest.Do(t, c, master, "GET", "{k}0")
		simtest.Do(t, c, master, "DEL", "{k}0", "{k}1")
		simtest.Do(t, c, master, "SET", "{k}0", "1")
		simtest.Do(t, c, master, "EVAL", "return redis.call('SET', KEYS[1], 1)", "1", "{k}0")
	}, "--maxmemory", "4mb")
}

// One pipeline, which is one entry of the log, cannot make more than there is room for.
func TestPipelineKeepsWithinMemory(t *testing.T) {
	const asked, fit = 100, 8 // copies of 5 MiB in 40 MiB; they share their elements
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		master := c.Master(0)
		simtest.Do(t, c, master, "RPUSH", "{k}", strings.Repeat("x", 5<<20))
		conn, err := client.Open(t.Context(), c.Dial, c.Addr(master), sim.RequestTimeout)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		var commands [][]string
		for i := range asked {
			commands = append(commands, []string{"COPY", "{k}", fmt.Sprint("{k}", i)})
		}
		made := 0
		for _, r := range conn.Pipeline(commands...) {
			if r.Err == nil {
				made++
			} else if !strings.Contains(r.Err.Error(), resp.ErrOOM) {
				t.Error(r.Err)
			}
		}
		if made == 0 || made > fit {
			t.Errorf("%d copies were made", made)
		}
	}, "--maxmemory", "40mb")
}

// Slots whose keys do not fit into the target stay where they are, and are served: the target says
// so before they are sent, or when it runs out of memory meanwhile. Whoever moves slots is told.
func TestSlotsStayWithoutMemory(t *testing.T) {
	const size = 20 << 10
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		conn := client.NewCluster(c.Dial, c.Formed(), sim.RequestTimeout)
		defer conn.Close()
		value, slots := strings.Repeat("x", size), simtest.MovingSlots()
		from, to := c.Master(slots.Start), simtest.OtherMaster(c)
		var mine, theirs []string // keys of the source and of the target
		for i := 0; len(mine) < 200 || len(theirs) < 200; i++ {
			key := fmt.Sprint("key", i)
			if slotmap.Contains([]slotmap.Range{slots}, slotmap.KeySlot([]byte(key))) {
				mine = append(mine, key)
			} else {
				theirs = append(theirs, key)
			}
		}
		set := func(key string) {
			t.Helper()
			if r := conn.Do(t.Context(), "SET", key, value); r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		for _, key := range mine[:200] {
			set(key)
		}
		failed := func(before []*slotmap.Migration) {
			t.Helper()
			g := simtest.AwaitMigration(t, c, before)
			if g.Phase != slotmap.MigrationFailed || !strings.Contains(g.Why, "maxmemory") {
				t.Errorf("the migration ended as %s: %q", g.Phase, g.Why)
			}
			if got := simtest.Do(t, c, from, "DBSIZE"); got != "200" {
				t.Errorf("the source has %s keys", got)
			}
			set(mine[0])
		}

		limit := func(bytes int) {
			simtest.Do(t, c, to, "CONFIG", "SET", "maxmemory", strconv.Itoa(bytes))
		}
		limit(3<<20 + 100*size)
		failed(simtest.Migrate(t, c))

		limit(3<<20 + 300*size)
		simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1000000")
		before := simtest.Migrate(t, c)
		if !sim.Until(10*time.Second, func() bool {
			return simtest.TaskField(c, to, "keys") > 20
		}) {
			t.Fatal("the migration does not begin")
		}
		for _, key := range theirs[:150] {
			set(key)
		}
		failed(before)
		set(theirs[0])

		time.Sleep(time.Second) // the target deletes what had come, which counts until then
		limit(3<<20 + 150*size)
		reshard := func(key string) error {
			return c.Reshard(slotmap.KeySlot([]byte(key)), from, to, simtest.Always)
		}
		told := func(err error) bool {
			return err != nil && strings.Contains(err.Error(), "maxmemory")
		}
		if err := reshard(mine[0]); !told(err) {
			t.Errorf("redis-cli is not told that its only slot stays: %v", err)
		}
		time.Sleep(15 * time.Second) // that failure is no news any more

		// A slot may be too large for a target that has much room. Then the next one is refused.
		limit(4<<20 + 200*size)
		large := "{" + mine[0] + "}large"
		simtest.Do(t, c, from, "SETRANGE", large, strconv.Itoa(200*size), "x")
		if err := reshard(large); err != nil {
			t.Errorf("redis-cli waits for a slot although there is room: %v", err)
		}
		time.Sleep(time.Second)
		if err := reshard(mine[2]); !told(err) {
			t.Errorf("redis-cli is not told that slots have stayed: %v", err)
		}
		simtest.Do(t, c, from, "DEL", large)

		limit(0)
		if g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c)); g.Phase !=
			slotmap.MigrationDone {
			t.Errorf("the migration ended as %s: %q", g.Phase, g.Why)
		}
		if !sim.Until(10*time.Second, func() bool {
			return simtest.Do(t, c, to, "DBSIZE") == "350"
		}) {
			t.Errorf("the target has %s keys", simtest.Do(t, c, to, "DBSIZE"))
		}
	})
}

// Small keys with a TTL keep coming. That is no room for large ones without.
func TestVolatilePolicyBoundsLastingKeys(t *testing.T) {
	const limit = 5 << 20
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		for a := range 3 {
			for _, b := range c.AllBut(a) {
				c.Net.Delay(c.Name(a), c.Name(b), time.Millisecond)
			}
		}
		var wg sync.WaitGroup
		value := strings.Repeat("x", 10_000)
		for n := range 16 {
			conn := simtest.ConnectTo(t, c, 0)
			wg.Go(func() {
				for i := range 300 {
					if key := strconv.Itoa(n*1000 + i); n%2 == 0 {
						conn.Do("SET", key, value)
					} else {
						conn.Do("SET", key, "x", "EX", "3600")
					}
				}
			})
		}
		wg.Wait()
		time.Sleep(5 * time.Second) // eviction catches up
		if used, _ := strconv.Atoi(c.Info(0, "used_memory", "INFO", "memory")); used > 2*limit {
			t.Errorf("the keys take %d bytes, maxmemory is %d", used, limit)
		}
	}, "--maxmemory", strconv.Itoa(limit), "--maxmemory-policy", "volatile-lru")
}
