package standalone

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	// relay is a script that runs its arguments as a command, and relayLibrary has it as a function.
	relay        = "return redis.call(unpack(ARGV))"
	relayLibrary = "#!lua name=l\nredis.register_function('relay', " +
		"function(KEYS, ARGV) " + relay + " end)"
)

// relayed runs a command in each way in which only the master sees it, or sees it late. It fails
// the test unless all of them are allowed, or all are refused for the user's rights.
func (p plain) relayed(allowed bool, words ...string) {
	p.t.Helper()
	script := append([]string{"EVAL", relay, "1", "app:declared"}, words...)
	function := append([]string{"FCALL", "relay", "1", "app:declared"}, words...)
	for _, commands := range [][][]string{
		{script}, {function}, {{"MULTI"}, words, {"EXEC"}},
		{{"MULTI"}, script, {"EXEC"}}, {{"MULTI"}, function, {"EXEC"}},
	} {
		var got string
		for _, r := range p.Pipeline(commands...) {
			got += show(r) + " "
		}
		refused := strings.Contains(got, "NOPERM") || strings.Contains(got, "ACL failure in script")
		if allowed && strings.Contains(got, "-") || !allowed && !refused {
			p.t.Errorf("%q, allowed: %t, got %s", commands, allowed, got)
		}
	}
}

// login connects as a user whose password is its name.
func login(t *testing.T, c *sim.Cluster, host int, user string) plain {
	t.Helper()
	p := connect(t, c, host)
	p.must("AUTH", user, user)
	return p
}

// The rules of a user hold at the master for what a replica forwards. Users share that replica's
// tunnel and the scripts in it, and each change of rules holds from its answer on.
func TestRightsHoldInForwardedScripts(t *testing.T) {
	oneGroup(t, func(t *testing.T, c *sim.Cluster) {
		admin := connect(t, c, 2)
		admin.must("FUNCTION", "LOAD", relayLibrary)
		admin.must("ACL", "SETUSER", "app", "on", ">app", "~app:*", "%R~shared", "&app:*", "+@all",
			"-del", "(~extra +incr)")
		app, free := login(t, c, 1, "app"), connect(t, c, 1)
		free.relayed(true, "INCR", "secret")
		app.relayed(true, "INCR", "app:n")
		app.relayed(true, "GET", "shared")
		app.relayed(true, "INCR", "extra")
		app.relayed(true, "PUBLISH", "app:news", "x")
		for _, forbidden := range []string{"INCR secret", "GET secret", "INCR shared", "DEL app:n",
			"DECR extra", "PUBLISH news x"} {
			app.relayed(false, strings.Fields(forbidden)...)
		}
		free.relayed(true, "INCR", "secret")
		admin.gets("[10 5 nil 5]", "MGET", "secret", "app:n", "shared", "extra")

		for range 2 { // the second time the tunnel is new
			admin.must("ACL", "SETUSER", "app", "-incr")
			app.relayed(false, "INCR", "app:n")
			admin.must("ACL", "SETUSER", "app", "+incr")
			app.relayed(true, "INCR", "app:n")
			breakTunnels(t, c, 1, 0)
		}
		admin.must("ACL", "DELUSER", "app")
		admin.must("ACL", "SETUSER", "app", "on", ">app", "~app:declared", "+@all")
		login(t, c, 1, "app").relayed(false, "INCR", "app:n")
		admin.gets("15", "GET", "app:n")
	})
}

// A right is taken away after a command was queued, or while it waits for a master. It does not
// run.
func TestRightsAreLostOnTheWay(t *testing.T) {
	script := []string{"EVAL", relay, "1", "app:declared", "INCR", "app:n"}
	setUp := func(t *testing.T, c *sim.Cluster) (admin, app plain) {
		admin = connect(t, c, 2)
		admin.must("ACL", "SETUSER", "app", "on", ">app", "~app:*", "+@all")
		app = login(t, c, 1, "app")
		app.gets("1", script...)
		return admin, app
	}
	for _, words := range [][]string{script, {"INCR", "app:n"}} {
		t.Run("queued "+words[0], func(t *testing.T) {
			oneGroup(t, func(t *testing.T, c *sim.Cluster) {
				admin, app := setUp(t, c)
				app.must("MULTI")
				app.gets("QUEUED", words...)
				admin.must("ACL", "SETUSER", "app", "-incr")
				if got := show(app.Do("EXEC")); !strings.Contains(got, "-") {
					t.Errorf("EXEC got %s", got)
				}
				admin.gets("1", "GET", "app:n")
			})
		})
		t.Run("waiting "+words[0], func(t *testing.T) {
			oneGroup(t, func(t *testing.T, c *sim.Cluster) {
				admin, app := setUp(t, c)
				c.Net.DropDials(c.Name(1), c.Name(0), sim.BusPort)
				breakTunnels(t, c, 1, 0)
				time.Sleep(100 * time.Millisecond)
				app.begin(words...)
				admin.must("ACL", "SETUSER", "app", "-incr")
				c.Net.HealAll()
				if r := app.Next(patience); r.Outcome == client.Done {
					t.Errorf("the command got %s", show(r))
				}
				connect(t, c, 1).gets("1", "GET", "app:n")
			})
		})
	}
}
