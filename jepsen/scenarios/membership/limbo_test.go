package membership

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A node that is forgotten while it is down finds out when it is back: no leader tells it,
// since it is in nobody's configuration any more.
func TestForgetWhileAway(t *testing.T) {
	simtest.Simulate(t, 4, 3, func(t *testing.T, c *sim.Cluster) {
		id := string(c.Node(3).Self())
		c.Kill(3)
		time.Sleep(5 * time.Second)
		simtest.Do(t, c, 1, "CLUSTER", "FORGET", id)
		if err := c.Start(3); err != nil {
			t.Fatal(err)
		}
		if !sim.Until(20*time.Second, func() bool { return len(c.Node(3).Map().Nodes()) == 1 }) {
			t.Fatalf("the forgotten node still believes to be in a cluster of %d nodes",
				len(c.Node(3).Map().Nodes()))
		}
		simtest.Meet(t, c, 3, 0)
		simtest.Together(t, c, 4, 0, 1, 2, 3)
	})
}

// A node whose disk is lost right after others have joined its cluster comes back to them, and is
// not a cluster of its own. As soon as no node shows anything in raft_pending, the others have
// votes in the metadata group, and can take back whoever it is, the only one that voted before too.
func TestWipeRightAfterTheMeeting(t *testing.T) {
	// Each of the two promotions waits for one request to the learner, rarely for two. Raft sends
	// one after 20 to 40 ms, and the leader looks for the answer every 10 ms.
	// By chance these waits may add up, so one of the nine meetings may take longer than usual.
	const usual, limit = 150 * time.Millisecond, 250 * time.Millisecond
	slow := 0
	for run := range 9 {
		lost := run % 3
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			for i := range 3 {
				simtest.Do(t, c, i, "CLUSTER", "ADDSLOTSRANGE", []string{"0", "6000", "12000"}[i],
					[]string{"5999", "11999", "16383"}[i])
			}
			simtest.Meet(t, c, 1, 0)
			simtest.Meet(t, c, 2, 0)
			for !c.All(func(i int) bool { return len(c.Node(i).Map().Nodes()) == 3 }) {
				time.Sleep(time.Millisecond)
			}
			met := time.Now()
			for !c.All(func(i int) bool {
				pending := c.Info(i, "raft_pending", "INFO", "raft")
				return pending == "" || strings.Contains(pending, "level") // that may still rise
			}) {
				time.Sleep(time.Millisecond)
			}
			took := time.Since(met)
			if took > usual {
				slow++
			}
			if took > limit {
				t.Errorf("for %v the cluster depended on one node", took)
			}
			id := c.Node(lost).Self()
			c.Kill(lost)
			c.Wipe(lost, false)
			if err := c.Start(lost); err != nil {
				t.Fatal(err)
			}
			if !sim.Until(20*time.Second, func() bool {
				return c.All(func(i int) bool {
					return c.Node(i).Map().ByServerID(c.Node(lost).ServerID()) != nil
				})
			}) {
				t.Errorf("host %d has not come back to the others", lost)
			}
			if c.Node(lost).Self() != id {
				t.Errorf("it came back as %s, it was %s", c.Node(lost).Self(), id)
			}
		})
	}
	if slow > 1 {
		t.Errorf("%d times the cluster depended on one node for more than %v", slow, usual)
	}
}

// The answer to a request to join is lost at any moment: afterwards the node is a member
// or alone, and both sides say the same. It does not take slots meanwhile.
func TestJoinAnswerLost(t *testing.T) {
	lost := 0
	for at := 5 * time.Millisecond; at <= 200*time.Millisecond; at += 5 * time.Millisecond {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Meet(t, c, 1, 0)
			simtest.Together(t, c, 2, 0, 1)
			for _, i := range []int{0, 1} {
				c.Net.Delay(c.Name(i), c.Name(2), 10*time.Millisecond)
				c.Net.Delay(c.Name(2), c.Name(i), 10*time.Millisecond)
			}
			before := c.Node(2).Map().ClusterID
			time.Sleep(time.Second)
			go func() {
				time.Sleep(at)
				c.Isolate(2)
			}()
			simtest.Meet(t, c, 2, 0)
			time.Sleep(20 * time.Second) // it gives up, if it may
			member := func() bool { return c.Node(0).Map().Node(c.Node(2).Self()) != nil }
			if moved := c.Node(2).Map().ClusterID != before; member() && !moved {
				lost++
				simtest.Refused(t, c, 2, "joining", "CLUSTER", "ADDSLOTS", "1")
			}
			c.Net.HealAll()
			var why string
			if !sim.Until(20*time.Second, func() bool {
				alone := len(c.Node(2).Map().Nodes()) == 1
				why = fmt.Sprintf("member %v, alone %v", member(), alone)
				return member() != alone
			}) {
				t.Errorf("cut off %v after MEET: %s", at, why)
			}
		})
	}
	if lost == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// The answer to a request to join is lost, and the node that was asked moves into another cluster
