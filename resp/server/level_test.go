package server

import (
	"testing"
	"testing/synctest"

	"github.com/redoubtdb/redoubt/resp"
	"github.com/redoubtdb/redoubt/slotmap"
)

// A command that some nodes do not know is refused, alone and in a transaction, until the cluster's
// level has risen.
func TestCommandWaitsForLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		specs := dataSpecs()
		for _, s := range specs {
			if s.Name == "append" {
				s.Level = slotmap.NewestLevel
			}
		}
		f := newFixtureOf(t, specs, fakeEngine{})
		defer f.close()
		c := f.dial()
		session := func(commands ...string) (got string) {
			for _, command := range commands {
				got += c.do(command)
			}
			return got
		}
		if got, want := session("APPEND a 1", "MULTI", "APPEND a 1", "EXEC"),
			"-"+resp.ErrLevel+"|+OK|-"+resp.ErrLevel+"|-"+resp.ErrExecAbort+"|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		down := slotmap.UnassignSlots(groupSelf, []slotmap.Range{{Start: 15495, End: 15495}}, true)
		f.topology.change(t, down)
		if got, want := session("APPEND a 1"), "-"+resp.ErrSlotNotServed+"|"; got != want {
			t.Errorf("got %q before anything about levels, want %q", got, want)
		}
		f.topology.change(t, slotmap.AssignSlots(groupSelf,
			[]slotmap.Range{{Start: 15495, End: 15495}}))
		f.topology.change(t, slotmap.RaiseLevel(slotmap.NewestLevel, f.topology.Map().Version))
		if got, want := session("APPEND a 1", "MULTI", "APPEND a 1", "EXEC"),
			":1|+OK|+QUEUED|*1|:2|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Databases that are configured, but not known to all nodes yet, are no matter of configuration.
func TestDatabasesWaitForLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixtureOf(t, dataSpecs(), fakeEngine{}, "--databases", "16")
		defer f.close()
		f.server.databases = func() int { return 1 }
		c := f.dial()
		got := c.do("SELECT 0") + c.do("SELECT 15") + c.do("SELECT 16")
		if want := "+OK|-" + resp.ErrLevel + "|-" + resp.ErrSelectInCluster + "|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		got = c.do("COPY a a DB 15") + c.do("COPY a a DB 16")
		if want := "-" + resp.ErrLevel + "|-" + resp.ErrDBIndex + "|"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}
