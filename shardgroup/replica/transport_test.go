package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/redoubtdb/redoubt/shardgroup/bus/memnet"
)

// returnLimit is how long a member that comes back may wait for its entries.
const returnLimit = time.Second

// A member that comes back after a long absence is given the new entries at once, not
// after the pause that the library makes after many failures.
func TestReturningMemberIsServedAtOnce(t *testing.T) {
	if took := returning(t, 0); took > returnLimit {
		t.Errorf("the member had to wait %v for its entries", took)
	}
}

// returning has a member come back after a minute, and returns how long it waits for its entries.
func returning(t *testing.T, h hazards) (took time.Duration) {
	inBubbleExposed(t, "a b c", h, func(t *testing.T, g *trio) {
		l := g.leader()
		absent := g.others(l)[0]
		g.isolate(absent)
		for i := range 60 {
			g.mustPut(l, fmt.Sprint(i))
			time.Sleep(time.Second)
		}
		g.net.HealAll()
		began := time.Now()
		g.eventually("the member has the log", func() bool {
			return l.Matched(idOf(absent.name)) == l.LastIndex()
		})
		took = time.Since(began)
		g.converge()
	})
	return took
}

func TestRepeatedRequestsAreNeeded(t *testing.T) {
	if took := returning(t, hazardReturn); took < returnLimit {
		t.Errorf("a member that comes back waits only %v without them: the test shows nothing", took)
	}
}

// A member is lost while it is sent a snapshot. When it is back the majority needs it, and writes
// do not wait for the library's pause. Meanwhile the leader keeps no snapshot open.
func TestMemberReturnsAfterAFailedSnapshot(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		var open atomic.Int32
		for _, m := range g.members {
			m.shutdown()
			m.open()
			m.store.Snapshots = countedSnapshots{m.store.Snapshots, &open}
			m.start()
		}
		l := g.leader()
		absent, other := g.others(l)[0], g.others(l)[1]
		absent.crash()
		for i := range 3 * DefaultMaxAppend {
			g.mustPut(l, fmt.Sprint(i))
		}
		if err := l.Compact(); err != nil {
			t.Fatal(err)
		}
		g.net.Delay(l.name, absent.name, 50*time.Millisecond)
		absent.restart()
		g.eventually("a snapshot is on its way", func() bool {
			_, sent := l.transport.deliveries.latest(absent.options.ID)
			return sent
		})
		absent.crash()
		g.net.Delay(l.name, absent.name, 0)
		time.Sleep(12 * time.Second) // the library's pauses would have grown to ten seconds
		if n := open.Load(); n != 0 {
			t.Errorf("%d snapshots are open", n)
		}
		back := time.Now()
		absent.restart()
		g.eventually("it answers", func() bool {
			return l.evidence.contact(absent.options.ID, l.Term()).at.After(back)
		})
		other.crash()
		g.mustPut(l, "last")
		g.converge()
		g.eventually("each snapshot is closed once", func() bool { return open.Load() == 0 })
	})
}

// countedSnapshots counts the snapshots that are open.
type countedSnapshots struct {
	raft.SnapshotStore
	open *atomic.Int32
}

func (s countedSnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, file, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, err
	}
	s.open.Add(1)
	return meta, countedFile{file, s.open}, nil
}

type countedFile struct {
	io.ReadCloser
	open *atomic.Int32
}

func (f countedFile) Close() error {
	f.open.Add(-1)
	return f.ReadCloser.Close()
}

// streamPair makes a stream and what is at its other end.
func streamPair(t *testing.T, n *memnet.Net, incoming bool) (*stream, net.Conn) {
	t.Helper()
	l, err := n.Host("b").Listen("b:1")
	if err != nil {
		t.Fatal(err)
	}
	conn, err := n.Host("a").Dial(t.Context(), "b:1")
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	s := newStreams(nil, "a:1", time.Second)
	k, err := s.keep(conn, incoming)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.closeAll(); _ = far.Close(); _ = l.Close() })
	return k.(*stream), far
}

