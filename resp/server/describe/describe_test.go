package describe_test

import (
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/describe"
)

// What a command does with hundreds of thousands of keys behind as many options is found out at
// once.
func TestFlagsOfManyKeys(t *testing.T) {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	const many = 200_000
	line := "command getkeysandflags xread" + strings.Repeat(" count 1", many) + " streams" +
		strings.Repeat(" k", many) + strings.Repeat(" 0", many)
	var request [][]byte
	for _, word := range strings.Fields(line) {
		request = append(request, []byte(word))
	}
	for _, c := range describe.Commands() {
		if c.Spec.Name != "getkeysandflags" {
			continue
		}
		var w resp.Writer
		began := time.Now()
		c.Run(table, request, &w)
		if got := string(w.Bytes()); !strings.HasPrefix(got, "*200000\r\n*2\r\n$1\r\nk\r\n*2\r\n") {
			t.Errorf("got %.100q", got)
		}
		if took := time.Since(began); took > time.Minute {
			t.Errorf("it took %v", took)
		}
	}
}

// Each command with keys documents them, also one that Redis 7.0 does not have.
func TestCommandsWithKeysHaveArguments(t *testing.T) {
	for _, s := range command.Specs() {
		if s.Name == "spublish" {
			continue // its channel has a key specification, and is no key
		}
		var w resp.Writer
		describe.WriteArguments(&w, s.Name)
		if len(s.Keys) > 0 && !strings.Contains(string(w.Bytes()), "key_spec_index") {
			t.Errorf("COMMAND DOCS %s has no key among its arguments", s.Name)
		}
	}
}
