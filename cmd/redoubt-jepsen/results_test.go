package main

import (
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
	"github.com/redoubtdb/redoubt/resp/client"
)

// What is played by chance makes sense, and is another thing each time.
func TestByChance(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	seen := make(map[string]bool)
	possible := slices.DeleteFunc(faultNames(), func(f string) bool {
		return needs(f, clocks) || missing(f) != nil // to look for the former takes long each time
	})
	for range 100 {
		args := partByChance(r, possible).args
		s, _ := parseSettings(args[0], args[1:], io.Discard) // it may miss redoubt-server
		if s == nil || len(s.faults) < faultsByChance || s.check() != nil {
			t.Fatalf("%q: %+v", args, s)
		}
		seen[strings.Join(args, " ")] = true
	}
	if len(seen) < 100 {
		t.Errorf("%d of 100 runs differ", len(seen))
	}
	for pair, can := range map[[2]string]bool{
		{"leave", "wipe"}: false, {"wipe", "power"}: false, {"pause", "power"}: true,
		{"kill", "pause"}: true, {"leave", "kill"}: true, {"pause", "failover"}: false,
		{"kill-all", "pause"}: false, {"disk-stall", "power"}: false, {"kill", "kill"}: false,
		{"damage", "wipe"}: false, {"damage", "pause"}: true, {"kill", "upgrade"}: false,
		{"wipe:replica", "damage"}: false, {"kill:meta", "pause"}: true, {"pause", "kill:meta"}: false,
	} {
		if mayOverlap(pair[0], pair[1]) != can {
			t.Errorf("%q can happen together: %t, want %t", pair, !can, can)
		}
	}
}

