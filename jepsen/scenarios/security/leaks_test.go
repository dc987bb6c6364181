package security

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// openDefault says in a configuration that clients need no password.
var openDefault = []string{"--user", "default", "on", "nopass", "~*", "&*", "+@all"}

// openWith returns the options of a node that has a password for nodes, and none for clients.
func openWith(masterAuth string) []string {
	return append([]string{"--masterauth", masterAuth}, openDefault...)
}

// startWith starts host i again, with further options.
func startWith(t *testing.T, c *sim.Cluster, i int, args ...string) {
	t.Helper()
	c.Stop(i)
	c.Hosts[i].Args = slices.Concat(c.Hosts[i].Args, args)
	simtest.Restart(t, c, i)
}

// wantClosed checks that host i serves no client without a password.
func wantClosed(t *testing.T, c *sim.Cluster, i int) {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(i), 5*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if r := conn.Do("ACL", "WHOAMI"); !strings.HasPrefix(fmt.Sprint(r.Err), "NOAUTH") {
		t.Errorf("host %d answers a client without a password: %v, %v", i, r.Value, r.Err)
	}
}

// doAs runs a command on host i as the user admin.
func doAs(t *testing.T, c *sim.Cluster, i int, words ...string) {
	t.Helper()
	conn := asUser(t, c, i, "admin", "secret")
	if conn == nil {
		t.Fatalf("admin cannot log in on host %d", i)
	}
	defer conn.Close()
	if r := conn.Do(words...); r.Err != nil {
		t.Fatalf("host %d: %q: %v", i, words, r.Err)
	}
}

// Whoever listens at a failed master's address gets nothing to check guesses of the password
// against, not even from FORGET or RESET. The listener has the password, so it can tell a proof.
func TestFailedMastersAddressGetsNoPassword(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		c.Kill(0)
		var proofs atomic.Int64
		listener, err := bus.Open(bus.Deps{
			Network:  c.Net.Host(c.Name(0)),
			Self:     func() bus.Identity { return bus.Identity{Node: "a", Incarnation: "b"} },
			Resolve:  func(string) (string, error) { return "", net.ErrClosed },
			Key:      func() string { return "another" },
			Password: func() string { return "secret" },
			AdmitNonMember: func(net.Addr) error {
				proofs.Add(1)
				return nil
			},
		}, net.JoinHostPort(c.IP(0), strconv.Itoa(sim.BusPort)))
		if err != nil {
			t.Fatal(err)
		}
		defer listener.Close()
		time.Sleep(20 * time.Second) // the master is marked, and its address was asked
		simtest.Refused(t, c, 1, "only copy", "CLUSTER", "FORGET", string(c.ID(0)))
		simtest.Do(t, c, 2, "CLUSTER", "RESET")
		if n := proofs.Load(); n > 0 {
			t.Errorf("the password was proved %d times", n)
		}
		simtest.Refused(t, c, 1, "CLUSTERDOWN", "GET", "b")
	}, "--requirepass", "secret")
}

// However a node comes to be alone, it asks for the cluster's passwords at every later start, until
// an operator opens it.
func TestRemovedNodeKeepsTheUsers(t *testing.T) {
	const gone = 2
	for name, remove := range map[string]func(t *testing.T, c *sim.Cluster){
		"RESET": func(t *testing.T, c *sim.Cluster) {
			doAs(t, c, gone, "CLUSTER", "RESET", "HARD")
		},
		"FORGET": func(t *testing.T, c *sim.Cluster) {
			doAs(t, c, 0, "CLUSTER", "FORGET", string(c.Node(gone).Self()))
		},
		"FORGET while it is down, and loses its data": func(t *testing.T, c *sim.Cluster) {
			id := c.Node(gone).Self()
			c.Kill(gone)
			c.Wipe(gone, false)
			simtest.Await(t, "it has failed", func() bool {
				return c.Node(0).Map().Node(id).Failed
			})
			doAs(t, c, 0, "CLUSTER", "FORGET", string(id))
			simtest.Restart(t, c, gone)
		},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 4, 1, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 0, "ACL", "SETUSER", "admin", "on", ">secret", "+@all", "~*")
				simtest.Do(t, c, 0, "ACL", "SETUSER", "default", "off")
				remove(t, c)
				simtest.Await(t, "it is alone", func() bool {
					return len(c.Node(gone).Map().Nodes()) == 1
				})
				wantClosed(t, c, gone)
				for _, losesData := range []bool{false, true} {
					c.Kill(gone)
					if losesData {
						c.Wipe(gone, false)
					}
					simtest.Restart(t, c, gone)
					wantClosed(t, c, gone)
					doAs(t, c, gone, "CLUSTER", "RESET")
				}
				doAs(t, c, gone, "ACL", "SETUSER", "default", "on")
				startWith(t, c, gone)
				simtest.Do(t, c, gone, "ACL", "WHOAMI")
			})
		})
	}
}

