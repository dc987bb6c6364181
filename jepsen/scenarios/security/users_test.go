package security

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// asUser opens a connection to host i as a user, nil if he cannot log in.
func asUser(t *testing.T, c *sim.Cluster, i int, name, password string) *client.Conn {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(i), 30*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	if r := conn.Do("AUTH", name, password); r.Err != nil {
		conn.Close()
		return nil
	}
	return conn
}

// knowsAlice reports whether host i lets alice in, and lets her do what she may and no more.
func knowsAlice(t *testing.T, c *sim.Cluster, i int) bool {
	t.Helper()
	conn := asUser(t, c, i, "alice", "secret")
	if conn == nil {
		return false
	}
	defer conn.Close()
	if r := conn.Do("GET", "b"); r.Err == nil || !strings.HasPrefix(r.Err.Error(), "NOPERM") {
		t.Errorf("host %d lets alice read b: %v", i, r.Err)
	}
	if r := conn.Do("GET", "a"); r.Err != nil && strings.HasPrefix(r.Err.Error(), "NOPERM") {
		t.Errorf("host %d does not let alice read a: %v", i, r.Err)
	}
	return true
}

// A user that is made on one node holds on all, on one that joins later, and on whoever is left
// after failovers and comes back. Who is deleted loses his connections everywhere.
func TestUsersAreTheClusters(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		everywhere := func(when string) {
			t.Helper()
			if !sim.Until(10*time.Second, func() bool {
				return c.All(func(i int) bool { return knowsAlice(t, c, i) })
			}) {
				t.Errorf("%s: not all nodes know alice", when)
			}
		}
		simtest.Do(t, c, 3, "ACL", "SETUSER", "alice", "on", ">secret", "+get", "~a*")
		everywhere("made on a replica")

		c.AddHost(4, nil)
		if err := c.Start(4); err != nil {
			t.Fatal(err)
		}
		if asUser(t, c, 4, "alice", "secret") != nil {
			t.Error("a node that is alone knows alice")
		}
		simtest.Do(t, c, 4, "ACL", "SETUSER", "mallory", "on", "nopass")
		simtest.Refused(t, c, 4, "mallory", "CLUSTER", "MEET", c.IP(0), "7000")
		simtest.Do(t, c, 4, "ACL", "DELUSER", "mallory")
		simtest.Meet(t, c, 4, 0)
		everywhere("a node has joined")
		if asUser(t, c, 4, "mallory", "x") != nil {
			t.Error("a node has brought a user into a cluster that has users")
		}

		for _, i := range []int{0, 1} { // the masters
			c.Kill(i)
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			everywhere("after a failover")
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
			everywhere("the old master is back")
		}

		conn := asUser(t, c, 1, "alice", "secret")
		simtest.Do(t, c, 4, "ACL", "DELUSER", "alice")
		time.Sleep(time.Second)
		if r := conn.Do("GET", "a"); r.Outcome == client.Done {
			t.Errorf("the connection of a deleted user goes on: %v", r.Value)
		}
		if !sim.Until(10*time.Second, func() bool {
			return c.All(func(i int) bool { return asUser(t, c, i, "alice", "secret") == nil })
		}) {
			t.Error("alice can still log in somewhere")
		}
	})
}

// A node has not heard yet what was done to a user on another one. What it is asked to do with him
// is done, although by its own map there is nothing to do.
func TestUsersChangeOnANodeThatIsBehind(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		for round := range 6 {
			first, second := round%3, (round+1+round/3)%3
			simtest.Do(t, c, first, "ACL", "SETUSER", "alice", "on", ">secret")
			if n := simtest.Do(t, c, second, "ACL", "DELUSER", "alice"); n != "1" {
				t.Errorf("round %d: %s users were deleted", round, n)
			}
			simtest.Do(t, c, first, "ACL", "SETUSER", "alice", "off", ">secret")
			time.Sleep(time.Second)
			simtest.Do(t, c, first, "ACL", "SETUSER", "alice", "on")
			simtest.Do(t, c, second, "ACL", "SETUSER", "alice", "off")
			time.Sleep(time.Second)
			if asUser(t, c, first, "alice", "secret") != nil {
				t.Errorf("round %d: alice was turned off, and logs in", round)
			}
			simtest.Do(t, c, first, "ACL", "DELUSER", "alice")
			time.Sleep(time.Second)
		}
	})
}

