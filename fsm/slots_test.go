package fsm

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// setGate changes the gate of a key's slot.
func (r *rig) setGate(key string, gate Gate) {
	slot := slotmap.KeySlot([]byte(key))
	r.apply(EncodeGates(r.header(),
		[]GateChange{{From: slot, To: slot, Gate: gate, Epoch: r.index + 1}}))
}

// A command with keys in several slots asks the gates of all of them, when it is applied. What is
// refused has done nothing.
func TestGatesOfSeveralSlots(t *testing.T) {
	for _, gate := range []Gate{GateOwned, GateNone} {
		r := newRig(t)
		r.run("SET a 1", "SET b 1")
		r.setGate("b", gate)
		refused, one := "-REFUSED ", "$1 1 "
		for _, op := range []Op{r.op("MSET a 2 b 2"), r.exec(nil, "SET a 2", "SET b 2")} {
			got := r.do(op)
			if gate == GateOwned {
				if got == "" || got[0] == '-' {
					t.Errorf("gate %d: %q", gate, got)
				}
				one = "$1 2 "
				continue
			}
			r.expect(got, refused)
		}
		r.expect(r.run("GET a"), one)
		read := r.op("MGET a b")
		served := r.m.View(&read, r.m.muted, r.now) == Served
		if served != (gate == GateOwned) {
			t.Errorf("gate %d: a read is served: %v", gate, served)
		}
	}
}

// A script that may use several slots uses those that are served here, whether it has declared
// their keys or not.
func TestScriptInSeveralSlots(t *testing.T) {
	r := newRig(t)
	r.setGate("c", GateNone)
	script := func(slot int32, lines string) string {
		op := opOf(r.table, [][]byte{[]byte("EVAL"), []byte(lines), []byte("0")})
		op.Slot = slot
		entry, order := evaluated(r.m, r.header(), []*Request{request(op)})
		r.apply(entry, order...)
		return reply(order[0])
	}
	r.expect(script(ManySlots, "MSET a 1 b 2;GET a;GET b"), "*3 +OK $1 1 $1 2 ")
	r.expect(script(ManySlots, "SET a 3;MSET a 4 c 4"), "*2 +OK -"+errScriptNonLocal+" ")
	r.expect(script(NoSlot, "SET a 5;SET b 5"), "*2 +OK -"+errScriptCrossSlot+" ")
	r.expect(r.run("MGET a b"), "*2 $1 5 $1 2 ")
}

// The locks of many slots are taken and given back without a search among them.
func BenchmarkManySlots(b *testing.B) {
	r := newRig(b)
	line := "MSET"
	for i := range 1000 {
		line += fmt.Sprintf(" key%d v", i)
	}
	req := request(r.op(line))
	entry := encode(r.header(), req)
	for b.Loop() {
		r.apply(entry)
	}
}

// A script's call with a wrong number of keys takes no lock, so it must change nothing, not even
// for a moment. An export notes also the changes that are undone.
func TestWrongCallLeavesItsSlotAlone(t *testing.T) {
	for _, slot := range []int32{NoSlot, ManySlots} {
		r := newestRig(t)
		r.run("SET a 1 PX 1")
		r.now += 2
		export := r.m.Export(slotmap.RangesOf([]uint16{slotmap.KeySlot([]byte("a"))}))
		op := opOf(r.table, [][]byte{[]byte("EVAL"), []byte("ZUNIONSTORE a 2 b"), []byte("0")})
		op.Slot = slot
		h := r.header()
		h.Level = slotmap.NewestLevel
		entry, order := evaluated(r.m, h, []*Request{request(op)})
		r.apply(entry, order...)
		r.expect(reply(order[0]), "*1 -ERR syntax error ")
		if changed, _, _ := export.Left(); changed > 0 {
			t.Errorf("slot %d: the expired key was deleted without its lock", slot)
		}
		export.Close()
	}
}

// A script's call uses only slots that it has locked, whatever is wrong with its arguments. Each
// call runs in a database of its own, where a slot gets its dictionary at the first lookup.
func TestCallsLockWhatTheyUse(t *testing.T) {
	r := newestRig(t)
	r.m.panicked = func(name string, p any) { t.Errorf("%s panics: %v", name, p) }
	r.run("SET expired 1 PX 1") // so writes look for expired keys
	r.now += 2
	h := r.header()
	h.Level = slotmap.NewestLevel
	for i, call := range callsOf(r.table) {
		script := opOf(r.table, [][]byte{[]byte("EVAL"), []byte(call), []byte("0")})
		script.Slot, script.Database = ManySlots, uint32(i+1)
		called := false
		script.Calls = func(c Called) {
			called = true
			for _, arg := range c.Args {
				slot := slotmap.KeySlot(arg)
				for d := range r.m.keys.Slot(slot).Dicts() {
					if d.Database() == script.Database && !r.m.run.locks.has(int32(slot)) {
						t.Errorf("%s uses the slot of %s without its lock", call, arg)
					}
				}
			}
		}
		if r.m.Evaluate(h, []*Request{request(script)}, nil); !called {
			t.Fatalf("%s was not called", call)
		}
	}
}

