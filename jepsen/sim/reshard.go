package sim

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Reshard moves a slot from one host to another as redis-cli --cluster reshard does. It stops at
// the first error, and as soon as lives says that redis-cli has died.
func (c *Cluster) Reshard(slot uint16, from, to int, lives func() bool) (err error) {
	source, target := c.Hosts[from].Node, c.Hosts[to].Node
	if source == nil || target == nil {
		return errHostDown
	}
	do := func(host int, words ...string) (r client.Reply) {
		if !lives() {
			err = ErrClientDied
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

// ForCommands lets redis-cli live for so many commands.
func ForCommands(n int) (lives func() bool) {
	return func() bool { n--; return n >= 0 }
}

var (
	errHostDown   = errors.New("the host is down")
	ErrClientDied = errors.New("redis-cli has died")
)

// SlotsOfLedger returns slots that the first keys of a Ledger are in, of those that a group owns.
func SlotsOfLedger(m *slotmap.Map, owner slotmap.GroupID, writers, keys int) (slots []uint16) {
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
