package server

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// Without memory there is none for commands that need it, and for what would wait for EXEC. A
// transaction that was refused something is aborted.
func TestWithoutMemory(t *testing.T) {
	const (
		refused = "-" + resp.ErrOOM + "|"
		aborted = "-EXECABORT Transaction discarded because of: " + resp.ErrOOM + "|"
	)
	type step struct {
		full          bool
		command, want string
	}
	for name, steps := range map[string][]step{
		"commands": {
			{false, "SET a 1", "+OK|"}, {true, "SET a 2", refused}, {true, "GET a", "$1|1|"},
			{true, "EXPIRE a 100", ":1|"}, {true, "DEL a", ":1|"},
			{true, "EVAL x 1 a", "$6|eval x|"},
			{false, "SET a 2", "+OK|"},
		},
		"refused while it is queued": {
			{true, "MULTI", "+OK|"}, {true, "GET a", refused}, {false, "GET a", "+QUEUED|"},
			{false, "EXEC", "-" + resp.ErrExecAbort + "|"},
		},
		"refused at its end": {
			{false, "MULTI", "+OK|"}, {false, "SET a 1", "+QUEUED|"}, {true, "EXEC", aborted},
			{true, "EXISTS a", ":0|"},
		},
		"needs none": {
			{false, "MULTI", "+OK|"}, {false, "GET a", "+QUEUED|"}, {true, "EXEC", "*1|$-1|"},
		},
		"discarded": {
			{false, "MULTI", "+OK|"}, {false, "SET a 1", "+QUEUED|"}, {true, "DISCARD", "+OK|"},
			{true, "MULTI", "+OK|"}, {true, "EXEC", "*0|"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, f *fixture) {
				c := f.dial()
				for i, s := range steps {
					f.shard.full.Store(s.full)
					if got := c.do(s.command); got != s.want {
						t.Errorf("%d: %s: got %q, want %q", i, s.command, got, s.want)
					}
				}
			})
		})
	}
}

// OBJECT tells when a key was used last, or how often, as the policy needs it. CLIENT NO-TOUCH
// keeps reads from counting, but for TOUCH.
func TestUseOfKeys(t *testing.T) {
	bubble(t, func(t *testing.T, f *fixture) {
		c := f.dial()
		step := func(command, want string) {
			t.Helper()
			if got := c.do(command); got != want {
				t.Errorf("%s: got %q, want %q", command, got, want)
			}
		}
		f.shard.rules.Store(&fsm.MemoryRules{Policy: fsm.Policy{By: fsm.ByLRU}})
		step("SET a 1", "+OK|")
		step("OBJECT REFCOUNT a", ":1|")
		for _, s := range []struct{ command, want, idle string }{
			{"EXISTS a", ":1|", ":10|"}, {"CLIENT NO-TOUCH ON", "+OK|", ":20|"},
			{"GET a", "$1|1|", ":30|"},
			{"TOUCH a", ":1|", ":10|"}, {"CLIENT NO-TOUCH OFF", "+OK|", ":20|"},
			{"GET a", "$1|1|", ":10|"},
			{"SET a 2", "+OK|", ":10|"}, {"EXPIRE a 1000", ":1|", ":10|"},
		} {
			step(s.command, s.want)
			time.Sleep(10*time.Second + 200*time.Millisecond)
			step("OBJECT IDLETIME a", s.idle)
		}
		f.shard.rules.Store(&fsm.MemoryRules{Policy: fsm.Policy{By: fsm.ByLFU}, Decay: 1})
		step("SET b 1", "+OK|")
		step("OBJECT FREQ b", ":5|")
		for range 20 {
			step("GET b", "$1|1|")
		}
		step("OBJECT FREQ b", ":25|")
		time.Sleep(10 * time.Minute)
		step("OBJECT FREQ b", ":15|")
	})
}