// A node has not heard yet that the cluster has users of its own. The password that it is given is
// not only one of its configuration, which does not count any more.
func TestPasswordIsSetOnANodeThatIsBehind(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		first := slices.IndexFunc([]int{0, 1, 2}, c.LeadsMeta)
		second := (first + 1) % 3
		simtest.Do(t, c, first, "ACL", "SETUSER", "alice", "on", ">secret")
		simtest.Do(t, c, second, "CONFIG", "SET", "requirepass", "pw")
		time.Sleep(time.Second)
		simtest.Refused(t, c, second, "NOAUTH", "PING")
	})
}

// The first command about users makes those of its node the cluster's, also if it finds nothing to
// change there: the configurations of the others may differ.
func TestFirstChangeOfUsersChangesNothingOnItsNode(t *testing.T) {
	for _, command := range [][]string{{"ACL", "SETUSER", "bob", "off"},
		{"ACL", "DELUSER", "bob"}} {
		simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			configure := func(i int, rules ...string) {
				c.Stop(i)
				c.Hosts[i].Args = slices.Concat(c.Hosts[i].Args, []string{"--user", "bob"}, rules)
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
				if err := c.Settle(time.Minute); err != nil {
					t.Fatal(err)
				}
			}
			if command[1] == "SETUSER" {
				configure(0, "off")
			}
			configure(1, "on", ">secret")
			if asUser(t, c, 1, "bob", "secret") == nil {
				t.Fatal("bob cannot log in")
			}
			simtest.Do(t, c, 0, command...)
			if !sim.Until(10*time.Second, func() bool {
				return asUser(t, c, 1, "bob", "secret") == nil
			}) {
				t.Errorf("%q: bob can still log in on another node", command)
			}
		})
	}
}

// A node is down while the cluster gets its first password. By its own map it asks for none, but it
// lets nobody in when it is back, with its data or without.
func TestPasswordIsSetWhileANodeIsDown(t *testing.T) {
	for _, wiped := range []bool{false, true} {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			down := (sim.MetaLeader(c) + 1) % 3
			other := (down + 1) % 3
			c.Stop(down)
			if wiped {
				c.Wipe(down, false)
			}
			simtest.Do(t, c, other, "ACL", "SETUSER", "default", ">secret")
			time.Sleep(5 * time.Second)
			for h := range c.Hosts { // the stranger is nearer than the others
				c.Net.Delay(c.Name(h), c.Name(down), 10*time.Millisecond)
			}
			if err := c.Start(down); err != nil {
				t.Fatal(err)
			}
			simtest.Refused(t, c, down, "NOAUTH", "PING")
			if !sim.Until(time.Minute, func() bool { return c.Node(down).Unsettled() == "" }) {
				t.Errorf("it does not come back: %s", c.Node(down).Unsettled())
			}
		})
	}
}

// A change of users or functions holds on all nodes when it is answered, and does not wait for the
// leader's commit interval. A silent node delays a series of changes once, and fails none.
func TestChangesHoldEverywhereWhenAnswered(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		count := 0
		series := func(hosts int, limit time.Duration) {
			began := time.Now()
			for range 12 {
				count++
				at, name := count%hosts, "n"+strconv.Itoa(count)
				simtest.Do(t, c, at, "ACL", "SETUSER", name)
				if !c.All(func(i int) bool {
					return i >= hosts || c.Node(i).Map().User(name) != nil
				}) {
					t.Fatalf("a node lacks the user %s", name)
				}
				simtest.Do(t, c, at, "FUNCTION", "LOAD",
					"#!lua name="+name+"\nredis.register_function('"+name+"', function() end)")
				if !c.All(func(i int) bool {
					return i >= hosts || len(c.Node(i).Map().Libraries()) == count
				}) {
					t.Fatalf("a node lacks the library %s", name)
				}
			}
			if took := time.Since(began); took > limit {
				t.Errorf("24 changes on %d hosts took %v", hosts, took)
			}
		}
		series(4, 300*time.Millisecond)
		c.Isolate(3)
		series(1, 900*time.Millisecond)
	})
}

