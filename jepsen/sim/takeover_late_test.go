package sim

import (
	"errors"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A replica is told to take its group over just when the metadata group loses its majority, so only
// the log of the leader there has the change. All lost nodes come back, the group has a master
// again, and then the change is committed after all: the master's writes are kept.
func TestTakeoverIsCommittedLater(t *testing.T) {
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, witness int) {
		for h := range c.hosts { // master and witness hear of the change after the replica
			if h != master && h != witness {
				c.Net.Delay(c.Name(h), c.Name(master), 200*time.Millisecond)
				c.Net.Delay(c.Name(h), c.Name(witness), 200*time.Millisecond)
			}
		}
	}, nil)
}

// The same, and the replica is started anew when it has heard of the change and written it down,
// before it could take it back.
func TestTakeoverIsTakenBackAfterARestart(t *testing.T) {
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, _ int) {
		delayReplica(c, group, master, 200*time.Millisecond)
	}, func(t *testing.T, c *Cluster, replica int) {
		c.Isolate(replica)
		do(t, c, replica, "CLUSTER", "SAVECONFIG")
		time.Sleep(300 * time.Millisecond) // it asks the others, and has no answer yet
		c.Kill(replica)
		c.Net.HealAll()
		for h := range c.hosts {
			c.Net.Delay(c.Name(replica), c.Name(h), 0)
		}
		if err := c.Start(replica); err != nil {
			t.Fatal(err)
		}
	})
}

// The same, and the replica lacks the last writes, the witness is down, and the master has been
// started again and loads its keys.
func TestTakeoverIsCommittedWhileTheMasterLoads(t *testing.T) {
	var started chan error
	var loading, down int
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, witness int) {
		replica := c.onlyReplica(group)
		c.Net.CutBoth(c.Name(master), c.Name(replica))
		time.Sleep(200 * time.Millisecond) // master and witness acknowledge some writes
		c.Kill(witness, master)
		c.Net.Reset(c.Name(master), c.Name(replica)) // what was on its way is lost
		opened := c.hasManyKeys(master)
		started, loading, down = make(chan error, 1), master, witness
		go func() { started <- c.Start(master) }()
		Until(time.Minute, func() bool { return opened.Load() > 0 })
	}, func(t *testing.T, c *Cluster, _ int) {
		c.hosts[loading].disk.SetFault(nil)
		if err := errors.Join(<-started, c.Start(down)); err != nil {
			t.Fatal(err)
		}
	})
}

// The same, and the replica lacks the last writes, and the master does not answer and then is down
// for a while. Only the witness can tell that there are more, also if it was restarted with the new
// map before it is asked.
func TestTakeoverIsCommittedWhileOnlyTheWitnessAnswers(t *testing.T) {
	t.Run("running", func(t *testing.T) { testOnlyTheWitnessAnswers(t, false) })
	t.Run("restarted", func(t *testing.T) { testOnlyTheWitnessAnswers(t, true) })
}

func testOnlyTheWitnessAnswers(t *testing.T, restart bool) {
	var down, asked int
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, witness int) {
		replica := c.onlyReplica(group)
		c.Net.Delay(c.Name(master), c.Name(replica), time.Hour)
		time.Sleep(3 * time.Second) // the replica knows no leader any more
		down, asked = master, witness
	}, func(t *testing.T, c *Cluster, replica int) {
		if restart {
			restartWithMapOf(t, c, replica, asked)
		}
		c.Kill(down)
		c.Net.Reset(c.Name(down), c.Name(replica)) // what was on its way is lost
		c.Net.Delay(c.Name(down), c.Name(replica), 0)
		time.Sleep(5 * time.Second) // the replica has asked, and only the witness has answered
		if err := c.Start(down); err != nil {
			t.Fatal(err)
		}
	})
}

// The same, and the replica lacks the last writes. Of master and witness one is down. The replica
// does not hear the other one, but the metadata leader does, so that one must not count as lost.
func TestLateTakeoverWaitsForASilentNode(t *testing.T) {
	t.Run("the master", func(t *testing.T) { testSilentNode(t, true) })
	t.Run("the witness", func(t *testing.T) { testSilentNode(t, false) })
}

