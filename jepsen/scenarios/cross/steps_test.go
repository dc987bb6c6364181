package cross

import (
	"bytes"
	"encoding/binary"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/resp/client"
)

// The moments of a batch at which something happens. The participant is the leader of group 1.
const (
	evaluate = "evaluate" // the participant has run its commands, and nobody has an intent
	intend   = "intend"   // its intent is in the log, and it has not said so
	decide   = "decide"   // the decision is in the log, and nobody was told
	settle   = "settle"   // its settlement is in the log, and not applied
)

var steps = []string{evaluate, intend, decide, settle}

// tap shows a function what is written to a connection.
type tap struct {
	net.Conn
	see func([]byte)
}

func (t tap) Write(b []byte) (int, error) {
	t.see(b)
	return t.Conn.Write(b)
}

// strikeAt begins a push, and returns when its batch has come to a step, and crash was called right
// there. crash must end the processes of the victims.
func (c *cluster) strikeAt(
	step, mark string, victims []int, crash func(),
) (await func() client.Reply) {
	c.t.Helper()
	coordinator, participant := c.leader(0), c.leader(1)
	struck := make(chan struct{})
	strike := sync.OnceFunc(func() { crash(); close(struck) })
	var number atomic.Pointer[[]byte] // of the batch, as entries have it
	c.Applying.Store(new(func(host int, entry []byte) (dies bool) {
		marked, now := bytes.Contains(entry, []byte(mark)), ""
		switch n := number.Load(); {
		case marked && host == coordinator:
			now = decide
		case marked && host == participant:
			now = intend
			_, rest, _ := bytes.Cut(entry, []byte(c.groups[0])) // the anchor, a fence, the number
			_, fence := binary.Uvarint(rest)
			_, size := binary.Uvarint(rest[fence:])
			number.Store(new(slices.Clone(rest[fence:][:size])))
		case host == participant && n != nil && bytes.Contains(entry, *n):
			now = settle
		}
		if now == step {
			strike()
		}
		return now == step && slices.Contains(victims, host)
	}))
	defer c.Applying.Store(nil)
	if step == evaluate {
		c.Wrap.Store(new(func(conn net.Conn, from *sim.Host, _ string) net.Conn {
			if from != c.Hosts[coordinator] {
				return conn
			}
			return tap{conn, func(b []byte) {
				if len(b) >= markBytes { // the bus is encrypted
					time.AfterFunc(hop*3/2, strike)
				}
			}}
		}))
		defer c.Wrap.Store(nil)
		for _, tunnel := range c.Tunnels(coordinator, participant) { // the next one has the tap
			tunnel.Reset()
		}
	}
	await = c.push(mark)
	select {
	case <-struck:
	case <-time.After(simtest.ServiceLimit):
		c.t.Fatalf("no batch has come to the step %s", step)
	}
	c.Kill(victims...)
	return await
}

// A leader is killed at each step of a batch, while clients of both ports work. The batch's client
// only waits: it gets its exact answer, from a transaction that has run once.
func TestKillAtEachStep(t *testing.T) {
	for group, name := range []string{"coordinator", "participant"} {
		t.Run(name, func(t *testing.T) {
			report(t, simulate(t, func(c *cluster) {
				c.work(20, "append", "bank")
				for _, step := range steps {
					victim, mark := c.leader(group), "killed at "+step
					await := c.strikeAt(step, mark, []int{victim}, func() { c.Crash(victim) })
					c.ranOnce(mark, await())
					simtest.Start(c.t, c.Cluster, victim)
				}
			}))
		})
	}
}

