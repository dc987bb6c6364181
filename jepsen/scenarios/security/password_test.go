package security

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// One secret, requirepass, is enough to form a cluster and to keep strangers out. Whoever is
// refused is told in the answer to CLUSTER MEET, whichever of the two sent it.
func TestPasswordKeepsStrangersOut(t *testing.T) {
	simtest.Bare(t, 7, func(t *testing.T, c *sim.Cluster) {
		for i, args := range [][]string{
			3: {"--requirepass", "another"},
			4: {"--protected-mode", "no"},
			5: {"--requirepass", "mine", "--masterauth", "secret"},
			6: openWith("mine"),
		} {
			if args != nil {
				c.Stop(i)
				c.Hosts[i].Args = args
				if err := c.Start(i); err != nil {
					t.Fatal(err)
				}
			}
		}
		simtest.Meet(t, c, 1, 0)
		simtest.Meet(t, c, 0, 2)
		simtest.Meet(t, c, 5, 0) // masterauth is what other nodes are told, requirepass its clients
		simtest.Together(t, c, 4, 0, 1, 2, 5)
		for _, stranger := range []int{3, 4, 6} {
			simtest.Refused(t, c, stranger, "requirepass", "CLUSTER", "MEET", c.IP(0), "7000")
			simtest.Refused(t, c, 0, "requirepass", "CLUSTER", "MEET", c.IP(stranger), "7000")
		}
		time.Sleep(20 * time.Second)
		for i, want := range []int{4, 4, 4, 1, 1, 4, 1} {
			if n := len(c.Node(i).Map().Nodes()); n != want {
				t.Errorf("host %d knows %d nodes", i, n)
			}
		}
	}, "--requirepass", "secret")
}

// A node that lets everybody in, and has users of its own, does not bring them into a cluster that
// asks for a password: its default user would be that of all nodes.
func TestNobodyOpensTheClusterByJoining(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		c.AddHost(3, openWith("secret"))
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 3, "ACL", "SETUSER", "bob", "on", ">pw", "+get")
		c.Call(3, "CLUSTER", "MEET", c.IP(0), "7000")
		time.Sleep(20 * time.Second)
		conn, err := client.Open(context.Background(), c.Dial, c.Addr(0), 5*time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if r := conn.Do("GET", "a"); r.Err == nil || !strings.HasPrefix(r.Err.Error(), "NOAUTH") {
			t.Errorf("a stranger is answered %v, %v", r.Value, r.Err)
		}
		simtest.Do(t, c, 3, "ACL", "SETUSER", "default", "resetpass", ">secret")
		simtest.Meet(t, c, 0, 3)
		simtest.Together(t, c, 4, 0, 1, 2)
	}, "--requirepass", "secret")
}

// Of two nodes that are alone one has keys and asks for a password, and the other one has users,
// and lets everybody in. Whichever would join the other: no stranger gets at the keys.
func TestNobodyOpensANodeByMeeting(t *testing.T) {
	for round := range 6 { // who moves is chance
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			c.Stop(1)
			c.Hosts[1].Args = []string{"--requirepass", "secret"}
			if err := c.Start(1); err != nil {
				t.Fatal(err)
			}
			simtest.Do(t, c, 1, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Do(t, c, 1, "SET", "a", "1")
			simtest.Do(t, c, 0, "ACL", "SETUSER", "bob", "on", ">pw", "+get")
			time.Sleep(2 * time.Second)
			c.Call(round%2, "CLUSTER", "MEET", c.IP(1-round%2), "7000")
			time.Sleep(20 * time.Second)
			conn, err := client.Open(context.Background(), c.Dial, c.Addr(1), 5*time.Second)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			if r := conn.Do("GET", "a"); r.Err == nil ||
				!strings.HasPrefix(r.Err.Error(), "NOAUTH") {
				t.Errorf("a stranger is answered %v, %v", r.Value, r.Err)
			}
		}, openWith("secret")...)
	}
}