// A run can be repeated from what its results say: the arguments mean the same once more.
func TestAgain(t *testing.T) {
	for _, args := range [][]string{
		{"-faults", "kill,kill+pause", "-workload", "queue,bank", "-rate", "7", "-clients", "3"},
		{"-faults", "kill:meta", "-masters", "4", "-members", "3"},
		{"-faults", "none", "-move=false", "-plant", "-proxy", "--", "--save", ""},
	} {
		s, err := parseSettings("test", args, io.Discard)
		if s == nil || s.faults == nil != (args[1] == "none") {
			t.Fatalf("%q: %+v, %v", args, s, err)
		}
		again, _ := parseSettings("test", s.again()[1:], io.Discard)
		if !slices.Equal(again.again(), s.again()) {
			t.Errorf("%q becomes %q", s.again(), again.again())
		}
	}
	s, _ := parseSettings("test", []string{"-server", "mine"}, io.Discard)
	contain(t, commandLine(s.again()), "-server mine")
	want := "redoubt-jepsen test -- --save ''"
	if got := commandLine([]string{"test", "--", "--save", ""}); got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// Whoever repeats a run with a cluster of somebody else has to reach that cluster, so the run stays
// in the machine's own network.
func TestRepeatedRunsNeedANetwork(t *testing.T) {
	for _, c := range []struct {
		args []string
		want bool
	}{
		{[]string{"test", "-faults", "none"}, true}, {[]string{"test", "-addr", "10.0.0.1:7000"}, false},
		{[]string{"test", "-proxy"}, false},
	} {
		dir := t.TempDir()
		if err := writeJSON(filepath.Join(dir, resultsFile), results{Args: c.args}); err != nil {
			t.Fatal(err)
		}
		if got := needsNetwork([]string{"repeat", dir}); got != c.want {
			t.Errorf("repeating %q needs a network of its own: %v", c.args, got)
		}
	}
}

// The list shows every run that is there, and leads to its files.
func TestStore(t *testing.T) {
	dir := t.TempDir()
	for name, verdict := range map[string]verdict{"one": good, "two": wrong, "all/test": good} {
		s := settings{command: "test", system: redoubt, out: filepath.Join(dir, name), seed: 5}
		a := account{Name: "all", Attempted: 10, Acknowledged: 9}
		if verdict == wrong {
			a.Lost = 3
		}
		if err := os.MkdirAll(s.out, 0o755); err != nil {
			t.Fatal(err)
		}
		r := &result{System: redoubt, Took: time.Second, Accounts: []account{a}}
		if err := s.report(io.Discard, nil, r); (err == nil) != (verdict == good) {
			t.Errorf("%s: %v", name, err)
		}
	}
	get := func(path string) string {
		w := httptest.NewRecorder()
		store(dir).ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		return w.Body.String()
	}
	contain(t, get("/"), "nothing wrong", "3 wrong", `href="one/report.html"`, "-seed 5")
	contain(t, get("/"), `href="all/test/report.html"`)
	contain(t, get("/two/report.html"), "3 acknowledged writes lost")
	contain(t, get("/two/results.json"), `"verdict": "wrong"`, `"lost": 3`)
}

// A page claims no more than its run has shown.
func TestPageClaims(t *testing.T) {
	s := settings{command: "test", system: redoubt, out: t.TempDir(),
		extra: []string{"--appendfsync", "everysec"}}
	r := &result{System: redoubt, Took: time.Second, Accounts: []account{{Name: "all"}}}
	_ = s.report(io.Discard, errInterrupted, r)
	page, err := os.ReadFile(filepath.Join(s.out, reportFile))
	if err != nil {
		t.Fatal(err)
	}
	contain(t, string(page), "<h1>Undecided", "with --appendfsync everysec", "redoubt.jsonl")
	for _, claim := range []string{"lost no", "verdict good", "is synced"} {
		if strings.Contains(string(page), claim) {
			t.Errorf("the page says %q", claim)
		}
	}
}

// A cycle is drawn with each of its transactions and why it came before the next one.
func TestDrawCycle(t *testing.T) {
	got := string(drawCycle(check.Finding{Cycle: []string{"was read by", "did not see"}}))
	contain(t, got, ">T1<", ">T2<", ">was read by<", ">did not see<")
	if strings.Contains(got, "T3") || strings.Contains(got, "%!") {
		t.Errorf("more than two transactions: %s", got)
	}
	if drawCycle(check.Finding{}) != "" {
		t.Error("what is no cycle has a drawing")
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
	during := []fault{{Began: 50 * time.Second, Served: 58 * time.Second}}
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
		var busy []fault
		if c.busy > 0 {
			busy = append(busy, fault{Began: c.busy, Served: c.busy + second})
		}
		f := fault{Kind: "kill", Began: 3 * second, Writes: c.writes}
		if found := longOutages([]fault{f}, busy); len(found) != c.found {
			t.Errorf("writes at %v, busy at %v: %v", c.writes, c.busy, found)
		}
	}
	for recovery, want := range map[time.Duration]int{serviceLimit: 0, serviceLimit + 1: 1} {
		f := fault{Kind: "power", Ended: second, Recovery: recovery, Served: second + recovery}
		if found := longOutages([]fault{f}, nil); len(found) != want {
			t.Errorf("writes %v after the fault: %v", recovery, found)
		}
	}
}

func TestTimeline(t *testing.T) {
	ops := slices.Concat(tenASecond(0, 9, client.Done, check.Step{Do: check.Get, Key: "k:1"}),
		tenASecond(9, 10, client.Done, check.Step{Do: check.Get, Key: "k:12"}))
	f := check.Finding{At: 8900 * time.Millisecond, Text: "k:1, as in " + ops[0].String()}
	bars := timeline(f, ops)
	if len(bars) != timelineAround+2 || !bars[0].Named || bars[1].Named {
		t.Fatalf("the time line is %+v", bars)
	}
	if last := bars[len(bars)-1]; bars[0].Left != 0 || last.Left+last.Width != 100 {
		t.Errorf("the bars go from %+v to %+v", bars[0], last)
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
