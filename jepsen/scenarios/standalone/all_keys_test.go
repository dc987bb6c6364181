package standalone

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// scanStep makes one call of SCAN, and notes its keys. The cursor must fit a floating-point number.
func scanStep(p plain, cursor string, seen map[string]bool, options ...string) (next string) {
	p.t.Helper()
	r := p.Do(append([]string{"SCAN", cursor}, options...)...)
	if r.Err != nil {
		p.t.Fatalf("SCAN %s: %v", cursor, r.Err)
	}
	for _, key := range r.Value.Array()[1].Array() {
		seen[key.String()] = true
	}
	next = r.Value.Array()[0].String()
	if _, err := strconv.ParseUint(next, 10, 53); err != nil {
		p.t.Fatal(err)
	}
	return next
}

// SCAN misses no key that stays, while slots move and a master dies. The calls go to several nodes.
func TestScanDuringARebalance(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		nodes := []plain{connect(t, c, 3), connect(t, c, 0), connect(t, c, 5)}
		var stay []string
		for i := range 3000 { // in 30 slots, so that most cursors point into a slot
			stay = append(stay, fmt.Sprintf("{%d}:%d", i/100, i%100))
		}
		for tag := range 30 {
			nodes[0].gets("OK", "DEBUG", "POPULATE", "100", fmt.Sprintf("{%d}", tag))
		}
		simtest.DelayLinks(c)
		simtest.Do(t, c, 0, "CLUSTER", "REBALANCE", "WEIGHT", string(c.ID(0))+"=0")
		seen, calls := map[string]bool{}, 0
		for cursor := "0"; calls == 0 || cursor != "0"; calls++ {
			if calls == 60 {
				c.Kill(1)
			}
			cursor = scanStep(nodes[calls%len(nodes)], cursor, seen, "COUNT", "17")
		}
		for _, key := range stay {
			if !seen[key] {
				t.Fatalf("%s is missing after %d calls, which have found %d keys", key, calls, len(seen))
			}
		}
		if left := c.Node(0).Map().Count(sim.GroupOf(c, 0)); left > slotmap.SlotCount/4 {
			t.Errorf("the scan was over before slots moved: %d are left", left)
		}
		simtest.Start(t, c, 1)
	})
}

// A slot moves while the cursor points into it, and keys are written meanwhile.
func TestScanOfASlotThatMoves(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, tag := connect(t, c, 5), "{"+keyAt(c, 0, "tag")+"}"
		p.gets("OK", "DEBUG", "POPULATE", "200", tag)
		seen := map[string]bool{}
		cursor := scanStep(p, "0", seen, "COUNT", "150")
		for i := range 40 { // the new owner gets these last
			p.gets("OK", "SET", fmt.Sprintf("%s:%d", tag, i), "new")
		}
		moveSlot(t, c, tag, 0, 1)
		for cursor != "0" {
			cursor = scanStep(p, cursor, seen, "MATCH", "*:*", "TYPE", "string")
		}
		if len(seen) != 200 {
			t.Errorf("%d of 200 keys were found", len(seen))
		}
		p.refused("invalid cursor", "SCAN", "x")
		p.refused("syntax", "SCAN", "0", "COUNT", "0")
	})
}

// SCAN passes over slots that have no owner.
func TestScanWithUnassignedSlots(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CLUSTER", "DELSLOTS", "0", "5000", "16383")
		p, seen := connect(t, c, 1), map[string]bool{}
		p.gets("OK", "MSET", "a", "1", "b", "2")
		for cursor := scanStep(p, "0", seen); cursor != "0"; {
			cursor = scanStep(p, cursor, seen)
		}
		if len(seen) != 2 {
			t.Errorf("found %v", seen)
		}
		p.refused("ADDSLOTS", "DBSIZE")
		simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTS", "0", "5000", "16383")
	}, "--cluster-require-full-coverage", "no")
}