func testSilentNode(t *testing.T, masterLives bool) {
	var lives, down int
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, witness int) {
		replica := c.onlyReplica(group)
		if lives, down = witness, master; masterLives {
			lives, down = master, witness
		}
		c.Net.Delay(c.Name(master), c.Name(replica), time.Hour)
		c.Net.Delay(c.Name(witness), c.Name(replica), time.Hour)
		time.Sleep(3 * time.Second) // master and witness acknowledge writes
	}, func(t *testing.T, c *Cluster, replica int) {
		c.Kill(down)
		time.Sleep(loadingTime) // longer than the origin asks a node that is silent
		for _, h := range []int{lives, down} {
			c.Net.Reset(c.Name(h), c.Name(replica)) // what was on its way is lost
			c.Net.Delay(c.Name(h), c.Name(replica), 0)
		}
		back(t, c, down)
	})
}

// lostMasterReturns has a replica that lacks a write take over while master and witness are down.
// It is killed before it has made a new store. story starts it and the master: the write must stay.
func lostMasterReturns(t *testing.T, story func(t *testing.T, c *Cluster, master, origin int)) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := newLateTakeover(c)
		c.Kill(l.replica)
		do(t, c, l.master, "SET", l.key, "1")
		c.Kill(l.master, l.witness)
		back(t, c, l.replica)
		c.fill(l.replica, "group-"+string(l.group.ID)+".", "group")
		beginTakeover(t, c, l.replica)
		c.Kill(l.replica)
		c.hosts[l.replica].disk.SetFault(nil)
		story(t, c, l.master, l.replica)
		slot := slotmap.KeySlot([]byte(l.key))
		await(t, "a master", func() bool { return c.Master(slot) >= 0 })
		awaitValue(t, c, c.Master(slot), l.key, "1")
	}, "--cluster-require-full-coverage", "no")
}

// The origin is cut off, so that only its own map still has the master as failed.
func TestTakeoverTrustsNoOldMark(t *testing.T) {
	lostMasterReturns(t, func(t *testing.T, c *Cluster, master, origin int) {
		back(t, c, master)
		await(t, "the end of the mark", func() bool {
			m, id := c.Node(master).Map(), c.Node(master).Self()
			return m.GroupOf(id).Generation > 0 && !m.Node(id).Failed
		})
		c.Isolate(origin)
		back(t, c, origin)
		time.Sleep(5 * time.Second) // longer than the origin asks a node that is silent
		c.Net.HealAll()
	})
}

// The master answers that it runs no member, since it loads its keys, and then falls silent.
func TestTakeoverWaitsForALoadingNodeThatFallsSilent(t *testing.T) {
	lostMasterReturns(t, func(t *testing.T, c *Cluster, master, origin int) {
		opened, started := c.hasManyKeys(master), make(chan error, 1)
		go func() { started <- c.Start(master) }()
		await(t, "the loading", func() bool { return opened.Load() > 0 })
		back(t, c, origin)
		for range 3 { // a cut may come between two rounds of questions
			time.Sleep(1500 * time.Millisecond) // the origin is answered
			c.Net.CutBoth(c.Name(origin), c.Name(master))
			time.Sleep(2500 * time.Millisecond) // two of its questions time out
			c.Net.HealAll()
		}
		c.hosts[master].disk.SetFault(nil)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
	})
}

// The origin of a late TAKEOVER restarts on a full disk, where its old store is the slower one to
// fail. When there is room it asks the master, which has more, before it begins the generation.
// Now and then it has asked before the restart, and needs no old store.
func TestTakeoverIsTakenBackAfterAFullDisk(t *testing.T) {
	for range 5 {
		if takeBackAfterAFullDisk(t) {
			return
		}
	}
	t.Error("the origin has not tried to open its old store: the test shows nothing")
}