// A node joins a cluster that has a user with the name of one of its own. Clients stay logged in
// only if they have given that user's password, whatever password their own user has by now.
func TestLoginDoesNotPassToANamesake(t *testing.T) {
	for password, stays := range map[string]bool{"secret": true, "other": false} {
		simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			simtest.Do(t, c, 0, "ACL", "SETUSER", "ops", "on", ">secret", "+@all")
			c.AddHost(2, nil)
			if err := c.Start(2); err != nil {
				t.Fatal(err)
			}
			simtest.Do(t, c, 2, "ACL", "SETUSER", "ops", "on", ">"+password, "+@all")
			conn := asUser(t, c, 2, "ops", password)
			defer conn.Close()
			simtest.Do(t, c, 2, "ACL", "SETUSER", "ops", "resetpass", ">secret")
			if r := conn.Do("PING"); r.Err != nil {
				t.Fatal(r.Err)
			}
			simtest.Do(t, c, 2, "CLUSTER", "MEET", c.IP(0), strconv.Itoa(sim.ClientPort))
			if r := conn.Do("ACL", "USERS"); (r.Err == nil) != stays {
				t.Errorf("logged in with %q: %v, %v", password, r.Value, r.Err)
			}
		})
	}
}

// A cluster was opened by command, so the unchanged password of a configuration does not close it.
func TestPasswordWithoutEffectIsLogged(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "default", "nopass")
		c.Stop(0)
		logs := &simtest.LogBuffer{}
		c.Log = slog.New(slog.NewTextHandler(logs, nil))
		simtest.Start(t, c, 0)
		if !strings.Contains(string(logs.All()), "WITHOUT A PASSWORD") {
			t.Error("the log has no warning")
		}
	}, "--requirepass", "secret")
}

// The cluster's users protect masterauth only while a node has them. It warns of that beforehand.
func TestUnprotectedMasterAuthIsLogged(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "default", ">secret")
		for args, want := range map[string]bool{
			"":                                  false,
			"--masterauth m":                    true,
			"--masterauth m --requirepass p":    false,
			"--masterauth m --user default off": false,
			"--masterauth m --requirepass p --user default on nopass +@all": true,
		} {
			c.Stop(0)
			logs := &simtest.LogBuffer{}
			c.Log = slog.New(slog.NewTextHandler(logs, nil))
			c.Hosts[0].Args = strings.Fields(args)
			simtest.Restart(t, c, 0)
			if got := strings.Contains(string(logs.All()), "may read masterauth"); got != want {
				t.Errorf("%q: warned %v, want %v", args, got, want)
			}
		}
	})
}

// The recipe of docs/operations.md restores users from the lines of ACL LIST. It works even if the
// default user loses his rights, and stands before the administrator in that list.
func TestRecipeRestoresUsers(t *testing.T) {
	list := func(t *testing.T, c *sim.Cluster, i int) (lines []string) {
		conn := asUser(t, c, i, "ops", "secret")
		if conn == nil {
			return nil
		}
		defer conn.Close()
		for _, line := range conn.Do("ACL", "LIST").Value.Array() {
			lines = append(lines, line.String())
		}
		return lines
	}
	for _, rules := range []string{"resetpass", "off", "resetkeys >old ~a*"} {
		var saved []string
		simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			simtest.Do(t, c, 0, "ACL", "SETUSER", "ops", "on", ">secret", "~*", "+@all")
			simtest.Do(t, c, 0, strings.Fields("ACL SETUSER default "+rules)...)
			saved = list(t, c, 0)
		})
		if len(saved) != 2 || !strings.HasPrefix(saved[0], "user default ") {
			t.Fatalf("%s: ACL LIST answers %q", rules, saved)
		}
		simtest.Simulate(t, 2, 1, func(t *testing.T, c *sim.Cluster) {
			simtest.UntilLevel(t, c, slotmap.NewestLevel)
			last := strings.Replace(saved[0], "default", "default resetkeys", 1)
			if !strings.Contains(last, " #") {
				last += " resetpass"
			}
			for _, line := range []string{saved[1], last} {
				simtest.Do(t, c, 0,
					strings.Fields(strings.Replace(line, "user", "ACL SETUSER", 1))...)
			}
			saved[0] = strings.Replace(saved[0], "off nopass", "off", 1)
			for i := range 2 {
				same := func() bool { return slices.Equal(list(t, c, i), saved) }
				if !sim.Until(10*time.Second, same) {
					t.Errorf("%s: host %d has %q, want %q", rules, i, list(t, c, i), saved)
				}
				simtest.Refused(t, c, i, "NOAUTH", "GET", "a")
			}
		})
	}
}