// A small request over a dead link is given up soon, whatever the library's
// deadline; a large one may take as long as it makes progress, and its answer
// as long as its size allows.
func TestStreamDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, _ := streamPair(t, memnet.New(), false)
		_ = k.SetDeadline(time.Now().Add(time.Hour))
		_, _ = k.Write([]byte("heartbeat"))
		began := time.Now()
		_, err := k.Read(make([]byte, 1))
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) > time.Second {
			t.Errorf("%v after %v", err, time.Since(began))
		}
	})
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		k, far := streamPair(t, n, false)
		n.Delay("a", "b", 500*time.Millisecond) // each window takes half a second
		size := ackRate * 3
		go func() { // reads slowly, then takes its time
			_, _ = io.CopyN(io.Discard, far, int64(size))
			time.Sleep(3 * time.Second)
			_, _ = far.Write([]byte("ok"))
		}()
		_ = k.SetDeadline(time.Now())
		for range size / progressBytes {
			if _, err := k.Write(make([]byte, progressBytes)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := k.Read(make([]byte, 2)); err != nil {
			t.Error(err)
		}
	})
}

// A snapshot of any size is sent to its end: a number of bytes times a second soon overflows.
// The peer has long to load it, but one that takes no more bytes is soon given up.
func TestStreamOfManyGigabytes(t *testing.T) {
	for _, written := range []int64{9_300_000_000, 1 << 40} {
		synctest.Test(t, func(t *testing.T) {
			k, far := streamPair(t, memnet.New(), false)
			go func() {
				_, _ = io.CopyN(io.Discard, far, 2*progressBytes)
				time.Sleep(time.Hour) // virtual: it loads
				_, _ = far.Write([]byte("ok"))
			}()
			_ = k.SetDeadline(time.Now().Add(time.Hour))
			k.written = written
			for range 2 {
				if _, err := k.Write(make([]byte, progressBytes)); err != nil {
					t.Fatalf("behind %d bytes: %v", written, err)
				}
			}
			if _, err := k.Read(make([]byte, 2)); err != nil {
				t.Errorf("the answer to %d bytes: %v", written, err)
			}
			_ = k.SetDeadline(time.Now().Add(time.Hour))
			k.written = written
			began := time.Now()
			var err error
			for err == nil {
				_, err = k.Write(make([]byte, progressBytes))
			}
			if took := time.Since(began); took < idleLimit || took > time.Minute {
				t.Errorf("behind %d bytes, which nobody reads: %v after %v", written, err, took)
			}
		})
	}
}

// With the library's fixed deadline the same request fails.
func TestStreamDeadlinesAreNeeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New()
		k, far := streamPair(t, n, false)
		n.Delay("a", "b", 500*time.Millisecond)
		go func() { _, _ = io.Copy(io.Discard, far) }()
		_ = k.Conn.SetDeadline(time.Now().Add(k.of.limit))
		for range ackRate * 3 / progressBytes {
			if _, err := k.Conn.Write(make([]byte, progressBytes)); err != nil {
				return
			}
		}
		t.Error("it did not fail: the test shows nothing")
	})
}

// An incoming connection whose other end has vanished does not wait for ever.
func TestIncomingStreamGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k, _ := streamPair(t, memnet.New(), true)
		began := time.Now()
		_, err := k.Read(make([]byte, 1))
		if !errors.Is(err, os.ErrDeadlineExceeded) || time.Since(began) != idleLimit {
			t.Errorf("%v after %v", err, time.Since(began))
		}
		if _, err = k.Read(make([]byte, 1)); err == nil || time.Since(began) != idleLimit {
			t.Errorf("a second read: %v after %v", err, time.Since(began))
		}
	})
}