// A lone node that loses its data directory still has its users, and a password that it is given
// then outlives a restart.
func TestLoneNodeWithoutDataKeepsTheUsers(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "admin", "on", ">secret", "+@all")
		simtest.Do(t, c, 0, "ACL", "SETUSER", "default", ">old")
		c.Kill(0)
		c.Wipe(0, false)
		simtest.Restart(t, c, 0)
		wantClosed(t, c, 0)
		doAs(t, c, 0, "CONFIG", "SET", "requirepass", "new")
		startWith(t, c, 0)
		simtest.Refused(t, c, 0, "WRONGPASS", "AUTH", "default", "old")
		simtest.Do(t, c, 0, "AUTH", "default", "new")
	})
}

// A removed node joins its cluster again, and takes the users that this has by now.
func TestRemovedNodeReturnsToOtherUsers(t *testing.T) {
	simtest.Simulate(t, 4, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "alice", "on", ">secret")
		simtest.Do(t, c, 3, "CLUSTER", "RESET", "HARD")
		simtest.Do(t, c, 0, "ACL", "DELUSER", "alice")
		startWith(t, c, 3)
		simtest.Do(t, c, 3, "CLUSTER", "MEET", c.IP(0), "7000")
		simtest.Together(t, c, 4, 0, 3)
		simtest.Refused(t, c, 3, "WRONGPASS", "AUTH", "alice", "secret")
	}, "--requirepass", "secret")
}

// Any client of a new node with only masterauth could read it, and join the cluster. Such a node
// does not start, unless its configuration says that it is to be open. A member starts.
func TestNewNodeWithOnlyMasterAuth(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		startWith(t, c, 2, "--masterauth", "bus")
		c.Kill(2)
		c.Wipe(2, true)
		if err := c.Start(2); !strings.Contains(fmt.Sprint(err), "requirepass") {
			t.Fatalf("without its files it starts: %v", err)
		}
		c.Hosts[2].Args = openWith("bus")
		simtest.Restart(t, c, 2)
		simtest.Do(t, c, 2, "ACL", "WHOAMI")
	})
}

// MEET, from either side, drops no user that a lone node has stored, and changes none.
func TestMeetDropsNoUsers(t *testing.T) {
	for from := range 2 {
		simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
			if err := c.AddSpares(1); err != nil {
				t.Fatal(err)
			}
			sides := []int{0, 3}
			words := []string{"CLUSTER", "MEET", c.IP(sides[1-from]), "7000"}
			simtest.Do(t, c, 0, "ACL", "SETUSER", "app", "on", ">secret")
			simtest.Do(t, c, 3, "ACL", "SETUSER", "bob", "on", ">pw", "+get")
			simtest.Refused(t, c, sides[from], `"bob"`, words...)
			simtest.Do(t, c, 0, "ACL", "SETUSER", "bob", "on", ">pw", "+@all")
			simtest.Refused(t, c, sides[from], `"bob"`, words...)
			simtest.Do(t, c, 0, "ACL", "SETUSER", "bob", "-@all", "+get")
			simtest.Do(t, c, sides[from], words...)
			simtest.Together(t, c, 4, 0, 3)
		})
	}
}

// MEET, from either side, does not give a client without a password more than it had, on a node
// without slots too.
func TestMeetOpensNoNode(t *testing.T) {
	for _, rules := range []string{"on >secret +@all", "on nopass +ping"} {
		for round := range 4 {
			from, stores := round%2, round/2 // host 0 has the users of its configuration
			simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
				startWith(t, c, 0, strings.Fields("--user default "+rules)...)
				for i := 1; i < 3; i++ {
					startWith(t, c, i, openDefault...)
				}
				if stores == 0 { // host 0 moves
					simtest.Meet(t, c, 1, 2)
					simtest.Together(t, c, 2, 1, 2)
				} else { // host 1 moves, and brings its users
					simtest.Meet(t, c, 0, 2)
					simtest.Together(t, c, 2, 0, 2)
				}
				simtest.Do(t, c, 1, "ACL", "SETUSER", "bob")
				_ = c.Node(from).BeginMeeting(t.Context(), c.IP(1-from), sim.ClientPort, 0)
				time.Sleep(20 * time.Second) // a join would be over
				simtest.Refused(t, c, 0, "NO", "ACL", "USERS")
			}, "--masterauth", "bus", "--requirepass", "unused")
		}
	}
}

// Once ACL SETUSER is answered, a pop that waits on another node takes no element.
func TestRevokedPopOnAnotherNode(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		key := sim.KeyOf(c.FirstSlot(0))
		simtest.Do(t, c, 1, "ACL", "SETUSER", "worker", "on", ">secret", "+@all", "~*")
		worker := asUser(t, c, 0, "worker", "secret")
		defer worker.Close()
		popped := make(chan client.Reply, 1)
		go func() { popped <- worker.Do("BLPOP", key, "0") }()
		simtest.Await(t, "it waits", func() bool {
			return strings.Contains(c.Call(0, "INFO", "clients").Value.String(),
				"blocked_clients:1")
		})
		simtest.Do(t, c, 1, "ACL", "SETUSER", "worker", "resetkeys")
		simtest.Do(t, c, 0, "RPUSH", key, "job")
		if r := <-popped; r.Err == nil {
			t.Errorf("the worker got %v", r.Value)
		}
		if r := c.Call(0, "LPOP", key); r.Value.String() != "job" {
			t.Errorf("the list has %v, %v", r.Value, r.Err)
		}
	})
}
