package shardgroup

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// proxy is the far end of a tunnel. It gets no reply, and asks by resolve.
type proxy struct {
	*Tunnel
	g      *trio
	index  uint64 // Tunnel.Told, as it knows it
	number uint64
}

func (g *trio) change(changes ...slotmap.Change) {
	g.t.Helper()
	for _, c := range changes {
		if _, err := g.Change(g.t.Context(), c); err != nil {
			g.t.Fatal(err)
		}
	}
}

// openProxy raises the level, and opens a tunnel at the leader.
func (g *trio) openProxy() *proxy {
	g.t.Helper()
	g.change(slotmap.RaiseLevel(slotmap.LevelThird, g.Map().Version))
	g.until("a leader", func() bool { return g.leader() != nil })
	t, err := g.leader().OpenTunnel()
	if err != nil {
		g.t.Fatal(err)
	}
	return &proxy{Tunnel: t, g: g, index: t.Told()}
}

// send forwards command lines as one request.
func (p *proxy) send(lines ...string) <-chan error {
	r := &fsm.Request{W: new(resp.Writer)}
	for _, line := range lines {
		op := p.g.op(line)
		if op.Waits = op.Spec.MayWait(op.Args); op.Waits {
			r.Waiting = &fsm.Waiting{End: noEnd}
		}
		r.Ops = append(r.Ops, op)
	}
	p.number++
	r.Ticket.Number = p.number
	told := make(chan error, 1)
	p.Submit([]*fsm.Request{r}, []func(error){func(err error) { told <- err }})
	return told
}

// sent is send for a request that is applied.
func (p *proxy) sent(lines ...string) {
	p.g.t.Helper()
	if err := <-p.send(lines...); err != nil {
		p.g.t.Fatalf("%s: %v", lines, err)
	}
}

// resolves asks the leader, and compares its receipts. "?" stands for an incomplete ring.
func (p *proxy) resolves(want string) {
	p.g.t.Helper()
	var found fsm.Resolution
	p.g.until("an answer", func() bool {
		l, err := p.g.leader(), ErrNotLeading
		if l != nil {
			found, err = l.Resolve(p.g.t.Context(), 0, p.ID, p.index)
		}
		return err == nil
	})
	var parts []string
	if !found.Complete {
		parts = append(parts, "?")
	}
	for _, c := range found.Receipts {
		what := map[fsm.ReceiptKind]string{fsm.ReceiptRan: fmt.Sprint("ran ", c.Ran),
			fsm.ReceiptWaits: "waits", fsm.ReceiptEnded: fmt.Sprint("ending ", c.How)}[c.Kind]
		parts = append(parts, strings.Join(strings.Fields(
			fmt.Sprintf("%d: %s %s", c.Number, what, c.Reply)), " "))
	}
	if got := strings.Join(parts, "; "); got != want {
		p.g.t.Fatalf("got  %q\nwant %q", got, want)
	}
}

func (p *proxy) hasEnded() bool {
	select {
	case <-p.Done():
		return p.Told() == 0
	default:
		return false
	}
}

func (g *trio) answers(line, want string) {
	g.t.Helper()
	if got, err := g.do(line); err != nil || strings.Join(strings.Fields(got), " ") != want {
		g.t.Fatalf("%s: %q, %v; want %q", line, got, err, want)
	}
}

// holdApplier stops a member's applier before its next entry.
func (g *trio) holdApplier(of *testMember) (release func()) {
	held := make(chan struct{})
	g.applying.Store(new(func(s *testMember) {
		if s == of {
			<-held
		}
	}))
	return func() { close(held) }
}

