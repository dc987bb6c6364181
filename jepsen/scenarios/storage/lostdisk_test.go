package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence/memstore"
	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A group with a replica may lose any one node with its disk at any moment, whatever the cluster is
// doing. So each action of an operator, and each return of nodes, is cut short at many moments, by
// the death of each of the nodes in turn, right after a write was acknowledged.
//
// A group that the action leaves without a second copy for a while is excepted until raft_pending
// is empty on all nodes, as docs/operations.md says.

// action is what a cluster is doing when it loses a node.
type action struct {
	name           string
	hosts, masters int // 0 masters: the action forms the cluster
	length         time.Duration
	// begin does what takes no time, and returns the commands that do. They run while a node dies.
	// It names the masters whose groups have a single copy for a while.
	begin func(t *testing.T, c *sim.Cluster) (commands []simtest.Command, weak []int)
}

// restarts says whether all nodes are killed and started between the action and the loss.
type restarts int

const (
	restartNone   restarts = iota
	restartMidway          // in the middle of the action
	restartBehind          // when it is done, and maps on disks are not up to date yet
)

func actions() []action {
	const moving, long = 600 * time.Millisecond, 3 * time.Second
	id := func(c *sim.Cluster, host int) string { return string(c.Node(host).Self()) }
	lead := func(c *sim.Cluster, member int) string { // the master of its group
		return string(c.Node(member).Map().GroupOf(c.Node(member).Self()).Leader)
	}
	return []action{
		{"creating a cluster", 6, 0, long,
			func(_ *testing.T, c *sim.Cluster) (do []simtest.Command, _ []int) {
				for i := range 3 {
					do = append(do, simtest.On(i, "ADDSLOTSRANGE", strconv.Itoa(sim.SlotCount*i/3),
						strconv.Itoa(sim.SlotCount*(i+1)/3-1)))
				}
				for i := 1; i < 6; i++ {
					do = append(do, simtest.On(i, "MEET", c.IP(0), strconv.Itoa(sim.ClientPort)))
				}
				for i := 3; i < 6; i++ {
					do = append(do, simtest.On(i, "REPLICATE", lead(c, i-3)))
				}
				return do, []int{0, 1, 2}
			}},
		{"a first replica", 5, 3, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				simtest.NewNode(t, c)
				return []simtest.Command{simtest.On(5, "REPLICATE", lead(c, 2))}, []int{2}
			}},
		{"a second replica", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				simtest.NewNode(t, c)
				return []simtest.Command{simtest.On(5, "REPLICATE", lead(c, 1))}, nil
			}},
		{"a replica moves", 5, 2, moving,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(4, "REPLICATE", lead(c, 1))}, nil
			}},
		{"a former master moves", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				simtest.HandOver(t, c, 2)
				return []simtest.Command{simtest.On(0, "REPLICATE", lead(c, 1))}, nil
			}},
		{"a master fails over and moves", 5, 2, moving,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(2, "FAILOVER"),
					simtest.On(0, "REPLICATE", lead(c, 1))}, nil
			}},
		{"a witness becomes a replica", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(simtest.SpareWitness(t, c, 1), "REPLICATE",
					lead(c, 1))}, nil
			}},
		{"a former witness becomes a replica", 7, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				witness := simtest.SpareWitness(t, c, 0)
				simtest.Do(t, c, 6, "CLUSTER", "REPLICATE", lead(c, 1))
				simtest.Settled(t, c)
				return []simtest.Command{simtest.On(witness, "REPLICATE", lead(c, 0))}, nil
			}},
		{"two replicas change places", 6, 2, moving,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(4, "REPLICATE", lead(c, 1)),
					simtest.On(5, "REPLICATE", lead(c, 0))}, nil
			}},
		{"FORGET of a replica", 5, 2, moving,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(1, "FORGET", id(c, 4))}, nil
			}},
		{"FORGET of a master", 5, 2, moving,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(1, "FORGET", id(c, 0))}, nil
			}},
		{"FORGET of a witness", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(3, "FORGET",
						id(c, simtest.SpareWitness(t, c, 1)))},
					nil
			}},
		{"RESET of a replica", 5, 2, moving,
			func(_ *testing.T, _ *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(4, "RESET")}, nil
			}},
		{"RESET of a witness", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(simtest.SpareWitness(t, c, 1), "RESET")}, nil
			}},
		{"FAILOVER", 6, 3, moving, func(*testing.T, *sim.Cluster) ([]simtest.Command, []int) {
			return []simtest.Command{simtest.On(3, "FAILOVER"), simtest.On(0, "FAILOVER")}, nil
		}},
		{"FAILOVER FORCE", 6, 3, moving, func(*testing.T, *sim.Cluster) ([]simtest.Command, []int) {
			return []simtest.Command{simtest.On(3, "FAILOVER", "FORCE"),
				simtest.On(0, "FAILOVER", "FORCE")}, nil
		}},
		{"FAILOVER TAKEOVER", 6, 3, long,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				master, witness := loseMajority(t, c, 3)
				simtest.Restart(t, c, master, witness)
				return nil, []int{0}
			}},
		{"a witness moves", 6, 3, long,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				group := c.Node(0).Map().GroupOf(c.Node(0).Self()).ID
				old := c.WitnessOf(0, group)
				c.Kill(old)
				if !sim.Until(10*time.Second, func() bool { return c.WitnessOf(0, group) != old }) {
					t.Fatal("the witness stays")
				}
				simtest.Restart(t, c, old)
				return nil, nil
			}},
		{"slots move", 6, 3, long, func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
			return []simtest.Command{simtest.On(0, "MIGRATESLOTS", "SLOTSRANGE", "0", "4000",
				"NODE", id(c, 1))}, nil
		}},
		{"snapshots", 6, 3, moving,
			func(_ *testing.T, c *sim.Cluster) (do []simtest.Command, _ []int) {
				for i := range c.Hosts {
					do = append(do, simtest.Command{Host: i, Words: []string{"BGSAVE"}})
				}
				return do, nil
			}},
		{"a master restarts", 6, 3, long,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				c.Kill(0)
				simtest.Restart(t, c, 0)
				return nil, nil
			}},
		{"all restart", 6, 3, long, func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
			restartAll(t, c, false)
			return nil, nil
		}},
		{"all of three restart", 3, 1, long,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				restartAll(t, c, false)
				return nil, nil
			}},
		{"slots move between four", 4, 2, long,
			func(_ *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(0, "MIGRATESLOTS", "SLOTSRANGE", "0", "4000",
					"NODE", id(c, 1))}, nil
			}},
		{"FAILOVER in a cluster of four", 4, 2, moving,
			func(*testing.T, *sim.Cluster) ([]simtest.Command, []int) {
				return []simtest.Command{simtest.On(2, "FAILOVER"), simtest.On(3, "FAILOVER"),
					simtest.On(0, "FAILOVER")}, nil
			}},
		{"the power fails", 6, 3, long,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				restartAll(t, c, true)
				return nil, nil
			}},
		{"a replica was away for long", 6, 3, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				fallBehind(t, c, 3)
				return nil, nil
			}},
		{"a witness becomes a replica while another one catches up", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				witness := simtest.SpareWitness(t, c, 1)
				fallBehind(t, c, 3)
				return []simtest.Command{simtest.On(witness, "REPLICATE", lead(c, 1))}, nil
			}},
		{"FORGET of a replica while another one catches up", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				fallBehind(t, c, 2)
				return []simtest.Command{simtest.On(1, "FORGET", id(c, 4))}, nil
			}},
		{"a replica moves while another one catches up", 5, 2, moving,
			func(t *testing.T, c *sim.Cluster) ([]simtest.Command, []int) {
				fallBehind(t, c, 2)
				return []simtest.Command{simtest.On(4, "REPLICATE", lead(c, 1))}, nil
			}},
		{"a replica has lost its disk", 6, 3, long,
			func(t *testing.T, c *sim.Cluster) (_ []simtest.Command, weak []int) {
				for i := range 3 {
					if g := c.Node(i).Map().GroupOf(c.Node(i).Self()); i == 0 ||
						g.Witness == c.Node(3).Self() {
						weak = append(weak, i)
					}
				}
				restartWithoutData(t, c, 3)
				return nil, weak
			}},
	}
}

