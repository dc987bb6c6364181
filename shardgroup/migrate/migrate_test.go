package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/shardgroup/bus"
	"github.com/redoubtdb/redoubt/slotmap"
)

// copied is a machine whose slots are being copied, without a group around it.
type copied struct {
	*testing.T
	*departure
	table *command.Table
	index uint64
}

func newCopied(t *testing.T) *copied {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	m := fsm.New(fsm.Options{Table: table})
	c := &copied{T: t, table: table, departure: &departure{copying: 7, machine: m}}
	c.gates(fsm.GateOwned, 1)
	c.export = m.Export([]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}})
	return c
}

func (c *copied) header(kind fsm.Kind) fsm.Header {
	return fsm.Header{Kind: kind, Level: slotmap.LevelSecond, Now: 1000, Seq: c.index + 1}
}

func (c *copied) apply(entry []byte) {
	c.Helper()
	c.index++
	if err := c.machine.Apply(c.index, 1, entry, nil); err != nil {
		c.Fatal(err)
	}
}

// gates sets those of all slots.
func (c *copied) gates(gate fsm.Gate, epoch uint64) {
	c.Helper()
	all := fsm.GateChange{To: slotmap.SlotCount - 1, Gate: gate, Epoch: epoch}
	c.apply(fsm.EncodeGates(c.header(fsm.KindGates), []fsm.GateChange{all}))
}

// run executes a command whose first argument is a key.
func (c *copied) run(args ...string) {
	c.Helper()
	op := fsm.Op{Spec: c.table.Lookup([]byte(args[0])), Slot: int32(slotmap.KeySlot([]byte(args[1])))}
	for _, a := range args {
		op.Args = append(op.Args, []byte(a))
	}
	var e fsm.Encoder
	e.Begin(c.header(fsm.KindCommands))
	e.AddOp(&op)
	c.apply(e.Finish())
}

func (c *copied) ask(r exportRequest) *exportAnswer {
	c.Helper()
	r.Copying = c.copying
	a, err := c.answer(context.Background(), &r)
	if err != nil {
		c.Fatal(err)
	}
	return a
}

// A request of a hand-over that was taken back comes late, when the source serves the slots again:
// what has changed since is in the next piece all the same.
func TestLateRequestsTakeNoChanges(t *testing.T) {
	t.Parallel()
	c := newCopied(t)
	c.run("SET", "key", "before")
	const handoff = 5
	c.gates(fsm.GateNone, handoff)
	last := exportRequest{Number: 1, Handoff: handoff}
	if a := c.ask(last); a.Total == nil {
		t.Fatalf("the only piece is not the last one: %+v", a)
	}
	c.gates(fsm.GateOwned, handoff+1)
	if a := c.ask(exportRequest{Number: 1}); !a.Piece || !bytes.Contains(a.keys, []byte("before")) {
		t.Fatalf("the piece does not come again: %+v", a)
	}
	c.run("SET", "key", "after")
	c.ask(last)
	if a := c.ask(exportRequest{Number: 2}); !bytes.Contains(a.keys, []byte("after")) {
		t.Errorf("a change is lost: the next piece is %+v", a)
	}
}

// A request for a piece may come twice, or late. It is answered with the same piece again, or with
// an error, and never makes the copying skip or repeat anything.
func TestPiecesAreAskedForTwice(t *testing.T) {
	t.Parallel()
	c := newCopied(t)
	for i := range 21 { // five fill a piece
		c.run("SET", fmt.Sprint("key", i), strings.Repeat("x", 60<<10))
	}
	d, ask := c.departure, func(r exportRequest) *exportAnswer {
		t.Helper()
		a, err := c.answer(context.Background(), &r)
		if err != nil {
			t.Fatal(err)
		}
		return a
	}
	if a := ask(exportRequest{Copying: 3, Number: 5}); a.Copying != 7 || a.Piece || a.Number != 0 {
		t.Errorf("a request for another copying got %+v", a)
	}
	one := ask(exportRequest{Copying: 7, Number: 1})
	again := ask(exportRequest{Copying: 7, Number: 1})
	if !one.Piece || len(one.keys) < pieceBytes || !bytes.Equal(one.keys, again.keys) {
		t.Errorf("piece 1 had %d bytes, and then %d", len(one.keys), len(again.keys))
	}
	two := ask(exportRequest{Copying: 7, Number: 2})
	if bytes.Equal(one.keys, two.keys) {
		t.Error("piece 2 is piece 1")
	}
	for _, late := range []uint64{1, 4} {
		_, err := d.answer(context.Background(), &exportRequest{Copying: 7, Number: late})
		if err == nil {
			t.Errorf("piece %d was sent after piece 2", late)
		}
	}

	// The last piece has keys and says how many there are. If its answer is lost, it comes again,
	// be it for another hand-over or for none.
	const first, second = 5, 6
	c.gates(fsm.GateNone, first)
	number := uint64(3)
	last := ask(exportRequest{Copying: 7, Number: number, Handoff: first})
	for last.Total == nil && number < 10 {
		number++
		last = ask(exportRequest{Copying: 7, Number: number, Handoff: first})
	}
	if last.Total == nil || last.Total.Keys != 21 || len(last.keys) == 0 {
		t.Fatalf("the last piece has %d bytes, and says %+v", len(last.keys), last.Total)
	}
	c.gates(fsm.GateNone, second)
	for _, handoff := range []uint64{0, second, second} {
		again := ask(exportRequest{Copying: 7, Number: number, Handoff: handoff})
		if !bytes.Equal(again.keys, last.keys) || (again.Total != nil) != (handoff != 0) {
			t.Errorf("hand-over %d: the last piece comes with %d bytes, and says %+v",
				handoff, len(again.keys), again.Total)
		}
	}
}