// Passwords matter when a node joins and at no other time: members whose passwords have been
// changed, or forgotten at a restart, stay together.
func TestPasswordsChange(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "CONFIG", "SET", "masterauth", "new")
		c.Stop(1)
		c.Hosts[1].Args = []string{"--masterauth", "third"}
		if err := c.Start(1); err != nil {
			t.Fatal(err)
		}
		c.Kill(2)
		c.Wipe(2, false)
		c.Hosts[2].Args = nil
		if err := c.Start(2); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(30*time.Second, func() bool {
			m := c.Node(0).Map()
			n := m.Node(c.Node(2).Self())
			return n.ServerID() == c.Node(2).ServerID() && !n.Failed &&
				c.Node(2).Map().Version == m.Version && c.Node(1).Map().Version == m.Version
		}) {
			t.Error("the nodes have not found back together")
		}
	}, openWith("old")...)
}

// A stranger cannot void the name of a node, whatever passwords there are. The node is down, so it
// cannot object.
func TestStrangerVoidsNobody(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		victim := c.Node(1).Map().Node(c.Node(1).Self())
		cluster := c.Node(1).Map().ClusterID
		c.Kill(1)
		simtest.Await(t, "it is marked as failed", func() bool {
			return c.Node(0).Map().Node(victim.ID).Failed
		})
		contact := net.JoinHostPort(c.IP(0), strconv.Itoa(sim.BusPort))
		stranger, err := bus.Open(bus.Deps{
			Network: c.Net.Host("stranger"),
			Self: func() bus.Identity {
				return bus.Identity{Cluster: cluster, Node: string(victim.ID), Incarnation: "00"}
			},
			Resolve: func(string) (string, error) { return contact, nil },
		}, "stranger:17000")
		if err != nil {
			t.Fatal(err)
		}
		defer stranger.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		for _, old := range []string{"", victim.Incarnation} {
			body, err := json.Marshal(map[string]string{
				"cluster": cluster, "node": string(victim.ID), "old": old, "incarnation": "00",
			})
			if err != nil {
				t.Fatal(err)
			}
			if answer, err := stranger.CallAddr(ctx, contact, "node.rejoin", body); err == nil {
				t.Errorf("with the old name %q it was answered %s", old, answer)
			}
		}
		if _, err := stranger.Call(ctx, c.Node(0).ServerID(), "meta.map", nil); err == nil {
			t.Error("it was taken for a member")
		}
		time.Sleep(5 * time.Second)
		if now := c.Node(0).Map().Node(victim.ID); now == nil ||
			now.Incarnation != victim.Incarnation {
			t.Errorf("host 1 was %s and is %v", victim.ServerID(), now)
		}
	})
}

// Without a password a node in protected mode meets nobody from another machine, whoever begins.
func TestProtectedMode(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		c.Hosts[0].Args = []string{"--protected-mode", "yes"}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		for i := range 2 { // not by a client, whom protected mode would refuse too
			err := c.Node(i).BeginMeeting(t.Context(), c.IP(1-i), sim.ClientPort, 0)
			if err == nil || !strings.Contains(err.Error(), "protected-mode is on") {
				t.Errorf("host %d met the other one: %v", i, err)
			}
		}
		time.Sleep(20 * time.Second)
		if n := len(c.Node(0).Map().Nodes()) + len(c.Node(1).Map().Nodes()); n != 2 {
			t.Error("they are together")
		}
	})
}

