package report

import (
	"errors"
	"io"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/check"
)

// The list shows every run that is there, and leads to its files.
func TestStore(t *testing.T) {
	dir := t.TempDir()
	for name, verdict := range map[string]verdict{"one": good, "two": wrong, "all/test": good} {
		out := filepath.Join(dir, name)
		a := Account{Name: "all", Attempted: 10, Acknowledged: 9}
		if verdict == wrong {
			a.Lost = 3
		}
		if err := os.MkdirAll(out, 0o755); err != nil {
			t.Fatal(err)
		}
		r := &Result{System: Redoubt, Took: time.Second, Accounts: []Account{a}}
		err := Write(io.Discard, out, []string{"test", "-seed", "5"}, nil, r)
		if (err == nil) != (verdict == good) {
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
	dir, args := t.TempDir(), []string{"test", "--", "--appendfsync", "everysec"}
	r := &Result{System: Redoubt, Took: time.Second, Accounts: []Account{{Name: "all"}}}
	_ = Write(io.Discard, dir, args, errors.New("interrupted"), r)
	page, err := os.ReadFile(filepath.Join(dir, PageFile))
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

func TestTimeline(t *testing.T) {
	var ops []check.Op // ten a second: for 9 s on one key, and then on another
	for i := range 100 {
		began, key := time.Duration(i)*time.Second/10, []string{"k:1", "k:12"}[i/90]
		ops = append(ops, check.Op{Began: began, Ended: began + time.Millisecond,
			Steps: []check.Step{{Do: check.Get, Key: key}}})
	}
	f := check.Finding{At: 8900 * time.Millisecond, Text: "k:1, as in " + ops[0].String()}
	bars := timeline(f, ops)
	if len(bars) != timelineAround+2 || !bars[0].Named || bars[1].Named {
		t.Fatalf("the time line is %+v", bars)
	}
	if last := bars[len(bars)-1]; bars[0].Left != 0 || last.Left+last.Width != 100 {
		t.Errorf("the bars go from %+v to %+v", bars[0], last)
	}
}

func TestNoticedTooLate(t *testing.T) {
	const limit = 10 * time.Second
	for at, want := range map[time.Duration]bool{limit: true, limit + 1: false} {
		byWorkload := Sighting{By: map[string]time.Duration{"set": at, "append": time.Minute}}
		byAlarm := Sighting{Alarm: true}
		byWorkload.DropIfLate(limit, time.Minute)
		byAlarm.DropIfLate(limit, at)
		if byWorkload.Noticed() != want || byAlarm.Noticed() != want {
			t.Errorf("after %v: %+v, %+v", at, byWorkload, byAlarm)
		}
	}
}

func contain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in\n%s", part, text[:min(len(text), 3000)])
		}
	}
}
