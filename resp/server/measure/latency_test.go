package measure

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp"
)

// LATENCY DOCTOR sums up each event, and gives advice only for those that have happened.
func TestLatencyDoctor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Source{History: &History{}}
		want := func(lines ...string) {
			t.Helper()
			var got, want resp.Writer
			latencyDoctor(s, nil, &got)
			want.Verbatim("txt", strings.Join(lines, "\n")+"\n")
			if string(got.Bytes()) != string(want.Bytes()) {
				t.Errorf("got %q, want %q", got.Bytes(), want.Bytes())
			}
		}
		want("Nothing is monitored: CONFIG SET latency-monitor-threshold <milliseconds> begins it.")
		s.Threshold = 10 * time.Millisecond
		want("Nothing has taken 10 ms or more.")

		for _, took := range []time.Duration{60 * time.Millisecond, 20 * time.Millisecond} {
			s.Latency.Add(EventCommit, took)
			s.Latency.Add(EventCommit, took/2) // only the longest of a second counts
			s.Latency.Add(EventFast, took/2)
			s.Latency.Add(EventCommand, took*2)
			time.Sleep(time.Second) // of the test's own clock
		}
		const (
			slow    = "command: 2 seconds with spikes, 80 ms on average, 120 ms at most."
			fast    = "fast-command: 2 seconds with spikes, 20 ms on average, 30 ms at most."
			slowlog = "SLOWLOG GET shows which commands are slow."
		)
		want(slow, "commit: 2 seconds with spikes, 40 ms on average, 60 ms at most.", fast,
			"Clients wait for the log: look at the disks and the network between the members of "+
				"the group.", slowlog)
		s.Latency.reset([]string{EventCommit})
		want(slow, fast, slowlog)
		s.Latency.reset([]string{EventCommand})
		want(fast)
	})
}
