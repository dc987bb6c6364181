package shardgroup

import (
	"testing"
	"time"
)

// The master is lost while its witness is replaced, so four members vote. The others restart. The
// new witness is elected, and can commit nothing: the old one needs a data member's snapshot. So
// the replica learns no commit index, and has to take over before it has applied its log.
func TestWitnessThatCannotCommitHandsOver(t *testing.T) {
	inBubble(t, "a b", func(t *testing.T, g *trio) {
		a, b := g.members[0], g.members[1]
		g.addWitness()
		g.leaveWitnessBehind(3 << 20)
		g.net.CutBoth("v", "w")
		v := g.placeWitness("v")
		g.net.Delay("a", "b", 20*time.Millisecond)
		g.until("the new witness votes", func() bool { return v.replica.Configuration().Voters() == 4 })
		g.net.Reset("a", "b") // the replica does not get that entry
		g.stop(a)
		g.restart(b)
		g.restart(v)
		g.net.HealBoth("v", "w")
		g.until("the new witness is elected", v.replica.IsLeader)
		g.net.HealAll()
		if out, err := g.do("GET key:1"); out != "$1\r\n1\r\n" {
			t.Fatalf("%q, %v", out, err)
		}
	})
}

// The columns are the causes in their order: asked, leaving, moved, full, witness, anyone.
func TestRate(t *testing.T) {
	ready := readiness{answers: true, ready: true}
	heard := func(r readiness, commits commitState) candidate {
		return candidate{voter: true, alive: true, readiness: r, commits: commits}
	}
	const u, s, b, f = unfit, silent, behind, fit
	for name, c := range map[string]struct {
		candidate
		want [6]fitness
	}{
		"ready":         {heard(ready, commitsWork), [6]fitness{f, f, f, f, f, f}},
		"still applies": {heard(readiness{answers: true}, ""), [6]fitness{b, b, b, b, f, f}},
		"replays": {heard(readiness{answers: true, replays: true}, ""),
			[6]fitness{b, b, b, b, u, f}},
		"does not answer": {heard(readiness{}, ""), [6]fitness{s, s, s, s, f, f}},
		"its disk stalls": {heard(ready, commitsStall), [6]fitness{f, u, u, u, f, f}},
		"has resigned":    {heard(ready, commitsResigned), [6]fitness{f, u, f, u, f, f}},
		"lacks space": {candidate{voter: true, alive: true, lacksSpace: true, readiness: ready},
			[6]fitness{f, f, f, u, f, f}},
		"a learner": {candidate{alive: true, readiness: ready}, [6]fitness{b, u, u, u, u, u}},
		"not open yet": {candidate{voter: true, readiness: readiness{answers: true}},
			[6]fitness{b, u, u, u, u, u}},
		"dead": {candidate{voter: true}, [6]fitness{u, u, u, u, u, u}},
	} {
		for why, want := range c.want {
			if got := rate(cause(why), c.candidate); got != want {
				t.Errorf("%s, cause %d: fitness %d, want %d", name, why, got, want)
			}
		}
	}
}

// The first choice is cut off from the leader just now, so Raft still takes it for alive. Whatever
// the cause, one call goes on to the other member.
func TestTransferTurnsToTheNextCandidate(t *testing.T) {
	for why := range causeAnyone + 1 {
		inBubble(t, "a b c d e", func(t *testing.T, g *trio) {
			g.fill(1)
			g.applied()
			l, cut, next := g.leader(), g.followers()[0], g.followers()[1]
			g.net.CutBoth(string(l.node), string(cut.node))
			err := l.transfers.transfer(t.Context(), why, []string{cut.opt.ServerID, next.opt.ServerID})
			if err != nil {
				t.Fatalf("cause %d: %v", why, err)
			}
			g.until("the next one leads", next.Leading)
		})
	}
}

// Of two members that are heard, the one with more of the log is tried first.
func TestShortestLagIsChosen(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, slow, quick := g.leader(), g.followers()[0], g.followers()[1]
		g.net.Delay(string(l.node), string(slow.node), 100*time.Millisecond)
		g.fill(3)
		ids := []string{slow.opt.ServerID, quick.opt.ServerID}
		if to := l.transfers.choose(t.Context(), causeAnyone, ids); to.id != quick.opt.ServerID {
			t.Errorf("chosen: %+v", to)
		}
	})
}
