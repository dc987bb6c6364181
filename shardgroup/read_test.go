package shardgroup

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/resp"
)

// deposed leaves the leader l in the belief that it leads, while another member leads in a newer
// term and has acknowledged "SET k new". rejoin heals the network and makes l the leader once more.
// It returns the index of that entry too.
func (g *trio) deposed() (l *testMember, acked uint64, rejoin func()) {
	g.t.Helper()
	if out, err := g.do("SET k old"); err != nil || out != "+OK\r\n" {
		g.t.Fatalf("%q, %v", out, err)
	}
	g.applied()
	l = g.leader()
	others := g.followers()
	next := others[0]
	for _, o := range others {
		g.net.Delay(string(o.node), string(l.node), 10*time.Millisecond)
	}
	go func() { _ = l.Transfer(context.Background(), next.node) }()
	g.until("a candidate", func() bool { return next.replica.Term() > l.replica.Term() })
	for _, o := range others { // what is on its way to l does not arrive
		g.net.Cut(string(o.node), string(l.node))
		g.net.Delay(string(o.node), string(l.node), 0)
	}
	g.until("another leader", func() bool { return next.Leading() })
	if out, err := g.doOn(next, "SET k new"); err != nil || out != "+OK\r\n" {
		g.t.Fatalf("%q, %v", out, err)
	}
	if !l.Leading() {
		g.t.Fatal("the old leader has noticed already")
	}
	return l, next.Machine().Applied(), func() {
		g.t.Helper()
		g.net.HealAll()
		g.until("the old leader leads again", func() bool {
			if l.Leading() && l.replica.LeaseValid() {
				return true
			}
			if now := g.leader(); now != nil && now != l {
				_ = now.Transfer(context.Background(), l.node)
			}
			return false
		})
	}
}

// By default a leader that is deposed without knowing it finds no majority for a read.
func TestDeposedLeaderAnswersNoRead(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		l, _, _ := g.deposed()
		get, w := g.op("GET k"), new(resp.Writer)
		if err := l.Read(t.Context(), &get, w); !errors.Is(err, ErrNotRun) || w.Len() > 0 {
			t.Errorf("read %q, %v", w.Bytes(), err)
		}
	})
}

// A value that was read by a leader which had been deposed without knowing it is not shown because
// the same member leads again by the time its leadership is proved.
func TestReadIsProvedInItsOwnTerm(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.readByLease() // only then does a look come before its proof
		l, _, rejoin := g.deposed()
		get, looks := g.op("GET k"), 0
		w := new(resp.Writer)
		err := l.readBy(t.Context(), &get, w, func(op *fsm.Op, w *resp.Writer) fsm.ViewResult {
			seen := l.view(context.Background())(op, w)
			if looks++; looks == 1 {
				rejoin() // between the look at the state and the proof
			}
			return seen
		})
		if err != nil && !errors.Is(err, ErrNotRun) {
			t.Fatal(err)
		} else if err == nil && !strings.Contains(string(w.Bytes()), "new") {
			t.Errorf("read %q after SET k new was acknowledged", w.Bytes())
		}
	})
}

// Likewise what WATCH notes and the index that a replica reads at, which are looked up by proved.
func TestLookIsProvedInItsOwnTerm(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.readByLease() // only then does a look come before its proof
		l, acked, rejoin := g.deposed()
		var note fsm.Watch
		var index uint64
		looks := 0
		err := l.proved(t.Context(), func() bool {
			note, index = l.Machine().WatchKey(0, []byte("k"), 0), l.Machine().Applied()
			if looks++; looks == 1 {
				rejoin()
			}
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
		if now := l.Machine().WatchKey(0, []byte("k"), 0); note.Rev != now.Rev {
			t.Errorf("watched revision %d; it had been %d before", note.Rev, now.Rev)
		}
		if index < acked {
			t.Errorf("a replica would read at entry %d; entry %d had been acknowledged", index,
				acked)
		}
	})
}

// A leader that is held up before it applies an entry does not show the past to clients who have
// seen the entry's effect on a replica.
func TestLeaderReadsNothingOlderThanReplicas(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		if out, err := g.do("SET k old"); err != nil || out != "+OK\r\n" {
			t.Fatalf("%q, %v", out, err)
		}
		g.applied()
		l, replica := g.leader(), g.followers()[0]
		goOn := make(chan struct{})
		hold := func(s *testMember) {
			if s == l {
				<-goOn
			}
		}
		g.applying.Store(&hold)
		written := make(chan error, 1)
		go func() {
			_, err := g.doOn(l, "SET k new")
			written <- err
		}()
		get := g.op("GET k")
		g.until("the replica shows the new value", func() bool {
			w := new(resp.Writer)
			err := replica.ReadStale(t.Context(), &get, w)
			return err == nil && strings.Contains(string(w.Bytes()), "new")
		})
		if _, ok := l.Peek(&get, new(resp.Writer), 0); ok {
			t.Error("the leader answers at once")
		}
		w, read := new(resp.Writer), make(chan error, 1)
		go func() { read <- l.Read(t.Context(), &get, w) }()
		time.Sleep(time.Second)
		close(goOn)
		if err := <-read; err != nil || !strings.Contains(string(w.Bytes()), "new") {
			t.Errorf("the leader read %q, %v", w.Bytes(), err)
		}
		if err := <-written; err != nil {
			t.Error(err)
		}
	})
}