func TestCommandsOnAllKeysOfOneGroup(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 1)
		p.gets("OK", "MSET", "a", "1", "b", "2")
		p.gets("2", "DBSIZE")
		p.gets("[a]", "KEYS", "a*")
		p.gets("[0 [b a]]", "SCAN", "0")
		p.gets(simtest.Do(t, c, 0, "DEBUG", "DIGEST"), "DEBUG", "DIGEST")
		p.gets("OK", "MULTI")
		p.gets("QUEUED", "DEL", "b")
		p.gets("QUEUED", "SCAN", "0")
		p.gets("QUEUED", "RANDOMKEY")
		p.gets("[1 [0 [a]] a]", "EXEC")
		p.gets("OK", "FLUSHDB")
		p.gets("nil", "RANDOMKEY")
		p.gets("OK", "FLUSHALL")
	})
}

func usedMemory(t *testing.T, info string) (bytes int) {
	t.Helper()
	_, rest, _ := strings.Cut(info, "used_memory:")
	if _, err := fmt.Sscan(rest, &bytes); err != nil {
		t.Fatal(err)
	}
	return bytes
}

func TestCommandsOnAllKeysOfSeveralGroups(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, far := connect(t, c, 3), keyAt(c, 2, "far")
		for _, flush := range []string{"FLUSHDB", "FLUSHALL"} {
			p.gets("OK", "MSET", far, "1", keyAt(c, 0, "near"), "2")
			p.gets("["+far+"]", "KEYS", "f*")
			p.gets("2", "DBSIZE")
			p.gets("OK", flush)
		}
		p.refused("cluster port", "DEBUG", "DIGEST")
		p.refused("cluster port", "SYNC")

		p.gets("nil", "RANDOMKEY")
		p.gets("OK", "SET", far, strings.Repeat("x", 2<<20), "EX", "1000")
		p.gets(far, "RANDOMKEY")
		p.gets("OK", "SET", keyAt(c, 0, "near"), "1")
		p.gets("OK", "SET", keyAt(c, 1, "other"), "1")
		picked := map[string]bool{}
		for range 100 {
			picked[p.must("RANDOMKEY")] = true
		}
		if len(picked) != 3 {
			t.Errorf("RANDOMKEY has picked %v", picked)
		}

		simtest.Await(t, "INFO has all keys", func() bool {
			return strings.Contains(p.must("INFO", "keyspace"), "db0:keys=3,expires=1,avg_ttl=99")
		})
		c.Isolate(2)
		began, memory := time.Now(), p.must("INFO", "memory")
		if took := time.Since(began); took > 10*time.Millisecond ||
			usedMemory(t, memory) < usedMemory(t, simtest.Do(t, c, 3, "INFO", "memory"))+2<<20 {
			t.Errorf("after %v: %s", took, memory)
		}
		c.Net.HealAll()
	})
}

// What looks at single keys works wherever they are. MIGRATE needs their master.
func TestInspectingKeysOfOtherGroups(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, key := connect(t, c, 3), keyAt(c, 2, "key")
		p.gets("OK", "DEBUG", "SET-ACTIVE-EXPIRE", "0")
		p.gets("OK", "SET", key, "12")
		p.gets("int", "OBJECT", "ENCODING", key)
		p.gets(simtest.Do(t, c, 2, "MEMORY", "USAGE", key), "MEMORY", "USAGE", key)
		p.gets(show(c.Call(2, "DEBUG", "DIGEST-VALUE", key)), "DEBUG", "DIGEST-VALUE", key)
		p.refused("master of its keys", "MIGRATE", c.IP(1), "1", key, "0", "100")
		host, port, _ := strings.Cut(c.Addr(1), ":")
		connect(t, c, 2).refused("same cluster", "MIGRATE", host, port, key, "0", "100")
		p.gets("OK", "SAVE")

		p.gets("1", "PEXPIRE", key, "10")
		time.Sleep(500 * time.Millisecond)
		if got := p.must("DEBUG", "OBJECT", key); !strings.Contains(got, "encoding:int") {
			t.Errorf("the expired key is not kept: %s", got)
		}
		p.gets("OK", "DEBUG", "SET-ACTIVE-EXPIRE", "1")
		simtest.Await(t, "the key is deleted", func() bool {
			return p.Do("DEBUG", "OBJECT", key).Err != nil
		})
	})
}

