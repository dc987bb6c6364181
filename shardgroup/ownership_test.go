package shardgroup

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// TestOwnershipOfASlot plays one slot that changes hands between three groups, in random order and
// without Raft: each group is its log, and who leads it knows any map that was ever committed,
// since a replica may be elected whose map is old. Entries get lost, as where a group has no
// majority, and changes of the map arrive late. At no time may two groups serve the slot, and
// whoever serves it has exactly what was acknowledged.
func TestOwnershipOfASlot(t *testing.T) {
	table, err := command.NewTable(command.Specs(), nil)
	if err != nil {
		t.Fatal(err)
	}
	var sum ownership
	for seed := range uint64(40) {
		o := newOwnership(t, table, seed)
		for range 1000 {
			o.step()
			if t.Failed() {
				t.Fatalf("seed %d:\n%s", seed, strings.Join(o.diary, "\n"))
			}
		}
		sum.moved += o.moved
		sum.refused += o.refused
		sum.served += o.served
	}
	if sum.moved < 300 || sum.refused < 1000 || sum.served < 1000 {
		t.Errorf("the test shows too little: moved %d, refused %d, served %d", sum.moved,
			sum.refused, sum.served)
	}
}

// ownership is one slot, the maps so far, and the groups that may own it.
type ownership struct {
	t      *testing.T
	rng    *rand.Rand
	table  *command.Table
	maps   []*slotmap.Map // all that were committed, the newest last
	groups []*groupLog
	late   []slotmap.Change // on their way to the metadata group
	value  string           // what was acknowledged last; "" for a key that was deleted
	diary  []string

	moved, refused, served int
}

// groupLog is a group without Raft.
type groupLog struct {
	id      slotmap.GroupID
	machine *fsm.Machine
	index   uint64
}

const theKey = "a" // whose slot it is all about

func newOwnership(t *testing.T, table *command.Table, seed uint64) *ownership {
	o := &ownership{t: t, rng: rand.New(rand.NewPCG(seed, 0)), table: table}
	var m *slotmap.Map
	for _, name := range []string{"1", "2", "3"} {
		id := slotmap.GroupID("g" + name)
		node := slotmap.Node{ID: slotmap.NodeID(name), Incarnation: "i"}
		if m == nil {
			m = slotmap.NewMap("c", node, slotmap.Group{ID: id})
		} else {
			m = mustApply(t, m, slotmap.AddNode(node, slotmap.Group{ID: id}, nil, 0, 0))
		}
		o.groups = append(o.groups, &groupLog{id: id, machine: fsm.New(fsm.Options{Table: table})})
	}
	o.maps = []*slotmap.Map{m}
	return o
}

func (o *ownership) note(format string, a ...any) {
	o.diary = append(o.diary, fmt.Sprintf(format, a...))
}

func (o *ownership) slot() slotmap.Range {
	s := slotmap.KeySlot([]byte(theKey))
	return slotmap.Range{Start: s, End: s}
}

// step lets somebody do something.
func (o *ownership) step() {
	g := o.groups[o.rng.IntN(len(o.groups))]
	for _, owner := range o.groups {
		if o.rng.IntN(3) > 0 && owner.id == o.maps[len(o.maps)-1].Owner(o.slot().Start) {
			g = owner
		}
	}
	slots := []slotmap.Range{o.slot()}
	switch o.rng.IntN(18) {
	case 0:
		o.change(slotmap.AssignSlots(g.id, slots))
	case 1:
		o.change(slotmap.BeginHandoff(slots, ""))
	case 2:
		o.change(slotmap.BeginHandoff(slots, g.id))
	case 3:
		o.change(slotmap.CancelHandoff(slots, 0))
	case 4: // a node of release 0.2.0 that is to be reset, and is started again before it was
		if o.rng.IntN(5) == 0 {
			o.note("%s gives up", g.id)
			changes := planGivingUp(o.maps[o.known()], g.id, g.machine)
			g.apply(o.t, fsm.EncodeGates(fsm.Header{}, changes))
		}
	case 5, 6:
		o.write(g, "SET "+theKey+" "+fmt.Sprint(len(o.diary)))
	case 7, 8:
		o.write(g, "DEL "+theKey)
	case 9:
		if n := len(o.late); n > 0 {
			o.change(o.late[o.rng.IntN(n)])
		}
	default:
		o.lead(g)
	}
	o.check()
}

