package metaraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/redoubtdb/redoubt/shardgroup/replica"
)

// Replica is the Raft side of this member, for reports.
func (m *Member) Replica() *replica.Replica { return m.replica }

// Closed is closed when Close begins.
func (m *Member) Closed() <-chan struct{} { return m.ctx.Done() }

// IsLeader reports whether this node leads the metadata group.
func (m *Member) IsLeader() bool { return m.replica.IsLeader() }

// Leader is the server id of the metadata leader as far as this node knows, or "".
func (m *Member) Leader() string {
	leader, _ := m.replica.Leader()
	return leader
}

// silentTimeouts is after how many node time-outs HeardLeader takes a leader for gone.
const silentTimeouts = 3

// HeardLeader is Leader, unless that one has long been silent: Raft does not notice a loss while it
// waits for the disk. A leader hears no leader, and truncates its log on a good disk too, so there
// only a stall counts.
func (m *Member) HeardLeader() string {
	r := m.replica
	stuck := r.Stalled() || r.MayBeStuck() && !r.IsLeader()
	if stuck && r.LeaderSilence() > silentTimeouts*m.opt.NodeTimeout {
		return ""
	}
	return m.Leader()
}

// Pending describes what the group is waiting for: this node's disk, a leader, more voters, or the
// decision on the level. It returns "" if the group is settled.
func (m *Member) Pending() string {
	if m.replica.Stalled() {
		return "the metadata log waits for this node's disk"
	}
	now := m.Map()
	if now == nil || m.Leader() == "" {
		const why = "the metadata group has no leader"
		if w, ok := m.replica.Awaited(); ok && now != nil {
			return why + ": " + w.Describe(now.NameOf) + ". Start what is down; " +
				"if it is gone for good, run redoubt-cluster recover"
		}
		return why
	}
	if m.replica.Torn() {
		return "this node has yet to get what its metadata log has lost"
	}
	if n := missingVoters(now, m.replica.Configuration()); n > 0 {
		return fmt.Sprintf("the metadata group lacks %d votes", n)
	}
	// An empty list does not show that all nodes are upgraded: it is also that of a member that
	// replays its log, and that before the leader's first round of questions.
	if now.Rises(m.opt.Newest) && len(m.Behind()) == 0 {
		return "the cluster's level is not decided yet"
	}
	return ""
}

// StepDown transfers leadership to another voter; nil if this node does not lead or there is no
// other voter.
func (m *Member) StepDown(ctx context.Context) error {
	if !m.IsLeader() {
		return nil
	}
	var tried []error
	for _, p := range m.successors() {
		err := m.replica.Transfer(ctx, p.ID)
		if err == nil {
			return nil
		}
		tried = append(tried, fmt.Errorf("hand metadata leadership to %s: %w", p.ID, err))
	}
	return errors.Join(tried...)
}

// successors are the other voters, the one that has most of the log first.
func (m *Member) successors() []replica.Peer {
	voters := slices.DeleteFunc(m.replica.Progress(), func(p replica.Peer) bool { return !p.Voter })
	slices.SortStableFunc(voters, func(a, b replica.Peer) int {
		return cmp.Compare(b.Matched, a.Matched)
	})
	return voters
}
