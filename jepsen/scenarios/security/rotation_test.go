package security

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// What a start does with the password of its configuration: see resp/server/password.go.

// longEnough is the virtual time after which a node has made a change, if it ever does.
const longEnough = 15 * time.Second

func requirePass(password string) []string { return []string{"--requirepass", password} }

// restartWith stops host i, and starts it with these arguments.
func restartWith(t *testing.T, c *sim.Cluster, i int, args ...string) {
	t.Helper()
	c.Stop(i)
	c.Hosts[i].Args = args
	simtest.Restart(t, c, i)
}

// wantPasswords checks which of "old", "new" and "newer" log in as the default user on the hosts.
// An open node takes all three.
func wantPasswords(t *testing.T, c *sim.Cluster, want string, hosts ...int) {
	t.Helper()
	for _, i := range hosts {
		var got []string
		for _, password := range []string{"old", "new", "newer"} {
			if conn := asUser(t, c, i, "default", password); conn != nil {
				got = append(got, password)
				conn.Close()
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("host %d takes the passwords %q, want %q", i, got, want)
		}
	}
}

// wantDiffering checks on which of all hosts the configuration's password is not the cluster's.
func wantDiffering(t *testing.T, c *sim.Cluster, want ...int) {
	t.Helper()
	got := slices.DeleteFunc(c.AllBut(), func(i int) bool {
		return !c.Node(i).Frontend().PasswordDiffers()
	})
	if !slices.Equal(got, want) {
		t.Errorf("the password differs on the hosts %v, want %v", got, want)
	}
}

// as runs a command as the default user, and returns its error.
func as(t *testing.T, c *sim.Cluster, i int, password string, command string) error {
	t.Helper()
	conn := asUser(t, c, i, "default", password)
	if conn == nil {
		t.Fatalf("host %d refuses the password %q", i, password)
	}
	defer conn.Close()
	return conn.Do(strings.Fields(command)...).Err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// withUsers runs f on a cluster with the password "old", in which a command has made a user.
func withUsers(t *testing.T, hosts int, f func(t *testing.T, c *sim.Cluster)) {
	t.Helper()
	simtest.Simulate(t, hosts, hosts, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "ACL", "SETUSER", "metrics", "on", ">p", "+info")
		f(t, c)
	}, requirePass("old")...)
}

// The first node that starts with a changed password gives it to the cluster, wherever it stands in
// the configuration. Neither a node with the old file nor a second start undoes a later change.
func TestChangedPasswordActsOnce(t *testing.T) {
	for name, with := range map[string]func(t *testing.T, password string) []string{
		"requirepass": func(_ *testing.T, password string) []string { return requirePass(password) },
		"line": func(_ *testing.T, password string) []string {
			return append(requirePass("old"), "--user", "default", "on", ">"+password, "~*", "+@all")
		},
		"aclfile": func(t *testing.T, password string) []string {
			file := filepath.Join(t.TempDir(), "users.acl")
			must(t, os.WriteFile(file, []byte("user default on >"+password+" ~* +@all\n"), 0o600))
			return []string{"--aclfile", file}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withUsers(t, 3, func(t *testing.T, c *sim.Cluster) {
				restartWith(t, c, 0, with(t, "new")...)
				wantPasswords(t, c, "new", 0)
				time.Sleep(longEnough)
				restartWith(t, c, 1, with(t, "old")...)
				time.Sleep(longEnough)
				wantPasswords(t, c, "new", 0, 1, 2)
				wantDiffering(t, c, 1, 2)

				must(t, as(t, c, 2, "new", "ACL SETUSER default resetpass >newer"))
				restartWith(t, c, 0, with(t, "new")...)
				time.Sleep(longEnough)
				wantPasswords(t, c, "newer", 0, 1, 2)
				wantDiffering(t, c, 0, 1, 2)
			})
		})
	}
}

