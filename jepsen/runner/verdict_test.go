package runner

import (
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/workload"
	"github.com/redoubtdb/redoubt/resp/client"
)

// tenASecond returns operations with the same steps and outcome, from one second to another.
func tenASecond(from, to int, outcome client.Outcome, steps ...check.Step) (ops []check.Op) {
	for i := 10 * from; i < 10*to; i++ {
		began := time.Duration(i) * time.Second / 10
		ops = append(ops, check.Op{Began: began, Ended: began + time.Millisecond,
			Outcome: outcome, Steps: steps})
	}
	return ops
}

// A slot that only refuses is without service, though every command has an answer.
func TestRefusedSlot(t *testing.T) {
	const took = 30 * time.Second
	good, bad := check.Step{Do: check.Incr, Key: "{0}"}, check.Step{Do: check.Incr, Key: "{1}"}
	refusedUntil := func(second int) []check.Op {
		ops := append(tenASecond(0, 30, client.Done, good),
			tenASecond(0, second, client.Failed, bad)...)
		return append(ops, tenASecond(second, 30, client.Done, bad)...)
	}
	if pause := longestPause(refusedUntil(30), took); pause != took {
		t.Errorf("the longest pause is %v, want %v", pause, took)
	}
	if found := refusedSlots(refusedUntil(30), nil, took); len(found) != 1 {
		t.Errorf("all the time: found %v", found)
	}
	if found := refusedSlots(refusedUntil(9), nil, took); found != nil {
		t.Errorf("for 9 s: found %v", found)
	}
	between := []report.Fault{{Began: 8 * time.Second, Served: 9 * time.Second}}
	if found := refusedSlots(refusedUntil(20), between, took); found != nil {
		t.Errorf("before and after a fault: found %v", found)
	}
}

