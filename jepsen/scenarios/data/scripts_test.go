package data

import (
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// Scripts that each fill an entry do not keep a plain write waiting until they are all done.
func TestLargeScriptsStarveNobody(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		const entryTime = 10 * time.Millisecond
		c.SlowDisk(0, entryTime)
		value := strings.Repeat("x", 1<<20)
		var clients sync.WaitGroup
		defer clients.Wait()
		for range 4 {
			clients.Go(func() {
				for range 10 {
					r := c.Call(0, "EVAL", "redis.call('SET', KEYS[1], ARGV[1])", "1", "a", value)
					if r.Err != nil {
						t.Error(r.Err)
					}
				}
			})
		}
		time.Sleep(3 * entryTime)
		began := time.Now()
		simtest.Do(t, c, 0, "INCR", "b")
		if took := time.Since(began); took > 10*entryTime {
			t.Errorf("INCR took %v", took)
		}
	})
}

// Keys expire all the time and commits are slow, so a tick is always on its way. A script gets its
// turn between two of them.
func TestScriptsBetweenSlowTicks(t *testing.T) {
	simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "EVAL", "for i=1,600 do redis.call('set','{b}'..i,1,'px',i*50) end",
			"1", "b")
		c.SlowDisk(0, 150*time.Millisecond)
		for i := range 10 {
			time.Sleep(time.Duration(i) * 17 * time.Millisecond) // to each phase of a tick
			began := time.Now()
			simtest.Do(t, c, 0, "EVAL", "return redis.call('incr',KEYS[1])", "1", "b")
			if took := time.Since(began); took > 2*time.Second {
				t.Fatalf("a script takes %v", took)
			}
		}
	})
}

// MULTI behind a script that exceeds a limit has its effect, so it must not get the script's error.
func TestRepliesBehindARefusedScript(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		conn := simtest.ConnectTo(t, c, 0)
		defer conn.Close()
		const large = "local v = string.rep('x', 2^20) " +
			"for i=1,70 do redis.call('SET',KEYS[1],v) end"
		r := conn.Pipeline([]string{"EVAL", large, "1", "a"}, []string{"MULTI"},
			[]string{"INCR", "n"})
		if r[0].Err == nil || r[1].Value.String() != "OK" || r[2].Value.String() != "QUEUED" {
			t.Errorf("the replies are %v", r)
		}
	})
}

// Writes that are evaluated, since a script stands before them, keep to maxmemory like others.
func TestMemoryBehindAScript(t *testing.T) {
	for _, write := range [][]string{
		{"SETBIT", "KEY", "8000000", "1"},
		{"EVAL", "return redis.call('SETBIT', KEYS[1], 8e6, 1)", "1", "KEY"},
	} {
		simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
			conn, all := simtest.ConnectTo(t, c, 0), [][]string{{"EVAL", "return 1", "0"}}
			for i := range 60 {
				all = append(all, slices.Clone(write))
				all[i+1][slices.Index(write, "KEY")] = strconv.Itoa(i)
			}
			conn.Pipeline(all...)
			if n := conn.Do("DBSIZE").Value.Integer(); n < 15 || n > 25 {
				t.Errorf("%s has made %d values of a megabyte", write[0], n)
			}
		}, "--maxmemory", "20mb")
	}
}
