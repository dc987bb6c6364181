package replica

import (
	"errors"
	"io"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/persistence"
	"github.com/redoubtdb/redoubt/persistence/memstore"
)

// A group that begins empty does so above every term that is known of its predecessor.
func TestFoundWithoutEntries(t *testing.T) {
	for known, want := range map[uint64]uint64{9: 9, 0: 1} {
		store := openStore(t, memstore.New(), "seed")
		if err := Found(store, "a:1", known, Entry{}, nil); err != nil {
			t.Fatal(err)
		}
		last, _ := store.Log.LastIndex()
		if term, _ := store.Stable.GetUint64(keyTerm()); last != 1 || term != want {
			t.Errorf("above term %d: %d entries, term %d", known, last, term)
		}
	}
}

// A state that cannot be written leaves the store blank, and a store is founded only once.
func TestFound(t *testing.T) {
	store, last := openStore(t, memstore.New(), "seed"), Entry{Index: 7, Term: 3}
	err := Found(store, "a:1", 2, last, func(io.Writer) error { return syscall.ENOSPC })
	if blank, _ := IsBlank(store); !errors.Is(err, syscall.ENOSPC) || !blank {
		t.Fatalf("a full disk: %v, blank %v", err, blank)
	}
	write := func(w io.Writer) error {
		_, err := io.WriteString(w, "keys")
		return err
	}
	if err := Found(store, "a:1", 2, last, write); err != nil {
		t.Fatal(err)
	}
	end, _ := LastOf(store)
	c, _ := ConfigurationOf(store)
	term, _ := store.Stable.GetUint64(keyTerm())
	if end != last || term != 3 || !slices.Equal(c.VoterIDs(), []string{"a:1"}) {
		t.Errorf("it ends at %+v in term %d, with %+v", end, term, c)
	}
	if err := Found(store, "a:1", 2, last, write); !errors.Is(err, ErrNotEmpty) {
		t.Errorf("a second time: %v", err)
	}
}

// readInto gives a state machine all that a closed member has.
func readInto(state StateMachine, store *persistence.GroupStore) error {
	return ReadStore(store, state.Restore, func(e Entry, data []byte) error {
		state.Apply(e.Index, e.Term, data)
		return nil
	})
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

// With either log engine a closed member drops an entry that was never committed, and appends the
// other's entries. Either may have died after it stored a snapshot, and before it emptied its log.
func TestClosedMemberCatchesUp(t *testing.T) {
	for name, c := range map[string]struct {
		own, other closedMember
		end        Entry
		err        error
	}{
		"a conflict": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 2}},
			other: closedMember{Entry{2, 1}, 3, []uint64{3, 3, 3}},
			end:   Entry{5, 3},
		},
		"the other begins after the conflict": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 2}},
			other: closedMember{Entry{3, 3}, 3, []uint64{3, 3, 3}},
			end:   Entry{2, 1}, err: ErrCompacted,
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
			end:   Entry{7, 1},
		},
		"the other's log ends before its snapshot": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			other: closedMember{Entry{5, 1}, 1, []uint64{1, 1}},
			end:   Entry{3, 1}, err: ErrCompacted,
		},
		"the other's log conflicts with its snapshot": {
			own:   closedMember{Entry{}, 1, []uint64{1, 1, 1}},
			other: closedMember{Entry{4, 3}, 1, []uint64{1, 2, 2, 2, 2}},
			end:   Entry{3, 1}, err: ErrCompacted,
		},
		"the other's log conflicts with what is committed": {
			own:   closedMember{Entry{3, 2}, 1, []uint64{1, 2, 2}},
			other: closedMember{Entry{}, 1, []uint64{1, 3, 3, 3}},
			end:   Entry{3, 2}, err: ErrCommitted,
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
				err = Continue(own, func(e Entry) ([]byte, error) { return EntriesAfter(other, e) })
				last, _ := LastOf(own)
				if last != c.end || !errors.Is(err, c.err) {
					t.Errorf("the log ends at %+v: %v", last, err)
				}
			})
		}
	}
}