// callsOf returns calls of all commands with keys, most of them wrong: each template, and what
// becomes of it if one argument is left out, added or replaced. No key is named twice.
func callsOf(table *command.Table) (calls []string) {
	templates := twinCommands()
	for _, container := range table.All() {
		for _, s := range append([]*command.Spec{container}, container.Subs...) {
			if name := strings.Split(s.Name, "|"); s.HasKeys() {
				keys := strings.Repeat(" K", max(s.Arity, -s.Arity)-len(name))
				templates = append(templates, strings.Join(name, " ")+keys)
			}
		}
	}
	keys := 0
	add := func(words ...string) {
		for i, word := range words {
			switch word {
			case "K":
				keys++
				words[i] = fmt.Sprint("key", keys)
			case "N", "-N", "T", "D":
				words[i] = "1"
			}
		}
		calls = append(calls, strings.Join(words, " "))
	}
	for _, template := range templates {
		add(strings.Fields(template)...)
		words := strings.Fields(template)
		for i := 1; i < len(words); i++ {
			for _, with := range [][]string{nil, {words[i], "K"}, {"K"}, {"0"}, {"1"}, {"9"}} {
				add(slices.Concat(words[:i], with, words[i+1:])...)
			}
		}
	}
	return calls
}

// Commands for all keys lock the slots in which they delete some, and no others.
func TestFlushLocksSlotsWithKeys(t *testing.T) {
	r := newRig(t)
	r.run("SET a 1", "SET b 2", "SET c 3", "DEL c")
	for _, test := range []struct {
		op    Op
		locks int
	}{
		{r.exec(nil, "SET a 2", "DBSIZE"), 1}, {r.op("FLUSHALL"), 2}, {r.op("FLUSHDB"), 0},
		{r.exec(nil, "SET a 1", "FLUSHALL"), 1},
	} {
		run := &r.m.run
		run.lockSlotsOf(&test.op)
		run.attempt(&test.op, r.m.muted)
		if len(run.locks.held) != test.locks {
			t.Errorf("%s locks %d slots", test.op.Spec.Name, len(run.locks.held))
		}
		run.unlockSlots()
	}
}

// A flush locks only some slots, and yet no read sees the middle of its transaction.
func TestReadsBesideFlushes(t *testing.T) {
	r := newRig(t)
	r.run("MSET a 1 c 1")
	var stop atomic.Bool
	var readers sync.WaitGroup
	for line, want := range map[string]string{
		"GET a": "$1\r\n1\r\n", "GET c": "$1\r\n1\r\n", "EXISTS never": ":0\r\n",
		"TTL e": ":", "PFCOUNT h": ":", "KEYS *": "*",
	} {
		op := r.op(line)
		readers.Go(func() {
			for w := new(resp.Writer); !stop.Load(); runtime.Gosched() {
				w.Reset()
				if r.m.View(&op, w, 0); !strings.HasPrefix(string(w.Bytes()), want) {
					t.Errorf("%s: %q", line, w.Bytes())
					return
				}
			}
		})
	}
	for range 100 {
		r.do(r.exec(nil, "KEYS *", "FLUSHALL", "SET a 1", "SET c 1", "PFADD h x"))
		r.run("SET e 1 EX 100", "DEL e", "PFADD h y")
		r.do(r.exec(nil, "FLUSHDB", "MSET a 1 c 1", "DBSIZE", "SCAN 0"))
		r.run("SET e 1 EX 100")
	}
	stop.Store(true)
	readers.Wait()
}

// SORT's patterns name keys in any slot only if the op says so, the level allows it, and this group
// has all slots.
func TestSortOverSlots(t *testing.T) {
	r := newRig(t)
	r.run("RPUSH l 1 2", "SET w1 9", "SET w2 8", "SET v1 one", "SET v2 two")
	const store, read = "SORT l BY w* GET v* STORE {l}out", "SORT_RO l BY w* GET v*"
	anywhere := func(line string) Op {
		op := r.op(line)
		op.Slot = ManySlots
		return op
	}
	refused := func(got, text string) {
		t.Helper()
		if !strings.Contains(got, text) {
			t.Errorf("%q lacks %q", got, text)
		}
	}
	refused(r.do(r.op(store)), "denied in Cluster mode")
	old, h := request(anywhere(store)), r.header()
	h.Level = slotmap.LevelSecond
	r.apply(encode(h, old), old)
	refused(reply(old), "denied in Cluster mode")

	h.Level = slotmap.LevelThird
	both := request(anywhere(store), anywhere(read))
	r.apply(encode(h, both), both)
	r.expect(reply(both), ":2 *2 $3 two $3 one ")
	script := opOf(r.table, [][]byte{[]byte("EVAL"), []byte("DEL {l}out;" + store), []byte("0")})
	script.Slot = ManySlots
	entry, order := evaluated(r.m, h, []*Request{request(script)})
	r.apply(entry, order...)
	r.expect(r.run("LRANGE {l}out 0 -1"), "*2 $3 two $3 one ")

	op := anywhere(store)
	r.m.run.lockSlotsOf(&op)
	if !r.m.run.locks.all || mayCopy(&op) {
		t.Error("it is run as if its arguments named all of its keys")
	}
	r.m.run.unlockSlots()
	r.setGate("elsewhere", GateNone)
	apart := request(anywhere(store))
	r.apply(encode(h, apart), apart)
	refused(reply(apart), "hash tag")
}
