package shardgroup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// To whom a leader transfers its leadership; replica/transfer.go tells how.
//
// Whatever the cause, one function rates the candidates (rate), and one loop tries the best of them
// and turns to the next if that fails (transfer). A new leader serves nobody until it has applied
// its log, so among fit candidates the best is the first that has applied what this leader has
// (choose). Writes go on meanwhile.

// cause is why a leader transfers its leadership.
type cause uint8

const (
	// causeAsked: its node stops, nobody can call it, or CLUSTER FAILOVER has asked. It waits for a
	// candidate that is behind. With any other cause the caller tries again later.
	causeAsked   cause = iota
	causeLeaving       // it is being forgotten
	causeMoved         // it has moved to another group: see plan/moved.go
	causeFull          // its disk is full: see space.go
	causeWitness       // it is a witness: see leadAsWitness
	causeAnyone        // it serves nobody, and has picked its candidates: any that Raft hears will do
)

// watchesCommits reports whether a successor that would commit nothing is passed over. The
// leadership would come back, and each round would stop the writes anew.
func (c cause) watchesCommits() bool {
	return c == causeLeaving || c == causeMoved || c == causeFull
}

// candidate is what is known of a member that might take over.
type candidate struct {
	voter      bool
	alive      bool // Raft has heard it within the node time-out
	lacksSpace bool // its disk is full, or too many others are for it to win without this leader

	// What it has answered; zero if it has not, or was not asked.
	readiness
	commits commitState
}

// fitness is how good a successor a candidate is. More is better.
type fitness uint8

const (
	unfit  fitness = iota
	silent         // Raft hears it, but it answers no question: the last choice
	behind         // it answers, and has yet to get its vote or to apply its log: worth a wait
	fit
)

// rate decides whether a candidate is fit to take over. It is unfit before it has been asked only
// if no answer could change that.
func rate(why cause, c candidate) fitness {
	heard := c.voter && c.alive
	switch {
	case !heard && why != causeAsked, c.lacksSpace && why == causeFull:
		return unfit
	case why == causeAnyone:
		return fit
	case why == causeWitness && c.replays:
		return unfit
	case why == causeWitness: // it serves nobody, so it waits for no applying
		return fit
	case c.commits == commitsStall && why.watchesCommits():
		return unfit
	case c.commits == commitsResigned && why.watchesCommits() && why != causeMoved:
		// A leader that has moved serves nobody itself, and the network may be mended by now.
		return unfit
	case c.voter && c.ready:
		return fit
	case c.answers:
		return behind
	case heard:
		return silent
	}
	return unfit
}

// errNoSuccessor is returned when no candidate was fit to be tried.
var errNoSuccessor = errors.New("shardgroup: no member is caught up and alive to take over")

// successor is the best of the candidates.
type successor struct {
	id      string
	fitness fitness
	applied uint64
	due     uint64 // the entry that it must have before writes stop for it
}

// transfers passes on a member's leadership.
type transfers struct {
	*base
	mayWinWithSpace func(id string) bool // see diskSpace
	requests        chan transferRequest // to the leader loop
}

// Transfer passes leadership to the most advanced of the given nodes. Without any it chooses among
// all data members, and this node is taken to be about to stop. It waits for a member that is still
// catching up, or applying what it has, until ctx ends: a leader answers no client before it has
// applied everything.
func (g *Group) Transfer(ctx context.Context, nodes ...slotmap.NodeID) error {
	w, ok := plan.Want(g.topology.Map(), g.opt.ID)
	if !ok {
		return ErrNotLeading
	}
	if len(nodes) == 0 {
		g.transfers.awaitOthers(ctx)
	}
	return g.transfers.transfer(ctx, causeAsked, slices.DeleteFunc(w.Data, func(id string) bool {
		return len(nodes) > 0 && !slices.Contains(nodes, slotmap.NodeOf(id))
	}))
}