// With everysec the power fails at each step. Writes to one group may be lost, but no batch is torn
// or runs twice, and none that was decided is lost. A proxy that keeps its power asks, and repeats
// the transaction if it did not run.
func TestPowerFailsAtEachStep(t *testing.T) {
	for _, name := range []string{"everywhere", "but for the proxy"} {
		t.Run(name, func(t *testing.T) {
			found := simulate(t, func(c *cluster) {
				victims := c.AllBut(c.proxy)
				if name == "everywhere" {
					victims = c.AllBut()
				}
				c.work(20, "append", "bank")
				for _, step := range steps {
					c.powerFailsAt(step, victims)
				}
			}, "--appendfsync", "everysec")
			report(t, slices.DeleteFunc(found, func(f check.Finding) bool {
				return f.Kind != check.Doubled && f.Name != "half a transfer"
			}))
		})
	}
}

func (c *cluster) powerFailsAt(step string, victims []int) {
	mark := "power fails at " + step
	await := c.strikeAt(step, mark, victims, func() {
		for _, h := range victims {
			c.Hosts[h].Disk.PowerCut()
			c.Crash(h)
		}
	})
	simtest.Restart(c.t, c.Cluster, victims...)
	r := await()
	simtest.Settled(c.t, c.Cluster)
	if r.Outcome == client.Done || !slices.Contains(victims, c.proxy) {
		c.ranOnce(mark, r)
		return
	}
	want := "[0 0 0]"
	if step == decide || step == settle {
		want = once
	}
	if got := c.lengths(mark); got != want {
		c.t.Errorf("%s: the lists have the lengths %s, not %s", mark, got, want)
	}
}

// The participants ask for the outcome while the anchor's leader is slow to apply its decision. It
// must not say that there is none.
func TestQuestionBeforeTheDecision(t *testing.T) {
	simulate(t, func(c *cluster) {
		const mark = "slow decision"
		c.SlowApply(c.leader(0), mark, 600*time.Millisecond)
		c.ranOnce(mark, c.push(mark)())
	})
}

// A batch is acknowledged before the participants have settled it. Until then they and their
// replicas answer no read of its slots, on either port.
func TestReadsWaitForTheSettlement(t *testing.T) {
	simulate(t, func(c *cluster) {
		coordinator, participant := c.leader(0), c.leader(1)
		c.Net.Delay(c.Name(coordinator), c.Name(participant), 20*hop)
		readers := map[string]*client.Conn{
			"master":          simtest.ConnectTo(c.t, c.Cluster, participant),
			"replica":         simtest.Reader(c.t, c.Cluster, participant+3),
			"standalone port": c.connect(participant),
		}
		for name, conn := range readers {
			if r := c.push(name)(); r.Err != nil {
				c.t.Fatal(r.Err)
			}
			if r := conn.Do("LLEN", c.lists(name)[1]); r.Value.Integer() != 1 {
				c.t.Errorf("the %s has answered %v, %v", name, r.Value, r.Err)
			}
		}
	})
}

// A participant reaches the coordinator, but none of its own voters, who may have elected another
// leader by now. What it has read is not given to a client.
func TestReadNeedsAProofOfEachLeader(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, s *sim.Cluster) { // so there are no witnesses
		c, m := &cluster{Cluster: s, t: t}, s.Node(0).Map()
		coordinator := c.MasterOf(m.Anchor())
		participant := 1 - coordinator
		conn := c.connect(coordinator)
		first, second := sim.KeyOf(c.FirstSlot(0)), sim.KeyOf(c.FirstSlot(1))
		if r := conn.Do("MSET", first, "1", second, "1"); r.Err != nil {
			t.Fatal(r.Err)
		}
		conn.Do("MGET", first, second) // the MSET is settled
		for _, h := range c.AllBut(coordinator, participant) {
			c.Net.CutBoth(c.Name(participant), c.Name(h))
		}
		r := conn.Do("MGET", first, second)
		if c.LeadsGroup(participant, sim.GroupOf(s, participant)) || len(r.Value.Array()) != 2 {
			t.Errorf("MGET was answered %v, %v, and not by a new leader", r.Value, r.Err)
		}
	}, sim.Standalone()...)
}
