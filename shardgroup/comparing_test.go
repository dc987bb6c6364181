package shardgroup

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/shardgroup/verify"
)

// noticed waits until a member stops because its state differs.
func (g *trio) noticed(s *testMember, limit time.Duration) {
	g.t.Helper()
	began := time.Now()
	g.until("the damage is noticed", func() bool { return len(s.failed) > 0 })
	if err := <-s.failed; !errors.Is(err, verify.ErrDiverged) {
		g.t.Errorf("%s: %v", s.node, err)
	}
	if took := time.Since(began); took > limit {
		g.t.Errorf("the damage was noticed after %v", took)
	}
	if g.log.count("THE MEMBERS OF A GROUP HAVE DIFFERENT STATES") == 0 {
		g.t.Error("nothing was logged")
	}
}

// A replica whose memory has a wrong bit is found within seconds, although nothing happens in
// the group; it stops, and the rest goes on.
func TestComparisonFindsDamagedReplica(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.fill(100)
		time.Sleep(time.Minute)
		for _, s := range g.members {
			if p := s.Comparisons(); p.Mismatches != 0 || p.Checked == 0 {
				t.Fatalf("%s before the damage: %+v", s.node, p)
			}
		}
		bad := g.followers()[0]
		if !bad.Machine().Damage([]byte("key:42")) {
			t.Fatal("no damage was done")
		}
		g.noticed(bad, 2*time.Minute)
		op, w := g.op("GET key:42"), new(resp.Writer)
		if err := bad.ReadStale(t.Context(), &op, w); err == nil {
			t.Errorf("the damaged replica answered %q", w.Bytes())
		}
		if p := g.leader().Comparisons(); p.Mismatches == 0 {
			t.Error("the leader does not count it")
		}
		g.stop(bad)
		for range 20 {
			if out, err := g.do("INCR key:42"); err != nil {
				t.Fatal(out, err)
			}
			time.Sleep(time.Second)
		}
		for _, s := range g.members {
			if s != bad && len(s.failed) > 0 {
				t.Errorf("%s failed: %v", s.node, <-s.failed)
			}
		}
	})
}

// The same on a busy leader: it stops, although it is the one who asks, and another leads.
func TestComparisonFindsDamagedLeader(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.fill(100)
		g.applied()
		bad := g.leader()
		var writer sync.WaitGroup
		stop := make(chan struct{})
		end := sync.OnceFunc(func() { close(stop); writer.Wait() })
		defer end()
		writer.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(10 * time.Millisecond):
				}
				if l := g.leader(); l != nil && l != bad {
					return
				}
				if bad.Leading() {
					_, _ = g.doOn(bad, "INCR counter")
				}
			}
		})
		time.Sleep(3 * time.Second)
		bad.Machine().Damage([]byte("key:42"))
		g.noticed(bad, 20*time.Second)
		g.until("another leads", func() bool { l := g.leader(); return l != nil && l != bad })
		end()
		g.stop(bad)
		if out, err := g.do("GETSET key:42 x"); err != nil || out != "$2\r\n42\r\n" {
			t.Errorf("%q %v", out, err)
		}
	})
}

// Of two members nobody can tell who is right: both say that they differ, and go on.
func TestComparisonOfTwo(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		g.fill(100)
		g.applied()
		g.followers()[0].Machine().Damage([]byte("key:42"))
		g.until("both have noticed", func() bool {
			_, _ = g.do("INCR counter") // an idle group's few samples may all miss the key
			return g.members[0].Comparisons().Mismatches > 0 &&
				g.members[1].Comparisons().Mismatches > 0
		})
		time.Sleep(5 * time.Second)
		if out, err := g.do("SET x 1"); err != nil {
			t.Error(out, err)
		}
		for _, s := range g.members {
			if len(s.failed) > 0 {
				t.Errorf("%s failed: %v", s.node, <-s.failed)
			}
		}
		if n := g.log.count("THE MEMBERS OF A GROUP HAVE DIFFERENT STATES"); n != 2 {
			t.Errorf("it was logged %d times in some seconds, not once by each", n)
		}
	})
}

// A group that goes on being idle is compared less and less often, and as at first once it has been
// used.
func TestIdlePace(t *testing.T) {
	var p idlePace
	for i, want := range []time.Duration{2, 4, 8, 16, 32, 32, 2, 2} {
		index := uint64(i)
		if i == 6 {
			index = 100 // something else has happened
		}
		want *= time.Second
		if p.due(want, index) || !p.due(want+1, index) {
			t.Errorf("step %d: not after %v", i, want)
		}
		p.done(index + 1)
	}
}

// A member that a snapshot took past an entry says so at once, and Verify chooses another entry.
func TestVerifyOfAMemberThatMissed(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l := g.leader()
		f := g.followers()[0]
		serveDigest := f.verifier.Handlers()["digest"]
		index := l.replica.AppliedIndex() // applied, and no digest was asked for there
		if !f.member.waitApplied(index, t.Context().Done()) {
			t.Fatal("the follower has not applied")
		}
		began := time.Now()
		body, err := serveDigest(t.Context(), bus.Identity{},
			binary.BigEndian.AppendUint64(nil, index))
		if err != nil || len(body) != 0 || time.Since(began) != 0 {
			t.Errorf("%q, %v after %v", body, err, time.Since(began))
		}
		for _, misses := range []int{0, 1, 2, verify.Attempts} {
			asked := 0
			f.bus.Handle(f.method("digest"),
				func(ctx context.Context, from bus.Identity, body []byte) ([]byte, error) {
					if asked++; asked <= misses {
						return nil, nil
					}
					return serveDigest(ctx, from, body)
				})
			results, err := l.Verify(t.Context())
			if err != nil || len(results) != 3 || asked != min(misses+1, verify.Attempts) {
				t.Fatalf("%d misses: %+v, %v, asked %d times", misses, results, err, asked)
			}
			for _, d := range results {
				want := ""
				if d.Node == f.node && misses == verify.Attempts {
					want = verify.ErrMissed.Error()
				}
				if d.Err != want || d.Index != results[0].Index || want == "" &&
					d.Sum != results[0].Sum {
					t.Errorf("%d misses: %+v", misses, d)
				}
			}
		}
	})
}

// Verify holds the state lock while it waits for its entry, so that wait has a limit.
func TestVerifyOfAnEntryThatHangs(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, resume := g.leader(), make(chan struct{})
		g.fill(1)
		g.applied()
		synctest.Wait()
		hang := func(*testMember) { <-resume }
		g.applying.Store(&hang)
		defer close(resume)
		ctx, cancel := context.WithTimeout(context.Background(), 3*l.opt.RequestTimeout)
		defer cancel()
		if _, err := l.Verify(ctx); err == nil || ctx.Err() != nil {
			t.Errorf("it ends with %v; its caller's context: %v", err, ctx.Err())
		}
	})
}
