package metrics

import (
	"cmp"
	"math"
	"runtime"
	"slices"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
)

// families returns all metrics. docs/monitoring.md lists them too.
func families() []family {
	return slices.Concat(
		healthFamilies(), commandFamilies(), clientFamilies(), keyFamilies(), groupFamilies(),
		diskFamilies(), migrationFamilies(), timeFamilies(),
	)
}

func healthFamilies() []family {
	return []family{
		{"build_info", "version commit goversion", "The program, as labels", func(s *scrape) {
			commit, _ := config.Commit()
			s.put(1, config.Version, commit, runtime.Version())
		}},
		{"node_info", "id addr zone", "The node, as labels", func(s *scrape) {
			s.put(1, string(s.report.ID), s.report.Addr, s.report.Zone)
		}},
		{"ready", "", "1 if this node has caught up in its groups, and votes",
			func(s *scrape) { s.flag(s.report.Ready) }},
		{"verdict", "", "The cluster as this node knows it: 0 healthy, 1 degraded, 2 down",
			func(s *scrape) { s.put(s.report.Verdict) }},
		{"finding", "code level", "1 while this node knows of such a fault", func(s *scrape) {
			for _, rule := range health.Rules() {
				found := func(f health.Finding) bool { return f.Code == rule.Code }
				s.flag(slices.ContainsFunc(s.report.Findings, found), string(rule.Code), string(rule.Level))
			}
		}},
		{"slots", "state", "Slots of the cluster, as this node knows them", func(s *scrape) {
			s.put(s.report.Slots.Served, "served")
			s.put(s.report.Slots.Down, "down")
			s.put(s.report.Slots.Unassigned, "unassigned")
		}},
		{"nodes_down", "", "Nodes that this node knows to be down",
			func(s *scrape) { s.put(len(s.report.Down)) }},
		{"metadata_has_leader", "", "1 if this node hears a leader of the metadata group",
			func(s *scrape) { s.flag(s.report.HasMetadataLeader()) }},
	}
}

// errorCodes are those that get a label of their own. A script can make a code of anything, such as
// the name of a key.
var errorCodes = []string{
	"ASK", "BUSY", "CLUSTERDOWN", "CROSSSLOT", "ERR", "EXECABORT", "INDETERMINATE", "LOADING",
	"MISCONF", "MOVED", "NOAUTH", "NOPERM", "NOSCRIPT", "OOM", "READONLY", "TRYAGAIN", "WRONGPASS",
	"WRONGTYPE",
}

func commandFamilies() []family {
	each := func(count func(info.CommandStats) int64) func(*scrape) {
		return func(s *scrape) {
			for name, c := range s.commands {
				s.put(count(c), name)
			}
		}
	}
	return []family{
		{"commands_total", "command", "Commands that have run",
			each(func(c info.CommandStats) int64 { return c.Calls })},
		{"commands_failed_total", "command", "Commands that have run, and answered an error",
			each(func(c info.CommandStats) int64 { return c.Failed })},
		{"commands_rejected_total", "command", "Commands that were refused or redirected",
			each(func(c info.CommandStats) int64 { return c.Rejected })},
		{"command_duration_seconds", "command",
			"How long commands run, without a write's wait for its commit; quick ones are sampled",
			func(s *scrape) {
				for name, times := range s.info.Times() {
					s.histogram(times, name)
				}
			}},
		{"errors_total", "code", "Error replies", func(s *scrape) {
			other := int64(0)
			for _, n := range s.info.Errors {
				other += n
			}
			for _, code := range errorCodes {
				s.put(s.info.Errors[code], code)
				other -= s.info.Errors[code]
			}
			s.put(other, "OTHER")
		}},
	}
}

