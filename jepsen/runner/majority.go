package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// Who has to answer while a fault goes on, and who must not.
//
// A majority has to. Where a fault leaves each group most of its voters, every slot that clients
// use has to take a write within serviceLimit (takesWrites, longOutages). Of faults that happen
// together that depends on whom they hit (leavesMajorities). When any fault is taken back, the
// same limit holds once more.
//
// A minority must not. While nodes are cut off, each node is asked for each slot, again and again
// (askBothSides). A node that is alone must not answer, and of two halves only one may answer for a
// slot. The histories would show that only if a client happened to ask the wrong node, and got an
// old value from it.

// voters lists the addresses of the voters of each group, the metadata group too, as its leader
// knows them.
func (d *disturber) voters() (groups [][]string, err error) {
	if !proc.Until(settleTimeout, func() bool {
		var lines []string
		for i := range d.cluster.Len() {
			for _, line := range d.cluster.Call(i, "CLUSTER", "GROUPS").Value.Array() {
				lines = append(lines, line.String())
			}
		}
		groups = ledGroups(lines)
		return len(groups) > d.masters
	}) {
		return nil, fmt.Errorf("only %d groups have a leader", len(groups))
	}
	return groups, nil
}

// ledGroups reads answers to CLUSTER GROUPS, and returns the voters of each group from the answer
// of its leader.
func ledGroups(lines []string) (groups [][]string) {
	leads := false
	for _, line := range lines {
		switch {
		case !strings.HasPrefix(line, " "):
			if leads = strings.Contains(line, " state=leader "); leads {
				groups = append(groups, nil)
			}
		case leads && strings.Contains(line, " vote=yes"):
			groups[len(groups)-1] = append(groups[len(groups)-1], strings.Fields(line)[0])
		}
	}
	return groups
}

// leavesMajorities reports whether each group has most of its voters on nodes that are not hit.
func leavesMajorities(groups [][]string, hit []string) bool {
	return !slices.ContainsFunc(groups, func(voters []string) bool {
		left := slices.DeleteFunc(slices.Clone(voters), func(v string) bool {
			return slices.Contains(hit, v)
		})
		return 2*len(left) <= len(voters)
	})
}

// takesWrites waits until every slot that clients use takes a write.
func (d *disturber) takesWrites(ctx context.Context, fault string) error {
	errs := make([]error, workload.Tags)
	var probes sync.WaitGroup
	for i := range workload.Tags {
		probes.Go(func() {
			if tag := workload.Tag(i); !d.probeSlot(ctx, tag, fault) {
				errs[i] = fmt.Errorf("the slot of %s takes no writes, though it has a majority", tag)
			}
		})
	}
	probes.Wait()
	return errors.Join(errs...)
}

// probeSlot reports whether the slot of a tag takes a write within settleTimeout. Two clients try:
// one that soon gives up a node that hangs, and one that waits for the answers of a busy machine.
// If the network is split it excuses a slot whose hand-over is stuck: nobody can say whose it is
// until the split is over. Nor can a master learn the outcome of a batch, if no node reaches both
// it and the anchor. fault names what goes on, if anything does.
func (d *disturber) probeSlot(ctx context.Context, tag, fault string) bool {
	split := fault != "" && hasKind(fault, func(k faultKind) bool { return k.is(splits) })
	whole := split && hasKind(fault, func(k faultKind) bool { return k.name == "split" })
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // ends the other client
	began, took := time.Now(), make(chan bool, 2)
	for _, timeout := range []time.Duration{proofTimeout, answerTimeout} {
		go func() {
			c := client.NewCluster(proc.Dial, d.cluster.Addrs(), timeout)
			defer c.Close()
			took <- proc.Until(settleTimeout, func() bool {
				return ctx.Err() != nil || c.Do(ctx, "SET", "probe:"+tag, "x").Outcome == client.Done ||
					split && time.Since(began) > handOverLimit &&
						(d.changesHands(tag) || whole && d.awaitsAnchor())
			})
		}()
	}
	return <-took
}

// handOverLimit is how long a slot may change hands. After that its former master takes it back, if
// it reaches most nodes.
const handOverLimit = 6 * time.Second

// awaitsAnchor reports whether some node has had pending slots for seconds.
func (d *disturber) awaitsAnchor() bool {
	for i := range d.cluster.Len() {
		info := d.cluster.Call(i, "INFO", "forwarding").Value.String()
		_, rest, _ := strings.Cut(info, "cross_pending_ms:")
		var ms int64
		if _, err := fmt.Sscan(rest, &ms); err == nil && ms > handOverLimit.Milliseconds()/2 {
			return true
		}
	}
	return false
}