// takeBackAfterAFullDisk reports whether the origin has tried to open its old store.
func takeBackAfterAFullDisk(t *testing.T) (met bool) {
	var master, witness int
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, m, w int) {
		master, witness = m, w
		replica := c.onlyReplica(group)
		c.Net.Delay(c.Name(master), c.Name(replica), time.Hour)
		time.Sleep(3 * time.Second) // master and witness acknowledge writes
	}, func(t *testing.T, c *Cluster, replica int) {
		old := "group-" + string(groupOf(c, replica))
		do(t, c, replica, "CLUSTER", "SAVECONFIG")
		c.Kill(replica, witness)
		c.Net.Reset(c.Name(master), c.Name(replica)) // what was on its way is lost
		c.Net.Delay(c.Name(master), c.Name(replica), 0)
		var failures atomic.Int32
		c.hosts[replica].disk.SetFault(func(_, name string) error {
			if name == old {
				time.Sleep(time.Second) // it reads the log
				failures.Add(1)
			}
			if strings.HasPrefix(name, old) {
				return syscall.ENOSPC
			}
			return nil
		})
		back(t, c, replica)
		met = Until(20*time.Second, func() bool { return failures.Load() >= 2 })
		c.hosts[replica].disk.SetFault(nil)
		await(t, "a decision without the witness", func() bool {
			return c.Node(replica).Map().Group(groupOf(c, replica)).Leader != "" &&
				!c.Node(replica).Leaderless()
		})
		back(t, c, witness)
	})
	return met
}

// restartWithMapOf restarts a witness when it has saved the map that a replica has now. The replica
// is down meanwhile, so it has to ask again afterwards.
func restartWithMapOf(t *testing.T, c *Cluster, replica, witness int) {
	t.Helper()
	version := c.Node(replica).Map().Version
	for _, h := range []int{replica, witness} {
		if !Until(20*time.Second, func() bool { return c.Node(h).Map().Version >= version }) {
			t.Fatal("the witness does not hear of the TAKEOVER")
		}
		do(t, c, h, "CLUSTER", "SAVECONFIG")
		c.Kill(h)
	}
	if err := errors.Join(c.Start(witness), c.Start(replica)); err != nil {
		t.Fatal(err)
	}
}

// The same, and the master's disk is lost while the TAKEOVER is taken back to it. Nobody leads
// then. The replica has kept its keys, and a second TAKEOVER goes on from them and from the
// witness's log.
func TestTakeoverIsTakenBackToALostDisk(t *testing.T) {
	for name, story := range map[string]lostDiskStory{
		"the replica keeps up":             {},
		"the replica lags":                 {lags: true},
		"the witness's node loads":         {lags: true, loads: true},
		"the witness's log opens slowly":   {lags: true, opensSlowly: true},
		"the witness is cut off":           {lags: true, cutOff: true},
		"the witness stays cut off":        {lags: true, staysCutOff: true},
		"the replica's log diverges":       {lags: true, diverges: true},
		"an entry is large":                {lags: true, large: true},
		"the witness has a snapshot":       {lags: true, exchanges: true},
		"the witness's node restarts":      {lags: true, restarts: true},
		"its node starts when asked":       {lags: true, starts: true},
		"its log fails to open at a start": {lags: true, failsAtStart: true},
	} {
		t.Run(name, func(t *testing.T) { testTakenBackToALostDisk(t, story) })
	}
}

type lostDiskStory struct {
	lags, loads, opensSlowly, cutOff, staysCutOff, diverges, large, exchanges bool
	restarts, starts, failsAtStart                                            bool
}

