package shardgroup

import (
	"bytes"
	"errors"
	"io"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"weak"

	"github.com/redoubtdb/redoubt/fsm"
)

// snapshotOf is the state of a group with so many keys, as a file.
func snapshotOf(t *testing.T, g *trio, keys int) []byte {
	t.Helper()
	g.fill(keys)
	frozen := g.leader().Machine().Freeze()
	defer frozen.Release()
	var file bytes.Buffer
	if _, err := frozen.WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

// A snapshot that turns out to be damaged while it is loaded leaves nothing that could be shown.
func TestFailedRestoreShowsNothing(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		file := snapshotOf(t, g, 100)
		for _, at := range []int{20, len(file) / 2, len(file) - 20} {
			shows := func(file []byte) (bool, error) {
				m := newMember(1, &inflight{}, fsm.Options{Table: g.table}, func(error) {})
				if err := m.Restore(bytes.NewReader(snapshotOf(t, g, 10))); err != nil {
					t.Fatal(err)
				}
				err := m.Restore(bytes.NewReader(file))
				return (&Group{member: m}).HasState(), err
			}
			damaged := bytes.Clone(file)
			damaged[at] ^= 1
			if shown, err := shows(damaged); err == nil || shown {
				t.Errorf("byte %d: shown %v, %v", at, shown, err)
			}
			if shown, err := shows(damaged[:at]); !errors.Is(err, fsm.ErrBadSnapshot) || shown {
				t.Errorf("cut at byte %d: shown %v, %v", at, shown, err)
			}
		}
	})
}

// onRead calls a function before the first byte is read.
type onRead struct {
	io.Reader
	first func()
}

func (r *onRead) Read(b []byte) (int, error) {
	if r.first != nil {
		r.first()
		r.first = nil
	}
	return r.Reader.Read(b)
}

// A member that was away for long is sent a snapshot. Its old state is gone before the new one is
// loaded: a machine has room for one of them.
func TestOneStateAtATime(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		file := snapshotOf(t, g, 100)
		m := newMember(1, &inflight{}, fsm.Options{Table: g.table}, func(error) {})
		if err := m.Restore(bytes.NewReader(file)); err != nil {
			t.Fatal(err)
		}
		old := weak.Make(m.machine.Load())
		err := m.Restore(&onRead{bytes.NewReader(file), func() {
			runtime.GC()
			if old.Value() != nil {
				t.Error("the old state is still there")
			}
		}})
		if err != nil || m.machine.Load().Keys() != 100 {
			t.Errorf("%d keys, %v", m.machine.Load().Keys(), err)
		}
	})
}

// So it is when a member is closed and opened anew, whoever still knows the closed one.
func TestClosedMemberHasNoState(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		g.fill(100)
		s := g.leader()
		closed, state := s.Group, weak.Make(s.Machine())
		g.stop(s)
		runtime.GC()
		if state.Value() != nil {
			t.Error("the state is still there")
		}
		runtime.KeepAlive(closed)
	})
}

// Close does not wait for ever for the applier. If that went on with the empty state, a backup that
// waits for the entry would succeed without any keys.
func TestClosedMemberAppliesNothing(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.fill(10)
		g.applied()
		slow, resume := g.followers()[0], make(chan struct{})
		var stuck atomic.Bool
		g.applying.Store(new(func(s *testMember) {
			if s == slow {
				stuck.Store(true)
				<-resume
			}
		}))
		g.fill(1)
		g.until("the applier is stuck", stuck.Load)
		closed := slow.Group
		g.stop(slow)
		close(resume)
		synctest.Wait()
		if m := closed.Machine(); m.Applied() != 0 {
			t.Errorf("a state with %d keys passes for that of entry %d", m.Keys(), m.Applied())
		}
	})
}
