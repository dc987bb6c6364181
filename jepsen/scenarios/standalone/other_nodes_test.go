package standalone

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

func TestWaitAsksTheGroupsWrittenTo(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 3)
		p.gets("1", "WAIT", "1", "0")
		p.must("SET", keyAt(c, 1, "key"), "1")
		p.gets("[1 1]", "WAITAOF", "1", "1", "0")
		takesAtMost(t, 2*time.Second, func() { p.gets("1", "WAIT", "2", "1500") })

		c.Kill(5)
		p.gets("1", "WAIT", "1", "0")
		p.must("SET", keyAt(c, 2, "key"), "1")
		p.gets("0", "WAIT", "1", "100")
		p.gets("[1 0]", "WAITAOF", "1", "1", "100")
		p.begin("WAIT", "1", "0")
		simtest.Restart(t, c, 5)
		p.hears("1")
	})
}

// WAIT goes on through a failover. WAITAOF cannot know whether an unsynced write has survived one.
func TestWaitThroughAFailover(t *testing.T) {
	for _, fsync := range []string{"always", "everysec"} {
		oneGroup(t, func(t *testing.T, c *sim.Cluster) {
			p := connect(t, c, 2)
			p.must("SET", "key", "1")
			c.Kill(0)
			p.gets("1", "WAIT", "1", "0")
			if fsync != "always" {
				p.refused("may be lost", "WAITAOF", "1", "1", "0")
			}
			p.gets("[1 1]", "WAITAOF", "1", "1", "0")
			simtest.Start(t, c, 0)
			p.must("SET", "key", "2")
			p.gets("[1 2]", "WAITAOF", "1", "2", "0")
		}, "--appendfsync", fsync)
	}
}

func TestScriptsAreKnownOnAllNodes(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const evalSHA = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db" // of "return 1"
		p, other, key := connect(t, c, 3), connect(t, c, 4), keyAt(c, 2, "key")
		c.Kill(5)
		sha := p.must("SCRIPT", "LOAD", simtest.IncrScript)
		other.gets("[1]", "SCRIPT", "EXISTS", sha)
		other.gets("1", "EVALSHA", sha, "1", key)
		simtest.Start(t, c, 5)
		connect(t, c, 5).gets("2", "EVALSHA", sha, "1", key)

		p.gets("1", "EVAL", "return 1", "1", key)
		other.gets("1", "EVALSHA_RO", evalSHA, "1", key)

		other.gets("OK", "SCRIPT", "FLUSH")
		p.gets("[0 0]", "SCRIPT", "EXISTS", sha, evalSHA)
		p.refused("NOSCRIPT", "EVALSHA", sha, "1", key)
	})
}

// Virtual time passes only while nothing computes or waits for a lock. So the endless scripts
// sleep, and there are no save points.
func TestKillReachesTheMaster(t *testing.T) {
	threeGroups(t, func(t *testing.T, c *sim.Cluster) {
		const endless = "while true do redis.call('DEBUG', 'SLEEP', '0.01') end"
		p, runner, key := connect(t, c, 3), onClusterPort(t, c, 2), keyAt(c, 2, "key")
		p.refused("NOTBUSY", "SCRIPT", "KILL")
		runner.must("DEBUG", "SET-DISABLE-DENY-SCRIPTS", "1")
		p.must("FUNCTION", "LOAD",
			"#!lua name=l\nredis.register_function('f', function() "+endless+" end)")

		runner.begin("EVAL_RO", endless, "1", key)
		time.Sleep(time.Second)
		p.refused("BUSY", "FUNCTION", "KILL")
		onClusterPort(t, c, 3).must("CLUSTER", "HEALTH") // no report waits for the script
		p.gets("OK", "SCRIPT", "KILL")
		if got := runner.next(); !strings.Contains(got, "killed") {
			t.Errorf("the script has ended with %s", got)
		}

		runner.begin("FCALL", "f", "1", key)
		time.Sleep(time.Second)
		if got := p.must("FUNCTION", "STATS"); !strings.Contains(got, "[name f command [") {
			t.Errorf("FUNCTION STATS: %s", got)
		}
		p.refused("BUSY", "SCRIPT", "KILL")
		p.gets("OK", "FUNCTION", "KILL")
		if got := runner.next(); !strings.Contains(got, "killed") {
			t.Errorf("the function has ended with %s", got)
		}
	}, "--busy-reply-threshold", "100", "--save", "")
}
