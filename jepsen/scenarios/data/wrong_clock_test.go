package data

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A group goes by the median of its voters' clocks (shardgroup/clock.go). Virtual time is the right
// time here, and the sleeps are the time that has to be counted rightly.

// withVoters runs f on three hosts, of which all are voters of slot 0's group: a master, a replica
// and a third. The key {06S}hour has an hour to live.
func withVoters(t *testing.T, f func(t *testing.T, c *sim.Cluster, master, replica, third int)) {
	t.Helper()
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		m := c.Master(0)
		simtest.Do(t, c, m, "SET", "{06S}hour", "x", "EX", "3600")
		time.Sleep(time.Second)
		f(t, c, m, (m+1)%3, (m+2)%3)
	})
}

// expectTime checks the time that a master's reads, TIME and entries go by.
func expectTime(t *testing.T, c *sim.Cluster, master int, wrong time.Duration) {
	t.Helper()
	near := func(what string, got, want int64) {
		t.Helper()
		if off := time.Duration(got-want) * time.Millisecond; off.Abs() > 2*time.Second {
			t.Fatalf("%s is off by %v", what, off)
		}
	}
	number := func(words ...string) int64 { return int64(c.Call(master, words...).Value.Integer()) }
	now := time.Now().Add(wrong).UnixMilli()
	near("a read's time", number("PEXPIRETIME", "{06S}hour")-number("PTTL", "{06S}hour"), now)
	near("TIME", simtest.TimeError(c, master, wrong).Milliseconds(), 0)
	simtest.Do(t, c, master, "SET", "{06S}probe", "x", "PX", "1000")
	near("an entry's time", number("PEXPIRETIME", "{06S}probe")-1000, now)
}

// expectAlarm waits until INFO on a host names exactly these clocks, with their errors.
func expectAlarm(t *testing.T, c *sim.Cluster, host int, want string) {
	t.Helper()
	got := ""
	if !sim.Until(20*time.Second, func() bool {
		got = c.Info(host, "raft_wrong_clocks", "INFO", "raft")
		return got == want
	}) {
		t.Errorf("raft_wrong_clocks on host %d is %q, not %q", host, got, want)
	}
}

func wrongClock(c *sim.Cluster, host int, by time.Duration) string {
	return fmt.Sprintf("%s=%+d", c.Node(host).Self(), int(by.Seconds()))
}

func awaitWrites(t *testing.T, c *sim.Cluster, not int) (master int) {
	t.Helper()
	if !sim.Until(time.Minute, func() bool {
		master = c.Master(0)
		return master >= 0 && master != not &&
			c.Call(master, "SET", "{06S}k", "x").Value.String() == "OK"
	}) {
		t.Fatal("nobody leads")
	}
	return master
}

// Nothing uses the time of a master's clock that jumps, not even in the same instant.
func TestWrongClockOfMaster(t *testing.T) {
	for _, wrong := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		t.Run(wrong.String(), func(t *testing.T) {
			withVoters(t, func(t *testing.T, c *sim.Cluster, m, replica, _ int) {
				c.SetClock(m, wrong)
				expectTime(t, c, m, 0)
				expectAlarm(t, c, m, wrongClock(c, m, wrong))
				expectAlarm(t, c, replica, wrongClock(c, m, wrong))
				time.Sleep(30 * time.Second)
				expectTime(t, c, m, 0)
				c.SetClock(m, 0)
				expectAlarm(t, c, m, "")
				expectTime(t, c, m, 0)
			})
		})
	}
}

// Two clocks that are wrong one after the other do not make a majority.
func TestWrongClocksInTurn(t *testing.T) {
	withVoters(t, func(t *testing.T, c *sim.Cluster, m, replica, _ int) {
		c.SetClock(replica, 24*time.Hour)
		expectAlarm(t, c, m, wrongClock(c, replica, 24*time.Hour))
		c.SetClock(replica, 0)
		c.SetClock(m, 24*time.Hour)
		expectTime(t, c, m, 0)
		time.Sleep(time.Second)
		expectTime(t, c, m, 0)
	})
}

func TestWrongClockStandsStill(t *testing.T) {
	withVoters(t, func(t *testing.T, c *sim.Cluster, m, _, _ int) {
		for began := time.Now(); time.Since(began) < 30*time.Second; {
			time.Sleep(250 * time.Millisecond)
			c.SetClock(m, -time.Since(began))
			expectTime(t, c, m, 0)
		}
	})
}

// A replica whose clock is wrong reads by the right time, and leads by it from its first entry on.
func TestWrongClockOfNextMaster(t *testing.T) {
	withVoters(t, func(t *testing.T, c *sim.Cluster, _, replica, _ int) {
		c.SetClock(replica, 30*time.Minute)
		conn := simtest.Reader(t, c, replica)
		defer conn.Close()
		if left := conn.Do("TTL", "{06S}hour").Value.Integer(); left < 3597 {
			t.Errorf("the replica gives an hour's key %d s", left)
		}
		simtest.FailOverTo(t, c, replica)
		expectTime(t, c, replica, 0)
	})
}

// After a restart of all nodes nobody remembers the time. A voter that stays away changes nothing.
func TestWrongClockAfterRestart(t *testing.T) {
	for _, away := range []bool{false, true} {
		t.Run("away="+strconv.FormatBool(away), func(t *testing.T) {
			withVoters(t, func(t *testing.T, c *sim.Cluster, m, replica, third int) {
				c.Kill(replica, third)
				c.Call(m, "SET", "{06S}k", "x") // the longest log: only this node can be elected
				c.Kill(m)
				time.Sleep(time.Minute)
				c.SetClock(m, 24*time.Hour)
				for _, h := range []int{m, replica, third} {
					if h == third && away {
						break
					}
					if err := c.Start(h); err != nil {
						t.Fatal(err)
					}
				}
				master := awaitWrites(t, c, -1)
				if away && master != m {
					t.Fatalf("host %d leads, not %d", master, m)
				}
				expectTime(t, c, master, 0)
			})
		})
	}
}

// With three answers the group follows the median, with two the earlier clock.
func TestWrongClocksMedian(t *testing.T) {
	withVoters(t, func(t *testing.T, c *sim.Cluster, m, replica, third int) {
		c.SetClock(replica, time.Minute)
		c.SetClock(third, 10*time.Minute)
		wrong := []string{wrongClock(c, m, -time.Minute), wrongClock(c, third, 9*time.Minute)}
		slices.Sort(wrong)
		expectAlarm(t, c, m, strings.Join(wrong, ","))
		expectTime(t, c, m, time.Minute)
		c.Kill(m)
		next := awaitWrites(t, c, m)
		time.Sleep(5 * time.Second)
		expectTime(t, c, next, time.Minute)
	})
}
