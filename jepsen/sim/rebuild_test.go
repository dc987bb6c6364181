package sim

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/cmd/redoubt-server/node"
	"github.com/redoubtdb/redoubt/slotmap"
)

const rebuildMetadata = "REBUILD-METADATA"

// metaVoters lists the hosts that vote in the metadata group.
func (c *Cluster) metaVoters() (hosts []int) {
	for _, id := range c.Node(metaLeader(c)).MetaVoters() {
		hosts = append(hosts, c.hostOf(id))
	}
	return hosts
}

// rebuildMeta lets an operator rebuild the metadata group with a host, which may be the only one
// that is left.
func (c *Cluster) rebuildMeta(t *testing.T, host int) {
	t.Helper()
	var err error
	if !Until(20*time.Second, func() bool {
		r := c.Call(host, "CLUSTER", rebuildMetadata)
		if answered(r, node.ErrCutOff) {
			r = c.Call(host, "CLUSTER", rebuildMetadata, "FORCE")
		}
		err = r.Err
		return err == nil
	}) {
		t.Fatalf("%s is refused: %v", rebuildMetadata, err)
	}
}

// rebuildMetaIfLeaderless is rebuildMeta, unless the host knows a metadata leader in ten seconds.
func (c *Cluster) rebuildMetaIfLeaderless(t *testing.T, host int) {
	t.Helper()
	if !Until(10*time.Second, func() bool { return c.Node(host).MetaLeader() != "" }) {
		c.rebuildMeta(t, host)
	}
}

// rebuildMetaIfLost is rebuildMetaIfLeaderless for voters that have only just been killed.
func (c *Cluster) rebuildMetaIfLost(t *testing.T, host int) {
	t.Helper()
	time.Sleep(5 * time.Second) // a leader that has lost its majority steps down
	c.rebuildMetaIfLeaderless(t, host)
}

// sees waits until hosts agree on a new user of the cluster: it can change again, and all hear of
// it.
func sees(t *testing.T, c *Cluster, by int, name string, hosts ...int) {
	t.Helper()
	var err error
	if !Until(20*time.Second, func() bool {
		err = c.Call(by, "ACL", "SETUSER", name, "on", "nopass", "~*", "+@all").Err
		return err == nil
	}) {
		t.Errorf("the cluster does not change: %v", err)
	}
	if !Until(20*time.Second, func() bool {
		return !slices.ContainsFunc(hosts, func(h int) bool {
			return c.Call(h, "ACL", "GETUSER", name).Value.String() == ""
		})
	}) {
		t.Errorf("hosts %v have not all heard of a change", hosts)
	}
}

// Most of the metadata group is gone for good. An operator rebuilds it, then the data groups that
// have lost their majorities, and nothing is lost that the rest had. When the lost ones come back
// with all they had, which is a majority, they follow the others. All of it can be done again.
func TestRebuildMetadata(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		refused(t, c, 0, "has a leader", "CLUSTER", rebuildMetadata)
		keys := []string{"b", "c", "a"} // slots 3300, 7365, 15495
		for round := range 2 {
			for _, key := range keys {
				m := c.Master(slotmap.KeySlot([]byte(key)))
				do(t, c, m, "SET", key, strconv.Itoa(round))
				do(t, c, m, "WAIT", "1", "5000")
			}
			lost := c.metaVoters()[:3]
			var left []int
			for h := range 6 {
				if !slices.Contains(lost, h) {
					left = append(left, h)
				}
			}
			c.Kill(lost...)
			c.rebuildMeta(t, left[0])
			sees(t, c, left[1], fmt.Sprint("first", round), left...)
			for _, h := range left {
				if c.Node(h).Leaderless() {
					takeOver(t, c, h)
				}
			}
			for _, key := range keys {
				m := c.Master(slotmap.KeySlot([]byte(key)))
				if m < 0 {
					continue // no member of its group is left
				}
				if got := do(t, c, m, "GET", key); got != strconv.Itoa(round) {
					t.Errorf("%s is %q", key, got)
				}
			}
			start(t, c, lost...)
			sees(t, c, lost[0], fmt.Sprint("second", round), 0, 1, 2, 3, 4, 5)
			for _, key := range keys {
				m := c.Master(slotmap.KeySlot([]byte(key)))
				if got := do(t, c, m, "GET", key); got != strconv.Itoa(round) {
					t.Errorf("%s is %q when all are back", key, got)
				}
			}
		}
	}, "--cluster-require-full-coverage", "no")
}

// The command is refused while a majority lives, and by a node that has lost its data.
func TestRebuildMetadataIsRefused(t *testing.T) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		voters := c.metaVoters()
		c.Kill(voters[:2]...)
		leader := c.hostOf(c.Node(voters[2]).MetaLeader())
		for h := range 6 {
			if h != leader && leader >= 0 && c.Node(h) != nil {
				c.Net.CutBoth(c.Name(h), c.Name(leader))
			}
		}
		time.Sleep(200 * time.Millisecond) // nobody else has been elected yet, or just now
		for h := range 6 {
			if c.Node(h) != nil && c.Call(h, "CLUSTER", rebuildMetadata).Err == nil {
				t.Errorf("host %d has rebuilt the group although three of its five voters live", h)
			}
		}
	}, "--cluster-require-full-coverage", "no")
}

