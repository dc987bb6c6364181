package node

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/metaraft/agent"
	"github.com/redoubtdb/redoubt/metaraft/process"
	"github.com/redoubtdb/redoubt/resp/server"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

func TestSaveDue(t *testing.T) {
	points := []config.SavePoint{{After: time.Hour, Changes: 1}, {After: time.Minute, Changes: 100}}
	for _, c := range []struct {
		points  []config.SavePoint
		since   time.Duration
		changes uint64
		want    bool
	}{
		{points, 2 * time.Minute, 99, false},
		{points, 2 * time.Minute, 100, true},
		{points, time.Minute, 1000, false}, // more than the time has to pass, as in Redis
		{points, 2 * time.Hour, 1, true},
		{points, 2 * time.Hour, 0, false},
		{nil, 2 * time.Hour, 1 << 20, false},
		// there is nothing to save
		{[]config.SavePoint{{After: time.Second, Changes: 0}}, time.Hour, 0, false},
	} {
		if got := saveDue(c.points, c.since, c.changes); got != c.want {
			t.Errorf("%v after %v with %d changes: %v", c.points, c.since, c.changes, got)
		}
	}
}

// BGSAVE and BGREWRITEAOF wait for each other, but not for themselves.
func TestSavesAreScheduled(t *testing.T) {
	p := process.New(Deps{Logger: slog.New(slog.DiscardHandler)}, config.NewLive(config.Default()))
	s := &saves{Process: p, shard: &shard{OwnGroup: &agent.OwnGroup{}}}
	s.begin(savesAll)
	if err := s.BackgroundSave(t.Context(), true); !errors.Is(err, errSaving) {
		t.Error(err)
	}
	if err := s.BackgroundRewrite(t.Context()); !errors.Is(err, server.ErrScheduled) {
		t.Error(err)
	}
	if p := s.status(); !p.Saving || p.Rewriting || !p.RewriteScheduled {
		t.Errorf("%+v", p)
	}
	s.next = noSave
	s.end(time.Now(), 0, nil)
	s.begin(rewrites)
	if err := s.BackgroundRewrite(t.Context()); !errors.Is(err, errRewriting) {
		t.Error(err)
	}
	if err := s.BackgroundSave(t.Context(), false); !errors.Is(err, errNoSave) {
		t.Error(err)
	}
	if err := s.BackgroundSave(t.Context(), true); !errors.Is(err, server.ErrScheduled) {
		t.Error(err)
	}
	s.end(time.Now(), 0, nil)
	s.Goroutines.Wait() // the save has begun, and failed: there is no group
	if s.running != noSave || s.next != noSave || !s.failed() {
		t.Errorf("%+v", s.status())
	}
	// What was refused, or scheduled and has not begun, does not count.
	if p := s.status(); p.Saves != 2 || p.Rewrites != 1 {
		t.Errorf("%d saves and %d rewrites have begun", p.Saves, p.Rewrites)
	}
}
