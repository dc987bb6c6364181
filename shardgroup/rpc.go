package shardgroup

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// handlers are the calls this member answers to other nodes.
func (g *Group) handlers() map[string]bus.Handler {
	all := map[string]bus.Handler{
		readIndexMethod: g.serveReadIndex,
		"transfer":      g.serveTransfer,
		"member":        g.serveMember,
		"applied":       g.serveApplied,
		fullMethod:      g.space.serveFull,
		freeSpaceMethod: g.space.serveFreeSpace,
		progressMethod:  g.serveProgress,
		"copy":          g.copies.serveCopy,

		clockMethod:   g.timekeeper.serveClock,
		durableMethod: g.truncation.serveDurable,
		syncMethod:    g.serveSync,
		prepareMethod: g.servePrepare,
		commitsMethod: g.transfers.serveCommits,

		installsMethod: g.serveInstalls,
	}
	if g.member != nil {
		maps.Copy(all, g.verifier.Handlers())
		all[exportMethod] = g.mover.ServeExport
		all[settleMethod] = g.serveSettle
	}
	return all
}

func (g *Group) handle() {
	for name, h := range g.handlers() {
		g.bus.Handle(g.method(name), h)
	}
}

func (g *Group) unhandle() {
	for name := range g.handlers() {
		g.bus.Unhandle(g.method(name))
	}
}

// serveTransfer passes leadership to the node that asks.
func (g *Group) serveTransfer(ctx context.Context, from bus.Identity, _ []byte) ([]byte, error) {
	if !g.replica.IsLeader() {
		return nil, ErrNotLeading
	}
	return nil, g.Transfer(ctx, slotmap.NodeID(from.Node))
}

// RequestTransfer asks the group's leader, of the given server id, to transfer leadership to this
// node.
func (g *Group) RequestTransfer(ctx context.Context, leader string) ([]byte, error) {
	return g.call(ctx, leader, "transfer", nil)
}

// serveMember answers "yes" or "no": whether the caller, whose server id is the body, may still be
// a member (Replica.HasLeft). A member that the map no longer lists keeps running until "no".
// A held leader never says "no": the caller may have keys that it cannot get from its log.
func (g *Group) serveMember(_ context.Context, from bus.Identity, body []byte) ([]byte, error) {
	if !g.replica.IsLeader() {
		return nil, ErrNotLeading
	}
	id := string(body)
	if slotmap.DataID(id) != from.ServerID() {
		return nil, fmt.Errorf("%s asks for %q", from.ServerID(), id)
	}
	if g.replica.HasLeft(id) && g.Held() == 0 {
		return []byte("no"), nil
	}
	return []byte("yes"), nil
}

// unlessReplaying is a body for serveApplied.
const unlessReplaying = "unless replaying"

// serveApplied answers with eight bytes: the index up to which this member has applied. With
// unlessReplaying it refuses while it applies its log after a start: few entries may take long.
func (g *Group) serveApplied(ctx context.Context, _ bus.Identity, body []byte) ([]byte, error) {
	if string(body) == unlessReplaying && g.replica.Replaying(ctx) {
		return nil, replica.ErrNotCaughtUp
	}
	return binary.BigEndian.AppendUint64(nil, g.replica.AppliedIndex()), nil
}

// decodeIndex decodes the result of a call that answers with an index. It returns 0 with an error.
func decodeIndex(answer []byte, err error) (uint64, error) {
	if err != nil {
		return 0, err
	}
	if len(answer) != 8 {
		return 0, fmt.Errorf("malformed index of %d bytes", len(answer))
	}
	return binary.BigEndian.Uint64(answer), nil
}

// Removed reports whether the group's leader says that this member is out of the configuration. A
// member that was removed while it was away hears from no leader, so it looks that up in the map.
//
// The map's leader is not asked if its term is older than this member's last entry. It may have
// been paused, and know neither that it is deposed nor that this member was added.
func (g *Group) Removed(ctx context.Context) bool {
	leader, _ := g.replica.Leader()
	if m := g.topology.Map(); leader == "" && m.Group(g.opt.ID) != nil {
		group := m.Group(g.opt.ID)
		if n := m.Node(group.Leader); n != nil && group.Term >= g.replica.Last().Term {
			leader = n.ServerID()
		}
	}
	if leader == "" || leader == g.opt.ServerID {
		return false
	}
	answer, err := g.call(ctx, leader, "member", []byte(g.opt.ServerID))
	return err == nil && string(answer) == "no"
}
