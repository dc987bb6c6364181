package proc

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// What may happen while nodes of the last release run beside this build.
func TestDuringUpgrade(t *testing.T) {
	older, newer := oldBuild(t), serverBinary(t)
	var wg sync.WaitGroup // they mostly wait for time-outs, so all run at once, on few cores too
	for name, test := range map[string]func(t *testing.T, older, newer string){
		"an old founder": administerMixed,
		"a new founder":  func(t *testing.T, a, b string) { administerMixed(t, b, a) },
		"a lost group":   loseGroup,
		"lost metadata":  loseMetadata,
	} {
		wg.Go(func() { t.Run(name, func(t *testing.T) { test(t, older, newer) }) })
	}
	wg.Wait()
}

// administerMixed has nodes of two programs succeed, forget and meet each other, and reset
// themselves, under load. Node 0 runs the first program, and founds the cluster.
func administerMixed(t *testing.T, first, second string) {
	c := loneNodes(t, first, second, first, second)
	succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "9999") // with all, its level would rise
	join := func(i int) {
		t.Helper()
		succeeds(t, c, i, "CLUSTER", "MEET", "127.0.0.1", strconv.Itoa(c.Port(0)))
		succeeds(t, c, i, "CLUSTER", "REPLICATE", must(t, c, c.master(i), "CLUSTER", "MYID"))
	}
	for i := 1; i < c.Len(); i++ {
		join(i)
	}
	succeeds(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "10000", "16383")
	settle(t, c)
	l := StartLoad(c, 2, clientTimeout)
	for _, master := range []int{1, 0} {
		succeeds(t, c, master, "CLUSTER", "FAILOVER")
		eventually(t, "the replica takes over", func() bool { return c.master(-1) == master })
		i := 3 - master // it runs the other program
		forget := []string{"CLUSTER", "FORGET", must(t, c, i, "CLUSTER", "MYID")}
		for _, leave := range []func(){
			func() { succeeds(t, c, master, forget...) },
			func() { succeeds(t, c, i, "CLUSTER", "RESET") },
		} {
			leave()
			eventually(t, "it has left", func() bool {
				return known(c, i) == "1" && known(c, 0) == "3"
			})
			join(i)
			settle(t, c)
			await(t, l, 20)
		}
	}
	// A successor needs votes of both programs.
	sendSignal(t, c, 0, syscall.SIGKILL)
	await(t, l, 100)
	check(t, c.Start(0))
	settle(t, c)
	audit(t, l)
	awaitSameDigests(t, c)
	awaitLevel(t, c, lastLevel, 0, 1, 2, 3)
}

// loseGroup loses a master and its witness when only their replica is upgraded. They return with
// the old program, and serve the recovered group.
func loseGroup(t *testing.T, older, newer string) {
	c := clusterOf(t, older, 6, 1)
	const master = 0
	replica, witness := memberOf(t, c, master, "voter"), memberOf(t, c, master, "witness")
	eventually(t, "the metadata group can lose two", func() bool { return metaVoters(c, 0) == 5 })
	restartWith(t, c, newer, replica)
	settle(t, c)
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 100)
	l.Stop()
	eventually(t, "the replica has all writes", func() bool {
		return must(t, c, master, "DEBUG", "DIGEST") == must(t, c, replica, "DEBUG", "DIGEST")
	})
	recoverMixed(t, c, replica, master, witness)
	for _, i := range []int{master, witness} {
		restartWith(t, c, older, i)
	}
	settle(t, c)
	audit(t, l)
}

// loseMetadata loses three of the five nodes of a cluster when one of the others is upgraded. One
// returns with the old program, and learns that it is lost.
func loseMetadata(t *testing.T, older, newer string) {
	c := oneGroup(t, older, 5)
	eventually(t, "all nodes vote on metadata", func() bool { return metaVoters(c, 0) == 5 })
	restartWith(t, c, newer, 4)
	settle(t, c)
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 100)
	l.Stop()
	awaitSameDigests(t, c)
	recoverMixed(t, c, 4, 0, 1, 2)
	eventually(t, "a survivor takes writes", func() bool {
		set := []string{"SET", "after", "recovery"}
		return c.Call(3, set...).Err == nil || c.Call(4, set...).Err == nil
	})
	c.Use(older)
	check(t, c.Launch(0))
	eventually(t, "the lost node ends", func() bool { return !c.Running(0) })
	contains(t, "its log", c.LogTail(0), "named lost")
	audit(t, l)
}

// recoverMixed kills nodes, and has an upgraded one recover from that, beside old survivors.
func recoverMixed(t *testing.T, c *Cluster, origin int, lost ...int) {
	t.Helper()
	prepare := []string{"CLUSTER", "RECOVER", "PREPARE", "LOST"}
	for _, i := range lost {
		prepare = append(prepare, must(t, c, i, "CLUSTER", "MYID"))
	}
	for _, i := range lost {
		sendSignal(t, c, i, syscall.SIGKILL)
	}
	var plan client.Reply
	if !Until(30*time.Second, func() bool {
		plan = c.Call(origin, prepare...)
		return plan.Err == nil
	}) {
		t.Fatalf("PREPARE: %v", plan.Err)
	}
	id, _, _ := strings.Cut(strings.TrimPrefix(plan.Value.Array()[0].String(), "plan "), ":")
	must(t, c, origin, "CLUSTER", "RECOVER", "COMMIT", id)
	awaitLevel(t, c, lastLevel, origin)
}

// memberOf returns the node that has a role in a master's data group, as CLUSTER GROUPS names it.
func memberOf(t *testing.T, c *Cluster, master int, role string) int {
	t.Helper()
	_, group, _ := strings.Cut(must(t, c, master, "CLUSTER", "GROUPS"), "data ")
	first := regexp.MustCompile(`(\S+) ` + role + ` vote=`).FindStringSubmatch(group)
	if first == nil {
		t.Fatalf("the group of node %d has no %s: %s", master, role, group)
	}
	return slices.Index(c.Addrs(), first[1])
}

// restartWith stops a node, if it runs, and starts it with a program.
func restartWith(t *testing.T, c *Cluster, server string, i int) {
	t.Helper()
	sendSignal(t, c, i, syscall.SIGTERM)
	c.Use(server)
	check(t, c.Start(i))
}
