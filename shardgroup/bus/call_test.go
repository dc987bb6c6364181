package bus_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/shardgroup/bus"
)

// The deadline and the cancellation of a call reach its handler.
func TestDeadlineAndCancelReachHandler(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		ended := make(chan error, 1)
		b.Handle("wait", func(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
			<-ctx.Done()
			ended <- ctx.Err()
			return nil, ctx.Err()
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // longer than any keep-alive limit
		defer cancel()
		if _, err := a.Call(ctx, "b:1", "wait", nil); err == nil || errors.Is(err, bus.ErrNotSent) {
			t.Fatal(err)
		}
		if err := <-ended; !errors.Is(err, context.DeadlineExceeded) &&
			!errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		ctx, cancel = context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		if _, err := a.Call(ctx, "b:1", "wait", nil); !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Fatal(err)
		}
	})
}

// A peer that falls silent is noticed: before the request left it is not
// sent, afterwards the outcome is unknown, and the next call dials anew.
func TestSilentPeer(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("echo", echo)
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
		f.net.CutBoth("a", "b")
		began := time.Now()
		_, err := a.Call(t.Context(), "b:1", "echo", nil)
		if !errors.Is(err, bus.ErrConnectionLost) || errors.Is(err, bus.ErrNotSent) ||
			time.Since(began) > 5*time.Second {
			t.Fatalf("%v after %v", err, time.Since(began))
		}
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); !errors.Is(err, bus.ErrNotSent) {
			t.Fatalf("dial over a cut link: %v", err)
		}
		f.net.HealAll()
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
	})
}

// A connection on which nothing comes back is given up, also where each call waits for a moment
// only: TCP would try it again minutes after the link is whole. One with a slow handler is kept.
func TestSilenceOverShortCalls(t *testing.T) {
	for _, silent := range []bool{true, false} {
		inBubble(t, func(t *testing.T, f *fleet) {
			a, b := f.open("c", "a", ""), f.open("c", "b", "")
			b.Handle("slow", func(context.Context, bus.Identity, []byte) ([]byte, error) {
				time.Sleep(time.Minute)
				return nil, nil
			})
			call := func() {
				ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
				defer cancel()
				_, _ = a.Call(ctx, "b:1", "slow", nil)
			}
			b.Handle("echo", echo)
			for range 100 { // what was answered long ago does not count
				_, _ = a.Call(t.Context(), "b:1", "echo", nil)
				time.Sleep(time.Minute)
				call()
			}
			before := a.Links()
			if silent {
				f.net.CutBoth("a", "b")
			}
			for range 10 {
				call()
				time.Sleep(500 * time.Millisecond)
			}
			after := a.Links()
			if born := time.Since(before[0].Since); born < 100*time.Minute {
				t.Errorf("the connection was renewed %v ago, while all was well", born)
			}
			if kept := len(after) == 1 && after[0].Since.Equal(before[0].Since); kept == silent {
				t.Errorf("silent: %t, connection kept: %t", silent, kept)
			}
		})
	}
}

func TestRestartedPeer(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("echo", echo)
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
		_ = b.Close()
		synctest.Wait()
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); !errors.Is(err, bus.ErrNotSent) {
			t.Fatal(err)
		}
		f.open("c", "b", "").Handle("echo", echo)
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
	})
}

// A node that became someone else answers nothing on the connections it made
// or accepted before.
func TestIdentityChangeEndsConnections(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("echo", echo)
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
		b.id.Store(&bus.Identity{Cluster: "c", Node: "b", Incarnation: "2"})
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err == nil {
			t.Fatal("an old incarnation was answered")
		}
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); !errors.Is(err, bus.ErrWrongIncarnation) {
			t.Fatal(err)
		}
		a.id.Store(&bus.Identity{Cluster: "d", Node: "a", Incarnation: "1"})
		if _, err := a.Call(t.Context(), "b:2", "echo", nil); !errors.Is(err, bus.ErrForeignCluster) {
			t.Fatal(err)
		}
	})
}

// However often a peer is out of reach while several calls wait for a connection to it: once they
// can have one there is one, and none is forgotten while it is open.
func TestNoConnectionIsForgotten(t *testing.T) {
	const outages, calls = 10, 4
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("echo", echo)
		for range outages {
			f.net.Reset("a", "b")
			f.net.CutBoth("a", "b")
			var wg sync.WaitGroup
			for i := range calls {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i+1)*time.Second)
					defer cancel()
					_, _ = a.Call(ctx, "b:1", "echo", nil)
				})
			}
			time.Sleep(1500 * time.Millisecond)
			f.net.HealAll()
			wg.Wait()
			if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
				t.Fatal(err)
			}
			if n := len(a.Links()); n != 1 {
				t.Fatalf("%d connections to one peer", n)
			}
		}
	})
}

func TestManyCallsAndConnections(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		b := f.open("c", "b", "s")
		b.Handle("echo", echo)
		var wg sync.WaitGroup
		for i := range 20 {
			n := f.open("c", fmt.Sprintf("n%02d", i), "s")
			for range 20 {
				wg.Go(func() {
					got, err := n.Call(t.Context(), "b:1", "echo", []byte("x"))
					if err != nil || !strings.HasSuffix(string(got), " x") {
						t.Errorf("%q %v", got, err)
					}
				})
			}
		}
		wg.Wait()
		if n := len(b.Links()); n != 20 {
			t.Errorf("%d links to b, want one for each peer", n)
		}
	})
}

