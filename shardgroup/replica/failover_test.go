package replica

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/stall"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// writer proposes to whoever leads until stopped, and counts what was
// acknowledged.
func (g *trio) writer(prefix string, stop <-chan struct{}) {
	g.writerEvery(3*time.Millisecond, prefix, stop)
}

// writerEvery is writer with another pause between two entries.
func (g *trio) writerEvery(pause time.Duration, prefix string, stop <-chan struct{}) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return
		case <-time.After(pause):
		}
		for _, m := range g.members {
			if r := m.running.Load(); r != nil && r.IsLeader() {
				_ = g.put(m, fmt.Sprint(prefix, i))
				break
			}
		}
	}
}

func TestFailoverUnderPartition(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		stop := make(chan struct{})
		var w sync.WaitGroup
		w.Go(func() { g.writer("w", stop) })
		for range 20 {
			old := g.leader()
			before := g.ackedCount()
			g.isolate(old)
			began := time.Now()
			g.eventually("another leader", func() bool { return g.leader(old) != nil })
			if d := time.Since(began); d > time.Second {
				t.Errorf("failover took %v", d)
			}
			if old.LeaseValid() || old.IsLeader() && time.Since(began) > time.Second {
				t.Error("the isolated leader goes on")
			}
			g.eventually("writes go on", func() bool { return g.ackedCount() > before+10 })
			g.net.HealAll()
			time.Sleep(500 * time.Millisecond)
		}
		close(stop)
		w.Wait()
		g.converge()
	})
}

// Everything at random: nothing acknowledged is lost, and no two members ever have a lease. In
// every other group one is a witness, which gets its entries in portions; in half of them what is
// sent comes in pieces, and connections break in the middle of requests and answers.
func TestChaos(t *testing.T) {
	tier.Seeds(t, chaosSeeds, func(t *testing.T, seed uint64) {
		names := "a b c"
		if seed%2 == 1 {
			names = "a b w"
		}
		inBubble(t, names, func(t *testing.T, g *trio) {
			for i, m := range g.members {
				if seed%4 >= 2 {
					m.torn = rand.New(rand.NewPCG(seed, uint64(i)))
				}
			}
			g.chaos(rand.New(rand.NewPCG(seed, 0)))
		})
	})
}

// chaosSeeds is how many seeds a random test plays.
const chaosSeeds = 4

func (g *trio) chaos(rnd *rand.Rand) {
	g.t.Helper()
	for _, m := range g.members {
		m.options.SnapshotEntries, m.options.TrailingEntries = 5+rnd.Uint64N(100), 1+rnd.Uint64N(20)
		m.options.Witness = isWitness(m.options.ID)
		m.shutdown()
		m.restart()
	}
	stop := make(chan struct{})
	var w sync.WaitGroup
	w.Go(func() { g.writer("w", stop) })
	w.Go(func() { g.writerEvery(time.Millisecond, "fast ", stop) })
	w.Go(func() {
		if byLease, byQuorum := g.reader(stop); byLease < 1000 || byQuorum < 1000 {
			g.t.Errorf("only %d reads by lease, %d by quorum", byLease, byQuorum)
		}
	})
	for range 60 {
		g.mischief(rnd)
		if rnd.IntN(2) == 0 { // and the next right behind it
			time.Sleep(time.Duration(rnd.IntN(60)) * time.Millisecond)
			g.mischief(rnd)
		}
		for _, m := range g.members {
			m.expectHealthy()
		}
		if g.t.Failed() {
			break
		}
		time.Sleep(time.Duration(rnd.IntN(1500)) * time.Millisecond)
		if rnd.IntN(2) == 0 {
			g.net.HealAll()
		}
	}
	g.heal()
	close(stop)
	w.Wait()
	if g.ackedCount() < 100 {
		g.t.Errorf("only %d acknowledged", g.ackedCount())
	}
	g.converge()
}

// heal ends the faults of the network, and waits for a leader with a lease.
func (g *trio) heal() {
	g.t.Helper()
	g.net.HealAll()
	for _, a := range g.members {
		for _, b := range g.members {
			g.net.Delay(a.name, b.name, 0)
		}
	}
	for _, m := range g.members {
		if term, leads := m.LeadingTerm(); leads && m.transfer.noLease.Load() == term {
			g.isolate(m) // after a transfer that failed it has no lease for the rest of the term
			g.leader(m)
			g.net.HealAll()
		}
	}
	g.leader()
}

// Leaders lose their majority all the time, often together with one follower, while snapshots are
// taken and sent. There are few writes, so that a run is cheap: it is meant to be repeated in the
// build in which goroutines stall (package stall).
func TestLeadersComeAndGo(t *testing.T) {
	for _, names := range []string{"a b c", "a b w", "a b c d e"} {
		t.Run(names, func(t *testing.T) {
			inBubble(t, names, func(t *testing.T, g *trio) {
				seed := rand.Uint64()
				t.Log("seed", seed)
				g.changeLeaders(rand.New(rand.NewPCG(seed, 0)))
			})
		})
	}
}

