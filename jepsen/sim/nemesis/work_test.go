package nemesis

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
)

// All workloads work in the simulated cluster, and their judges see it when writes are lost: the
// power fails, and in one of the two runs the operator has chosen not to sync.
func TestWorkloads(t *testing.T) {
	for _, sync := range []string{"always", "no"} {
		var work *Work
		simtest.Simulate(t, 1, 1, func(t *testing.T, c *sim.Cluster) {
			// With --appendfsync in its schedule the nemesis does not count the copies on disks.
			text := "cluster seed=1 hosts=1 masters=1 spares=0 trip=200us disk=0s --appendfsync " +
				sync + "\n"
			for _, name := range workloadNames() {
				text += "0s work - - 0s " + name + "\n"
			}
			for i := range 8 { // each takes a part of what was not synced, by chance
				text += fmt.Sprintf("%ds power 0 - 0s\n%[1]ds start 0 - 0s\n", i+1)
			}
			work = playText(t, c, text).work
			work.Stop()
			if err := work.ReadBack(); err != nil {
				t.Error(err)
			}
		}, "--appendfsync", sync)
		wrong, done := work.Judge()
		if sync == "always" && len(wrong) > 0 {
			t.Error(strings.Join(wrong, "\n"))
		}
		for _, name := range workloadNames() {
			if done[name] == 0 {
				t.Errorf("workload %s has done nothing", name)
			}
		}
		for _, name := range []string{"append", "script", "set", "counter"} {
			if sync == "no" && !slices.ContainsFunc(wrong, func(w string) bool {
				return strings.HasPrefix(w, "workload "+name+",")
			}) {
				t.Errorf("workload %s has not seen the loss", name)
			}
		}
	}
}

// The network breaks the connections of clients that wait, and the master lives on. Until it has
// their withdrawal in the log a push still serves them; later nothing is taken for them.
func TestBrokenConnectionsOfWaitingClients(t *testing.T) {
	var work *Work
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		text := "cluster seed=1 hosts=3 masters=1 spares=0 trip=2ms disk=100ms\n" +
			"0s pace - - 25ms\n0s work - - 0s queue\n"
		for i := range 100 { // further apart than the checker's patience
			text += fmt.Sprintf("%ds reset 0,1,2 client 0s\n", 3*(i+1))
		}
		work = playText(t, c, text).work
		work.Stop()
		if err := work.ReadBack(); err != nil {
			t.Error(err)
		}
	})
	wrong, done := work.Judge()
	if len(wrong) > 0 || done["queue"] == 0 {
		t.Errorf("%d operations were done:\n%s", done["queue"], strings.Join(wrong, "\n"))
	}
}
