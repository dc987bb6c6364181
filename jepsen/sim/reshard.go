package sim

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// reshard moves a slot from one host to another as redis-cli --cluster reshard does. It stops at
// the first error, and as soon as lives says that redis-cli has died.
func (c *Cluster) reshard(slot uint16, from, to int, lives func() bool) (err error) {
	source, target := c.hosts[from].node, c.hosts[to].node
	if source == nil || target == nil {
		return errHostDown
	}
	do := func(host int, words ...string) (r client.Reply) {
		if !lives() {
			err = errClientDied
		}
		if err == nil {
			r = c.Call(host, words...)
			if err = r.Err; err != nil {
				err = fmt.Errorf("host %d, %q: %w", host, words, err)
			}
		}
		return r
	}
	s, there := strconv.Itoa(int(slot)), string(target.Self())
	do(to, "CLUSTER", "SETSLOT", s, "IMPORTING", string(source.Self()))
	do(from, "CLUSTER", "SETSLOT", s, "MIGRATING", there)
	for err == nil {
		keys := do(from, "CLUSTER", "GETKEYSINSLOT", s, "10").Value.Array()
		if len(keys) == 0 {
			break
		}
		known := source.Map().Node(target.Self())
		if known == nil {
			return errHostDown
		}
		words := []string{"MIGRATE", known.ClientHost(), strconv.Itoa(known.ClientPort()), "", "0",
			"60000", "KEYS"}
		for _, key := range keys {
			words = append(words, key.String())
		}
		do(from, words...)
	}
	do(to, "CLUSTER", "SETSLOT", s, "NODE", there)
	do(from, "CLUSTER", "SETSLOT", s, "NODE", there)
	return err
}

// forCommands lets redis-cli live for so many commands.
func forCommands(n int) (lives func() bool) {
	return func() bool { n--; return n >= 0 }
}

var (
	errHostDown   = errors.New("the host is down")
	errClientDied = errors.New("redis-cli has died")
)

// reshardMoved lets the moved slot go to the group of a host as redis-cli does it, which ends after
// so many commands.
func (n *Nemesis) reshardMoved(to int, commands time.Duration) string {
	m := n.c.hosts[to].node.Map()
	to = n.masterOf(to)
	owner := m.Group(m.Owner(movedSlot()))
	if owner == nil {
		return "nobody has the slot"
	}
	from := n.hostOf(owner.Leader)
	if from < 0 || from == to {
		return "the slot is there, or its master is down"
	}
	n.commands.Go(func() {
		err := n.c.reshard(movedSlot(), from, to, forCommands(int(commands)))
		n.note("slot %d was to go from host %d to host %d: %v", movedSlot(), from, to, err)
	})
	return "sent"
}

// slotsOfLedger returns slots that the first keys of a Ledger are in, of those that a group owns.
func slotsOfLedger(m *slotmap.Map, owner slotmap.GroupID, writers, keys int) (slots []uint16) {
	for w := range writers {
		for k := range keys {
			slot := slotmap.KeySlot(fmt.Appendf(nil, "ledger:%d:%d", w, k))
			if m.Owner(slot) == owner {
				slots = append(slots, slot)
			}
		}
	}
	return slots
}
