package main

import (
	"io"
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