// itself: its own ended with that, and so whoever asked is certainly not in it, and goes on.
func TestContactMovesAway(t *testing.T) {
	moved := 0
	for at := 140 * time.Millisecond; at <= 190*time.Millisecond; at += 2 * time.Millisecond {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			simtest.Meet(t, c, 1, 3)
			simtest.Together(t, c, 2, 1, 3)
			contact, joiner := 0, 2
			if c.Node(contact).Self() > c.Node(joiner).Self() {
				contact, joiner = joiner, contact
			}
			asked := c.Node(contact).Map().ClusterID
			for _, peer := range []int{joiner, 1} {
				c.Net.Delay(c.Name(contact), c.Name(peer), 10*time.Millisecond)
				c.Net.Delay(c.Name(peer), c.Name(contact), 10*time.Millisecond)
			}
			// refused if it has taken the joiner in before
			go c.Call(contact, "CLUSTER", "MEET", c.Name(1), "7000")
			go func() {
				time.Sleep(at)
				c.Isolate(joiner)
			}()
			simtest.Meet(t, c, joiner, contact)
			time.Sleep(20 * time.Second) // the meeting gives up; a join of unknown outcome does not
			pending := strings.Contains(fmt.Sprint(c.Call(joiner, "CLUSTER", "ADDSLOTS", "1").Err),
				"joining")
			if pending && c.Node(contact).Map().ClusterID != asked {
				moved++
			}
			c.Net.HealAll()
			if !sim.Until(20*time.Second, func() bool {
				return c.Call(joiner, "CLUSTER", "ADDSLOTS", "2").Err == nil
			}) {
				t.Errorf("cut off %v after MEET: host %d still believes to be on its way into a "+
					"cluster that has ended", at, joiner)
			}
			if pending {
				simtest.Together(t, c, len(c.Node(contact).Map().Nodes()), joiner, contact)
			}
		})
	}
	if moved == 0 {
		t.Error("nobody moved while an answer was awaited: the test shows nothing")
	}
}

// A node loses its disk, asks to be known under a new name, and loses its disk again before it
// hears the answer: it comes back all the same, whether its request arrived or not, and whether the
// new name had a vote already: never beside the old one's, since two lost votes of four are more
// than a group can bear.
func TestWipedAgainWhileItRejoins(t *testing.T) {
	for _, after := range []time.Duration{10, 20, 30, 40, 50, 60, 80, 100, 125, 150, 200, 300} {
		simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
			for i := range 4 {
				for j := range 4 {
					if i != j {
						c.Net.Delay(c.Name(i), c.Name(j), 10*time.Millisecond)
					}
				}
			}
			for _, pause := range []time.Duration{after * time.Millisecond, 0} {
				c.Kill(3)
				c.Wipe(3, false)
				if err := c.Start(3); err != nil {
					t.Fatal(err)
				}
				time.Sleep(pause)
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Errorf("wiped again after %v: %v", after*time.Millisecond, err)
			}
			simtest.Verify(t, c)
		})
	}
}

// lostAnswer lets a host ask another one to take it in and cuts it off from everybody before it
// hears the answer; it reports whether the host waits for one.
func lostAnswer(t *testing.T, c *sim.Cluster, joiner, contact int, at time.Duration) (waits bool) {
	t.Helper()
	c.Net.Delay(c.Name(contact), c.Name(joiner), 10*time.Millisecond)
	c.Net.Delay(c.Name(joiner), c.Name(contact), 10*time.Millisecond)
	time.Sleep(time.Second)
	go func() {
		time.Sleep(at)
		c.Isolate(joiner)
	}()
	simtest.Meet(t, c, joiner, contact)
	time.Sleep(20 * time.Second) // the meeting gives up; a join of unknown outcome does not
	return strings.Contains(fmt.Sprint(c.Call(joiner, "CLUSTER", "BUMPEPOCH").Err), "joining")
}

