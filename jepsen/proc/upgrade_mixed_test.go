package proc

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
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
		"old TAKEOVER":   takeOverOld,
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
	awaitLevel(t, c, slotmap.BaseLevel, 0, 1, 2, 3)
}

// loseGroup loses a master and its witness when only their replica is upgraded. They return with
// the old program, which must end, and then with the new one.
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
	recoverUpgraded(t, c, newer, replica, master, witness)
	for _, i := range []int{master, witness} {
		tooOld(t, c, i, older)
		restartWith(t, c, newer, i)
	}
	settle(t, c)
	audit(t, l)
}

// loseMetadata loses three of the five nodes of a cluster when one of the others is upgraded. One
// returns with the old program, and does no harm. With the new one it learns that it is lost.
func loseMetadata(t *testing.T, older, newer string) {
	c := oneGroup(t, older, 5)
	eventually(t, "all nodes vote on metadata", func() bool { return metaVoters(c, 0) == 5 })
	restartWith(t, c, newer, 4)
	settle(t, c)
	l := StartLoad(c, 2, clientTimeout)
	await(t, l, 100)
	l.Stop()
	awaitSameDigests(t, c)
	recoverUpgraded(t, c, newer, 4, 0, 1, 2)
	restartWith(t, c, older, 0)
	eventually(t, "a survivor takes writes", func() bool {
		set := []string{"SET", "after", "recovery"}
		return c.Call(3, set...).Err == nil || c.Call(4, set...).Err == nil
	})
	if r := c.Call(0, "GET", "after"); r.Err == nil {
		t.Errorf("a lost node answers %q", r.Value)
	}
	sendSignal(t, c, 0, syscall.SIGTERM)
	c.Use(newer)
	check(t, c.Launch(0))
	eventually(t, "the lost node ends", func() bool { return !c.Running(0) })
	contains(t, "its log", c.LogTail(0), "named lost")
	audit(t, l)
}

// recoverUpgraded kills nodes, and has an upgraded one recover from that. It is refused until all
// survivors are upgraded. Then it raises the level, for which the lost nodes are not asked.
func recoverUpgraded(t *testing.T, c *Cluster, newer string, origin int, lost ...int) {
	t.Helper()
	prepare := []string{"CLUSTER", "RECOVER", "PREPARE", "LOST"}
	for _, i := range lost {
		prepare = append(prepare, must(t, c, i, "CLUSTER", "MYID"))
	}
	for _, i := range lost {
		sendSignal(t, c, i, syscall.SIGKILL)
	}
	var survivors []int
	for i := range c.Len() {
		if i != origin && !slices.Contains(lost, i) {
			survivors = append(survivors, i)
		}
	}
	last := survivors[len(survivors)-1]
	for _, i := range survivors[:len(survivors)-1] {
		restartWith(t, c, newer, i)
	}
	refusal := must(t, c, last, "CLUSTER", "MYID") + " runs an older release"
	var err error
	if !Until(30*time.Second, func() bool { // others come first while nodes find each other
		err = c.Call(origin, prepare...).Err
		return err == nil || strings.Contains(err.Error(), refusal)
	}) || err == nil {
		t.Fatalf("PREPARE beside an old survivor: %v", err)
	}
	awaitLevel(t, c, slotmap.BaseLevel, origin)
	restartWith(t, c, newer, last)
	var plan client.Reply
	if !Until(30*time.Second, func() bool {
		plan = c.Call(origin, prepare...)
		return plan.Err == nil
	}) {
		t.Fatalf("PREPARE: %v", plan.Err)
	}
	id, _, _ := strings.Cut(strings.TrimPrefix(plan.Value.Array()[0].String(), "plan "), ":")
	must(t, c, origin, "CLUSTER", "RECOVER", "COMMIT", id)
	awaitLevel(t, c, slotmap.NewestLevel, append(survivors, origin)...)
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

// takeOverOld sends TAKEOVER to an old node that lacks writes, which an upgraded one has. The old
// node cannot compare their logs, and must refuse. Once it is upgraded, it keeps those writes.
func takeOverOld(t *testing.T, older, newer string) {
	c := oneGroup(t, older, 5)
	const lagging, upgraded = 3, 4
	eventually(t, "all nodes vote on metadata", func() bool { return metaVoters(c, 0) == 5 })
	sendSignal(t, c, lagging, syscall.SIGKILL)
	master := c.master(-1)
	succeeds(t, c, master, "SET", "k", "acknowledged")
	eventually(t, "the other survivor has the write", func() bool {
		return must(t, c, master, "DEBUG", "DIGEST") == must(t, c, upgraded, "DEBUG", "DIGEST")
	})
	for i := range lagging {
		sendSignal(t, c, i, syscall.SIGKILL)
	}
	restartWith(t, c, older, lagging)
	succeeds(t, c, lagging, "CLUSTER", "REBUILD-METADATA")
	eventually(t, "the other survivor follows the rebuilt group", func() bool {
		return c.Info(upgraded, "raft_meta_leader", "INFO", "raft") != ""
	})
	restartWith(t, c, newer, upgraded)
	eventually(t, "the lost nodes are marked", func() bool {
		return strings.Count(must(t, c, lagging, "CLUSTER", "NODES"), ",fail ") == 3
	})
	err := c.Call(lagging, "CLUSTER", "FAILOVER", "TAKEOVER").Err
	contains(t, "the old TAKEOVER", fmt.Sprint(err), c.Addr(upgraded)+") may hold acknowledged")
	restartWith(t, c, newer, lagging)
	succeeds(t, c, lagging, "CLUSTER", "FAILOVER", "TAKEOVER")
	eventually(t, "the write is served", func() bool {
		return c.Call(lagging, "GET", "k").Value.String() == "acknowledged"
	})
}
