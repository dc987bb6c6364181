package server

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/slotmap"
)

// fakeLeadership is a node's part in its group.
type fakeLeadership struct {
	leading bool
	leader  slotmap.NodeID
	held    bool
}

func (l fakeLeadership) Leading() bool          { return l.leading }
func (l fakeLeadership) Held() bool             { return l.held }
func (l fakeLeadership) Leader() slotmap.NodeID { return l.leader }

// routingMap has this node and its partner with slots 0-99, another group with 100-199, and the
// rest unassigned unless all is set.
func routingMap(t *testing.T, all bool, more ...slotmap.Change) *routes {
	t.Helper()
	f := &fixture{t: t, topology: newFakeTopology(t, slotmap.Range{Start: 0, End: 99})}
	f.addPartner()
	rest := slotmap.Range{Start: 100, End: 199}
	if all {
		rest.End = slotmap.SlotCount - 1
	}
	f.topology.change(t, slotmap.AssignSlots(groupOther, []slotmap.Range{rest}))
	f.topology.change(t, more...)
	return &routes{
		m: f.topology.Map(), self: nodeSelf, group: groupSelf, displaced: f.topology.Displaced,
	}
}

func TestRoute(t *testing.T) {
	master := fakeLeadership{leading: true, leader: nodeSelf}
	replica := fakeLeadership{leader: nodePartner}
	elected, leaderless := fakeLeadership{leader: nodeSelf}, fakeLeadership{leader: ""}
	full := config.Cluster{RequireFullCoverage: true}
	failed := slotmap.SetHealth(nodeOther, true)
	tests := []struct {
		name string
		q    routeQuery
		own  fakeLeadership
		cfg  config.Cluster
		all  bool
		more []slotmap.Change
		want location
		text string
	}{
		{name: "ours, leading", q: routeQuery{slot: 5, write: true}, own: master, all: true,
			cfg: full, want: atLeader},
		{name: "ours, cross", q: routeQuery{slot: 5, cross: true}, own: master, all: true,
			cfg:  full,
			text: resp.ErrCrossSlot},
		{name: "theirs, cross", q: routeQuery{slot: 150, cross: true}, own: master, all: true,
			cfg: full, text: resp.ErrCrossSlot},
		{name: "unassigned", q: routeQuery{slot: 500}, own: master, cfg: full,
			text: resp.ErrSlotNotServed},
		{name: "unassigned, cross", q: routeQuery{slot: 500, cross: true}, own: master, cfg: full,
			text: resp.ErrSlotNotServed},
		{name: "cluster down", q: routeQuery{slot: 5}, own: master, cfg: full,
			text: resp.ErrClusterDown},
		{name: "cluster down, cross first", q: routeQuery{slot: 5, cross: true}, own: master,
			cfg: full, text: resp.ErrCrossSlot},
		{name: "cluster down, theirs", q: routeQuery{slot: 150}, own: master, cfg: full,
			text: resp.ErrClusterDown},
		{name: "a master failed", q: routeQuery{slot: 5}, own: master, all: true, cfg: full,
			more: []slotmap.Change{failed}, want: atLeader},
		{name: "a master failed, theirs", q: routeQuery{slot: 150}, own: master, all: true,
			cfg: full, more: []slotmap.Change{failed}, text: "MOVED 150 1.2.3.4:9999"},
		{name: "no full coverage", q: routeQuery{slot: 5}, own: master, want: atLeader},
		{name: "no full coverage, theirs", q: routeQuery{slot: 150}, own: master,
			text: "MOVED 150 1.2.3.4:9999"},
		{name: "reads when down", q: routeQuery{slot: 5}, own: master,
			cfg:  config.Cluster{RequireFullCoverage: true, AllowReadsWhenDown: true},
			want: atLeader},
		{name: "writes when down", q: routeQuery{slot: 5, write: true}, own: master,
			cfg:  config.Cluster{RequireFullCoverage: true, AllowReadsWhenDown: true},
			text: resp.ErrClusterDownReads},
		{name: "theirs", q: routeQuery{slot: 150}, own: master, all: true, cfg: full,
			text: "MOVED 150 1.2.3.4:9999"},
		{name: "theirs, readonly", q: routeQuery{slot: 150, asker: asker{readonly: true}},
			own: replica, all: true, cfg: full, text: "MOVED 150 1.2.3.4:9999"},
		{name: "theirs, asking", q: routeQuery{slot: 150, asking: true}, own: master, all: true,
			cfg: full, want: atLeader},
		{name: "theirs, asking a replica", q: routeQuery{slot: 150, asking: true}, own: replica,
			all: true, cfg: full, text: "MOVED 150 1.2.3.4:9999"},
		{name: "replica", q: routeQuery{slot: 5}, own: replica, all: true, cfg: full,
			text: "MOVED 5 10.0.0.2:7002"},
		{name: "replica, readonly", q: routeQuery{slot: 5, asker: asker{readonly: true}},
			own: replica, all: true, cfg: full, want: atReplica},
		{name: "replica, readonly write",
			q: routeQuery{slot: 5, asker: asker{readonly: true}, write: true}, own: replica,
			all: true, cfg: full, text: "MOVED 5 10.0.0.2:7002"},
		{name: "replica, readonly WATCH",
			q: routeQuery{slot: 5, asker: asker{readonly: true}, leaderOnly: true}, own: replica,
			all: true, cfg: full, text: "MOVED 5 10.0.0.2:7002"},
		{name: "leading, readonly", q: routeQuery{slot: 5, asker: asker{readonly: true}},
			own: master, all: true, cfg: full, want: atLeader},
		{name: "held master", q: routeQuery{slot: 5}, all: true, cfg: full,
			own: fakeLeadership{leader: nodeSelf, held: true}, text: resp.ErrHeld},
		{name: "held replica, readonly", q: routeQuery{slot: 5, asker: asker{readonly: true}},
			own: fakeLeadership{leader: nodePartner, held: true}, all: true, cfg: full,
			text: "MOVED 5 10.0.0.2:7002"},
		{name: "no leader", q: routeQuery{slot: 5}, own: leaderless, all: true, cfg: full,
			text: resp.ErrClusterDown},
		{name: "no leader, readonly", q: routeQuery{slot: 5, asker: asker{readonly: true}},
			own: leaderless, all: true, cfg: full, want: atReplica},
		{name: "elected but not ready", q: routeQuery{slot: 5}, own: elected, all: true, cfg: full,
			text: resp.ErrTryAgain},
		{name: "hostname", q: routeQuery{slot: 5}, own: replica, all: true,
			cfg: config.Cluster{EndpointType: "hostname"}, text: "MOVED 5 two.example:7002"},
		{name: "no hostname", q: routeQuery{slot: 150}, own: master, all: true,
			cfg: config.Cluster{EndpointType: "hostname"}, text: "MOVED 150 ?:9999"},
		{name: "unknown endpoint", q: routeQuery{slot: 5}, own: replica, all: true,
			cfg: config.Cluster{EndpointType: "unknown-endpoint"}, text: "MOVED 5 :7002"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			where, text := routingMap(t, tt.all, tt.more...).route(tt.q, tt.own, &tt.cfg)
			if where != tt.want || text != tt.text {
				t.Errorf("got %d %q, want %d %q", where, text, tt.want, tt.text)
			}
		})
	}
}

