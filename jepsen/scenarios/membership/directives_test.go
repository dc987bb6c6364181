package membership

import (
	"regexp"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/server/config"
)

// ends returns the least and the greatest value that a directive takes, nothing if it is no number.
func ends(name string) []string {
	limits := regexp.MustCompile(`must be between (\S+) and (\S+) inclusive`)
	var taken []string
	for _, v := range []string{"-9223372036854775808", "0", "9223372036854775807",
		"18446744073709551615"} {
		_, _, err := config.Parse([]string{"--" + name, v}, nil)
		if err == nil {
			taken = append(taken, v)
		} else if m := limits.FindStringSubmatch(err.Error()); m != nil {
			return m[1:]
		}
	}
	return taken
}

// Whatever number a directive takes, a node serves with it, from its start on and after CONFIG SET.
func TestDirectivesAtTheirEnds(t *testing.T) {
	elsewhere := map[string]bool{ // given by the simulation, or no number of anything
		"port": true, "cluster-port": true, "tls-port": true,
	}
	for _, name := range config.Default().Names() {
		v, _ := config.Default().Value(name)
		if _, err := strconv.ParseUint(v, 10, 64); err != nil || elsewhere[name] {
			continue
		}
		for _, end := range ends(name) {
			t.Run(name+"="+end, func(t *testing.T) {
				simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
					serves(t, c)
				}, "--"+name, end)
				simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
					if c.Call(0, "CONFIG", "SET", name, end).Err == nil {
						time.Sleep(time.Second)
						serves(t, c)
					}
				})
			})
		}
	}
}

// With the numbers that Raft is given a cluster fails over, takes members back that were away, and
// comes up again.
func TestRaftDirectivesAtTheirEnds(t *testing.T) {
	for _, name := range []string{"cluster-node-timeout", "raft-snapshot-entries",
		"raft-trailing-entries"} {
		for _, end := range ends(name) {
			t.Run(name+"="+end, func(t *testing.T) {
				patience := time.Minute
				if ms, _ := strconv.Atoi(end); name == "cluster-node-timeout" {
					patience += 2 * time.Duration(ms) * time.Millisecond
				}
				simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
					survives(t, c, patience)
				},
					"--"+name, end)
			})
		}
	}
}

// survives kills the master, lets its successor go on, and then kills everybody.
func survives(t *testing.T, c *sim.Cluster, patience time.Duration) {
	t.Helper()
	write := func(value string) {
		t.Helper()
		if !sim.Until(patience, func() bool {
			master := c.Master(0)
			return master >= 0 && c.Call(master, "SET", sim.KeyOf(0), value).Err == nil
		}) {
			t.Fatalf("nobody takes %q", value)
		}
	}
	time.Sleep(10 * time.Second) // what forming the cluster has left to do
	healthy := c.Node(0).Map().Version
	time.Sleep(time.Minute)
	if now := c.Node(0).Map().Version; now != healthy {
		t.Errorf("%d changes of the map in a minute in which nothing happened", now-healthy)
	}
	write("first")
	old := c.Master(0)
	c.Kill(old)
	for i := range 50 {
		write(strconv.Itoa(i))
	}
	if err := c.Start(old); err != nil {
		t.Fatal(err)
	}
	if err := c.Settle(patience); err != nil {
		t.Fatal(err)
	}
	c.KillAll()
	for i := range c.Hosts {
		if err := c.Start(i); err != nil {
			t.Fatal(err)
		}
	}
	if !sim.Until(patience, func() bool { return c.Master(0) >= 0 }) {
		t.Fatal("no master after all were killed")
	}
	if got := c.Call(c.Master(0), "GET", sim.KeyOf(0)).Value.String(); got != "49" {
		t.Errorf("%q is read after the restart", got)
	}
}

// serves writes, restarts the node, and reads.
func serves(t *testing.T, c *sim.Cluster) {
	t.Helper()
	if !sim.Until(time.Minute, func() bool { return c.Call(0, "SET", "k", "v").Err == nil }) {
		t.Fatalf("SET: %v", c.Call(0, "SET", "k", "v").Err)
	}
	c.Stop(0)
	if err := c.Start(0); err != nil {
		t.Fatal(err)
	}
	if !sim.Until(time.Minute, func() bool { return c.Call(0, "GET", "k").Value.String() == "v" }) {
		t.Fatalf("GET: %v", c.Call(0, "GET", "k"))
	}
}