// Too many handlers at once: the surplus is refused and certainly not run.
func TestTooManyCalls(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		release := make(chan struct{})
		var ran, refused atomic.Int64
		b.Handle("hold", func(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
			ran.Add(1)
			<-release
			return nil, nil
		})
		var wg sync.WaitGroup
		for range 400 {
			wg.Go(func() {
				_, err := a.Call(t.Context(), "b:1", "hold", nil)
				if errors.Is(err, bus.ErrBusy) && errors.Is(err, bus.ErrNotSent) {
					refused.Add(1)
				} else if err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		close(release)
		wg.Wait()
		if ran.Load()+refused.Load() != 400 || refused.Load() == 0 {
			t.Fatalf("%d ran, %d refused", ran.Load(), refused.Load())
		}
	})
}

// Each call has time for one round trip, and not for a new connection. Some later one gets through.
func TestShortCallsOverALongLink(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		const way = 100 * time.Millisecond
		a := f.open("c", "a", "secret")
		f.open("c", "b", "secret").Handle("echo", echo)
		f.net.Delay("a", "b", way)
		f.net.Delay("b", "a", way)
		var err error
		for range 5 {
			ctx, cancel := context.WithTimeout(t.Context(), 3*way)
			_, err = a.Call(ctx, "b:1", "echo", nil)
			cancel()
		}
		if err != nil {
			t.Error(err)
		}
	})
}

// A peer that has gone after its last call is forgotten. The connection to one that lives stays.
func TestRoutesToFormerPeersAreDropped(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a := f.open("c", "a", "")
		for _, name := range []string{"stays", "goes"} {
			f.open("c", name, "").Handle("echo", echo)
			if _, err := a.Call(t.Context(), name+":1", "echo", nil); err != nil {
				t.Fatal(err)
			}
		}
		_ = f.nodes["goes"].Close()
		time.Sleep(5 * time.Minute)
		if routes, links := a.Routes(), len(a.Links()); routes != 1 || links != 1 {
			t.Errorf("%d routes and %d links are left, want one of each", routes, links)
		}
	})
}

// A call gives up before its connection counts as dead. A call that comes after that time gets a
// new connection: on the old one its outcome would be unknown.
func TestNoCallOnASilentConnection(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", ""), f.open("c", "b", "")
		b.Handle("echo", echo)
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Fatal(err)
		}
		f.net.Delay("a", "b", time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := a.Call(ctx, "b:1", "echo", nil); err == nil {
			t.Fatal("the call was answered: the test shows nothing")
		}
		f.net.Delay("a", "b", 0)
		time.Sleep(5 * time.Second) // longer than a reply may be due
		if _, err := a.Call(t.Context(), "b:1", "echo", nil); err != nil {
			t.Error(err)
		}
	})
}

// A peer whose answer is still arriving is not silent, though its pongs wait behind that answer.
// It is silent if the answer stops halfway.
func TestLongAnswerOnANarrowLink(t *testing.T) {
	const size, seconds = 1 << 20, 8
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.Handle("echo", echo)
		f.net.Narrow("b", "a", size/seconds)
		body := make([]byte, size)
		if got, err := a.Call(t.Context(), "b:1", "echo", body); err != nil || len(got) < size {
			t.Fatalf("%d bytes, %v", len(got), err)
		}
		time.AfterFunc(2*time.Second, func() { f.net.Cut("b", "a") })
		ctx, cancel := context.WithTimeout(t.Context(), seconds*time.Second)
		defer cancel()
		if _, err := a.Call(ctx, "b:1", "echo", body); !errors.Is(err, bus.ErrConnectionLost) {
			t.Errorf("an answer that stops halfway: %v", err)
		}
	})
}

// The same holds if one encrypted record takes longer than a peer may be silent.
func TestSlowRecordIsNoSilence(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.Handle("echo", echo)
		f.net.Narrow("b", "a", 10<<10)
		if _, err := a.Call(t.Context(), "b:1", "echo", make([]byte, 200<<10)); err != nil {
			t.Error(err)
		}
	})
}

// The limit of Fetch is for the start of the answer, and other calls pass that answer.
func TestFetchOnANarrowLink(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.Handle("echo", echo)
		b.Handle("long", func(context.Context, bus.Identity, []byte) ([]byte, error) {
			return make([]byte, 1<<20), nil
		})
		b.Handle("hang", func(ctx context.Context, _ bus.Identity, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, nil
		})
		f.net.Narrow("b", "a", 32<<10)
		fetch := func(method string, want error) {
			t.Helper()
			if _, err := a.Fetch(t.Context(), "b:1", method, nil, 5*time.Second); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", method, err, want)
			}
		}
		time.AfterFunc(5*time.Second, func() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			if _, err := a.Call(ctx, "b:1", "echo", nil); err != nil {
				t.Errorf("a call meanwhile: %v", err)
			}
		})
		fetch("long", nil)
		fetch("hang", context.DeadlineExceeded)
		time.AfterFunc(10*time.Second, func() { f.net.Cut("b", "a") })
		fetch("long", bus.ErrConnectionLost)
	})
}

// The answer to a Fetch that was given up comes all the same. If the next one timed out behind it,
// so would all that follow.
func TestFetchBehindAnAbandonedAnswer(t *testing.T) {
	inBubble(t, func(t *testing.T, f *fleet) {
		a, b := f.open("c", "a", "key"), f.open("c", "b", "key")
		b.Handle("long", func(ctx context.Context, _ bus.Identity, late []byte) ([]byte, error) {
			if len(late) > 0 {
				<-ctx.Done()
			}
			return make([]byte, 1<<20), nil
		})
		f.net.Narrow("b", "a", 32<<10)
		fetch := func(body string) error {
			_, err := a.Fetch(t.Context(), "b:1", "long", []byte(body), 10*time.Second)
			synctest.Wait()
			return err
		}
		if err := fetch("late"); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		for i := range 3 {
			if err := fetch(""); err != nil {
				t.Errorf("attempt %d: %v", i, err)
			}
		}
	})
}