func TestTunnelNeedsALeaderAndTheLevel(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, f := g.leader(), g.followers()[0]
		if _, err := l.OpenTunnel(); !errors.Is(err, ErrLevel) {
			t.Errorf("below the level: %v", err)
		}
		if _, err := l.Resolve(t.Context(), 0, 1, 0); err != nil || l.Machine().Level() > 2 {
			t.Errorf("Resolve below the level: %v, level %d", err, l.Machine().Level())
		}
		p := g.openProxy()
		_, opening := f.OpenTunnel()
		_, resolving := f.Resolve(t.Context(), 0, p.ID, 0)
		_, early := l.Resolve(t.Context(), 1, p.ID, 0)
		for _, err := range []error{opening, resolving, early} {
			if !errors.Is(err, ErrNotLeading) {
				t.Errorf("%v, want ErrNotLeading", err)
			}
		}
	})
}

// The group may have been recovered from a log that has the write, or from one that lacks it.
func TestNothingIsKnownOfAnEarlierGeneration(t *testing.T) {
	c := &committer{proposer: &proposer{base: &base{opt: Options{Generation: 1}}}}
	if found, err := c.Resolve(t.Context(), 0, 1, 0); err != nil || found.Complete {
		t.Errorf("%+v, %v", found, err)
	}
}

// Each later leader has the replies, also one that was restarted and has replayed its log. It
// leaves out what the proxy was told, and what other proxies have sent.
func TestResolveAtLaterLeaders(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		p, other := g.openProxy(), g.openProxy()
		p.sent("INCR n")
		g.applied()
		for _, s := range g.members {
			if err := s.TakeSnapshot(); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Millisecond)
		p.index = p.Told()
		p.sent("INCR n", "GET n")
		other.sent("INCR n")
		for _, f := range g.followers() {
			g.restart(f)
		}
		for range 3 {
			g.until("a leader", func() bool { return g.leader() != nil })
			g.restart(g.leader())
			p.resolves("2: ran 2 :2 $1 2")
		}
		if !p.hasEnded() || !other.hasEnded() {
			t.Error("a tunnel outlasts its member")
		}
	})
}

// Resolve finds what is in flight. What is still queued, or comes later, never runs.
func TestResolveEndsTheTunnel(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		p, other := g.openProxy(), g.openProxy()
		release := g.holdApplier(g.leader())
		flying := p.send("INCR n")
		time.Sleep(20 * time.Millisecond)
		queued, beside := p.send("INCRBY n 10"), other.send("INCRBY n 100")
		if p.Told() != p.index {
			t.Errorf("%d is told, and was %d before the request", p.Told(), p.index)
		}
		time.AfterFunc(20*time.Millisecond, release)
		p.resolves("1: ran 1 :1")
		late := p.send("INCRBY n 1000")
		if a, b, c, d := <-flying, <-beside, <-queued, <-late; a != nil || b != nil ||
			c != ErrTunnelEnded || d != ErrTunnelEnded || !p.hasEnded() || other.hasEnded() {
			t.Errorf("in flight: %v; of another tunnel: %v; queued: %v; late: %v", a, b, c, d)
		}
		p.resolves("1: ran 1 :1")
		g.answers("GET n", "$3 101")
		other.Close()
		if open := len(g.leader().inflight.tunnels.open); open != 0 {
			t.Errorf("%d tunnels are kept", open)
		}
	})
}

// A forwarded request does not expire while its leader is deposed, however long that takes.
func TestForwardedRequestWaitsForItsFate(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		p := g.openProxy()
		time.Sleep(50 * time.Millisecond)
		resume := g.stall(g.leader())
		told := p.send("INCR n")
		time.Sleep(time.Minute)
		if len(told) > 0 || !p.hasEnded() {
			t.Fatalf("%d outcomes; the tunnel has ended: %v", len(told), p.hasEnded())
		}
		resume()
		p.resolves("1: ran 1 :1")
		if err := <-told; err != nil {
			t.Error(err)
		}
	})
}