// Where only users keep clients out, and nodes have no password to ask for, nobody comes in by the
// bus. Whoever sends MEET is told what to set, and so are both logs.
func TestUsersKeepStrangersOut(t *testing.T) {
	for name, rules := range map[string][]string{
		"password": {">pw"}, "off": {"off"}, "no rights": {"-@all", "+ping"},
	} {
		t.Run(name, func(t *testing.T) {
			logs := &simtest.LogBuffer{}
			simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
				c.Log = slog.New(slog.NewTextHandler(logs, nil))
				simtest.RestartAs(t, c, 1, 0)
				c.AddHost(3, nil)
				if err := c.Start(3); err != nil {
					t.Fatal(err)
				}
				simtest.Do(t, c, 0, "ACL", "SETUSER", "admin", "on", ">secret", "+@all", "~*")
				simtest.Do(t, c, 0, append([]string{"ACL", "SETUSER", "default"}, rules...)...)
				time.Sleep(time.Second) // host 1 knows the users
				admin := asUser(t, c, 1, "admin", "secret")
				defer admin.Close()

				simtest.Refused(t, c, 3, "masterauth", "CLUSTER", "MEET", c.IP(1), "7000")
				wantLogged(t, logs, "masterauth", c.Name(1), c.Name(3))
				if r := admin.Do("CLUSTER", "MEET", c.IP(3), "7000"); r.Err == nil ||
					!strings.Contains(r.Err.Error(), "masterauth") {
					t.Errorf("MEET from within is answered %v, %v", r.Value, r.Err)
				}
				wantLogged(t, logs, "masterauth", c.Name(1), c.Name(3))
				time.Sleep(20 * time.Second) // a join would be over
				if n := len(c.Node(1).Map().Nodes()); n != 3 {
					t.Errorf("the cluster has %d nodes", n)
				}

				admin.Do("CONFIG", "SET", "masterauth", "bus")
				simtest.Do(t, c, 3, "CONFIG", "SET", "masterauth", "bus")
				simtest.Meet(t, c, 3, 1)
				simtest.Together(t, c, 4, 0, 1, 2, 3)
			})
		})
	}
}

// wantLogged checks that each of some hosts has logged a text, and empties the log.
func wantLogged(t *testing.T, logs *simtest.LogBuffer, text string, hosts ...string) {
	t.Helper()
	time.Sleep(time.Second) // the other side has logged it too
	logs.Mu.Lock()
	defer logs.Mu.Unlock()
	for _, host := range hosts {
		if !slices.ContainsFunc(strings.Split(logs.B.String(), "\n"), func(line string) bool {
			return strings.Contains(line, "host="+host+" ") && strings.Contains(line, text)
		}) {
			t.Errorf("the log of %s says nothing of %s", host, text)
		}
	}
	logs.B.Reset()
}

// The users of a configuration count as well, also for a stranger who does not ask first, and
// while the node starts.
func TestUsersOfTheConfigurationKeepStrangersOut(t *testing.T) {
	simtest.Bare(t, 1, func(t *testing.T, c *sim.Cluster) {
		stranger, err := bus.Open(bus.Deps{
			Network: c.Net.Host("stranger"),
			Self:    func() bus.Identity { return bus.Identity{Node: "a", Incarnation: "b"} },
			Resolve: func(string) (string, error) { return "", io.EOF },
		}, "stranger:17000")
		if err != nil {
			t.Fatal(err)
		}
		defer stranger.Close()
		contact := net.JoinHostPort(c.IP(0), strconv.Itoa(sim.BusPort))
		c.Stop(0)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var calls sync.WaitGroup
		defer calls.Wait()
		for _, method := range []string{"hello", "invite", "join", "portion", "whole"} {
			calls.Go(func() {
				for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
					_, err := stranger.CallAddr(ctx, contact, "node."+method, nil)
					if remote := (*bus.RemoteError)(nil); err == nil || errors.As(err, &remote) {
						t.Errorf("a stranger has called %s: %v", method, err)
						return
					}
				}
			})
		}
		c.Hosts[0].Disk.SetFault(func(what, _ string) error {
			if what == "open" {
				time.Sleep(100 * time.Millisecond)
			}
			return nil
		})
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
	}, "--user", "default", "on", ">pw", "~*", "+@all")
}

// Members need no password where strangers are kept out by users alone: they come back without a
// disk and under a new address, and one of them can be reset.
func TestUsersKeepNoMemberOut(t *testing.T) {
	simtest.Simulate(t, 6, 3, func(t *testing.T, c *sim.Cluster) {
		_, replica, other := simtest.PairWithoutMeta(t, c)
		simtest.Do(t, c, other, "ACL", "SETUSER", "default", "-acl")
		time.Sleep(2 * time.Second) // all nodes have stored the users
		c.Kill(replica)
		c.Wipe(replica, false)
		c.Move(replica)
		if err := c.Start(replica); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, other, "CLUSTER", "MEET", c.IP(replica), "7000")
		simtest.Do(t, c, replica, "CLUSTER", "RESET")
	})
}