// The view follows the map.
func TestViewIsRenewed(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		c.want("$-1|", "GET a")
		f.addPartner()
		f.topology.change(t, slotmap.BeginHandoff([]slotmap.Range{{Start: 15495, End: 15495}},
			groupOther))
		f.topology.change(t, slotmap.FinishHandoff([]slotmap.Range{{Start: 15495, End: 15495}},
			groupOther, f.topology.Map().HandoffEpoch(15495)))
		c.want("-MOVED 15495 1.2.3.4:9999|$-1|", "GET a", "GET b")
	})
}

// Keys in several slots may be used together where all of the slots are one group's, and the
// configuration allows it.
func TestKeysInSeveralSlots(t *testing.T) {
	slotOf := func(key string) slotmap.Range {
		slot := slotmap.KeySlot([]byte(key))
		return slotmap.Range{Start: slot, End: slot}
	}
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		theirs := []slotmap.Range{slotOf("x"), slotOf("y")}
		f.topology.change(t, slotmap.UnassignSlots(groupSelf, theirs, true),
			slotmap.AssignSlots(groupOther, theirs))
		c := f.dial()
		for _, tt := range []struct{ lines, want string }{
			{"MSET a 1 b 2", "+OK|"},
			{"MGET b a", "*2|$1|2|$1|1|"},
			{"MSET a 1 x 1", "-" + resp.ErrCrossSlot + "|"},
			{"MSET x 1 a 1", "-" + resp.ErrCrossSlot + "|"},
			{"MSET x 1 y 1", "-MOVED 16287 1.2.3.4:9999|"},
			{"WATCH a b", "+OK|"},
			{"MULTI;SET a 3;SET b 4;EXEC", "+OK|+QUEUED|+QUEUED|*2|+OK|+OK|"},
			{"MULTI;SET a 3;SET x 4;EXEC",
				"+OK|+QUEUED|-MOVED 16287 1.2.3.4:9999|-" + resp.ErrExecAbort + "|"},
		} {
			c.want(tt.want, strings.Split(tt.lines, ";")...)
		}
		f.set("cluster-allow-cross-slot", "no")
		c.want("-"+resp.ErrCrossSlot+"|", "MSET a 1 b 2")
		f.set("cluster-allow-cross-slot", "yes")
		f.shard.do = func(context.Context, *fsm.Request) error { return ErrNotRun }
		c.wantLater("-"+resp.ErrTryAgain+"|", "MSET a 1 b 2")
	}, "--cluster-allow-cross-slot", "yes")
}

