package sim

import (
	"context"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
)

// reader connects a client that reads on a replica.
func (c *Cluster) reader(t *testing.T, replica int) *client.Conn {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(replica), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	conn.Do("READONLY")
	return conn
}

// A read that waits on a replica while the master's machine vanishes does not wait for longer than
// the group needs to have a new master.
func TestReplicaReadsWhenTheMasterVanishes(t *testing.T) {
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		const master, replica, limit = 0, 1, 2 * time.Second
		conn := c.reader(t, replica)
		defer conn.Close()
		key := keyOf(0)
		do(t, c, master, "SET", key, "x")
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
	simulate(t, 3, 1, func(t *testing.T, c *Cluster) {
		const master, replica = 0, 1
		c.Net.Delay(c.Name(master), c.Name(replica), 20*time.Millisecond)
		conn := c.reader(t, replica)
		defer conn.Close()
		key := keyOf(0)
		for i := range 50 {
			want := strconv.Itoa(i)
			do(t, c, master, "SET", key, want)
			for range 3 {
				if r := conn.Do("GET", key); r.Value.String() != want {
					t.Fatalf("GET answered %q, %v after SET %s", r.Value, r.Err, want)
				}
			}
		}
	})
}
