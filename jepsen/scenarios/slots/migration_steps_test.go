package slots

import (
	"bytes"
	"context"
	"encoding/binary"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/sim"
	"github.com/redoubtdb/redoubt/jepsen/sim/simtest"
	"github.com/redoubtdb/redoubt/jepsen/tier"
	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/shardgroup/migrate"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Whoever dies at whichever step of a migration, it goes on by itself, and no key is lost, doubled
// or brought back.
func TestDeathsDuringMigrations(t *testing.T) {
	for i, who := range []struct {
		name    string
		victims func(c *sim.Cluster) []int
	}{
		{"source", func(c *sim.Cluster) []int {
			return []int{c.Master(simtest.MovingSlots().Start)}
		}},
		{"target", func(c *sim.Cluster) []int { return []int{simtest.OtherMaster(c)} }},
		{"metadata", func(c *sim.Cluster) []int { return []int{sim.MetaLeader(c)} }},
		{"both", func(c *sim.Cluster) []int {
			return []int{c.Master(simtest.MovingSlots().Start), simtest.OtherMaster(c)}
		}},
		{"all", func(*sim.Cluster) []int { return []int{0, 1, 2, 3, 4, 5} }},
	} {
		t.Run(who.name, func(t *testing.T) {
			simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
				simtest.DelayLinks(c)
				l := sim.StartLedger(c, 6, 1)
				time.Sleep(2 * time.Second)
				for _, step := range migrationSteps(i, 5) {
					dead := who.victims(c)
					before := simtest.Strike(t, c, step, dead)
					time.Sleep(time.Second)
					for _, i := range dead {
						if err := c.Start(i); err != nil {
							t.Fatal(err)
						}
					}
					if g := simtest.AwaitMigration(t, c, before); g.Phase != slotmap.MigrationDone {
						t.Errorf("%s: the migration ended as %s: %s", step, g.Phase, g.Why)
					}
					if err := c.Settle(time.Minute); err != nil {
						t.Fatalf("%s: %v", step, err)
					}
				}
				checkLedger(t, c, l)
			})
		})
	}
}

// migrationSteps are the steps that a test takes: in a long run all, otherwise every so many, from
// one on.
func migrationSteps(first, every int) (some []migrate.Step) {
	if tier.Long() {
		return migrate.Steps()
	}
	for i, s := range migrate.Steps() {
		if i%every == first {
			some = append(some, s)
		}
	}
	return some
}

// What the target asks may reach the source twice, and late, when the next piece is on its way or
// another copying has begun; and the target may take an answer for one that it had before. No key
// is lost by it, doubled or brought back.
func TestRepeatedMessagesOfMigrations(t *testing.T) {
	simtest.Simulate(t, 6, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.DelayLinks(c)
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		r := newRepeater()
		send := sim.TransferFunc(r.transfer)
		c.Probe.OnTransfer.Store(&send)
		done := 0
		for range 12 {
			if simtest.AwaitMigration(t, c, simtest.Migrate(t, c)).Phase == slotmap.MigrationDone {
				done++
			}
			if err := c.Settle(time.Minute); err != nil {
				t.Fatal(err)
			}
		}
		if done < 6 { // old answers may let one release the slots in vain until it gives up
			t.Errorf("%d migrations have come to their end", done)
		}
		c.Probe.OnTransfer.Store(nil)
		r.late.Wait()
		if r.again < 10 || r.old < 10 {
			t.Errorf("%d requests were repeated, %d old answers given", r.again, r.old)
		}
		checkLedger(t, c, l)
	})
}

// sender sends a request for keys to the source, and returns its answer.
type sender = func(ctx context.Context) ([]byte, error)

// If the target has other keys than the source, whyever, all are copied once more.
func TestKeysAreCopiedAgain(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		l := sim.StartLedger(c, 6, 1)
		time.Sleep(2 * time.Second)
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			answer, err := send(ctx)
			const headBytes = 4 // the length of what stands before the keys
			if err != nil || len(answer) < headBytes {
				return answer, err
			}
			keys := headBytes + int(binary.BigEndian.Uint32(answer))
			if len(answer) > keys && c.Probe.Robbed.CompareAndSwap(0, 1) {
				answer = answer[:keys]
			}
			return answer, err
		})
		c.Probe.OnTransfer.Store(&send)
		g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
		if c.Probe.Robbed.Load() != 1 || g.Phase != slotmap.MigrationDone || g.Returns != 1 {
			t.Errorf("the migration ended as %s after %d returns: %s", g.Phase, g.Returns, g.Why)
		}
		checkLedger(t, c, l)
	})
}