// Without a majority the node refuses the old password by itself, also after a crash, and does not
// write it back into its files. It changes the cluster's when the others return.
func TestChangedPasswordWaitsForTheMajority(t *testing.T) {
	withUsers(t, 3, func(t *testing.T, c *sim.Cluster) {
		c.KillAll()
		c.Hosts[0].Args = requirePass("new")
		for range 2 {
			c.Kill(0)
			simtest.Restart(t, c, 0)
			time.Sleep(longEnough)
			wantPasswords(t, c, "new", 0)
		}
		visitor := c.Node(0).Frontend().Visit(nil, nil)
		visitor.LogIn(t.Context(), "default", "old")
		if _, ok := visitor.User(); ok {
			t.Error("http-port takes the old password")
		}
		simtest.Refused(t, c, 0, "still waits", "CONFIG", "REWRITE")
		simtest.Refused(t, c, 0, "still waits", "ACL", "SAVE")
		simtest.Restart(t, c, 1, 2)
		time.Sleep(longEnough)
		wantPasswords(t, c, "new", 0, 1, 2)
	})
}

// A node was down when the cluster got its users, so its saved map has none.
func TestChangedPasswordOnANodeThatIsBehind(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		time.Sleep(longEnough)
		simtest.Do(t, c, 1, "ACL", "SETUSER", "metrics", "on", ">p", "+info")
		c.Hosts[0].Args = requirePass("new")
		simtest.Restart(t, c, 0)
		wantPasswords(t, c, "new", 0)
		time.Sleep(longEnough)
		wantPasswords(t, c, "new", 0, 1, 2)
	}, requirePass("old")...)
}

// A restart with an unchanged file neither ends a rotation nor undoes it. A node that is late with
// its changed file does not disturb the next rotation.
func TestRestartInTheMiddleOfARotation(t *testing.T) {
	withUsers(t, 3, func(t *testing.T, c *sim.Cluster) {
		restart := func(i int, password, want string) {
			t.Helper()
			restartWith(t, c, i, requirePass(password)...)
			time.Sleep(longEnough)
			wantPasswords(t, c, want, 0, 1, 2)
		}
		must(t, as(t, c, 0, "old", "ACL SETUSER default >new"))
		restart(1, "old", "old new")
		wantDiffering(t, c)
		restart(0, "new", "new")
		restart(1, "old", "new")
		must(t, as(t, c, 0, "new", "ACL SETUSER default >newer"))
		restart(2, "new", "new newer")
		wantDiffering(t, c, 1)
	})
}

// A password that is removed opens nothing, and its return is no change. Neither is the password
// of acl-rescue. One that is added closes an open cluster.
func TestPasswordIsRemovedAndAdded(t *testing.T) {
	withUsers(t, 1, func(t *testing.T, c *sim.Cluster) {
		restart := func(want string, args ...string) {
			t.Helper()
			restartWith(t, c, 0, args...)
			time.Sleep(longEnough)
			wantPasswords(t, c, want, 0)
		}
		restart("old")
		wantDiffering(t, c, 0)
		must(t, as(t, c, 0, "old", "ACL SETUSER default resetpass >new"))
		wantDiffering(t, c)
		restart("newer", "--acl-rescue", "yes", "--requirepass", "newer")
		restart("new", requirePass("old")...)

		must(t, as(t, c, 0, "new", "ACL SETUSER default nopass"))
		restart("old new newer")
		restart("old", requirePass("old")...)
	})
}

// The files of a release that kept no hash do not tell whether the password has changed. So the
// first start changes nothing, and the next change acts.
func TestFirstStartWithoutAHash(t *testing.T) {
	withUsers(t, 1, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		file, err := c.Hosts[0].Disk.LoadConfig()
		must(t, err)
		without := regexp.MustCompile(`"password":\{.*?\},`).ReplaceAll(file, nil)
		if bytes.Equal(file, without) {
			t.Fatal("the file has no hash")
		}
		must(t, c.Hosts[0].Disk.SaveConfig(without))
		c.Hosts[0].Args = requirePass("new")
		simtest.Restart(t, c, 0)
		time.Sleep(longEnough)
		wantPasswords(t, c, "old", 0)
		wantDiffering(t, c, 0)
		restartWith(t, c, 0, requirePass("newer")...)
		wantPasswords(t, c, "newer", 0)
	})
}

// A node that has lost its data, or has left its cluster, still knows a changed password for one.
// The users that it keeps stay out of its map.
func TestChangedPasswordOfALoneNode(t *testing.T) {
	withUsers(t, 1, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		c.Wipe(0, false)
		c.Hosts[0].Args = requirePass("new")
		for range 2 {
			c.Kill(0)
			simtest.Restart(t, c, 0)
			time.Sleep(longEnough)
			wantPasswords(t, c, "new", 0)
			wantDiffering(t, c)
		}
		if users := c.Node(0).Map().Users(); len(users) > 0 {
			t.Errorf("its map has %d users", len(users))
		}
	})
}