// A default user that is off, or has a password by a line of the configuration, keeps strangers out
// as requirepass does. Such a node does not get the open users of the one that it meets.
func TestNobodyOpensANodeWithUsers(t *testing.T) {
	for name, args := range map[string][]string{
		"off": openDefault, "configuration": {"--user", "default", "on", ">pw", "~*", "+@all"},
	} {
		for round := range 6 { // who moves is chance
			simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
				c.Stop(1)
				c.Hosts[1].Args = slices.Concat(args, []string{"--masterauth", "secret"})
				if err := c.Start(1); err != nil {
					t.Fatal(err)
				}
				owner := asUser(t, c, 1, "default", "pw")
				defer owner.Close()
				owner.Do("CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				owner.Do("SET", "a", "1")
				if name == "off" {
					owner.Do("ACL", "SETUSER", "default", "off")
				}
				simtest.Do(t, c, 0, "ACL", "SETUSER", "bob", "on", ">pw", "+get")
				time.Sleep(2 * time.Second)
				_ = c.Node(round%2).BeginMeeting(t.Context(), c.IP(1-round%2), sim.ClientPort, 0)
				time.Sleep(20 * time.Second) // a join would be over
				if r := c.Call(1, "GET", "a"); r.Err == nil ||
					!strings.HasPrefix(r.Err.Error(), "NOAUTH") {
					t.Errorf("%s: a stranger is answered %v, %v", name, r.Value, r.Err)
				}
			}, openWith("secret")...)
		}
	}
}

// Where only certificates keep clients out no node of another machine comes in without a password:
// on the bus nobody shows one.
func TestCertificatesKeepStrangersOut(t *testing.T) {
	file := selfSigned(t)
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		restart := func(i int, args ...string) {
			c.Stop(i)
			c.Hosts[i].Args = append(c.Hosts[i].Args, args...)
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		restart(0, "--port", "0", "--tls-port", "7000", "--tls-cert-file", file,
			"--tls-key-file", file, "--tls-ca-cert-file", file)
		for i := range 2 {
			err := c.Node(i).BeginMeeting(t.Context(), c.IP(1-i), sim.ClientPort, 0)
			if err == nil || !strings.Contains(err.Error(), "masterauth") {
				t.Errorf("host %d met the other one: %v", i, err)
			}
		}
		time.Sleep(20 * time.Second) // a join would be over
		if n := len(c.Node(0).Map().Nodes()); n != 1 {
			t.Error("they are together")
		}
		restart(0, "--masterauth", "bus")
		restart(1, openWith("bus")...)
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
	})
}

// selfSigned writes a certificate and its key into one file, and returns its name.
func selfSigned(t *testing.T) string {
	public, private, _ := ed25519.GenerateKey(nil)
	cert, err1 := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{},
		public, private)
	key, err2 := x509.MarshalPKCS8PrivateKey(private)
	name := filepath.Join(t.TempDir(), "node.pem")
	text := append(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...)
	if err := errors.Join(err1, err2, os.WriteFile(name, text, 0o600)); err != nil {
		t.Fatal(err)
	}
	return name
}

// A password that was set just before all nodes ended holds from their first moment on, and not
// only when the metadata group has a leader again.
func TestPasswordOutlivesARestart(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second)
		simtest.Do(t, c, 0, "ACL", "SETUSER", "admin", "on", ">secret", "+@all")
		time.Sleep(100 * time.Millisecond)
		simtest.Do(t, c, 0, "ACL", "SETUSER", "default", ">pw")
		// less than the interval in which other changes are stored
		time.Sleep(300 * time.Millisecond)
		for i := range 3 {
			c.Kill(i)
		}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		simtest.Refused(t, c, 0, "NOAUTH", "ACL", "WHOAMI")
	})
}

// Proving the password takes several round trips. A node time-out that suits the link allows them.
func TestPasswordOverASlowLink(t *testing.T) {
	simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
		c.Net.Delay(c.Name(0), c.Name(1), 150*time.Millisecond)
		c.Net.Delay(c.Name(1), c.Name(0), 150*time.Millisecond)
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
	}, "--requirepass", "secret", "--cluster-node-timeout", "5000")
}