// transfer passes leadership to one of the candidates, the best first. It returns the error of the
// last attempt, or errNoSuccessor.
func (t *transfers) transfer(ctx context.Context, why cause, ids []string) error {
	err, waits := errNoSuccessor, why == causeAsked
	for repeated := false; ; {
		to := t.choose(ctx, why, ids) // anew each time: the last choice may be gone by now
		switch {
		case to.fitness == behind && waits && t.pause(ctx, catchUpPoll):
			continue
		case to.fitness == behind || to.fitness == unfit || ctx.Err() != nil:
			return err
		}
		err = t.try(ctx, why, to)
		others, unreachable := without(ids, to.id), errors.Is(err, replica.ErrUnreachable)
		lost := unreachable || errors.Is(err, replica.ErrUnknown) // perhaps only a message was
		switch {
		case err == nil || !t.replica.IsLeader():
			return err
		case !waits || unreachable && t.choose(ctx, causeAnyone, others).fitness == fit:
			ids = others
		case (errors.Is(err, replica.ErrNotCaughtUp) || lost && !repeated) &&
			t.pause(ctx, catchUpPoll):
			repeated = repeated || lost
		default:
			return err
		}
	}
}

// try makes one attempt. If somebody has asked, it runs on the leader loop, so that no round begins
// meanwhile. In the other cases a round has begun it, or the member serves nobody.
func (t *transfers) try(ctx context.Context, why cause, to successor) error {
	if why == causeAsked {
		return t.askTransfer(ctx, to)
	}
	switch why {
	case causeFull:
		t.log.Warn("the disk is full: handing over", "to", to.id)
	case causeLeaving, causeMoved:
		t.log.Info("this node leaves its group: handing over", "to", to.id)
	}
	err := t.replica.TransferAfter(ctx, to.id, to.due)
	if err != nil && !errors.Is(err, replica.ErrNotCaughtUp) { // catching up takes time
		t.log.Warn("handing over failed", "to", to.id, "error", err)
	}
	return err
}

// choose returns the best candidate. If some are fit, it waits for the first of them to apply what
// this leader has applied now: even few entries may take long. If they get no further for a node
// time-out it returns the one that is ahead.
func (t *transfers) choose(ctx context.Context, why cause, ids []string) successor {
	var due uint64
	if why == causeAsked || why.watchesCommits() {
		due = t.replica.AppliedIndex()
	}
	for last, advanced := uint64(0), time.Now(); ; {
		best := t.survey(ctx, why, ids, due)
		if best.applied > last {
			last, advanced = best.applied, time.Now()
		}
		if best.fitness != fit || due == 0 {
			best.due = t.replica.LastIndex()
			return best
		}
		if best.applied >= due || time.Since(advanced) > t.opt.NodeTimeout ||
			!t.pause(ctx, catchUpPoll) {
			best.due = due
			return best
		}
	}
}

// survey rates the candidates once, those with the shortest lag first. It returns the fittest, and
// among the fit the one that has applied most, or the first that has applied enough.
func (t *transfers) survey(
	ctx context.Context, why cause, ids []string, enough uint64,
) (best successor) {
	peers, config := t.peersNow(), t.replica.Configuration()
	ids = without(ids, t.opt.ServerID)
	slices.SortStableFunc(ids, func(a, b string) int {
		return cmp.Compare(peers[a].Lag, peers[b].Lag)
	})
	for _, id := range ids {
		promising := peers[id].Alive && t.replica.Matched(id) >= enough
		if best.fitness == fit && (best.applied >= enough || !promising) {
			continue // a question to it could take long, and change little
		}
		server, _ := config.Find(id)
		c := t.examine(ctx, why, id, candidate{voter: server.Voter, alive: peers[id].Alive})
		if f := rate(why, c); f > best.fitness || f == fit && c.applied >= best.applied {
			best = successor{id: id, fitness: f, applied: c.applied}
		}
	}
	return best
}