// fallBehind lets a replica be away until its master's log does not reach back to what it has.
func fallBehind(t *testing.T, c *sim.Cluster, replica int) {
	t.Helper()
	c.Kill(replica)
	time.Sleep(5 * time.Second)
	simtest.Restart(t, c, replica)
}

// restartAll kills all nodes, or takes their power, and starts them again, but for some.
func restartAll(t *testing.T, c *sim.Cluster, power bool, but ...int) {
	t.Helper()
	if power {
		c.PowerCut()
	}
	c.KillAll()
	for i := range c.Hosts {
		if !slices.Contains(but, i) {
			simtest.Restart(t, c, i)
		}
	}
}

// appender is a client that makes a list longer, 1, 2, 3, …
type appender struct {
	key  string
	stop chan struct{}
	done chan struct{}
	news chan struct{} // takes a signal when an element was acknowledged, if somebody waits for it

	mu    sync.Mutex // guards acked
	acked []string
}

func appendTo(c *sim.Cluster, key string) *appender {
	a := &appender{key: key, stop: make(chan struct{}), done: make(chan struct{}),
		news: make(chan struct{})}
	go func() {
		defer close(a.done)
		conn := client.NewCluster(c.Dial, c.Formed(), time.Second)
		defer conn.Close()
		rng := rand.New(rand.NewPCG(1, uint64(slotmap.KeySlot([]byte(key)))))
		for n := 1; c.Pace.Think(rng, a.stop); n++ {
			element := strconv.Itoa(n)
			if conn.Do(context.Background(), "RPUSH", key, element).Outcome != client.Done {
				continue
			}
			a.mu.Lock()
			a.acked = append(a.acked, element)
			a.mu.Unlock()
			select {
			case a.news <- struct{}{}:
			default:
			}
		}
	}()
	return a
}

