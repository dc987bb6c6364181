package node

import (
	"context"
	"errors"

	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/metaraft/recovery"
	"github.com/redoubtdb/redoubt/slotmap"
)

// CLUSTER RECOVER and TAKEOVER. Package metaraft/recovery does the work.

var errNoMetaLeader = process.ReplyError("ERR the metadata group has no leader: start its nodes, " +
	"or, if most of them are gone for good, run redoubt-cluster recover (CLUSTER RECOVER)")

// PrepareRecovery implements cluster.Recovery.
func (ad *admin) PrepareRecovery(
	ctx context.Context, lost []slotmap.NodeID, metadata bool,
) ([]string, error) {
	if metadata || !ad.awaitMetaLeader(ctx) {
		lines, err := ad.whole.Prepare(ctx, lost, metadata)
		return lines, recoveryError(err)
	}
	lines, err := ad.recovery.Prepare(ctx, lost)
	return lines, recoveryError(err)
}

// CommitRecovery implements cluster.Recovery.
func (ad *admin) CommitRecovery(ctx context.Context, plan string) error {
	if ad.whole.Answers(plan) {
		return recoveryError(ad.whole.Commit(ctx, plan))
	}
	return recoveryError(ad.recovery.Commit(ctx, plan))
}

// CancelRecovery implements cluster.Recovery.
func (ad *admin) CancelRecovery(ctx context.Context, plan string) error {
	if ad.whole.Answers(plan) {
		return recoveryError(ad.whole.Cancel(ctx, plan))
	}
	return recoveryError(ad.recovery.Cancel(ctx, plan))
}

// takeover recovers this node's group, unless that has a master: then hasMaster is true.
func (ad *admin) takeover(ctx context.Context) (hasMaster bool, err error) {
	if !ad.awaitMetaLeader(ctx) {
		g := ad.shard.Member()
		if g != nil && g.Leader() != "" && g.Held() == 0 {
			return true, nil
		}
		return false, errNoMetaLeader
	}
	err = ad.recovery.Takeover(ctx)
	return errors.Is(err, recovery.ErrHasMaster), recoveryError(err)
}

// awaitMetaLeader reports whether the metadata group has a leader within a node time-out.
func (ad *admin) awaitMetaLeader(ctx context.Context) bool {
	return ad.UntilTimeout(ctx, func() bool { return ad.topology.MetaLeader() != "" })
}

// recoveryError keeps the text of an error, which says what has become of the plan.
func recoveryError(err error) error {
	if err == nil {
		return nil
	}
	return process.ReplyError("ERR " + err.Error())
}
