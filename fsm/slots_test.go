package fsm

import (
	"fmt"
	"testing"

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