func testTakenBackToALostDisk(t *testing.T, story lostDiskStory) {
	var lost, witness int
	var args []string
	if story.exchanges {
		args = []string{"--raft-snapshot-entries", "100"}
	}
	delay := func(c *Cluster, group *slotmap.Group, by time.Duration) {
		for h, host := range c.hosts {
			if host.node == nil || !slices.Contains(group.Members, host.node.Self()) {
				c.Net.Delay(c.Name(h), c.Name(lost), by)
			}
		}
	}
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, w int) {
		lost, witness = master, w
		if story.lags {
			replica := c.onlyReplica(group)
			key := keyOf(c.Node(master).Map().Ranges(group.ID)[0].Start)
			if story.diverges {
				leaveUncommittedEntry(c, key, master, replica)
			}
			c.Net.Delay(c.Name(master), c.Name(replica), time.Hour)
			if story.large {
				c.Call(master, "SET", "{"+key+"}large", strings.Repeat("x", bus.MaxBody+1))
			}
			if story.exchanges {
				time.Sleep(20 * time.Second) // the witness looks at its log every ten seconds
			}
			time.Sleep(3 * time.Second) // master and witness acknowledge writes
		}
		delay(c, group, 200*time.Millisecond) // the master hears of the change after the replica
	}, func(t *testing.T, c *Cluster, replica int) {
		id := c.Node(lost).Self()
		group := func() *slotmap.Group { return c.Node(replica).Map().GroupOf(id) }
		synctest.Wait() // the replica has all that was sent to it
		c.Kill(lost)
		c.Wipe(lost, false)
		if story.lags {
			c.Net.Reset(c.Name(lost), c.Name(replica)) // what was on its way is lost
			c.Net.Delay(c.Name(lost), c.Name(replica), 0)
		}
		if !Until(20*time.Second, func() bool { return group().Origin == id }) {
			t.Fatal("it is not taken back: the test shows nothing")
		}
		delay(c, group(), 0)
		if err := c.Start(lost); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second) // virtual: the node rejoins, and nobody may be elected meanwhile
		if !c.Node(replica).Leaderless() {
			t.Fatal("the group goes on, though the one that it was to begin with has nothing")
		}
		witnessStore := "witness-" + string(group().ID)
		if story.opensSlowly {
			var opened atomic.Int32
			c.hosts[witness].disk.SetFault(func(what, name string) error {
				if what == "open" && name == witnessStore {
					if opened.Add(1) == 1 {
						return syscall.EMFILE
					} else if opened.Load() > 2 {
						t.Error("the witness's store is opened again")
					}
					time.Sleep(15 * time.Second) // longer than the origin waits for a silent node
				}
				return nil
			})
			err := c.Call(replica, "CLUSTER", "FAILOVER", "TAKEOVER").Err
			if err == nil || !strings.Contains(err.Error(), "has no master yet") {
				t.Errorf("TAKEOVER while the store is opened: %v", err)
			}
			return
		}
		if story.loads { // the witness's node has been restarted, and is busy with its own keys
			c.Kill(witness)
			opened := c.hasManyKeys(witness)
			started := make(chan error, 1)
			go func() { started <- c.Start(witness) }()
			Until(time.Minute, func() bool { return opened.Load() > 0 })
			defer func() {
				c.hosts[witness].disk.SetFault(nil)
				if err := <-started; err != nil {
					t.Error(err)
				}
			}()
		}
		nextStore := "group-" + string(group().ID) + "." + strconv.FormatUint(group().Generation+1, 10)
		switch {
		case story.restarts:
			restartAskedWitness(t, c, replica, witness, witnessStore)
			return
		case story.starts:
			startWitnessWhenAsked(t, c, replica, witness, witnessStore, nextStore)
			return
		case story.failsAtStart:
			do(t, c, witness, "CLUSTER", "SAVECONFIG")
			c.Kill(witness)
			c.atNextUse(witness, witnessStore, func() error { return syscall.EMFILE })
			back(t, c, witness)
			takeOver(t, c, replica)
			return
		}
		if story.cutOff || story.staysCutOff { // from when the replica begins the next generation
			cut := sync.OnceFunc(func() {
				c.Net.CutBoth(c.Name(replica), c.Name(witness))
				if story.cutOff {
					time.AfterFunc(5*time.Second, c.Net.HealAll)
				}
			})
			c.hosts[replica].disk.SetFault(func(_, name string) error {
				if name == nextStore {
					cut()
				}
				return nil
			})
		}
		if story.staysCutOff {
			restartWaitingOrigin(t, c, replica)
			return
		}
		do(t, c, replica, "CLUSTER", "FAILOVER", "TAKEOVER")
	}, args...)
}

// atNextUse runs a fault once, when a host next uses a store.
func (c *Cluster) atNextUse(host int, store string, fault func() error) {
	var used atomic.Bool
	c.hosts[host].disk.SetFault(func(_, name string) error {
		if name == store && !used.Swap(true) {
			return fault()
		}
		return nil
	})
}