// The node that was asked to take another one in is reset, or replaced by a new one, before its
// answer arrives. Its cluster goes on without it, and the joiner finds it there.
func TestContactIsReplaced(t *testing.T) {
	waited := 0
	for at := 100 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		for _, replace := range []bool{false, true} {
			simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
				simtest.Meet(t, c, 1, 0)
				simtest.Meet(t, c, 3, 0)
				simtest.Together(t, c, 3, 0, 1, 3)
				if !lostAnswer(t, c, 2, 0, at) {
					return
				}
				waited++
				if replace {
					id := c.Node(0).Self()
					c.Kill(0)
					c.Wipe(0, true)
					if err := c.Start(0); err != nil {
						t.Fatal(err)
					}
					simtest.Do(t, c, 1, "CLUSTER", "FORGET", string(id))
				} else {
					simtest.Do(t, c, 0, "CLUSTER", "RESET")
				}
				c.Net.HealAll()
				simtest.Together(t, c, 3, 1, 2, 3)
			})
		}
	}
	if waited == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// All nodes of the cluster get new addresses before the answer arrives. The joiner finds them by
// their names.
func TestAllMoveDuringAJoin(t *testing.T) {
	waited := 0
	for at := 100 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Meet(t, c, 1, 0)
			simtest.Together(t, c, 2, 0, 1)
			if !lostAnswer(t, c, 2, 0, at) {
				return
			}
			waited++
			simtest.MoveAll(t, c, 0, 1)
			c.Net.HealAll()
			simtest.Together(t, c, 3, 0, 1, 2)
		}, "--cluster-announce-hostname", sim.Itself+sim.Domain)
	}
	if waited == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// The only node of the cluster that was asked is reset: that cluster has ended, whether it had
// taken the joiner in or not.
func TestContactEndsItsCluster(t *testing.T) {
	waited := 0
	for at := 100 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			joiner, contact := 0, 1
			if c.Node(joiner).Self() < c.Node(contact).Self() {
				joiner, contact = contact, joiner
			}
			if !lostAnswer(t, c, joiner, contact, at) {
				return
			}
			waited++
			if id := c.Node(joiner).Self(); c.Node(contact).Map().Node(id) != nil {
				simtest.Do(t, c, contact, "CLUSTER", "FORGET", string(id))
			}
			simtest.Do(t, c, contact, "CLUSTER", "RESET")
			c.Net.HealAll()
			simtest.Together(t, c, 2, joiner, contact)
		})
	}
	if waited == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// Nobody of the cluster that was asked is there any more: the operator ends the join. The node has
// kept what it had, and can join another cluster, but not that one as long as it is listed there.
func TestOperatorEndsAJoin(t *testing.T) {
	waited := 0
	for at := 100 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Do(t, c, 2, "SET", "a", "1")
			simtest.Meet(t, c, 1, 0)
			simtest.Together(t, c, 2, 0, 1)
			if !lostAnswer(t, c, 2, 0, at) {
				return
			}
			waited++
			simtest.Refused(t, c, 2, "CLUSTER FORGET "+string(c.Node(0).Self()), "CLUSTER",
				"DELSLOTS", "1")
			simtest.Do(t, c, 2, "CLUSTER", "FORGET", string(c.Node(0).Self()))
			simtest.Do(t, c, 2, "CLUSTER", "DELSLOTS", "1")
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTS", "1")
			c.Net.HealAll()
			if got := simtest.Do(t, c, 2, "GET", "a"); got != "1" {
				t.Errorf("the key is %q", got)
			}
			listed := c.Node(0).Map().Node(c.Node(2).Self()) != nil
			simtest.Meet(t, c, 2, 0)
			time.Sleep(10 * time.Second)
			if joined := len(c.Node(2).Map().Nodes()) > 1; joined == listed {
				t.Errorf("listed by the other cluster: %v, joined it: %v", listed, joined)
			}
			if listed {
				simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(c.Node(2).Self()))
				simtest.Do(t, c, 0, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
				if got := simtest.Do(t, c, 2, "GET", "a"); got != "1" {
					t.Errorf("the key is %q after the other cluster has forgotten the node", got)
				}
				simtest.Meet(t, c, 2, 3)
				simtest.Together(t, c, 2, 2, 3)
			}
		})
	}
	if waited == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// A join was given up although the cluster had taken the node in, and the node got slots and keys
