package replica

import "time"

// How a leader that is heard, but cannot commit, makes way for another.
//
// A network may lose all large packets, as with a wrong MTU. Then heartbeats pass, and prevent an
// election, but nothing is committed. The leader cannot transfer leadership, since no successor
// gets its log. So it resigns (noteAttempt): it is mute, as with a disk that hangs, until it hears
// another leader. As a candidate it would win again, with the longest log. To the others this is a
// leader that has died, so leases need no further rule. Only packets that stay unacknowledged
// count, not the lack of commits: another leader would be no help against narrow links or slow
// followers.

// The times of a resignation, in election times.
const (
	minLossFactor    = 10   // for so long entries are lost before a leader resigns
	maxLossFactor    = 160  // the same for one that has resigned again and again
	lossMemoryFactor = 1200 // after so long an earlier resignation does not count any more
	resignedFactor   = 10   // the others have so long to elect a leader
)

// resignation is when a leader has resigned, and what its lossLimit was.
type resignation struct {
	at    time.Time
	limit time.Duration
}

// noteAttempt notes an attempt to send entries, and resigns if that is due. loss is for how long
// the network lost its packets; 0 if it succeeded, or failed for another reason.
func (r *Replica) noteAttempt(peer string, term uint64, loss time.Duration) {
	r.evidence.noteLoss(peer, term, loss)
	last := r.resignation.Load() // before leadsPeer, so that only one peer's goroutine resigns
	if loss == 0 || !r.leadsPeer(term, peer) {
		return
	}
	next := &resignation{time.Now(), r.lossLimit(last)}
	if r.blocksGroup(term, next.limit) && r.resignation.CompareAndSwap(last, next) {
		r.log.Warn("giving up leadership: heartbeats arrive, but entries are lost; check the MTU",
			"member", r.options.ID, "term", term)
	}
}

// lossLimit returns for how long entries may be lost. It doubles with each resignation: all members
// may have the same fault, and each election interrupts the reads.
func (r *Replica) lossLimit(last *resignation) time.Duration {
	election := r.options.election()
	if !r.stillCounts(last) {
		return minLossFactor * election
	}
	return min(2*last.limit, maxLossFactor*election)
}

// RecentlyResigned reports whether this member has resigned within lossMemoryFactor election times.
// As a follower it sends no entries, so it cannot tell whether they would still be lost.
func (r *Replica) RecentlyResigned() bool { return r.stillCounts(r.resignation.Load()) }

func (r *Replica) stillCounts(last *resignation) bool {
	return last != nil && time.Since(last.at) <= lossMemoryFactor*r.options.election()
}

// blocksGroup reports whether a majority of the voters answers this leader, and has lost its
// entries for limit. Fewer could only elect a voter that has those entries. If that one has the
// same fault it commits nothing in its term, and so serves no reads, which this leader still does.
func (r *Replica) blocksGroup(term uint64, limit time.Duration) bool {
	c, blocked := r.Configuration(), 0
	for _, s := range c.Servers {
		peer := r.evidence.contact(s.ID, term)
		if s.Voter && peer.loss >= limit && time.Since(peer.answered) < r.options.election() {
			blocked++
		}
	}
	return 2*blocked > c.Voters()
}

// resigned reports whether this member has resigned lately, and has heard no leader since.
func (r *Replica) resigned() bool {
	last := r.resignation.Load()
	return last != nil &&
		time.Since(last.at) < min(resignedFactor*r.options.election(), r.filter.silence())
}