// examine adds to c what rate needs for a cause. It asks no question whose answer cannot matter.
func (t *transfers) examine(ctx context.Context, why cause, id string, c candidate) candidate {
	c.lacksSpace = why == causeFull && !t.mayWinWithSpace(id)
	if why.watchesCommits() && rate(why, c) != unfit {
		c.commits = t.askCommits(ctx, id)
	}
	if why == causeAsked || why != causeAnyone && rate(why, c) != unfit {
		c.readiness = t.askApplied(ctx, id, unlessReplaying)
	}
	return c
}

// CouldBeElected reports whether this member votes, has a working disk with free space, and can
// make the connections for an election.
func (g *Group) CouldBeElected(ctx context.Context) bool {
	voters := g.replica.Configuration().VoterIDs()
	self := candidate{voter: slices.Contains(voters, g.opt.ServerID), alive: true,
		lacksSpace: g.space.ownFull(0), readiness: readiness{ready: true}}
	if g.replica.RecentlyStalled() {
		self.commits = commitsStall
	}
	for i, id := range voters {
		voters[i] = slotmap.DataID(id)
	}
	return rate(causeFull, self) == fit && g.bus.ConnectsToMajority(ctx, voters)
}

// commitsMethod asks a member for its commitState.
const commitsMethod = "stalls"

// commitState says whether a member could commit as a leader. Its values go over the bus.
type commitState string

const (
	commitsWork     commitState = "no"
	commitsStall    commitState = "yes"      // its disk stalls, or it is held
	commitsResigned commitState = "resigned" // the network has lost its entries lately
)

func (t *transfers) askCommits(ctx context.Context, id string) commitState {
	ctx, cancel := context.WithTimeout(ctx, t.opt.NodeTimeout/2)
	defer cancel()
	answer, _ := t.call(ctx, id, commitsMethod, nil) // no answer is no known fault
	return commitState(answer)
}

func (t *transfers) serveCommits(context.Context, bus.Identity, []byte) ([]byte, error) {
	switch {
	case t.replica.RecentlyStalled(), t.Held() != 0:
		return []byte(commitsStall), nil
	case t.replica.RecentlyResigned():
		return []byte(commitsResigned), nil
	}
	return []byte(commitsWork), nil
}

// transferRequest asks the leader loop to transfer the leadership.
type transferRequest struct {
	ctx  context.Context
	to   successor
	done chan error // capacity 1
}

// askTransfer has the leader loop make one attempt at a transfer. The loop receives requests
// only while this member leads, so askTransfer gives up when it no longer does.
func (t *transfers) askTransfer(ctx context.Context, to successor) error {
	request := transferRequest{ctx: ctx, to: to, done: make(chan error, 1)}
	for asked := false; !asked; {
		select {
		case t.requests <- request:
			asked = true
		case <-time.After(catchUpPoll):
			if !t.replica.IsLeader() {
				return ErrNotLeading
			}
		case <-ctx.Done():
			return ErrNotLeading
		case <-t.stop:
			return ErrClosed
		}
	}
	select {
	case err := <-request.done:
		return err
	case <-t.stop:
		return ErrClosed
	}
}

// awaitOthers waits until the others are a majority that has the log, so that their group takes
// writes without this member. It does not wait for nodes that do not answer.
func (t *transfers) awaitOthers(ctx context.Context) {
	for {
		enough, waits := t.others(ctx)
		if enough || !waits || !t.pause(ctx, catchUpPoll) {
			return
		}
	}
}

// others reports whether the other voters that have the log are a majority, and if not, whether
// one that is behind answers.
func (t *transfers) others(ctx context.Context) (enough, waits bool) {
	t.replica.FeedWitnesses()
	voters, have := t.replica.Configuration().Voters(), 0
	states := t.peersNow()
	var behind []string
	for _, p := range t.replica.Progress() {
		switch s := states[p.ID]; {
		case !p.Voter:
		case s.Within(inFlightEntries):
			have++
		default:
			behind = append(behind, p.ID)
		}
	}
	if 2*have > voters {
		return true, false
	}
	for _, id := range behind {
		if t.askReady(ctx, id).answers {
			return false, true
		}
	}
	return false, false
}
