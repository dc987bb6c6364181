package cluster

import (
	"slices"
	"testing"
)

func TestRecover(t *testing.T) {
	d := newDesk(t)
	const plan = "*2|$12|plan 7f3e: a|$1|b|"
	d.want("CLUSTER RECOVER PREPARE", plan)
	d.want("CLUSTER RECOVER prepare metadata", plan)
	d.want("CLUSTER RECOVER PREPARE METADATA lost a b", plan)
	d.want("CLUSTER RECOVER COMMIT 7f3e", "+OK|")
	d.want("CLUSTER RECOVER CANCEL", "+OK|")
	d.want("CLUSTER RECOVER CANCEL 7f3e", "+OK|")
	for _, words := range []string{"LOST", "a", "a b", "METADATA METADATA", "METADATA LOST"} {
		d.want("CLUSTER RECOVER PREPARE "+words, "-ERR syntax error|")
	}
	for _, words := range []string{"COMMIT", "COMMIT a b", "CANCEL a b", "NOW"} {
		d.want("CLUSTER RECOVER "+words,
			"-ERR unknown subcommand or wrong number of arguments for 'RECOVER'. Try CLUSTER HELP.|")
	}
	want := []string{"prepare [] false", "prepare [] true", "prepare [a b] true", "commit 7f3e",
		"cancel ", "cancel 7f3e"}
	if got := d.called(); !slices.Equal(got, want) {
		t.Errorf("calls %q, want %q", got, want)
	}
}
