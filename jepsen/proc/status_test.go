package proc

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/ports"
	"github.com/redoubtdb/redoubt/jepsen/redis"
	"github.com/redoubtdb/redoubt/resp/server/health"
)

// TestStatus runs redoubt-cluster status and wait as a monitoring script and an operator would.
func TestStatus(t *testing.T) {
	program := toolBinary(t)
	server := serverBinary(t)
	for name, run := range map[string]func(operator){
		"bad input":         statusOfWrongAddress,
		"nodes fail":        statusAsNodesFail,
		"a node is cut off": statusOfCutNode,
		"a rolling restart": waitInRollingRestart,
		"a script runs":     statusOfBusyMaster,
		"a node is full":    statusAtMaxClients,
		"notes":             statusNotesSettings,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run(operator{t, program, server})
		})
	}
}

// exits runs the program, and returns its exit status, its standard output and its standard error.
func (o operator) exits(args ...string) (status int, out, errors string) {
	var stderr bytes.Buffer
	cmd := exec.Command(o.program, args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "REDISCLI_AUTH=", "REDOUBT_ADDR="), &stderr
	stdout, _ := cmd.Output()
	return cmd.ProcessState.ExitCode(), string(stdout), stderr.String()
}

// survey runs status --json, whose verdict has to be its exit status.
func (o operator) survey(args ...string) (s health.Survey, codes []health.Code) {
	o.t.Helper()
	status, out, _ := o.exits(slices.Concat([]string{"status"}, args, []string{"--json"})...)
	if err := json.Unmarshal([]byte(out), &s); err != nil || int(s.Verdict) != status {
		o.t.Fatalf("status %v ends with %d, and prints %s (%v)", args, status, out, err)
	}
	for _, f := range s.Findings {
		codes = append(codes, f.Code)
	}
	return s, codes
}

// awaitVerdict waits until status ends with that verdict, and prints each of the texts.
func (o operator) awaitVerdict(addr string, want health.Verdict, texts ...string) {
	o.t.Helper()
	var out, errors string
	if !Until(time.Minute, func() bool {
		var status int
		status, out, errors = o.exits("status", "--addr", addr)
		return status == int(want) && strings.HasPrefix(out, strings.ToUpper(want.String())) &&
			!slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
	}) {
		o.t.Fatalf("status is not %v with %q:\n%s%s", want, texts, out, errors)
	}
	if o.t.Log("\n" + out); strings.Contains(out, "\x1b") {
		o.t.Error("a pipe gets escape sequences")
	}
}

// oneGroup forms a master with two replicas.
func (o operator) oneGroup(c *Cluster) *Cluster {
	o.t.Helper()
	if err := c.FormGroups(1); err != nil {
		o.t.Fatal(err)
	}
	return c
}

