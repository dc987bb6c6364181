package cross

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/fsm/lua"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// group is a machine without Raft. It is the anchor if the map says so.
type group struct {
	m *fsm.Machine

	mu      sync.Mutex
	part    *fsm.Part
	free    chan struct{} // has a token while there is no part and no intent
	fails   map[Ending]bool
	verdict Verdict // of its decisions
}

func header() fsm.Header {
	return fsm.Header{Kind: fsm.KindCommands, Level: slotmap.NewestLevel, Now: 1000}
}

func (g *group) log(r *fsm.Record) error {
	var e fsm.Encoder
	e.Begin(header())
	e.AddRequest(&fsm.Request{Record: r})
	return g.m.Apply(g.m.Applied()+1, 1, e.Finish(), nil)
}

func (g *group) Run(
	_ context.Context, _ uint64, patience time.Duration, steps []byte,
) ([]byte, bool, error) {
	if patience > 0 {
		<-g.free
		g.part = g.m.OpenPart(header(), fsm.NewAlarms())
	}
	results, err := g.part.Run(nil, steps, func(*fsm.Watch) {})
	return results, g.part.Wrote(), err
}

func (g *group) End(_ context.Context, b fsm.Batch, how Ending) (err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch g.part.Close(); how {
	case Intend:
		err = g.log(g.part.Intent(b, 1))
	case Commit, Abort:
		err = g.log(fsm.Settlement(b.Number, how == Commit))
	}
	if how != Intend {
		g.free <- struct{}{}
	}
	if g.fails[how] {
		return errors.New("the answer was lost")
	}
	return err
}

func (g *group) Decide(
	b fsm.Batch, groups []slotmap.GroupID, receipts []fsm.TicketedReceipt, tell func(Verdict),
) {
	if g.verdict != Aborted {
		_ = g.log(g.part.Decision(b, 1, groups, receipts))
		g.free <- struct{}{}
	}
	tell(g.verdict)
}

func (g *group) AwaitAlarms(ctx context.Context) ([]fsm.AlarmKey, bool, error) {
	<-ctx.Done()
	return nil, false, ctx.Err()
}

func (g *group) Unlock(uint64) error        { g.part.Close(); return nil }
func (g *group) NewScripter() *fsm.Scripter { return g.m.NewScripter() }
func (g *group) Now() int64                 { return 1000 }

// rig is a coordinator with two groups: the anchor has the key b, the other a.
type rig struct {
	*Coordinator
	table         *command.Table
	anchor, other *group
}

