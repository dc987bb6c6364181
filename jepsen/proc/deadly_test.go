package proc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// TestDeadlyEntry: an entry at which every process overflows its stack. Started again and again, as
// by systemd, the node is held, and tells its clients the way out. After a recovery what was
// acknowledged before is there.
func TestDeadlyEntry(t *testing.T) {
	t.Setenv("REDOUBT_TEST_DEADLY_ENTRY", "deadly")
	c := cluster(t, 3, 0)
	settle(t, c)
	const key = "{a}deadly"
	node := -1
	for i := range c.Len() {
		if c.Call(i, "SET", "{a}fine", "1").Outcome == client.Done {
			node = i
		}
	}
	if node < 0 {
		t.Fatal("nobody takes the key")
	}
	if r := c.Call(node, "SET", key, "1"); r.Outcome == client.Done {
		t.Fatalf("the node did not die: %v", r.Value)
	}
	supervised := func(what string, done func() bool) {
		t.Helper()
		if !Until(2*time.Minute, func() bool {
			if !c.Running(node) {
				if err := c.Launch(node); err != nil {
					t.Fatal(err)
				}
			}
			return done()
		}) {
			t.Fatalf("never: %s", what)
		}
	}
	set := func() error { return c.Call(node, "SET", "{a}fine", "2").Err }
	supervised("the way out", func() bool {
		return strings.Contains(fmt.Sprint(set()), "CLUSTER RECOVER")
	})
	if got := c.Info(node, "raft_held_entry", "INFO", "everything"); got == "" || got == "0" {
		t.Errorf("raft_held_entry is %q", got)
	}
	var plan client.Reply
	supervised("a plan", func() bool {
		plan = c.Call(node, "CLUSTER", "RECOVER", "PREPARE")
		return plan.Err == nil
	})
	id, _, _ := strings.Cut(strings.TrimPrefix(plan.Value.Array()[0].String(), "plan "), ":")
	if err := c.Call(node, "CLUSTER", "RECOVER", "COMMIT", id).Err; err != nil {
		t.Fatal(err)
	}
	supervised("service", func() bool { return set() == nil })
	if got := c.Call(node, "EXISTS", key, "{a}fine").Value.String(); got != "1" {
		t.Errorf("%s of both keys are there", got)
	}
}

// A script or a function writes, and then never ends. Others get BUSY until it is killed. Then no
// member has its writes, and the same master goes on.
func TestRunawayScript(t *testing.T) {
	const body = "redis.call('SET', '{k}new', 1) redis.call('INCR', '{k}old') while true do end"
	c := oneGroup(t, serverBinary(t), 3, "--busy-reply-threshold", "100",
		"--enable-debug-command", "yes")
	master := c.master(-1)
	runs, other := dialRaw(t, c.Addr(master)), dialRaw(t, c.Addr(master))
	other.want("$l", "FUNCTION", "LOAD",
		"#!lua name=l\nredis.register_function('f', function() "+body+" end)")
	other.want("+OK", "SET", "{k}old", "7")
	for _, tt := range []struct{ kind, call string }{
		{"SCRIPT", request("EVAL", body, "2", "{k}new", "{k}old")},
		{"FUNCTION", request("FCALL", "f", "2", "{k}new", "{k}old")},
	} {
		runs.send(tt.call)
		if !Until(time.Minute, func() bool { return c.Call(master, "PING").Err != nil }) {
			t.Fatalf("%s: the master is not busy", tt.kind)
		}
		busy := "-BUSY Redis is busy running a script. You can only call " + tt.kind +
			" KILL or SHUTDOWN NOSAVE."
		other.want(busy, "GET", "{k}new")
		other.want(busy, "SET", "refused", "1")
		other.want(busy, "SHUTDOWN", "SAVE")
		other.want("+OK", tt.kind, "KILL")
		if got, err := runs.reply(); !strings.HasPrefix(got, "-ERR Script killed by user") {
			t.Fatalf("%s: its client gets %q, %v", tt.kind, got, err)
		}
		other.want("$-1", "GET", "{k}new")
		other.want("$-1", "GET", "refused")
		other.want("$7", "GET", "{k}old")
		runs.want("+OK", "SET", "later", tt.kind) // a replica that lags has another digest
		awaitSameDigests(t, c)
	}
}

// awaitSameDigests waits until all nodes have the same keys.
func awaitSameDigests(t *testing.T, c *Cluster) {
	t.Helper()
	digests := make([]string, c.Len())
	if !Until(time.Minute, func() bool {
		same := true
		for i := range digests {
			r := c.Call(i, "DEBUG", "DIGEST")
			digests[i] = r.Value.String()
			same = same && r.Err == nil && digests[i] == digests[0]
		}
		return same
	}) {
		t.Fatalf("the digests are %q", digests)
	}
}