// A node that has started with the new password lets no other join with the old one.
func TestChangedPasswordCountsForJoins(t *testing.T) {
	withUsers(t, 1, func(t *testing.T, c *sim.Cluster) {
		restartWith(t, c, 0, requirePass("new")...)
		c.AddHost(1, requirePass("old"))
		simtest.Restart(t, c, 1)
		simtest.Refused(t, c, 1, "requirepass", "CLUSTER", "MEET", c.IP(0), "7000")
		restartWith(t, c, 1, requirePass("new")...)
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
		wantPasswords(t, c, "new", 0, 1)
	})
}

// withUserFile runs f on one node with the password "old" and an empty aclfile.
func withUserFile(t *testing.T, f func(t *testing.T, c *sim.Cluster, file string)) {
	file := filepath.Join(t.TempDir(), "users.acl")
	must(t, os.WriteFile(file, nil, 0o600))
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) { f(t, c, file) },
		"--aclfile", file, "--requirepass", "old")
}

// ACL SAVE writes the password into a file that overrides requirepass. A start refuses to go on
// with it when requirepass has changed. What ACL SAVE has written is no change at the next start.
func TestPasswordInASavedUserFile(t *testing.T) {
	withUserFile(t, func(t *testing.T, c *sim.Cluster, file string) {
		must(t, as(t, c, 0, "old", "ACL SAVE"))
		c.Stop(0)
		c.Hosts[0].Args = []string{"--aclfile", file, "--requirepass", "new"}
		if err := c.Start(0); err == nil || !strings.Contains(err.Error(), "aclfile") {
			t.Fatalf("the start ends with %v", err)
		}
		c.Hosts[0].Args = []string{"--aclfile", file, "--requirepass", "old"}
		simtest.Restart(t, c, 0)

		must(t, as(t, c, 0, "old", "ACL SETUSER default resetpass >new"))
		wantDiffering(t, c, 0)
		must(t, as(t, c, 0, "new", "ACL SAVE"))
		wantDiffering(t, c)
		must(t, as(t, c, 0, "new", "ACL SETUSER default resetpass >newer"))
		restartWith(t, c, 0, c.Hosts[0].Args...)
		time.Sleep(longEnough)
		wantPasswords(t, c, "newer", 0)
	})
}

// ACL LOAD neither opens a cluster nor brings back the password of the node's configuration.
func TestUserFileOpensNothing(t *testing.T) {
	withUserFile(t, func(t *testing.T, c *sim.Cluster, file string) {
		load := func(password, users string) error {
			must(t, os.WriteFile(file, []byte(users), 0o600))
			return as(t, c, 0, password, "ACL LOAD")
		}
		must(t, as(t, c, 0, "old", "ACL SETUSER default resetpass >new"))
		must(t, load("new", "user app on >p +get\n"))
		wantPasswords(t, c, "new", 0)
		restartWith(t, c, 0, "--aclfile", file)
		must(t, load("new", "user other on >p +get\n"))
		wantPasswords(t, c, "new", 0)
		err := load("new", "user default on nopass ~* +@all\n")
		if err == nil || !strings.Contains(err.Error(), "without a password") {
			t.Errorf("ACL LOAD of an open default user: %v", err)
		}
		wantPasswords(t, c, "new", 0)
		must(t, load("new", "user default on >newer ~* +@all\n"))
		wantPasswords(t, c, "newer", 0)
		must(t, as(t, c, 0, "newer", "ACL SETUSER default nopass -@all +acl|load"))
		if load("", "user default on nopass ~* +@all\n") == nil {
			t.Error("ACL LOAD gives all rights to clients without a password")
		}
	})
}

// A start does not refuse the files of a rotation in which both passwords hold for a while.
func TestBothPasswordsInASavedUserFile(t *testing.T) {
	withUserFile(t, func(t *testing.T, c *sim.Cluster, file string) {
		must(t, as(t, c, 0, "old", "ACL SETUSER default >new"))
		must(t, as(t, c, 0, "old", "ACL SAVE"))
		restartWith(t, c, 0, "--aclfile", file, "--requirepass", "new")
		wantPasswords(t, c, "old new", 0)
	})
}