// A script sees the keys of all masters. One on the cluster port sees those of its own.
func TestScriptsOnAllKeysOfSeveralGroups(t *testing.T) {
	const call = "return redis.call(unpack(ARGV))"
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p, key, other := connect(t, c, 3), keyAt(c, 0, "k"), keyAt(c, 1, "other")
		p.gets("OK", "SET", other, "2")
		p.gets(other, "EVAL", call, "1", key, "RANDOMKEY")
		p.gets("OK", "EVAL", call, "0", "FLUSHDB")
		p.gets("0", "EVAL_RO", call, "0", "DBSIZE")
		p.gets("OK", "MSET", key, "1", other, "2")
		p.gets("["+other+"]", "EVAL", call, "1", key, "KEYS", "o*")
		p.gets("2", "EVAL_RO", call, "0", "DBSIZE")
		p.gets("2", "EVAL", call, "1", key, "GET", other)
		p.gets("2", "EVAL", "local at, n = '0', 0 repeat local r = redis.call('SCAN', at) "+
			"at, n = r[1], n + #r[2] until at == '0' return n", "0")
		if got := simtest.Do(t, c, 0, "EVAL", call, "0", "DBSIZE"); got != "1" {
			t.Errorf("on the cluster port: %s", got)
		}
	})
}

// A command on all keys is on its way to the only master while a second one gets its first slot.
func TestAllKeysWhileASecondMasterBegins(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		key := keyAt(c, 0, "k")
		simtest.Do(t, c, 1, "CLUSTER", "DELSLOTSRANGE", "8192", "16383")
		simtest.Await(t, "one master has all slots", func() bool {
			return c.Call(0, "CLUSTER", "ADDSLOTSRANGE", "8192", "16383").Err == nil
		})
		p := connect(t, c, 1)
		p.gets("OK", "SET", key, "1")
		for line, want := range map[string]string{
			"KEYS *": "[" + key + "]", "DBSIZE": "1", "FLUSHALL": "OK",
		} {
			simtest.Await(t, "the key is counted", func() bool { return show(p.Do("DBSIZE")) == "1" })
			tunnel := tunnels(t, c, 1, 0)[0]
			tunnel.Stall(true, false)
			p.begin(strings.Fields(line)...)
			moveSlot(t, c, key, 0, 1)
			tunnel.Stall(false, false)
			if p.hears(want); line == "FLUSHALL" {
				p.gets("1", "SETNX", key, "1")
			}
			p.gets("1", "GET", key)
			moveSlot(t, c, key, 1, 0)
		}

		// SYNC waits for a move that was announced.
		slot, backup := strconv.Itoa(int(slotmap.KeySlot([]byte(key)))), connect(t, c, 0)
		simtest.Await(t, "the key is counted", func() bool { return show(backup.Do("DBSIZE")) == "1" })
		simtest.Do(t, c, 1, "CLUSTER", "SETSLOT", slot, "IMPORTING", string(c.ID(0)))
		simtest.Do(t, c, 0, "CLUSTER", "SETSLOT", slot, "MIGRATING", string(c.ID(1)))
		host, port, _ := strings.Cut(c.Addr(1), ":")
		simtest.Do(t, c, 0, "MIGRATE", host, port, key, "0", "60000")
		backup.begin("SYNC")
		if got := backup.next(); !strings.Contains(got, "does not have all keys") {
			t.Errorf("SYNC: got %.100s", got)
		}
	}, sim.Standalone()...)
}
