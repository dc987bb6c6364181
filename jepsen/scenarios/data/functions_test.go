package data

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A library that was loaded on one node can be called on all at once, also when a master has died,
// and is on nodes that join later. One that was deleted is nowhere.
func TestFunctionsAreTheClusters(t *testing.T) {
	simtest.Simulate(t, 7, 3, func(t *testing.T, c *sim.Cluster) {
		const (
			library = "#!lua name=mine\nredis.register_function('put', " +
				"function(keys, args) return redis.call('SET', keys[1], args[1]) end)"
			slot = 15495 // of the key a
		)
		master := func() int {
			t.Helper()
			if !sim.Until(20*time.Second, func() bool { return c.Master(slot) >= 0 }) {
				t.Fatalf("slot %d has no master", slot)
			}
			return c.Master(slot)
		}
		first := master()
		simtest.Do(t, c, (first+1)%7, "FUNCTION", "LOAD", library)
		simtest.Do(t, c, first, "FCALL", "put", "1", "a", "1")
		c.Kill(first)
		simtest.Do(t, c, master(), "FCALL", "put", "1", "a", "2")
		if err := c.Start(first); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(30 * time.Second); err != nil {
			t.Fatal(err)
		}

		simtest.Do(t, c, first, "CLUSTER", "RESET", "HARD")
		simtest.Together(t, c, 1, first)
		simtest.Do(t, c, first, "FUNCTION", "FLUSH")
		simtest.Meet(t, c, first, master())
		simtest.Together(t, c, 7, 0, 1, 2, 3, 4, 5, 6)
		if list := simtest.Do(t, c, first, "FUNCTION", "LIST"); !strings.Contains(list, "mine") {
			t.Errorf("the node that has joined lists %q", list)
		}

		simtest.Do(t, c, first, "FUNCTION", "DELETE", "mine")
		if !sim.Until(time.Second, func() bool {
			return c.Call(master(), "FCALL", "put", "1", "a", "3").Err != nil
		}) {
			t.Error("the library was deleted and can be called")
		}
	})
}

// A library may have any bytes, and a short one may describe its function in megabytes. All nodes
// have the same bytes, and what the libraries take leaves the map small enough for nodes to join.
func TestFunctionsOfAllSizes(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		simtest.Do(t, c, 0, "FUNCTION", "LOAD", "#!lua name=bytes\n"+
			"redis.register_function('bytes', function() return '\xff\xfe' end)")
		if got := simtest.Do(t, c, 1, "FCALL", "bytes", "0"); got != "\xff\xfe" {
			t.Errorf("a function that returns the bytes ff fe returned %x", got)
		}
		for i := range 20 {
			c.Call(0, "FUNCTION", "LOAD", fmt.Sprintf("#!lua name=large%d\n"+
				"local text = 'x' for i = 1, 21 do text = text .. text end\n"+
				"redis.register_function{function_name = 'large%d', description = text, "+
				"callback = function() end}", i, i))
		}
		c.AddHost(2, nil)
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		// as redis-cli does it
		simtest.Do(t, c, 2, "FUNCTION", "RESTORE", simtest.Do(t, c, 0, "FUNCTION", "DUMP"))
		simtest.Meet(t, c, 2, 0)
		simtest.Together(t, c, 3, 0, 1, 2)
	})
}
