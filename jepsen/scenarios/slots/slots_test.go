package slots

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A command, a transaction and a script may use keys in several slots, if the
// configuration allows it. All is done or nothing, in whatever database, also when the master dies
// in the middle.
func TestKeysInSeveralSlots(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		ours := sim.KeysOf(2, slotmap.Range{Start: 0, End: sim.SlotCount/2 - 1})
		theirs := sim.KeysOf(2, slotmap.Range{Start: sim.SlotCount / 2, End: sim.SlotCount - 1})
		a, b, other := ours[0], ours[1], theirs[0]
		simtest.Do(t, c, 0, "MSET", a, "1", b, "2")
		simtest.Do(t, c, 0, "RENAME", a, b)
		const script = "return redis.call('MGET', KEYS[1], KEYS[2])[2]"
		if got := simtest.Do(t, c, 0, "EVAL", script, "2", a, b); got != "1" {
			t.Errorf("the script read %q", got)
		}
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		simtest.Do(t, c, 0, "MSET", a, "1", other, "1")
		simtest.Do(t, c, 0, "MSET", other, "1", a, "1")
		simtest.Refused(t, c, 0, "MOVED", "MSET", other, "1", theirs[1], "1")
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-allow-cross-slot", "no")
		simtest.Refused(t, c, 0, "CROSSSLOT", "MSET", a, "1", b, "1")
		simtest.Do(t, c, 0, "CONFIG", "SET", "cluster-allow-cross-slot", "yes")

		acked, died := 0, make(chan struct{})
		go func() {
			defer close(died)
			conn := inDatabase(t, c, 0)
			defer conn.Close()
			next := func() string { return strconv.Itoa(acked + 1) }
			for conn.Do("MSET", a, next(), b, next()).Outcome == client.Done {
				acked++
				time.Sleep(100 * time.Microsecond)
			}
		}()
		time.Sleep(100 * time.Millisecond)
		c.Kill(0)
		if <-died; acked < 10 {
			t.Errorf("%d writes before the master died", acked)
		}
		const slot = 0
		if !sim.Until(time.Minute, func() bool {
			return c.Master(slot) > 0 && c.Call(c.Master(slot), "GET", a).Err == nil
		}) {
			t.Fatal("no new master")
		}
		conn := inDatabase(t, c, c.Master(slot))
		defer conn.Close()
		both := conn.Do("MGET", a, b).Value.Array()
		if n := both[0].Integer(); n < acked || both[1].Integer() != n {
			t.Errorf("%d was acknowledged; after the failover there are %v", acked, both)
		}
		if got := simtest.Do(t, c, c.Master(slot), "GET", b); got != "1" {
			t.Errorf("database 0 has %q", got)
		}
		if err := c.Start(0); err != nil {
			t.Fatal(err)
		}
		if err := c.Settle(time.Minute); err != nil {
			t.Error(err)
		}
		simtest.Verify(t, c)
	}, "--cluster-allow-cross-slot", "yes")
}

// inDatabase opens a connection to a host and selects a database.
func inDatabase(t *testing.T, c *sim.Cluster, host int) *client.Conn {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(host), sim.TrafficTimeout)
	if err != nil {
		t.Error(err)
	}
	if r := conn.Do("SELECT", "5"); r.Err != nil {
		t.Error(r.Err)
	}
	return conn
}

// A script or function with the flag allow-cross-slot-keys may use all slots of its master. The
// keys that it declares must still be in one slot.
func TestScriptAllowsCrossSlotKeys(t *testing.T) {
	const (
		body    = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"
		flagged = "#!lua flags=allow-cross-slot-keys\n" + body
		reading = "#!lua flags=no-writes,allow-cross-slot-keys\nreturn redis.call('GET', ARGV[1])"
		library = "#!lua name=l\nlocal function f(KEYS, ARGV) " + body + ` end
			redis.register_function('plain', f)
			redis.register_function{function_name='f', callback=f, flags={'allow-cross-slot-keys'}}`
		oneSlot = "keys that do not hash to the same slot"
	)
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.UntilLevel(t, c, slotmap.NewestLevel)
		a, b, foreign := sim.KeyOf(0), sim.KeyOf(1), sim.KeyOf(sim.SlotCount-1)
		simtest.Do(t, c, 0, "FUNCTION", "LOAD", library)
		sha := simtest.Do(t, c, 0, "SCRIPT", "LOAD", flagged)
		for _, call := range [][2]string{{"EVAL", flagged}, {"EVALSHA", sha}, {"FCALL", "f"}} {
			simtest.Do(t, c, 0, call[0], call[1], "1", a, b)
			simtest.Refused(t, c, 0, "non local key", call[0], call[1], "1", a, foreign)
			simtest.Refused(t, c, 0, "CROSSSLOT", call[0], call[1], "2", a, b)
		}
		simtest.Refused(t, c, 0, oneSlot, "EVAL", "#!lua\n"+body, "1", a, b)
		simtest.Refused(t, c, 0, oneSlot, "FCALL", "plain", "1", a, b)

		conn, err := client.Open(t.Context(), c.Dial, c.Addr(0), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conn.Do("MULTI")
		conn.Do("EVALSHA", sha, "1", a, b)
		conn.Do("FCALL", "plain", "1", a, b)
		if got := conn.Do("EXEC").Value.String(); !strings.Contains(got, oneSlot) {
			t.Errorf("with and without the flag in one transaction: %v", got)
		}
		simtest.FailOverTo(t, c, 2)
		if got := simtest.Do(t, c, 2, "EVAL_RO", reading, "1", a, b); got != "4" {
			t.Errorf("the former replica has %q", got)
		}
		simtest.Verify(t, c)
	})
}