// A key does not expire early because its slot goes to a group whose time is ahead, be the messages
// slow by which the groups compare their times.
func TestKeysLiveAsLongWhereTimeIsAhead(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const (
			key               = "06S" // in slot 0
			life, ahead, slow = time.Minute, 5 * time.Second, time.Second
		)
		target := c.Node(0).Map().GroupOf(c.Node(simtest.OtherMaster(c)).Self())
		for _, id := range target.Members {
			c.SetClock(c.HostOf(id), ahead)
		}
		if !sim.Until(time.Minute, func() bool {
			return simtest.TimeError(c, simtest.OtherMaster(c), 0) > ahead/2
		}) {
			t.Fatal("the target does not go by its clocks")
		}
		simtest.Do(t, c, c.Master(0), "SET", key, "x", "PX", sim.Ms(life))
		end := time.Now().Add(life)
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			time.Sleep(slow)
			return send(ctx)
		})
		c.Probe.OnTransfer.Store(&send)
		if g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c)); g.Phase !=
			slotmap.MigrationDone {
			t.Fatalf("the migration ended as %s: %s", g.Phase, g.Why)
		}
		if !sim.Until(10*time.Second, func() bool { return c.Master(0) >= 0 }) {
			t.Fatal("nobody serves the slot")
		}
		left := c.Call(c.Master(0), "PTTL", key).Value.Integer()
		const tolerated = 200 * time.Millisecond
		early := time.Until(end) - time.Duration(left)*time.Millisecond
		if early > tolerated || early < -ahead {
			t.Errorf("the key expires %v early", early)
		}
	})
}

// expectSameExpiry moves slot 0, and checks that a key keeps the point in time at which it expires.
func expectSameExpiry(t *testing.T, c *sim.Cluster) {
	t.Helper()
	const key = "06S" // in slot 0
	to, at := simtest.OtherMaster(c), time.Now().Add(24*time.Hour).UnixMilli()
	simtest.Do(t, c, c.Master(0), "SET", key, "x", "PXAT", strconv.FormatInt(at, 10))
	simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
	if !sim.Until(10*time.Second, func() bool { return c.Master(0) == to }) {
		t.Fatal("the target does not serve the slot")
	}
	if got := int64(c.Call(to, "PEXPIRETIME", key).Value.Integer()); got != at {
		t.Errorf("the expiry has moved by %d ms", got-at)
	}
}

// The source's time is an hour ahead, and will be right again before the key expires. The key must
// not expire an hour early at the target.
func TestExpiriesStayWhereTimeIsBehind(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		simtest.PutAhead(t, c, time.Hour)
		expectSameExpiry(t, c)
	})
}

// One slow answer of the source is not taken for a difference between the groups' times.
func TestSlowAnswerMovesNoExpiry(t *testing.T) {
	simtest.Simulate(t, 4, 2, func(t *testing.T, c *sim.Cluster) {
		const slow = 500 * time.Millisecond
		var delayed atomic.Bool
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			answer, err := send(ctx)
			if err == nil && !delayed.Swap(true) {
				time.Sleep(slow)
			}
			return answer, err
		})
		c.Probe.OnTransfer.Store(&send)
		expectSameExpiry(t, c)
	})
}

// repeater sends requests again, and gives old answers.
type repeater struct {
	late sync.WaitGroup

	mu         sync.Mutex // guards the rest
	rng        *rand.Rand
	answers    [][]byte
	again, old int
}

func newRepeater() *repeater { return &repeater{rng: rand.New(rand.NewPCG(3, 3))} }

func (r *repeater) transfer(
	ctx context.Context, send func(context.Context) ([]byte, error),
) ([]byte, error) {
	r.mu.Lock()
	chance, delay := r.rng.IntN(6), time.Duration(r.rng.IntN(3000))*time.Millisecond
	var old []byte
	if len(r.answers) > 0 {
		old = r.answers[r.rng.IntN(len(r.answers))]
	}
	r.mu.Unlock()
	switch {
	case chance == 0 && old != nil:
		r.count(&r.old)
		return old, nil
	case chance == 1:
		r.count(&r.again)
		_, _ = send(ctx)
	case chance == 2:
		r.count(&r.again)
		r.late.Go(func() {
			time.Sleep(delay)
			_, _ = send(context.WithoutCancel(ctx))
		})
	}
	answer, err := send(ctx)
	if err == nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.answers = append(r.answers, answer)
	}
	return answer, err
}

func (r *repeater) count(n *int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	*n++
}

// After RENAME a name and an element together may exceed an entry of the log. The migration must
// end: the source would send that piece again and again, even after the key is gone. Such a key
// takes seconds to make, so the test makes a piece longer on its way.
func TestPieceThatFitsIntoNoEntry(t *testing.T) {
	simtest.Simulate(t, 2, 2, func(t *testing.T, c *sim.Cluster) {
		const key, value = "06S", "in the long piece" // in slot 0
		from := c.Master(0)
		simtest.Do(t, c, from, "SET", key, value)
		var sent atomic.Bool
		send := sim.TransferFunc(func(ctx context.Context, send sender) ([]byte, error) {
			body, err := send(ctx)
			if bytes.Contains(body, []byte(value)) && !sent.Swap(true) {
				body = append(body, make([]byte, persistence.MaxEntryBytes)...)
			}
			return body, err
		})
		c.Probe.OnTransfer.Store(&send)
		g := simtest.AwaitMigration(t, c, simtest.Migrate(t, c))
		if g.Phase != slotmap.MigrationFailed || !strings.Contains(g.Why, "shorter names") {
			t.Fatalf("the migration ended as %s: %q", g.Phase, g.Why)
		}
		if got := simtest.Do(t, c, from, "GET", key); got != value {
			t.Errorf("the source has %q", got)
		}
	})
}
