package info

import (
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// defaults is the configuration of a node that was given none.
func defaults(t *testing.T) *config.Config {
	t.Helper()
	cfg, _, err := config.Parse(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	return cfg
}

// fieldsOf returns the fields and titles of sections.
func fieldsOf(d *Data, sections ...string) (fields map[string]string, titles []string) {
	d.Memory = func() *Memory { return &Memory{} }
	d.Commands = func() map[string]CommandStats { return nil }
	d.Percentiles = func() map[string][]Percentile { return nil }
	d.Role = func() cluster.Role { return cluster.Role{} }
	d.MostUnsent = func() int64 { return 0 }
	d.Links = func() int { return 0 }
	if d.Groups == nil {
		d.Groups = func() []cluster.GroupStatus { return nil }
	}
	var args [][]byte
	for _, s := range sections {
		args = append(args, []byte(s))
	}
	fields = map[string]string{}
	for line := range strings.SplitSeq(Text(args, d), "\r\n") {
		if title, ok := strings.CutPrefix(line, "# "); ok {
			titles = append(titles, title)
		} else if name, value, ok := strings.Cut(line, ":"); ok {
			fields[name] = value
		}
	}
	return fields, titles
}

func TestSections(t *testing.T) {
	t.Parallel()
	usual := []string{"Server", "Clients", "Memory", "Persistence", "Stats", "Replication", "CPU",
		"Modules", "Errorstats", "Cluster", "Keyspace", "Raft"}
	all := []string{"Server", "Clients", "Memory", "Persistence", "Stats", "Replication", "CPU",
		"Modules", "Commandstats", "Errorstats", "Latencystats", "Cluster", "Keyspace", "Raft",
		"Forwarding", "Hotkeys"}
	for _, c := range []struct {
		args string
		want []string
	}{
		{"", usual}, {"default", usual}, {"all", all}, {"EVERYTHING", all},
		{"keyspace cluster nosuch", []string{"Cluster", "Keyspace"}},
		{"CommandStats", []string{"Commandstats"}},
		{"default latencystats", append(slices.Clone(usual[:9]), "Latencystats", "Cluster",
			"Keyspace", "Raft")}, {"raft", []string{"Raft"}},
	} {
		_, got := fieldsOf(&Data{Config: defaults(t)}, strings.Fields(c.args)...)
		if !slices.Equal(got, c.want) {
			t.Errorf("INFO %s: sections %q, want %q", c.args, got, c.want)
		}
	}
}

func TestFailedDisk(t *testing.T) {
	t.Parallel()
	d := &Data{Persistence: Persistence{LastSaveFailed: true, DiskFull: true, Saving: true,
		Rewriting: true}}
	fields, _ := fieldsOf(d, "persistence")
	for name, want := range map[string]string{
		"rdb_last_bgsave_status": "err", "aof_last_write_status": "err",
		"rdb_bgsave_in_progress": "1", "aof_rewrite_in_progress": "1",
	} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %q", name, fields[name], want)
		}
	}
}

func TestSavesExpiryAndExcess(t *testing.T) {
	t.Parallel()
	before := Counters{Saves: 1, Rewrites: 1, FullTicks: 1, ExpiryNanos: 1e6, ExcessNanos: 1e6}
	now := Counters{Saves: 3, Rewrites: 4, FullTicks: 5, ExpiryNanos: 6e6, ExcessNanos: 10e6}
	d := &Data{Counters: now.Minus(before), LoadedKeys: 7, StaleShare: 0.125,
		CurrentExcessNanos: 8e6, Persistence: Persistence{FailedRewrites: 1}}
	fields, _ := fieldsOf(d, "persistence", "stats")
	for name, want := range map[string]string{
		"rdb_saves": "2", "aof_rewrites": "3", "aof_rewrites_consecutive_failures": "1",
		"aof_last_bgrewrite_status": "err", "rdb_last_load_keys_loaded": "7",
		"expired_time_cap_reached_count": "4", "expire_cycle_cpu_milliseconds": "5",
		"expired_stale_perc": "12.50", "total_eviction_exceeded_time": "9",
		"current_eviction_exceeded_time": "8",
	} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %q", name, fields[name], want)
		}
	}
}

func TestRaft(t *testing.T) {
	t.Parallel()
	const self, group = "1111", "aaaa"
	d := &Data{Config: defaults(t), MetaLeader: self}
	groups := []cluster.GroupStatus{
		{Kind: cluster.GroupMeta, State: "follower"},
		{Kind: cluster.GroupData, ID: group, State: "leader", Leader: self, Term: 4, CommitIndex: 9,
			LeaseValid: true, Pending: "a vote", Compared: 8, Mismatches: 2, Panics: 3,
			Members: []cluster.MemberStatus{{Node: self, Voter: true},
				{Node: "3333", Voter: true, Witness: true}, {Node: "2222"}}},
		{Kind: cluster.GroupWitness, ID: "bbbb"},
	}
	d.Groups = func() []cluster.GroupStatus { return groups }
	fields, _ := fieldsOf(d, "raft")
	for name, want := range map[string]string{
		"raft_state": "leader", "raft_term": "4", "raft_commit_index": "9",
		"raft_lease_valid": "1", "raft_voters": self, "raft_witness": "3333",
		"raft_learners": "2222", "raft_witness_for_groups": "1", "raft_meta_leader": self,
		"raft_pending": "a vote", "raft_digest_index": "8", "raft_digest_mismatches": "2",
		"raft_commands_panicked": "3",
	} {
		if fields[name] != want {
			t.Errorf("%s is %q, want %q", name, fields[name], want)
		}
	}
	groups[0].Pending, groups[1].Pending = "a leader", ""
	if fields, _ := fieldsOf(d, "raft"); fields["raft_pending"] != "a leader" {
		t.Errorf("the metadata group lacks a leader, raft_pending is %q", fields["raft_pending"])
	}
}

func TestHumanBytes(t *testing.T) {
	t.Parallel()
	for n, want := range map[uint64]string{
		0: "0B", 1023: "1023B", 1024: "1.00K", 2334592: "2.23M", 25276514304: "23.54G",
		1 << 40: "1.00T", 1 << 63: "8192.00P",
	} {
		if got := humanBytes(n); got != want {
			t.Errorf("%d: %s, want %s", n, got, want)
		}
	}
}

// After REPLICATE a node is a data member of two groups for a while.
func TestFormerGroupHidesNothingPending(t *testing.T) {
	t.Parallel()
	groups := []cluster.GroupStatus{
		{Kind: cluster.GroupMeta},
		{Kind: cluster.GroupData, ID: "own", Pending: "no vote yet"},
		{Kind: cluster.GroupData, ID: "former"},
	}
	d := &Data{Config: defaults(t), Groups: func() []cluster.GroupStatus { return groups }}
	if got, _ := fieldsOf(d, "raft"); got["raft_group"] != "own" || got["raft_pending"] == "" {
		t.Errorf("INFO raft has %v", got)
	}
}
