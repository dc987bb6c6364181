package proc

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
)

// exitTimeout is how long a start that cannot succeed may take to say so.
const exitTimeout = 10 * time.Second

// ends runs the server in a directory and wants it to end with status 1 and to say why. It
// returns what it said.
func ends(t *testing.T, what, server, dir string, args []string, wanted ...string) string {
	t.Helper()
	cmd := exec.Command(server, args...)
	cmd.Dir = dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	timer := time.AfterFunc(exitTimeout, func() { _ = cmd.Process.Kill() })
	out, err := cmd.CombinedOutput()
	timer.Stop()
	var exit *exec.ExitError
	if !errors.As(err, &exit) || exit.ExitCode() != 1 {
		t.Errorf("%s: it ended with %v and said\n%s", what, err, out)
		return string(out)
	}
	for _, w := range wanted {
		if !strings.Contains(string(out), w) {
			t.Errorf("%s: %q is missing in\n%s", what, w, out)
		}
	}
	return string(out)
}

// listening are the arguments of a server on the port of a node.
func listening(c *Cluster, i int, more ...string) []string {
	return append([]string{"--port", strconv.Itoa(c.Port(i)), "--bind", "127.0.0.1"}, more...)
}

// failingStarts are mistakes of an operator. Each is told and harms nothing that runs.
func failingStarts(t *testing.T, server string) {
	c := nodes(t, server, 3)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	cli(t, c, at(c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383"), "OK")
	eventually(t, "it serves", func() bool {
		return c.Info(0, "cluster_state", "CLUSTER", "INFO") == "ok"
	})
	cli(t, c, at(c, 0, "SET", "a", "1"), "OK")
	log, err := os.ReadFile(c.Log(0))
	if ready := "* Ready to accept connections"; err != nil || !strings.Contains(string(log), ready) {
		t.Errorf("who waits for the line %q waits for ever; %v", ready, err)
	}

	busPort := c.Port(1) + ports.Bus
	ends(t, "a client port that is taken", server, t.TempDir(),
		listening(c, 0, "--cluster-port", strconv.Itoa(busPort)),
		strconv.Itoa(c.Port(0)), "address already in use")
	bus, err := net.Listen("tcp", ports.Local(busPort))
	if err != nil {
		t.Fatal(err)
	}
	ends(t, "a bus port that is taken", server, t.TempDir(), listening(c, 1),
		strconv.Itoa(busPort), "address already in use", "choose another one")
	_ = bus.Close()
	ends(t, "an unknown directive", server, t.TempDir(), listening(c, 1, "--no-such-thing", "x"),
		"*** FATAL CONFIG FILE ERROR (Redis 7.4.7) ***", ">>> 'no-such-thing",
		"Bad directive or wrong number of arguments")
	file := filepath.Join(t.TempDir(), "redis.conf")
	if err := os.WriteFile(file, []byte("port 7000\nmaxclients many\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	ends(t, "a wrong value in a file", server, t.TempDir(), []string{file},
		"at line 2", ">>> 'maxclients many'")
	ends(t, "a file that does not exist", server, t.TempDir(),
		[]string{filepath.Join(c.Dir, "nosuch.conf")}, "nosuch.conf")
	ends(t, "a directory that does not exist", server, t.TempDir(),
		listening(c, 1, "--dir", filepath.Join(c.Dir, "nosuch")), "nosuch", "make it")
	ends(t, "an address of another machine", server, t.TempDir(),
		listening(c, 1, "--bind", "192.0.2.1"), "192.0.2.1", "bind has to name an address")
	ends(t, "two processes on one config file", server, c.Dir,
		listening(c, 1, "--cluster-config-file", filepath.Base(c.ConfigFile(0))),
		filepath.Base(c.DataDir(0)), "in use by another process", "cluster-config-file")

	cli(t, c, at(c, 0, "GET", "a"), "1")
	cli(t, c, at(c, 0, "SET", "b", "2"), "OK")
	if err := c.Signal(0, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it serves again", func() bool {
		return c.Info(0, "cluster_state", "CLUSTER", "INFO") == "ok"
	})
	cli(t, c, at(c, 0, "MGET", "{a}", "a"), "1")
}

// readyAfterLoading restarts a node with a long log. Who waits for its line meets no LOADING.
func readyAfterLoading(t *testing.T, server string) {
	c := nodes(t, server, 1, "--cluster-enabled", "no")
	startAll(t, c)
	const slow = "for i = 1, 3e6 do end return redis.call('SET', KEYS[1], ARGV[1])"
	for range 5 {
		if err := c.Call(0, "EVAL", slow, "1", "a", strings.Repeat("x", 1<<20)).Err; err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(c.Signal(0, syscall.SIGKILL), c.Launch(0)); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it is ready again", func() bool {
		log, _ := os.ReadFile(c.Log(0))
		return strings.Count(string(log), "* Ready to accept connections") == 2
	})
	if err := c.Call(0, "STRLEN", "a").Err; err != nil {
		t.Error(err)
	}
}

// damagedIdentity damages a node's cluster config file: the node must neither start as
// somebody else nor lose anything, and go on when the file is mended.
func damagedIdentity(t *testing.T, server string) {
	c := nodes(t, server, 3)
	startAll(t, c)
	create := append([]string{"--cluster", "create"}, c.Addrs()...)
	cli(t, c, append(create, "--cluster-yes"), agreed, covered)
	cli(t, c, append([]string{"-c"}, at(c, 0, "SET", "b", "kept")...), "OK")
	self := id(t, c, 0)
	if err := c.Signal(0, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(c.ConfigFile(0))
	if err != nil {
		t.Fatal(err)
	}
	args := listening(c, 0, "--cluster-config-file", filepath.Base(c.ConfigFile(0)))
	flipped := append([]byte{}, whole...)
	flipped[len(flipped)/2] ^= 1
	for what, content := range map[string][]byte{
		"half a file": whole[:len(whole)/2], "one bit": flipped, "an empty file": nil,
		"Redis' own": []byte("vars currentEpoch 0 lastVoteEpoch 0\n"),
	} {
		if err := os.WriteFile(c.ConfigFile(0), content, 0o644); err != nil {
			t.Fatal(err)
		}
		ends(t, what, server, c.Dir, args, filepath.Base(c.ConfigFile(0)))
		if after, err := os.ReadFile(c.ConfigFile(0)); err != nil || string(after) != string(content) {
			t.Errorf("%s: the file was changed to %q (%v)", what, after, err)
		}
	}
	if err := os.Remove(c.ConfigFile(0)); err != nil {
		t.Fatal(err)
	}
	ends(t, "no file beside the data", server, c.Dir, args,
		filepath.Base(c.ConfigFile(0)), "its data directory belongs to node "+self)
	if err := os.WriteFile(c.ConfigFile(0), whole, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it serves again", func() bool { return c.Unsettled() == "" })
	if now := id(t, c, 0); now != self {
		t.Errorf("it was %s and is %s", self, now)
	}
	cli(t, c, append([]string{"-c"}, at(c, 1, "GET", "b")...), "kept")
}
