package main

import (
	"io"
	"regexp"
	"strings"
	"testing"

	redisserver "github.com/redoubtdb/redoubt/jepsen/redis"
)

// A run that is killed leaves its keys. If its repetition used the same ones, the cluster would be
// blamed for what they hold; so it would for a planted mistake that the result does not mention.
func TestVisitBlamesNobodyWrongly(t *testing.T) {
	server := redisserver.StartAlone(t)
	s, err := parseSettings("test", []string{"-addr", server.Addr, "-workload", "set", "-seed", "5",
		"-seconds", "1", "-plant", "-out", t.TempDir()}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	keys := func() string {
		var said strings.Builder
		if r, err := visit(t.Context(), s, &said); r == nil || r.Planted == "" {
			t.Fatalf("no result that says what was planted: %v", err)
		}
		return regexp.MustCompile(`keys \S+`).FindString(said.String())
	}
	if first := keys(); first == keys() {
		t.Errorf("both runs have used %q", first)
	}
}
