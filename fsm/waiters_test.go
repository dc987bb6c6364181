package fsm

import (
	"fmt"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/keyspace"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// waitRig is a rig whose clients wait.
type waitRig struct {
	*rig
	replica *Machine // applies the same entries
	told    []string // what clients were told since the last look
}

func newWaitRig(t testing.TB) *waitRig { return newWaitRigAt(t, slotmap.NewestLevel) }

func newWaitRigAt(t testing.TB, level slotmap.Level) *waitRig {
	r := &waitRig{rig: newRig(t), replica: New(Options{Table: testTable(t)})}
	r.apply(EncodeTick(Header{Kind: KindTick, Level: level, Now: r.now}, TickBody{}))
	r.follow()
	return r
}

// follow lets the replica apply what it has not, and tells the clients.
func (r *waitRig) follow() {
	r.t.Helper()
	r.m.TellClients()
	for i := r.replica.Applied(); i < r.index; i++ {
		if err := r.replica.Apply(i+1, 1, r.log[i], nil); err != nil {
			r.t.Fatal(err)
		}
	}
	identical(r.t, r.m, r.replica)
}

// wait runs the command of a client that may have to wait, and returns its reply.
func (r *waitRig) wait(name, line string) (id WaiterID, answer string) {
	r.t.Helper()
	req := request(r.op(line))
	req.Ops[0].Waits = true
	req.Waiting = &Waiting{End: func(how Ending, reply *resp.Writer) {
		text := fmt.Sprintf("ending %d", how)
		if how == EndServed {
			text = strings.ReplaceAll(string(reply.Bytes()), "\r\n", " ")
		}
		r.told = append(r.told, name+": "+strings.TrimSpace(text))
	}}
	r.apply(encode(r.header(), req), req)
	r.follow()
	return req.Waiting.ID, reply(req)
}

// waits is wait for a command that finds nothing.
func (r *waitRig) waits(name, line string) WaiterID {
	r.t.Helper()
	id, answer := r.wait(name, line)
	if answer != "" || id == (WaiterID{}) {
		r.t.Fatalf("%s: answered %q", line, answer)
	}
	return id
}

// tells compares what clients were told.
func (r *waitRig) tells(want ...string) {
	r.t.Helper()
	r.follow()
	r.expect(strings.Join(r.told, "\n"), strings.Join(want, "\n"))
	r.told = nil
}

// The work of a write includes that of each waiter that it serves.
func TestWorkOfWaitersAddsUp(t *testing.T) {
	looked := func(waiters int) int {
		r := newWaitRig(t)
		for i := range waiters {
			r.run(fmt.Sprintf("XGROUP CREATE s %d 0 MKSTREAM", i))
			r.waits("a", fmt.Sprintf("XREADGROUP GROUP %d c BLOCK 0 STREAMS s >", i))
		}
		r.run("XADD s * f v")
		return r.m.run.looked
	}
	if one, five := looked(1), looked(5); one == 0 || five != 5*one {
		t.Errorf("one waiter counts as %d elements, five as %d", one, five)
	}
}

// A flush counts the waiters that it passes. XADD does so only below LevelThird.
func TestWaitersThatGoOnWaitingCount(t *testing.T) {
	const keys = 1000
	var names strings.Builder
	for i := range keys {
		fmt.Fprint(&names, " {k}", i)
	}
	leastOfAdd := map[slotmap.Level]int{slotmap.LevelSecond: keys / 2, slotmap.NewestLevel: 0}
	for level, add := range leastOfAdd {
		r := newWaitRigAt(t, level)
		r.run("FLUSHDB")
		flush := r.m.run.looked
		r.waits("a", "XREAD BLOCK 0 STREAMS"+names.String()+strings.Repeat(" 9", keys))
		for line, least := range map[string]int{"XADD {k}0 1 f v": add, "FLUSHDB": flush + keys/20} {
			if r.run(line); r.m.run.looked < least {
				t.Errorf("level %d: %s counts as %d elements", level, line, r.m.run.looked)
			}
		}
		r.tells()
	}
}

func TestWorkOfWaitersIsBounded(t *testing.T) {
	toil := func(c *command.Ctx) {
		if c.Ready == nil && c.Wait(command.Wait{Kind: keyspace.KindList, Keys: c.Args[1:2]}) {
			return
		}
		c.TooLong(maxEntryLooked * 2 / 3)
		c.W.OK()
	}
	table, err := command.NewTable(command.Specs(), []*command.Spec{
		{Name: "eval", Arity: -3, Group: "scripting", Flags: writingScript, FindKeys: evalKeys,
			Do: command.Plain(toyEval)},
		{Name: "toil", Arity: 2, Flags: command.Write | command.Blocking, Do: command.Plain(toil)},
	})
	if err != nil {
		t.Fatal(err)
	}
	r := &waitRig{rig: newRigWith(t, table), replica: New(Options{Table: table})}
	r.apply(EncodeNewTerm(Header{Level: slotmap.NewestLevel, Now: r.now}))
	r.waits("a", "TOIL k")
	r.waits("b", "TOIL k")
	r.waits("c", "BLPOP k 0")
	r.waits("d", "BLPOP other 0")

	req := request(r.op("RPUSH k x"), r.op("eval DBSIZE 0"))
	entry, batch := evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.expect(reply(req), strings.Repeat("-"+errRequestLooked+" ", 2))
	r.tells()

	r.expect(r.run("RPUSH k x", "LLEN k"), ":1 :1 ")
	r.tells("a: +OK", "b: +OK", "c: -"+resp.ErrServedLooked)
	r.run("RPUSH other y")
	r.tells("d: *2 $5 other $1 y")

	r.waits("e", "TOIL one") // within the bound, unless it is counted twice
	req = request(r.op("RPUSH one x"), r.op("eval DBSIZE 0"))
	entry, batch = evaluated(r.m, r.header(), []*Request{req})
	r.apply(entry, batch...)
	r.tells("e: +OK")
}

func TestWaitersAreServedInOrder(t *testing.T) {
	r := newWaitRig(t)
	r.waits("a", "BLPOP x y 0")
	r.waits("b", "BRPOP y 0")
	r.waits("c", "BLPOP x 0")
	r.run("RPUSH y 1 2")
	r.tells("a: *2 $1 y $1 1", "b: *2 $1 y $1 2")
	r.expect(r.run("EXISTS y", "RPUSH x 1 2", "LRANGE x 0 -1"), ":0 :2 *1 $1 2 ")
	r.tells("c: *2 $1 x $1 1")
	if n := r.m.Waiters(); n != 0 {
		t.Errorf("%d clients still wait", n)
	}
}

// What a served client pushes serves others, whatever way the first element came.
func TestWaitersServeEachOther(t *testing.T) {
	for _, push := range []func(r *waitRig){
		func(r *waitRig) { r.run("RPUSH a x") },
		func(r *waitRig) { r.do(r.exec(nil, "RPUSH a y", "RPUSH a x", "LPOP a")) },
		func(r *waitRig) { r.run("RPUSH e x", "RENAME e a") },
		func(r *waitRig) {
			req := request(r.op("EVAL RPUSH_a_x 0"))
			req.Ops[0].Args[1] = []byte("RPUSH a x; LLEN a")
			entry, order := evaluated(r.m, r.header(), []*Request{req})
			r.apply(entry, order...)
			r.expect(reply(req), "*2 :1 :1 ")
		},
	} {
		r := newWaitRig(t)
		r.waits("1", "BLMOVE a b LEFT LEFT 0")
		r.waits("2", "BLMPOP 0 2 c d LEFT COUNT 3")
		r.waits("3", "BRPOPLPUSH b c 0")
		push(r)
		r.tells("1: $1 x", "3: $1 x", "2: *2 $1 c *1 $1 x")
		r.expect(r.run("DBSIZE"), ":0 ")
	}
}

func TestWaitsEnd(t *testing.T) {
	r := newWaitRig(t)
	r.waits("limited", "BLPOP x 0.05")
	r.waits("longer", "BLPOP x 0.06")
	gone := r.waits("gone", "BLPOP x 0")
	unblocked := r.waits("unblocked", "BLPOP x 0")
	r.waits("moved", "BLPOP {c}x 0")
	r.waits("last", "BLPOP x 0")
	if at, ok := r.m.NextExpiry(); !ok || at != r.now+50 {
		t.Errorf("the next wait ends at %d", at)
	}
	r.now += 50
	r.run("PING")
	r.tells()
	r.now++
	r.apply(EncodeTick(Header{Kind: KindTick, Now: r.now}, TickBody{}))
	r.tells("limited: ending 1")
	r.now += 10 // an element that comes too late
	r.expect(r.do(Withdraw(gone, EndGone), Withdraw(gone, EndGone), Withdraw(unblocked, EndUnblocked),
		Withdraw(WaiterID{unblocked.Number + 2, 7}, EndGone)), ":1 :0 :1 :0 ")
	r.tells("longer: ending 1", "gone: ending 3", "unblocked: ending 2")
	slot := slotmap.KeySlot([]byte("{c}"))
	r.apply(EncodeGates(r.header(), []GateChange{{From: slot, To: slot, Gate: GateNone, Epoch: 9}}))
	r.tells("moved: ending 4")
	r.apply(EncodeNewTerm(Header{Kind: KindNewTerm, Now: r.now}))
	r.tells("last: ending 5")
	r.expect(r.run("RPUSH x 1", "LLEN x"), ":1 :1 ")
	r.tells()
}

// A waiter whose client was given up is known to be nobody's.
func TestOrphans(t *testing.T) {
	r := newWaitRig(t)
	r.waits("known", "BLPOP x 0")
	if r.m.Orphaned() {
		t.Error("an orphan too early")
	}
	req := request(r.op("BLPOP x 0"))
	req.Waiting = &Waiting{}
	req.Abandon()
	r.apply(encode(r.header(), req), req)
	ids := r.m.Orphans(5)
	if !r.m.Orphaned() || len(ids) != 1 {
		t.Fatalf("orphans %v", ids)
	}
	r.expect(r.do(Withdraw(ids[0], EndGone)), ":1 ")
	if r.m.Orphaned() {
		t.Error("it is still there")
	}
	r.m.Abandon()
	r.tells("known: ending 6")
	if ids := r.m.Orphans(5); !r.m.Orphaned() || len(ids) != 1 {
		t.Errorf("orphans %v after the client was told that the outcome is unknown", ids)
	}
}

// Waiters wait on in a snapshot, and are served in the same order.
func TestWaitersInSnapshots(t *testing.T) {
	r := newWaitRig(t)
	r.waits("a", "BZPOPMIN z 0")
	r.waits("b", "BZMPOP 5 1 z MAX")
	r.replica = restored(t, r.replica)
	r.follow()
	r.run("ZADD z 1 m 2 n 3 o")
	r.tells("a: *3 $1 z $1 m $1 1", "b: *2 $1 z *1 *2 $1 o $1 3")
}

// Who waits for a stream in a group hears that it was evicted, on all members: one that has just
// been restored has no memory of former entries.
func TestEvictionEndsWaits(t *testing.T) {
	r := newWaitRig(t)
	r.run("XGROUP CREATE s g $ MKSTREAM")
	r.waits("a", "XREADGROUP GROUP g c BLOCK 0 STREAMS s >")
	r.follow()
	r.replica = restored(t, r.replica)
	slot := slotmap.KeySlot([]byte("s"))
	rev, _ := r.m.keys.Slot(slot).In(0).Rev([]byte("s"))
	var e Encoder
	e.Begin(r.header())
	e.AddVictims([]Victim{{Slot: slot, Key: []byte("s"), Rev: rev}})
	r.apply(e.Finish())
	r.tells("a: -NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option")
}

// A wait ends with the slot of any key of its command, also of the one that it would write to. Else
// the element would go into a slot that another group has, and be lost.
func TestWaitEndsWithTheSlotOfItsDestination(t *testing.T) {
	r := newWaitRig(t)
	r.waits("a", "BLMOVE x y LEFT LEFT 0")
	slot := slotmap.KeySlot([]byte("y"))
	shut := []GateChange{{From: slot, To: slot, Gate: GateNone, Epoch: 9}}
	r.apply(EncodeGates(r.header(), shut))
	r.tells("a: ending 4")
	r.expect(r.run("RPUSH x 1", "LRANGE x 0 -1"), ":1 *1 $1 1 ")
	if n := r.m.SlotLen(slot); n != 0 {
		t.Errorf("%d keys in a slot that is another group's", n)
	}
}

// Who is served does not depend on what the clients of a member want to hear of keys.
func TestWaitersDoNotDependOnListeners(t *testing.T) {
	r := newWaitRig(t)
	events := &Events{}
	events.Tell(&heard{})
	events.Want(WantChanges | WantNew)
	r.replica = New(Options{Table: r.table, Events: events})
	r.run("XGROUP CREATE {k}a g $ MKSTREAM", "XGROUP CREATE {k}b g $ MKSTREAM")
	r.waits("a", "XREADGROUP GROUP g c BLOCK 0 STREAMS {k}a {k}b > >")
	r.do(r.exec(nil, "XADD {k}a 1 f v", "RENAME {k}a {k}b"))
	r.follow()
}

// In a transaction and in a script nobody waits.
func TestNobodyWaitsInTransactions(t *testing.T) {
	r := newWaitRig(t)
	r.expect(r.do(r.exec(nil, "BLPOP x 0", "BLMOVE x y LEFT LEFT 0")), "*2 *-1 $-1 ")
	op := r.op("EVAL s 0")
	op.Args[1] = []byte("BLMPOP 0 1 x LEFT")
	r.expect(r.do(op), "*1 *-1 ")
	if n := r.m.Waiters(); n != 0 {
		t.Errorf("%d clients wait", n)
	}
}

// A served command that fails ends the wait of its client, and leaves the element to the next one.
func TestServedCommandFails(t *testing.T) {
	r := newWaitRig(t)
	r.run("SET s 1")
	r.waits("a", "BLMOVE x s LEFT LEFT 0")
	r.waits("b", "BLPOP x 0")
	r.run("RPUSH x 1")
	r.tells("a: -"+resp.ErrWrongType, "b: *2 $1 x $1 1")
}

// What stands before a command that waits is answered, and the client waits all the same.
func TestWaiterBehindAPush(t *testing.T) {
	r := newWaitRig(t)
	req := request(r.op("RPUSH a 1"), r.op("GET x"), r.op("BLPOP b 0"))
	req.Waiting = &Waiting{End: func(_ Ending, reply *resp.Writer) {
		r.told = append(r.told, string(reply.Bytes()))
	}}
	r.apply(encode(r.header(), req), req)
	r.follow()
	r.expect(reply(req), ":1 $-1 ")
	if req.Waiting.ID == (WaiterID{}) || r.m.Orphaned() {
		t.Error("the client does not wait")
	}
	r.run("RPUSH b 2")
	r.tells("*2\r\n$1\r\nb\r\n$1\r\n2\r\n")
}
