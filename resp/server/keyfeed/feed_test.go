package keyfeed

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
	"github.com/redoubtdb/redoubt/fsm/command"
	"github.com/redoubtdb/redoubt/slotmap"
)

// rig is a master's feed and a node that follows it.
type rig struct {
	*testing.T
	followers *Followers

	mu       sync.Mutex // guards what follows
	feed     *Feed
	interest Interest
	lossy    int  // so many answers with events are lost
	cut      bool // calls get no answer
	heard    []string
}

func play(t *testing.T, f func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, feed: New(func() {})}
		m, err := slotmap.NewMap("cluster", slotmap.Node{ID: "node", Group: "group"},
			slotmap.Group{ID: "group", Members: []slotmap.NodeID{"node"}},
		).Apply(slotmap.AssignSlots("group", []slotmap.Range{{End: slotmap.SlotCount - 1}}))
		if err != nil {
			t.Fatal(err)
		}
		r.followers = NewFollowers(Deps{
			Read: r.read, Map: func() *slotmap.Map { return m },
			Interest: func() Interest { return r.interest },
			Gap:      func() { r.hear("gap") },
			Deliver: func(events []Event) {
				for _, e := range events {
					if e.Slots != nil {
						r.hear(fmt.Sprint(*e.Slots))
					} else {
						r.hear(fmt.Sprintf("%s:%.9s", e.Name, e.Key))
					}
				}
			},
		})
		defer r.followers.Close()
		f(r)
	})
}

func (r *rig) read(ctx context.Context, _ slotmap.GroupID, q Request) (Answer, error) {
	r.mu.Lock()
	feed := r.feed
	r.mu.Unlock()
	a := feed.Read(ctx, q)
	r.mu.Lock()
	lost, cut := len(a.Events) > 0 && r.lossy > 0, r.cut
	if lost {
		r.lossy--
	}
	r.mu.Unlock()
	if cut {
		<-ctx.Done()
	}
	if lost || cut {
		return Answer{}, errors.New("no answer")
	}
	return a, nil
}

func (r *rig) locked(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) hear(what string) { r.locked(func() { r.heard = append(r.heard, what) }) }

func (r *rig) follow(i Interest) {
	r.interest = i
	r.followers.Update()
	r.followers.Await(r.Context())
}

func (r *rig) add(e command.Event, key string) {
	r.feed.Add([]fsm.KeyEvent{{Event: e, Key: []byte(key)}})
}

// hears lets some time pass, and compares what has come since the last call.
func (r *rig) hears(within time.Duration, want string) {
	r.Helper()
	time.Sleep(within)
	synctest.Wait()
	r.locked(func() {
		r.Helper()
		if got := strings.Join(r.heard, " "); got != want {
			r.Errorf("heard %.200q, want %q", got, want)
		}
		r.heard = nil
	})
}

func TestEventsComeOnceThoughAnswersAreLost(t *testing.T) {
	play(t, func(r *rig) {
		r.add(command.EventSet, "before")
		r.follow(Interest{Changes: true})
		r.hears(0, "gap")
		r.locked(func() { r.lossy = 3 })
		r.add(command.EventSet, "a")
		r.add(command.EventDel, "a")
		r.hears(time.Second, "gap set:a del:a")
		r.feed.Replaced(3, 5)
		r.hears(0, fmt.Sprint(slotmap.Range{Start: 3, End: 5}))
		r.hears(time.Minute, "")
	})
}

func TestOnlyEventsOfInterestTravel(t *testing.T) {
	play(t, func(r *rig) {
		r.follow(Interest{Classes: "x"})
		r.add(command.EventSet, "a")
		r.add(command.EventExpired, "b")
		r.hears(0, "gap expired:b")
		r.follow(Interest{Changes: true, Classes: "n"})
		if got := r.feed.Wanted(); got != fsm.WantChanges|fsm.WantNew {
			r.Errorf("wanted: %b", got)
		}
		r.add(command.EventKeyMiss, "a")
		r.add(command.EventNew, "a")
		r.add(command.EventSet, "a")
		r.hears(0, "new:a set:a")
	})
}

func TestFeedClosesWhenNobodyAsks(t *testing.T) {
	play(t, func(r *rig) {
		r.follow(Interest{Changes: true})
		r.add(command.EventSet, "a")
		r.hears(0, "gap set:a")
		r.follow(Interest{})
		r.hears(2*idleTime, "")
		r.add(command.EventSet, "b")
		if r.feed.Wanted() != 0 || r.feed.bytes != 0 {
			r.Errorf("wanted %b, %d bytes kept", r.feed.Wanted(), r.feed.bytes)
		}
	})
}

func TestEveryLossIsAGap(t *testing.T) {
	play(t, func(r *rig) {
		r.follow(Interest{Changes: true})
		r.hears(0, "gap")

		r.Log("another master")
		r.locked(func() { r.feed = New(func() {}) })
		r.hears(holdTime, "gap")

		r.Log("more events than the feed keeps")
		many := make([]fsm.KeyEvent, 2*maxFeedBytes/maxKeyBytes)
		for i, key := 0, make([]byte, maxKeyBytes); i < len(many); i++ {
			many[i] = fsm.KeyEvent{Event: command.EventSet, Key: key}
		}
		r.feed.Add(many)
		r.hears(0, "gap")
		if r.feed.bytes > maxFeedBytes {
			r.Errorf("%d bytes kept", r.feed.bytes)
		}

		r.Log("a key that is too long")
		r.add(command.EventSet, "{b}"+strings.Repeat("x", maxKeyBytes))
		slot := slotmap.KeySlot([]byte("b"))
		r.hears(0, fmt.Sprint(slotmap.Range{Start: slot, End: slot}))

		r.Log("a silent master")
		r.locked(func() { r.cut = true })
		r.hears(holdTime+answerTime, "gap")
		r.hears(holdTime+answerTime+retryPause, "gap")
	})
}