// One element of a hash is longer than what a call may return. It arrives all the same, also if a
// portion is lost, or another request comes between two of them.
func TestLongAnswersComeInPortions(t *testing.T) {
	t.Parallel()
	c := newCopied(t)
	value := strings.Repeat("0123456789", bus.MaxBody/10) + "end"
	c.run("HSET", "key", "field", value)
	calls, fault := 0, func(int) error { return nil }
	call := func(ctx context.Context, r *exportRequest) (*exportAnswer, error) {
		calls++
		if err := fault(calls); err != nil {
			return nil, err
		}
		var body []byte
		var err error
		if r.Portion != 0 {
			body, err = c.more(r)
		} else if a, wrong := c.answer(ctx, r); wrong == nil {
			body, _ = a.encode()
			body, err = c.first(body)
		} else {
			err = wrong
		}
		if err != nil {
			return nil, err
		}
		if len(body) > 2*portionBytes {
			t.Fatalf("an answer has %d bytes", len(body))
		}
		return decodeExportAnswer(body)
	}
	ask := exportRequest{Copying: c.copying, Number: 1}
	lost := errors.New("lost")
	for name, f := range map[string]func(call int) error{
		"a portion is lost": func(n int) error {
			if n == 5 {
				return lost
			}
			return nil
		},
		"another request comes": func(n int) error {
			if n == 5 {
				a := c.ask(ask)
				body, _ := a.encode()
				_, _ = c.first(body)
			}
			return nil
		},
	} {
		calls, fault = 0, f
		if a, err := fetchAll(t.Context(), &ask, call); err == nil {
			t.Errorf("%s: %d bytes have come", name, len(a.keys))
		}
	}
	fault = func(int) error { return nil }
	a, err := fetchAll(t.Context(), &ask, call)
	if err != nil || !a.Piece || a.Number != 1 || !bytes.Contains(a.keys, []byte(value)) {
		t.Errorf("%+v, %v", a, err)
	}
}

// A migration whose source is down for days tells why it stands still, and leaves the log to the
// finding that the node makes of that.
func TestStandingMigrationsDoNotFillTheLog(t *testing.T) {
	t.Parallel()
	var lines bytes.Buffer
	a := &arrival{id: "m", mv: New(Deps{Log: slog.New(slog.NewTextHandler(&lines, nil))})}
	a.mv.arrivals.all = map[string]*arrival{"m": a}
	for range 100 {
		a.note(errors.New("the source has no leader"))
	}
	if n := strings.Count(lines.String(), "\n"); n != 0 {
		t.Errorf("the log has %d lines", n)
	}
	if p, ok := a.mv.ProgressOf("m"); !ok || p.Problem != "the source has no leader" {
		t.Errorf("it shows %+v, %v", p, ok)
	}
	a.note(nil)
	if p, _ := a.mv.ProgressOf("m"); p.Problem != "" {
		t.Errorf("it shows %+v when it goes on", p)
	}
}

