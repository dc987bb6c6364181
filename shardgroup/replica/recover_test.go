package replica

import (
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// A member that has heard of a leader and has received nothing founds the group anew, above every
// term it knows of.
func TestRecoverWithoutEntries(t *testing.T) {
	for _, c := range []struct{ own, known, want uint64 }{{5, 3, 5}, {5, 9, 9}, {0, 0, 1}} {
		disk := memstore.New()
		old, fresh := openStore(t, disk, "old"), openStore(t, disk, "fresh")
		if c.own > 0 {
			if err := old.Stable.SetUint64(keyTerm(), c.own); err != nil {
				t.Fatal(err)
			}
		}
		if err := Recover(old, fresh, "a:1", c.known, nil, nil, testLogger("a")); err != nil {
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
		disk := memstore.New()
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
			return Recover(old, fresh, "a:1", 1, nil, mortal{state}, slog.New(slog.DiscardHandler)) == nil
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

// Recover says why it cannot load the old snapshot. The library only says that none was restored.
func TestRecoverNamesTheFaultOfASnapshot(t *testing.T) {
	disk := memstore.New()
	old, fresh := openStore(t, disk, "old"), openStore(t, disk, "fresh")
	_, transport := raft.NewInmemTransport("a:1")
	sink, err := old.Snapshots.Create(1, 5, 1, toRaft(Configuration{[]Server{{"a:1", true}}}), 1,
		transport)
	if err != nil {
		t.Fatal(err)
	}
	if err := sink.Close(); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	if err := Recover(old, fresh, "a:1", 1, nil, unloadable{}, log); !errors.Is(err, errUnreadable) {
		t.Errorf("a snapshot that does not load: %v", err)
	}
	old.Snapshots = unopenable{old.Snapshots}
	if err := Recover(old, fresh, "a:1", 1, nil, &list{}, log); !errors.Is(err, errUnreadable) {
		t.Errorf("a snapshot that does not open: %v", err)
	}
}

var errUnreadable = errors.New("the snapshot is unreadable")

// unloadable is a state machine that loads no snapshot.
type unloadable struct{ StateMachine }

func (unloadable) Restore(io.Reader) error { return errUnreadable }

// unopenable is a store that opens no snapshot.
type unopenable struct{ raft.SnapshotStore }

func (unopenable) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	return nil, nil, errUnreadable
}

// mortal is a state machine whose process dies at the entry "die".
type mortal struct{ *list }

func (m mortal) Apply(index, term uint64, data []byte) {
	if string(data) == "die" {
		panic("the process dies")
	}
	m.list.Apply(index, term, data)
}

func openStore(t *testing.T, disk *memstore.Memory, name string) *persistence.GroupStore {
	t.Helper()
	store, err := disk.OpenGroup(name, persistence.GroupOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return store
}

// closedMember is a snapshot, if its index is not 0, and the terms of a log that begins at first.
type closedMember struct {
	snapshot Entry
	first    uint64
	terms    []uint64
}

func (m closedMember) open(
	t *testing.T, dir *persistence.Dir, name, engine string,
) *persistence.GroupStore {
	store, err := dir.OpenGroup(name, persistence.GroupOptions{Engine: engine})
	if err != nil {
		t.Fatal(err)
	}
	for i, term := range m.terms {
		err = errors.Join(err, store.Log.StoreLog(&raft.Log{Index: m.first + uint64(i), Term: term}))
	}
	if at := m.snapshot; at.Index != 0 && err == nil {
		meta := raft.SnapshotMeta{Version: 1, Index: at.Index, Term: at.Term, Size: 4}
		err = storeCopy(store.Snapshots, meta, strings.NewReader("keys"), false)
	}
	if err != nil {
		t.Fatal(err)
	}
	return store
}

// catchUp copies from one closed member to another as the origin of a TAKEOVER does, and names the
// steps that it took.
func catchUp(to, from *persistence.GroupStore) (steps string, err error) {
	for more := true; more && err == nil; {
		last, _ := LastOf(to)
		var entries []byte
		switch entries, err = EntriesAfter(from, last); {
		case errors.Is(err, ErrNeverCommitted):
			steps, err = steps+"drop ", DropLast(to)
		case errors.Is(err, ErrCompacted):
			about, _, file, failed := OpenNewest(from)
			if failed != nil {
				return steps, failed
			}
			steps, err = steps+"snapshot ", errors.Join(ReplaceLog(to, about, file), file.Close())
		case err == nil:
			if more, err = Extend(to, entries); more {
				steps += "entries "
			}
		}
	}
	return strings.TrimSpace(steps), err
}

// With either log engine a closed member drops an entry that was never committed, takes another's
// snapshot in place of its log, and appends the entries after that. Either may have died after it
// stored a snapshot, and before it emptied its log.
func TestClosedMemberCatchesUp(t *testing.T) {
	for name, c := range map[string]struct {
		own, other closedMember
		steps      string
		end        Entry
		err        error
	}{
		"all steps": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 2}},
			other: closedMember{Entry{3, 3}, 3, []uint64{3, 3, 3}},
			steps: "drop snapshot entries", end: Entry{5, 3},
		},
		"the other has less": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			other: closedMember{Entry{}, 1, []uint64{1, 1}},
			end:   Entry{3, 1},
		},
		"the other has more of an earlier term": {
			own:   closedMember{Entry{}, 1, []uint64{1, 2}},
			other: closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			end:   Entry{2, 2},
		},
		"its log ends before its snapshot": {
			own:   closedMember{Entry{5, 1}, 1, []uint64{1, 1}},
			other: closedMember{Entry{}, 5, []uint64{1, 1, 1}},
			steps: "entries", end: Entry{7, 1},
		},
		"the other's log ends before its snapshot": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			other: closedMember{Entry{5, 1}, 1, []uint64{1, 1}},
			steps: "snapshot", end: Entry{5, 1},
		},
		"the other's log conflicts with its snapshot": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			other: closedMember{Entry{4, 3}, 1, []uint64{1, 2, 2, 2, 2}},
			steps: "snapshot", end: Entry{4, 3},
		},
		"the other's log conflicts with what is committed": {
			own:   closedMember{Entry{3, 2}, 1, []uint64{1, 2, 2}},
			other: closedMember{Entry{}, 1, []uint64{1, 3, 3, 3}},
			steps: "drop", end: Entry{3, 2}, err: ErrCommitted,
		},
	} {
		for _, engine := range []string{persistence.EngineWAL, persistence.EngineBolt} {
			t.Run(name+", "+engine, func(t *testing.T) {
				dir, err := persistence.OpenDir(t.TempDir(), "nodes.conf", slog.New(slog.DiscardHandler))
				if err != nil {
					t.Fatal(err)
				}
				defer dir.Close()
				own, other := c.own.open(t, dir, "own", engine), c.other.open(t, dir, "other", engine)
				defer own.Close()
				defer other.Close()
				steps, err := catchUp(own, other)
				last, _ := LastOf(own)
				if steps != c.steps || last != c.end || !errors.Is(err, c.err) {
					t.Errorf("after %q the log ends at %+v: %v", steps, last, err)
				}
			})
		}
	}
}