// While the group has no master, commands wait for it: then they run, or are redirected.
func TestCommandsWaitForTheMaster(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		a, b := f.dial(), f.dial()
		f.shard.setLeader("")
		for _, c := range []*client{a, b} {
			c.want("", "INCR n")
		}
		f.shard.setLeader(nodeSelf)
		time.Sleep(masterPoll)
		if got := a.take() + b.take(); got != ":1|:2|" && got != ":2|:1|" {
			t.Errorf("got %q", got)
		}
		f.shard.setLeader("")
		a.want("", "GET n")
		f.shard.setLeader(nodePartner)
		time.Sleep(masterPoll)
		if got := a.take(); got != "-MOVED 3432 10.0.0.2:7002|" {
			t.Errorf("got %q", got)
		}
	})
}

// They do not wait for ever, and a pipeline does not wait a second for each of its commands.
func TestCommandsWaitOnce(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, down := f.dial(), "-"+resp.ErrClusterDown+"|"
		f.shard.setLeader("")
		c.want("", "GET n", "INCR n", "GET n")
		for _, want := range []string{"", down + down + down} {
			time.Sleep(masterLimit / 2)
			if got := c.take(); got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		}
		c.want(down, "INCR n")
		time.Sleep(masterBackoff)
		c.want("", "INCR n")
	})
}

// everySlot is what the groups of these tests hand over.
func everySlot() []slotmap.Range { return []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}} }

// A command for a slot that is being handed over waits, and is sent to the new owner once.
func TestCommandsWaitForTheHandover(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		f.topology.change(t, slotmap.BeginHandoff(everySlot(), groupOther))
		a, b := f.dial(), f.dial()
		a.want("", "INCR n")
		b.want("", "GET n")
		time.Sleep(masterLimit / 2)
		f.topology.change(t,
			slotmap.FinishHandoff(everySlot(), groupOther, f.topology.Map().HandoffEpoch(0)))
		time.Sleep(masterPoll)
		for _, c := range []*client{a, b} {
			if got := c.take(); got != "-MOVED 3432 1.2.3.4:9999|" {
				t.Errorf("got %q", got)
			}
		}
	})
}

