package data

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A transaction with a script runs whole or not at all, although roles, functions and free memory
// change between MULTI and its entry. A script that is gone by then fails alone, as in Redis.

func TestTransactionWithAScriptIsWhole(t *testing.T) {
	eval, fcall := []string{"EVAL", simtest.IncrScript, "1", "a"}, strings.Fields("FCALL f 1 a")
	fill := strings.Fields("SETRANGE big 9000000 x")
	for name, tt := range map[string]struct {
		flags   string
		queued  [][]string // behind INCR a
		between []string   // another client's, before EXEC
		ahead   []string   // another client's, whose entry is under way at EXEC
		want    string     // a, afterwards
	}{
		"memory fills":           {queued: [][]string{eval}, ahead: fill, want: "0"},
		"memory fills, function": {queued: [][]string{fcall}, ahead: fill, want: "0"},
		"script catches the lack of memory": {ahead: fill, want: "1",
			queued: [][]string{{"EVAL", "redis.pcall('INCR', KEYS[1])", "1", "a"}}},
		"function is loaded late": {queued: [][]string{simtest.LoadIncr(""), fcall}, want: "0"},
		"function begins to write": {flags: "'no-writes'", queued: [][]string{fcall},
			between: simtest.LoadIncr(""), want: "2"},
		"script exceeds its memory": {
			queued: [][]string{{"EVAL", "return #string.rep('x', 6e8)", "0"}}, want: "0"},
		"script fails by itself": {queued: [][]string{{"EVAL", "error('x')", "0"}}, want: "1"},
	} {
		t.Run(name, func(t *testing.T) {
			simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
				simtest.Do(t, c, 0, "SET", "a", "0")
				simtest.Do(t, c, 0, simtest.LoadIncr(tt.flags)...)
				conn := simtest.ConnectTo(t, c, 0)
				defer conn.Close()
				conn.Pipeline(append([][]string{{"MULTI"}, {"INCR", "a"}}, tt.queued...)...)
				if tt.between != nil {
					simtest.Do(t, c, 0, tt.between...)
				}
				var other sync.WaitGroup
				defer other.Wait()
				if tt.ahead != nil {
					c.SlowDisk(0, 20*time.Millisecond)
					other.Go(func() { c.Call(0, tt.ahead...) })
					time.Sleep(12 * time.Millisecond) // its entry is being written
				}
				r := conn.Do("EXEC")
				if got := simtest.Do(t, c, 0, "GET", "a"); got != tt.want ||
					(r.Err != nil) != (got == "0") {
					t.Errorf("a is %s, and EXEC answers %v, %v", got, r.Value, r.Err)
				}
			}, "--maxmemory", "8mb")
		})
	}
}

// A script is queued on a node that is about to lead, and the next command when it does. Libraries
// that read from replicas send READONLY on all their connections.
func TestTransactionAcrossAPromotion(t *testing.T) {
	for mode, keys := range map[string]string{"READONLY": "1", "READWRITE": "0"} {
		for next, want := range map[string]string{"INCR a": "2", "PUBLISH changed a": "1"} {
			simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
				conn := simtest.ConnectTo(t, c, 1)
				defer conn.Close()
				conn.Pipeline([]string{mode}, []string{"MULTI"},
					[]string{"EVAL", "return redis.call('INCR', 'a')", keys, "a"})
				simtest.HandOver(t, c, 1)
				conn.Do(strings.Fields(next)...)
				if r := conn.Do("EXEC"); simtest.Do(t, c, 1, "GET", "a") != want {
					t.Errorf("%s, %s: EXEC answers %v, %v", mode, next, r.Value, r.Err)
				}
			})
		}
	}
}

// Each script without declared keys is bound to a slot by itself.
func TestTransactionOfScriptsWithoutKeys(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		conn := simtest.ConnectTo(t, c, 0)
		defer conn.Close()
		const script = "return redis.call('INCR', ARGV[1])"
		conn.Pipeline([]string{"MULTI"}, []string{"EVAL", script, "0", "a"},
			[]string{"EVAL", script, "0", "b"})
		if r := conn.Do("EXEC"); r.Value.String() != "[1 1]" {
			t.Errorf("EXEC answers %v, %v", r.Value, r.Err)
		}
	})
}