// A leader that steps down while it is busy with a snapshot for a peer sends that peer no more
// heartbeats. They would keep it from voting.
func TestFormerLeaderSendsNoHeartbeats(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		release := make(chan struct{})
		defer close(release)
		l, third, late := g.member("a"), g.member("b"), g.member("c")
		late.shutdown()
		l.shutdown()
		snapshots := l.restartHooked(func() error { <-release; return errRotten })
		g.eventually("it leads", func() bool {
			now := g.leader()
			return now == l || now.Transfer(t.Context(), l.options.ID) == nil && g.leader() == l
		})
		for i := range 100 {
			g.mustPut(l, fmt.Sprint(i))
		}
		if err := l.TakeSnapshot(); err != nil {
			t.Fatal(err)
		}
		late.restart()
		g.eventually("it opens the snapshot", snapshots.opened.Load)
		third.shutdown()
		g.isolate(l)
		g.eventually("it steps down", func() bool { return !l.IsLeader() })
		g.net.HealAll()
		g.mustPut(g.leader(), "after")
	})
}

// hookedLog calls a function before each read.
type hookedLog struct {
	raft.LogStore
	reading func(index uint64)
}

func (l hookedLog) GetLog(index uint64, e *raft.Log) error {
	l.reading(index)
	return l.LogStore.GetLog(index, e)
}

// A leader is deposed, and the end of its log replaced, while it reads the entries for a request.
// A peer that is still in the old term must not get the new leader's entry behind the old ones:
// later leaders would take its log for theirs.
func TestFormerLeaderSendsNoMixOfTwoLogs(t *testing.T) {
	inBubble(t, "a b c d e", func(t *testing.T, g *trio) {
		g.exposed = hazardRereads
		var slow atomic.Uint64
		held, release := context.WithCancel(t.Context())
		defer release()
		for _, m := range g.members {
			m.shutdown()
			m.wrapLog = func(log raft.LogStore) raft.LogStore {
				return hookedLog{log, func(index uint64) {
					if index == slow.Load() {
						<-held.Done()
					}
				}}
			}
			m.restart()
		}
		old := g.leader()
		g.mustPut(old, "before")
		g.converge()
		peer, rest := g.others(old)[0], g.others(old)[1:]
		for _, m := range rest {
			g.net.CutBoth(m.name, old.name)
			g.net.CutBoth(m.name, peer.name)
		}
		slow.Store(old.LastIndex() + 4)
		for range 3 {
			old.raft.Apply([]byte("never committed"), 0)
		}
		g.eventually("the peer has them", func() bool { return peer.LastIndex() == slow.Load()-1 })
		old.raft.Apply(make([]byte, recentBytes+1), 0) // it has to be read from the disk

		next := g.leader(old) // which has appended two entries
		g.mustPut(next, "third")
		g.mustPut(next, "fourth")
		for _, m := range rest {
			g.net.HealBoth(m.name, old.name)
		}
		g.eventually("the old leader follows", func() bool { return old.fsm.has("fourth") })
		release()
		synctest.Wait()

		next.crash() // its first request to the peer would replace all three entries
		g.net.Reset(next.name, peer.name)
		g.net.HealAll()
		g.mustPut(g.leader(), "after")
		g.eventually("the peer catches up", func() bool { return peer.fsm.has("after") })
		if !peer.fsm.has("third") || peer.fsm.has("never committed") {
			t.Errorf("the peer has applied %q", peer.fsm.all())
		}
	})
}

// A member catches up behind a link of 256 kbit/s, whether or not a request fits into the
// network's buffers, and though the leader does not see its progress.
func TestCatchingUpOnANarrowLink(t *testing.T) {
	for _, by := range []string{"entries", "snapshot"} {
		for _, size := range []int{60 << 10, 600 << 10} {
			t.Run(fmt.Sprint(by, size), func(t *testing.T) {
				inBubble(t, "a b c", func(t *testing.T, g *trio) {
					l := g.leader()
					behind := g.others(l)[0]
					behind.shutdown()
					for i := range 2 * DefaultMaxAppend { // more than the request that is being repeated
						g.mustPut(l, fmt.Sprint(i))
					}
					g.mustPut(l, strings.Repeat("x", size))
					if by == "snapshot" {
						if err := l.Compact(); err != nil {
							t.Fatal(err)
						}
					}
					g.net.HideProgress()
					g.net.Narrow(l.name, behind.name, 32<<10)
					behind.restart()
					caughtUp := func() bool { return l.Matched(behind.options.ID) == l.LastIndex() }
					if !l.poll(t.Context(), 2*time.Minute, caughtUp) {
						t.Fatalf("it has %d of %d entries", l.Matched(behind.options.ID), l.LastIndex())
					}
					g.converge()
				})
			})
		}
	}
}

