package nemesis

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Slots that change hands while they are written to. Nothing that was acknowledged may be gone.
//
// One slot, that of the keys with theTag, goes from group to group: by a migration with its keys,
// or by DELSLOTS and ADDSLOTS. DELSLOTS needs an empty slot, so the nemesis deletes the keys first.
// The clients go on writing them, so it is often refused. Their history is checked like that of
// every register.
//
// Spares take part in two ways: one that is alone takes all slots, is written to, and then meets
// the cluster; and one that has got the slot is reset.

const (
	// theTag is the hash tag of the keys whose slot moves.
	theTag = "{moved}"
	// giveLimit bounds how long an operator tries to give a slot to somebody.
	giveLimit = 10 * time.Second
	// claimTime is how long a host that is alone is written to.
	claimTime = 3 * time.Second
)

// handOvers lets the slot go to other groups without its keys, in two schedules of three.
func (c *chance) handOvers(length time.Duration) {
	c.drawFrom(streamHandOvers)
	if c.one(3) {
		return
	}
	if !c.one(4) { // or else the cluster is down as long as nobody has the slot
		c.Args = append(c.Args, "--cluster-require-full-coverage", "no")
	}
	for h := range c.Spares {
		at := c.between(100, 2000)
		c.add(at, KindClaim, []int{c.Hosts + h}, nil, 0)
		c.add(at+c.between(100, 2500), KindMeet, []int{c.Hosts + h}, []int{c.IntN(c.Hosts)}, 0)
	}
	for at := c.between(500, 5000); at < length; at += c.between(500, 8000) {
		other := []int{c.IntN(c.Hosts)}
		if c.Spares == 0 || c.one(3) {
			c.add(at, KindGive, other, nil, 0)
			if c.one(2) {
				c.burst(at)
			}
			continue
		}
		h := []int{c.spare()}
		c.add(at, KindMeet, h, other, 0)
		at += c.between(500, 2000)
		c.add(at, KindGive, h, nil, 0)
		at += c.between(300, 1500)
		c.add(at, KindClear, h, nil, 0)
		c.burst(at)
		c.add(at+c.between(100, 1000), KindGive, other, nil, 0)
	}
}

// migrations lets the slot go to other groups with its keys, in two schedules of three.
func (c *chance) migrations(length time.Duration) {
	c.drawFrom(streamMigrations)
	if c.one(3) {
		return
	}
	for at := c.between(500, 5000); at < length; at += c.between(300, 8000) {
		if c.one(3) { // seven commands are all, if the slot has no keys
			c.add(at, KindReshard, []int{c.IntN(c.Hosts)}, nil, time.Duration(2+c.IntN(10)))
			continue
		}
		cancel := time.Duration(0)
		if c.one(4) {
			cancel = c.between(1, 100)
		}
		c.add(at, KindMigrate, []int{c.IntN(c.Hosts)}, nil, cancel)
		if c.one(2) {
			c.burst(at)
		}
	}
}

// migrate lets a slot go to the group of a host with its keys.
func (n *Nemesis) migrate(number uint16, to int, cancel time.Duration) string {
	to = n.masterOf(to)
	slot := strconv.Itoa(int(number))
	n.Commands.Go(func() {
		r := n.c.Call(to, "CLUSTER", "MIGRATION", "IMPORT", slot, slot)
		n.note("host %d was to import slot %s: %q %v", to, slot, r.Value.String(), r.Err)
		if r.Outcome == client.Done && cancel > 0 {
			time.Sleep(cancel)
			r = n.c.Call(to, "CLUSTER", "MIGRATION", "CANCEL", "ALL")
			n.note("host %d cancelled that: %q %v", to, r.Value.String(), r.Err)
		}
	})
	return "sent"
}

// MovedKey is the key of a round whose slot moves.
func MovedKey(round int) string { return fmt.Sprintf("reg:%s:%d", theTag, round) }

// MovedSlot is the slot of these keys.
func MovedSlot() uint16 { return slotmap.KeySlot([]byte(MovedKey(0))) }

// moving uses the key whose slot moves. It is deleted as often as it is written, and each answer
// tells what was there: whatever is lost must be seen before somebody overwrites it.
func (u *user) moving(round int) {
	key := MovedKey(round)
	switch u.rng.IntN(5) {
	case 0, 1:
		u.do(Op{Kind: opIncr, Key: key}, "INCR", key)
	case 2, 3:
		u.take(key)
	default:
		u.get(key)
	}
}

func (u *user) take(key string) { u.do(Op{Kind: opTake, Key: key}, "GETDEL", key) }

// leaveLimit is how long a node may take to leave its cluster.
const leaveLimit = 20 * time.Second

// give takes the moved slot from its master, if it has one, and gives it to the group of a host.
// It refuses a host that may be leaving: that would get the slot as a cluster of its own, and
// clients would take it for a part of theirs.
func (n *Nemesis) give(to int) string {
	m := n.c.Hosts[to].Node.Map()
	owner := m.Group(m.Owner(MovedSlot()))
	from := -1
	if owner != nil {
		from = n.hostOf(owner.Leader)
	}
	switch {
	case len(m.Nodes()) == 1:
		return "it is alone"
	case time.Since(n.leaves[to]) < leaveLimit:
		return "it may be leaving"
	case owner != nil && from < 0:
		return "its master is down"
	case !n.giving.CompareAndSwap(false, true):
		return "the slot is on its way already"
	}
	n.taker = to
	n.Commands.Go(func() {
		defer n.giving.Store(false)
		slot := strconv.Itoa(int(MovedSlot()))
		if owner != nil {
			n.traffic.clearMoved()
			r := n.c.Call(from, "CLUSTER", "DELSLOTS", slot)
			n.note("host %d was to give up slot %s: %q %v", from, slot, r.Value.String(), r.Err)
			if r.Outcome == client.Unknown {
				n.mayBeFree.Store(true)
			}
			if r.Outcome != client.Done {
				return
			}
		}
		var r client.Reply
		sim.Until(giveLimit, func() bool {
			r = n.c.Call(to, "CLUSTER", "ADDSLOTS", slot)
			return r.Err == nil || sim.Answered(r, fmt.Errorf(cluster.ErrSlotBusyF, MovedSlot()))
		})
		n.note("host %d was given slot %s: %q %v", to, slot, r.Value.String(), r.Err)
	})
	return "sent"
}