// Stop ends the client.
func (a *appender) Stop() {
	select {
	case <-a.stop:
	default:
		close(a.stop)
	}
	<-a.done
}

func (a *appender) count() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.acked)
}

// lost says which acknowledged elements are not in the list, in their order.
func (a *appender) lost(c *sim.Cluster) error {
	conn := client.NewCluster(c.Dial, c.Formed(), time.Second)
	defer conn.Close()
	var r client.Reply
	if !sim.Until(time.Minute, func() bool {
		r = conn.Do(context.Background(), "LRANGE", a.key, "0", "-1")
		return r.Outcome == client.Done
	}) {
		return fmt.Errorf("%s cannot be read: %w", a.key, r.Err)
	}
	left := a.acked
	for _, v := range r.Value.Array() {
		if len(left) > 0 && v.String() == left[0] {
			left = left[1:]
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%s lacks %d of %d acknowledged elements, the first is %s", a.key,
			len(left), len(a.acked), left[0])
	}
	return nil
}

const (
	// lossPatience is how long after the loss everything has to be well again.
	lossPatience = time.Minute
	// restartLength is for how long a cluster is busy when all nodes were restarted.
	restartLength = 4 * time.Second
	// goldenRatio spreads the moments evenly, however many there are.
	goldenRatio = 0.6180339887
)

// TestOneDiskIsLost plays every fourth action, and in the long form all. The seed chooses the
// moment.
func TestOneDiskIsLost(t *testing.T) {
	for k, a := range actions() {
		if k%4 != 0 && !tier.Long() {
			continue
		}
		t.Run(a.name, func(t *testing.T) {
			excepted := 0
			played := tier.Seeds(t, 1, func(t *testing.T, seed uint64) {
				run := int(seed) + k
				r := &trial{action: a, run: run, rng: rand.New(rand.NewPCG(uint64(run), 17))}
				if r.play(t); r.excepted {
					excepted++
				}
			})
			t.Logf("%d runs, %d in which an excepted group was lost", played, excepted)
		})
	}
}

