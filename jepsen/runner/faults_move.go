package runner

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// The fault that keeps a slot between two masters. The source then refuses that slot and serves its
// others, so a pipeline runs in part. Other faults hardly ever hit the milliseconds of a hand-over.

func moveFaults() []faultKind {
	return []faultKind{
		{name: "pause-move", traits: rare | redoubtOnly | first | last,
			who: (*disturber).stuckTarget, do: nothing, undo: send(syscall.SIGCONT),
			proof: (*disturber).isSilent},
	}
}

// stuckTarget moves slots until it has stopped the nodes of a target in the midst of a hand-over,
// and returns these nodes.
func (d *disturber) stuckTarget() (who []int, err error) {
	if !proc.Until(settleTimeout, func() bool {
		who, err = d.interruptMove()
		return who != nil || err != nil
	}) {
		return nil, errors.New("no hand-over lasted long enough to be interrupted")
	}
	return who, err
}

// interruptMove is one attempt of stuckTarget. If it fails all nodes go on, and stopped is nil.
func (d *disturber) interruptMove() (stopped []int, err error) {
	source, tags := d.busiestMaster()
	target, err := d.oneOf("another master", func(i int) bool {
		return i != source && d.cluster.Role(i) == "master"
	})
	if err != nil || len(tags) < 2 {
		return nil, err
	}
	tag, shard := tags[d.rand.IntN(len(tags))], d.shardOf(target[0])
	slot := strconv.Itoa(d.cluster.Call(source, "CLUSTER", "KEYSLOT", tag).Value.Integer())
	begun := d.cluster.Call(target[0], "CLUSTER", "MIGRATION", "IMPORT", slot, slot)
	if begun.Outcome != client.Done || !d.awaitHandover(source, begun.Value.String()) {
		return nil, nil
	}
	err = send(syscall.SIGSTOP)(d, shard)
	if refusal := d.cluster.Call(source, "EXISTS", tag).Err; err == nil && refusal != nil &&
		strings.HasPrefix(refusal.Error(), "TRYAGAIN") {
		return shard, nil
	}
	return nil, errors.Join(err, send(syscall.SIGCONT)(d, shard))
}

// busiestMaster returns the node that serves the most hash tags, and these tags.
func (d *disturber) busiestMaster() (master int, tags []string) {
	for i := range d.cluster.Len() {
		var served []string
		for n := range workload.Tags {
			if d.cluster.Call(i, "EXISTS", workload.Tag(n)).Outcome == client.Done {
				served = append(served, workload.Tag(n))
			}
		}
		if len(served) > len(tags) {
			master, tags = i, served
		}
	}
	return master, tags
}

// shardOf returns a master and its replicas.
func (d *disturber) shardOf(master int) []int {
	id := func(i int) string { return d.cluster.Call(i, "CLUSTER", "MYSHARDID").Value.String() }
	shard := []int{master}
	for i := range d.cluster.Len() {
		if i != master && id(i) == id(master) {
			shard = append(shard, i)
		}
	}
	return shard
}

// awaitHandover asks the source of a migration without a pause, until the hand-over has begun. It
// reports false if it has missed that.
func (d *disturber) awaitHandover(source int, migration string) bool {
	conn, err := client.Open(context.Background(), proc.Dial, d.cluster.Addr(source), answerTimeout)
	if err != nil {
		return false
	}
	defer conn.Close()
	for end := time.Now().Add(moveTimeout); time.Now().Before(end); {
		r := conn.Do("CLUSTER", "MIGRATION", "STATUS", "ID", migration)
		switch status := r.Value.String(); {
		case strings.Contains(status, "state handoff"):
			return true
		case r.Err != nil, status != "[]" && !strings.Contains(status, "state streaming"):
			return false
		}
	}
	return false
}