// Only the default user's password acts at a start, so status must tell of another one's.
func TestChangedPasswordOfAnotherUser(t *testing.T) {
	withUserFile(t, func(t *testing.T, c *sim.Cluster, file string) {
		must(t, as(t, c, 0, "old", "ACL SETUSER app on >old"))
		must(t, os.WriteFile(file, []byte("user app on >new\n"), 0o600))
		restartWith(t, c, 0, c.Hosts[0].Args...)
		wantDiffering(t, c, 0)
		must(t, as(t, c, 0, "old", "ACL LOAD"))
		wantDiffering(t, c)
	})
}

// Without users each node has its own password. One that a rotation has missed is named.
func TestNodeThatARotationHasMissed(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		survey := func() string {
			time.Sleep(longEnough)
			conn := asUser(t, c, 0, "default", "new")
			defer conn.Close()
			return conn.Do("CLUSTER", "HEALTH").Value.String()
		}
		restartWith(t, c, 0, requirePass("new")...)
		restartWith(t, c, 1, requirePass("new")...)
		if s := survey(); !strings.Contains(s, "one at "+c.Addr(2)) || strings.Contains(s, "_tag") {
			t.Errorf("the survey is %s", s)
		}
		restartWith(t, c, 2, requirePass("new")...)
		if s := survey(); strings.Contains(s, "password-differs") {
			t.Errorf("the survey is %s", s)
		}
	}, requirePass("old")...)
}

// certificatesOnly are the arguments of a node that demands certificates, and has a plain
// standalone port.
func certificatesOnly(t *testing.T) []string {
	file := selfSigned(t)
	return []string{"--port", "0", "--tls-port", "7000", "--tls-cert-file", file,
		"--tls-key-file", file, "--tls-ca-cert-file", file, "--standalone-port", "7100"}
}

// A plain standalone port is never the one way in that needs neither certificate nor password: not
// at the start, not after a command, and not when another node opens the default user.
func TestPlainPortBesideCertificates(t *testing.T) {
	args := certificatesOnly(t)
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		c.Stop(0)
		c.Hosts[0].Args = args
		if err := c.Start(0); err == nil || !strings.Contains(err.Error(), "standalone-port") {
			t.Fatalf("the start ends with %v", err)
		}
		c.Hosts[0].Args = append(args, requirePass("old")...)
		simtest.Restart(t, c, 0)
		time.Sleep(longEnough)
		dial := func() *client.Conn {
			conn, err := client.Open(context.Background(), c.Dial, c.IP(0)+":7100", time.Minute)
			must(t, err)
			t.Cleanup(func() { conn.Close() })
			return conn
		}
		owner, stranger := dial(), dial()
		for _, step := range []struct {
			command string
			refused bool
		}{
			{"AUTH,old", false},
			{"CONFIG,SET,requirepass,", true},
			{"ACL,SETUSER,default,nopass", true},
			{"CONFIG,SET,requirepass,,protected-mode,yes", false},
			{"CONFIG,SET,protected-mode,no", true},
			{"CONFIG,SET,protected-mode,no,tls-auth-clients,optional", false},
			{"CONFIG,SET,tls-auth-clients,yes", true},
			{"CONFIG,SET,tls-auth-clients,yes,requirepass,old", false},
			{"ACL,SETUSER,app", false},
		} {
			err := owner.Do(strings.Split(step.command, ",")...).Err
			if (err != nil) != step.refused ||
				step.refused && !strings.Contains(err.Error(), "standalone-port") {
				t.Fatalf("%s: %v", step.command, err)
			}
		}
		must(t, as(t, c, 1, "old", "ACL SETUSER default nopass"))
		for i, conn := range []*client.Conn{stranger, dial()} {
			if r := conn.Do("GET", "a"); r.Err == nil {
				t.Errorf("stranger %d has read a key", i)
			}
		}
		if all := fmt.Sprint(c.Node(0).Report().Findings); !strings.Contains(all, "port-shut") ||
			strings.Contains(all, "plain-port-open") {
			t.Errorf("the findings are %s", all)
		}
	}, requirePass("old")...)
}