// startWitnessWhenAsked sends a TAKEOVER, and restarts the witness's node when the origin makes its
// next store. That node still reads the witness's log when the origin asks where it ends.
func startWitnessWhenAsked(t *testing.T, c *Cluster, origin, witness int, store, next string) {
	do(t, c, witness, "CLUSTER", "SAVECONFIG")
	started, reading := make(chan error, 1), make(chan struct{})
	c.atNextUse(origin, next, func() error {
		c.Kill(witness)
		c.atNextUse(witness, store, func() error {
			close(reading)
			time.Sleep(3 * time.Second) // longer than the origin waits for the position
			return nil
		})
		go func() { started <- c.Start(witness) }()
		<-reading
		return nil
	})
	do(t, c, origin, "CLUSTER", "FAILOVER", "TAKEOVER")
	await(t, "the start", func() bool { return len(started) > 0 })
	if err := <-started; err != nil {
		t.Fatal(err)
	}
}

// restartAskedWitness sends a TAKEOVER, and restarts the witness's node when the origin asks it for
// entries. At its start that node reads the witness's log for longer than the origin keeps asking.
func restartAskedWitness(t *testing.T, c *Cluster, origin, witness int, store string) {
	do(t, c, witness, "CLUSTER", "SAVECONFIG")
	var opened atomic.Int32
	started := make(chan error, 1)
	c.hosts[witness].disk.SetFault(func(what, name string) error {
		if what != "open" || name != store {
			return nil
		}
		switch opened.Add(1) {
		case 1:
			go func() {
				c.Kill(witness)
				started <- c.Start(witness)
			}()
			time.Sleep(time.Second) // the node is killed meanwhile
		case 2:
			time.Sleep(loadingTime)
		}
		return nil
	})
	c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER") // it takes longer than the command waits
	if err := <-started; err != nil {
		t.Fatal(err)
	}
}

// restartWaitingOrigin sends a TAKEOVER that has to wait for a node that is cut off, and restarts
// the origin. That one answers meanwhile, and does not fill its log. Then the link is mended.
func restartWaitingOrigin(t *testing.T, c *Cluster, origin int) {
	if c.Call(origin, "CLUSTER", "FAILOVER", "TAKEOVER").Err == nil {
		t.Fatal("TAKEOVER does not wait")
	}
	c.Kill(origin)
	logs, usual := &logBuffer{}, c.log
	c.log = slog.New(slog.NewTextHandler(logs, nil))
	if err := c.Start(origin); err != nil {
		t.Fatal(err)
	}
	c.log = usual
	time.Sleep(30 * time.Second) // it tries again and again
	do(t, c, origin, "CLUSTER", "INFO")
	if n := strings.Count(string(logs.all()), "TAKEOVER waits"); n != 1 {
		t.Errorf("%d warnings in half a minute", n)
	}
	c.Net.HealAll()
	await(t, "a master", func() bool {
		return c.Node(origin).Map().GroupOf(c.Node(origin).Self()).Leader != ""
	})
}

// leaveUncommittedEntry lets a replica lead, cuts it off, and sends it a write. It returns when the
// master leads again.
func leaveUncommittedEntry(c *Cluster, key string, master, replica int) {
	slot := slotmap.KeySlot([]byte(key))
	Until(20*time.Second, func() bool {
		c.Call(replica, "CLUSTER", "FAILOVER", "FORCE") // the master is still marked as failed
		return c.Master(slot) == replica
	})
	c.Net.Delay(c.Name(master), c.Name(replica), time.Hour)
	c.Isolate(replica)
	c.Call(replica, "SADD", key, "never acknowledged")
	Until(20*time.Second, func() bool { return c.Master(slot) == master })
}

// onlyReplica returns the host of the replica in a group of two members.
func (c *Cluster) onlyReplica(g *slotmap.Group) int {
	return c.hostOf(g.Members[1-slices.Index(g.Members, g.Leader)])
}

// delayReplica delays all that the replica of a group sends.
func delayReplica(c *Cluster, group *slotmap.Group, master int, by time.Duration) {
	for _, id := range group.Members {
		if h := c.hostOf(id); h != master {
			for other := range c.hosts {
				c.Net.Delay(c.Name(h), c.Name(other), by)
			}
		}
	}
}

// The same, and the master opens its member of the generation that was to begin when it hears of
// the next one, which originates from the master itself. Now and then events take another order.
func TestTakeoverIsTakenBackInBetween(t *testing.T) {
	for range 20 {
		if takeBackInBetween(t) {
			return
		}
	}
	t.Error("the master has not heard of the next generation in time: the test shows nothing")
}

