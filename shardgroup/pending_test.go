package shardgroup

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redoubtdb/redoubt/fsm"
)

func somePendings(n int) []*pending {
	ps := make([]*pending, n)
	for i := range ps {
		ps[i] = &pending{req: &fsm.Request{}, done: make(chan error, 1)}
	}
	return ps
}

// addQuietly puts requests into the queue and fails the test where one makes an entry.
func (q *queue) addQuietly(t *testing.T, ps ...*pending) {
	t.Helper()
	for i, p := range ps {
		if entry, ok := q.add(p); !ok || entry != nil {
			t.Fatalf("request %d: entry of %d, accepted %v", i, len(entry), ok)
		}
	}
}

func TestQueueMakesOneEntryAtATime(t *testing.T) {
	q, ps := &queue{}, somePendings(6)
	q.addQuietly(t, ps[:2]...) // an entry is on its way
	if entry, waited, ok := q.arm(2); entry != nil || waited != 2 || !ok {
		t.Fatalf("armed for 2 more: entry of %d, waited %d, open %v", len(entry), waited, ok)
	}
	q.addQuietly(t, ps[2])
	entry, ok := q.add(ps[3])
	if !ok || !slices.Equal(entry, ps[:4]) {
		t.Fatalf("entry of %d", len(entry))
	}
	q.addQuietly(t, ps[4:]...) // the next one waits until the queue is armed again
	if entry, waited, _ := q.arm(0); waited != 2 || !slices.Equal(entry, ps[4:]) {
		t.Fatalf("armed: entry of %d, waited %d", len(entry), waited)
	}
	if entry, _, _ := q.arm(0); entry != nil {
		t.Fatal("an entry of nothing")
	}
	if entry, _ := q.add(ps[0]); !slices.Equal(entry, ps[:1]) {
		t.Fatal("armed for anything, the first request makes no entry")
	}
}

// Clients that are back before the queue is armed are not waited for once more.
func TestQueueMark(t *testing.T) {
	q, ps := &queue{}, somePendings(5)
	q.addQuietly(t, ps[0]) // somebody else's, while the entry is on its way
	q.countArrivals()
	q.addQuietly(t, ps[1:3]...)
	if entry, waited, _ := q.arm(3); entry != nil || waited != 1 {
		t.Fatalf("entry of %d, waited %d", len(entry), waited)
	}
	if entry, _ := q.add(ps[3]); !slices.Equal(entry, ps[:4]) {
		t.Fatalf("entry of %d", len(entry))
	}
	q.countArrivals()
	q.addQuietly(t, ps[4])
	if entry, waited, _ := q.arm(1); waited != 0 || !slices.Equal(entry, ps[4:]) {
		t.Fatalf("the only client was back: entry of %d, waited %d", len(entry), waited)
	}
}

func TestQueueHurry(t *testing.T) {
	q, ps := &queue{}, somePendings(3)
	if q.takeArmed() != nil {
		t.Error("an entry was made although one was on its way")
	}
	q.arm(3)
	if q.takeArmed() != nil {
		t.Error("an entry of nothing")
	}
	q.addQuietly(t, ps[0])
	if entry := q.takeArmed(); !slices.Equal(entry, ps[:1]) {
		t.Errorf("entry of %d", len(entry))
	}
	q.arm(3)
	q.addQuietly(t, ps[1:]...)
	if entry := q.takeArmed(); !slices.Equal(entry, ps[1:]) {
		t.Errorf("entry of %d", len(entry))
	}
}

// The time for which requests wait for others counts from when one of them waits.
func TestQueueTellsWhenRequestsWait(t *testing.T) {
	told := 0
	q, ps := &queue{onWait: func() { told++ }}, somePendings(6)
	expect := func(n int, when string) {
		t.Helper()
		if told != n {
			t.Errorf("%s: told %d times, want %d", when, told, n)
		}
	}
	q.addQuietly(t, ps[0])
	expect(0, "an entry is on its way")
	q.arm(1)
	expect(1, "armed, and one waits")
	_, _ = q.add(ps[1])
	q.arm(3)
	expect(1, "armed, and nobody waits")
	q.addQuietly(t, ps[2:4]...)
	expect(2, "the first of three has come")
	q.takeArmed()
	q.arm(1)
	_, _ = q.add(ps[4])
	expect(2, "it waits for nobody")
}

