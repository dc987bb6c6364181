package recovery

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// The metadata majority is lost in the midst of a change of the cluster.

// A migration has come to one of its steps. With "unheard" the survivors' metadata logs stand
// still, so that only the groups' logs know of the migration.
func TestMajorityIsLostDuringAMigration(t *testing.T) {
	for i, who := range []string{"source", "target", "both", "neither", "both, unheard"} {
		for j, step := range migrate.Steps() {
			if step == migrate.StepPiece || step == migrate.StepStaged ||
				!tier.Long() && (i+j)%5 != 0 {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s", who, step), func(t *testing.T) {
				simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
					loseDuringMigration(t, c, who, step)
				})
			})
		}
	}
}

func loseDuringMigration(t *testing.T, c *sim.Cluster, who string, step migrate.Step) {
	check, moving := simtest.Watch(t, c), simtest.MovingSlots()
	source, target := c.Master(moving.Start), simtest.OtherMaster(c)
	masters := map[string][]int{"source": {source}, "target": {target}, "neither": nil}[who]
	if strings.HasPrefix(who, "both") {
		masters = []int{source, target}
	}
	lost := metaMajority(t, c, masters, source, target)
	left := c.AllBut(lost...)
	resume := make(chan struct{})
	if strings.HasSuffix(who, "unheard") {
		for _, h := range left {
			c.Hosts[h].Disk.SetFault(func(what, name string) error {
				if what == "log" && strings.HasPrefix(name, "meta-") {
					<-resume
				}
				return nil
			})
		}
		simtest.Await(t, "a lost node leads the metadata group", func() bool {
			_ = c.Call(source, "CLUSTER", "BUMPEPOCH")
			return slices.ContainsFunc(lost, c.LeadsMeta)
		})
	}
	simtest.Strike(t, c, step, lost)
	simtest.LoseNow(c, lost...)
	close(resume)
	simtest.Recover(t, c, left[0], lost...)
	check()
}

// A join, a REPLICATE or a FORGET has come to one of the writes that it causes in metadata logs.
// Host 5 is the subject, and is lost with the majority or not.
func TestMajorityIsLostDuringAChangeOfMembers(t *testing.T) {
	for i, change := range []string{"join", "REPLICATE", "FORGET"} {
		for j, subjectIsLost := range []bool{false, true} {
			for at := 1; at < 30; at += 2 {
				if !tier.Long() && (at/2+i+3*j)%7 != 0 {
					continue
				}
				name := fmt.Sprintf("%s/subject lost=%t/write %d", change, subjectIsLost, at)
				t.Run(name, func(t *testing.T) {
					simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
						loseDuringChange(t, c, change, subjectIsLost, at)
					})
				})
			}
		}
	}
}

func loseDuringChange(t *testing.T, c *sim.Cluster, change string, subjectIsLost bool, at int) {
	const subject = 5
	command := simtest.On(subject, "REPLICATE", string(c.ID(0)))
	switch change {
	case "FORGET":
		command = simtest.On(0, "FORGET", string(c.ID(subject)))
	case "join":
		simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(c.ID(subject)))
		simtest.Await(t, "five nodes vote", func() bool { return len(c.MetaVoters()) == 5 })
		command = simtest.On(subject, "MEET", c.IP(0), strconv.Itoa(sim.ClientPort))
	}
	check := simtest.Watch(t, c)
	lost := []int{2, 3, 4} // the masters stay, and lose their majorities
	if subjectIsLost {
		lost = append(lost, subject)
	}
	var seen atomic.Int32
	for _, host := range c.Hosts {
		host.Disk.SetFault(func(what, name string) error {
			if what == "log" && strings.HasPrefix(name, "meta-") && int(seen.Add(1)) == at {
				for _, h := range lost {
					c.Crash(h)
				}
			}
			return nil
		})
	}
	t.Log(c.Call(command.Host, command.Words...).Err)
	sim.Until(5*time.Second, func() bool { return int(seen.Load()) >= at })
	simtest.LoseNow(c, lost...)
	_, refusal := c.Prepare(1, nil, "METADATA")
	mustFail(t, refusal, "no answer from")
	named := slices.DeleteFunc(simtest.IDs(c, c.AllBut()...), func(id slotmap.NodeID) bool {
		return !strings.Contains(refusal.Error(), string(id))
	})
	p, err := c.Prepare(1, named, "METADATA")
	if err != nil {
		t.Fatal(err)
	}
	simtest.Commit(t, c, p)
	time.Sleep(5 * time.Second)
	if c.Node(subject) != nil && (clusterOf(c, subject) != p.ID || c.Node(subject).Err() != nil) {
		simtest.LoseNow(c, subject) // it has left, or never joined
	}
	check()
}