func takeBackInBetween(t *testing.T) (met bool) {
	testLateTakeover(t, func(c *Cluster, group *slotmap.Group, master, _ int) {
		delayReplica(c, group, master, 100*time.Millisecond) // it asks for the next generation
		node := c.Node(master)
		c.hosts[master].disk.SetFault(func(what, name string) error {
			began := strings.HasPrefix(name, "group-"+string(group.ID)+".")
			if now := node.Map().Group(group.ID); what == "group" && began && now.Origin != node.Self() {
				met = Until(5*time.Second, func() bool {
					return node.Map().Group(group.ID).Origin == node.Self()
				})
			}
			return nil
		})
	}, nil)
	return met
}

// testLateTakeover is the story of TestTakeoverIsCommittedLater. Before the lost nodes hear of the
// change it calls meanwhile, and heard, unless that is nil, as soon as the replica has.
func testLateTakeover(
	t *testing.T, meanwhile func(c *Cluster, group *slotmap.Group, master, witness int),
	heard func(t *testing.T, c *Cluster, replica int), args ...string,
) {
	simulate(t, 6, 3, func(t *testing.T, c *Cluster) {
		l := newLateTakeover(c)
		group, key, master := l.group, l.key, l.master
		do(t, c, master, "SADD", key, "before")
		do(t, c, master, "WAIT", "1", "5000")
		l.send(t, c)
		if !Until(20*time.Second, func() bool {
			return c.Master(slotmap.KeySlot([]byte(key))) >= 0
		}) {
			t.Fatal("the group has no master again")
		}
		if !Until(20*time.Second, func() bool {
			return c.Master(slotmap.KeySlot([]byte(key))) == master ||
				c.Call(master, "CLUSTER", "FAILOVER").Err == nil
		}) {
			t.Fatal("the old master does not lead again")
		}
		time.Sleep(15 * time.Second) // the operator has his answer
		acknowledged := []string{"before"}
		var over atomic.Bool
		done := make(chan struct{})
		go func() {
			defer close(done)
			for i := 0; !over.Load(); i++ {
				time.Sleep(10 * time.Millisecond) // a client that does not hurry
				if c.Call(master, "SADD", key, strconv.Itoa(i)).Err == nil {
					acknowledged = append(acknowledged, strconv.Itoa(i))
				}
			}
		}()
		stop := func() { over.Store(true); <-done }
		defer stop()
		meanwhile(c, group, master, l.witness)
		l.commit(t, c)
		if heard != nil {
			heard(t, c, l.replica)
		}
		time.Sleep(5 * time.Second) // the client goes on writing after the change
		stop()
		start(t, c, l.others[1])
		missing := 0
		now := c.Master(slotmap.KeySlot([]byte(key)))
		for _, member := range acknowledged {
			if do(t, c, now, "SISMEMBER", key, member) != "1" {
				missing++
			}
		}
		if missing > 0 {
			t.Errorf("%d of %d acknowledged writes are lost", missing, len(acknowledged))
		}
	}, append(args, "--cluster-require-full-coverage", "no")...)
}

// lateTakeover names a group whose replica takes it over late, one of its keys, and the hosts.
type lateTakeover struct {
	group                    *slotmap.Group
	key                      string
	master, witness, replica int
	leader                   int // of the metadata group
	others                   []int
}

// newLateTakeover picks a group in which the metadata leader has no part.
func newLateTakeover(c *Cluster) lateTakeover {
	leader := metaLeader(c)
	m := c.Node(leader).Map()
	i := slices.IndexFunc(m.Groups(), func(g *slotmap.Group) bool {
		return g.Witness != c.Node(leader).Self() && m.GroupOf(c.Node(leader).Self()) != g
	})
	group := m.Groups()[i]
	key := keyOf(m.Ranges(group.ID)[0].Start)
	master, witness, replica := c.hostOf(group.Leader), c.hostOf(group.Witness), -1
	var others []int
	for h := range c.hosts {
		switch {
		case h == leader || h == master || h == witness:
		case slices.Contains(group.Members, c.Node(h).Self()):
			replica = h
		default:
			others = append(others, h)
		}
	}
	return lateTakeover{group, key, master, witness, replica, leader, others}
}