// Slots are released when little is left, however many pieces it takes until then. Clients that are
// too quick for that make it more, in time.
func TestSlotsAreReleasedWhenLittleIsLeft(t *testing.T) {
	t.Parallel()
	const keys = 15_000
	c, value, number := newCopied(t), strings.Repeat("x", 900), uint64(0)
	write := func(n int) {
		for i := range n {
			c.run("SET", fmt.Sprint("key", i), value)
		}
	}
	write(keys)
	a, mig := &arrival{}, &slotmap.Migration{}
	next := func() (*exportAnswer, bool) {
		number++
		answer := c.ask(exportRequest{Number: number})
		if !answer.Piece {
			number--
		}
		return answer, a.nearlyAll(mig, answer)
	}
	for answer, _ := next(); !answer.All; {
		answer, _ = next()
	}
	write(keys)
	for {
		answer, released := next()
		if released && answer.Left > fewKeys {
			t.Fatalf("the slots are released when %d of %d keys are left", answer.Left, keys)
		}
		if released {
			break
		}
	}
	for pieces := 0; ; pieces++ {
		write(3 * fewKeys / 2)
		if _, released := next(); released {
			break
		}
		if pieces > 100 {
			t.Fatal("the slots are never released")
		}
	}
}

// One slow piece does not keep the pieces small on a link that is fast again.
func TestPiecesGrowAgain(t *testing.T) {
	t.Parallel()
	p := &pace{slowestCall: 2 * migrateTimeout}
	if first, second := p.fitPieces(&exportAnswer{}), p.fitPieces(&exportAnswer{}); !first || second {
		t.Errorf("the link turns out to be narrow: %v, and again: %v", first, second)
	}
	p.slowestCall = quickPiece / 2
	for _, want := range []int{32 << 10, 64 << 10, 128 << 10, 0, 0} {
		if p.fitPieces(&exportAnswer{}); p.narrowBytes != want {
			t.Fatalf("narrowBytes is %d, want %d", p.narrowBytes, want)
		}
	}
}

// On a narrow link, rounds that do not shrink lead to a release only if the rest can come in time.
func TestReleaseOnANarrowLink(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		roundTime      time.Duration
		keys, elements int
		want           bool
	}{
		"many short keys": {time.Second, 500, 0, true},
		"long rounds":     {releaseLimit, 500, 0, false},
		"a long string":   {time.Second, 1, 500, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			a, rounds := &arrival{pace: pace{narrowBytes: minPieceBytes}}, time.Tick(c.roundTime)
			for i, want := range []bool{false, c.want, c.want} {
				answer := &exportAnswer{All: true, Rounds: i + 1, Left: c.keys, Elements: c.elements}
				if got := a.nearlyAll(&slotmap.Migration{}, answer); got != want {
					t.Errorf("%s: released in round %d: %v", name, answer.Rounds, got)
				}
				<-rounds
			}
		})
	}
}

// Keys of other migrations wait from the moment at which slots are released until they are served
// here.
func TestOtherKeysGiveWay(t *testing.T) {
	t.Parallel()
	const here, there = slotmap.GroupID("here"), slotmap.GroupID("there")
	slot := []slotmap.Range{{Start: 5, End: 5}}
	m := slotmap.NewMap("c", slotmap.Node{ID: "1", Incarnation: "i"}, slotmap.Group{ID: there})
	m = applied(t, m, slotmap.AssignSlots(there, slot))
	m = applied(t, m,
		slotmap.AddNode(slotmap.Node{ID: "2", Incarnation: "i"}, slotmap.Group{ID: here}, nil, 0, 0))
	gates := openGates{}
	check := func(when string, want bool) {
		t.Helper()
		if got := otherHandoverActive(m, here, gates, "another"); got != want {
			t.Errorf("%s: others give way: %v", when, got)
		}
		if otherHandoverActive(m, here, gates, "m") || otherHandoverActive(m, there, gates, "another") {
			t.Errorf("%s: the migration itself gives way, or those to its source", when)
		}
	}
	m = applied(t, m,
		slotmap.BeginMigrations(slotmap.Migration{ID: "m", Slots: slot, From: there, To: here}))
	check("copying", false)
	m = applied(t, m, slotmap.ReleaseMigration("m", 0, 0))
	check("released", true)
	m = applied(t, m, slotmap.FinishMigration("m", m.Migration("m").Handoff, 0))
	check("not served yet", true)
	gates[5] = m.SlotEpoch(5)
	check("served", false)
}

// Steps has each step that is declared.
func TestMigrationStepsAreListed(t *testing.T) {
	source, err := os.ReadFile("steps.go")
	if err != nil {
		t.Fatal(err)
	}
	if n := bytes.Count(source, []byte(` Step = "`)); n != len(Steps()) {
		t.Errorf("%d steps are declared, and %d listed", n, len(Steps()))
	}
}

// movesAll is a map in which all slots move from one group to another, and the first of them.
func movesAll(t *testing.T) (m *slotmap.Map, from slotmap.GroupID) {
	from, to := slotmap.GroupID("from"), slotmap.GroupID("to")
	slots := []slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}}
	m = slotmap.NewMap("c", slotmap.Node{ID: "1", Incarnation: "i"}, slotmap.Group{ID: from})
	m = applied(t, m, slotmap.AssignSlots(from, slots))
	m = applied(t, m,
		slotmap.AddNode(slotmap.Node{ID: "2", Incarnation: "i"}, slotmap.Group{ID: to}, nil, 0, 0))
	return applied(t, m,
		slotmap.BeginMigrations(slotmap.Migration{ID: "m", Slots: slots, From: from, To: to})), from
}