// clearMoved deletes all keys of the moved slot, as one client among others.
func (t *Traffic) clearMoved() {
	u := &user{Traffic: t, id: -1, last: make(map[string]string)}
	u.conn = client.NewCluster(t.cluster.Dial, t.addrs, sim.TrafficTimeout)
	defer u.conn.Close()
	for round := range t.round() + 1 {
		u.take(MovedKey(round))
	}
}

// hostOf is the host on which a node runs, -1 for none.
func (n *Nemesis) hostOf(id slotmap.NodeID) int {
	return slices.IndexFunc(n.c.Hosts, func(h *sim.Host) bool {
		return h.Node != nil && h.Node.Self() == id
	})
}

// masterOf is the host of a running host's master, or that host itself if no such master runs.
func (n *Nemesis) masterOf(h int) int {
	node := n.c.Hosts[h].Node
	if g := node.Map().GroupOf(node.Self()); g != nil {
		if master := n.hostOf(g.Leader); master >= 0 {
			return master
		}
	}
	return h
}

// adopt sees to it that somebody has the moved slot when all faults are over. Whoever had it may
// have been reset, and then it is unassigned.
func (n *Nemesis) adopt() {
	if !sim.Until(2*giveLimit, n.adopted) {
		n.complain("nobody takes slot %d", MovedSlot())
	}
}

func (n *Nemesis) adopted() bool {
	n.supervise()
	if n.c.Hosts[0].Node == nil || n.giving.Load() {
		return false
	}
	if n.c.Hosts[0].Node.Map().Owner(MovedSlot()) == "" {
		return n.c.Call(0, "CLUSTER", "ADDSLOTS", strconv.Itoa(int(MovedSlot()))).Err == nil
	}
	return n.c.Master(MovedSlot()) >= 0 // the map of host 0 may be an old one
}

// claim is a key that was written on a host that was alone.
type claim struct {
	host  int
	key   string
	may   []string // what it may hold: what was acknowledged last, and what was not answered since
	acked int
}

// claimAll lets a host that is alone take all slots, and writes to it for a while. It must never
// have met anybody: clients that have heard of it would take it for a part of the cluster.
func (n *Nemesis) claimAll(h int) string {
	if n.met[h] {
		return "it has met others"
	}
	c := &claim{host: h, key: fmt.Sprintf("claim:%d:%v", h, time.Since(n.began)), may: []string{""}}
	n.claims = append(n.claims, c)
	n.Commands.Go(func() {
		n.c.Call(h, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		for end := time.Now().Add(claimTime); time.Now().Before(end); {
			time.Sleep(5 * time.Millisecond)
			c.wrote(n.c.Call(h, "SET", c.key, "x"), "x")
			c.wrote(n.c.Call(h, "DEL", c.key), "")
		}
		n.note("host %d, alone, took %d writes", h, c.acked)
	})
	return "sent"
}

// wrote notes the outcome of a write.
func (c *claim) wrote(r client.Reply, value string) {
	switch r.Outcome {
	case client.Done:
		c.may = []string{value}
		c.acked++
	case client.Unknown:
		c.may = append(c.may, value)
	}
}

// checkClaims looks whether everything is still there that hosts took while they were alone: on the
// host, if it is alone, else in its cluster.
func (n *Nemesis) checkClaims() {
	for _, c := range n.claims {
		addrs := n.c.Formed()
		if len(n.c.Hosts[c.host].Node.Map().Nodes()) == 1 {
			addrs = []string{n.c.Addr(c.host)}
		}
		conn := client.NewCluster(n.c.Dial, addrs, sim.RequestTimeout)
		r := conn.Do(context.Background(), "GET", c.key)
		got := ""
		if r.Err == nil && !r.Nil() {
			got = r.Value.String()
		}
		if !slices.Contains(c.may, got) {
			n.complain("%s, written on host %d while it was alone, is %q (%v), not one of %q",
				c.key, c.host, got, r.Err, c.may)
		}
		conn.Close()
	}
}

// reshardMoved lets the moved slot go to the group of a host as redis-cli does it, which ends after
// so many commands.
func (n *Nemesis) reshardMoved(to int, commands time.Duration) string {
	m := n.c.Hosts[to].Node.Map()
	to = n.masterOf(to)
	owner := m.Group(m.Owner(MovedSlot()))
	if owner == nil {
		return "nobody has the slot"
	}
	from := n.hostOf(owner.Leader)
	if from < 0 || from == to {
		return "the slot is there, or its master is down"
	}
	n.Commands.Go(func() {
		err := n.c.Reshard(MovedSlot(), from, to, sim.ForCommands(int(commands)))
		n.note("slot %d was to go from host %d to host %d: %v", MovedSlot(), from, to, err)
	})
	return "sent"
}