// trial is one run: an action, and a node that is lost.
type trial struct {
	action
	run int
	rng *rand.Rand

	c        *sim.Cluster
	writers  []*appender // one for each master
	operator sync.WaitGroup
	weak     []int // the writers whose groups have a single copy for a while
	excepted bool  // such a group was lost
}

func (r *trial) play(t *testing.T) {
	play := func(t *testing.T, c *sim.Cluster) {
		r.c = c
		defer r.operator.Wait()
		r.prepare()
		r.act(t)
		r.lose(t)
	}
	args := []string{"--raft-snapshot-entries", "64", "--raft-trailing-entries", "16",
		"--cluster-require-full-coverage", "no"}
	if r.masters == 0 {
		simtest.Bare(t, r.hosts, play, args...)
	} else {
		simtest.Simulate(t, r.hosts, r.masters, play, args...)
	}
}

// prepare starts the clients. Each link and each disk gets a speed of its own, so that the steps of
// an action take time.
func (r *trial) prepare() {
	simtest.Slow(r.c, r.rng)
	masters := cmp.Or(r.masters, 3)
	for i := range masters {
		slots := slotmap.Range{Start: uint16(sim.SlotCount * i / masters),
			End: uint16(sim.SlotCount*(i+1)/masters - 1)}
		r.writers = append(r.writers, appendTo(r.c, sim.KeysOf(1, slots)[0]))
		r.c.Loads = append(r.c.Loads, r.writers[i])
	}
	time.Sleep(time.Second)
}

// act begins the action, and returns at the moment at which a node is to be lost.
func (r *trial) act(t *testing.T) {
	var commands []simtest.Command
	commands, r.weak = r.begin(t, r.c)
	r.operator.Go(func() {
		for _, d := range commands {
			sim.Until(5*time.Second, func() bool { return r.c.Call(d.Host, d.Words...).Err == nil })
		}
	})
	length := restartLength
	switch restarts(r.run % 3) {
	case restartNone:
		length = r.length
	case restartMidway:
		time.Sleep(time.Duration(r.rng.Int64N(int64(r.length))))
		restartAll(t, r.c, r.rng.IntN(2) == 0)
	case restartBehind:
		r.operator.Wait()
		if err := becomesWhole(r.c); err != nil {
			t.Fatal(err)
		}
		r.weak = nil
		restartAll(t, r.c, r.rng.IntN(2) == 0)
	}
	_, part := math.Modf(float64(r.run) * goldenRatio)
	time.Sleep(time.Duration(part * float64(length)))
}

// lose kills a node for good, and looks whether the others make up for it.
func (r *trial) lose(t *testing.T) {
	victim := r.victim()
	must, dead := r.mustSurvive(), r.c.Node(victim).Self()
	if r.rng.IntN(4) == 0 { // the power fails everywhere, and one machine does not come back
		restartAll(t, r.c, r.rng.IntN(2) == 0, victim)
	} else {
		r.c.Kill(victim)
	}
	for i, w := range r.writers {
		before := w.count()
		goesOn := func() bool {
			r.endWaitsFor(t, dead)
			return w.count() > before+3
		}
		if must[i] && !sim.Until(lossPatience, goesOn) {
			t.Fatalf("host %d was lost: no service for %s: %s", victim, w.key,
				simtest.Lacks(r.c, simtest.Largest(r.c)))
		}
		r.excepted = r.excepted || !must[i] && !sim.Until(5*time.Second, goesOn)
	}
	r.operator.Wait()
	for i, w := range r.writers {
		w.Stop()
		if err := w.lost(r.c); must[i] && err != nil {
			t.Errorf("host %d was lost: %v", victim, err)
		}
	}
	if r.excepted {
		return
	}
	sim.Until(5*time.Second, func() bool { return r.endWaitsFor(t, dead) }) // of the metadata group
	if err := forgetLost(r.c, dead); err != nil {
		t.Errorf("host %d was lost: %v", victim, err)
	}
}

