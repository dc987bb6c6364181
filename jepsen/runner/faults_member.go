package runner

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
)

// Faults that change who is in a group, and who leads it.

func memberFaults() []faultKind {
	return []faultKind{
		{name: "failover", traits: sparesMajority | stillVotes | first, who: (*disturber).replica,
			do: failover, undo: nothing, hold: time.Second, proof: (*disturber).leads},
		{name: "leave", traits: rare | redoubtOnly | sparesMajority | erases | first,
			who: (*disturber).replica, do: leave, undo: join, hold: 2 * time.Second,
			proof: (*disturber).isUnknown},
	}
}

// leave has a replica leave the cluster, by redis-cli.
func leave(d *disturber, who []int) error {
	i := who[0]
	id := d.cluster.Call(i, "CLUSTER", "MYID").Value.String()
	out, err := d.cluster.CLI("--cluster", "del-node", d.somebodyElse(i), id)
	if err != nil {
		return fmt.Errorf("redis-cli --cluster del-node: %w: %s", err, out)
	}
	return nil
}

// join takes it in again, as a replica of the master that has the fewest. It waits for the other
// nodes first: redis-cli counts only the replicas that it reaches, and might choose another master.
func join(d *disturber, who []int) error {
	i := who[0]
	if !proc.Until(settleTimeout, func() bool { return d.othersAreWell(i) }) {
		return errors.New("the others are not well, so that nobody can say who lacks a replica")
	}
	var out string
	var err error
	if !proc.Until(settleTimeout, func() bool { // it may still be busy with leaving
		out, err = d.cluster.CLI("--cluster", "add-node", d.cluster.Addr(i), d.somebodyElse(i),
			"--cluster-slave")
		seen := d.nodesSeenBy(i) // "": it is down
		return err == nil || seen != "" && !strings.Contains(seen, "myself,master")
	}) {
		return fmt.Errorf("redis-cli --cluster add-node: %w: %s", err, out)
	}
	if !proc.Until(settleTimeout, func() bool {
		return d.cluster.Role(i) == "slave"
	}) {
		return errors.New("the node that came back is no replica")
	}
	return nil
}

// othersAreWell reports whether all nodes but one answer, and miss nobody.
func (d *disturber) othersAreWell(but int) bool {
	for i := range d.cluster.Len() {
		if i == but {
			continue
		}
		seen := d.nodesSeenBy(i)
		if seen == "" || strings.Contains(seen, "fail") || strings.Contains(seen, "disconnected") {
			return false
		}
	}
	return true
}

func (d *disturber) somebodyElse(i int) string { return d.cluster.Addr((i + 1) % d.cluster.Len()) }

func (d *disturber) nodesSeenBy(i int) string {
	return d.cluster.Call(i, "CLUSTER", "NODES").Value.String()
}

// isUnknown waits until another node does not know a node any more.
func (d *disturber) isUnknown(i int) string {
	other := (i + 1) % d.cluster.Len()
	if !proc.Until(settleTimeout, func() bool {
		seen := d.nodesSeenBy(other)
		return seen != "" && !strings.Contains(seen, d.cluster.Addr(i)+"@")
	}) {
		return ""
	}
	return "the others do not know it any more"
}

// failover has a replica take over from its master, which goes on as its replica. On a machine that
// is too busy for an election the master refuses or goes on, so it is asked again, as an operator
// would.
func failover(d *disturber, who []int) (err error) {
	if proc.Until(serviceLimit, func() bool {
		err = d.cluster.Call(who[0], "CLUSTER", "FAILOVER").Err
		return err == nil || d.cluster.Role(who[0]) == "master"
	}) {
		return nil
	}
	return err
}

// leads waits until a node is a master.
func (d *disturber) leads(i int) string {
	if proc.Until(settleTimeout, func() bool {
		return d.cluster.Role(i) == "master"
	}) {
		return "it became the master"
	}
	return ""
}