// changesHands reports whether a tag's slot has left its master for another one, which has not got
// it yet.
func (d *disturber) changesHands(tag string) bool {
	for i := range d.cluster.Len() {
		slot := d.cluster.Call(i, "CLUSTER", "KEYSLOT", tag).Value.Integer()
		for _, task := range d.cluster.Call(i, "CLUSTER", "MIGRATION", "STATUS", "ALL").Value.Array() {
			about := make(map[string]string)
			for field := range slices.Chunk(task.Array(), 2) {
				about[field[0].String()] = field[len(field)-1].String()
			}
			if about["state"] != "handoff" {
				continue
			}
			for r := range strings.FieldsSeq(about["slots"]) {
				var first, last int
				if n, _ := fmt.Sscanf(r, "%d-%d", &first, &last); n == 2 && first <= slot && slot <= last {
					return true
				}
			}
		}
	}
	return false
}

// longOutages finds faults that kept clients from writing for too long, while every group had a
// majority or when they were over. Where the machine was busy meanwhile nobody can tell.
func longOutages(faults, busy []report.Fault) (found []check.Finding) {
	judge := func(f report.Fault, outage, from, to time.Duration, when string) {
		if outage > serviceLimit && !slices.ContainsFunc(busy, func(b report.Fault) bool {
			return b.Served >= from && b.Began <= to
		}) {
			found = append(found, check.Finding{Kind: check.Impossible, Name: "no service", At: from,
				Count: 1, Text: fmt.Sprintf("some slots took no writes for %.1f s, %s: %v",
					outage.Seconds(), when, f)})
		}
	}
	for _, f := range faults {
		judge(f, f.Outage(), f.Began, f.Writes, "though their groups had a majority")
		judge(f, f.Recovery, f.Ended, f.Served, "when the fault was over")
	}
	return found
}

// cutOff lists, for each fault that cuts, the nodes that it has cut off. There are none while a
// replica has left: its master is a majority by itself then.
func cutOff(active []activeFault) (sides [][]int) {
	for _, a := range active {
		if a.name == "leave" {
			return nil
		}
		if a.is(cuts) {
			sides = append(sides, a.who)
		}
	}
	return sides
}

// askBothSides asks all nodes for all slots that clients use, until ctx ends. It says who has
// answered without a majority, "" if nobody has. The cut has to be older than a lease (200 ms). It
// is, since isCutOff has waited for proofTimeout.
func (d *disturber) askBothSides(ctx context.Context, sides [][]int) string {
	answered := make([][]bool, d.cluster.Len()) // by node and tag
	var asking sync.WaitGroup
	for node := range answered {
		answered[node] = make([]bool, workload.Tags)
		for i := range workload.Tags {
			asking.Go(func() { answered[node][i] = d.answers(ctx, node, workload.Tag(i)) })
		}
	}
	asking.Wait()
	for _, cut := range sides {
		if node, tag, found := inMinority(answered, cut); found {
			return fmt.Sprintf("%s answered for the slot of %s", d.cluster.Addr(node),
				workload.Tag(tag))
		}
	}
	return ""
}

// inMinority finds a node that is cut off and has answered for a slot, though it is alone or the
// other side has answered for that slot too.
func inMinority(answered [][]bool, cut []int) (node, tag int, found bool) {
	for _, node := range cut {
		for tag, yes := range answered[node] {
			for other := range answered {
				if yes && (len(cut) == 1 || answered[other][tag] && !slices.Contains(cut, other)) {
					return node, tag, true
				}
			}
		}
	}
	return 0, 0, false
}

// askInterval is the time between two questions to one node for one slot.
const askInterval = 200 * time.Millisecond

// answers reports whether a node answers a read or a write of a tag's slot before ctx ends. What it
// answers later does not count: the cut is healed then.
func (d *disturber) answers(ctx context.Context, node int, tag string) bool {
	commands := [][]string{{"GET", "probe:" + tag}, {"SET", "probe:" + tag, "x"}}
	for n := 0; ctx.Err() == nil; n++ {
		if conn, err := client.Open(ctx, proc.Dial, d.cluster.Addr(node), answerTimeout); err == nil {
			stop := context.AfterFunc(ctx, conn.Close)
			done := conn.Do(commands[n%2]...).Outcome == client.Done
			stop()
			if conn.Close(); done {
				return ctx.Err() == nil
			}
		}
		_ = wait(ctx, askInterval) // the loop sees its end
	}
	return false
}

// minorities finds faults during which a node without a majority has answered.
func minorities(faults []report.Fault) (found []check.Finding) {
	for _, f := range faults {
		if f.Minority != "" {
			found = append(found, check.Finding{Kind: check.Impossible, Name: "a minority answers",
				At: f.Began, Count: 1, Text: fmt.Sprintf("%s without a majority: %v", f.Minority, f)})
		}
	}
	return found
}
