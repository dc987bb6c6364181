package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// A cursor of SCAN or HSCAN goes on at the next master: what was there all the time is returned,
// while other keys and fields come and go. The master changes twice, by CLUSTER FAILOVER and
// because it is killed.
func TestScanAcrossFailover(t *testing.T) {
	for _, kind := range []scanned{
		{scan: []string{"SCAN"}, add: []string{"SET"}, remove: []string{"DEL"}},
		{scan: []string{"HSCAN", "h"}, add: []string{"HSET", "h"}, remove: []string{"HDEL", "h"}},
	} {
		t.Run(kind.scan[0], func(t *testing.T) { simulate(t, 3, 1, kind.acrossFailover) })
	}
}

// scanned is how the commands begin that scan, add and remove keys, or fields.
type scanned struct{ scan, add, remove []string }

func (s scanned) acrossFailover(t *testing.T, c *Cluster) {
	const staying, failoverStep, killStep = 400, 5, 15
	master := c.Master(0)
	name := func(kind string, i int) string { return fmt.Sprintf("{%d}%s%d", i%3, kind, i) }
	add := func(name string) { do(t, c, master, append(slices.Clone(s.add), name, "1")...) }
	awaitNext := func() {
		if !Until(time.Minute, func() bool { return c.Master(0) >= 0 && c.Master(0) != master }) {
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
			do(t, c, (master+1)%3, "CLUSTER", "FAILOVER")
			awaitNext()
		case killStep:
			c.Kill(master)
			awaitNext()
		case staying:
			t.Fatal("the scan does not end")
		}
		r := c.Call(master, append(slices.Clone(s.scan), cursor, "COUNT", "20")...)
		if r.Err != nil {
			t.Fatalf("step %d: %v", step, r.Err)
		}
		cursor = r.Value.Array()[0].String()
		for _, found := range r.Value.Array()[1].Array() {
			delete(missing, found.String())
		}
		for i := step * 8; i < (step+1)*8; i++ {
			do(t, c, master, append(slices.Clone(s.remove), name("goes", i*7%staying))...)
			if i%2 == 0 {
				add(name("comes", i))
			}
		}
	}
	if step <= killStep || len(missing) > 0 {
		t.Errorf("after %d steps these were not returned: %v", step, missing)
	}
}
