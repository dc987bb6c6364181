package main

// The loads of our own. Each counts a latency from when the request was due: waiting for a slow
// server to take it counts, and so does a load that could not keep up (no coordinated omission).

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redoubtdb/redoubt/resp/client"
	"github.com/redoubtdb/redoubt/slotmap"
)

const loadConns = 50

// latencies are what a load, or one of its connections, has seen.
type latencies struct {
	all     []time.Duration // sorted when the load has ended
	refused int             // requests that are not among all
	reason  error           // of one of them
	took    time.Duration

	// Only of an open load.
	due     []time.Duration // of one connection: when each of all was due, after the start
	late    []time.Duration // how long after its time each request was sent
	stalls  []stall
	between []time.Duration // see betweenStalls
}

// note records how a request has ended. It returns an error that is no refusal.
func (l *latencies) note(due time.Time, err error) error {
	if err == nil {
		l.all = append(l.all, time.Since(due))
		return nil
	}
	if !errors.As(err, new(refusal)) {
		return err
	}
	l.refused, l.reason = l.refused+1, err
	return nil
}

// gather adds what the connections have seen.
func (l *latencies) gather(parts []latencies) {
	for _, p := range parts {
		l.all = append(l.all, p.all...)
		l.refused, l.reason = l.refused+p.refused, cmp.Or(l.reason, p.reason)
	}
	slices.Sort(l.all)
	slices.Sort(l.late)
}

// rate is how many requests were answered a second.
func (l latencies) rate() float64 { return float64(len(l.all)) / l.took.Seconds() }

// load is clients that have one request on its way at most.
type load struct {
	clients int
	rate    int // requests a second of all together; 0: each is due when the one before is answered
	connect connector
}

// connector makes client number i, which lasts until ctx ends; ask makes its next request.
type connector func(ctx context.Context, i int) (ask func() error, err error)

// during runs the load while work does.
func (l load) during(ctx context.Context, work func(context.Context) error) (latencies, error) {
	parts, began := make([]latencies, l.clients), time.Now()
	working, stop := context.WithCancel(ctx)
	defer stop()
	err := together(ctx, l.clients+1, func(ctx context.Context, i int) error {
		if i == l.clients {
			defer stop()
			return work(ctx)
		}
		ask, err := l.connect(ctx, i)
		for k := i; err == nil; k += l.clients {
			due := time.Now()
			if l.rate > 0 {
				due = began.Add(time.Duration(k) * time.Second / time.Duration(l.rate))
				_ = pause(working, time.Until(due))
			}
			if working.Err() != nil {
				break
			}
			err = parts[i].note(due, ask())
		}
		return err
	})
	seen := latencies{took: time.Since(began)}
	seen.gather(parts)
	return seen, err
}

// waiting is work that only lets time pass.
func waiting(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { return pause(ctx, d) }
}

// traffic is requests of one kind to one node, for the keys 0 to keys-1 at random.
type traffic struct {
	addr    string
	prelude string // what each connection says first
	request request
	keys    int
}

// closedLoad sends a request on each connection as soon as the one before is answered. A refusal
// is an error.
func closedLoad(ctx context.Context, t traffic, lasting time.Duration) (latencies, error) {
	connect := func(ctx context.Context, _ int) (func() error, error) {
		w, err := openWire(ctx, t.addr, t.prelude)
		var buf []byte
		return func() error {
			buf = t.request(buf[:0], rand.IntN(t.keys))
			return w.exchange(buf, 1)
		}, err
	}
	seen, err := load{clients: loadConns, connect: connect}.during(ctx, waiting(lasting))
	return seen, cmp.Or(err, seen.reason)
}

// maxRedirections is how often a write may be sent on.
const maxRedirections = 16

// writers are clients that follow MOVED and ASK. next returns a command with a key behind its name.
// Whatever goes wrong counts as a refusal.
func (v *servers) writers(clients, rate int, next func() []string) load {
	return load{clients, rate, func(ctx context.Context, _ int) (func() error, error) {
		r := &router{Cluster: client.NewCluster(dialer(ctx), nil, replyTimeout), addrs: v.Addrs()}
		for i := range v.masters - v.empty {
			for first, end := v.slots(i); first < end; first++ {
				r.at[first] = uint8(i)
			}
		}
		return func() error {
			if err := r.write(ctx, next()); err != nil {
				return refusal(err.Error())
			}
			return nil
		}, nil
	}}
}

