package simtest

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/resp/client"
)

// WithDelays runs f on two masters with a replica each, whose disks and links take time.
func WithDelays(t *testing.T, f func(t *testing.T, c *sim.Cluster, id func(int) string)) {
	Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		for i := range c.Hosts {
			c.SlowDisk(i, 3*time.Millisecond)
			for _, j := range c.AllBut(i) {
				c.Net.Delay(c.Name(i), c.Name(j), time.Millisecond)
			}
		}
		time.Sleep(2 * time.Second)
		f(t, c, func(h int) string { return string(c.Node(h).Self()) })
	})
}

// Command is one of an operator.
type Command struct {
	Host  int
	Words []string
}

// On returns a CLUSTER command for a host.
func On(host int, words ...string) Command {
	return Command{host, append([]string{"CLUSTER"}, words...)}
}

// Settled fails the test unless the cluster settles within a minute.
func Settled(t *testing.T, c *sim.Cluster) {
	t.Helper()
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
}

// HandOver makes a replica the master.
func HandOver(t *testing.T, c *sim.Cluster, replica int) {
	t.Helper()
	Do(t, c, replica, "CLUSTER", "FAILOVER")
	Settled(t, c)
}

// Restart starts hosts again.
func Restart(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	for _, h := range hosts {
		if err := c.Start(h); err != nil {
			t.Fatal(err)
		}
	}
}

// Bare runs f on hosts whose nodes are started and know nobody.
func Bare(t *testing.T, hosts int, f func(t *testing.T, c *sim.Cluster), args ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		logs := &LogBuffer{}
		c := sim.New(hosts, logs, args...)
		defer c.Close()
		defer func() {
			if t.Failed() {
				_, _ = tier.Log().Write(logs.All())
				t.Logf("the end of the nodes' logs:\n%s", logs.Tail())
			}
		}()
		for i := range hosts {
			if err := c.Start(i); err != nil {
				t.Fatal(err)
			}
		}
		f(t, c)
	})
}

// Do runs a command on host i and fails the test if it is refused.
func Do(t *testing.T, c *sim.Cluster, i int, words ...string) string {
	t.Helper()
	r := c.Call(i, words...)
	if r.Err != nil {
		t.Fatalf("host %d: %s: %v", i, strings.Join(words, " "), r.Err)
	}
	return r.Value.String()
}

// Refused runs a command on host i and fails the test unless its error has the text.
func Refused(t *testing.T, c *sim.Cluster, i int, text string, words ...string) {
	t.Helper()
	r := c.Call(i, words...)
	if r.Err == nil || !strings.Contains(r.Err.Error(), text) {
		t.Errorf("host %d: %s answered %q, %v; wanted an error with %q", i,
			strings.Join(words, " "), r.Value.String(), r.Err, text)
	}
}

// Together waits until all of hosts know n nodes in the same cluster.
func Together(t *testing.T, c *sim.Cluster, n int, hosts ...int) {
	t.Helper()
	if !sim.Until(20*time.Second, func() bool {
		for _, i := range hosts {
			m := c.Node(i).Map()
			if len(m.Nodes()) != n || m.ClusterID != c.Node(hosts[0]).Map().ClusterID {
				return false
			}
		}
		return true
	}) {
		t.Fatalf("hosts %v did not come together as %d nodes", hosts, n)
	}
}

// Meet returns while the join is still under way, so that the test can disturb it.
func Meet(t *testing.T, c *sim.Cluster, i, j int) {
	t.Helper()
	if err := c.Node(i).BeginMeeting(t.Context(), c.IP(j), sim.ClientPort, 0); err != nil {
		t.Fatalf("host %d meets host %d: %v", i, j, err)
	}
}

// Reader connects a client that reads on a replica.
func Reader(t *testing.T, c *sim.Cluster, replica int) *client.Conn {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(replica), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	conn.Do("READONLY")
	return conn
}

// ReplicateSoon repeats REPLICATE until it is accepted.
func ReplicateSoon(t *testing.T, c *sim.Cluster, h, master int) {
	t.Helper()
	Await(t, "REPLICATE", func() bool {
		return c.Call(h, "CLUSTER", "REPLICATE", string(c.Node(master).Self())).Err == nil
	})
}

// Sees waits until hosts agree on a new user of the cluster: it can change again, and all hear of
// it.
func Sees(t *testing.T, c *sim.Cluster, by int, name string, hosts ...int) {
	t.Helper()
	var err error
	if !sim.Until(20*time.Second, func() bool {
		err = c.Call(by, "ACL", "SETUSER", name, "on", "nopass", "~*", "+@all").Err
		return err == nil
	}) {
		t.Errorf("the cluster does not change: %v", err)
	}
	if !sim.Until(20*time.Second, func() bool {
		return !slices.ContainsFunc(hosts, func(h int) bool {
			return c.Call(h, "ACL", "GETUSER", name).Value.String() == ""
		})
	}) {
		t.Errorf("hosts %v have not all heard of a change", hosts)
	}
}

// Await waits up to a minute for something to happen.
func Await(t *testing.T, what string, done func() bool) {
	t.Helper()
	if !sim.Until(time.Minute, done) {
		t.Fatalf("%s: not within a minute", what)
	}
}

// Start brings hosts up and waits until all is well.
func Start(t *testing.T, c *sim.Cluster, hosts ...int) {
	t.Helper()
	Restart(t, c, hosts...)
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
	Verify(t, c)
}

// IncrScript adds one to its key.
const IncrScript = "return redis.call('INCR', KEYS[1])"

// LoadIncr is the command that makes IncrScript the function f.
func LoadIncr(flags string) []string {
	return []string{"FUNCTION", "LOAD", "REPLACE", "#!lua name=l\nredis.register_function{" +
		"function_name='f', flags={" + flags + "}, callback=function(KEYS) " + IncrScript + " end}"}
}

// ConnectTo opens a connection that lasts as long as the test.
func ConnectTo(t *testing.T, c *sim.Cluster, host int) *client.Conn {
	t.Helper()
	conn, err := client.Open(context.Background(), c.Dial, c.Addr(host), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// FailOverTo makes host i the master of slot 0, and waits until all nodes know it.
func FailOverTo(t *testing.T, c *sim.Cluster, i int) {
	t.Helper()
	Do(t, c, i, "CLUSTER", "FAILOVER")
	if !sim.Until(time.Minute, func() bool { return c.Master(0) == i }) {
		t.Fatalf("host %d does not become the master", i)
	}
	if err := c.Settle(time.Minute); err != nil {
		t.Fatal(err)
	}
}

// SetKeys writes n keys of the slot of {tag}, each after the one before is acknowledged.
func SetKeys(t *testing.T, c *sim.Cluster, host int, tag string, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		Do(t, c, host, "SET", "{"+tag+"}"+strconv.Itoa(i), strconv.Itoa(i))
	}
}

// SetKilobytes writes so many keys of a kilobyte to a master of all slots.
func SetKilobytes(t *testing.T, c *sim.Cluster, master, kilobytes int) {
	t.Helper()
	for i := range kilobytes {
		Do(t, c, master, "SET", strconv.Itoa(i), strings.Repeat("x", 1000))
	}
}
