package server

import (
	"bytes"
	"context"
	"slices"
	"sync/atomic"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/acl"
	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The standalone port, on which this node is one standalone Redis with all keys of the cluster.
//
// Its connections (Conn.standalone) are served like all others, with three differences.
//
//  1. A command meets no check that depends on this node's own group (standaloneChecks). The master
//     of its keys decides about memory and running scripts.
//  2. Every op of the state machine joins the connection's pipeline, reads too, and the request
//     goes to the Proxy instead of the Shard: from the event loop (worker.submit), or from a
//     goroutine that waits (Conn.do). The proxy answers each op, if need be with an error. So
//     nothing here is redirected, repeated or refused, and no buffer is ever abandoned.
//  3. Commands that describe the server answer as a standalone master (front.standalone).
//
// One short cut remains. Where this node leads the group of a quick read's slot, the read is
// answered from the local state and shares a proof, as on the cluster port (reads.go). That proof
// shows only that this node led after the input had arrived. Another master may have answered the
// connection since, so each use of the proxy makes the next read ask for a new proof.

const (
	errNoCluster       = "ERR This instance has cluster support disabled"
	errStandaloneLevel = "ERR the standalone port serves keys once all nodes of this cluster run " +
		"Redoubt 0.3.0 or later; see cluster_level_waits_for in CLUSTER INFO on the cluster port"
	errStandaloneNew = "ERR this node is in no cluster yet: form one through its cluster port, or " +
		"start it with cluster-enabled no"
	errStandaloneSwapDB    = "ERR SWAPDB is not supported"
	errStandaloneReplicaOf = "ERR REPLICAOF is not supported: nodes become replicas by CLUSTER " +
		"REPLICATE, on their cluster port"
	errStandaloneFailover = "ERR FAILOVER is not supported: send CLUSTER FAILOVER to a replica, on " +
		"its cluster port"
)

// standaloneChecks returns the checks of the standalone port, in the order of checks.
func standaloneChecks() []check {
	all := slices.DeleteFunc(checks(), func(c check) bool {
		return slices.Contains([]string{"keyless", "memory", "script", "reserved"}, c.name)
	})
	route := slices.IndexFunc(all, func(c check) bool { return c.name == "route" })
	all[route] = check{"forwarding", passForwarding}
	return slices.Insert(all, route+1, check{"all keys", passAllKeys})
}

// passForwarding refuses commands that use keys while some node may not know how to serve a proxy.
func passForwarding(c *Conn, q *call) string {
	m := c.srv.topology.Map()
	if q.forwarded = true; m.Allows(slotmap.LevelThird) {
		return ""
	}
	keyless := q.slot == fsm.NoSlot || q.spec.Flags.Has(command.PubSub)
	if q.front == nil && q.stateless() || q.front != nil && q.front.prepare == nil && keyless {
		return ""
	}
	if !m.Rises(slotmap.LevelThird) {
		return errStandaloneNew
	}
	return errStandaloneLevel
}

// refuse returns a runner that answers with an error.
func refuse(text string) runner {
	return func(_ *Server, _ *Conn, _ [][]byte, w *resp.Writer) { w.Error(text) }
}

// mode returns what HELLO calls the server.
func (c *Conn) mode() string {
	if c.standalone {
		return "standalone"
	}
	return "cluster"
}

// role returns what ROLE and INFO say of this node. The standalone port tells no addresses, since
// its clients may not reach them, so there it is a master without replicas.
func (c *Conn) role() cluster.Role {
	r := c.srv.cluster.Role()
	if c.standalone {
		return cluster.Role{Master: true, Status: r.Status}
	}
	return r
}

// standaloneReplicaOf is REPLICAOF. NO ONE changes nothing on a master.
func standaloneReplicaOf(_ *Server, _ *Conn, args [][]byte, w *resp.Writer) {
	if command.EqualFold(args[1], "NO") && command.EqualFold(args[2], "ONE") {
		w.OK()
	} else {
		w.Error(errStandaloneReplicaOf)
	}
}

// forwardRead answers a read at once if this node can, and otherwise adds it to the pipeline.
func (q *call) forwardRead(c *Conn) {
	r := &c.reads
	q.fillOp(&r.one, c, !c.pipeline.empty())
	if c.pipeline.empty() && c.leadsSlotOf(q) && r.runQuick() {
		c.noteTime(&r.one)
	} else if size := sizeOf(q.args); size > maxWriteBytes {
		c.fail(errWriteTooLarge)
	} else {
		c.pipeline.add(r.one, size)
	}
}

// leadsSlotOf reports whether it is worth trying to answer a read from this node's keys. The gates
// of the state machine have the last word.
func (c *Conn) leadsSlotOf(q *call) bool {
	return q.slot >= 0 && !q.spec.Flags.Has(command.AllSlots) && !q.spec.Flags.Has(command.Script) &&
		c.srv.shard.Leading() && c.srv.routes().owned.has(uint16(q.slot))
}

// forwarding is what a connection needs to use the proxy.
type forwarding struct {
	user      atomic.Pointer[acl.User] // that has permitted the request under way
	dismissed func() bool              // Conn.mayNotRepeat
}

// prepareForwarded completes a request for the proxy.
func (c *Conn) prepareForwarded(r *fsm.Request) {
	f := &c.forwarding
	if f.dismissed == nil {
		f.dismissed = c.mayNotRepeat
	}
	f.user.Store(c.presentUser())
	r.Dismissed, r.Client = f.dismissed, c.requestClient()
	c.reads.forgetProofs()
}

// mayNotRepeat reports whether the client is dismissed, and dismisses it if its user's permissions
// have changed while its request waited for a master. Any goroutine may call it, so it cannot look
// at the ops. A command that waits for a key is left to mayWait.
func (c *Conn) mayNotRepeat() bool {
	before := c.forwarding.user.Load()
	now := c.srv.users().find(c, before)
	if now != nil && now != before && c.shared.waiting.Load() == nil &&
		!now.Unrestricted() && !now.SamePermissions(before) {
		c.dismiss()
	}
	return c.dismissed()
}

// forwards reports whether a request of the connection is for the proxy.
func (c *Conn) forwards(r *fsm.Request) bool { return c.standalone || r.Ops[0].Forwarded }

// do runs a request of the connection and waits: see Shard.Do. The proxy never fails.
func (c *Conn) do(r *fsm.Request) error {
	if !c.forwards(r) {
		return c.srv.shard.Do(c.srv.ctx, r) // not c.ctx: a dismissed client is told the outcome
	}
	<-c.srv.forward(r)
	return nil
}

// submit is do without waiting: see Submitter. Any goroutine may call it.
func (c *Conn) submit(r *fsm.Request, tell func(err error)) {
	requests, tells := []*fsm.Request{r}, []func(err error){tell}
	if c.forwards(r) {
		c.srv.proxy.Submit(requests, tells)
	} else {
		c.srv.shard.Submit(c.srv.ctx, requests, tells)
	}
}

// forward gives a request to the proxy. The channel is closed when the request is answered.
func (s *Server) forward(r *fsm.Request) <-chan struct{} {
	answered := make(chan struct{})
	s.proxy.Submit([]*fsm.Request{r}, []func(err error){func(error) { close(answered) }})
	return answered
}

// forwardOne appends the reply to one read that is not part of the pipeline.
func (c *Conn) forwardOne(op *fsm.Op) {
	r := &fsm.Request{Ops: []fsm.Op{*op}, W: c.out}
	c.prepareForwarded(r)
	<-c.srv.forward(r)
}

// forwardWithdrawal runs a withdrawal through the proxy. The errors are those of Shard.Do.
func (s *Server) forwardWithdrawal(ctx context.Context, r *fsm.Request) error {
	switch {
	case !closesWithin(ctx, s.forward(r)),
		bytes.HasPrefix(r.W.Bytes(), []byte("-"+resp.ErrIndeterminate)):
		return ErrIndeterminate
	case failed(r.W, 0):
		return ErrNotRun
	}
	return nil
}

// unwatch ends watches of the connection that no EXEC is going to compare.
func (c *Conn) unwatch(watches []fsm.Watch) {
	proxied := func(w fsm.Watch) bool { return c.standalone || w.ID != 0 }
	if slices.ContainsFunc(watches, proxied) {
		c.srv.proxy.Unwatch(slices.Clone(watches))
	}
}