func (g *trio) changeLeaders(rnd *rand.Rand) {
	for _, m := range g.members {
		m.options.SnapshotEntries, m.options.TrailingEntries = 3+rnd.Uint64N(40), 1+rnd.Uint64N(10)
		m.options.Witness = isWitness(m.options.ID)
		m.shutdown()
		m.restart()
	}
	writing, stop := context.WithCancel(g.t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	changesVotes := rnd.IntN(2) == 0
	for _, m := range g.members {
		writers.Go(func() { g.writeBursts(writing, m, changesVotes) })
	}
	endStalls := stall.Begin(15*time.Minute<<rnd.IntN(3), func(what string) {
		g.t.Log(time.Now().Format(time.StampMilli), what)
	})
	defer endStalls()
	for i := 0; i < 40 && !g.t.Failed(); i++ {
		if rnd.IntN(2) == 0 {
			g.cutOffLeader(rnd)
		}
		g.restartStuck()
		g.mischief(rnd)
		time.Sleep(time.Duration(rnd.IntN(2000)) * time.Millisecond) // the fault lasts
		if rnd.IntN(3) > 0 {
			g.net.HealAll()
			time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond) // members may catch up
		}
	}
	if endStalls() == 0 && stall.Enabled {
		g.t.Error("no goroutine has stalled: the test shows nothing")
	}
	time.Sleep(2 * transferFactor * DefaultNodeTimeout) // until the last transfer has been judged
	g.restartStuck()
	g.heal()
	before := g.ackedCount()
	g.eventually("writes go on", func() bool { return g.ackedCount() > before+10 })
	stop()
	writers.Wait()
	g.converge()
}

// writeBursts proposes to a member whenever it takes itself for the leader. It does not wait for
// answers in between, so a leader that is cut off gets a tail of uncommitted entries.
func (g *trio) writeBursts(ctx context.Context, m *member, changesVotes bool) {
	var puts sync.WaitGroup
	defer puts.Wait()
	for burst := 0; ctx.Err() == nil; burst++ {
		time.Sleep(rand.N(400 * time.Millisecond)) // between two bursts
		if changesVotes && rand.IntN(10) == 0 {
			id := idOf(g.members[rand.IntN(len(g.members))].name)
			puts.Go(func() { changeVote(ctx, m.running.Load(), id) })
		}
		for i := rand.IntN(8); i >= 0 && m.running.Load().IsLeader(); i-- {
			puts.Go(func() { _ = g.put(m, fmt.Sprint(m.name, burst, ".", i)) })
		}
	}
}

// restartStuck restarts the members whose transfer has stalled for too long, as a node does.
func (g *trio) restartStuck() {
	for _, m := range g.members {
		select {
		case err := <-m.Failed():
			if !stall.Enabled || !errors.Is(err, ErrTransferStuck) {
				g.t.Errorf("%s failed: %v", m.name, err)
			}
			m.shutdown()
			m.restart()
		default:
		}
	}
}

// cutOffLeader leaves a leader with the largest minority. Half of the time the leader alone comes
// back soon, and its followers stay in the old term.
func (g *trio) cutOffLeader(rnd *rand.Rand) {
	i := slices.IndexFunc(g.members, func(m *member) bool { return m.IsLeader() })
	if i < 0 {
		return
	}
	others := g.others(g.members[i])
	rnd.Shuffle(len(others), func(i, j int) { others[i], others[j] = others[j], others[i] })
	majority := len(g.members)/2 + 1
	for _, a := range others[:majority] {
		for _, b := range append(others[majority:], g.members[i]) {
			g.net.CutBoth(a.name, b.name)
		}
	}
	if rnd.IntN(2) == 0 {
		time.Sleep(time.Duration(600+rnd.IntN(1000)) * time.Millisecond) // the others may elect
		for _, a := range others[:majority] {
			g.net.HealBoth(a.name, g.members[i].name)
		}
		time.Sleep(time.Duration(rnd.IntN(2000)) * time.Millisecond) // its log may be replaced
	}
}

// mischief does one thing to one or two members.
func (g *trio) mischief(rnd *rand.Rand) {
	g.t.Helper()
	a, b := g.members[rnd.IntN(len(g.members))], g.members[rnd.IntN(len(g.members))]
	switch rnd.IntN(12) {
	case 0:
		g.net.CutBoth(a.name, b.name)
	case 1:
		g.net.Cut(a.name, b.name)
	case 2:
		g.isolate(a)
	case 3:
		a.crash()
		time.Sleep(time.Duration(rnd.IntN(500)) * time.Millisecond)
		a.restart()
	case 4:
		g.net.Delay(a.name, b.name, time.Duration(rnd.IntN(100))*time.Millisecond)
	case 5:
		ctx, cancel := context.WithTimeout(g.t.Context(), time.Duration(rnd.IntN(1000))*time.Millisecond)
		_ = a.Transfer(ctx, b.options.ID)
		cancel()
	case 6:
		g.net.Reset(a.name, b.name)
	case 7:
		_ = a.TakeSnapshot()
	case 8:
		a.slowLog(time.Duration(rnd.IntN(800)) * time.Millisecond)
		disk := a.disk
		time.AfterFunc(time.Second, func() { disk.SetFault(nil) }) // other things happen meanwhile
	case 9:
		a.end((*memstore.Memory).PowerCut)
		time.Sleep(time.Duration(rnd.IntN(500)) * time.Millisecond)
		a.restart()
	case 10:
		_ = a.Compact()
	case 11:
		changeVote(g.t.Context(), a.Replica, b.options.ID)
	}
}

// changeVote takes another server's vote or gives it one, if r leads.
func changeVote(ctx context.Context, r *Replica, id string) {
	switch s, _ := r.Configuration().Find(id); {
	case id == r.options.ID || !r.IsLeader():
	case s.Voter:
		_ = r.Demote(ctx, id)
	default:
		_ = r.Promote(ctx, id)
	}
}
