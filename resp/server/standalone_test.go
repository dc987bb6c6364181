package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// machineProxy is a Proxy whose only master is another state machine than the node's.
type machineProxy struct {
	Proxy   // the other methods panic
	master  *machineShard
	watches atomic.Int64 // that have not ended
	outage  atomic.Int64 // how long a request waits for the master
	failure atomic.Pointer[string]
}

func (p *machineProxy) Submit(requests []*fsm.Request, tell []func(err error)) {
	for i, r := range requests {
		told := tell[i]
		go func() {
			p.answer(r)
			told(nil)
		}()
	}
}

func (p *machineProxy) answer(r *fsm.Request) {
	time.Sleep(time.Duration(p.outage.Load()))
	for i := range r.Ops {
		p.watches.Add(-int64(len(r.Ops[i].Watch)))
	}
	switch failure := p.failure.Load(); {
	case failure != nil:
		r.W.Error(*failure)
	case r.Dismissed != nil && r.Dismissed():
		r.W.Error(errKilled)
	default:
		_ = p.master.Do(context.Background(), r)
	}
}

func (p *machineProxy) Watch(ctx context.Context, database uint32, key []byte) (fsm.Watch, error) {
	if failure := p.failure.Load(); failure != nil {
		return fsm.Watch{}, errors.New(*failure)
	}
	p.watches.Add(1)
	return p.master.Watch(ctx, database, key)
}

func (p *machineProxy) Unwatch(watches []fsm.Watch) { p.watches.Add(-int64(len(watches))) }

// standaloneBubble is bubble for the standalone port of a replica whose own group is of no use.
func standaloneBubble(t *testing.T, test func(t *testing.T, f *fixture, p *machineProxy)) {
	t.Helper()
	bubble(t, func(t *testing.T, f *fixture) {
		p := &machineProxy{master: newMachineShard(t, dataSpecs())}
		f.server.proxy = p
		f.shard.setLeader(nodePartner)
		f.shard.full.Store(true)
		f.topology.change(t, slotmap.RaiseLevel(slotmap.LevelThird, f.topology.Map().Version))
		f.listener = newPipeListener()
		go func() { _ = f.server.ServeStandalone(f.listener) }()
		test(t, f, p)
	})
}

func TestStandaloneForwardsPipelines(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, p *machineProxy) {
		c := f.dial()
		c.want("$-1|+OK|+PONG|*2|$1|1|$1|2|+OK|$-1|",
			"GET a", "MSET a 1 b 2", "PING", "MGET a b", "SELECT 3", "GET a")
		batches, _ := p.master.taken()
		if want := "[[get mset local mget local get]]"; fmt.Sprint(batches) != want {
			t.Errorf("the proxy got %v, not %s", batches, want)
		}
		c.want("+OK|+QUEUED|+QUEUED|+QUEUED|*3|+OK|$1|x|:1|",
			"MULTI", "SET a 1", "ECHO x", "INCR b", "EXEC")
		c.want("+OK|+QUEUED|+QUEUED|*2|$1|1|$1|1|", "MULTI", "GET a", "GET b", "EXEC")
		if batches, reads := f.shard.taken(); len(batches)+len(reads) > 0 {
			t.Errorf("the node's own group got %v and %v", batches, reads)
		}
	})
}

// What the proxy answers leaves as it is, and at once.
func TestStandaloneKeepsErrors(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, p *machineProxy) {
		p.failure.Store(new("ERR no master"))
		f.dial().want("-ERR no master|-ERR no master|", "WATCH a", "GET a")
	})
}

func TestStandaloneDescribesItself(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, _ *machineProxy) {
		c := f.dial()
		for command, parts := range map[string][]string{
			"HELLO":            {"mode|$10|standalone|", "role|$6|master|"},
			"INFO server":      {"redis_mode:standalone|"},
			"INFO cluster":     {"cluster_enabled:0|"},
			"INFO replication": {"role:master|connected_slaves:0|"},
			"ROLE":             {"*3|$6|master|", "*0|"},

			"CONFIG GET cluster-en*": {"cluster-enabled|$2|no|"},
			"REPLICAOF NO ONE":       {"+OK|"},
			"REPLICAOF 127.0.0.1 1":  {errStandaloneReplicaOf},
			"SWAPDB 0 1":             {errStandaloneSwapDB},
			"FAILOVER":               {errStandaloneFailover},
		} {
			got := c.do(command)
			if slices.ContainsFunc(parts, func(p string) bool { return !strings.Contains(got, p) }) {
				t.Errorf("%s: %q lacks one of %q", command, got, parts)
			}
		}
		for _, command := range []string{
			"CLUSTER SLOTS", "CLUSTER RESET", "CLUSTER HELP", "ASKING", "READONLY", "READWRITE",
		} {
			c.want("-"+errNoCluster+"|", command)
		}
	})
}

// Each watch is ended once: by its EXEC, or by Unwatch.
func TestStandaloneEndsWatches(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, p *machineProxy) {
		c, other := f.dial(), f.dial()
		c.want("+OK|+OK|", "SET a 1", "WATCH a b")
		other.want(":2|", "INCR a")
		c.want("+OK|+QUEUED|*-1|", "MULTI", "GET c", "EXEC")
		for _, end := range [][]string{
			{"UNWATCH"}, {"MULTI", "DISCARD"}, {"MULTI", "EXEC"}, {"MULTI", "NONSENSE", "EXEC"},
			{"RESET"}, {"QUIT"},
		} {
			c.want("+OK|", "WATCH a b")
			if c.do(end...); p.watches.Load() != 0 {
				t.Fatalf("%d watches after %v", p.watches.Load(), end)
			}
		}
	})
}