// change commits a change of the map, or not.
func (o *ownership) change(c slotmap.Change) {
	m := o.maps[len(o.maps)-1]
	next, err := m.Apply(c)
	if err != nil || next == m {
		return
	}
	o.note("map %d: %s %s%s epoch %d", len(o.maps), c.Kind, c.Group, c.To, c.Epoch)
	if to := next.Owner(o.slot().Start); to != m.Owner(o.slot().Start) {
		o.moved++
		if c.Kind == slotmap.KindFinishHandoff && to != "" {
			o.value = "" // nobody sends it the keys
		}
	}
	o.maps = append(o.maps, next)
}

// lead lets some leader of a group, with the map that it knows, run its loop once.
func (o *ownership) lead(g *groupLog) {
	known := o.known()
	plan := o.plan(known, g)
	if len(plan.changes) > 0 {
		if o.rng.IntN(4) == 0 {
			return // no majority
		}
		o.note("%s, with map %d: %+v", g.id, known, plan.changes)
		g.apply(o.t, fsm.EncodeGates(fsm.Header{}, plan.changes))
		o.late = append(o.late, plan.cancellations(g.machine)...)
		plan = o.plan(known, g)
	}
	o.late = append(o.late, plan.mapChanges(o.maps[known], g.id)...)
	o.late = o.late[max(0, len(o.late)-4):] // each may arrive late, more than once, or never
}

// known is the map that some leader has: often the newest one.
func (o *ownership) known() int {
	if o.rng.IntN(3) == 0 {
		return o.rng.IntN(len(o.maps))
	}
	return len(o.maps) - 1
}

// plan is planGates for the one slot.
func (o *ownership) plan(known int, g *groupLog) (p gatesPlan) {
	p.slot(o.maps[known], g.id, g.machine, o.slot().Start)
	return p
}

func (g *groupLog) apply(t *testing.T, entry []byte, batch ...*fsm.Request) {
	g.index++
	if err := g.machine.Apply(g.index, 1, entry, batch); err != nil {
		t.Fatal(err)
	}
}

// write sends a write to a group, which may serve it.
func (o *ownership) write(g *groupLog, line string) {
	var args [][]byte
	for f := range strings.FieldsSeq(line) {
		args = append(args, []byte(f))
	}
	spec, _ := o.table.Resolve(args)
	op := fsm.Op{Spec: spec, Args: args, Slot: int32(o.slot().Start)}
	refused := false
	refuse := func(*resp.Writer, *fsm.Op) { refused = true }
	r := &fsm.Request{Ops: []fsm.Op{op}, W: new(resp.Writer), Refuse: refuse}
	var e fsm.Encoder
	e.Begin(fsm.Header{Kind: fsm.KindCommands})
	e.AddOp(&op)
	g.apply(o.t, e.Finish(), r)
	if refused {
		o.refused++
		return
	}
	o.served++
	o.note("%s: %s", g.id, line)
	o.value = ""
	if len(args) == 3 {
		o.value = string(args[2])
	}
}

// check looks for two owners, and for what one of them should not have, or should.
func (o *ownership) check() {
	owner := slotmap.GroupID("")
	for _, g := range o.groups {
		if gate, _ := g.machine.Gate(o.slot().Start); gate != fsm.GateOwned {
			continue
		}
		if owner != "" {
			o.t.Errorf("both %s and %s serve the slot", owner, g.id)
		}
		owner = g.id
		args := [][]byte{[]byte("GET"), []byte(theKey)}
		spec, _ := o.table.Resolve(args)
		var w resp.Writer
		g.machine.View(&fsm.Op{Spec: spec, Args: args, Slot: int32(o.slot().Start)}, &w, 0)
		want := "$-1\r\n"
		if o.value != "" {
			want = fmt.Sprintf("$%d\r\n%s\r\n", len(o.value), o.value)
		}
		if string(w.Bytes()) != want {
			o.t.Errorf("%s answers %q, and %q was acknowledged last", g.id, w.Bytes(), want)
		}
	}
}

// planGivingUp shuts every slot that the group serves, or would by this map, as RESET does in
// release 0.2.0.
func planGivingUp(m *slotmap.Map, id slotmap.GroupID, machine gateView) (changes []fsm.GateChange) {
	for s := range slotmap.SlotCount {
		slot := uint16(s)
		gate, at := machine.Gate(slot)
		if gate != fsm.GateNone || m.Owner(slot) == id {
			epoch := max(at, m.SlotEpoch(slot), m.HandoffEpoch(slot))
			changes = appendChange(changes, slot, fsm.GateChange{Epoch: epoch, IfEmpty: true})
		}
	}
	return changes
}
