package server

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	oracle "github.com/tidwall/resp"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/slotmap"
)

// Whatever becomes of the requests to the group, of proofs and of commands that wait, and while
// others listen with MONITOR: each command has one reply, and all are in order. What the group
// still does with a request of unknown outcome reaches nobody.
func TestRandomOutcomes(t *testing.T) {
	commands := strings.Split("SET n 5|INCR n|GET n|GET n|RPUSH {n}l a|LRANGE {n}l 0 -1|DBSIZE|"+
		"MULTI|EXEC|DISCARD|WATCH n|PING|NOSUCH x|GET|SELECT 1|CLIENT SETNAME x|RESET|EVAL x 1 n|"+
		"SCRIPT LOAD x|READONLY|ASKING|TIME|WAIT 1 2|WAIT 1 0|WAIT 0 0|CLIENT PAUSE 1 WRITE|"+
		"CLIENT PAUSE 1 ALL|BLPOP {n}l 0|BRPOP {n}l 0.002|BLMOVE {n}m {n}l LEFT LEFT 0|"+
		"INCR {x}n|GET {x}n|BLPOP {x}l 0|BLPOP {x}l 0", "|")
	for seed := range uint64(60) {
		bubble(t, func(t *testing.T, f *fixture) {
			f.withReplicas()
			f.addPartner()
			outcomes := &outcomes{chance: rand.New(rand.NewPCG(seed, 0)), apply: f.shard.apply}
			f.shard.do = outcomes.do
			if seed%5 < 2 {
				outcomes.before = f.slotsThatGo(outcomes)
			}
			if lender := f.lend(); seed%2 == 0 {
				lender.holds = func() {} // there is never a proof
			}
			if seed%3 == 0 {
				f.dial().do("MONITOR")
			}
			c, chance := f.dial(), rand.New(rand.NewPCG(seed, 1))
			c.want("+PONG|", "PING")
			id := f.server.clients.lastID
			for range 20 {
				text, marks := "", 1+chance.IntN(30)
				for i := range marks {
					text += fmt.Sprintf("%s\r\nECHO %d\r\n", commands[chance.IntN(len(commands))],
						i)
				}
				for text += "RESET\r\nECHO over\r\n"; text != ""; {
					n := min(len(text), 1+chance.IntN(400))
					c.send(text[:n])
					text = text[n:]
				}
				replies, over := "", false
				for !over {
					_, _ = f.server.unblockClient(t.Context(), id, false)
					time.Sleep(time.Millisecond)
					replies += c.raw()
					replies, over = strings.CutSuffix(replies, "$4\r\nover\r\n")
				}
				checkMarks(t, seed, replies, marks)
			}
			outcomes.late.Wait()
		})
	}
}

// checkMarks expects two replies for each mark, the second of which has its number or is an error,
// and one at the end.
func checkMarks(t *testing.T, seed uint64, replies string, marks int) {
	t.Helper()
	read := oracle.NewReader(strings.NewReader(replies))
	for i := 0; ; i++ {
		v, _, err := read.ReadValue()
		if err != nil {
			if i != 2*marks+1 {
				t.Fatalf("seed %d: %d replies to %d commands: %q", seed, i, 2*marks+1, replies)
			}
			return
		}
		mark := i%2 == 1 && v.Type() == oracle.BulkString
		if mark && v.String() != fmt.Sprint(i/2) {
			t.Fatalf("seed %d: reply %d is %q", seed, i, v)
		}
	}
}

// slotsThatGo returns a function that now and then lets the group release half of its slots, of {n}
// and not of {x}, and take them back soon.
func (f *fixture) slotsThatGo(o *outcomes) func() {
	const last = slotmap.SlotCount/2 - 1
	slots, away := []slotmap.Range{{Start: 0, End: last}}, atomic.Bool{}
	return func() {
		if o.roll(4) > 0 || !away.CompareAndSwap(false, true) {
			return
		}
		f.topology.change(f.t, slotmap.BeginHandoff(slots, groupOther))
		f.shard.gate(f.t, fsm.GateChange{To: last, Epoch: f.topology.Map().HandoffEpoch(0)})
		o.late.Go(func() {
			time.Sleep(time.Duration(o.roll(10)) * time.Millisecond)
			f.topology.change(f.t, slotmap.CancelHandoff(slots, 0))
			f.shard.gate(f.t, fsm.GateChange{
				To: last, Gate: fsm.GateOwned, Epoch: f.topology.Map().SlotEpoch(0),
			})
			away.Store(false)
		})
	}
}

// outcomes lets requests end by chance.
type outcomes struct {
	before func() // nil, or called before each request

	mu     sync.Mutex // guards chance
	chance *rand.Rand
	apply  func(*fsm.Request) error
	late   sync.WaitGroup
}

func (o *outcomes) roll(n int) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.chance.IntN(n)
}

func (o *outcomes) do(_ context.Context, r *fsm.Request) error {
	time.Sleep(time.Duration(o.roll(3)) * time.Millisecond)
	if o.before != nil {
		o.before()
	}
	switch o.roll(8) {
	case 0:
		return ErrNotRun
	case 1:
		return ErrNoSpace
	case 2:
		return ErrBusy
	case 3:
		o.late.Go(func() {
			time.Sleep(time.Duration(o.roll(3)) * time.Millisecond)
			r.Refuse = nil // a request that was given up is not refused either
			_ = o.apply(r)
		})
		return ErrIndeterminate
	}
	return o.apply(r)
}
