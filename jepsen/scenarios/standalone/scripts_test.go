package standalone

import (
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// viaScript returns the request in which relay runs a command at the master of a key.
func viaScript(eval, key, command string) []string {
	return slices.Concat([]string{eval, relay, "1", key}, strings.Fields(command))
}

// A script gets from the frontend what its client would: in a function, in a transaction, and on a
// replica.
func TestScriptsCallTheFrontend(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		master, replica := onClusterPort(t, c, 0), onClusterPort(t, c, 1)
		master.must("FUNCTION", "LOAD", relayLibrary)
		master.must("SET", "k", "v")
		replica.must("READONLY")
		onClusterPort(t, c, 0).must("SUBSCRIBE", "news")
		for _, command := range []string{"PUBSUB NUMSUB news", "PUBSUB CHANNELS", "CLUSTER MYID",
			"CLUSTER SLOTS", "CLUSTER COUNTKEYSINSLOT 7629", "CLUSTER GETKEYSINSLOT 7629 5",
			"COMMAND COUNT", "LASTSAVE", "SLOWLOG LEN", "MEMORY MALLOC-STATS", "INFO cluster"} {
			words := strings.Fields(command)
			want := master.must(words...)
			master.gets(want, viaScript("EVAL", "k", command)...)
			master.gets(want, append([]string{"FCALL", "relay", "0"}, words...)...)
			master.must("MULTI")
			master.must(viaScript("EVAL", "k", command)...)
			master.gets("["+want+"]", "EXEC")
			replica.gets(replica.must(words...), viaScript("EVAL_RO", "k", command)...)
		}
		master.refused("scripts cannot call 'cluster|flushslots'",
			viaScript("EVAL", "k", "CLUSTER FLUSHSLOTS")...)
		if stats := master.must("INFO", "commandstats"); !strings.Contains(stats, "lastsave:calls=4,") {
			t.Errorf("LASTSAVE was called four times:\n%s", stats)
		}

		// The script has the lock of the slot that it asks about, and sees its own writes there.
		master.gets("[1 [{k}new] 1]", "EVAL", `redis.call('SELECT', 1) redis.call('SET', '{k}new', 1)
			redis.call('CLUSTER', 'INFO') redis.call('CLUSTER', 'NODES') redis.call('INFO', 'all')
			return {redis.call('CLUSTER', 'COUNTKEYSINSLOT', 7629),
				redis.call('CLUSTER', 'GETKEYSINSLOT', 7629, 5),
				redis.call('CLUSTER', 'SLOT-STATS', 'SLOTSRANGE', 7629, 7629)[1][2][2]}`, "1", "k")
		simtest.Verify(t, c)
	}, "--databases", "2", "--slowlog-log-slower-than", "-1")
}

// A forwarded script runs on another node, and gets the answers of the standalone port, within its
// user's rights.
func TestForwardedScriptsCallTheFrontend(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		p := connect(t, c, 1)
		for host := range 3 {
			connect(t, c, host).must("SUBSCRIBE", "news")
		}
		p.gets("[news 3]", viaScript("EVAL", "k", "PUBSUB NUMSUB news")...)
		p.gets("[news]", viaScript("EVAL_RO", "k", "PUBSUB CHANNELS")...)
		p.gets(p.must("INFO", "cluster"), viaScript("EVAL", "k", "INFO cluster")...)
		p.refused("cluster support disabled", viaScript("EVAL", "k", "CLUSTER MYID")...)
		p.must("SET", "k", "v")
		p.gets("2", "WAIT", "2", "0")
		p.gets("2", viaScript("EVAL", "k", "WAIT 5 0")...)

		p.must("FUNCTION", "LOAD", relayLibrary)
		p.must("ACL", "SETUSER", "app", "on", ">app", "~app:*", "+@all", "-info", "-memory|stats")
		app := login(t, c, 1, "app")
		app.relayed(true, "PUBSUB", "NUMPAT")
		app.relayed(false, "INFO", "cluster")
		app.relayed(false, "MEMORY", "STATS")
		p.must("ACL", "LOG", "RESET")
		app.Do(viaScript("EVAL", "app:k", "INFO")...)
		if log := p.must("ACL", "LOG"); !strings.Contains(log, "context lua object info") {
			t.Errorf("ACL LOG has %s", log)
		}

		c.Kill(2) // it is left out
		p.gets("[news 2]", viaScript("EVAL", "k", "PUBSUB NUMSUB news")...)
	})
}

// A script without a shebang line may use all slots of its master, for as long as that has them.
// Its entries are those of level 2.
func TestPlainScriptsUseTheSlotsOfTheirMaster(t *testing.T) {
	const both = "return {redis.call('INCR', KEYS[1]), redis.call('INCR', ARGV[1])}"
	for _, level := range []slotmap.Level{slotmap.LevelSecond, slotmap.NewestLevel} {
		simtest.SimulateAs(t, level, 4, 2, func(t *testing.T, c *sim.Cluster) {
			p, a, b := onClusterPort(t, c, 0), keyAt(c, 0, "a"), keyAt(c, 0, "b")
			p.gets("[1 1]", "EVAL", both, "1", a, b)
			p.refused("CROSSSLOT", "EVAL", both, "2", a, b)
			p.refused("non local key", viaScript("EVAL", a, "MGET "+a+" "+b)...)
			p.refused("non local key", viaScript("EVAL", a, "GET "+keyAt(c, 1, "c"))...)
			p.refused("do not hash to the same slot", "EVAL", "#!lua\n"+both, "1", a, b)
			replica := onClusterPort(t, c, 2)
			replica.must("READONLY")
			replica.gets("1", viaScript("EVAL_RO", a, "GET "+b)...)

			for i := range 5 {
				p.must("RPUSH", keyAt(c, 0, "tmp"+strconv.Itoa(i)), "x")
			}
			p.gets("2", "EVAL", "for _, k in ipairs(redis.call('KEYS', 'tmp*')) do "+
				"redis.call('BLPOP', k, 0) redis.call('BLPOP', k, 0) end return redis.call('DBSIZE')", "0")

			moveSlot(t, c, b, 0, 1)
			p.refused("ERR Script attempted to access a non local key", "EVAL", both, "1", a, b)
			p.gets("3", "GET", a) // what came before the error stays, and has run once
			onClusterPort(t, c, 1).gets("1", "GET", b)
			simtest.Verify(t, c)
		})
	}
}
