package shardgroup

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A script keeps the entry from the log that completes a stage whose end was lost (TAKEOVER). The
// slots are not opened without it, and what empties another database meanwhile takes no key along.
func TestSlotsWaitForTheirSalvagedKeys(t *testing.T) {
	const key = "06S" // its slot is 0
	slots := []slotmap.Range{{}}
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		if _, err := g.do("SET " + key + " here"); err != nil {
			t.Fatal(err)
		}
		export := l.Machine().Export(slots)
		keys := slices.Clone(export.Next(1 << 10))
		export.Close()
		if _, err := g.do("DEL " + key); err != nil {
			t.Fatal(err)
		}
		source := slotmap.GroupID("of b")
		for _, c := range []slotmap.Change{
			slotmap.AddNode(slotmap.Node{ID: "b", Incarnation: "1"}, slotmap.Group{ID: source}, nil, 0, 0),
			slotmap.BeginHandoff(slots, source),
		} {
			if _, err := g.Change(t.Context(), c); err != nil {
				t.Fatal(err)
			}
		}
		g.until("the slot is the source's", func() bool { return g.Map().Owner(0) == source })
		m := mustApply(t, g.Map(), slotmap.BeginMigrations(
			slotmap.Migration{ID: "m", From: source, To: testGroup, Slots: slots}))
		m = mustApply(t, m, slotmap.ReleaseMigration("m", 0, 1))
		m = mustApply(t, m, slotmap.FinishMigration("m", m.Migration("m").Handoff, 1))

		for _, s := range []fsm.StageChange{
			{Step: fsm.StageBegin, Version: m.Version, Slots: slots},
			{Step: fsm.StagePiece, Number: 1, Keys: keys},
		} {
			s.Migration, s.Copying = "m", 7
			if err := l.proposeStage(t.Context(), &s); err != nil {
				t.Fatal(err)
			}
		}
		l.stateLock <- struct{}{}
		g.mu.Lock()
		g.topology = m
		g.mu.Unlock()
		g.until("the stage is to be completed", func() bool { return g.log.count("MAY BE LOST") > 0 })
		flush := g.op("FLUSHDB")
		flush.Database = 1
		if got, err := g.doOp(l, flush); got != "+OK\r\n" {
			t.Fatalf("FLUSHDB answers %q, %v", got, err)
		}
		time.Sleep(l.opt.RequestTimeout + time.Millisecond)
		l.stateLock.unlock()
		g.until("the slot is open", func() bool {
			gate, _ := l.Machine().Gate(0)
			return gate == fsm.GateOwned
		})
		if got, err := g.do("GET " + key); got != "$4\r\nhere\r\n" {
			t.Errorf("the key is %q, %v", got, err)
		}
	})
}

// A leader decides to drop a stage, and waits for the state lock until its term has ended. When it
// gets the lock it may lead again, and the stage may be all that is left of the keys.
func TestStepOfAnEndedTermIsNotProposed(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		s := fsm.StageChange{
			Step: fsm.StageBegin, Migration: "m", Copying: 1, Version: g.Map().Version + 100,
		}
		if err := l.proposeStage(t.Context(), &s); err != nil {
			t.Fatal(err)
		}
		term, end := context.WithCancel(t.Context())
		l.stateLock <- struct{}{}
		s.Step = fsm.StageDrop
		go func() { _ = l.proposeStage(term, &s) }()
		synctest.Wait()
		end()
		l.stateLock.unlock()
		synctest.Wait()
		g.fill(1)
		if len(l.Machine().Stages()) != 1 {
			t.Error("the stage is dropped")
		}
	})
}