// A leader is deposed, the next one says that a request did not run, and the first is elected
// again. The request does not run, even if it has passed all of the leader's checks before.
func TestOldRequestOfALeaderThatIsElectedAgain(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		p, l := g.openProxy(), g.leader()
		request := func(line string) *fsm.Request {
			return &fsm.Request{Ops: []fsm.Op{g.op(line)}, W: new(resp.Writer),
				Ticket: fsm.Ticket{Tunnel: p.ID, Number: 1, Term: p.Term}}
		}
		g.isolate(l)
		g.until("another leader", func() bool { return g.leader() != nil && g.leader() != l })
		p.resolves("")
		g.net.HealAll()
		g.until("the first leader again", func() bool {
			if now := g.leader(); now != nil && now != l {
				g.applied()
				g.restart(now)
			}
			return g.leader() == l
		})

		queued := make(chan error, 1)
		l.committer.submit(p.Tunnel, []*fsm.Request{request("INCR n")},
			[]func(error){func(err error) { queued <- err }})
		if err := <-queued; !errors.Is(err, ErrNotRun) {
			t.Errorf("the queued request: %v", err)
		}
		var e fsm.Encoder // as by a proposer that was paused after its checks
		e.Begin(l.header(fsm.KindCommands, l.seq.Add(1)))
		e.AddRequest(request("INCR n"))
		if err := l.proposeAndWait(t.Context(), "old", e.Finish()); err != nil {
			t.Fatal(err)
		}
		g.answers("EXISTS n", ":0")
		p.resolves("")
	})
}

// A request whose receipt has left the ring, or is hidden by a snapshot, never passes for one that
// did not run.
func TestShortRingIsIncomplete(t *testing.T) {
	for _, by := range []string{"receipts", "snapshot"} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			p, l := g.openProxy(), g.leader()
			p.sent("INCR n")
			if by == "snapshot" {
				if err := l.TakeSnapshot(); err != nil {
					t.Fatal(err)
				}
				g.restart(l)
			} else {
				const replyBytes = fsm.MaxReceiptReplyBytes / 2
				other := g.openProxy()
				other.sent(fmt.Sprintf("SETRANGE long %d x", replyBytes))
				for range fsm.MaxRingBytes / replyBytes {
					other.sent("INCR m", "GET long")
				}
			}
			p.resolves("?")
		})
	}
}

// The receipt stays with the group when the slot leaves it, and says where a request has stopped.
func TestResolveAfterTheSlotHasLeft(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		p, l := g.openProxy(), g.leader()
		p.sent("INCR n", "DEL n")
		p.sent("BLPOP {n}list 0")
		slot := slotmap.KeySlot([]byte("n"))
		_, epoch := l.Machine().Gate(slot)
		release := []fsm.GateChange{{From: slot, To: slot, Epoch: epoch + 100}}
		if err := l.proposeGates(t.Context(), release); err != nil {
			t.Fatal(err)
		}
		p.sent("INCR stays", "INCR n", "INCR stays")
		g.stop(l)
		p.resolves(fmt.Sprintf("1: ran 2 :1 :1; 2: waits; 2: ending %d; 3: ran 1 :1", fsm.EndMoved))
		g.answers("GET stays", "$1 1")
	})
}

// An element that was popped for a forwarded wait is found again. The other waits of the tunnel end
// without an element: by Resolve, by Close, or with the term, even if the same member leads again.
func TestForwardedWaits(t *testing.T) {
	for _, by := range []string{"resolve", "close", "failover", "stall"} {
		inBubble(t, "a b c", func(t *testing.T, g *trio) {
			p, l := g.openProxy(), g.leader()
			p.sent("BLPOP list 0")
			p.sent("BLPOP list 0")
			time.Sleep(time.Millisecond)
			p.index = p.Told()
			g.answers("RPUSH list one", ":1")
			switch by {
			case "close":
				p.Close()
				g.until("no waiter", func() bool { return l.Machine().Waiters() == 0 })
			case "failover":
				g.stop(l)
			case "stall":
				resume := g.stall(l)
				g.submit(l, 1)
				time.Sleep(time.Minute)
				resume()
				if l.Machine().Waiters() != 0 {
					t.Error("the group has renewed the wait")
				}
			}
			p.resolves(fmt.Sprint("1: ending 0 *2 $4 list $3 one; 2: ending ", fsm.EndNewTerm))
			g.answers("RPUSH list two", ":1")
			g.answers("LLEN list", ":1")
		})
	}
}