func newRig(t *testing.T) *rig {
	table, err := command.NewTable(command.Specs(), lua.Specs(lua.NewEngine(nil, nil)))
	if err != nil {
		t.Fatal(err)
	}
	var m *slotmap.Map
	var groups []*group
	for i, slots := range []slotmap.Range{{End: 8191}, {Start: 8192, End: 16383}} {
		id := strings.Repeat(fmt.Sprint(i+1), 40)
		node := slotmap.Node{ID: slotmap.NodeID(id), Incarnation: "0123456789abcdef", Host: "h",
			Port: 1 + 2*i, BusPort: 2 + 2*i, Group: slotmap.GroupID(id)}
		own := slotmap.Group{ID: node.Group, Members: []slotmap.NodeID{node.ID}}
		if m == nil {
			m = slotmap.NewMap(strings.Repeat("3", 40), node, own)
		} else if m, err = m.Apply(slotmap.AddNode(node, own, nil, 0, 0)); err != nil {
			t.Fatal(err)
		}
		if m, err = m.Apply(slotmap.AssignSlots(own.ID, []slotmap.Range{slots})); err != nil {
			t.Fatal(err)
		}
		g := &group{m: fsm.New(fsm.Options{Table: table}), free: make(chan struct{}, 1),
			verdict: Committed}
		g.free <- struct{}{}
		open := fsm.GateChange{From: slots.Start, To: slots.End, Gate: fsm.GateOwned, Epoch: 1}
		g.m.ChangeGates([]fsm.GateChange{open})
		groups = append(groups, g)
	}
	r := &rig{table: table, anchor: groups[0], other: groups[1]}
	r.Coordinator = New(Deps{
		Map: func() *slotmap.Map { return m }, Logger: slog.New(slog.DiscardHandler),
		NodeTimeout: func() time.Duration { return time.Second },
		Group:       func(slotmap.GroupID) Group { return r.other },
		Anchor: func(id slotmap.GroupID) Anchor {
			if id != m.Anchor() {
				return nil
			}
			return r.anchor
		},
	})
	var running sync.WaitGroup
	running.Go(func() { r.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return r
}

// client tells what a job was answered.
type client struct {
	w    *resp.Writer
	told chan string
}

func (c client) Answer(r fsm.Receipt) {
	if r.Ran == 0 {
		c.told <- "sent back"
	} else {
		c.told <- strings.Join(strings.Fields(string(c.w.Bytes())), " ")
	}
}

func (c client) Lose()      { c.told <- "lost" }
func (c client) Gone() bool { return false }

// do submits commands at once, each as a job, and returns the answers. Arguments are parted by "|".
func (r *rig) do(lines ...string) (answers []string) {
	var jobs []*Job
	for _, line := range lines {
		op := fsm.Op{Args: bytes.Split([]byte(line), []byte("|")), Slot: fsm.ManySlots}
		op.Spec, _ = r.table.Resolve(op.Args)
		request := &fsm.Request{Ops: []fsm.Op{op}, W: &resp.Writer{}}
		jobs = append(jobs, &Job{Request: request, Client: client{request.W, make(chan string, 1)}})
	}
	r.Submit(jobs)
	for _, j := range jobs {
		answers = append(answers, <-j.Client.(client).told)
	}
	return answers
}

// A script that only computes is stopped too. The others of its batch run once.
func TestEndlessScript(t *testing.T) {
	const count = "EVAL|return redis.call('INCR','a') + redis.call('INCR','b')|0"
	r, began := newRig(t), time.Now()
	got := r.do(count, "EVAL|redis.call('MSET','a',9,'b',9) while true do pcall(error) end|0", count)
	if want := []string{":2", "-" + resp.ErrCrossLong, ":4"}; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q", got)
	}
	if took := time.Since(began); took < time.Second {
		t.Errorf("it was stopped after %v", took)
	}
}

// A job is sent back only if its batch has had no effect.
func TestFailedBatches(t *testing.T) {
	const unset = "*2 $-1 $-1"
	for name, c := range map[string]struct {
		fails         Ending
		verdict       Verdict
		answer, later string
	}{
		"an intent is not reported":    {Intend, Committed, "sent back", unset},
		"the decision does not count":  {Drop, Aborted, "sent back", unset},
		"a settlement is not answered": {Commit, Committed, "+OK", "*2 $1 1 $1 2"},
		"the decision is unknown":      {Drop, Unknown, "lost", ""},
	} {
		r := newRig(t)
		r.other.fails, r.anchor.verdict = map[Ending]bool{c.fails: true}, c.verdict
		if got := r.do("MSET|a|1|b|2")[0]; got != c.answer {
			t.Errorf("%s: %s", name, got)
		}
		if c.later == "" {
			if r.do("EVAL|return 1|0"); r.other.m.Intent() == nil {
				t.Errorf("%s: the intent was settled", name)
			}
		} else if got := r.do("MGET|a|b")[0]; got != c.later {
			t.Errorf("%s: later %s", name, got)
		}
	}
}

func TestReadsLogNothingAndNeedProof(t *testing.T) {
	r := newRig(t)
	got := r.do("EXISTS|a|b", "DBSIZE", "LMPOP|2|a|b|LEFT")
	if fmt.Sprint(got) != "[:0 :0 *-1]" || r.anchor.m.Applied()+r.other.m.Applied() > 0 {
		t.Errorf("got %q, after entry %d", got, r.other.m.Applied())
	}
	r.other.fails = map[Ending]bool{Confirm: true}
	if got := r.do("EXISTS|a|b")[0]; got != "sent back" {
		t.Errorf("without a proof: %s", got)
	}
}

// The limit on replies is one for each op, however many share a batch.
func TestLargeRepliesOfManyOps(t *testing.T) {
	r := newRig(t)
	r.do("SETRANGE|a|2097151|x")
	for i, got := range r.do(slices.Repeat([]string{"MGET|a|b"}, 40)...) {
		if !strings.HasPrefix(got, "*2 $2097152 ") {
			t.Errorf("op %d: %.60q", i, got)
		}
	}
	const count = "EVAL|return redis.call('INCR','b')|0"
	got := r.do(count, "MGET|a|a|a|b", "MGET|a|b", count)
	if got[0] != ":1" || !strings.HasSuffix(got[1], "x $1 1") || got[3] != ":2" {
		t.Errorf("beside writes: %.20q", got)
	}
	if got := r.do("MGET|a|b", "MGET|b"+strings.Repeat("|a", 33))[1]; got != "-"+resp.ErrCrossLarge {
		t.Errorf("one op above the limit: %.60q", got)
	}
}

func TestWaitingXReadPassesOverOtherKinds(t *testing.T) {
	r := newRig(t)
	op := fsm.Op{Args: bytes.Fields([]byte("XREAD BLOCK 0 STREAMS a b $ $")), Slot: fsm.ManySlots,
		Waits: true}
	op.Spec, _ = r.table.Resolve(op.Args)
	c := client{&resp.Writer{}, make(chan string, 1)}
	r.Submit([]*Job{{Request: &fsm.Request{Ops: []fsm.Op{op}, W: c.w}, Client: c}})
	<-c.told // that it waits
	r.do("SET|a|1", "XADD|b|1-1|f|v")
	r.note(func() { r.reset = true })
	if got := <-c.told; got != "*1 *2 $1 b *1 *2 $3 1-1 *2 $1 f $1 v" {
		t.Errorf("got %q", got)
	}
}
