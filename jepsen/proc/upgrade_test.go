package proc

import (
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The commit and the level of release 0.3.0, the oldest that can run beside this build.
const (
	lastRelease = "d3e67fa2"
	lastLevel   = slotmap.LevelThird
)

// A cluster of the last release is upgraded to the present build, node by node, while it serves;
// then back, as long as one node has kept the level from rising; then again, to the end. No
// acknowledged write is lost, no process ends by itself, and members of both builds have the same
// states.
//
// If this test fails, something new is written that the last release does not know:
// slotmap/level.go says what to do.
func TestUpgrade(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	// Short logs: members that were away are sent snapshots, by builds of either age.
	c := clusterOf(t, older, 6, 1, "--raft-snapshot-entries", "200",
		"--raft-trailing-entries", "50", "--cluster-announce-ip", "127.0.0.1")
	l := StartLoad(c, 3, clientTimeout)
	stop := variety(c)
	defer stop()
	last := c.Len() - 1
	for i := range last {
		exchange(t, c, l, i, newer)
		awaitSettled(t, c, i)
	}
	id := c.Call(last, "CLUSTER", "MYID").Value.String()
	eventually(t, "the old node is shown", func() bool {
		return c.Info(0, "cluster_level_waits_for", "CLUSTER", "INFO") == id
	})
	awaitLevel(t, c, lastLevel, 0, last)
	// A node has got another address since its upgrade, as a pod does. It goes back all the same.
	succeeds(t, c, 0, "CONFIG", "SET", "cluster-announce-hostname", "localhost",
		"cluster-announce-client-ipv6", "2001:db8::1")
	eventually(t, "the old node knows the new address", func() bool {
		return strings.Contains(c.Call(last, "CLUSTER", "NODES").Value.String(), ",localhost")
	})
	for i := range last {
		exchange(t, c, l, i, older)
	}
	for i := range c.Len() {
		exchange(t, c, l, i, newer)
	}
	awaitLevel(t, c, slotmap.NewestLevel, 0, 1, 2, 3, 4, last)
	await(t, l, 500)
	tooOld(t, c, 3, older)
	c.Use(newer)
	if err := c.Start(3); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
	stop()
	audit(t, l)
	for i := range c.Len() {
		if n := c.Info(i, "cluster_digest_mismatches", "CLUSTER", "INFO"); n != "0" {
			t.Errorf("node %d has found %s differences between members", i, n)
		}
	}
	if v := verdicts(c); v != "" {
		t.Error(v)
	}
}

// awaitLevel waits until the given nodes show a level.
func awaitLevel(t *testing.T, c *Cluster, level slotmap.Level, nodes ...int) {
	t.Helper()
	want := strconv.Itoa(int(level))
	for _, i := range nodes {
		eventually(t, "the level is "+want, func() bool {
			return c.Info(i, "cluster_level", "CLUSTER", "INFO") == want
		})
	}
}

// exchange restarts a node with another program, under load.
func exchange(t *testing.T, c *Cluster, l *Load, i int, server string) {
	t.Helper()
	for j := range c.Len() {
		if !c.Running(j) {
			t.Fatalf("node %d has ended by itself: %s", j, c.LogTail(j))
		}
	}
	if err := c.Signal(i, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	await(t, l, 100)
	c.Use(server)
	if err := c.Start(i); err != nil {
		t.Fatal(err)
	}
	settle(t, c)
}

// awaitSettled waits until a node's survey lets a rolling restart go on.
func awaitSettled(t *testing.T, c *Cluster, i int) {
	t.Helper()
	var s health.Survey
	if !Until(time.Minute, func() bool {
		s = health.Survey{}
		return json.Unmarshal([]byte(must(t, c, i, "CLUSTER", "HEALTH")), &s) == nil && s.Settled &&
			s.Verdict == health.Healthy
	}) {
		t.Fatalf("node %d finds %+v, and waits for %q", i, s.Findings, s.Unsettled)
	}
}

// tooOld starts a node with a program that does not know the cluster's level any more. It has to
// end at once.
func tooOld(t *testing.T, c *Cluster, i int, server string) {
	t.Helper()
	if err := c.Signal(i, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	c.Use(server)
	if err := c.Launch(i); err != nil {
		t.Fatal(err)
	}
	if !Until(10*time.Second, func() bool { return !c.Running(i) }) {
		t.Error("a build that is too old goes on")
	}
	// Its config file or the metadata log tells it, unless a data group's entry comes first.
	if tail := c.LogTail(i); !strings.Contains(tail, "start a newer build") &&
		!strings.Contains(tail, "level 4 of an entry, this build knows 3") {
		t.Errorf("it does not say why it ended: %s", tail)
	}
}

// variety sends commands of all kinds until stop is called, so that entries of all forms are read
// by both builds.
func variety(c *Cluster) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		cl := client.NewCluster(Dial, c.Addrs(), clientTimeout)
		defer cl.Close()
		for i := 0; ctx.Err() == nil; i++ {
			key := "{" + strconv.Itoa(i%100) + "}"
			for _, words := range [][]string{
				{"HSET", key + "hash", "field", strconv.Itoa(i)},
				{"RPUSH", key + "list", "a", "b"},
				{"SADD", key + "set", strconv.Itoa(i), "member"},
				{"ZADD", key + "zset", strconv.Itoa(i), "member"},
				{"XADD", key + "stream", "MAXLEN", "10", "*", "field", "value"},
				{"SPOP", key + "set"},
				{"SET", key + "short", "lived", "PX", "50"},
				{"EVAL", "redis.call('LPOP', KEYS[1]) return redis.call('INCR', KEYS[2])", "2",
					key + "list", key + "count"},
			} {
				cl.Do(ctx, words...)
			}
		}
	}()
	return func() { cancel(); <-done }
}

// oldBuild builds the server of lastRelease from the history.
func oldBuild(t *testing.T) string {
	t.Helper()
	git := func(args ...string) (string, error) {
		out, err := exec.Command("git", args...).Output()
		return strings.TrimSpace(string(out)), err
	}
	tier.Need(t, "git", "tar")
	if _, err := git("cat-file", "-e", lastRelease+"^{commit}"); err != nil {
		tier.Missing(t, "release 0.3.0 (commit "+lastRelease+" of the repository's history)")
	}
	root, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	if _, err := git("-C", root, "archive", "--output", archive, lastRelease); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{
		{"tar", "-x", "-f", archive},
		{"go", "build", "-trimpath", "-o", "redoubt-server", "./cmd/redoubt-server"},
	} {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
	}
	return filepath.Join(dir, "redoubt-server")
}

// loneNodes starts a node with each program. They have not met.
func loneNodes(t *testing.T, programs ...string) *Cluster {
	t.Helper()
	c, err := New(programs[0], t.TempDir(), len(programs))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	for i, program := range programs {
		c.Use(program)
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// sendMeet has node a meet node b.
func sendMeet(c *Cluster, a, b int) error {
	return c.Call(a, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(b))).Err
}

// A fresh node of either build joins a lone node or a cluster of the other one, whichever side gets
// the MEET, as long as the level has not risen. The keys stay, and so does the level.
func TestBuildsMeet(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	for name, test := range map[string]struct {
		programs []string // each meets the first, in this order
		lastSlot string   // the first has the slots up to this one, and a key
	}{
		"an old node with some slots": {[]string{older, newer, older, newer}, "9999"},
		"an old node with all slots":  {[]string{older, newer}, "16383"},
		"an old cluster":              {[]string{older, older, newer}, "16383"},
		"a new node with some slots":  {[]string{newer, older, newer, older}, "9999"},
	} {
		for _, invited := range []bool{false, true} {
			t.Run(name+"/invited="+strconv.FormatBool(invited), func(t *testing.T) {
				c := loneNodes(t, test.programs...)
				succeeds(t, c, 0, "CONFIG", "SET", "cluster-require-full-coverage", "no")
				succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", test.lastSlot)
				succeeds(t, c, 0, "SET", "b", "kept")
				for i := 1; i < c.Len(); i++ {
					from, to := i, 0
					if invited {
						from, to = 0, i
					}
					if err := sendMeet(c, from, to); err != nil {
						t.Fatal(err)
					}
					for j := range i + 1 {
						eventually(t, "the nodes know each other", func() bool {
							return c.Info(j, "cluster_known_nodes", "CLUSTER", "INFO") == strconv.Itoa(i+1)
						})
					}
				}
				if test.lastSlot == "9999" {
					succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "10000", "16383")
				}
				settle(t, c)
				for i := range c.Len() {
					awaitLevel(t, c, lastLevel, i)
				}
				if r := c.Call(0, "GET", "b"); r.Value.String() != "kept" {
					t.Errorf("the key is %q, %v", r.Value, r.Err)
				}
			})
		}
	}
	t.Run("a new node after RESET", func(t *testing.T) { joinResetNode(t, newer, older) })
	t.Run("a new node with all slots", func(t *testing.T) {
		c := loneNodes(t, newer, older)
		succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		awaitLevel(t, c, slotmap.NewestLevel, 0)
		for from := range 2 {
			err := sendMeet(c, from, 1-from)
			if err == nil || !strings.Contains(err.Error(), "start a newer build") {
				t.Errorf("MEET on node %d: %v", from, err)
			}
		}
	})
}

// joinResetNode has an old node join one whose level had risen before a RESET. Nothing of that
// level may be left in its new metadata log: the old node would end there.
func joinResetNode(t *testing.T, newer, older string) {
	c := loneNodes(t, newer, older)
	id := func(i int) string { return c.Call(i, "CLUSTER", "MYID").Value.String() }
	for id(0) > id(1) { // the one with the higher id moves
		succeeds(t, c, 0, "CLUSTER", "RESET", "HARD")
		succeeds(t, c, 1, "CLUSTER", "RESET", "HARD")
	}
	succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	succeeds(t, c, 0, "CONFIG", "SET", "availability-zone", "north")
	awaitLevel(t, c, slotmap.NewestLevel, 0)
	succeeds(t, c, 0, "CLUSTER", "RESET")
	if err := sendMeet(c, 0, 1); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the old node has joined", func() bool {
		return c.Info(1, "cluster_known_nodes", "CLUSTER", "INFO") == "2"
	})
	// To serve slots that it is given now, it has to apply the whole log.
	succeeds(t, c, 1, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	succeeds(t, c, 1, "SET", "k", "v")
	awaitLevel(t, c, lastLevel, 0, 1)
}

// succeeds repeats a command until it is answered without an error.
func succeeds(t *testing.T, c *Cluster, i int, words ...string) {
	t.Helper()
	eventually(t, strings.Join(words, " "), func() bool { return c.Call(i, words...).Err == nil })
}