// A migration is paused for as long as somebody likes, while clients make and delete keys in its
// slots. The source does not remember the names of all of them.
func TestPausedMigrationForgetsChanges(t *testing.T) {
	t.Parallel()
	m, from := movesAll(t)
	m = applied(t, m, slotmap.PauseMigration("m", true, 0))

	c := newCopied(t)
	ds := departures{all: map[string]*departure{"m": c.departure}}
	c.sent = time.Now().Add(-2 * exportIdle)
	name := strings.Repeat("x", 1<<20)
	for i := range spareBytes >> 20 {
		if ds.tidy(m, from); ds.all["m"] == nil {
			t.Fatalf("the copying has ended after %d keys", i)
		}
		key := fmt.Sprint(name, i)
		c.run("SET", key, "x")
		c.run("DEL", key)
	}
	if ds.tidy(m, from); ds.all["m"] != nil {
		t.Errorf("%d bytes of names are kept", c.export.ChangedBytes())
	}
}

// The source sees RESUME before the target's next request comes.
func TestLongPauseKeepsTheCopying(t *testing.T) {
	t.Parallel()
	m, from := movesAll(t)
	c := newCopied(t)
	ds := departures{all: map[string]*departure{"m": c.departure}}
	c.used = time.Now().Add(-2 * exportIdle)
	ds.tidy(applied(t, m, slotmap.PauseMigration("m", true, 0)), from)
	if ds.tidy(m, from); ds.all["m"] == nil {
		t.Error("the copying has ended")
	}
}

// Slots with many keys are copied slowly, while clients make and delete others there. The source
// does not remember the names of all of them until it has read every key.
func TestSlowCopyingForgetsChanges(t *testing.T) {
	t.Parallel()
	const pieces, most = 60, 40 << 20
	c, value, name := newCopied(t), strings.Repeat("x", pieceBytes), strings.Repeat("y", 1<<20)
	for i := range pieces {
		c.run("SET", fmt.Sprint("key", i), value)
	}
	c.export = c.machine.Export([]slotmap.Range{{Start: 0, End: slotmap.SlotCount - 1}})
	for number := uint64(1); number < 2*pieces; number++ {
		key := fmt.Sprint(name, number)
		c.run("SET", key, "x")
		c.run("DEL", key)
		if n := c.export.ChangedBytes(); n > most {
			t.Fatalf("%d bytes of names are kept after %d pieces", n, number)
		}
		c.ask(exportRequest{Number: number})
	}
}

// The target has lost the end of its log, as a loss of power may bring about with appendfsync
// everysec, and asks for a piece that it has had. A new copying begins then: it would never get
// another answer.
func TestLostPiecesEndACopying(t *testing.T) {
	t.Parallel()
	m, from := movesAll(t)
	c := newCopied(t)
	ds := departures{all: map[string]*departure{"m": c.departure}}
	for number := uint64(1); number <= 3; number++ {
		c.run("SET", "key", fmt.Sprint(number))
		c.ask(exportRequest{Number: number})
	}
	if ds.tidy(m, from); ds.all["m"] == nil {
		t.Fatal("the copying has ended too early")
	}
	c.used = time.Now().Add(-2 * exportIdle)
	if _, err := c.answer(t.Context(), &exportRequest{Copying: c.copying, Number: 1}); err == nil {
		t.Error("an old piece was sent")
	}
	if ds.tidy(m, from); ds.all["m"] != nil {
		t.Error("the copying goes on, and sends nothing")
	}
}

func TestFirstPieceShowsNoRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m meter
		if rate := m.add(1000); rate != 0 {
			t.Errorf("after one piece the rate is %d", rate)
		}
		time.Sleep(time.Second)
		if rate := m.add(1000); rate != 1000 {
			t.Errorf("at 1000 bytes in a second the rate is %d", rate)
		}
	})
}

// openGates has the epochs of open gates.
type openGates map[uint16]uint64

func (o openGates) Gate(slot uint16) (fsm.Gate, uint64) { return fsm.GateOwned, o[slot] }

func applied(t *testing.T, m *slotmap.Map, c slotmap.Change) *slotmap.Map {
	t.Helper()
	next, err := m.Apply(c)
	if err != nil {
		t.Fatalf("%s: %v", c.Kind, err)
	}
	return next
}