func clientFamilies() []family {
	return []family{
		{"clients", "", "Connected clients", func(s *scrape) { s.put(s.info.Clients) }},
		{"clients_max", "", "maxclients", func(s *scrape) { s.put(s.info.Config.Clients.Max) }},
		{"connections_total", "", "Connections of clients",
			func(s *scrape) { s.put(s.info.Counters.Connections) }},
		{"connections_rejected_total", "", "Connections refused by maxclients or protected mode",
			func(s *scrape) { s.put(s.info.Counters.Rejected) }},
		{"network_bytes_total", "direction", "Bytes from and to clients", func(s *scrape) {
			s.put(s.info.Counters.BytesIn, "in")
			s.put(s.info.Counters.BytesOut, "out")
		}},
		{"forward_tunnels", "direction", "Tunnels of standalone ports", func(s *scrape) {
			s.put(s.forward.Sessions, "in")
			s.put(s.forward.Tunnels, "out")
		}},
		{"forward_sent_total", "", "Requests that the standalone port has sent to masters",
			func(s *scrape) { s.put(s.forward.Forwarded) }},
		{"forward_repeated_total", "", "Forwarded requests that had not run, and were sent again",
			func(s *scrape) { s.put(s.forward.Repeated) }},
		{"cross_batches_total", "", "Batches across masters that this node has run as the coordinator",
			func(s *scrape) { s.put(s.forward.Batches) }},
		{"cross_ops_total", "", "Commands, transactions and scripts in those batches",
			func(s *scrape) { s.put(s.forward.Ops) }},
		{"cross_aborts_total", "", "Batches that it has given up, or whose outcome it did not learn",
			func(s *scrape) { s.put(s.forward.Aborts) }},
		{"cross_pending_slots", "", "Slots of the data group that wait for the outcome of a batch",
			func(s *scrape) { s.put(s.forward.PendingSlots) }},
		{"cross_pending_seconds", "", "For how long those slots have waited",
			func(s *scrape) { s.put(float64(s.forward.PendingMillis) / 1000) }},
	}
}

func keyFamilies() []family {
	sum := func(count func(info.Database) int) func(*scrape) {
		return func(s *scrape) {
			n := 0
			for _, db := range s.info.Databases {
				n += count(db)
			}
			s.put(n)
		}
	}
	return []family{
		{"keys", "", "Keys on this node", sum(func(db info.Database) int { return db.Keys })},
		{"keys_expiring", "", "Keys with a TTL", sum(func(db info.Database) int { return db.Expires })},
		{"keys_expired_total", "", "Keys that have expired",
			func(s *scrape) { s.put(s.info.Counters.Expired) }},
		{"keys_evicted_total", "", "Keys that were evicted",
			func(s *scrape) { s.put(s.info.Counters.EvictedKeys) }},
		{"lookups_total", "result", "Keys that reads have asked for", func(s *scrape) {
			s.put(s.info.Counters.Hits, "hit")
			s.put(s.info.Counters.Misses, "miss")
		}},
		{"memory_used_bytes", "", "used_memory, which maxmemory limits",
			func(s *scrape) { s.put(s.memory.Used) }},
		{"memory_max_bytes", "policy", "maxmemory; 0 is no limit",
			func(s *scrape) { s.put(s.info.Config.Memory.Max, s.info.Config.Memory.Policy) }},
		{"memory_clients_bytes", "", "Memory of the clients' buffers",
			func(s *scrape) { s.put(s.memory.Clients) }},
	}
}

// groupStatus is one of the node's members of Raft groups.
type groupStatus struct {
	health.Replica
	timing.Activity
}

// labels returns the values of groupLabels, and then further ones.
func (g *groupStatus) labels(more ...string) []string {
	return append([]string{string(g.Kind), cmp.Or(string(g.Group), "metadata")}, more...)
}

const groupLabels = "kind group"

func groupsOf(d *info.Data, r *health.Report) (groups []groupStatus) {
	running := d.Groups()
	for _, replica := range r.Replicas {
		g := groupStatus{Replica: replica}
		same := func(o cluster.GroupStatus) bool {
			return o.ID == g.Group && (o.Kind == cluster.GroupWitness) == (g.Kind == health.KindWitness)
		}
		if i := slices.IndexFunc(running, same); i >= 0 {
			g.Activity = running[i].Activity
		}
		groups = append(groups, g)
	}
	return groups
}

// ofGroups makes the function that reads a family from one that reads a group.
func ofGroups(read func(s *scrape, g *groupStatus)) func(*scrape) {
	return func(s *scrape) {
		for i := range s.groups {
			read(s, &s.groups[i])
		}
	}
}

// ofMembers does the same for the members of the groups that this node leads.
func ofMembers(read func(s *scrape, m *health.Member, labels []string)) func(*scrape) {
	return ofGroups(func(s *scrape, g *groupStatus) {
		for _, m := range g.Members {
			if g.Leading && !m.Lost {
				read(s, &m, g.labels(cmp.Or(m.Addr, string(m.Node))))
			}
		}
	})
}

