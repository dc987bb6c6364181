package shardgroup

import (
	"fmt"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// successorInterval is how often a witness that leads looks for a data member to take over: no
// client is served meanwhile.
const successorInterval = 10 * time.Millisecond

// leadAsWitness is a witness's term: it holds no data, so it does nothing but bring a data member
// up to date and hand leadership to it. A member that has left the group in the map, but not yet in
// Raft's configuration, qualifies too: no other may have the data. But it would serve nobody, so
// the others have a node time-out to catch up first.
//
// It passes over a member that replays its log, unless it can commit nothing: that member may be
// waiting for a commit index. That happens if the majority needs a second witness, which lacks a
// snapshot that only a data member sends.
func (g *Group) leadAsWitness(term uint64) replica.LeaderChange {
	g.log.Info("elected as a witness; looking for a data member to lead", "term", term)
	ctx, cancel := g.untilStop()
	defer cancel()
	began := time.Now()
	timer := time.NewTicker(successorInterval)
	defer timer.Stop()
	for {
		select {
		case <-g.stop:
			return replica.LeaderChange{}
		case c := <-g.replica.Leadership():
			return c
		case <-timer.C:
			if g.lacksNeededLog(began) {
				g.replica.Fail(errLogTooShort)
				return replica.LeaderChange{}
			}
			early, why := time.Since(began) <= g.opt.NodeTimeout, causeWitness
			if !early && !g.replica.ChangesCommitted(term) {
				why = causeAnyone
			}
			_ = g.transfer(ctx, why, g.witnessCandidates(early)) // the next tick tries again
		}
	}
}

// witnessCandidates lists the data members of the map and then, since no other may have the data,
// those that are only in Raft's configuration. With early it leaves out those that have moved.
func (g *Group) witnessCandidates(early bool) []string {
	m := g.dep.Topology.Map()
	w, ok := plan.Want(m, g.opt.ID)
	if !ok {
		return nil
	}
	others := slices.DeleteFunc(g.dataMembers(), func(id string) bool {
		moved := w.HasMoved(id) && slices.Contains(m.Group(g.opt.ID).Former, slotmap.NodeOf(id))
		return slices.Contains(w.Data, id) || early && moved
	})
	return append(w.Data, others...)
}

// errLogTooShort makes a witness start again with an empty log: see lacksNeededLog.
var errLogTooShort = fmt.Errorf("%w: no data member has what comes before this witness's log",
	replica.ErrRolledBack)

// lacksNeededLog reports whether this witness, which has led since the given time, can bring no
// data member up to date: each of them lacks entries that the witness has deleted. It did so when
// all data members had them; then they lost them in a power failure, as disks that lie and the
// unsynced logs of older builds can. While it leads, or votes, the data members cannot go on with
// what is left. Learners do not count: none can take over, whatever it has.
func (g *Group) lacksNeededLog(since time.Time) bool {
	data := slices.DeleteFunc(g.dataMembers(), func(id string) bool {
		s, _ := g.replica.Configuration().Find(id)
		return !s.Voter
	})
	return len(data) > 0 && g.replica.SnapshotBytes() == markerBytes &&
		!slices.ContainsFunc(data, func(id string) bool {
			return !g.replica.NeedsSnapshot(id, since)
		})
}
