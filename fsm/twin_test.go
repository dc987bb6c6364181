package fsm

import (
	"bytes"
	_ "embed"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

//go:embed testdata/commands.txt
var commandsFile string

// twinCommands returns templates of random commands; their file explains them. In those made
// elsewhere 0x begins bytes in hexadecimal.
func twinCommands() []string {
	return slices.DeleteFunc(strings.Split(commandsFile, "\n"), func(line string) bool {
		return line == "" || line[0] == '#'
	})
}

// restoreCommands returns templates of RESTORE, with payloads of all types.
func restoreCommands(t *testing.T) (templates []string) {
	r := newRig(t)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now})) // for streams
	for _, line := range []string{
		"SET k 7", "RPUSH k 1 2 3", "HSET k 1 2 3 4", "SADD k 1 2 x", "ZADD k 1 2 3 4",
		"XADD k 0-1 1 2", "PFADD k 1 2",
	} {
		r.run("DEL k", line)
		var w resp.Writer
		op := r.op("DUMP k")
		r.m.View(&op, &w, r.now)
		_, payload, _ := bytes.Cut(bytes.TrimSuffix(w.Bytes(), []byte("\r\n")), []byte("\r\n"))
		restore := append(argv("RESTORE k 0"), payload, []byte("REPLACE"))
		r.expect(r.do(opOf(r.table, restore)), "+OK ")
		templates = append(templates, fmt.Sprintf("RESTORE K 0 %#x", payload),
			fmt.Sprintf("RESTORE K T %#x REPLACE FREQ N", payload))
	}
	return templates
}

// twinDraw draws one command line. Its keys are in one slot, or now and then in several.
func twinDraw(t *rapid.T, templates []string) [][]byte {
	tags := []string{"{a}", "{b}", "{c}"}
	tag := rapid.SampledFrom(tags).Draw(t, "tag")
	several := rapid.IntRange(0, 4).Draw(t, "several slots") == 4
	args := argv(rapid.SampledFrom(templates).Draw(t, "command"))
	if last := len(args) - 1; string(args[last]) == "M" {
		args = args[:last]
		for i := range rapid.IntRange(100, 200).Draw(t, "many") {
			args = append(args, fmt.Append(nil, i*7))
		}
	}
	for i, a := range args[1:] {
		switch string(a) {
		case "K":
			if several {
				tag = rapid.SampledFrom(tags).Draw(t, "tag")
			}
			args[i+1] = fmt.Appendf(nil, "%s%d", tag, rapid.IntRange(0, 12).Draw(t, "key"))
		case "E":
			args[i+1] = drawElement(t)
		case "N":
			args[i+1] = fmt.Append(nil, rapid.IntRange(1, 9).Draw(t, "n"))
		case "D":
			args[i+1] = fmt.Append(nil, rapid.SampledFrom(twinDatabases()).Draw(t, "database"))
		case "-N":
			args[i+1] = fmt.Append(nil, -rapid.IntRange(1, 9).Draw(t, "n"))
		case "T":
			args[i+1] = fmt.Append(nil, rapid.IntRange(1, 50).Draw(t, "ttl"))
		}
		if digits, ok := bytes.CutPrefix(a, []byte("0x")); ok {
			args[i+1], _ = hex.AppendDecode(nil, digits)
		}
	}
	return args
}

func twinDatabases() []uint32 { return []uint32{0, 0, 0, 1, 300} }

func drawElement(t *rapid.T) []byte {
	n := rapid.IntRange(0, 40).Draw(t, "element")
	switch {
	case n == 0:
		return nil
	case n == 1:
		return bytes.Repeat([]byte("long"), 50)
	}
	return fmt.Append(nil, n)
}

// twin is one of two machines that apply the same log; each answers the same requests.
type twin struct {
	m      *Machine
	follow bool // applies without requests, as a replica
}

// nosy returns options of a machine whose clients want to hear of everything, and that notes how
// often keys are used.
func nosy(table *command.Table) Options {
	events, rules := &Events{}, &MemoryRules{Policy: Policy{By: ByLFU}, LogFactor: 10, Decay: 1}
	events.Tell(&heard{})
	events.Want(WantChanges | WantNew | WantMisses)
	return Options{Table: table, Events: events, Memory: func() *MemoryRules { return rules }}
}

