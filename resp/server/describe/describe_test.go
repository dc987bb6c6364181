package describe_test

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/resp/server/describe"
)

// run runs a subcommand of COMMAND.
func run(t *testing.T, line string, w *resp.Writer) {
	t.Helper()
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	request := bytes.Fields([]byte(line))
	for _, c := range describe.Commands() {
		if c.Spec.Name == string(request[1]) {
			c.Run(table, request, w)
		}
	}
}

// What a command does with hundreds of thousands of keys behind as many options is found out at
// once.
func TestFlagsOfManyKeys(t *testing.T) {
	const many = 200_000
	line := "command getkeysandflags xread" + strings.Repeat(" count 1", many) + " streams" +
		strings.Repeat(" k", many) + strings.Repeat(" 0", many)
	var w resp.Writer
	began := time.Now()
	run(t, line, &w)
	if got := string(w.Bytes()); !strings.HasPrefix(got, "*200000\r\n*2\r\n$1\r\nk\r\n*2\r\n") {
		t.Errorf("got %.100q", got)
	}
	if took := time.Since(began); took > time.Minute {
		t.Errorf("it took %v", took)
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

// noRoom is a budget that refuses everything.
type noRoom struct{}

func (noRoom) Reserve(int) bool { return false }

// A short request can ask for gigabytes by repeating a name.
func TestRepeatedDocsAskTheBudget(t *testing.T) {
	var w resp.Writer
	w.SetBudget(noRoom{})
	run(t, "command docs"+strings.Repeat(" set", 10_000), &w)
	if !w.Overflowed() || w.Len() > 1<<20 {
		t.Errorf("%d bytes, overflowed: %v", w.Len(), w.Overflowed())
	}
}

// COMMAND INFO stops at the limit of the reply. Even a dropped description allocates.
func TestInfoStopsAtTheLimit(t *testing.T) {
	table, err := command.NewTable(command.Specs())
	if err != nil {
		t.Fatal(err)
	}
	const names = 10_000
	request := bytes.Fields([]byte("command info" + strings.Repeat(" set", names)))
	allocations := testing.AllocsPerRun(1, func() {
		var w resp.Writer
		w.SetLimit(1000)
		describe.Info(table, request, &w)
	})
	if allocations >= names {
		t.Errorf("%v allocations", allocations)
	}
}
