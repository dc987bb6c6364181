package data

import (
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// DEBUG SET-ACTIVE-EXPIRE keeps keys that are past their time, hidden, until they are written, and
// RELOAD finds that a snapshot has all data.
func TestDebug(t *testing.T) {
	simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
		call := func(args ...string) string {
			t.Helper()
			r := c.Call(0, args...)
			if r.Outcome != client.Done {
				t.Fatalf("%q: %v", args, r.Err)
			}
			return r.Value.String()
		}
		expired := func() string { return c.Info(0, "expired_keys", "INFO", "stats") }
		call("DEBUG", "SET-ACTIVE-EXPIRE", "0")
		call("SET", "a", "x", "PX", "10")
		call("DEBUG", "POPULATE", "5000", "many")
		time.Sleep(time.Minute)
		if n := expired(); n != "0" {
			t.Errorf("%s keys were deleted though that is off", n)
		}
		if v := call("GET", "a"); v != "" {
			t.Errorf("GET answered %q", v)
		}
		if call("DEL", "a"); expired() != "1" {
			t.Errorf("%s keys were deleted", expired())
		}
		call("SET", "b", "x", "PX", "10")
		call("DEBUG", "SET-ACTIVE-EXPIRE", "1")
		if !sim.Until(time.Minute, func() bool { return expired() == "2" }) {
			t.Errorf("%s keys were deleted", expired())
		}
		before := call("DEBUG", "DIGEST")
		call("DEBUG", "RELOAD")
		if after := call("DEBUG", "DIGEST"); after != before || call("DBSIZE") != "5000" {
			t.Errorf("the digest was %s and is %s", before, after)
		}
	})
}