// drawVictims draws keys to evict, and now and then one that has changed since it was chosen.
func drawVictims(t *rapid.T, m *Machine) (all []Victim) {
	for range rapid.IntRange(0, 3).Draw(t, "victims") {
		tag := rapid.SampledFrom([]string{"{a}", "{b}", "{c}"}).Draw(t, "tag")
		slot := slotmap.KeySlot([]byte(tag))
		d := m.keys.Slot(slot).In(rapid.SampledFrom(twinDatabases()).Draw(t, "database"))
		if d.Len() > 0 {
			key, _, _, rev := d.At(rapid.IntRange(0, d.Len()-1).Draw(t, "position"))
			rev -= uint64(rapid.IntRange(0, 5).Draw(t, "stale") / 5)
			all = append(all, Victim{slot, d.Database(), bytes.Clone(key), rev})
		}
	}
	return all
}

// TestTwins applies a random log to three machines: one that answers the clients, one replica,
// whose own clients want to know more, and one that is saved and loaded again and again. They must
// not differ in anything. Their values are too small to be prepared: see TestPreparedOrNot.
func TestTwins(t *testing.T) {
	table := testTable(t)
	templates := append(twinCommands(), restoreCommands(t)...)
	rapid.Check(t, func(t *rapid.T) {
		plain := func() *Machine { return New(Options{Table: table}) }
		twins := []*twin{{m: plain()}, {m: New(nosy(table)), follow: true}, {m: plain()}}
		now := int64(1_000_000)
		for index := uint64(1); index < 60; index++ {
			now += rapid.Int64Range(-5, 20).Draw(t, "ms")
			h := Header{
				Kind: KindCommands, Level: slotmap.NewestLevel, Now: now,
				Seed: rapid.Uint64().Draw(t, "seed"), Proposer: 1, Seq: index,
				Nodes: keyspace.NodeLimits{Entries: rapid.Uint32Range(0, 5).Draw(t, "entries a node")},
			}
			if h.Nodes.Entries > 0 {
				h.Nodes.Bytes = keyspace.MaxNodeBytes
			}
			entry, ops := drawEntry(t, table, templates, h)
			if ops != nil {
				var e Encoder
				e.Begin(h)
				if rapid.Bool().Draw(t, "limited") {
					e.AddRoom(rapid.Int64Range(0, 4000).Draw(t, "room"))
				}
				e.AddRequest(&Request{Ops: ops})
				e.AddVictims(drawVictims(t, twins[0].m))
				entry = e.Finish()
			}
			applyToAll(t, twins, index, entry, ops)
			for i, other := range twins {
				if got, want := other.m.run.looked, twins[0].m.run.looked; got != want {
					t.Fatalf("twin %d has looked at %d elements, the first at %d", i, got, want)
				}
			}
			if rapid.IntRange(0, 11).Draw(t, "save") == 0 {
				twins[2].m = restored(t, twins[2].m)
			}
		}
		identical(t, twins[0].m, twins[1].m)
		identical(t, twins[0].m, twins[2].m)
	})
}

// TestTwinsHaveAllWrites fails if a command that writes has no template that TestTwins can run it
// with. Its draws are always the same: those of TestTwins may miss a command by chance.
func TestTwinsHaveAllWrites(t *testing.T) {
	r, templates := newRig(t), append(twinCommands(), restoreCommands(t)...)
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now})) // for streams
	missing := map[string]bool{}
	for _, container := range r.table.All() {
		for _, spec := range append([]*command.Spec{container}, container.Subs...) {
			if spec.Flags.Has(command.Write) {
				missing[spec.Name] = true
			}
		}
	}
	for seed := range 10 { // with one seed all templates draw the same key
		for i := range templates {
			draw := rapid.Custom(func(t *rapid.T) [][]byte { return twinDraw(t, templates[i:i+1]) })
			op := opOf(r.table, draw.Example(seed))
			op.Waits = false
			answer := r.do(op)
			if strings.HasPrefix(answer, "-WRONGTYPE") {
				r.run("FLUSHALL")
				answer = r.do(op)
			}
			if !strings.HasPrefix(answer, "-") {
				delete(missing, op.Spec.Name)
			}
		}
	}
	for name := range missing {
		t.Errorf("%s has no template, or always fails", name)
	}
}