// endWaitsFor is an operator who finds that logs, torn by a loss of power, wait for a node that is
// gone for good. That is two faults, after which a group need not go on by itself. It reports
// whether it found any.
func (r *trial) endWaitsFor(t *testing.T, dead slotmap.NodeID) (found bool) {
	isDead := func(voter string) bool { return strings.HasPrefix(voter, string(dead)) }
	for i, h := range r.c.Hosts {
		if h.Node != nil && slices.ContainsFunc(h.Node.Awaited(), isDead) {
			r.c.Kill(i)
			h.Disk.ForgetTorn()
			simtest.Restart(t, r.c, i)
			found = true
		}
	}
	return found
}

// victim waits until a write was acknowledged. In every other run it chooses the master that did
// it, otherwise the hosts in turn.
func (r *trial) victim() int {
	run := r.run / 3
	w := r.writers[run/2%len(r.writers)]
	select {
	case <-w.news:
	case <-time.After(time.Second):
	}
	if master := r.c.Master(slotmap.KeySlot([]byte(w.key))); run%2 == 0 && master >= 0 {
		return master
	}
	return run / 2 % len(r.c.Hosts)
}

// mustSurvive says which writers' groups have to survive the loss of any node at this moment.
func (r *trial) mustSurvive() (must []bool) {
	m := simtest.Largest(r.c)
	ready := simtest.Lacks(r.c, m) == ""
	for i, w := range r.writers {
		g := m.Group(m.Owner(slotmap.KeySlot([]byte(w.key))))
		must = append(must, !slices.Contains(r.weak, i) || ready && g != nil && len(g.Members) > 1)
	}
	return must
}

// becomesWhole waits until the nodes of the largest cluster lack nothing.
func becomesWhole(c *sim.Cluster) error {
	var why string
	if !sim.Until(lossPatience, func() bool {
		why = simtest.Lacks(c, simtest.Largest(c))
		return why == ""
	}) {
		return errors.New("it does not become whole: " + why)
	}
	return nil
}

// forgetLost does what an operator does about a dead node.
func forgetLost(c *sim.Cluster, dead slotmap.NodeID) error {
	var err error
	if !sim.Until(lossPatience, func() bool {
		m := simtest.Largest(c)
		if m.Node(dead) == nil {
			return true
		}
		contact := slices.IndexFunc(c.Hosts, func(h *sim.Host) bool {
			return h.Node != nil && h.Node.Map() == m
		})
		err = c.Call(max(contact, 0), "CLUSTER", "FORGET", string(dead)).Err
		return false
	}) {
		return fmt.Errorf("the lost node cannot be forgotten: %w", err)
	}
	return becomesWhole(c)
}

// mount gives a stopped host a former data directory again. Its config file stays.
func mount(t *testing.T, c *sim.Cluster, i int, disk *memstore.Memory) {
	t.Helper()
	c.Hosts[i].Disk.Reopen()
	disk.Reopen()
	config, err := c.Hosts[i].Disk.LoadConfig()
	if err == nil {
		err = disk.SaveConfig(config)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.Hosts[i].Disk = disk
}

// restartWithoutData restarts a host with nothing but its config file.
func restartWithoutData(t *testing.T, c *sim.Cluster, host int) {
	t.Helper()
	c.Kill(host)
	c.Wipe(host, false)
	simtest.Restart(t, c, host)
}

// oneGroupWithLogs runs f in virtual time on a master with two replicas, whose logs it may read.
func oneGroupWithLogs(t *testing.T, f func(t *testing.T, c *sim.Cluster, logs *simtest.LogBuffer)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		logs := &simtest.LogBuffer{}
		c := sim.New(3, logs)
		defer c.Close()
		if err := c.Form(1); err != nil {
			t.Fatal(err)
		}
		f(t, c, logs)
	})
}