// router is a client that remembers where each slot is. Its table has no pointers: the collector
// would look through those of all clients, and their waiting would count as the servers'.
type router struct {
	*client.Cluster
	addrs []string
	at    [slotmap.SlotCount]uint8 // of addrs
}

// write writes a key wherever it is; a key that has moved ahead of its slot is written there.
func (c *router) write(ctx context.Context, words []string) error {
	slot := slotOf(words[1])
	addr, asking := c.addrs[c.at[slot]], false
	for range maxRedirections {
		conn, err := c.Open(ctx, addr)
		if err != nil {
			return err
		}
		if asking {
			conn.Do("ASKING")
		}
		r := conn.Do(words...)
		if client.Broken(r) {
			c.Drop(conn)
		}
		next, moved := client.Moved(r)
		if !moved {
			return r.Err
		}
		addr, asking = next, strings.HasPrefix(r.Err.Error(), "ASK")
		if i := slices.Index(c.addrs, addr); i >= 0 && !asking {
			c.at[slot] = uint8(i)
		}
	}
	return errors.New("too many redirections")
}

const (
	// maxOwed bounds the requests of a connection that are not answered yet. Where it is reached the
	// next request is sent late.
	maxOwed = 1 << 14
	maxNap  = 10 * time.Millisecond
)

// line is one connection of an open load.
type line struct {
	*wire
	owed chan time.Duration // when the unanswered requests were due, after the start
}

// openLoad sends requests at a fixed rate, whether or not those before were answered, as many users
// would. Its time ends when the last one is sent.
func openLoad(
	ctx context.Context, t traffic, rate float64, lasting time.Duration,
) (seen latencies, err error) {
	ctx, cancel := context.WithTimeout(ctx, lasting+replyTimeout)
	defer cancel()
	lines, parts := make([]line, loadConns), make([]latencies, loadConns)
	for i := range lines {
		lines[i].owed = make(chan time.Duration, maxOwed)
		if lines[i].wire, err = openWire(ctx, t.addr, t.prelude); err != nil {
			return seen, err
		}
	}
	start := time.Now()
	stalls := make(chan []stall, 1)
	go func() { stalls <- watchStalls(ctx, start) }()
	err = together(ctx, len(lines)+1, func(ctx context.Context, i int) (err error) {
		if i == len(lines) {
			seen.late, err = t.send(ctx, lines, start, rate, max(1, int(rate*lasting.Seconds())))
			seen.took = time.Since(start)
			return err
		}
		for due := range lines[i].owed {
			if err := parts[i].note(start.Add(due), lines[i].skip()); err != nil {
				return fmt.Errorf("reading a reply: %w", err)
			}
			if p := &parts[i]; len(p.due) < len(p.all) { // it was not refused
				p.due = append(p.due, due)
			}
		}
		return nil
	})
	cancel()
	seen.stalls = <-stalls
	seen.between = betweenStalls(parts, seen.stalls)
	if seen.gather(parts); err == nil && len(seen.all) == 0 {
		err = fmt.Errorf("no request was answered: %w", seen.reason)
	}
	return seen, err
}

// send sends n requests, each on the next line, and returns how late each was. It keeps a thread to
// itself, so that it wakes in time.
func (t traffic) send(
	ctx context.Context, lines []line, start time.Time, rate float64, n int,
) ([]time.Duration, error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	for _, l := range lines {
		defer close(l.owed)
	}
	late := make([]time.Duration, n)
	var buf []byte
	for k := range n {
		l, due := lines[k%len(lines)], time.Duration(float64(k)/rate*float64(time.Second))
		for d := due - time.Since(start); d > 0 && ctx.Err() == nil; d = due - time.Since(start) {
			nap(min(d, maxNap))
		}
		buf = t.request(buf[:0], rand.IntN(t.keys))
		select {
		case l.owed <- due:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		late[k] = time.Since(start) - due
		if _, err := l.Write(buf); err != nil {
			return nil, fmt.Errorf("sending a request: %w", err)
		}
	}
	return late, nil
}

// together runs f n times at once and waits for all. The first error is the one that counts; the
// others are told to stop.
func together(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if err := f(ctx, i); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
