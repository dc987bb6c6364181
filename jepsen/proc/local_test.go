package proc

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/ports"
)

// localCluster runs redoubt-cluster for a cluster of up, in a directory of its own. All ports that
// its nodes open are claimed.
type localCluster struct {
	t                    *testing.T
	program, server, dir string
	ports                []int
}

// newLocalCluster claims ports for so many nodes, and stops the nodes when the test ends.
func newLocalCluster(t *testing.T, server string, nodes int) *localCluster {
	row, err := ports.Claim(nodes)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(row.Release)
	l := &localCluster{t, toolBinary(t), server, filepath.Join(t.TempDir(), "data"), row.Numbers}
	t.Cleanup(func() { l.run("down") })
	return l
}

func (l *localCluster) command(words ...string) *exec.Cmd {
	return exec.Command(l.program, append(words, "-server", l.server, "-dir", l.dir,
		"-port", strconv.Itoa(l.ports[0]), "-standalone-offset", strconv.Itoa(ports.Standalone))...)
}

func (l *localCluster) try(words ...string) (string, error) {
	out, err := l.command(words...).CombinedOutput()
	return string(out), err
}

// run is try for a command that has to succeed.
func (l *localCluster) run(words ...string) string {
	l.t.Helper()
	out, err := l.try(words...)
	if err != nil {
		l.t.Fatalf("redoubt-cluster %s: %v\n%s", words[0], err, out)
	}
	return out
}

// oneCommand is `make up`, `make down` and `make up` again, on ports and in a directory of its own.
func oneCommand(t *testing.T, server string) {
	const count = 6
	l := newLocalCluster(t, server, count)
	base, data := l.ports[0], l.dir
	run := func(command string, wanted ...string) {
		t.Helper()
		contains(t, "redoubt-cluster "+command, l.run(command), wanted...)
	}
	c := &Cluster{}
	on := func(i int, words ...string) []string {
		return append([]string{"-c", "-p", strconv.Itoa(base + i)}, words...)
	}

	stranger, err := net.Listen("tcp", ports.Local(base+1))
	if err != nil {
		t.Fatal(err)
	}
	go pong(stranger)
	out, err := l.try("up")
	if err == nil {
		t.Error("a cluster was formed with whoever answered on its second port")
	}
	contains(t, "a port that is somebody else's", out, fmt.Sprintf("port %d is in use", base+1))
	_ = stranger.Close()

	run("up", "Forming a cluster of 3 masters with 1 replica each",
		"redis-cli -c -p "+strconv.Itoa(base), "http://"+ports.Local(base+ports.UpHTTP),
		"redis://"+ports.Local(base+ports.Standalone), ports.Local(base+ports.Sentinel),
		fmt.Sprintf("down -port %d -dir %s", base, data))
	cli(t, c, []string{"--cluster", "check", ports.Local(base + 5)},
		agreed, covered, "1 additional replica(s)")
	for _, key := range []string{"a", "b", "c"} {
		cli(t, c, on(0, "SET", key, "value of "+key), "OK")
	}
	nodes := cli(t, c, on(0, "CLUSTER", "MYID"))
	run("up", "The cluster is ok") // of one that is up already
	run("status", "HEALTHY", ports.Local(base+5))
	run("down")
	for i := range count {
		if !ports.Free(base + i) {
			t.Errorf("port %d is still in use", base+i)
		}
	}
	run("down") // of one that is down already
	run("up", "The cluster is ok")
	for _, key := range []string{"a", "b", "c"} {
		cli(t, c, on(5, "GET", key), "value of "+key)
	}
	if now := cli(t, c, on(0, "CLUSTER", "MYID")); now != nodes {
		t.Errorf("node 0 was %s and is %s", nodes, now)
	}
	kill(t, filepath.Join(data, "node-"+strconv.Itoa(base)+".pid"))
	plain := []string{"-p", strconv.Itoa(base + 1 + ports.Standalone)}
	cli(t, c, append(plain, "GET", "b"), "value of b") // it waits for the next master
	run("up", "The cluster is ok")                     // starts the one that died
	cli(t, c, on(0, "GET", "b"), "value of b")

	replica := 0
	for !strings.Contains(cli(t, c, []string{"-p", strconv.Itoa(base + replica), "ROLE"}), "slave") {
		replica++
	}
	cli(t, c, []string{"-p", strconv.Itoa(base + replica), "CLUSTER", "RESET"}, "OK")
	out, err = l.try("up")
	if err == nil {
		t.Error("a cluster lacks a node, and up does not say so")
	}
	contains(t, "up, where a node was reset", out, strconv.Itoa(base+replica)+" CLUSTER MEET")
	run("down")
}