// after that. Then it joins again, by a member that was cut off all the time and does not know that
// the node is listed: it may not get back what it had when it joined first.
func TestJoinAgainByAnOldMap(t *testing.T) {
	waited := 0
	for at := 150 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
			const contact, behind, joiner = 0, 2, 3
			simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTSRANGE", "0", "99")
			simtest.Meet(t, c, 1, 0)
			simtest.Meet(t, c, 2, 0)
			simtest.Together(t, c, 3, 0, 1, 2)
			time.Sleep(time.Second)
			c.Isolate(behind)
			if !lostAnswer(t, c, joiner, contact, at) ||
				c.Node(contact).Map().Node(c.Node(joiner).Self()) == nil {
				return
			}
			waited++
			simtest.Do(t, c, joiner, "CLUSTER", "FORGET", string(c.Node(contact).Self()))
			simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTSRANGE", "100", "16383")
			simtest.Do(t, c, joiner, "SET", "a", "1") // slot 15495
			c.Net.HealBoth(c.Name(joiner), c.Name(behind))
			go func() {
				time.Sleep(2 * time.Second)
				c.Net.HealAll()
			}()
			simtest.Meet(t, c, joiner, behind)
			time.Sleep(20 * time.Second)
			if r := c.Call(joiner, "GET", "a"); r.Value.String() != "1" {
				t.Errorf("cut off %v after MEET: the key is %q, %v", at, r.Value, r.Err)
			}
		})
	}
	if waited == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// A node with slots joins, loses its disk before it hears that it was taken in, and is alone again.
// The others can forget what it was, and take it in.
func TestJoinerLosesItsDisk(t *testing.T) {
	lost := 0
	for at := 5 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			simtest.Meet(t, c, 1, 0)
			simtest.Together(t, c, 2, 0, 1)
			simtest.Do(t, c, 2, "CLUSTER", "ADDSLOTSRANGE", "0", "100")
			id := string(c.Node(2).Self())
			waits := lostAnswer(t, c, 2, 0, at)
			c.Kill(2)
			c.Wipe(2, false)
			c.Net.HealAll()
			if err := c.Start(2); err != nil {
				t.Fatal(err)
			}
			time.Sleep(5 * time.Second)
			if !waits || c.Node(0).Map().Node(c.Node(2).Self()) == nil {
				return
			}
			lost++
			simtest.Do(t, c, 0, "CLUSTER", "FORGET", id)
			simtest.Meet(t, c, 2, 0)
			simtest.Together(t, c, 3, 0, 1, 2)
		})
	}
	if lost == 0 {
		t.Error("no answer was lost: the test shows nothing")
	}
}

// A node with all slots is upgraded while it does not know that a cluster has added it. The join
// ends, and then the level rises.
func TestJoinerIsUpgraded(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const joiner = 2
		restart := func(newest slotmap.Level) {
			c.KillAll()
			for _, h := range c.Hosts {
				h.Newest = newest
			}
			simtest.Restart(t, c, c.AllBut()...)
		}
		restart(slotmap.BaseLevel)
		simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		simtest.Meet(t, c, 1, 0)
		simtest.Together(t, c, 2, 0, 1)
		c.Net.Delay(c.Name(0), c.Name(joiner), 100*time.Millisecond) // longer than a poll
		if err := c.Node(joiner).BeginMeeting(t.Context(), c.IP(0), sim.ClientPort, 0); err != nil {
			t.Fatal(err)
		}
		simtest.Together(t, c, 3, 0)
		if len(c.Node(joiner).Map().Nodes()) != 1 {
			t.Fatal("the answer was not lost: the test shows nothing")
		}
		restart(slotmap.NewestLevel)
		simtest.Together(t, c, 3, 0, 1, joiner)
		simtest.Await(t, "the level rises", func() bool {
			return c.Node(joiner).Map().Level == slotmap.NewestLevel
		})
	})
}

