package shardgroup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a leader does about its group's members. Package plan tells the rules, and chooses each
// step.

// want returns the membership that m asks for, cached until the map changes. It is empty if m lacks
// the group.
func (r *leaderTerm) want(m *slotmap.Map) plan.Wanted {
	if m != r.wantedBy {
		r.wanted, _ = plan.Want(m, r.g.opt.ID)
		r.wantedBy = m
	}
	return r.wanted
}

// members takes the next step towards the membership that the map asks for.
func (r *leaderTerm) members(ctx context.Context, m *slotmap.Map) {
	g := r.g
	w := r.want(m)
	if len(w.Data) == 0 {
		return
	}
	r.reportRemoved(ctx, m, w)
	c := g.replica.Configuration()
	peers := g.peerStates(r.firstSeen(c, g.replica.LastIndex()))
	r.replaceSilentWitness(ctx, m, peers)
	r.markUnfit(peers)
	r.markExpected(ctx, m, c, peers)
	if r.askWitness(ctx, m, c, peers) && w.Witness == "" && w.OtherHost {
		w.Placed = false // the map is about to name one
	}
	r.startTransfer(ctx, w, w.StepIfMoved(m, g.opt.ServerID, c, peers))
	s := plan.Next(g.opt.ServerID, c, w, peers)
	if s.Kind == plan.Transfer {
		r.startTransfer(ctx, w, s)
		return
	}
	if s.Kind == plan.None || !r.upToDate(m) {
		return
	}
	if !r.config.start() {
		return
	}
	r.wg.Go(func() {
		defer r.config.finish()
		if r.waitsForApplying(ctx, s) {
			return
		}
		if err := g.takeStep(ctx, s); err != nil {
			g.log.Warn("a membership change failed", "change", s.Kind, "server", s.Server, "error",
				err)
		}
	})
}

// startTransfer begins the transfer of a leader that must go, unless s is no step.
func (r *leaderTerm) startTransfer(ctx context.Context, w plan.Wanted, s plan.Step) {
	if s.Kind == plan.None || !r.transferring.start() {
		return
	}
	g := r.g
	r.wg.Go(func() {
		defer r.transferring.finish()
		switch self := g.opt.ServerID; {
		case s.Kind == plan.Detour:
			r.detour(ctx)
		case w.HasMoved(self):
			_ = g.transfers.transfer(ctx, causeMoved, w.Candidates()) // a later round tries again
		default:
			_ = g.transfers.transfer(ctx, causeLeaving, w.Data)
		}
	})
}

// reportRemoved tells the metadata group of a node that is out of this group for good.
func (r *leaderTerm) reportRemoved(ctx context.Context, m *slotmap.Map, w plan.Wanted) {
	id, member := r.g.opt.ID, r.g.replica
	applied, latest := member.CommittedConfiguration(), member.Configuration()
	if applied == nil || !r.upToDate(m) {
		return
	}
	removed := plan.RemovedMember(m, id, *applied, latest)
	former := plan.FormerMember(m, id, w, *applied, latest)
	switch {
	case removed == "" && former == "" || !member.ChangesCommitted(r.term):
	case removed != "":
		r.reportIfLeading(ctx, m.DropMember(removed, id))
	default:
		r.reportIfLeading(ctx, m.DropFormer(former, id))
	}
}

// reportIfLeading reports a removal, in the background, once a majority has answered. A leader that
// was paused may not know that it is deposed, nor of the members that its successors have added.
func (r *leaderTerm) reportIfLeading(ctx context.Context, report slotmap.Change) {
	if !r.calls.removals.start() {
		return
	}
	r.wg.Go(func() {
		defer r.calls.removals.finish()
		if r.g.replica.StillLeads(ctx, r.term) {
			r.send(ctx, report)
		}
	})
}

// askWitness updates slotmap.Group.AsksWitness. A group lacks a vote while it has an odd number of
// data members, of which an even number vote. The leader begins to ask when it has given up a
// member without a vote, or when such a member or a voting witness has a fault. Before that a new
// witness would only copy the data beside the new member. It stops when the group lacks no vote.
// askWitness reports whether the group asks.
func (r *leaderTerm) askWitness(
	ctx context.Context, m *slotmap.Map, c replica.Configuration, peers map[string]plan.Peer,
) bool {
	if !r.upToDate(m) {
		return false
	}
	group, data := m.Group(r.g.opt.ID), r.want(m).Data
	voters, failure, witness := 0, false, slotmap.NodeID("")
	for _, s := range c.Servers {
		n, member := m.Node(slotmap.NodeOf(s.ID)), slices.Contains(data, s.ID)
		failed := n != nil && n.HasFault() && peers[s.ID].Dead
		votingWitness := s.Voter && slotmap.IsWitnessID(s.ID)
		switch {
		case member && s.Voter:
			voters++
		case failed && (member || votingWitness), member && peers[s.ID].GivenUp():
			failure = true
		case votingWitness:
			witness = slotmap.NodeOf(s.ID)
		}
	}
	lacksVote := len(data)%2 != 0 && voters > 0 && voters%2 == 0
	asks := lacksVote && (failure || group.AsksWitness)
	if asks != group.AsksWitness {
		r.change(ctx, &r.calls.witness, slotmap.AskWitness(group.ID, asks, witness))
	}
	return asks
}

// firstSeen records when this leader first saw each server of c, and returns these times. A server
// that was removed and added again gets a new time.
func (r *leaderTerm) firstSeen(c replica.Configuration, lastIndex uint64) map[string]time.Time {
	if r.since == nil {
		r.since = make(map[string]time.Time)
	}
	maps.DeleteFunc(r.since, func(id string, _ time.Time) bool {
		_, in := c.Find(id)
		return !in
	})
	for _, s := range c.Servers {
		if _, ok := r.since[s.ID]; !ok {
			r.since[s.ID] = time.Now()
			r.safe.required = lastIndex // see hasSafe
		}
	}
	return r.since
}

// takeStep changes the configuration.
func (g *Group) takeStep(ctx context.Context, s plan.Step) error {
	g.log.Info("changing the membership", "change", s.Kind, "server", s.Server)
	switch s.Kind {
	case plan.AddLearner:
		g.syncs.forget(s.Server)
		return g.replica.AddLearner(s.Server)
	case plan.Promote:
		return g.replica.Promote(ctx, s.Server)
	default:
		return g.replica.Remove(ctx, s.Server)
	}
}

// detour transfers leadership to a voter that serves no client either. The caller has started
// r.transferring.
func (r *leaderTerm) detour(ctx context.Context) {
	g, began := r.g, time.Now()
	if began.Sub(r.lastDetour) < g.opt.NodeTimeout {
		return
	}
	err := g.transfers.transfer(ctx, causeAnyone, g.replica.Configuration().VoterIDs())
	if !errors.Is(err, errNoSuccessor) {
		r.lastDetour = began
		g.log.Info("this node has left its group, and hears no member: tried another voter",
			"error", err)
	}
}