// A reset node has its former users outside its map. ACL SETUSER puts them there even if it changes
// nothing, as when the script that has set the node up runs again.
func TestRepeatedSetUserAfterResetIsStored(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		setUser := []string{"ACL", "SETUSER", "bob", "on", ">secret"}
		simtest.Do(t, c, 0, setUser...)
		simtest.Do(t, c, 0, "CLUSTER", "RESET")
		simtest.Do(t, c, 0, setUser...)
		c.Stop(0)
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if asUser(t, c, 0, "bob", "secret") == nil || c.Node(0).Map().User("bob") == nil {
			t.Error("bob is not the cluster's user after the restart")
		}
	})
}

// A distant node waits for its peers' map as long as a call to them takes.
func TestDistantStartGetsTheUsers(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		far := (leader + 1) % 3
		simtest.Sees(t, c, leader, "alice", far)
		c.Stop(far)
		simtest.Do(t, c, leader, "ACL", "DELUSER", "alice")
		c.Kill(leader) // so that no log brings the change first
		c.MoveAway(400*time.Millisecond, far)
		simtest.Restart(t, c, far)
		simtest.Refused(t, c, far, "WRONGPASS", "AUTH", "alice", "any")
	}, "--cluster-node-timeout", "5000")
}

// A single node serves, and gets its first peer, on which a user was made too. Whichever of the two
// has the lower id, the clients of the first one can still log in.
func TestServingNodeKeepsItsUsers(t *testing.T) {
	for _, hasLowerID := range []bool{true, false} {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			serving := 0
			if (c.Node(0).Self() < c.Node(1).Self()) != hasLowerID {
				serving = 1
			}
			added := 1 - serving
			simtest.Do(t, c, serving, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Do(t, c, serving, "SET", "key", "value")
			simtest.Do(t, c, serving, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all")
			monitor := []string{"ACL", "SETUSER", "monitor", "on", ">other", "+info"}
			simtest.Do(t, c, added, monitor...)
			simtest.Refused(t, c, added, "monitor", "CLUSTER", "MEET", c.IP(serving),
				strconv.Itoa(sim.ClientPort))
			simtest.Do(t, c, serving, monitor...)
			simtest.Do(t, c, added, "CLUSTER", "MEET", c.IP(serving), strconv.Itoa(sim.ClientPort))
			simtest.Together(t, c, 2, 0, 1)
			if r := c.Call(serving, "AUTH", "app", "secret"); r.Err != nil {
				t.Errorf("lower id %v: %v", hasLowerID, r.Err)
			}
		})
	}
}

// Two lone nodes have slots, and a user each. The one that would move would lose its user.
func TestLoneNodesWithOtherUsersStayApart(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		for h := range 2 {
			simtest.Do(t, c, h, "CLUSTER", "ADDSLOTS", strconv.Itoa(h))
			simtest.Do(t, c, h, "ACL", "SETUSER", "of-"+c.Name(h))
		}
		for h := range 2 {
			simtest.Refused(t, c, h, "would lose a user", "CLUSTER", "MEET", c.IP(1-h), "7000")
		}
	})
}
