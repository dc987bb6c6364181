package info

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
)

const noReplID = "0000000000000000000000000000000000000000"

func writeReplication(d *Data, b *text) {
	r := d.Role()
	if r.Master {
		b.put("role", "master")
	} else {
		writeReplica(&r, b)
	}
	b.put("connected_slaves", len(r.Replicas))
	for i, replica := range r.Replicas {
		b.put(fmt.Sprintf("slave%d", i), replicaLine(replica))
	}
	b.put("master_failover_state", "no-failover")
	b.put("master_replid", replID(r.Status))
	b.put("master_replid2", noReplID)
	b.put("master_repl_offset", r.Status.Offset)
	b.put("second_repl_offset", -1)
	b.put("repl_backlog_active", 0)
	b.put("repl_backlog_size", 0)
	b.put("repl_backlog_first_byte_offset", 0)
	b.put("repl_backlog_histlen", 0)
}

func replID(r cluster.ReplicationStatus) string {
	if r.ReplID == "" {
		return noReplID
	}
	return r.ReplID
}

func replicaLine(r cluster.Replica) string {
	state := "wait_bgsave"
	if r.Online {
		state = "online"
	}
	return fmt.Sprintf("ip=%s,port=%d,state=%s,offset=%d,lag=%d",
		r.Host, r.Port, state, r.Offset, int64(r.Lag.Seconds()))
}

func writeReplica(r *cluster.Role, b *text) {
	silent := int64(r.Status.LastIO.Seconds())
	status, lastIO, downSince := "down", int64(-1), silent
	switch {
	case r.Status.LinkUp:
		status, lastIO = "up", silent
	case r.Status.NeverUp:
		downSince = -1
	}
	b.put("role", "slave")
	b.put("master_host", r.MasterHost)
	b.put("master_port", r.MasterPort)
	b.put("master_link_status", status)
	b.put("master_last_io_seconds_ago", lastIO)
	b.flag("master_sync_in_progress", r.Status.Syncing)
	b.put("slave_read_repl_offset", r.Status.Offset)
	b.put("slave_repl_offset", r.Status.Offset)
	if !r.Status.LinkUp {
		b.put("master_link_down_since_seconds", downSince)
	}
	b.put("slave_priority", 100)
	b.put("slave_read_only", 1)
	b.put("replica_announced", 1)
}

// writeRaft prints the section that Redis does not have: this node's own data group and the
// metadata group.
func writeRaft(d *Data, b *text) {
	cfg := d.Config.Raft
	b.put("raft_meta_leader", d.MetaLeader)
	witnessed, shown := 0, false
	own, meta := "this node's group does not run", "its member of the metadata group does not run"
	groups := d.Groups()
	for _, g := range groups {
		switch g.Kind {
		case cluster.GroupMeta:
			meta = g.Pending
		case cluster.GroupData:
			if !shown { // any further one is a group that the node has moved away from
				writeGroup(&g, b)
				own, shown = g.Pending, true
			}
		case cluster.GroupWitness:
			witnessed++
		}
	}
	b.put("raft_pending", cmp.Or(own, meta))
	b.put("raft_witness_for_groups", witnessed)
	b.put("raft_unreachable", strings.Join(unreachable(groups), ","))
	b.put("raft_log_bytes", d.Persistence.LogBytes)
	b.put("raft_set_aside_stores", d.Persistence.SetAsideStores)
	b.put("raft_set_aside_bytes", d.Persistence.SetAsideBytes)
	b.put("raft_read_consistency", cfg.ReadConsistency)
	b.put("raft_replica_read_consistency", cfg.ReplicaReadConsistency)
	b.put("raft_batches", d.Counters.Requests)
	b.put("raft_batches_not_run", d.Counters.NotRun)
	b.put("raft_batches_indeterminate", d.Counters.Unknown)
}

// unreachable returns the node ids of the members that this node does not reach.
func unreachable(groups []cluster.GroupStatus) (ids []string) {
	for _, g := range groups {
		for _, m := range g.Members {
			if m.Unreachable && !slices.Contains(ids, string(m.Node)) {
				ids = append(ids, string(m.Node))
			}
		}
	}
	return ids
}

func writeGroup(g *cluster.GroupStatus, b *text) {
	roles := map[string][]string{}
	for _, m := range g.Members {
		roles[m.Role()] = append(roles[m.Role()], string(m.Node))
	}
	b.put("raft_group", g.ID)
	b.put("raft_state", strings.ToLower(g.State))
	b.put("raft_leader", g.Leader)
	b.put("raft_term", g.Term)
	b.put("raft_last_index", g.LastIndex)
	b.put("raft_commit_index", g.CommitIndex)
	b.put("raft_applied_index", g.AppliedIndex)
	b.put("raft_snapshot_index", g.SnapshotIndex)
	b.put("raft_leader_changes", g.Activity.LeaderChanges)
	b.put("raft_commits", g.Activity.Commits.Count)
	b.put("raft_commits_usec", g.Activity.Commits.Sum.Microseconds())
	b.put("raft_log_syncs", g.Activity.LogSyncs.Count)
	b.put("raft_log_syncs_usec", g.Activity.LogSyncs.Sum.Microseconds())
	b.put("raft_digest_index", g.Compared)
	b.put("raft_digest_mismatches", g.Mismatches)
	b.put("raft_commands_panicked", g.Panics)
	b.put("raft_held_entry", g.Held)
	b.flag("raft_lease_valid", g.LeaseValid)
	b.put("raft_time_ahead_seconds", int64(g.TimeAhead.Round(time.Second).Seconds()))
	var clocks []string
	for _, id := range slices.Sorted(maps.Keys(g.WrongClocks)) {
		clocks = append(clocks, fmt.Sprintf("%s=%+.0f", id, g.WrongClocks[id]))
	}
	b.put("raft_wrong_clocks", strings.Join(clocks, ","))
	b.put("raft_voters", strings.Join(roles["voter"], ","))
	b.put("raft_learners", strings.Join(roles["learner"], ","))
	b.put("raft_witness", strings.Join(roles["witness"], ","))
}
