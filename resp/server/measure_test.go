package server

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp/server/info"
	"github.com/redoubtdb/redoubt/resp/server/measure"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Each call is counted once, whoever runs it, with its errors.
func TestCallsAreCounted(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.dial().do("SET a x", "INCR a", "GET a", "LLEN a", "GET a b", "MULTI", "INCR a", "GET a",
			"EXEC", "MULTI", "SET a 1", "DISCARD",
			"EVAL x 0", "EVALSHA nosuch 0", "DISCARD", "SET a 1 2")
		want := map[string]info.CommandStats{
			"set": {Calls: 2, Failed: 1}, "incr": {Calls: 2, Failed: 2}, "get": {Calls: 2, Rejected: 1},
			"llen":  {Calls: 1, Failed: 1},
			"multi": {Calls: 2}, "exec": {Calls: 1}, "discard": {Calls: 2, Failed: 1},
			"eval": {Calls: 1}, "evalsha": {Calls: 1, Failed: 1},
		}
		got := f.server.history.CommandStats()
		for name, stats := range want {
			if got[name] != stats {
				t.Errorf("%s: %+v, want %+v", name, got[name], stats)
			}
		}
		if len(got) != len(want) {
			t.Errorf("got %v", got)
		}
		if errors := f.server.history.ErrorStats(); errors["WRONGTYPE"] != 1 ||
			errors["NOSCRIPT"] != 1 || errors["ERR"] != 5 {
			t.Errorf("errors: %v", errors)
		}
	})
}

// What waits for the log is no slow command, but the latency monitor has it.
func TestSlowLogIsNoSlowCommand(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("latency-monitor-threshold", "10")
		f.shard.do = func(_ context.Context, r *fsm.Request) error {
			time.Sleep(50 * time.Millisecond)
			return f.shard.apply(r)
		}
		c := f.dial()
		c.wantLater("+OK|", "SET a 1")
		f.shard.do = nil
		c.want(":0|", "SLOWLOG LEN")
		if got := c.do("LATENCY LATEST"); !strings.HasPrefix(got, "*1|*4|$6|commit|:") ||
			!strings.HasSuffix(got, "|:50|:50|") {
			t.Errorf("got %s", got)
		}
		if got := c.do("LATENCY GRAPH commit"); !strings.Contains(got,
			"commit - high 50 ms, low 50 ms (all time high 50 ms)\n") {
			t.Errorf("got %s", got)
		}
		c.want(":1|*0|", "LATENCY RESET commit", "LATENCY LATEST")
	})
}

func TestCommandLog(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("commandlog-request-larger-than", "100")
		f.set("commandlog-reply-larger-than", "100")
		c := f.dial()
		big := strings.Repeat("x", 100)
		c.do("SET a "+big, "GET a", "SET b small", "GET b", "CLIENT INFO")
		c.want(":1|:2|:0|", "COMMANDLOG LEN large-request", "COMMANDLOG LEN large-reply",
			"COMMANDLOG LEN slow")
		got := readable(strings.ReplaceAll(c.do("COMMANDLOG GET 1 LARGE-REQUEST"), "|", "\r\n"))
		if want := "*1\n*6\n:<id>\n:<time>\n:<value>\n*3\n$3\nSET\n$1\na\n$100\n" + big +
			"\n<client>\n$0\n\n"; got != want {
			t.Errorf("got %s", got)
		}
		c.want("+OK|:0|:3|", "COMMANDLOG RESET large-request", "COMMANDLOG LEN large-request",
			"COMMANDLOG LEN large-reply")
		c.want("-"+measure.ErrLogType+"|-"+measure.ErrLogCount+"|",
			"COMMANDLOG GET 1 big", "COMMANDLOG GET -2 slow")
	})
}

// What commands cost is counted for the slot of their keys, whoever runs them.
func TestSlotCosts(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c, slot := f.dial(), slotmap.KeySlot([]byte("key"))
		c.do("SET key value")
		if got := f.server.history.Slots.Of(slot); got != (measure.SlotCost{}) {
			t.Errorf("%+v, though nobody wants to know", got)
		}
		f.set("cluster-slot-stats-enabled", "yes")
		c.do("SET key value", "PING")
		want := measure.SlotCost{
			BytesIn: int64(len("SET key value\r\n")), BytesOut: int64(len("+OK\r\n")),
		}
		if got := f.server.history.Slots.Of(slot); got != want {
			t.Errorf("SET: got %+v, want %+v", got, want)
		}
		c.do("GET key", "MULTI", "GET key", "LLEN {key}", "EXEC")
		want.BytesIn += int64(len("GET key\r\nGET key\r\nLLEN {key}\r\n"))
		want.BytesOut += int64(len("$5\r\nvalue\r\n$5\r\nvalue\r\n:0\r\n"))
		got := f.server.history.Slots.Of(slot)
		if got.BytesIn != want.BytesIn || got.BytesOut != want.BytesOut {
			t.Errorf("reads: got %+v, want %+v", got, want)
		}
		f.server.history.Reset(info.Counters{})
		if got := f.server.history.Slots.Of(slot); got != (measure.SlotCost{}) {
			t.Errorf("%+v after a reset", got)
		}
	})
}

// A password is hidden also in a command that is only tried, and after a mistyped directive.
func TestCommandLogsHideSecrets(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		f.set("slowlog-log-slower-than", "0")
		c := f.dial()
		for _, line := range []string{
			"ACL DRYRUN default AUTH hunter2", "ACL DRYRUN default CONFIG SET requirepass hunter2",
			"CONFIG SET requirpass hunter2",
		} {
			c.do(line)
			got := c.do("SLOWLOG GET 1")
			if !strings.Contains(got, redacted) || strings.Contains(got, "hunter2") {
				t.Errorf("%s is logged as %s", line, got)
			}
		}
	})
}