// All nodes are started twice without the volumes of their data. With them the cluster goes on.
func TestStartWithoutTheVolumes(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "a", "1")
		var volumes []*memstore.Memory
		for _, h := range c.Hosts {
			volumes = append(volumes, h.Disk)
		}
		for range 2 {
			c.KillAll()
			for i := range c.Hosts {
				c.Wipe(i, false)
				simtest.Restart(t, c, i)
			}
			time.Sleep(5 * time.Second) // they try to rejoin
		}
		c.KillAll()
		for i, volume := range volumes {
			mount(t, c, i, volume)
			simtest.Restart(t, c, i)
		}
		simtest.Settled(t, c)
		simtest.AwaitOnAnyHost(t, c, "a", "1")
	})
}

// A node that cannot rejoin keeps saying so, but not at each attempt.
func TestFailedRejoinsDoNotFloodTheLog(t *testing.T) {
	oneGroupWithLogs(t, func(t *testing.T, c *sim.Cluster, logs *simtest.LogBuffer) {
		simtest.Do(t, c, 2, "CLUSTER", "SAVECONFIG")
		c.KillAll()
		c.Wipe(2, false)
		simtest.Restart(t, c, 2)
		time.Sleep(time.Minute) // it tries to rejoin
		if n := strings.Count(string(logs.All()), "rejoining the cluster failed"); n < 5 || n > 30 {
			t.Errorf("%d warnings in a minute", n)
		}
	})
}

// A master gets its volume back when the cluster has taken it in without, unknown to the node. It
// must not serve from it: a TAKEOVER would make a second master.
func TestVolumeComesBackTooLate(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		leader := sim.MetaLeader(c)
		late := (leader + 1) % 3
		key := sim.KeyOf(c.FirstSlot(late))
		simtest.Do(t, c, late, "SET", key, "1")
		simtest.Do(t, c, late, "CLUSTER", "SAVECONFIG")
		old, volume := c.Node(leader).Map().Node(c.Node(late).Self()), c.Hosts[late].Disk
		c.Kill(late)
		c.Wipe(late, false)
		c.MoveAway(100*time.Millisecond, late)
		simtest.Restart(t, c, late)
		for limit := time.After(time.Minute); ; {
			if c.Node(leader).Map().ByServerID(old.ServerID()) == nil {
				break
			}
			select {
			case <-time.After(time.Millisecond):
			case <-limit:
				t.Fatal("the node does not rejoin")
			}
		}
		if c.Node(late).Map().ByServerID(old.ServerID()) == nil {
			t.Fatal("the node has heard the answer: this shows nothing")
		}
		c.Kill(late)
		mount(t, c, late, volume)
		if err := c.Start(late); err == nil ||
			!strings.Contains(err.Error(), "redoubt-cluster import") {
			t.Fatalf("a start under an incarnation that was replaced: %v", err)
		}
	})
}

// CLUSTER SAVECONFIG brings back the config file of a running node, though the map has not changed.
func TestSaveConfigReplacesADamagedFile(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(5 * time.Second) // the last map is saved
		if err := c.Hosts[2].Disk.SaveConfig([]byte("damaged")); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 2, "CLUSTER", "SAVECONFIG")
		c.Kill(2)
		simtest.Start(t, c, 2)
	})
}

// So it does on a node that waits to rejoin. The file still fits the volume that was not mounted.
func TestSaveConfigBeforeARejoin(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		simtest.Do(t, c, 0, "SET", "a", "1")
		simtest.Do(t, c, 0, "CLUSTER", "SAVECONFIG")
		volume := c.Hosts[0].Disk
		c.KillAll()
		c.Wipe(0, false)
		simtest.Restart(t, c, 0)
		if err := c.Hosts[0].Disk.SaveConfig([]byte("damaged")); err != nil {
			t.Fatal(err)
		}
		simtest.Do(t, c, 0, "CLUSTER", "SAVECONFIG")
		c.Kill(0)
		mount(t, c, 0, volume)
		simtest.Restart(t, c, 0)
		simtest.Restart(t, c, 1)
		simtest.AwaitOnAnyHost(t, c, "a", "1")
	})
}

