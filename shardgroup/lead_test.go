package shardgroup

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// expireSteadily lets a key expire every 10 ms for a second, and returns when the leader has begun
// to tick at its fastest pace.
func expireSteadily(t *testing.T, g *trio) {
	const keys = 100
	for i := range keys {
		if _, err := g.do(fmt.Sprintf("SET steady%d v PX %d", i, 10*(i+1))); err != nil {
			t.Fatal(err)
		}
	}
	g.until("a key is deleted", func() bool { return g.leader().Machine().Keys() < keys })
}

// Clients give times to more keys, or fields, than one tick deletes in the same time.
func TestTicksKeepUp(t *testing.T) {
	const rounds, perRound = 6, 25_000
	for name, load := range map[string]func(round int) []string{
		"keys": func(round int) (lines []string) {
			for i := range perRound {
				lines = append(lines, fmt.Sprintf("SET {k}%d:%05d v PX 1", round, i))
			}
			return lines
		},
		"copies": func(round int) (lines []string) {
			var fields strings.Builder
			for i := range perRound / 10 {
				fmt.Fprintf(&fields, " %05d v", i)
			}
			lines = []string{fmt.Sprint("HSETEX {k} PX 1 FIELDS ", perRound/10, fields.String()),
				"HSET {k} stays v"}
			for i := range 10 {
				lines = append(lines, fmt.Sprintf("COPY {k} {k}%d:%d", round, i))
			}
			return lines
		},
		"fields": func(round int) []string {
			var fields strings.Builder
			for i := range perRound {
				fmt.Fprintf(&fields, " %d:%05d v", round, i)
			}
			return []string{"HSET h stays v",
				fmt.Sprint("HSETEX h PX 1 FIELDS ", perRound, fields.String())}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "a b c", func(t *testing.T, g *trio) {
				expireSteadily(t, g)
				l := g.leader()
				var began []int64 // the log time in each round
				for round := range rounds {
					r := &fsm.Request{W: &resp.Writer{}}
					for _, line := range load(round) {
						r.Ops = append(r.Ops, g.op(line))
					}
					if err := l.Do(r); err != nil || r.W.Bytes()[0] == '-' {
						t.Fatalf("%v %.50q", err, r.W.Bytes())
					}
					began = append(began, l.Machine().Now())
					time.Sleep(minTick) // the pace of the load
				}
				if at, ok := l.Machine().NextExpiry(); ok && at < began[rounds-3] {
					t.Errorf("what expired at %d is left after the rounds at %d", at, began)
				}
			})
		})
	}
}

// Full entries follow each other without a pause, and each takes longer than a round of the leader
// loop.
func TestTicksKeepUpWithSlowEntries(t *testing.T) {
	const clients, rounds, perEntry = 3, 6, 25_000
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		l.member.applying = func(entry []byte) {
			cost := minTick
			if len(entry) > perEntry {
				cost = 2 * loopInterval
			}
			time.Sleep(cost) // applying takes no virtual time by itself
		}
		var wg sync.WaitGroup
		for client := range clients {
			wg.Go(func() {
				for round := range rounds {
					r := &fsm.Request{W: &resp.Writer{}}
					for i := range perEntry {
						line := fmt.Sprintf("SET {k}%d:%d:%032d v PX 1", client, round, i)
						r.Ops = append(r.Ops, g.op(line)) // so long that a request fills an entry
					}
					if err := l.Do(r); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
		if keys := l.Machine().Keys(); keys > 4*perEntry {
			t.Errorf("%d keys are left", keys)
		}
	})
}

// Writes wait for ticks. So keys that expire together get one tick in each round of the leader
// loop, as long as no more come.
func TestKeysThatExpireTogetherGetNoExtraTicks(t *testing.T) {
	const keys = 6 * fsm.TickMaxKeys
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l, r := g.leader(), &fsm.Request{W: &resp.Writer{}}
		for i := range keys {
			r.Ops = append(r.Ops, g.op(fmt.Sprintf("SET {k}%d v PX 1000", i)))
		}
		if err := l.Do(r); err != nil || l.Machine().Keys() != keys {
			t.Fatalf("%v %.50q", err, r.W.Bytes())
		}
		g.until("a key is deleted", func() bool { return l.Machine().Keys() < keys })
		began := time.Now()
		g.until("all are deleted", func() bool { return l.Machine().Keys() == 0 })
		if took := time.Since(began); took < 3*minTick {
			t.Errorf("six ticks came within %v", took)
		}
	})
}

// The metadata group never takes the change that one step of the leader loop asks for. A new leader
// reports itself all the same.
func TestFailingChangeHoldsUpNoOtherDuty(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.hangs.Store(new(slotmap.KindBeginHandoff))
		former := g.leader()
		// The map has to unassign a slot that is shut with the epoch of its assignment.
		shut := []fsm.GateChange{{Epoch: g.Map().SlotEpoch(0)}}
		if err := former.proposeGates(t.Context(), shut); err != nil {
			t.Fatal(err)
		}
		if err := former.Transfer(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.until("the map names the new leader", func() bool {
			l := g.leader()
			return l != nil && l != former && g.Map().Group(testGroup).Leader == l.node
		})
	})
}