// A disk that stands still after an entry was synced stops the leader as it applies the entry, and
// nothing is written to the log any more that would show it. Another member leads all the same.
func TestDiskStandsStillBetweenEntries(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.fill(1)
		g.applied()
		l, goOn := g.leader(), make(chan struct{})
		l.disk.SetStandstill(func() { <-goOn })
		written := make(chan error, 1)
		go func() {
			_, err := g.doOn(l, "SET k v")
			written <- err
		}()
		began := time.Now()
		g.until("another leader", func() bool { now := g.leader(); return now != nil && now != l })
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("another member leads after %v", took)
		}
		l.disk.SetStandstill(nil)
		close(goOn)
		<-written
	})
}

// A write that has run is answered when the disk has noted that. If the disk stands still then, its
// client hears in time that the outcome is unknown, and at once if the node is being stopped: who
// only loses the connection sends the write again.
func TestDiskStandsStillBeforeTheAnswer(t *testing.T) {
	for _, stops := range []bool{false, true} {
		inBubble(t, "a", func(t *testing.T, g *trio) {
			l, goOn := g.leader(), make(chan struct{})
			l.disk.SetStandstill(func() { <-goOn })
			answered := make(chan error, 1)
			go func() {
				_, err := g.doOn(l, "SET k v")
				answered <- err
			}()
			time.Sleep(time.Second)
			if stops {
				l.EndRequests()
				synctest.Wait()
			} else {
				time.Sleep(2 * l.opt.RequestTimeout)
			}
			select {
			case err := <-answered:
				if !errors.Is(err, ErrIndeterminate) {
					t.Errorf("the node stops: %t: the answer is %v", stops, err)
				}
			default:
				t.Errorf("the node stops: %t: no answer", stops)
			}
			l.disk.SetStandstill(nil)
			close(goOn)
		})
	}
}

// TestReadsDeleteWhatIsKept: keys that nobody deletes when they expire go when somebody reads one.
func TestReadsDeleteWhatIsKept(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		l.SetActiveExpire(false)
		if _, err := g.do("SET k v PX 10"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if l.Machine().Keys() != 1 {
			t.Error("the key was deleted")
		}
		op, w := g.op("GET k"), new(resp.Writer)
		if err := l.Read(t.Context(), &op, w); err != nil || string(w.Bytes()) != "$-1\r\n" {
			t.Errorf("%q, %v", w.Bytes(), err)
		}
		if l.Machine().Keys() != 0 {
			t.Error("the key is still there")
		}
	})
}

// The reply to a read that meets an expired key has the limit of any other reply.
func TestReadOfAnExpiredKeyHasALimit(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		const valueBytes, limit = 1000, 10_000
		l := g.leader()
		if _, err := g.do("SET {k}long " + strings.Repeat("v", valueBytes)); err != nil {
			t.Fatal(err)
		}
		if _, err := g.do("SET k v PX 1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Millisecond) // in virtual time: the key has just expired
		op, w := g.op("MGET k"+strings.Repeat(" {k}long", 1000)), new(resp.Writer)
		w.SetLimit(limit)
		if err := l.readByTick(t.Context(), &op, w); err != nil {
			t.Fatal(err)
		}
		if !w.Overflowed() || w.Len() > limit+2*valueBytes {
			t.Errorf("a reply of %d bytes; overflowed: %v", w.Len(), w.Overflowed())
		}
	})
}

// A read that met an expired key is given up before its entry is applied. Its connection then uses
// the memory of the arguments for the next command, which would make a write of the read.
func TestReadThatIsGivenUpKeepsItsArguments(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l, goOn := g.leader(), make(chan struct{})
		synctest.Wait()
		l.member.applying = func([]byte) { <-goOn }
		op := g.op("SORT k BY nosort")
		if err := l.readByTick(t.Context(), &op, new(resp.Writer)); !errors.Is(err, ErrNotRun) {
			t.Errorf("the read has ended with %v", err)
		}
		copy(op.Args, g.op("SORT k STORE {k}2").Args)
		close(goOn)
		synctest.Wait()
		if !l.HasState() {
			t.Error("the member has stopped")
		}
	})
}

// A leader may be deposed after a majority has confirmed it, and drop its state to load a snapshot.
// What it reads then is not proved.
func TestLookAtADroppedStateIsNotProved(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		g.readByLease() // only then does a look come before its proof
		l, acked, rejoin := g.deposed()
		looks, index := 0, uint64(0)
		var state *fsm.Machine
		err := l.proved(t.Context(), func() bool {
			if looks++; looks == 1 {
				rejoin() // the lease is of another term, so a majority is asked
			} else {
				synctest.Wait()
				state = l.member.machine.Swap(fsm.New(l.member.options))
			}
			index = l.Machine().VisibleIndex()
			return true
		})
		if state == nil {
			t.Fatalf("no second look: %v", err)
		}
		l.member.machine.Store(state)
		if err == nil {
			t.Errorf("a replica would read at entry %d, not %d", index, acked)
		}
	})
}

// A long read that meets an expired key does not run with an entry, where writes would wait for it.
func TestLongReadOfAnExpiredKey(t *testing.T) {
	inBubble(t, "a", func(t *testing.T, g *trio) {
		l := g.leader()
		for _, line := range []string{
			"RPUSH {k}l" + strings.Repeat(" 1", 2*command.LongRead), "SET {k}1 v PX 1",
		} {
			if _, err := g.do(line); err != nil {
				t.Fatal(err)
			}
		}
		l.keepExpired.Store(true)
		time.Sleep(2 * time.Millisecond) // in virtual time: the key has just expired
		op, w := g.op("SORT_RO {k}l LIMIT 0 1 GET {k}*"), new(resp.Writer)
		got := l.view(t.Context())(&op, w)
		if got != fsm.Served || string(w.Bytes()) != "*1\r\n$-1\r\n" {
			t.Errorf("result %d, reply %q", got, w.Bytes())
		}
	})
}