func TestQueuePutBackKeepsTheOrder(t *testing.T) {
	q, ps := &queue{}, somePendings(5)
	q.addQuietly(t, ps[3:]...)
	if !q.putBack(ps[1:3]) {
		t.Fatal("refused")
	}
	if entry, _, _ := q.arm(0); !slices.Equal(entry, ps[1:]) {
		t.Error("order lost")
	}
}

func TestQueueExpire(t *testing.T) {
	q, ps := &queue{}, somePendings(3)
	now := time.Now()
	for i, age := range []time.Duration{time.Second, time.Minute, 0} {
		ps[i].since = now.Add(-age)
	}
	q.addQuietly(t, ps...)
	if late := q.expire(now.Add(-10 * time.Second)); !slices.Equal(late, ps[1:2]) {
		t.Errorf("%d are late", len(late))
	}
	if entry, _, _ := q.arm(0); !slices.Equal(entry, []*pending{ps[0], ps[2]}) {
		t.Errorf("%d are left", len(entry))
	}
}

func TestQueueClose(t *testing.T) {
	q, ps := &queue{}, somePendings(3)
	q.addQuietly(t, ps[:2]...)
	if left := q.close(); !slices.Equal(left, ps[:2]) {
		t.Errorf("%d waited", len(left))
	}
	if q.finished() {
		t.Error("over, though an entry is on its way")
	}
	if _, ok := q.add(ps[2]); ok {
		t.Error("added to a closed queue")
	}
	if q.putBack(ps[2:]) {
		t.Error("put back into a closed queue")
	}
	if _, _, ok := q.arm(0); ok {
		t.Error("a closed queue was armed")
	}
	if !q.finished() {
		t.Error("not over")
	}
}

// Each request ends up in exactly one entry, whoever makes it.
func TestQueueLosesNothing(t *testing.T) {
	const adders, each = 8, 2000
	q := &queue{}
	made := make(chan []*pending, 1)
	timer := time.NewTimer(time.Hour) // ends the wait for others, as the commit loop's does
	timer.Stop()
	q.onWait = func() { timer.Reset(time.Millisecond) }
	var wg sync.WaitGroup
	for range adders {
		wg.Go(func() {
			for range each {
				p := &pending{req: &fsm.Request{}, done: make(chan error, 1)}
				if entry, _ := q.add(p); len(entry) > 0 {
					made <- entry
				}
				<-p.done
			}
		})
	}
	seen := 0
	for more := 0; seen < adders*each; more = (more + 1) % 4 {
		entry, _, _ := q.arm(more)
		for len(entry) == 0 {
			select {
			case entry = <-made:
			case <-timer.C:
				entry = q.takeArmed()
			}
		}
		timer.Stop()
		seen += len(entry)
		finishAll(entry, nil)
		q.recycle(entry)
	}
	wg.Wait()
	if seen != adders*each {
		t.Errorf("%d requests in entries, %d were added", seen, adders*each)
	}
}

// A request that nobody answers is given up in time, however long nothing has happened before it.
func TestExpireAfterPauses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const limit = 5 * time.Second
		g := &committer{queue: &queue{}, inflight: &inflight{}, waits: make(chan struct{}, 1),
			proposer: &proposer{base: &base{stop: make(chan struct{})}}}
		g.opt.RequestTimeout = limit
		g.wg.Go(g.expire)
		for _, pause := range []time.Duration{0, time.Millisecond, limit / expiryChecks,
			time.Second, time.Hour} {
			time.Sleep(pause)
			p := &pending{req: &fsm.Request{}, done: make(chan error, 1), since: time.Now()}
			if _, ok := g.queue.add(p); !ok {
				t.Fatal("the queue is closed")
			}
			g.wakeExpire()
			if err := <-p.done; !errors.Is(err, ErrNoQuorum) {
				t.Errorf("after %v: %v", pause, err)
			}
			if took := time.Since(p.since); took < limit || took > limit+2*limit/expiryChecks {
				t.Errorf("after %v it took %v", pause, took)
			}
		}
		close(g.stop)
		g.wg.Wait()
	})
}