// drawEntry draws an entry; ops are the commands it was made of, if it is made of commands.
func drawEntry(
	t *rapid.T, table *command.Table, templates []string, h Header,
) (entry []byte, ops []Op) {
	switch rapid.IntRange(0, 12).Draw(t, "kind") {
	case 0:
		tick := TickBody{SafeIndex: h.Seq / 2}
		if rapid.Bool().Draw(t, "with a pause") {
			tick.Pause = Pause{Fence: h.Seq, On: rapid.Bool().Draw(t, "on")}
		}
		return EncodeTick(h, tick), nil
	case 1:
		return EncodeNewTerm(h), nil
	case 2:
		slot := slotmap.KeySlot([]byte("{c}"))
		gate := Gate(rapid.IntRange(0, int(gateLast)).Draw(t, "gate"))
		c := GateChange{From: slot, To: slot, Gate: gate, Epoch: h.Seq}
		c.IfEmpty = rapid.Bool().Draw(t, "if empty")
		drop := GateChange{From: slot, To: slot, Epoch: h.Seq, Drop: true}
		return EncodeGates(h, []GateChange{c, drop}), nil
	case 3:
		return allGates(h, GateOwned, h.Seq), nil
	}
	return drawCommands(t, table, templates, h)
}

func drawCommands(
	t *rapid.T, table *command.Table, templates []string, h Header,
) (entry []byte, ops []Op) {
	for range rapid.IntRange(0, 12).Draw(t, "commands") {
		ops = append(ops, drawOp(t, table, templates))
	}
	return encode(h, &Request{Ops: ops}), ops
}

// standsAlone makes of ops what one request may have: a command that may wait has none beside it,
// and neither has what ends a wait.
func standsAlone(ops []Op) []Op {
	for i := range ops {
		if op := &ops[i]; op.withdraws != nil || op.Spec != nil && op.Spec.Flags.Has(command.Blocking) {
			return ops[i : i+1]
		}
	}
	return ops
}

func drawOp(t *rapid.T, table *command.Table, templates []string) Op {
	switch rapid.IntRange(0, 9).Draw(t, "transaction") {
	case 0:
		op := Op{Spec: table.Lookup([]byte("exec")), Slot: NoSlot}
		for range rapid.IntRange(1, 4).Draw(t, "queued") {
			args := twinDraw(t, templates)
			q := opOf(table, args)
			q.Database = rapid.SampledFrom(twinDatabases()).Draw(t, "in database")
			op.Slot = joined(op.Slot, q.Slot)
			op.Queue = append(op.Queue, q)
		}
		if rapid.Bool().Draw(t, "watch") {
			in := rapid.SampledFrom(twinDatabases()).Draw(t, "watched in")
			op.Watch = []Watch{{Key: []byte("{a}1"), Database: in, Exists: rapid.Bool().Draw(t, "existed")}}
		}
		return op
	case 1:
		lines := []string{}
		for range rapid.IntRange(1, 4).Draw(t, "lines") {
			args := twinDraw(t, templates)
			for i := range args {
				if len(args[i]) == 0 { // the toy EVAL would lose it, and the command be a wrong one
					args[i] = []byte("0")
				}
			}
			lines = append(lines, string(bytes.Join(args, []byte(" "))))
		}
		op := opOf(table, [][]byte{[]byte("EVAL"), []byte(strings.Join(lines, ";")), []byte("0")})
		op.Slot = rapid.SampledFrom([]int32{NoSlot, ManySlots}).Draw(t, "slots of the script")
		return op
	case 2:
		if id := rapid.Uint64Range(0, 20).Draw(t, "waiter"); id > 0 {
			return Withdraw(WaiterID{Number: id, Proposer: 1}, EndGone)
		}
	}
	op := opOf(table, twinDraw(t, templates))
	op.Database = rapid.SampledFrom(twinDatabases()).Draw(t, "in database")
	return op
}

// applyToAll lets every machine apply the entry and compares the replies of those that give any.
func applyToAll(t *rapid.T, twins []*twin, index uint64, entry []byte, ops []Op) {
	var want string
	for i, tw := range twins {
		mine := bytes.Clone(entry) // each member has its own copy, and may keep nothing of it
		req := &Request{Ops: ops, W: &resp.Writer{},
			Refuse: func(w *resp.Writer, _ *Op) { w.Error("REFUSED") }}
		var batch []*Request
		if ops != nil && !tw.follow {
			batch = []*Request{req}
		}
		tw.m.memory.room = 0 // of an earlier entry
		if err := tw.m.Apply(index, 1, mine, batch); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(mine, entry) {
			t.Fatal("a command wrote into its arguments")
		}
		for i := range mine {
			mine[i] = 0xee
		}
		if left := tw.m.memory.room; left != twins[0].m.memory.room {
			t.Fatalf("entry %d: room for %d bytes and %d is left", index, twins[0].m.memory.room, left)
		}
		switch got := string(req.W.Bytes()); {
		case i == 0:
			want = got
		case batch != nil && got != want:
			t.Fatalf("entry %d: replies %q and %q", index, want, got)
		}
	}
}
