package nemesis

import (
	"context"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const (
	// askInterval is how often some master is asked whether it serves.
	askInterval = 500 * time.Millisecond
	askTimeout  = time.Second
)

// askMaster sends a read to one of the masters, in turn. As long as a node leads a group, with a
// majority behind it, and every slot has an owner, the slots of the group are served, whatever
// becomes of the other groups: it must not say that the cluster is down.
func (n *Nemesis) askMaster() {
	if time.Since(n.asked) < askInterval {
		return
	}
	n.asked = time.Now()
	slots := n.owners.Slots
	slot := slots[int(n.asked.Sub(n.began)/askInterval)%len(slots)]
	master := n.c.Master(slot)
	if master < 0 {
		return
	}
	node := n.c.Hosts[master].Node
	term, ok := node.HoldsLease(slot)
	m := node.Map()
	// some slot has no owner: cluster-require-full-coverage
	if !ok || m.State() != slotmap.StateOK {
		return
	}
	n.Commands.Go(func() {
		conn, err := client.Open(context.Background(), n.c.Dial, n.c.Addr(master), askTimeout)
		if err != nil {
			return
		}
		defer conn.Close()
		r := conn.Do("GET", sim.KeyOf(slot))
		if r.Err == nil || !strings.Contains(r.Err.Error(), resp.ErrClusterDown) {
			return
		}
		if now, still := node.HoldsLease(slot); still && now == term &&
			node.Map().Version == m.Version {
			n.complain("host %d has the lease of slot %d in term %d and says %v", master, slot,
				term, r.Err)
		}
	})
}
