package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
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
	other := filepath.Join(t.TempDir(), resultsFile)
	if err := writeJSON(other, results{}); err != nil {
		t.Fatal(err)
	}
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
