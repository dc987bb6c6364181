package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/redoubtdb/redoubt/jepsen/report"
	"github.com/redoubtdb/redoubt/jepsen/runner"
	"github.com/redoubtdb/redoubt/jepsen/tier"
)

// A script that mistypes a command must not take that for a run in which nothing was lost.
func TestWrongCommandLines(t *testing.T) {
	for line, want := range map[string]int{
		"tset": 2, "check": 2, "repeat a b": 2, "": 0, "help": 0, "check -h": 0, "repeat -h": 0,
	} {
		err := run(t.Context(), strings.Fields(line), io.Discard, io.Discard)
		if got := exitCode(err); got != want {
			t.Errorf("%q ends with %d, want %d", line, got, want)
		}
	}
}

// What would show nothing is refused, with words that say why.
func TestRefusals(t *testing.T) {
	other := filepath.Join(resultsWith(t), "results.json")
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"test", "-addr", "127.0.0.1:1", "-workload", "types"}, "no workload is left"},
		{[]string{"test", "-system", "valkey"}, `not "valkey"`},
		{[]string{"test", "-faults", "wipe+damage"}, "damage cannot happen while wipe"},
		{[]string{"test", "-faults", "split:meta"}, `no fault "split:meta"`},
		{[]string{"test", "-faults", "kill:nobody"}, `no fault "kill:nobody"`},
		{[]string{"test", "-members", "1"}, "-members at least 2"},
		{[]string{"check", os.DevNull}, "no history"},
		{[]string{"check", other}, "no history"},
		{[]string{"serve", "somewhere"}, "-dir names"},
		{[]string{"mutants", "-server", os.Args[0], "-mutant", "unwatched,x"}, `no mutant "x"`},
	} {
		err := run(t.Context(), c.args, io.Discard, io.Discard)
		if exitCode(err) != 2 || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: %v, want an error with %q", c.args, err, c.want)
		}
	}
}

// What is played by chance makes sense, and is another thing each time.
func TestByChance(t *testing.T) {
	tier.Need(t, "redis-cli")
	const runs = 100
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	seen := make(map[string]bool)
	parse := func(_ context.Context, args []string, _, _ io.Writer) error {
		line := strings.Join(args[3:], " ") // without the command and its -out
		byChance := strings.HasPrefix(filepath.Base(args[2]), "chance-")
		if !byChance || strings.Contains(line, "clock") { // to look for its source takes long
			return nil
		}
		s, err := parseSettings(args[0], args[1:], io.Discard)
		if err != nil || len(s.Faults) < 4 || seen[line] {
			t.Fatalf("%s: %+v, %v; played before: %t", line, s, err, seen[line])
		}
		if seen[line] = true; len(seen) == runs {
			stop()
		}
		return nil
	}
	o := runner.AllOptions{Hours: 1, Seed: 1, Dir: t.TempDir(), Server: os.Args[0]}
	if err := runner.All(ctx, o, parse, io.Discard, io.Discard); len(seen) < runs {
		t.Errorf("%d of %d runs: %v", len(seen), runs, err)
	}
}

// resultsWith returns a directory with the results of a run that had these arguments.
func resultsWith(t *testing.T, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	text, _ := json.Marshal(map[string][]string{"args": args})
	if err := os.WriteFile(filepath.Join(dir, "results.json"), text, 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// A run can be repeated from what its results say: the arguments mean the same once more.
func TestAgain(t *testing.T) {
	for _, args := range [][]string{
		{"-faults", "kill,kill+pause", "-workload", "queue,bank", "-rate", "7", "-clients", "3"},
		{"-faults", "kill:meta", "-masters", "4", "-members", "3"},
		{"-faults", "none", "-move=false", "-plant", "-proxy", "--", "--save", ""},
	} {
		s, err := parseSettings("test", args, io.Discard)
		if s == nil || s.Faults == nil != (args[1] == "none") {
			t.Fatalf("%q: %+v, %v", args, s, err)
		}
		again, _ := parseSettings("test", s.Args()[1:], io.Discard)
		if !slices.Equal(again.Args(), s.Args()) {
			t.Errorf("%q becomes %q", s.Args(), again.Args())
		}
	}
	s, _ := parseSettings("test", []string{"-server", "mine"}, io.Discard)
	contain(t, report.CommandLine(s.Args()), "-server mine")
	want := "redoubt-jepsen test -- --save ''"
	if got := report.CommandLine([]string{"test", "--", "--save", ""}); got != want {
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
		dir := resultsWith(t, c.args...)
		if got := needsNetwork([]string{"repeat", dir}); got != c.want {
			t.Errorf("repeating %q needs a network of its own: %v", c.args, got)
		}
	}
}

// Neither a run without a workload nor an empty history may pass.
func TestNothingToJudge(t *testing.T) {
	args := []string{"-addr", "127.0.0.1:1", "-workload", "types"} // which is left out there
	if _, err := parseSettings("test", args, io.Discard); err == nil {
		t.Errorf("%q is taken", args)
	}
	empty := filepath.Join(t.TempDir(), "empty.jsonl")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := runner.Recheck(empty, io.Discard); err == nil || errors.Is(err, report.ErrWrong) {
		t.Errorf("an empty history: %v", err)
	}
}
