package failover

import (
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A read that waits on a replica while the master's machine vanishes does not wait for longer than
// the group needs to have a new master.
func TestReplicaReadsWhenTheMasterVanishes(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, replica, limit = 0, 1, 2 * time.Second
		conn := simtest.Reader(t, c, replica)
		defer conn.Close()
		key := sim.KeyOf(0)
		simtest.Do(t, c, master, "SET", key, "x")
		if r := conn.Do("GET", key); r.Value.String() != "x" {
			t.Fatalf("GET answered %q, %v", r.Value, r.Err)
		}
		for other := range 3 {
			c.Net.CutBoth(c.Name(master), c.Name(other))
		}
		began := time.Now()
		for r := conn.Do("GET", key); r.Value.String() != "x"; r = conn.Do("GET", key) {
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(began); took > limit {
			t.Errorf("the replica was read again after %v", took)
		}
	})
}

// A replica that is behind answers a connection's later reads with what was acknowledged before
// they were sent, whatever it has learnt for the earlier ones.
func TestReplicaThatLagsReadsWhatIsAcknowledged(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		const master, replica = 0, 1
		c.Net.Delay(c.Name(master), c.Name(replica), 20*time.Millisecond)
		conn := simtest.Reader(t, c, replica)
		defer conn.Close()
		key := sim.KeyOf(0)
		for i := range 50 {
			want := strconv.Itoa(i)
			simtest.Do(t, c, master, "SET", key, want)
			for range 3 {
				if r := conn.Do("GET", key); r.Value.String() != want {
					t.Fatalf("GET answered %q, %v after SET %s", r.Value, r.Err, want)
				}
			}
		}
	})
}
