package main

// Twenty clients write numbers that grow to keys of their own, all in slot 0, so that
// only the master that goes away serves them. Over a new connection a client first reads its key:
// what a failover loses is the end of what was written, and another write would hide it. For a kill
// the time is counted until another node acknowledges a write that was sent after it; for a
// hand-over it is the longest pause between two acknowledgements. Redoubt runs with its defaults,
// Redis Cluster with a node time-out of 2000 ms; it needs three masters to elect anybody, so
// Redoubt is measured in that shape too. That Redoubt has lost anything ends the program with an
// error.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"time"

	"github.com/redoubtdb/redoubt/jepsen/proc"
	"github.com/redoubtdb/redoubt/resp/client"
)

const (
	failoverTimeout = 15 * time.Second
	// settleTime lets the load run before each failover.
	settleTime = time.Second
	// afterTime is how long pauses still count for a hand-over after its new master has
	// acknowledged a write.
	afterTime = 500 * time.Millisecond
	// redisNodeTimeout lets a Redis Cluster fail over in about the time that Redoubt takes with its
	// default settings.
	redisNodeTimeout = "2000"
)

// failoverKind is one way to take the leadership from a node.
type failoverKind struct {
	title  string
	signal syscall.Signal // that the master gets; 0: its replica gets CLUSTER FAILOVER
}

func failoverKinds() []failoverKind {
	return []failoverKind{
		{"kill -9 of the master, to the next acknowledged write", syscall.SIGKILL},
		{"CLUSTER FAILOVER, longest pause between acknowledged writes", 0},
		{"SIGTERM of the master, longest pause between acknowledged writes", syscall.SIGTERM},
	}
}

// failover measures a single group of Redoubt. If redis-server is compared, it also measures all
// systems with three masters: a Redis Cluster with fewer cannot fail over.
func (b *bench) failover(ctx context.Context) error {
	var broken error
	measure := func(v *servers) error {
		for _, kind := range failoverKinds() {
			lost, err := b.failoversOfKind(ctx, v, kind)
			if err != nil {
				return fmt.Errorf("%s: %w", kind.title, err)
			}
			if lost > 0 && !v.redis { // which promises nothing
				broken = fmt.Errorf("%v has lost %d acknowledged writes", v, lost)
			}
		}
		return nil
	}
	var err error
	for _, sys := range b.systems {
		if err == nil && sys.name != redisName {
			err = b.with(ctx, sys, groupOfThree(), measure)
		}
	}
	if err == nil && b.systems[0].name == redisName {
		s := threeMasters()
		s.redisArgs = []string{"--cluster-node-timeout", redisNodeTimeout}
		err = b.each(ctx, s, measure)
	}
	return errors.Join(broken, b.print(err, "failover", "number", "median, ms", "worst, ms",
		"writes acknowledged", "of these lost"))
}

// failoversOfKind has writers of its own, so that what is lost is counted for this kind.
func (b *bench) failoversOfKind(ctx context.Context, v *servers, kind failoverKind) (int, error) {
	l := &ledger{prefix: fmt.Sprintf("%s:%d:", ledgerTag, kind.signal)}
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	for i := range ledgerWriters {
		wg.Go(func() { l.write(writing, i, v.Addrs()) })
	}
	var pauses []float64
	for i := range b.failovers {
		took, err := v.failOver(ctx, kind.signal, l)
		if err != nil {
			return 0, fmt.Errorf("number %d: %w", i+1, err)
		}
		pauses = append(pauses, took.Seconds()*1000)
		b.note("%s: %d ms", kind.title, took.Milliseconds())
	}
	stop()
	wg.Wait()
	c := client.NewCluster(dialer(ctx), v.Addrs(), writeTimeout)
	defer c.Close()
	for i := range ledgerWriters {
		r := c.Do(ctx, "GET", l.key(i))
		if r.Err != nil {
			return 0, fmt.Errorf("reading back what was acknowledged: %w", r.Err)
		}
		l.found(i, r.Value.Integer())
	}
	b.add(kind.title+": "+v.String(), strconv.Itoa(len(pauses)), thousands(median(pauses)),
		thousands(slices.Max(pauses)), thousands(l.total), thousands(l.lost))
	return l.lost, nil
}