// The majority was only out of reach, and has gone on: it has given slots to others, some of them
// with keys, taken a node in, and written. When all see each other again there is one cluster: it
// has the slots where their keys are, and the new node.
func TestRebuildWhileTheOthersGoOn(t *testing.T) {
	simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
		if err := c.addSpares(1); err != nil {
			t.Fatal(err)
		}
		voters := c.metaVoters()
		stays := slices.IndexFunc(c.hosts, func(h *host) bool {
			return !slices.Contains(voters, c.hostOf(h.node.Self()))
		})
		here, there := []string{c.Name(stays), c.Name(voters[4])}, []string{}
		for h, host := range c.hosts {
			if !slices.Contains(here, host.name) && h >= 0 {
				there = append(there, host.name)
			}
		}
		c.Net.Partition(here, there)
		from, to := voters[0], voters[1]
		if !Until(20*time.Second, func() bool {
			return c.Node(from).MetaLeader() != "" &&
				slices.Contains(there, c.Name(c.hostOf(c.Node(from).MetaLeader())))
		}) {
			t.Fatal("the other side has no leader")
		}
		c.rebuildMeta(t, stays)
		sees(t, c, stays, "here", stays, voters[4])
		// the slots of from go to to, one with a key, one without
		slots := c.Node(from).Map().Ranges(groupOf(c, from))
		first := strconv.Itoa(int(slots[0].Start))
		second := strconv.Itoa(int(slots[0].Start) + 1)
		key := keyOf(slots[0].Start)
		do(t, c, from, "SET", key, "1")
		do(t, c, to, "CLUSTER", "MIGRATION", "IMPORT", first, first)
		if !Until(20*time.Second, func() bool { return c.Master(slots[0].Start) == to }) {
			t.Fatal("the slot does not move")
		}
		do(t, c, to, "SET", key, "2")
		do(t, c, from, "CLUSTER", "DELSLOTS", second)
		do(t, c, to, "CLUSTER", "ADDSLOTS", second)
		meet(t, c, 7, to)
		together(t, c, 8, 7, to)
		do(t, c, to, "CLUSTER", "DELSLOTS", second)
		do(t, c, 7, "CLUSTER", "ADDSLOTS", second)
		other := keyOf(slots[0].Start + 1)
		do(t, c, 7, "SET", other, "3")
		c.Net.HealAll()
		together(t, c, 8, 0, 1, 2, 3, 4, 5, 6, 7)
		if err := c.Settle(time.Minute); err != nil {
			t.Fatal(err)
		}
		sees(t, c, 7, "there", 0, 1, 2, 3, 4, 5, 6, 7)
		if got := do(t, c, c.Master(slots[0].Start), "GET", key); got != "2" ||
			c.Master(slots[0].Start) != to {
			t.Errorf("host %d has %q", c.Master(slots[0].Start), got)
		}
		if !Until(20*time.Second, func() bool { // its claim may be on its way
			return c.Call(7, "GET", other).Value.String() == "3"
		}) {
			t.Errorf("the new node answers %v", c.Call(7, "GET", other))
		}
		if got := do(t, c, stays, "ACL", "GETUSER", "here"); got == "" {
			t.Error("what the rebuilt group has decided is gone")
		}
	}, "--cluster-require-full-coverage", "no")
}

// Two operators rebuild the group with two nodes at the same time: one cluster comes of it.
func TestRebuildTwiceAtOnce(t *testing.T) {
	for apart := range 5 {
		simulate(t, 7, 7, func(t *testing.T, c *Cluster) {
			lost := c.metaVoters()[:3]
			var left []int
			for h := range 7 {
				if slices.Contains(lost, h) {
					c.Kill(h)
				} else {
					left = append(left, h)
				}
			}
			time.Sleep(2 * time.Second)
			answers := make(chan error)
			for i := range 2 {
				go func() {
					time.Sleep(time.Duration(i*apart*5) * time.Millisecond)
					answers <- c.Call(left[i], "CLUSTER", rebuildMetadata).Err
				}()
			}
			if a, b := <-answers, <-answers; a != nil && b != nil {
				t.Errorf("both are refused: %v, %v", a, b)
			}
			time.Sleep(10 * time.Second)
			sees(t, c, left[2], "later", left...)
			start(t, c, lost...)
		}, "--cluster-require-full-coverage", "no")
	}
}

// The node with which the group is rebuilt is killed at any moment, and so is one that follows it.
func TestRebuildInterrupted(t *testing.T) {
	for after := time.Duration(0); after < 120*time.Millisecond; after += 6 * time.Millisecond {
		simulate(t, 4, 4, func(t *testing.T, c *Cluster) {
			for h := range 4 {
				c.slowDisk(h, time.Millisecond)
			}
			voters := c.metaVoters()
			left := []int{voters[2], 0}
			for slices.Contains(voters, left[1]) {
				left[1]++
			}
			c.Kill(voters[0])
			c.Kill(voters[1])
			time.Sleep(2 * time.Second)
			go c.Call(left[0], "CLUSTER", rebuildMetadata)
			time.Sleep(after)
			c.Kill(left[0])
			if after%4 == 0 {
				c.Kill(left[1])
				if err := c.Start(left[1]); err != nil {
					t.Fatal(err)
				}
			}
			if err := c.Start(left[0]); err != nil {
				t.Fatal(err)
			}
			c.rebuildMetaIfLeaderless(t, left[0]) // it may have been killed before it had begun
			sees(t, c, left[1], "later", left...)
			start(t, c, voters[0], voters[1])
		}, "--cluster-require-full-coverage", "no")
	}
}
