package proc

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/client"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A cluster of the oldest build from which an upgrade is possible is upgraded to the present one,
// node by node, while it serves; then back, as long as one node has kept the level from rising;
// then again, to the end. No acknowledged write is lost, no process ends by itself, and members of
// both builds have the same states.
//
// If this test fails, something new is written that older builds do not know: slotmap/level.go says
// what to do.
func TestUpgrade(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	// Short logs: members that were away are sent snapshots, by builds of either age.
	c := clusterOf(t, older, 6, 1, "--raft-snapshot-entries", "200",
		"--raft-trailing-entries", "50")
	l := StartLoad(c, 3, clientTimeout)
	stop := variety(c)
	defer stop()
	last := c.Len() - 1
	for i := range last {
		exchange(t, c, l, i, newer)
	}
	id := c.Call(last, "CLUSTER", "MYID").Value.String()
	if !Until(10*time.Second, func() bool {
		return c.Info(0, "cluster_level_waits_for", "CLUSTER", "INFO") == id
	}) {
		t.Errorf("the old node is not shown: %q", c.Call(0, "CLUSTER", "INFO").Value)
	}
	cl := client.NewCluster(Dial, c.Addrs(), clientTimeout)
	defer cl.Close()
	var r client.Reply
	// The keys are in slots of three masters, of which one may be the old node.
	for _, key := range []string{"a", "b", "c"} {
		r = cl.Do(t.Context(), "ZADD", key, "1", "a")
		if !strings.Contains(fmt.Sprint(r.Err), "unknown command") {
			break
		}
	}
	if fmt.Sprint(r.Err) != resp.ErrLevel {
		t.Errorf("a command that the old node does not know is answered %v", r.Err)
	}
	for i := range last {
		exchange(t, c, l, i, older)
	}
	for i := range c.Len() {
		exchange(t, c, l, i, newer)
	}
	newest := strconv.Itoa(int(slotmap.NewestLevel))
	if !Until(10*time.Second, func() bool {
		return c.Info(0, "cluster_level", "CLUSTER", "INFO") == newest
	}) {
		t.Errorf("the level has not risen: %q", c.Call(0, "CLUSTER", "INFO").Value)
	}
	// It does as soon as its master has the new map.
	eventually(t, "what needs the new level works", func() bool {
		return cl.Do(t.Context(), "ZADD", "z", "1", "a").Outcome == client.Done
	})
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

// A node has got another address since its upgrade, as a pod does. It can go back all the same.
func TestMovedNodeGoesBack(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	c := clusterOf(t, older, 6, 1)
	l := StartLoad(c, 1, clientTimeout)
	exchange(t, c, l, 0, newer)
	if r := c.Call(0, "CONFIG", "SET", "cluster-announce-hostname", "localhost"); r.Err != nil {
		t.Fatal(r.Err)
	}
	exchange(t, c, l, 0, older)
	audit(t, l)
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
	if tail := c.LogTail(i); !strings.Contains(tail, "this program knows version") {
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

// oldBuild is the program as it was before slotmap/level.go came: the oldest one that can be
// upgraded.
func oldBuild(t *testing.T) string {
	t.Helper()
	git := func(args ...string) (string, error) {
		out, err := exec.Command("git", args...).Output()
		return strings.TrimSpace(string(out)), err
	}
	root, err := git("rev-parse", "--show-toplevel")
	if err != nil {
		t.Skip("no older build can be made: this is no git repository")
	}
	began, err := git("-C", root, "log", "--diff-filter=A", "--format=%H", "--", "slotmap/level.go")
	if err != nil || began == "" {
		t.Skip("no older build can be made: the history is not here")
	}
	before, err := git("-C", root, "rev-parse", "--verify",
		began[strings.LastIndexByte(began, '\n')+1:]+"^")
	if err != nil {
		t.Skip("no older build can be made: the history does not reach back far enough")
	}
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	if _, err := git("-C", root, "archive", "--output", archive, before); err != nil {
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
	startEach(t, c, programs...)
	return c
}

// startEach starts node i with programs[i].
func startEach(t *testing.T, c *Cluster, programs ...string) {
	t.Helper()
	for i, program := range programs {
		c.Use(program)
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
}

// A node of the present build joins a cluster of an older one. The other way round it does so only
// until the cluster's level has risen; then it is refused, and stays what it was.
func TestBuildsMeet(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	c := loneNodes(t, older, newer, newer, older)
	meet := func(a, b int) error {
		return c.Call(a, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(b))).Err
	}
	known := func(i int, nodes string) bool {
		return Until(10*time.Second, func() bool {
			return c.Info(i, "cluster_known_nodes", "CLUSTER", "INFO") == nodes
		})
	}
	if err := meet(0, 1); err != nil || !known(0, "2") || !known(1, "2") {
		t.Errorf("an old node and a new one do not come together: %v", err)
	}

	if r := c.Call(2, "CLUSTER", "ADDSLOTSRANGE", "0", "16383"); r.Err != nil {
		t.Fatal(r.Err)
	}
	newest := strconv.Itoa(int(slotmap.NewestLevel))
	if l := c.Info(2, "cluster_level", "CLUSTER", "INFO"); l != newest {
		t.Errorf("a lone node that serves has level %s", l)
	}
	for _, other := range []int{3, 0} { // one that is alone, and a cluster
		if err := meet(2, other); err == nil {
			t.Errorf("a node of a newer level meets node %d", other)
		}
	}
	if err := meet(3, 2); err != nil { // the old build does not know better
		t.Error(err)
	}
	if !Until(20*time.Second, func() bool {
		return strings.Contains(c.LogTail(3), "meeting failed")
	}) {
		t.Errorf("the old node does not give up: %s", c.LogTail(3))
	}
	r := c.Call(3, "CLUSTER", "ADDSLOTS", "1")
	if strings.Contains(fmt.Sprint(r.Err), "may have taken it in") {
		// The old build asks again and again until its time is up. If that happens before an
		// answer has come, it cannot know that it was refused, and its error says what to do.
		id := c.Call(2, "CLUSTER", "MYID").Value.String()
		if err := c.Call(3, "CLUSTER", "FORGET", id).Err; err != nil {
			t.Fatal(err)
		}
		r = c.Call(3, "CLUSTER", "ADDSLOTS", "1")
	}
	if r.Err != nil || !known(3, "1") || !known(2, "1") {
		t.Errorf("the old node is not what it was: %v", r.Err)
	}
}

// RESET takes a node back to the first level. Its new metadata log must not name its zone: a node
// of the older build that joins would end there.
func TestOlderBuildJoinsAResetNode(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	c := loneNodes(t, newer, older)
	do := func(i int, words ...string) string {
		r := c.Call(i, words...)
		if r.Err != nil {
			t.Fatalf("%q: %v", words, r.Err)
		}
		return r.Value.String()
	}
	for do(0, "CLUSTER", "MYID") > do(1, "CLUSTER", "MYID") { // the one with the higher id moves
		do(0, "CLUSTER", "RESET", "HARD")
		do(1, "CLUSTER", "RESET", "HARD")
	}
	do(0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	do(0, "CONFIG", "SET", "availability-zone", "north")
	do(0, "CLUSTER", "RESET")
	do(0, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(1)))
	if Until(2*time.Second, func() bool { return !c.Running(1) }) {
		t.Fatalf("the older build has ended: %s", c.LogTail(1))
	}
	if known := c.Info(1, "cluster_known_nodes", "CLUSTER", "INFO"); known != "2" {
		t.Errorf("it knows %s nodes", known)
	}
}

// The last node of the older build is forgotten while it is down, and so the level rises. When it
// is back it has to learn of that: as a master without replicas it would serve its old keys.
func TestOlderBuildLearnsThatItWasForgotten(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	c := loneNodes(t, newer, newer, older)
	const old = 2
	succeeds := func(i int, words ...string) {
		eventually(t, strings.Join(words, " "), func() bool { return c.Call(i, words...).Err == nil })
	}
	knows := func(i int, nodes string) {
		eventually(t, "it knows "+nodes+" nodes", func() bool {
			return c.Info(i, "cluster_known_nodes", "CLUSTER", "INFO") == nodes
		})
	}
	id := c.Call(old, "CLUSTER", "MYID").Value.String()
	succeeds(old, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
	for i := range old {
		succeeds(i, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(old)))
		knows(old, strconv.Itoa(i+2))
	}
	settle(t, c)
	succeeds(old, "SET", "key", "old")
	if err := c.Signal(old, syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	succeeds(0, "CLUSTER", "REPLICATE", id)
	succeeds(0, "CLUSTER", "FAILOVER", "TAKEOVER")
	succeeds(0, "CLUSTER", "FORGET", id)
	for i := range old {
		eventually(t, "the level rises", func() bool {
			return c.Info(i, "cluster_level", "CLUSTER", "INFO") != "1"
		})
	}
	c.Use(older)
	if err := c.Start(old); err != nil {
		t.Fatal(err)
	}
	knows(old, "1")
	if r := c.Call(old, "GET", "key"); r.Err == nil {
		t.Errorf("the forgotten node reads %q", r.Value)
	}
}

// Commands about functions must leave no entry in a log of the first level, even if they are
// refused or change nothing. All nodes of the older build would end there.
func TestFunctionsDuringAnUpgrade(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	c := clusterOf(t, older, 6, 1)
	l := StartLoad(c, 1, clientTimeout)
	for i := range c.Len() - 1 {
		exchange(t, c, l, i, newer)
	}
	last := c.Len() - 1
	exchange(t, c, l, last, older) // an older metadata leader would refuse the changes
	for i := range last {
		if c.Role(i) == "master" {
			changeFunctionsAtFirstLevel(t, c, i)
		}
	}
	if Until(2*time.Second, func() bool { return !c.Running(last) }) {
		t.Fatalf("the older build has ended: %s", c.LogTail(last))
	}
	audit(t, l)
}

// An older metadata leader knows no functions. Clients get the same answers as from a newer one.
func TestFunctionsUnderAnOlderLeader(t *testing.T) {
	older := oldBuild(t)
	c := loneNodes(t, older, older, serverBinary(t))
	for i := 1; i < c.Len(); i++ { // the newer node comes last, so it cannot be the founder
		if r := c.Call(i, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(0))); r.Err != nil {
			t.Fatal(r.Err)
		}
		eventually(t, "the nodes know each other", func() bool {
			known := strconv.Itoa(i + 1)
			return c.Info(0, "cluster_known_nodes", "CLUSTER", "INFO") == known &&
				c.Info(i, "cluster_known_nodes", "CLUSTER", "INFO") == known
		})
	}
	changeFunctionsAtFirstLevel(t, c, 2)
}

// changeFunctionsAtFirstLevel sends a master the commands that change functions.
func changeFunctionsAtFirstLevel(t *testing.T, c *Cluster, i int) {
	t.Helper()
	const library = "#!lua name=lib\nredis.register_function('f', function() end)"
	if r := c.Call(i, "FUNCTION", "LOAD", library); !strings.Contains(fmt.Sprint(r.Err), "level") {
		t.Errorf("FUNCTION LOAD: %v", r.Err)
	}
	r := c.Call(i, "FUNCTION", "DELETE", "lib")
	if fmt.Sprint(r.Err) != "ERR Library not found" {
		t.Errorf("FUNCTION DELETE: %v", r.Err)
	}
	if r := c.Call(i, "FUNCTION", "FLUSH"); r.Err != nil {
		t.Errorf("FUNCTION FLUSH: %v", r.Err)
	}
}
