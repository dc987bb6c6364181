package shardgroup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a leader finds out about its learners before it chooses a step (members.go). There are two
// questions, and each answer is a field of plan.Peer.
//
// May a learner that answers get its vote? Not while it is unfit: it is too slow, lacks entries
// that the witness has dropped, or still applies its log.
//
// Is a learner that seems dead worth waiting for? The vote that it replaces stays meanwhile. If the
// leader gives up too soon, the group has too few voters, or one copy of the keys. If it never
// does, FORGET never ends. Silence says little, since a learner answers nothing while it gets a
// snapshot. So it is expected in these cases:
//
//  1. This leader sends it a snapshot.
//  2. It is the witness, and the map is about to name another: soon if its node has failed, later
//     if only this leader does not reach it (silent_witness.go). That lasts witnessTimeouts from
//     its last sign of life, or from when a former witness stopped voting in its place.
//  3. The map knows of no fault of its node, and its last sign of life is recent. It may be new and
//     far away, or have just been started, or the link to it may be cut for a moment.
//  4. The map knows of no fault of its node, and it says that it gets ready, or is being asked.
//     It may receive the snapshot of a former leader, which goes on after a transfer.

const (
	// askAgain is how long a learner's answer counts.
	askAgain = 2 * time.Second
	// patientTimeouts is how many node time-outs case 3 lasts. A first answer on a new connection
	// takes five round trips or more, and the first attempt may fail.
	patientTimeouts = 5
)

// learners is what a leader remembers of its learners, by server id.
type learners struct {
	applying  sync.Map             // the time.Time at which waitsForApplying last held
	lived     map[string]time.Time // when it last was not dead, was sent a snapshot, or got ready
	inquiries map[string]*inquiry  // of the silent ones only
}

// markUnfit notes which learners may not vote yet. The steps for other servers go first then.
func (r *leaderTerm) markUnfit(peers map[string]plan.Peer) {
	for id, p := range peers {
		asked, ok := r.learners.applying.Load(id)
		applies := ok && time.Since(asked.(time.Time)) < askAgain
		p.Unfit = p.TooSlow || applies || !r.hasSafe(id)
		peers[id] = p
	}
}

// waitsForApplying reports whether a learner has to apply more of its log before it is promoted. As
// a voter it would delay commits.
func (r *leaderTerm) waitsForApplying(ctx context.Context, s plan.Step) bool {
	waits := s.Kind == plan.Promote && !slotmap.IsWitnessID(s.Server) &&
		r.g.askApplied(ctx, s.Server, "").catchesUp()
	if waits {
		r.learners.applying.Store(s.Server, time.Now())
	}
	return waits
}

// markExpected notes which dead learners are worth waiting for, by the four cases above.
func (r *leaderTerm) markExpected(
	ctx context.Context, m *slotmap.Map, c replica.Configuration, peers map[string]plan.Peer,
) {
	w, l, timeout := r.want(m), &r.learners, r.g.opt.NodeTimeout
	if c.Voters() == len(c.Servers) {
		l.lived, l.inquiries = nil, nil // an idle group makes no maps
		return
	}
	silentWithoutFault := slices.DeleteFunc(w.Servers(), func(id string) bool {
		s, _ := c.Find(id)
		return s.Voter || !peers[id].Dead || peers[id].Copying || m.Node(slotmap.NodeOf(id)).HasFault()
	})
	answers := r.inquire(ctx, m, silentWithoutFault)
	before := l.lived
	l.lived = make(map[string]time.Time, len(peers))
	for id, p := range peers {
		answer, noFault := answers[id]
		l.lived[id] = before[id]
		if !p.Dead || p.Copying || answer == getsReady {
			l.lived[id] = time.Now()
		}
		silence := time.Since(l.lived[id])
		mayMove := silence < witnessTimeouts*timeout || r.witnessSilence.awaitsMove(timeout)
		p.Expected = p.Copying ||
			id == w.Witness && w.OtherHost && mayMove ||
			noFault && silence < patientTimeouts*timeout ||
			noFault && answer != idle
		peers[id] = p
	}
}

// activity is what a silent learner was last found to do.
type activity uint8

const (
	unknown   activity = iota // the first question is still open
	getsReady                 // it installs a snapshot, or its node is about to start it
	idle                      // it does neither, or has not answered
)

// inquiry is the repeated question to one silent learner.
type inquiry struct {
	mu     sync.Mutex
	open   bool // a call is under way
	answer activity
	at     time.Time // of the answer
}

// inquire returns the latest answers of these learners, and asks again in the background where one
// is old. It forgets the answers of all others.
func (r *leaderTerm) inquire(
	ctx context.Context, m *slotmap.Map, ids []string,
) map[string]activity {
	l := &r.learners
	if l.inquiries == nil {
		l.inquiries = make(map[string]*inquiry)
	}
	maps.DeleteFunc(l.inquiries, func(id string, _ *inquiry) bool { return !slices.Contains(ids, id) })
	answers := make(map[string]activity)
	for _, id := range ids {
		if l.inquiries[id] == nil {
			l.inquiries[id] = new(inquiry)
		}
		q := l.inquiries[id]
		q.mu.Lock()
		answers[id] = q.answer
		if !q.open && time.Since(q.at) >= askAgain {
			q.open = true
			r.wg.Go(func() { q.close(r.g.askActivity(ctx, m, id)) })
		}
		q.mu.Unlock()
	}
	return answers
}

func (q *inquiry) close(answer activity) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.open, q.answer, q.at = false, answer, time.Now()
}

// installsMethod asks a member whether it receives or loads a snapshot, or has just done so.
// The answer is "yes" or "no".
const installsMethod = "installs"

func (g *Group) serveInstalls(context.Context, bus.Identity, []byte) ([]byte, error) {
	if g.replica.RecentlyInstalling() {
		return []byte("yes"), nil
	}
	return []byte("no"), nil
}

// askActivity calls installsMethod. A node that lacks the method has yet to start the member,
// which it does after it has loaded its own keys, unless its disk is full.
func (g *Group) askActivity(ctx context.Context, m *slotmap.Map, id string) activity {
	ctx, cancel := context.WithTimeout(ctx, g.opt.NodeTimeout)
	defer cancel()
	answer, err := g.call(ctx, id, installsMethod, nil)
	unopened := errors.Is(err, bus.ErrNoMethod) && !m.Node(slotmap.NodeOf(id)).DiskFull
	if unopened || err == nil && string(answer) == "yes" {
		return getsReady
	}
	return idle
}