// DBSIZE and its kin do not show keys that another master shows too: they wait until it is clear
// whose the slots are, and what has left is deleted.
func TestKeysAreCountedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c := f.dial()
		c.want("+OK|:1|", "SET n 5", "DBSIZE")
		f.topology.change(t, slotmap.BeginHandoff(everySlot(), groupOther))
		epoch := f.topology.Map().HandoffEpoch(0)
		c.want("", "DBSIZE")
		f.shard.gates(t, fsm.GateNone, epoch)
		f.topology.change(t, slotmap.FinishHandoff(everySlot(), groupOther, epoch))
		time.Sleep(2 * masterPoll)
		if got := c.take(); got != "" {
			t.Errorf("the keys were not deleted yet, and DBSIZE is %q", got)
		}
		f.shard.gate(t, fsm.GateChange{To: slotmap.SlotCount - 1, Epoch: epoch, Drop: true})
		time.Sleep(2 * masterPoll)
		if got := c.take(); got != ":0|" {
			t.Errorf("got %q", got)
		}
		c.want("*0|", "KEYS *")
	})
}

// Thousands may count keys, or scan them, while keys are being deleted that have left: one of them
// looks at all slots every now and then, and not each of them.
func TestWaitingForKeysIsShared(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c := f.dial()
		c.want("+OK|", "SET n 5")
		f.topology.change(t, slotmap.BeginHandoff(everySlot(), groupOther))
		epoch := f.topology.Map().HandoffEpoch(0)
		f.shard.gates(t, fsm.GateNone, epoch)
		f.topology.change(t, slotmap.FinishHandoff(everySlot(), groupOther, epoch))
		before, clients := f.shard.lookedAt.Load(), []*client{}
		for range 20 {
			clients = append(clients, f.dial())
			clients[len(clients)-1].want("", "DBSIZE")
		}
		const looks = 50
		time.Sleep(looks * masterPoll)
		n := (f.shard.lookedAt.Load() - before) / int64(slotmap.KeySlot([]byte("n")))
		if most := int64(looks + 3*len(clients)); n > most {
			t.Errorf("all slots were looked at %d times, want %d at most", n, most)
		}
		f.shard.gate(t, fsm.GateChange{To: slotmap.SlotCount - 1, Epoch: epoch, Drop: true})
		time.Sleep(2 * masterPoll)
		for _, c := range clients {
			if got := c.take(); got != ":0|" {
				t.Errorf("got %q", got)
			}
		}
	})
}

// Commands that were on their way when the group released their slots are answered when it is clear
// who has them: here the group itself, since the hand-over is cancelled.
func TestRefusedCommandsRunLater(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c := f.dial()
		c.want("+OK|", "SET n 5")
		f.refuseNext(everySlot()[0])
		c.want("", "INCR n", "PING", "GET n", "INCR n", "CLIENT GETNAME")
		f.serveAgain(everySlot()[0])
		if got := c.take(); got != ":6|+PONG|$1|6|:7|$-1|" {
			t.Errorf("got %q", got)
		}
	})
}

// A transaction and a command that waits do all that they would have done at once.
func TestRefusedCommandsRunWhole(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c := f.dial()
		for _, tt := range []struct {
			lines   []string
			replies string
		}{
			{[]string{"MULTI", "INCR n", "PING", "INCR n", "EXEC"},
				"+OK|+QUEUED|+QUEUED|+QUEUED|*3|:1|+PONG|:2|"},
			{[]string{"BLPOP list 1"}, "*-1|"},
		} {
			f.refuseNext(everySlot()[0])
			c.send(strings.Join(tt.lines, "\r\n") + "\r\n")
			time.Sleep(masterLimit / 2)
			f.serveAgain(everySlot()[0])
			time.Sleep(2 * time.Second)
			if got := c.take(); got != tt.replies {
				t.Errorf("%q: %q, want %q", tt.lines, got, tt.replies)
			}
		}
	})
}