// A replica has rejoined without its volume, which is then mounted under the running node. Its open
// logs stay where they are, so the test exchanges only the directory's identity. The node must not
// take the volume for its own: after a restart it would vote with logs that lack what it has
// acknowledged.
func TestVolumeIsMountedUnderTheNode(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		copyIdentity := func(from, to *memstore.Memory) {
			from.Reopen()
			b, err := from.ReadFile("identity.json")
			if err := errors.Join(err, to.WriteFile("identity.json", b)); err != nil {
				t.Fatal(err)
			}
		}
		volume := c.Hosts[2].Disk
		c.Kill(2)
		c.Wipe(2, false)
		simtest.Start(t, c, 2)
		c.Kill(1)
		simtest.Do(t, c, 0, "SET", "a", "1")
		copyIdentity(volume, c.Hosts[2].Disk)
		simtest.Do(t, c, 0, "ACL", "SETUSER", "alice") // all nodes write their config files
		if !sim.Until(5*time.Second, func() bool { return c.Node(2).Err() != nil }) {
			t.Error("the node goes on writing to the volume")
		}
		c.KillAll()
		copyIdentity(c.Hosts[2].Disk, volume)
		mount(t, c, 2, volume)
		simtest.Restart(t, c, 1)
		if c.Start(2) == nil {
			t.Error("the node starts with the logs of its former incarnation")
			sim.Until(time.Minute, func() bool { return c.Master(0) >= 0 })
		}
		simtest.Restart(t, c, 0)
		simtest.AwaitOnAnyHost(t, c, "a", "1")
	})
}

// A node is restored from a copy that is older than the loss of its disk. It says so, also without
// the data directory, and its advice works.
func TestCopyFromBeforeALostDisk(t *testing.T) {
	for _, withData := range []bool{true, false} {
		oneGroupWithLogs(t, func(t *testing.T, c *sim.Cluster, logs *simtest.LogBuffer) {
			simtest.Do(t, c, 2, "CLUSTER", "SAVECONFIG")
			id, files := c.Node(2).Self(), c.Hosts[2].Disk.Copy()
			restartWithoutData(t, c, 2)
			simtest.Settled(t, c)
			said := func() bool {
				return strings.Contains(string(logs.All()), "files are out of date")
			}
			if said() {
				t.Error("a node that rejoins complains of its files")
			}
			c.Kill(2)
			if c.Hosts[2].Disk = files; !withData {
				c.Wipe(2, false)
			}
			simtest.Restart(t, c, 2)
			simtest.Await(t, "it says what is wrong", said)
			simtest.Do(t, c, 0, "CLUSTER", "FORGET", string(id))
			simtest.Await(t, "it is alone", func() bool {
				return len(c.Node(2).Map().Nodes()) == 1
			})
			simtest.Meet(t, c, 2, 0)
			simtest.Together(t, c, 3, 0, 1, 2)
		})
	}
}

// A master is cut off. A new machine rejoins with its config file, and takes its slots over. The
// old one gets no map any more, so it has to end when the links work: it would go on serving.
func TestReplacedIncarnationEnds(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		old, fresh := replaceMachine(t, c)
		c.Net.HealAll()
		if !sim.Until(30*time.Second, func() bool { return c.Node(old).Err() != nil }) {
			t.Errorf("it goes on, and answers %q", c.Call(old, "SET", sim.KeyOf(c.FirstSlot(old)),
				"1").Value)
		}
		if err := c.Node(fresh).Err(); err != nil {
			t.Errorf("the new machine ends: %v", err)
		}
	})
}