// Each mistake has a text of its own, and ends with 2, also with JSON.
func statusOfWrongAddress(o operator) {
	t := o.t
	c := nodes(t, o.server, 5) // the last three lend their ports; one stays closed
	c.Standalone, c.Sentinel = true, true
	ca := newAuthority(t, c.Dir)
	ca.sign(t, "node", 2)
	file := func(name string) string { return filepath.Join(c.Dir, name) }
	for i, text := range []string{
		fmt.Sprintf("http-port %d\n", c.Port(2)),
		fmt.Sprintf("tls-port %d\ntls-cert-file node.crt\ntls-key-file node.key\n"+
			"tls-ca-cert-file ca.crt\n", c.Port(3)),
	} {
		if err := c.Configure(i, text); err != nil {
			t.Fatal(err)
		}
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	succeeds(t, c, 1, "ACL", "SETUSER", "app", "on", ">secret", "+@read")
	succeeds(t, c, 1, "CONFIG", "SET", "requirepass", "secret")
	trust := c.Addr(3) + " --tls --cacert " + file("ca.crt")
	secure := trust + " -a secret --cert " + file("node.crt") + " --key " + file("node.key")

	for line, want := range map[string]string{
		c.Addr(4):                             "nothing listens at " + c.Addr(4),
		strconv.Itoa(c.Port(0)):               "is not HOST:PORT",
		c.Addr(0) + " --nonsense":             "not defined",
		c.Addr(0) + " --jsno":                 "did you mean --json?",
		c.Addr(0) + " more":                   `no use for "more"`,
		c.Addr(0) + " --port 7000":            "give only one",
		c.Addr(1):                             "wants a password",
		c.Addr(1) + " -a wrong":               "wants a password",
		c.Addr(1) + " --user app -a wrong":    `refuses the user "app"`,
		c.Addr(1) + " --user app -a secret":   "a user who may run it",
		c.Addr(0) + "," + c.Addr(1):           "wants a password",
		c.StandaloneAddr(0):                   "is a standalone port",
		c.SentinelAddr(0):                     "is a Sentinel port",
		c.Addr(2):                             "speaks HTTP",
		ports.Local(c.Port(0) + ports.Bus):    fmt.Sprint("try port ", c.Port(0)),
		redis.Start(t).Addr:                   "not Redoubt",
		c.Addr(3):                             "give --tls",
		c.Addr(0) + " --tls":                  "leave out --tls",
		c.Addr(3) + " --tls":                  "give --cacert",
		trust:                                 "give --cert",
		secure + " --sni other.example":       "is not for this address",
		c.Addr(0) + " --tls --cacert nowhere": "no such file",

		c.Addr(0) + "," + c.Addr(1) + " -a secret": "different clusters",
	} {
		args := append([]string{"--addr"}, strings.Fields(line)...)
		status, out, errors := o.exits(append([]string{"status"}, args...)...)
		if status != 2 || out != "" || !strings.Contains(errors, want) {
			t.Errorf("%s: status %d, %s%s, want %q", line, status, out, errors, want)
		}
		if s, _ := o.survey(args...); s.Verdict != health.Down || len(s.Findings) != 1 ||
			!strings.Contains(s.Findings[0].Text, want) {
			t.Errorf("%s: JSON has %+v, want %q", line, s.Findings, want)
		}
	}
	_, codes := o.survey(append([]string{"--addr"}, strings.Fields(secure)...)...)
	if !slices.Contains(codes, health.SlotsUnassigned) {
		t.Errorf("with the right flags, a new node has %v", codes)
	}
	o.run(false, []string{"wait", "--addr", c.Addr(1), "-a", "wrong"}, "wants a password") // at once
	for _, line := range [][]string{{"stauts"}, {"--addr", c.Addr(0), "status"}, nil} {
		if status, _, _ := o.exits(line...); status != 2 {
			t.Errorf("%q ends with %d", line, status)
		}
	}
}

// The nodes are paused: they are silent, as dead machines are.
func statusAsNodesFail(o operator) {
	t := o.t
	c := o.oneGroup(nodes(t, o.server, 3))
	succeeds(t, c, leader(c), "SET", "key", "value")
	o.awaitVerdict(c.Addr(0), health.Healthy, c.Addr(2), "16384", "3/3", "master", "replica")
	if s, _ := o.survey("--addr", c.Addr(1)); len(s.Nodes) != 3 || s.Groups[0].Keys != 1 {
		t.Errorf("JSON has %+v", s)
	}
	if err := c.Pause(2); err != nil {
		t.Fatal(err)
	}
	o.awaitVerdict(c.Addr(2)+","+c.Addr(0), health.Degraded, "2/3", "down\n", "What to do")
	if err := c.Pause(1); err != nil {
		t.Fatal(err)
	}
	o.awaitVerdict(c.Addr(0), health.Down, "no master", "no leader", "redoubt-cluster recover")
	o.run(false, []string{"status", "--addr", c.Addr(1)}, "no answer from "+c.Addr(1))
	sendSignal(t, c, 1, syscall.SIGCONT)
	sendSignal(t, c, 2, syscall.SIGCONT)
	o.awaitVerdict(c.Addr(1), health.Healthy)
}

func statusOfCutNode(o operator) {
	t := o.t
	if err := TryNetwork(); err != nil {
		t.Skip(err)
	}
	network, err := NewNetwork(3, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	c, err := NewOn(network, o.server, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	o.oneGroup(c)
	network.Ways().Cut(0)
	o.awaitVerdict(c.Addr(0), health.Degraded, "The node at "+c.Addr(0)+" runs, but is cut off")
	o.run(false, []string{"wait", "--addr", c.Addr(0), "--timeout", "0"}, "is cut off")
}

// wait begins when a node has just been sent its signal, and is given that node's address.
func waitInRollingRestart(o operator) {
	t := o.t
	c := o.oneGroup(nodes(t, o.server, 3))
	l := StartLoad(c, 2, clientTimeout)
	for i := range c.Len() {
		if err := syscall.Kill(c.Pid(i), syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		ended := make(chan string, 1)
		go func() {
			status, out, errors := o.exits("wait", "--addr", c.Addr(i), "--timeout", "2m")
			ended <- fmt.Sprint(status, " ", out, errors)
		}()
		eventually(t, "the node has ended", func() bool { return !c.Running(i) })
		other := c.Addr((i + 1) % c.Len())
		o.run(false, []string{"wait", "--addr", other, "--timeout", "1s"}, "gave up", c.Addr(i))
		if len(ended) > 0 {
			t.Fatalf("node %d is down, and wait has ended: %s", i, <-ended)
		}
		if err := c.Launch(i); err != nil {
			t.Fatal(err)
		}
		contains(t, "wait", <-ended, "0 Ready for the next restart")
		if state := c.Info(i, "cluster_state", "CLUSTER", "INFO"); state != "ok" {
			t.Errorf("wait has ended, and node %d is in state %q", i, state)
		}
	}
	await(t, l, 10)
	audit(t, l)
}