// oneCommandWithPassword is the same with a password, which comes from the environment.
func oneCommandWithPassword(t *testing.T, server string) {
	l := newLocalCluster(t, server, 4)
	program, dir, port := l.program, t.TempDir(), strconv.Itoa(l.ports[0])
	run := func(password, command string, wanted ...string) {
		t.Helper()
		cmd := l.command(command, "-replicas", "0")
		cmd.Env = append(os.Environ(), "REDISCLI_AUTH="+password)
		out, err := cmd.CombinedOutput()
		if good := len(wanted) == 0 || wanted[0] != errorAnswer; (err == nil) != good {
			t.Fatalf("redoubt-cluster %s: %v\n%s", command, err, out)
		}
		contains(t, "redoubt-cluster "+command, string(out), wanted...)
	}
	run("secret", "up", "The cluster is ok", "redis-cli --askpass -c -p "+port)
	contains(t, "without the password",
		cli(t, &Cluster{}, []string{"-p", port, "CLUSTER", "INFO"}), "NOAUTH")
	run("secret", "up", "The cluster is ok") // of one that is up already
	alone := []string{"up", "-server", server, "-port", strconv.Itoa(l.ports[3]),
		"-masters", "1", "-replicas", "0", "-dir", filepath.Join(dir, "alone"), "-standalone-offset", "0"}
	start := func(directives ...string) {
		t.Helper()
		out, err := exec.Command(program, slices.Concat(alone, directives)...).CombinedOutput()
		if err != nil {
			t.Errorf("up of a single node: %v\n%s", err, out)
		}
	}
	start("--", "--maxclients", "77")
	start()
	down := []string{"down", "-port", alone[4], "-dir", filepath.Join(dir, "alone")}
	for _, wanted := range []string{"Stopped 1 node", "No node on port " + alone[4] + " was running"} {
		out, err := exec.Command(program, down...).CombinedOutput()
		if err != nil {
			t.Errorf("down of a single node: %v", err)
		}
		contains(t, "down of a single node", string(out), wanted)
	}
	start()
	contains(t, "the directive that was given before",
		cli(t, &Cluster{}, []string{"-p", alone[4], "CONFIG", "GET", "maxclients"}), "77")
	out, _ := exec.Command(program, append(alone, "-a", "late")...).CombinedOutput()
	contains(t, "a password for a node that runs", string(out), "WITHOUT the password")
	if out, err := exec.Command(program, down...).CombinedOutput(); err != nil {
		t.Errorf("down of a single node: %v\n%s", err, out)
	}
	run("secret", "wait", "Ready for the next restart", "But:") // no master has a replica
	run("wrong", "up", errorAnswer, "wants a password", "REDISCLI_AUTH")
	run("", "status", errorAnswer, "wants a password")
	run("", "down")
}

// errorAnswer begins what redoubt-cluster says when it fails.
const errorAnswer = "redoubt-cluster:"

// pong answers PING, and anything else, like a server of Redis' protocol.
func pong(l net.Listener) {
	for {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = nc.Write([]byte("+PONG\r\n"))
		_ = nc.Close()
	}
}

// kill ends the process that a pid file names.
func kill(t *testing.T, file string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(text)))
	if err != nil {
		t.Fatal(err)
	}
	p, err := os.FindProcess(pid)
	if err != nil {
		t.Fatal(err)
	}
	if err := p.Kill(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the killed process is gone", func() bool { return p.Signal(os.Signal(nil)) != nil })
}

// growAndShrink adds a master, empties one, spreads the slots again, and takes a master out. The
// keys are there all the time.
func growAndShrink(t *testing.T, server string) {
	l := newLocalCluster(t, server, 4)
	first, third := strconv.Itoa(l.ports[0]), strconv.Itoa(l.ports[2])
	run := func(words ...string) string {
		t.Helper()
		return l.run(append(words, "-replicas", "0")...)
	}
	c := &Cluster{}
	keys := func(when string) {
		t.Helper()
		for i := range 50 {
			name := "key" + strconv.Itoa(i)
			contains(t, when, cli(t, c, []string{"-c", "-p", first, "GET", name}), "value of "+name)
		}
		cli(t, c, []string{"--cluster", "check", ports.Local(l.ports[0])}, agreed, covered, "50 keys")
	}
	run("up")
	for i := range 50 {
		name := "key" + strconv.Itoa(i)
		cli(t, c, []string{"-c", "-p", first, "SET", name, "value of " + name}, "OK")
	}
	contains(t, "add", run("add"), "Adding a master", "Moving 4096 slots", "Moved 4096 slots")
	keys("after add")
	contains(t, "drain", run("drain", third), "Moving 4096 slots", "Moved 4096 slots")
	keys("after drain")
	contains(t, "drain", run("drain", third), "has no slots")
	contains(t, "rebalance", run("rebalance", "-weights", third+"=0"), "where they belong")
	contains(t, "rebalance", run("rebalance"), "Moving 4096 slots", "Moved 4096 slots")
	contains(t, "remove", run("remove", third),
		"Moving 4096 slots", "Removed the node at 127.0.0.1:"+third)
	keys("after remove")
	if !ports.Free(l.ports[2]) {
		t.Error("the node that was removed still runs")
	}
}

// lendReplica takes a master's only replica out of the cluster, where another one has two.
func lendReplica(t *testing.T, server string) {
	l := newLocalCluster(t, server, 5)
	l.run("up", "-masters", "1", "-replicas", "2")
	l.run("add", "-replicas", "1")
	contains(t, "remove", l.run("remove", strconv.Itoa(l.ports[4])), "goes to the master")
	for _, master := range []int{0, 3} {
		port := strconv.Itoa(l.ports[master])
		role := cli(t, &Cluster{}, []string{"-p", port, "INFO", "replication"})
		contains(t, "the masters have a replica each", role, "connected_slaves:1")
	}
}
