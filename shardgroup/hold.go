package shardgroup

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What a member does while it is held: its process has died three times at the same entry
// (replica/suspect.go). It asks the other data members, again and again. If one has applied the
// entry, it fetches that one's snapshot (snapshot_copy.go) and is opened anew, and nothing is lost.
// Until then it reports the hold. Only an operator gives the entry up, by a recovery.

const (
	// holdInterval is how often a held member asks the others.
	holdInterval = 250 * time.Millisecond
	// holdTimeout bounds one question.
	holdTimeout = time.Second
	// holdAlarm is how often a hold that lasts is logged.
	holdAlarm = time.Minute
)

// HoldAdvice tells an operator the two ways out of a hold.
const HoldAdvice = "give a member of the group more memory and start it again, or give the " +
	"entry up with redoubt-cluster recover (CLUSTER RECOVER)"

// ErrHoldOver is passed to Deps.Fail when the member must be reopened, since its hold has ended.
var ErrHoldOver = errors.New("this member was held, and can go on")

// errNobodyApplied is why a hold lasts.
var errNobodyApplied = errors.New("no member that answers has a state from after the entry")

// Held returns the entry before which this member is held, 0 if it is not.
func (b *base) Held() uint64 {
	e, _ := b.replica.Held()
	return e.Index
}

// progressMethod asks a member for its progress.
const progressMethod = "position"

// progress is how far a member has applied. No field may be named "hold": a peer of release 0.2.0
// takes that for a promise never to apply the entry, and may skip it.
type progress struct {
	Applied uint64 `json:"applied"`           // the newest entry in its state
	Held    bool   `json:"held,omitempty"`    // so it takes no snapshot
	Witness bool   `json:"witness,omitempty"` // it applies nothing
	Bytes   uint64 `json:"bytes,omitempty"`   // of its newest snapshot
}

// hasState reports whether the member can send a snapshot with the entry at index.
func (p progress) hasState(index uint64) bool {
	return p.Applied >= index && !p.Held && !p.Witness
}

func (b *base) serveProgress(context.Context, bus.Identity, []byte) ([]byte, error) {
	return json.Marshal(progress{Applied: b.replica.AppliedIndex(), Held: b.Held() != 0,
		Witness: b.opt.Witness, Bytes: b.replica.SnapshotBytes()})
}

// askProgress returns another member's progress, zero if it does not answer.
func (b *base) askProgress(ctx context.Context, id string) (p progress) {
	ctx, cancel := context.WithTimeout(ctx, holdTimeout)
	defer cancel()
	body, err := b.call(ctx, id, progressMethod, []byte("{}"))
	if err != nil || json.Unmarshal(body, &p) != nil {
		return progress{}
	}
	return p
}

// holdWatcher reports a data member's hold, and tries to end it.
type holdWatcher struct {
	*base
	copies    *copies
	transfers *transfers
}

// watchHold waits until this member is held, and then tries to end the hold.
func (h *holdWatcher) watchHold() {
	select {
	case <-h.replica.HoldBegun():
	case <-h.stop:
		return
	}
	ctx, cancel := h.untilStop()
	defer cancel()
	var alarmed time.Time
	for {
		e, held := h.replica.Held()
		if !held {
			return // the leader has sent a snapshot
		}
		err := h.endHold(ctx, e)
		if err == nil {
			h.replica.Fail(ErrHoldOver)
			return
		}
		if time.Since(alarmed) > holdAlarm {
			alarmed = time.Now()
			h.log.Error("THIS MEMBER IS HELD BEFORE AN ENTRY AT WHICH ITS PROCESS DIED AGAIN AND "+
				"AGAIN: "+HoldAdvice, "entry", e.Index, "term", e.Term, "error", err)
		}
		if !h.pause(ctx, holdInterval) {
			return
		}
	}
}

// endHold makes one attempt to get past an entry. After nil the member is to be reopened.
func (h *holdWatcher) endHold(ctx context.Context, e replica.Entry) error {
	m := h.topology.Map()
	if slices.Contains(SkippedEntries(m.Group(h.opt.ID), h.opt.Generation), e) {
		return nil // it was opened with an older map
	}
	for _, id := range without(h.dataMembers(), h.opt.ServerID) {
		if !h.askProgress(ctx, id).hasState(e.Index) {
			continue
		}
		if h.replica.IsLeader() { // that member can serve clients, and this one cannot
			_ = h.transfers.transfer(ctx, causeAnyone, []string{id})
		}
		return h.copies.copyState(ctx, id, e.Index)
	}
	return errNobodyApplied
}

// SkippedEntries are those that a group has skipped under a release up to 0.2.0: no member may
// apply them. There are none for a generation that the map has missed: its log may have other
// entries with the same indexes and terms.
func SkippedEntries(g *slotmap.Group, generation uint64) (out []replica.Entry) {
	if g != nil && g.Generation >= generation {
		for _, e := range g.Skipped {
			out = append(out, replica.Entry(e))
		}
	}
	return out
}