// A workload shows nothing about commands that were always refused, however many others ran.
func TestNeverAcknowledged(t *testing.T) {
	const took = 10 * time.Second
	add, list := check.Step{Do: check.Append}, check.Step{Do: check.List}
	refused := tenASecond(0, 9, client.Failed, list)
	for want, more := range map[string][]check.Op{
		"":            slices.Concat(refused, tenASecond(9, 10, client.Done, list)),
		"list":        slices.Concat(refused, tenASecond(11, 12, client.Done, list)),
		"transaction": tenASecond(0, 9, client.Failed, add, list),
	} {
		ops := append(tenASecond(0, 10, client.Done, add), more...)
		if got := neverAcknowledged(ops, took); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

// A node goes on after a panic in a command or a connection, and only its log tells of that.
func TestPanicIsAnAlarm(t *testing.T) {
	for _, line := range []string{
		`level=ERROR msg="a command panicked" command=get panic="index out of range [1]"`,
		`level=ERROR msg="a connection panicked, and was closed" id=7 panic="nil map"`,
	} {
		if !alarm().MatchString(line) {
			t.Errorf("no alarm: %s", line)
		}
	}
}

func TestSecondLeaders(t *testing.T) {
	won := func(what string) string { return `msg="raft: election won" group=` + what + "\n" }
	logs := nodeLogs{
		{"a", won("meta term=2 tally=1") + won("meta term=3 tally=3") + won("g term=4 tally=2")},
		{"b", won("meta term=2 tally=1") + won("g term=3 tally=2") + won("g term=4 tally=2")},
	}
	if found := logs.secondLeaders(); len(found) != 1 || !strings.HasSuffix(found[0].Text, "term=4") {
		t.Errorf("found %v", found)
	}
	logs[1].text = won("g witness=true term=4 tally=2")
	if found := logs.secondLeaders(); len(found) != 1 {
		t.Errorf("a witness was the second, and this was found: %v", found)
	}
}

// A fault must not start a node again that has ended by itself since the last one.
func TestFaultHidesNoEnding(t *testing.T) {
	dir := t.TempDir()
	c, err := proc.New(filepath.Join(dir, "no-server"), dir, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	d := &disturber{cluster: c, rand: rand.New(rand.NewPCG(1, 1)), began: time.Now()}
	if done, err := d.play(t.Context(), []string{"kill-all"}, 0); endings(err) == nil {
		t.Errorf("played %v: %v", done, err)
	}
}

// The error, and with it the exit code, tells a broken promise from a run that shows nothing.
func TestOnlyTheStoreIsBlamed(t *testing.T) {
	lost, tooLong := check.Finding{Kind: check.Lost}, check.Finding{Name: check.Undecided}
	showsNothing := func(err error) bool { return err != nil && !errors.Is(err, report.ErrWrong) }
	found, err := decided([]check.Finding{tooLong, lost})
	if len(found) != 1 || !showsNothing(err) {
		t.Errorf("a key that was not judged: %v, %v", found, err)
	}
	if err := worse(worse(nil, report.ErrWrong), errNothingLost); !errors.Is(err, report.ErrWrong) {
		t.Errorf("a part has lost a write, and all ends with %v", err)
	}
	if err := worse(nil, errNothingLost); !showsNothing(err) {
		t.Errorf("a part has shown nothing, and all ends with %v", err)
	}
}

// Replicas need not answer where nobody asks them.
func TestWhichReadsReplicasMayGet(t *testing.T) {
	ops := tenASecond(0, 1, client.Done, check.Step{Do: check.Members, Key: "x"})
	for name, want := range map[string]int{"set": len(ops), workload.GoRedis: 0} {
		if got, _ := singleReads(name, ops, time.Minute); got != want {
			t.Errorf("%s: %d reads, want %d", name, got, want)
		}
	}
}

// Ctrl-C ends the nodes too. That they do not answer any more is neither waited for nor a finding.
func TestInterruptedExamination(t *testing.T) {
	c, err := proc.New("never started", t.TempDir(), 3)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, interrupt := context.WithCancel(t.Context())
	interrupt()
	for _, of := range []report.System{report.Redoubt, report.Redis} {
		s := &Settings{System: of, Move: true}
		found, err := s.examine(ctx, c, make([]int, c.Len()))
		if len(found) > 0 || !errors.Is(err, errInterrupted) {
			t.Errorf("%v: %v, %v", of, found, err)
		}
	}
}

// Without a fault operations have answers; around one they need not.
func TestUnanswered(t *testing.T) {
	var ops []check.Op
	for i := range 100 {
		o := check.Op{Began: time.Duration(i) * time.Second, Steps: make([]check.Step, 1)}
		o.Ended = o.Began + time.Millisecond
		if i >= 50 && i < 60 {
			o.Outcome = client.Unknown
		}
		ops = append(ops, o)
	}
	if found := unanswered(nil, nil, time.Hour); found != nil {
		t.Errorf("without operations: %v", found)
	}
	if found := unanswered(ops, nil, time.Hour); len(found) != 1 || found[0].Count != 10 {
		t.Errorf("found %v, want 10 operations without an answer", found)
	}
	for i := range ops {
		ops[i].Ended += time.Second
	}
	if found := unanswered(ops, nil, time.Hour); found != nil {
		t.Errorf("where all answers take long: %v", found)
	}
	during := []report.Fault{{Began: 50 * time.Second, Served: 58 * time.Second}}
	if found := unanswered(ops, during, time.Hour); found != nil {
		t.Errorf("during a fault: %v", found)
	}
}

// Clients may wait for a new master for so long, unless nobody on the machine got anything done.
func TestAway(t *testing.T) {
	second := time.Second
	for _, c := range []struct {
		writes, busy time.Duration
		found        int
	}{{0, 0, 0}, {12 * second, 0, 0}, {14 * second, 0, 1}, {14 * second, 5 * second, 0},
		{14 * second, 20 * second, 1}} {
		var busy []report.Fault
		if c.busy > 0 {
			busy = append(busy, report.Fault{Began: c.busy, Served: c.busy + second})
		}
		f := report.Fault{Kind: "kill", Began: 3 * second, Writes: c.writes}
		if found := longOutages([]report.Fault{f}, busy); len(found) != c.found {
			t.Errorf("writes at %v, busy at %v: %v", c.writes, c.busy, found)
		}
	}
	for recovery, want := range map[time.Duration]int{serviceLimit: 0, serviceLimit + 1: 1} {
		f := report.Fault{Kind: "power", Ended: second, Recovery: recovery,
			Served: second + recovery}
		if found := longOutages([]report.Fault{f}, nil); len(found) != want {
			t.Errorf("writes %v after the fault: %v", recovery, found)
		}
	}
}

// A mistake counts as noticed when the first history that shows it is complete.
func TestNoticed(t *testing.T) {
	ops := []check.Op{{Ended: 1, Steps: []check.Step{{Do: check.Add, Key: "x", Value: 1}}}}
	for i := range 60 {
		o := check.Op{Began: time.Duration(i+1) * time.Second, Steps: []check.Step{
			{Do: check.Members, Key: "x", Values: []int{1}}}}
		if o.Ended = o.Began + 1; i >= 20 {
			o.Steps[0].Values = nil
		}
		ops = append(ops, o)
	}
	if at, ok := noticed(ops); !ok || at < 21*time.Second || at > 22*time.Second {
		t.Errorf("noticed after %v, want 21 s", at)
	}
}