func TestStandaloneBlocks(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, p *machineProxy) {
		c, other := f.dial(), f.dial()
		id := strings.Trim(c.do("CLIENT ID"), ":|")
		c.want("", "BLPOP a b 0", "PING")
		other.want(":1|", "RPUSH b x")
		if got := c.take(); got != "*2|$1|b|$1|x|+PONG|" {
			t.Errorf("after the push: %q", got)
		}
		c.want("", "XREAD BLOCK 0 STREAMS s $")
		other.want(":1|", "CLIENT UNBLOCK "+id)
		if got := c.take(); got != "*-1|" {
			t.Errorf("after CLIENT UNBLOCK: %q", got)
		}
		gone := f.dial()
		gone.want("", "BLPOP a 0")
		c.want("", "BLPOP a 0")
		_ = gone.nc.Close()
		synctest.Wait()
		other.want(":1|:1|:1|", "CLIENT KILL ID "+id, "RPUSH a x", "LLEN a")
		other.want("", "BLPOP c 0")
		f.server.Close()
		if got := other.take(); got != "<closed>" || p.master.machine.Waiters() != 0 {
			t.Errorf("after the end: %q, and %d waiters", got, p.master.machine.Waiters())
		}
	})
}

// A command that waits for a master does not run if its user loses a right meanwhile.
func TestStandaloneRevoked(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, p *machineProxy) {
		admin, c := f.dial(), f.dial()
		admin.want("+OK|", "ACL SETUSER u on >p ~* +@all")
		p.outage.Store(int64(time.Second))
		c.want("+OK|", "AUTH u p")
		c.want("", "SET a 1")
		admin.want("+OK|", "ACL SETUSER u -set")
		time.Sleep(time.Second) // virtual
		p.outage.Store(0)
		if got := c.take(); got != "-"+errKilled+"|<closed>" {
			t.Errorf("the client got %q", got)
		}
		admin.want("$-1|", "GET a")
	})
}

func TestStandaloneKeepsShardChannels(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, _ *machineProxy) {
		c := f.dial()
		c.want("*3|$10|ssubscribe|$1|a|:1|*3|$10|ssubscribe|$1|b|:2|", "SSUBSCRIBE a b")
		f.topology.show(newFakeTopology(t).Map()) // its group has no slots
		f.server.SlotsChanged()
		f.server.Deliver(true, []byte("b"), []byte("x"))
		if got := c.take(); got != "*3|$8|smessage|$1|b|$1|x|" {
			t.Errorf("the subscriber got %q", got)
		}
	})
}

// staleLeader is a Peeker that answers "old", and whose proofs hold up to a ticket.
type staleLeader struct {
	Peeker
	tickets, confirmed atomic.Uint64
}

func (l *staleLeader) Peek(_ *fsm.Op, w *resp.Writer, _ int64) (Proof, uint64) {
	w.BulkString("old")
	return l, 1
}

func (l *staleLeader) Ticket() (ticket, member uint64)       { return l.tickets.Add(1), 1 }
func (l *staleLeader) Proved(_, ticket uint64) bool          { return ticket <= l.confirmed.Load() }
func (l *staleLeader) RequestProof(_, _ uint64, then func()) { then() }
func (l *staleLeader) AwaitProof(_ context.Context, term, ticket uint64) bool {
	return l.Proved(term, ticket)
}

// A node proves that it leads, and is deposed. Once its successor has answered the pipeline, that
// proof must not cover a later read.
func TestStandaloneProvesAgain(t *testing.T) {
	for _, between := range [][]string{{"WATCH a"}, {"SET b 1", "CLIENT SETNAME x"}} {
		standaloneBubble(t, func(t *testing.T, f *fixture, _ *machineProxy) {
			c := f.dial()
			c.want("+OK|", "SET a new")
			l := &staleLeader{Peeker: f.shard}
			l.confirmed.Store(1)
			f.shard.setLeader(nodeSelf)
			usePeeker(f.server, l)
			c.want("$3|old|"+strings.Repeat("+OK|", len(between))+"$3|new|",
				slices.Concat([]string{"GET a"}, between, []string{"GET a"})...)
		})
	}
}

func TestStandaloneWaitsForLevel(t *testing.T) {
	standaloneBubble(t, func(t *testing.T, f *fixture, _ *machineProxy) {
		f.topology.show(newFakeTopology(t).Map())
		c := f.dial()
		c.want("-"+errStandaloneNew+"|", "GET a")
		f.topology.change(t,
			slotmap.AssignSlots(groupSelf, []slotmap.Range{{End: slotmap.SlotCount - 1}}))
		for _, command := range []string{"GET a", "SET a 1", "WATCH a", "EVAL x 0", "DBSIZE"} {
			c.want("-"+errStandaloneLevel+"|", command)
		}
		c.want("+PONG|+OK|", "PING", "SELECT 1")
	})
}
