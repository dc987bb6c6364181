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

// After an error of most clocks a group's log time is ahead of them (shardgroup/clock.go). The
// sleeps here are the time that has to be counted rightly then.

func takesLock(c *sim.Cluster, host int, who string, life time.Duration) bool {
	return c.Call(host, "SET", "{06S}lock", who, "NX", "PX", sim.Ms(life)).Value.String() == "OK"
}

// A master that leads again goes on from the log's time, not from its own former count.
func TestAheadLockSurvivesFailback(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		a, b := simtest.PutAhead(t, c, 5*time.Minute)
		simtest.Do(t, c, a, "SET", "{06S}session", "x", "EX", "86400")
		time.Sleep(40 * time.Second)
		simtest.FailOverTo(t, c, b)
		taken := time.Now()
		if !takesLock(c, b, "one", 30*time.Second) {
			t.Fatal("no lock")
		}
		simtest.FailOverTo(t, c, a)
		if takesLock(c, a, "two", 30*time.Second) {
			t.Errorf("a lock of 30 s was granted again after %v", time.Since(taken))
		}
	})
}

// Reads see time pass in a group without writes.
func TestAheadReadsSeeTimePass(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		a, _ := simtest.PutAhead(t, c, 5*time.Minute)
		if got := c.Info(a, "raft_time_ahead_seconds", "INFO", "raft"); got != "300" {
			t.Errorf("raft_time_ahead_seconds is %s", got)
		}
		simtest.Do(t, c, a, "XGROUP", "CREATE", "{06S}s", "g", "0", "MKSTREAM")
		simtest.Do(t, c, a, "XADD", "{06S}s", "*", "f", "v")
		simtest.Do(t, c, a, "XREADGROUP", "GROUP", "g", "dead", "STREAMS", "{06S}s", ">")
		takesLock(c, a, "one", 30*time.Second)
		time.Sleep(33 * time.Second)
		r := c.Call(a, "XPENDING", "{06S}s", "g", "IDLE", "5000", "-", "+", "9")
		if len(r.Value.Array()) != 1 {
			t.Errorf("after 33 s nothing has been idle for 5 s (%v)", r.Err)
		}
		left := c.Call(a, "PTTL", "{06S}lock").Value.Integer()
		time.Sleep(500 * time.Millisecond)
		if takesLock(c, a, "two", time.Second) && left > 3000 {
			t.Errorf("PTTL said %d, and 500 ms later another client got the lock", left)
		}
	})
}

// A failover does not take back the time since the last write.
func TestAheadFailoverKeepsTime(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		a, b := simtest.PutAhead(t, c, time.Hour)
		taken := time.Now()
		takesLock(c, a, "one", 100*time.Second)
		time.Sleep(99 * time.Second)
		simtest.FailOverTo(t, c, b)
		for simtest.Do(t, c, b, "EXISTS", "{06S}lock") == "1" {
			time.Sleep(time.Second)
		}
		if lived := time.Since(taken); lived > 120*time.Second {
			t.Errorf("a key of 100 s lived for %v", lived)
		}
	})
}

// The source's clocks are behind before the migration begins. No clock jumps during it.
func TestAheadSourceSlewsWhileCopying(t *testing.T) {
	for _, wrong := range []time.Duration{0, -time.Minute} {
		t.Run(wrong.String(), func(t *testing.T) {
			simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
				from, to := c.Master(0), simtest.OtherMaster(c)
				for i := range 300 {
					simtest.Do(t, c, from, "SET", fmt.Sprint("{06S}", i), strings.Repeat("x", 4000))
				}
				simtest.SetClocks(t, c, wrong)
				simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "1")
				before := simtest.Migrate(t, c)
				for range 120 {
					simtest.Do(t, c, from, "INCR", "{06S}n")
					time.Sleep(time.Second)
				}
				taken := time.Now()
				if !takesLock(c, from, "one", 10*time.Second) {
					t.Fatal("no lock")
				}
				simtest.Do(t, c, to, "CONFIG", "SET", "cluster-slot-migration-bandwidth", "0")
				if g := simtest.AwaitMigration(t, c, before); g.Phase != slotmap.MigrationDone {
					t.Fatal(g.Phase)
				}
				simtest.Do(t, c, to, "GET", "{06S}n")
				if takesLock(c, to, "two", time.Second) {
					t.Errorf("a lock of 10 s was granted again after %v", time.Since(taken))
				}
			})
		})
	}
}

// Expired keys are deleted as quickly while the log time is ahead.
func TestAheadTicksKeepTheirPace(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		drain := func() time.Duration {
			m := c.Master(0)
			simtest.Do(t, c, m, "EVAL",
				"for i=1,100000 do redis.call('SET',KEYS[1]..i,1,'PX',1000) end",
				"1", "{06S}")
			time.Sleep(time.Second)
			began := time.Now()
			for len(simtest.Do(t, c, m, "CLUSTER", "COUNTKEYSINSLOT", "0")) > 1 {
				time.Sleep(20 * time.Millisecond)
			}
			return time.Since(began)
		}
		usual := drain()
		simtest.PutAhead(t, c, 10*time.Second)
		if took := drain(); took > 3*usual {
			t.Errorf("100,000 expired keys took %v, usually %v", took, usual)
		}
	})
}

func TestClockErrorThatNothingSees(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second) // the group becomes idle
		c.SetClock(0, 24*time.Hour)
		time.Sleep(300 * time.Millisecond) // the error lasts this long, without a write
		c.SetClock(0, 0)
		simtest.Do(t, c, 0, "SET", "k", "v", "EXAT", fmt.Sprint(time.Now().Unix()+3600))
		if simtest.Do(t, c, 0, "EXISTS", "k") != "1" {
			t.Error("a key that expires in an hour is gone")
		}
	})
}
