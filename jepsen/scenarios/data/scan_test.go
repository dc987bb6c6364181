package data

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// A cursor of the SCAN family goes on at the next master: what was there all the time is returned,
// while other keys or elements come and go. The master changes twice, by CLUSTER FAILOVER and
// because it is killed.
func TestScanAcrossFailover(t *testing.T) {
	for _, kind := range []scanned{
		{scan: "SCAN %s", add: "SET %s 1", remove: "DEL %s"},
		{scan: "HSCAN h %s", add: "HSET h %s 1", remove: "HDEL h %s"},
		{scan: "SSCAN s %s", add: "SADD s %s", remove: "SREM s %s"},
		{scan: "ZSCAN z %s", add: "ZADD z 1 %s", remove: "ZREM z %s"},
	} {
		name, _, _ := strings.Cut(kind.scan, " ")
		t.Run(name, func(t *testing.T) { simtest.Simulate(t, 3, 1, kind.acrossFailover) })
	}
}

// scanned has the formats of the commands that scan, add and remove keys, or elements.
type scanned struct{ scan, add, remove string }

func (s scanned) acrossFailover(t *testing.T, c *sim.Cluster) {
	const staying, failoverStep, killStep = 400, 5, 15
	master := c.Master(0)
	name := func(kind string, i int) string { return fmt.Sprintf("{%d}%s%d", i%3, kind, i) }
	words := func(format, arg string) []string { return strings.Fields(fmt.Sprintf(format, arg)) }
	add := func(name string) { simtest.Do(t, c, master, words(s.add, name)...) }
	awaitNext := func() {
		if !sim.Until(time.Minute, func() bool {
			return c.Master(0) >= 0 && c.Master(0) != master
		}) {
			t.Fatalf("nobody follows host %d as master", master)
		}
		master = c.Master(0)
	}
	missing := map[string]bool{}
	for i := range staying {
		add(name("goes", i))
		add(name("stays", i))
		missing[name("stays", i)] = true
	}
	step := 0
	for cursor := "0"; step == 0 || cursor != "0"; step++ {
		switch step {
		case failoverStep:
			simtest.Do(t, c, (master+1)%3, "CLUSTER", "FAILOVER")
			awaitNext()
		case killStep:
			c.Kill(master)
			awaitNext()
		case staying:
			t.Fatal("the scan does not end")
		}
		r := c.Call(master, append(words(s.scan, cursor), "COUNT", "20")...)
		if r.Err != nil {
			t.Fatalf("step %d: %v", step, r.Err)
		}
		cursor = r.Value.Array()[0].String()
		for _, found := range r.Value.Array()[1].Array() {
			delete(missing, found.String())
		}
		for i := step * 8; i < (step+1)*8; i++ {
			simtest.Do(t, c, master, words(s.remove, name("goes", i*7%staying))...)
			if i%2 == 0 {
				add(name("comes", i))
			}
		}
	}
	if step <= killStep || len(missing) > 0 {
		t.Errorf("after %d steps these were not returned: %v", step, missing)
	}
}
