package node

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/replica"
	"github.com/redoubtdb/redoubt/slotmap"
)

// What an origin does that has nothing of its own.
//
// Members that return delete their keys when they have copied the new generation's. If that began
// with nothing, or with a former witness's old log, the group loses far more than its last writes.
// So an empty origin is more careful than one with keys:
//
//  1. It waits while another node's witness has deleted the log, until a member with keys is back
//     or that node is stopped. The command is refused for such a witness, but it asks only those
//     that run: after a lost origin they are closed. Meanwhile the origin copies nothing, since a
//     former witness's old log would end the wait. So it probes all witnesses before it copies.
//     It tries again after each change of the map, or originRetryDelay.
//  2. The copy, or the wait, may take long, and a lost member may return meanwhile. So after each
//     attempt the origin asks the members once more, and leaves the group to one that has more.
//
// An origin with keys does not ask again. It may be a held member, which is meant to take over from
// longer logs.

var (
	// errWaitsForKeys is returned while an empty origin waits because of a deleted log.
	errWaitsForKeys = errors.New("the witness has deleted the log, and this node has no keys")
	// errPassesOrigin is returned while an empty origin leaves its group to another member.
	errPassesOrigin = errors.New("another member has more of the group's log")
)

// originRetry says when to repeat an attempt that failed with errWaitsForKeys. An attempt opens
// the origin's stores several times, and the wait may last for hours. What ends it, a member that
// is back or a witness that is stopped, as a rule changes the map too.
type originRetry struct {
	member memberKey
	m      *slotmap.Map // with a newer one the attempt is due
	until  time.Time
}

const originRetryDelay = 3 * time.Second

// tooEarly reports whether the next attempt to start s, by the map m, is not due yet.
func (r originRetry) tooEarly(m *slotmap.Map, s memberKey) bool {
	return r.member == s && r.m == m && time.Now().Before(r.until)
}

// probeAll returns the copies that an empty origin may make: none while it has to wait, which
// checkEmptyOrigin reports. A single copy needs no probe, since it stores nothing if it fails so.
func (a *copyAttempt) probeAll(copies []witnessCopy) (_ []witnessCopy, err error) {
	if len(copies) > 1 {
		if copies, err = a.tryEach(copies, witnessCopy.probe); err != nil {
			return nil, err
		}
	}
	if waits := a.checkWitnessesKeptLog() != nil; waits {
		copies = nil
	}
	return copies, nil
}

// probe fails if a copy into a blank store could not begin. It stores nothing.
func (c witnessCopy) probe() error {
	_, err := c.ask(methodEntries, witnessRequest{Store: c.from.store()})
	if remote := new(bus.RemoteError); errors.As(err, &remote) && remote.Code == codeCompacted {
		_, err = c.askSnapshotPart(0)
	}
	return err
}

// checkWitnessesKeptLog fails if the witness of another node has deleted entries that the origin
// lacks. The origin's own node may be the last one, and cannot be stopped.
func (a *copyAttempt) checkWitnessesKeptLog() error {
	for _, f := range a.failed {
		if errors.Is(f.err, replica.ErrCompacted) && f.node != a.gs.topology.Self() {
			return fmt.Errorf("%w: node %s", errWaitsForKeys, f.node)
		}
	}
	return nil
}

// checkEmptyOrigin fails unless an origin that was empty may rebuild its group from what it has
// copied into old, a store of the given generation. If a member has more, it passes the group on.
func (a *copyAttempt) checkEmptyOrigin(
	group *slotmap.Group, old *persistence.GroupStore, generation uint64,
) error {
	gs := a.gs
	last, err := replica.LastOf(old)
	if err != nil {
		return err
	}
	to, err := gs.memberWithMore(group, shardgroup.PositionIn(generation, last))
	if to != "" {
		if gs.asking.start() {
			gs.background(func() {
				defer gs.asking.finish()
				gs.passOrigin(group, to)
			})
		}
		return errPassesOrigin
	}
	if last.Index > 0 {
		return err
	}
	if err = cmp.Or(err, a.checkWitnessesKeptLog()); err == nil {
		gs.log.Error("TAKEOVER: THE GROUP BEGINS WITHOUT KEYS", "group", group.ID)
	}
	return err
}

// memberWithMore returns another member whose log goes beyond own. If there is none, it fails if
// one has to be waited for. It asks those that are marked as failed too: they may be back.
func (gs *groups) memberWithMore(
	group *slotmap.Group, own shardgroup.Position,
) (slotmap.NodeID, error) {
	has, mayHave := make([]bool, len(group.Members)), make([]bool, len(group.Members))
	var wg sync.WaitGroup
	for i, id := range group.Members {
		n := gs.topology.Map().Node(id)
		if n == nil || id == gs.topology.Self() {
			continue
		}
		wg.Go(func() {
			var known bool
			if has[i], known = shardgroup.HasMore(gs.ctx, gs.bus, n, group, own); !known {
				key := memberKey{group.ID, roleData, group.Generation}
				unopened, silent := gs.askWhoStores([]*slotmap.Node{n}, key)
				mayHave[i] = len(unopened) > 0 || len(silent) > 0 && gs.isAwaited(n)
			}
		})
	}
	wg.Wait()
	if i := slices.Index(has, true); i >= 0 {
		return group.Members[i], nil
	}
	if i := slices.Index(mayHave, true); i >= 0 {
		return "", fmt.Errorf("%w: %s", errWaitsForNode, group.Members[i])
	}
	if gs.ctx.Err() != nil { // this node is stopping, so the lack of answers proves nothing
		return "", errWaitsForNode
	}
	return "", nil
}
