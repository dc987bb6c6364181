package replica

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
)

// A member that has heard of a leader and has received nothing founds the group anew, above every
// term it knows of.
func TestRecoverWithoutEntries(t *testing.T) {
	for _, c := range []struct{ own, known, want uint64 }{{5, 3, 5}, {5, 9, 9}, {0, 0, 1}} {
		disk := persistence.NewMemory()
		old, fresh := openStore(t, disk, "old"), openStore(t, disk, "fresh")
		if c.own > 0 {
			if err := old.Stable.SetUint64(keyTerm(), c.own); err != nil {
				t.Fatal(err)
			}
		}
		if err := Recover(old, fresh, "a:1", c.known, nil, testLogger("a")); err != nil {
			t.Fatal(err)
		}
		last, _ := fresh.Log.LastIndex()
		if term, _ := fresh.Stable.GetUint64(keyTerm()); last != 1 || term != c.want {
			t.Errorf("%+v: %d entries, term %d", c, last, term)
		}
	}
}

// Recover is repeated at each start until it has given up all entries at which the process dies or
// the state machine halts, and no other.
func TestRecoverGivesUpDeadlyEntries(t *testing.T) {
	for name, entries := range map[string][]string{
		"one":            {"a", "die", "b"},
		"two":            {"die", "a", "die", "b"},
		"two in a row":   {"a", "die", "die", "b"},
		"one that halts": {"a", "halt", "b"},
	} {
		disk := persistence.NewMemory()
		old := openStore(t, disk, "old")
		if err := Bootstrap(old, Configuration{[]Server{{"a:1", true}}}); err != nil {
			t.Fatal(err)
		}
		for i, data := range entries {
			e := &raft.Log{Index: uint64(i + 2), Term: 1, Data: []byte(data)}
			if err := old.Log.StoreLog(e); err != nil {
				t.Fatal(err)
			}
		}
		var state *list
		start := func() (recovered bool) {
			defer func() { _ = recover() }()
			disk.Crash()
			disk.Reopen()
			state = &list{}
			old, fresh := openStore(t, disk, "old"), openStore(t, disk, "fresh")
			return Recover(old, fresh, "a:1", 1, mortal{state}, slog.New(slog.DiscardHandler)) == nil
		}
		for starts := 1; !start(); starts++ {
			if starts > 2*deadlyStarts {
				t.Errorf("%s: not recovered after %d starts", name, starts)
				break
			}
		}
		if got := state.all(); !slices.Equal(got, []string{"a", "b"}) {
			t.Errorf("%s: the state is %q", name, got)
		}
	}
}

// mortal is a state machine whose process dies at the entry "die".
type mortal struct{ *list }

func (m mortal) Apply(index, term uint64, data []byte) {
	if string(data) == "die" {
		panic("the process dies")
	}
	m.list.Apply(index, term, data)
}

func openStore(t *testing.T, disk *persistence.Memory, name string) *persistence.GroupStore {
	t.Helper()
	store, err := disk.OpenGroup(name, persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return store
}