// failOver takes the leadership from the node that has it, and brings the group back to full
// strength. Of a kill it returns the time until another node has acknowledged a later write; of a
// hand-over the longest pause between two acknowledged writes.
func (v *servers) failOver(
	ctx context.Context, s syscall.Signal, l *ledger,
) (time.Duration, error) {
	if err := pause(ctx, settleTime); err != nil {
		return 0, err
	}
	master, replica, err := v.firstGroup()
	if err != nil {
		return 0, err
	}
	e := l.watch(v.Addr(master))
	if s == 0 {
		_, err = v.ask(replica, "CLUSTER", "FAILOVER")
	} else {
		err = syscall.Kill(-v.Pid(master), s) // Signal would wait for its end
	}
	if err != nil {
		return 0, err
	}
	select {
	case <-e.taken:
	case <-time.After(failoverTimeout):
		return 0, v.explain(master, errors.New("no node has taken over"))
	case <-ctx.Done():
	}
	if err := pause(ctx, afterTime); err != nil {
		return 0, err
	}
	first, took := l.result(e)
	if s == syscall.SIGKILL {
		took = first
	}
	if s != 0 {
		if err := v.startAgain(master); err != nil {
			return 0, err
		}
	}
	return took, v.settle(ctx)
}

// startAgain starts a node that was told to end, when it has.
func (v *servers) startAgain(i int) error {
	if !proc.Until(startTimeout, func() bool { return !v.Running(i) }) {
		return v.explain(i, errors.New("it does not end"))
	}
	return v.Launch(i)
}

const (
	ledgerWriters = 20
	writeTimeout  = 5 * time.Second
	retryPause    = 5 * time.Millisecond
	// ledgerTag gives all keys slot 0, which the first master serves.
	ledgerTag = "{06S}"
)

// ledger knows what was acknowledged to clients that write all the time, each its own key with
// numbers that grow.
type ledger struct {
	prefix string // of the keys

	mu    sync.Mutex           // guards what follows
	acked [ledgerWriters][]int // the numbers that were acknowledged and not found lost, growing
	total int                  // that were acknowledged
	lost  int                  // of these
	event *event               // the failover that is watched, nil for none
}

// event is what the writers see of one failover.
type event struct {
	old   string // the master that is to go
	began time.Time
	// closed when another node has acknowledged a write that was sent afterwards
	taken   chan struct{}
	first   time.Duration // from began until then
	last    time.Time     // the latest acknowledgement of any node
	longest time.Duration // between two
}

func (l *ledger) key(writer int) string { return l.prefix + strconv.Itoa(writer) }

// write is one client. It follows redirections, turns to the next node where one does not answer,
// and never repeats a number.
func (l *ledger) write(ctx context.Context, writer int, addrs []string) {
	number := 0
	addr := addrs[writer%len(addrs)]
	for next := writer + 1; ctx.Err() == nil; {
		var moved bool
		if addr, moved = client.Moved(l.writeTo(ctx, writer, addr, &number)); !moved {
			addr, next = addrs[next%len(addrs)], next+1
			_ = pause(ctx, retryPause)
		}
	}
}

// writeTo writes to one node until that fails, and returns how. It reads the key first: another
// write would hide what a failover has lost.
func (l *ledger) writeTo(ctx context.Context, writer int, addr string, number *int) client.Reply {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c, err := client.Open(ctx, dialer(ctx), addr, writeTimeout)
	if err != nil {
		return client.Reply{Err: err}
	}
	r := c.Do("GET", l.key(writer))
	if r.Err == nil {
		l.found(writer, r.Value.Integer()) // 0 if there is no such key, or no number in it
	}
	for r.Err == nil {
		*number++
		sent := time.Now()
		if r = c.Do("SET", l.key(writer), fmt.Sprintf("%0*d", valueBytes, *number)); r.Err == nil {
			l.acknowledged(writer, *number, addr, sent)
		}
	}
	return r
}

// watch begins to watch for the node that takes over from old.
func (l *ledger) watch(old string) *event {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.event = &event{old: old, began: now, last: now, taken: make(chan struct{})}
	return l.event
}

// result ends watching.
func (l *ledger) result(e *event) (first, longest time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.event = nil
	return e.first, max(e.longest, time.Since(e.last))
}

// acknowledged notes that a node has acknowledged a writer's number.
func (l *ledger) acknowledged(writer, number int, node string, sent time.Time) {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked[writer] = append(l.acked[writer], number)
	l.total++
	if l.event != nil {
		l.event.note(node, sent, now)
	}
}

func (e *event) note(node string, sent, now time.Time) {
	e.longest = max(e.longest, now.Sub(e.last))
	e.last = now
	if e.first == 0 && node != e.old && sent.After(e.began) {
		e.first = now.Sub(e.began)
		close(e.taken)
	}
}

// found compares what a writer's key has with what was acknowledged. Whatever a failover loses is
// the end of what was written, so the writes that are lost are those with higher numbers than the
// key has.
func (l *ledger) found(writer, number int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	acked := l.acked[writer]
	kept, _ := slices.BinarySearch(acked, number+1)
	l.lost += len(acked) - kept
	l.acked[writer] = acked[:kept]
}
