package shardgroup

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/plan"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// successorInterval is how often a witness that leads looks for a data member to take over: no
// client is served meanwhile.
const successorInterval = 10 * time.Millisecond

// witnessRole is what a witness does besides keeping the log: it gives away the leadership, and
// exchanges a long log for a snapshot.
type witnessRole struct {
	*base
	state     *witness
	ownFull   func(bytes int) bool // see diskSpace
	copies    *copies
	transfers *transfers
}

// leadAsWitness is a witness's term: it holds no data, so it does nothing but bring a data member
// up to date and transfer leadership to it. A member that has left the group in the map, but not
// yet in Raft's configuration, qualifies too: no other may have the data. But it would serve
// nobody, so the others have a node time-out to catch up first.
//
// It passes over a member that replays its log, unless it can commit nothing: that member may be
// waiting for a commit index. That happens if the majority needs a second witness, which lacks a
// snapshot that only a data member sends.
func (wr *witnessRole) leadAsWitness(term uint64) replica.LeaderChange {
	wr.log.Info("elected as a witness; looking for a data member to lead", "term", term)
	ctx, cancel := wr.untilStop()
	defer cancel()
	began := time.Now()
	timer := time.NewTicker(successorInterval)
	defer timer.Stop()
	for {
		select {
		case <-wr.stop:
			return replica.LeaderChange{}
		case c := <-wr.replica.Leadership():
			return c
		case <-timer.C:
			if wr.lacksNeededLog(began) {
				wr.replica.Fail(errLogTooShort)
				return replica.LeaderChange{}
			}
			early, why := time.Since(began) <= wr.opt.NodeTimeout, causeWitness
			if !early && !wr.replica.ChangesCommitted(term) {
				why = causeAnyone
			}
			_ = wr.transfers.transfer(ctx, why, wr.witnessCandidates(early)) // the next tick tries again
		}
	}
}

// witnessCandidates lists the data members of the map and then, since no other may have the data,
// those that are only in Raft's configuration. With early it leaves out those that have moved.
func (wr *witnessRole) witnessCandidates(early bool) []string {
	m := wr.topology.Map()
	w, ok := plan.Want(m, wr.opt.ID)
	if !ok {
		return nil
	}
	others := slices.DeleteFunc(wr.dataMembers(), func(id string) bool {
		moved := w.HasMoved(id) && slices.Contains(m.Group(wr.opt.ID).Former, slotmap.NodeOf(id))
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
func (wr *witnessRole) lacksNeededLog(since time.Time) bool {
	data := slices.DeleteFunc(wr.dataMembers(), func(id string) bool {
		s, _ := wr.replica.Configuration().Find(id)
		return !s.Voter
	})
	return len(data) > 0 && wr.replica.SnapshotBytes() == markerBytes &&
		!slices.ContainsFunc(data, func(id string) bool {
			return !wr.replica.NeedsSnapshot(id, since)
		})
}

// While a data member is away the witness keeps the log for it. That may take days, and the log of
// a few days fills a disk: with the witness's log at a standstill and the member away the master
// would have no majority. So a log that has become much larger than the data is exchanged for a
// copy of the master's snapshot, which serves the member that is away as well.

const (
	// watchLogInterval is how often the witness looks at its log.
	watchLogInterval = 10 * time.Second
	// An exchange is considered when the log after the safe index has exchangeBytes, or
	// exchangeSnapshots times Options.SnapshotEntries entries.
	exchangeBytes     = 32 << 20
	exchangeSnapshots = 2
	// exchangeFactor is how much larger than the data the log has to be.
	exchangeFactor = 2
)

// watchLog exchanges the log whenever it is due.
func (wr *witnessRole) watchLog() {
	ctx, cancel := wr.untilStop()
	defer cancel()
	var before uint64 // the log's end at the last look
	for wr.pause(ctx, replica.UntilAligned(watchLogInterval)) {
		safe := wr.state.safe.Load()
		keepsUp := safe > before // it trails by seconds where logs are not synced
		before = wr.replica.LastIndex()
		entries, bytes := wr.replica.LogAfter(safe)
		if keepsUp || bytes < exchangeBytes && entries < exchangeSnapshots*wr.opt.SnapshotEntries {
			continue
		}
		if err := wr.exchangeLog(ctx, bytes); err != nil {
			wr.log.Warn("the log that is kept for a member that is away cannot be made short", "error", err)
		}
	}
}

// exchangeLog replaces the log by the leader's snapshot, unless that saves too little. bytes is the
// size of the log after the safe index.
func (wr *witnessRole) exchangeLog(ctx context.Context, bytes uint64) error {
	leader, _ := wr.replica.Leader()
	if leader == "" || leader == wr.opt.ServerID {
		return nil // no data member leads, so there is none to copy from
	}
	p := wr.askProgress(ctx, leader)
	if !p.hasState(1) || bytes < exchangeFactor*p.Bytes {
		return nil
	}
	if wr.ownFull(int(p.Bytes)) {
		return ErrNoSpace
	}
	open := func(index uint64) ([]byte, io.Reader, error) {
		c, err := wr.copies.copyFrom(ctx, leader, index)
		if err != nil {
			return nil, nil, err
		}
		return c.About, c, nil
	}
	if err := wr.replica.ExchangeLog(ctx, open); err != nil {
		return err
	}
	wr.log.Info("the log that is kept for a member that is away was exchanged for a snapshot",
		"from", leader)
	return nil
}