// Requests of short entries double until one times out, and then begin short again. Their quick
// answers must not end the extension, or most of the time goes into requests that fail.
func TestShortEntriesFillANarrowLink(t *testing.T) {
	inBubble(t, "a b c", func(t *testing.T, g *trio) {
		const entries, size, rate = 2000, 700, 64 << 10
		l := g.leader()
		behind := g.others(l)[0]
		behind.shutdown()
		for i := range entries {
			g.mustPut(l, fmt.Sprintf("%0*d", size, i))
		}
		g.net.HideProgress()
		g.net.Narrow(l.name, behind.name, rate)
		behind.restart()
		caughtUp := func() bool { return l.Matched(behind.options.ID) == l.LastIndex() }
		if !l.poll(t.Context(), 2*entries*size*time.Second/rate, caughtUp) {
			t.Errorf("it has %d of %d entries", l.Matched(behind.options.ID), l.LastIndex())
		}
	})
}

// A request outlasts its deadline while its bytes arrive, but only in its own term.
func TestArrivingRequestIsGivenUp(t *testing.T) {
	for name, end := range map[string]func(g *trio, l, peer, third *member){
		"cut":      func(g *trio, l, peer, _ *member) { g.net.Cut(l.name, peer.name) },
		"cut back": func(g *trio, l, peer, _ *member) { g.net.Cut(peer.name, l.name) },
		"deposed": func(g *trio, l, _, third *member) {
			if err := l.Transfer(g.t.Context(), third.options.ID); err != nil {
				g.t.Error(err)
			}
		},
	} {
		for _, size := range []int{200 << 10, 600 << 10} { // waits in Read, or in Write
			t.Run(fmt.Sprint(name, size), func(t *testing.T) {
				inBubble(t, "a b c", func(t *testing.T, g *trio) {
					l := g.leader()
					peer, third, limit := g.others(l)[0], g.others(l)[1], l.Replica.options.rpcLimit()
					g.net.Narrow(l.name, peer.name, 16<<10)
					req := &raft.AppendEntriesRequest{
						RPCHeader: header(), Term: l.Term(), Entries: []*raft.Log{{Data: make([]byte, size)}},
					}
					time.AfterFunc(3*limit, func() { end(g, l, peer, third) })
					id, began := raft.ServerID(peer.options.ID), time.Now()
					err := l.transport.exchange(id, raft.ServerAddress(id), req, new(raft.AppendEntriesResponse))
					if took := time.Since(began); err == nil || took < 3*limit || took > 5*limit {
						t.Errorf("given up after %v: %v", took, err)
					}
				})
			})
		}
	}
}

// Only long requests to the peer that has missed deadlines get more time, and not for ever.
func TestExtensions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &newStreams(nil, "a", time.Second).extensions
		expect := func(what, peer string, bytes int, want time.Duration) {
			t.Helper()
			if got := e.of(peer, bytes); got != want {
				t.Errorf("%s: %v, want %v", what, got, want)
			}
		}
		e.note("b", 0, time.Second, os.ErrDeadlineExceeded)
		e.note("b", longRequest, 0, io.EOF)
		expect("after a lost heartbeat and a closed connection", "b", longRequest, 0)
		for range 10 {
			e.note("b", longRequest, time.Minute, os.ErrDeadlineExceeded)
		}
		e.note("b", longRequest, 2*time.Second, nil)
		expect("after a slow answer", "b", longRequest, maxExtension)
		expect("a heartbeat", "b", 0, 0)
		expect("another peer", "c", longRequest, 0)
		e.note("b", longRequest, 0, nil)
		expect("after a quick answer", "b", longRequest, 0)
		e.note("b", longRequest, time.Second, os.ErrDeadlineExceeded)
		expect("after one time-out", "b", longRequest, time.Second)
		time.Sleep(2 * extensionAge) // virtual
		expect("much later", "b", longRequest, 0)
	})
}