// A join of unknown outcome is over when the cluster that was asked has ended, even if the joiner
// cannot follow its contact. It does not hold back a cluster that the joiner founds later.
func TestJoinEndsWithTheCluster(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		byID := slices.SortedFunc(slices.Values(c.AllBut()), func(a, b int) int {
			return cmp.Compare(c.Node(a).Self(), c.Node(b).Self())
		})
		contact, joiner, third := byID[0], byID[1], byID[2]
		restart := func(newest slotmap.Level) {
			c.Kill(joiner, third)
			c.Hosts[joiner].Newest, c.Hosts[third].Newest = newest, newest
			simtest.Restart(t, c, joiner, third)
		}
		restart(slotmap.BaseLevel)
		c.Net.Delay(c.Name(contact), c.Name(joiner), 100*time.Millisecond) // longer than a poll
		if err := c.Node(joiner).BeginMeeting(t.Context(), c.IP(contact), sim.ClientPort, 0); err !=
			nil {
			t.Fatal(err)
		}
		simtest.Together(t, c, 2, contact)
		id := c.Node(joiner).Self()
		if len(c.Node(joiner).Map().Nodes()) != 1 {
			t.Fatal("the answer was not lost: the test shows nothing")
		}
		c.Kill(joiner)
		simtest.Do(t, c, contact, "CLUSTER", "FORGET", string(id))
		simtest.Do(t, c, contact, "CLUSTER", "RESET")
		simtest.Do(t, c, contact, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		rises := func(i int) func() bool {
			return func() bool { return c.Node(i).Map().Level == slotmap.NewestLevel }
		}
		simtest.Await(t, "the contact's level is too high for the joiner", rises(contact))
		simtest.Restart(t, c, joiner)
		takesChanges := func() bool { return c.Call(joiner, "CLUSTER", "BUMPEPOCH").Err == nil }
		simtest.Await(t, "the join is over", takesChanges)
		simtest.Meet(t, c, third, joiner)
		simtest.Together(t, c, 2, joiner, third)
		restart(slotmap.NewestLevel)
		simtest.Await(t, "the level rises", rises(joiner))
		simtest.Await(t, "the joiner takes changes", takesChanges)
	})
}

// The request of one lone node to join another is lost. The other one gives up its slot, so that it
// has less at stake, and meets the first. If it asks to join too, and that request is lost as well,
// each of the two refuses the other for ever.
func TestTwoNodesDoNotJoinEachOther(t *testing.T) {
	for at := 5 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		simtest.Bare(t, 2, func(t *testing.T, c *sim.Cluster) {
			first := 0
			if c.Node(0).Self() < c.Node(1).Self() {
				first = 1
			}
			second := 1 - first
			brokenMeeting := func(from, to int) {
				simtest.Meet(t, c, from, to)
				time.Sleep(at)
				c.Net.DropDials(c.Name(from), c.Name(to), sim.BusPort)
				c.Net.Reset(c.Name(from), c.Name(to))
			}
			for h := range 2 {
				simtest.Do(t, c, h, "CLUSTER", "ADDSLOTS", fmt.Sprint(h))
				c.Net.Delay(c.Name(h), c.Name(1-h), 10*time.Millisecond)
			}
			brokenMeeting(first, second)
			simtest.Do(t, c, second, "CLUSTER", "FLUSHSLOTS")
			brokenMeeting(second, first)
			c.Net.HealAll()
			time.Sleep(20 * time.Second)
			for h := range 2 {
				if r := c.Call(h, "CLUSTER", "BUMPEPOCH"); r.Err != nil {
					t.Errorf("connections broke %v after MEET: %v", at, r.Err)
				}
			}
		})
	}
}

// A node has once given up joining a cluster. It joins again, and its disk is slow to store the
// answer. FORGET must not take it for a node that has stayed alone: it would end its join, learn
// that it was forgotten, and delete its keys.
func TestForgetOfANodeThatJoinsAgain(t *testing.T) {
	for at := 100 * time.Millisecond; at <= 200*time.Millisecond; at += 10 * time.Millisecond {
		waited := false
		simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
			const contact, joiner = 0, 2
			id := c.Node(joiner).Self()
			listed := func() bool { return c.Node(contact).Map().Node(id) != nil }
			simtest.Do(t, c, joiner, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
			simtest.Do(t, c, joiner, "SET", "a", "1")
			simtest.Meet(t, c, 1, contact)
			simtest.Together(t, c, 2, 0, 1)
			if waited = lostAnswer(t, c, joiner, contact, at); !waited {
				return
			}
			simtest.Do(t, c, joiner, "CLUSTER", "FORGET", string(c.Node(contact).Self()))
			c.Net.HealAll()
			if listed() {
				simtest.Do(t, c, contact, "CLUSTER", "FORGET", string(id))
			}
			c.Hosts[joiner].Disk.SetFault(func(what, _ string) error {
				if what == "config" {
					time.Sleep(time.Second) // FORGET comes before the answer is stored
				}
				return nil
			})
			go c.Call(joiner, "CLUSTER", "MEET", c.IP(contact), "7000")
			simtest.Await(t, "the cluster lists the joiner", listed)
			simtest.Refused(t, c, contact, "only copy", "CLUSTER", "FORGET", string(id))
			time.Sleep(20 * time.Second) // it would have deleted its keys by now
			if r := c.Call(joiner, "GET", "a"); r.Value.String() != "1" {
				t.Errorf("the key is %q, %v", r.Value, r.Err)
			}
		})
		if waited {
			return
		}
	}
	t.Error("no answer was lost: the test shows nothing")
}

