package metrics

import (
	"log/slog"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/resp/server/cluster"
	"github.com/redoubtdb/redoubt/resp/server/config"
	"github.com/redoubtdb/redoubt/resp/server/health"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/shardgroup/timing"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestRareStates has what real nodes show only for moments, or under faults. Package web tests the
// rest.
func TestRareStates(t *testing.T) {
	cfg, _, err := config.Parse(nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	data := &info.Data{
		Config:   cfg,
		Memory:   func() *info.Memory { return new(info.Memory) },
		Commands: func() map[string]info.CommandStats { return nil },
		Times:    func() map[string]timing.Counts { return nil },
		Groups:   func() []cluster.GroupStatus { return nil },
		Forwarding: func() info.Forwarding {
			return info.Forwarding{ProxyStats: info.ProxyStats{Batches: 5, Aborts: 1}, PendingSlots: 2,
				PendingMillis: 1500}
		},
	}
	report := &health.Report{
		Zone: "a\"\n\xff", Disk: health.Disk{FreeBytes: -1},
		Replicas: []health.Replica{
			{Kind: health.KindData, Group: "own", Leading: true, TimeAheadSeconds: 3,
				WrongClocks: map[slotmap.NodeID]float64{"a": 2, "b": -7},
				Members: []health.Member{
					{Addr: "twice:1", Lag: 4}, {Addr: "twice:1", Witness: true, Lag: 9},
					{Node: "forgotten", Lag: 5}, {Addr: "unknown:1", Lag: -1},
				}},
			{Kind: health.KindWitness, Group: "other", Members: []health.Member{{Addr: "led:1"}}},
		},
		Migrations: []health.Migration{
			{From: "other", To: "own", Keys: 10, TotalKeys: 30},
			{From: "own", To: "other", TotalKeys: 40}, {From: "own", To: "third", TotalKeys: 2},
		},
	}
	var log strings.Builder
	w := httptest.NewRecorder()
	Handler(Deps{
		Info: func() *info.Data { return data }, Report: func() *health.Report { return report },
		Log: slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug})),
	}).ServeHTTP(w, httptest.NewRequest("GET", "/metrics", nil))

	if log.Len() > 0 {
		t.Errorf("the scrape has logged %s", &log)
	}
	for text, want := range map[string]bool{
		`zone="a\"\n` + "\uFFFD" + `"} 1`:                                  true,
		`member_lag_entries{group="own",kind="data",member="twice:1"} 4`:   true,
		`member_lag_entries{group="own",kind="data",member="forgotten"} 5`: true,
		`member_lag_entries{group="own",kind="data",member="unknown:1"}`:   false,
		`led:1`:                                      false,
		`disk_free_bytes`:                            false,
		`redoubt_metadata_has_leader 0`:              true,
		`redoubt_migrations{direction="out"} 2`:      true,
		`redoubt_migration_keys{direction="in"} 30`:  true,
		`redoubt_migration_keys{direction="out"} 42`: true,
		`migration_keys_copied{direction="in"} 10`:   true,
		`redoubt_cross_batches_total 5`:              true,
		`redoubt_cross_aborts_total 1`:               true,
		`redoubt_cross_pending_slots 2`:              true,
		`redoubt_cross_pending_seconds 1.5`:          true,
		`redoubt_clock_error_seconds 7`:              true,
		`redoubt_log_time_ahead_seconds 3`:           true,
	} {
		if strings.Contains(w.Body.String(), text) != want {
			t.Errorf("%s is in the scrape: %v", text, !want)
		}
	}
}