// replaceMachine cuts off one of three masters. A new host with its config file takes over.
func replaceMachine(t *testing.T, c *sim.Cluster) (old, fresh int) {
	t.Helper()
	old = (sim.MetaLeader(c) + 1) % 3
	fresh = copyOutOfReach(t, c, old)
	c.Wipe(fresh, false)
	c.Isolate(old)
	simtest.Restart(t, c, fresh)
	simtest.Await(t, "it has rejoined", func() bool {
		return c.Node(fresh).Map().ByServerID(c.Node(fresh).ServerID()) != nil
	})
	simtest.MustSay(t, simtest.Recover(t, c, fresh), "begins empty")
	for _, i := range c.AllBut(old) {
		c.Net.Reset(c.Name(old), c.Name(i))
	}
	return old, fresh
}

// A replica is cut off, and a new machine rejoins with its config file. The links work again before
// the map has the new address. The old machine is shut out by then, so the new one has to stay.
func TestReplacedIncarnationEndsNoSuccessor(t *testing.T) {
	simtest.Simulate(t, 3, 1, func(t *testing.T, c *sim.Cluster) {
		old := c.AllBut(0, sim.MetaLeader(c))[0]
		fresh := copyOutOfReach(t, c, old)
		c.Wipe(fresh, false)
		c.Isolate(old)
		simtest.Restart(t, c, fresh)
		simtest.Await(t, "it has rejoined", func() bool {
			return c.Node(fresh).Map().ByServerID(c.Node(fresh).ServerID()) != nil
		})
		c.Net.HealAll()
		simtest.Await(t, "one ends", func() bool {
			return c.Node(old).Err() != nil || c.Node(fresh).Err() != nil
		})
		if err := c.Node(fresh).Err(); err != nil {
			t.Fatalf("the new machine ends: %v", err)
		}
		c.Kill(old)
		simtest.Settled(t, c)
	})
}

// A node joins before its first election, and loses its disk before the map has it as the leader.
// It is told to recover its group, and that is accepted.
func TestRecoveryOfAGroupThatWasNeverLed(t *testing.T) {
	simtest.Simulate(t, 3, 3, func(t *testing.T, c *sim.Cluster) {
		const added = 3
		c.AddHost(added, c.Hosts[0].Args)
		c.Hosts[added].Disk.SetFault(func(what, store string) error {
			if what == "log" && strings.HasPrefix(store, "group-") {
				time.Sleep(3 * time.Second) // so that the join ends before the election
			}
			return nil
		})
		simtest.Restart(t, c, added)
		simtest.Meet(t, c, added, 0)
		simtest.Together(t, c, 4, 0, added)
		if term := c.Node(0).Map().Group(sim.GroupOf(c, added)).Term; term != 0 {
			t.Fatalf("the map has a leader of term %d", term)
		}
		c.Kill(added)
		c.Wipe(added, false)
		simtest.Restart(t, c, added)
		simtest.Await(t, "the advice", func() bool {
			return strings.Contains(c.Node(added).Unsettled(), "CLUSTER RECOVER PREPARE")
		})
		simtest.Recover(t, c, added)
		simtest.Settled(t, c)
	})
}

// copyOutOfReach adds a host that has the files of another one, and no link to it.
func copyOutOfReach(t *testing.T, c *sim.Cluster, of int) int {
	t.Helper()
	simtest.Do(t, c, of, "CLUSTER", "SAVECONFIG")
	i := len(c.Hosts)
	c.AddHost(i, c.Hosts[0].Args)
	c.Hosts[i].Spare, c.Hosts[i].Disk = true, c.Hosts[of].Disk.Copy()
	c.Net.CutBoth(c.Name(i), c.Name(of))
	return i
}

// loseMajority kills the master and the witness of the group of a replica, which then takes over.
// It returns who was killed.
func loseMajority(t *testing.T, c *sim.Cluster, replica int) (master, witness int) {
	t.Helper()
	// the witness's host may be a master
	simtest.Do(t, c, replica, "CONFIG", "SET", "cluster-require-full-coverage", "no")
	group := c.Node(replica).Map().GroupOf(c.Node(replica).Self())
	master, witness = c.HostOf(group.Leader), c.HostOf(group.Witness)
	c.Kill(master, witness)
	simtest.TakeOver(t, c, replica)
	return master, witness
}