// A command that waits is answered once, whatever becomes of a refused one before it.
func TestRefusedCommandBeforeOneThatWaits(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		slot := slotmap.KeySlot([]byte("n"))
		own := []slotmap.Range{{Start: slot, End: slot}}
		c := f.dial()
		f.shard.do = func(_ context.Context, r *fsm.Request) error {
			f.topology.change(t, slotmap.BeginHandoff(own, groupOther))
			epoch := f.topology.Map().HandoffEpoch(slot)
			f.shard.gate(t, fsm.GateChange{From: slot, To: slot, Epoch: epoch})
			f.shard.do = func(context.Context, *fsm.Request) error {
				f.shard.do = nil
				return ErrIndeterminate
			}
			return f.shard.apply(r)
		}
		c.want("", "INCR n", "BLPOP list 0", "PING")
		f.topology.change(t, slotmap.CancelHandoff(own, 0))
		f.shard.gate(t, fsm.GateChange{
			From: slot, To: slot, Gate: fsm.GateOwned, Epoch: f.topology.Map().SlotEpoch(slot),
		})
		time.Sleep(2 * masterPoll)
		if got := c.take(); got != "-"+resp.ErrIndeterminate+"|" {
			t.Errorf("got %q", got)
		}
		f.dial().want(":1|", "RPUSH list a")
		if got := c.take(); got != "*2|$4|list|$1|a|+PONG|" {
			t.Errorf("got %q", got)
		}
	})
}

// Commands for several slots run in their order, although one of the slots was on its way when they
// came.
func TestRefusedCommandsKeepTheirOrder(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.addPartner()
		c, slot := f.dial(), slotmap.KeySlot([]byte("n"))
		goes := slotmap.Range{Start: slot, End: slot}
		for _, tt := range []struct{ first, second, replies, left string }{
			{"MSET n 1 x 1", "SET x 2", notRun(resp.ErrTryAgain) + "+OK|", "*2|$-1|$1|2|"},
			{"SET x 2", "MSET n 1 x 1", "+OK|+OK|", "*2|$1|1|$1|1|"},
			{"SET n 3", "FLUSHALL", notRun(resp.ErrTryAgain) + "+OK|", "*2|$-1|$-1|"},
		} {
			f.refuseNext(goes)
			got := c.do(tt.first, tt.second)
			f.serveAgain(goes)
			time.Sleep(masterPoll)
			if got += c.take(); got != tt.replies {
				t.Errorf("%s, %s: %q, want %q", tt.first, tt.second, got, tt.replies)
			}
			c.want(tt.left, "MGET n x")
		}
	}, "--cluster-allow-cross-slot", "yes")
}

// So does WATCH, like a read.
func TestWatchWaitsForItsSlot(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		f.shard.fault = ErrNotOwned
		f.shard.shut.Store(true)
		c.want("", "WATCH n")
		f.shard.fault = nil
		f.shard.shut.Store(false)
		time.Sleep(masterPoll)
		if got := c.take(); got != "+OK|" {
			t.Errorf("got %q", got)
		}
	})
}

// A script that comes before its slot has arrived waits for it: later it could not.
func TestScriptsWaitForSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newScriptFixture(t)
		defer f.close()
		c := f.dial()
		f.shard.shut.Store(true)
		f.shard.gates(t, fsm.GateNone, 2)
		c.want("", `EVAL "return redis.call('incr', KEYS[1])" 1 n`)
		f.shard.gates(t, fsm.GateOwned, 3)
		f.shard.shut.Store(false)
		time.Sleep(masterPoll)
		if got := c.take(); got != ":1|" {
			t.Errorf("got %q", got)
		}
	})
}

// refuseNext lets the group release slots just before the next request is applied.
func (f *fixture) refuseNext(slots slotmap.Range) {
	f.shard.do = func(_ context.Context, r *fsm.Request) error {
		f.shard.do = nil
		f.topology.change(f.t, slotmap.BeginHandoff([]slotmap.Range{slots}, groupOther))
		epoch := f.topology.Map().HandoffEpoch(slots.Start)
		f.shard.gate(f.t, fsm.GateChange{From: slots.Start, To: slots.End, Epoch: epoch})
		return f.shard.apply(r)
	}
}

// serveAgain cancels that hand-over, and returns when connections have seen it.
func (f *fixture) serveAgain(slots slotmap.Range) {
	f.t.Helper()
	f.shard.shut.Store(true) // the group follows its map a moment later
	f.topology.change(f.t, slotmap.CancelHandoff([]slotmap.Range{slots}, 0))
	time.Sleep(2 * masterPoll)
	f.shard.gate(f.t, fsm.GateChange{From: slots.Start, To: slots.End, Gate: fsm.GateOwned,
		Epoch: f.topology.Map().SlotEpoch(slots.Start)})
	f.shard.shut.Store(false)
	time.Sleep(masterPoll)
}