// send has the replica ask for a TAKEOVER while master and witness are down, and starts them again.
// Only the metadata leader has the change then, and it is cut off.
func (l lateTakeover) send(t *testing.T, c *Cluster) {
	t.Helper()
	lost := []slotmap.NodeID{l.group.Leader, l.group.Witness}
	c.Kill(l.master, l.witness)
	if !Until(20*time.Second, func() bool {
		m := c.Node(l.replica).Map()
		return m.Node(lost[0]).Failed && m.Node(lost[1]).Failed && c.Node(l.replica).Leaderless()
	}) {
		t.Fatal("the lost nodes are not marked as failed")
	}
	time.Sleep(5 * time.Second) // the metadata group has nothing left to do
	var written atomic.Int64
	c.hosts[l.leader].disk.SetFault(func(what, name string) error {
		// the first entry brings the present map
		if what == "log" && strings.HasPrefix(name, "meta-") && written.Add(1) == 2 {
			c.Isolate(l.leader)
		}
		return nil
	})
	go c.Call(l.replica, "CLUSTER", "FAILOVER", "TAKEOVER")
	if !Until(5*time.Second, func() bool { return written.Load() >= 2 }) {
		t.Fatal("the metadata group has not heard of it")
	}
	c.hosts[l.leader].disk.SetFault(nil)
	c.Kill(l.others...)
	for _, h := range []int{l.master, l.witness} {
		if err := c.Start(h); err != nil {
			t.Fatal(err)
		}
	}
}

// commit lets the metadata group commit the change, and returns when the replica has heard of it.
func (l lateTakeover) commit(t *testing.T, c *Cluster) {
	t.Helper()
	c.Net.HealAll()
	// they might elect one without the change
	for _, h := range []int{l.master, l.witness, l.replica} {
		c.Net.CutBoth(c.Name(h), c.Name(l.others[0]))
	}
	if err := c.Start(l.others[0]); err != nil {
		t.Fatal(err)
	}
	if !Until(20*time.Second, func() bool {
		return c.Node(l.replica).Map().Group(l.group.ID).Generation > l.group.Generation
	}) {
		t.Fatal("the change is not committed: the test shows nothing")
	}
	c.Net.HealAll()
}

// A former witness's node still has that store, and its disk hangs at a start. The origin cannot
// tell it from the last witness, and waits. Its log names the node, so the operator can stop it.
func TestTakeoverNamesAWitnessThatHangs(t *testing.T) {
	simulate(t, 8, 3, func(t *testing.T, c *Cluster) {
		const master = 2
		first := c.Node(master).Map().GroupOf(c.Node(master).Self())
		origin := c.onlyReplica(first)
		group := func() *slotmap.Group { return c.Node(origin).Map().Group(first.ID) }
		c.Kill(origin)
		logs, usual := &logBuffer{}, c.log
		c.log = slog.New(slog.NewTextHandler(logs, nil))
		start(t, c, origin)
		c.log = usual

		former := c.hostOf(group().Witness)
		id := group().Witness
		c.Kill(former)
		await(t, "another witness", func() bool {
			return group().Witness != id && group().Witness != "" && len(group().Former) == 0
		})
		time.Sleep(10 * time.Second) // the other groups replace it too
		c.Kill(master, c.hostOf(group().Witness))
		time.Sleep(5 * time.Second) // the map names a third witness before the former one is back
		over, started := make(chan struct{}), make(chan error, 1)
		c.hosts[former].disk.SetFault(func(what, _ string) error {
			if what == "open" {
				<-over
			}
			return nil
		})
		go func() { started <- c.Start(former) }()
		defer func() { close(over); <-started }()
		time.Sleep(5 * time.Second) // its bus answers by then

		refused(t, c, origin, "the log names that one", "CLUSTER", "FAILOVER", "TAKEOVER")
		if !strings.Contains(string(logs.all()), string(id)+" is opening") {
			t.Error("the log does not name the node")
		}
		c.Isolate(former)
		await(t, "a master", func() bool { return group().Leader == c.Node(origin).Self() })
	}, "--cluster-require-full-coverage", "no")
}