// A node cannot note that it is about to join, since its disk is full, but a write that has failed
// reaches the disk. Another node joins this one instead. The note must not hold it back for ever
// after its next start.
func TestJoinThatWasNotedByAFailedWrite(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const contact, full, third = 0, 2, 3
		simtest.Meet(t, c, 1, contact)
		simtest.Together(t, c, 2, 1, contact)
		// so the third node has to move
		simtest.Do(t, c, full, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		disk := c.Hosts[full].Disk
		disk.SetFault(func(what, _ string) error {
			if what == "config" {
				return syscall.ENOSPC
			}
			return nil
		})
		var noted []byte
		simtest.Await(t, "a failed write has reached the disk", func() bool {
			simtest.Meet(t, c, full, contact)
			noted, _ = disk.LoadConfig()
			return strings.Contains(string(noted), "joincluster")
		})
		simtest.Meet(t, c, third, full)
		simtest.Together(t, c, 2, third, full)
		c.Kill(full)
		disk.SetFault(nil)
		disk.Reopen()
		if err := disk.SaveConfig(noted); err != nil { // none of the later writes has reached it
			t.Fatal(err)
		}
		simtest.Restart(t, c, full)
		simtest.Await(t, "the node takes changes", func() bool {
			return c.Call(full, "CLUSTER", "BUMPEPOCH").Err == nil
		})
	})
}

// A join is refused, and the joiner's disk has filled since it noted the request. When there is
// room again, it is not joining any more: another node can join it.
func TestJoinIsRefusedOnAFullDisk(t *testing.T) {
	simtest.Bare(t, 4, func(t *testing.T, c *sim.Cluster) {
		const contact, full, third = 0, 2, 3
		for _, h := range []int{contact, full} {
			simtest.Do(t, c, h, "CLUSTER", "ADDSLOTSRANGE", "0", "16383")
		}
		simtest.Do(t, c, full, "SET", "a", "1")
		simtest.Meet(t, c, 1, contact)
		simtest.Together(t, c, 2, 1, contact)
		disk := c.Hosts[full].Disk
		disk.SetFault(func(what, _ string) error {
			if file, _ := disk.LoadConfig(); what == "config" &&
				strings.Contains(string(file), "joincluster") {
				return syscall.ENOSPC
			}
			return nil
		})
		simtest.Refused(t, c, full, "has keys in it", "CLUSTER", "MEET", c.IP(contact), "7000")
		disk.SetFault(nil)
		simtest.Meet(t, c, third, full)
		simtest.Together(t, c, 2, third, full)
	})
}

// The request of a node with an older build is lost, and then the cluster's level rises. It can
// never be added now, so its join is over.
func TestJoinEndsWhenTheLevelRises(t *testing.T) {
	simtest.Bare(t, 3, func(t *testing.T, c *sim.Cluster) {
		const contact, joiner = 0, 2
		restart := func(newest slotmap.Level, hosts ...int) {
			c.Kill(hosts...)
			for _, h := range hosts {
				c.Hosts[h].Newest = newest
			}
			simtest.Restart(t, c, hosts...)
		}
		restart(slotmap.BaseLevel, c.AllBut()...)
		simtest.Meet(t, c, 1, contact)
		simtest.Together(t, c, 2, 1, contact)
		c.Net.Delay(c.Name(joiner), c.Name(contact), 100*time.Millisecond) // longer than a poll
		simtest.Meet(t, c, joiner, contact)
		simtest.Await(t, "the request is on its way", func() bool {
			file, _ := c.Hosts[joiner].Disk.LoadConfig()
			return strings.Contains(string(file), "joincluster")
		})
		c.Isolate(joiner)
		restart(slotmap.BaseLevel, joiner) // it cannot tell any more whether it has sent it
		restart(slotmap.NewestLevel, 1, contact)
		simtest.Await(t, "the level rises", func() bool { return c.Level() == slotmap.NewestLevel })
		simtest.Refused(t, c, joiner, "joining", "CLUSTER", "BUMPEPOCH")
		c.Net.HealAll()
		simtest.Await(t, "the node takes changes", func() bool {
			return c.Call(joiner, "CLUSTER", "BUMPEPOCH").Err == nil
		})
	})
}
