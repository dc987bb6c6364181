package shardgroup

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/resp"
)

// TestPrepare: all members make the value of a long write before its entry. It is forgotten if no
// entry comes, and a member that is away holds nobody up.
func TestPrepare(t *testing.T) {
	const line = "SUNIONSTORE {k}to {k}a {k}b"
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		for i := range 20 {
			var members strings.Builder
			for j := range 1000 {
				fmt.Fprint(&members, " ", 1000*i+j)
			}
			if _, err := g.do(fmt.Sprintf("SADD {k}%s%s", "ab"[i%2:i%2+1], members.String())); err != nil {
				t.Fatal(err)
			}
		}
		l, op := g.leader(), g.op(line)
		if !l.TakesLong(&op) {
			t.Fatal("it would keep nobody waiting")
		}
		wait := func(n int) {
			t.Helper()
			g.until(fmt.Sprintf("%d values wait on each member", n), func() bool {
				for _, s := range g.members {
					if s.Machine().Prepared() != n {
						return false
					}
				}
				return true
			})
		}
		l.Prepare(context.Background(), &op, nil)
		wait(1)
		if out, err := g.do(line); out != ":20000\r\n" || err != nil {
			t.Errorf("%q, %v", out, err)
		}
		wait(0)
		l.Prepare(context.Background(), &op, nil)
		wait(1)
		time.Sleep(prepareTimeout)
		wait(0)
		busy := g.followers()[0]
		busy.preparing <- struct{}{} // it is still at the last one
		l.Prepare(context.Background(), &op, nil)
		if n := busy.Machine().Prepared(); n != 0 {
			t.Errorf("a slow member makes %d values at the same time", 1+n)
		}
		<-busy.preparing
		g.stop(busy)
		begin := time.Now()
		l.Prepare(context.Background(), &op, nil)
		if took := time.Since(begin); took > time.Second {
			t.Errorf("it took %v without one of the members", took)
		}
	})
}

// A value whose keys are written to all the time is made once more when the writers have stopped,
// and the last of their writes is applied.
func TestPrepareBesideWriters(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		add := func(members string) {
			if _, err := g.do("RPUSH {k}a" + members); err != nil {
				t.Error(err)
			}
		}
		add(strings.Repeat(" 1", 20_000))
		l, op := g.leader(), g.op("SORT {k}a STORE {k}to")
		g.followers()[0].preparing <- struct{}{} // so each attempt takes slowerTime
		time.AfterFunc(slowerTime/2, func() { add(" 2") })
		reserved := 0
		l.Prepare(context.Background(), &op, func() {
			reserved++
			last := &fsm.Request{Ops: []fsm.Op{g.op("RPUSH {k}a 3")}, W: &resp.Writer{}}
			l.Submit([]*fsm.Request{last}, []func(error){func(error) {}})
		})
		if made := l.Machine().Prepared(); reserved != 1 || made != 2 {
			t.Errorf("reserved %d times, made %d values; want 1 and 2", reserved, made)
		}
	})
}