func groupFamilies() []family {
	const memberLabels = groupLabels + " member"
	return []family{
		{"group_has_leader", groupLabels, "1 if this member knows a leader",
			ofGroups(func(s *scrape, g *groupStatus) { s.flag(g.Leader != "", g.labels()...) })},
		{"group_is_leader", groupLabels, "1 if this member leads; in a data group, it is the master",
			ofGroups(func(s *scrape, g *groupStatus) { s.flag(g.Leading, g.labels()...) })},
		{"group_leader_changes_total", groupLabels, "Changes of the leader that this member has seen",
			ofGroups(func(s *scrape, g *groupStatus) { s.put(g.LeaderChanges, g.labels()...) })},
		{"group_term", groupLabels, "Raft's term",
			ofGroups(func(s *scrape, g *groupStatus) { s.put(g.Term, g.labels()...) })},
		{"group_commit_index", groupLabels, "The newest entry that this member knows to be committed",
			ofGroups(func(s *scrape, g *groupStatus) { s.put(g.CommitIndex, g.labels()...) })},
		{"group_applied_index", groupLabels, "The newest entry that this member has applied",
			ofGroups(func(s *scrape, g *groupStatus) { s.put(g.AppliedIndex, g.labels()...) })},
		{"group_commit_duration_seconds", groupLabels,
			"How long a master's writes wait for the log, by entries; one entry may have many writes",
			ofGroups(func(s *scrape, g *groupStatus) {
				if g.Kind == health.KindData {
					s.histogram(g.Commits, g.labels()...)
				}
			})},
		{"group_sync_duration_seconds", groupLabels,
			"How long appends to the log take, with the sync that appendfsync asks for",
			ofGroups(func(s *scrape, g *groupStatus) { s.histogram(g.LogSyncs, g.labels()...) })},
		{"group_snapshot_duration_seconds", groupLabels, "How long snapshots take to write or receive",
			ofGroups(func(s *scrape, g *groupStatus) { // too rare and too long for the buckets
				s.histogram(timing.Counts{Count: g.Snapshots.Count, Sum: g.Snapshots.Sum}, g.labels()...)
			})},
		{"member_up", memberLabels, "On a leader: 1 if the member answers",
			ofMembers(func(s *scrape, m *health.Member, labels []string) { s.flag(m.Up, labels...) })},
		{"member_votes", memberLabels, "On a leader: 1 if the member has a vote",
			ofMembers(func(s *scrape, m *health.Member, labels []string) { s.flag(m.Voter, labels...) })},
		{"member_lag_entries", memberLabels, "On a leader: the entries that the member lacks",
			ofMembers(func(s *scrape, m *health.Member, labels []string) {
				if m.Lag >= 0 {
					s.put(m.Lag, labels...)
				}
			})},
	}
}

func diskFamilies() []family {
	return []family{
		{"disk_free_bytes", "", "Free space beyond the reserve", func(s *scrape) {
			if free := s.report.Disk.FreeBytes; free >= 0 {
				s.put(free)
			}
		}},
		{"log_bytes", "", "The size of the entries in the data group's log",
			func(s *scrape) { s.put(s.info.Persistence.LogBytes) }},
		{"set_aside_bytes", "", "The size of the stores that wait in set-aside/",
			func(s *scrape) { s.put(s.info.Persistence.SetAsideBytes) }},
	}
}

// migrationFamilies are about the migrations to ("in") and from ("out") the group that this node
// leads.
func migrationFamilies() []family {
	sum := func(count func(*health.Migration) int64) func(*scrape) {
		return func(s *scrape) {
			var in, out int64
			for _, m := range s.report.Migrations {
				if to := s.report.Replica(m.To); to != nil && to.Kind == health.KindData {
					in += count(&m)
				} else {
					out += count(&m)
				}
			}
			s.put(in, "in")
			s.put(out, "out")
		}
	}
	return []family{
		{"migrations", "direction", "On a master: migrations of slots that are under way",
			sum(func(*health.Migration) int64 { return 1 })},
		{"migration_keys", "direction", "Keys that those migrations have to move in all",
			sum(func(m *health.Migration) int64 { return int64(m.TotalKeys) })},
		{"migration_keys_copied", "direction", "Keys that those migrations have copied",
			sum(func(m *health.Migration) int64 { return int64(m.Keys) })},
	}
}

func timeFamilies() []family {
	return []family{
		{"certificate_expiry_timestamp_seconds", "directive", "When a certificate in use ends",
			func(s *scrape) {
				for _, c := range s.report.Certificates {
					s.put(c.Expires.Unix(), c.Directive)
				}
			}},
		{"clock_error_seconds", "",
			"How far the worst clock of the data group is from the median; 0 if under a second",
			func(s *scrape) {
				worst := 0.0
				for _, g := range s.groups {
					for _, ahead := range g.WrongClocks {
						worst = max(worst, math.Abs(ahead))
					}
				}
				s.put(worst)
			}},
		{"log_time_ahead_seconds", "", "How far the data group's log time is ahead of its clocks",
			func(s *scrape) {
				ahead := 0.0
				for _, g := range s.groups {
					ahead = max(ahead, g.TimeAheadSeconds)
				}
				s.put(ahead)
			}},
	}
}
